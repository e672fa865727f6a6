package bgprouter

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Graceful restart as RFC 4724 has it for the receiving speaker: what a neighbour announced stays when its session breaks
// off, until it comes back and has announced everything again, or for as long as it asked.

// restart is what a neighbour says of its own restarts in OPEN (RFC 4724 section 3).
type restart struct {
	time time.Duration
	// kept and keptUnicast are the families whose routes are still good when the neighbour opens this session.
	families, unicast []flowspec.Family
	kept, keptUnicast []flowspec.Family
}

const (
	capabilityRestart  = 64     // RFC 4724
	restartTime        = 0x0fff // seconds, below four bits of flags
	forwardingKept     = 0x80
	restartTupleOctets = 4
)

// marshalRestart is the capability of a router that never restarts gracefully itself, and keeps for others.
func (o *open) marshalRestart(caps []byte) []byte {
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

func parseRestart(v []byte) *restart {
	if len(v) < 2 {
		return nil
	}
	r := &restart{time: time.Duration(binary.BigEndian.Uint16(v)&restartTime) * time.Second}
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
		if *all = append(*all, f); t[3]&forwardingKept != 0 {
			*kept = append(*kept, f)
		}
	}
	return r
}

// stale is what is left of a session that broke off.
type stale struct {
	session  SessionID
	timer    *time.Timer
	timedOut bool
}

// keeps reports whether the routes of s outlive it: it broke off without a word, and the neighbour said that it may.
func (r *Router) keeps(s *session, why error) bool {
	var n Notification
	brokeOff := !errors.As(why, &n) || timedOut(why)
	gracefulRestart := r.cfg.Restart > 0 && s.restart != nil && s.restart.time > 0
	return gracefulRestart && !r.closed && brokeOff
}

// timedOut reports whether a hold timer has expired, on either side. That may be an outage, so routes are kept (as in RFC 8538).
func timedOut(why error) bool {
	const holdTimerExpired = 4
	var n Notification
	return errors.As(why, &n) && n.Code == holdTimerExpired
}

// dropTimedOut is called for each KEEPALIVE of s. If s has outlasted a session of its kind that timed out, only that neighbour has failed.
// Its routes are dropped, since they would keep the others from withdrawing or changing a rule.
func (r *Router) dropTimedOut(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, old := range r.stale {
		gone := &r.sessions[old.session-1]
		sameKind := slices.Equal(gone.Families, s.info.Families) && slices.Equal(gone.Unicast, s.info.Unicast)
		if old.timedOut && sameKind && s.info.Up.Before(gone.Down) {
			r.dropStale(id)
			r.tell(*gone)
		}
	}
}

// keep lets the routes of s be for as long as the neighbour asked, and no longer than this router allows. It runs under mu.
func (r *Router) keep(s *session, why error) {
	r.dropStale(s.info.neighbour())
	id, wait := s.info.neighbour(), min(s.restart.time, r.cfg.Restart)
	s.info.KeptUntil = time.Now().Add(wait)
	r.stale[id] = &stale{session: s.info.ID, timedOut: timedOut(why), timer: time.AfterFunc(wait, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if old := r.stale[id]; old != nil && old.session == s.info.ID {
			r.dropStale(id)
			r.tell(r.sessions[s.info.ID-1])
		}
	})}
}

// dropStale forgets what is left of a neighbour's earlier session. It runs under mu.
func (r *Router) dropStale(id neighbour) {
	if old := r.stale[id]; old != nil {
		old.timer.Stop()
		r.forgetWhere(old.session, func(*Route) bool { return true })
		r.sessions[old.session-1].KeptUntil = time.Time{}
		delete(r.stale, id)
	}
}

// resume judges what was kept when the neighbour is back: a family that it does not say it kept is gone (section 4.2). It
// runs under mu.
func (r *Router) resume(s *session) {
	old := r.stale[s.info.neighbour()]
	if old == nil {
		return
	}
	if s.restart == nil {
		r.dropStale(s.info.neighbour())
		return
	}
	r.forgetWhere(old.session, func(route *Route) bool {
		if route.Unicast {
			return !slices.Contains(s.restart.keptUnicast, flowspec.Family(afiOf(route.Prefix)))
		}
		return !slices.Contains(s.restart.kept, route.Rule.Match.Family)
	})
	old.timer.Reset(r.cfg.Restart) // for a neighbour that never says that it is done
}

// renewed takes an UPDATE of the neighbour's new session into account: it speaks of these keys anew, and at the End-of-RIB
// marker everything of the family that it did not speak of is gone. It runs under mu.
func (r *Router) renewed(s *session, u *update) {
	old := r.stale[s.info.neighbour()]
	if old == nil || old.session == s.info.ID {
		return
	}
	gone := func(k flowspec.Key) {
		if _, ok := r.table.routes[k][old.session]; ok {
			r.forget(k, old.session, r.seq, time.Now())
		}
	}
	for i := range u.routes {
		gone(u.routes[i].Key)
	}
	for _, k := range u.withdrawn {
		gone(k)
	}
	if u.endOfRIB != 0 {
		r.forgetWhere(old.session, func(route *Route) bool { return !route.Unicast && route.Rule.Match.Family == u.endOfRIB })
	}
	if u.endOfUnicast != 0 {
		r.forgetWhere(old.session, func(route *Route) bool {
			return route.Unicast && flowspec.Family(afiOf(route.Prefix)) == u.endOfUnicast
		})
	}
}

// forgetWhere takes those routes of a session out of the table that f picks. It runs under mu.
func (r *Router) forgetWhere(id SessionID, f func(*Route) bool) {
	for k, paths := range r.table.routes {
		if route, ok := paths[id]; ok && f(&route) {
			r.forget(k, id, 0, time.Now())
		}
	}
}

// tell says that something about a session changed. It runs under mu.
func (r *Router) tell(s Session) {
	if r.cfg.OnSession != nil {
		r.cfg.OnSession(s)
	}
	r.notify()
}

// endMarkers are the End-of-RIB markers of a router that has announced what it has (RFC 4724 section 2).
func (s *session) endMarkers() {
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
