package integration_test

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/routers"
)

// TestReflector checks the rule budget of the frr-reflector profile. A client of an FRR route
// reflector must receive all rules within the budget. With twice as many, the client loses all
// rules, because FRR 8.4 sends an oversized message when they do not fit into one.
func TestReflector(t *testing.T) {
	s := newReflectorLab(t, setup.FRR, 1)
	p, _ := profile.Lookup("frr-reflector")
	// Add rules to the set until one exceeds the budget for a max_prefix of 3000, and drop that
	// rule again.
	budget := p.Empty(3000, 0)
	add := func() profile.Price { return p.Price(s.add(t).Rule) }
	for next := budget.Add(add()); len(next.Over()) == 0; next = budget.Add(add()) {
		budget = next
	}
	s.set.Routes = s.set.Routes[:budget.Rules]
	t.Logf("%d rules are within the budget", budget.Rules)
	s.announce(t, "with the budget full", budget.Rules)

	for len(s.set.Routes) < 2*budget.Rules {
		add()
	}
	for _, r := range s.set.Routes {
		changed := *r
		changed.MED = 2 // change every rule, so that FRR sends them in one message again
		s.set.Routes[0], s.set.Revision = &changed, s.set.Revision+1
		s.set.Routes = append(s.set.Routes[1:], s.set.Routes[0])
	}
	s.announce(t, "with twice the budget", 0)
}

// reflectorLab is an in-process speaker whose rules reach clients through a route reflector.
type reflectorLab struct {
	speaker *bgp.Speaker
	set     wanted.Set
	clients []*receiver.Router
}

func newReflectorLab(t *testing.T, f setup.Format, clients int) *reflectorLab {
	t.Helper()
	routers.Require(t)
	l := newLab(t, routers.NewLocal)
	ours := netip.MustParseAddr("127.0.0.1")
	_, reflector, edges := startReflector(t, l, f, []netip.Addr{ours}, clients)
	began := time.Now()
	speaker, err := bgp.New(bgp.Config{ASN: nodeASN, RouterID: ours, LocalAddress: ours}, bgp.Deps{Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(began)) + 1 }})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- speaker.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return &reflectorLab{speaker: speaker, clients: edges, set: wanted.Set{
		Revision: 1, LeaseUntil: 1 << 62, Official: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		Routers: []wanted.Router{{
			Name: "rr1", Address: reflector.Address(), Port: routers.Port, ASN: nodeASN, Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: 1 << 20,
		}},
	}}
}

// add appends a new rule to the set and returns its route.
func (s *reflectorLab) add(t *testing.T) *wanted.Route {
	t.Helper()
	n := len(s.set.Routes)
	r, err := flowspec.ParseRule("dst " + netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}).String() + "/32 proto udp sport 53 => discard")
	if err != nil {
		t.Fatal(err)
	}
	route := &wanted.Route{Kind: wanted.FlowSpec, Rule: r, Key: r.Match.Key(), MED: 1, NotAfter: 1 << 62, Groups: []string{"edge"}}
	s.set.Routes, s.set.Revision = append(s.set.Routes, route), s.set.Revision+1
	return route
}

// announce passes the set to the speaker, and waits until every client has the given number of
// rules.
func (s *reflectorLab) announce(t *testing.T, what string, rules int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	s.set.Revision++
	if err := s.speaker.Set(ctx, s.set); err != nil {
		t.Fatal(err)
	}
	for i, r := range s.clients {
		if err := r.WaitRoutes(ctx, func(table receiver.Table) bool { return table.Len() == rules }); err != nil {
			t.Fatalf("%s: client %d has %d rules, want %d: %v", what, i+1, r.Table().Len(), rules, err)
		}
	}
}
