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
)

const (
	// checkInterval is the time between two checks for finished hours.
	lookEvery = 5 * time.Second
	// exportDelay is how long after its end an hour is queried, because routers export flows late.
	// maxStoreDelay is how long after its end the Watcher waits for a store that lacks some or all
	// of the hour.
	settled, lateStore = 10 * time.Minute, 2 * time.Hour
	// After a failure, the store is queried again after initialBackoff, and then with doubling
	// delays of up to maxBackoff.
	firstPause, lastPause = time.Minute, 30 * time.Minute
	// recordTimeout is the timeout of one write to the raft log.
	recordTimeout = 10 * time.Second
	// maxCatchUpDays is the number of past days that are queried if the ledger lacks them. Most
	// stores keep flows for two weeks.
	missedDays = 14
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
	asker   *asker
	// days holds the days that are incomplete or not yet recorded.
	days   map[ledger.Day]*day
	length time.Duration // current delay after failures
	until  time.Time     // no queries are sent before this time
	// network holds the links that were last registered with the store.
	network    *network
	count      int // number of links at that registration
	registered time.Time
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
	return &Watcher{deps: deps, metrics: m, asker: newAsker(deps.Store), days: make(map[ledger.Day]*day)}, nil
}

// Problem returns the reason why the ledger is not being updated, or a warning about a damaged flow
// file. It returns "" if there is no problem. On a node that is not the leader, the only problem is
// a missing store.
func (w *Watcher) Problem() string {
	if w.deps.Store == nil {
		return "no flow store is configured: add a section flows to the file of each node"
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.problem
}

func (w *Watcher) say(problem string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problem = problem
}

// Run checks for finished hours every checkInterval until ctx is done.
func (w *Watcher) Run(ctx context.Context) error {
	for ctx.Err() == nil && w.deps.Store != nil {
		w.look(ctx)
		select {
		case <-ctx.Done():
		case <-time.After(lookEvery):
		}
	}
	<-ctx.Done()
	return nil
}

// check processes the days that are due if this node is the leader, and updates the problem text.
// After a failure, it backs off.
func (w *Watcher) look(ctx context.Context) {
	if _, leads, _ := w.deps.Cluster.Leader(); !leads {
		clear(w.days) // The current leader classifies these days.
		w.length = 0
		w.until = time.Time{}
		w.network = nil
		w.say("")
		return
	}
	began := time.Now()
	if began.Before(w.until) {
		return
	}
	if began.After(w.damageUntil) {
		w.damage = ""
	}
	worked, err := w.work(ctx, began)
	switch {
	case ctx.Err() != nil:
	case errors.Is(err, errPending):
		w.length = 0
		w.until = time.Now().Add(firstPause)
		w.say(w.damage)
	case incomplete(err) && w.deps.Cluster.State().Ledger().Last() == 0:
		// The store is new, and may have flows in a minute.
		w.metrics.errors.Inc()
		w.until = time.Now().Add(firstPause)
		w.say("the flow store has no flows of a whole minute yet; if this lasts, run tidegate check. Once flows arrive, " + FirstVerdict(began))
	case err != nil:
		w.metrics.errors.Inc()
		w.length = min(max(2*w.length, firstPause), lastPause)
		w.until = time.Now().Add(w.length)
		w.say(err.Error())
		w.deps.Logger.Warn("cannot find out which links send", "error", err, "again_in", w.length)
	default:
		if worked {
			w.metrics.seconds.Set(time.Since(began).Seconds())
		}
		w.length = 0
		w.say(w.damage)
	}
}

// FirstVerdictText returns a text that states when the first results are expected from a flow store
// without history.
func FirstVerdict(now time.Time) string {
	tomorrow := ledger.DayOf(now.Add(-settled)) + 1
	return fmt.Sprintf("links that send are listed after the first full hour. The first daily verdict is due on %s UTC, and the first clean link on %s at the earliest",
		tomorrow.Time().Add(settled).Format("2006-01-02 at 15:04"), tomorrow+fewestDays+ledger.CleanDays)
}

// processDueDays classifies the days that the ledger lacks, including the current one, and then
// backfills new links. It reports whether there was any work to do.
func (w *Watcher) work(ctx context.Context, now time.Time) (bool, error) {
	st := w.deps.Cluster.State()
	if st.LinkCount() == 0 {
		return false, nil
	}
	if st.Level() < policy.LevelRelease {
		return false, errors.New("the ledger of links begins when the upgrade is finished: run tidegate cluster finalize")
	}
	linksUpToDate := w.network != nil && w.count == st.LinkCount() && w.backfilled
	if len(w.due(st, now)) == 0 && linksUpToDate {
		return false, nil
	}
	n := networkOf(st)
	if err := w.register(ctx, n, st.LinkCount(), now); err != nil {
		return true, err
	}
	var failed, pending error
	for _, of := range w.due(st, now) {
		switch err := w.judgeDay(ctx, n, of, now); {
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
func (w *Watcher) register(ctx context.Context, n *network, count int, now time.Time) error {
	added := w.network == nil || slices.ContainsFunc(n.links, func(l *link) bool {
		_, known := w.network.byPrefix.Get(l.prefix)
		return !known
	})
	if added {
		clear(w.days) // The hours that were collected so far lack the new links.
	}
	if added || now.Sub(w.registered) >= time.Hour {
		if err := w.asker.register(ctx, n, now); err != nil {
			return err
		}
		w.registered = now
	}
	w.network = n
	w.count = count
	return nil
}

// processDay queries the outstanding hours of a day, and records the result in the ledger.
func (w *Watcher) judgeDay(ctx context.Context, n *network, of ledger.Day, now time.Time) error {
	if w.days[of] == nil {
		w.days[of] = newDay(of)
	}
	d := w.days[of]
	n.join(w.asker.joins, w.asker.usual, d)
	intact := d.damage == nil
	err := w.asker.fill(ctx, n, d, now)
	if intact && d.damage != nil {
		w.damage = fmt.Sprintf("%s counts as clean for no link: %v", of, d.damage)
		w.damageUntil = now.Add(24 * time.Hour)
		w.deps.Logger.Warn("skipped an hour of flows", "error", d.damage)
	}
	failed := err != nil && !errors.Is(err, errPending)
	if w.asker.hopeless(of) || d.hours == d.told || failed {
		return err
	}
	return cmp.Or(w.tell(ctx, n, d), err)
}

// backfill classifies past days for the links that were added after those days were recorded.
func (w *Watcher) backfill(ctx context.Context, n *network, now time.Time) error {
	st, today := w.deps.Cluster.State(), ledger.DayOf(now)
	if st.Level() < policy.LevelDefence {
		return nil
	}
	for of := today - missedDays; of < today; of++ {
		var added []netip.Prefix
		for _, l := range n.links {
			if st.Ledger().Lacks(l.prefix, of) {
				added = append(added, l.prefix)
			}
		}
		if len(added) == 0 || w.asker.hopeless(of) {
			continue
		}
		d := newDay(of)
		err := w.asker.fill(ctx, n, d, now)
		if err == nil && d.over() {
			r := w.report(n, d)
			r.Backfill = added
			err = w.record(ctx, r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// dueDays returns the days that have finished hours which were not yet reported to the ledger. It
// discards the state of days that are recorded or abandoned.
func (w *Watcher) due(st *policy.State, now time.Time) []ledger.Day {
	var out []ledger.Day
	today := ledger.DayOf(now)
	for d := today - missedDays; d <= today; d++ {
		told := uint32(0)
		if known := w.days[d]; known != nil {
			told = known.told
		}
		switch {
		case isJudged(st, d), w.asker.hopeless(d):
			delete(w.days, d)
		case hoursOver(d, now) != told:
			out = append(out, d)
		}
	}
	return out
}

// finishedHours returns the bit mask of the hours of day d that ended at least exportDelay ago, and
// so can be queried.
func hoursOver(d ledger.Day, now time.Time) uint32 {
	n := max(0, now.Add(-settled).Sub(d.Time())/time.Hour)
	return 1<<min(n, hoursOfDay) - 1
}

// buildReport classifies a day. Below policy.LevelDefence, it removes the values that older nodes
// do not understand.
func (w *Watcher) report(n *network, d *day) ledger.Report {
	st := w.deps.Cluster.State()
	n.join(w.asker.joins, w.asker.usual, d)
	r := judge(n, d, w.asker.usual, func(l *link) past { return pastOf(st, l, d.day) })
	if st.Level() < policy.LevelDefence {
		for i := range r.Sending {
			r.Sending[i].Basis = ""
		}
		for i := range r.Unknown {
			u := &r.Unknown[i]
			if u.Why, _ = SplitReason(u.Why); u.Why == ledger.Receiving || u.Why == ledger.OverLimit {
				u.Why = OneWay // Older nodes would derive a different stage from these reasons.
			}
		}
	}
	return r
}

// recordDay writes the report for a day to the ledger, if the day is complete or a link was seen
// sending. A complete day without missing flows is also added to the traffic history.
func (w *Watcher) tell(ctx context.Context, n *network, d *day) error {
	report := w.report(n, d)
	if len(report.Sending) > 0 || report.Over {
		if err := w.record(ctx, report); err != nil {
			return err
		}
	}
	if !report.Over {
		d.told = d.hours
		return nil
	}
	if !d.missing {
		w.asker.usual.add(d)
	}
	delete(w.days, d.day)
	w.metrics.judged.Set(float64(d.day.Time().Unix()))
	return nil
}

// writeReport writes a report to the raft log. A barrier first ensures that a leader that was
// deposed without noticing writes nothing.
func (w *Watcher) record(ctx context.Context, r ledger.Report) error {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := w.deps.Cluster.Barrier(ctx); err != nil {
		return fmt.Errorf("cannot reach the cluster: %w", err)
	}
	out, err := w.deps.Cluster.Write(ctx, controller.Command{
		By: policy.Principal("member/" + w.deps.Node), Reason: "flows of " + r.Day.String(), Request: &decide.ReportLinksRequest{Report: r},
	})
	if err != nil {
		return fmt.Errorf("cannot record which links sent: %w", err)
	}
	if v := out.Decision.Verdict; v.Kind == policy.Refused {
		return fmt.Errorf("cannot record which links sent: %s", v.Reason.Text)
	}
	return nil
}

// isDayInLedger reports whether the ledger has the final result for day d.
func isJudged(st *policy.State, d ledger.Day) bool {
	return slices.ContainsFunc(st.Ledger().Judged(), func(s ledger.Span) bool { return s.From <= d && d <= s.To })
}

// linkHistoryOf summarises the ledger's entries for a link on the days that precede a given day.
func pastOf(st *policy.State, l *link, before ledger.Day) (p past) {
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
	for ; p.unseen < missedDays; p.unseen++ {
		d := before - 1 - ledger.Day(p.unseen)
		sent := slices.ContainsFunc(r.Sent, func(s ledger.Sent) bool { return s.Day == d })
		other := slices.ContainsFunc(r.Gaps, func(s ledger.Span) bool { return s.From <= d && d <= s.To && s.Why != LowSampling })
		unclassified := d < r.Since || !isJudged(st, d)
		if sent || other || unclassified {
			break
		}
	}
	return p
}
