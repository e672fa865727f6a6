package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/testing/record"
	"github.com/tidegate/tidegate/internal/testing/record/recordtest"
)

// recordedScenarios cover what integration/defence does not simulate: restarts, full transit
// circuits and rule counters. Each key is the name of a file in testdata/record. A scenario must
// call start before its event begins.
var recordedScenarios = map[string]func(t *testing.T, start func(*simulation)){
	"restart-discard": func(t *testing.T, start func(*simulation)) {
		l := newClosedLoop(t, 1e9)
		start(l.simulation)
		l.run(15, udpFlood())
		l.restart(t)
		l.run(15)
		l.run(45, udpFlood())
		l.run(130) // This is long enough for the attack to end.
	},
	"restart-revised-rule": func(t *testing.T, start func(*simulation)) {
		l := newClosedLoop(t, 10e9)
		start(l.simulation)
		flood := ackFlood(700)
		l.stalled = func() bool { return l.passingShare(flood) == 0 }
		l.run(40, flood)
		l.restart(t)
		l.run(20, flood)
	},
	"restart-capacity-search": func(t *testing.T, start func(*simulation)) {
		l := newProbedLoop(t)
		start(l.simulation)
		l.run(25, espTunnels(300e3))
		l.restart(t)
		l.run(45, espTunnels(300e3))
	},
	"transit-spoofed": func(t *testing.T, start func(*simulation)) {
		l := newTransitLoop(t)
		start(l.simulation)
		fillTransit(l, 30, 0.2, transitFiller(17, 0))
	},
	"transit-crowd": func(t *testing.T, start func(*simulation)) {
		l := newTransitLoop(t)
		start(l.simulation)
		fillTransit(l, 30, 0.65, transitFiller(17, 2000))
	},
	"transit-bots-restart": func(t *testing.T, start func(*simulation)) {
		l := newTransitLoop(t)
		start(l.simulation)
		flood := transitFiller(17, 2000)
		fillTransit(l, 15, 0.2, flood)
		l.restart(t)
		for range 30 {
			limited := flood
			limited.PPS *= l.passingShare(flood)
			fillTransit(l, 1, 1, limited)
		}
	},
	"counters-contradict": func(t *testing.T, start func(*simulation)) {
		l := newClosedLoop(t, 1e9)
		start(l.simulation)
		l.run(6, udpFlood())
		l.inbox.setVerdict(lastRunning(t, l.history).ID, clusterVerdict{known: true, mitigated: true, contradicted: true})
		l.run(45, udpFlood())
	},
	"counters-overreach": func(t *testing.T, start func(*simulation)) {
		l := newClosedLoop(t, 1e9)
		start(l.simulation)
		l.run(6, udpFlood())
		for range 2 {
			// The first verdict changes the match, and the second turns the discard into a limit.
			r := lastRunning(t, l.history)
			matches := []string{r.Result.Matches()[0].String()}
			l.inbox.setVerdict(r.ID, clusterVerdict{known: true, mitigated: true, overreaching: matches})
			l.run(3, udpFlood())
		}
		l.run(15, udpFlood())
	},
}

// udpFlood returns spoofed packets to an unused port at about three times the rate of the line.
func udpFlood() sim.Stream {
	return sim.Stream{PPS: 400e3, Protocol: 17, To: sim.Values{{7777}}, Size: sim.Values{{1050}}}
}

// fillTransit sends the event to the victim, while the given share of the baseline traffic arrives.
func fillTransit(l *closedLoop, seconds int, usualShare float64, event sim.Stream) {
	for range seconds {
		l.crossTransit(usualShare, []sim.Stream{event}, nil)
	}
}

// TestRecord checks that two runs of each scenario send the same signals, and that these are the
// committed ones. See integration/record/README.md.
func TestRecord(t *testing.T) {
	first := recordScenarios(t)
	second := recordScenarios(t)
	if diff := recordtest.Diff(t, first, second); diff != "" {
		t.Errorf("two runs differ (-first +second):\n%s", diff)
	}
	recordtest.Check(t, first, "testdata/record")
}

// recordScenarios plays all recorded scenarios, and returns the directory that holds their record.
func recordScenarios(t *testing.T) string {
	t.Helper()
	decisions := record.New()
	for name, play := range recordedScenarios {
		play(t, func(w *simulation) {
			began := w.clock
			started := map[string]bool{}
			w.onReport = func(r AttackUpdate) {
				second := int(w.clock.Sub(began).Seconds())
				decisions.AddSignal(name, second, r.toSignal(0, started[r.ID]), nil)
				started[r.ID] = !r.Ended
			}
		})
	}
	dir := t.TempDir()
	if err := decisions.Write(dir); err != nil {
		t.Fatal(err)
	}
	return dir
}
