// Package receiver implements a minimal BGP router. It records the FlowSpec rules and unicast
// routes that it receives, with their path attributes, and can simulate faults. It does not filter
// or forward packets.
//
// A Router runs Sessions and stores their Routes in a Table. It removes a session's routes when the
// session ends, unless Config.Restart enables graceful restart. Tests use a Router to observe the
// speaker, `tidegate demo` uses it as its edge router, and package enforcer uses it to receive
// rules.
//
// The package parses BGP messages itself, independently of GoBGP, so that it does not repeat that
// library's mistakes. Rules are decoded by package flowspec.
package receiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/tcpmd5"
)

// Config describes a Router.
type Config struct {
	// Addr is the listen address. The zero value means 127.0.0.1 with a free port.
	Addr netip.AddrPort
	ASN  flowspec.ASN
	// RouterID is the BGP identifier. The zero value means 192.0.2.1.
	RouterID netip.Addr
	// HoldTime is proposed in OPEN; zero means 90 s.
	HoldTime time.Duration
	// Families lists the FlowSpec families to offer. Nil means IPv4 and IPv6, or none if the field
	// Unicast is set.
	Families []flowspec.Family
	// Unicast lists the unicast families to offer. Nil means none.
	Unicast []flowspec.Family
	// ExtendedMessages offers messages up to 65,535 octets (RFC 8654).
	ExtendedMessages bool
	// RouteRefresh offers the route refresh capability (RFC 2918); see Router.Refresh.
	RouteRefresh bool
	// Restart is the maximum time for which the routes of a failed session are retained, if the
	// neighbour offers graceful restart (RFC 4724). Zero disables graceful restart.
	Restart time.Duration
	// NoEndOfRIB makes the Router omit the End-of-RIB markers that it must send when it offers
	// graceful restart.
	NoEndOfRIB bool
	// Password, if not empty, enables TCP-MD5 (RFC 2385), so that peers with a different password
	// or none cannot connect. It requires Linux, and applies to all neighbours in the address
	// family of Addr.
	Password string
	// Accepts reports whether an address may connect. Other connections are closed before any data
	// is exchanged. If Accepts is nil, any address may connect.
	Accepts func(netip.Addr) bool
	// ReadBuffer is the size of the socket receive buffer in octets, or 0 for the kernel's default.
	// With a small buffer, the peer notices sooner that the Router has stopped reading.
	ReadBuffer int
	// HistoryLimit is the total number of Changes kept for Router.History and Router.AbsentIntervals. Zero
	// means 500,000, which use about 40 MB. Beyond the limit, the oldest Change is dropped.
	//
	// Router.Absent still reports an interval in full if only the Change that started it was
	// dropped. It omits the interval if the Change that ended it was dropped too. A key that has no
	// remaining Changes and that no session announces is treated as never received.
	HistoryLimit int
	// CountOnly makes the Router count received routes without storing them, so that a test can
	// measure the speaker's own memory use. Announced rules are not decoded. OnUpdate then receives
	// only their keys, in Update.Keys. Its table is empty, and End-of-RIB markers are not reported.
	CountOnly bool
	// KeepUpdates records every UPDATE for Router.Updates. The records are kept in memory for the
	// Router's lifetime.
	KeepUpdates bool
	// Rejects reports whether the Router rejects the rule with the given key. For a rejected rule,
	// the Router ignores the whole UPDATE and ends the session with NOTIFICATION 3/10 (Invalid
	// Network Field). If Rejects is nil, all rules are accepted.
	Rejects func(flowspec.Key) bool
	// RejectsSilently makes the Router close the connection without a NOTIFICATION when it rejects
	// a rule.
	RejectsSilently bool
	// Limit returns the maximum number of routes per family and session; nil means no limit. The
	// Router ends a session that exceeds it with a Cease (RFC 4486). If SendsLimit is set, the
	// Cease includes the family and the limit, as it does with FRR but not with BIRD.
	Limit      func() int
	SendsLimit bool
	// ForgetSessions makes the Router forget ended sessions without retained routes whenever a new
	// one comes up, so that a flapping neighbour does not use ever more memory.
	ForgetSessions bool
	// OnError, if not nil, is called for an error that the Router survives: an UPDATE with a
	// malformed attribute, or the first of consecutive failures to accept a connection.
	OnError func(error)
	// OnUpdate, if not nil, is called with the current table after each UPDATE has been applied, in
	// order of arrival across all sessions. It must not retain the table or call methods of the
	// Router.
	OnUpdate func(Update, Table)
	// OnSession, if not nil, is called when a session comes up or goes down, or when its stale
	// routes expire. It must not call methods of the Router.
	OnSession func(Session)
}

// Update describes a received UPDATE message.
type Update struct {
	Seq       uint64 // arrival order across sessions, from 1
	At        time.Time
	Session   SessionID
	Length    int // in octets, including the header
	Announced []Route
	// Keys lists the announced FlowSpec rules if Config.CountOnly is set. These rules are then not
	// in the field Announced.
	Keys      []flowspec.Key
	Withdrawn []flowspec.Key
	EndOfRIB  flowspec.Family // family of a FlowSpec End-of-RIB, or 0

	EndOfUnicast flowspec.Family // family of a unicast End-of-RIB, or 0
}

// Session describes a current or past BGP session.
type Session struct {
	ID       SessionID
	RouterID netip.Addr // the peer's BGP identifier
	ASN      flowspec.ASN
	Local    netip.AddrPort // this router's end of the connection
	Remote   netip.AddrPort
	Families []flowspec.Family // negotiated FlowSpec families
	Unicast  []flowspec.Family // negotiated unicast families
	HoldTime time.Duration
	Extended bool // extended messages were negotiated
	// Graceful is true if the peer offers graceful restart, and therefore sends End-of-RIB.
	Graceful bool
	Up       time.Time
	Down     time.Time // zero while the session is up
	Why      string    // why the session went down
	// KeptUntil is the time until which graceful restart retains the routes of the closed session.
	// It is zero if they are not, or no longer, retained.
	KeptUntil time.Time
}

// neighbourID identifies a neighbour by its router ID and by this Router's address in the session.
// A neighbour has one session at a time. The same speaker may have a second session, for other
// families, with another address of this Router.
type neighbourID struct{ routerID, local netip.Addr }

func (s *Session) neighbour() neighbourID { return neighbourID{s.RouterID, s.Local.Addr()} }

// Router is a BGP router that records the routes it receives. Create it with NewRouter.
type Router struct {
	cfg      Config
	listener net.Listener
	wg       sync.WaitGroup

	mu             sync.Mutex // guards the fields below
	changed        chan struct{}
	table          Table
	history        history
	sessions       []Session // ordered by ID
	lastSession    SessionID
	live           map[SessionID]*session
	originated     map[flowspec.Key]Route // routes added by Announce
	stale          map[neighbourID]*staleSession
	updates        []Update
	seq            uint64
	announcedCount uint64        // total announcements received
	withdrawnCount uint64        // total withdrawals received
	readGate       chan struct{} // closed while reading is enabled
	conns          map[net.Conn]bool
	closed         bool
}

// NewRouter returns a Router with an open listening socket, so that Addr is known. Connections are
// not served until Run is called.
func NewRouter(cfg Config) (*Router, error) {
	if !cfg.Addr.IsValid() {
		cfg.Addr = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 0)
	}
	if !cfg.RouterID.IsValid() {
		cfg.RouterID = netip.AddrFrom4([4]byte{192, 0, 2, 1})
	}
	if cfg.HoldTime == 0 {
		cfg.HoldTime = 90 * time.Second
	}
	if cfg.HistoryLimit == 0 {
		cfg.HistoryLimit = defaultHistoryLimit
	}
	if cfg.Families == nil && cfg.Unicast == nil {
		cfg.Families = []flowspec.Family{flowspec.IPv4, flowspec.IPv6}
	}
	l, err := cfg.listen()
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %q: %w", cfg.Addr, err)
	}
	r := &Router{
		cfg: cfg, listener: l, changed: make(chan struct{}),
		table:      Table{routes: make(map[flowspec.Key]map[SessionID]Route)},
		history:    newHistory(cfg.HistoryLimit),
		live:       make(map[SessionID]*session),
		originated: make(map[flowspec.Key]Route),
		stale:      make(map[neighbourID]*staleSession),
		readGate:   make(chan struct{}),
		conns:      make(map[net.Conn]bool),
	}
	close(r.readGate)
	return r, nil
}

// listen opens the listening socket.
func (c *Config) listen() (net.Listener, error) {
	lc := net.ListenConfig{Control: c.socketControl()}
	lc.SetMultipathTCP(false) // TCP-MD5 works only with plain TCP.
	return lc.Listen(context.Background(), "tcp", c.Addr.String())
}

// socketControl returns a function that enables TCP-MD5 on a socket, or nil if no password is
// configured.
func (c *Config) socketControl() func(network, address string, raw syscall.RawConn) error {
	if c.Password == "" {
		return nil
	}
	return func(_, _ string, raw syscall.RawConn) error { return tcpmd5.Sign(raw, c.Password) }
}

// Addr returns the address on which the Router listens.
func (r *Router) Addr() netip.AddrPort { return addrPort(r.listener.Addr()) }

// addrPort converts a TCP address to an AddrPort. It returns the zero value for other address
// types.
func addrPort(a net.Addr) netip.AddrPort {
	if tcp, ok := a.(*net.TCPAddr); ok {
		return tcp.AddrPort()
	}
	return netip.AddrPort{}
}

// acceptPause is the time between attempts to accept a connection after a failure, such as a lack
// of file descriptors.
const acceptPause = 100 * time.Millisecond

// Run accepts sessions until ctx is done, then closes all of them and returns nil. It may be called
// once.
func (r *Router) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, r.shutdown)
	defer stop()
	failing := false
	for {
		conn, err := r.listener.Accept()
		if err != nil && !errors.Is(err, net.ErrClosed) {
			if !failing {
				r.reportError(fmt.Errorf("cannot accept a connection: %w", err))
			}
			failing = true
			time.Sleep(acceptPause)
			continue
		}
		failing = false
		if err != nil {
			r.shutdown()
			r.wg.Wait()
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("cannot accept on %q: %w", r.Addr(), err)
		}
		if r.cfg.Accepts != nil && !r.cfg.Accepts(addrPort(conn.RemoteAddr()).Addr()) {
			conn.Close() //nolint:errcheck // Nothing was sent.
			continue
		}
		r.startSession(conn)
	}
}

func (r *Router) reportError(err error) {
	if r.cfg.OnError != nil {
		r.cfg.OnError(err)
	}
}

// sessionByID returns the record of a session that is up or has retained routes. The caller must
// hold r.mu.
func (r *Router) sessionByID(id SessionID) *Session {
	i, _ := slices.BinarySearchFunc(r.sessions, id, func(s Session, id SessionID) int { return cmp.Compare(s.ID, id) })
	return &r.sessions[i]
}

// Dial actively opens a session to another BGP speaker, from the Router's listen address if
// possible. It returns once the TCP connection is established. The session ends at the latest when
// Run returns.
func (r *Router) Dial(ctx context.Context, to netip.AddrPort) error {
	d := net.Dialer{Control: r.cfg.socketControl()}
	if from := r.Addr().Addr(); !from.IsUnspecified() && from.Is4() == to.Addr().Is4() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))
	}
	conn, err := d.DialContext(ctx, "tcp", to.String())
	if err != nil {
		return fmt.Errorf("cannot dial %q: %w", to, err)
	}
	r.startSession(conn)
	return nil
}

func (r *Router) startSession(conn net.Conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		conn.Close() //nolint:errcheck // Nothing was sent.
		return
	}
	r.conns[conn] = true
	r.wg.Go(func() {
		r.runSession(conn)
		r.mu.Lock()
		delete(r.conns, conn)
		r.mu.Unlock()
	})
}

func (r *Router) shutdown() {
	r.listener.Close() //nolint:errcheck // It is closed to make Accept return.
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for _, old := range r.stale {
		old.timer.Stop()
	}
	for c := range r.conns {
		c.Close() //nolint:errcheck // The conversation ends by the read error.
	}
	r.setReading(true)
}

// wakeWaiters makes the callers of Wait evaluate their conditions again. The caller must hold r.mu.
func (r *Router) wakeWaiters() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// Wait blocks until cond returns true, or returns an error when ctx is done. It calls cond with the
// Router locked, initially and after each change. cond must not retain the Table or call methods of
// the Router.
func (r *Router) Wait(ctx context.Context, cond func(Table, []Session) bool) error {
	for {
		r.mu.Lock()
		ok := cond(r.table, r.sessions)
		changed := r.changed
		r.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("the expected condition was not met: %w", context.Cause(ctx))
		}
	}
}

// WaitRoutes is like Wait, for a condition that depends just on the table.
func (r *Router) WaitRoutes(ctx context.Context, cond func(Table) bool) error {
	return r.Wait(ctx, func(t Table, _ []Session) bool { return cond(t) })
}

// WaitSession waits until a session with the speaker that has router ID id is up, and returns that
// session.
func (r *Router) WaitSession(ctx context.Context, id netip.Addr) (Session, error) {
	var found Session
	err := r.Wait(ctx, func(_ Table, all []Session) bool {
		for _, s := range all {
			if s.RouterID == id && s.Down.IsZero() {
				found = s
				return true
			}
		}
		return false
	})
	return found, err
}

// Table returns a copy of the current routing table.
func (r *Router) Table() Table {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.table.clone()
}

// Sessions returns all sessions that have ever been established, oldest first, except those that
// Config.ForgetSessions has removed.
func (r *Router) Sessions() []Session {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.sessions)
}

// Updates returns all received UPDATE messages in order of arrival, if Config.KeepUpdates is set.
func (r *Router) Updates() []Update {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.updates)
}

// UpdateCounts returns the total numbers of announcements and withdrawals received, including repeated
// ones.
func (r *Router) UpdateCounts() (announced, withdrawn uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.announcedCount, r.withdrawnCount
}

// History returns the times at which sessions announced the route with key k or stopped announcing
// it, oldest first. Config.HistoryLimit limits how far back it reaches.
func (r *Router) History(k flowspec.Key) []Change {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.history.forKey(k).changes)
}

// AbsentIntervals returns the intervals in which no session announced the route with key k, after its first
// announcement. Config.HistoryLimit limits how far back it reaches.
func (r *Router) AbsentIntervals(k flowspec.Key) []Interval {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.history.forKey(k).absentIntervals()
}

// StopReading makes the Router stop reading from all sessions while it continues to send
// keepalives. This simulates a router whose BGP process hangs while its keepalive thread still
// runs.
func (r *Router) StopReading() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setReading(false)
}

// StartReading undoes StopReading.
func (r *Router) StartReading() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setReading(true)
}

func (r *Router) setReading(on bool) {
	select {
	case <-r.readGate:
		if !on {
			r.readGate = make(chan struct{})
		}
	default:
		if on {
			close(r.readGate)
		}
	}
}

// ErrNoSession is returned for a session that is not up.
var ErrNoSession = errors.New("no such session")

// Reset ends a session with a NOTIFICATION.
func (r *Router) Reset(id SessionID, n Notification) error {
	s, err := r.liveSession(id)
	if err != nil {
		return err
	}
	return s.closeWithNotification(n)
}

// DropConnection closes the connection of a session without a NOTIFICATION, to simulate a connection failure.
func (r *Router) DropConnection(id SessionID) error {
	s, err := r.liveSession(id)
	if err != nil {
		return err
	}
	if err := s.conn.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("cannot close the connection of session %d: %w", id, err)
	}
	return nil
}

func (r *Router) liveSession(id SessionID) (*session, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.live[id]; s != nil {
		return s, nil
	}
	return nil, fmt.Errorf("cannot use session %d: %w", id, ErrNoSession)
}

// Announce advertises a FlowSpec rule or a unicast route to all current and future sessions that
// support its family, replacing any route with the same key.
//
// It uses the field Rule or, for a unicast route, the fields Unicast, Prefix, NextHop and
// Communities. It also sends MED, Origin and, over iBGP, LocalPref, where 0 means 100.
func (r *Router) Announce(route Route) error {
	route.Key = route.Rule.Match.Key()
	if route.Unicast {
		if !route.Prefix.IsValid() {
			return fmt.Errorf("cannot announce prefix %q", route.Prefix)
		}
		route = route.withPrefix(route.Prefix)
	}
	return r.changeOriginatedRoutes(func() { r.originated[route.Key] = route }, func(s *session) ([]byte, error) {
		return marshalAnnouncement(route, r.cfg.ASN, s.external)
	}, func(s *session) bool { return s.carries(&route) })
}

// Withdraw withdraws a FlowSpec rule that Announce has advertised.
func (r *Router) Withdraw(m flowspec.Match) error {
	return r.changeOriginatedRoutes(func() { delete(r.originated, m.Key()) }, func(*session) ([]byte, error) {
		return marshalWithdrawal(m)
	}, func(s *session) bool { return slices.Contains(s.info.Families, m.Family) })
}

// changeOriginatedRoutes calls the function change with r.mu held. It then sends an UPDATE, which
// the function body builds, on each established session for which the function carries returns
// true.
func (r *Router) changeOriginatedRoutes(change func(), body func(*session) ([]byte, error), carries func(*session) bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	for _, s := range r.live {
		if !carries(s) {
			continue
		}
		b, err := body(s)
		if err != nil {
			return fmt.Errorf("cannot send rule: %w", err)
		}
		s.send(typeUpdate, b)
	}
	return nil
}
