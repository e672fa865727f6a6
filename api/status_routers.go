package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxRuleLookups limits the number of rules whose delivery is checked individually. Earlier
// mitigations in the list take precedence.
const maxRuleLookups = 1000

// Deliveries reports, for each announced mitigation in ms and each router that should have its
// rules, whether the router actually has them. It combines the sessions of all nodes, the rules
// that speakers withhold, and the routers' own reports. A route reflector represents its clients.
// Mitigations may share a slice, so the caller must not modify the slices.
func (s *Server) Deliveries(ctx context.Context, st *policy.State, ms []*policy.Mitigation) map[policy.MitigationID][]incident.Delivery {
	return s.computeDeliveries(ctx, st, ms, s.queryAllNodes(ctx, wanted.Part{}))
}

// computeDeliveries implements Deliveries, given the status of all nodes. If the session states do
// not show whether a mitigation's rules were delivered, it queries the nodes again for those rules.
func (s *Server) computeDeliveries(ctx context.Context, st *policy.State, ms []*policy.Mitigation, nodes []nodeStatus) map[policy.MitigationID][]incident.Delivery {
	view := deliveryView{state: st, sessions: collectSessions(nodes), mayLackRules: map[string]bool{}, evidence: newEvidenceIndex(nil, s.deps.Now())}
	for _, source := range mergeCounterSources(nodes) {
		view.mayLackRules[source.GetRouter()] = source.GetProblem() != "" || source.GetRulesAbsent() > 0
	}
	out := make(map[policy.MitigationID][]incident.Delivery, len(ms))
	byAudience := map[policy.Audience][]incident.Delivery{}
	var doubtful []*policy.Mitigation
	var keys []flowspec.Key
	for _, m := range ms {
		if !m.Announced() {
			continue
		}
		routers, known := byAudience[m.Audience()]
		if !known {
			for _, name := range st.Receivers(m) {
				routers = append(routers, view.deliveryFromSessions(m, name))
			}
			byAudience[m.Audience()] = routers
		}
		out[m.ID] = routers
		inDoubt := slices.ContainsFunc(routers, func(d incident.Delivery) bool { return view.needsRuleLookup(m, d) })
		if inDoubt && len(keys)+len(m.Rules) <= maxRuleLookups {
			doubtful = append(doubtful, m)
			keys = append(keys, m.Keys()...)
		}
	}
	if len(keys) == 0 {
		return out
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	view.storeRuleStates(s.queryAllNodes(ctx, wanted.Part{Keys: keys, Most: len(keys)}))
	for _, m := range doubtful {
		out[m.ID] = slices.Clone(out[m.ID])
		for i, d := range out[m.ID] {
			out[m.ID][i] = view.deliveryFromRules(m, d)
		}
	}
	return out
}

// deliveryView holds the data from all nodes that is needed to determine which routers have which
// rules.
type deliveryView struct {
	state    *policy.State
	sessions clusterSessions
	// mayLackRules has an entry for each router that reports counters or is polled. The value is
	// true if the router's counters have a problem or show an absent rule.
	mayLackRules map[string]bool
	evidence     *evidenceIndex
	rules        map[ruleAtRouter][]*pb.RuleOnSession
}

type ruleAtRouter struct{ key, router string }

// storeRuleStates stores the per-rule session states and the router evidence from nodes.
func (v *deliveryView) storeRuleStates(nodes []nodeStatus) {
	v.evidence = newEvidenceIndex(nodes, v.evidence.now)
	v.rules = map[ruleAtRouter][]*pb.RuleOnSession{}
	for _, n := range nodes {
		for _, r := range n.speaker.GetRules() {
			at := ruleAtRouter{r.GetKey(), r.GetSession().GetRouter()}
			v.rules[at] = append(v.rules[at], r.GetSession())
		}
	}
}

// deliveryFromSessions determines whether a router has the rules of m from the state of its
// sessions, without examining individual rules.
func (v *deliveryView) deliveryFromSessions(m *policy.Mitigation, router string) incident.Delivery {
	d := incident.Delivery{Router: router}
	up, all := v.sessions.anyRouterReceives([]string{router}, convert.FamilyName(m.Family()))
	since, known := v.sessions.lastStateChange([]string{router}, v.evidence.now)
	switch {
	case all && !v.mayLackRules[router]:
		d.Presence = incident.HasAll
	case known && !up:
		d.Presence = incident.HasNone
		d.Why = fmt.Sprintf("no node announces %s rules to %s", m.Family(), router)
		d.Since = since
	}
	return d
}

// needsRuleLookup reports whether examining the individual rules of m could improve d, the result
// of deliveryFromSessions. That includes a router without a session that reports counters, because
// it may have kept its rules.
func (v *deliveryView) needsRuleLookup(m *policy.Mitigation, d incident.Delivery) bool {
	_, reports := v.mayLackRules[d.Router]
	if d.Presence == incident.PresenceUnknown || d.Presence == incident.HasNone && reports {
		return true
	}
	isQuarantined := func(k flowspec.Key) bool { return v.state.IsQuarantined(d.Router, k) }
	return v.state.QuarantinedRuleCount() > 0 && slices.ContainsFunc(m.Keys(), isQuarantined)
}

// deliveryFromRules refines d, the result of deliveryFromSessions, by examining each rule of m.
func (v *deliveryView) deliveryFromRules(m *policy.Mitigation, d incident.Delivery) incident.Delivery {
	var missing []string
	keys := m.Keys()
	for _, key := range keys {
		if why := v.missingRuleReason(m, key, d); why != "" {
			missing = append(missing, why)
			d.Refuses = d.Refuses || v.evidence.evidenceForRule(d.Router, ruleKeyHex(key)).GetState() == pb.EvidenceState_EVIDENCE_STATE_REFUSED
		}
	}
	switch {
	case len(missing) == 0 && len(v.sessions.byRouter[d.Router]) == 0:
		return d
	case len(missing) == 0:
		return incident.Delivery{Router: d.Router, Presence: incident.HasAll}
	case len(missing) < len(keys):
		d.Presence = incident.HasSome
	default:
		d.Presence = incident.HasNone
	}
	d.Why = missing[0]
	return d
}

// missingRuleReason returns the reason why the router of d lacks the rule with the given key, or ""
// if it has the rule or is about to receive it.
func (v *deliveryView) missingRuleReason(m *policy.Mitigation, key flowspec.Key, d incident.Delivery) string {
	id := convert.FormatID(m.ID)
	why := d.Why
	if v.state.IsQuarantined(d.Router, key) {
		why = fmt.Sprintf("a rule of %s is quarantined at %s", id, d.Router)
	}
	why = cmp.Or(why, withheldRuleReason(id, v.rules[ruleAtRouter{ruleKeyHex(key), d.Router}]))
	switch evidence := v.evidence.evidenceForRule(d.Router, ruleKeyHex(key)); evidence.GetState() {
	case pb.EvidenceState_EVIDENCE_STATE_INSTALLED, pb.EvidenceState_EVIDENCE_STATE_HITTING:
		return ""
	case pb.EvidenceState_EVIDENCE_STATE_REFUSED, pb.EvidenceState_EVIDENCE_STATE_ABSENT:
		return cmp.Or(why, fmt.Sprintf("%s does not enforce %s: %s", d.Router, id, cmp.Or(evidence.GetDetail(), "it has not installed the rule")))
	default:
		return why
	}
}

// withheldRuleReason explains why speakers withhold a rule from one router: the rule is over budget
// or refused on its sessions. It returns "" if any session carries the rule or is about to, or if
// all sessions are down.
func withheldRuleReason(id string, all []*pb.RuleOnSession) (why string) {
	for _, s := range all {
		switch s.GetState() {
		case pb.RuleState_RULE_STATE_OVER_BUDGET:
			why = fmt.Sprintf("%s has no room for %s: %s", s.GetRouter(), id, s.GetDetail())
		case pb.RuleState_RULE_STATE_REFUSED:
			why = fmt.Sprintf("the rules of %s are refused: %s", id, s.GetDetail())
		case pb.RuleState_RULE_STATE_NO_SESSION:
		default:
			return ""
		}
	}
	return why
}
