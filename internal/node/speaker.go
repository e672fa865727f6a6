package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
)

// speaker is a node's BGP speaker, whether it runs in this process or in a separate one.
type speaker interface {
	controller.Speaker
	Out() (wanted.Out, bool)
	OwnQuarantined() []wanted.Withheld
}

// gracefulRestartTime returns how long routers keep the routes of a speaker that exits without
// closing its sessions (BGP graceful restart). It is zero for an in-process speaker, because no
// supervisor would restart that speaker immediately.
func (c Config) gracefulRestartTime() time.Duration {
	if c.Speaker.Process == InProcess {
		return 0
	}
	return bgp.MaxRestartTime
}

// bgpConfig returns the configuration of this node's speaker, whichever process it runs in.
func (c Config) bgpConfig(r *roster) bgp.Config {
	return bgp.Config{
		ASN: c.BGP.ASN, RouterID: c.BGP.RouterID, LocalAddress: c.BGP.LocalAddress, LocalIPv6: c.BGP.LocalIPv6,
		RTBHAddress: c.BGP.RTBHAddress, RTBHIPv6: c.BGP.RTBHIPv6, UpstreamAddress: c.BGP.UpstreamAddress, UpstreamIPv6: c.BGP.UpstreamIPv6,
		OutFile: c.drainFile(), RestartTime: c.gracefulRestartTime(),
		TrialAfter: r.rejectedRuleTestDelay,
	}
}

// createSpeaker creates the in-process speaker, or a proxy for a speaker in another process.
func (w *wiring) createSpeaker(elapsed func() wanted.Instant) (err error) {
	log := w.n.log.With("part", "bgp")
	if w.n.cfg.Speaker.Process == InProcess {
		w.roster = newRoster(w.n.cfg)
		w.localSpeaker, err = bgp.New(w.n.cfg.bgpConfig(w.roster), bgp.Deps{Logger: log, Elapsed: elapsed, Registerer: w.registry})
		w.narrowed = &remote.Narrowed{Announcer: w.localSpeaker, Elapsed: elapsed}
		w.speaker = w.narrowed
		return err
	}
	if err := remote.CheckPath(w.n.cfg.SpeakerSocket()); err != nil {
		return err
	}
	w.proxy, err = remote.NewProxy(w.n.cfg.SpeakerSocket(), log, func(revision uint64) bool { return w.controller.Current(revision) })
	w.speaker = w.proxy
	return err
}

// speakerComponents returns the components for the node's speaker. For an in-process speaker, they
// run it and serve its socket. For a separate speaker process, they connect to it and, unless it is
// External, supervise it.
func (w *wiring) speakerComponents() []component {
	if w.localSpeaker != nil {
		socketConfig := remote.Config{Node: w.n.cfg.Node, Others: w.roster.otherMembers}
		socketConfig.Unquarantine = newUnquarantineHandler(func(string) (string, bool, error) { return "", false, nil }, w.localSpeaker)
		server := remote.New(socketConfig, w.localSpeaker, nil, w.n.log.With("part", "bgp"))
		return []component{
			{"bgp", w.localSpeaker.Run},
			{"roster", w.roster.run},
			{"speaker socket", func(ctx context.Context) error { return server.Serve(ctx, w.speakerListener) }},
		}
	}
	link := component{"speaker link", func(ctx context.Context) error { return errors.Join(w.proxy.Run(ctx), w.proxy.Close()) }}
	if w.n.cfg.Speaker.Process == External {
		return []component{link}
	}
	s := &supervisor{command: w.n.deps.Speaker, socket: w.n.cfg.SpeakerSocket(), log: w.n.log.With("part", "supervisor")}
	return []component{{"speaker process", s.run}, link}
}

// newUnquarantineHandler returns the handler for requests to unquarantine a router. The handler
// first calls the function release, which allows connections again to a router whose messages
// crashed the speaker. It then releases the rules that were withheld because the router reset its
// session after receiving them.
func newUnquarantineHandler(release func(string) (string, bool, error), s *bgp.Speaker) func(string) (string, bool, error) {
	return func(router string) (known string, was bool, err error) {
		if known, was, err = release(router); err != nil {
			return known, was, err
		}
		n := s.ReleaseRules(router)
		switch {
		case n > 0 && known != "":
			known += "; "
			fallthrough
		case n > 0:
			known += fmt.Sprintf("it reset its session after receiving rules, and %d rules were quarantined", n)
		}
		return known, was || n > 0, nil
	}
}

// metricsGatherer returns a Gatherer for the metrics of this process and of the speaker.
func (w *wiring) metricsGatherer() prometheus.Gatherer {
	if w.proxy == nil {
		return w.registry
	}
	return prometheus.Gatherers{w.registry, prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := w.proxy.Metrics(context.Background())
		if err != nil {
			// Serve the node's own metrics anyway. tidegate_ready shows that the speaker is
			// unreachable.
			return nil, nil
		}
		out := make([]*dto.MetricFamily, 0, len(families))
		for _, b := range families {
			m := &dto.MetricFamily{}
			if err := proto.Unmarshal(b, m); err != nil {
				return out, fmt.Errorf("cannot read the speaker's metrics: %w", err)
			}
			out = append(out, m)
		}
		return out, nil
	})}
}

// marshalMetrics gathers the speaker's metrics and encodes each family as protobuf, for
// wiring.metricsGatherer to decode in the node's process.
func marshalMetrics(from prometheus.Gatherer) ([][]byte, error) {
	families, err := from.Gather()
	if err != nil {
		return nil, fmt.Errorf("cannot collect metrics: %w", err)
	}
	out := make([][]byte, 0, len(families))
	for _, m := range families {
		b, err := proto.Marshal(m)
		if err != nil {
			return nil, fmt.Errorf("cannot collect metrics: %w", err)
		}
		out = append(out, b)
	}
	return out, nil
}

// RunSpeaker runs a node's BGP speaker as a separate process until ctx is done. It then closes the
// sessions cleanly, so that routers drop its routes. If the previous speaker exited without closing
// its sessions, its unexpired routes are restored before any session opens.
func RunSpeaker(ctx context.Context, cfg Config, deps Deps) error {
	log := deps.Logger.With("node", cfg.Node, "part", "bgp")
	elapsed, err := newElapsedClock()
	if err != nil {
		return err
	}
	boot, err := bootID()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return fmt.Errorf("cannot create data directory %q: %w", cfg.DataDir, err)
	}
	listener, claim, err := listenAsSoleSpeaker(ctx, cfg, log)
	if err != nil {
		return err
	}
	roster := newRoster(cfg)
	conf := cfg.bgpConfig(roster)
	_, err = os.Stat(engineRecordsFile(cfg.DataDir)) // If the file exists, an earlier speaker has run.
	conf.Restarted = err == nil
	crashes, err := newCrashTracker(cfg.DataDir, log, time.Now)
	if err != nil {
		return errors.Join(err, listener.Close(), claim.Close())
	}
	defer crashes.close()
	conf.Quarantined, conf.Connecting = crashes.quarantineReason, crashes.recordConnection
	registry := prometheus.NewRegistry()
	s, err := bgp.New(conf, bgp.Deps{Logger: log, Elapsed: elapsed, Registerer: registry})
	if err != nil {
		return errors.Join(err, listener.Close(), claim.Close())
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	store := remote.NewStore(s, remote.StoreDeps{Path: cfg.savedRoutesFile(), Log: log, Elapsed: elapsed, Now: wallClock(), BootID: boot})
	narrowed := &remote.Narrowed{Announcer: store, Elapsed: elapsed}
	feed := remote.NewFeed(remote.FeedDeps{
		Announcer: narrowed, Log: log, Version: deps.Version,
		Revision: func() uint64 { return narrowed.Standing().Withdrawn },
		Metrics:  func() ([][]byte, error) { return marshalMetrics(registry) },
		Shutdown: stop,
	})
	restoreRoutes(ctx, store, narrowed, log)
	follow, verified, end := newFollowerComponent(ctx, cfg, narrowed, roster, log, func() {
		if feed.Orphaned() {
			log.Warn("this node was removed from the cluster and its controller is gone: stopping the speaker")
			stop()
		}
	})
	defer end()
	socketConfig := remote.Config{Node: cfg.Node, Others: roster.otherMembers}
	socketConfig.Unquarantine = newUnquarantineHandler(crashes.releaseRouter, s)
	server := remote.New(socketConfig, s, feed, log)
	log.Info("speaker starts", "version", deps.Version, "socket", cfg.SpeakerSocket())
	err = runComponents(ctx, []component{
		// The claim on the speaker's name is listed first, so that it is held until the sessions
		// are closed.
		{"claim", func(ctx context.Context) error { return server.Serve(ctx, claim) }},
		{"bgp", func(ctx context.Context) error {
			if !verified { // Restored routes may be obsolete, so wait for the controller.
				select {
				case <-feed.Fed():
				case <-time.After(remote.ControllerWait):
				case <-ctx.Done():
				}
			}
			return s.Run(ctx)
		}},
		{"store", store.Run},
		follow,
		{"roster", roster.run},
		{"speaker socket", func(ctx context.Context) error { return server.Serve(ctx, listener) }},
	})
	if err == nil {
		// Routers have dropped all routes. Remove the saved ones, so that the next speaker waits
		// for current routes from the controller.
		if err = os.Remove(cfg.savedRoutesFile()); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
	}
	log.Info("speaker stopped")
	return err
}

// speakerName returns a name that identifies this speaker as routers see it. Two speakers with the
// same name would displace each other's BGP sessions. For a cluster member the name depends only on
// the cluster and the source address, because the members share their routers, which tell them
// apart by that address.
func (c Config) speakerName() string {
	from := "an address that the kernel chooses"
	if c.BGP.LocalAddress.IsValid() {
		from = c.BGP.LocalAddress.String()
	}
	name := fmt.Sprintf("cluster %s, from %s", c.Cluster.Name, from)
	if len(c.Cluster.Members) == 0 { // Standalone nodes may share a cluster name.
		name += fmt.Sprintf(", node %s, AS %d, router ID %s", c.Node, c.BGP.ASN, c.BGP.RouterID)
	}
	return name
}

// listenAsSoleSpeaker opens the speaker's socket, and ensures that no other process on this machine
// runs under the same speakerName. If a speaker that has lost its controller still holds the name,
// possibly with another data directory, that speaker is stopped first.
func listenAsSoleSpeaker(ctx context.Context, cfg Config, log *slog.Logger) (listener, claim net.Listener, err error) {
	// Listen first, so that a speaker with the same data directory causes an error and is not
	// stopped.
	l, err := remote.Listen(cfg.SpeakerSocket())
	if err != nil {
		return nil, nil, err
	}
	claim, ended, err := remote.Claim(ctx, cfg.Node, cfg.speakerName(), log)
	if err != nil {
		return nil, nil, errors.Join(err, l.Close())
	}
	if ended == 0 {
		return l, claim, nil
	}
	log.Warn("stopped another speaker of this node, which had lost its controller", "pid", ended)
	// Listen again: the stopped speaker may have removed the socket, if its data directory once had
	// the same path.
	if err := l.Close(); err != nil {
		return nil, nil, errors.Join(err, claim.Close())
	}
	if l, err = remote.Listen(cfg.SpeakerSocket()); err != nil {
		return nil, nil, errors.Join(err, claim.Close())
	}
	return l, claim, nil
}

// newFollowerComponent returns the component that runs a withdrawalFollower, and a cleanup
// function. The component is idle for a standalone node with its own certificates. Before
// returning, and so before any session opens, newFollowerComponent compares the restored routes
// with the cluster's. The result verified reports whether another node responded.
func newFollowerComponent(ctx context.Context, cfg Config, s *remote.Narrowed, r *roster, log *slog.Logger, removed func()) (p component, verified bool, end func()) {
	idle := component{"follower", func(ctx context.Context) error { <-ctx.Done(); return nil }}
	if cfg.issuesOwnCertificates() {
		return idle, false, func() {}
	}
	keys, err := loadKeys(cfg, log)
	if err != nil {
		log.Error("the speaker cannot query the other nodes for withdrawn routes, and relies only on the local controller", "err", err)
		return idle, false, func() {}
	}
	d := api.NewDialer(keys.Client, cfg.Cluster.Name)
	f := &withdrawalFollower{speaker: s, members: r.members, self: cfg.Node, dial: d.Dial, log: log, onRemoved: removed}
	f.syncRestoredRoutes(ctx)
	return component{"follower", func(ctx context.Context) error {
		renewing, stop := context.WithCancel(ctx)
		defer stop()
		renewed := make(chan error, 1)
		go func() { renewed <- keys.Run(renewing, nil, time.Now) }()
		err := f.run(ctx)
		stop()
		return errors.Join(err, <-renewed)
	}}, f.clusterRevision != 0, func() { _ = d.Close() }
}

// restoreRoutes loads the routes that an earlier speaker process saved and passes them to the
// announcer. It logs failures.
func restoreRoutes(ctx context.Context, from *remote.Store, to remote.Announcer, log *slog.Logger) {
	set, err := from.Load()
	if err == nil {
		err = to.Set(ctx, set)
	}
	switch {
	case err == nil:
		log.Info("restored the routes of the previous speaker process", "revision", set.Revision, "routes", len(set.Routes))
	case !errors.Is(err, fs.ErrNotExist):
		log.Error("cannot restore the routes of the previous speaker process: "+
			"nothing is advertised until the controller answers", "err", err)
	}
}

// bootID returns the kernel's ID for the current boot, or "" if the system provides none.
func bootID() (string, error) {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil // not Linux; see newElapsedClock
	}
	if err != nil {
		return "", fmt.Errorf("cannot read the boot ID: %w", err)
	}
	return strings.TrimSpace(string(b)), nil
}

// crashFile and the following functions return the paths of the files in which crashTracker keeps
// its state.
func crashFile(dir string) string         { return filepath.Join(dir, "speaker-crash.txt") }
func lastCrashFile(dir string) string     { return filepath.Join(dir, "speaker-crash-last.txt") }
func engineRecordsFile(dir string) string { return filepath.Join(dir, "speaker-engines.json") }
func crashRecordsFile(dir string) string  { return filepath.Join(dir, "speaker-crashes.json") }
