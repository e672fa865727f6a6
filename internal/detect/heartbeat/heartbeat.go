// Package heartbeat reports the state of a collector and its detector to the nodes, which judge it (internal/monitor/collectorhealth).
// It runs beside the detector, so that the nodes can tell a hung detector from a dead process. `tidegate flows --detect` starts it.
package heartbeat

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"net/netip"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/collector"
	"github.com/tidegate/tidegate/internal/flow/kafka"
	"github.com/tidegate/tidegate/internal/flow/ports"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// shareReports is how many reports the share of samples for customers looks back: a minute, which has a burst of any flow cache.
	shareReports = 12
	// enoughSamples in a row without a customer are no chance: a standby router samples only its own few packets.
	enoughSamples = 50
	// recentReports is how many reports the share of ignored flows looks back: 30 s, so that it alerts within 90 s.
	recentReports = 6
	// templateMemory is how long dropped records count as a fault: a little more than the usual active timeout.
	templateMemory = 65 * time.Second
	// flowlessAfter is the time without a flow from which a missing template is taken for that of all flows. With
	// detection.UnusedAfter, it exceeds the usual active timeout.
	flowlessAfter = 45 * time.Second
	// blindShare is the part of an exporter's samples that must be unreadable for an alert. Some routers also carry much that is not IP.
	blindShare = 0.9
	// kafkaPatience is how long a fault of Kafka must last to alert. The election of a new leader takes less.
	kafkaPatience = 20 * time.Second
	// maxProblem is within what nodes accept.
	maxProblem = 500
)

// Config names the collector.
type Config struct {
	Name, Version string
	Shard         shard.Shard
}

// Deps are what a Reporter reads, and where it reports.
type Deps struct {
	Collector func() collector.Status
	Detector  func() detect.Status
	Kafka     func() kafka.Status // nil: it reads no topic
	Ports     *ports.Meter        // nil: it reads no counters
	Sharer    Sharer
	Defer     func(customers []string) // takes those that their former shard still defends
	Send      func(context.Context, *pb.ReportCollectorRequest) (*pb.ReportCollectorResponse, error)
	Logger    *slog.Logger
}

// Reporter sends the reports.
type Reporter struct {
	cfg        Config
	deps       Deps
	started    time.Time
	lossySince time.Time
	exporters  map[netip.Addr]*history

	inbound      uint64    // samples to customers, of all exporters
	outboundThen uint64    // samples from customers when inbound last rose
	outboundFrom time.Time // since when there are enough of these, and none to a customer

	servicesWanted bool // by another collector
	nextZone       int  // where the next page of services begins
}

// overall is what holds for the whole collector.
type overall struct {
	hasCustomers, shedding bool
	outboundFrom           time.Time // since when it gets only samples from customers; zero: it does not
}

// faults is what keeps an exporter's flows from detection.
type faults struct {
	noCustomer, onlyOutbound, ignoring, noTemplate, shedding bool
}

// history is what the earlier reports saw of an exporter.
type history struct {
	counts     []detect.ExporterStatus // of the last reports, the oldest first
	lastUsed   detect.ExporterStatus   // when a sample last reached a customer
	unusedFrom time.Time               // the first report since then with further samples
	blindFrom  time.Time               // since when most of its flows are ignored, or lack their template
	lossySince time.Time
	warned     bool
}

// New returns an inert Reporter.
func New(cfg Config, deps Deps) *Reporter {
	return &Reporter{cfg: cfg, deps: deps, started: time.Now(), exporters: map[netip.Addr]*history{}}
}

// Run reports until ctx ends.
func (r *Reporter) Run(ctx context.Context) error {
	tick := time.NewTicker(collectorhealth.ReportEvery)
	defer tick.Stop()
	failing := false
	for {
		call, cancel := context.WithTimeout(ctx, collectorhealth.ReportEvery)
		answer, err := r.deps.Send(call, r.report(time.Now()))
		cancel()
		r.takeServices(answer)
		if customers := answer.GetDefendedElsewhere(); len(customers) > 0 {
			r.deps.Defer(customers)
		}
		if r.deps.Ports != nil {
			r.deps.Ports.AddPolled(time.Now(), answer.GetPorts())
		}
		if err != nil && !failing && ctx.Err() == nil {
			r.deps.Logger.Warn("no node takes the collector's status: they are down, or older than this collector", "error", err)
		}
		failing = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

func (r *Reporter) report(now time.Time) *pb.ReportCollectorRequest {
	received := r.deps.Collector()
	detector := r.deps.Detector()
	r.lossySince = since(r.lossySince, received.Lost > flow.MaxLost, now)
	stamp := func(t time.Time) *timestamppb.Timestamp { return relative(t, now) }
	c := &pb.Collector{
		Name: r.cfg.Name, Version: r.cfg.Version, Started: stamp(r.started), LastTick: stamp(detector.LastTick),
		LocalMode: localMode(&detector),
		Observe:   detector.Observe, Load: max(received.Load, detector.Busy), LostShare: received.Lost, LossySince: stamp(r.lossySince),
		Shard: r.cfg.Shard.Index, Shards: r.cfg.Shard.Count, Services: r.nextServices(),
		InventoryIndex: detector.Inventory.Index, InventoryConfirmed: stamp(cmp.Or(detector.Inventory.Confirmed, r.started)),
	}
	if r.deps.Kafka != nil {
		describeKafka(c, r.deps.Kafka())
	}
	for _, one := range detector.Customers {
		c.Customers = append(c.Customers, r.customer(one, now))
	}
	counts := map[netip.Addr]detect.ExporterStatus{}
	for _, e := range detector.Exporters {
		counts[e.Address] = e
	}
	r.followDirections(detector.Exporters, now)
	all := overall{hasCustomers: len(detector.Customers) > 0, shedding: received.Shedding, outboundFrom: r.outboundFrom}
	for _, e := range received.Exporters {
		c.Exporters = append(c.Exporters, r.exporter(e, counts[e.Address], all, now))
	}
	return &pb.ReportCollectorRequest{Collector: c, SentAt: timestamppb.New(now)}
}

func (r *Reporter) customer(c detect.CustomerStatus, now time.Time) *pb.CustomerDetection {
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
	out.SampledBitsPerSecond = new(max(c.Recent.Wire(), 0))
	var problem string
	out.Port, problem = r.deps.Ports.Load(c.ID, now)
	if problem != "" {
		out.PortProblems = []string{problem}
	}
	return out
}

// followDirections notes whether only outbound traffic is sampled. One exporter may do so, if another samples the inbound traffic.
func (r *Reporter) followDirections(exporters []detect.ExporterStatus, now time.Time) {
	var inbound, outbound uint64
	for _, e := range exporters {
		inbound += e.Inbound
		outbound += e.ForCustomers - e.Inbound
	}
	if inbound != r.inbound {
		r.inbound = inbound
		r.outboundThen = outbound
	}
	r.outboundFrom = since(r.outboundFrom, outbound-r.outboundThen >= enoughSamples, now)
}

// mostlyIgnored reports whether the detector has ignored most of the recent flows.
func (h *history) mostlyIgnored() bool {
	first := h.counts[max(0, len(h.counts)-1-recentReports)]
	last := h.counts[len(h.counts)-1]
	ignored := last.Ignored - first.Ignored
	return ignored >= enoughSamples && ignored > last.Samples-first.Samples
}

func (r *Reporter) exporter(e collector.ExporterStatus, counts detect.ExporterStatus, all overall, now time.Time) *pb.Exporter {
	h := r.exporters[e.Address]
	if h == nil {
		h = &history{counts: make([]detect.ExporterStatus, 1)}
		r.exporters[e.Address] = h
	}
	oldest := h.counts[0]
	h.counts = append(h.counts[max(0, len(h.counts)+1-shareReports):], counts)
	if counts.ForCustomers != h.lastUsed.ForCustomers || !all.hasCustomers {
		h.lastUsed = counts
	}
	missed := flowsOf(counts) - flowsOf(h.lastUsed)
	h.unusedFrom = since(h.unusedFrom, missed > 0, now)
	h.lossySince = since(h.lossySince, e.Lost > flow.MaxLost, now)

	out := &pb.Exporter{
		Address: e.Address.String(), Protocol: e.Protocol, FlowsPerSecond: e.FlowsPerSecond,
		LastDatagram: relative(e.LastDatagram, now), LastFlow: relative(e.LastFlow, now),
		MinSamplingRate: uint32(min(e.MinRate, math.MaxUint32)), MaxSamplingRate: uint32(min(e.MaxRate, math.MaxUint32)),
		SamplingOrigin: string(e.RateOrigin), MissingFields: e.Missing.Names(),
		ActiveTimeout: duration(e.ActiveTimeout), InactiveTimeout: duration(e.InactiveTimeout), LongestFlow: duration(e.LongestFlow),
		LostShare: e.Lost, LossySince: relative(h.lossySince, now), LossCorrected: e.Corrected,
	}
	if e.OverheadKnown {
		out.LengthOverhead = new(uint32(e.Overhead))
	}
	if recent := flowsOf(counts) - flowsOf(oldest); recent > 0 {
		out.CustomerShare = new(float64(counts.ForCustomers-oldest.ForCustomers) / float64(recent))
	}
	f := faults{
		noCustomer:   missed >= enoughSamples && out.CustomerShare != nil,
		onlyOutbound: !all.outboundFrom.IsZero() && counts.ForCustomers > oldest.ForCustomers,
		ignoring:     counts.Ignored > oldest.Ignored,
		noTemplate:   now.Sub(e.TemplateMissed) < templateMemory,
		shedding:     all.shedding,
	}
	out.Advice = advice(e, counts, f)
	undecoded := e.Unreadable > blindShare || (f.noTemplate && now.Sub(e.LastFlow) >= flowlessAfter)
	h.blindFrom = since(h.blindFrom, undecoded || (f.ignoring && h.mostlyIgnored()), now)
	var unusedFrom time.Time
	switch {
	case f.noCustomer:
		unusedFrom = h.unusedFrom
	case f.onlyOutbound:
		unusedFrom = all.outboundFrom
	default:
		unusedFrom = h.blindFrom
	}
	out.UnusedSince = relative(unusedFrom, now)
	lasting := !unusedFrom.IsZero() && now.Sub(unusedFrom) >= collectorhealth.UnusedAfter
	if lasting && !h.warned {
		r.deps.Logger.Warn("few or no samples of an exporter reach a customer, so attacks through it are not detected",
			"exporter", e.Address, "advice", out.GetAdvice()[0])
	}
	h.warned = lasting
	return out
}

func describeKafka(c *pb.Collector, s kafka.Status) {
	c.KafkaLag = durationpb.New(s.Lag)
	if s.Problem == nil || s.Lasted < kafkaPatience {
		return
	}
	// A broker's words may have any length, and any characters.
	words := strings.FieldsFunc(s.Problem.Error(), func(r rune) bool { return r <= ' ' || r > '~' })
	text := strings.Join(words, " ")
	c.KafkaProblem = text[:min(len(text), maxProblem)]
}

func flowsOf(e detect.ExporterStatus) uint64 { return e.Samples + e.Ignored }

// since returns from when on a condition has held, or zero.
func since(before time.Time, holds bool, now time.Time) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case before.IsZero():
		return now
	default:
		return before
	}
}

// relative places t before now by the monotonic clock, so that a step of the wall clock ages nothing. Zero is nil.
func relative(t, now time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(now.Add(-now.Sub(t)))
}

func duration(d time.Duration) *durationpb.Duration {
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
