// Package heartbeat periodically reports the status of a collector and its detector to the
// controller nodes, which evaluate it in internal/monitor/collectorhealth. The responses carry data
// for the detector, such as the services that other collectors have seen.
//
// The Reporter runs independently of the detector, so that the nodes can distinguish a hung
// detector from a dead process. `tidegate flows --detect` starts it.
package heartbeat

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/kafka"
	"github.com/tidegate/tidegate/internal/line/ports"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// customerShareReports is the number of reports over which an exporter's share of customer
	// samples is computed. They span a minute, which includes at least one export burst of any flow
	// cache.
	customerShareReports = 12
	// minConclusiveSamples is the number of unusable samples from which an exporter counts as
	// faulty. Fewer may be normal: a standby router samples only its own few packets.
	minConclusiveSamples = 50
	// ignoredShareReports is the number of reports over which the share of ignored flows is
	// computed. They span 30 s, so that the alert fires within 90 s.
	ignoredShareReports = 6
	// templateFaultDuration is how long a missing template counts as a fault after records were
	// dropped for it. It is slightly longer than the usual active timeout.
	templateFaultDuration = 65 * time.Second
	// flowlessAfter is the time without a decoded flow after which a missing template is assumed to
	// affect all flows of the exporter. The sum of this time and collectorhealth.UnusedAfter
	// exceeds the usual active timeout.
	flowlessAfter = 45 * time.Second
	// unreadableAlertShare is the share of an exporter's samples that must be unreadable to raise
	// an alert. It is high because some routers also carry much non-IP traffic.
	unreadableAlertShare = 0.9
	// kafkaAlertDelay is how long a Kafka problem must last before it is reported. The election of
	// a new Kafka leader takes less time.
	kafkaAlertDelay = 20 * time.Second
	// maxProblemLength is the maximum length of a reported Kafka problem, in bytes. It is within
	// the limit that nodes accept.
	maxProblemLength = 500
)

// Config identifies the collector in its reports.
type Config struct {
	Name, Version string
	Shard         shard.Shard
}

// Deps holds a Reporter's dependencies: the components whose status it reports, those that receive
// data from the responses, and the function that sends the reports.
type Deps struct {
	Collector func() collector.Status
	Detector  func() detect.Status
	Kafka     func() kafka.Status // nil if Kafka is not used
	Ports     *ports.Meter        // nil if port counters are not read
	Sharer    Sharer
	// Defer is called with the customers that have moved to this shard but that their former shard
	// still defends.
	Defer  func(customers []string)
	Send   func(context.Context, *pb.ReportCollectorRequest) (*pb.ReportCollectorResponse, error)
	Logger *slog.Logger
}

// Reporter periodically sends the collector's status to the controller nodes.
type Reporter struct {
	cfg        Config
	deps       Deps
	started    time.Time
	lossySince time.Time
	exporters  map[netip.Addr]*exporterHistory

	// inbound is the total number of samples of traffic to customers, from all exporters.
	inbound uint64
	// outboundAtLastInbound is the total number of samples of traffic from customers at the time
	// when the last inbound sample was counted.
	outboundAtLastInbound uint64
	// onlyOutboundSince is the time at which minConclusiveSamples outbound samples had arrived
	// without an inbound one. It is zero once inbound samples arrive.
	onlyOutboundSince time.Time

	// servicesWanted is true if another collector needs the list of customer services that this
	// detector has learned.
	servicesWanted bool
	// nextZone is the position in the detector's list of services at which the next report
	// continues.
	nextZone int
}

// collectorConditions holds the collector-wide conditions that affect the status of each exporter.
type collectorConditions struct {
	hasCustomers, shedding bool
	// onlyOutboundSince is the time since which the collector has received only samples of traffic
	// from customers. It is zero if that is not the case.
	onlyOutboundSince time.Time
}

// exporterFaults lists the problems that keep an exporter's flows from being used for detection.
type exporterFaults struct {
	noCustomer, onlyOutbound, ignoring, noTemplate, shedding bool
}

// exporterHistory holds the state of one exporter that is carried from one report to the next.
type exporterHistory struct {
	// counts holds the exporter's counters at the latest reports, the oldest first.
	counts []detect.ExporterStatus
	// lastUsed holds the counters at the last report in which a sample belonged to a customer.
	lastUsed detect.ExporterStatus
	// unusedSince is the time since which the exporter has sent samples, but none that belonged to
	// a customer.
	unusedSince time.Time
	// unusableSince is the time since which most of the exporter's flows have been ignored,
	// unreadable or without their template.
	unusableSince time.Time
	lossySince    time.Time
	warned        bool
}

// New returns a Reporter. It sends nothing until Run is called.
func New(cfg Config, deps Deps) *Reporter {
	return &Reporter{cfg: cfg, deps: deps, started: time.Now(), exporters: map[netip.Addr]*exporterHistory{}}
}

// Run sends a report every collectorhealth.ReportEvery and applies each response, until ctx is
// canceled. It logs the first of consecutive failures, and always returns nil.
func (r *Reporter) Run(ctx context.Context) error {
	tick := time.NewTicker(collectorhealth.ReportEvery)
	defer tick.Stop()
	failing := false
	for {
		call, cancel := context.WithTimeout(ctx, collectorhealth.ReportEvery)
		response, err := r.deps.Send(call, r.buildReport(time.Now()))
		cancel()
		r.applySharedServices(response)
		if customers := response.GetDefendedElsewhere(); len(customers) > 0 {
			r.deps.Defer(customers)
		}
		if r.deps.Ports != nil {
			r.deps.Ports.AddPolled(time.Now(), response.GetPorts())
		}
		if err != nil && !failing && ctx.Err() == nil {
			r.deps.Logger.Warn("no node accepts the collector's status report: the nodes are down or run an older version", "error", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (r *Reporter) buildReport(now time.Time) *pb.ReportCollectorRequest {
	received := r.deps.Collector()
	detector := r.deps.Detector()
	r.lossySince = conditionStart(r.lossySince, received.Lost > flow.MaxLost, now)
	stamp := func(t time.Time) *timestamppb.Timestamp { return monotonicTimestamp(t, now) }
	c := &pb.Collector{
		Name: r.cfg.Name, Version: r.cfg.Version, Started: stamp(r.started), LastTick: stamp(detector.LastTick),
		LocalMode: localMode(&detector),
		Observe:   detector.Observe, Load: max(received.Load, detector.Busy), LostShare: received.Lost, LossySince: stamp(r.lossySince),
		Shard: r.cfg.Shard.Index, Shards: r.cfg.Shard.Count, Services: r.nextServices(),
		InventoryIndex: detector.Inventory.Index, InventoryConfirmed: stamp(cmp.Or(detector.Inventory.Confirmed, r.started)),
	}
	if r.deps.Kafka != nil {
		setKafkaStatus(c, r.deps.Kafka())
	}
	for _, one := range detector.Customers {
		c.Customers = append(c.Customers, r.customerProto(one, now))
	}
	counts := map[netip.Addr]detect.ExporterStatus{}
	for _, e := range detector.Exporters {
		counts[e.Address] = e
	}
	r.trackOutboundOnly(detector.Exporters, now)
	all := collectorConditions{hasCustomers: len(detector.Customers) > 0, shedding: received.Shedding, onlyOutboundSince: r.onlyOutboundSince}
	for _, e := range busiestExporters(received.Exporters) {
		c.Exporters = append(c.Exporters, r.evaluateExporter(e, counts[e.Address], all, now))
	}
	return &pb.ReportCollectorRequest{Collector: c, SentAt: timestamppb.New(now)}
}

// busiestExporters returns as many of the exporters as a node accepts in one report. If there are
// more, it leaves out those that send the fewest flows.
func busiestExporters(all []collector.ExporterStatus) []collector.ExporterStatus {
	if len(all) <= collectorhealth.MaxExporters {
		return all
	}
	all = slices.Clone(all)
	slices.SortStableFunc(all, func(a, b collector.ExporterStatus) int { return cmp.Compare(b.FlowsPerSecond, a.FlowsPerSecond) })
	return all[:collectorhealth.MaxExporters]
}

func (r *Reporter) customerProto(c detect.CustomerStatus, now time.Time) *pb.CustomerDetection {
	out := &pb.CustomerDetection{
		Customer: c.ID, State: string(c.State), Observe: c.Observe, ObserveForced: c.Forced, WatchedSeconds: uint32(c.Watched),
		UsualBitsPerSecond: max(c.Usual.Bits, 0), UsualPacketsPerSecond: max(c.Usual.Packets, 0),
	}
	if c.Measured.Bits > 0 {
		out.Line = &pb.Line{CapacityBitsPerSecond: c.Measured.Bits, CapacitySource: string(c.Measured.Source)}
	}
	if r.deps.Ports == nil {
		return out
	}
	out.SampledBitsPerSecond = new(max(c.Recent.WireBits(), 0))
	var problem string
	out.Port, problem = r.deps.Ports.Load(c.ID, now)
	if problem != "" {
		out.PortProblems = []string{problem}
	}
	return out
}

// trackOutboundOnly updates onlyOutboundSince from the counters of all exporters together. A single
// exporter may sample only outbound traffic, as long as another one samples the inbound traffic.
func (r *Reporter) trackOutboundOnly(exporters []detect.ExporterStatus, now time.Time) {
	var inbound, outbound uint64
	for _, e := range exporters {
		inbound += e.Inbound
		outbound += e.ForCustomers - e.Inbound
	}
	if inbound != r.inbound {
		r.inbound = inbound
		r.outboundAtLastInbound = outbound
	}
	r.onlyOutboundSince = conditionStart(r.onlyOutboundSince, outbound-r.outboundAtLastInbound >= minConclusiveSamples, now)
}

// mostlyIgnored reports whether the detector has ignored most of the exporter's recent flows.
func (h *exporterHistory) mostlyIgnored() bool {
	first := h.counts[max(0, len(h.counts)-1-ignoredShareReports)]
	last := h.counts[len(h.counts)-1]
	ignored := last.Ignored - first.Ignored
	return ignored >= minConclusiveSamples && ignored > last.Samples-first.Samples
}

// evaluateExporter updates the history of an exporter, and returns its status and advice for the
// report. It logs a warning when the exporter has been unused for collectorhealth.UnusedAfter.
func (r *Reporter) evaluateExporter(e collector.ExporterStatus, counts detect.ExporterStatus, all collectorConditions, now time.Time) *pb.Exporter {
	h := r.exporters[e.Address]
	if h == nil {
		h = &exporterHistory{counts: make([]detect.ExporterStatus, 1)}
		r.exporters[e.Address] = h
	}
	oldest := h.counts[0]
	h.counts = append(h.counts[max(0, len(h.counts)+1-customerShareReports):], counts)
	if counts.ForCustomers != h.lastUsed.ForCustomers || !all.hasCustomers {
		h.lastUsed = counts
	}
	missed := totalFlows(counts) - totalFlows(h.lastUsed)
	h.unusedSince = conditionStart(h.unusedSince, missed > 0, now)
	h.lossySince = conditionStart(h.lossySince, e.Lost > flow.MaxLost, now)

	out := &pb.Exporter{
		Address: e.Address.String(), Protocol: e.Protocol, FlowsPerSecond: e.FlowsPerSecond,
		LastDatagram: monotonicTimestamp(e.LastDatagram, now), LastFlow: monotonicTimestamp(e.LastFlow, now),
		MinSamplingRate: uint32(min(e.MinRate, math.MaxUint32)), MaxSamplingRate: uint32(min(e.MaxRate, math.MaxUint32)),
		SamplingOrigin: string(e.RateOrigin), MissingFields: e.Missing.Names(),
		ActiveTimeout: optionalDuration(e.ActiveTimeout), InactiveTimeout: optionalDuration(e.InactiveTimeout), LongestFlow: optionalDuration(e.LongestFlow),
		LostShare: e.Lost, LossySince: monotonicTimestamp(h.lossySince, now), LossCorrected: e.Corrected,
	}
	if e.OverheadKnown {
		out.LengthOverhead = new(uint32(e.Overhead))
	}
	if recent := totalFlows(counts) - totalFlows(oldest); recent > 0 {
		out.CustomerShare = new(float64(counts.ForCustomers-oldest.ForCustomers) / float64(recent))
	}
	f := exporterFaults{
		noCustomer:   missed >= minConclusiveSamples && out.CustomerShare != nil,
		onlyOutbound: !all.onlyOutboundSince.IsZero() && counts.ForCustomers > oldest.ForCustomers,
		ignoring:     counts.Ignored > oldest.Ignored,
		noTemplate:   now.Sub(e.TemplateMissed) < templateFaultDuration,
		shedding:     all.shedding,
	}
	out.Advice = exporterAdvice(e, counts, f)
	undecoded := e.Unreadable > unreadableAlertShare || (f.noTemplate && now.Sub(e.LastFlow) >= flowlessAfter)
	h.unusableSince = conditionStart(h.unusableSince, undecoded || (f.ignoring && h.mostlyIgnored()), now)
	var unusedFrom time.Time
	switch {
	case f.noCustomer:
		unusedFrom = h.unusedSince
	case f.onlyOutbound:
		unusedFrom = all.onlyOutboundSince
	default:
		unusedFrom = h.unusableSince
	}
	out.UnusedSince = monotonicTimestamp(unusedFrom, now)
	lasting := !unusedFrom.IsZero() && now.Sub(unusedFrom) >= collectorhealth.UnusedAfter
	if lasting && !h.warned {
		r.deps.Logger.Warn("few or no samples from an exporter can be attributed to a customer, so attacks through it are not detected",
			"exporter", e.Address, "advice", out.GetAdvice()[0])
	}
	h.warned = lasting
	return out
}

func setKafkaStatus(c *pb.Collector, s kafka.Status) {
	c.KafkaLag = durationpb.New(s.Lag)
	if s.Problem == nil || s.Lasted < kafkaAlertDelay {
		return
	}
	// A broker's error message may have any length and contain any characters.
	words := strings.FieldsFunc(s.Problem.Error(), func(r rune) bool { return r <= ' ' || r > '~' })
	text := strings.Join(words, " ")
	c.KafkaProblem = text[:min(len(text), maxProblemLength)]
}

func totalFlows(e detect.ExporterStatus) uint64 { return e.Samples + e.Ignored }

// conditionStart returns the time since which a condition has held, given the previous result and
// whether the condition holds now. It returns the zero time if the condition does not hold.
func conditionStart(before time.Time, holds bool, now time.Time) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case before.IsZero():
		return now
	default:
		return before
	}
}

// monotonicTimestamp converts t to a protobuf timestamp. It subtracts t's age, measured on the
// monotonic clock, from the current time, so that a wall clock adjustment does not change that age.
// It returns nil if t is zero.
func monotonicTimestamp(t, now time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(now.Add(-now.Sub(t)))
}

func optionalDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

func localMode(s *detect.Status) string {
	switch {
	case s.Forced:
		return collectorhealth.AlwaysObserves
	case s.UntilLive:
		return collectorhealth.ObservesUntilLive
	default:
		return collectorhealth.FollowsCluster
	}
}
