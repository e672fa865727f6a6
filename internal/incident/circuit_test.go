package incident_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addUpstream adds the upstream transit-a, with a circuit of 10 Gbit/s to a provider that accepts
// blackhole routes.
func (w *testLeader) addUpstream() {
	w.t.Helper()
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8, Communities: []string{"65535:666"}}
	if err := w.Put(&policy.PutDocument{Document: u}); err != nil {
		w.t.Fatal(err)
	}
}

// reading returns a reading of transit-a that has just been measured. A negative load means that
// there is no measurement.
func (w *testLeader) reading(gigabits float64, over time.Duration, floods ...*pb.CircuitFlood) incident.CircuitReading {
	u, _ := w.State().Upstream("transit-a")
	out := incident.CircuitReading{Upstream: u, Floods: floods}
	if floods == nil {
		out.FloodsUnknown = "the leader has no flow store"
	}
	if gigabits >= 0 {
		out.Load = record.LinkLoad{Upstream: u.Name, Rate: flowspec.BytesPerSecond(gigabits * 1e9 / 8), At: w.now, Over: over}
	}
	return out
}

// observe passes a reading to the store, and returns the incident of the circuit, or nil.
func (w *testLeader) observe(reading incident.CircuitReading) *pb.Incident {
	w.store.ObserveCircuits(w.State(), []incident.CircuitReading{reading}, w.now)
	if all := w.store.CircuitIncidents(); len(all) > 0 {
		return all[0]
	}
	return nil
}

// holdLoad measures the same load every five seconds for the given time, and returns the incident
// of the circuit.
func (w *testLeader) holdLoad(gigabits float64, d time.Duration, floods ...*pb.CircuitFlood) (in *pb.Incident) {
	const interval = 5 * time.Second
	for range d / interval {
		w.now = w.now.Add(interval)
		in = w.observe(w.reading(gigabits, interval, floods...))
	}
	return in
}

func ntpFlood(target string, gigabits float64) *pb.CircuitFlood {
	return &pb.CircuitFlood{Owner: "backbone", Vector: "ntp_amplification", Targets: []string{target}, BitsPerSecond: gigabits * 1e9}
}

// TestCircuitPagesAfterEnoughTimeAtFullLoad checks that a circuit of 10 Gbit/s pages once it has
// been full for a total of 30 seconds within two minutes. The page ends after 90 seconds with spare
// capacity, or after two minutes without a measurement.
func TestCircuitPagesAfterEnoughTimeAtFullLoad(t *testing.T) {
	t.Parallel()
	const full, room, unknown = 10, 4, -1
	type period struct {
		gigabits float64
		seconds  time.Duration
	}
	for name, row := range map[string]struct {
		loads  []period
		pages  bool
		status string
	}{
		"never full":                    {[]period{{8.9, 60}}, false, ""},
		"full for 25 seconds":           {[]period{{full, 25}}, false, incident.Checking},
		"full for 30 seconds":           {[]period{{full, 30}}, true, incident.NeedsYou},
		"cleared in time":               {[]period{{full, 25}, {room, 60}}, false, incident.Checking},
		"three bursts in two minutes":   {[]period{{full, 10}, {room, 40}, {full, 10}, {room, 40}, {full, 10}}, true, incident.NeedsYou},
		"three bursts in three minutes": {[]period{{full, 10}, {room, 75}, {full, 10}, {room, 75}, {full, 10}}, false, incident.Checking},
		"a pause after the page":        {[]period{{full, 30}, {room, 85}}, true, incident.Checking},
		"lasting room after the page":   {[]period{{full, 30}, {room, 95}}, false, incident.Over},
		"the measurement fails":         {[]period{{full, 30}, {unknown, 115}}, true, incident.NeedsYou},
		"the measurement stays away":    {[]period{{full, 30}, {unknown, 125}}, false, incident.Over},
	} {
		w := newTestLeader(t)
		w.addUpstream()
		var in *pb.Incident
		for _, p := range row.loads {
			in = w.holdLoad(p.gigabits, p.seconds*time.Second)
		}
		if pages := in.GetCircuit().GetPagedAt() != nil; pages != row.pages || in.GetStatus() != row.status {
			t.Errorf("%s: pages = %v with status %q, want %v with status %q", name, pages, in.GetStatus(), row.pages, row.status)
		}
	}
}

// TestAveragedLoadPagesOnlyAfterProviderCouldFilter checks that a one-minute average pages only if
// most of it was measured after tidegate could ask the provider.
func TestAveragedLoadPagesOnlyAfterProviderCouldFilter(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	for minute, want := range []string{incident.Checking, incident.NeedsYou} {
		w.now = w.now.Add(time.Minute)
		if got := w.observe(w.reading(9.7, time.Minute)).GetStatus(); got != want {
			t.Errorf("status after %d full minutes = %q, want %q", minute+1, got, want)
		}
	}
}

// TestAveragedLoadPagesIfEveryOtherMinuteIsFull checks that the wait for the provider does not begin
// anew each time the circuit fills.
func TestAveragedLoadPagesIfEveryOtherMinuteIsFull(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	var got string
	for _, gbps := range []float64{9.7, 7, 9.7} {
		w.now = w.now.Add(time.Minute)
		got = w.observe(w.reading(gbps, time.Minute)).GetStatus()
	}
	if got != incident.NeedsYou {
		t.Errorf("status after the second full minute = %q, want %q", got, incident.NeedsYou)
	}
}

// TestCircuitIncidentStaysOpenWhileProviderFilters checks that a relieved circuit is protected, not
// over, for as long as the provider has rules, because the flood is invisible then.
func TestCircuitIncidentStaysOpenWhileProviderFilters(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	w.holdLoad(10, 10*time.Second)
	w.now = w.now.Add(5 * time.Minute)
	for _, step := range []struct {
		rules int
		want  string
	}{{2, incident.Protected}, {0, incident.Over}} {
		// The load has fallen to 4 of 10 Gbit/s.
		reading := w.reading(4, 0)
		reading.ProviderRules = step.rules
		if got := w.observe(reading).GetStatus(); got != step.want {
			t.Errorf("status with %d rules at the provider = %q, want %q", step.rules, got, step.want)
		}
	}
}

// TestCircuitAssessmentExplainsCauseOfCongestion checks the explanation and the next action for
// each cause of a full circuit.
func TestCircuitAssessmentExplainsCauseOfCongestion(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		floods           []*pb.CircuitFlood
		sentence, advice string
	}{
		"a flood":               {[]*pb.CircuitFlood{ntpFlood("192.0.2.9/32", 8)}, "NTP amplification on backbone addresses 192.0.2.9/32 (8Gbps, estimate)", "tidegate upstream request transit-a"},
		"a peak":                {[]*pb.CircuitFlood{}, "Ordinary traffic fills", "tidegate upstream list"},
		"a small flood at peak": {[]*pb.CircuitFlood{ntpFlood("192.0.2.9/32", 0.1)}, "Ordinary traffic fills", "tidegate upstream list"},
		"no flow samples":       {nil, "It is unknown what fills the circuit: the leader has no flow store", "tidegate upstream request transit-a"},
	} {
		w := newTestLeader(t)
		w.addUpstream()
		got := w.holdLoad(10, 30*time.Second, row.floods...).GetAssessment()
		if !strings.Contains(got.GetSentence(), row.sentence) || !strings.HasSuffix(got.GetAdvice(), row.advice) {
			t.Errorf("%s: assessment = %v, want a sentence with %q and advice that ends with %q", name, got, row.sentence, row.advice)
		}
	}
}

// TestFullCircuitIsNotAttributedToStoppedFlood checks that a full circuit is attributed to the
// current flood, with or without an analysis of its samples, although a stopped flood had a higher
// rate.
func TestFullCircuitIsNotAttributedToStoppedFlood(t *testing.T) {
	t.Parallel()
	const current = "198.51.100.7/32"
	for name, floods := range map[string][]*pb.CircuitFlood{"samples": {ntpFlood(current, 2)}, "reports": nil} {
		w := newTestLeader(t)
		w.addUpstream()
		w.report("d", "stopped", attack.VectorUDPFlood, 9, attack.SignalStart, victim)
		w.report("d", "current", attack.VectorUDPFlood, 2, attack.SignalStart, current)
		// Without an analysis of the samples, the attack's effect shows that it has stopped.
		if floods == nil {
			paused := incident.UnknownEffect("")
			paused.Paused = true
			w.store.PublishEffects(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "d", ID: "stopped"}: paused}})
		}
		in := w.holdLoad(10, 5*time.Second, floods...)
		rows := w.store.MergedAttacks(w.State(), "", w.now)
		if rows[0].ID != "current" || len(rows[0].Transits) != 1 || len(rows[1].Transits) != 0 {
			t.Errorf("from %s: attack %s with circuits %v precedes one with %v, want only the current attack to fill transit-a, and first",
				name, rows[0].ID, rows[0].Transits, rows[1].Transits)
		}
		if got := in.GetCircuit().GetFloods(); len(got) != 1 || got[0].GetTargets()[0] != current {
			t.Errorf("from %s: floods = %v, want only the one on %s", name, got, current)
		}
	}
}

// TestProviderRequestCoversAllReportedAttacks checks that, without flow samples, one request
// contains the rules of all reported attacks that fill the circuit.
func TestProviderRequestCoversAllReportedAttacks(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	targets := []string{victim, "198.51.100.7/32"}
	for _, target := range targets {
		w.report("d", target, attack.VectorDNSAmplification, 4, attack.SignalStart, target)
	}
	w.holdLoad(10, 5*time.Second)
	request := w.store.ProviderRequestFromReports(w.State(), "transit-a", w.now).RequestText()
	for _, target := range targets {
		if want := "dst " + target + " proto udp sport 53"; !strings.Contains(request, want) {
			t.Errorf("ProviderRequestFromReports() = %q, want it to contain %q", request, want)
		}
	}
}

// TestProviderRequestNamesEachVectorAndUnfilteredTarget checks that a request from reports names the
// vectors of all attacks, and says that it has no filter for an attack on a protected address.
func TestProviderRequestNamesEachVectorAndUnfilteredTarget(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	core := &inventory.ProtectedBlock{Name: "backbone", Kind: inventory.BlockInfrastructure, Prefixes: []netip.Prefix{netip.MustParsePrefix("198.19.8.0/24")}}
	if err := w.Put(&policy.PutDocument{Document: core}); err != nil {
		t.Fatal(err)
	}
	w.report("d", "customer", attack.VectorDNSAmplification, 4, attack.SignalStart, victim)
	w.report("d", "backbone", attack.VectorNTPAmplification, 4, attack.SignalStart, "198.19.8.1/32")
	w.holdLoad(10, 5*time.Second)
	request := w.store.ProviderRequestFromReports(w.State(), "transit-a", w.now).RequestText()
	for _, want := range []string{"DNS amplification", "no safe filter for about 4Gbps of the NTP amplification toward 198.19.8.1."} {
		if !strings.Contains(request, want) {
			t.Errorf("ProviderRequestFromReports() = %q, want it to contain %q", request, want)
		}
	}
}

// TestOverloadedSecondsCountTowardThePage checks that a flood which fills the circuit for three
// seconds in eight pages after 30 such seconds, although only the first mean shows a full circuit.
func TestOverloadedSecondsCountTowardThePage(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	in := w.holdLoad(10, 5*time.Second)
	// The variable full is the total of full seconds: five from above, and three in each round.
	for full := 8; full <= 32; full += 3 {
		w.now = w.now.Add(8 * time.Second)
		reading := w.reading(6.3, 5*time.Second, ntpFlood("192.0.2.9/32", 3))
		reading.Overloaded = []time.Time{w.now.Add(-4 * time.Second), w.now.Add(-3 * time.Second), w.now.Add(-2 * time.Second)}
		w.observe(reading) // Successive analyses report the same seconds.
		in = w.observe(reading)
		if pages := in.GetCircuit().GetPagedAt() != nil; pages != (full >= 30) {
			t.Errorf("after %d full seconds: pages = %v, want %v", full, pages, full >= 30)
		}
	}
	if got := in.GetAssessment().GetAdvice(); !strings.HasSuffix(got, "tidegate upstream request transit-a") {
		t.Errorf("advice = %q, want the command for the request", got)
	}
}

// TestSamplesRemoveOtherCircuitsAttacksFromIncident checks that an attack on a second circuit stops
// being part of a full circuit's incident once that circuit's samples have been analysed.
func TestSamplesRemoveOtherCircuitsAttacksFromIncident(t *testing.T) {
	t.Parallel()
	const own = "198.51.100.7/32"
	w := newTestLeader(t)
	w.addUpstream()
	other := &inventory.Upstream{Name: "transit-b", Capacity: 10e9 / 8}
	if err := w.Put(&policy.PutDocument{Document: other}); err != nil {
		t.Fatal(err)
	}
	w.report("d", "own", attack.VectorNTPAmplification, 8, attack.SignalStart, own)
	w.report("d", "other", attack.VectorDNSAmplification, 4, attack.SignalStart, victim)
	for _, step := range []struct {
		name             string
		floods           []*pb.CircuitFlood
		vectors, targets []string
		otherFills       string
	}{
		{"before the analysis", nil, []string{"ntp_amplification", "dns_amplification"}, []string{own, victim}, "transit-a"},
		{"after the analysis", []*pb.CircuitFlood{ntpFlood(own, 8)}, []string{"ntp_amplification"}, []string{own}, ""},
	} {
		w.now = w.now.Add(time.Second)
		w.store.ObserveCircuits(w.State(), []incident.CircuitReading{w.reading(10, time.Second, step.floods...), {Upstream: other}}, w.now)
		in := w.store.CircuitIncidents()[0]
		if !slices.Equal(in.GetVectors(), step.vectors) || !slices.Equal(in.GetTargets(), step.targets) {
			t.Errorf("%s: vectors = %v and targets = %v, want %v and %v", step.name, in.GetVectors(), in.GetTargets(), step.vectors, step.targets)
		}
		got := w.store.FullUpstreamFor(w.State(), incident.ParsePrefixes([]string{victim}), w.now)
		if got != step.otherFills {
			t.Errorf("%s: FullUpstreamFor(%s) = %q, want %q", step.name, victim, got, step.otherFills)
		}
	}
}

// TestRequestStaysAdvisedBrieflyWithoutLoad checks that the request remains the next action during
// the seconds in which a new leader has neither the load nor an analysis of the samples.
func TestRequestStaysAdvisedBrieflyWithoutLoad(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	w.holdLoad(10, 30*time.Second, ntpFlood("192.0.2.9/32", 8))
	for i, want := range []string{incident.CallProvider, incident.CheckCircuit} {
		// A load of -1 means that there is no measurement.
		if got := w.holdLoad(-1, 15*time.Second).GetAssessment().GetAction(); got != want {
			t.Errorf("action after %d seconds without a load = %q, want %q", 15*(i+1), got, want)
		}
	}
}

// TestTimelineOfOverloadedCircuitDoesNotBeginWithRoom checks the first event of an incident that the
// flow samples open while the last measurement still shows room.
func TestTimelineOfOverloadedCircuitDoesNotBeginWithRoom(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	w.addUpstream()
	reading := w.reading(4, 5*time.Second)
	reading.Overloaded = []time.Time{w.now.Add(-time.Second)}
	w.observe(reading)
	timeline := w.store.RecordStep(w.State(), nil, w.now).Circuits[0].GetTimeline()
	if want := "flow samples show seconds in which the circuit is full"; len(timeline) != 1 || timeline[0].GetText() != want {
		t.Errorf("timeline = %v, want only the event %q", timeline, want)
	}
}

// TestCircuitThatFillsAgainPagesAtOnceIfRulesAreLeftOut checks that the page does not wait for 30
// seconds of full load if the provider can take no more rules, and that it says why.
func TestCircuitThatFillsAgainPagesAtOnceIfRulesAreLeftOut(t *testing.T) {
	t.Parallel()
	const leftOut = "peer does not get 2 rules: the quota of 8 rules is used up"
	for name, row := range map[string]struct {
		pause   time.Duration // after an earlier pulse; 0 if there was none
		leftOut string
		pages   bool
	}{
		"the first pulse":       {0, leftOut, false},
		"the second pulse":      {40 * time.Second, leftOut, true},
		"after a long pause":    {10 * time.Minute, leftOut, true},
		"the provider has room": {40 * time.Second, "", false},
	} {
		w := newTestLeader(t)
		w.addUpstream()
		if row.pause > 0 {
			w.holdLoad(10, 10*time.Second)
			w.holdLoad(4, row.pause)
		}
		w.now = w.now.Add(5 * time.Second)
		reading := w.reading(10, 5*time.Second)
		reading.LeftOut = row.leftOut
		in := w.observe(reading)
		if pages := in.GetCircuit().GetPagedAt() != nil; pages != row.pages || !strings.Contains(in.GetAssessment().GetEvidence(), row.leftOut) {
			t.Errorf("%s: pages = %t with evidence %q, want %t with %q", name, pages, in.GetAssessment().GetEvidence(), row.pages, row.leftOut)
		}
	}
}
