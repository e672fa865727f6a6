package bench_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// resyncRules is the number of rules that the speaker sends again after the session was cut.
const resyncRules = 10_000

// resyncPace is the number of rules per second that the router accepts. It is a published figure
// for a router that programs its hardware.
const resyncPace = 250

// urgentSamples is the number of measurements. They are 50 ms apart, and so span a quarter of the
// resync.
const urgentSamples = 200

// measureResync measures how long an urgent rule takes to reach a router while 10,000 other rules
// are being sent to it again.
func measureResync(b *testing.B, s *suite) {
	r := newRouter(b, 2*resyncRules)
	sp, err := startSpeaker(s.ctx, netip.MustParseAddr("10.1.0.3"), r.Addr())
	if err != nil {
		b.Fatal(err)
	}
	defer func() {
		if err := sp.stop(); err != nil {
			b.Error(err)
		}
	}()
	sp.router.RulesPerSecond = resyncPace
	routes := make([]*wanted.Route, 0, resyncRules+urgentSamples)
	for i := range resyncRules {
		routes = append(routes, must(floodRoute(target(i%customers, i/customers))))
	}
	set := func(routes []*wanted.Route) {
		if err := sp.set(s.ctx, routes); err != nil {
			b.Fatal(err)
		}
	}
	heard := func(what string, cond func(receiver.Table) bool) {
		ctx, cancel := context.WithTimeout(s.ctx, waitTimeout)
		defer cancel()
		if err := r.WaitRoutes(ctx, cond); err != nil {
			b.Fatalf("waiting for %s: %v", what, err)
		}
	}
	set(routes)
	heard("the first rules", func(t receiver.Table) bool { return t.Len() >= 2*resyncPace })
	if err := r.DropConnection(receiver.SessionID(1)); err != nil {
		b.Fatal(err)
	}
	heard("the loss", func(t receiver.Table) bool { return t.Len() == 0 })
	heard("the resync", func(t receiver.Table) bool { return t.Len() > 0 })
	r.dropArrivals()
	var took []time.Duration
	next := time.NewTicker(50 * time.Millisecond)
	defer next.Stop()
	for i := range urgentSamples {
		<-next.C
		urgent := must(floodRoute(target(i%customers, 900)))
		urgent.Urgency = 1
		routes = append(routes, urgent)
		t0 := time.Now()
		set(slices.Clone(routes))
		at, err := r.await(s.ctx, urgent.Key, false)
		if err != nil {
			b.Fatal(err)
		}
		took = append(took, at.Sub(t0))
	}
	left := resyncRules + urgentSamples - r.Table().Len()
	if left <= 0 {
		b.Fatal("the resync finished before the last sample, want it still in progress")
	}
	const chapter = "A resync of 10,000 rules to a router that takes 250 a second"
	s.report.add(figure{
		Chapter: chapter, Name: "an urgent rule, Speaker.Set until the router has it, p99", Value: quantile(took, 0.99).Seconds(), Unit: "s", AtMost: 1,
		Definition: fmt.Sprintf("the session was cut and is being told all rules again, in order of urgency; meanwhile %d Sets with one more urgent rule each, one after "+
			"the other, on a real session; the slowest took %.3f s, and %d rules were still to come at the end", urgentSamples, slices.Max(took).Seconds(), left),
	})
}

// speaker is a real BGP speaker with one router, running in this process.
type speaker struct {
	*bgp.Speaker
	router   wanted.Router
	revision uint64
	stop     func() error
}

// startSpeaker runs a speaker, initially without routes, until ctx ends or its stop function is
// called.
func startSpeaker(ctx context.Context, id netip.Addr, to netip.AddrPort) (*speaker, error) {
	began := time.Now()
	s, err := bgp.New(bgp.Config{ASN: nodeASN, RouterID: id, LocalAddress: netip.MustParseAddr("127.0.0.1")},
		bgp.Deps{Elapsed: func() wanted.Instant { return wanted.Instant(time.Since(began)) + 1 }})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	sp := &speaker{Speaker: s, router: wanted.Router{
		Name: "edge1", Address: to.Addr(), Port: to.Port(), ASN: routerASN, Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: 50_000,
	}}
	sp.stop = func() error {
		cancel()
		return <-ended
	}
	return sp, sp.set(ctx, nil)
}

func (s *speaker) set(ctx context.Context, routes []*wanted.Route) error {
	s.revision++
	return s.Set(ctx, wanted.Set{
		Revision: s.revision, Routes: routes, Official: []netip.Prefix{netip.MustParsePrefix("20.0.0.0/8")},
		Protected: []netip.Prefix{netip.MustParsePrefix("100.64.0.0/10")}, Routers: []wanted.Router{s.router}, LeaseUntil: 1 << 62,
	})
}

// floodRoute returns the route that the controller requests for a flood.
func floodRoute(to netip.Prefix) (*wanted.Route, error) {
	m, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(to), flowspec.Proto(17))
	return &wanted.Route{
		Kind: wanted.FlowSpec, Key: m.Key(), Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
		MED: 1, NotAfter: 1 << 62, Groups: []string{"edge"},
	}, err
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
