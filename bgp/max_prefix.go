package bgp

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// A router that receives more routes than its max-prefix limit allows ends the session with a Cease
// (RFC 4486), and drops all our routes. No single rule is at fault: the Router document specifies a
// higher limit than the router enforces. The speaker learns the real limit per address family, from
// the NOTIFICATION if that includes the limit, and otherwise from the number of routes that the
// router had when it ended the session. The router is then sent no more than that until its
// document changes, it ends a session for an administrative reason, an operator releases the limit,
// or a probe shows that the limit was raised.

// prefixLimit is the learned max-prefix limit of one router for one address family.
type limit struct {
	most int // allowed is the number of routes that the router may currently receive.
	over int // rejectedCount is the number of routes at which the router ended the session.
	// sessionEndedAt is when the router ended the session. It is reset to zero when the next
	// session starts.
	ended time.Time

	// A probe raises allowed to test whether the router accepts more routes. A failed probe ends
	// the session, so probes are made only if the router accepts the next session promptly, and
	// only while routes are excluded by the budget. They follow each other quickly while the exact
	// limit is unknown, somewhere between allowed and rejectedCount. After that they are rare, and
	// test whether the limit was raised.
	// probeAt is when the next probe starts, or when the running probe counts as passed. It is zero
	// if no probe is scheduled.
	probeAt time.Time
	probing bool          // true while a probe is running
	wait    time.Duration // delay before the next probe
}

const (
	// minProbeDelay and maxProbeDelay bound the delay between a failed probe and the next one.
	firstProbe = 5 * time.Minute
	lastProbe  = time.Hour
	// quickReconnect is the time within which a router must accept a new session for probes to be
	// scheduled.
	soonBack = 15 * time.Second
	// maxEnforcementDelay caps the time that a router is assumed to need to enforce its max-prefix
	// limit.
	slowest = 2 * time.Minute
)

// isReached reports whether a router that has the given number of routes may receive no more. It
// returns false if l is nil.
func (l *limit) reached(routes int) bool { return l != nil && routes >= l.most }

// isInexact reports whether the router's real limit may be higher than allowed, because some route
// counts between allowed and rejectedCount are untested.
func (l *limit) open() bool { return l.most+1 < l.over }

// isProbeDue reports whether the running probe has lasted long enough to end, or whether a
// scheduled probe should start because s has excluded routes.
func (l *limit) due(now time.Time, s *share) bool {
	timeReached := !l.probeAt.IsZero() && !now.Before(l.probeAt)
	return timeReached && (l.probing || s.over.size > 0)
}

// explanation returns a message for the operator that describes the learned limit and how to
// resolve it.
func (l *limit) why(f flowspec.Family, r *wanted.Router) string {
	return fmt.Sprintf("the router's max-prefix limit is lower than the max_prefix of its document: it ended the session when it had %d %s routes, so it receives %d at most; "+
		"raise the limit on the router and run tidegate speaker unquarantine %s on each node, or write the router's limit as max_prefix", l.over, f, l.most, r.Name)
}

// prefixLimits holds the max-prefix limits that were learned from one router.
type prefixLimits struct {
	*routerEnv
	byFamily map[flowspec.Family]*limit
	// acceptedCounts holds, per family, the highest number of routes that the router kept for long
	// enough to count as accepted. It is nil until a session has ended because of a max-prefix
	// limit.
	taken map[flowspec.Family]int
	// enforcementDelay is the time that the router may need to enforce its limit. It is zero unless
	// the router was observed to react late.
	slowness time.Duration
}

// learnLimit updates the learned limits from the NOTIFICATION that ended a session. If the session
// ended because of a max-prefix limit, it returns an explanation for the operator. It returns "" if
// the session ended for another reason or the family cannot be determined.
func (ls *prefixLimits) learnLimit(rib *ribOut, said *session.Notification, ended wanted.Instant, now time.Time) (why string) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if said.Administrative() {
		ls.byFamily, ls.slowness = nil, 0 // The router's operator may have raised the limit.
	}
	if !said.MaxPrefix() {
		return ""
	}
	had, borne := make(map[flowspec.Family]int), make(map[flowspec.Family]int)
	newest := slowest
	for _, e := range rib.table {
		if at := rib.peer.sentAt(&e.a); at != 0 {
			had[e.j.family()]++
			age := time.Duration(ended - at)
			newest = min(newest, age)
			if age >= ls.objectsAfter() {
				borne[e.j.family()]++
			}
		}
	}
	// The limit was lowered if the router had accepted at least these route counts before.
	lowered := len(had) > 0
	for f, count := range had {
		borne[f] = max(borne[f], ls.taken[f])
		lowered = lowered && borne[f] >= count
	}
	if lowered {
		clear(borne)
		if newest < slowest { // Alternatively, the router enforces its limit this late.
			ls.slowness = max(ls.slowness, min(2*newest, slowest))
		}
	}
	ls.taken = borne
	if f, most, known := said.Limit(); known {
		if most >= had[f] { // The router counts routes differently than we do.
			most = max(1, had[f]-1)
		}
		borne[f] = min(borne[f], most)
		return ls.setLimit(f, limit{most: most, over: most + 1}, now)
	}
	f := likelyOver(had, borne)
	if f == 0 {
		return ""
	}
	return ls.setLimit(f, limit{most: (borne[f] + had[f]) / 2, over: had[f]}, now)
}

// enforcementTimeout returns how long a router may take to end a session that has too many routes.
// A router that has reacted late before is given more time.
func (ls *prefixLimits) objectsAfter() time.Duration { return max(ls.cfg.provenAfter, ls.slowness) }

// likelyExceededFamily guesses which family exceeded the max-prefix limit when the NOTIFICATION
// does not specify it. It picks a family with more routes sent than the router is known to accept.
// If both qualify, it picks the one with more routes, because most routers have one limit per
// family. After a wrong guess the router ends the next session too, and eventually the other family
// has more routes. The result is 0 if no family qualifies.
func likelyOver(had, takes map[flowspec.Family]int) flowspec.Family {
	var out flowspec.Family
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if had[f] > takes[f] && had[f] > had[out] {
			out = f
		}
	}
	return out
}

// setLimit stores l as the limit for family f, sets the delay before the next probe, and returns
// the explanation for the operator. The caller must hold mu.
func (ls *prefixLimits) setLimit(f flowspec.Family, l limit, now time.Time) string {
	l.ended, l.wait = now, firstProbe
	switch failed := ls.byFamily[f] != nil && ls.byFamily[f].probing; {
	case l.open() && !failed:
		l.wait = 0 // Probe soon, because many routes may be excluded needlessly.
	case !l.open() && failed:
		l.wait = min(max(firstProbe, 2*ls.byFamily[f].wait), lastProbe)
	}
	if ls.byFamily == nil {
		ls.byFamily = make(map[flowspec.Family]*limit)
	}
	ls.byFamily[f] = &l
	ls.log.Error("the router takes fewer routes than its document says", "family", f, "had", l.over, "hears", l.most)
	return l.why(f, &ls.assigned.router)
}

// scheduleProbes reschedules the probes for a session that came up at upSince. It prolongs running
// probes, and schedules new ones if the router accepted the session quickly after enforcing its
// limit. The caller must hold mu.
func (ls *prefixLimits) returned(upSince, now time.Time) {
	for _, l := range ls.byFamily {
		if l.probing {
			l.probeAt = now.Add(2 * ls.objectsAfter())
		}
		if !l.ended.IsZero() && upSince.Sub(l.ended) < soonBack {
			l.probeAt = now.Add(max(l.wait, 2*ls.objectsAfter()))
			if ls.cfg.TrialAfter != nil {
				// The nodes of a cluster probe one after another.
				l.probeAt = l.probeAt.Add(ls.cfg.TrialAfter())
			}
		}
		l.ended = time.Time{}
	}
}

// advanceLimitProbes starts and ends the probes that test whether the router now accepts more
// routes than its learned max-prefix limit.
func (n *neighbour) probe(now time.Time) {
	if n.rib.backlog > 0 {
		n.limits.prolongProbes(now)
		return
	}
	if !n.peer.established || !n.limits.probeDue(&n.rib.budget, now) || !n.inTurn() {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for f, l := range n.limits.byFamily {
		switch {
		case !l.due(now, n.rib.budget.of(f)):
		case !l.probing:
			l.most = (l.most + l.over + 1) / 2
			l.probing = true
			l.probeAt = now.Add(2 * n.limits.objectsAfter())
			n.log.Info("the router is tried with more routes", "family", f, "routes", l.most)
		default:
			l.probing = false
			l.wait = firstProbe
			l.probeAt = now.Add(firstProbe)
			if l.open() {
				l.probeAt = now
			}
			count := n.rib.has()[f]
			n.limits.taken[f] = count
			if count >= l.over {
				delete(n.limits.byFamily, f)
				n.log.Info("the router takes more routes than before", "family", f, "routes", count)
			}
		}
	}
	n.rib.chooseMore(now)
}

// prolongProbes restarts the observation period of the running probes. It is called while routes
// are still waiting to be sent, because the router cannot reject routes that it has not received.
func (ls *prefixLimits) prolongProbes(now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.byFamily {
		if l.probing {
			l.probeAt = now.Add(2 * ls.objectsAfter())
		}
	}
}

// anyProbeDue reports whether a probe for any family should start or end now.
func (ls *prefixLimits) probeDue(b *budget, now time.Time) bool {
	for f, l := range ls.byFamily {
		if l.due(now, b.of(f)) {
			return true
		}
	}
	return false
}

// routesPerFamily returns the number of routes that the router has or may still have, indexed by
// family. Routes with an unacknowledged withdrawal are included only if a max-prefix limit was
// learned. The caller must hold mu.
func (rib *ribOut) has() [flowspec.IPv6 + 1]int {
	out := rib.inTable
	if len(rib.limits.byFamily) == 0 {
		return out
	}
	for k, a := range rib.leaving {
		if rib.table[k] == nil {
			out[a.j.family()]++
		}
	}
	return out
}
