package decide_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// holdDownPolicy returns ladderPolicy with a hold-down time (Quiet) of four minutes and a lifetime
// of one hour.
func holdDownPolicy(relax inventory.Relax) *inventory.Policy {
	p := ladderPolicy()
	p.Quiet, p.Relax, p.Lifetime = 4*time.Minute, relax, time.Hour
	return p
}

// holdDownWorld returns a world with the policy p, in which M1 has mitigated an attack on one host
// since noon.
func holdDownWorld(t testing.TB, p *inventory.Policy) *world {
	t.Helper()
	w := newWorld(t, append(baseDocs(), p, rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))...)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	return w
}

// expectPhase checks the phase of M1 and the total number of announced routes, and returns M1.
func (w *world) expectPhase(want record.Phase, routes int) *record.Mitigation {
	w.t.Helper()
	m := w.mitigation(1)
	n := 0
	for range w.s.Routes() {
		n++
	}
	if m.Phase != want || n != routes {
		w.t.Fatalf("M1 is in phase %s and %d routes are announced, want %s and %d", phaseName(m.Phase), n, phaseName(want), routes)
	}
	return m
}

// TestMitigationStaysAnnouncedDuringHoldDown checks that a mitigation keeps its routes for the
// hold-down time after its last attack has ended, and ends exactly when that time is over.
func TestMitigationStaysAnnouncedDuringHoldDown(t *testing.T) {
	w := holdDownWorld(t, holdDownPolicy(inventory.RelaxNever))
	rules := len(w.mitigation(1).Rules)
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.7/32")))
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.expectPhase(record.Active, rules) // attack b continues
	w.now = noon().Add(time.Minute)
	d := w.must(record.Ended, reason.AttackOver, end("b", 2))
	expectText(t, d.Verdict.Reason, "M1 stays announced for a hold-down time of 4m")
	m := w.expectPhase(record.Ending, rules)
	if due, ok := w.s.NextDue(); !ok || !due.Equal(noon().Add(5*time.Minute)) || !m.EndsAt.Equal(due) {
		t.Fatalf("NextDue() = %s, EndsAt = %s, want 12:05 for both", due, m.EndsAt)
	}
	w.now = noon().Add(5*time.Minute - 1)
	w.must(record.Observed, reason.NothingToDo, &decide.ExpireRequest{})
	w.now = noon().Add(5 * time.Minute)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	if m := w.expectPhase(record.Over, 0); m.End != record.EndAttackOver || m.EndNote != "quiet for 4m after the attack" {
		t.Errorf("End = %q with note %q, want EndAttackOver with \"quiet for 4m after the attack\"", m.End, m.EndNote)
	}
}

// TestPulsingAttackDoublesHoldDown checks that a recurring attack revives its mitigation instead of
// starting a new one, and that each pulse doubles the hold-down time, up to eight times its initial
// value.
func TestPulsingAttackDoublesHoldDown(t *testing.T) {
	w := holdDownWorld(t, holdDownPolicy(inventory.RelaxNever))
	var got []time.Duration
	for i := range 6 {
		w.must(record.Ended, reason.AttackOver, end("a", uint64(2*i+2)))
		m := w.expectPhase(record.Ending, 2)
		got = append(got, m.EndsAt.Sub(w.now))
		w.now = w.now.Add(time.Minute)
		d := w.must(record.Merged, reason.Revived, signal("a", uint64(2*i+3), dns, pfxs("198.51.100.7/32")))
		expectText(t, d.Verdict.Reason, "M1", fmt.Sprint("pulse ", i+1))
		if m = w.expectPhase(record.Active, 2); m.Pulses != i+1 || len(m.Causes) != 1 || !m.StepSince.Equal(w.now) || !m.EndsAt.IsZero() {
			t.Fatalf("pulse %d: Pulses = %d, %d causes, StepSince = %s, want %d, 1, %s and no EndsAt", i, m.Pulses, len(m.Causes), m.StepSince, i+1, w.now)
		}
	}
	q := 4 * time.Minute
	if diff := cmp.Diff([]time.Duration{q, 2 * q, 4 * q, 8 * q, 8 * q, 8 * q}, got); diff != "" {
		t.Errorf("hold-down times (-want +got):\n%s", diff)
	}
	if n := w.s.NextID(); n != 2 {
		t.Errorf("got %d mitigations for one pulsing attack, want 1", n-1)
	}
}

// TestReactivationNeedsSameTargetAndVector checks that a signal revives a mitigation in its
// hold-down time only if the target and vector are the same. Otherwise it starts a new one.
func TestReactivationNeedsSameTargetAndVector(t *testing.T) {
	for _, row := range []struct {
		name string
		sig  *decide.SignalRequest
		code reason.Code
		id   record.MitigationID
	}{
		{"same", signal("b", 1, dns, pfxs("198.51.100.7/32")), reason.Revived, 1},
		{"elsewhere", signal("b", 1, dns, pfxs("198.51.100.8/32")), reason.Mitigated, 2},
		{"other vector", signal("b", 1, attack.VectorNTPAmplification, pfxs("198.51.100.7/32")), reason.Mitigated, 2},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := holdDownWorld(t, holdDownPolicy(inventory.RelaxNever))
			w.must(record.Ended, reason.AttackOver, end("a", 2))
			if d := w.decide(row.sig); d.Verdict.Reason.Code != row.code || d.Verdict.Mitigation != row.id {
				t.Errorf("verdict = %+v, want %s for M%d", d.Verdict, row.code, row.id)
			}
		})
	}
}

// TestLifetimeCapsHoldDown checks that the hold-down time ends with the lifetime at the latest, is
// not renewed, and can be ended by a withdrawal.
func TestLifetimeCapsHoldDown(t *testing.T) {
	// The hold-down time of 4 minutes begins at 12:03, and would outlast the lifetime.
	p := holdDownPolicy(inventory.RelaxNever)
	p.Lifetime = 5 * time.Minute
	w := holdDownWorld(t, p)
	w.now = noon().Add(3 * time.Minute)
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	if m := w.expectPhase(record.Ending, 2); !m.EndsAt.Equal(m.Expires) || !m.Expires.Equal(noon().Add(5*time.Minute)) {
		t.Errorf("EndsAt = %s, Expires = %s, want 12:05 for both", m.EndsAt, m.Expires)
	}
	w.must(record.Observed, reason.NothingToDo, &decide.RenewRequest{IDs: []record.MitigationID{1}})
	before := w.s
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.expectPhase(record.Over, 0)
	// Without the withdrawal, M1 expires at 12:05.
	w.s, w.now = before, noon().Add(5*time.Minute)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	if m := w.expectPhase(record.Over, 0); m.End != record.EndExpired {
		t.Errorf("End = %q, want EndExpired", m.End)
	}
}

// TestMitigationDeescalatesOneStepPerHoldDown checks that with relax: auto, a mitigation goes back
// one step after each hold-down time, and can escalate again if the attack returns in between.
func TestMitigationDeescalatesOneStepPerHoldDown(t *testing.T) {
	w := holdDownWorld(t, holdDownPolicy(inventory.RelaxAuto))
	pass := func(d time.Duration) { w.now = w.now.Add(d) }
	// M1 escalates from a rate limit (step 0) through a discard to a blackhole (step 2).
	pass(2 * time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
	pass(3 * time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.expectPhase(record.Ending, 3) // The two discard rules stay beside the blackhole.
	// The function down lets the given hold-down time pass, and checks that M1 has gone back to the
	// given step and action.
	down := func(quiet time.Duration, step int, a attack.ActionKind) {
		t.Helper()
		pass(quiet)
		w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		if m := w.expectPhase(record.Ending, 2); m.Step != step || m.Action.Kind != a || !m.EndsAt.Equal(w.now.Add(m.QuietTime())) {
			t.Fatalf("step %d with %s until %s, want step %d with action kind %v until %s", m.Step, m.Action, m.EndsAt, step, a, w.now.Add(m.QuietTime()))
		}
	}
	down(4*time.Minute, 1, attack.Discard)
	w.must(record.Merged, reason.Revived, signal("a", 3, dns, pfxs("198.51.100.7/32"), withConfidence(1)))
	if m := w.expectPhase(record.Active, 2); m.Step != 1 || m.Rules[0].Actions[0] != flowspec.Discard() {
		t.Fatalf("revived at step %d with %s, want step 1 with a discard", m.Step, m.Rules[0])
	}
	pass(3 * time.Minute) // the blackhole step is due again
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
	w.must(record.Ended, reason.AttackOver, end("a", 4))
	// The return of the attack has doubled the hold-down time.
	down(8*time.Minute, 1, attack.Discard)
	down(8*time.Minute, 0, attack.RateLimit)
	pass(8 * time.Minute)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	m := w.expectPhase(record.Over, 0)
	var told []string
	for _, ev := range m.History {
		told = append(told, string(ev.What))
	}
	want := "escalated escalated quiet relaxed revived escalated quiet relaxed relaxed"
	if got := strings.Join(told, " "); got != want || m.End != record.EndAttackOver {
		t.Errorf("End = %q, history = %q, want EndAttackOver and %q", m.End, got, want)
	}
}

// TestDeescalationDoesNotShadowDiscard checks that another mitigation's discard still applies after
// a mitigation inside it has de-escalated to a rate limit.
func TestDeescalationDoesNotShadowDiscard(t *testing.T) {
	p := holdDownPolicy(inventory.RelaxAuto)
	p.Ladder = p.Ladder[:2]
	w := holdDownWorld(t, p)
	// M1 escalates to a discard on 198.51.100.7. Its earlier rate limit would now match before the
	// manual discard of the /28.
	w.now = w.now.Add(2 * time.Minute)
	w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
	w.must(record.Mitigated, reason.Started, discard("198.51.100.0/28"))
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.now = w.now.Add(4 * time.Minute)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	expectEqual(t, "action of M1", attack.RateLimit, w.mitigation(1).Action.Kind)
	expectEqual(t, "treatment", "discard", w.treatmentOf("198.51.100.7"))
}

// TestInvalidHoldDownOrDeescalationIsRejected checks that a policy is invalid if its hold-down time
// (quiet) is out of range, or if its de-escalation mode (relax) is unknown or has no hold-down time
// or earlier step to use.
func TestInvalidHoldDownOrDeescalationIsRejected(t *testing.T) {
	for _, row := range []struct {
		name, field string
		change      func(p *inventory.Policy)
	}{
		{"negative", "quiet", func(p *inventory.Policy) { p.Quiet = -1 }},
		{"too long", "quiet", func(p *inventory.Policy) { p.Quiet = 1e6 * time.Hour }},
		{"unknown", "relax", func(p *inventory.Policy) { p.Relax = "sometimes" }},
		{"no hold-down time to relax in", "relax", func(p *inventory.Policy) { p.Quiet, p.Relax = 0, inventory.RelaxAuto }},
		{"no steps to relax to", "relax", func(p *inventory.Policy) { p.Ladder, p.Relax = p.Ladder[:1], inventory.RelaxAuto }},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := holdDownPolicy(inventory.RelaxNever)
			row.change(p)
			if vs := p.Validate(); len(vs) != 1 || vs[0].Field != row.field {
				t.Errorf("Validate() = %+v, want one violation of %s", vs, row.field)
			}
		})
	}
	if vs := holdDownPolicy(inventory.RelaxAuto).Validate(); len(vs) > 0 {
		t.Errorf("Validate() of a valid policy = %+v, want none", vs)
	}
}

// TestPropertyMitigationsEndAfterTheirAttacks lets random attacks start, pulse, escalate and end,
// and calls checkEnding after each step. Two hours after the last attack, no mitigation may be
// left.
func TestPropertyMitigationsEndAfterTheirAttacks(t *testing.T) {
	r := rand.New(rand.NewPCG(20260504, 5))
	var revived, relaxed, ended int
	worlds := 150
	if testing.Short() {
		worlds = 50
	}
	for range worlds {
		w := newWorld(t, append(baseDocs(), holdDownPolicy([]inventory.Relax{inventory.RelaxNever, inventory.RelaxAuto}[r.IntN(2)]), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))...)
		seq := uint64(0)
		for range 80 {
			w.now = w.now.Add(time.Duration(r.IntN(120)) * time.Second)
			seq++
			id, host := fmt.Sprint(r.IntN(4)), pfxs(fmt.Sprintf("198.51.100.%d/32", 1+r.IntN(3)))
			var d decide.Decision
			switch r.IntN(4) {
			case 0:
				d = w.decide(end(id, seq))
			case 1:
				var req decide.EscalateRequest
				for m := range w.s.Active() {
					req.Reports = append(req.Reports, record.AttackReport{ID: m.ID, At: w.now, Confidence: 1})
				}
				d = w.decide(&req)
			default:
				d = w.decide(signal(id, seq, dns, host))
			}
			if d.Verdict.Reason.Code == reason.Revived {
				revived++
			}
			for _, m := range w.decide(&decide.ExpireRequest{}).Mitigations {
				if m.Phase == record.Ending {
					relaxed++
				}
			}
			checkEnding(t, w)
		}
		for _, id := range []string{"0", "1", "2", "3"} {
			seq++
			w.decide(end(id, seq))
		}
		for range 4 { // enough hold-down times to relax through all steps
			w.now = w.now.Add(32 * time.Minute)
			w.decide(&decide.ExpireRequest{})
		}
		if n := w.s.ActiveCount(); n != 0 {
			t.Fatalf("two hours after the last attack: %d active mitigations, want 0", n)
		}
		ended++
	}
	t.Logf("%d pulses, %d steps down, %d worlds clean", revived, relaxed, ended)
	if revived < 100 || relaxed < 30 {
		t.Errorf("got %d pulses and %d de-escalations, want at least 100 and 30 for adequate coverage", revived, relaxed)
	}
}

// checkEnding checks that no mitigation outlives its lifetime or hold-down time, that the routes
// are exactly the rules of the running mitigations, and that a snapshot restores the same State.
func checkEnding(t *testing.T, w *world) {
	t.Helper()
	rules := map[flowspec.Key]bool{}
	for m := range w.s.Mitigations() {
		switch {
		case m.Phase == record.Over:
			continue
		case !m.Expires.After(w.now), m.Phase == record.Ending && !m.EndsAt.After(w.now):
			t.Fatalf("M%d is still announced at %s with Expires = %s and EndsAt = %s, want it ended", m.ID, w.now, m.Expires, m.EndsAt)
		case m.Phase == record.Ending && (m.EndsAt.After(m.Expires) || m.EndsAt.Sub(w.now) > 8*m.Quiet):
			t.Fatalf("M%d: EndsAt = %s, want at most Expires (%s) and at most 8 hold-down times from now", m.ID, m.EndsAt, m.Expires)
		}
		for step := range m.InForce { // A discard stays beside a later blackhole.
			for i := range step.Rules {
				rules[step.Action.Key(&step.Rules[i])] = true
			}
		}
	}
	n := 0
	for k, route := range w.s.Routes() {
		n++
		if !rules[k] || route.Kind == wanted.RTBH && len(route.Rule.Actions) > 0 {
			t.Fatalf("got route %s, want only rules of running mitigations, and no actions on RTBH routes", route.Rule)
		}
	}
	if n != len(rules) {
		t.Fatalf("%d routes are announced, want one for each of the %d rules", n, len(rules))
	}
	restored, err := policy.Restore(func(yield func(policy.Record, error) bool) {
		for rec := range w.s.Records() {
			if !yield(rec, nil) {
				return
			}
		}
	})
	if err != nil || restored.Digest() != w.s.Digest() {
		t.Fatalf("Restore error = %v, want nil and an unchanged digest", err)
	}
	was, ok := w.s.NextDue()
	if now, again := restored.NextDue(); ok != again || !now.Equal(was) {
		t.Fatalf("after the restore: NextDue() = %s, %t, want %s, %t", now, again, was, ok)
	}
}

// TestExtendDuringHoldDownAdjustsItsEnd checks that a lifetime that is changed during the hold-down
// time caps it anew. A hold-down time that the old lifetime had truncated is lengthened again.
func TestExtendDuringHoldDownAdjustsItsEnd(t *testing.T) {
	// The hold-down time is 4 minutes, and extend is the new lifetime, counted from 12:04. A
	// hold-down time that was truncated starts afresh at 12:04.
	for _, row := range []struct {
		name             string
		lifetime, extend time.Duration
		want             time.Duration // end of the hold-down time after noon; it begins at 3m
	}{
		{"truncated before, complete now", 5 * time.Minute, time.Hour, 8 * time.Minute},
		{"complete before and after", time.Hour, 2 * time.Hour, 7 * time.Minute},
		{"complete before, truncated now", time.Hour, 30 * time.Second, 4*time.Minute + 30*time.Second},
		{"truncated before and after", 5 * time.Minute, 2 * time.Minute, 6 * time.Minute},
	} {
		t.Run(row.name, func(t *testing.T) {
			p := holdDownPolicy(inventory.RelaxNever)
			p.Lifetime = row.lifetime
			w := holdDownWorld(t, p)
			w.now = noon().Add(3 * time.Minute)
			w.must(record.Ended, reason.AttackOver, end("a", 2))
			w.now = noon().Add(4 * time.Minute)
			d := w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, Lifetime: row.extend})
			m := w.expectPhase(record.Ending, 2)
			if want := noon().Add(row.want); !m.EndsAt.Equal(want) {
				t.Errorf("EndsAt = %s, want %s", m.EndsAt, want)
			}
			expectText(t, d.Verdict.Reason, "hold-down time until "+m.EndsAt.UTC().Format(time.RFC3339))
			w.now = m.EndsAt
			w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
			w.expectPhase(record.Over, 0)
		})
	}
}

// TestRevisedEndCutsTheHoldDownShort checks that a further end signal ends the hold-down time only if
// it has a revision, and only while no other attack has revived the mitigation.
func TestRevisedEndCutsTheHoldDownShort(t *testing.T) {
	revisedEnd := func(id string, seq uint64) *decide.SignalRequest {
		r := end(id, seq)
		r.Signal.Revision = "the rule matches recurring flows"
		return r
	}
	w := holdDownWorld(t, holdDownPolicy(inventory.RelaxNever))
	rules := len(w.mitigation(1).Rules)
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.must(record.Ended, reason.Repetition, end("a", 3))
	w.expectPhase(record.Ending, rules)

	w.must(record.Merged, reason.Revived, signal("b", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
	w.must(record.Ended, reason.Repetition, revisedEnd("a", 4))
	w.expectPhase(record.Active, rules)

	w.must(record.Ended, reason.AttackOver, end("b", 2))
	w.must(record.Ended, reason.AttackOver, revisedEnd("b", 3))
	w.expectPhase(record.Over, 0)
}

// TestWideSignatureHasAShortHoldDown checks that the discard of a wide signature soon ends after its
// attack, unless the built-in detector watches it.
func TestWideSignatureHasAShortHoldDown(t *testing.T) {
	const wide, narrow = "ipv4 proto udp sport >=1024 len 100-1200", "ipv4 proto udp sport 19"
	for name, tt := range map[string]struct {
		id      string
		matches []string
		want    time.Duration
	}{
		"wide":                      {"a", []string{wide}, 15 * time.Second},
		"wide beside narrow":        {"a", []string{narrow, wide}, 15 * time.Second},
		"narrow with its fragments": {"a", []string{narrow, "ipv4 proto udp frag is-fragment"}, 5 * time.Minute},
		"wide and watched":          {attack.BuiltInPrefix + "a", []string{wide}, 5 * time.Minute},
	} {
		w := signatureWorld(t, nil, &inventory.Policy{
			Name: "held", Priority: 2, Require: inventory.RequireCleanSignature, Action: attack.Action{Kind: attack.Discard}, Quiet: 5 * time.Minute,
		})
		r := w.signatureSignal(tt.id, tt.matches...)
		w.must(record.Mitigated, reason.Mitigated, r)
		r.Signal.Kind = attack.SignalEnd
		w.must(record.Ended, reason.AttackOver, r)
		expectEqual(t, name+": hold-down time", tt.want, w.mitigation(1).EndsAt.Sub(w.now))
	}
}
