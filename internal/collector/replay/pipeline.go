// Package replay runs recorded flows through the decoder, the detector and the policy engine in
// simulated time, to show what tidegate would have done. It announces no routes.
//
// Files, ClickHouseSource and KafkaSources return Sources of recorded Events. Run merges them in time order,
// feeds them to a Pipeline, and collects the attacks and pages in a Result. The CLI calls Run, and
// the benchmarks in integration/calm and integration/defence drive a Pipeline directly.
package replay

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/offline"
	"github.com/tidegate/tidegate/internal/collector"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/line/ports"
	"github.com/tidegate/tidegate/internal/notify"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// inventoryInterval is how often the pipeline refreshes the detector's inventory. A collector uses
// the same interval.
const inventoryInterval = 15 * time.Second

// duplicatesShare is the ratio of the detector's memory to that of the duplicate filter. A
// collector uses the same ratio.
const duplicatesShare = 16

// hashSeed replaces the random hash seeds of a collector, so that the same input always causes the
// same collisions and therefore the same decisions. The value is arbitrary, but has well-mixed bits
// like a random seed: it is the fractional part of the square root of 2.
const hashSeed = 0x6a09e667f3bcc908

// Config configures a Pipeline.
type Config struct {
	Documents []*pb.Document // the inventory and the policies
	Decode    decode.Config
	Detect    detect.Config
	// Judged is a callback that receives every signal and its verdict. It may be nil.
	Judged func(*pb.Signal, *pb.Verdict)
	// Measure enables a store of recent flows, which the leader's estimates and harm check need. As
	// in a collector, the store gets as much memory as the detector.
	Measure bool
	// Probes returns a customer's probe results, in place of the leader's prober. It may be nil.
	Probes func(customer string) congestion.Probes
	// Recorded indicates that the flows come from routers that never had the rules. A forwarded
	// packet then does not count as evidence that a rule is ineffective.
	Recorded bool
}

// Pipeline simulates a collector with its detector, and a cluster that evaluates the detector's
// signals. It is not safe for concurrent use.
type Pipeline struct {
	Decoder  *decode.Decoder
	Detector *detect.Detector
	Cluster  *offline.Cluster
	// Incidents holds the incidents that a node would display and alert on.
	Incidents *incident.Store
	Ports     *ports.Meter

	// Flows is the number of decoded flows. Duplicates is the number of those whose traffic other
	// flows already account for.
	Flows, Duplicates uint64

	onVerdict func(*pb.Signal, *pb.Verdict)
	probes    func(customer string) congestion.Probes
	recorded  bool
	sieve     *collector.Sieve
	received  time.Time // arrival time of the current event
	// feed identifies the current datagram's stream by its destination port and protocol version.
	feed          uint16
	delay         time.Duration // lateness of the current event
	inventory     *pb.ListTargetsResponse
	nextInventory time.Time
	scheduler     *analyzer.Scheduler
	samples       *collector.Simulated // nil without Config.Measure
}

// NewPipeline returns a Pipeline whose simulated clock is set to start.
func NewPipeline(cfg Config, start time.Time, log *slog.Logger) (*Pipeline, error) {
	cluster, err := offline.New(cfg.Documents, start)
	if err != nil {
		return nil, err
	}
	p := &Pipeline{Detector: detect.New(cfg.Detect, log), Cluster: cluster, onVerdict: cfg.Judged, probes: cfg.Probes, recorded: cfg.Recorded}
	p.sieve = collector.NewSieve(cfg.Detect.Memory/duplicatesShare, hashSeed, p.Detector.CanDownsample)
	p.Ports = ports.New(p.Detector.AddPortReading)
	cfg.Decode.Counters = p.Ports.Add
	cfg.Decode.HashSeed = hashSeed
	p.Decoder = decode.New(cfg.Decode, log, p.processFlow)
	p.watchIncidents(cfg, log)
	return p, p.refreshInventory(context.Background(), start)
}

// watchIncidents creates the incident store and its analyzer, and connects them to the cluster as a
// leader does.
func (p *Pipeline) watchIncidents(cfg Config, log *slog.Logger) {
	var store flow.Sampler
	if cfg.Measure {
		learned := func(targets []netip.Prefix) (*flow.Samples, error) {
			return impact.SamplesOf(p.Detector.Baseline(targets), p.Cluster.Now())
		}
		p.samples = collector.NewSimulated(collector.Config{Minutes: collector.DefaultMinutes, Memory: cfg.Detect.Memory, Learned: learned}, p.Cluster.Now())
		store = p.samples
	}
	p.Incidents = incident.New(incident.Config{})
	p.scheduler = analyzer.NewScheduler(store, p.Cluster.Now)
	leader := analyzer.Cluster{State: p.Cluster.State, Leads: func() bool { return true }}
	port := func(customer string) *pb.PortLoad {
		load, _ := p.Ports.Load(customer, p.Cluster.Now())
		return load
	}
	analyzer.Watch(analyzer.Config{}, analyzer.Deps{Cluster: leader, Scheduler: p.scheduler, Incidents: p.Incidents, Port: port, Probes: p.probes, Logger: log})
	p.Cluster.Judged = func(sent *pb.Signal, signal *attack.Signal, verdict record.Verdict) {
		p.Incidents.Add(p.Cluster.State(), signal, verdict, p.Cluster.Now(), incident.FactsOf(sent))
	}
}

// ProcessDatagram processes an export datagram that arrived from an exporter at the given time. If it
// returns a decoding error, the flows before the damaged part have still been processed.
func (p *Pipeline) ProcessDatagram(from netip.Addr, at time.Time, datagram []byte) error {
	return p.processEvent(&Event{From: netip.AddrPortFrom(from, 0), At: at, Datagram: datagram}, at)
}

// processEvent decodes an event and processes its flows at the given simulated time, which may be
// later than e.At.
func (p *Pipeline) processEvent(e *Event, now time.Time) error {
	p.received = now
	p.delay = now.Sub(e.At)
	p.feed = 0
	if p.samples != nil {
		p.samples.Advance(now)
	}
	if e.Datagram == nil {
		p.Decoder.ReadStored(now, &e.Flow)
		return p.reportEvidence(now)
	}
	if len(e.Datagram) > 1 {
		if p.sieve.IsRepeatedDatagram(e.From.Addr(), now, e.Datagram) {
			return nil
		}
		p.feed = e.Port<<4 ^ uint16(e.Datagram[1])
	}
	datagram, err := p.Decoder.Read(decode.Input{From: e.From, At: now, Data: e.Datagram, Unordered: e.Unordered, SenderIsExporter: e.SenderIsExporter})
	if p.samples != nil {
		p.samples.AddDatagram(datagram)
	}
	return cmp.Or(err, p.reportEvidence(now))
}

// reportEvidence lets the detector report a flood between two steps, as a live detector does.
func (p *Pipeline) reportEvidence(now time.Time) error {
	if !p.Detector.HasEvidence() {
		return nil
	}
	p.Cluster.Advance(now)
	return p.Detector.StepEarly(context.Background(), now, offlineConnection{p.Cluster, p.onVerdict})
}

// processFlow receives a flow from the decoder. Unless the duplicate filter drops the flow, it
// passes it to the detector and the flow store.
func (p *Pipeline) processFlow(f *decode.Flow) {
	at := p.received
	p.Flows++
	if p.sieve.ShouldKeep(at, f, p.feed) {
		f.Age += p.delay // a backlog must not look like a burst
		f.Forwarded = f.Forwarded && !p.recorded
		p.Detector.Add(at, f)
		if p.samples != nil {
			p.samples.Add(f)
		}
	}
	p.Duplicates = p.sieve.Duplicates
}

// Step simulates one second. It runs the leader's timers and the detector, evaluates the detector's
// signals, and updates the incidents.
func (p *Pipeline) Step(ctx context.Context, now time.Time) error {
	p.Cluster.Advance(now)
	if !now.Before(p.nextInventory) {
		if err := p.refreshInventory(ctx, now); err != nil {
			return err
		}
	}
	if p.probes != nil {
		wanted := map[string]congestion.Probes{}
		for _, customer := range p.Detector.WantsProbes() {
			wanted[customer] = p.probes(customer)
		}
		p.Detector.SetProbes(wanted)
	}
	_, err := p.Detector.Step(ctx, now, offlineConnection{p.Cluster, p.onVerdict})
	if p.samples != nil {
		p.samples.Advance(now)
	}
	p.scheduler.Step(ctx)
	p.Incidents.CollectUnsavedEntries(false) // Discard the changes, because a replay saves no history.
	return err
}

// Alerts returns the alerts about traffic that the leader would be sending.
func (p *Pipeline) Alerts() []notify.Alert {
	return notify.TrafficAlerts(p.Cluster.State(), p.Incidents, p.Cluster.Now())
}

func (p *Pipeline) refreshInventory(ctx context.Context, now time.Time) error {
	p.nextInventory = now.Add(inventoryInterval)
	inventory, err := p.Cluster.Targets(ctx)
	if err == nil && !proto.Equal(inventory, p.inventory) {
		p.inventory = inventory
		p.Detector.SetInventory(inventory)
		p.Ports.SetInventory(inventory)
	}
	return err
}

// offlineConnection connects the detector to the simulated cluster, in place of an API client.
type offlineConnection struct {
	*offline.Cluster
	onVerdict func(*pb.Signal, *pb.Verdict)
}

func (c offlineConnection) Report(_ context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	verdicts := make([]*pb.Verdict, len(signals))
	for i, signal := range signals {
		verdicts[i] = c.Judge(offline.Detector, signal, nil)
		if c.onVerdict != nil {
			c.onVerdict(signal, verdicts[i])
		}
	}
	return verdicts, nil
}

// ReportOnce is the same as Report, because the simulated cluster needs no retries.
func (c offlineConnection) ReportOnce(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	return c.Report(ctx, signals...)
}
