package bgp

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// transport is a session.Session.
type transport interface {
	Events() []session.Event
	Send([]session.Update) error
	SendEndOfRIB() error
	Unacknowledged() (q session.SendQueue, known bool)
	Close()
}

// peer is the session state of one router: when it is dialled, whether it reads, and why it is down.
type peer struct {
	*routerEnv
	families     []flowspec.Family // that the session carries
	established  bool
	stuck        bool
	state        wanted.SessionState
	since        wanted.Instant
	upSince      time.Time
	holdTime     time.Duration // negotiated
	connectAt    time.Time
	failures     int // short sessions in a row
	receipt      receipt
	lastSent     uint64
	lastProgress time.Time
	lastError    string
	lastCause    failureCause // the kind of failure that lastError describes
	lastErrorAt  wanted.Instant
	ceased       bool // the last one ended with a Cease
	oldRecords   bool // sentAt, sendState and the sendProgress are still those of an earlier session: see clearRecords

	// What follows is of the router's goroutine alone.
	conn        transport // nil while the router is not dialled
	label       string    // see LabelEngine
	updates     *session.UpdateCache
	attempts    int // in a row that came to no session
	awaited     awaited
	awaitsTurn  *session.Established // the session is up, and waits for its turn to get the routes; nil if it does not
	end         *sessionEnd          // of the last session, until followEnd has had its turn
	outbox      *outbox              // nil unless it is established
	stopOutbox  chan struct{}        // ends writer, the goroutine of outbox
	writer      sync.WaitGroup
	retains     bool              // the router may hold routes of an earlier session until End-of-RIB
	endDeferred bool              // its End-of-RIB is deferred, and not queued yet
	refresh     []flowspec.Family // whose routes the router has asked for again
	repeats     []*announcement   // still to be sent for an earlier such request
}

// sessionEnd is how and when a session ended.
type sessionEnd struct {
	session.Ended
	at         wanted.Instant
	suspicious bool // a close without a NOTIFICATION that rules may have caused
}

// sentAt is when a was written in this session; 0 if it was not.
func (s *peer) sentAt(a *announcement) wanted.Instant {
	if s.oldRecords {
		return 0
	}
	return wanted.Instant(a.sentAt.Load())
}

// sameSession reports whether a session made for a serves b.
func sameSession(a, b *wanted.Router) bool {
	return a.Address == b.Address && portOf(a) == portOf(b) && a.ASN == b.ASN && a.Carries == b.Carries &&
		slices.Equal(a.Families(), b.Families()) &&
		a.Password == b.Password && a.TTLSecurity == b.TTLSecurity && a.Multihop == b.Multihop && a.HoldTime == b.HoldTime && a.Unusable == b.Unusable
}

// firstRetry and lastRetry bound how long it takes until a router is dialled again that lets no session come up.
const (
	firstRetry = 250 * time.Millisecond
	lastRetry  = 2 * time.Second
)

// backoff bounds how often a router is dialled that lets the session come up and then ends it.
const (
	shortSession = 30 * time.Second
	maxBackoff   = 30 * time.Second
)

// disconnect ends the session, or the attempt at one. When it returns nothing is written any more.
func (s *peer) disconnect() {
	if s.conn != nil {
		s.conn.Close()
	}
	if s.stopOutbox != nil {
		close(s.stopOutbox)
		s.writer.Wait()
	}
	s.conn = nil
	s.awaited = awaited{}
	s.awaitsTurn = nil
	s.stopOutbox = nil
}

// notUp notes why an attempt came to no session, and when the next one is made.
func (s *peer) notUp(ev session.Ended, now time.Time) {
	s.connectAt = now.Add(min(lastRetry, firstRetry<<min(s.attempts, 10)))
	s.attempts++
	if !s.followsSilence(ev) {
		s.mu.Lock()
		s.fail(whyNotUp(ev, &s.assigned.router, &s.cfg))
		s.mu.Unlock()
	}
}

// enterDown ends the session state and schedules the next attempt. It runs under mu.
func (s *peer) enterDown(why failure, ceased bool, now time.Time) {
	if now.Sub(s.upSince) < shortSession {
		s.connectAt = now.Add(min(maxBackoff, time.Second<<min(s.failures, 10)>>1))
		s.failures++
	} else {
		s.connectAt, s.failures = now, 0
	}
	s.established = false
	s.stuck = false
	s.ceased = ceased
	s.outbox = nil
	s.refresh = nil
	s.repeats = nil
	s.families = nil
	s.fail(why)
	s.enter(wanted.SessionConnecting)
	s.log.Warn("session is down", "why", why.text)
}

func (s *peer) enter(state wanted.SessionState) {
	if s.state != state {
		s.state, s.since = state, s.elapsed()
	}
}

func (s *peer) fail(why failure) {
	s.lastError = why.text
	s.lastCause = why.cause
	s.lastErrorAt = s.elapsed()
}

// carries reports whether the session is for routes like j.
func (s *peer) carries(j *judged) bool {
	return s.established && s.assigned.router.Carries == j.route.Kind && slices.Contains(s.families, j.family())
}

// lacksFamily reports whether the plan has routes for the router of a family that its session does not carry.
func (s *peer) lacksFamily() bool {
	r := &s.assigned.router
	return slices.ContainsFunc(r.Families(), func(f flowspec.Family) bool {
		return !slices.Contains(s.families, f) && s.assigned.plan.classes[class{r.Carries, f, r.Group}] > 0
	})
}

// connect dials the router when it is time to.
func (s *peer) connect(ctx context.Context, now time.Time) {
	if why := s.whyNot(); why != "" {
		s.leaveAlone(why)
		return
	}
	if s.conn != nil || s.connectAt.After(now) {
		return
	}
	r := s.assigned.router
	r.Port = portOf(&r)
	s.conn = session.Dial(ctx, session.Config{
		ASN: s.cfg.ASN, RouterID: s.cfg.RouterID, Source: s.cfg.Source(&r), HoldTime: s.proposedHoldTime(), RestartTime: s.cfg.RestartTime,
		Router: r, Label: s.label, Connecting: s.cfg.Connecting, Wake: s.wake, Cache: s.updates, Log: s.log,
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.enter(wanted.SessionConnecting)
}

// whyNot says why the router must not be dialled; empty if it may.
func (s *peer) whyNot() string {
	r := &s.assigned.router
	if s.cfg.Quarantined != nil {
		if why := s.cfg.Quarantined(r.Address); why != "" {
			return why
		}
	}
	return whyUnusable(r)
}

// leaveAlone says, once, why the router is not dialled.
func (s *peer) leaveAlone(why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == wanted.SessionInvalid && s.lastError == why {
		return
	}
	s.fail(failure{text: why})
	s.enter(wanted.SessionInvalid)
	s.counts.unusable++
	s.log.Error("router is not dialled", "why", why)
}

// proposedHoldTime is what the router is proposed.
func (s *peer) proposedHoldTime() time.Duration { return s.cfg.holdTime(&s.assigned.router) }

// Settings that differ between the two sides seldom end in an error: one side drops what the other sends. Where TCP
// comes up all the same, because the router applies them to a connection after it has accepted it, silence is all there is.

// openSilence is how long the router's OPEN, or its KEEPALIVE after that, may take until the silence is explained. Routers answer
// within milliseconds.
const openSilence = 3 * time.Second

// awaited is a message with which the router would open the session. The zero value is none.
type awaited struct {
	since time.Time
	why   string // it most likely does not come
}

// explain makes a router's silence its last error, and ends the attempt after the hold time (RFC 4271 section 8.2.2): GoBGP v4.12.0 would wait
// four minutes for the OPEN, and for ever for the KEEPALIVE, whatever is mended meanwhile.
func (s *peer) explain(now time.Time) {
	a := s.awaited
	if a.since.IsZero() || now.Sub(a.since) < openSilence {
		return
	}
	known := s.lastError == a.why
	s.mu.Lock()
	s.fail(silence(&s.assigned.router, a.why))
	s.mu.Unlock()
	if !known {
		s.log.Warn("the router leaves us without an answer", "why", a.why)
	}
	if now.Sub(a.since) >= s.proposedHoldTime() {
		s.connectAt = now
		s.disconnect()
	}
}

// silenceEchoes is for how long a silence, or a refusal, explains why a router closes our next connections.
const silenceEchoes = wanted.Instant(time.Minute)

// followsSilence reports whether ev only follows from a silence or a refusal that was explained already: routers turn
// connections away for a while after one that was given up, and that reason says less.
func (s *peer) followsSilence(ev session.Ended) bool {
	explained := s.lastCause == causeNotification || s.lastCause == silenceCause(&s.assigned.router)
	recent := s.elapsed() < s.lastErrorAt+silenceEchoes
	return ev.Closed() && explained && recent
}

// silentFromTheStart reports whether ev ends a session in which nothing came after the messages that opened it.
func (s *peer) silentFromTheStart(ev session.Ended, now time.Time) bool {
	return ev.Received == nil && ev.Sent.HoldTimerExpired() && now.Sub(s.upSince) < s.holdTime+time.Second
}

func whyNoOpen(r *wanted.Router) string {
	if r.TTLSecurity {
		return "the router accepts the connection, but no OPEN arrives: most likely TTL security is set on our side only, or the router is more than one hop away"
	}
	return "the router accepts the connection, but no OPEN arrives: most likely it wants TTL security that we do not use, or an access list lets only a part through"
}

func whyUnconfirmed(r *wanted.Router) string {
	const begin = "the router sends an OPEN but does not confirm ours: "
	if r.TTLSecurity {
		return begin + "most likely an access list lets only a part through, or the router hangs"
	}
	return begin + "most likely the router wants TTL security that we do not use (ttl_security), or an access list lets only a part through"
}

func whySilent(r *wanted.Router) string {
	const begin = "nothing was received from the router for the hold time, from the start of the session on: "
	if r.TTLSecurity {
		return begin + "most likely the path to it broke, or the router hangs"
	}
	return begin + "most likely the router wants TTL security that we do not use (ttl_security), or the path to it broke"
}
