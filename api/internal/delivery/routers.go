package delivery

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// MaxRuleLookups limits the number of rules whose delivery is checked individually. Earlier
// mitigations in the list take precedence.
const MaxRuleLookups = 1000

// View holds the data from all nodes that is needed to determine which routers have which
// rules.
type View struct {
	State    *policy.State
	Sessions ClusterSessions
	// MayLackRules has an entry for each router that reports counters or is polled. The value is
	// true if the router's counters have a problem or show an absent rule.
	MayLackRules map[string]bool
	Evidence     *EvidenceIndex
	rules        map[ruleAtRouter][]*pb.RuleOnSession
}

type ruleAtRouter struct{ key, router string }

// StoreRuleStates stores the per-rule session states and the router evidence from nodes.
func (v *View) StoreRuleStates(nodes []NodeStatus) {
	v.Evidence = NewEvidenceIndex(nodes, v.Evidence.now)
	v.rules = map[ruleAtRouter][]*pb.RuleOnSession{}
	for _, n := range nodes {
		for _, r := range n.Speaker.GetRules() {
			at := ruleAtRouter{r.GetKey(), r.GetSession().GetRouter()}
			v.rules[at] = append(v.rules[at], r.GetSession())
		}
	}
}

// DeliveryFromSessions determines whether a router has the rules of m from the state of its
// sessions, without examining individual rules.
func (v *View) DeliveryFromSessions(m *record.Mitigation, router string) incident.Delivery {
	d := incident.Delivery{Router: router}
	up, all := v.Sessions.anyRouterReceives([]string{router}, convert.FamilyName(m.Family()))
	since, known := v.Sessions.lastStateChange([]string{router}, v.Evidence.now)
	switch {
	case all && !v.MayLackRules[router]:
		d.Presence = incident.HasAll
	case known && !up:
		d.Presence = incident.HasNone
		d.Why = fmt.Sprintf("no node announces %s rules to %s", m.Family(), router)
		d.Since = since
	}
	return d
}

// NeedsRuleLookup reports whether examining the individual rules of m could improve d, the result
// of DeliveryFromSessions. That includes a router without a session that reports counters, because
// it may have kept its rules.
func (v *View) NeedsRuleLookup(m *record.Mitigation, d incident.Delivery) bool {
	_, reports := v.MayLackRules[d.Router]
	if d.Presence == incident.PresenceUnknown || d.Presence == incident.HasNone && reports {
		return true
	}
	isQuarantined := func(k flowspec.Key) bool { return v.State.IsQuarantined(d.Router, k) }
	return v.State.QuarantinedRuleCount() > 0 && slices.ContainsFunc(m.Keys(), isQuarantined)
}

// DeliveryFromRules refines d, the result of DeliveryFromSessions, by examining each rule of m.
func (v *View) DeliveryFromRules(m *record.Mitigation, d incident.Delivery) incident.Delivery {
	var missing []string
	keys := m.Keys()
	for _, key := range keys {
		if why := v.missingRuleReason(m, key, d); why != "" {
			missing = append(missing, why)
			d.Refuses = d.Refuses || v.Evidence.EvidenceForRule(d.Router, RuleKeyHex(key)).GetState() == pb.EvidenceState_EVIDENCE_STATE_REFUSED
		}
	}
	switch {
	case len(missing) == 0 && len(v.Sessions.ByRouter[d.Router]) == 0:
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
func (v *View) missingRuleReason(m *record.Mitigation, key flowspec.Key, d incident.Delivery) string {
	id := convert.FormatID(m.ID)
	why := d.Why
	if v.State.IsQuarantined(d.Router, key) {
		why = fmt.Sprintf("a rule of %s is quarantined at %s", id, d.Router)
	}
	why = cmp.Or(why, withheldRuleReason(id, v.rules[ruleAtRouter{RuleKeyHex(key), d.Router}]))
	switch evidence := v.Evidence.EvidenceForRule(d.Router, RuleKeyHex(key)); evidence.GetState() {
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
