package detect

import (
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// lineScenario describes an anomaly on a line whose baseline traffic is 360 Mbit/s of downloads.
type lineScenario struct {
	stated  float64 // capacity in bits per second
	seconds int     // age of the anomaly
	// left is the percentage of the downloads that continues, and flood is the rate of new UDP
	// traffic as a percentage of the baseline traffic.
	left, flood int
	echo        *congestion.Echo // outcome of every probe, or nil if there are none
	// droppedFor is how long earlier assessments have seen a drop, and ruleAge is how long the
	// cluster has had a rule for other traffic. Both are in seconds, and 0 if there is none.
	droppedFor, ruleAge float64
	port                congestion.Port
	unlearned           bool // true if the customer has no baseline
}

// analysis returns an analysis of the scenario that is ready for the assessment.
func (c lineScenario) analysis() *analysis {
	download := sample{Protocol: 6, TCPFlags: 16, SrcPort: 443, DstPort: 50000, Weight: 300, Count: 1, Length: 1500}
	datagram := sample{Src: [16]byte{1}, Protocol: 17, SrcPort: 40000, DstPort: 50000, Weight: 300, Count: 1, Length: 1500}
	now := time.Unix(1e9, 0)
	e := &anomaly{reference: referenceTraffic{
		responsive: sampleWindow{slices.Repeat([]sample{download}, 1000), 10},
		load:       download.volume().Times(100),
	}}
	s := &customerState{customerConfig: &customerConfig{Customer: Customer{Capacity: c.stated}}, anomaly: e}
	s.zones = []*zone{{baseline: sampleWindow{Seconds: 600}}}
	if c.unlearned {
		s.zones[0].baseline = sampleWindow{}
	}
	s.port.Port = c.port
	tick := slices.Concat(slices.Repeat([]sample{download}, c.left), slices.Repeat([]sample{datagram}, c.flood))
	for range c.seconds {
		e.age++
		e.batches = append(e.batches, newTickSamples(tick, nil, 1))
		s.recordSurge(tick, e.age, 1)
	}
	e.load.passing = download.volume().Times(float64(len(tick)))
	e.probes.SteadyLoss = 0.03
	for i := 4 * c.seconds; c.echo != nil && i > 0; i-- {
		echo := *c.echo
		echo.Age = time.Duration(i) * time.Second / 4
		e.probes.Echoes = append(e.probes.Echoes, echo)
	}
	if c.droppedFor > 0 {
		e.referenceDrop = debouncer{since: e.age - c.droppedFor, last: e.age - 1}
	}
	if c.ruleAge > 0 {
		attack := newAttackState("other", false)
		attack.setSignal(signatureSignal, signature.Result{}, []flowspec.Match{{}})
		attack.signals[signatureSignal].handleEvent(lifecycle.Tick{Elapsed: c.ruleAge, Verdict: lifecycle.Mitigated})
		s.attacks = []*attackState{attack}
	}
	network := &networkState{now: now, observedSeconds: e.age, exporterTimings: []exporterTiming{{last: now, onTimeFor: 600}}}
	network.settings.Learn = defaultLearn
	return &analysis{network: network, customer: s, current: e.inboundWindow(shortWindow), windows: map[float64]sampleWindow{}}
}

// TestAssessLineReturnsAssessmentAndFeedback checks the assessment and the feedback that assessLine
// derives from the samples, probes and port counters of an anomaly, and that it leaves the customer
// unchanged.
func TestAssessLineReturnsAssessmentAndFeedback(t *testing.T) {
	// outcome holds the parts of an assessment and its feedback that the test compares.
	type outcome struct {
		state                                    congestion.State
		source                                   congestion.Source
		health                                   signature.Health
		contradiction                            signature.Contradiction
		burst, dropUnconfirmed, renew, sustained bool
		// carried is true if the line is now known to carry some load.
		carried  bool
		measured congestion.Capacity
	}
	// These are a probe that is answered in time, and one that is delayed by a queue.
	prompt := &congestion.Echo{}
	late := &congestion.Echo{Late: true}
	delivering := congestion.Port{Reading: congestion.Reading{Load: 7.4e8, Counted: true}}
	discarding := congestion.Port{Reading: congestion.Reading{Load: 7e8, Discards: 0.1, Counted: true}}
	saturatedAt := func(bits float64) congestion.Port {
		return congestion.Port{Reading: congestion.Reading{Load: bits, Discards: 0.1, Counted: true}, Saturated: bits}
	}
	// With left and flood at 100 each, the load is twice the baseline, or 720 Mbit/s.
	tests := []struct {
		name string
		in   lineScenario
		want outcome
	}{
		{
			"a burst",
			lineScenario{stated: 1e9, seconds: 2, left: 100, flood: 300},
			outcome{state: congestion.Congested, source: congestion.ByInventory, health: signature.Rising, burst: true},
		},
		{
			"new traffic that fits",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 100},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Healthy},
		},
		{
			"a sustained load",
			lineScenario{stated: 1e9, seconds: 40, left: 100, flood: 100, echo: prompt},
			outcome{state: congestion.Clear, source: congestion.ByProbes, health: signature.Healthy, sustained: true},
		},
		{
			"a harmless load far above the stated capacity",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 400},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Healthy, contradiction: signature.CapacityTooLow},
		},
		{
			"probes prove an upgrade",
			lineScenario{stated: 1e9, seconds: 40, left: 100, flood: 250, echo: prompt},
			outcome{state: congestion.Clear, source: congestion.ByProbes, health: signature.Healthy, contradiction: signature.CapacityTooLow, sustained: true, carried: true},
		},
		{
			"a new drop",
			lineScenario{seconds: 12, left: 50, flood: 200},
			outcome{state: congestion.Unknown, health: signature.Impaired, dropUnconfirmed: true},
		},
		{
			"a persistent drop",
			lineScenario{seconds: 12, left: 50, flood: 200, droppedFor: 2},
			outcome{state: congestion.Congested, source: congestion.ByUsualTraffic, health: signature.Impaired},
		},
		{
			"a collapse despite clean probes",
			lineScenario{seconds: 12, left: 20, flood: 200, droppedFor: 2, echo: prompt},
			outcome{state: congestion.Congested, source: congestion.ByUsualTraffic, health: signature.Collapsed},
		},
		{
			"finished downloads",
			lineScenario{seconds: 12, flood: 200, droppedFor: 2},
			outcome{state: congestion.Unknown, health: signature.Collapsed},
		},
		{
			"a queue under a surge",
			lineScenario{seconds: 12, left: 100, flood: 300, echo: late},
			outcome{state: congestion.Congested, source: congestion.ByProbes, health: signature.Impaired},
		},
		{
			"a queue from before a rule",
			lineScenario{seconds: 12, left: 100, flood: 300, echo: late, ruleAge: 1},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Pending, renew: true},
		},
		{
			"a drop from before a rule",
			lineScenario{seconds: 12, left: 50, flood: 200, droppedFor: 2, ruleAge: 5},
			outcome{state: congestion.Unknown, health: signature.Impaired},
		},
		{
			"a drop under a settled rule",
			lineScenario{seconds: 40, left: 50, flood: 200, droppedFor: 2, ruleAge: 20},
			outcome{state: congestion.Congested, source: congestion.ByUsualTraffic, health: signature.Impaired},
		},
		{
			"health under a settled rule",
			lineScenario{seconds: 40, left: 100, flood: 100, ruleAge: 20},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Pending, renew: true},
		},
		{
			"a port that delivers the load",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 100, port: delivering},
			outcome{state: congestion.Clear, source: congestion.ByCounters, health: signature.Healthy},
		},
		{
			"a port that discards",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 100, port: discarding},
			outcome{state: congestion.Congested, source: congestion.ByCounters, health: signature.Impaired},
		},
		{
			"discards from before a rule",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 100, port: discarding, ruleAge: 5},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Pending, renew: true},
		},
		{
			"a port that a steady load saturates",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 100, port: saturatedAt(7e8)},
			outcome{
				state: congestion.Congested, source: congestion.ByCounters, health: signature.Impaired, contradiction: signature.CapacityTooHigh,
				measured: congestion.Capacity{Bits: 7e8, Source: congestion.ByCounters},
			},
		},
		{
			"a port that was saturated above the steady load",
			lineScenario{stated: 1e9, seconds: 12, left: 100, flood: 100, port: saturatedAt(9e8)},
			outcome{state: congestion.Congested, source: congestion.ByCounters, health: signature.Impaired},
		},
		{
			"no baseline after 10 s",
			lineScenario{stated: 6e8, seconds: 10, left: 100, flood: 100, unlearned: true},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Healthy},
		},
		// Only the downloads count as carried, so the stated capacity is not contradicted.
		{
			"no baseline after 11 s",
			lineScenario{stated: 6e8, seconds: 11, left: 100, flood: 100, unlearned: true},
			outcome{state: congestion.Clear, source: congestion.ByUsualTraffic, health: signature.Healthy, carried: true},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a := tt.in.analysis()
			line, feedback := a.assessLine()
			got := outcome{
				state: line.State, source: line.Source, health: line.health, contradiction: line.contradiction.kind, burst: line.mayBeBurst,
				dropUnconfirmed: feedback.dropUnconfirmed, renew: feedback.mayRenewReference, sustained: feedback.sustainedLoad > 0,
				carried: feedback.carriedLoad > 0, measured: feedback.measuredCapacity,
			}
			if got != tt.want {
				t.Errorf("assessLine() of %+v\n got %+v\nwant %+v", tt.in, got, tt.want)
			}
			if untouched := tt.in.analysis().customer; !reflect.DeepEqual(a.customer, untouched) {
				t.Errorf("assessLine() of %+v modified the customer, want it unchanged", tt.in)
			}
		})
	}
}

// TestStartOfFloodDoesNotRaiseProvenCapacity checks that a flood which follows a harmless surge
// does not raise the load that the line is known to carry, although the probes do not show the
// flood yet.
func TestStartOfFloodDoesNotRaiseProvenCapacity(t *testing.T) {
	// A load of 720 Mbit/s has lasted for 20 s without harm. Its last second is then replaced by
	// one of a flood of 14 times the baseline traffic.
	a := lineScenario{stated: 1e9, seconds: 20, left: 100, flood: 100, echo: &congestion.Echo{}}.analysis()
	flooded := lineScenario{seconds: 1, left: 100, flood: 1400}.analysis().customer.anomaly
	e := a.customer.anomaly
	e.batches[len(e.batches)-1] = flooded.batches[0]
	e.load = flooded.load
	if _, feedback := a.assessLine(); feedback.clearLoad < 7e8 || feedback.clearLoad > 8e8 {
		t.Errorf("clearLoad = %.0f Mbit/s, want the 700 to 800 from before the flood", feedback.clearLoad/1e6)
	}
}
