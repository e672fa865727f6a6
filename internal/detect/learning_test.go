package detect

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// newLearningLoop returns a probedLoop whose detector has seen no flows yet, and whose customer
// states ten times the capacity of the line.
func newLearningLoop(t *testing.T) *probedLoop {
	t.Helper()
	l := &probedLoop{
		closedLoop: &closedLoop{simulation: newSimulation(t, "{}"), rules: map[string]AttackUpdate{}, stalled: func() bool { return false }},
		probes:     congestion.Probes{SteadyLoss: 0.03},
	}
	l.echoAt = func(load float64) congestion.Echo {
		return congestion.Echo{Lost: l.random.Float64()*load > 1, Late: load > 1}
	}
	l.editCustomer(func(c *Customer) { c.Capacity = 10e9 })
	return l
}

// TestFloodWhileLearningIsStoppedAndNotLearned checks that a flood that congests the line within
// the learning time gets a rule that spares the usual traffic, and stays out of the baseline.
func TestFloodWhileLearningIsStoppedAndNotLearned(t *testing.T) {
	udp := sim.Stream{PPS: 420e3, Protocol: 17, Size: sim.Values{{616}}}
	bots := sim.Stream{PPS: 420e3, Protocol: 6, To: sim.Values{{8080}}, Size: sim.Values{{616}}, Flags: sim.Values{{16}}, Crowd: 5, Sources: 400, Flows: 400}
	// In a row, calm is the number of seconds before the flood begins, and silent turns the probes
	// off. A policer drops excess traffic without delaying it. The learning time is 90 s.
	for name, tt := range map[string]struct {
		flood           sim.Stream
		calm            int
		silent, policer bool
	}{
		"after 25 s":                           {flood: udp, calm: 25},
		"after 25 s without probes":            {flood: udp, calm: 25, silent: true},
		"TCP bots after 25 s":                  {flood: bots, calm: 25},
		"from the first flow":                  {flood: udp},
		"from the first flow behind a policer": {flood: udp, policer: true},
	} {
		flood := tt.flood
		l := newLearningLoop(t)
		l.silent = tt.silent
		if tt.policer {
			l.echoAt = func(load float64) congestion.Echo { return congestion.Echo{Lost: l.random.Float64()*load > 1} }
		}
		l.run(tt.calm)
		l.run(30, flood)
		if overloaded := l.run(70, flood); overloaded > 10 || l.passingShare(downloads()) < 1 {
			t.Errorf("%s: %d s of overload after the first 30 s, want at most 10 with all downloads passing; rule changes: %+v", name, overloaded, l.history)
		}
		if slices.ContainsFunc(l.Baseline([]netip.Prefix{host}).Samples, func(s signature.Sample) bool { return s.Protocol == flood.Protocol && s.Length == 616 }) {
			t.Errorf("%s: the baseline contains the flood, want it left out", name)
		}
	}
}

// TestLegitimateTrafficWhileLearningGetsNoRule checks that tunnels get no rule and are learned
// within the learning time, if they are new but fit the line, or if a new download fills it.
func TestLegitimateTrafficWhileLearningGetsNoRule(t *testing.T) {
	tunnels := espTunnels(50e3)
	download := sim.Stream{PPS: 35e3, Protocol: 6, From: sim.Values{{80}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 3, Sources: 2, Flows: 4}
	for name, tt := range map[string]struct{ before, after []sim.Stream }{
		"new tunnels":    {after: []sim.Stream{tunnels}},
		"a new download": {before: []sim.Stream{tunnels}, after: []sim.Stream{tunnels, download}},
	} {
		l := newLearningLoop(t)
		l.run(25, tt.before...)
		l.run(25, tt.after...)
		l.run(100, tunnels)
		learned := slices.ContainsFunc(l.Baseline([]netip.Prefix{host}).Samples, func(s signature.Sample) bool { return s.Protocol == 50 })
		if len(l.history) > 0 || !learned {
			t.Errorf("%s: tunnels learned = %t with rule changes %+v, want true and none", name, learned, l.history)
		}
	}
}

// TestAmplificationTowardIdleLinkIsNotLearned checks that long DNS responses toward a link without
// traffic are reported and stay out of the baseline, however long they last. The responses to a
// resolver that has just started are mostly short, and are learned.
func TestAmplificationTowardIdleLinkIsNotLearned(t *testing.T) {
	link := prefix("192.0.2.8/31")
	answers := func(sizes sim.Values, sources uint64) sim.Stream {
		return sim.Stream{PPS: 50e3, Protocol: 17, From: sim.Values{{53}}, Size: sizes, Crowd: 9, Sources: sources}
	}
	for name, tt := range map[string]struct {
		event   sim.Stream
		learned bool
	}{
		"responses that need no fragments": {event: answers(sim.Values{{900, 1200}}, 250)},
		"responses without EDNS":           {event: answers(sim.Values{{400, 500}}, 250)},
		"a resolver":                       {event: answers(sim.Values{{75, 250}, {75, 250}, {250, 1200}}, 9000), learned: true},
	} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: []netip.Prefix{prefix("10.1.0.0/20"), link}, Links: []netip.Prefix{link}, Capacity: 1e9}})
		w.play(100, host)
		w.play(20, link, tt.event)
		z := w.zonesByPrefix[link]
		z.excessFor += lastingSurgeTime // This saves simulating that time.
		w.play(pendingTime, link, tt.event)
		stillReported := len(w.play(lifecycle.ReportInterval+1, link, tt.event)) > 0
		learned := len(z.baseline.Samples) > 0
		if learned != tt.learned || (!tt.learned && !stillReported) {
			t.Errorf("%s: learned = %t, still reported = %t; want learned = %t, and a report otherwise", name, learned, stillReported, tt.learned)
		}
	}
}
