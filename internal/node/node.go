// Package node assembles a tidegate process. It reads the config file, loads certificates, opens
// the listeners, runs the components and stops them in reverse order. The components do the actual
// work: package controller makes and stores decisions, package bgp announces routes, and package
// api serves requests.
//
// ReadConfig returns a Config, which Check verifies and from which New creates a Node. RunSpeaker
// runs the node's BGP speaker as a separate process. `tidegate serve` and other commands call this
// package, as do tests that need a complete node in their own process.
package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/monitor/members"
	"github.com/tidegate/tidegate/internal/monitor/scrubber"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Deps holds the dependencies of a Node.
type Deps struct {
	Logger  *slog.Logger // mandatory
	Version string
	// Reload, if not nil, delivers the SIGHUP signals that trigger an immediate reload of the
	// certificate files. The files are also checked every few seconds.
	Reload <-chan os.Signal
	// Speaker is the command line that starts the speaker process in Supervised mode.
	Speaker []string
	// Listening, if not nil, is called once by Run when the ports are open. Tests use it to learn
	// the ports after configuring port 0.
	Listening func(Addresses)
}

// Addresses holds the addresses on which a node actually listens. REST and Desk are empty if they
// are disabled.
type Addresses struct{ API, HTTP, REST, Desk string }

// Node is a tidegate node. Create it with New and start it with Run.
type Node struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	secrets map[string]string
	ran     atomic.Bool
}

// New returns a Node after checking that the secret and certificate files in cfg are readable. It
// starts nothing and writes no files.
func New(cfg Config, deps Deps) (*Node, error) {
	if deps.Logger == nil {
		return nil, errors.New("cannot create a node without a logger")
	}
	secrets, err := readSecretFiles(cfg.withoutUnreadableAlertSecrets(deps.Logger))
	if err != nil {
		return nil, err
	}
	if _, err := cfg.Counters.pollingTargets(secrets); err != nil {
		return nil, err
	}
	if !cfg.issuesOwnCertificates() {
		if _, err := loadKeys(cfg, deps.Logger); err != nil {
			return nil, err
		}
	}
	return &Node{cfg: cfg, deps: deps, log: deps.Logger.With("node", cfg.Node), secrets: secrets}, nil
}

// withoutUnreadableAlertSecrets returns the secret files without which the node must not start. A
// node with peers can page through them, and the cluster still needs its vote and its rules.
func (c Config) withoutUnreadableAlertSecrets(log *slog.Logger) map[string]string {
	files := maps.Clone(c.Secrets)
	for _, name := range c.alertSecrets() {
		path, ok := files[name]
		if !ok || c.bootstrapsAlone() {
			continue
		}
		if _, err := readSecretFiles(map[string]string{name: path}); err != nil {
			log.Error("this node pages through the other nodes, because it lacks a secret", "error", err)
			delete(files, name)
		}
	}
	return files
}

// readSecretFiles takes a map from secret names to file paths, and returns a map from the same
// names to the file contents without a trailing newline.
func readSecretFiles(files map[string]string) (map[string]string, error) {
	out := make(map[string]string, len(files))
	for name, path := range files {
		b, err := readFileLimited(path)
		if e, ok := errors.AsType[*fs.PathError](err); ok {
			// Omit the path, because the operator may have written the secret itself in its place.
			err = e.Err
		}
		if err != nil {
			return nil, fmt.Errorf("%w: cannot read secret %q: %w; write the path of its file under secrets", ErrSecret, name, err)
		}
		if len(b) > maxConfigSize {
			return nil, fmt.Errorf("%w: cannot use secret %q: its file is longer than 1 MiB", ErrSecret, name)
		}
		secret := strict.ParseSecret(b)
		if secret == "" {
			return nil, fmt.Errorf("%w: cannot use secret %q: file %q is empty", ErrSecret, name, path)
		}
		out[name] = secret
	}
	return out, nil
}

// secret returns the named secret, and whether the node's configuration defines it.
func (n *Node) secret(name string) (string, bool) {
	s, ok := n.secrets[name]
	return s, ok
}

// Run runs the node until ctx is done, then stops the components in reverse order and returns nil.
// If a component fails, Run stops the others and returns the first error. It can be called once.
func (n *Node) Run(ctx context.Context) error {
	if n.ran.Swap(true) {
		return ErrAlreadyRan
	}
	w, err := n.newWiring()
	if err != nil {
		return err
	}
	components, err := w.buildComponents()
	if err != nil {
		return errors.Join(err, w.close())
	}
	at := Addresses{API: w.apiListener.Addr().String(), HTTP: w.httpListener.Addr().String(), REST: addressOf(w.restListener), Desk: addressOf(w.deskListener)}
	n.log.Info("node starts", "version", n.deps.Version, "api", at.API, "http", at.HTTP, "rest", at.REST, "desk", at.Desk, "members", len(w.members))
	if n.deps.Listening != nil {
		n.deps.Listening(at)
	}
	err = runComponents(ctx, components)
	n.log.Info("node stopped")
	return err
}

// wiring holds the objects and listeners that Run assembles, so that close can release them after a
// failed start.
type wiring struct {
	n                         *Node
	registry                  *prometheus.Registry
	members                   []controller.Member
	controller                *controller.Controller
	restored                  chan struct{} // closed once the state is loaded from disk
	speaker                   speaker
	localSpeaker              *bgp.Speaker     // nil unless the speaker runs in process
	narrowed                  *remote.Narrowed // passes routes to localSpeaker
	proxy                     *remote.Proxy    // nil if the speaker runs in process
	streams                   *raftStreams     // nil on a single node
	apiListener, httpListener net.Listener
	speakerListener           net.Listener // the in-process speaker's socket
	roster                    *roster      // nil if the speaker is in another process
	dialer                    *api.Dialer
	keys                      *auth.Keys
	certWatcher               *certwatch.Watcher
	others                    members.Tracker // states of the other nodes

	restListener net.Listener // nil if the REST gateway is disabled
	deskListener net.Listener // nil if the web UI is disabled
}

// newWiring creates the speaker and the controller. The controller locks the data directory before
// anything is written there and before any port is opened.
func (n *Node) newWiring() (*wiring, error) {
	elapsed, err := newElapsedClock()
	if err != nil {
		return nil, err
	}
	boot, err := bootID()
	if err != nil {
		return nil, err
	}
	w := &wiring{n: n, registry: prometheus.NewRegistry(), restored: make(chan struct{})}
	w.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	if err := w.createSpeaker(elapsed); err != nil {
		return nil, err
	}
	deps := controller.Deps{
		Logger: n.log.With("part", "controller"), Elapsed: elapsed, Boot: boot, Now: wallClock(), Speaker: w.speaker,
		Secret: n.secret, Registerer: w.registry, Restored: func() { close(w.restored) },
		Raised: func(st *policy.State) { rollout.LogAdvice(n.log, st) },
	}
	if err := w.configureRaft(&deps); err != nil {
		return nil, err
	}
	w.controller, err = controller.New(controller.Config{
		Cluster: n.cfg.Cluster.Name, NodeID: n.cfg.Node, DataDir: n.cfg.DataDir, Version: n.deps.Version, Members: w.members, Join: n.cfg.waitsToJoin(),
		Restart: n.cfg.gracefulRestartTime(), Timing: n.cfg.Cluster.Timing,
	}, deps)
	if err != nil {
		return nil, errors.Join(err, w.close())
	}
	if err := w.checkEmptyStart(); err != nil {
		return nil, errors.Join(err, w.close())
	}
	return w, nil
}

// configureRaft sets the cluster members and, unless the node is standalone, adds the raft
// transport to deps.
func (w *wiring) configureRaft(deps *controller.Deps) error {
	cfg := w.n.cfg
	if len(cfg.Cluster.Members) == 0 {
		// A standalone node has no peers, so it needs no raft port.
		w.members = []controller.Member{{ID: cfg.Node, RaftAddress: cfg.Node, APIAddress: cfg.API}}
		return nil
	}
	for _, m := range cfg.Cluster.Members {
		w.members = append(w.members, controller.Member{ID: m.ID, RaftAddress: m.Raft, APIAddress: m.API})
	}
	if cfg.issuesOwnCertificates() {
		return fmt.Errorf("%w: a cluster section needs a tls section", ErrTLS)
	}
	var err error
	if w.keys, err = loadKeys(cfg, w.n.log.With("part", "tls")); err != nil {
		return err
	}
	w.streams = newRaftStreams(cfg, w.keys.Raft(), w.keys.Client)
	deps.Streams = w.streams
	return nil
}

// buildComponents opens the ports and creates the node's components. It returns them in dependency
// order; they stop in reverse order.
func (w *wiring) buildComponents() ([]component, error) {
	cfg, log := w.n.cfg, w.n.log
	if cfg.issuesOwnCertificates() {
		if err := ensureOwnPKI(cfg, log); err != nil {
			return nil, err
		}
	}
	if w.keys == nil {
		var err error
		if w.keys, err = loadKeys(cfg, log.With("part", "tls")); err != nil {
			return nil, err
		}
	}
	w.watchCertificates()
	if err := w.listen(); err != nil {
		return nil, err
	}
	w.dialer = api.NewDialer(w.keys.Client, cfg.Cluster.Name)
	refusals := audit.NewRefusals(wallClock())
	trail := audit.NewWriter(audit.Config{Dir: filepath.Join(cfg.DataDir, "audit"), Cluster: cfg.Cluster.Name, Node: cfg.Node},
		audit.Deps{Source: auditSource{w.controller}, Refusals: refusals, Logger: log.With("part", "audit"), Now: wallClock()})
	if err := trail.Register(w.registry); err != nil {
		return nil, err
	}
	incidents := w.newIncidentStore()
	detectors := collectorhealth.New(wallClock())
	detectors.LogTime = w.controller.LogTime
	collectorsFile := collectorhealth.OpenFile(detectors, cfg.collectorsFile(), log.With("part", "detection"))
	signIn, err := w.newSignIn()
	if err != nil {
		return nil, err
	}
	var links api.Links
	if signIn != nil {
		links = signIn
	}
	store := w.flowStore(detectors)
	watcher, err := w.newLinkWatcher(store)
	if err != nil {
		return nil, err
	}
	var loads *upstream.Watcher
	transits := w.newTransitSampler(store, func(r inventory.UpstreamRouter) string { return loads.InterfaceIndex(r) }, log)
	loads = upstream.NewWatcher(upstream.Deps{
		Cluster: w.controller, Routers: w.newInboundMeter(), Store: store, Incidents: incidents, Analyses: transits, Logger: log.With("part", "upstreams"),
		Now: wallClock(),
	})
	polled, poller, err := w.newCounterPoller()
	if err != nil {
		return nil, err
	}
	past := newHistory(cfg, incidents, w.controller, log)
	prober := w.newProber()
	incidentFlows := w.incidentFlowStore(store, detectors)
	scheduler := w.newIncidentScheduler(incidents, past, incidentFlows, detectors, prober)
	settings := &peerSettings{w: w, digests: cfg.sharedDigests(w.n.secrets), local: newLocalReceivers(&w.n.cfg)}
	providers := w.newProviderSender()
	server, err := api.New(api.Config{
		Contact: cfg.providerContact(),
		Cluster: cfg.Cluster.Name, Version: w.n.deps.Version, ASN: cfg.BGP.ASN, RouterID: cfg.BGP.RouterID, Limits: cfg.Limits,
		BGPAddress: cfg.BGP.LocalAddress, BGPIPv6: cfg.BGP.LocalIPv6, RTBHAddress: cfg.BGP.RTBHAddress, RTBHIPv6: cfg.BGP.RTBHIPv6,
		UpstreamAddress: cfg.BGP.UpstreamAddress, UpstreamIPv6: cfg.BGP.UpstreamIPv6, NoRefinement: cfg.Flows.NoRefinement,
	}, api.Deps{
		Controller: w.controller, Logger: log.With("part", "api"), Dial: w.dialer.Dial, Registerer: w.registry,
		AuditFiles: trail, Refused: refusals.Note, Certificate: w.keys, Clients: w.certWatcher, OwnQuarantined: w.speaker.OwnQuarantined,
		Traffic: incidents, Links: links, Flows: store, FlowsProblem: watcher.Problem, LoadProblem: loads.Problem, Letters: w.linkMailTemplates(),
		Counters: polled.Store, Elapsed: polled.Elapsed, Collectors: detectors, History: past, Scheduler: scheduler,
		HasAlertReceiver: cfg.Alerts.hasReceiver(), Probes: prober, Transit: transits,
		Members: &w.others, Now: wallClock(), ReceiveTunnel: tunnelReceiver(incidentFlows),
		Settings: settings, DefaultPolicies: defaultPolicies(), CheckDelivery: providers.Check,
		TestAlert: func(ctx context.Context, severity, by string) []*pb.AlertDelivery {
			return settings.router.Notifier().Test(ctx, severity, by)
		},
	})
	if err != nil {
		return nil, err
	}
	w.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tidegate_certificate_end_seconds", Help: "Expiry of this node's certificate, in Unix time.",
	}, func() float64 { return float64(w.keys.Expires().Unix()) }))
	w.registry.MustRegister(upstream.NewCollector(w.controller), scrubber.NewCollector(w.controller.State))
	w.registry.MustRegister(collectorhealth.NewMetrics(detectors, w.controller.State))
	w.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "tidegate_ready", Help: "1 when this node is ready for work, as reported by /readyz; else 0.",
	}, func() float64 {
		if len(w.unreadyReasons()) > 0 {
			return 0
		}
		return 1
	}))
	mailer := w.newMailer(server, incidents, past)
	settings.router = w.newAlertRouter(incidents, detectors, mailer, settings)
	components := []component{
		{"http", func(ctx context.Context) error {
			return serveHTTP(ctx, w.httpListener, newStatusHandler(w.unreadyReasons, w.metricsGatherer()))
		}},
		{"tls", func(ctx context.Context) error { return w.keys.Run(ctx, w.n.deps.Reload, time.Now) }},
		{"certificates", func(ctx context.Context) error { return w.certWatcher.Run(ctx, w.keys.Review) }},
		{"audit", w.afterRestore(trail.Run)}, // stops after the controller and the API
	}
	components = append(components, w.speakerComponents()...)
	components = append(components, []component{
		{"history", past.Run}, // stops after the API
		{"detection", collectorsFile.Run},
		{"ports", func(ctx context.Context) error {
			return detectors.WatchPorts(ctx, w.controller.State, w.newOutboundMeter())
		}},
		{"controller", w.controller.Run},
		{"api", func(ctx context.Context) error {
			return errors.Join(server.Serve(ctx, w.apiListener, w.keys.ServerWith(func() bool { return w.controller.State().TokenCount() > 0 })), w.dialer.Close())
		}},
		{"health", func(ctx context.Context) error { return w.watchHealth(ctx, server) }},
		{"members", w.syncRosterFile},
		{"peers", func(ctx context.Context) error { return runPeriodically(ctx, time.Second, w.guardAgainstSecondCluster) }},
		{"mail", mailer.Run},
		{"providers", providers.Run},
		{"links", watcher.Run},
		{"outbound", w.newOutboundChecker(store).Run},
		{"probes", prober.Run},
		{"upstreams", loads.Run},
		{"baselines", w.newBystanderChecker(store, detectors, transits).Run},
		{"transit", transits.Run},
		{"incidents", scheduler.Run},
		{"counters", poller.Run},
		{"scrubbers", scrubber.NewWatcher(scrubber.Deps{Cluster: w.controller, Traffic: incidents, Probe: scrubber.Probe, Logger: log.With("part", "scrubbers")}).Run},
		{"settings", settings.run},
		{"alerts", settings.router.Run},
	}...)
	if w.localSpeaker != nil && !cfg.issuesOwnCertificates() {
		f := &withdrawalFollower{speaker: w.narrowed, members: w.roster.members, self: cfg.Node, dial: w.dialer.Dial, log: log.With("part", "bgp"), onRemoved: func() {}}
		components = append(components, component{"follower", f.run}) // stops before the API closes the dialer
	}
	if w.restListener != nil {
		rest, err := w.restComponent(server, refusals.Note)
		if err != nil {
			return nil, err
		}
		components = append(components, rest)
	}
	if w.deskListener != nil {
		pages, err := w.deskComponent(server, signIn, incidents)
		if err != nil {
			return nil, err
		}
		components = append(components, pages)
	}
	// Open the history last. Its component closes it, and that component would never run if one of
	// the steps above failed.
	past.Open()
	return components, nil
}

// listen opens the node's TCP listeners, and the speaker's socket if the speaker runs in this
// process.
func (w *wiring) listen() error {
	cfg := w.n.cfg
	for _, l := range []struct {
		key, address string
		out          *net.Listener
	}{{"api", cfg.API, &w.apiListener}, {"http", cfg.HTTP, &w.httpListener}, {"rest", cfg.REST.Listen, &w.restListener}, {"desk", cfg.Desk.Listen, &w.deskListener}} {
		if l.address == "" {
			continue
		}
		var err error
		if *l.out, err = net.Listen("tcp", l.address); err != nil {
			return fmt.Errorf("cannot open the %s address %q: %w", l.key, l.address, explainListenError(l.address, err))
		}
	}
	if w.localSpeaker != nil {
		l, err := remote.Listen(cfg.SpeakerSocket())
		if err != nil {
			return err
		}
		w.speakerListener = l
	}
	return w.listenForRaft()
}

func (w *wiring) listenForRaft() error {
	cfg := w.n.cfg
	if w.streams == nil {
		return nil
	}
	l, err := net.Listen("tcp", cfg.Cluster.Raft)
	if err != nil {
		return fmt.Errorf("cannot open the raft address %q: %w", cfg.Cluster.Raft, explainListenError(cfg.Cluster.Raft, err))
	}
	w.streams.open(l, w.controller.Hears)
	return nil
}

// unreadyReasons returns the reasons why this node is not ready for requests, or none if it is
// ready.
func (w *wiring) unreadyReasons() []string {
	st := wanted.Status{}
	if o, out := w.speaker.Out(); out {
		st.Out = &o
	}
	if w.proxy != nil {
		st.Lost = w.proxy.Lost()
	}
	return api.Unready(w.controller, &st)
}

// close releases the resources of a start that failed partway.
func (w *wiring) close() error {
	var errs []error
	for _, l := range []net.Listener{w.apiListener, w.httpListener, w.restListener, w.deskListener, w.speakerListener} {
		if l != nil {
			errs = append(errs, l.Close())
		}
	}
	if w.controller != nil {
		errs = append(errs, w.controller.Close())
	}
	if w.streams != nil {
		errs = append(errs, w.streams.Close())
	}
	if w.proxy != nil {
		errs = append(errs, w.proxy.Close())
	}
	if w.dialer != nil {
		errs = append(errs, w.dialer.Close())
	}
	return errors.Join(errs...)
}

// healthInterval is the interval at which readiness is updated in the gRPC health service. In
// contrast, /readyz evaluates readiness on each request.
const healthInterval = 250 * time.Millisecond

// watchHealth keeps the serving status of s in line with the node's readiness and logs changes,
// until ctx is done.
func (w *wiring) watchHealth(ctx context.Context, s interface{ SetServing(bool) }) error {
	t := time.NewTicker(healthInterval)
	defer t.Stop()
	wasReady, first := false, true
	for {
		reasons := w.unreadyReasons()
		s.SetServing(len(reasons) == 0)
		if ready := len(reasons) == 0; ready != wasReady || first {
			if ready {
				w.n.log.Info("node is ready")
			} else {
				w.n.log.Warn("node is not ready", "why", strings.Join(reasons, "; "))
			}
			wasReady = ready
			first = false
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

func isCancelled(err error) bool { return errors.Is(err, context.Canceled) }
