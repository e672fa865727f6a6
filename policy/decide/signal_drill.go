package decide

import (
	"fmt"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// handleDrill evaluates a drill signal as a preview: the verdict describes what would have
// happened, and nothing changes.
func (c *signalEvaluation) handleDrill() (Decision, bool) {
	if !c.sig.Drill {
		return Decision{}, false
	}
	if c.sig.Kind == attack.SignalEnd {
		return observef(reason.Drill, 0, format.DrillPrefix+"the end of attack %q of %s would have been recorded", c.sig.AttackID, c.sig.Source), true
	}
	c.update = &policy.PutAttack{Attack: policy.Attack{Source: c.sig.Source, AttackID: c.sig.AttackID, Seq: c.sig.Seq, At: c.e.At}}
	d, done := c.checkQuarantine()
	if !done {
		d = c.decideResponse()
	}
	return asPreview(reason.Drill, format.DrillPrefix, d), true
}

// asPreview converts d into an Observed decision, without changes, whose text describes what d
// would have done.
func asPreview(code reason.Code, prefix string, d Decision) Decision {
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
	return observef(code, 0, "%s%s: %s", prefix, would, d.Verdict.Reason.Text)
}
