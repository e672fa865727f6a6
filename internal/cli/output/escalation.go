package output

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// describePolicyAction returns a short description of a policy's action or of its escalation steps.
func describePolicyAction(q *pb.Policy) string {
	if q.GetRequire() == "proposal" {
		return "as proposed"
	}
	if len(q.GetLadder()) == 0 {
		return orDash(display.Action(q.GetAction()))
	}
	var steps []string
	for _, s := range q.GetLadder() {
		text := display.Action(s.GetAction())
		if d := s.GetAfter().AsDuration(); d > 0 {
			text += " after " + FormatDuration(d)
		}
		if s.GetMode() == "approve" {
			text += " with approval"
		}
		steps = append(steps, text)
	}
	return strings.Join(steps, ", ")
}

// printEscalation prints how long m stays announced (its hold or quiet time) and its current
// escalation step. It also prints when the next step is due and, if that step is blocked, why.
func (p *Printer) printEscalation(m *pb.Mitigation) {
	switch {
	case m.GetHeldUntil() != nil && len(m.GetRules()) == 0:
		p.printStyledField("probe", cell{fmt.Sprintf("lifted until %s to test whether the transit circuit fills again; "+
			"if not, the mitigation ends then", p.formatTime(m.GetHeldUntil())), yellow})
	case m.GetHeldUntil() != nil:
		p.printField("holds", fmt.Sprintf("until %s; then lifted for 5 minutes to test whether the transit circuit fills again",
			p.formatTime(m.GetHeldUntil())))
	case m.GetPhase() == pb.PhaseEnding:
		p.printStyledField("quiet", cell{fmt.Sprintf("the attack has ended; announced until %s in case it resumes",
			p.formatTime(m.GetEndsAt())), yellow})
	case m.GetQuietTime() != nil && m.GetPhase() == pb.PhaseActive:
		p.printField("quiet", "after the attack ends, the rules stay announced for "+FormatDuration(m.GetQuietTime().AsDuration()))
	}
	if n := m.GetPulses(); n > 0 {
		p.printField("pulses", fmt.Sprintf("%d (the attack resumed); each of the first three doubled the hold-down time", n))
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
		text := fmt.Sprintf("%s at %s, if the attack is still reported then", display.Action(step.GetAction()), p.formatTime(m.GetNextStep()))
		if step.GetAction().GetUpstream() != "" {
			text = fmt.Sprintf("%s, from %s on, while the transit circuit is full and the attack is reported", display.Action(step.GetAction()), p.formatTime(m.GetNextStep()))
		}
		if c := step.GetMinConfidence(); c > 0 {
			text += fmt.Sprintf(" with a confidence of at least %v", c)
		}
		p.printField("next step", text)
	}
	switch m.GetBlockedCode() {
	case "":
	case string(reason.LinkNotFull):
		p.printField("waits", fmt.Sprintf("%s (%s); tidegate upstream list shows the load", m.GetBlocked(), m.GetBlockedCode()))
	default:
		p.printStyledField("refused", cell{fmt.Sprintf("%s (%s)", m.GetBlocked(), m.GetBlockedCode()), yellow})
	}
}
