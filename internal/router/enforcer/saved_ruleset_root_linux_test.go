//go:build root

package enforcer_test

import (
	"maps"
	"regexp"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer/enforcertest"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// forwardedPackets sends packets and returns the DSCP of each forwarded packet by its index.
func (c *testbed) forwardedPackets(t testing.TB, packets ...flowspec.Packet) map[uint64]int {
	t.Helper()
	through, err := c.sendPackets(packets)
	if err != nil {
		t.Fatal(err)
	}
	// Remove unrelated packets, such as neighbour discovery.
	maps.DeleteFunc(through, func(tag uint64, _ int) bool { return tag >= uint64(len(packets)) })
	return through
}

// TestSavedRulesetLoads checks that nft can load a ruleset that was saved during an attack, and
// that the copy drops no packet that the original forwards.
func TestSavedRulesetLoads(t *testing.T) {
	c := newTestbed(t)
	r := flowspectest.New(1)
	rounds := 150
	if testing.Short() {
		rounds = 6
	}
	for round := range rounds {
		set := enforcertest.RandomRules(r, 25)
		if round%4 == 0 {
			set = enforcertest.RulesForOneHost(r, 80)
		}
		if round == 1 {
			set = ruleSet(t,
				"dst 203.0.1.1 tcp-flags syn&!any:ack len 40|60 => discard",
				"dst 203.0.1.2 tcp-flags syn&!any:fin+rst+psh+ack+urg+ece+cwr => discard",
				"dst 203.0.1.3 tcp-flags !any:syn+ack+rst => discard",
				"dst 203.0.1.4 tcp-flags any:fin+rst => discard",
				"dst 203.0.1.5 icmp-type 0|8 => rate 400Gbps",
				"dst 2001::1 tcp-flags rst => discard",
			)
		}
		var packets []flowspec.Packet
		for len(packets) < 100 {
			if p := enforcertest.RandomPacket(r, set); p.Length < 60000 {
				packets = append(packets, p)
			}
		}
		c.enforce(t, set, time.Minute)
		before := c.forwardedPackets(t, packets...)
		saved := c.nft(t, "list", "ruleset")
		c.loadRuleset(t, saved)
		after := c.forwardedPackets(t, packets...)
		for i := range before {
			if _, passes := after[i]; !passes {
				t.Errorf("round %d: the reloaded ruleset drops %+v, want it forwarded as by the original", round, packets[i])
			}
		}
	}
}

// TestExpiredSavedRulesetIsNotLeased checks that Leased reports false for a reloaded ruleset whose
// deadline has passed. Otherwise a service that starts with such a ruleset would restore the rules
// of its last run, however old they are.
func TestExpiredSavedRulesetIsNotLeased(t *testing.T) {
	c := newTestbed(t)
	table := c.enforce(t, flowspec.RuleSet{}, time.Minute)
	saved := c.nft(t, "list", "ruleset")
	old := regexp.MustCompile(`meta time > "[^"]*"`).ReplaceAllString(saved, `meta time > "2020-01-01 00:00:00"`)
	for want, ruleset := range map[bool]string{true: saved, false: old} {
		c.loadRuleset(t, ruleset)
		inRouter(t, c, func() error {
			if got := table.Leased(); got != want {
				t.Errorf("Leased() = %t, want %t, with ruleset\n%s", got, want, ruleset)
			}
			return nil
		})
	}
}
