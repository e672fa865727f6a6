// Package api is the gRPC border of a node: it turns requests into the domain's words and decisions into answers. It
// owns the services (service_*.go), the mapping of errors to codes, the one-hop
// forward to the leader, the collection of every node's status, the limits of a connection, and the gRPC server with
// its interceptors. It decides nothing: what may be done stands in auth's role table, what is done in policy.
//
// Refusals. Malformed input is INVALID_ARGUMENT with google.rpc.BadRequest and, for clients that want to point at a
// line of a file, one tidegate.v1.FieldViolation detail per violation. A refusal of an operator's request is
// FAILED_PRECONDITION with google.rpc.ErrorInfo{reason: code, domain: "tidegate"} and the sentence as message.
// A refusal of a signal is a verdict, and the batch goes on.
//
// Forwarding. A write, a signal or a preview that reaches a follower is made once more, by the follower with its own
// certificate, at the leader, on behalf of the caller; the leader judges the caller's role again. A call that was
// forwarded is never forwarded again.
//
// Use: New(Config, Deps) is inert. Serve(ctx, listener, tls) runs the server until ctx ends; GRPC(tls) gives the
// *grpc.Server to somebody who wants to run it. SetServing says what the health service answers. Inside is the way in
// for the REST gateway (api/gateway), which calls what Serve runs.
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
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/counters"
	"github.com/tidegate/tidegate/internal/monitor/probes"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Limits of what a caller may send.
const (
	MaxMessage       = 8 << 20 // octets of one request
	MaxBatch         = 1000    // signals of one batch
	MaxReason        = 1000    // characters of a reason
	MaxRequestID     = 128     // octets of a request id
	MaxListed        = 10000   // mitigations of one List
	defaultListed    = 1000
	maxReplyMessage  = 64 << 20 // octets that a client of ours takes from a node, see DialOptions
	defaultStatusFor = time.Second
)

// Decider is where decisions are made. Report and Write work on the leader only and return
// *controller.NotLeaderError elsewhere.
type Decider interface {
	Report(ctx context.Context, by policy.Principal, signals []attack.Signal) ([]policy.Verdict, error)
	Write(ctx context.Context, c controller.Command) (controller.Outcome, error)
	Preview(ctx context.Context, c controller.Command) (decide.Decision, policy.Index, error)
	// Transfer hands leadership over to the member of that name, or to any member.
	Transfer(ctx context.Context, to string) error
}

// View is what a node knows.
type View interface {
	State() *policy.State
	Updated() <-chan struct{}
	Leader() (m controller.Member, self, known bool)
	Members() []controller.Member
	// Barrier returns once State is at least as new as every write that was acknowledged before, on the leader only.
	Barrier(ctx context.Context) error
	// Checkpoints are the digests of this node's last checkpoints, HeardCheckpoints takes those of another one.
	Checkpoints() []controller.Checkpoint
	HeardCheckpoints(node string, theirs []controller.Checkpoint)
	// Backup writes the node's state.
	Backup(w io.Writer) (controller.BackupHead, error)
	// Belongs reports whether a member's certificate of that name is one of a member.
	Belongs(name string) bool
	Status() controller.Status
}

// Announcer is what a node's speaker knows.
type Announcer interface {
	SpeakerStatus(routes wanted.Part) wanted.Status
	GoneAtLatest(m *policy.Mitigation) time.Time
	SilentAtLatest() time.Time
}

// Loads is how full the links to upstreams are. Only the leader knows: it keeps what was reported in its term.
type Loads interface {
	ReportLoad(l policy.LinkLoad)
	Loads() []policy.LinkLoad
}

// Certificate is what a node knows of its own certificate; *auth.Keys is one.
type Certificate interface {
	// Expires returns when the certificate that is used ends.
	Expires() time.Time
	// Serial returns its serial number, in hexadecimal.
	Serial() string
	// Problem says why the files as they are now are not used; empty: they are.
	Problem() string
}

// Controller is what the services stand on; *controller.Controller is one.
type Controller interface {
	Decider
	View
	Announcer
	Loads
}

// Config is what the node's file says. Zero values are the defaults.
type Config struct {
	Cluster  string       // as it stands in certificates; mandatory
	Version  string       // shown by ClusterService.Status
	ASN      flowspec.ASN // of the cluster; 0: not known, and nothing is said of what routers drop for it
	RouterID netip.Addr   // of this node
	// BGPAddress and BGPIPv6 are the sources of this node's sessions, the others of those for blackholes and for upstreams, all as in
	// bgp.Config; zero when the kernel chooses.
	BGPAddress, BGPIPv6, RTBHAddress, RTBHIPv6, UpstreamAddress, UpstreamIPv6 netip.Addr
	// StatusTimeout bounds how long the other nodes may take to answer for themselves; 1 s.
	StatusTimeout time.Duration
	// ListenEvery is how often the other nodes are asked for a sign of life; 2 s.
	ListenEvery time.Duration
	// ForwardTimeout bounds a forwarded call that has no earlier deadline; 10 s, but for documents of a large network.
	ForwardTimeout time.Duration
	// LeaderWait is how long signals wait for a leader before they are answered with Retry; 2 s, longer than most elections: a
	// detector that is told to come again comes a second late.
	LeaderWait time.Duration
	// StopTimeout bounds how long calls in flight may take when the server stops; 3 s.
	StopTimeout time.Duration
	// MaxStreams bounds the calls in flight on one connection; 128.
	MaxStreams uint32
	// Limits bound what one principal may ask.
	Limits Limits
	// NoRefinement leaves signals as reported, although there is a flow store.
	NoRefinement bool
}

// Deps are the server's neighbours.
type Deps struct {
	Controller Controller
	Logger     *slog.Logger
	// Dial returns a connection to another node that is kept by whoever made it; (*Dialer).Dial is one. It may be nil
	// on a single node.
	Dial func(controller.Member) (grpc.ClientConnInterface, error)
	// AuditFiles keeps the audit chain on this node; nil: nothing does.
	AuditFiles AuditFiles
	// Refused counts a call that this node refused, by who made it and the code of the refusal; nil: nobody counts.
	Refused func(by, code string)
	// Traffic knows the attacks that detectors report; nil: one of its own.
	Traffic *incident.Store
	// History has the past incidents of Traffic; nil: only those in memory are shown.
	History *history.History
	// Scheduler runs the background queries of Flows, and must not run yet; nil: one of its own, which Serve runs.
	Scheduler *analyzer.Scheduler
	// Collectors knows the states of collectors; nil: one of its own.
	Collectors *collectorhealth.Registry
	// Probes measures customers' lines; nil: probes are off.
	Probes *probes.Prober
	// Counters has what routers count, on the clock Elapsed; nil: a store of its own.
	Counters *counters.Store
	// Certificate is the node's own, for ClusterService.Status; nil: nothing is said of it.
	Certificate Certificate
	// Clients tracks the certificates of this node's clients; nil: nothing is said of them.
	Clients *certwatch.Watcher
	// OwnQuarantined returns the rules that this node's speaker quarantined by itself, since a router does not accept them; nil: none.
	OwnQuarantined func() []wanted.Withheld
	// Flows is the flow store that is asked what rules would take of real traffic; nil: there is none.
	Flows flow.Store
	// FlowsProblem says why the ledger of links is not being updated, as far as this node knows; nil: nothing is known.
	FlowsProblem func() string
	// LoadProblem says why neither the routers nor the store of flows tell how full the links to an upstream are; nil: nothing is known.
	LoadProblem func(upstream string) string
	// Links signs people in to the pages of this node; nil: it has none.
	Links Links
	// Letters writes letters to customers about their links; nil: this node sends no mail.
	Letters *mail.Texts
	// TestAlert sends a test alert to this node's receivers; nil: it has none.
	TestAlert func(ctx context.Context, severity, by string) []*pb.AlertDelivery
	// HasAlertReceiver reports that this node sends alerts somewhere.
	HasAlertReceiver bool
	// Registerer takes the metrics; nil: none are registered.
	Registerer prometheus.Registerer
	// Now is the wall clock, for what people read; nil: time.Now.
	Now func() time.Time
	// Elapsed is a clock that never steps, for how long something took and how long ago it was; nil: since New.
	Elapsed func() time.Duration
}

// Server is the API of one node.
type Server struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	ctrl    Controller
	auth    auth.Authenticator
	health  *health.Server
	metrics *metrics
	inside  *auth.Inside
	limiter *limiter

	turns map[string]chan struct{} // of long requests, by method

	loads         *loadCache[pb.GetLoadResponse]
	customerLoads *loadCache[pb.GetLoadResponse] // apart, so that customers cannot keep staff waiting
	lines         *loadCache[pb.ListLinesResponse]

	drainOnce sync.Once
	drained   chan struct{} // closed when streams have to end

	heard    heard
	hearers  hearers
	speakers speakers
	evidence *counters.Store
	impacts  *impacts
	starts   *analyzer.Limiter // for signals, which wait for less

	refusedMatches atomic.Pointer[map[policy.MitigationID]bool] // on the leader, as of its last look

	scheduler   *analyzer.Scheduler
	suggestions *analyzer.Limiter
	refiner     *analyzer.Refiner // nil: signals are not refined
}

// New returns the API of a node. Nothing runs yet. It fails when cfg or deps are incomplete.
func New(cfg Config, deps Deps) (*Server, error) {
	if err := auth.CheckName(cfg.Cluster); err != nil {
		return nil, fmt.Errorf("cannot use cluster name %q: %w", cfg.Cluster, err)
	}
	if deps.Controller == nil || deps.Logger == nil {
		return nil, errors.New("cannot make the API without a controller and a logger")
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
	if deps.Probes == nil {
		deps.Probes = probes.New(probes.Deps{Now: deps.Now})
	}
	if deps.Counters == nil {
		deps.Counters = &counters.Store{}
	}
	m, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg:           cfg.withDefaults(),
		deps:          deps,
		log:           deps.Logger,
		ctrl:          deps.Controller,
		auth:          auth.Authenticator{Cluster: cfg.Cluster, Rights: auth.Table(), Tokens: book{deps.Controller}, Now: deps.Now, Belongs: deps.Controller.Belongs, Revoked: book{deps.Controller}.revoked},
		health:        health.NewServer(),
		loads:         newLoadCache[pb.GetLoadResponse](&deps),
		customerLoads: newLoadCache[pb.GetLoadResponse](&deps),
		lines:         newLoadCache[pb.ListLinesResponse](&deps),
		metrics:       m,
		limiter:       newLimiter(cfg.Limits, deps.Elapsed),
		drained:       make(chan struct{}),
		impacts:       &impacts{limiter: analyzer.NewLimiter(deps.Now, deps.Logger), kept: map[string]keptImpact{}},
		starts:        analyzer.NewLimiter(deps.Now, deps.Logger),
		turns: map[string]chan struct{}{
			pb.InventoryService_Plan_FullMethodName: make(chan struct{}, 1), pb.InventoryService_Apply_FullMethodName: make(chan struct{}, 1),
		},
	}
	sampler, _ := deps.Flows.(flow.Sampler)
	s.scheduler = cmp.Or(deps.Scheduler, analyzer.NewScheduler(sampler, deps.Now))
	s.suggestions = analyzer.NewLimiter(deps.Now, deps.Logger)
	s.refiner = s.newRefiner()
	s.evidence = deps.Counters
	s.inside = auth.NewInside(s.admits)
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
		c.StatusTimeout = defaultStatusFor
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
