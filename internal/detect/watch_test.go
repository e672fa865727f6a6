package detect

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// randomUDPFlood returns 1.5 Gbps of spoofed UDP with random ports and lengths.
func randomUDPFlood() sim.Stream {
	return sim.Stream{PPS: 280e3, Protocol: 17, From: sim.Values{{1024, 65535}}, To: sim.Values{{1024, 65535}}, Size: sim.Values{{80, 1250}}}
}

// newServiceLike returns 2,000 packets a second in three flows, with the other headers of the flood.
func newServiceLike(flood sim.Stream) sim.Stream {
	flood.PPS = 2e3
	flood.Crowd = 77
	flood.Sources = 3
	flood.Flows = 3
	return flood
}

// newWatchSimulation returns a simulation whose customer has only TCP traffic. Its exporter samples
// packets before the filter, and marks those that its rules drop if marksDrops is true.
func newWatchSimulation(t *testing.T, marksDrops bool) *simulation {
	t.Helper()
	w := newSimulation(t, "{}")
	w.usual = []sim.Stream{downloads()}
	w.play(100, host)
	w.export = func(f *decode.Flow) {
		s := newSample(f)
		f.Dropped = marksDrops && w.customerStates[0].isDiscarded(&s)
	}
	return w
}

// discards reports whether the detector requests a discard for most of the stream.
func (w *simulation) discards(s sim.Stream) bool {
	return slices.ContainsFunc(w.customerStates[0].attacks, func(a *attackState) bool {
		signatures, _ := a.rules()
		return s.MatchedShare(host, signatures) > 0.5
	})
}

// startDiscard plays the floods for 15 seconds, and checks that each gets a discard.
func (w *simulation) startDiscard(t *testing.T, floods ...sim.Stream) {
	t.Helper()
	w.play(15, host, floods...)
	for _, flood := range floods {
		if !w.discards(flood) {
			t.Fatalf("the flood %+v has no discard, want one", flood)
		}
	}
}

func anyWithdrawn(reports []AttackUpdate) bool {
	return slices.ContainsFunc(reports, func(r AttackUpdate) bool { return r.Ended && r.Revision != "" })
}

// TestWideDiscardEndsWithItsFlood checks that a discard of nearly all UDP lasts as long as its flood,
// and is then withdrawn without a hold-down time.
func TestWideDiscardEndsWithItsFlood(t *testing.T) {
	w := newWatchSimulation(t, true)
	w.startDiscard(t, randomUDPFlood())
	if anyEnded(w.play(60, host, randomUDPFlood())) {
		t.Fatal("a signal ended during the flood, want none to")
	}
	if !anyWithdrawn(w.play(20, host)) || w.customerStates[0].hasRules() {
		t.Error("the discard is not withdrawn 20 s after its flood, want no rules")
	}
}

// TestWideDiscardEndsBesideANarrowOne checks that only the wide one of two discards ends when both
// floods stop.
func TestWideDiscardEndsBesideANarrowOne(t *testing.T) {
	w := newWatchSimulation(t, true)
	w.startDiscard(t, randomUDPFlood(), sim.ReflectionFlood())
	w.play(40, host)
	if wide, narrow := w.discards(randomUDPFlood()), w.discards(sim.ReflectionFlood()); wide || !narrow {
		t.Errorf("wide discard = %v, narrow discard = %v; want only the narrow one", wide, narrow)
	}
	if reports := w.play(lifecycle.EndAfter, host); !anyEnded(reports) || anyWithdrawn(reports) {
		t.Errorf("reports = %+v, want the narrow discard to end with a hold-down time", reports)
	}
}

// TestWideDiscardOfAnUnseenFloodBecomesALimit checks a flood that vanishes from the samples as soon
// as it has a rule. It may continue behind the filter, so it must keep a rule, but no discard.
func TestWideDiscardOfAnUnseenFloodBecomesALimit(t *testing.T) {
	w := newWatchSimulation(t, false)
	w.startDiscard(t, randomUDPFlood())
	w.play(lifecycle.CostlyHiddenEndAfter+10, host)
	if discarded, limited := w.discards(randomUDPFlood()), w.customerStates[0].isRateLimited(); discarded || !limited {
		t.Errorf("discarded = %v, limited = %v; want only a limit", discarded, limited)
	}
}

// TestWideDiscardOfAWeakerFloodBecomesALimit checks a flood that weakens, for good or in turns.
// It must have a rule throughout, and that rule must change only once.
func TestWideDiscardOfAWeakerFloodBecomesALimit(t *testing.T) {
	firewallFlood := randomUDPFlood()
	firewallFlood.PPS = 65e3 // This fits the line.
	for name, tt := range map[string]struct {
		flood  sim.Stream
		shares []float64
	}{
		"an overload falls":           {randomUDPFlood(), []float64{0.15}},
		"a firewall flood falls":      {firewallFlood, []float64{0.4}},
		"a firewall flood alternates": {firewallFlood, []float64{0.4, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWatchSimulation(t, true)
			w.play(15, host, tt.flood)
			w.startDiscard(t, tt.flood)
			changes := 0
			for second := range 180 {
				flood := tt.flood
				flood.PPS *= tt.shares[second/30%len(tt.shares)]
				before := w.discards(flood)
				w.play(1, host, flood)
				if w.discards(flood) != before {
					changes++
				}
				if !w.customerStates[0].hasRules() {
					t.Fatalf("the flood has no rule after %d s, want one", second)
				}
			}
			if limited := w.customerStates[0].isRateLimited(); changes != 1 || !limited {
				t.Errorf("the discard changed %d times, and limited = %v; want one change to a limit", changes, limited)
			}
		})
	}
}

// restart saves the detector's state, and replaces the detector with one that has loaded it.
func (w *simulation) restart(t *testing.T, edit func(*savedState)) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "baselines")
	saved := w.snapshot()
	edit(saved)
	if err := saved.save(file); err != nil {
		t.Fatal(err)
	}
	restartFromFile(t, w, file)
}

// TestWideDiscardStaysIfAProviderMayApplyIt checks that a discard stays if its flood vanishes after it
// has filled a transit circuit, because the provider may be filtering it. A circuit that others fill
// must not keep it.
func TestWideDiscardStaysIfAProviderMayApplyIt(t *testing.T) {
	unchanged := func(*savedState) {}
	asEarlierBuild := func(s *savedState) { s.Attacks[0].FilledTransit, s.Attacks[0].TransitKnown = false, false }
	for name, tt := range map[string]struct {
		fills   bool
		restart func(*savedState)
	}{
		"its circuit":                       {fills: true},
		"its circuit, after a restart":      {fills: true, restart: unchanged},
		"its circuit, after an upgrade":     {fills: true, restart: asEarlierBuild},
		"another circuit":                   {},
		"another circuit, after a restart":  {restart: unchanged},
		"another circuit, after an upgrade": {restart: asEarlierBuild},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWatchSimulation(t, true)
			w.startDiscard(t, randomUDPFlood())
			if tt.fills {
				w.SetTransits([]*pb.TransitLoad{{Upstream: "near", CapacityBitsPerSecond: 1.9e9, BitsPerSecond: 1.85e9, Full: true}})
			} else {
				w.fillUnrelatedTransit()
			}
			w.play(3, host, randomUDPFlood())
			if tt.restart != nil {
				w.restart(t, tt.restart)
			}
			w.play(60, host)
			if got := w.discards(randomUDPFlood()); got != tt.fills {
				t.Errorf("discarded = %v a minute after the flood, want %v", got, tt.fills)
			}
		})
	}
}

// TestNarrowDiscardGivesWayToANewService checks a discard for one port, during the pause of its flood
// and during its hold-down time. It must give way to a game server on that port, but not to a trickle
// of the flood.
func TestNarrowDiscardGivesWayToANewService(t *testing.T) {
	const holdDown = lifecycle.EndAfter + 120
	flood := randomUDPFlood()
	flood.To = sim.Values{{27015}}
	game := newServiceLike(flood)
	trickle := flood
	trickle.PPS = game.PPS
	for name, tt := range map[string]struct {
		pause                  int
		event                  sim.Stream
		restart, wantWithdrawn bool
	}{
		"a service during the pause":         {pause: 25, event: game, wantWithdrawn: true},
		"a service during the hold-down":     {pause: holdDown, event: game, wantWithdrawn: true},
		"a service after a restart":          {pause: holdDown, event: game, restart: true, wantWithdrawn: true},
		"a trickle during the pause":         {pause: 25, event: trickle},
		"a trickle during the hold-down":     {pause: holdDown, event: trickle},
		"another pulse during the hold-down": {pause: holdDown, event: flood},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWatchSimulation(t, true)
			w.startDiscard(t, flood)
			if anyWithdrawn(w.play(tt.pause, host)) {
				t.Fatal("the discard was withdrawn after its flood, want it to stay")
			}
			if tt.restart {
				w.restart(t, func(*savedState) {})
			}
			if got := anyWithdrawn(w.play(40, host, tt.event)); got != tt.wantWithdrawn {
				t.Errorf("withdrawn = %v, want %v", got, tt.wantWithdrawn)
			}
		})
	}
}

// TestAmplifierDiscardGivesWayOnlyToExpectedResponses checks a discard for SNMP responses, after whose
// flood three sources keep sending. They are leftover reflectors, unless the customer polls them or
// declares the service.
func TestAmplifierDiscardGivesWayOnlyToExpectedResponses(t *testing.T) {
	flood := sim.ReflectionFlood()
	flood.From = sim.Values{{161}}
	responses := newServiceLike(flood)
	otherDevices := responses
	otherDevices.Crowd++
	snmp, err := flowspec.ParseMatch("ipv4 proto udp sport 161")
	if err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		polled        []sim.Stream
		declared      []flowspec.Match
		wantWithdrawn bool
	}{
		"reflectors":                       {},
		"reflectors beside polled devices": {polled: []sim.Stream{otherDevices}},
		"polled devices":                   {polled: []sim.Stream{responses}, wantWithdrawn: true},
		"a declared service":               {declared: []flowspec.Match{snmp}, wantWithdrawn: true},
	} {
		for _, pause := range []int{25, lifecycle.EndAfter + 30} {
			w := newWatchSimulation(t, true)
			w.startDiscard(t, flood)
			w.play(pause, host)
			w.customerStates[0].Services = tt.declared
			withdrawn := false
			for range 40 {
				for _, r := range sim.Sample(w.random, host, 2000, 1, tt.polled...) {
					f := flowOf(r)
					f.Source, f.Destination = f.Destination, f.Source
					f.SourcePort, f.DestinationPort = f.DestinationPort, f.SourcePort
					w.Add(w.clock, f)
				}
				withdrawn = anyWithdrawn(w.play(1, host, responses)) || withdrawn
			}
			if withdrawn != tt.wantWithdrawn {
				t.Errorf("%s after %d s: withdrawn = %v, want %v", name, pause, withdrawn, tt.wantWithdrawn)
			}
		}
	}
}
