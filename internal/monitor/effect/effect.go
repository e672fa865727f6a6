// Package effect estimates from flow samples what the announced rules do to each attack and to the victim's legitimate traffic. It runs on
// the leader, queries the flow store for one victim at a time, and publishes to the traffic.Book, from which all else reads. Nothing waits
// for it, and it decides nothing.
package effect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"
	"weak"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
)

const (
	// DefaultMaxLoss is Config.MaxLoss where none is stated.
	DefaultMaxLoss = 0.1
	// maxVictims bounds memory, at about 1 MB each, and the time between two estimates of one.
	maxVictims = 200
	// interval is the least time between estimates of a victim. It is slower times as long without an attack, or with a store on disk.
	interval = 5 * time.Second
	slower   = 6
	// restFactor is how much longer than an estimate the pause after it is. The pauses after all victims add up to at most maxRest.
	restFactor   = 3
	maxRest      = 15 * time.Second
	queryTimeout = 20 * time.Second
	// staleAfter is how long an estimate is shown after the next one was due.
	staleAfter = time.Minute
	// outdatedAfter is how long it is shown after the rules have changed.
	outdatedAfter = 10 * time.Second
)

// Config says when a mitigation leaks or harms. Zero values are the defaults.
type Config struct {
	MaxThrough float64 // share of an attack that may pass
	MaxLoss    float64 // share of a service that may be dropped
}

// Cluster is what is looked at.
type Cluster struct {
	State func() *policy.State
	Leads func() bool
}

// Deps are the estimator's neighbours.
type Deps struct {
	Cluster
	Store   flow.Sampler // nil: there is none
	Traffic *traffic.Book
	Logger  *slog.Logger
}

// Estimator estimates while Run runs.
type Estimator struct {
	cfg  Config
	deps Deps

	// Only Run's goroutine uses these.
	victims   map[string]*victim
	overflow  bool // more than maxVictims
	seen      weak.Pointer[policy.State]
	published traffic.Effects
	followed  time.Time
	rested    time.Time
	warned    time.Time
}

// New returns an inert Estimator.
func New(cfg Config, deps Deps) *Estimator {
	cfg.MaxThrough, cfg.MaxLoss = cmp.Or(cfg.MaxThrough, traffic.DefaultMaxThrough), cmp.Or(cfg.MaxLoss, DefaultMaxLoss)
	return &Estimator{cfg: cfg, deps: deps}
}

// answer is the outcome of the queries about a victim.
type answer struct {
	victim *victim
	rules  *rules
	began  time.Time
	*impact.Measurement
	err error
}

// Run estimates until ctx ends.
func (e *Estimator) Run(ctx context.Context) error {
	tick, rest := time.NewTicker(time.Second), time.NewTimer(0)
	defer tick.Stop()
	defer rest.Stop()
	answers, busy := make(chan answer, 1), false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			e.refresh(time.Now())
		case <-rest.C:
		case a := <-answers:
			now := time.Now()
			e.take(a, now)
			pause := min(restFactor*now.Sub(a.began), maxRest/time.Duration(max(len(e.victims), 1)))
			busy, e.rested = false, now.Add(pause)
			rest.Reset(pause)
		}
		if now := time.Now(); !busy && !now.Before(e.rested) {
			busy = e.ask(ctx, answers, now)
		}
	}
}

// refresh follows the attacks and the rules, and publishes the estimates.
func (e *Estimator) refresh(now time.Time) {
	if !e.deps.Leads() {
		e.victims, e.published = nil, traffic.Effects{}
		return
	}
	next := traffic.Effects{Attacks: map[traffic.Key]*traffic.Effect{}, Mitigations: map[policy.MitigationID]*traffic.Effect{}}
	why := "the leader has no flow store"
	if e.deps.Store != nil {
		e.follow(now)
		if why = traffic.NotYet; e.overflow {
			why = fmt.Sprintf("only the %d largest attacks are estimated", maxVictims)
		}
	}
	for _, v := range e.victims {
		outdated := !v.outdated.IsZero() && now.Sub(v.outdated) > outdatedAfter
		if (outdated || now.Sub(v.due) > staleAfter) && v.effect.NoAttack != noAnswer {
			v.effect = traffic.NoEffect(noAnswer)
		}
		for _, k := range v.attacks {
			next.Attacks[k] = v.effect
		}
		for _, id := range v.mitigations {
			next.Mitigations[id] = v.effect
		}
	}
	same := e.published.Others != nil && e.published.Others.NoAttack == why
	if !same || !maps.Equal(next.Attacks, e.published.Attacks) || !maps.Equal(next.Mitigations, e.published.Mitigations) {
		next.Others = traffic.NoEffect(why)
		e.published = next
		e.deps.Traffic.Publish(next)
	}
}

const noAnswer = "the flow store does not answer in time"

// ask starts the queries about a new victim, or else the one that is most overdue, and reports whether there is one.
func (e *Estimator) ask(ctx context.Context, answers chan<- answer, now time.Time) bool {
	var next *victim
	for _, v := range e.victims {
		if !v.due.After(now) && (next == nil || v.before(next)) {
			next = v
		}
	}
	if next == nil {
		return false
	}
	a := answer{victim: next, rules: next.rules, began: now}
	about, err := impact.VictimOf(e.deps.State(), next.targets)
	switch {
	case err != nil:
		a.err = unfit{errors.New("the targets are not official addresses of one customer")}
	case len(a.rules.Rules.Rules) > maxRules:
		a.err = unfit{fmt.Errorf("more than %d rules act on the target", maxRules)}
	}
	if a.err != nil {
		answers <- a
		return true
	}
	about.Reported = next.since
	meter := next.meter
	go func() { // not awaited: a store on a hung disk may never return
		limited, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		a.Measurement, a.err = meter.Measure(limited, about, a.rules.Rules, now)
		answers <- a
	}()
	return true
}

// unfit says why a victim is not estimated.
type unfit struct{ error }

func (e *Estimator) take(a answer, now time.Time) {
	v, wait := a.victim, interval
	v.asked, v.outdated = true, time.Time{}
	if _, live := e.deps.Store.(flow.Live); !live || !v.attacked() && now.Sub(v.since) > 10*time.Minute {
		wait *= slower
	}
	if v.due = now.Add(wait); a.rules != v.rules {
		v.due, v.outdated = now, a.began
	}
	if a.err == nil {
		v.effect = v.judge(e.cfg, a.Measurement, a.rules, now)
		v.believeRouters(v.effect, a.Measurement, a.rules, e.deps.Traffic, now)
		return
	}
	why := "the flow store failed; see the leader's log"
	switch {
	case errors.As(a.err, &unfit{}), errors.Is(a.err, impact.ErrUnknownRate):
		why = a.err.Error()
	case errors.Is(a.err, flow.ErrNoFlows):
		why = "the flow store has no recent flows"
	case errors.Is(a.err, context.DeadlineExceeded):
		why = noAnswer
	case errors.Is(a.err, errors.ErrUnsupported):
		why = "the collector is older than the leader: upgrade it"
	case now.Sub(e.warned) > time.Minute:
		e.warned = now
		e.deps.Logger.Warn("cannot estimate the effect of mitigations", "error", a.err)
	}
	v.effect = traffic.NoEffect(why)
}
