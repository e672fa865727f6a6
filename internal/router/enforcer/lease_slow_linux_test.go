//go:build slow

package enforcer_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// TestNftablesCommitsLeakNoPackets checks that a discard rule stays in effect during lease renewals
// and restarts. A packet that arrives during a commit can miss a set element that is being
// replaced.
func TestNftablesCommitsLeakNoPackets(t *testing.T) {
	c := newTestbed(t)
	set, err := flowspec.NewRuleSet([]flowspec.Rule{mustParseRule(t, "dst 203.0.113.9/32 => discard")})
	if err != nil {
		t.Fatal(err)
	}
	plan := enforcer.Compile(set, nil)
	var table *enforcer.Table
	restart := func() error {
		table = enforcer.NewLeasedTable("tidegate", []string{"in"}, time.Minute)
		_, err := table.Program(&plan)
		return err
	}
	inRouter(t, c, restart)
	packets := slices.Repeat([]flowspec.Packet{{
		Src: netip.MustParseAddr("198.51.100.7"), Dst: netip.MustParseAddr("203.0.113.9"), Protocol: 17, HasPorts: true, Length: 100,
	}}, 100)
	for name, commit := range map[string]func() error{"renewal": func() error { return table.Renew() }, "restart": restart} {
		done := make(chan error, 1)
		go func() {
			var err error
			for i := 0; i < 200 && err == nil; i++ {
				err = c.router.Namespace().Do(commit)
			}
			done <- err
		}()
		leaked := 0
		for len(done) == 0 {
			through, err := c.sendPackets(packets)
			if err != nil {
				t.Fatal(err)
			}
			for i := range packets {
				if _, passed := through[uint64(i)]; passed {
					leaked++
				}
			}
		}
		if err := <-done; err != nil || leaked > 0 {
			t.Errorf("during %s: %d packets passed, error %v; want 0, nil", name, leaked, err)
		}
	}
}
