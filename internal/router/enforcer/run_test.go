package enforcer_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// fakeKernel is a kernel that records the last TableSpec and returns the counters that the test
// sets.
type fakeKernel struct {
	mu     sync.Mutex // guards the fields below
	plan   enforcer.TableSpec
	fails  bool
	counts map[string]enforcer.Counts
	closed bool
	table  func(*enforcer.TableSpec) error // if not nil, programs a real table
}

func (k *fakeKernel) Program(p *enforcer.TableSpec) (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fails {
		return false, errors.New("no buffer space available")
	}
	k.plan = *p
	if k.table != nil {
		return true, k.table(p)
	}
	return true, nil
}

func (k *fakeKernel) Counters() (map[string]enforcer.Counts, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.counts, nil
}

func (k *fakeKernel) Close() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.closed = true
	return nil
}

// hit sets the match counter of every programmed rule.
func (k *fakeKernel) hit(packets, bytes uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.counts = map[string]enforcer.Counts{}
	for _, p := range k.plan.Rules {
		k.counts[p.Matched] = enforcer.Counts{Packets: packets, Bytes: bytes}
	}
}

// startEnforcer runs an Enforcer until the test ends. It returns the BGP listen address and the
// path of the status socket.
func startEnforcer(t *testing.T, k *fakeKernel, options ...func(*enforcer.Config)) (listen netip.AddrPort, socket string) {
	t.Helper()
	free, err := receiver.NewRouter(receiver.Config{}) // only to find a free port
	if err != nil {
		t.Fatal(err)
	}
	listen = free.Addr()
	over, stopNow := context.WithCancel(t.Context())
	stopNow()
	if err := free.Run(over); err != nil {
		t.Fatal(err)
	}
	socket = filepath.Join(t.TempDir(), "edge.sock")
	cfg := enforcer.Config{Listen: listen, ASN: 65010, RouterID: netip.MustParseAddr("192.0.2.11"), Socket: socket}
	for _, option := range options {
		option(&cfg)
	}
	e, err := enforcer.New(cfg, enforcer.Deps{Logger: slog.New(slog.DiscardHandler), Kernel: k})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- e.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
		if !k.closed {
			t.Error("Run returned without closing the kernel table")
		}
	})
	return listen, socket
}

// waitForStatus polls the status socket until cond returns true, and returns that status.
func waitForStatus(t *testing.T, socket string, cond func(*enforcer.Status) bool) enforcer.Status {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()
	var last enforcer.Status
	for {
		if s, err := enforcer.ReadStatus(ctx, socket); err == nil {
			if last = s; cond(&s) {
				return s
			}
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for the expected status; last status: %+v", last)
		}
	}
}

// dialSpeaker starts a BGP speaker, which plays the part of a node, and connects it to the given
// address.
func dialSpeaker(t *testing.T, to netip.AddrPort, routerID string) *receiver.Router {
	t.Helper()
	c, err := receiver.NewRouter(receiver.Config{ASN: 65001, RouterID: netip.MustParseAddr(routerID), Unicast: []flowspec.Family{flowspec.IPv4}, Families: []flowspec.Family{flowspec.IPv4}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-done })
	for dialled := false; !dialled; { // the edge router may still be starting
		dialled = c.Dial(t.Context(), to) == nil
	}
	return c
}

func mustParseRule(t *testing.T, text string) flowspec.Rule {
	t.Helper()
	r, err := flowspec.ParseRule(text)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func announce(t *testing.T, c *receiver.Router, med uint32, r flowspec.Rule) {
	t.Helper()
	if err := c.Announce(receiver.Route{Rule: r, MED: med, HasMED: true}); err != nil {
		t.Fatal(err)
	}
}

// TestLowestMEDWinsUntilAllSpeakersWithdraw checks that the route with the lowest MED is enforced,
// and that a rule is removed only when the last speaker has withdrawn it.
func TestLowestMEDWinsUntilAllSpeakersWithdraw(t *testing.T) {
	k := &fakeKernel{}
	listen, socket := startEnforcer(t, k)
	n1, n2 := dialSpeaker(t, listen, "192.0.2.1"), dialSpeaker(t, listen, "192.0.2.2")
	slow, fast := mustParseRule(t, "dst 203.0.113.7/32 proto udp => rate 1Mbps"), mustParseRule(t, "dst 203.0.113.7/32 proto udp => discard")
	// Speaker n1 announces a rate limit with MED 200, which then matches 7 packets.
	announce(t, n1, 200, slow)
	waitForStatus(t, socket, func(s *enforcer.Status) bool { return len(s.Rules) == 1 && s.Rules[0].State == enforcer.Installed })
	k.hit(7, 700)
	waitForStatus(t, socket, func(s *enforcer.Status) bool { return s.Rules[0].State == enforcer.Hitting })
	// The discard from n2 has the same match and a lower MED. It takes over and keeps the count.
	announce(t, n2, 100, fast)
	s := waitForStatus(t, socket, func(s *enforcer.Status) bool { return s.Rules[0].Rule == fast.String() && len(s.Rules[0].From) == 2 })
	if got := s.Rules[0]; got.From[0] != netip.MustParseAddr("192.0.2.2") || got.MED != 100 || got.Packets != 7 {
		t.Errorf("got rule %+v, want the route from 192.0.2.2 with MED 100 and 7 packets", got)
	}
	// When n2 withdraws, the rate limit returns. When n1 withdraws too, no rule is left.
	for _, c := range []*receiver.Router{n2, n1} {
		if err := c.Withdraw(fast.Match); err != nil {
			t.Fatal(err)
		}
		if c == n2 {
			waitForStatus(t, socket, func(s *enforcer.Status) bool { return len(s.Rules) == 1 && s.Rules[0].Rule == slow.String() })
		}
	}
	waitForStatus(t, socket, func(s *enforcer.Status) bool { return len(s.Rules) == 0 })
}

// TestStatusExplainsRefusedRoutes checks that the status gives the reason for an unsupported
// action, and that a unicast route is installed as a blackhole only if it has the BLACKHOLE
// community.
func TestStatusExplainsRefusedRoutes(t *testing.T) {
	listen, socket := startEnforcer(t, &fakeKernel{})
	c := dialSpeaker(t, listen, "192.0.2.1")
	announce(t, c, 1, mustParseRule(t, "dst 203.0.113.7/32 => redirect 65001:7"))
	hop := netip.MustParseAddr("192.0.2.9")
	for prefix, communities := range map[string][]uint32{"203.0.113.8/32": {65535<<16 | 666}, "203.0.113.9/32": nil} {
		if err := c.Announce(receiver.Route{Unicast: true, Prefix: netip.MustParsePrefix(prefix), NextHop: hop, Communities: communities}); err != nil {
			t.Fatal(err)
		}
	}
	s := waitForStatus(t, socket, func(s *enforcer.Status) bool { return len(s.Rules) == 3 })
	got := map[string]string{}
	for _, r := range s.Rules {
		got[r.Rule] = string(r.State) + ": " + r.Reason
	}
	want := map[string]string{
		"dst 203.0.113.7/32 => redirect 65001:7": `refused: "redirect 65001:7": this router has no VRFs`,
		"dst 203.0.113.8/32 => discard":          "installed: ",
		"dst 203.0.113.9/32 => discard":          "refused: the route lacks the BLACKHOLE community, and this router accepts unicast routes only for RTBH",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
}

// TestKernelErrorIsReportedAndRetried checks that a rule is not reported as installed while
// programming the kernel fails, and that the enforcer retries.
func TestKernelErrorIsReportedAndRetried(t *testing.T) {
	k := &fakeKernel{}
	listen, socket := startEnforcer(t, k)
	// Wait until the enforcer has started.
	waitForStatus(t, socket, func(*enforcer.Status) bool { return true })
	k.mu.Lock()
	k.fails = true
	k.mu.Unlock()
	announce(t, dialSpeaker(t, listen, "192.0.2.1"), 1, mustParseRule(t, "dst 203.0.113.7/32 => discard"))
	waitForStatus(t, socket, func(s *enforcer.Status) bool {
		return len(s.Rules) == 1 && s.Rules[0].State == enforcer.Accepted && s.Trouble != ""
	})
	k.mu.Lock()
	k.fails = false
	k.mu.Unlock()
	waitForStatus(t, socket, func(s *enforcer.Status) bool { return s.Rules[0].State == enforcer.Installed && s.Trouble == "" })
}

// TestEnforcerRunsWhenMetricsPortIsInUse checks that the enforcer still installs rules if it cannot
// listen on its metrics address.
func TestEnforcerRunsWhenMetricsPortIsInUse(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	listen, socket := startEnforcer(t, &fakeKernel{}, func(c *enforcer.Config) { c.Metrics = netip.MustParseAddrPort(taken.Addr().String()) })
	waitForStatus(t, socket, func(*enforcer.Status) bool { return true })
	announce(t, dialSpeaker(t, listen, "192.0.2.1"), 100, mustParseRule(t, "dst 203.0.113.7/32 => discard"))
	waitForStatus(t, socket, func(s *enforcer.Status) bool { return len(s.Rules) == 1 && s.Rules[0].State == enforcer.Installed })
}
