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
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// impactTimeout is how long a preview waits for the flow store.
	impactTimeout = time.Second
	// diskImpactTimeout replaces impactTimeout for a flow store on disk, whose queries are slower
	// and run sequentially.
	diskImpactTimeout = 3 * time.Second
	// impactCacheTTL is how long an impact estimate is reused, because the web UI requests it again
	// after every change.
	impactCacheTTL = 30 * time.Second
)

// impactCache caches the recent impact estimates from the flow store.
type impactCache struct {
	limiter *analyzer.Limiter

	mu      sync.Mutex // guards entries
	entries map[string]cachedImpact
}

type cachedImpact struct {
	*pb.Impact
	until time.Time
}

// estimateImpact estimates the effect of the rules of m on recent traffic. It returns nil if m is
// nil, has ended or has no rules, or if there is no flow store that implements flow.Sampler. If the
// query fails, the result's Unknown field states why.
func (s *Server) estimateImpact(ctx context.Context, st *policy.State, m *policy.Mitigation) *pb.Impact {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok || m == nil {
		return nil
	}
	if len(m.Rules) == 0 || m.Phase == policy.Over {
		return nil
	}
	if m.Action.Divert {
		return &pb.Impact{Unknown: "the scrubbing centre decides which traffic it discards"}
	}
	first := s.firstReportTime(st, m)
	key := strings.Join(append(convert.MitigationProto(st, m).GetRules(), string(m.Customer), first.String()), "\n")
	now := s.deps.Now()
	if known := s.impactCache.get(key, now); known != nil {
		return known
	}
	timeout := diskImpactTimeout
	if _, live := store.(flow.Live); live {
		timeout = impactTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	q := impactQuery(st, m, first)
	q.Before, q.Beside = currentAndRemainingRules(st, m, q.Space)
	out, cause, unknown := analyzer.RunQueryWithCause(ctx, s.impactCache.limiter, func() (*pb.Impact, error) {
		return s.scheduler.Session(m.Targets, first).Preview(ctx, q, now)
	})
	if unknown != "" {
		out = &pb.Impact{Unknown: unknown}
	} else {
		if c, ok := st.Customer(m.Customer); ok {
			out.CustomerName = c.Name
		}
	}
	if cause != incident.StoreSilent {
		// Cache failures other than an unresponsive store too, because a query that ends in "too
		// many flows" is the most expensive kind.
		s.impactCache.put(key, out, now)
	}
	return out
}

// impactQuery returns the flow store query that estimates the impact of the rules of m. The
// argument reported is the time of the attack's first report.
func impactQuery(st *policy.State, m *policy.Mitigation, reported time.Time) *impact.Query {
	routers, clients := st.Enforcing(st.Receivers(m))
	q := &impact.Query{Victim: impact.Victim{Targets: m.Targets}, Rules: m.Rules, Routers: routers + clients}
	if v, err := impact.VictimOf(st, m.Targets); err == nil {
		q.Victim = *v
	} else if c, ok := st.Customer(m.Customer); ok {
		// The targets span several prefixes or families.
		q.Space = c.Official
		q.Foreign = impact.CustomerVictim(st, c).Foreign
	}
	q.Reported = reported
	return q
}

// currentAndRemainingRules returns two lists of rules for the address space of m's customer. The first
// holds the rules that are announced now. The second holds the rules that would stay announced
// alongside m, so it omits those of m and of the mitigation that m replaces.
func currentAndRemainingRules(st *policy.State, m *policy.Mitigation, space []netip.Prefix) (before, beside []signature.Rule) {
	all := slices.DeleteFunc(slices.Collect(st.ActiveOf(m.Customer)), func(o *policy.Mitigation) bool { return !o.Announced() })
	before = impact.RulesInForce(st, all, space)
	all = slices.DeleteFunc(all, func(o *policy.Mitigation) bool { return o.ID == m.ID || o.ID == m.Replaces })
	return before, impact.RulesInForce(st, all, space)
}

// firstReportTime returns the time of the earliest report of an attack on the targets of m, or the
// zero time if there is none.
func (s *Server) firstReportTime(st *policy.State, m *policy.Mitigation) (first time.Time) {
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

// get returns the cached estimate for key, or nil if it is missing or has expired.
func (i *impactCache) get(key string, now time.Time) *pb.Impact {
	i.mu.Lock()
	defer i.mu.Unlock()
	if k := i.entries[key]; now.Before(k.until) {
		return k.Impact
	}
	return nil
}

// put caches v for impactCacheTTL, and evicts expired entries.
func (i *impactCache) put(key string, v *pb.Impact, now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.entries, func(_ string, k cachedImpact) bool { return !now.Before(k.until) })
	i.entries[key] = cachedImpact{v, now.Add(impactCacheTTL)}
}
