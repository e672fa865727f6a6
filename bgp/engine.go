package bgp

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"runtime/pprof"
	"slices"
	"sync"
	"time"

	"github.com/osrg/gobgp/v4/api"
	"github.com/osrg/gobgp/v4/pkg/apiutil"
	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"
	"github.com/osrg/gobgp/v4/pkg/server"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// engine is one attempt at a session with a router: a connection, and a GoBGP server that runs the session on it. GoBGP exchanges the OPENs
// and KEEPALIVEs, keeps the hold timer, and reads what the router sends. Its table stays empty: the routes are written by an outbox.
// docs/decisions/0001-gobgp-v4.md has the reasons.
type engine struct {
	cfg    *Config
	router wanted.Router
	log    *slog.Logger
	wake   func() // called after each event

	cancel  func()
	stopped <-chan struct{}
	work    sync.WaitGroup

	mu     sync.Mutex // guards events
	events []event
}

// start dials the router in the background. The goroutines of GoBGP have number as their LabelEngine.
func (e *engine) start(ctx context.Context, number string) {
	ctx, e.cancel = context.WithCancel(ctx)
	e.stopped = ctx.Done()
	e.work.Go(func() {
		conn, err := dial(ctx, &e.router, e.cfg)
		if err != nil {
			e.tell(ending{unreachable: err})
			return
		}
		defer conn.Close() //nolint:errcheck // GoBGP may have closed it.
		conn.refresh = func(f gobgp.Family) { e.tell(refreshAsked{f}) }
		e.tell(connected{})
		if e.cfg.Connecting != nil {
			e.cfg.Connecting(number, e.router)
		}
		pprof.Do(ctx, pprof.Labels(LabelEngine, number), func(ctx context.Context) { err = e.serve(ctx, conn) })
		if err != nil {
			e.tell(ending{failed: err})
		}
	})
}

// announce starts o, which begins with those routes.
func (e *engine) announce(o *outbox, first []change) {
	e.work.Go(func() {
		if err := o.run(e.stopped, first); err != nil && !errors.Is(err, errClosed) { // GoBGP reports a closed connection
			e.tell(ending{failed: err})
		}
	})
}

// stop ends the session with a Cease notification, upon which the router drops our routes, and waits until all is down. That takes a
// second if the router has stopped reading.
func (e *engine) stop() {
	e.cancel()
	e.work.Wait()
}

// tell adds an event, and never waits.
func (e *engine) tell(ev event) {
	e.mu.Lock()
	if _, repeats := ev.(refreshAsked); !repeats || !slices.Contains(e.events, ev) {
		e.events = append(e.events, ev)
	}
	e.mu.Unlock()
	e.wake()
}

// take returns the events since the last call.
func (e *engine) take() []event {
	e.mu.Lock()
	defer e.mu.Unlock()
	events := e.events
	e.events = nil
	return events
}

// serve has GoBGP run the session on conn until ctx is done.
func (e *engine) serve(ctx context.Context, conn *connection) error {
	s := server.NewBgpServer(server.LoggerOption(slog.New(engineLog{e.log.Handler()}), nil))
	accept, err := acceptChannel(s)
	if err != nil {
		return err
	}
	var serving sync.WaitGroup
	serving.Go(s.Serve)
	defer serving.Wait()
	started := context.WithoutCancel(ctx) // GoBGP cannot be stopped before it has started
	err = s.StartBgp(started, &api.StartBgpRequest{Global: &api.Global{Asn: uint32(e.cfg.ASN), RouterId: e.cfg.RouterID.String(), ListenPort: -1}})
	defer s.Stop()
	if err != nil {
		return fmt.Errorf("cannot start GoBGP: %w", err)
	}
	err = s.SetPolicyAssignment(started, &api.SetPolicyAssignmentRequest{Assignment: &api.PolicyAssignment{
		Name: "global", Direction: api.PolicyDirection_POLICY_DIRECTION_IMPORT, DefaultAction: api.RouteAction_ROUTE_ACTION_REJECT,
	}})
	if err != nil {
		return fmt.Errorf("cannot have GoBGP reject the router's routes: %w", err)
	}
	if err := s.WatchEvent(ctx, server.WatchEventMessageCallbacks{OnPeerUpdate: e.follow(conn)}, server.WatchPeer()); err != nil {
		return fmt.Errorf("cannot watch GoBGP: %w", err)
	}
	if err := s.AddPeer(started, &api.AddPeerRequest{Peer: e.peer()}); err != nil {
		return fmt.Errorf("cannot add router %q: %w", e.router.Name, err)
	}
	accept <- conn
	<-ctx.Done()
	// Stop clears GoBGP's configuration while the session may still make its OPEN of it, and that panics. So the session ends first.
	if err := s.DeletePeer(started, &api.DeletePeerRequest{Address: e.router.Address.String()}); err != nil {
		return fmt.Errorf("cannot remove router %q: %w", e.router.Name, err)
	}
	<-conn.done
	return nil
}

// acceptChannel returns the channel from which s, which must not serve yet, takes connections as if a listener had accepted them. GoBGP v4.12.0
// has no option for it, so the field is set by reflection.
func acceptChannel(s *server.BgpServer) (chan<- net.Conn, error) {
	accept := make(chan net.Conn)
	field := reflect.ValueOf(s).Elem().FieldByName("acceptCh")
	if !field.IsValid() || field.Type() != reflect.TypeOf(accept) {
		return nil, errors.New("cannot hand connections to this version of GoBGP: build with the one in go.mod")
	}
	reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(accept))
	return accept, nil
}

// peer is the router as GoBGP's neighbour. It is passive, since the connection is made already.
func (e *engine) peer() *api.Peer {
	r := &e.router
	hold := uint64(e.cfg.holdTime(r) / time.Second)
	peer := &api.Peer{
		Conf:      &api.PeerConf{NeighborAddress: r.Address.String(), PeerAsn: uint32(r.ASN)},
		Transport: &api.Transport{PassiveMode: true},
		Timers:    &api.Timers{Config: &api.TimersConfig{HoldTime: hold, KeepaliveInterval: max(1, hold/3)}},
	}
	restart := uint32(e.cfg.RestartTime / time.Second)
	for _, f := range r.Families() {
		g := familyOf(r.Carries, f)
		peer.AfiSafis = append(peer.AfiSafis, &api.AfiSafi{
			Config:            &api.AfiSafiConfig{Family: &api.Family{Afi: api.Family_Afi(g.Afi()), Safi: api.Family_Safi(g.Safi())}, Enabled: true},
			MpGracefulRestart: &api.MpGracefulRestart{Config: &api.MpGracefulRestartConfig{Enabled: restart > 0}},
		})
	}
	if restart > 0 {
		// Restarting says that what the router has kept is kept rightly: it waits for our End-of-RIB, and then drops what was not announced again.
		peer.GracefulRestart = &api.GracefulRestart{Enabled: true, RestartTime: restart, LocalRestarting: true}
	}
	switch { // GoBGP sets the TTL of the connection once more
	case r.TTLSecurity:
		peer.TtlSecurity = &api.TtlSecurity{Enabled: true, TtlMin: 255}
	case r.Multihop > 1 && r.ASN != e.cfg.ASN:
		peer.EbgpMultihop = &api.EbgpMultihop{Enabled: true, MultihopTtl: uint32(r.Multihop)}
	}
	return peer
}

// follow returns what makes events of the changes of state that GoBGP tells.
func (e *engine) follow(conn *connection) func(*apiutil.WatchEventMessage_PeerEvent, time.Time) {
	last := gobgp.BGP_FSM_IDLE
	return func(m *apiutil.WatchEventMessage_PeerEvent, _ time.Time) {
		st := &m.Peer.State
		switch {
		case st.SessionState < last:
			e.tell(ending{heard: conn.heard.Load(), said: conn.said.Load(), reason: st.DisconnectReason, message: st.DisconnectMessage})
		case st.SessionState == gobgp.BGP_FSM_OPENCONFIRM:
			e.tell(opened{})
		case st.SessionState == gobgp.BGP_FSM_ESTABLISHED:
			holdTime := min(e.cfg.holdTime(&e.router), time.Duration(conn.holdTime.Load())*time.Second)
			e.tell(established{conn: conn, holdTime: holdTime, offer: offerOf(st.RemoteCap)})
		}
		last = st.SessionState
	}
}

// engineLog is GoBGP's logger. It passes warnings on.
type engineLog struct{ next slog.Handler }

// Enabled is part of slog.Handler.
func (l engineLog) Enabled(ctx context.Context, level slog.Level) bool {
	return faultsOn || level >= slog.LevelWarn && l.next.Enabled(ctx, level)
}

// Handle is part of slog.Handler.
func (l engineLog) Handle(ctx context.Context, r slog.Record) error {
	faultAt(r)
	if r.Level < slog.LevelWarn || !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

// WithAttrs is part of slog.Handler. GoBGP adds the topic and the peer, which the router's name says already.
func (l engineLog) WithAttrs([]slog.Attr) slog.Handler { return l }

// WithGroup is part of slog.Handler.
func (l engineLog) WithGroup(string) slog.Handler { return l }
