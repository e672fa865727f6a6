package receiver

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// session is the state of one BGP connection. A separate goroutine writes its queued messages, so
// that code that holds the Router's lock does not block on a neighbour.
type session struct {
	conn             net.Conn
	info             Session
	external         bool
	restart          *restartCapability // nil if the peer does not offer it
	notificationData []byte             // data for the final NOTIFICATION
	retired          bool               // session has ended; guarded by Router.mu

	mu     sync.Mutex // guards queue
	queue  [][]byte
	queued chan struct{} // signals that queue may have grown
	done   chan struct{} // closed by stop
}

// writeTimeout limits the duration of one write. If it expires, the connection is closed.
const writeTimeout = 10 * time.Second

// runSession runs a BGP session on conn from the OPEN exchange to its end. It implements a
// simplified form of the state machine in RFC 4271 section 8.
func (r *Router) runSession(conn net.Conn) {
	s := &session{conn: conn, queued: make(chan struct{}, 1), done: make(chan struct{})}
	if tcp, ok := conn.(*net.TCPConn); ok && r.cfg.ReadBuffer > 0 {
		tcp.SetReadBuffer(r.cfg.ReadBuffer) //nolint:errcheck // The kernel's default does as well.
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(s.writeLoop)
	defer s.stop()

	in := bufio.NewReaderSize(conn, 64<<10)
	if r.cfg.ReadBuffer > 0 {
		in = bufio.NewReaderSize(conn, 512) // Limit read-ahead, so the socket buffer fills.
	}
	err := r.handshake(s, in)
	if err == nil {
		wg.Go(func() { s.sendKeepalives(s.info.HoldTime / 3) })
		r.registerSession(s)
		err = r.readLoop(s, in)
		r.retireSession(s, err)
	}
	var n Notification
	if errors.As(err, &n) && !errors.Is(err, errPeerNotification) {
		s.closeWithNotification(n) //nolint:errcheck // The session ends either way.
	}
}

// errPeerNotification marks a Notification as received from the peer, so that it is not sent back.
var errPeerNotification = errors.New("received")

// handshake exchanges OPEN and the first KEEPALIVE, and stores the negotiated parameters in s.
func (r *Router) handshake(s *session, in *bufio.Reader) error {
	own := openMessage{
		asn: r.cfg.ASN, holdTime: r.cfg.HoldTime, routerID: r.cfg.RouterID,
		families: r.cfg.Families, unicast: r.cfg.Unicast, extended: r.cfg.ExtendedMessages, refresh: r.cfg.RouteRefresh,
		offersRestart: r.cfg.Restart > 0,
	}
	s.send(typeOpen, own.marshal())
	if err := s.conn.SetReadDeadline(time.Now().Add(r.cfg.HoldTime)); err != nil {
		return err
	}
	kind, body, err := readMessage(in, maxMessageLength)
	if err != nil {
		return err
	}
	if kind != typeOpen {
		return Notification{5, 1}
	}
	theirs, err := parseOpen(body)
	if err != nil {
		return err
	}
	if theirs.routerID == r.cfg.RouterID {
		return Notification{2, 3}
	}
	s.external = theirs.asn != r.cfg.ASN
	s.restart = theirs.restart
	s.info = Session{
		RouterID: theirs.routerID, ASN: theirs.asn, Graceful: theirs.restart != nil,
		Local: addrPort(s.conn.LocalAddr()), Remote: addrPort(s.conn.RemoteAddr()),
		HoldTime: min(own.holdTime, theirs.holdTime), Extended: own.extended && theirs.extended,
		Families: commonFamilies(own.families, theirs.families), Unicast: commonFamilies(own.unicast, theirs.unicast),
	}
	s.send(typeKeepalive, nil)
	if kind, _, err = readMessage(in, maxMessageLength); err != nil {
		return err
	}
	if kind != typeKeepalive {
		return Notification{5, 2}
	}
	return nil
}

// commonFamilies returns the families that are in both a and b.
func commonFamilies(a, b []flowspec.Family) []flowspec.Family {
	return slices.DeleteFunc(slices.Clone(a), func(f flowspec.Family) bool { return !slices.Contains(b, f) })
}

// carries reports whether the session has negotiated the address family of the given route.
func (s *session) carries(r *Route) bool {
	if r.Unicast {
		return slices.Contains(s.info.Unicast, flowspec.Family(afiOf(r.Prefix)))
	}
	return slices.Contains(s.info.Families, r.Rule.Match.Family)
}

// readLoop processes received messages until the session ends, and returns the cause.
func (r *Router) readLoop(s *session, in *bufio.Reader) error {
	limit := maxMessageLength
	if s.info.Extended {
		limit = maxExtendedMessage
	}
	for {
		if err := r.prepareRead(s); err != nil {
			return err
		}
		kind, body, err := readMessage(in, limit)
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			return Notification{4, 0}
		}
		if err != nil {
			return err
		}
		switch kind {
		case typeKeepalive:
			r.dropTimedOutStaleRoutes(s)
		case typeRefresh:
		case typeUpdate:
			u, err := parseUpdate(body, r.cfg.CountOnly)
			if err != nil {
				return errors.Join(fmt.Errorf("cannot read UPDATE %x: %w", body, err), Notification{3, 0})
			}
			if u.malformed != nil {
				r.reportError(fmt.Errorf("the routes in an UPDATE from %s are treated as withdrawn: %w", s.info.RouterID, u.malformed))
			}
			if r.cfg.Rejects != nil && slices.ContainsFunc(u.routes, func(x Route) bool { return r.cfg.Rejects(x.Key) }) {
				if r.cfg.RejectsSilently {
					return errors.New("a rule was rejected")
				}
				return Notification{3, 10}
			}
			r.applyUpdate(s, u, headerLength+len(body))
			if r.exceedsRouteLimit(s) {
				return Notification{6, 1}
			}
		case typeNotification:
			if len(body) < 2 {
				return Notification{1, 2}
			}
			return errors.Join(errPeerNotification, Notification{body[0], body[1]})
		default:
			return Notification{1, 3}
		}
	}
}

// prepareRead blocks while StopReading is in effect, and then sets the read deadline to the hold
// time.
func (r *Router) prepareRead(s *session) error {
	r.mu.Lock()
	gate := r.readGate
	r.mu.Unlock()
	<-gate
	if s.info.HoldTime == 0 {
		return s.conn.SetReadDeadline(time.Time{})
	}
	return s.conn.SetReadDeadline(time.Now().Add(s.info.HoldTime))
}

// registerSession records s as established, closes any older session with the same neighbour, and
// sends the routes that the Router originates.
func (r *Router) registerSession(s *session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, old := range r.live {
		if old.info.neighbour() == s.info.neighbour() {
			if r.cfg.Restart > 0 {
				r.retireSessionLocked(old, errReplaced) // must precede dropUnpreservedFamilies
			}
			old.conn.Close() //nolint:errcheck // Its conversation sees the read error.
		}
	}
	if r.cfg.ForgetSessions {
		r.sessions = slices.DeleteFunc(r.sessions, func(old Session) bool { return !old.Down.IsZero() && old.KeptUntil.IsZero() })
	}
	r.lastSession++
	s.info.ID = r.lastSession
	s.info.Up = time.Now()
	r.sessions = append(r.sessions, s.info)
	r.live[s.info.ID] = s
	r.dropUnpreservedFamilies(s)
	for _, route := range r.originated {
		if !s.carries(&route) {
			continue
		}
		if b, err := marshalAnnouncement(route, r.cfg.ASN, s.external); err == nil {
			s.send(typeUpdate, b)
		}
	}
	if r.cfg.Restart > 0 && !r.cfg.NoEndOfRIB {
		s.sendEndOfRIB()
	}
	r.notifySessionChange(s.info)
}

// errReplaced is the cause recorded for a session whose neighbour has opened a new one.
var errReplaced = errors.New("the neighbour opened another session")

// retireSession records that s has ended, and removes its routes unless graceful restart retains
// them.
func (r *Router) retireSession(s *session, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.retireSessionLocked(s, cause)
}

// retireSessionLocked is like retireSession, but the caller must hold r.mu. Repeated calls for a
// session do nothing.
func (r *Router) retireSessionLocked(s *session, cause error) {
	if s.retired {
		return
	}
	s.retired = true
	now := time.Now()
	delete(r.live, s.info.ID)
	s.info.Down = now
	s.info.Why = cause.Error()
	if r.shouldRetainRoutes(s, cause) {
		r.retainRoutes(s, cause)
	} else {
		r.removeRoutesWhere(s.info.ID, func(*Route) bool { return true })
	}
	*r.sessionByID(s.info.ID) = s.info
	r.notifySessionChange(s.info)
}

// applyUpdate applies an UPDATE received on session s to the table and the history, and calls
// Config.OnUpdate. The argument length is the size of the message in octets.
func (r *Router) applyUpdate(s *session, u updateMessage, length int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.seq++
	if s.retired {
		return // A newer session has replaced s.
	}
	if r.cfg.CountOnly {
		r.announcedCount += uint64(len(u.routes) + len(u.keys))
		r.withdrawnCount += uint64(len(u.withdrawn))
		if r.cfg.OnUpdate != nil {
			r.cfg.OnUpdate(Update{Seq: r.seq, At: now, Session: s.info.ID, Length: length, Announced: u.routes, Keys: u.keys, Withdrawn: u.withdrawn}, r.table)
		}
		r.wakeWaiters()
		return
	}
	for _, k := range u.withdrawn {
		r.withdrawnCount++
		if _, ok := r.table.routes[k][s.info.ID]; ok {
			r.removeRoute(k, s.info.ID, r.seq, now)
		}
	}
	for i := range u.routes {
		route := &u.routes[i]
		route.Session = s.info.ID
		route.From = s.info.RouterID
		route.External = s.external
		route.Since = now
		paths := r.table.routes[route.Key]
		if paths == nil {
			paths = make(map[SessionID]Route, 1)
			r.table.routes[route.Key] = paths
		}
		paths[s.info.ID] = *route
		r.history.add(route.Key, Change{At: now, Seq: r.seq, Session: s.info.ID, Announce: true})
		r.announcedCount++
	}
	r.dropSupersededRoutes(s, &u)
	ev := Update{
		Seq: r.seq, At: now, Session: s.info.ID, Length: length,
		Announced: u.routes, Withdrawn: u.withdrawn, EndOfRIB: u.endOfRIB, EndOfUnicast: u.endOfUnicast,
	}
	if r.cfg.KeepUpdates {
		r.updates = append(r.updates, ev)
	}
	if r.cfg.OnUpdate != nil {
		r.cfg.OnUpdate(ev, r.table)
	}
	r.wakeWaiters()
}

// exceedsRouteLimit reports whether session s has more routes of one family than Config.Limit
// allows. In that case, if Config.SendsLimit is set, it also stores the family and the limit in s,
// as the data of the Cease NOTIFICATION.
func (r *Router) exceedsRouteLimit(s *session) bool {
	if r.cfg.Limit == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	most, brought := r.cfg.Limit(), make(map[flowspec.Family]int)
	for k, paths := range r.table.routes {
		if _, ok := paths[s.info.ID]; ok {
			brought[flowspec.Family(k[0])]++
		}
	}
	for f, n := range brought {
		if n <= most {
			continue
		}
		if r.cfg.SendsLimit {
			s.notificationData = binary.BigEndian.AppendUint32([]byte{0, byte(f), 133}, uint32(most))
		}
		return true
	}
	return false
}

// removeRoute removes the route for k that session id announced, and records the loss in the
// history. The caller must hold r.mu.
func (r *Router) removeRoute(k flowspec.Key, id SessionID, seq uint64, now time.Time) {
	delete(r.table.routes[k], id)
	if len(r.table.routes[k]) == 0 {
		delete(r.table.routes, k)
	}
	r.history.add(k, Change{At: now, Seq: seq, Session: id})
}

// send queues a message.
func (s *session) send(kind byte, body []byte) {
	s.mu.Lock()
	s.queue = append(s.queue, marshalMessage(kind, body))
	s.mu.Unlock()
	select {
	case s.queued <- struct{}{}:
	default:
	}
}

// writeLoop writes the queued messages to the connection until stop is called.
func (s *session) writeLoop() {
	for {
		s.mu.Lock()
		queue := s.queue
		s.queue = nil
		s.mu.Unlock()
		for _, m := range queue {
			if err := s.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
				break
			}
			if _, err := s.conn.Write(m); err != nil {
				s.conn.Close() //nolint:errcheck // The reader sees it.
				break
			}
		}
		select {
		case <-s.queued:
		case <-s.done:
			return
		}
	}
}

func (s *session) sendKeepalives(every time.Duration) {
	if every == 0 {
		return
	}
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			s.send(typeKeepalive, nil)
		case <-s.done:
			return
		}
	}
}

// closeWithNotification sends a NOTIFICATION and closes the connection.
func (s *session) closeWithNotification(n Notification) error {
	// The previous write deadline may have passed. If setting it fails, the write fails too.
	_ = s.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	_, err := s.conn.Write(marshalMessage(typeNotification, append([]byte{n.Code, n.Subcode}, s.notificationData...)))
	// The connection may already be closed, because the peer disconnects on a NOTIFICATION.
	if closing := s.conn.Close(); !errors.Is(closing, net.ErrClosed) {
		err = errors.Join(err, closing)
	}
	return err
}

// stop closes the connection and stops the session's writer and keepalive goroutines.
func (s *session) stop() {
	close(s.done)
	s.conn.Close() //nolint:errcheck // It may be closed already.
}
