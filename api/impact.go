package api

import (
	"context"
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
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// impactTimeout is how long a preview waits for the flow store.
	impactTimeout = time.Second
	// diskTimeout is the same for a store on disk, whose queries take longer and follow each other.
	diskTimeout = 3 * time.Second
	// impactKept is how long an answer is used again, since pages ask whenever something changes.
	impactKept = 30 * time.Second
)

// impacts is what the flow store said lately.
type impacts struct {
	limiter *analyzer.Limiter

	mu   sync.Mutex // guards the field below
	kept map[string]keptImpact
}

type keptImpact struct {
	*pb.Impact
	until time.Time
}

// impact is what the rules of m would take of recent traffic; nil if there is no rule, or no flow store.
func (s *Server) impact(ctx context.Context, st *policy.State, m *policy.Mitigation) *pb.Impact {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok || m == nil {
		return nil
	}
	if len(m.Rules) == 0 || m.Phase == policy.Over {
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
	out, cause, unknown := analyzer.AskWithCause(ctx, s.impacts.limiter, func() (*pb.Impact, error) {
		return s.scheduler.Session(m.Targets, first).Preview(ctx, q, now)
	})
	if unknown != "" {
		out = &pb.Impact{Unknown: unknown}
	} else {
		if c, ok := st.Customer(m.Customer); ok {
			out.CustomerName = c.Name
		}
	}
	if cause != incident.StoreSilent { // a refusal is kept, too: "too many flows" is the most expensive answer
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
		q.Foreign = impact.CustomerVictim(st, c).Foreign
	}
	q.Reported = reported
	return q
}

// inForce returns the rules on a customer's space now, and those of them that stay once m is announced.
func inForce(st *policy.State, m *policy.Mitigation, space []netip.Prefix) (before, beside []signature.Rule) {
	all := slices.DeleteFunc(slices.Collect(st.ActiveOf(m.Customer)), func(o *policy.Mitigation) bool { return !o.Announced() })
	before = impact.InForce(st, all, space)
	all = slices.DeleteFunc(all, func(o *policy.Mitigation) bool { return o.ID == m.ID || o.ID == m.Replaces })
	return before, impact.InForce(st, all, space)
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

func (i *impacts) known(key string, now time.Time) *pb.Impact {
	i.mu.Lock()
	defer i.mu.Unlock()
	if k := i.kept[key]; now.Before(k.until) {
		return k.Impact
	}
	return nil
}

func (i *impacts) keep(key string, v *pb.Impact, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.kept, func(_ string, k keptImpact) bool { return !now.Before(k.until) })
	i.kept[key] = keptImpact{v, now.Add(impactKept)}
}
