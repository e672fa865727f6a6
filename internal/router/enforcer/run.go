package enforcer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/bgprouter"
)

// Deps holds the dependencies of an Enforcer.
type Deps struct {
	Logger *slog.Logger
	// Reporter sends the router's status to a cluster. If it is nil, no reports are sent.
	Reporter Reporter
	// Kernel enforces the rules. If it is nil, the Enforcer uses an nftables Table on this host.
	Kernel Kernel
	// Ready is called once the kernel is programmed; it may be nil.
	Ready func() error
}

// Reporter sends the status of the router to a cluster.
type Reporter interface {
	Report(ctx context.Context, s *Status) error
}

// Kernel enforces a TableSpec and reads its counters. *Table implements it. The Enforcer does not
// call its methods concurrently.
type Kernel interface {
	Program(p *TableSpec) (changed bool, err error)
	Counters() (map[string]Counts, error)
	Close() error
}

// These durations control counter polling and status reports. reportPause is the minimum gap
// between two reports.
const (
	countEvery  = time.Second
	reportEvery = 5 * time.Second
	reportPause = 100 * time.Millisecond
	reportWait  = 3 * time.Second
	// maxStaleTime limits how long graceful restart retains the rules of a disconnected controller,
	// regardless of the restart time that it requested.
	keepAtMost = 5 * time.Minute
)

// Enforcer receives rules from controllers over BGP and enforces them in the kernel. Create it with
// New, and call Run once.
type Edge struct {
	cfg    Config
	log    *slog.Logger
	report Reporter
	kernel Kernel
	router *bgprouter.Router

	ready        func() error
	metrics      *metrics
	restored     restored
	rejectLogged time.Time // used by the accepting goroutine only
	// failedHops maps each next hop whose policy routing could not be set up to the reason. The
	// enforce loop owns the map and retries these next hops every second.
	badHops map[netip.Addr]string

	heard chan struct{} // signals that routes may have changed
	news  chan struct{} // signals that a report should be sent

	mu       sync.Mutex // guards the fields below
	rules    map[flowspec.Key]*held
	order    []flowspec.Key
	changed  time.Time // time of the last change to the table
	trouble  string
	reported time.Time
	unheard  string // why the last report failed

	// These fields are written only by the enforce loop, which therefore reads them without the
	// lock.
	ingress     ingress
	compiledFor offload
}

// New validates cfg and returns an Enforcer. It does not listen or program the kernel until Run is
// called.
func New(cfg Config, deps Deps) (*Edge, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("cannot make an edge router: %w", err)
	}
	if deps.Logger == nil {
		return nil, errors.New("cannot make an edge router without a logger")
	}
	cfg = cfg.withDefaults()
	if deps.Kernel == nil {
		deps.Kernel = NewLeasedTable(cfg.Table, cfg.Interfaces, time.Duration(cfg.ExpireAfter), cfg.Untracked...)
	}
	e := &Edge{
		cfg: cfg, log: deps.Logger, report: deps.Reporter, kernel: deps.Kernel, rules: map[flowspec.Key]*held{},
		heard: make(chan struct{}, 1), news: make(chan struct{}, 1), ready: deps.Ready,
	}
	e.metrics = newMetrics(e)
	return e, nil
}

// Run accepts BGP sessions and enforces the announced rules until ctx is done. It then removes the
// table, unless the table expires by itself, and returns nil. It returns an error if the BGP
// listener or the status socket fails, or if the kernel cannot be programmed at startup.
func (e *Edge) Run(ctx context.Context) (err error) {
	password, err := e.cfg.password()
	if err != nil {
		return fmt.Errorf("cannot start the edge router: %w", err)
	}
	e.router, err = bgprouter.NewRouter(bgprouter.Config{
		Addr: e.cfg.Listen, Password: password, ASN: e.cfg.ASN, RouterID: e.cfg.RouterID, HoldTime: time.Duration(e.cfg.HoldTime),
		Families: both(), Unicast: both(), ExtendedMessages: true, Restart: keepAtMost, HistoryLimit: 1,
		Accepts: e.accepts,
		OnUpdate: func(u bgprouter.Update, _ bgprouter.Table) {
			e.restored.follow(u)
			poke(e.heard)
		},
		OnSession: func(s bgprouter.Session) { e.session(s) },
	})
	if err != nil {
		return fmt.Errorf("cannot start the edge router: %w", err)
	}
	// Open the socket first, so that a second process fails before it modifies the table of the
	// running one.
	status, err := listenAlone(ctx, e.cfg.Socket)
	if err != nil {
		return errors.Join(err, e.stopped())
	}
	if status != nil {
		defer status.Close() //nolint:errcheck // serve has usually closed it
	}
	e.restore()
	e.watchIngress()
	// Program the kernel before any session starts, so that missing privileges are detected
	// immediately.
	if err := e.program(ctx); err != nil {
		return errors.Join(fmt.Errorf("cannot start the edge router (it takes root, or CAP_NET_ADMIN, and a kernel with nf_tables): %w", err), e.stopped())
	}
	e.log.Info("edge router runs", "listen", e.router.Addr().String(), "asn", uint32(e.cfg.ASN), "table", e.cfg.Table, "interfaces", e.cfg.Interfaces)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return e.router.Run(ctx) })
	g.Go(func() error { return e.serve(ctx, status) })
	g.Go(func() error {
		e.serveMetrics(ctx)
		return nil
	})
	g.Go(func() error { e.enforce(ctx); return nil })
	if e.report != nil {
		g.Go(func() error { e.reports(ctx); return nil })
	}
	if e.ready != nil {
		g.Go(e.ready)
	}
	if e.cfg.outlivesProcess() {
		defer e.renewAtExit()
		return g.Wait()
	}
	return errors.Join(g.Wait(), e.kernel.Close())
}

// closeListener closes the BGP listener after a failed start, by running the router with a
// cancelled context.
func (e *Edge) stopped() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return e.router.Run(ctx)
}

func both() []flowspec.Family { return []flowspec.Family{flowspec.IPv4, flowspec.IPv6} }

// wake signals c without blocking. It does nothing if a signal is already pending.
func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// isAllowedNeighbour reports whether the address from may open a BGP session. It counts rejected
// connections and logs at most one per minute.
func (e *Edge) accepts(from netip.Addr) bool {
	same := func(a netip.Addr) bool { return a.Unmap() == from.Unmap() }
	if len(e.cfg.Neighbours) == 0 || slices.ContainsFunc(e.cfg.Neighbours, same) {
		return true
	}
	e.metrics.rejected.Inc()
	if time.Since(e.rejectLogged) > time.Minute {
		e.rejectLogged = time.Now()
		e.log.Warn("rejected a connection from an address that is not in neighbours", "address", from.Unmap().String())
	}
	return false
}

// maintainTable verifies the table and renews its lease. If that fails, it records the error and
// marks all rules as not installed, so that the table is programmed again.
func (e *Edge) maintain() {
	table, ok := e.kernel.(*Table)
	if !ok || e.troubled() {
		return
	}
	damage := table.Maintain()
	if damage == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.log.Warn("repairing the table", "error", damage)
	e.metrics.repairs.Inc()
	e.trouble = damage.Error()
	for _, h := range e.rules { // The new table will have new counters.
		h.installed = time.Time{}
		h.matched.last = Counts{}
		h.discarded.last = Counts{}
	}
}

// renewAtExit renews the lease, so that the next process has the full expire_after period to take
// over.
func (e *Edge) renewAtExit() {
	table, ok := e.kernel.(*Table)
	if !ok {
		return
	}
	if err := table.Renew(); err != nil {
		e.log.Warn("cannot renew the lease, so the rules may expire early", "error", err)
	}
}

// handleSessionChange logs that session s is up or down, and triggers reprogramming of the kernel.
func (e *Edge) session(s bgprouter.Session) {
	if s.Down.IsZero() {
		e.log.Info("session is up", "controller", s.RouterID.String(), "remote", s.Remote.String())
		e.restored.sessionBegan(s)
	} else {
		e.log.Warn("session is down", "controller", s.RouterID.String(), "why", s.Why, "rules_kept_until", s.KeptUntil)
	}
	poke(e.heard)
}

// runEnforceLoop programs the kernel whenever the routes change, until ctx is done. Every second it
// also inspects the interfaces, maintains the table and polls the counters.
func (e *Edge) enforce(ctx context.Context) {
	count := time.NewTicker(countEvery)
	defer count.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.heard:
			if err := e.program(ctx); err != nil {
				e.log.Error("the kernel is not as it should be", "error", err)
			}
		case <-count.C:
			e.watchIngress()
			e.maintain()
			e.count()
			if e.restored.expire(time.Now()) || e.troubled() || len(e.badHops) > 0 {
				poke(e.heard)
			}
		}
	}
}

// runReportLoop sends the status to the cluster until ctx is done. It reports promptly after a
// change, and periodically to confirm that the status is still current.
func (e *Edge) reports(ctx context.Context) {
	again := time.NewTicker(reportEvery)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.news:
		case <-again.C:
		}
		s := e.Status()
		limited, cancel := context.WithTimeout(ctx, reportWait)
		err := e.report.Report(limited, &s)
		cancel()
		e.noteReport(err)
		select { // Coalesce rapid changes into one report.
		case <-ctx.Done():
			return
		case <-time.After(reportPause):
		}
	}
}

// recordReportResult stores the outcome of a report for Status. It logs the first of consecutive
// failures.
func (e *Edge) noteReport(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err == nil {
		e.reported, e.unheard = time.Now(), ""
		return
	}
	if e.unheard == "" {
		e.log.Warn("no node takes the evidence", "error", err)
	}
	e.unheard = err.Error()
}
