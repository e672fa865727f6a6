package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/internal/incident/replication"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Services returns the names of the services whose status the health service reports. The empty
// name, which stands for the whole node, is not included.
func Services() []string {
	services := map[string]bool{}
	for method := range auth.Table() {
		if name := path.Dir(method)[1:]; strings.HasPrefix(name, "tidegate.") {
			services[name] = true
		}
	}
	return slices.Sorted(maps.Keys(services))
}

// SetServing sets the status that the health service reports for the node and for each service.
func (s *Server) SetServing(serving bool) {
	st := healthpb.HealthCheckResponse_NOT_SERVING
	if serving {
		st = healthpb.HealthCheckResponse_SERVING
	}
	s.health.SetServingStatus("", st)
	for _, name := range Services() {
		s.health.SetServingStatus(name, st)
	}
}

// Register registers tidegate's services with the gRPC server r, which must have been created with
// the interceptors that Options returns.
func (s *Server) Register(r grpc.ServiceRegistrar) {
	pb.RegisterSignalServiceServer(r, &signalService{Server: s})
	pb.RegisterMitigationServiceServer(r, &mitigationService{Server: s})
	pb.RegisterApprovalServiceServer(r, &approvalService{Server: s})
	pb.RegisterInventoryServiceServer(r, &inventoryService{Server: s})
	pb.RegisterRuleServiceServer(r, &ruleService{Server: s})
	pb.RegisterEvidenceServiceServer(r, &evidenceService{Server: s})
	pb.RegisterUpstreamServiceServer(r, &upstreamService{Server: s})
	pb.RegisterTransitServiceServer(r, &transitService{Server: s})
	pb.RegisterScrubberServiceServer(r, &scrubberService{Server: s})
	pb.RegisterLoadServiceServer(r, &loadService{Server: s})
	pb.RegisterAlertServiceServer(r, &alertService{Server: s})
	pb.RegisterExceptionServiceServer(r, &exceptionService{Server: s})
	pb.RegisterQualificationServiceServer(r, &qualificationService{Server: s})
	pb.RegisterRolloutServiceServer(r, &rolloutService{Server: s})
	pb.RegisterTrafficServiceServer(r, &trafficService{Server: s})
	pb.RegisterIncidentServiceServer(r, &incidentService{Server: s})
	pb.RegisterDetectionServiceServer(r, &detectionService{Server: s})
	pb.RegisterProbeServiceServer(r, &probeService{Server: s})
	pb.RegisterClusterServiceServer(r, &clusterService{Server: s})
	pb.RegisterAuditServiceServer(r, &auditService{Server: s})
	pb.RegisterTokenServiceServer(r, &tokenService{Server: s})
	pb.RegisterDeskServiceServer(r, &deskService{Server: s})
	pb.RegisterCertificateServiceServer(r, &certificateService{Server: s})
	pb.RegisterLinkServiceServer(r, &linkService{Server: s})
	pb.RegisterMemberServiceServer(r, &memberService{Server: s})
	pb.RegisterHistoryServiceServer(r, &historyService{Server: s})
}

// The HTTP/2 flow control windows, in bytes, limit the data that one stream and one connection can
// have buffered. By default, gRPC grows a stream's window to 16 MiB if the sender is faster than
// the handler, which would cost a gigabyte for 64 streams. A message larger than the window is
// still delivered.
const (
	streamWindow = 256 << 10
	connWindow   = 4 << 20
)

// maxConns is the maximum number of open connections.
const maxConns = 2048

// Options returns the interceptors, limits and keepalive settings for a gRPC server that hosts the
// services.
func (s *Server) Options() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.InTapHandle(s.admitCall),
		grpc.ForceServerCodecV2(limit.NewCodec()),
		grpc.ChainUnaryInterceptor(s.UnaryInterceptor),
		grpc.ChainStreamInterceptor(s.StreamInterceptor),
		grpc.MaxRecvMsgSize(limit.MaxMessage),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.MaxConcurrentStreams(s.cfg.MaxStreams),
		grpc.ConnectionTimeout(10 * time.Second),
		grpc.MaxHeaderListSize(64 << 10),
		// A client may send a keepalive ping every 10 s, even without an active call. A client that
		// pings more often is disconnected.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		// Keepalive pings release the streams of a peer that disappeared without closing its
		// connection.
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}),
	}
}

// GRPC returns a gRPC server on which tidegate's services, the health service and reflection are
// registered. auth.ServerTLS returns a suitable cfg.
func (s *Server) GRPC(cfg *tls.Config) *grpc.Server {
	g := grpc.NewServer(append(s.Options(), grpc.Creds(auth.Credentials(credentials.NewTLS(cfg))))...)
	s.Register(g)
	healthpb.RegisterHealthServer(g, s.health)
	reflection.Register(g)
	return g
}

// Inside returns the server's in-process listener and dialer. Connections through it work only
// while Serve runs.
func (s *Server) Inside() *auth.Inside { return s.inside }

// Serve accepts calls on l and on the in-process listener (see Inside), and runs the server's
// background tasks, until ctx ends. It then ends all streams, waits up to Config.StopTimeout for
// calls in flight, and closes l. It returns nil after ctx has ended, or the error of l if l fails
// first.
func (s *Server) Serve(ctx context.Context, l net.Listener, cfg *tls.Config) error {
	g := s.GRPC(cfg)
	failed := make(chan error, 1)
	go func() { failed <- g.Serve(auth.Bound(l, maxConns)) }()
	listening, stop := context.WithCancel(ctx)
	var loops sync.WaitGroup
	// The in-process listener fails only when the server stops.
	loops.Go(func() { _ = g.Serve(s.inside) })
	loops.Go(func() { s.runMemberProbes(listening) })
	loops.Go(func() { s.runTrafficSharer(listening) })
	loops.Go(func() { replication.Replicate(listening, s.deps.History, s.historyClients) })
	loops.Go(func() { s.runRuleReporter(listening) })
	loops.Go(func() { s.syncCollectors(listening) })
	if s.deps.Scheduler == nil && s.refiner != nil {
		loops.Go(func() { _ = s.scheduler.Run(listening) }) // Run never fails.
	}
	defer func() {
		stop()
		loops.Wait()
		s.receivers.Refreshes.Wait()
	}()
	var err error
	select {
	case err = <-failed:
		s.stopGracefully(g)
	case <-ctx.Done():
		s.stopGracefully(g)
		err = <-failed
	}
	if err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("cannot serve on %s: %w", l.Addr(), err)
	}
	return nil
}

// stopGracefully ends all streams immediately, waits up to StopTimeout for other calls to finish,
// and stops g.
func (s *Server) stopGracefully(g *grpc.Server) {
	s.health.Shutdown()
	s.Drain()
	done := make(chan struct{})
	go func() {
		defer close(done)
		g.GracefulStop()
	}()
	t := time.NewTimer(s.cfg.StopTimeout)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
		g.Stop()
		<-done
	}
}

// Drain ends every stream with Unavailable, so that a graceful stop does not wait for watchers. It
// cannot be undone.
func (s *Server) Drain() { s.drainOnce.Do(func() { close(s.drained) }) }
