package decide

import (
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// mergeInto adds the attack as a cause of m, and renews the lifetime of m.
func (p *draft) mergeInto(s *policy.State, m *policy.Mitigation, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	if current == nil && m.Phase == policy.Active {
		if text, tooMany := tooManyDuplicateAttacks(s, m, &attack.Attack); tooMany {
			return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Merged, Text: text}}, Mitigations: []*policy.Mitigation{m}}
		}
	}
	next := *m
	why := addCause(&next, policy.Cause{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}, p, e)
	raiseConfidence(&next, p.signal)
	recordRevision(&next, p.signal.Revision, e)
	if len(next.Reported) > 0 {
		next.Reported = mergeReported(next.Reported, p.reportedTargets())
	}
	if until := next.CapByBreakGlass(e.At.Add(p.lifetime)); until.After(next.Expires) {
		// Each node also stops announcing after Lifetime by its own clock, so Lifetime must grow
		// along with Expires.
		next.Expires, next.Lifetime = until, max(next.Lifetime, p.lifetime)
	}
	attack.Attack.Mitigation = m.ID
	d := Decision{
		Verdict:     policy.Verdict{Kind: policy.Merged, Mitigation: m.ID, Reason: why},
		Mitigations: []*policy.Mitigation{&next},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: &next}, attack},
	}
	if current == nil && s.PendingCount() == 0 {
		return d
	}
	return d.withCauseMoved(s, current, attack, &next, e)
}

// withCauseMoved adds changes to d that remove the attack from its current mitigation and from
// pending ones, and returns the result. The change that records the attack must be the last one in
// d, and stays last.
func (d Decision) withCauseMoved(s *policy.State, current *policy.Mitigation, attack *policy.PutAttack, to *policy.Mitigation, e policy.Entry) Decision {
	d.Changes = slices.Clone(d.Changes[:len(d.Changes)-1])
	d.moveCause(current, attack, to, e)
	d.detachMovedAttack(s, attack, to.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// addCause adds an attack to the causes of m, and returns the reason for the verdict. If m is in
// its hold-down time, it is revived with that attack as its only cause. m must be an unshared copy.
func addCause(m *policy.Mitigation, cause policy.Cause, p *draft, e policy.Entry) reason.Reason {
	if m.Phase == policy.Ending {
		reviveMitigation(m, cause, e)
		return reason.Revived.Textf("M%d of policy %s was about to end and is active again for attack %q of %s, pulse %d",
			m.ID, m.Policy, cause.AttackID, cause.Source, m.Pulses)
	}
	if len(m.Causes) < policy.MaxCauses {
		m.Causes = append(slices.Clip(m.Causes), cause)
	} else {
		m.MoreCauses++
	}
	n := len(m.Causes) + m.MoreCauses
	event := reason.Merged.Textf("attack %q of %s became cause %d%s", cause.AttackID, cause.Source, n, measurementText(p.signal.Signal))
	m.AddEvent(policy.Event{At: e.At, What: policy.EventMerged, By: e.By, Code: event.Code, Text: event.Text})
	return reason.Merged.Textf("M%d of policy %s already covers %s: attack %q of %s is its cause %d",
		m.ID, m.Policy, space.List(p.targets), cause.AttackID, cause.Source, n)
}
