package bgp

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// transport is the part of session.Session that a peer uses. Tests substitute a fake.
type transport interface {
	Events() []session.Event
	Send([]session.Update) error
	SendEndOfRIB() error
	Unacknowledged() (q session.SendQueue, known bool)
	Close()
}

// peer holds the session state of one router: when to dial it, whether it is reading, and why its
// session is down.
type peer struct {
	*routerEnv
	families      []flowspec.Family // families negotiated for the session
	established   bool
	stuck         bool
	state         wanted.SessionState
	since         wanted.Instant
	upSince       time.Time
	holdTime      time.Duration // negotiated hold time
	connectAt     time.Time
	shortSessions int // number of consecutive short sessions
	acks          ackTracker
	lastSent      uint64
	lastProgress  time.Time
	lastError     string
	lastCause     failureCause // the kind of failure that lastError describes
	lastErrorAt   wanted.Instant
	ceased        bool // the last session ended with a Cease
	// sendRecordsStale is true while the announcements' send times and states, and the counters in
	// sendProgress, still describe an earlier session. See ribOut.clearSendRecords.
	sendRecordsStale bool

	// The fields below belong to the worker's goroutine.
	conn        transport // nil while the router is not dialled
	label       string    // value of the pprof label LabelEngine
	updateCache *session.UpdateCache
	// failedAttempts counts the consecutive connection attempts that did not establish a session.
	failedAttempts int
	awaited        awaitedMessage
	// awaitingTurn holds the Established event while the new session waits for a turn (see
	// turnQueue) in which to send the initial table. It is nil otherwise.
	awaitingTurn *session.Established
	// pendingEnd describes the end of the last session until learnFromSessionEnd has processed it.
	pendingEnd *sessionEnd
	outbox     *outbox // nil unless the session is established
	// stopOutbox is closed to stop the outbox goroutine. The WaitGroup writer waits for that
	// goroutine.
	stopOutbox chan struct{}
	writer     sync.WaitGroup
	// mayHoldStaleRoutes is true if the router may retain routes of an earlier session until
	// End-of-RIB (graceful restart).
	mayHoldStaleRoutes bool
	// endOfRIBDeferred is true while End-of-RIB is deferred and has not been queued yet.
	endOfRIBDeferred bool
	// refreshFamilies lists the families for which the router has sent a ROUTE-REFRESH that is not
	// being served yet.
	refreshFamilies []flowspec.Family
	// refreshQueue holds the announcements that remain to be sent for the ROUTE-REFRESH that is
	// being served.
	refreshQueue []*announcement
}

// sessionEnd records how and when a session ended.
type sessionEnd struct {
	session.Ended
	at wanted.Instant
	// suspicious is true if the router closed the connection without a NOTIFICATION, and a rule may
	// be the cause.
	suspicious bool
}

// sentAt returns the time at which the announcement was written in the current session, or 0 if it
// has not been written.
func (s *peer) sentAt(a *announcement) wanted.Instant {
	if s.sendRecordsStale {
		return 0
	}
	return wanted.Instant(a.sentAt.Load())
}

// sameSessionSettings reports whether a and b agree in all settings whose change requires a new
// session.
func sameSessionSettings(a, b *wanted.Router) bool {
	return a.Address == b.Address && guard.PortOf(a) == guard.PortOf(b) && a.ASN == b.ASN && a.Carries == b.Carries &&
		slices.Equal(a.Families(), b.Families()) &&
		a.Password == b.Password && a.TTLSecurity == b.TTLSecurity && a.Multihop == b.Multihop && a.HoldTime == b.HoldTime && a.Unusable == b.Unusable
}

// minRetryDelay and maxRetryDelay bound the exponential backoff between connection attempts that do
// not establish a session.
const (
	minRetryDelay = 250 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// A session that ends within shortSession counts as short. After consecutive short sessions, the
// delay before the router is dialled again doubles up to maxBackoff.
const (
	shortSession = 30 * time.Second
	maxBackoff   = 30 * time.Second
)

// disconnect ends the session or the connection attempt. It waits for the outbox goroutine, so
// nothing is written after it returns.
func (s *peer) disconnect() {
	if s.conn != nil {
		s.conn.Close()
	}
	if s.stopOutbox != nil {
		close(s.stopOutbox)
		s.writer.Wait()
	}
	s.conn = nil
	s.awaited = awaitedMessage{}
	s.awaitingTurn = nil
	s.stopOutbox = nil
}

// recordFailedAttempt records why a connection attempt did not establish a session, and schedules
// the next attempt.
func (s *peer) recordFailedAttempt(ev session.Ended, now time.Time) {
	s.connectAt = now.Add(min(maxRetryDelay, minRetryDelay<<min(s.failedAttempts, 10)))
	s.failedAttempts++
	if !s.isCloseAfterKnownFailure(ev) {
		s.mu.Lock()
		s.setLastError(explainFailedAttempt(ev, &s.assigned.router, &s.cfg))
		s.mu.Unlock()
	}
}

// recordSessionDown resets the session state, records the failure and schedules the next connection
// attempt. The caller must hold mu.
func (s *peer) recordSessionDown(why failure, ceased bool, now time.Time) {
	if now.Sub(s.upSince) < shortSession {
		s.connectAt = now.Add(min(maxBackoff, time.Second<<min(s.shortSessions, 10)>>1))
		s.shortSessions++
	} else {
		s.connectAt, s.shortSessions = now, 0
	}
	s.established = false
	s.stuck = false
	s.ceased = ceased
	s.outbox = nil
	s.refreshFamilies = nil
	s.refreshQueue = nil
	s.families = nil
	s.setLastError(why)
	s.setState(wanted.SessionConnecting)
	s.log.Warn("BGP session is down", "why", why.text)
}

func (s *peer) setState(state wanted.SessionState) {
	if s.state != state {
		s.state, s.since = state, s.elapsed()
	}
}

func (s *peer) setLastError(why failure) {
	s.lastError = why.text
	s.lastCause = why.cause
	s.lastErrorAt = s.elapsed()
}

// canCarryRoute reports whether the session is established and has negotiated the kind and address
// family of route j.
func (s *peer) canCarryRoute(j *guard.CheckedRoute) bool {
	return s.established && s.assigned.router.Carries == j.Route.Kind && slices.Contains(s.families, j.Family())
}

// lacksNeededFamily reports whether the plan has routes for the router in a configured address
// family that the session has not negotiated.
func (s *peer) lacksNeededFamily() bool {
	r := &s.assigned.router
	return slices.ContainsFunc(r.Families(), func(f flowspec.Family) bool {
		return !slices.Contains(s.families, f) && s.assigned.plan.Classes[plan.RouteClass{Kind: r.Carries, Family: f, Group: r.Group}] > 0
	})
}

// connect dials the router if there is no connection, the backoff has elapsed and the router may be
// dialled.
func (s *peer) connect(ctx context.Context, now time.Time) {
	if why := s.reasonNotToDial(); why != "" {
		s.markUnusable(why)
		return
	}
	if s.conn != nil || s.connectAt.After(now) {
		return
	}
	r := s.assigned.router
	r.Port = guard.PortOf(&r)
	s.conn = s.dial(ctx, session.Config{
		ASN: s.cfg.ASN, RouterID: s.cfg.RouterID, Source: s.cfg.Source(&r), HoldTime: s.proposedHoldTime(), RestartTime: s.cfg.RestartTime,
		Router: r, Label: s.label, Connecting: s.cfg.Connecting, Wake: s.wake, Cache: s.updateCache, Log: s.log,
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setState(wanted.SessionConnecting)
}

// dial starts a connection attempt to a router.
func (s *peer) dial(ctx context.Context, cfg session.Config) transport {
	if s.cfg.dial != nil {
		return s.cfg.dial(cfg)
	}
	return session.Dial(ctx, cfg)
}

// reasonNotToDial returns the reason why the router must not be dialled, or "" if it may be dialled.
func (s *peer) reasonNotToDial() string {
	r := &s.assigned.router
	if s.cfg.Quarantined != nil {
		if why := s.cfg.Quarantined(r.Address); why != "" {
			return why
		}
	}
	return guard.UnusableReason(r)
}

// markUnusable puts the session into the invalid state and logs why the router is not dialled.
// Repeated calls with the same reason do nothing.
func (s *peer) markUnusable(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == wanted.SessionInvalid && s.lastError == why {
		return
	}
	s.setLastError(failure{text: why})
	s.setState(wanted.SessionInvalid)
	s.counters.unusable++
	s.log.Error("not connecting to the router", "why", why)
}

// proposedHoldTime returns the hold time that our OPEN proposes to the router.
func (s *peer) proposedHoldTime() time.Duration { return s.cfg.holdTimeFor(&s.assigned.router) }

// A mismatch in the settings of the two sides rarely produces an error, because one side just drops
// the other's packets. If the router applies its settings only after accepting the connection, the
// TCP handshake succeeds, and the only symptom is that no further messages arrive.

// handshakeWarnAfter is how long the speaker waits for the router's OPEN, or for the KEEPALIVE
// after it, before it reports the likely cause. Routers normally respond within milliseconds.
const handshakeWarnAfter = 3 * time.Second

// awaitedMessage describes the handshake message (OPEN or KEEPALIVE) that the speaker is waiting
// for. The zero value means that none is awaited.
type awaitedMessage struct {
	since       time.Time
	likelyCause string // likelyCause is the error text to report if the message does not arrive.
}

// checkHandshakeTimeout records an overdue OPEN or KEEPALIVE as the router's last error, and aborts
// the attempt after the hold time (RFC 4271 section 8.2.2). GoBGP v4.13.0 would wait four minutes
// for the OPEN and indefinitely for the KEEPALIVE, even if the problem were fixed in the meantime.
func (s *peer) checkHandshakeTimeout(now time.Time) {
	a := s.awaited
	if a.since.IsZero() || now.Sub(a.since) < handshakeWarnAfter {
		return
	}
	known := s.lastError == a.likelyCause
	s.mu.Lock()
	s.setLastError(noResponseFailure(&s.assigned.router, a.likelyCause))
	s.mu.Unlock()
	if !known {
		s.log.Warn("router does not respond during the BGP handshake", "why", a.likelyCause)
	}
	if now.Sub(a.since) >= s.proposedHoldTime() {
		s.connectAt = now
		s.disconnect()
	}
}

// knownFailureWindow is how long after a timeout or a NOTIFICATION a closed connection is
// attributed to that earlier failure.
const knownFailureWindow = wanted.Instant(time.Minute)

// isCloseAfterKnownFailure reports whether ev is a plain close that follows a recently recorded
// timeout or NOTIFICATION. Routers reject connections for a while after an aborted one, and the
// earlier error is more informative than the close.
func (s *peer) isCloseAfterKnownFailure(ev session.Ended) bool {
	explained := s.lastCause == causeNotification || s.lastCause == noResponseCause(&s.assigned.router)
	recent := s.elapsed() < s.lastErrorAt+knownFailureWindow
	return ev.ClosedSilently() && explained && recent
}

// wasSilentSinceEstablished reports whether ev is the expiry of the hold timer in a session in
// which the router sent nothing after the handshake.
func (s *peer) wasSilentSinceEstablished(ev session.Ended, now time.Time) bool {
	return ev.Received == nil && ev.Sent.HoldTimerExpired() && now.Sub(s.upSince) < s.holdTime+time.Second
}

func explainMissingOpen(r *wanted.Router) string {
	if r.TTLSecurity {
		return "the router accepts the TCP connection, but no OPEN arrives: " +
			"most likely TTL security is set only on this node, or the router is more than one hop away"
	}
	return "the router accepts the TCP connection, but no OPEN arrives: " +
		"most likely it requires TTL security, which this node does not use, or an access list drops some of the packets"
}

func explainMissingKeepalive(r *wanted.Router) string {
	const begin = "the router sends an OPEN but does not confirm ours with a KEEPALIVE: "
	if r.TTLSecurity {
		return begin + "most likely an access list drops some of the packets, or the router hangs"
	}
	return begin + "most likely the router requires TTL security (ttl_security), which this node does not use, " +
		"or an access list drops some of the packets"
}

func explainSilentSession(r *wanted.Router) string {
	const begin = "the hold timer expired, and nothing was received from the router since the session came up: "
	if r.TTLSecurity {
		return begin + "most likely the network path failed, or the router hangs"
	}
	return begin + "most likely the router requires TTL security (ttl_security), which this node does not use, or the network path failed"
}
