package output

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// describePolicyAction returns a short description of a policy's action or of its escalation steps.
func describePolicyAction(q *pb.Policy) string {
	if q.GetRequire() == "proposal" {
		return "as proposed"
	}
	if len(q.GetLadder()) == 0 {
		return DescribeAction(q.GetAction())
	}
	var steps []string
	for _, s := range q.GetLadder() {
		text := DescribeAction(s.GetAction())
		if d := s.GetAfter().AsDuration(); d > 0 {
			text += " after " + Short(d)
		}
		if s.GetMode() == "approve" {
			text += " with approval"
		}
		steps = append(steps, text)
	}
	return strings.Join(steps, ", ")
}

// printEscalation prints m's hold and quiet times, its current escalation step, when the next step
// is due, and why that step is blocked, if it is.
func (p *Printer) printEscalation(m *pb.Mitigation) {
	switch {
	case m.GetHeldUntil() != nil && len(m.GetRules()) == 0:
		p.printStyledField("probe", cell{fmt.Sprintf("it does nothing until %s, to see whether the transit circuit fills again; if not, it ends then", p.formatTime(m.GetHeldUntil())), yellow})
	case m.GetHeldUntil() != nil:
		p.printField("holds", fmt.Sprintf("until %s; then it is lifted for 5 minutes to see whether the transit circuit fills again", p.formatTime(m.GetHeldUntil())))
	case m.GetPhase() == "ending":
		p.printStyledField("quiet", cell{fmt.Sprintf("the attack is over; announced until %s, in case that it comes back", p.formatTime(m.GetEndsAt())), yellow})
	case m.GetQuietTime() != nil && m.GetPhase() == "active":
		p.printField("quiet", "after the attack it stays announced for "+Short(m.GetQuietTime().AsDuration()))
	}
	if n := m.GetPulses(); n > 0 {
		p.printField("pulses", fmt.Sprintf("%d: each of the first three has doubled the hold-down time", n))
	}
	if len(m.GetLadder()) == 0 {
		return
	}
	if m.GetStep() > 0 {
		// The step is 0 while the mitigation is lifted to test whether the transit circuit fills
		// again.
		p.printField("step", fmt.Sprintf("%d of %d since %s", m.GetStep(), len(m.GetLadder()), p.formatTime(m.GetStepSince())))
	}
	if next := int(m.GetNext()); 0 < next && next <= len(m.GetLadder()) {
		step := m.GetLadder()[next-1]
		text := fmt.Sprintf("%s at %s, if the attack is still reported then", DescribeAction(step.GetAction()), p.formatTime(m.GetNextStep()))
		if step.GetAction().GetUpstream() != "" {
			text = fmt.Sprintf("%s, from %s on, while the transit circuit is full and the attack is reported", DescribeAction(step.GetAction()), p.formatTime(m.GetNextStep()))
		}
		if c := step.GetMinConfidence(); c > 0 {
			text += fmt.Sprintf(" with a confidence of %v", c)
		}
		p.printField("next step", text)
	}
	switch m.GetBlockedCode() {
	case "":
	case string(reason.LinkNotFull):
		p.printField("waits", fmt.Sprintf("%s (%s); tidegate upstream list shows how full it is", m.GetBlocked(), m.GetBlockedCode()))
	default:
		p.printStyledField("refused", cell{fmt.Sprintf("%s (%s)", m.GetBlocked(), m.GetBlockedCode()), yellow})
	}
}
