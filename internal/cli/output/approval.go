package output

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Approvals prints a table of approval requests. It adds columns with times if any request is no
// longer pending.
func (p *Printer) Approvals(r *pb.ListApprovalsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	t := &table{
		head: []string{"ID", "KIND", "CUSTOMER", "WHAT", "ASKED BY", "LEFT", "WHY"}, emptyText: "No requests await approval.",
		optional: []string{"ASKED", "WHY"}, truncatable: []string{"WHY", "ASKED BY", "CUSTOMER", "WHAT"},
	}
	times := slices.ContainsFunc(r.GetApprovals(), func(a *pb.Approval) bool { return a.GetStatus() != pb.ApprovalPending })
	if times {
		t.head = slices.Insert(t.head, 6, "ASKED", "DECIDED")
	}
	for _, a := range r.GetApprovals() {
		left := cell{FormatDuration(max(0, a.GetUntil().AsTime().Sub(p.Now))), normal}
		if a.GetStatus() != pb.ApprovalPending {
			left = cell{a.GetStatus(), dim}
		}
		row := []cell{
			{a.GetId(), bold},
			{text: a.GetKind()},
			{text: orDash(a.GetCustomer())},
			{text: a.GetWhat()},
			{text: a.GetBy()},
			left,
			{text: a.GetWhy()},
		}
		if times {
			row = slices.Insert(row, 6, cell{text: p.formatShortTime(a.GetAt())}, cell{text: p.formatShortTime(a.GetDecidedAt())})
		}
		t.add(row...)
	}
	p.printTable(t)
	p.warnIfStale(r.GetRead())
	return nil
}

// Approval prints one approval request. For a pending request it also prints the effect that
// approving it now would have.
func (p *Printer) Approval(r *pb.GetApprovalResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	a := r.GetApproval()
	if a != nil {
		p.printField("approval", fmt.Sprintf("%s, %s: %s", a.GetId(), a.GetStatus(), a.GetWhat()))
	}
	if a.GetStatus() != pb.ApprovalPending {
		p.printApprovalDetails(a)
		p.MitigationCard(r.GetMitigation())
		p.printField(" ", r.GetVerdict().GetText())
		p.warnIfStale(r.GetRead())
		return nil
	}
	after := r.GetAfter()
	if len(after) == 0 && r.GetMitigation() != nil {
		after = []*pb.Mitigation{r.GetMitigation()}
	}
	notes := make([][]string, len(after))
	for i, m := range after {
		verdict := r.GetVerdict()
		if i > 0 { // The verdict's caution has been printed with the first mitigation.
			verdict = &pb.Verdict{Kind: verdict.GetKind(), Text: verdict.GetText()}
		}
		notes[i] = p.printCautions(verdict, m)
	}
	p.printListField("impact", impact.SummaryLines(r.GetImpact(), r.GetMitigation()), maxShownRules)
	p.printApprovalDetails(a)
	if r.GetOwn() && r.GetMayReject() {
		p.printField("yours", "another person must approve it; to cancel it: tidegate approval reject "+a.GetId()+" --reason TEXT")
	}
	p.Sentence("\nApproving it now would do this:")
	if a.GetKind() != "apply" || showsReasonCode(r.GetVerdict().GetKind()) {
		// For an apply, the plan below already describes a successful outcome.
		p.printRequestVerdict(r.GetVerdict())
	}
	for i, m := range after {
		switch {
		case i == maxShownIDs && !p.Wide:
			p.Sentence("And %d more (-o wide prints all).", len(after)-i)
		case i > maxShownIDs && !p.Wide:
		case m.GetPhase() == pb.PhaseOver:
			p.printField("ends "+m.GetId(), summarizeMitigation(m))
		default:
			p.printField(m.GetId(), summarizeMitigation(m))
			p.printBriefCard(m, notes[i], maxShownRules)
		}
	}
	p.printPlan(r.GetPlan(), true)
	for _, ref := range append(r.GetPlan().GetAdded(), r.GetPlan().GetRemoved()...) {
		// printPlan has already printed the fields of changed documents.
		p.Sentence("  %s %s", ref.GetKind(), ref.GetName())
		p.printFieldChanges(r.GetPlan(), ref)
	}
	p.warnIfStale(r.GetRead())
	return nil
}

// printApprovalDetails prints who requested an approval, why it is needed, and who decided it or
// when it expires.
func (p *Printer) printApprovalDetails(a *pb.Approval) {
	if a == nil {
		return
	}
	p.printField("customer", a.GetCustomer())
	p.printField("because", a.GetWhy())
	p.printField("asked by", fmt.Sprintf("%s at %s", a.GetBy(), p.formatTime(a.GetAt())))
	p.printField("reason", a.GetReason())
	if a.GetDecidedBy() != "" {
		p.printField("decided by", fmt.Sprintf("%s at %s: %s", a.GetDecidedBy(), p.formatTime(a.GetDecidedAt()), a.GetNote()))
	} else {
		p.printField("expires", p.formatTimeAndDistance(a.GetUntil()))
	}
}

// ApprovalResult is the response to an approval, or to a request that bypassed approval.
type ApprovalResult interface {
	MitigationResult
	GetIds() []string
	GetPlan() *pb.Plan
}

// Approved prints the effects of an approved request.
func (p *Printer) Approved(r ApprovalResult) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printMitigationResult(r.GetVerdict(), r.GetMitigation(), r.GetStillCarried())
	if len(r.GetIds()) > 0 {
		p.printEndedIDs(r.GetIds())
	}
	p.printPlan(r.GetPlan(), false)
	p.printWriteInfoIfNotable(r.GetWrite())
	return nil
}

// Rejected prints the result of rejecting an approval request.
func (p *Printer) Rejected(r *pb.RejectResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printRequestVerdict(r.GetVerdict())
	p.printWriteInfoIfNotable(r.GetWrite())
	return nil
}

// printApprovalState prints the approval that m awaits, who approved m, and whether an approval was
// bypassed or is missing.
func (p *Printer) printApprovalState(m *pb.Mitigation) {
	if a := m.GetAwaits(); a != nil {
		p.printStyledField("awaits", cell{fmt.Sprintf("approval of %s until %s, requested by %s: %s",
			a.GetWhat(), p.formatTime(a.GetUntil()), a.GetBy(), a.GetWhy()), yellow})
	}
	if m.GetApprovedBy() != "" {
		p.printField("approved", fmt.Sprintf("by %s at %s", m.GetApprovedBy(), p.formatTime(m.GetApprovedAt())))
	}
	if m.GetBreakGlass() {
		p.printStyledField("break-glass", cell{fmt.Sprintf("approval was bypassed; ends at %s unless it is approved",
			p.formatTime(m.GetBreakGlassUntil())), red})
	}
	if m.GetCapped() != "" {
		p.printField("not approved", m.GetCapped())
	}
}

// remainingTimeCell returns the LEFT cell of a mitigation list. It shows the remaining time and any
// special state, or how the mitigation ended.
func (p *Printer) remainingTimeCell(m *pb.Mitigation) cell {
	time := FormatDuration(max(0, display.ExpectedEnd(m).AsTime().Sub(p.Now)))
	switch {
	case m.GetPhase() == pb.PhaseOver:
		return cell{m.GetEnd(), dim}
	case m.GetPhase() == pb.PhasePending:
		return cell{"pending " + time, yellow}
	case isSuspended(m):
		return cell{time + " suspended", red}
	case m.GetBreakGlass():
		return cell{time + " break-glass", red}
	case m.GetAwaits() != nil:
		return cell{time + " awaits " + m.GetAwaits().GetKind(), yellow}
	}
	return cell{time, normal}
}

func requestsAwaitPhrase(n int) string {
	if n == 1 {
		return "1 request awaits"
	}
	return fmt.Sprintf("%d requests await", n)
}

// printApprovalCounts prints how many requests await approval, and how many mitigations are active
// with a bypassed approval.
func (p *Printer) printApprovalCounts(r *pb.StatusResponse) {
	if n := r.GetPendingApprovals(); n > 0 {
		p.printStyledField("awaits", cell{fmt.Sprintf("%s approval: tidegate approval list", requestsAwaitPhrase(int(n))), yellow})
	}
	if n := r.GetBreakGlassMitigations(); n > 0 {
		p.printStyledField("break-glass", cell{fmt.Sprintf("%s active without approval",
			format.Plural(int(n), "mitigation")+isOrAreSuffix(int(n))), red})
	}
}
