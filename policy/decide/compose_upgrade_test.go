package decide_test

import (
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
)

// TestFinalizingUpgradeKeepsActiveRules checks that mitigations that overlap during an upgrade from
// LevelRelease to LevelMax keep their rules, and that later mitigations are composed with them.
func TestFinalizingUpgradeKeepsActiveRules(t *testing.T) {
	const host = "dst 198.51.100.200/32 proto udp => "
	w := worldAt(t, policy.LevelRelease, oneRouterDocs(100)...)
	w.startRule(floodRule)
	w.startRule(scannerRule)
	w.startRule(host + "rate 1Gbps")
	w.must(policy.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.200/32")) // 8Mbps
	// Without composition there is no overlapRule, and the manual limit of M3 wins over the
	// policy's M4.
	before := []string{floodRule, scannerRule, host + "rate 1Gbps"}
	w.expectTable(before...)

	w.must(policy.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMax})
	w.expectTable(before...)
	w.s = restored(t, w.s)
	w.expectTable(before...)

	// A stricter limit that starts after the upgrade applies until it is withdrawn.
	later := w.startRule(host + "rate 100Mbps").Verdict.Mitigation
	w.expectTable(floodRule, scannerRule, host+"rate 100Mbps")
	w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: later})
	w.expectTable(before...)

	// Withdrawing M3 uncovers the policy's limit. Restarting floodRule composes it with
	// scannerRule.
	w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 3})
	w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.startRule(floodRule)
	w.expectTable(overlapRule, floodRule, scannerRule, host+"rate 8Mbps")
}

// TestFinalizingUpgradeKeepsResolvedOverlaps checks that rules that were composed at LevelDefence
// stay composed when the level is raised.
func TestFinalizingUpgradeKeepsResolvedOverlaps(t *testing.T) {
	w := worldAt(t, policy.LevelDefence, oneRouterDocs(100)...)
	w.startRule(floodRule)
	w.startRule(scannerRule)
	w.must(policy.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMax})
	w.expectTable(overlapRule, floodRule, scannerRule)
}
