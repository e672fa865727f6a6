//go:build slow

package qualify_test

import (
	"cmp"
	"errors"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	"github.com/tidegate/tidegate/policy/record"
)

// TestRunDetectsMisreadingsWithRealPackets simulates each known router fault (see misreadings) by
// programming altered rules into an nftables table. It checks that Run detects the fault with real
// packets.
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

// TestRunDetectsGROAndReassemblyFaults qualifies a Linux router with a stateful firewall, whose
// rules do not account for generic receive offload (GRO) and leave fragments waiting for
// reassembly. Exactly the checks for these two faults must fail.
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
	differences := map[string]record.CheckOutcome{
		"length of consecutive segments":       record.CheckTooLittle,
		"packet limit on consecutive segments": record.CheckTooLittle,
		"bystander of a fragmented flood":      record.CheckTooMuch,
	}
	for _, c := range result.Checks() {
		if want := cmp.Or(differences[c.Name], record.CheckExact); c.Outcome != want {
			t.Errorf("%s check %q = %s, want %s; detail: %s", c.Family, c.Name, c.Outcome, want, c.Detail)
		}
	}
}

// TestRunAdvisesUntrackingTestPrefixes checks that Run completes if the test prefixes are subject
// to connection tracking. Each check that is not exact must advise listing the prefixes under the
// enforcer's configuration key "untracked".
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
		} else if c.Outcome != record.CheckExact {
			t.Errorf("%s check %q = %s with detail %q, want an exact result or advice about untracked", c.Family, c.Name, c.Outcome, c.Detail)
		}
	}
	if !advised {
		t.Error("no check's detail contains \"under untracked\", want at least one")
	}
}
