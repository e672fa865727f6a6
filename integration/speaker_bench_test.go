package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// benchRules is the number of rules that are already active when the benchmark starts adding more.
const benchRules = 1000

// BenchmarkSpeakerProcess measures the time from a Set call that adds one rule until a router has
// that rule. It alternates between an in-process speaker and one in a separate process, and reports
// the medians.
func BenchmarkSpeakerProcess(b *testing.B) {
	inside, outside := newBenchPair(b), newBenchPair(b)
	s, err := bgp.New(bgp.Config{ASN: nodeASN, RouterID: netip.MustParseAddr("192.0.2.251"), LocalAddress: netip.MustParseAddr("127.0.0.1")},
		bgp.Deps{Elapsed: func() wanted.Instant { return 1 }})
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(b.Context())
	ran := make(chan error, 1)
	go func() { ran <- s.Run(ctx) }()
	inside.speaker = s

	dir := b.TempDir()
	file := filepath.Join(dir, "n1.yaml")
	if err := os.WriteFile(file, []byte("node: n1\ndata_dir: d\nbgp: {asn: 65001, router_id: 192.0.2.252, local_address: 127.0.0.1}\n"), 0o600); err != nil {
		b.Fatal(err)
	}
	child := exec.Command(binary, "speaker", "run", "--config", file)
	if err := child.Start(); err != nil {
		b.Fatal(err)
	}
	p, err := remote.NewProxy(filepath.Join(dir, "d", remote.SocketName), slog.New(slog.DiscardHandler), nil)
	if err != nil {
		b.Fatal(err)
	}
	outside.speaker = p
	inside.fill(b)
	outside.fill(b)
	for b.Loop() {
		inside.add(b)
		outside.add(b)
	}
	b.ReportMetric(inside.median(), "inside-µs")
	b.ReportMetric(outside.median(), "outside-µs")
	b.ReportMetric(outside.median()-inside.median(), "more-µs")
	cancel()
	if err := <-ran; err != nil {
		b.Error(err)
	}
	_ = p.Close()
	_ = child.Process.Kill()
	_ = child.Wait()
}

// benchPair is a speaker and its router.
type benchPair struct {
	router  *receiver.Router
	speaker interface {
		Set(context.Context, wanted.Set) error
	}
	set   wanted.Set
	times []time.Duration
}

func newBenchPair(b *testing.B) *benchPair {
	r, err := receiver.NewRouter(receiver.Config{ASN: 65010, ExtendedMessages: true})
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	go r.Run(ctx) //nolint:errcheck // a failure shows as a timeout in setAndWait
	b.Cleanup(cancel)
	return &benchPair{router: r, set: wanted.Set{
		LeaseUntil: 1 << 62, Official: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")},
		Routers: []wanted.Router{{
			Name: "r", Address: r.Addr().Addr(), Port: r.Addr().Port(), ASN: 65010, Group: "edge", Carries: wanted.FlowSpec, IPv4: true, MaxRoutes: 1 << 20,
		}},
	}}
}

// fill announces benchRules rules.
func (s *benchPair) fill(b *testing.B) {
	for range benchRules {
		s.grow()
	}
	s.setAndWait(b)
}

// grow appends one rule to the set.
func (s *benchPair) grow() {
	n := len(s.set.Routes)
	m := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{
		flowspec.Destination(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, byte(n >> 16), byte(n >> 8), byte(n)}), 32)),
	}}
	s.set.Routes = append(slices.Clone(s.set.Routes), &wanted.Route{
		Kind: wanted.FlowSpec, Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}}, Key: m.Key(),
		MED: 1, NotAfter: 1 << 62, Groups: []string{"edge"},
	})
	s.set.Revision++
}

// setAndWait passes the set to the speaker, and returns the time until the router has the last
// rule.
func (s *benchPair) setAndWait(b *testing.B) time.Duration {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), waitTimeout)
	defer cancel()
	last := s.set.Routes[len(s.set.Routes)-1].Key
	began := time.Now()
	if err := s.speaker.Set(ctx, s.set); err != nil {
		b.Fatal(err)
	}
	if err := s.router.WaitRoutes(ctx, func(t receiver.Table) bool { return t.Has(last) }); err != nil {
		b.Fatal(fmt.Errorf("rule %d: %w", len(s.set.Routes), err))
	}
	return time.Since(began)
}

func (s *benchPair) add(b *testing.B) {
	s.grow()
	s.times = append(s.times, s.setAndWait(b))
}

// median returns the median of the measured times in microseconds.
func (s *benchPair) median() float64 {
	slices.Sort(s.times)
	return float64(s.times[len(s.times)/2].Nanoseconds()) / 1000
}
