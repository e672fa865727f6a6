package output

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Approvals prints a table of approval requests. It adds columns with times if any request is no
// longer pending.
func (p *Printer) Approvals(r *pb.ListApprovalsResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	t := &table{
		head: []string{"ID", "KIND", "CUSTOMER", "WHAT", "ASKED BY", "LEFT", "WHY"}, empty: "No requests await approval.",
		optional: []string{"ASKED", "WHY"}, elastic: []string{"WHY", "ASKED BY", "CUSTOMER", "WHAT"},
	}
	times := slices.ContainsFunc(r.GetApprovals(), func(a *pb.Approval) bool { return a.GetStatus() != "pending" })
	if times {
		t.head = slices.Insert(t.head, 6, "ASKED", "DECIDED")
	}
	for _, a := range r.GetApprovals() {
		left := cell{Short(max(0, a.GetUntil().AsTime().Sub(p.Now))), normal}
		if a.GetStatus() != "pending" {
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
			row = slices.Insert(row, 6, cell{text: p.minute(a.GetAt())}, cell{text: p.minute(a.GetDecidedAt())})
		}
		t.add(row...)
	}
	p.table(t)
	p.stale(r.GetRead())
	return nil
}

// Approval prints one approval request. For a pending request it also prints the effect that
// approving it now would have.
func (p *Printer) Approval(r *pb.GetApprovalResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	a := r.GetApproval()
	if a != nil {
		p.line("approval", fmt.Sprintf("%s, %s: %s", a.GetId(), a.GetStatus(), a.GetWhat()))
	}
	if a.GetStatus() != "pending" {
		p.asked(a)
		p.Card(r.GetMitigation())
		p.line(" ", r.GetVerdict().GetText())
		p.stale(r.GetRead())
		return nil
	}
	after := r.GetAfter()
	if len(after) == 0 && r.GetMitigation() != nil {
		after = []*pb.Mitigation{r.GetMitigation()}
	}
	notes := make([][]string, len(after))
	for i, m := range after {
		notes[i] = p.cautions(r.GetVerdict(), m)
	}
	p.lines("impact", impact.Lines(r.GetImpact(), r.GetMitigation()), shownRules)
	p.asked(a)
	p.Sentence("\nApproving it now would do this:")
	if a.GetKind() != "apply" || explained(r.GetVerdict().GetKind()) {
		// For an apply, the plan below already describes a successful outcome.
		p.decision(r.GetVerdict())
	}
	for i, m := range after {
		switch {
		case i == shownIDs && !p.Wide:
			p.Sentence("And %d more (-o wide prints all).", len(after)-i)
		case i > shownIDs && !p.Wide:
		case m.GetPhase() == "over":
			p.line("ends "+m.GetId(), gist(m))
		default:
			p.line(m.GetId(), gist(m))
			p.brief(m, notes[i], shownRules)
		}
	}
	p.plan(r.GetPlan(), true)
	for _, ref := range append(r.GetPlan().GetAdded(), r.GetPlan().GetRemoved()...) {
		// printPlan has already printed the fields of changed documents.
		p.Sentence("  %s %s", ref.GetKind(), ref.GetName())
		p.differences(r.GetPlan(), ref)
	}
	p.stale(r.GetRead())
	return nil
}

// printApprovalDetails prints who requested an approval, why it is needed, and who decided it or
// when it expires.
func (p *Printer) asked(a *pb.Approval) {
	if a == nil {
		return
	}
	p.line("customer", a.GetCustomer())
	p.line("because", a.GetWhy())
	p.line("asked by", fmt.Sprintf("%s at %s", a.GetBy(), p.clock(a.GetAt())))
	p.line("reason", a.GetReason())
	if a.GetDecidedBy() != "" {
		p.line("decided by", fmt.Sprintf("%s at %s: %s", a.GetDecidedBy(), p.clock(a.GetDecidedAt()), a.GetNote()))
	} else {
		p.line("expires", p.when(a.GetUntil()))
	}
}

// ApprovalResult is the response to an approval, or to a request that bypassed approval.
type Decided interface {
	Order
	GetIds() []string
	GetPlan() *pb.Plan
}

// Approved prints the effects of an approved request.
func (p *Printer) Approved(r Decided) error {
	if done, err := p.message(r); done {
		return err
	}
	p.ordered(r.GetVerdict(), r.GetMitigation(), r.GetStillCarried())
	if len(r.GetIds()) > 0 {
		p.over(r.GetIds())
	}
	p.plan(r.GetPlan(), false)
	p.writtenBriefly(r.GetWrite())
	return nil
}

// Rejected prints the result of rejecting an approval request.
func (p *Printer) Rejected(r *pb.RejectResponse) error {
	if done, err := p.message(r); done {
		return err
	}
	p.decision(r.GetVerdict())
	p.writtenBriefly(r.GetWrite())
	return nil
}

// printApprovalState prints the approval that m awaits, who approved m, and whether an approval was
// bypassed or is missing.
func (p *Printer) approvals(m *pb.Mitigation) {
	if a := m.GetAwaits(); a != nil {
		p.toned("awaits", cell{fmt.Sprintf("approval of %s until %s, asked for by %s: %s", a.GetWhat(), p.clock(a.GetUntil()), a.GetBy(), a.GetWhy()), yellow})
	}
	if m.GetApprovedBy() != "" {
		p.line("approved", fmt.Sprintf("by %s at %s", m.GetApprovedBy(), p.clock(m.GetApprovedAt())))
	}
	if m.GetBreakGlass() {
		p.toned("break-glass", cell{fmt.Sprintf("nobody approved it; it ends at %s unless somebody does", p.clock(m.GetBreakGlassUntil())), red})
	}
	if m.GetCapped() != "" {
		p.line("not approved", m.GetCapped())
	}
}

// remainingTimeCell returns the LEFT cell of a mitigation list. It shows the remaining time and any
// special state, or how the mitigation ended.
func (p *Printer) left(m *pb.Mitigation) cell {
	time := Short(max(0, endOf(m).AsTime().Sub(p.Now)))
	switch {
	case m.GetPhase() == "over":
		return cell{m.GetEnd(), dim}
	case m.GetPhase() == "pending":
		return cell{"pending " + time, yellow}
	case suspended(m):
		return cell{time + " suspended", red}
	case m.GetBreakGlass():
		return cell{time + " break-glass", red}
	case m.GetAwaits() != nil:
		return cell{time + " awaits " + m.GetAwaits().GetKind(), yellow}
	}
	return cell{time, normal}
}

func awaiting(n int) string {
	if n == 1 {
		return "1 request awaits"
	}
	return fmt.Sprintf("%d requests await", n)
}

// printApprovalCounts prints how many requests await approval, and how many mitigations are active
// with a bypassed approval.
func (p *Printer) pending(r *pb.StatusResponse) {
	if n := r.GetPendingApprovals(); n > 0 {
		p.toned("awaits", cell{fmt.Sprintf("%s approval: tidegate approval list", awaiting(int(n))), yellow})
	}
	if n := r.GetBreakGlassMitigations(); n > 0 {
		p.toned("break-glass", cell{fmt.Sprintf("%s active that nobody approved", format.Plural(int(n), "mitigation")+isAre(int(n))), red})
	}
}
