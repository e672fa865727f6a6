package decide

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// keepOrNarrowMitigation keeps the attack on its current mitigation, which already covers it, and
// narrows that mitigation if fewer targets are reported. If it cannot narrow yet, it records why
// and may schedule the narrowing.
func (p *draft) keepOrNarrowMitigation(s *policy.State, attack *policy.PutAttack, current *policy.Mitigation, onlyCause bool, e policy.Entry) Decision {
	if d, narrowed := p.decideNarrowing(s, current, attack, e); narrowed {
		return d
	}
	d := repetitionDecision(current)
	explanation := p.notNarrowedText(current, onlyCause, e)
	if explanation != "" {
		d.Verdict.Reason.Text += "; " + explanation
	}
	addsEvent, schedules := !hasNotNarrowedEvent(current), current.NarrowAt.IsZero() && p.attackHasShrunk(s, current, &attack.Attack)
	needsUpdate := addsEvent || schedules
	if explanation != "" && needsUpdate && current.Phase == policy.Active {
		cp := *current
		if addsEvent {
			cp.AddEvent(policy.Event{At: e.At, What: policy.EventHeld, By: e.By, Code: reason.Repetition, Text: explanation})
		}
		if schedules {
			setNarrowTime(&cp, e)
		}
		attack.Attack.Mitigation = cp.ID
		d.Mitigations, d.Changes = []*policy.Mitigation{&cp}, []policy.Change{&policy.PutMitigation{Mitigation: &cp}, attack}
	}
	return d
}

// startForSignal starts a mitigation from the draft, and moves the attack to it from its current
// and pending mitigations. If a limit on the start rate is reached, the verdict is Retry.
func (p *draft) startForSignal(s *policy.State, found *relatedMitigations, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	m, r := p.newMitigation(s, e)
	if r.Code != "" {
		return refuse(r)
	}
	if r, until := p.checkStartRate(s, len(m.Rules), e); r.Code != "" {
		return Decision{Verdict: policy.Verdict{Kind: policy.Retry, Reason: r, RetryAfter: until}}
	}
	m.Notes = append(m.Notes, found.notes...)
	m.Causes = []policy.Cause{{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}}
	attack.Attack.Mitigation = m.ID
	d := Decision{Verdict: policy.Verdict{Kind: policy.Mitigated, Reason: m.Reason, Mitigation: m.ID}, Mitigations: []*policy.Mitigation{m}}
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: m})
	p.addConfirmingCauses(&d, m, e)
	p.absorbReplacedMitigations(s, &d, m, e)
	p.reportCollateral(&d, m)
	if !slices.Contains(found.weaker, current) && !slices.Contains(p.replaced, current) {
		// A current mitigation that is weaker or replaced ends as a whole, and all of its attacks
		// move.
		d.moveCause(current, attack, m, e)
	}
	d.detachMovedAttack(s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d.withSupersededEnded(s, m, found.weaker, e)
}

// moveCause removes the attack from its current mitigation, and describes the effect on that
// mitigation in the verdict. The argument to is the attack's new mitigation, and must be an
// unshared copy.
func (d *Decision) moveCause(current *policy.Mitigation, attack *policy.PutAttack, to *policy.Mitigation, e policy.Entry) {
	if current == nil {
		return
	}
	end := policy.EndSuperseded
	revisedNow := wasRevised(to) && lastRevisedAt(to).Equal(e.At)
	if offloadMayHideAttack(current, to.Targets, to.Vector, revisedNow) {
		// This keeps the old mitigation in place until its offload to the provider ends.
		end = policy.EndAttackOver
	}
	d.removeCause(current, attack, end, fmt.Sprintf("the attack moved to M%d", to.ID), e)
	text := fmt.Sprintf("M%d is superseded and ends", current.ID)
	switch now := d.Mitigations[len(d.Mitigations)-1]; now.Phase {
	case policy.Active:
		text = fmt.Sprintf("M%d stays for %s", current.ID, format.Plural(len(now.Causes)+now.MoreCauses, "other cause"))
	case policy.Ending:
		text = fmt.Sprintf("M%d stays; %s", current.ID, upstreamHoldText(now))
		if !now.Held() {
			text = fmt.Sprintf("M%d stays for the rest of its probe, until %s", current.ID, now.EndsAt.UTC().Format(time.RFC3339))
		}
	default:
		recordReplacement(to, []*policy.Mitigation{current}, "", e)
	}
	d.Verdict.Reason.Text += "; " + text
}
