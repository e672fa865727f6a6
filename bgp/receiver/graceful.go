package receiver

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// This file implements graceful restart for the receiving speaker (RFC 4724). When a session fails,
// the neighbour's routes are retained until it reconnects and announces its routes again, or until
// its restart time expires.

// restartCapability is the graceful restart capability in a neighbour's OPEN message (RFC 4724
// section 3).
type restartCapability struct {
	time time.Duration
	// The fields families and unicast hold the FlowSpec and unicast families that the capability
	// lists. The fields kept and keptUnicast hold those for which the neighbour has preserved
	// forwarding state.
	families, unicast []flowspec.Family
	kept, keptUnicast []flowspec.Family
}

const (
	capabilityRestart   = 64     // RFC 4724
	restartTimeMask     = 0x0fff // seconds; the upper four bits are flags
	forwardingStateFlag = 0x80
	restartTupleOctets  = 4
)

// marshalRestart appends the graceful restart capability to caps. The capability describes a router
// that retains the routes of its neighbours but does not restart gracefully itself.
func (o *openMessage) marshalRestart(caps []byte) []byte {
	var families []byte
	for _, f := range o.families {
		families = append(families, 0, byte(f), flowspec.SAFI, 0)
	}
	for _, f := range o.unicast {
		families = append(families, 0, byte(f), safiUnicast, 0)
	}
	caps = append(caps, capabilityRestart, byte(2+len(families)), 0, 0)
	return append(caps, families...)
}

// parseRestart decodes the value of a graceful restart capability. It returns nil if v is too
// short.
func parseRestart(v []byte) *restartCapability {
	if len(v) < 2 {
		return nil
	}
	r := &restartCapability{time: time.Duration(binary.BigEndian.Uint16(v)&restartTimeMask) * time.Second}
	for t := range slices.Chunk(v[2:], restartTupleOctets) {
		if len(t) < restartTupleOctets || t[0] != 0 {
			continue
		}
		f := flowspec.Family(t[1])
		all := &r.families
		kept := &r.kept
		if t[2] == safiUnicast {
			all, kept = &r.unicast, &r.keptUnicast
		} else if t[2] != flowspec.SAFI {
			continue
		}
		*all = append(*all, f)
		if t[3]&forwardingStateFlag != 0 {
			*kept = append(*kept, f)
		}
	}
	return r
}

// staleSession identifies a failed session whose routes are retained, and holds the timer that
// removes them.
type staleSession struct {
	session  SessionID
	timer    *time.Timer
	timedOut bool
}

// shouldRetainRoutes reports whether the routes of session s are retained after it ended with the
// given cause. Both sides must use graceful restart, and the session must have ended without a
// NOTIFICATION or by hold timer expiry.
func (r *Router) shouldRetainRoutes(s *session, cause error) bool {
	var n Notification
	brokeOff := !errors.As(cause, &n) || isHoldTimerExpiry(cause)
	gracefulRestart := r.cfg.Restart > 0 && s.restart != nil && s.restart.time > 0
	return gracefulRestart && !r.closed && brokeOff
}

// isHoldTimerExpiry reports whether the error is a Hold Timer Expired notification from either
// side. A network outage may have caused it, so graceful restart retains the routes (as in RFC
// 8538).
func isHoldTimerExpiry(cause error) bool {
	const holdTimerExpired = 4
	var n Notification
	return errors.As(cause, &n) && n.Code == holdTimerExpired
}

// dropTimedOutStaleRoutes is called for each KEEPALIVE on session s. It drops the stale routes of
// other sessions that ended by hold timer expiry while s was up, and that had the same families.
// The KEEPALIVE shows that only the other neighbour has failed. Its stale routes would prevent the
// remaining neighbours from withdrawing or changing a rule.
func (r *Router) dropTimedOutStaleRoutes(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, old := range r.stale {
		gone := r.sessionByID(old.session)
		sameKind := slices.Equal(gone.Families, s.info.Families) && slices.Equal(gone.Unicast, s.info.Unicast)
		if old.timedOut && sameKind && s.info.Up.Before(gone.Down) {
			r.dropStaleRoutes(id)
			r.notifySessionChange(*gone)
		}
	}
}

// retainRoutes keeps the routes of s as stale for the neighbour's restart time, at most for
// Config.Restart. The caller must hold r.mu.
func (r *Router) retainRoutes(s *session, cause error) {
	r.dropStaleRoutes(s.info.neighbour())
	id, wait := s.info.neighbour(), min(s.restart.time, r.cfg.Restart)
	s.info.KeptUntil = time.Now().Add(wait)
	r.stale[id] = &staleSession{session: s.info.ID, timedOut: isHoldTimerExpiry(cause), timer: time.AfterFunc(wait, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if old := r.stale[id]; old != nil && old.session == s.info.ID {
			r.dropStaleRoutes(id)
			r.notifySessionChange(*r.sessionByID(s.info.ID))
		}
	})}
}

// dropStaleRoutes removes the stale routes of a neighbour's previous session. The caller must hold
// r.mu.
func (r *Router) dropStaleRoutes(id neighbourID) {
	if old := r.stale[id]; old != nil {
		old.timer.Stop()
		r.removeRoutesWhere(old.session, func(*Route) bool { return true })
		r.sessionByID(old.session).KeptUntil = time.Time{}
		delete(r.stale, id)
	}
}

// dropUnpreservedFamilies handles the reconnection of a neighbour with stale routes. It removes the
// routes of each family for which the neighbour has not preserved forwarding state (RFC 4724
// section 4.2). The caller must hold r.mu.
func (r *Router) dropUnpreservedFamilies(s *session) {
	old := r.stale[s.info.neighbour()]
	if old == nil {
		return
	}
	if s.restart == nil {
		r.dropStaleRoutes(s.info.neighbour())
		return
	}
	r.removeRoutesWhere(old.session, func(route *Route) bool {
		if route.Unicast {
			return !slices.Contains(s.restart.keptUnicast, flowspec.Family(afiOf(route.Prefix)))
		}
		return !slices.Contains(s.restart.kept, route.Rule.Match.Family)
	})
	old.timer.Reset(r.cfg.Restart) // in case End-of-RIB never arrives
}

// dropSupersededRoutes removes the neighbour's stale routes that u, an UPDATE on its new session s,
// announces or withdraws. An End-of-RIB marker removes the remaining stale routes of its family.
// The caller must hold r.mu.
func (r *Router) dropSupersededRoutes(s *session, u *updateMessage) {
	old := r.stale[s.info.neighbour()]
	if old == nil || old.session == s.info.ID {
		return
	}
	gone := func(k flowspec.Key) {
		if _, ok := r.table.routes[k][old.session]; ok {
			r.removeRoute(k, old.session, r.seq, time.Now())
		}
	}
	for i := range u.routes {
		gone(u.routes[i].Key)
	}
	for _, k := range u.withdrawn {
		gone(k)
	}
	if u.endOfRIB != 0 {
		r.removeRoutesWhere(old.session, func(route *Route) bool { return !route.Unicast && route.Rule.Match.Family == u.endOfRIB })
	}
	if u.endOfUnicast != 0 {
		r.removeRoutesWhere(old.session, func(route *Route) bool {
			return route.Unicast && flowspec.Family(afiOf(route.Prefix)) == u.endOfUnicast
		})
	}
	if (u.endOfRIB != 0 || u.endOfUnicast != 0) && !r.hasRoutesOf(old.session) {
		r.dropStaleRoutes(s.info.neighbour()) // The restart is complete, so its timer must not fire.
	}
}

// hasRoutesOf reports whether the table has a route of session id. The caller must hold r.mu.
func (r *Router) hasRoutesOf(id SessionID) bool {
	for _, paths := range r.table.routes {
		if _, ok := paths[id]; ok {
			return true
		}
	}
	return false
}

// removeRoutesWhere removes the routes of session id for which f returns true. The caller must hold
// r.mu.
func (r *Router) removeRoutesWhere(id SessionID, f func(*Route) bool) {
	for k, paths := range r.table.routes {
		if route, ok := paths[id]; ok && f(&route) {
			r.removeRoute(k, id, 0, time.Now())
		}
	}
}

// notifySessionChange calls Config.OnSession and wakes the callers of Wait. The caller must hold
// r.mu.
func (r *Router) notifySessionChange(s Session) {
	if r.cfg.OnSession != nil {
		r.cfg.OnSession(s)
	}
	r.wakeWaiters()
}

// sendEndOfRIB sends an End-of-RIB marker for each family of the session (RFC 4724 section 2).
func (s *session) sendEndOfRIB() {
	for _, f := range s.info.Families {
		s.send(typeUpdate, updateBody([]byte{0x80, attrUnreach, 3, 0, byte(f), flowspec.SAFI}))
	}
	for _, f := range s.info.Unicast {
		if f == flowspec.IPv4 {
			s.send(typeUpdate, updateBody(nil))
		} else {
			s.send(typeUpdate, updateBody([]byte{0x80, attrUnreach, 3, 0, byte(f), safiUnicast}))
		}
	}
}
