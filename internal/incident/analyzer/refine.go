package analyzer

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// firstAnalysisWait is how long the first signal about a victim waits for the flow analysis, so
	// that a coarse rule is not announced first.
	firstAnalysisWait = time.Second
	// maxRefinedAttacks limits the number of attacks whose signals are refined. The signals of
	// further attacks pass unchanged.
	maxRefinedAttacks = 10 * incident.MaxVictims
)

// Decider evaluates signals on behalf of a principal, and returns one verdict for each.
type Decider func(context.Context, record.Principal, []attack.Signal) ([]record.Verdict, error)

// Refiner derives signatures from the flow store for the signals of detectors that send none, and
// keeps them current while the attack lasts. It sits between the API and the Decider, which never
// waits for it. A refined signal is still attributed to its detector, so all policies and
// safeguards apply.
type Refiner struct {
	deps   Deps
	decide Decider

	// mu guards the fields below, and the fields of all victims and attacks.
	mu      sync.Mutex
	victims map[string]*victimAnalysis
	attacks map[incident.Key]*trackedAttack
	running int // number of running analyses
	// adopted is true once this leader has taken over the previous leader's attacks.
	adopted bool
	// slow is true if an analysis has taken longer than firstAnalysisWait. While it is true,
	// signals do not wait for analyses.
	slow        bool
	lastSuccess time.Time // time of the last successful analysis
	failures    failureLog
}

// victimAnalysis holds the state of the flow analysis that all attacks on the same targets share.
type victimAnalysis struct {
	targets []netip.Prefix
	// detector is the first detector that reported the victim. Its share of the routers' rule
	// tables limits the number of rules.
	detector      string
	firstReported time.Time
	// session is used by the running analysis without holding the lock.
	session  *impact.Session
	running  bool
	due      time.Time
	analysed chan struct{} // closed after the first attempt
	// failingSince is the time since which the analyses have failed. It is zero if the last one
	// succeeded.
	failingSince time.Time
	finding      flowAnalysis
	// version is incremented whenever a new finding requires different rules.
	version int
	waiting int // number of signals on this victim that are currently being decided

	// distrusted lists the FlowSpec components that signatures must not use, because routers have
	// contradicted the samples.
	distrusted []flowspec.ComponentType
}

// trackedAttack is an attack whose signal is resubmitted whenever the finding for its victim
// changes.
type trackedAttack struct {
	victim    *victimAnalysis // nil if the attack is not refined
	principal record.Principal
	signal    attack.Signal // latest signal from the detector
	// adopted is true if the field signal was reconstructed after a leader change, and therefore
	// lacks the detector's hints.
	adopted bool
	facts   incident.Facts
	// retryAt is the earliest time at which a failed resubmission is retried.
	retryAt      time.Time
	lastReported time.Time
	// version is the version of the finding with which the signal was last decided.
	version int

	// The field deciding counts the detector's signals that are being decided. The channel
	// repeating is non-nil during a resubmission, and is closed after it. Deciding and resubmitting
	// exclude each other, so a resubmission never overtakes an update or an end signal.
	deciding  int
	repeating chan struct{}
}

// NewRefiner returns a Refiner and registers it with deps.Scheduler, which runs its analyses.
func NewRefiner(deps Deps, decide Decider) *Refiner {
	r := &Refiner{
		deps: deps, decide: decide, failures: failureLog{log: deps.Logger},
		victims: map[string]*victimAnalysis{}, attacks: map[incident.Key]*trackedAttack{},
	}
	deps.Scheduler.tasks = append(deps.Scheduler.tasks, r)
	return r
}

func (r *Refiner) isEnabled() bool {
	return r.deps.Leads()
}

// isRefinable reports whether s is a valid start or update signal whose detector has not analysed
// the traffic itself. It returns false if a confident detector has sent distinctive hints, because
// those are used as they are.
func isRefinable(s *attack.Signal) bool {
	analysedByDetector := len(s.Signatures) > 0 || s.Inseparable || s.Surge
	if s.Kind == attack.SignalEnd || analysedByDetector {
		return false
	}
	return len(decide.CheckSignal(s)) == 0 && (s.Confidence < 0.8 || !s.HasDistinctHints())
}

// pendingSignal holds the state of one signal during a call of Refiner.Report.
type pendingSignal struct {
	index    int
	attack   *trackedAttack
	victim   *victimAnalysis
	original attack.Signal
	version  int
}

// Report submits a detector's signals to the Decider, and returns the verdicts. It first refines
// the signals in place, and sets the field Refined in the corresponding facts. It waits up to
// firstAnalysisWait for the first analysis of a new victim.
func (r *Refiner) Report(ctx context.Context, by record.Principal, signals []attack.Signal, facts []incident.Facts) ([]record.Verdict, error) {
	if !r.isEnabled() {
		return r.decide(ctx, by, signals)
	}
	pending, analyses, repetitions := r.registerSignals(signals)
	wait := firstAnalysisWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	limited, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	late := !waitForAll(limited, analyses)
	waitForAll(ctx, repetitions)

	r.mu.Lock()
	r.slow = r.slow || late && ctx.Err() == nil
	for i := range pending {
		if p := &pending[i]; p.victim != nil {
			signals[p.index] = p.victim.finding.applyTo(p.original)
			facts[p.index].Refined = p.victim.finding.appliesTo(&p.original)
			p.version = p.victim.version
		}
	}
	r.mu.Unlock()

	verdicts, err := r.decide(ctx, by, signals)

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range pending {
		a := p.attack
		a.deciding--
		if p.victim != nil {
			p.victim.waiting--
		}
		switch {
		case err != nil || len(verdicts) != len(signals):
			// The outcome is unknown, and the detector will retry.
			if p.victim != a.victim {
				a.victim = nil
			}
		case !wasSignalIgnored(verdicts[p.index]) && (p.original.Seq == 0 || p.original.Seq >= a.signal.Seq || verdicts[p.index].Mitigation != 0):
			a.victim = p.victim
			a.principal = by
			a.signal = p.original
			a.facts = facts[p.index]
			a.adopted = false
			a.lastReported = r.deps.Scheduler.now()
			a.version = p.version
		}
	}
	return verdicts, err
}

// wasSignalIgnored reports whether the Decider did not accept a signal as the latest one of its
// attack.
func wasSignalIgnored(v record.Verdict) bool {
	return v.Reason.Code == reason.Stale || v.Reason.Code == reason.SeqConflict || v.Reason.Code == reason.Malformed
}

// registerSignals starts tracking the signals. It returns the channels on which they must wait:
// those of their victims' first analyses, and those of running resubmissions.
func (r *Refiner) registerSignals(signals []attack.Signal) (pending []pendingSignal, analyses, repetitions []chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.adoptRefinedAttacks()
	for i := range signals {
		s := &signals[i]
		if s.Drill {
			continue
		}
		key := incident.Key{Source: s.Source, ID: s.AttackID}
		p := pendingSignal{index: i, attack: r.attacks[key], original: *s}
		if (p.attack != nil || len(r.attacks) < maxRefinedAttacks) && isRefinable(s) {
			first := r.deps.Scheduler.now()
			if p.attack != nil && p.attack.victim != nil {
				// Keep the time of the first report even if the targets have changed.
				first = p.attack.victim.firstReported
			}
			p.victim = r.getOrAddVictim(s.Targets, s.Source, first)
		}
		if p.attack == nil && p.victim == nil {
			continue
		}
		if p.attack == nil {
			p.attack = &trackedAttack{}
			r.attacks[key] = p.attack
		}
		p.attack.deciding++
		if p.attack.repeating != nil {
			repetitions = append(repetitions, p.attack.repeating)
		}
		if p.victim != nil {
			p.victim.waiting++
			if !r.slow {
				analyses = append(analyses, p.victim.analysed)
			}
		}
		pending = append(pending, p)
	}
	return pending, analyses, repetitions
}

// getOrAddVictim returns the analysis state for the targets, which it creates if necessary. It
// returns nil if the targets cannot be analysed, or if there are too many victims. The caller must
// hold r.mu.
func (r *Refiner) getOrAddVictim(targets []netip.Prefix, detector string, first time.Time) *victimAnalysis {
	key := incident.VictimKey(targets)
	if v := r.victims[key]; v != nil || len(r.victims) >= incident.MaxVictims {
		return v
	}
	if _, err := impact.VictimOf(r.deps.State(), targets); err != nil {
		return nil // The Decider will report what is wrong with the targets.
	}
	v := &victimAnalysis{targets: targets, detector: detector, firstReported: first, session: r.deps.Scheduler.Session(targets, first), analysed: make(chan struct{})}
	r.victims[key] = v
	r.deps.Scheduler.wakeUp()
	return v
}

// waitForAll waits until all channels are closed. It returns false if ctx is done first.
func waitForAll(ctx context.Context, all []chan struct{}) bool {
	for _, c := range all {
		select {
		case <-c:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
