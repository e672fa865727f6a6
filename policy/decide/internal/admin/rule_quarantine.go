package admin

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// MaxQuarantinedRules limits the number of rules that the cluster quarantines at the same time.
	// Once the limit is reached, each node withholds a further rejected rule from the router
	// locally.
	MaxQuarantinedRules = 256
	// ruleQuarantineTime is how long a route is withheld from a router that rejected it, unless it
	// is released or no mitigation needs it before then.
	ruleQuarantineTime = 24 * time.Hour
)

// QuarantineRuleRequest reports that a router ends its BGP session when it receives the route
// identified by Key. The field Said holds the reason why the session ended. Only cluster nodes
// submit this request.
type QuarantineRuleRequest struct {
	Router string
	Key    flowspec.Key
	Said   string
}

// ReleaseRulesRequest ends the quarantine of rules at a router, so that it receives them again.
type ReleaseRulesRequest struct {
	Router string
	Key    flowspec.Key // empty means all rules
}

// IsRequest marks the type as a request.
func (*QuarantineRuleRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*ReleaseRulesRequest) IsRequest() {}

// DecideQuarantineRule evaluates a QuarantineRuleRequest.
func DecideQuarantineRule(s *policy.State, r *QuarantineRuleRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	if _, ok := s.Router(r.Router); !ok {
		vs.Add("router", "name a router of the inventory", "there is no router %q", inventory.Clip(r.Router))
	}
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	if !record.BlamesRule(r.Said) {
		return decision.Observef(reason.NothingToDo, 0, "%s ended its session for a reason unrelated to any rule (%s)",
			r.Router, inventory.Clip(r.Said))
	}
	claims := claimsAt(s, r.Router, r.Key)
	ok := len(claims) > 0
	var d decision.Decision
	if ok && endFailedTrials(&d, claims, r, e) == len(claims) {
		return d // No mitigation needs the rule any more.
	}
	switch {
	case !ok:
		return decision.Observef(reason.NothingToDo, 0, "no mitigation has the rule any more")
	case s.IsQuarantined(r.Router, r.Key):
		return decision.Observef(reason.NothingToDo, 0, "the rule is already quarantined at %s", r.Router)
	case s.QuarantinedRuleCount() >= MaxQuarantinedRules:
		return decision.Refusef(reason.MitigationLimit, "%d rules are quarantined, and the maximum is %d: "+
			"each node quarantines this rule at %s locally", s.QuarantinedRuleCount(), MaxQuarantinedRules, r.Router)
	}
	u := policy.QuarantinedRule{Router: r.Router, Key: r.Key, Said: inventory.Clip(cmp.Or(r.Said, "no reason")), By: e.By, Since: e.At, Until: e.At.Add(ruleQuarantineTime)}
	route := routeText(claims[0])
	text := fmt.Sprintf("%s ended its session after the rule %s, and again when it was tried alone (%s): all nodes quarantine it at that router until %s, or until "+
		"tidegate rules release %s", u.Router, route, u.Said, u.Until.UTC().Format(time.RFC3339), u.Router)
	d.Verdict = record.Verdict{Kind: record.Mitigated, Mitigation: claims[0].Mitigation.ID, Reason: reason.Reason{Code: reason.RuleQuarantined, Text: text}}
	d.Changes = append(d.Changes, &policy.PutQuarantinedRule{Rule: u})
	addEventToOwners(&d, s, claims, record.Event{At: e.At, What: record.EventKeptOff, By: e.By, Code: reason.RuleQuarantined, Text: text})
	return d
}

// claimsAt returns the claims to the route with key k at the named router. The route may be a split
// or merged rule that only a provider receives.
func claimsAt(s *policy.State, router string, k flowspec.Key) []record.Claim {
	if claims := s.Claims(k); len(claims) > 0 {
		return claims
	}
	return s.ProviderClaims(router, k)
}

// endFailedTrials ends the mitigations in claims whose canary is the router that rejected the
// route, and returns their number.
func endFailedTrials(d *decision.Decision, claims []record.Claim, req *QuarantineRuleRequest, e policy.Entry) int {
	n := 0
	for _, o := range claims {
		if o.Mitigation.Canary.Router == req.Router {
			lifecycle.EndFailedCanary(d, o.Mitigation, cmp.Or(req.Said, "no reason"), e)
			n++
		}
	}
	return n
}

// addEventToOwners adds ev to the history of each mitigation in claims that the decision has not
// already changed or ended.
func addEventToOwners(d *decision.Decision, s *policy.State, claims []record.Claim, ev record.Event) {
	for _, o := range claims {
		if slices.ContainsFunc(d.Mitigations, func(m *record.Mitigation) bool { return m.ID == o.Mitigation.ID }) {
			continue
		}
		// The claim may refer to an earlier escalation step that is still in force, so look up the
		// full record.
		whole, _ := s.Mitigation(o.Mitigation.ID)
		cp := *whole
		cp.AddEvent(ev)
		d.Mitigations = append(d.Mitigations, &cp)
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	}
}

// routeText formats the route of a claim for use in a message.
func routeText(c record.Claim) string {
	switch c.Mitigation.Action.RouteKind() {
	case wanted.RTBH:
		return fmt.Sprintf("rtbh %s", c.Rule.Match.Components[0].Prefix)
	case wanted.Upstream:
		return fmt.Sprintf("upstream %s", c.Rule.Match.Components[0].Prefix)
	case wanted.FlowSpec:
	}
	return fmt.Sprintf("%q", c.Rule.String())
}

// DecideReleaseRules evaluates a ReleaseRulesRequest.
func DecideReleaseRules(s *policy.State, r *ReleaseRulesRequest, e policy.Entry) decision.Decision {
	var vs decision.Violations
	if _, ok := s.Router(r.Router); !ok {
		vs.Add("router", "name a router of the inventory", "there is no router %q", inventory.Clip(r.Router))
		return decision.RefuseMalformed(vs)
	}
	d := decision.Decision{}
	updated := map[record.MitigationID]*record.Mitigation{}
	n := 0
	for u := range s.AllQuarantinedRules() {
		if u.Router != r.Router || r.Key != "" && u.Key != r.Key {
			continue
		}
		n++
		d.Changes = append(d.Changes, &policy.EndQuarantinedRule{Router: u.Router, Key: u.Key})
		for _, o := range claimsAt(s, u.Router, u.Key) {
			if updated[o.Mitigation.ID] == nil {
				// Add one event per mitigation, however many of its rules are released. The claim
				// may refer to an earlier escalation step that is still in force, so look up the
				// full record.
				whole, _ := s.Mitigation(o.Mitigation.ID)
				cp := *whole
				cp.AddEvent(record.Event{At: e.At, What: record.EventLetIn, By: e.By, Code: reason.RuleReleased, Text: fmt.Sprintf("%s receives its quarantined rules again: %s", u.Router, e.Reason)})
				updated[o.Mitigation.ID] = &cp
				d.Mitigations = append(d.Mitigations, &cp)
				d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
			}
		}
	}
	if n == 0 {
		return decision.Observef(reason.NothingToDo, 0, "the cluster has quarantined no rule at %s; "+
			"tidegate rules --router %s shows the rules that a node has quarantined locally", r.Router, r.Router)
	}
	d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.RuleReleased.Textf("%s receives its quarantined rules again: %s; "+
		"if a rule resets the session, that rule is quarantined again", r.Router, format.Plural(n, "rule"))}
	return d
}
