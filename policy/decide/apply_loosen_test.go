package decide_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestWeakeningApprovalsNeedsApproval checks that an apply that weakens an approval requirement, in
// the safeguards or in a policy, needs approval itself and cannot use break-glass. Other changes
// are applied immediately.
func TestWeakeningApprovalsNeedsApproval(t *testing.T) {
	// guarded returns safeguards with all approval thresholds set. The function asks returns the
	// policy "steps" (limit, discard, blackhole), whose discard and de-escalation need approval.
	guarded := func(change func(*inventory.Safeguards)) *inventory.Safeguards {
		return safeguardsWith(func(sg *inventory.Safeguards) {
			sg.ApprovalAddresses, sg.ApprovalWithdrawals, sg.ApprovalRemovals, sg.BreakGlassLifetime = 100, 5, 50, 10*time.Minute
			change(sg)
		})
	}
	asks := func(change func(*inventory.Policy)) *inventory.Policy {
		p := ladderPolicy()
		p.Ladder = slices.Clone(p.Ladder)
		p.Ladder[1].Mode, p.Quiet, p.Relax = inventory.ModeApprove, time.Minute, inventory.RelaxApprove
		change(p)
		return p
	}
	same := func(*inventory.Policy) {}
	for _, row := range []struct {
		name     string
		was, now inventory.Document
		text     string // substring of the reason for approval; empty if none is needed
	}{
		{"addresses switched off", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 0 }), "approval_addresses is disabled (was 100)"},
		{"more addresses", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 101 }), "approval_addresses rises to 101"},
		{"fewer addresses", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 99 }), ""},
		{"more withdrawals", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 6 }), "approval_withdrawals rises to 6 (was 5)"},
		{"withdrawals switched off", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 0 }), "approval_withdrawals is disabled"},
		{"removals back to the default", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.ApprovalRemovals = 0 }), "approval_removals rises to 100 (was 50)"},
		{"a longer break-glass lifetime", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.BreakGlassLifetime = time.Hour }), "break_glass_lifetime rises to 1h (was 10m)"},
		{"an unrelated limit", guarded(func(*inventory.Safeguards) {}), guarded(func(sg *inventory.Safeguards) { sg.MaxMitigations++ }), ""},
		{"approvals were never enabled", safeguardsWith(func(*inventory.Safeguards) {}), safeguardsWith(func(sg *inventory.Safeguards) { sg.BreakGlassLifetime = time.Hour }), ""},
		{"switched on", safeguardsWith(func(*inventory.Safeguards) {}), guarded(func(*inventory.Safeguards) {}), ""},
		{"a start no longer needs approval", approvalPolicy(), ladderPolicy(), "policy steps would start without approval"},
		{"a start that is observed now", approvalPolicy(), asks(func(p *inventory.Policy) { p.Mode = inventory.ModeObserve }), ""},
		{"a step no longer needs approval", asks(same), asks(func(p *inventory.Policy) { p.Ladder[1].Mode = inventory.ModeAuto }), "policy steps would take step 2 (discard) without approval"},
		{"a step that needs approval is removed", asks(same), asks(func(p *inventory.Policy) { p.Ladder, p.Relax = p.Ladder[:1], inventory.RelaxNever }), ""},
		{"a later step replaces one that needs approval", asks(same), asks(func(p *inventory.Policy) { p.Ladder = []inventory.Step{p.Ladder[0], p.Ladder[2]} }), "policy steps would take step 2 (rtbh) without approval"},
		{"more legitimate traffic", asks(func(p *inventory.Policy) { p.Mode, p.MaxCollateral = inventory.ModeAuto, 1 }), asks(func(p *inventory.Policy) { p.Mode, p.MaxCollateral = inventory.ModeAuto, 5 }), "policy steps would match more legitimate traffic without approval (max_collateral)"},
		{"relaxing no longer needs approval", asks(same), asks(func(p *inventory.Policy) { p.Relax = inventory.RelaxAuto }), "policy steps would de-escalate (relax) without approval"},
		{"relaxing is disabled", asks(same), asks(func(p *inventory.Policy) { p.Relax = inventory.RelaxNever }), ""},
		{"another lifetime", asks(same), asks(func(p *inventory.Policy) { p.Lifetime++ }), ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, append(baseDocs(), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4), row.was)...).as("admin/root")
			apply := &decide.ApplyRequest{Documents: []inventory.Document{row.now}}
			if row.text == "" {
				w.must(record.Mitigated, reason.Applied, apply)
				return
			}
			d := w.must(record.AwaitsApproval, reason.AwaitsApproval, apply)
			expectText(t, d.Verdict.Reason, row.text)
			// The requester cannot approve the apply. Once another person has, it is in effect.
			w.must(record.Refused, reason.SecondPerson, &decide.ApproveRequest{Order: 1})
			w.as(bob).must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Order: 1})
			w.as("admin/root").must(record.Merged, reason.Unchanged, apply)
		})
	}
	t.Run("by removing the document", func(t *testing.T) {
		w := newWorld(t, append(baseDocs(), guarded(func(*inventory.Safeguards) {}))...).as("admin/root")
		d := w.decide(&decide.ApplyRequest{Documents: baseDocs(), Prune: true})
		if d.Verdict.Kind != record.AwaitsApproval {
			t.Fatalf("verdict = %s (%s), want AwaitsApproval", d.Verdict.Reason.Code, d.Verdict.Reason.Text)
		}
		expectText(t, d.Verdict.Reason, "approval_addresses is disabled", "approval_removals rises to 100")
	})
	t.Run("break-glass is refused", func(t *testing.T) {
		w := newWorld(t, append(baseDocs(), guarded(func(*inventory.Safeguards) {}))...).as("admin/root")
		off := []inventory.Document{safeguardsWith(func(*inventory.Safeguards) {})}
		w.must(record.Refused, reason.BreakGlassRefused, &decide.ApplyRequest{Documents: off, BreakGlass: true})
		w.must(record.AwaitsApproval, reason.AwaitsApproval, &decide.ApplyRequest{Documents: off})
		w.must(record.Refused, reason.BreakGlassRefused, &decide.ApproveRequest{Order: 1, BreakGlass: true})
	})
}

// TestBypassingApprovalPolicyNeedsApproval checks that an apply needs approval if it lets an
// automatic policy handle signals that a policy in approve mode has handled so far.
func TestBypassingApprovalPolicyNeedsApproval(t *testing.T) {
	// Every world has the policy "steps" (priority 20), which needs approval, and the automatic
	// policy "amplification" (priority 10). Both cover DNS amplification, as does "quick".
	auto := func(change func(*inventory.Policy)) *inventory.Policy {
		p := &inventory.Policy{Name: "quick", Priority: 90, Vectors: []attack.Vector{dns}, Action: attack.Action{Kind: attack.Discard}}
		change(p)
		return p
	}
	same := func(*inventory.Policy) {}
	tagged := func(tags ...string) *inventory.Customer {
		return &inventory.Customer{ID: "hospital", Official: pfxs("198.18.0.0/24"), Tags: tags}
	}
	careful := approvalPolicy()
	careful.Name, careful.Priority, careful.Tags = "careful", 95, []string{"clinic"}
	for _, row := range []struct {
		name string
		was  []inventory.Document
		now  inventory.Document
		text string // substring of the reason for approval; empty if none is needed
	}{
		{"a new policy of higher priority", nil, auto(same), "policy quick would mitigate dns_amplification without the approval that policy steps requires"},
		{"one of lower priority", nil, auto(func(p *inventory.Policy) { p.Priority = 1 }), ""},
		{"one for other vectors", nil, auto(func(p *inventory.Policy) { p.Vectors = []attack.Vector{attack.VectorSYNFlood} }), ""},
		{"one that only observes", nil, auto(func(p *inventory.Policy) { p.Mode = inventory.ModeObserve }), ""},
		{"one that also needs approval", nil, auto(func(p *inventory.Policy) { p.Mode = inventory.ModeApprove }), ""},
		{"one that moves up", []inventory.Document{auto(func(p *inventory.Policy) { p.Priority = 1 })}, auto(same), "policy quick would mitigate"},
		{"one that was first already", []inventory.Document{auto(same)}, auto(func(p *inventory.Policy) { p.Lifetime = time.Minute }), ""},
		{"one that is for more customers", []inventory.Document{auto(func(p *inventory.Policy) { p.Customers = []inventory.CustomerID{"solo-c"} })}, auto(same), "policy quick would mitigate"},
		{"the approval policy moves down", nil, func() *inventory.Policy { p := approvalPolicy(); p.Priority = 1; return p }(), "policy amplification would mitigate"},
		{"a customer loses its tag", []inventory.Document{careful, tagged("clinic")}, tagged(), "policy careful, which requires approval, would no longer apply to customer hospital"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := approvalWorld(t, append([]inventory.Document{approvalPolicy()}, row.was...)...).as("admin/root")
			r := &decide.ApplyRequest{Documents: []inventory.Document{row.now}}
			if row.text == "" {
				w.must(record.Mitigated, reason.Applied, r)
				return
			}
			expectText(t, w.must(record.AwaitsApproval, reason.AwaitsApproval, r).Verdict.Reason, row.text)
		})
	}
}

// TestApplyEndingManyMitigationsNeedsApproval checks that an apply needs approval if it ends more
// mitigations than approval_withdrawals permits. Protecting a new link never needs approval.
func TestApplyEndingManyMitigationsNeedsApproval(t *testing.T) {
	world := func(t *testing.T) *world {
		w := newWorld(t, append(baseDocs(), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 1 }))...)
		w.must(record.Mitigated, reason.Started, discard("192.0.2.10/32"))
		w.must(record.Mitigated, reason.Started, discard("192.0.2.11/32"))
		return w.as("admin/root")
	}
	solo := func(change func(*inventory.Customer)) []inventory.Document {
		c := &inventory.Customer{ID: "solo-c", Name: "Solo C", Official: pfxs("192.0.2.0/25"), MaxMitigations: 2, Links: []inventory.Link{
			{Prefix: pfx("192.0.2.200/30"), PE: "pe3", Interface: "xe-0/0/3", State: inventory.LinkUnstated},
		}}
		change(c)
		return []inventory.Document{c}
	}
	for _, row := range []struct {
		name   string
		change func(*inventory.Customer)
		waits  bool
	}{
		{"it opts out", func(c *inventory.Customer) { c.Mitigation = inventory.ConsentNone }, true},
		{"its official prefix shrinks", func(c *inventory.Customer) { c.Official = pfxs("192.0.2.64/26") }, true},
		{"a link is added", func(c *inventory.Customer) { c.Links = append(c.Links, inventory.Link{Prefix: pfx("192.0.2.8/29")}) }, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			w, r := world(t), &decide.ApplyRequest{Documents: solo(row.change)}
			if !row.waits {
				if d := w.must(record.Mitigated, reason.Applied, r); len(d.Plan.Ended) != 2 {
					t.Errorf("%d mitigations ended, want 2", len(d.Plan.Ended))
				}
				return
			}
			expectText(t, w.must(record.AwaitsApproval, reason.AwaitsApproval, r).Verdict.Reason, "2 active mitigations would end, above the limit of 1 (approval_withdrawals)")
		})
	}
}

// TestApprovingEscalationNeedsRecentAttackReport checks that an escalation step cannot be approved,
// even with break-glass, if the leader's last report of the attack is missing or older than 90
// seconds.
func TestApprovingEscalationNeedsRecentAttackReport(t *testing.T) {
	host := pfxs("198.51.100.7/32")
	// The mitigation starts at noon, its second step is requested at 12:04, and bob approves at
	// 12:05.
	for _, row := range []struct {
		name   string
		report *record.AttackReport
		code   reason.Code
		text   string
	}{
		{"not reported in this term", &record.AttackReport{}, reason.NotReported, "has not been reported to this leader yet"},
		{"long ago", &record.AttackReport{At: noon().Add(5*time.Minute - 91*time.Second)}, reason.NotReported, "was last reported 1m31s ago"},
		{"just in time", &record.AttackReport{At: noon().Add(5*time.Minute - 90*time.Second)}, reason.Approved, "the attack was last reported 1m30s ago"},
		{"lately", &record.AttackReport{At: noon().Add(5*time.Minute - 2*time.Second)}, reason.Approved, "the attack was last reported 2s ago"},
		{"no report is supplied", nil, reason.Approved, ""},
	} {
		for _, breakGlass := range []bool{false, true} {
			t.Run(row.name, func(t *testing.T) {
				p := ladderPolicy()
				p.Ladder[1].Mode = inventory.ModeApprove
				w := approvalWorld(t, p).as(detector)
				w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, host))
				w.now = noon().Add(4 * time.Minute)
				w.as("member/n1").must(record.Mitigated, reason.Escalated, &decide.EscalateRequest{Reports: []record.AttackReport{{ID: 1, At: w.now, Confidence: 1}}})
				w.now = noon().Add(5 * time.Minute)
				want := row.code
				if want == reason.Approved && breakGlass {
					want = reason.BreakGlass
				}
				d := w.as(bob).decide(&decide.ApproveRequest{Mitigation: 1, BreakGlass: breakGlass, Report: row.report})
				if d.Verdict.Reason.Code != want {
					t.Fatalf("break-glass %t: reason = %s (%s), want %s", breakGlass, d.Verdict.Reason.Code, d.Verdict.Reason.Text, want)
				}
				expectText(t, d.Verdict.Reason, row.text)
			})
		}
	}
}

// TestVerdictExplainsWhyMitigationIsNotNarrowed checks the verdict on a report with fewer targets
// that does not narrow the mitigation. It must state that the report is too early, and until when,
// or that it still covers at least half of the addresses.
func TestVerdictExplainsWhyMitigationIsNotNarrowed(t *testing.T) {
	carpet := pfxs("198.51.100.16/32", "198.51.100.17/32", "198.51.100.18/32", "198.51.100.19/32", "198.51.100.20/32", "198.51.100.21/32", "198.51.100.22/32", "198.51.100.23/32")
	w := newWorld(t).as(detector)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorCarpetBombing, carpet))
	// Two of the eight addresses are reported, but within the first minute.
	w.now = noon().Add(20 * time.Second)
	d := w.must(record.Merged, reason.Repetition, signal("a", 2, attack.VectorCarpetBombing, carpet[:2]))
	expectText(t, d.Verdict.Reason, "198.51.100.16", "is less than the 198.51.100.16/29 that it acts on", "until 2026-05-04T12:01:00Z")
	// The minute has passed, but five of the eight addresses are reported.
	w.now = noon().Add(2 * time.Minute)
	d = w.must(record.Merged, reason.Repetition, signal("a", 3, attack.VectorCarpetBombing, carpet[:5]))
	expectText(t, d.Verdict.Reason, "half of its addresses or more")
	d = w.must(record.Merged, reason.Repetition, signal("a", 4, attack.VectorCarpetBombing, carpet))
	if want := "M1 is already active for this attack"; d.Verdict.Reason.Text != want {
		t.Errorf("verdict on a report of all targets = %q, want %q", d.Verdict.Reason.Text, want)
	}
}

// TestAuditOutcomeIsDerivedFromReferencedObjects checks that AuditOutcome derives the outcome of an
// audit record from the mitigations and approval requests that the record names.
func TestAuditOutcomeIsDerivedFromReferencedObjects(t *testing.T) {
	w := approvalWorld(t, approvalPolicy(), safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 1 }))
	outcome := func(objects ...string) string {
		return w.s.AuditOutcome(&policy.AuditRecord{Index: w.index, Objects: objects})
	}
	// Each start needs approval, and so does withdrawing more than one mitigation at once. A step
	// has the principal, its request, the objects of the audit record and the expected outcome.
	for i, step := range []struct {
		by      record.Principal
		req     decide.Request
		objects []string
		want    string
	}{
		{detector, signal("a", 1, dns, pfxs("198.51.100.7/32")), []string{"Mitigation/M1", "Attack/fnm-1/a"}, "asked"},
		{bob, approve(1), []string{"Mitigation/M1"}, "approved"},
		{"operator/alice", &decide.ExtendRequest{ID: 1, Lifetime: time.Hour}, []string{"Mitigation/M1"}, "extended"},
		{detector, signal("b", 1, dns, pfxs("198.51.100.9/32")), []string{"Mitigation/M2"}, "asked"},
		{"operator/alice", &decide.ApproveRequest{Mitigation: 2, BreakGlass: true}, []string{"Mitigation/M2"}, "break-glass"},
		{"operator/alice", &decide.WithdrawAllRequest{}, []string{"Approval/A1"}, "pending"},
		{bob, &decide.RejectRequest{Order: 1}, []string{"Approval/A1", "Customer/uni-a"}, "rejected"},
		{"operator/alice", &decide.WithdrawRequest{ID: 1}, []string{"Mitigation/M1", "Mitigation/M2"}, "withdrawn"},
	} {
		w.as(step.by).decide(step.req)
		if got := outcome(step.objects...); got != step.want {
			t.Errorf("step %d: AuditOutcome(%q) = %q, want %q", i, step.objects, got, step.want)
		}
	}
	if got := outcome("Mitigation/M99", "Mitigation/", "Policy/steps", "Approval/Ax"); got != "" {
		t.Errorf("AuditOutcome of unknown objects = %q, want \"\"", got)
	}
}
