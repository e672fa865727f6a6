package decide

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// drill judges an exercise as a preview: the answer tells what would have happened, and nothing is changed.
func (c *signalCase) drill() (Decision, bool) {
	if !c.sig.Drill {
		return Decision{}, false
	}
	if c.sig.Kind == attack.SignalEnd {
		return observe(reason.Drill, 0, format.DrillPrefix+"the end of attack %q of %s would have been recorded", c.sig.AttackID, c.sig.Source), true
	}
	c.attack = &policy.PutAttack{Attack: policy.Attack{Source: c.sig.Source, AttackID: c.sig.AttackID, Seq: c.sig.Seq, At: c.e.At}}
	d, done := c.quarantined()
	if !done {
		d = c.answer()
	}
	return observeOnly(reason.Drill, format.DrillPrefix, d), true
}

// observeOnly turns a decision into one that only says what it would have been, and changes nothing.
func observeOnly(code reason.Code, prefix string, d Decision) Decision {
	would := "would not have been mitigated"
	switch d.Verdict.Kind {
	case policy.Mitigated:
		would = "would have been mitigated with " + format.Plural(len(d.Mitigations[0].Rules), "rule")
	case policy.Merged:
		would = fmt.Sprintf("would have been merged into M%d", d.Verdict.Mitigation)
	case policy.AwaitsApproval:
		would = "would have awaited approval with " + format.Plural(len(d.Mitigations[0].Rules), "rule")
	case policy.Refused:
		would = "would have been refused (" + string(d.Verdict.Reason.Code) + ")"
	case policy.Observed, policy.Ended, policy.Retry:
	}
	return observe(code, 0, "%s%s: %s", prefix, would, d.Verdict.Reason.Text)
}
