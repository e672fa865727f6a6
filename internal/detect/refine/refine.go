// Package refine adds signatures from the flow store to the signals of detectors that have none, and keeps them current while the attack
// lasts. It runs on the leader, between the API and the decider, which never waits for it. A refined signal is still its detector's, so
// every policy and safeguard applies.
package refine

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/detect/suggest"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// firstWait is how long the first signal about a victim waits for the analysis, so that no coarse rule comes first.
	firstWait = time.Second
	// maxVictims bounds memory, at about 1 MB each, and the load on the store. Further signals stay as they are.
	maxVictims = 200
	maxAttacks = 10 * maxVictims
)

// Deps are the refiner's neighbours.
type Deps struct {
	Store   flow.Sampler
	State   func() *policy.State
	Leads   func() bool
	Decide  func(context.Context, policy.Principal, []attack.Signal) ([]policy.Verdict, error)
	Traffic *traffic.Book
	Now     func() time.Time
	Logger  *slog.Logger
}

// Refiner refines signals while Run runs.
type Refiner struct {
	deps Deps
	wake chan struct{}

	mu       sync.Mutex // guards the fields below, and those of all victims and attacks
	victims  map[string]*victim
	attacks  map[traffic.Key]*tracked
	running  int       // analyses
	leading  bool      // the previous leader's attacks are adopted
	slow     bool      // the store missed firstWait, so no signal waits for it
	answered time.Time // by the store, most recently
	warned   time.Time
}

// victim is the analysis that all attacks on the same targets share.
type victim struct {
	targets  []netip.Prefix
	detector string // the first that reported it, whose share of the routers' tables bounds the rules
	first    time.Time
	analysis *suggest.Analysis // used without the lock, while running
	running  bool
	due      time.Time
	analysed chan struct{} // closed after the first attempt
	failing  time.Time     // since when its analyses fail
	finding  finding
	version  int // counts the findings that call for other rules
	waiting  int // signals that are being decided

	distrusted bool // routers have contradicted the samples
}

// tracked is an attack whose signal is repeated when the finding changes.
type tracked struct {
	victim  *victim // nil: the attack is not refined
	by      policy.Principal
	signal  attack.Signal // the detector's latest
	adopted bool          // signal is reconstructed, and lacks the hints
	last    time.Time
	version int // of the finding that was decided on

	// The detector's signals and our repetitions exclude each other, so a repetition never overtakes an update or an end.
	deciding  int
	repeating chan struct{}
}

// New returns an inert refiner.
func New(deps Deps) *Refiner {
	return &Refiner{deps: deps, wake: make(chan struct{}, 1), victims: map[string]*victim{}, attacks: map[traffic.Key]*tracked{}}
}

func (r *Refiner) active() bool {
	return r.deps.Leads() && r.deps.State().Level() >= policy.LevelDefence
}

// refinable reports whether the detector has left the analysis to us. A confident detector's hints stand.
func refinable(s *attack.Signal) bool {
	return s.Kind != attack.SignalEnd && len(s.Signatures) == 0 && !s.Inseparable &&
		len(decide.CheckSignal(s)) == 0 && (s.Confidence < 0.8 || !s.HasDistinctHints())
}

// passage is a signal on its way through Report.
type passage struct {
	index    int
	attack   *tracked
	victim   *victim
	original attack.Signal
	version  int
}

// Report refines the signals in place, and has them decided.
func (r *Refiner) Report(ctx context.Context, by policy.Principal, signals []attack.Signal) ([]policy.Verdict, error) {
	if !r.active() {
		return r.deps.Decide(ctx, by, signals)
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
			signals[p.index], p.version = p.victim.finding.apply(p.original), p.victim.version
		}
	}
	r.mu.Unlock()

	verdicts, err := r.deps.Decide(ctx, by, signals)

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
			a.victim, a.by, a.signal, a.adopted, a.last, a.version = p.victim, by, p.original, false, r.deps.Now(), p.version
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
		key := traffic.Key{Source: s.Source, ID: s.AttackID}
		p := passage{index: i, attack: r.attacks[key], original: *s}
		if (p.attack != nil || len(r.attacks) < maxAttacks) && refinable(s) {
			first := r.deps.Now()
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
func (r *Refiner) victimOf(targets []netip.Prefix, detector string, first time.Time) *victim {
	key := fmt.Sprint(space.Fewest(targets))
	if v := r.victims[key]; v != nil || len(r.victims) >= maxVictims {
		return v
	}
	if _, err := impact.VictimOf(r.deps.State(), targets); err != nil {
		return nil // the decider says why
	}
	v := &victim{targets: targets, detector: detector, first: first, analysis: suggest.NewAnalysis(r.deps.Store), analysed: make(chan struct{})}
	r.victims[key] = v
	r.notify()
	return v
}

func (r *Refiner) notify() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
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
