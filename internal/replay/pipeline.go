// Package replay runs flows through the decoder, the detector and the policy engine in simulated time. It announces nothing.
package replay

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/offline"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/collector"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/ports"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/notify"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// inventoryInterval is how often the detector asks for the inventory, as it does in a collector.
const inventoryInterval = 15 * time.Second

// duplicatesShare is the detector's memory divided by that of the duplicate filter, as in a collector.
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
	// Judged is told of every signal and its verdict. It may be nil.
	Judged func(*pb.Signal, *pb.Verdict)
	// Measure keeps recent flows for the leader's estimates and its harm check. As in a collector, they get as much memory as the detector.
	Measure bool
	// Probes stands in for the leader's prober. It may be nil.
	Probes func(customer string) congestion.Probes
	// Recorded says that the routers never had the rules. That they forwarded a packet then does not show that a rule fails.
	Recorded bool
}

// Pipeline is a collector with detection, and a cluster. It is for one goroutine.
type Pipeline struct {
	Decoder  *decode.Decoder
	Detector *detect.Detector
	Cluster  *offline.Cluster
	// Incidents is what a node would show and alert about.
	Incidents *incident.Store
	Ports     *ports.Meter

	// Flows counts those that were decoded, and Duplicates those of them that others account for.
	Flows, Duplicates uint64

	judged        func(*pb.Signal, *pb.Verdict)
	probes        func(customer string) congestion.Probes
	recorded      bool
	sieve         *collector.Sieve
	received      time.Time     // of the datagram that is being decoded
	feed          uint16        // its port and protocol version
	delay         time.Duration // by which it is late
	inventory     *pb.ListTargetsResponse
	nextInventory time.Time
	scheduler     *analyzer.Scheduler
	samples       *collector.Simulated // nil without Config.Measure
}

// NewPipeline returns a pipeline whose clock stands at start.
func NewPipeline(cfg Config, start time.Time, log *slog.Logger) (*Pipeline, error) {
	cluster, err := offline.New(cfg.Documents, start)
	if err != nil {
		return nil, err
	}
	p := &Pipeline{Detector: detect.New(cfg.Detect, log), Cluster: cluster, judged: cfg.Judged, probes: cfg.Probes, recorded: cfg.Recorded}
	p.sieve = collector.NewSieve(cfg.Detect.Memory/duplicatesShare, hashSeed, p.Detector.Calm)
	p.Ports = ports.New(p.Detector.AddPort)
	cfg.Decode.Counters = p.Ports.Add
	cfg.Decode.HashSeed = hashSeed
	p.Decoder = decode.New(cfg.Decode, log, p.flow)
	p.watchIncidents(cfg, log)
	return p, p.poll(context.Background(), start)
}

// watchIncidents wires the incidents as a leader does.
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
	p.Cluster.Judged = func(sent *pb.Signal, signal *attack.Signal, verdict policy.Verdict) {
		p.Incidents.Add(p.Cluster.State(), signal, verdict, p.Cluster.Now(), incident.FactsOf(sent))
	}
}

// Datagram takes a datagram of an exporter. After an error, the flows before the damage count.
func (p *Pipeline) Datagram(from netip.Addr, at time.Time, datagram []byte) error {
	return p.read(&Event{From: netip.AddrPortFrom(from, 0), At: at, Datagram: datagram}, at)
}

// read takes an event, which counts for now.
func (p *Pipeline) read(e *Event, now time.Time) error {
	p.received = now
	p.delay = now.Sub(e.At)
	p.feed = 0
	if p.samples != nil {
		p.samples.Advance(now)
	}
	if e.Datagram == nil {
		p.Decoder.ReadStored(now, &e.Flow)
		return nil
	}
	if len(e.Datagram) > 1 {
		if p.sieve.Repeats(e.From.Addr(), now, e.Datagram) {
			return nil
		}
		p.feed = e.Port<<4 ^ uint16(e.Datagram[1])
	}
	datagram, err := p.Decoder.Read(decode.Input{From: e.From, At: now, Data: e.Datagram, Unordered: e.Unordered, SenderIsExporter: e.SenderIsExporter})
	if p.samples != nil {
		p.samples.AddDatagram(datagram)
	}
	return err
}

// flow takes one from the decoder.
func (p *Pipeline) flow(f *decode.Flow) {
	at := p.received
	p.Flows++
	if p.sieve.Keeps(at, f, p.feed) {
		f.Age += p.delay // so that a backlog is not taken for a burst
		f.Forwarded = f.Forwarded && !p.recorded
		p.Detector.Add(at, f)
		if p.samples != nil {
			p.samples.Add(f)
		}
	}
	p.Duplicates = p.sieve.Duplicates
}

// Step does the work of one second: the leader's timers, the detector's tick, the verdicts on its signals, and the incidents.
func (p *Pipeline) Step(ctx context.Context, now time.Time) error {
	p.Cluster.Advance(now)
	if !now.Before(p.nextInventory) {
		if err := p.poll(ctx, now); err != nil {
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
	_, err := p.Detector.Step(ctx, now, connection{p.Cluster, p.judged})
	if p.samples != nil {
		p.samples.Advance(now)
	}
	p.scheduler.Step(ctx)
	p.Incidents.Unsaved(false) // there is no history to take them
	return err
}

// Alerts returns the alerts about traffic that the leader would be sending.
func (p *Pipeline) Alerts() []notify.Alert {
	return notify.TrafficAlerts(p.Cluster.State(), p.Incidents, p.Cluster.Now())
}

func (p *Pipeline) poll(ctx context.Context, now time.Time) error {
	p.nextInventory = now.Add(inventoryInterval)
	inventory, err := p.Cluster.Targets(ctx)
	if err == nil && !proto.Equal(inventory, p.inventory) {
		p.inventory = inventory
		p.Detector.SetInventory(inventory)
		p.Ports.SetInventory(inventory)
	}
	return err
}

// connection is the detector's view of the cluster.
type connection struct {
	*offline.Cluster
	judged func(*pb.Signal, *pb.Verdict)
}

func (c connection) Report(_ context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	verdicts := make([]*pb.Verdict, len(signals))
	for i, signal := range signals {
		verdicts[i] = c.Judge(offline.Detector, signal, nil)
		if c.judged != nil {
			c.judged(signal, verdicts[i])
		}
	}
	return verdicts, nil
}

// ReportOnce is Report, which never retries either.
func (c connection) ReportOnce(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error) {
	return c.Report(ctx, signals...)
}
