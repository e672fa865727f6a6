package lifecycle

import "testing"

// after returns the state after the events.
func after(s State, events ...Event) State {
	for _, e := range events {
		s, _ = s.Next(e)
	}
	return s
}

// flood returns a tick in which the rules match harmful traffic.
func flood(seconds float64, v Verdict) Tick {
	return Tick{Elapsed: seconds, Verdict: v, ExportersActive: true, Matched: true, Harmful: true}
}

// quiet returns a tick in which the exporters are active but the rules match no traffic.
func quiet(seconds float64, v Verdict) Tick {
	return Tick{Elapsed: seconds, Verdict: v, ExportersActive: true}
}

var (
	newRules  = Derived{HasRules: true, NewMatches: true}
	sameRules = Derived{HasRules: true}

	// These are the states from which the tests start. The signals hidden and visible are both
	// active, but only the traffic of visible has been sampled behind the filter.
	listed     = after(State{}, Derived{EndsPause: true})
	requested  = after(State{}, newRules)
	refused    = after(requested, flood(1, Unmitigated))
	settling   = after(requested, flood(1, Mitigated))
	hidden     = after(settling, flood(10, Mitigated))
	visible    = after(hidden, Tick{Elapsed: 1, Verdict: Mitigated, Matched: true, Harmful: true, SeenBehindFilter: true})
	superseded = after(hidden, Replaced)
	ended      = after(hidden, Obsolete)
)

// TestEachEventYieldsExpectedPhaseAndAction checks the phase and the action that follow each event,
// for every phase of a signal.
func TestEachEventYieldsExpectedPhaseAndAction(t *testing.T) {
	// The first argument of flood and quiet is the length of the tick in seconds. A report is due
	// every 10 s, and settling has already lasted 1 s.
	tests := []struct {
		name   string
		from   State
		event  Event
		phase  Phase
		action Action
	}{
		{"listed: the first tick", listed, quiet(1, Unanswered), Listed, Report},
		{"listed: a policy mitigates it", listed, quiet(9, Mitigated), Listed, Report},
		{"listed: a rule is derived", listed, newRules, Requested, ResetMeters},
		{"listed: a rule is derived after a refusal", after(listed, quiet(1, Unmitigated)), newRules, Refused, ResetMeters},
		{"listed: replaced", listed, Replaced, Ended, End},
		{"listed: faulty", listed, Faulty, Ended, End},

		{"requested: no response", requested, flood(1, Unanswered), Requested, Report},
		{"requested: accepted", requested, flood(1, Mitigated), Settling, Report},
		{"requested: refused", requested, flood(1, Unmitigated), Refused, Report},
		{"refused: accepted later", refused, flood(1, Mitigated), Settling, None},

		{"settling: after 7 s", settling, flood(6, Mitigated), Settling, None},
		{"settling: after 8 s", settling, flood(7, Mitigated), Active, None},
		{"settling: new matches restart the timer", after(settling, flood(6, Mitigated), newRules), flood(7, Mitigated), Settling, Report},

		{"active: no report is due", hidden, flood(9, Mitigated), Active, None},
		{"active: a report is due", hidden, flood(10, Mitigated), Active, Report},
		{"active: amended", after(hidden, Amended{}), flood(1, Mitigated), Active, Report},
		{"active: a significant result", after(hidden, Derived{HasRules: true, Significant: true}), flood(1, Mitigated), Active, Report},
		{"active: the same matches", hidden, sameRules, Active, None},
		{"active: new matches", hidden, newRules, Settling, ResetMeters},
		{"active: new targets", hidden, Retargeted{}, Settling, ResetMeters},
		{"active: a new capacity", hidden, CapacityChanged{}, Settling, None},
		{"active: a result without rules", hidden, Derived{NewMatches: true}, Listed, ResetMeters},
		{"active: the mitigation is lost", hidden, flood(1, Unmitigated), Refused, None},
		{"active: paused", hidden, quiet(10, Mitigated), Active, Renew},
		{"active: paused but revised", hidden, Tick{Elapsed: 10, Verdict: Mitigated, Revised: true}, Active, Report},
		{"active: obsolete", hidden, Obsolete, Ended, End},
		{"active: faulty", hidden, Faulty, Ended, Withdraw},
		{"active: replaced", hidden, Replaced, Superseded, None},
		{"active: another signal's replacement", hidden, Replacement{}, Active, None},

		{"restored: no samples", Restore(true), quiet(1, Mitigated), Restored, Renew},
		{"restored: new targets", Restore(true), Retargeted{}, Restored, ResetMeters},
		{"restored: samples confirm it", after(Restore(true), quiet(1, Mitigated)), flood(1, Mitigated), Settling, Report},
		{"restored: an analysis confirms it", Restore(true), sameRules, Requested, None},
		{"restored: replaced", Restore(true), Replaced, Superseded, None},

		{"superseded: the replacement is pending", superseded, Replacement{Pending: true, Waited: 89}, Superseded, None},
		{"superseded: the replacement is accepted", superseded, Replacement{Waited: 1}, Ended, Withdraw},
		{"superseded: after 90 s", superseded, Replacement{Pending: true, Waited: 90}, Ended, End},
		{"superseded: traffic", superseded, flood(10, Mitigated), Superseded, None},

		{"ended: traffic", ended, flood(10, Mitigated), Ended, None},
		{"ended: a new result", ended, newRules, Ended, None},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got, action := tt.from.Next(tt.event); got.Phase != tt.phase || action != tt.action {
				t.Errorf("%+v.Next(%#v) = phase %d, action %d; want phase %d, action %d", tt.from, tt.event, got.Phase, action, tt.phase, tt.action)
			}
		})
	}
}

// TestSignalEndsAfterEnoughTicksWithoutAttack checks how many seconds a signal lasts while the same
// tick, which shows no attack, is repeated.
func TestSignalEndsAfterEnoughTicksWithoutAttack(t *testing.T) {
	costly := Tick{Elapsed: 1, Verdict: Mitigated, ExportersActive: true, Costly: true}
	tests := []struct {
		name    string
		from    State
		tick    Tick
		seconds int
	}{
		{"listed", listed, quiet(1, Unmitigated), 30},
		{"refused", refused, quiet(1, Unmitigated), 90},
		{"hidden", hidden, quiet(1, Mitigated), 1800},
		{"hidden and costly", hidden, costly, 45},
		{"visible", visible, quiet(1, Mitigated), 90},
		{"visible and costly", visible, costly, 10},
		{"visible but harmless", visible, Tick{Elapsed: 1, Verdict: Mitigated, ExportersActive: true, Matched: true}, 90},
		{"a silent exporter", visible, Tick{Elapsed: 1, Verdict: Mitigated}, 6 * 3600},
		{"a silent exporter and costly", visible, Tick{Elapsed: 1, Verdict: Mitigated, Costly: true}, 45},
		{"restored with a mitigation", Restore(true), quiet(1, Mitigated), 1800},
		{"restored without a mitigation", Restore(true), quiet(1, Unmitigated), 30},
		{"restored without rules", Restore(false), quiet(1, Mitigated), 30},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			survived := 0
			for s := after(tt.from, tt.tick); s.Phase != Ended && survived <= tt.seconds; s = after(s, tt.tick) {
				survived++
			}
			if survived != tt.seconds {
				t.Errorf("with %+v: survived %d s, want %d s", tt.tick, survived, tt.seconds)
			}
		})
	}
}

// TestEventsUpdateAttackVisibilityAndPauseTimer checks which events make an attack visible or
// hidden, and which end, extend or freeze its pause.
func TestEventsUpdateAttackVisibilityAndPauseTimer(t *testing.T) {
	paused := after(hidden, quiet(5, Mitigated))
	longFiltered := after(hidden, flood(80, Mitigated))
	harmless := Tick{Elapsed: 1, Verdict: Mitigated, ExportersActive: true, Matched: true}
	unwanted := harmless
	unwanted.Unwanted = true
	limited := harmless
	limited.RateLimit = true
	// The last two columns are the expected State.Visible and the length of the pause in seconds.
	tests := []struct {
		name     string
		from     State
		event    Event
		visible  bool
		quietFor float64
	}{
		{"visibility lasts through a pause", visible, quiet(1, Mitigated), true, 1},
		{"new matches may hide the attack", visible, newRules, false, 0},
		{"an analysis sees an old discard's traffic", longFiltered, sameRules, true, 0},
		{"an analysis sees a discard's traffic after 90 s", after(requested, flood(90, Mitigated)), sameRules, false, 0},
		{"an analysis sees a discard's traffic just after 90 s", after(requested, flood(90.1, Mitigated)), sameRules, true, 0},
		{"an analysis sees a new discard's traffic", hidden, sameRules, false, 0},
		{"an analysis sees what a limit passes", longFiltered, Derived{HasRules: true, WasRateLimit: true}, false, 0},
		{"a flood ends a pause", paused, flood(1, Mitigated), false, 0},
		{"harmless traffic does not", paused, harmless, false, 6},
		{"unwanted traffic does", paused, unwanted, false, 0},
		{"traffic of a rate that a limit hides does", paused, limited, false, 0},
		{"harmless traffic that a limit does not hide", visible, limited, true, 1},
		{"a silent exporter stops the timer", paused, Tick{Elapsed: 1, Verdict: Mitigated}, false, 5},
		{"the same matches do not end a pause", paused, sameRules, false, 5},
		{"a result that shows the attack does", paused, Derived{HasRules: true, EndsPause: true}, false, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := after(tt.from, tt.event); got.Visible != tt.visible || got.QuietFor != tt.quietFor {
				t.Errorf("%+v.Next(%#v): Visible = %t, QuietFor = %v; want %t, %v", tt.from, tt.event, got.Visible, got.QuietFor, tt.visible, tt.quietFor)
			}
		})
	}
}

// TestRevisionCooldownGrowsWithSignalAge checks that the cooldown after a revision equals the
// signal's age at that revision, but is at least 4 and at most 90 seconds.
func TestRevisionCooldownGrowsWithSignalAge(t *testing.T) {
	for _, tt := range []struct{ revisedAt, cooldown float64 }{{1, 4}, {20, 20}, {500, 90}} {
		revision := flood(tt.revisedAt, Mitigated)
		revision.Revised = true
		for _, waited := range []float64{tt.cooldown - 1, tt.cooldown} {
			got := after(requested, revision, flood(waited, Mitigated)).IsInCooldown()
			if want := waited < tt.cooldown; got != want {
				t.Errorf("%v s after a revision at the age of %v s: IsInCooldown() = %t, want %t", waited, tt.revisedAt, got, want)
			}
		}
	}
}
