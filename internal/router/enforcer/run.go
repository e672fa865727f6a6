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
	"github.com/tidegate/tidegate/bgp/receiver"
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
	counterInterval = time.Second
	reportInterval  = 5 * time.Second
	reportPause     = 100 * time.Millisecond
	reportTimeout   = 3 * time.Second
	// maxStaleTime limits how long graceful restart retains the rules of a disconnected controller,
	// regardless of the restart time that it requested.
	maxStaleTime = 5 * time.Minute
)

// Enforcer receives rules from controllers over BGP and enforces them in the kernel. Create it with
// New, and call Run once.
type Enforcer struct {
	cfg      Config
	log      *slog.Logger
	reporter Reporter
	kernel   Kernel
	router   *receiver.Router

	ready          func() error
	metrics        *metrics
	restored       restoredRules
	rejectLoggedAt time.Time // accessed only by the goroutine that accepts connections
	// failedHops maps each next hop whose policy routing could not be set up to the reason. The
	// enforce loop owns the map and retries these next hops every second.
	failedHops map[netip.Addr]string

	routesChanged chan struct{} // signals that routes may have changed
	reportDue     chan struct{} // signals that a report should be sent

	mu           sync.Mutex // guards the fields below
	rules        map[flowspec.Key]*trackedRule
	order        []flowspec.Key
	programmedAt time.Time // time of the last change to the table
	tableError   string
	reportedAt   time.Time
	reportError  string // why the last report failed

	// These fields are written only by the enforce loop, which therefore reads them without the
	// lock.
	ingress         ingressState
	compiledOffload offload
}

// New validates cfg and returns an Enforcer. It does not listen or program the kernel until Run is
// called.
func New(cfg Config, deps Deps) (*Enforcer, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("cannot create an edge router: %w", err)
	}
	if deps.Logger == nil {
		return nil, errors.New("cannot create an edge router without a logger")
	}
	cfg = cfg.withDefaults()
	if deps.Kernel == nil {
		deps.Kernel = NewLeasedTable(cfg.Table, cfg.Interfaces, time.Duration(cfg.ExpireAfter), cfg.Untracked...)
	}
	e := &Enforcer{
		cfg: cfg, log: deps.Logger, reporter: deps.Reporter, kernel: deps.Kernel, rules: map[flowspec.Key]*trackedRule{},
		routesChanged: make(chan struct{}, 1), reportDue: make(chan struct{}, 1), ready: deps.Ready,
	}
	e.metrics = newMetrics(e)
	return e, nil
}

// Run accepts BGP sessions and enforces the announced rules until ctx is done. It then removes the
// table, unless the table expires by itself, and returns nil. It returns an error if the BGP
// listener or the status socket fails, or if the kernel cannot be programmed at startup.
func (e *Enforcer) Run(ctx context.Context) (err error) {
	password, err := e.cfg.readPassword()
	if err != nil {
		return fmt.Errorf("cannot start the edge router: %w", err)
	}
	e.router, err = receiver.NewRouter(receiver.Config{
		Addr: e.cfg.Listen, Password: password, ASN: e.cfg.ASN, RouterID: e.cfg.RouterID, HoldTime: time.Duration(e.cfg.HoldTime),
		Families: ipFamilies(), Unicast: ipFamilies(), ExtendedMessages: true, Restart: maxStaleTime, HistoryLimit: 1,
		Accepts: e.isAllowedNeighbour, ForgetSessions: true,
		OnError: func(err error) { e.log.Warn("BGP error; the sessions stay up", "error", err) },
		OnUpdate: func(u receiver.Update, _ receiver.Table) {
			e.restored.applyUpdate(u)
			wake(e.routesChanged)
		},
		OnSession: func(s receiver.Session) { e.handleSessionChange(s) },
	})
	if err != nil {
		return fmt.Errorf("cannot start the edge router: %w", err)
	}
	// Open the socket first, so that a second process fails before it modifies the table of the
	// running one.
	status, err := listenExclusive(ctx, e.cfg.Socket)
	if err != nil {
		return errors.Join(err, e.closeListener())
	}
	if status != nil {
		defer status.Close() //nolint:errcheck // serve has usually closed it
	}
	e.restoreRules()
	e.refreshIngressState()
	// Program the kernel before any session starts, so that missing privileges are detected
	// immediately.
	if err := e.reconcile(ctx); err != nil {
		return errors.Join(fmt.Errorf("cannot start the edge router (it requires root or CAP_NET_ADMIN, and a kernel with nf_tables): %w", err), e.closeListener())
	}
	e.log.Info("edge router started", "listen", e.router.Addr().String(), "asn", uint32(e.cfg.ASN), "table", e.cfg.Table, "interfaces", e.cfg.Interfaces)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return e.router.Run(ctx) })
	g.Go(func() error { return e.serveStatus(ctx, status) })
	g.Go(func() error {
		e.serveMetrics(ctx)
		return nil
	})
	g.Go(func() error { e.runEnforceLoop(ctx); return nil })
	if e.reporter != nil {
		g.Go(func() error { e.runReportLoop(ctx); return nil })
	}
	if e.ready != nil {
		g.Go(e.ready)
	}
	if e.cfg.keepsTableAfterExit() {
		defer e.renewAtExit()
		return g.Wait()
	}
	return errors.Join(g.Wait(), e.kernel.Close())
}

// closeListener closes the BGP listener after a failed start, by running the router with a
// cancelled context.
func (e *Enforcer) closeListener() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return e.router.Run(ctx)
}

func ipFamilies() []flowspec.Family { return []flowspec.Family{flowspec.IPv4, flowspec.IPv6} }

// wake signals c without blocking. It does nothing if a signal is already pending.
func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// isAllowedNeighbour reports whether the given address may open a BGP session. It counts rejected
// connections and logs at most one per minute.
func (e *Enforcer) isAllowedNeighbour(from netip.Addr) bool {
	same := func(a netip.Addr) bool { return a.Unmap() == from.Unmap() }
	if len(e.cfg.Neighbours) == 0 || slices.ContainsFunc(e.cfg.Neighbours, same) {
		return true
	}
	e.metrics.rejected.Inc()
	if time.Since(e.rejectLoggedAt) > time.Minute {
		e.rejectLoggedAt = time.Now()
		e.log.Warn("rejected a connection from an address that is not in neighbours", "address", from.Unmap().String())
	}
	return false
}

// maintainTable verifies the table and renews its lease. If that fails, it records the error and
// marks all rules as not installed, so that the table is programmed again.
func (e *Enforcer) maintainTable() {
	table, ok := e.kernel.(*Table)
	if !ok || e.hasTableError() {
		return
	}
	damage := table.Maintain()
	if damage == nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.log.Warn("repairing the nftables table", "error", damage)
	e.metrics.repairs.Inc()
	e.tableError = damage.Error()
	for _, h := range e.rules { // The new table will have new counters.
		h.installed = time.Time{}
		h.matched.last = Counts{}
		h.discarded.last = Counts{}
	}
}

// renewAtExit renews the lease, so that the next process has the full expire_after period to take
// over.
func (e *Enforcer) renewAtExit() {
	table, ok := e.kernel.(*Table)
	if !ok {
		return
	}
	if err := table.Renew(); err != nil {
		e.log.Warn("cannot renew the lease, so the rules may expire early", "error", err)
	}
}

// handleSessionChange logs that session s is up or down, and triggers reprogramming of the kernel.
func (e *Enforcer) handleSessionChange(s receiver.Session) {
	if s.Down.IsZero() {
		e.log.Info("session is up", "controller", s.RouterID.String(), "remote", s.Remote.String())
		e.restored.shortenExpiryForResync(s)
	} else {
		e.log.Warn("session is down", "controller", s.RouterID.String(), "why", s.Why, "rules_kept_until", s.KeptUntil)
	}
	wake(e.routesChanged)
}

// runEnforceLoop programs the kernel whenever the routes change, until ctx is done. Every second it
// also inspects the interfaces, maintains the table and polls the counters.
func (e *Enforcer) runEnforceLoop(ctx context.Context) {
	count := time.NewTicker(counterInterval)
	defer count.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.routesChanged:
			if err := e.reconcile(ctx); err != nil {
				e.log.Error("cannot apply the rules to the kernel", "error", err)
			}
		case <-count.C:
			e.refreshIngressState()
			e.maintainTable()
			e.pollCounters()
			if e.restored.expire(time.Now()) || e.hasTableError() || len(e.failedHops) > 0 {
				wake(e.routesChanged)
			}
		}
	}
}

// runReportLoop sends the status to the cluster until ctx is done. It reports promptly after a
// change, and periodically to confirm that the status is still current.
func (e *Enforcer) runReportLoop(ctx context.Context) {
	again := time.NewTicker(reportInterval)
	defer again.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.reportDue:
		case <-again.C:
		}
		s := e.Status()
		limited, cancel := context.WithTimeout(ctx, reportTimeout)
		err := e.reporter.Report(limited, &s)
		cancel()
		e.recordReportResult(err)
		select { // Coalesce rapid changes into one report.
		case <-ctx.Done():
			return
		case <-time.After(reportPause):
		}
	}
}

// recordReportResult stores the outcome of a report for Status. It logs the first of consecutive
// failures.
func (e *Enforcer) recordReportResult(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err == nil {
		e.reportedAt, e.reportError = time.Now(), ""
		return
	}
	if e.reportError == "" {
		e.log.Warn("cannot report rule counters to any node", "error", err)
	}
	e.reportError = err.Error()
}
