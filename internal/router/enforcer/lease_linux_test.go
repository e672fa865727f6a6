//go:build root

package enforcer_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestFreshLeaseIsNotRenewed checks that Table.Maintain does not renew the lease that keeps the
// rules in effect before renewal is due, whereas Table.Renew does. Needless renewals matter because
// each commit makes a running "nft list ruleset" start again.
func TestFreshLeaseIsNotRenewed(t *testing.T) {
	c := newTestbed(t)
	table := c.enforce(t, flowspec.RuleSet{}, time.Minute)
	list := func() string { return c.nft(t, "--handle", "list", "chain", "inet", "tidegate", "lease") }
	before := list()
	inRouter(t, c, table.Maintain)
	if after := list(); after != before {
		t.Errorf("lease chain after Maintain:\n%s\nwant it unchanged:\n%s", after, before)
	}
	inRouter(t, c, table.Renew)
	if list() == before {
		t.Error("the lease chain is unchanged after Renew, want it to change")
	}
}
