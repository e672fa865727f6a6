package decide_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// approvalPolicy returns ladderPolicy in approve mode, so that each start needs approval.
func approvalPolicy() *inventory.Policy {
	p := ladderPolicy()
	p.Mode = inventory.ModeApprove
	return p
}

// approvalWorld returns a world with baseDocs, an RTBH router and docs, which default to
// approvalPolicy.
func approvalWorld(t testing.TB, docs ...inventory.Document) *world {
	t.Helper()
	if len(docs) == 0 {
		docs = []inventory.Document{approvalPolicy()}
	}
	return newWorld(t, append(baseDocs(), append(docs, rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))...)...)
}

// as sets the principal of the following requests, and returns w.
func (w *world) as(by record.Principal) *world {
	w.by = by
	return w
}

// safeguardsWith returns the default safeguards with an operator share of 20 %, modified by change.
func safeguardsWith(change func(*inventory.Safeguards)) *inventory.Safeguards {
	sg := inventory.DefaultSafeguards()
	sg.OperatorShare = 20
	change(sg)
	return sg
}

func (w *world) routeCount() int {
	n := 0
	for range w.s.Routes() {
		n++
	}
	return n
}

func approve(id record.MitigationID) *decide.ApproveRequest {
	return &decide.ApproveRequest{Mitigation: id}
}

// expectHistory checks the kinds of the events in a mitigation's history.
func (w *world) expectHistory(id record.MitigationID, want ...record.EventKind) {
	w.t.Helper()
	var got []record.EventKind
	for _, ev := range w.mitigation(id).History {
		got = append(got, ev.What)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("history of M%d (-want +got):\n%s", id, diff)
	}
}

const (
	detector = record.Principal("detector/fnm-1")
	bob      = record.Principal("approver/bob")
)

// TestPendingStartTakesEffectOnlyIfApproved checks each outcome of a start that awaits approval:
// approval, timeout, rejection, the end of its attacks and withdrawal. Protected space and limits
// are evaluated as they are at the time of the approval.
func TestPendingStartTakesEffectOnlyIfApproved(t *testing.T) {
	host := pfxs("198.51.100.7/32")
	// The function start returns a world at noon in which M1 awaits approval for the attacks a and
	// b, and the principal is their detector. The approval times out after 15 minutes, and the
	// policy's lifetime is 30.
	start := func(t *testing.T) *world {
		w := approvalWorld(t).as(detector)
		d := w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, host))
		expectText(t, d.Verdict.Reason, "M1", "policy steps asks for approval", "2 rules")
		if m := w.mitigation(1); m.Phase != record.Pending || len(m.Rules) != 2 || w.routeCount() != 0 || w.s.ActiveCount() != 0 || w.s.PendingCount() != 1 {
			t.Fatalf("M1: phase %s with %d rules; %d routes, %d active, %d pending; want Pending with 2; 0, 0, 1", phaseName(m.Phase), len(m.Rules), w.routeCount(), w.s.ActiveCount(), w.s.PendingCount())
		}
		w.must(record.AwaitsApproval, reason.Repetition, signal("a", 1, dns, host))
		w.must(record.AwaitsApproval, reason.Repetition, signal("a", 2, dns, host))
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("b", 1, dns, host))
		if got := causes(w.mitigation(1)); len(got) != 2 || w.s.PendingCount() != 1 {
			t.Fatalf("M1 has causes %v, PendingCount() = %d, want 2 causes and 1", got, w.s.PendingCount())
		}
		return w
	}
	t.Run("approved", func(t *testing.T) {
		w := start(t)
		w.must(record.Refused, reason.SecondPerson, approve(1))
		w.now = noon().Add(10 * time.Minute)
		w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
		m := w.expectPhase(record.Active, 2)
		if !m.Expires.Equal(w.now.Add(30*time.Minute)) || !m.StepSince.Equal(w.now) || m.ApprovedBy != bob || m.Awaits.Kind != "" {
			t.Errorf("Expires = %s, StepSince = %s, ApprovedBy = %s, Awaits = %q, want 12:40, 12:10, approver/bob and nothing", m.Expires, m.StepSince, m.ApprovedBy, m.Awaits.Kind)
		}
		d := w.must(record.Refused, reason.ApprovalOver, approve(1))
		expectText(t, d.Verdict.Reason, "M1", string(bob))
		w.as(detector).must(record.Merged, reason.Repetition, signal("a", 3, dns, host))
		w.expectHistory(1, record.EventAsked, record.EventMerged, record.EventApproved)
	})
	t.Run("approval times out", func(t *testing.T) {
		w := start(t)
		due, ok := w.s.NextDue()
		if want := noon().Add(15 * time.Minute); !ok || !due.Equal(want) {
			t.Fatalf("NextDue() = %s, want %s", due, want)
		}
		w.now = due
		w.as(bob).must(record.Refused, reason.ApprovalOver, approve(1))
		w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		if m := w.mitigation(1); m.End != record.EndNotApproved || w.s.PendingCount() != 0 {
			t.Fatalf("End = %s, PendingCount() = %d, want EndNotApproved and 0", m.End, w.s.PendingCount())
		}
		w.must(record.Refused, reason.ApprovalOver, approve(1))
		// A further report requests approval again.
		w.as(detector).must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 3, dns, host))
	})
	t.Run("rejected", func(t *testing.T) {
		w := start(t)
		w.as(bob).must(record.Ended, reason.Rejected, &decide.RejectRequest{Mitigation: 1})
		if m := w.mitigation(1); m.End != record.EndRejected || m.EndedBy != bob || m.EndNote != "ticket 4711" {
			t.Fatalf("M1 = %+v, want rejected by approver/bob with note \"ticket 4711\"", m)
		}
		w.as(detector).must(record.Observed, reason.NotApproved, signal("a", 3, dns, host))
		// Only the new target awaits approval.
		d := w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 4, dns, pfxs("198.51.100.7/32", "198.51.100.9/32")))
		if diff := cmp.Diff(pfxs("198.51.100.9/32"), d.Mitigations[0].Cut.Pieces, comparePrefixes()); diff != "" {
			t.Errorf("destinations that await approval (-want +got):\n%s", diff)
		}
	})
	t.Run("the attacks end", func(t *testing.T) {
		w := start(t)
		w.must(record.Ended, reason.AttackOver, end("a", 5))
		if w.s.PendingCount() != 1 {
			t.Fatalf("after the first of two attacks ended: PendingCount() = %d, want 1", w.s.PendingCount())
		}
		d := w.must(record.Ended, reason.AttackOver, end("b", 5))
		expectText(t, d.Verdict.Reason, "M1", "nobody had approved")
		if m := w.mitigation(1); m.End != record.EndAttackOver || w.s.PendingCount() != 0 {
			t.Fatalf("End = %s, PendingCount() = %d, want EndAttackOver and 0", m.End, w.s.PendingCount())
		}
	})
	t.Run("withdrawn", func(t *testing.T) {
		w := start(t)
		w.as("operator/carol").must(record.Refused, reason.MitigationPending, &decide.ExtendRequest{ID: 1, Lifetime: time.Hour})
		w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
		if m := w.mitigation(1); !m.NeverAnnounced() || w.s.PendingCount() != 0 {
			t.Errorf("M1 = %+v, want it never announced and no longer pending", m)
		}
	})
	t.Run("protection grows meanwhile", func(t *testing.T) {
		w := approvalWorld(t).as(detector)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, pfxs("198.51.100.8/30")))
		w.as("admin/root").must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
			&inventory.ProtectedBlock{Name: "new", Kind: inventory.BlockResolver, Prefixes: pfxs("198.51.100.8/31")},
		}})
		if diff := cmp.Diff(pfxs("198.51.100.10/31"), w.mitigation(1).Cut.Pieces, comparePrefixes()); diff != "" {
			t.Fatalf("destinations of the pending mitigation (-want +got):\n%s", diff)
		}
		d := w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
		expectText(t, d.Verdict.Reason, "recomputed: ", "198.51.100.8/31")
		w.as("admin/root").must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
			&inventory.ProtectedBlock{Name: "new", Kind: inventory.BlockResolver, Prefixes: pfxs("198.51.100.8/30")},
		}})
		w.expectPhase(record.Over, 0)
	})
	t.Run("limits are checked at the approval", func(t *testing.T) {
		w := approvalWorld(t, approvalPolicy(), safeguardsWith(func(sg *inventory.Safeguards) { sg.MaxMitigations = 1 })).as(detector)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, host))
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("b", 1, dns, pfxs("198.51.100.9/32")))
		w.as(bob).must(record.Mitigated, reason.Approved, approve(2))
		w.must(record.Refused, reason.MitigationLimit, approve(1))
	})
}

// TestSignalsCannotFillTheApprovalQueue checks that a flood of signals can fill only 80 % of
// MaxPending, the limit on mitigations that await approval.
func TestSignalsCannotFillTheApprovalQueue(t *testing.T) {
	w := approvalWorld(t).as(detector)
	n := 0
	for i := range 300 {
		d := w.decide(signal(fmt.Sprint("a", i), 1, dns, pfxs(fmt.Sprintf("203.0.112.%d/32", i%256))))
		if d.Verdict.Reason.Code == reason.PendingLimit {
			// The limit is 80 % of 256, rounded down.
			expectText(t, d.Verdict.Reason, "204", "tidegate approval list")
			break
		}
		n++
	}
	if n != decide.MaxPending*4/5 || w.s.PendingCount() != n {
		t.Errorf("%d signals were accepted, PendingCount() = %d, want %d for both", n, w.s.PendingCount(), decide.MaxPending*4/5)
	}
}

// TestWideningAwaitsApprovalWhileOldRulesStay checks that when an attack grows beyond
// approval_addresses, its mitigation stays active while the wider replacement awaits approval.
func TestWideningAwaitsApprovalWhileOldRulesStay(t *testing.T) {
	few := safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 2 })
	// The function grown returns a world in which M1 is active for one address, and M2 awaits
	// approval for the four addresses of the /30.
	grown := func(t *testing.T) *world {
		w := approvalWorld(t, ladderPolicy(), few).as(detector)
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.8/32")))
		d := w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 2, dns, pfxs("198.51.100.8/30")))
		expectText(t, d.Verdict.Reason, "M2", "M1 stays until then", "4 addresses", "approval_addresses")
		w.expectPhase(record.Active, 2)
		w.must(record.AwaitsApproval, reason.Repetition, signal("a", 3, dns, pfxs("198.51.100.8/30")))
		return w
	}
	t.Run("approved", func(t *testing.T) {
		w := grown(t)
		w.as(bob).must(record.Mitigated, reason.Approved, approve(2))
		if one, two := w.mitigation(1), w.mitigation(2); one.End != record.EndSuperseded || two.Phase != record.Active || w.routeCount() != 2 {
			t.Errorf("M1.End = %q, M2.Phase = %s, %d routes, want EndSuperseded, Active and 2", one.End, phaseName(two.Phase), w.routeCount())
		}
		w.as(detector).must(record.Merged, reason.Repetition, signal("a", 4, dns, pfxs("198.51.100.8/30")))
		w.must(record.Ended, reason.AttackOver, end("a", 5))
		if w.routeCount() != 0 || w.s.ActiveCount() != 0 {
			t.Errorf("after the attack ended: %d routes and %d active mitigations, want 0 and 0", w.routeCount(), w.s.ActiveCount())
		}
	})
	t.Run("rejected", func(t *testing.T) {
		w := grown(t)
		w.as(bob).must(record.Ended, reason.Rejected, &decide.RejectRequest{Mitigation: 2})
		d := w.as(detector).must(record.Merged, reason.NotApproved, signal("a", 4, dns, pfxs("198.51.100.8/29")))
		expectText(t, d.Verdict.Reason, "M2", string(bob), "M1 stays")
		if w.s.PendingCount() != 0 {
			t.Errorf("after the rejection: PendingCount() = %d, want 0", w.s.PendingCount())
		}
	})
	t.Run("the attack ends", func(t *testing.T) {
		w := grown(t)
		w.must(record.Ended, reason.AttackOver, end("a", 4))
		if w.s.PendingCount() != 0 || w.s.ActiveCount() != 0 {
			t.Errorf("got %d pending and %d active mitigations, want 0 and 0", w.s.PendingCount(), w.s.ActiveCount())
		}
	})
	t.Run("it grows again", func(t *testing.T) {
		w := grown(t)
		w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 4, dns, pfxs("198.51.100.8/29")))
		if w.mitigation(2).End != record.EndSuperseded || w.s.PendingCount() != 1 {
			t.Errorf("M2.End = %q, PendingCount() = %d, want EndSuperseded and 1", w.mitigation(2).End, w.s.PendingCount())
		}
	})
}

// TestEscalationStepAwaitsApproval checks that approval of a step is requested only once, and that
// M1 stays at its current step unless the approval is given.
func TestEscalationStepAwaitsApproval(t *testing.T) {
	p := ladderPolicy()
	p.Quiet = 4 * time.Minute
	p.Ladder[1].Mode = inventory.ModeApprove
	// The function asked returns a world at 12:02 in which the discard step of M1 awaits approval,
	// with the default timeout of 15 minutes. Step counts from 0, and messages count from 1.
	asked := func(t *testing.T) *world {
		w := approvalWorld(t, p)
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
		w.now = noon().Add(2 * time.Minute)
		d := w.as("member/n1").must(record.Mitigated, reason.Escalated, w.escalateM1(0, 0.9))
		expectText(t, d.Verdict.Reason, "0 mitigations escalated", "1 awaiting approval")
		w.must(record.Observed, reason.NothingToDo, w.escalateM1(0, 0.9))
		if m := w.mitigation(1); m.Step != 0 || m.Awaits.Kind != record.AskStep || !m.Awaits.Until.Equal(noon().Add(17*time.Minute)) {
			t.Fatalf("step = %d, Awaits = %+v, want step 0 and AskStep until 12:17", m.Step, m.Awaits)
		}
		return w
	}
	t.Run("approved", func(t *testing.T) {
		w := asked(t)
		d := w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
		expectText(t, d.Verdict.Reason, "step 2 of 3", "discard")
		if m := w.mitigation(1); m.Step != 1 || m.Action.Kind != attack.Discard || m.Awaits.Kind != "" {
			t.Errorf("step = %d, action = %s, Awaits = %+v, want step 1, discard and nothing awaited", m.Step, m.Action, m.Awaits)
		}
		w.expectHistory(1, record.EventAsked, record.EventApproved, record.EventEscalated)
	})
	t.Run("approval times out", func(t *testing.T) {
		w := asked(t)
		w.now = noon().Add(17 * time.Minute)
		w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		m := w.expectPhase(record.Active, 2)
		if m.Awaits.Kind != "" || m.Blocked.Code != reason.NotApproved {
			t.Fatalf("Awaits = %+v, Blocked = %+v, want nothing awaited and NotApproved", m.Awaits, m.Blocked)
		}
		w.must(record.Observed, reason.NothingToDo, w.escalateM1(0, 0.9))
		w.as(detector).must(record.Ended, reason.AttackOver, end("a", 2))
		w.must(record.Merged, reason.Revived, signal("b", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
		w.now = w.now.Add(2 * time.Minute)
		// A new pulse requests approval again.
		w.as("member/n1").must(record.Mitigated, reason.Escalated, w.escalateM1(0, 0.9))
	})
	t.Run("rejected", func(t *testing.T) {
		w := asked(t)
		w.as(bob).must(record.Ended, reason.Rejected, &decide.RejectRequest{Mitigation: 1})
		w.must(record.Observed, reason.NothingToDo, w.escalateM1(0, 0.9))
		w.expectPhase(record.Active, 2)
	})
	t.Run("the attack ends", func(t *testing.T) {
		w := asked(t)
		w.as(detector).must(record.Ended, reason.AttackOver, end("a", 2))
		if m := w.expectPhase(record.Ending, 2); m.Awaits.Kind != "" {
			t.Errorf("Awaits = %+v, want nothing", m.Awaits)
		}
	})
	t.Run("required by approval_addresses", func(t *testing.T) {
		q := ladderPolicy()
		w := approvalWorld(t, q, safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 1 }))
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
		w.now = noon().Add(2 * time.Minute)
		w.as("member/n1").must(record.Mitigated, reason.Escalated, w.escalateM1(0, 0.9))
		expectText(t, w.mitigation(1).Awaits.Why, "1 addresses × 2 for discard are 2, above 1 (approval_addresses)")
	})
}

// TestDeescalationAwaitsApproval checks that with relax: approve, a mitigation de-escalates only if
// that is approved. Otherwise it ends at its current step when the hold-down time has passed.
func TestDeescalationAwaitsApproval(t *testing.T) {
	// The function quieted returns a world in which M1 has escalated to its discard and the attack
	// has ended. The return to the rate limit awaits approval for the hold-down time of 4 minutes.
	quieted := func(t *testing.T) *world {
		w := holdDownWorld(t, holdDownPolicy(inventory.RelaxApprove))
		w.now = noon().Add(2 * time.Minute)
		w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 0.9))
		w.as(detector).must(record.Ended, reason.AttackOver, end("a", 2))
		if m := w.expectPhase(record.Ending, 2); m.Awaits.Kind != record.AskRelax || !m.Awaits.Until.Equal(m.EndsAt) {
			t.Fatalf("Awaits = %+v, want AskRelax until EndsAt (%s)", m.Awaits, m.EndsAt)
		}
		return w
	}
	t.Run("approved", func(t *testing.T) {
		w := quieted(t)
		w.now = w.now.Add(time.Minute)
		w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
		m := w.expectPhase(record.Ending, 2)
		if m.Step != 0 || !m.EndsAt.Equal(w.now.Add(4*time.Minute)) || m.Awaits.Kind != "" {
			t.Errorf("step = %d, EndsAt = %s, Awaits = %+v, want step 0, 4m after the approval and nothing awaited", m.Step, m.EndsAt, m.Awaits)
		}
	})
	t.Run("approval times out", func(t *testing.T) {
		w := quieted(t)
		w.now = w.mitigation(1).EndsAt
		w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
		m := w.expectPhase(record.Over, 0)
		if m.End != record.EndAttackOver || !strings.Contains(m.EndNote, "de-escalation was not approved (step 1 of 3") {
			t.Errorf("End = %s with note %q, want EndAttackOver with \"de-escalation was not approved (step 1 of 3\"", m.End, m.EndNote)
		}
	})
	t.Run("break-glass is refused", func(t *testing.T) {
		w := quieted(t)
		w.as("operator/carol").must(record.Refused, reason.BreakGlassRefused, &decide.ApproveRequest{Mitigation: 1, BreakGlass: true})
	})
	t.Run("the attack comes back", func(t *testing.T) {
		w := quieted(t)
		w.must(record.Merged, reason.Revived, signal("a", 3, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
		if m := w.expectPhase(record.Active, 2); m.Awaits.Kind != "" {
			t.Errorf("Awaits = %+v, want nothing", m.Awaits)
		}
	})
}

// TestBlastRadiusWeighsAddressesByAction checks the action weights that docs/reference/policies.md
// lists under Approvals. A rate limit counts each address once, a discard or redirect twice, a
// blackhole four times, and a copy or mark not at all. IPv6 is counted in /64s.
func TestBlastRadiusWeighsAddressesByAction(t *testing.T) {
	for _, row := range []struct {
		name   string
		pieces []netip.Prefix
		action attack.Action
		want   float64
	}{
		{"rate of a /24", pfxs("198.51.100.0/24"), attack.Action{Kind: attack.RateLimit}, 256},
		{"packets of a /24", pfxs("198.51.100.0/24"), attack.Action{Kind: attack.RateLimitPackets}, 256},
		{"discard of a /24", pfxs("198.51.100.0/24"), attack.Action{Kind: attack.Discard}, 512},
		{"redirect of a /24", pfxs("198.51.100.0/24"), attack.Action{Kind: attack.Redirect}, 512},
		{"redirect to an address", pfxs("198.51.100.0/25", "198.51.100.128/32"), attack.Action{Kind: attack.RedirectIP}, 258},
		{"copy", pfxs("198.51.100.0/24"), attack.Action{Kind: attack.RedirectIP, Copy: true}, 0},
		{"mark", pfxs("198.51.100.0/24"), attack.Action{Kind: attack.Mark}, 0},
		{"blackhole", pfxs("198.51.100.7/32"), attack.Action{Kind: attack.RTBH}, 4},
		{"discard of an IPv6 /48", pfxs("2001:db8:100::/48"), attack.Action{Kind: attack.Discard}, 131072},
		{"discard of an IPv6 address", pfxs("2001:db8:100::7/128"), attack.Action{Kind: attack.Discard}, 2},
	} {
		t.Run(row.name, func(t *testing.T) {
			if got := decide.BlastRadius(row.pieces, row.action); got != row.want {
				t.Errorf("BlastRadius(%v) = %v, want %v", row.pieces, got, row.want)
			}
		})
	}
}

// protectedSourceRequest returns a manual discard of packets from a protected address.
func protectedSourceRequest(t testing.TB) *decide.StartRequest {
	t.Helper()
	r := discard("198.51.100.7/32")
	r.Match = match(t, "ipv4 src 192.0.2.53/32")
	return r
}

// TestMatchOnProtectedSourceNeedsApproval checks that a manual rule on protected sources needs
// approval, which break-glass cannot bypass. A signal with such sources is always refused.
func TestMatchOnProtectedSourceNeedsApproval(t *testing.T) {
	w := newWorld(t)
	// The source, 192.0.2.53, lies in the protected block "resolvers".
	d := w.must(record.AwaitsApproval, reason.AwaitsApproval, protectedSourceRequest(t))
	expectText(t, d.Verdict.Reason, "192.0.2.53/32", "resolvers", "a person other than operator/alice")
	d = w.must(record.AwaitsApproval, reason.AwaitsApproval, protectedSourceRequest(t))
	expectText(t, d.Verdict.Reason, "M1 is an identical request by")
	hurried := protectedSourceRequest(t)
	hurried.BreakGlass = true
	w.must(record.Refused, reason.SourceProtected, hurried)
	w.must(record.Refused, reason.SourceProtected, &decide.ApproveRequest{Mitigation: 1, BreakGlass: true})
	w.must(record.Refused, reason.SecondPerson, approve(1))
	w.as(bob).must(record.Mitigated, reason.Approved, approve(1))
	w.expectPhase(record.Active, 1)
	// Changing the block without changing the protection of the source leaves the mitigation
	// active.
	w.as("admin/root").must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "resolvers", Kind: inventory.BlockResolver, Prefixes: pfxs("192.0.2.53/32", "2001:db8:100:53::/64", "198.51.100.99/32")},
	}})
	w.expectPhase(record.Active, 1)
	// A further block that protects the source anew ends the mitigation.
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "more", Kind: inventory.BlockResolver, Prefixes: pfxs("192.0.2.52/31")},
	}})
	w.expectPhase(record.Over, 0)
	w.as(detector).must(record.Refused, reason.SourceProtected, signal("a", 1, dns, pfxs("198.51.100.7/32"), func(s *attack.Signal) {
		s.SourcePrefixes = pfxs("192.0.2.53/32")
	}))
}

// TestBreakGlassBypassesOnlyApproval checks that break-glass starts a mitigation without approval,
// but for at most break_glass_lifetime unless an extension is approved. It does not override
// protected space.
func TestBreakGlassBypassesOnlyApproval(t *testing.T) {
	few := safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalAddresses, sg.BreakGlassLifetime = 2, 5*time.Minute })
	wide := func(breakGlass bool) *decide.StartRequest {
		r := discard("198.51.100.8/30")
		r.BreakGlass = breakGlass
		return r
	}
	w := newWorld(t, append(baseDocs(), few)...)
	// M1 awaits approval. The same request with break-glass starts M2 in its place.
	w.must(record.AwaitsApproval, reason.AwaitsApproval, wide(false))
	before := w.s
	d := w.must(record.Mitigated, reason.BreakGlass, wide(true))
	expectText(t, d.Verdict.Reason, "approval was bypassed", "approval_addresses")
	until := noon().Add(5 * time.Minute)
	m := w.mitigation(2)
	if m.Phase != record.Active || !m.Expires.Equal(until) || !m.BreakGlassUntil.Equal(until) || w.s.UnapprovedCount() != 1 {
		t.Fatalf("M2 = %+v, want it active and counted as unapproved, with Expires and BreakGlassUntil at %s", m, until)
	}
	if ms, _ := w.s.PassedSince(before); len(ms) != 1 || ms[0].ID != 2 {
		t.Errorf("PassedSince() = %v, want only M2", ms)
	}
	if w.mitigation(1).End != record.EndSuperseded {
		t.Errorf("pending M1: End = %q, want EndSuperseded", w.mitigation(1).End)
	}
	// An extension within the 5 minutes is accepted, and a longer one needs a second person.
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 2, Lifetime: 4 * time.Minute})
	w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ExtendRequest{ID: 2, Lifetime: time.Hour})
	w.must(record.Refused, reason.BreakGlassRefused, &decide.ApproveRequest{Mitigation: 2, BreakGlass: true})
	w.must(record.Refused, reason.SecondPerson, approve(2))
	w.now = noon().Add(2 * time.Minute)
	w.as(bob).must(record.Mitigated, reason.Approved, approve(2))
	if m := w.mitigation(2); m.BreakGlass() || !m.Expires.Equal(w.now.Add(time.Hour)) || w.s.UnapprovedCount() != 0 {
		t.Errorf("after the approval: Expires = %s, BreakGlassUntil = %s, want expiry in 1h and no break-glass limit", m.Expires, m.BreakGlassUntil)
	}
	w.expectHistory(2, record.EventBreakGlass, record.EventTookOver, record.EventExtended, record.EventAsked, record.EventApproved)
	// Break-glass has no effect on a request that needs no approval, and protected targets stay
	// refused.
	small := discard("203.0.112.9/32")
	small.BreakGlass = true
	w.must(record.Mitigated, reason.Started, small)
	if w.mitigation(3).BreakGlass() {
		t.Error("M3.BreakGlass() = true, want false because it needed no approval")
	}
	linked := discard("203.0.113.5/32")
	linked.BreakGlass = true
	w.must(record.Refused, reason.TargetProtected, linked)
}

// TestBreakGlassIsNotRenewed checks that neither a renewal nor a further attack extends a
// mitigation beyond its break-glass limit.
func TestBreakGlassIsNotRenewed(t *testing.T) {
	w := approvalWorld(t).as(detector)
	w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, dns, pfxs("198.51.100.7/32")))
	w.as("operator/carol").must(record.Mitigated, reason.BreakGlass, &decide.ApproveRequest{Mitigation: 1, BreakGlass: true})
	// The default break_glass_lifetime is 15 minutes.
	until := noon().Add(15 * time.Minute)
	w.now = noon().Add(12 * time.Minute)
	w.as("member/n1").must(record.Observed, reason.NothingToDo, &decide.RenewRequest{IDs: []record.MitigationID{1}})
	w.as(detector).must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.7/32")))
	if m := w.mitigation(1); !m.Expires.Equal(until) {
		t.Errorf("M1.Expires = %s, want the break-glass limit %s", m.Expires, until)
	}
	w.now = until
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	w.expectPhase(record.Over, 0)
}

// TestWithdrawAllAwaitsApproval checks that withdrawing more than approval_withdrawals mitigations
// needs approval, and that the approval ends only those that were active at the time of the
// request.
func TestWithdrawAllAwaitsApproval(t *testing.T) {
	w := newWorld(t, append(baseDocs(), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 2 }))...)
	for i := range 3 {
		w.must(record.Mitigated, reason.Started, discard(fmt.Sprintf("198.51.100.%d/32", 10+i)))
	}
	w.must(record.Mitigated, reason.Started, discard("192.0.2.9/32"))
	// The customer solo-c has only M4, which is within the limit. The other three exceed it.
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawAllRequest{Customer: "solo-c"})
	d := w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.WithdrawAllRequest{})
	expectText(t, d.Verdict.Reason, "A1", "3 active mitigations would end, above the limit of 2 (approval_withdrawals)")
	if d := w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.WithdrawAllRequest{}); d.Verdict.Approval != 1 {
		t.Errorf("repeated request awaits approval as A%d, want A1", d.Verdict.Approval)
	}
	// M5 starts after the request, so the approval must not end it.
	w.must(record.Mitigated, reason.Started, discard("198.51.100.20/32"))
	w.must(record.Refused, reason.SecondPerson, &decide.ApproveRequest{Order: 1})
	w.as(bob).must(record.Ended, reason.Approved, &decide.ApproveRequest{Order: 1})
	if w.s.ActiveCount() != 1 || w.mitigation(1).EndedBy != bob || w.mitigation(5).Phase != record.Active {
		t.Errorf("ActiveCount() = %d, M1.EndedBy = %q, want only M5 active and approver/bob", w.s.ActiveCount(), w.mitigation(1).EndedBy)
	}
	d = w.must(record.Refused, reason.ApprovalOver, &decide.ApproveRequest{Order: 1})
	expectText(t, d.Verdict.Reason, "approved by approver/bob")
}

// TestRequesterCannotApproveInAnotherRole checks that a requester cannot approve their own request
// in another role. People are identified by name, and a detector or node of the same name is not
// the same person.
func TestRequesterCannotApproveInAnotherRole(t *testing.T) {
	docs := append(baseDocs(), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalAddresses, sg.ApprovalWithdrawals = 2, 1 }))
	for _, row := range []struct {
		asks, approves record.Principal
		same           bool
	}{
		{"operator/alice", "operator/alice", true},
		{"operator/alice", "approver/alice", true},
		{"operator/alice", "admin/alice", true},
		{"admin/alice", "approver/alice", true},
		{"operator/alice", "approver/alice2", false},
		{"operator/alice", "approver/bob", false},
		{"detector/alice", "approver/alice", false},
		{"member/alice", "approver/alice", false},
	} {
		t.Run(fmt.Sprintf("%s and %s", row.asks, row.approves), func(t *testing.T) {
			w := newWorld(t, docs...).as(row.asks)
			// Two requests await approval: the wide discard M1, and the withdrawal of two
			// mitigations.
			w.must(record.AwaitsApproval, reason.AwaitsApproval, discard("198.51.100.8/30"))
			for _, host := range []string{"198.51.100.20/32", "198.51.100.21/32"} {
				w.must(record.Mitigated, reason.Started, discard(host))
			}
			w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.WithdrawAllRequest{})
			w.as(row.approves)
			if !row.same {
				w.must(record.Mitigated, reason.Approved, approve(1))
				w.must(record.Ended, reason.Approved, &decide.ApproveRequest{Order: 1})
				return
			}
			for _, r := range []*decide.ApproveRequest{approve(1), {Order: 1}} {
				expectText(t, w.must(record.Refused, reason.SecondPerson, r).Verdict.Reason, string(row.asks), "a different person with role approver or admin")
			}
			w.as("approver/bob").must(record.Mitigated, reason.Approved, approve(1))
		})
	}
}

// TestPendingRequestLapsesAfterTimeout checks that a bulk withdrawal lapses if nobody approves it
// within the approval timeout, and that it can then still be executed with break-glass.
func TestPendingRequestLapsesAfterTimeout(t *testing.T) {
	w := newWorld(t, append(baseDocs(), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals, sg.ApprovalTimeout = 1, time.Minute }))...)
	for i := range 2 {
		w.must(record.Mitigated, reason.Started, discard(fmt.Sprintf("198.51.100.%d/32", 10+i)))
	}
	w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.WithdrawAllRequest{})
	due, ok := w.s.NextDue()
	if want := noon().Add(time.Minute); !ok || !due.Equal(want) {
		t.Fatalf("NextDue() = %s, want %s", due, want)
	}
	w.now = due
	w.as(bob).must(record.Refused, reason.ApprovalOver, &decide.ApproveRequest{Order: 1})
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	if o, _ := w.s.Order(1); o.Status != record.OrderLapsed {
		t.Errorf("A1 = %+v, want status OrderLapsed", o)
	}
	before := w.s
	w.as("operator/carol").must(record.Ended, reason.BreakGlass, &decide.WithdrawAllRequest{BreakGlass: true})
	if _, orders := w.s.PassedSince(before); len(orders) != 1 || orders[0].DecidedBy != "operator/carol" || w.s.ActiveCount() != 0 {
		t.Errorf("after break-glass: PassedSince() = %v, ActiveCount() = %d, want one request decided by operator/carol and 0", orders, w.s.ActiveCount())
	}
}

// TestApplyWithManyRemovalsAwaitsApproval checks that an apply with more than approval_removals
// removals awaits approval. It is evaluated again when approved, and refused if it would then
// remove more.
func TestApplyWithManyRemovalsAwaitsApproval(t *testing.T) {
	base := baseDocsWithout([]string{"uni-a", "lab-b", "solo-c"}, customerWithLinks(20), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalRemovals = 5 }))
	// The function asked reduces 20 links to 15, which needs no approval. It returns a world in
	// which the request A1, to reduce them to 4, awaits approval.
	asked := func(t *testing.T) *world {
		w := newWorld(t, base...).as("admin/root")
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(15)}, AllowRemovals: 5})
		d := w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(4)}, AllowRemovals: 11})
		expectText(t, d.Verdict.Reason, "A1", "11 removals", "approval_removals")
		if w.s.LinkCount() != 15 || d.Plan == nil {
			t.Fatalf("while the apply is pending: LinkCount() = %d, want 15 and a plan in the decision", w.s.LinkCount())
		}
		return w
	}
	t.Run("approved", func(t *testing.T) {
		w := asked(t)
		w.as("admin/second").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Order: 1})
		o, _ := w.s.Order(1)
		if w.s.LinkCount() != 4 || o.Status != record.OrderApproved || len(o.Documents) != 0 {
			t.Errorf("LinkCount() = %d, A1 = %+v, want 4, and A1 approved without stored documents", w.s.LinkCount(), o)
		}
	})
	t.Run("it would remove less", func(t *testing.T) {
		w := asked(t)
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(12)}, AllowRemovals: 3})
		w.as(bob).must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Order: 1})
		if w.s.LinkCount() != 4 {
			t.Errorf("LinkCount() = %d, want 4", w.s.LinkCount())
		}
	})
	t.Run("it would remove more", func(t *testing.T) {
		w := asked(t)
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(20)}})
		d := w.as(bob).must(record.Refused, reason.ApprovalChanged, &decide.ApproveRequest{Order: 1})
		expectText(t, d.Verdict.Reason, "16 links and protected prefixes removed instead of 11")
		w.must(record.Ended, reason.Rejected, &decide.RejectRequest{Order: 1})
		if w.s.LinkCount() != 20 {
			t.Errorf("LinkCount() = %d, want 20", w.s.LinkCount())
		}
	})
	t.Run("break-glass", func(t *testing.T) {
		w := asked(t)
		w.must(record.Mitigated, reason.BreakGlass, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(4)}, AllowRemovals: 11, BreakGlass: true})
		if w.s.LinkCount() != 4 {
			t.Errorf("LinkCount() = %d, want 4", w.s.LinkCount())
		}
		// Break-glass does not replace the confirmation of the number of removals.
		w.must(record.Refused, reason.RemovalsNeedNumber, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(1)}, BreakGlass: true})
	})
}

// TestPendingRequestsAreBounded checks that a further apply is refused once record.MaxOpenOrders
// requests await approval.
func TestPendingRequestsAreBounded(t *testing.T) {
	base := baseDocsWithout([]string{"uni-a", "lab-b", "solo-c"}, customerWithLinks(100), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalRemovals = 1 }))
	w := newWorld(t, base...)
	for i := range record.MaxOpenOrders {
		w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(i)}, AllowRemovals: 100 - i})
	}
	w.must(record.Refused, reason.PendingLimit, &decide.ApplyRequest{Documents: []inventory.Document{customerWithLinks(50)}, AllowRemovals: 50})
}

// TestPropertyApprovalInvariantsHold sends random requests from detectors, operators and approvers
// while time passes. It calls checkApprovals after each, and finally checks that a snapshot
// restores the same State.
func TestPropertyApprovalInvariantsHold(t *testing.T) {
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 7))
		p := holdDownPolicy([]inventory.Relax{inventory.RelaxNever, inventory.RelaxAuto, inventory.RelaxApprove}[r.IntN(3)])
		p.Mode = []inventory.Mode{inventory.ModeAuto, inventory.ModeApprove}[r.IntN(2)]
		for i := range p.Ladder {
			p.Ladder[i].Mode = []inventory.Mode{inventory.ModeAuto, inventory.ModeApprove}[r.IntN(2)]
		}
		w := approvalWorld(t, p, safeguardsWith(func(sg *inventory.Safeguards) {
			sg.ApprovalAddresses, sg.ApprovalWithdrawals, sg.ApprovalTimeout = 1+r.IntN(8), 1+r.IntN(4), 3*time.Minute
		}))
		for range 250 {
			w.now = w.now.Add(time.Duration(r.IntN(40)) * time.Second)
			w.as("member/n1").decide(&decide.ExpireRequest{})
			w.randomRequest(r)
			w.checkApprovals(seed)
		}
		restored, err := policy.Restore(func(yield func(policy.Record, error) bool) {
			for rec := range w.s.Records() {
				if !yield(rec, nil) {
					return
				}
			}
		})
		if err != nil || restored.Digest() != w.s.Digest() || restored.AwaitingCount() != w.s.AwaitingCount() || restored.UnapprovedCount() != w.s.UnapprovedCount() {
			t.Fatalf("seed %d: Restore error = %v, want nil and the same digest and approval counts", seed, err)
		}
	}
}

// randomRequest decides a random request from a random principal.
func (w *world) randomRequest(r *rand.Rand) {
	id, a := record.MitigationID(1+r.IntN(int(w.s.NextID()))), fmt.Sprint("a", r.IntN(5))
	target := netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(8 + 4*r.IntN(3))}), 30+r.IntN(3)).Masked()
	people := []record.Principal{"operator/alice", "operator/carol", bob, "admin/root"}
	w.as(people[r.IntN(len(people))])
	switch r.IntN(12) {
	case 0, 1, 2, 3:
		w.as(detector).decide(signal(a, uint64(w.index)+1, dns, []netip.Prefix{target}, withConfidence(0.9)))
	case 4:
		w.as(detector).decide(end(a, uint64(w.index)+1))
	case 5:
		w.decide(&decide.StartRequest{Targets: []netip.Prefix{target}, Action: attack.Action{Kind: attack.Discard}, BreakGlass: r.IntN(3) == 0})
	case 6, 7:
		w.decide(&decide.ApproveRequest{Mitigation: id, BreakGlass: r.IntN(4) == 0})
	case 8:
		w.decide(&decide.RejectRequest{Mitigation: id})
	case 9:
		w.as("member/n1").decide(&decide.EscalateRequest{Reports: []record.AttackReport{{ID: id, At: w.now, Confidence: 0.9}}})
	case 10:
		w.decide(&decide.WithdrawAllRequest{BreakGlass: r.IntN(5) == 0})
	case 11:
		w.decide(&decide.ApproveRequest{Order: record.ApprovalID(1 + r.IntN(3)), BreakGlass: r.IntN(4) == 0})
		w.decide(&decide.ExtendRequest{ID: id, Lifetime: time.Duration(1+r.IntN(60)) * time.Minute})
	}
}

// checkApprovals checks that only announced mitigations own routes, that pending starts time out,
// that break-glass limits hold, and that no detector or node has approved anything.
func (w *world) checkApprovals(seed uint64) {
	w.t.Helper()
	owners := map[record.MitigationID]bool{}
	for _, route := range w.s.Routes() {
		for _, id := range route.Owners {
			owners[id] = true
		}
	}
	for m := range w.s.Mitigations() {
		switch {
		case owners[m.ID] != m.Announced() && len(m.Rules) > 0:
			w.t.Fatalf("seed %d: M%d in phase %s: owns a route = %t, want true exactly if it is announced", seed, m.ID, phaseName(m.Phase), owners[m.ID])
		case m.Phase == record.Pending && (m.Awaits.Kind != record.AskStart || m.Awaits.Until.After(w.now.Add(3*time.Minute)) || !m.Expires.Equal(m.Awaits.Until)):
			w.t.Fatalf("seed %d: pending M%d has Awaits = %+v, want AskStart with a deadline within 3m that equals Expires", seed, m.ID, m.Awaits)
		case m.BreakGlass() && m.Phase != record.Over && m.Expires.After(m.BreakGlassUntil):
			w.t.Fatalf("seed %d: unapproved M%d expires at %s, want at most %s", seed, m.ID, m.Expires, m.BreakGlassUntil)
		case m.ApprovedBy != "" && slices.Contains([]record.Principal{detector, "member/n1"}, m.ApprovedBy):
			w.t.Fatalf("seed %d: M%d was approved by %s, want a person", seed, m.ID, m.ApprovedBy)
		}
	}
	if got, want := len(w.s.Wanted(policy.WantedInput{}).Set.Routes), w.routeCount(); got < want {
		w.t.Fatalf("seed %d: the speaker gets %d routes, want at least %d", seed, got, want)
	}
}
