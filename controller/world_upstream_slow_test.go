//go:build slow

package controller

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestPropertyWorldUpstreamRequests checks the invariants while 100,000 random operator requests
// for upstream blackholes are added to otherwise normal simulations.
func TestPropertyWorldUpstreamRequests(t *testing.T) {
	need, given := 100_000, 0
	if testing.Short() {
		need = 6_000 // at least two simulations, since one in seven has no usable provider
	}
	total := map[string]int{}
	for seed := flagValue[uint64](flagFirst); given < need; seed++ {
		w, err := newWorld(seeded(seed), faults{latest: true})
		if err == nil {
			w.repeat(10*time.Second, func() {
				if w.askProvider() {
					given++
				}
			})
			err = w.run(0)
		}
		if err != nil {
			t.Fatalf("seed %d, step %d, %s after the beginning: %v\n\n%s", seed, w.steps, w.now, err, w.story(30))
		}
		for k, n := range w.count {
			total[k] += n
		}
	}
	t.Logf("%d orders: %v", given, total)
	if routes := total["routes for providers"]; routes < given/10 { // two per request are typical
		t.Errorf("%d upstream routes were checked for %d requests, want at least one per 10 requests", routes, given)
	}
}

// upstreamRoutes returns a fault that changes each route for a provider.
func upstreamRoutes(change func(*wanted.Route)) faults {
	return faults{latest: true, set: func(s *wanted.Set) {
		s.Routes = slices.Clone(s.Routes)
		for i, r := range s.Routes {
			if r.Kind == wanted.Upstream {
				cp := *r
				change(&cp)
				s.Routes[i] = &cp
			}
		}
	}}
}

// TestPropertyWorldUpstreamFaults injects one fault at a time into the simulation and checks that
// the expected invariant about upstream blackholes detects it.
func TestPropertyWorldUpstreamFaults(t *testing.T) {
	const hears = "a provider hears what somebody asks of it, and nothing else"
	for _, row := range []struct {
		name, invariant string
		fault           faults
	}{
		{"an upstream blackhole is one bit too wide", "a provider is asked for single addresses of customers", faults{latest: true, entry: alterMitigations(func(m *record.Mitigation) bool {
			widen(m)
			return m.Action.Upstreams != ""
		})}},
		{"all upstream routers receive every route", hears, upstreamRoutes(func(r *wanted.Route) { r.Groups = []string{"up0", "up1"} })},
		{"a route loses all providers but the first", hears, upstreamRoutes(func(r *wanted.Route) { r.Upstreams = r.Upstreams[:1] })},
		{"every route goes to all providers", hears, upstreamRoutes(func(r *wanted.Route) { r.Upstreams = []string{"ua", "ub", "uc"} })},
		{"the provider's route limit is ignored", "a provider is asked for no more than it takes", faults{latest: true, entry: alterDocuments(func(d inventory.Document) inventory.Document {
			if u, ok := d.(*inventory.Upstream); ok {
				cp := *u
				cp.MaxRoutes = 0
				return &cp
			}
			return nil
		})}},
		{"a blackhole is lifted too early", "a provider is asked for as long as it takes", faults{latest: true, entry: alterMitigations(func(m *record.Mitigation) bool {
			m.Hold.Until = m.Hold.Until.Add(-20 * time.Minute)
			return m.Hold.For > 0 && m.Action.Upstreams != ""
		})}},
		{"an attack that moves ends the blackhole", "a provider is asked for as long as it takes", faults{latest: true, entry: func(e *codec.Envelope) (changed bool) {
			for _, it := range e.Items {
				for i, c := range it.Changes {
					put, ok := c.(*policy.PutMitigation)
					if ok && put.Mitigation.Phase == record.Ending && put.Mitigation.Step > 0 && put.Mitigation.Action.Upstreams != "" {
						it.Changes[i], changed = &policy.EndMitigation{ID: put.Mitigation.ID, Cause: record.EndSuperseded, Note: "the attack moved"}, true
					}
				}
			}
			return changed
		}}},
		{"every link is full", "a provider is asked by itself only while its link is full", faults{latest: true, load: func(l *record.LinkLoad) { l.Rate = worldCapacity }}},
		{"a node that is alone forgets its lease", "the last node ends everything", faults{latest: true, wire: func(p *replica) { p.announced.LeaseUntil += wanted.Instant(24 * time.Hour) }}},
	} {
		t.Run(row.name, func(t *testing.T) { expectViolation(t, row.invariant, row.fault) })
	}
}
