package draft

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// ResolveScrubber returns the redirect to the named scrubber's target for family f. It returns
// other actions unchanged.
func ResolveScrubber(s *policy.State, a attack.Action, f flowspec.Family) (attack.Action, reason.Reason) {
	if a.Scrubber == "" {
		return a, reason.Reason{}
	}
	d, ok := s.Scrubber(a.Scrubber)
	if !ok {
		return a, reason.UnknownScrubber.Textf("there is no scrubber %q; tidegate scrubber list shows all. For an outside scrubbing centre, use --upstream", inventory.Clip(a.Scrubber))
	}
	out, ok := d.Redirect(f)
	if !ok {
		return a, reason.ScrubberUnavailable.Textf("scrubber %s has no %s target", d.Name, f)
	}
	return out, reason.Reason{}
}

// diversion returns the Diversion of the mitigation that the draft starts. It is zero unless the
// action redirects to a scrubber.
func (p *Draft) diversion() record.Diversion {
	if p.Action.Scrubber == "" {
		return record.Diversion{}
	}
	v := record.Diversion{Scrubber: p.Action.Scrubber, Fallback: p.fallback}
	for _, m := range p.Replaced {
		v.Rate += m.Diversion.Rate
	}
	if p.Signal != nil {
		v.Rate += flowspec.BytesPerSecond(p.Signal.BitsPerSecond / 8)
	}
	return v
}

// CheckScrubberAdmission returns a refusal if the draft's scrubber accepts no new traffic. old is
// the mitigation that the draft replaces, or nil; if it is already diverted to that scrubber,
// nothing is checked.
func (p *Draft) CheckScrubberAdmission(s *policy.State, old *record.Mitigation, e policy.Entry) reason.Reason {
	name := p.Action.Scrubber
	if name == "" || old != nil && old.DivertedTo(name) {
		return reason.Reason{}
	}
	return s.ScrubberAdmission(name, s.ScrubberLoad(name), p.diversion().Rate, e.At)
}

// PrepareManualScrubbing validates a manual redirect to a scrubber and chooses its fallback action.
// If the draft replaces a mitigation (old) that covers all of the draft's targets, the fallback is
// that mitigation's FlowSpec action or its own fallback.
func (p *Draft) PrepareManualScrubbing(s *policy.State, old *record.Mitigation, e policy.Entry) reason.Reason {
	if p.Action.Scrubber == "" {
		return reason.Reason{}
	}
	if old != nil && space.Covered(p.Targets, old.Targets) {
		if step := old.FlowSpecStep(); step != nil && step.Action.Scrubber == "" {
			p.fallback = step.Action
		} else if earlier := ScrubberFallbackActions(old); len(earlier) > 0 {
			p.fallback = earlier[0]
		}
	}
	if p.fallback.Kind == 0 && old != nil && old.Origin == record.FromPolicy {
		// The policy would not respond to the attack again if the scrubber failed.
		return reason.ScrubberUnavailable.Textf("M%d would have no fallback if scrubber %s failed: keep it, and add a mitigation with --scrubber", old.ID, p.Action.Scrubber)
	}
	note := fmt.Sprintf("no fallback: while scrubber %s is down or full, its rules are withdrawn and only other mitigations apply", p.Action.Scrubber)
	if p.fallback.Kind != 0 {
		p.OriginalMatches = old.AttackMatches()
		note = fmt.Sprintf("falls back to %s while scrubber %s is down or full", p.fallback, p.Action.Scrubber)
	}
	p.Notes = append(p.Notes, note)
	return p.CheckScrubberAdmission(s, old, e)
}

// ScrubberFlagText returns the command-line flag to suggest for scrubbing: --scrubber with the name
// of a healthy scrubber, or --redirect if there is none.
func ScrubberFlagText(s *policy.State) string {
	for d := range s.Scrubbers() {
		if s.ScrubberFault(d.Name).Code == "" {
			return "--scrubber " + d.Name
		}
	}
	return "--redirect"
}

// ScrubberStepIndex returns the index of the first escalation step of m that diverts to a scrubber,
// or -1 if there is none.
func ScrubberStepIndex(m *record.Mitigation) int {
	return slices.IndexFunc(m.Ladder, func(step inventory.Step) bool { return step.Action.Scrubber != "" })
}

// ScrubberFallbackActions returns the actions that may replace the scrubber redirect of m, in order of
// preference.
func ScrubberFallbackActions(m *record.Mitigation) []attack.Action {
	var out []attack.Action
	if m.Diversion.Fallback.Kind != 0 {
		out = append(out, m.Diversion.Fallback)
	}
	for i := ScrubberStepIndex(m) - 1; i >= 0; i-- {
		out = append(out, m.Ladder[i].Action)
	}
	return out
}
