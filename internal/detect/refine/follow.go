package refine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/detect/suggest"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

const (
	maxAnalyses  = 4 // at once; all but one are kept for new victims
	queryTimeout = 20 * time.Second
	// staleAfter is how long a finding holds rules back without an answer from the store.
	staleAfter = time.Minute
)

// Run analyses victims and repeats their signals until ctx ends.
func (r *Refiner) Run(ctx context.Context) {
	var repetitions sync.WaitGroup
	defer repetitions.Wait()
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		retry := false
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			retry = true
		case <-r.wake:
		}
		r.mu.Lock()
		if r.active() {
			r.adopt()
			r.expire()
			r.schedule(ctx)
		} else {
			r.leading = false
			clear(r.attacks)
			clear(r.victims)
		}
		for _, a := range r.attacks {
			if a.victim != nil && a.version != a.victim.version && a.deciding == 0 && a.repeating == nil && (a.version != undecided || retry) {
				r.repeat(ctx, a, &repetitions)
			}
		}
		r.mu.Unlock()
	}
}

// undecided is the version of an attack whose repetition has to be tried again.
const undecided = -1

// repeat has an attack's signal decided again with the current finding.
func (r *Refiner) repeat(ctx context.Context, a *tracked, group *sync.WaitGroup) {
	if a.version = a.victim.version; a.adopted && !a.victim.finding.applies(&a.signal) {
		return
	}
	by, signals := a.by, []attack.Signal{a.victim.finding.apply(a.signal)}
	a.repeating = make(chan struct{})
	group.Go(func() {
		verdicts, err := r.deps.Decide(ctx, by, signals)
		decided := err == nil && verdicts[0].Kind != policy.Retry
		if s := &signals[0]; decided {
			r.deps.Traffic.Judged(r.deps.State(), s, verdicts[0], r.deps.Now())
			r.deps.Logger.Info("refined a signal", "detector", s.Source, "attack", s.AttackID, "explanation", s.Explanation, "verdict", verdicts[0].Reason.Text)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		close(a.repeating)
		if a.repeating = nil; !decided {
			a.version = undecided
		}
	})
}

// mitigationOf returns the mitigation that an attack has caused, or nil.
func mitigationOf(s *policy.State, key traffic.Key) *policy.Mitigation {
	a, _ := s.Attack(key.Source, key.ID)
	m, _ := s.Mitigation(a.Mitigation)
	return m
}

// adopt takes over the attacks that the previous leader refined, since their detectors may never report again.
func (r *Refiner) adopt() {
	if r.leading {
		return
	}
	r.leading = true
	s := r.deps.State()
	for _, a := range r.deps.Traffic.Attacks(s, r.deps.Now()) {
		explanation, refined := strings.CutPrefix(a.Explanation, marker)
		stored, known := s.Attack(a.Source, a.ID)
		if !refined || !known || stored.Ended {
			continue
		}
		v := r.victimOf(stored.Targets, a.Source, a.First)
		if v == nil {
			continue
		}
		r.attacks[a.Key] = &tracked{victim: v, by: policy.Principal("detector/" + a.Source), adopted: true, last: a.Last, signal: attack.Signal{
			Source: a.Source, AttackID: a.ID, Seq: stored.Seq, Kind: attack.SignalUpdate, Targets: stored.Targets,
			Vector: stored.Vector, Confidence: stored.Confidence, BitsPerSecond: a.Bits, PacketsPerSecond: a.Packets,
		}}
		if signatures := cleanSignatures(s, mitigationOf(s, a.Key)); len(signatures) > 0 {
			v.finding = finding{verdict: signature.Separable, signatures: signatures, explanation: explanation}
		}
	}
}

// cleanSignatures returns the matches of an active mitigation if its policy has accepted them as clean.
func cleanSignatures(s *policy.State, m *policy.Mitigation) (out []attack.Signature) {
	if m == nil || m.Phase != policy.Active || len(m.Variants) > attack.MaxSignatures {
		return nil
	}
	for p := range s.Policies() {
		if p.Name != m.Policy || p.Require != inventory.RequireCleanSignature {
			continue
		}
		for _, match := range m.Variants {
			out = append(out, attack.Signature{Match: match, Measured: true, LegitimateShare: attack.CleanShare})
		}
	}
	return out
}

// expire forgets attacks whose mitigation is over or whose report is too old, and findings that the store no longer confirms.
func (r *Refiner) expire() {
	s, now, used := r.deps.State(), r.deps.Now(), map[*victim]bool{}
	for key, a := range r.attacks {
		over := now.Sub(a.last) > s.Safeguards().DefaultLifetime
		if m := mitigationOf(s, key); m != nil {
			over = m.Phase == policy.Over && (over || m.EndedAt.After(a.last))
		}
		if a.deciding == 0 && a.repeating == nil && (a.victim == nil || over) {
			delete(r.attacks, key)
		} else {
			used[a.victim] = true
		}
	}
	for key, v := range r.victims {
		if !used[v] && v.waiting == 0 {
			delete(r.victims, key)
		} else if len(v.finding.signatures) == 0 && (now.Sub(r.answered) > staleAfter || !v.failing.IsZero() && now.Sub(v.failing) > staleAfter) {
			v.update(finding{})
		}
	}
}

func (v *victim) update(f finding) {
	if f.differs(v.finding) {
		v.version++
	}
	v.finding = f
}

// schedule starts the analyses that are due, new victims first.
func (r *Refiner) schedule(ctx context.Context) {
	for _, v := range slices.SortedFunc(maps.Values(r.victims), func(a, b *victim) int { return a.due.Compare(b.due) }) {
		if r.running >= maxAnalyses || !v.due.IsZero() && r.running > 0 || v.due.After(r.deps.Now()) {
			return
		}
		if !v.running {
			v.running = true
			r.running++
			r.noteContradiction(v)
			go r.analyse(ctx, v, v.finding, v.distrusted) // not awaited: a store on a hung disk may never return
		}
	}
}

// noteContradiction distrusts a victim's samples for the rest of its attack, once routers have contradicted what they show.
func (r *Refiner) noteContradiction(v *victim) {
	effects := r.deps.Traffic.Effects()
	for key, a := range r.attacks {
		if e := effects.Attacks[key]; a.victim == v && e != nil && e.Contradiction != "" {
			v.distrusted = true
		}
	}
}

func (r *Refiner) analyse(ctx context.Context, v *victim, before finding, distrusted bool) {
	limited, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	start := r.deps.Now()
	var result *suggest.Result
	state := r.deps.State()
	about, err := suggest.RequestFor(state, v.targets, v.detector)
	if err == nil {
		about.Reported = v.first
		about.Previous = before.matches()
		about.Proposed = before.proposals
		if distrusted {
			about.Distrust()
		}
		result, err = v.analysis.Derive(limited, about, start)
	}
	if err == nil && state.Level() < policy.LevelOutcome {
		result.Proposals = nil
	}
	if err == nil && distrusted && result.Verdict == signature.Inseparable {
		before.signatures = slices.DeleteFunc(slices.Clone(before.signatures), func(g attack.Signature) bool {
			return suggest.HasDoubtfulCondition(g.Match) // it hides no attack, since it matches none
		})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.deps.Now()
	switch {
	case err == nil:
		r.answered = now
		if v.failing = (time.Time{}); v.first.Sub(result.To) < 10*time.Second { // else the store lags, and shows the time before the attack
			v.update(before.next(result))
		}
	case v.failing.IsZero():
		v.failing = start
	}
	if err != nil && ctx.Err() == nil && !errors.Is(err, flow.ErrNoFlows) && now.Sub(r.warned) > time.Minute {
		r.warned = now
		r.deps.Logger.Warn("cannot refine signals from the flow store, so they are used as reported", "error", err)
	}
	if v.due.IsZero() {
		close(v.analysed)
	}
	r.slow = r.slow && now.Sub(start) >= firstWait
	v.running, v.due = false, now.Add(r.interval(now.Sub(v.first), now.Sub(start)))
	r.running--
	r.notify()
}

// interval is short while an attack is young, and grows with the cost. Repeated analyses run one at a time anyway.
func (r *Refiner) interval(age, cost time.Duration) time.Duration {
	interval := min(max(age/4, time.Second), 5*time.Second)
	if _, live := r.deps.Store.(flow.Live); !live {
		interval *= 6
	}
	return max(interval, min(2*cost*time.Duration(len(r.victims)), 10*time.Second))
}
