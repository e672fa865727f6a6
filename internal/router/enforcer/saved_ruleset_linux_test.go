package enforcer_test

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

// nft runs nft in the router namespace and returns its standard output.
func (c *testbed) nft(t testing.TB, args ...string) string {
	t.Helper()
	r, err := c.router.Run(t.Context(), nil, append([]string{"nft"}, args...)...)
	if err != nil || r.Code != 0 || r.Stderr != "" {
		t.Errorf("nft %s: exit code %d, %v\n%s", strings.Join(args, " "), r.Code, err, r.Stderr)
	}
	return r.Stdout
}

// loadRuleset replaces the router's whole ruleset, as happens at boot.
func (c *testbed) loadRuleset(t testing.TB, ruleset string) {
	t.Helper()
	file := filepath.Join(c.router.Dir(), "saved.nft")
	if err := os.WriteFile(file, []byte("flush ruleset\n"+ruleset), 0o600); err != nil {
		t.Fatal(err)
	}
	c.nft(t, "-f", file)
}

// enforce programs a new table for the interface "in".
func (c *testbed) enforce(t testing.TB, set flowspec.RuleSet, lease time.Duration) *enforcer.Table {
	t.Helper()
	table := enforcer.NewLeasedTable("tidegate", []string{"in"}, lease, netip.MustParsePrefix("198.18.90.0/24"), netip.MustParsePrefix("2001:db8:90::/48"))
	plan := enforcer.Compile(set, nil)
	inRouter(t, c, func() error {
		_, err := table.Program(&plan)
		return err
	})
	return table
}
