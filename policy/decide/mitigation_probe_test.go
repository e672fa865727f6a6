package decide_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestLiftedBlackholeReturnsDespiteMitigationChanges checks that an upstream blackhole that was
// lifted for a probe returns immediately, for twice as long, if the circuit fills again.
// Aggregation, an apply or an attack that moves during the probe must not prevent that.
func TestLiftedBlackholeReturnsDespiteMitigationChanges(t *testing.T) {
	host := pfxs("198.51.100.7/32")
	joins, approves := upstreamLastPolicy(), upstreamOnlyPolicy()
	joins.Aggregate = inventory.Aggregate{MinTargets: 2, MinShare: 50, WidestIPv4: 28, WidestIPv6: 128}
	redirects := upstreamLastPolicy()
	redirects.Ladder = []inventory.Step{
		{Action: attack.Action{Kind: attack.Discard}}, {Action: attack.Action{Kind: attack.RedirectIP, Address: pfx("192.0.2.130/32").Addr()}, After: 30 * time.Second}, redirects.Ladder[1],
	}
	quiet := upstreamLastPolicy()
	quiet.Quiet = time.Hour
	moves := func(w *world) {
		d := w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, pfxs("192.0.2.7/32")))
		expectText(w.t, d.Verdict.Reason, "M1 stays for the rest of its probe, until 2026-05-04T12:36:00Z")
		w.now = w.now.Add(time.Minute)
		w.must(record.Merged, reason.Revived, signal("a", 3, dns, host))
	}
	for _, row := range []struct {
		name string
		p    *inventory.Policy
		then func(w *world) // runs one minute into the probe
	}{
		{"a neighbour is attacked, and the policy joins targets", joins, func(w *world) {
			w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.6/32")))
			w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.5/32")))
			if m := w.mitigation(3); m.Targets[0].IsSingleIP() {
				w.t.Errorf("M3.Targets = %v, want an aggregate of the two neighbours", m.Targets)
			}
		}},
		{"the target of the redirect becomes protected", redirects, func(w *world) {
			w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
				&inventory.ProtectedBlock{Name: "scrubber", Kind: inventory.BlockResolver, Prefixes: pfxs("192.0.2.130/32")},
			}})
			if m := w.mitigation(1); m.Step != 0 || m.Action.Kind != attack.Discard {
				w.t.Errorf("M1 is at step %d with %s, want step 0 with a discard", m.Step, m.Action)
			}
		}},
		{"the attack moves to another customer and back", upstreamLastPolicy(), moves},
		{"the same with a hold-down time of an hour", quiet, moves},
		{"the attack moves with approval, and back", approves, func(w *world) {
			w.as(detector).must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 2, dns, pfxs("192.0.2.7/32")))
			w.as(bob).must(record.Mitigated, reason.Approved, approve(2))
			w.as(detector).must(record.Merged, reason.Revived, signal("a", 3, dns, host))
			// The load must be measured after M2's blackhole has taken effect.
			w.now = w.now.Add(10 * time.Second)
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), row.p)...)
			if row.p == approves {
				w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, host))
				w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
			} else {
				w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, host))
			}
			// M1 escalates to the blackhole, which is lifted for a probe after 30 minutes.
			for step := 1; step < len(row.p.Ladder); step++ {
				w.now = noon().Add(row.p.Ladder[step].After)
				w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
			}
			w.expireAt(w.expectHold(w.now.Add(30 * time.Minute)).Hold.Until)
			w.now = w.now.Add(time.Minute)
			row.then(w)
			w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
			if m := w.mitigation(1); m.Action.Upstreams != "transit-a" || !m.Hold.Until.Equal(w.now.Add(time.Hour)) {
				t.Errorf("M1: phase %s, action %s, hold until %s, want a blackhole at transit-a for 1h", phaseName(m.Phase), m.Action, m.Hold.Until)
			}
		})
	}
}

// TestDeletingUpstreamEndsHoldWithoutProbe checks that when an upstream is deleted, the mitigation
// returns to its previous step and normal lifetime, without a probe or a doubled hold.
func TestDeletingUpstreamEndsHoldWithoutProbe(t *testing.T) {
	// The function remove deletes transit-a, and checks that M1 is in the given phase, back at its
	// two discard rules, and has a normal lifetime.
	remove := func(w *world, phase record.Phase) {
		w.t.Helper()
		p := upstreamLastPolicy()
		p.Ladder[1].Action = attack.AskUpstream("transit-b")
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{
			Documents: []inventory.Document{p}, Deletes: []inventory.DocumentRef{{Kind: inventory.KindUpstream, Name: "transit-a"}},
		})
		if m := w.expectPhase(phase, 2); m.Step != 0 || !m.Expires.Equal(w.now.Add(m.Lifetime)) {
			w.t.Fatalf("M1 is at step %d and expires at %s, want step 0 and %s", m.Step, m.Expires, w.now.Add(m.Lifetime))
		}
	}
	begin := func(t *testing.T) *world {
		w := holdingWorld(t, upstreamLastPolicy())
		w.now = noon().Add(5 * time.Minute)
		remove(w, record.Active)
		return w
	}
	t.Run("the attack ends", func(t *testing.T) {
		w := begin(t)
		w.must(record.Ended, reason.AttackOver, end("a", 2))
		w.expectPhase(record.Over, 0)
	})
	t.Run("the attack had ended", func(t *testing.T) {
		w := holdingWorld(t, upstreamLastPolicy())
		w.now = noon().Add(5 * time.Minute)
		w.must(record.Ended, reason.AttackOver, end("a", 2))
		remove(w, record.Ending)
		w.expireAt(noon().Add(10 * time.Minute))
		w.expectPhase(record.Over, 0)
	})
	t.Run("the provider is back", func(t *testing.T) {
		w := begin(t)
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: transitDocs()})
		// The upstream step is due a minute after M1 returned to the discard.
		w.now = w.now.Add(time.Minute - 1)
		w.must(record.Observed, reason.NothingToDo, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		w.now = w.now.Add(1)
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		w.expectHold(w.now.Add(30 * time.Minute))
	})
}

// upstreamOnlyPolicy returns a policy whose only action is a blackhole at transit-a, which needs
// approval.
func upstreamOnlyPolicy() *inventory.Policy {
	p := upstreamLastPolicy()
	p.Ladder, p.Action, p.Mode = nil, attack.AskUpstream("transit-a"), inventory.ModeApprove
	return p
}

// TestMitigationStaysActiveWhileItsBlackholeIsLifted checks that a mitigation whose only step is an
// upstream blackhole stays active without routes while that blackhole is lifted for a probe. It
// also checks how the mitigation resumes or ends afterwards.
func TestMitigationStaysActiveWhileItsBlackholeIsLifted(t *testing.T) {
	// The function begin returns a world at 12:30, when the blackhole of M1 has just been lifted
	// and no route is announced. The probe lasts until 12:35.
	begin := func(t *testing.T) *world {
		w := finalizedWorld(t, append(append(baseDocs(), transitDocs()...), upstreamOnlyPolicy())...)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, pfxs("198.51.100.7/32")))
		w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
		w.expectHold(noon().Add(30 * time.Minute))
		w.expireAt(noon().Add(30 * time.Minute))
		w.expectPhase(record.Active, 0)
		return w
	}
	t.Run("the circuit is full again", func(t *testing.T) {
		w := begin(t)
		w.now = w.now.Add(time.Minute)
		w.must(record.Merged, reason.Repetition, signal("a", 2, dns, pfxs("198.51.100.7/32")))
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		w.expectHold(w.now.Add(time.Hour))
	})
	t.Run("the circuit is not full", func(t *testing.T) {
		w := begin(t)
		w.expireAt(noon().Add(35 * time.Minute))
		if m := w.expectPhase(record.Over, 0); m.EndNote != "the circuit was not full within 5m after upstream transit-a was lifted" {
			t.Errorf("End = %q with note %q, want a note that the circuit was not full within 5m", m.End, m.EndNote)
		}
	})
	t.Run("the circuit is full and the step is refused", func(t *testing.T) {
		w := begin(t)
		// The one route that remains is a manual blackhole, which refuseStep starts.
		w.refuseStep()
		w.expireAt(noon().Add(35 * time.Minute))
		expectText(t, reason.Reason{Text: w.expectPhase(record.Over, 1).EndNote}, "upstream transit-a was lifted for a probe and could not be restored: step 1 (upstream transit-a): ")
	})
	t.Run("the cluster is frozen", func(t *testing.T) {
		w := begin(t)
		// The freeze prolongs the probe by 5 minutes at a time, so the blackhole can still return.
		w.must(record.Mitigated, reason.Frozen, &decide.FreezeRequest{})
		w.expireAt(noon().Add(35 * time.Minute))
		w.expireAt(noon().Add(40 * time.Minute))
		w.must(record.Ended, reason.Unfrozen, &decide.UnfreezeRequest{})
		w.now = w.now.Add(time.Minute)
		w.must(record.Merged, reason.Repetition, signal("a", 2, dns, pfxs("198.51.100.7/32")))
		w.must(record.Mitigated, reason.Escalated, w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
		w.expectHold(w.now.Add(time.Hour))
	})
	t.Run("operator requests", func(t *testing.T) {
		for _, r := range []decide.Request{
			&decide.ExtendRequest{ID: 1, Lifetime: time.Hour}, &decide.ChangeRequest{ID: 1, Action: attack.Action{Kind: attack.Discard}}, &decide.WithdrawRequest{ID: 1},
		} {
			if d := begin(t).decide(r); d.Verdict.Kind == record.Refused {
				t.Errorf("%T during the probe: refused with %q, want success", r, d.Verdict.Reason.Text)
			}
		}
	})
}

// refuseStep makes the upstream step of M1 fail. It limits transit-a to one route, uses that route
// for a manual blackhole, and then tries to escalate M1.
func (w *world) refuseStep() {
	w.t.Helper()
	a, ok := transitDocs()[1].(*inventory.Upstream)
	if !ok {
		w.t.Fatal("the second transit document is not an *inventory.Upstream")
	}
	a.MaxRoutes = 1
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{a}})
	w.must(record.Mitigated, reason.Started, &decide.StartRequest{Targets: pfxs("198.51.100.9/32"), Action: attack.AskUpstream("transit-a"), Lifetime: 2 * time.Hour})
	w.now = w.now.Add(10 * time.Second)
	w.decide(w.escalateRequest(w.transitLoad(10*gbps), 2*gbps))
	if m := w.mitigation(1); m.Blocked.Code != reason.UpstreamRoutes {
		w.t.Fatalf("M1: action %s, Blocked = %+v, want code UpstreamRoutes", m.Action, m.Blocked)
	}
}

// TestEndNoteExplainsRefusedStepAfterProbe checks that if the upstream step was refused during the
// probe, the end note reports that refusal instead of a circuit with free capacity.
func TestEndNoteExplainsRefusedStepAfterProbe(t *testing.T) {
	w := holdingWorld(t, upstreamLastPolicy())
	// The probe runs from 12:31 to 12:36. The one route that remains afterwards is a manual
	// blackhole, which refuseStep starts.
	w.expireAt(noon().Add(31 * time.Minute))
	w.refuseStep()
	w.must(record.Ended, reason.AttackOver, end("a", 2))
	w.expireAt(noon().Add(36 * time.Minute))
	expectText(t, reason.Reason{Text: w.expectPhase(record.Over, 1).EndNote}, "upstream transit-a was lifted for a probe and could not be restored: step 2 (upstream transit-a): ")
}
