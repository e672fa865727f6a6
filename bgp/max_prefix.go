package bgp

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// minProbeDelay and maxProbeDelay bound the delay between a failed probe and the next one.
	minProbeDelay = 5 * time.Minute
	maxProbeDelay = time.Hour
	// quickReconnect is the time within which a router must accept a new session for probes to be
	// scheduled.
	quickReconnect = 15 * time.Second
	// maxEnforcementDelay caps the time that a router is assumed to need to enforce its max-prefix
	// limit.
	maxEnforcementDelay = 2 * time.Minute
)

// isReached reports whether a router that has the given number of routes may receive no more. It
// returns false if l is nil.
func isReached(l *plan.PrefixLimit, routes int) bool { return l != nil && routes >= l.Allowed }

// realLimitMayBeHigher reports whether the router's real limit may be higher than l.allowed, because
// some route counts between l.allowed and l.RejectedCount have not been tried.
func realLimitMayBeHigher(l *plan.PrefixLimit) bool { return l.Allowed+1 < l.RejectedCount }

// isProbeDue reports whether a max-prefix probe should end or start now. A running probe ends at
// ProbeAt. A scheduled probe starts at ProbeAt, but only if the family budget s has excluded
// routes.
func isProbeDue(l *plan.PrefixLimit, now time.Time, s *plan.FamilyBudget) bool {
	timeReached := !l.ProbeAt.IsZero() && !now.Before(l.ProbeAt)
	return timeReached && (l.Probing || s.Excluded.Size > 0)
}

// explainForOperator returns a message for the operator that describes the learned limit and how to
// resolve it.
func explainForOperator(l *plan.PrefixLimit, f flowspec.Family, r *wanted.Router) string {
	return fmt.Sprintf("the router's max-prefix limit is lower than max_prefix in its Router document: "+
		"it ended the session at %d %s routes, so it is now sent at most %d; "+
		"raise the limit on the router and run tidegate speaker unquarantine %s on each node, or set max_prefix to the router's limit",
		l.RejectedCount, f, l.Allowed, r.Name)
}

// prefixLimits holds the max-prefix limits that were learned from one router.
type prefixLimits struct {
	*routerEnv
	byFamily map[flowspec.Family]*plan.PrefixLimit
	// acceptedCounts holds, per family, the highest number of routes that the router kept for long
	// enough to count as accepted. It is nil until a session has ended because of a max-prefix
	// limit.
	acceptedCounts map[flowspec.Family]int
	// enforcementDelay is the time that the router may need to enforce its limit. It is zero unless
	// the router was observed to react late.
	enforcementDelay time.Duration
}

// learnLimit updates the learned limits from the NOTIFICATION that ended a session. If the session
// ended because of a max-prefix limit, it returns an explanation for the operator. It returns "" if
// the session ended for another reason or the family cannot be determined.
func (ls *prefixLimits) learnLimit(rib *ribOut, notification *session.Notification, ended wanted.Instant, now time.Time) (why string) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if notification.IsAdministrative() {
		ls.byFamily, ls.enforcementDelay = nil, 0 // The router's operator may have raised the limit.
	}
	if !notification.IsMaxPrefix() {
		return ""
	}
	sentCounts, accepted := make(map[flowspec.Family]int), make(map[flowspec.Family]int)
	newest := maxEnforcementDelay
	for _, e := range rib.table {
		if at := rib.peer.sentAt(&e.announcement); at != 0 {
			sentCounts[e.checked.Family()]++
			age := time.Duration(ended - at)
			newest = min(newest, age)
			if age >= ls.enforcementTimeout() {
				accepted[e.checked.Family()]++
			}
		}
	}
	// If the router had accepted at least this many routes before, its limit must have been
	// lowered.
	lowered := len(sentCounts) > 0
	for f, count := range sentCounts {
		accepted[f] = max(accepted[f], ls.acceptedCounts[f])
		lowered = lowered && accepted[f] >= count
	}
	if lowered {
		clear(accepted)
		if newest < maxEnforcementDelay {
			// Or the limit is unchanged, and the router just takes this long to enforce it.
			ls.enforcementDelay = max(ls.enforcementDelay, min(2*newest, maxEnforcementDelay))
		}
	}
	ls.acceptedCounts = accepted
	if f, most, known := notification.PrefixLimit(); known {
		if most >= sentCounts[f] { // The router counts routes differently than we do.
			most = max(1, sentCounts[f]-1)
		}
		accepted[f] = min(accepted[f], most)
		return ls.setLimit(f, plan.PrefixLimit{Allowed: most, RejectedCount: most + 1}, now)
	}
	f := likelyExceededFamily(sentCounts, accepted)
	if f == 0 {
		return ""
	}
	return ls.setLimit(f, plan.PrefixLimit{Allowed: (accepted[f] + sentCounts[f]) / 2, RejectedCount: sentCounts[f]}, now)
}

// enforcementTimeout returns how long a router may take to end a session that has too many routes.
// A router that has reacted late before is given more time.
func (ls *prefixLimits) enforcementTimeout() time.Duration {
	return max(ls.cfg.provenAfter, ls.enforcementDelay)
}

// likelyExceededFamily guesses which family exceeded the max-prefix limit when the NOTIFICATION
// does not specify it. It picks a family with more routes sent than the router is known to accept.
// If both qualify, it picks the one with more routes, because most routers have one limit per
// family. After a wrong guess the router ends the next session too, and eventually the other family
// has more routes. The result is 0 if no family qualifies.
func likelyExceededFamily(sent, accepted map[flowspec.Family]int) flowspec.Family {
	var out flowspec.Family
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if sent[f] > accepted[f] && sent[f] > sent[out] {
			out = f
		}
	}
	return out
}

// setLimit stores l as the limit for family f, sets the delay before the next probe, and returns
// the explanation for the operator. The caller must hold mu.
func (ls *prefixLimits) setLimit(f flowspec.Family, l plan.PrefixLimit, now time.Time) string {
	l.SessionEndedAt, l.ProbeDelay = now, minProbeDelay
	switch failed := ls.byFamily[f] != nil && ls.byFamily[f].Probing; {
	case realLimitMayBeHigher(&l) && !failed:
		l.ProbeDelay = 0 // Probe soon, because many routes may be excluded needlessly.
	case !realLimitMayBeHigher(&l) && failed:
		l.ProbeDelay = min(max(minProbeDelay, 2*ls.byFamily[f].ProbeDelay), maxProbeDelay)
	}
	if ls.byFamily == nil {
		ls.byFamily = make(map[flowspec.Family]*plan.PrefixLimit)
	}
	ls.byFamily[f] = &l
	ls.log.Error("router's max-prefix limit is lower than max_prefix in its Router document",
		"family", f, "had", l.RejectedCount, "hears", l.Allowed)
	return explainForOperator(&l, f, &ls.assigned.router)
}

// scheduleProbes reschedules the max-prefix probes for a session that came up at upSince. It
// restarts the observation period of running probes. It schedules a new probe if the router
// accepted this session soon after it ended the last one because of its limit. The caller must hold
// mu.
func (ls *prefixLimits) scheduleProbes(upSince, now time.Time) {
	for _, l := range ls.byFamily {
		if l.Probing {
			l.ProbeAt = now.Add(2 * ls.enforcementTimeout())
		}
		if !l.SessionEndedAt.IsZero() && upSince.Sub(l.SessionEndedAt) < quickReconnect {
			l.ProbeAt = now.Add(max(l.ProbeDelay, 2*ls.enforcementTimeout()))
			if ls.cfg.TrialAfter != nil {
				// The nodes of a cluster probe one after another.
				l.ProbeAt = l.ProbeAt.Add(ls.cfg.TrialAfter())
			}
		}
		l.SessionEndedAt = time.Time{}
	}
}

// advanceLimitProbes starts and ends the probes that test whether the router now accepts more
// routes than its learned max-prefix limit.
func (n *peerWorker) advanceLimitProbes(now time.Time) {
	if n.rib.backlog > 0 {
		n.limits.restartProbeTimers(now)
		return
	}
	if !n.peer.established || !n.limits.anyProbeDue(&n.rib.budget, now) || !n.tryAcquireTurn() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for f, l := range n.limits.byFamily {
		switch {
		case !isProbeDue(l, now, n.rib.budget.FamilyBudgetFor(f)):
		case !l.Probing:
			l.Allowed = (l.Allowed + l.RejectedCount + 1) / 2
			l.Probing = true
			l.ProbeAt = now.Add(2 * n.limits.enforcementTimeout())
			n.log.Info("sending more routes to test the router's max-prefix limit", "family", f, "routes", l.Allowed)
		default:
			l.Probing = false
			l.ProbeDelay = minProbeDelay
			l.ProbeAt = now.Add(minProbeDelay)
			if realLimitMayBeHigher(l) {
				l.ProbeAt = now
			}
			count := n.rib.routesPerFamily()[f]
			n.limits.acceptedCounts[f] = count
			if count >= l.RejectedCount {
				delete(n.limits.byFamily, f)
				n.log.Info("router accepts more routes than before; learned max-prefix limit cleared", "family", f, "routes", count)
			}
		}
	}
	n.rib.selectAdditionalRoutes(now)
}

// restartProbeTimers restarts the observation period of the running probes. It is called while
// routes are still waiting to be sent, because the router cannot reject routes that it has not
// received.
func (ls *prefixLimits) restartProbeTimers(now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.byFamily {
		if l.Probing {
			l.ProbeAt = now.Add(2 * ls.enforcementTimeout())
		}
	}
}

// anyProbeDue reports whether a probe for any family should start or end now.
func (ls *prefixLimits) anyProbeDue(b *plan.RouteBudget, now time.Time) bool {
	for f, l := range ls.byFamily {
		if isProbeDue(l, now, b.FamilyBudgetFor(f)) {
			return true
		}
	}
	return false
}

// routesPerFamily returns the number of routes that the router has or may still have, indexed by
// family. Routes with an unacknowledged withdrawal are included only if a max-prefix limit was
// learned. The caller must hold mu.
func (rib *ribOut) routesPerFamily() [flowspec.IPv6 + 1]int {
	out := rib.tableSizes
	if len(rib.limits.byFamily) == 0 {
		return out
	}
	for k, a := range rib.withdrawing {
		if rib.table[k] == nil {
			out[a.checked.Family()]++
		}
	}
	return out
}
