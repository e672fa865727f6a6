package faults

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
)

const (
	// routerLag is how long a router may take to log an UPDATE after its kernel has acknowledged
	// the data.
	routerLag = 500 * time.Millisecond
	// inFlight is how long an UPDATE may be in transit. A fault within this time of a rule's start
	// may delay its UPDATE.
	inFlight = 250 * time.Millisecond
)

// destinationPrefix returns the destination prefix of a rule, or the zero prefix if it has none.
func destinationPrefix(k flowspec.Key) netip.Prefix {
	m, _ := k.Match() // A malformed rule is reported elsewhere, as one that no client requested.
	c, _ := m.Component(flowspec.DestinationPrefix)
	return c.Prefix
}

// reportedWithdrawalDeadline returns the time until which the router may still hold the old rules from the
// given node, according to the carriers in the write's response. A carrier is a node that has not
// yet withdrawn those rules. The result is zero if the response does not list that node and router.
func (x *write) reportedWithdrawalDeadline(router string, from netip.Addr) time.Time {
	for _, c := range x.carriers {
		if c.GetNode() == fmt.Sprint("n", from.As4()[3]) && slices.Contains(c.GetRouters(), router) {
			return c.GetUntil().AsTime()
		}
	}
	return time.Time{}
}

// checkAdvertisements checks each advertisement that a router received. After an API response has
// confirmed the end of a rule, only a node that the response lists as a carrier may still advertise
// the rule. It may do so either again on a new session or because a fault delayed its UPDATE. A
// node must never advertise a rule that it has withdrawn.
func (b *history) checkAdvertisements(s *Score, v *routerLog, byKey map[flowspec.Key]*ruleLifecycle) {
	type path struct {
		from netip.Addr
		key  flowspec.Key
	}
	advertised := make(map[path]bool)
	withdrawn := make(map[path]bool)
	for _, h := range v.events {
		p := path{h.From, h.Key}
		m := byKey[h.Key]
		if m == nil || m.shared || h.At.Before(b.upgradedAt) {
			advertised[p] = true
			continue
		}
		if h.Kind == routers.Withdrawn {
			withdrawn[p] = true
		}
		if h.Kind != routers.Announced {
			continue
		}
		end := m.end
		dst := destinationPrefix(h.Key)
		link := slices.IndexFunc(b.linkWrites, func(x *write) bool { return x.link.Overlaps(dst) })
		if link >= 0 {
			end = b.linkWrites[link]
		}
		late := end != nil && h.At.After(end.respondedAt.Add(routerLag))
		listedInResponse := late && !withdrawn[p] && h.At.Before(end.reportedWithdrawalDeadline(v.name, h.From))
		switch {
		case !late && !withdrawn[p]:
		case listedInResponse && (advertised[p] || b.faultDelayedUpdate(m.start, end, h.From)):
			s.NamedUpdates++
		case link >= 0:
			s.OntoLink++
			s.addFinding("%s: %s advertised %s of %s onto link %s at %s", v.name, h.From, dst, m.start.id, end.link, h.At.Format(timeLayout))
		default:
			s.Stale++
			s.addFinding("%s: %s advertised rule %x of %s after the rule had ended, at %s", v.name, h.From, string(h.Key), m.start.id, h.At.Format(timeLayout))
		}
		advertised[p] = true
	}
}

// faultDelayedUpdate reports whether a fault may have delayed the node's UPDATE for the rules that
// the write start created. That is the case if a fault hit the node around the time of that write.
// It is also the case if the node missed the write because of one fault, recovered before the rules
// ended, and was hit by another fault right away.
func (b *history) faultDelayedUpdate(start, end *write, at netip.Addr) bool {
	hit := func(from, to time.Time) bool {
		return slices.ContainsFunc(b.impaired, func(s faultPeriod) bool {
			affectsNode := s.node == at || !s.node.IsValid()
			return affectsNode && s.start.After(from) && s.start.Before(to)
		})
	}
	return hit(start.calledAt.Add(-inFlight), start.respondedAt.Add(inFlight)) || slices.ContainsFunc(b.impaired, func(s faultPeriod) bool {
		missed := s.node == at && s.start.Before(start.respondedAt) && s.end.After(start.calledAt)
		return missed && s.end.Before(end.respondedAt) && hit(s.end.Add(-time.Nanosecond), s.end.Add(inFlight))
	})
}

// checkEndedRuleHolders checks that, after a write ended a rule, the router held the rule only from
// the nodes that the write's response listed as carriers, and only until their deadlines.
func (b *history) checkEndedRuleHolders(s *Score, v *routerLog, t *ruleTrace, m *ruleLifecycle, now time.Time) {
	if m.end == nil || m.end.calledAt.Before(b.upgradedAt) {
		return
	}
	for node, edges := range t.byNode {
		bound := laterTime(m.end.respondedAt, m.end.reportedWithdrawalDeadline(v.name, node)).Add(routerLag)
		if held := timeInState(edges, bound, now, true); held > 0 {
			s.Unnamed++
			s.addFinding("%s held a rule of %s from %s for %v after %s, but the write's response did not report that", v.name, m.start.id, node, held, bound.Format(timeLayout))
		}
	}
}
