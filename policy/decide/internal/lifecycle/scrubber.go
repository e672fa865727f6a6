package lifecycle

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// ScrubberAction returns the redirect to the scrubber that m uses or is waiting for.
func ScrubberAction(m *record.Mitigation) attack.Action { return attack.Scrub(m.Diversion.Scrubber) }

// destinationsIncludingServices returns the destinations of m, plus the addresses that m leaves out
// only because all matching traffic to them belongs to a declared service.
func destinationsIncludingServices(m *record.Mitigation, c *inventory.Customer) []netip.Prefix {
	if !m.Action.SparesServices() || len(m.Cut.Unprotected) == 0 {
		return space.Fewest(m.Cut.Pieces)
	}
	x, _ := attack.LeaveServices(m.Cut.Unprotected, m.Variants, policy.ServicesOn(c, m.Targets), inventory.MaxTargets)
	return space.Fewest(slices.Concat(m.Cut.Pieces, x.Spared))
}

// withScrubberStep is like withAction for an escalation step that diverts to a scrubber. If the
// scrubber is unavailable or lacks capacity, the step uses the first permitted fallback action.
func withScrubberStep(m *record.Mitigation, s *policy.State, action attack.Action, rate flowspec.BytesPerSecond, e policy.Entry) (next *record.Mitigation, refusal reason.Reason) {
	name := action.Scrubber
	_, standby := draft.ResolveScrubber(s, action, m.Family())
	if standby.Code == "" && !m.DivertedTo(name) {
		standby = s.ScrubberAdmission(name, s.ScrubberLoad(name), rate, e.At)
	}
	actions := []attack.Action{action}
	refusal = standby
	if standby.Code != "" {
		actions = draft.ScrubberFallbackActions(m)
	}
	for _, a := range actions {
		next, refusal = withAction(m, s, m, a)
		if refusal.Code == "" {
			next.Diversion = record.Diversion{Scrubber: name, Rate: rate, Standby: standby}
			break
		}
	}
	return next, refusal
}

// withFlowSpecAction returns a copy of m with another FlowSpec action. If m is currently at a
// blackhole step, the action replaces that of the earlier FlowSpec step that m keeps in force.
func withFlowSpecAction(m *record.Mitigation, s *policy.State, action attack.Action) (*record.Mitigation, reason.Reason) {
	next, refusal := withAction(m, s, m, action)
	if refusal.Code != "" || m.Action.RouteKind() == wanted.FlowSpec {
		return next, refusal
	}
	cp := withoutFlowSpec(m)
	cp.Kept = slices.Insert(cp.Kept, 0, record.KeptStep{Action: next.Action, Pieces: next.Cut.Pieces, Rules: next.Rules, Services: next.Services})
	return cp, reason.Reason{}
}

func withoutFlowSpec(m *record.Mitigation) *record.Mitigation {
	cp := *m
	if m.Action.RouteKind() == wanted.FlowSpec {
		cp.Rules = nil
	}
	cp.Kept = slices.DeleteFunc(slices.Clone(m.Kept), func(k record.KeptStep) bool { return k.Action.RouteKind() == wanted.FlowSpec })
	return &cp
}

// divertToScrubber returns a copy of m that redirects to the current target of its scrubber, or nil
// and the refusal.
func divertToScrubber(m *record.Mitigation, s *policy.State, e policy.Entry) (*record.Mitigation, reason.Reason) {
	if refusal := draft.CheckSources(s, m.Diversion.Matches); refusal.Code != "" {
		return nil, refusal
	}
	next, refusal := withFlowSpecAction(m, s, ScrubberAction(m))
	if refusal.Code != "" {
		return nil, refusal
	}
	next.Diversion.Standby, next.Diversion.Matches = reason.Reason{}, nil
	text := "diverted to scrubber " + m.Diversion.Scrubber
	if m.Diversion.Standby.Code == "" {
		text += " at its new redirect target"
	}
	next.AddEvent(record.Event{At: e.At, What: record.EventDiverted, By: e.By, Code: reason.Scrubbers, Text: text})
	return next, reason.Reason{}
}

// fallBackFromScrubber returns a copy of m that uses a fallback action instead of its scrubber. It
// also returns the given cause, with the fallback's refusal appended if no fallback can be used.
//
// Without a usable fallback, the result is nil if m is on canary trial, or belongs to a policy and
// is at its scrubber step. The caller must then end m, so that other policies can respond to its
// attacks. Any other mitigation continues without FlowSpec rules.
func fallBackFromScrubber(m *record.Mitigation, s *policy.State, cause reason.Reason, e policy.Entry) (*record.Mitigation, reason.Reason) {
	var next *record.Mitigation
	refusal := ""
	for _, action := range draft.ScrubberFallbackActions(m) {
		var refused reason.Reason
		if m.Origin != record.FromPolicy {
			refused = draft.CheckSources(s, m.AttackMatches())
		}
		if refused.Code == "" {
			next, refused = withFlowSpecAction(m, s, action)
			if next != nil {
				refusal = ""
				break
			}
		}
		refusal = cmp.Or(refusal, fmt.Sprintf("; the fallback (%s) is refused: %s", action, refused.Text))
	}
	switch cause.Text += refusal; {
	case next != nil && m.Origin != record.FromPolicy:
		next.Diversion.Matches = m.Variants
	case next != nil:
	case m.Origin == record.FromPolicy && m.Action.Scrubber != "" || m.Canary.Router != "":
		return nil, cause
	default:
		next = withoutFlowSpec(m)
	}
	next.Diversion.Standby = cause
	next.AddEvent(record.Event{At: e.At, What: record.EventFellBack, By: e.By, Code: cause.Code, Text: next.FallbackText()})
	return next, cause
}
