//go:build slow

package enforcer_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	"github.com/tidegate/tidegate/internal/router/enforcer/enforcertest"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// TestKernelTableMatchesEvaluate checks that the kernel treats packets as flowspec.RuleSet.Evaluate
// does, for random rules and packets, and that the counters of exactly the matching rules increase.
func TestKernelTableMatchesEvaluate(t *testing.T) {
	c := newTestbed(t)
	// Disable IPv6 on the sending interfaces, or their neighbour discovery would be counted too.
	mustRun(t, "ip", "netns", "exec", c.world.Namespace().Name(), "sysctl", "-qw", "net.ipv6.conf.in.disable_ipv6=1", "net.ipv6.conf.beside.disable_ipv6=1")
	table := enforcer.NewTable("tidegate", []string{"in"})
	r := flowspectest.New(uint64(time.Now().UnixNano()))
	passed, discarded := 0, 0
	for round := range 300 {
		set := enforcertest.RandomRules(r, 1+r.IntN(25))
		if round%3 == 0 {
			set = enforcertest.RulesForOneHost(r, 1+r.IntN(60))
		}
		plan := enforcer.Compile(set, nil)
		inRouter(t, c, func() error { _, err := table.Program(&plan); return err })
		before := counters(t, c, table)
		packets := make([]flowspec.Packet, 80)
		for i := range packets {
			for packets[i] = enforcertest.RandomPacket(r, set); packets[i].Length > 60000; {
				packets[i] = enforcertest.RandomPacket(r, set)
			}
		}
		got, err := c.sendPackets(packets)
		if err != nil {
			t.Fatalf("round %d: sendPackets: %v", round, err)
		}
		counts := map[string]uint64{}
		for i := range packets {
			p := &packets[i]
			want := enforcertest.ExpectedOutcome(set, p)
			dscp, through := got[uint64(i)]
			wantDSCP := want.DSCP
			if wantDSCP < 0 {
				wantDSCP = int(p.DSCP)
			}
			if through == want.Discarded || through && dscp != wantDSCP {
				t.Fatalf("packet %+v: forwarded %t with DSCP %d, want %+v\nrules:\n%s", *p, through, dscp, want, enforcertest.FormatRules(set))
			}
			if through {
				passed++
			} else {
				discarded++
			}
			for _, n := range want.Rules {
				counts[plan.Rules[n].Matched]++
			}
		}
		after := counters(t, c, table)
		for _, p := range plan.Rules {
			if got := after[p.Matched].Packets - before[p.Matched].Packets; got != counts[p.Matched] {
				t.Fatalf("rule %q counted %d packets, want %d\nrules:\n%s", p.Rule.String(), got, counts[p.Matched], enforcertest.FormatRules(set))
			}
		}
	}
	if passed < 1000 || discarded < 1000 {
		t.Errorf("%d packets were forwarded and %d discarded, want at least 1000 of each for sufficient coverage", passed, discarded)
	}
	inRouter(t, c, table.Close)
}

func counters(t testing.TB, c *testbed, table *enforcer.Table) (out map[string]enforcer.Counts) {
	t.Helper()
	inRouter(t, c, func() (err error) { out, err = table.Counters(); return err })
	return out
}
