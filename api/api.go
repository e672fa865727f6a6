// Package api implements the gRPC API of a tidegate node. It converts requests into commands for
// the controller, and the controller's decisions into responses. It contains the services
// (service_*.go), forwarding to the leader, the collection of status from all nodes, and the gRPC
// server with its interceptors. Package apierror maps errors to gRPC codes, and the internal
// packages hold the callers' limits, the customer's view and the delivery of rules. Permissions are
// defined by the method table of package auth, and decisions are made by package policy/decide.
//
// A [Server] serves the API on top of a [Controller], and uses a [Dialer] to reach other nodes.
// Package internal/node runs the Server. The REST gateway, the webhooks and the command line use
// [DialOptions], [Invoke] and [Rehearsal].
//
// Errors: Malformed input returns INVALID_ARGUMENT with a google.rpc.BadRequest, and one
// tidegate.v1.FieldViolation detail per violation so that clients can point to the line of a file.
// A refused operator request normally returns FAILED_PRECONDITION, with the explanation as the
// message and the reason code in a google.rpc.ErrorInfo of the domain "tidegate". A refused signal
// is not an error: it gets a verdict, and the rest of its batch is still evaluated.
//
// Forwarding: A follower forwards writes, signals and previews to the leader. It authenticates with
// its own certificate and acts on behalf of the caller, whose role the leader checks again. A call
// is forwarded at most once. The method table says which calls the interceptor forwards.
//
// Usage: [New] starts nothing. [Server.Serve] runs the server until its context ends;
// alternatively, [Server.GRPC] returns a *grpc.Server for the caller to run. [Server.SetServing]
// sets the status of the health service. The REST gateway (api/rest) connects to the running
// server in-process through [Server.Inside].
package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/incident/transit/sampler"
	"github.com/tidegate/tidegate/internal/line/probes"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/counters"
	"github.com/tidegate/tidegate/internal/monitor/members"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Decider evaluates signals and operator commands. Report and Write work only on the leader, and
// return *controller.NotLeaderError on other nodes.
type Decider interface {
	Report(ctx context.Context, by record.Principal, signals []attack.Signal) ([]record.Verdict, error)
	Write(ctx context.Context, c controller.Command) (controller.Outcome, error)
	Preview(ctx context.Context, c controller.Command) (decide.Decision, record.Index, error)
	// Transfer transfers leadership to the named member, or to any member if to is empty.
	Transfer(ctx context.Context, to string) error
}

// View provides access to a node's replicated state, cluster membership and raft status.
type View interface {
	State() *policy.State
	Updated() <-chan struct{}
	// Leader returns the current leader. The result self is true if that is this node, and known is
	// false if no leader is known.
	Leader() (m controller.Member, self, known bool)
	Members() []controller.Member
	// Barrier waits until State includes every write that was acknowledged before the call. It
	// succeeds only on the leader.
	Barrier(ctx context.Context) error
	// Checkpoints returns the digests of this node's state at its latest checkpoints, which nodes
	// compare to detect diverging state. HeardCheckpoints records the digests received from another
	// node.
	Checkpoints() []controller.Checkpoint
	HeardCheckpoints(node string, theirs []controller.Checkpoint)
	// Backup writes a backup of the node's state to w.
	Backup(w io.Writer) (controller.BackupHead, error)
	// Belongs reports whether a member certificate with the given name identifies a current member
	// of the cluster.
	Belongs(name string) bool
	// Restoring reports whether State comes from a restore that no leader has confirmed.
	Restoring() bool
	Status() controller.Status
}

// Announcer reports the status of a node's BGP speaker. It also reports how long a node that is cut
// off from the cluster may keep announcing routes: GoneAtLatest for one mitigation, and
// SilentAtLatest for all routes.
type Announcer interface {
	SpeakerStatus(routes wanted.Part) wanted.Status
	GoneAtLatest(m *record.Mitigation) time.Time
	SilentAtLatest() time.Time
}

// Loads records and returns the load of the transit circuits to upstreams. Only the leader has this
// data: it keeps the loads that were reported during its term.
type Loads interface {
	ReportLoad(l record.LinkLoad)
	Loads() []record.LinkLoad
}

// Certificate describes the node's own TLS certificate. *auth.Keys implements it.
type Certificate interface {
	// Expires returns the expiry time of the certificate in use.
	Expires() time.Time
	// Serial returns the serial number of the certificate in use, in hexadecimal.
	Serial() string
	// Problem returns the reason why the certificate files on disk could not be loaded, or "" if
	// they are in use.
	Problem() string
}

// Controller combines the interfaces that the services need from the node's controller.
// *controller.Controller implements it.
type Controller interface {
	Decider
	View
	Announcer
	Loads
}

// Config holds the API's settings, most of which come from the node's config file. Zero values
// select the defaults.
type Config struct {
	// Cluster is the cluster name as it appears in certificates. It is required.
	Cluster string
	Version string // shown by ClusterService.Status
	// ASN is the cluster's AS number, or 0 if it is unknown. With 0, responses omit those router
	// warnings that require the AS number.
	ASN      flowspec.ASN
	RouterID netip.Addr // this node's BGP router ID
	// Contact tells providers how to reach the operator, unless their Upstream document does.
	Contact string
	// BGPAddress and BGPIPv6 are the source addresses of this node's BGP sessions. RTBHAddress and
	// RTBHIPv6 apply to blackhole sessions, and UpstreamAddress and UpstreamIPv6 to upstream
	// sessions. Each has the same meaning as in bgp.Config, and is zero if it is not configured.
	BGPAddress, BGPIPv6, RTBHAddress, RTBHIPv6, UpstreamAddress, UpstreamIPv6 netip.Addr
	// StatusTimeout is how long to wait for other nodes to return their status. The default is 1 s.
	StatusTimeout time.Duration
	// ListenEvery is the interval between health checks of the other nodes. The default is 2 s.
	ListenEvery time.Duration
	// ForwardTimeout is the timeout of a call that is forwarded to the leader, unless the call has
	// an earlier deadline. The default is 10 s. A request that is split into several messages gets
	// at least PartsTimeout.
	ForwardTimeout time.Duration
	// LeaderWait is how long signals wait for a leader before they get a Retry verdict. The default
	// of 2 s is longer than most elections, because a detector that has to retry loses about a
	// second.
	LeaderWait time.Duration
	// StopTimeout is how long calls in flight may continue when the server stops. The default is
	// three seconds.
	StopTimeout time.Duration
	// MaxStreams is the maximum number of concurrent calls on one connection. The default is 128.
	MaxStreams uint32
	// Limits holds the rate and resource limits per principal.
	Limits Limits
	// NoRefinement stops the server from refining the rules for a signal with data from the flow
	// store.
	NoRefinement bool
}

// Deps holds the server's dependencies. Controller and Logger are required.
type Deps struct {
	Controller Controller
	Logger     *slog.Logger
	// Dial returns a connection to another node, as (*Dialer).Dial does. The Server does not close
	// the connection. Dial may be nil in a single-node cluster.
	Dial func(controller.Member) (grpc.ClientConnInterface, error)
	// AuditFiles reports on this node's audit log files. It is nil if the node writes none.
	AuditFiles AuditFiles
	// Refused is called with the caller's identity and the reason code for each call or signal that
	// this node refuses. It may be nil.
	Refused func(by, code string)
	// Traffic stores the attacks that detectors report. If it is nil, New creates a store.
	Traffic *incident.Store
	// History stores the past incidents that the attack store in the field Traffic has recorded. If
	// it is nil, only the incidents in memory are available.
	History *history.History
	// Scheduler runs the background queries against the flow store. It must not be running yet when
	// New is called. If it is nil, New creates a scheduler, which Serve runs if signal refinement
	// is enabled.
	Scheduler *analyzer.Scheduler
	// Collectors tracks the states of flow collectors. If it is nil, New creates a registry.
	Collectors *collectorhealth.Registry
	// ReceiveTunnel takes the connections that collectors offer for queries. It is nil if the node
	// queries no collector.
	ReceiveTunnel TunnelReceiver
	// Members tracks the responses and clocks of the other nodes. If it is nil, New creates a tracker.
	Members *members.Tracker
	// Probes measures loss and delay on customers' access lines with echo requests. If it is nil,
	// probing is disabled.
	Probes *probes.Prober
	// Counters stores the routers' rule counters, with timestamps from the monotonic clock in the
	// field Elapsed. If it is nil, New creates a store.
	Counters *counters.Store
	// Certificate describes the node's own certificate for ClusterService.Status. If it is nil, the
	// status omits the certificate.
	Certificate Certificate
	// Clients tracks the certificates of this node's clients. If it is nil, responses omit them.
	Clients *certwatch.Watcher
	// OwnQuarantined returns the rules that this node's speaker has stopped sending to a router
	// because the router does not accept them. If the field is nil, the node reports neither these
	// rules nor the results of canary trials to the leader.
	OwnQuarantined func() []wanted.Withheld
	// Flows is the flow store, which is queried to estimate the traffic that rules would match. It
	// is nil if the node has none.
	Flows flow.Store
	// Transit analyses the traffic on transit circuits. If it is nil, New creates a sampler that does
	// so only on demand.
	Transit *sampler.Sampler
	// FlowsProblem returns the reason why the daily record of traffic from customers' link
	// addresses (the link usage ledger) is not being updated, or "" if this node knows of no
	// problem. The field may be nil.
	FlowsProblem func() string
	// LoadProblem returns the reason why neither the routers nor the flow store provide the load of
	// an upstream's transit circuits. It may be nil.
	LoadProblem func(upstream string) string
	// Links creates sign-in links for this node's web UI. It is nil if the node serves no web UI.
	Links Links
	// Letters renders the emails that inform customers about traffic from their link addresses. It
	// is nil if this node does not send these emails.
	Letters *mail.Texts
	// CheckDelivery returns an error if this node lacks the settings to deliver a request to a provider.
	// It may be nil.
	CheckDelivery func(record.ProviderDelivery) error
	// TestAlert sends a test alert to this node's alert receivers. It is nil if the node has none.
	TestAlert func(ctx context.Context, severity, by string) []*pb.AlertDelivery
	// Settings compares the members' shared settings, and relays their alerts. It may be nil.
	Settings SharedSettings
	// DefaultPolicies returns the policies whose decisions a cluster without policies shows. It may
	// be nil.
	DefaultPolicies func() []*pb.Document
	// HasAlertReceiver is true if this node has at least one alert receiver.
	HasAlertReceiver bool
	// Registerer registers the API's metrics. If it is nil, they are not registered.
	Registerer prometheus.Registerer
	// Now returns the wall-clock time, which is used for timestamps. The default is time.Now.
	Now func() time.Time
	// Elapsed is a monotonic clock, which is used for durations and ages. The default is the time
	// since the call to New.
	Elapsed func() time.Duration
}

// Server implements the gRPC API of one node.
type Server struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	ctrl    Controller
	auth    auth.Authenticator
	health  *health.Server
	metrics *metrics
	inside  *auth.Inside
	limiter *limit.Limiter

	defaultsPreview atomic.Pointer[defaultsPreview]

	// largeRequestSlots holds a semaphore of capacity 1 for each of the methods Plan and Apply,
	// keyed by method name. A large request holds the semaphore of its method while it is
	// processed.
	largeRequestSlots map[string]chan struct{}

	loadCache *loadCache[pb.GetLoadResponse]
	// customerLoadCache is separate from loadCache so that customers' queries cannot delay those of
	// staff.
	customerLoadCache *loadCache[pb.GetLoadResponse]
	lineCache         *loadCache[pb.ListLinesResponse]

	drainOnce sync.Once
	drained   chan struct{} // closed when all streams must end

	lastContact    delivery.LastContact
	receivers      delivery.ReceiverCache
	speakers       speakerTracker
	routerCounters *counters.Store
	impactCache    *impactCache
	// collateralLimiter limits the flow store queries that estimate a signal's collateral damage.
	// They have a shorter timeout than the queries for previews.
	collateralLimiter *analyzer.Limiter

	// refusedMatches marks the mitigations that match on packet length or TCP flags and that a
	// router refused, as of the leader's last delivery check; see recordRefusedMatches.
	refusedMatches atomic.Pointer[map[record.MitigationID]bool]

	scheduler      *analyzer.Scheduler
	suggestLimiter *analyzer.Limiter
	refiner        *analyzer.Refiner // nil if signals are not refined
}

// New returns a Server that is not running yet. It returns an error if cfg.Cluster is invalid, a
// required dependency is missing, or the metrics cannot be registered.
func New(cfg Config, deps Deps) (*Server, error) {
	if err := auth.CheckName(cfg.Cluster); err != nil {
		return nil, fmt.Errorf("cannot use cluster name %q: %w", cfg.Cluster, err)
	}
	if deps.Controller == nil || deps.Logger == nil {
		return nil, errors.New("cannot create the API server: a controller and a logger are required")
	}
	if deps.Now == nil {
		deps.Now = time.Now
	}
	if deps.Elapsed == nil {
		start := time.Now()
		deps.Elapsed = func() time.Duration { return time.Since(start) }
	}
	if deps.Traffic == nil {
		deps.Traffic = incident.New(incident.Config{})
	}
	if deps.History == nil {
		deps.History = history.New(history.Config{}, history.Deps{Incidents: deps.Traffic, Now: deps.Now, Logger: deps.Logger})
	}
	if deps.Collectors == nil {
		deps.Collectors = collectorhealth.New(deps.Now)
	}
	deps.Members = cmp.Or(deps.Members, &members.Tracker{})
	if deps.Probes == nil {
		deps.Probes = probes.New(probes.Deps{Now: deps.Now})
	}
	if deps.Counters == nil {
		deps.Counters = &counters.Store{}
	}
	if deps.Transit == nil {
		deps.Transit = sampler.New(sampler.Deps{Cluster: deps.Controller, Store: deps.Flows, Now: deps.Now, Logger: deps.Logger})
	}
	m, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg:               cfg.withDefaults(),
		deps:              deps,
		log:               deps.Logger,
		ctrl:              deps.Controller,
		auth:              auth.Authenticator{Cluster: cfg.Cluster, Rights: auth.Table(), Tokens: credentialStore{deps.Controller}, Now: deps.Now, Belongs: deps.Controller.Belongs, Revoked: credentialStore{deps.Controller}.isRevoked},
		health:            health.NewServer(),
		loadCache:         newLoadCache[pb.GetLoadResponse](&deps),
		customerLoadCache: newLoadCache[pb.GetLoadResponse](&deps),
		lineCache:         newLoadCache[pb.ListLinesResponse](&deps),
		metrics:           m,
		limiter:           limit.New(cfg.Limits, deps.Elapsed),
		drained:           make(chan struct{}),
		impactCache:       &impactCache{limiter: analyzer.NewLimiter(deps.Now, deps.Logger), entries: map[string]cachedImpact{}},
		collateralLimiter: analyzer.NewLimiter(deps.Now, deps.Logger),
		largeRequestSlots: map[string]chan struct{}{
			pb.InventoryService_Plan_FullMethodName: make(chan struct{}, 1), pb.InventoryService_Apply_FullMethodName: make(chan struct{}, 1),
		},
	}
	samples, _ := deps.Flows.(flow.Sampler)
	s.scheduler = cmp.Or(deps.Scheduler, analyzer.NewScheduler(samples, deps.Now))
	s.suggestLimiter = analyzer.NewLimiter(deps.Now, deps.Logger)
	s.refiner = s.newRefiner()
	deps.Transit.SetFallback(s.analyzeTransitOnFollowers)
	s.routerCounters = deps.Counters
	s.inside = auth.NewInside(s.admitRESTCall)
	s.SetServing(false)
	if deps.Registerer != nil {
		if err := deps.Registerer.Register(newLineMetrics(s)); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (c Config) withDefaults() Config {
	if c.StatusTimeout <= 0 {
		c.StatusTimeout = limit.DefaultStatusTimeout
	}
	if c.ListenEvery <= 0 {
		c.ListenEvery = 2 * time.Second
	}
	if c.ForwardTimeout <= 0 {
		c.ForwardTimeout = 10 * time.Second
	}
	if c.LeaderWait <= 0 {
		c.LeaderWait = 2 * time.Second
	}
	if c.StopTimeout <= 0 {
		c.StopTimeout = 3 * time.Second
	}
	if c.MaxStreams == 0 {
		c.MaxStreams = 128
	}
	return c
}

var _ Controller = (*controller.Controller)(nil)
