package analyzer

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
)

const (
	// firstWait is how long the first signal about a victim waits for the analysis, so that no coarse rule comes first.
	firstWait = time.Second
	// maxAttacks bounds the signals that are refined. Further ones stay as they are.
	maxAttacks = 10 * incident.MaxVictims
)

// Decider judges signals.
type Decider func(context.Context, policy.Principal, []attack.Signal) ([]policy.Verdict, error)

// Refiner adds signatures from the flow store to the signals of detectors that have none, and keeps them current while the attack lasts.
// It stands between the API and the decider, which never waits for it. A refined signal is still its detector's, so every policy and
// safeguard applies.
type Refiner struct {
	deps   Deps
	decide Decider

	mu       sync.Mutex // guards the fields below, and those of all victims and attacks
	victims  map[string]*analysis
	attacks  map[incident.Key]*tracked
	running  int       // analyses
	leading  bool      // the previous leader's attacks are adopted
	slow     bool      // the store missed firstWait, so no signal waits for it
	answered time.Time // by the store, most recently
	failures failureLog
}

// analysis is what all attacks on the same targets share.
type analysis struct {
	targets  []netip.Prefix
	detector string // the first that reported it, whose share of the routers' tables bounds the rules
	first    time.Time
	session  *impact.Session // used without the lock, while running
	running  bool
	due      time.Time
	analysed chan struct{} // closed after the first attempt
	failing  time.Time     // since when its analyses fail
	finding  finding
	version  int // counts the findings that call for other rules
	waiting  int // signals that are being decided

	distrusted []flowspec.ComponentType // since routers have contradicted the samples
}

// tracked is an attack whose signal is repeated when the finding changes.
type tracked struct {
	victim  *analysis // nil: the attack is not refined
	by      policy.Principal
	signal  attack.Signal // the detector's latest
	adopted bool          // signal is reconstructed, and lacks the hints
	facts   incident.Facts
	retry   time.Time // not before then is a repetition tried again
	last    time.Time
	version int // of the finding that was decided on

	// The detector's signals and our repetitions exclude each other, so a repetition never overtakes an update or an end.
	deciding  int
	repeating chan struct{}
}

// NewRefiner returns a refiner that works while the scheduler runs.
func NewRefiner(deps Deps, decide Decider) *Refiner {
	r := &Refiner{
		deps: deps, decide: decide, failures: failureLog{log: deps.Logger},
		victims: map[string]*analysis{}, attacks: map[incident.Key]*tracked{},
	}
	deps.Scheduler.tasks = append(deps.Scheduler.tasks, r)
	return r
}

func (r *Refiner) active() bool {
	return r.deps.Leads() && r.deps.State().Level() >= policy.LevelDefence
}

// refinable reports whether the detector has left the analysis to us. A confident detector's hints stand.
func refinable(s *attack.Signal) bool {
	analysedByDetector := len(s.Signatures) > 0 || s.Inseparable || s.Surge
	if s.Kind == attack.SignalEnd || analysedByDetector {
		return false
	}
	return len(decide.CheckSignal(s)) == 0 && (s.Confidence < 0.8 || !s.HasDistinctHints())
}

// passage is a signal on its way through Report.
type passage struct {
	index    int
	attack   *tracked
	victim   *analysis
	original attack.Signal
	version  int
}

// Report refines the signals in place, notes that in their facts, and has them decided.
func (r *Refiner) Report(ctx context.Context, by policy.Principal, signals []attack.Signal, facts []incident.Facts) ([]policy.Verdict, error) {
	if !r.active() {
		return r.decide(ctx, by, signals)
	}
	passages, analyses, repetitions := r.admit(signals)
	wait := firstWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2)
	}
	limited, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	late := !await(limited, analyses)
	await(ctx, repetitions)

	r.mu.Lock()
	r.slow = r.slow || late && ctx.Err() == nil
	for i := range passages {
		if p := &passages[i]; p.victim != nil {
			signals[p.index] = p.victim.finding.apply(p.original)
			facts[p.index].Refined = p.victim.finding.applies(&p.original)
			p.version = p.victim.version
		}
	}
	r.mu.Unlock()

	verdicts, err := r.decide(ctx, by, signals)

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range passages {
		a := p.attack
		if a.deciding--; p.victim != nil {
			p.victim.waiting--
		}
		switch {
		case err != nil || len(verdicts) != len(signals): // the outcome is unknown, and the detector tries again
			if p.victim != a.victim {
				a.victim = nil
			}
		case !ignored(verdicts[p.index]) && (p.original.Seq == 0 || p.original.Seq >= a.signal.Seq || verdicts[p.index].Mitigation != 0):
			a.victim = p.victim
			a.by = by
			a.signal = p.original
			a.facts = facts[p.index]
			a.adopted = false
			a.last = r.deps.Scheduler.now()
			a.version = p.version
		}
	}
	return verdicts, err
}

// ignored reports whether the decider did not take a signal as the latest of its attack.
func ignored(v policy.Verdict) bool {
	return v.Reason.Code == reason.Stale || v.Reason.Code == reason.SeqConflict || v.Reason.Code == reason.Malformed
}

// admit registers the signals, and returns what they wait for.
func (r *Refiner) admit(signals []attack.Signal) (passages []passage, analyses, repetitions []chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.adopt()
	for i := range signals {
		s := &signals[i]
		if s.Drill {
			continue
		}
		key := incident.Key{Source: s.Source, ID: s.AttackID}
		p := passage{index: i, attack: r.attacks[key], original: *s}
		if (p.attack != nil || len(r.attacks) < maxAttacks) && refinable(s) {
			first := r.deps.Scheduler.now()
			if p.attack != nil && p.attack.victim != nil { // its targets may have changed
				first = p.attack.victim.first
			}
			p.victim = r.victimOf(s.Targets, s.Source, first)
		}
		if p.attack == nil && p.victim == nil {
			continue
		}
		if p.attack == nil {
			p.attack = &tracked{}
			r.attacks[key] = p.attack
		}
		if p.attack.deciding++; p.attack.repeating != nil {
			repetitions = append(repetitions, p.attack.repeating)
		}
		if p.victim != nil {
			if p.victim.waiting++; !r.slow {
				analyses = append(analyses, p.victim.analysed)
			}
		}
		passages = append(passages, p)
	}
	return passages, analyses, repetitions
}

// victimOf returns nil if the targets cannot be analysed.
func (r *Refiner) victimOf(targets []netip.Prefix, detector string, first time.Time) *analysis {
	key := incident.VictimKey(targets)
	if v := r.victims[key]; v != nil || len(r.victims) >= incident.MaxVictims {
		return v
	}
	if _, err := impact.VictimOf(r.deps.State(), targets); err != nil {
		return nil // the decider says why
	}
	v := &analysis{targets: targets, detector: detector, first: first, session: r.deps.Scheduler.Session(targets, first), analysed: make(chan struct{})}
	r.victims[key] = v
	r.deps.Scheduler.notify()
	return v
}

// await reports whether all channels were closed before ctx ended.
func await(ctx context.Context, all []chan struct{}) bool {
	for _, c := range all {
		select {
		case <-c:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
