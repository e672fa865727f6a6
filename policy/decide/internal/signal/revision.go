package signal

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// The division of a running rate limit among its destinations changes only if a destination needs
// clearly more than it has, so that sampling noise does not change rules.
const (
	// rebalanceFactor is the factor by which a destination's need must exceed its current rate.
	rebalanceFactor = 1.5
	// rebalanceShare is the minimum shortfall of a destination, as a fraction of the whole limit.
	rebalanceShare = 0.05
	// minRebalanceInterval prevents a flood that moves between destinations from causing a stream
	// of BGP updates.
	minRebalanceInterval = 20 * time.Second
)

// rebalanceRateLimit redistributes the rate limit of the attack's current mitigation if the traffic
// has moved between its destinations. Only signals of the attack that is the mitigation's first
// cause trigger this. It returns false if nothing changes.
func (c *signalEvaluation) rebalanceRateLimit() (decision.Decision, bool) {
	m := c.current
	if len(c.draft.LimitShares) == 0 || m.Action.Kind != attack.RateLimit {
		return decision.Decision{}, false
	}
	leads := len(m.Causes) > 0 && c.update.Attack.IsCause(m.Causes[0])
	due := c.e.At.Sub(lastRevisedAt(m)) >= minRebalanceInterval
	mayRebalance := leads && due && slices.Equal(m.Targets, c.draft.Targets)
	if !mayRebalance || checkStartAllowed(c.draft, c.s, c.e).Code != "" {
		return decision.Decision{}, false
	}
	rules, refusal := draft.MakeRules(draft.PartsOf(m), m.Action, c.draft.LimitShares)
	starved := starvedDestinations(m, rules)
	if refusal.Code != "" || len(rules) != len(m.Rules) || len(starved) == 0 {
		return decision.Decision{}, false
	}
	next := *m
	next.Rules = rules
	draft.RecordRevision(&next, fmt.Sprintf("the traffic to %s needs a larger share of the rate limit", space.List(starved)), c.e)
	d := lifecycle.RepetitionDecision(&next)
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: &next}}
	return d, true
}

// starvedDestinations returns the destinations to which the rules of m pass far less traffic than
// the desired rules would.
func starvedDestinations(m *record.Mitigation, desired []flowspec.Rule) []netip.Prefix {
	has := draft.RatesByDestination(m.Rules)
	needs := draft.RatesByDestination(desired)
	var starved []netip.Prefix
	for _, p := range m.Cut.Pieces {
		if needs[p] > rebalanceFactor*has[p] && needs[p]-has[p] > rebalanceShare*m.Action.Limit() {
			starved = append(starved, p)
		}
	}
	return starved
}

func lastRevisedAt(m *record.Mitigation) time.Time {
	for _, event := range slices.Backward(m.History) {
		if event.What == record.EventRevised {
			return event.At
		}
	}
	return m.Created
}

func wasRevised(m *record.Mitigation) bool {
	return slices.ContainsFunc(m.History, func(event record.Event) bool { return event.What == record.EventRevised })
}
