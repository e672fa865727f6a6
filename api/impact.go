package api

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/effect"
	"github.com/tidegate/tidegate/policy"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// impactTimeout is how long a preview waits for the flow store.
	impactTimeout = time.Second
	// diskTimeout is the same for a store on disk, whose queries take longer and follow each other.
	diskTimeout = 3 * time.Second
	// impactRest is how long a store that did not answer is left alone: a page with twenty requests waits for it once.
	impactRest = 10 * time.Second
	// impactKept is how long an answer is used again, since pages ask whenever something changes.
	impactKept = 30 * time.Second
	// maxImpacts bounds how many are asked for at once.
	maxImpacts = 4
)

// silentStore is said when there is no answer in time.
const silentStore = "the flow store did not answer"

// queryLimiter asks the flow store, a few questions at a time, and leaves it alone for a while when it does not answer.
type queryLimiter struct {
	turns chan struct{}

	mu     sync.Mutex // guards the field below
	rested time.Time  // when it may be asked again
}

func newQueryLimiter() *queryLimiter { return &queryLimiter{turns: make(chan struct{}, maxImpacts)} }

// impacts is what the flow store said lately.
type impacts struct {
	*queryLimiter

	mu   sync.Mutex // guards the field below
	kept map[string]keptImpact
}

type keptImpact struct {
	*tidegatev1.Impact
	until time.Time
}

func newImpacts() *impacts {
	return &impacts{queryLimiter: newQueryLimiter(), kept: make(map[string]keptImpact)}
}

// impact is what the rules of m would take of recent traffic; nil if there is no rule, or no flow store.
func (s *Server) impact(ctx context.Context, st *policy.State, m *policy.Mitigation) *tidegatev1.Impact {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok || m == nil || len(m.Rules) == 0 || m.Phase == policy.Over {
		return nil
	}
	first := s.firstReport(st, m)
	key := strings.Join(append(convert.MitigationProto(st, m).GetRules(), string(m.Customer), first.String()), "\n")
	now := s.deps.Now()
	if known := s.impacts.known(key, now); known != nil {
		return known
	}
	timeout := diskTimeout
	if _, live := store.(flow.Live); live {
		timeout = impactTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := queryOf(st, m, first)
	q.Before, q.Beside = inForce(st, m, q.Space)
	out, unknown := askFlows(ctx, s, s.impacts.queryLimiter, func() (*tidegatev1.Impact, error) { return impact.Preview(ctx, store, q, now) })
	if unknown != "" {
		out = &tidegatev1.Impact{Unknown: unknown}
	} else {
		if c, ok := st.Customer(m.Customer); ok {
			out.CustomerName = c.Name
		}
	}
	if unknown != silentStore { // a refusal is kept, too: "too many flows" is the most expensive answer
		s.impacts.keep(key, out, now)
	}
	return out
}

// queryOf is what is asked about the rules of m, against an attack that was first reported at a time.
func queryOf(st *policy.State, m *policy.Mitigation, reported time.Time) *impact.Query {
	routers, clients := st.Enforcing(st.Receivers(m))
	q := &impact.Query{Victim: impact.Victim{Targets: m.Targets}, Rules: m.Rules, Routers: routers + clients}
	if v, err := impact.VictimOf(st, m.Targets); err == nil {
		q.Victim = *v
	} else if c, ok := st.Customer(m.Customer); ok { // the targets span several prefixes or families
		q.Space = c.Official
	}
	q.Reported = reported
	return q
}

// inForce returns the rules on a customer's space now, and those of them that stay once m is announced.
func inForce(st *policy.State, m *policy.Mitigation, space []netip.Prefix) (before, beside []signature.Rule) {
	all := slices.DeleteFunc(slices.Collect(st.ActiveOf(m.Customer)), func(o *policy.Mitigation) bool { return !o.Announced() })
	before = effect.InForce(st, all, space)
	all = slices.DeleteFunc(all, func(o *policy.Mitigation) bool { return o.ID == m.ID || o.ID == m.Replaces })
	return before, effect.InForce(st, all, space)
}

// askFlows has ask ask the flow store, and says why there is no answer. It returns when ctx ends. Its turn goes on until ask returns, which a
// store on a hung disk may never let it: so no more than the turns are ever lost.
func askFlows[T any](ctx context.Context, s *Server, a *queryLimiter, ask func() (*T, error)) (value *T, unknown string) {
	if a.rests(s.deps.Now()) {
		return nil, silentStore
	}
	select {
	case a.turns <- struct{}{}:
	case <-ctx.Done():
		return nil, silentStore
	}
	type answer struct {
		value *T
		error
	}
	done := make(chan answer, 1)
	go func() {
		defer func() { <-a.turns }()
		got, err := ask()
		done <- answer{got, err}
	}()
	var err error
	select {
	case got := <-done:
		value, err = got.value, got.error
	case <-ctx.Done():
		err = ctx.Err()
	}
	switch {
	case err == nil:
		return value, ""
	case errors.Is(err, context.Canceled): // who asked has gone
		return nil, silentStore
	case errors.Is(err, context.DeadlineExceeded):
		a.rest(s.deps.Now())
		s.log.Warn("the flow store did not answer in time: what rules take of real traffic is not known")
		return nil, silentStore
	case errors.Is(err, flow.ErrNoFlows):
		return nil, "the flow store has no flows of that time"
	case errors.Is(err, impact.ErrUnknownRate):
		return nil, err.Error()
	case errors.Is(err, errors.ErrUnsupported):
		return nil, "the collector is older than this node: upgrade it"
	case errors.Is(err, flow.ErrTooLarge):
		return nil, "the flow store has too many flows of this traffic"
	}
	a.rest(s.deps.Now())
	s.log.Warn("what rules take of real traffic is not known", "error", err)
	return nil, "the flow store refused, the log of the node says why"
}

// firstReport is when an attack on the targets of m was reported first; zero if none is.
func (s *Server) firstReport(st *policy.State, m *policy.Mitigation) (first time.Time) {
	add := func(t time.Time) {
		if first.IsZero() || t.Before(first) {
			first = t
		}
	}
	for _, c := range m.Causes {
		add(c.Since)
	}
	for _, a := range s.deps.Traffic.Attacks(st, s.deps.Now()) {
		for _, t := range a.Targets {
			if slices.ContainsFunc(m.Targets, t.Overlaps) {
				add(a.First)
				break
			}
		}
	}
	return first
}

func (i *impacts) known(key string, now time.Time) *tidegatev1.Impact {
	i.mu.Lock()
	defer i.mu.Unlock()
	if k := i.kept[key]; now.Before(k.until) {
		return k.Impact
	}
	return nil
}

func (i *impacts) keep(key string, v *tidegatev1.Impact, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.kept, func(_ string, k keptImpact) bool { return !now.Before(k.until) })
	i.kept[key] = keptImpact{v, now.Add(impactKept)}
}

func (a *queryLimiter) rests(now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return now.Before(a.rested)
}

func (a *queryLimiter) rest(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rested = now.Add(impactRest)
}
