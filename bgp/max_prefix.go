package bgp

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// A router that has more routes than its max-prefix limit ends the session with a Cease (RFC 4486), and with it every
// route goes. No rule is to blame: the router's document promises more than the router takes. What it takes is learned for
// each family, from the NOTIFICATION if that carries the bound, else from how many routes the router had when it ended the
// session. It hears no more than that until the document changes, somebody works on the session at the router, an operator
// releases it, or a probe shows that the limit was raised.

// limit is how many routes of one family a router was found to take.
type limit struct {
	most  int       // that the router hears now
	over  int       // with so many it ended the session
	ended time.Time // when it did

	// A probe lets the router hear more. It ends the session if that is too much, so it is made only where the router takes the
	// next session by itself, and only while routes wait for room: at once as long as the limit lies somewhere between most and
	// over, and seldom to find out whether it was raised.
	probeAt time.Time     // zero: none
	probing bool          // since probeAt
	wait    time.Duration // before the next one
}

const (
	// firstProbe and lastProbe bound how long a probe waits after the last one that failed.
	firstProbe = 5 * time.Minute
	lastProbe  = time.Hour
	// soonBack is how soon a router must take the next session for a probe to be made.
	soonBack = 15 * time.Second
	// slowest bounds how long a probe waits for the router's objection.
	slowest = 2 * time.Minute
)

// reached reports whether a router that has so many routes takes no more. A nil limit is none.
func (l *limit) reached(routes int) bool { return l != nil && routes >= l.most }

// open reports whether the router may take more than it hears, without having raised its limit.
func (l *limit) open() bool { return l.most+1 < l.over }

// due reports whether a probe ends now, or begins since routes of the family's share wait for room.
func (l *limit) due(now time.Time, s *share) bool {
	timeReached := !l.probeAt.IsZero() && !now.Before(l.probeAt)
	return timeReached && (l.probing || s.over.size > 0)
}

// why says what the router did, and what to do.
func (l *limit) why(f flowspec.Family, r *wanted.Router) string {
	return fmt.Sprintf("the router's max-prefix limit is lower than the max_prefix of its document: it ended the session when it had %d %s routes, so it receives %d at most; "+
		"raise the limit on the router and run tidegate speaker unquarantine %s on each node, or write the router's limit as max_prefix", l.over, f, l.most, r.Name)
}

// prefixLimits are the max-prefix limits that were learned from one router.
type prefixLimits struct {
	*routerEnv
	byFamily map[flowspec.Family]*limit
	taken    map[flowspec.Family]int // the most routes that the router held for long; nil before a session ended for their number
	slowness time.Duration           // how late it may enforce its limit, if that is later than usual
}

// learnLimit learns from the end of a session for how many routes of a family it was. It returns why the session ended, and
// nothing if it was not for that.
func (ls *prefixLimits) learnLimit(rib *ribOut, said *session.Notification, ended wanted.Instant, now time.Time) (why string) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if said.Administrative() {
		ls.byFamily, ls.slowness = nil, 0 // perhaps it was raised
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
	lowered := len(had) > 0 // below what the router has had for long
	for f, count := range had {
		borne[f] = max(borne[f], ls.taken[f])
		lowered = lowered && borne[f] >= count
	}
	if lowered {
		clear(borne)
		if newest < slowest { // or it counts so late
			ls.slowness = max(ls.slowness, min(2*newest, slowest))
		}
	}
	ls.taken = borne
	if f, most, known := said.Limit(); known {
		if most >= had[f] { // it counts otherwise than we do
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

// objectsAfter is how long a router may take to end a session with too many routes. One that took longer once gets more time.
func (ls *prefixLimits) objectsAfter() time.Duration { return max(ls.cfg.provenAfter, ls.slowness) }

// likelyOver is the family that a router most likely means that does not say of which it had too many routes: one of which it had
// more than it is known to take, and of two the one with more routes, since most routers have one limit for each. If that was wrong the
// router ends the next session too, and in the end the other family has more. It is 0 if there is none.
func likelyOver(had, takes map[flowspec.Family]int) flowspec.Family {
	var out flowspec.Family
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if had[f] > takes[f] && had[f] > had[out] {
			out = f
		}
	}
	return out
}

// setLimit makes l the limit of a family. It runs under mu.
func (ls *prefixLimits) setLimit(f flowspec.Family, l limit, now time.Time) string {
	l.ended, l.wait = now, firstProbe
	switch failed := ls.byFamily[f] != nil && ls.byFamily[f].probing; {
	case l.open() && !failed:
		l.wait = 0 // many routes may wait for nothing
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

// returned notes that the router has taken a session, at upSince. It runs under mu.
func (ls *prefixLimits) returned(upSince, now time.Time) {
	for _, l := range ls.byFamily {
		if l.probing {
			l.probeAt = now.Add(2 * ls.objectsAfter())
		}
		if !l.ended.IsZero() && upSince.Sub(l.ended) < soonBack {
			l.probeAt = now.Add(max(l.wait, 2*ls.objectsAfter()))
			if ls.cfg.TrialAfter != nil {
				l.probeAt = l.probeAt.Add(ls.cfg.TrialAfter()) // one node after the other
			}
		}
		l.ended = time.Time{}
	}
}

// probe finds out whether the router takes more routes by now, where some wait for room.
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

// prolongProbes counts the time of the probes from now: the router cannot object to routes that it has not heard.
func (ls *prefixLimits) prolongProbes(now time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	for _, l := range ls.byFamily {
		if l.probing {
			l.probeAt = now.Add(2 * ls.objectsAfter())
		}
	}
}

// probeDue reports whether a probe begins or ends now.
func (ls *prefixLimits) probeDue(b *budget, now time.Time) bool {
	for f, l := range ls.byFamily {
		if l.due(now, b.of(f)) {
			return true
		}
	}
	return false
}

// has is how many routes of each family the router has or may still have. Those that are leaving count only where there is a limit. It runs
// under mu.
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
