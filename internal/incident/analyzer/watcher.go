package analyzer

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"
	"weak"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// DefaultMaxLoss is the default for Config.MaxLoss.
	DefaultMaxLoss = 0.1
	// measureInterval is the minimum time between two measurements of a victim. It is multiplied by
	// slowdownFactor on followers, if the victim has long had no attack, or if the store is on disk.
	measureInterval = 5 * time.Second
	slowdownFactor  = 6
	// staleAfter is how long a result remains valid without a newer response from the flow store.
	staleAfter = time.Minute
	// outdatedAfter is how long an estimate is still shown after the rules have changed.
	outdatedAfter = 10 * time.Second
	// maxRules limits the cost of a measurement, which matches each sample against each rule.
	maxRules = 1000
	// overflowInterval is the least time between two updates of the incidents while there are more than
	// incident.MaxVictims victims. Ticks come once a second and may be late, and the next update must
	// still come within incident.Step. Otherwise each update leaves a gap in every incident.
	overflowInterval = incident.Step - 1500*time.Millisecond
)

// Config sets the thresholds above which a mitigation counts as leaking or as harmful. Zero values
// select the defaults.
type Config struct {
	MaxThrough float64 // share of an attack that may pass
	MaxLoss    float64 // share of a service that may be dropped
}

// Cluster provides the current policy state, and reports whether this node is the leader.
type Cluster struct {
	State func() *policy.State
	Leads func() bool
}

// Deps holds the dependencies of Watch and NewRefiner.
type Deps struct {
	Cluster
	Scheduler *Scheduler
	Incidents *incident.Store
	Logger    *slog.Logger
	// Port returns the latest counter reading of a customer's ports, or nil if there is none. The
	// field may be nil.
	Port func(customer string) *pb.PortLoad
	// Probes returns the latest probe results for a customer's link, and requests further probes.
	// The field may be nil.
	Probes func(customer string) congestion.Probes
}

// deliveredMitigations returns the customer's announced mitigations that routers receive.
func (d *Deps) deliveredMitigations(s *policy.State, customer inventory.CustomerID) []*record.Mitigation {
	return slices.DeleteFunc(slices.Collect(s.ActiveOf(customer)), func(m *record.Mitigation) bool {
		return !m.Announced() || !d.Incidents.ReachesRouters(m.ID)
	})
}

// activeRulesFor is like impact.ActiveRulesFor, but also records which routers lack the rules. Flow
// exporters are matched to routers by address.
func (d *Deps) activeRulesFor(s *policy.State, mitigations []*record.Mitigation, targets []netip.Prefix) *impact.ActiveRules {
	out := impact.ActiveRulesFor(s, mitigations, targets)
	out.Lacking = map[impact.RuleAt]bool{}
	for _, m := range mitigations {
		if _, applies := out.Deliberate[m.ID]; !applies {
			continue
		}
		lacking := incident.RoutersOutsideScope(s, m)
		for _, name := range d.Incidents.RoutersLackingRules(m.ID) {
			if router, ok := s.Router(name); ok && !router.Provider {
				lacking = append(lacking, router)
			}
		}
		for _, router := range lacking {
			out.Lacking[impact.RuleAt{Owner: uint64(m.ID), Exporter: router.Address}] = true
			out.Lacking[impact.RuleAt{Owner: uint64(m.ID)}] = true
		}
	}
	if len(out.Lacking) > 0 {
		out.Routers = map[netip.Addr]bool{}
		for router := range s.Routers() {
			// A session of another kind may belong to any router, so it identifies no exporter.
			carriesRules := func(m *record.Mitigation) bool { return m.Action.RouteKind() == router.Kind() }
			if slices.ContainsFunc(mitigations, carriesRules) {
				out.Routers[router.Address] = true
			}
		}
	}
	return out
}

// watcher is the task that calls incident.Store.Tick and measures the victims. Only the scheduler's
// goroutine uses it.
type watcher struct {
	cfg  Config
	deps Deps
	harm *harmCheck

	throttle jobThrottle
	failures failureLog
	leads    bool
	victims  map[string]*victim
	// overflow is true if there are more than incident.MaxVictims victims.
	overflow  bool
	lastState weak.Pointer[policy.State]
	published incident.Effects
	lastSync  time.Time
}

// Watch registers the tasks with deps.Scheduler that keep the incidents up to date, measure their
// victims, and run the harm check.
func Watch(cfg Config, deps Deps) {
	cfg.MaxThrough = cmp.Or(cfg.MaxThrough, incident.DefaultMaxThrough)
	cfg.MaxLoss = cmp.Or(cfg.MaxLoss, DefaultMaxLoss)
	failures := failureLog{log: deps.Logger}
	harm := &harmCheck{deps: deps, failures: failures}
	deps.Scheduler.tasks = append(deps.Scheduler.tasks, harm, &watcher{cfg: cfg, deps: deps, harm: harm, failures: failures})
}

func (w *watcher) tick(now time.Time) {
	w.followClockSteps(now)
	leads := w.deps.Leads()
	if leads && !w.leads {
		w.published = incident.Effects{}
		for _, v := range w.victims {
			v.inheritEffect(w.deps.Incidents, now)
		}
	}
	w.leads = leads
	if !w.overflow || now.Sub(w.lastSync) >= overflowInterval {
		// Sorting 20,000 attacks every second would delay decisions.
		s := w.deps.State()
		w.deps.Incidents.Tick(s, leads, now)
		w.syncVictims(s, now)
	}
	if leads {
		w.publishEffects(now)
	}
}

// publishEffects writes the victims' estimates to the incident store if they have changed. It first
// replaces stale estimates with unknown ones.
func (w *watcher) publishEffects(now time.Time) {
	next := incident.Effects{Attacks: map[incident.Key]*incident.Effect{}, Mitigations: map[record.MitigationID]*incident.Effect{}}
	switch {
	case !w.deps.Scheduler.hasStore():
		next.Others = incident.UnknownEffect("the leader has no flow store")
	case w.overflow:
		next.Others = incident.UnknownEffect(fmt.Sprintf("only the %d largest attacks are estimated", incident.MaxVictims))
	default:
		next.Others = incident.PendingEffect()
		next.Others.Settling = true
	}
	for _, v := range w.victims {
		outdated := !v.outdatedSince.IsZero() && now.Sub(v.outdatedSince) > outdatedAfter
		if (outdated || now.Sub(v.due) > staleAfter) && v.effect.Cause != incident.StoreSilent {
			v.setEffectUnknown(incident.StoreSilent, NoAnswer, now)
		}
		for _, row := range v.Rows {
			for _, report := range row.Reports {
				next.Attacks[report.Key] = v.effect
			}
		}
		for _, id := range v.Mitigations {
			next.Mitigations[id] = v.effect
		}
	}
	same := w.published.Others != nil && w.published.Others.NoAttack == next.Others.NoAttack
	if !same || !maps.Equal(next.Attacks, w.published.Attacks) || !maps.Equal(next.Mitigations, w.published.Mitigations) {
		w.published = next
		w.deps.Incidents.PublishEffects(next)
	}
}

// measurement holds the parameters and the results of one round of queries about a victim.
type measurement struct {
	session *impact.Session
	victim  *impact.Victim
	// official is true if the targets are official addresses, on which a mitigation can act.
	official bool
	rules    *impact.ActiveRules
	began    time.Time
	// chartFrom is the start of the chart to query. It is zero unless this measurement also
	// describes the attack's composition. In that case, customerRules holds the rules on the
	// customer's whole address space.
	chartFrom     time.Time
	customerRules []signature.Rule

	*impact.Description
	chart *impact.Chart
}

// next returns a job that measures a new victim, or else the most overdue one. It returns nil if no
// measurement may start.
func (w *watcher) next(now time.Time) *job {
	var v *victim
	for _, one := range w.victims {
		// A follower measures attacks only to have their baselines if it becomes the leader. By then,
		// the flow store may no longer hold the time before the attack.
		wanted := w.leads || len(one.Rows) > 0
		ready := wanted && !one.due.After(now)
		if ready && (v == nil || one.isDueBefore(v)) {
			v = one
		}
	}
	if v == nil || !w.throttle.isFree(now) {
		return nil
	}
	s := w.deps.State()
	m := &measurement{session: v.session, rules: v.rules, began: now}
	m.victim, m.official = v.resolveTargets(s)
	m.victim.Reported = v.since
	m.victim.Capacity = cmp.Or(w.lineAssessment(v, now).Capacity.Bits, m.victim.Capacity)
	if w.isDescriptionDue(v, now) {
		m.chartFrom = v.description.nextChartStart(now)
		beside := impact.RulesInForce(s, w.deps.deliveredMitigations(s, v.Customer), m.victim.Space)
		m.customerRules = beside[:min(len(beside), maxRules)]
	}
	return w.throttle.acquire(job{m.query, func(err error, now time.Time) { w.recordMeasurement(v, m, err, now) }}, now, len(w.victims))
}

// isDescriptionDue reports whether the attack on a victim should be described again, which happens
// once per incident.Step.
func (w *watcher) isDescriptionDue(v *victim, now time.Time) bool {
	return w.leads && len(v.Rows) > 0 && now.Sub(v.description.lastAttempt) >= incident.Step
}

func (m *measurement) query(ctx context.Context) (err error) {
	if len(m.rules.Rules.Rules) > maxRules {
		return unmeasurableError(fmt.Sprintf("more than %d rules apply to the target", maxRules))
	}
	if m.chartFrom.IsZero() {
		m.Description = &impact.Description{}
		m.Measurement, err = m.session.Measure(ctx, m.victim, m.rules.Rules, m.began)
		return err
	}
	m.Description, err = m.session.Describe(ctx, m.victim, m.rules.Rules, m.customerRules, m.began)
	if err == nil {
		m.chart, err = m.session.Chart(ctx, m.victim, m.rules.Rules, m.chartFrom, m.began, incident.Step)
	}
	return err
}

// recordMeasurement processes the result of a measurement and schedules the next one. The leader
// stores the attack's description and updates the victim's estimate.
func (w *watcher) recordMeasurement(v *victim, m *measurement, err error, now time.Time) {
	wait := measureInterval
	if !w.leads || !w.deps.Scheduler.isStoreInMemory() || !v.isAttacked() && now.Sub(v.since) > impact.BaselinePeriod {
		wait *= slowdownFactor
	}
	v.queried = true
	v.outdatedSince = time.Time{}
	v.due = now.Add(wait)
	if m.rules != v.rules {
		v.due = now
		v.outdatedSince = m.began
	}
	var failure string
	if err != nil {
		failure = w.failures.logAndDescribe(err, "measuring an attack", now)
	} else if m.Measurement != nil {
		v.samplesBeforeFilter = v.samplesBeforeFilter || m.BeforeFilter && m.Settled
	}
	s := w.deps.State()
	if !w.leads {
		return
	}
	if !m.chartFrom.IsZero() {
		w.deps.Incidents.SetMeasurement(s, v.Victim, v.updateDescription(s, m, failure))
	}
	if c := w.harm.suspects[v.Customer]; c != nil && err != nil && classifyQueryError(err) == incident.StoreSilent {
		c.recordMissedCheck() // The check's own query may take much longer to time out.
	}
	assessment := w.lineAssessment(v, now)
	if err != nil {
		v.setEffectUnknown(classifyQueryError(err), failure, now)
	} else {
		v.line.Capacity = m.victim.Line().Capacity
		v.effect = v.estimateEffect(w.cfg, m.Measurement, m.rules, now)
		v.effect.Unconfirmed = w.harm.mayBeOfflineReason(v, m.Measurement)
		v.correctEstimateFromRouters(v.effect, m.Measurement, m.rules, w.deps.Incidents, now)
		v.checkOverblocking(s, m.Measurement, m.rules, w.deps.Incidents, now)
		v.updateQuietSince(m, w.deps.Incidents, slices.ContainsFunc(v.Mitigations, func(id record.MitigationID) bool {
			one, ok := s.Mitigation(id)
			return ok && len(one.OffloadedTo()) > 0
		}))
	}
	if !m.official {
		// The rates may include other customers' traffic, so only the attack's timing is kept.
		timing := incident.UnknownEffect("the targets are not official addresses of one customer")
		timing.At = v.effect.At
		timing.Paused = v.effect.Paused
		v.effect = timing
	}
	if v.quiet {
		v.effect.QuietSince = v.quietSince
	}
	v.effect.Line = incident.LineProto(assessment)
	w.deps.Incidents.RecordEstimatedPeak(s, v.Victim, v.effect)
	w.addHealth(v, now)
	if err == nil && m.official && m.MayBypass {
		v.effect.MarkIngressUnknown()
	}
}

// lineAssessment returns the harm check's recent assessment of a victim's line. If that assessment
// has no measured capacity, it is given the capacity for which the detector has sized its rate
// limits.
func (w *watcher) lineAssessment(v *victim, now time.Time) congestion.Assessment {
	assessment := congestion.Assessment{State: congestion.Unknown}
	switch c := w.harm.suspects[v.Customer]; {
	case c == nil:
	case c.withoutFlows != nil && c.withoutFlows.Source.Measured():
		assessment = *c.withoutFlows
	case c.assessment != nil && now.Sub(c.lastChecked) < staleAfter:
		assessment = *c.assessment
	}
	for _, row := range v.Rows {
		for _, report := range row.Reports {
			if report.MeasuredCapacity > 0 && !assessment.Capacity.Source.Measured() {
				assessment.Capacity = congestion.Capacity{Bits: report.MeasuredCapacity, Source: congestion.ByDetector}
			}
		}
	}
	return assessment
}
