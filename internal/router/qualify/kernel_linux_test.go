package qualify_test

import (
	"cmp"
	"errors"
	"net/netip"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
	"github.com/tidegate/tidegate/policy"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// kernelPath creates network namespaces for a sender, a router and a receiver, and returns the
// first two. The receiver runs until the test ends.
func kernelPath(t *testing.T) (front, router *netns.Namespace) {
	t.Helper()
	var spaces []*netns.Namespace
	for range 3 {
		ns, err := netns.New()
		must(t, err)
		t.Cleanup(func() { must(t, ns.Close()) })
		spaces = append(spaces, ns)
	}
	qualifytest.Connect(t, spaces[0], spaces[1], spaces[2])
	var receiver *probe.Receiver
	must(t, spaces[2].Do(func() (err error) {
		receiver, err = probe.Listen(qualifytest.Receiver, prefixes)
		return err
	}))
	served := make(chan error)
	go func() { served <- receiver.Serve(t.Context(), func(string) {}) }()
	t.Cleanup(func() { must(t, <-served) })
	return spaces[0], spaces[1]
}

func dial(t *testing.T, front *netns.Namespace, to ...netip.Prefix) (sender *probe.Sender, err error) {
	err = front.Do(func() (err error) {
		sender, err = probe.Dial(t.Context(), qualifytest.Receiver, to)
		return err
	})
	if err == nil {
		t.Cleanup(func() { must(t, sender.Close()) })
	}
	return sender, err
}

// TestRunDetectsMisreadingsWithRealPackets simulates each known router fault (see misreadings) by
// programming altered rules into an nftables table. It checks that Run detects the fault with real
// packets.
//
//suite:slow
func TestRunDetectsMisreadingsWithRealPackets(t *testing.T) {
	routers.Require(t)
	var all sync.WaitGroup
	var programming sync.Mutex       // the nftables library numbers sets with an unguarded global
	places := make(chan struct{}, 6) // the runs mostly wait, so more fit than -parallel allows
	for _, m := range misreadings {
		all.Go(func() {
			places <- struct{}{}
			defer func() { <-places }()
			t.Run(m.name, func(t *testing.T) {
				front, router := kernelPath(t)
				sender, err := dial(t, front, prefixes...)
				must(t, err)
				table := enforcer.NewTable("tidegate", []string{"front"})
				planted := &fakeRouter{misreading: m, program: func(set flowspec.RuleSet) error {
					plan := enforcer.Compile(set, nil)
					programming.Lock()
					defer programming.Unlock()
					return router.Do(func() error {
						_, err := table.Program(&plan)
						return err
					})
				}}
				result, err := planted.qualify(t.Context(), sender)
				must(t, errors.Join(err, router.Do(table.Close)))
				m.verify(t, result)
			})
		})
	}
	all.Wait()
}

// TestProbesStayInTheTestPrefix checks that a Sender refuses prefixes that the receiver does not
// listen for, other destinations, forged sources and oversized packets, and that valid probes
// arrive.
//
//suite:root
func TestProbesStayInTheTestPrefix(t *testing.T) {
	routers.Require(t)
	front, _ := kernelPath(t)
	_, err := dial(t, front, netip.MustParsePrefix("203.0.113.0/24"))
	if err == nil || !strings.Contains(err.Error(), "the receiver listens for") {
		t.Errorf("Dial with a prefix wider than the receiver's = %v, want an error containing %q", err, "the receiver listens for")
	}
	sender, err := dial(t, front, prefixes...)
	must(t, err)
	inside := prefixes[0].Addr().Next()
	own := sender.Source(inside)
	for name, p := range map[string]flowspec.Packet{
		"another destination": {Src: own, Dst: netip.MustParseAddr(qualifytest.Router), Length: 100},
		"a forged source":     {Src: own.Next(), Dst: inside, Length: 100},
		"a long packet":       {Src: own, Dst: inside, Length: probe.MaxLength + 1},
	} {
		if _, err := sender.Exchange(t.Context(), []probe.Burst{{p}}); err == nil {
			t.Errorf("Exchange(%s) succeeded, want an error", name)
		}
	}
	for _, prefix := range prefixes {
		p := flowspec.Packet{Src: sender.Source(prefix.Addr()), Dst: prefix.Addr().Next(), Protocol: probe.UDP, Length: 100, DSCP: 10}
		arrived := false
		for try := 0; try < 30 && !arrived; try++ { // neighbour discovery comes first
			fates, err := sender.Exchange(t.Context(), []probe.Burst{{p}})
			must(t, err)
			arrived = fates[0].Arrived && fates[0].DSCP == p.DSCP
		}
		if !arrived {
			t.Errorf("no probe reached %s with DSCP %d in 30 tries, want at least one", p.Dst, p.DSCP)
		}
	}
}

// TestRunDetectsGROAndReassemblyFaults qualifies a Linux router with a stateful firewall, whose
// rules do not account for generic receive offload (GRO) and leave fragments waiting for
// reassembly. Exactly the checks for these two faults must fail.
//
//suite:slow
func TestRunDetectsGROAndReassemblyFaults(t *testing.T) {
	routers.Require(t)
	front, router := kernelPath(t)
	shell := func(ns *netns.Namespace, script string) {
		if out, err := exec.CommandContext(t.Context(), "ip", "netns", "exec", ns.Name(), "sh", "-ec", script).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	// A veth merges segments only if its peer has TSO disabled. The flush timeout simulates the
	// interrupt moderation of a network card.
	shell(front, "ethtool -K front tso off")
	shell(router, "../../../integration/routers/testdata/production.sh front 100; echo 500000 >/sys/class/net/port/gro_flush_timeout")
	sender, err := dial(t, front, prefixes...)
	must(t, err)
	table := enforcer.NewTable("tidegate", []string{"front"})
	planted := &fakeRouter{all: true, program: func(set flowspec.RuleSet) error {
		// Emptying this chain after each update disables the enforcer's handling of fragments.
		defer shell(router, "nft flush chain inet tidegate survivors")
		plan := enforcer.Compile(set, nil)
		return router.Do(func() error {
			_, err := table.Program(&plan)
			return err
		})
	}}
	result, err := planted.qualify(t.Context(), sender)
	must(t, err)
	differences := map[string]policy.CheckOutcome{
		"length of consecutive segments":       policy.CheckTooLittle,
		"packet limit on consecutive segments": policy.CheckTooLittle,
		"bystander of a fragmented flood":      policy.CheckTooMuch,
	}
	for _, c := range result.Checks() {
		if want := cmp.Or(differences[c.Name], policy.CheckExact); c.Outcome != want {
			t.Errorf("%s check %q = %s, want %s; detail: %s", c.Family, c.Name, c.Outcome, want, c.Detail)
		}
	}
}

// TestRunAdvisesUntrackingTestPrefixes checks that Run completes if the test prefixes are subject
// to connection tracking. Each check that is not exact must advise listing the prefixes under the
// enforcer's configuration key "untracked".
//
//suite:slow
func TestRunAdvisesUntrackingTestPrefixes(t *testing.T) {
	routers.Require(t)
	front, router := kernelPath(t)
	const setup = "../../../integration/routers/testdata/production.sh front 100; ethtool -K port gro off"
	must(t, exec.CommandContext(t.Context(), "ip", "netns", "exec", router.Name(), "sh", "-ec", setup).Run())
	sender, err := dial(t, front, prefixes...)
	must(t, err)
	table := enforcer.NewTable("tidegate", []string{"front"})
	planted := &fakeRouter{all: true, program: func(set flowspec.RuleSet) error {
		plan := enforcer.Compile(set, nil)
		return router.Do(func() error {
			_, err := table.Program(&plan)
			return err
		})
	}}
	result, err := planted.qualify(t.Context(), sender)
	must(t, err)
	advised := false
	for _, c := range result.Checks() {
		if strings.Contains(c.Detail, "under untracked") {
			advised = true
		} else if c.Outcome != policy.CheckExact {
			t.Errorf("%s check %q = %s with detail %q, want an exact result or advice about untracked", c.Family, c.Name, c.Outcome, c.Detail)
		}
	}
	if !advised {
		t.Error("no check's detail contains \"under untracked\", want at least one")
	}
}
