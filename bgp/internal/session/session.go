// Package session runs one BGP session on an embedded GoBGP server, and is the speaker's only user
// of GoBGP. GoBGP exchanges OPEN and KEEPALIVE messages, runs the hold timer and parses inbound
// messages. Its RIB stays empty, because package bgp owns the Adj-RIB-Out (see
// docs/contributing/decisions.md).
//
// Package bgp calls Dial to create a Session for each connection attempt, and reads its state
// changes as Events. It builds a Path for each route with Attributes, and passes Updates to
// Session.Send, which encodes them and writes them directly to the TCP connection. An UpdateCache
// shares the encoded messages between sessions.
package session

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"reflect"
	"runtime/pprof"
	"slices"
	"sync"
	"time"

	"github.com/osrg/gobgp/v4/api"
	"github.com/osrg/gobgp/v4/pkg/apiutil"
	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"
	"github.com/osrg/gobgp/v4/pkg/server"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// LabelEngine is the name of the pprof label that identifies the GoBGP instance to which a
// goroutine belongs.
const LabelEngine = "tidegate-engine"

// Config describes both ends of a session.
type Config struct {
	ASN                   flowspec.ASN
	RouterID, Source      netip.Addr // a zero Source lets the kernel choose
	HoldTime, RestartTime time.Duration
	Router                wanted.Router // Router.Port must be set
	Label                 string        // the value of LabelEngine
	// Connecting, if not nil, is called before the connection is passed to GoBGP.
	Connecting func(label string, router wanted.Router)
	Wake       func() // called after each event
	Cache      *UpdateCache
	Log        *slog.Logger
}

// Session is one connection attempt to a router, and the BGP session that results from it. Send,
// SendEndOfRIB and Unacknowledged may be called only after the Established event.
type Session struct {
	cfg     Config
	cancel  func()
	work    sync.WaitGroup
	conn    *connection
	encoder encoder

	mu     sync.Mutex // guards events
	events []Event
}

// Dial returns a Session immediately, and connects to the router in the background. Progress and
// errors are reported through Events.
func Dial(ctx context.Context, cfg Config) *Session {
	s := &Session{cfg: cfg}
	ctx, s.cancel = context.WithCancel(ctx)
	s.work.Go(func() {
		var err error
		if s.conn, err = dial(ctx, &cfg); err != nil {
			s.emit(Ended{DialError: err})
			return
		}
		defer s.conn.Close() //nolint:errcheck // GoBGP may already have closed the connection.
		s.conn.onRouteRefresh = func(f gobgp.Family) {
			if afi := flowspec.Family(f.Afi()); f == gobgpFamily(cfg.Router.Carries, afi) {
				s.emit(RouteRefresh{afi})
			}
		}
		s.emit(Connected{})
		if cfg.Connecting != nil {
			cfg.Connecting(cfg.Label, cfg.Router)
		}
		pprof.Do(ctx, pprof.Labels(LabelEngine, cfg.Label), func(ctx context.Context) { err = s.runGoBGP(ctx, s.conn) })
		if err != nil {
			s.emit(Ended{Failed: err})
		}
	})
	return s
}

// Send encodes and writes updates. It blocks while the router does not read. If it returns an
// error, an Ended event follows.
func (s *Session) Send(updates []Update) error { return s.write(s.encoder.encode(updates)) }

// SendEndOfRIB sends End-of-RIB, which makes the router drop the stale routes that were not
// advertised again. It sends nothing unless graceful restart was negotiated.
func (s *Session) SendEndOfRIB() error { return s.write(s.encoder.endOfRIB()) }

func (s *Session) write(messages []byte, encodeErr error) error {
	if encodeErr != nil {
		s.emit(Ended{Failed: encodeErr})
		return encodeErr
	}
	return s.conn.send(messages, false)
}

// Close sends a Cease, which makes the router drop our routes, and waits for GoBGP to stop. That
// takes a second if the router does not read.
func (s *Session) Close() {
	s.cancel()
	s.work.Wait()
}

// emit queues an event and calls Config.Wake, without blocking. It does not queue a RouteRefresh if
// an identical one is already queued.
func (s *Session) emit(ev Event) {
	s.mu.Lock()
	if _, repeats := ev.(RouteRefresh); !repeats || !slices.Contains(s.events, ev) {
		s.events = append(s.events, ev)
	}
	s.mu.Unlock()
	s.cfg.Wake()
}

// Events returns and removes the events that were emitted since the last call.
func (s *Session) Events() []Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	events := s.events
	s.events = nil
	return events
}

// runGoBGP starts a GoBGP server and lets it run the session on conn until ctx is done.
func (s *Session) runGoBGP(ctx context.Context, conn *connection) error {
	srv := server.NewBgpServer(server.LoggerOption(slog.New(gobgpLogHandler{s.cfg.Log.Handler()}), nil))
	accept, err := injectAcceptChannel(srv)
	if err != nil {
		return err
	}
	var serving sync.WaitGroup
	serving.Go(srv.Serve)
	defer serving.Wait()
	// GoBGP cannot be stopped before it has started, so its setup must not be cancelled.
	started := context.WithoutCancel(ctx)
	err = srv.StartBgp(started, &api.StartBgpRequest{Global: &api.Global{Asn: uint32(s.cfg.ASN), RouterId: s.cfg.RouterID.String(), ListenPort: -1}})
	defer srv.Stop()
	if err != nil {
		return fmt.Errorf("cannot start GoBGP: %w", err)
	}
	err = srv.SetPolicyAssignment(started, &api.SetPolicyAssignmentRequest{Assignment: &api.PolicyAssignment{
		Name: "global", Direction: api.PolicyDirection_POLICY_DIRECTION_IMPORT, DefaultAction: api.RouteAction_ROUTE_ACTION_REJECT,
	}})
	if err != nil {
		return fmt.Errorf("cannot configure GoBGP to reject the router's routes: %w", err)
	}
	if err := srv.WatchEvent(ctx, server.WatchEventMessageCallbacks{OnPeerUpdate: s.peerEventHandler(conn)}, server.WatchPeer()); err != nil {
		return fmt.Errorf("cannot subscribe to GoBGP peer events: %w", err)
	}
	if err := srv.AddPeer(started, &api.AddPeerRequest{Peer: s.peerConfig()}); err != nil {
		return fmt.Errorf("cannot add router %q: %w", s.cfg.Router.Name, err)
	}
	accept <- conn
	<-ctx.Done()
	// Delete the peer before stopping the server. Stop clears GoBGP's configuration, which causes a
	// panic if the session is still building its OPEN from it.
	if err := srv.DeletePeer(started, &api.DeletePeerRequest{Address: s.cfg.Router.Address.String()}); err != nil {
		return fmt.Errorf("cannot remove router %q: %w", s.cfg.Router.Name, err)
	}
	<-conn.done
	return nil
}

// injectAcceptChannel returns a channel on which srv receives connections as if its own listener
// had accepted them. It must be called before srv.Serve. GoBGP v4.13.0 has no option for this, so
// the unexported field is set by reflection.
func injectAcceptChannel(srv *server.BgpServer) (chan<- net.Conn, error) {
	accept := make(chan net.Conn)
	field := reflect.ValueOf(srv).Elem().FieldByName("acceptCh")
	if !field.IsValid() || field.Type() != reflect.TypeOf(accept) {
		return nil, errors.New("cannot pass connections to this version of GoBGP: build with the version in go.mod")
	}
	reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(accept))
	return accept, nil
}

// peerConfig returns the GoBGP peer configuration for the router. The peer is passive, because the
// TCP connection is already open.
func (s *Session) peerConfig() *api.Peer {
	r := &s.cfg.Router
	hold := uint64(s.cfg.HoldTime / time.Second)
	peer := &api.Peer{
		Conf:      &api.PeerConf{NeighborAddress: r.Address.String(), PeerAsn: uint32(r.ASN)},
		Transport: &api.Transport{PassiveMode: true},
		Timers:    &api.Timers{Config: &api.TimersConfig{HoldTime: hold, KeepaliveInterval: max(1, hold/3)}},
	}
	restart := uint32(s.cfg.RestartTime / time.Second)
	for _, f := range r.Families() {
		g := gobgpFamily(r.Carries, f)
		peer.AfiSafis = append(peer.AfiSafis, &api.AfiSafi{
			Config:            &api.AfiSafiConfig{Family: &api.Family{Afi: api.Family_Afi(g.Afi()), Safi: api.Family_Safi(g.Safi())}, Enabled: true},
			MpGracefulRestart: &api.MpGracefulRestart{Config: &api.MpGracefulRestartConfig{Enabled: restart > 0}},
		})
	}
	if restart > 0 {
		// LocalRestarting makes the router keep the routes that it has retained until our
		// End-of-RIB, and then drop those that were not announced again.
		peer.GracefulRestart = &api.GracefulRestart{Enabled: true, RestartTime: restart, LocalRestarting: true}
	}
	switch { // GoBGP sets the TTL of the connection again, so it needs the same settings as dial.
	case r.TTLSecurity:
		peer.TtlSecurity = &api.TtlSecurity{Enabled: true, TtlMin: 255}
	case r.Multihop > 1 && r.ASN != s.cfg.ASN:
		peer.EbgpMultihop = &api.EbgpMultihop{Enabled: true, MultihopTtl: uint32(r.Multihop)}
	}
	return peer
}

// peerEventHandler returns a callback that translates the peer state changes reported by GoBGP into
// Events.
func (s *Session) peerEventHandler(conn *connection) func(*apiutil.WatchEventMessage_PeerEvent, time.Time) {
	last := gobgp.BGP_FSM_IDLE
	return func(m *apiutil.WatchEventMessage_PeerEvent, _ time.Time) {
		st := &m.Peer.State
		switch {
		case st.SessionState < last:
			s.emit(Ended{Received: conn.receivedNotification.Load(), Sent: conn.sentNotification.Load(), Malformed: st.DisconnectReason == api.PeerState_DISCONNECT_REASON_INVALID_MSG, Message: st.DisconnectMessage})
		case st.SessionState == gobgp.BGP_FSM_OPENCONFIRM:
			s.emit(Opened{})
		case st.SessionState == gobgp.BGP_FSM_ESTABLISHED:
			holdTime := min(s.cfg.HoldTime, time.Duration(conn.holdTime.Load())*time.Second)
			o := parseCapabilities(st.RemoteCap)
			s.encoder = newEncoder(&s.cfg, o)
			s.emit(Established{HoldTime: holdTime, Families: o.negotiatedFamilies(&s.cfg.Router), GracefulRestart: len(s.encoder.endOfRIBFamilies) > 0})
		}
		last = st.SessionState
	}
}

// gobgpLogHandler is the slog.Handler for GoBGP. It forwards warnings and errors to the wrapped
// handler, and drops other records.
type gobgpLogHandler struct{ next slog.Handler }

// Enabled implements slog.Handler.
func (l gobgpLogHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return faultsOn || level >= slog.LevelWarn && l.next.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (l gobgpLogHandler) Handle(ctx context.Context, r slog.Record) error {
	panicOnFaultUpdate(r)
	if r.Level < slog.LevelWarn || !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler. It ignores the attributes, which are GoBGP's topic and peer,
// because the logger already includes the router's name.
func (l gobgpLogHandler) WithAttrs([]slog.Attr) slog.Handler { return l }

// WithGroup implements slog.Handler.
func (l gobgpLogHandler) WithGroup(string) slog.Handler { return l }
