package detect

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// probedLoop is a closedLoop whose link is probed four times a second. The customer has no stated
// capacity.
type probedLoop struct {
	*closedLoop
	probes congestion.Probes
	// echoAt returns the outcome of an echo request at the given load of the line.
	echoAt func(load float64) congestion.Echo
	silent bool // true if the detector gets no probe results
}

// newProbedLoop returns a probedLoop whose probes are late while the line is overloaded, and are
// lost in proportion to the overload.
func newProbedLoop(t *testing.T) *probedLoop {
	t.Helper()
	l := &probedLoop{closedLoop: newClosedLoop(t, 0), probes: congestion.Probes{SteadyLoss: 0.03}}
	l.echoAt = func(load float64) congestion.Echo {
		return congestion.Echo{Lost: l.random.Float64()*load > 1, Late: load > 1}
	}
	return l
}

// run plays the event for the given number of seconds, and returns the number of seconds in which
// the line was overloaded.
func (l *probedLoop) run(seconds int, event ...sim.Stream) (overloaded int) {
	for range seconds {
		l.closedLoop.run(1, event...)
		if l.load > 1 {
			overloaded++
		}
		for range 4 {
			for i := range l.probes.Echoes {
				l.probes.Echoes[i].Age += time.Second / 4
			}
			echo := l.echoAt(l.load)
			echo.Age = time.Second / 4
			l.probes.Echoes = append(l.probes.Echoes, echo)
			l.probes.Troubled += time.Second / 4
			if !echo.Lost && !echo.Late {
				l.probes.Troubled = 0
			}
		}
		if !l.silent && slices.Contains(l.WantsProbes(), "office") {
			l.SetProbes(map[string]congestion.Probes{"office": l.probes})
		}
	}
	return overloaded
}

// TestCapacityMeasuredByProbesSetsLimitAndSurvivesRestart checks that probes fit a rate limit to a
// line of unknown capacity, and that the measured capacity is still known after a restart.
func TestCapacityMeasuredByProbesSetsLimitAndSurvivesRestart(t *testing.T) {
	l := newProbedLoop(t)
	// The flood has 2.4 Gbps. The line carries 1 Gbps, which is a load of 1.
	flood := espTunnels(300e3)
	l.run(3, flood)
	if len(l.rules) == 0 {
		t.Error("got no rule after 3 s of flood, want at least one")
	}
	if overloaded := l.run(70, flood); overloaded > 12 || l.load > 1 || l.load < 0.83 {
		t.Errorf("load = %.2f with %d s of overload, want 0.83 to 1 with at most 12 s", l.load, overloaded)
	}
	l.restart(t)
	if got := l.Status().Customers[0].Measured; got.Source != congestion.ByProbes || got.Bits < 0.85e9 || got.Bits > 1.1e9 {
		t.Errorf("after a restart: measured capacity = %v, want 0.85 to 1.1 Gbps, measured by probes", got)
	}
}

// TestCapacitySearchLeavesHeadroomAfterOvershoot checks that a capacity search that went one step
// too far settles below its last step without overload. A line that barely passes the probes still
// drops bursts.
func TestCapacitySearchLeavesHeadroomAfterOvershoot(t *testing.T) {
	l := newProbedLoop(t)
	highestClear := 0.0
	for range 80 {
		if l.run(1, espTunnels(300e3)) == 0 {
			highestClear = max(highestClear, l.load)
		}
	}
	if l.load > 0.97*highestClear {
		t.Errorf("final load = %.2f, want at most 0.97 times %.2f, the highest load without overload", l.load, highestClear)
	}
}

// TestRateLimitKeepsLoadBelowOnsetOfProbeDelay checks that the limit keeps the load below the level
// at which probes begin to be delayed, and that the next attack reuses the measured capacity.
func TestRateLimitKeepsLoadBelowOnsetOfProbeDelay(t *testing.T) {
	const busy = 0.85
	l := newProbedLoop(t)
	overloaded := l.echoAt
	sent := 0
	// Above 85 % load, two of three probes are late although the line is not yet overloaded.
	l.echoAt = func(load float64) congestion.Echo {
		sent++
		echo := overloaded(load)
		echo.Late = echo.Late || (load > busy && sent%3 > 0)
		return echo
	}
	l.run(80, espTunnels(150e3))
	if l.load > busy+0.02 || l.load < busy/congestion.Step {
		t.Errorf("load = %.2f, want %.2f to %.2f", l.load, busy/congestion.Step, busy+0.02)
	}
	// The first attack ends during 400 s without a flood. The second gets 5 s to be limited.
	l.run(400)
	l.run(5, espTunnels(150e3))
	if overloaded := l.run(30, espTunnels(150e3)); overloaded > 0 || l.load > busy+0.02 {
		t.Errorf("second attack: load = %.2f with %d s of overload, want at most %.2f and no overload", l.load, overloaded, busy+0.02)
	}
}

// TestFlashCrowdLimitKeepsLineOfUnknownCapacityWellUsed checks that the limit for a flash crowd
// keeps a line of unknown capacity at least 70 % used. A crowd sends little more than the line
// carries, so an initial guess that suits a flood would leave half of the line idle.
func TestFlashCrowdLimitKeepsLineOfUnknownCapacityWellUsed(t *testing.T) {
	l := newProbedLoop(t)
	// The uploads have about 1 Gbps, on top of the baseline traffic of 300 Mbps.
	uploads := sim.Stream{PPS: 85e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 13, Sources: 250, Flows: 250}
	for second := range 60 {
		l.run(1, uploads)
		if l.load < 0.7 {
			t.Fatalf("load = %.2f after %d s, want at least 0.7", l.load, second)
		}
	}
	if len(l.rules) == 0 {
		t.Error("got no rule for a crowd that overloads the line, want a limit")
	}
}

// TestMisleadingProbesCauseNoRule checks that a surge that fits the line gets no rule if probes are
// lost or late for an unrelated reason.
func TestMisleadingProbesCauseNoRule(t *testing.T) {
	// In both subtests, 480 Mbps of tunnels join 300 Mbps of baseline traffic on a 1 Gbps line.
	t.Run("a busy router", func(t *testing.T) {
		l := newProbedLoop(t)
		l.echoAt = func(float64) congestion.Echo { return congestion.Echo{Lost: l.random.Float64() < 0.4} }
		l.run(30, espTunnels(60e3))
		wantNoReports(t, l.history)
	})
	t.Run("a full outbound direction", func(t *testing.T) {
		l := newProbedLoop(t)
		l.echoAt = func(float64) congestion.Echo { return congestion.Echo{Lost: l.random.Float64() < 0.2, Late: true} }
		l.run(20)
		l.run(30, espTunnels(60e3))
		wantNoReports(t, l.history)
	})
}

// TestAlwaysSuccessfulProbesDoNotRaiseLimitIntoOverload checks that the limit does not grow into an
// overload if the probes always succeed, regardless of the load.
func TestAlwaysSuccessfulProbesDoNotRaiseLimitIntoOverload(t *testing.T) {
	l := newProbedLoop(t)
	l.echoAt = func(float64) congestion.Echo { return congestion.Echo{} }
	l.run(20, espTunnels(400e3))
	if overloaded := l.run(90, espTunnels(400e3)); overloaded > 0 {
		t.Errorf("got %d s of overload, want 0; rule changes: %+v", overloaded, l.history)
	}
}

// TestEvadedSignatureIsWidened checks that a rule also matches unseen packet lengths after the
// attacker has changed the length twice, but not after the first change.
func TestEvadedSignatureIsWidened(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	// passingShare(flood(1300)) below tests the rules against a length that was never sent.
	flood := func(length int) sim.Stream { return sim.Stream{PPS: 400e3, Protocol: 17, Size: sim.Values{{length}}} }
	l.run(20, flood(600))
	l.run(20, flood(900))
	if l.passingShare(flood(1300)) < 1 {
		t.Errorf("after one change of length: rules %+v affect an unseen length, want it to pass", l.rules)
	}
	l.run(20, flood(750))
	if l.passingShare(flood(1300)) > 0 {
		t.Errorf("after two changes of length: rules %+v pass an unseen length, want it discarded", l.rules)
	}
}

// TestExportDelayWidensRuleSooner checks that the first evasion already widens the rule if flow
// records arrive late, because each evasion succeeds for the length of the export delay.
func TestExportDelayWidensRuleSooner(t *testing.T) {
	late := func(f *decode.Flow) { f.Age = 10 * time.Second }
	flood := func(length int) sim.Stream { return sim.Stream{PPS: 400e3, Protocol: 17, Size: sim.Values{{length}}} }
	t.Run("another length", func(t *testing.T) {
		l := newClosedLoop(t, 1e9)
		l.export = late
		l.run(25, flood(600))
		l.run(20, flood(900))
		if l.passingShare(flood(1300)) > 0 {
			t.Errorf("after one change of length: rules %+v pass an unseen length, want it discarded", l.rules)
		}
	})
	t.Run("another host", func(t *testing.T) {
		w := learnedSimulation(t, "{}")
		w.export = late
		w.play(25, prefix("10.1.3.3/32"), flood(900))
		// After the flood has moved to a second host, the rule must cover the customer's prefix.
		wantDefended(t, w.play(20, prefix("10.1.3.9/32"), flood(900)), prefix("10.1.0.0/20"), flood(900))
	})
}

// TestLargeSpoofedTrafficNeedsNoProofOfOverload checks that UDP traffic from random sources and
// ports gets a signature although it fits the line, unless it could be responses from port 443.
func TestLargeSpoofedTrafficNeedsNoProofOfOverload(t *testing.T) {
	for name, tt := range map[string]struct {
		from sim.Values
		rule bool
	}{"random ports": {rule: true}, "responses from port 443": {from: sim.Values{{443}}}} {
		// The traffic has 1.3 Gbps, and the stated capacity is 10 Gbps.
		l := newClosedLoop(t, 10e9)
		reports := l.play(15, host, sim.Stream{PPS: 200e3, Protocol: 17, From: tt.from, Size: sim.Values{{800}}})
		if r := lastRunning(t, reports); (len(r.Result.Signatures) > 0) != tt.rule {
			t.Errorf("%s: got %d signatures (%s), want any: %t", name, len(r.Result.Signatures), r.Result.Explanation, tt.rule)
		}
	}
}

// TestLargeImitationOfTCPNeedsNoProofOfOverload checks that bots whose segments never have the PSH
// flag are limited although nothing shows an overload, and that real connections are not.
func TestLargeImitationOfTCPNeedsNoProofOfOverload(t *testing.T) {
	// The traffic has 1.6 Gbps, and the stated capacity is 10 Gbps.
	bots := sim.Stream{PPS: 250e3, Protocol: 6, To: sim.Values{{8080}}, Size: sim.Values{{800}}, Flags: sim.Values{{16}}, Crowd: 5, Sources: 400, Flows: 400}
	pushed := bots
	pushed.PPS = bots.PPS / 30
	pushed.Flags = sim.Values{{24}}
	for name, tt := range map[string]struct {
		event []sim.Stream
		limit bool
	}{
		"no segment with PSH": {event: []sim.Stream{bots}, limit: true},
		"real connections":    {event: []sim.Stream{bots, pushed}},
	} {
		l := newClosedLoop(t, 10e9)
		limited := slices.ContainsFunc(l.play(8, host, tt.event...), func(r AttackUpdate) bool { return r.Result.Verdict == signature.Inseparable })
		if limited != tt.limit {
			t.Errorf("%s: limited = %t, want %t", name, limited, tt.limit)
		}
	}
}

// TestLimitOnGuessedCapacityPassesNoMoreThanUsualLoad checks that the first limit on bots stays low
// while nothing shows the line's capacity. The baseline traffic never drops here, as with BBR.
func TestLimitOnGuessedCapacityPassesNoMoreThanUsualLoad(t *testing.T) {
	// The traffic has 6.4 Gbps, so that the guess is about 2.5 Gbps.
	bots := sim.Stream{PPS: 1e6, Protocol: 6, To: sim.Values{{8080}}, Size: sim.Values{{800}}, Flags: sim.Values{{16}}, Crowd: 5, Sources: 400, Flows: 400}
	l := newClosedLoop(t, 100e9)
	limits := 0
	for _, r := range l.play(40, host, bots) {
		for _, p := range r.Result.Proposals {
			if r.Result.Verdict != signature.Inseparable {
				continue
			}
			limits++
			// The margin allows for the sampling error of the usual load.
			if most := 1.3 * r.Result.Baseline.Bits; p.Limit == 0 || p.Limit > most {
				t.Errorf("limit = %.3g bit/s, want at most %.3g", p.Limit, most)
			}
		}
	}
	if limits == 0 {
		t.Error("the bots got no rate limit")
	}
}

// TestSpoofedSegmentsAreDiscardedBesideLargerVector checks that a discarded vector does not displace
// the samples that are needed to classify a second vector as spoofed. Nothing shows an overload
// here, so the second vector would otherwise get no rule.
func TestSpoofedSegmentsAreDiscardedBesideLargerVector(t *testing.T) {
	segments := ackFlood(800)
	segments.PPS = 200e3
	// Without the PSH flag, the segments would be limited before they are proven to be spoofed.
	segments.Flags = sim.Values{{24}}
	for _, factor := range []float64{1, 2, 5, 20} {
		t.Run(fmt.Sprintf("%g times as many packets", factor), func(t *testing.T) {
			reflection := sim.ReflectionFlood()
			reflection.PPS = factor * segments.PPS
			l := newClosedLoop(t, 0)
			reports := l.play(30, host, reflection, segments)
			withoutSignatures := func(r AttackUpdate) bool { return len(r.Result.Signatures) == 0 }
			wantDefended(t, slices.DeleteFunc(reports, withoutSignatures), host, reflection, segments)
		})
	}
}

// TestLimitOnSpoofedSegmentsBecomesDiscardBesideOtherVector is like
// TestSpoofedSegmentsAreDiscardedBesideLargerVector, but the segments overload the line, so that
// they get a rate limit before there are enough samples.
func TestLimitOnSpoofedSegmentsBecomesDiscardBesideOtherVector(t *testing.T) {
	segments := ackFlood(800)
	segments.PPS = 300e3
	for _, factor := range []float64{0.5, 2, 5} {
		reflection := sim.ReflectionFlood()
		reflection.PPS = factor * segments.PPS
		l := newClosedLoop(t, 1e9)
		l.run(30, reflection)
		l.run(30, reflection, segments)
		if !slices.ContainsFunc(l.history, func(r AttackUpdate) bool { return len(r.Result.Proposals) > 0 }) {
			t.Errorf("beside %g times as many packets, the segments never had a rate limit, want one at first", factor)
		}
		if share := l.passingShare(segments); share > 0 {
			t.Errorf("beside %g times as many packets, %.0f %% of the segments pass, want none", factor, 100*share)
		}
	}
}

// TestLaterVectorGetsRuleAsSoonAsFirst checks that the seconds before a vector began do not dilute
// its rate. The stated capacity is too high, so only that rate and the harm show the overload.
func TestLaterVectorGetsRuleAsSoonAsFirst(t *testing.T) {
	segments := ackFlood(1300)
	segments.PPS = 110e3
	bots := sim.Stream{PPS: 160e3, Protocol: 17, Size: sim.Values{{1000}}, Crowd: 5, Sources: 400, Flows: 400}
	reflection := sim.ReflectionFlood()
	reflection.PPS = 100e3
	for name, flood := range map[string]sim.Stream{"spoofed segments": segments, "bots": bots} {
		secondsToRule := func(secondsOfReflection int) (seconds int) {
			l := newClosedLoop(t, 10e9)
			l.run(secondsOfReflection, reflection)
			for ; l.passingShare(flood) == 1; seconds++ {
				if seconds == longWindow {
					t.Fatalf("%s after %d s of another vector: no rule within %d s", name, secondsOfReflection, seconds)
				}
				l.run(1, flood)
			}
			return seconds
		}
		// A survey may postpone the rule by one analysis.
		if first, later := secondsToRule(0), secondsToRule(35); later > first+1 {
			t.Errorf("%s: the rule takes %d s after another vector, want at most %d s", name, later, first+1)
		}
	}
}

// TestBurstDuringAttackGetsNoRule checks that a burst does not shorten the window like a new vector,
// which would make it look like a lasting overload.
func TestBurstDuringAttackGetsNoRule(t *testing.T) {
	reflection := sim.ReflectionFlood()
	reflection.PPS = 20e3
	// The burst has seven times the line's capacity, but comes from only four servers.
	burst := sim.Stream{PPS: 580e3, Protocol: 6, To: sim.Values{{873}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 5, Sources: 4, Flows: 4}
	l := newClosedLoop(t, 1e9)
	l.run(35, reflection)
	if l.passingShare(reflection) > 0 {
		t.Fatal("the reflection flood passes, want it discarded")
	}
	l.run(2, reflection, burst)
	for second := range 15 {
		if l.passingShare(burst) < 1 {
			t.Fatalf("%d s after the burst: rules %+v match it, want none", second, l.rules)
		}
		l.run(1, reflection)
	}
}

// TestTooLowRateLimitKeepsRisingAfterRestart checks that a restart keeps the state of the search,
// so that clean probes go on raising a limit that is too tight.
func TestTooLowRateLimitKeepsRisingAfterRestart(t *testing.T) {
	l := newProbedLoop(t)
	flood := espTunnels(110e3)
	// After 8 s the limit still rests on a first guess, which leaves part of the line idle.
	l.run(8, flood)
	before := l.customerStates[0].anomaly.search
	tight := l.load
	l.restart(t)
	if got := l.customerStates[0].anomaly.search; got != before {
		t.Errorf("search after a restart = %+v, want %+v", got, before)
	}
	if l.run(50, flood); tight > 0.7 || l.load < 0.8 {
		t.Errorf("load = %.2f before a restart and %.2f after it, want a rise from at most 0.7 to at least 0.8", tight, l.load)
	}
}

// TestLimitThatDoesNotHelpGetsTighter checks that a first limit that leaves the line congested is
// tightened within 40 s, if the capacity is overstated and the probes show nothing.
func TestLimitThatDoesNotHelpGetsTighter(t *testing.T) {
	for name, tt := range map[string]struct {
		stated, pps float64
		silent      bool
	}{
		"silent probes": {stated: 10e9, pps: 450e3, silent: true},
		"silent probes and a twentyfold capacity":  {stated: 20e9, pps: 450e3, silent: true},
		"prioritised probes":                       {stated: 10e9, pps: 450e3},
		"prioritised probes and a slight overload": {stated: 10e9, pps: 330e3},
	} {
		l := newProbedLoop(t)
		l.editCustomer(func(c *Customer) { c.Capacity = tt.stated })
		l.silent = tt.silent
		// Probes that arrive are always clean, as if the line gave them priority. The true capacity
		// is 1 Gbps.
		l.echoAt = func(float64) congestion.Echo { return congestion.Echo{} }
		l.run(40, espTunnels(tt.pps))
		if overloaded := l.run(10, espTunnels(tt.pps)); overloaded > 0 {
			t.Errorf("%s: load = %.2f after 50 s, want no overload after 40 s; rule changes: %+v", name, l.load, l.history)
		}
	}
}

// TestLimitMakesRoomForANewTransfer checks that a limit falls by the rate of a transfer that begins
// later. The usual downloads yield to that transfer, so that the total load hardly grows.
func TestLimitMakesRoomForANewTransfer(t *testing.T) {
	w := newSimulation(t, "{}")
	w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 1e9}})
	victim := prefix("10.1.2.10/32")
	w.usual = []sim.Stream{downloads()}
	w.play(100, host)
	first := lastRunning(t, w.play(10, victim, espTunnels(450e3))).Result.Proposals[0].Limit

	transfer := backupStream()
	transfer.PPS = 12e3
	w.usual[0].PPS -= 8e3
	w.usual = append(w.usual, transfer)
	last := lastRunning(t, w.play(30, victim, espTunnels(450e3))).Result.Proposals[0].Limit
	if want := first - 100e6; last > want {
		t.Errorf("limit = %.3g bit/s beside a new transfer of 144 Mbit/s, want at most %.3g", last, want)
	}
}

// TestStalledDownloadTightensAGuessedLimit checks that a limit that rests on a guess is lowered if
// the customer's only large download stays silent under it.
func TestStalledDownloadTightensAGuessedLimit(t *testing.T) {
	w := newSimulation(t, "{}")
	w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 10e9}})
	download := downloads()
	download.Sources = 1
	w.usual = []sim.Stream{download, visitors()}
	w.usual[1].PPS /= 4
	w.play(100, host)
	// The flood begins, and the download falls to a fifth.
	download.PPS /= 5
	w.usual[0] = download
	first := lastRunning(t, w.play(8, host, espTunnels(450e3))).Result
	// The download stops, and only the visitors remain.
	w.usual = w.usual[1:]
	last := lastRunning(t, w.play(35, host, espTunnels(450e3))).Result
	if len(first.Proposals) == 0 || len(last.Proposals) == 0 || last.Proposals[0].Limit > 0.8*first.Proposals[0].Limit {
		t.Errorf("proposals = %+v at first and %+v after 35 s, want a limit that falls by at least a fifth", first.Proposals, last.Proposals)
	}
}

// TestPartialRecoveryTightensAGuessedLimit checks that a limit that rests on a guess is lowered if
// the baseline traffic recovers only to 70 % under it, and stays if that traffic recovers fully. The
// samples are too few to prove a drop below congestion.FallenShare.
func TestPartialRecoveryTightensAGuessedLimit(t *testing.T) {
	for recovered, wantLowered := range map[float64]bool{0.7: true, 1: false} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 10e9}})
		play := func(seconds int, usualShare float64, event ...sim.Stream) []AttackUpdate {
			w.usual = []sim.Stream{downloads()}
			w.usual[0].PPS *= 0.6 * usualShare
			return w.play(seconds, host, event...)
		}
		play(100, 1)
		first := lastRunning(t, play(12, 0.45, espTunnels(450e3))).Result
		last := lastRunning(t, play(45, recovered, espTunnels(450e3))).Result
		if len(first.Proposals) == 0 || len(last.Proposals) == 0 {
			t.Fatalf("recovery to %v: proposals = %+v at first and %+v after 45 s, want a limit in both", recovered, first.Proposals, last.Proposals)
		}
		if lowered := last.Proposals[0].Limit < 0.8*first.Proposals[0].Limit; lowered != wantLowered {
			t.Errorf("recovery to %v: limit went from %.0f to %.0f, want lowered = %v", recovered, first.Proposals[0].Limit, last.Proposals[0].Limit, wantLowered)
		}
	}
}

// TestLoadThatSlowedTheBaselineIsNotProvenHarmless checks that a flood whose harm begins mildly is
// limited once the harm is clear. If the baseline traffic ran in full beside the same load, its later
// drop must have another cause.
func TestLoadThatSlowedTheBaselineIsNotProvenHarmless(t *testing.T) {
	for shareAtFirst, wantLimit := range map[float64]bool{0.83: true, 1: false} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 10e9}})
		play := func(seconds int, usualShare float64, event ...sim.Stream) {
			w.usual = []sim.Stream{downloads(), visitors()}
			for i := range w.usual {
				w.usual[i].PPS *= usualShare
			}
			w.play(seconds, host, event...)
		}
		play(100, 1)
		play(45, shareAtFirst, espTunnels(450e3))
		play(30, 0.6, espTunnels(450e3))
		if limited := w.customerStates[0].isRateLimited(); limited != wantLimit {
			t.Errorf("baseline at %v, then at 0.6: limited = %v, want %v", shareAtFirst, limited, wantLimit)
		}
	}
}

// TestUnderstatedCapacityDoesNotKeepALimitTight checks that traffic that may be legitimate gets most
// of a probed line whose stated capacity is half the true one. If the traffic grows slowly, even
// the first limit must fit the line, and the capacity that it rests on must survive a restart.
func TestUnderstatedCapacityDoesNotKeepALimitTight(t *testing.T) {
	halfStated := func() *probedLoop {
		l := newProbedLoop(t)
		l.editCustomer(func(c *Customer) { c.Capacity = 5e8 })
		return l
	}
	// Tunnels of 880 Mbps begin at once.
	sudden := halfStated()
	if sudden.run(80, espTunnels(110e3)); sudden.load < 0.75 || sudden.load > 1 {
		t.Errorf("sudden traffic: load = %.2f, want 0.75 to 1; rule changes: %+v", sudden.load, sudden.history)
	}
	// The same tunnels grow from 160 to 880 Mbps within 30 s.
	growing := halfStated()
	for second := range 50 {
		growing.run(1, espTunnels(min(20e3+3e3*float64(second), 110e3)))
		if second > 20 && growing.load < 0.75 {
			t.Fatalf("growing traffic: load = %.2f after %d s, want at least 0.75; rule changes: %+v", growing.load, second, growing.history)
		}
	}
	proven := growing.customerStates[0].provenCapacity()
	growing.restart(t)
	if got := growing.customerStates[0].provenCapacity(); got != proven || proven == 0 {
		t.Errorf("proven capacity = %v before a restart and %v after it, want the same positive value", proven, got)
	}
}

// TestRateLimitStopsFallingIfSomeSendersNeverReturn checks that a limit on tunnels is not tightened
// again and again if a part of the usual senders never returns.
func TestRateLimitStopsFallingIfSomeSendersNeverReturn(t *testing.T) {
	l := newClosedLoop(t, 10e9)
	tunnels := espTunnels(450e3)
	l.usual = []sim.Stream{downloads(), visitors()}
	// The baseline traffic stays at 60 % of its learned rate, whatever the limit is.
	for i := range l.usual {
		l.usual[i].PPS *= 0.6
	}
	last := lastRunning(t, l.play(150, host, tunnels)).Result
	if len(last.Proposals) == 0 || last.Proposals[0].Limit < 7.5e7 {
		t.Errorf("proposals = %+v, want a limit of at least 75 Mbit/s, well above the lowest possible 28", last.Proposals)
	}
}
