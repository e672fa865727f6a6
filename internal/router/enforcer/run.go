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

// Deps are the neighbours of an Edge.
type Deps struct {
	Logger *slog.Logger
	// Reporter takes the router's evidence to a cluster; nil: nobody asks for it.
	Reporter Reporter
	// Kernel enforces the rules; nil: a Table of this machine.
	Kernel Kernel
	// Ready is called once the kernel is programmed; it may be nil.
	Ready func() error
}

// Reporter gives what the router knows of itself to a cluster.
type Reporter interface {
	Report(ctx context.Context, s *Status) error
}

// Kernel enforces plans and counts; *Table is one. One call is made at a time.
type Kernel interface {
	Program(p *TableSpec) (changed bool, err error)
	Counters() (map[string]Counts, error)
	Close() error
}

// How often the router looks at its counters and reports, and how long after a change it does at once.
const (
	countEvery  = time.Second
	reportEvery = 5 * time.Second
	reportPause = 100 * time.Millisecond
	reportWait  = 3 * time.Second
	// keepAtMost bounds how long the rules of a controller that broke off are kept, whatever it asked for.
	keepAtMost = 5 * time.Minute
)

// Edge is the edge router. Make one with New; it runs once.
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
	// badHops says why redirects to these next hops are refused. Only the enforcing goroutine uses it, and retries them each second.
	badHops map[netip.Addr]string

	heard chan struct{} // holds a token when the routes may have changed
	news  chan struct{} // holds a token when there is something to report

	mu       sync.Mutex // guards what follows
	rules    map[flowspec.Key]*held
	order    []flowspec.Key
	changed  time.Time // when the kernel was
	trouble  string
	reported time.Time
	unheard  string // why the last report failed

	// Only the enforcing goroutine writes these, so it reads them without the lock.
	ingress     ingress
	compiledFor offload
}

// New returns an edge router that does nothing yet.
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

// Run listens for controllers and enforces what they announce until ctx ends. Then it removes its table, unless that expires
// by itself, and returns nil.
// An error is about the listener, the socket of the status, or a kernel that does not let it program anything.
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
	// The socket comes first: a second process must not touch the table of the one that answers there.
	status, err := listenAlone(ctx, e.cfg.Socket)
	if err != nil {
		return errors.Join(err, e.stopped())
	}
	if status != nil {
		defer status.Close() //nolint:errcheck // serve has usually closed it
	}
	e.restore()
	e.watchIngress()
	// Before any session: who may not program the kernel finds out now.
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

// stopped closes the listener of a router that never ran.
func (e *Edge) stopped() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return e.router.Run(ctx)
}

func both() []flowspec.Family { return []flowspec.Family{flowspec.IPv4, flowspec.IPv6} }

// poke leaves a token, if there is none yet.
func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// accepts reports whether an address may connect. It logs at most one stranger a minute.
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

// maintain renews the table's lease, and notes if the table is no longer as it should be.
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
	for _, h := range e.rules { // the new table has new counters
		h.installed = time.Time{}
		h.matched.last = Counts{}
		h.discarded.last = Counts{}
	}
}

// renewAtExit gives the next process the whole of expire_after.
func (e *Edge) renewAtExit() {
	table, ok := e.kernel.(*Table)
	if !ok {
		return
	}
	if err := table.Renew(); err != nil {
		e.log.Warn("cannot renew the lease, so the rules may expire early", "error", err)
	}
}

func (e *Edge) session(s bgprouter.Session) {
	if s.Down.IsZero() {
		e.log.Info("session is up", "controller", s.RouterID.String(), "remote", s.Remote.String())
		e.restored.sessionBegan(s)
	} else {
		e.log.Warn("session is down", "controller", s.RouterID.String(), "why", s.Why, "rules_kept_until", s.KeptUntil)
	}
	poke(e.heard)
}

// enforce brings the kernel to what the controllers announce, again and again, and counts.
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

// reports gives the evidence to the cluster: soon after a change, and now and then to show that it still holds.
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
		select { // many changes are one report
		case <-ctx.Done():
			return
		case <-time.After(reportPause):
		}
	}
}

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
