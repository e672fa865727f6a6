package convert

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/detect/shard"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// MaxCollectorName is the maximum length of a collector's name. It is enough for a host name
	// and an IPv6 address with a port.
	MaxCollectorName = 320
	// maxExporterTexts limits the number of text fields in the report on one flow exporter, and
	// maxExporterText the length of each, in characters. Both are several times as large as a
	// collector needs.
	maxExporterTexts = 32
	maxExporterText  = 1000
	// maxServiceBytes limits the encoded size of the services in one report. It is twice the most
	// that a collector sends at once.
	maxServiceBytes = 1 << 20
)

// CheckCollector returns an error if a collector's report could not be displayed or evaluated. It
// also normalises the exporter addresses and customer states in req.
func CheckCollector(req *pb.ReportCollectorRequest, maxExporters int) error {
	v := &Violations{}
	c := req.GetCollector()
	optional := func(field, text string) {
		if text != "" {
			v.ValidateText(field, text, maxExporterText, "omit the field")
		}
	}
	v.ValidateText("collector.name", c.GetName(), MaxCollectorName, "specify the collector's name")
	optional("collector.version", c.GetVersion())
	optional("collector.local_mode", c.GetLocalMode())
	optional("collector.kafka_problem", c.GetKafkaProblem())
	if s := (shard.Shard{Index: c.GetShard(), Count: c.GetShards()}); !s.Valid() {
		v.Add("collector.shard", "there is no shard "+s.String(),
			fmt.Sprintf("use an index from 1 to shards, and set shards to at most %d", shard.Max))
	}
	if !req.GetSentAt().IsValid() {
		v.Add("sent_at", "it is missing", "write the current time on the collector's clock")
	}
	if !c.GetStarted().IsValid() {
		v.Add("collector.started", "it is missing", "write when the collector started")
	}
	if n := len(c.GetExporters()); n > maxExporters {
		v.Add("collector.exporters", fmt.Sprintf("the list has %d entries", n), fmt.Sprintf("send at most %d", maxExporters))
		return v.Err()
	}
	if size := proto.Size(&pb.Collector{Services: c.GetServices()}); size > maxServiceBytes {
		v.Add("collector.services", fmt.Sprintf("the list has %d bytes", size), "send the rest with the next report")
	}
	figures := []float64{c.GetLoad(), c.GetLostShare()}
	for i, e := range c.GetExporters() {
		field := fmt.Sprintf("collector.exporters[%d]", i)
		if address, err := netip.ParseAddr(e.GetAddress()); err != nil {
			v.Add(field+".address", "it is not an IP address", "write an address such as 192.0.2.11")
		} else {
			e.Address = address.WithZone("").String()
		}
		texts := slices.Concat([]string{e.GetProtocol(), e.GetSamplingOrigin()}, e.GetMissingFields(), e.GetAdvice())
		if len(texts) > maxExporterTexts {
			v.Add(field, "it has too many text entries", "shorten advice and missing_fields")
			continue
		}
		for _, text := range texts {
			optional(field, text)
		}
		figures = append(figures, e.GetFlowsPerSecond(), e.GetCustomerShare(), e.GetLostShare())
	}
	for _, one := range c.GetCustomers() {
		if !slices.Contains([]string{"learning", "watched", "unseen"}, one.GetState()) {
			// A newer collector may report states that this version does not know.
			one.State = "unseen"
		}
		figures = append(figures, one.GetUsualBitsPerSecond(), one.GetUsualPacketsPerSecond(), one.GetSampledBitsPerSecond())
		figures = append(figures, one.GetLine().GetCapacityBitsPerSecond())
		optional("collector.customers.line.capacity_source", one.GetLine().GetCapacitySource())
		if port := one.GetPort(); port != nil {
			figures = append(figures, port.GetBitsPerSecond(), port.GetPacketsPerSecond(), port.GetSpeedBitsPerSecond(),
				port.GetDiscardShare(), port.GetDiscardsPerSecond(), port.GetAge().AsDuration().Seconds())
		}
		optional("collector.customers.port_problems", strings.Join(one.GetPortProblems(), "; "))
	}
	if slices.ContainsFunc(figures, func(f float64) bool { return f < 0 || math.IsNaN(f) || math.IsInf(f, 0) }) {
		v.Add("collector", "a rate or share is negative or not finite", "send finite, non-negative numbers")
	}
	return v.Err()
}
