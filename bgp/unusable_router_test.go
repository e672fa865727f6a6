package bgp_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestUnusableRouterIsNotDialled checks that a router with Unusable set is not dialled and that the
// status shows the reason. Once the field is cleared, the router gets its rules.
func TestUnusableRouterIsNotDialled(t *testing.T) {
	const why = `secret "edge" is not in this node's file; add it under secrets`
	registry := prometheus.NewRegistry()
	r, brisk := startRouter(t), startRouter(t)
	b := startParallelSpeaker(t, func(_ *bgp.Config, d *bgp.Deps) { d.Registerer = registry })
	to := routerConfig("r1", r)
	unusable := to
	unusable.Unusable = why
	w := baseSet(1, unusable, routerConfig("brisk", brisk))
	w.Routes = []*wanted.Route{discard(t, "203.0.113.1/32")}
	b.set(w)
	waitRoutes(t, brisk, "the rule", has(w.Routes[0].Key))
	waitStatus(t, b, "the reason", func() bool {
		s := b.session("r1")
		return s.State == wanted.SessionInvalid && s.LastError == why
	})
	// A renewed Set neither dials the router nor counts the problem again.
	w.Revision = 2
	b.set(w)
	waitSettled(t, b, 2)
	if s := b.session("r1"); s.State != wanted.SessionInvalid || s.LastError != why {
		t.Errorf("after a renewed Set: session = %+v, want SessionInvalid with LastError %q", s, why)
	}
	if got := metricSum(t, registry, "tidegate_bgp_unusable_total"); got != 1 {
		t.Errorf("tidegate_bgp_unusable_total = %v, want 1", got)
	}
	if n := len(r.Sessions()); n != 0 {
		t.Fatalf("unusable router had %d sessions, want 0", n)
	}

	w.Revision, w.Routers = 3, []wanted.Router{to, w.Routers[1]}
	b.set(w)
	waitRoutes(t, r, "the rule", has(w.Routes[0].Key))

	// The session ends when the router becomes unusable again.
	w.Revision, w.Routers = 4, []wanted.Router{unusable, w.Routers[1]}
	b.set(w)
	waitRoutes(t, r, "the end of the session", has())
	waitStatus(t, b, "the reason", func() bool { return b.session("r1").State == wanted.SessionInvalid })
}

// metricSum returns the sum of the named counter or gauge over all its labels.
func metricSum(t *testing.T, g prometheus.Gatherer, name string) (sum float64) {
	t.Helper()
	families, err := g.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return sum
}
