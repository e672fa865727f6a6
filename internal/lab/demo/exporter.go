package demo

import (
	"context"
	"io"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	samplingRate   = 200
	exportInterval = 100 * time.Millisecond
	// maxCatchUp limits how much traffic is exported at once after the process was suspended. A
	// larger burst would look like an attack.
	maxCatchUp = time.Second
	// samplesPerDatagram keeps a datagram below 1,500 bytes.
	samplesPerDatagram = 12
)

// exporter simulates the data plane of the edge router. It generates sampled packets, exports them
// as sFlow before filtering, and counts what the router's rules would do to them. The simulated
// packets themselves are never sent.
type exporter struct {
	collector io.Writer // one datagram per write
	random    *rand.Rand
	// portFilter is a plain port filter that is evaluated for comparison, and never announced.
	portFilter flowspec.RuleSet

	mu       sync.Mutex // guards the fields below
	services []service
	counted  measurement
}

// measurement holds the counts of the traffic that was exported during a period.
type measurement struct {
	seconds   float64
	byService map[string]serviceCounts // keyed by service name
}

// serviceCounts counts the sampled packets of a service, and their outcome under the router's rules
// and under the port filter.
type serviceCounts struct {
	packets         int
	bytes           float64
	rules, portRule filterOutcome
}

// filterOutcome counts the bytes that a rule set discards and the bytes that it leaves untouched.
// Rate-limited bytes count as neither.
type filterOutcome struct{ stopped, kept float64 }

func (f *filterOutcome) add(rules flowspec.RuleSet, p *flowspec.Packet) {
	if o := rules.Evaluate(p); o.Discarded {
		f.stopped += float64(p.Length)
	} else if len(o.Actions) == 0 {
		f.kept += float64(p.Length)
	}
}

func newExporter(collector io.Writer, seed uint64) (*exporter, error) {
	var rules []flowspec.Rule
	for _, match := range []string{"proto udp sport 53", "proto udp frag any:is-fragment"} {
		r, err := flowspec.ParseRule("dst " + university + " " + match + " => discard")
		if err != nil {
			return nil, err
		}
		rules = append(rules, r)
	}
	portFilter, err := flowspec.NewRuleSet(rules)
	return &exporter{
		collector: collector, random: rand.New(rand.NewPCG(seed, 0)), portFilter: portFilter,
		services: slices.Concat(universityTraffic(), otherTraffic()), counted: measurement{byService: map[string]serviceCounts{}},
	}, err
}

// run exports samples every exportInterval until ctx is done.
func (e *exporter) run(ctx context.Context, router *receiver.Router) error {
	ticker := time.NewTicker(exportInterval)
	defer ticker.Stop()
	for last := time.Now(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		now := time.Now()
		// The lock is taken before the rules are read, so that a new measurement cannot start
		// between reading the rules and applying them.
		e.mu.Lock()
		rules, err := installedRules(router.Table())
		if err == nil {
			e.exportSamples(min(now.Sub(last), maxCatchUp), rules)
		}
		e.mu.Unlock()
		if err != nil {
			return err
		}
		last = now
	}
}

// installedRules returns the FlowSpec rules that a router with table t enforces.
func installedRules(t receiver.Table) (flowspec.RuleSet, error) {
	var rules []flowspec.Rule
	for _, k := range t.Keys() {
		if r, ok := t.Best(k); ok && !r.Unicast {
			rules = append(rules, r.Rule)
		}
	}
	return flowspec.NewRuleSet(rules)
}

// exportSamples generates the samples for an interval, counts the effect of the rules on them, and
// sends them to the collector. The caller must hold e.mu.
func (e *exporter) exportSamples(interval time.Duration, rules flowspec.RuleSet) {
	var frames [][]byte
	e.counted.seconds += interval.Seconds()
	for _, s := range e.services {
		t := e.counted.byService[s.name]
		for _, r := range sim.Sample(e.random, s.target, samplingRate, interval.Seconds(), s.streams...) {
			p := signature.FromRecord(r).Packet
			t.packets, t.bytes = t.packets+1, t.bytes+float64(p.Length)
			t.rules.add(rules, &p)
			t.portRule.add(e.portFilter, &p)
			frames = append(frames, sim.SampleFrame(r))
		}
		e.counted.byService[s.name] = t
	}
	const transitInterface = 1
	exportFrames(e.collector, transitInterface, samplingRate, frames)
}

// exportFrames sends the frames to the collector as sFlow samples of the edge router's interface
// with the given index and sampling rate.
func exportFrames(collector io.Writer, index, rate int, frames [][]byte) {
	for some := range slices.Chunk(frames, samplesPerDatagram) {
		// Like a real router, the exporter ignores an unreachable collector.
		_, _ = collector.Write(sim.SFlowDatagram(netip.AddrFrom4([4]byte{127, 0, 0, 1}), rate, index, some...))
	}
}

// addServices adds services to the simulated traffic.
func (e *exporter) addServices(services ...service) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.services = append(e.services, services...)
}

// resetMeasurement clears the traffic counts and starts a new measurement.
func (e *exporter) resetMeasurement() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.counted = measurement{byService: map[string]serviceCounts{}}
}

// currentMeasurement returns a copy of the traffic counts since the last call to resetMeasurement.
func (e *exporter) currentMeasurement() measurement {
	e.mu.Lock()
	defer e.mu.Unlock()
	return measurement{e.counted.seconds, maps.Clone(e.counted.byService)}
}

// bitRate returns the estimated traffic rate of a service in bits per second.
func (m measurement) bitRate(s service) float64 {
	return m.byService[s.name].bytes * 8 * samplingRate / m.seconds
}

// stoppedAndKeptShares returns the fraction of the attack that the rules stopped, and the fraction
// of the worst-hit legitimate service that they let through. A result is NaN if the attack or one
// of the legitimate services, respectively, had no traffic.
func (m measurement) stoppedAndKeptShares() (stopped, kept float64) {
	kept = 1
	for _, s := range universityTraffic() {
		t := m.byService[s.name]
		kept = min(kept, t.rules.kept/t.bytes)
	}
	t := m.byService[dnsAmplification().name]
	return t.rules.stopped / t.bytes, kept
}
