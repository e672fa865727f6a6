package detect

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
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

// TestWideDiscardStaysIfAProviderMayApplyIt checks that a discard stays if its flood vanishes after a
// transit circuit was full, because the provider may be filtering it.
func TestWideDiscardStaysIfAProviderMayApplyIt(t *testing.T) {
	w := newWatchSimulation(t, true)
	w.startDiscard(t, randomUDPFlood())
	w.fillUnrelatedTransit()
	w.play(1, host, randomUDPFlood())
	if anyEnded(w.play(60, host)) || !w.discards(randomUDPFlood()) {
		t.Error("the discard has ended, want it to stay")
	}
}

// TestNarrowDiscardGivesWayToANewService checks a discard for an amplifier's port, during the pause of
// its flood and during its hold-down time. It must give way to a few recurring flows, but not to a
// trickle from the many reflectors.
func TestNarrowDiscardGivesWayToANewService(t *testing.T) {
	flood := sim.ReflectionFlood()
	trickle := flood
	trickle.PPS = 2e3
	trickle.Sources = 300
	trickle.Flows = 300
	for name, tt := range map[string]struct {
		pause         int
		event         sim.Stream
		wantWithdrawn bool
	}{
		"a service during the pause":         {25, newServiceLike(flood), true},
		"a service during the hold-down":     {lifecycle.EndAfter + 120, newServiceLike(flood), true},
		"reflectors during the pause":        {25, trickle, false},
		"reflectors during the hold-down":    {lifecycle.EndAfter + 120, trickle, false},
		"another pulse during the hold-down": {lifecycle.EndAfter + 120, flood, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWatchSimulation(t, true)
			w.startDiscard(t, flood)
			if anyWithdrawn(w.play(tt.pause, host)) {
				t.Fatal("the discard was withdrawn after its flood, want it to stay")
			}
			if got := anyWithdrawn(w.play(40, host, tt.event)); got != tt.wantWithdrawn {
				t.Errorf("withdrawn = %v, want %v", got, tt.wantWithdrawn)
			}
		})
	}
}
