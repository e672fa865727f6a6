package linkusage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	ledger "github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// checkInterval is the time between two checks for finished hours.
	checkInterval = 5 * time.Second
	// exportDelay is how long the Watcher waits after the end of an hour before it queries that
	// hour, because routers export flows late. maxStoreDelay is how long after the end of an hour
	// it keeps waiting for flows that the store lacks.
	exportDelay, maxStoreDelay = 10 * time.Minute, 2 * time.Hour
	// After a failure, the store is queried again after initialBackoff, and then with doubling
	// delays of up to maxBackoff.
	initialBackoff, maxBackoff = time.Minute, 30 * time.Minute
	// recordTimeout is the timeout of one write to the raft log.
	recordTimeout = 10 * time.Second
	// maxCatchUpDays is the number of past days that are queried if the ledger lacks them. Most
	// stores keep flows for two weeks.
	maxCatchUpDays = 14
)

// Cluster provides the inventory and the ledger, and records reports. *controller.Controller
// implements it.
type Cluster interface {
	State() *policy.State
	Leader() (m controller.Member, self, known bool)
	Barrier(ctx context.Context) error
	Write(ctx context.Context, cmd controller.Command) (controller.Outcome, error)
}

// Deps holds the dependencies of a Watcher.
type Deps struct {
	Node       string
	Cluster    Cluster
	Store      flow.Store // nil if none is configured
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Watcher queries the flow store for links that send traffic, and records the results in the
// ledger. It works only while this node is the leader, and no decision waits for it. Create one
// with New.
type Watcher struct {
	deps    Deps
	metrics *metrics
	querier *hourlyQuerier
	// days holds the days that are incomplete or not yet recorded.
	days        map[ledger.Day]*dayStats
	backoff     time.Duration // current delay after failures
	pausedUntil time.Time     // no queries are sent before this time
	// network holds the links that were last registered with the store.
	network      *network
	linkCount    int // number of links at that registration
	registeredAt time.Time
	// backfilled is true if the past days of all links in network have been classified.
	backfilled  bool
	damage      string    // message about the last damaged file
	damageUntil time.Time // when the damage message expires

	mu      sync.Mutex // guards problem
	problem string
}

// New returns a Watcher that does nothing until Run is called.
func New(deps Deps) (*Watcher, error) {
	m, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, err
	}
	return &Watcher{deps: deps, metrics: m, querier: newHourlyQuerier(deps.Store), days: make(map[ledger.Day]*dayStats)}, nil
}

// Problem returns the reason why the ledger is not being updated, or a warning about a damaged flow
// file. It returns "" if there is no problem. On a node that is not the leader, the only problem is
// a missing store.
func (w *Watcher) Problem() string {
	if w.deps.Store == nil {
		return "no flow store is configured: add a flows section to each node's config file"
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.problem
}

func (w *Watcher) setProblem(problem string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problem = problem
}

// Run checks for finished hours every checkInterval until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	for ctx.Err() == nil && w.deps.Store != nil {
		w.checkDueDays(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(checkInterval):
		}
	}
	<-ctx.Done()
	return nil
}

// checkDueDays processes the days that are due if this node is the leader, and updates the problem
// text. After a failure, it backs off.
func (w *Watcher) checkDueDays(ctx context.Context) {
	if _, leads, _ := w.deps.Cluster.Leader(); !leads {
		clear(w.days) // The current leader classifies these days.
		w.backoff = 0
		w.pausedUntil = time.Time{}
		w.network = nil
		w.setProblem("")
		return
	}
	began := time.Now()
	if began.Before(w.pausedUntil) {
		return
	}
	if began.After(w.damageUntil) {
		w.damage = ""
	}
	worked, err := w.processDueDays(ctx, began)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, errPending):
		w.backoff = 0
		w.pausedUntil = time.Now().Add(initialBackoff)
		w.setProblem(w.damage)
	case isIncomplete(err) && w.deps.Cluster.State().Ledger().Last() == 0:
		// The store is new, and may have flows in a minute.
		w.metrics.errors.Inc()
		w.pausedUntil = time.Now().Add(initialBackoff)
		w.setProblem("the flow store has no flows yet (it needs one full minute); if this persists, run tidegate check. " +
			"Once flows arrive, " + FirstVerdictText(began))
	case err != nil:
		w.metrics.errors.Inc()
		w.backoff = min(max(2*w.backoff, initialBackoff), maxBackoff)
		w.pausedUntil = time.Now().Add(w.backoff)
		w.setProblem(err.Error())
		w.deps.Logger.Warn("cannot determine link usage", "error", err, "again_in", w.backoff)
	default:
		if worked {
			w.metrics.seconds.Set(time.Since(began).Seconds())
		}
		w.backoff = 0
		w.setProblem(w.damage)
	}
}

// FirstVerdictText returns a text that states when the first results are expected from a flow store
// without history.
func FirstVerdictText(now time.Time) string {
	tomorrow := ledger.DayOf(now.Add(-exportDelay)) + 1
	return fmt.Sprintf("links that send traffic are listed after the first full hour. "+
		"The first daily result is due on %s UTC, and the first clean link on %s at the earliest",
		tomorrow.Time().Add(exportDelay).Format("2006-01-02 at 15:04"), tomorrow+minHistoryDays+ledger.CleanDays)
}

// processDueDays classifies the days that the ledger lacks, including the current one, and then
// backfills new links. It reports whether there was any work to do.
func (w *Watcher) processDueDays(ctx context.Context, now time.Time) (bool, error) {
	st := w.deps.Cluster.State()
	if st.LinkCount() == 0 {
		return false, nil
	}
	linksUpToDate := w.network != nil && w.linkCount == st.LinkCount() && w.backfilled
	if len(w.dueDays(st, now)) == 0 && linksUpToDate {
		return false, nil
	}
	n := networkOf(st)
	if err := w.registerLinks(ctx, n, st.LinkCount(), now); err != nil {
		return true, err
	}
	var failed, pending error
	for _, of := range w.dueDays(st, now) {
		switch err := w.processDay(ctx, n, of, now); {
		case errors.Is(err, errPending):
			pending = err
		case errors.As(err, new(dayError)):
			failed = err
		case err != nil:
			return true, err
		}
	}
	err := w.backfill(ctx, n, now)
	w.backfilled = err == nil
	return true, cmp.Or(failed, err, pending)
}

// registerLinks registers the links with the store, so that it counts their traffic. It does so
// every hour and whenever links were added.
func (w *Watcher) registerLinks(ctx context.Context, n *network, count int, now time.Time) error {
	added := w.network == nil || slices.ContainsFunc(n.links, func(l *link) bool {
		_, known := w.network.byPrefix.Get(l.prefix)
		return !known
	})
	if added {
		clear(w.days) // The hours that were collected so far lack the new links.
	}
	if added || now.Sub(w.registeredAt) >= time.Hour {
		if err := w.querier.registerQueries(ctx, n, now); err != nil {
			return err
		}
		w.registeredAt = now
	}
	w.network = n
	w.linkCount = count
	return nil
}

// processDay queries the outstanding hours of a day, and records the result in the ledger.
func (w *Watcher) processDay(ctx context.Context, n *network, of ledger.Day, now time.Time) error {
	if w.days[of] == nil {
		w.days[of] = newDayStats(of)
	}
	d := w.days[of]
	n.inferInterfaces(w.querier.votes, w.querier.history, d)
	intact := d.damage == nil
	err := w.querier.queryMissingHours(ctx, n, d, now)
	if intact && d.damage != nil {
		w.damage = fmt.Sprintf("no link can be classified as clean on %s: %v", of, d.damage)
		w.damageUntil = now.Add(24 * time.Hour)
		w.deps.Logger.Warn("skipped an hour of flows", "error", d.damage)
	}
	failed := err != nil && !errors.Is(err, errPending)
	if w.querier.hasGivenUp(of) || d.hours == d.recordedHours || failed {
		return err
	}
	return cmp.Or(w.recordDay(ctx, n, d), err)
}

// backfill classifies past days for the links that were added after those days were recorded.
func (w *Watcher) backfill(ctx context.Context, n *network, now time.Time) error {
	st, today := w.deps.Cluster.State(), ledger.DayOf(now)
	for of := today - maxCatchUpDays; of < today; of++ {
		var added []netip.Prefix
		for _, l := range n.links {
			if st.Ledger().Lacks(l.prefix, of) {
				added = append(added, l.prefix)
			}
		}
		if len(added) == 0 || w.querier.hasGivenUp(of) {
			continue
		}
		d := newDayStats(of)
		err := w.querier.queryMissingHours(ctx, n, d, now)
		if err == nil && d.isComplete() {
			r := w.buildReport(n, d)
			r.Backfill = added
			err = w.writeReport(ctx, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// dueDays returns the days that have finished hours which were not yet reported to the ledger. It
// discards the state of days that are recorded or abandoned.
func (w *Watcher) dueDays(st *policy.State, now time.Time) []ledger.Day {
	var out []ledger.Day
	today := ledger.DayOf(now)
	for d := today - maxCatchUpDays; d <= today; d++ {
		told := uint32(0)
		if known := w.days[d]; known != nil {
			told = known.recordedHours
		}
		switch {
		case isDayInLedger(st, d), w.querier.hasGivenUp(d):
			delete(w.days, d)
		case finishedHours(d, now) != told:
			out = append(out, d)
		}
	}
	return out
}

// finishedHours returns the bit mask of the hours of day d that ended at least exportDelay ago, and
// so can be queried.
func finishedHours(d ledger.Day, now time.Time) uint32 {
	n := max(0, now.Add(-exportDelay).Sub(d.Time())/time.Hour)
	return 1<<min(n, hoursOfDay) - 1
}

// buildReport classifies the links' use on one day.
func (w *Watcher) buildReport(n *network, d *dayStats) ledger.Report {
	st := w.deps.Cluster.State()
	n.inferInterfaces(w.querier.votes, w.querier.history, d)
	return classifyDay(n, d, w.querier.history, func(l *link) linkHistory { return linkHistoryOf(st, l, d.day) })
}

// recordDay writes the report for a day to the ledger, if the day is complete or a link was seen
// sending. A complete day without missing flows is also added to the traffic history.
func (w *Watcher) recordDay(ctx context.Context, n *network, d *dayStats) error {
	report := w.buildReport(n, d)
	if len(report.Sending) > 0 || report.Over {
		if err := w.writeReport(ctx, report); err != nil {
			return err
		}
	}
	if !report.Over {
		d.recordedHours = d.hours
		return nil
	}
	if !d.missing {
		w.querier.history.add(d)
	}
	delete(w.days, d.day)
	w.metrics.judged.Set(float64(d.day.Time().Unix()))
	return nil
}

// writeReport writes a report to the raft log. A barrier first ensures that a leader that was
// deposed without noticing writes nothing.
func (w *Watcher) writeReport(ctx context.Context, r ledger.Report) error {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := w.deps.Cluster.Barrier(ctx); err != nil {
		return fmt.Errorf("cannot reach the cluster: %w", err)
	}
	out, err := w.deps.Cluster.Write(ctx, controller.Command{
		By: record.Principal("member/" + w.deps.Node), Reason: "flows of " + r.Day.String(), Request: &decide.ReportLinksRequest{Report: r},
	})
	if err != nil {
		return fmt.Errorf("cannot record link usage: %w", err)
	}
	if v := out.Decision.Verdict; v.Kind == record.Refused {
		return fmt.Errorf("cannot record link usage: %s", v.Reason.Text)
	}
	return nil
}

// isDayInLedger reports whether the ledger has the final result for day d.
func isDayInLedger(st *policy.State, d ledger.Day) bool {
	return slices.ContainsFunc(st.Ledger().Judged(), func(s ledger.Span) bool { return s.From <= d && d <= s.To })
}

// linkHistoryOf summarises the ledger's entries for a link on the days that precede a given day.
func linkHistoryOf(st *policy.State, l *link, before ledger.Day) (p linkHistory) {
	r, ok := st.Ledger().Record(l.prefix)
	if !ok {
		return p
	}
	for _, s := range r.Gaps {
		days := min(s.To+1, before) - max(s.From, before-ledger.CleanWindow)
		switch code, at := SplitReason(s.Why); {
		case days <= 0:
		case code == OtherInterface:
			p.elsewhere, p.seenAt = true, at
		case code == OneWay:
			p.inbound += int(days)
		}
	}
	for _, s := range r.Sent {
		if s.Day < before && s.Day >= before-ledger.CleanWindow {
			p.inbound++
		}
	}
	for ; p.unseen < maxCatchUpDays; p.unseen++ {
		d := before - 1 - ledger.Day(p.unseen)
		sent := slices.ContainsFunc(r.Sent, func(s ledger.Sent) bool { return s.Day == d })
		other := slices.ContainsFunc(r.Gaps, func(s ledger.Span) bool { return s.From <= d && d <= s.To && s.Why != LowSampling })
		unclassified := d < r.Since || !isDayInLedger(st, d)
		if sent || other || unclassified {
			break
		}
	}
	return p
}
