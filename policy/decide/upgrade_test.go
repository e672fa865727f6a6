package decide_test

import (
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// storeAtLevel replaces the State of w by one that a leader of the given level would have left. It
// has the same documents and mitigations, but below LevelDefence no resolved overlaps.
func (w *world) storeAtLevel(level policy.Level, docs []inventory.Document) {
	w.t.Helper()
	changes := []policy.Change{&policy.PutLevel{Level: level}}
	for _, d := range docs {
		changes = append(changes, &policy.PutDocument{Document: d})
	}
	for m := range w.s.Active() {
		stored := *m
		if level < policy.LevelDefence {
			stored.Overlaps = nil
		}
		changes = append(changes, &policy.PutMitigation{Mitigation: &stored})
	}
	var err error
	if w.s, err = policy.NewState().Apply(policy.Entry{Index: w.index, At: w.now}, changes); err != nil {
		w.t.Fatal(err)
	}
}

// TestOnlyTheRaiseIsDecidedBelowLevelMin checks that an older cluster gets no decision before it is
// raised, and that it cannot be raised to a level at which this version makes no decisions.
func TestOnlyTheRaiseIsDecidedBelowLevelMin(t *testing.T) {
	w := newWorld(t)
	w.storeAtLevel(policy.LevelDefence, baseDocs())
	w.must(record.Refused, reason.Level, discard("198.51.100.7/32"))
	w.must(record.Refused, reason.Level, &decide.FinalizeRequest{Level: policy.LevelMin - 1})
	w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMin})
	w.must(record.Mitigated, reason.Started, discard("198.51.100.7/32"))
}

// TestFinalizingUpgradeKeepsActiveRules checks that mitigations that overlap during the raise from
// LevelRelease keep their rules, and that later mitigations are composed with them.
func TestFinalizingUpgradeKeepsActiveRules(t *testing.T) {
	const host = "dst 198.51.100.200/32 proto udp => "
	w := newWorld(t, oneRouterDocs(100)...)
	w.startRule(floodRule)
	w.startRule(scannerRule)
	w.startRule(host + "rate 1Gbps")
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.200/32")) // 8Mbps
	w.storeAtLevel(policy.LevelRelease, oneRouterDocs(100))
	// Without composition there is no overlapRule, and the manual limit of M3 wins over the
	// policy's M4.
	before := []string{floodRule, scannerRule, host + "rate 1Gbps"}
	w.expectTable(before...)

	w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMin})
	w.expectTable(before...)
	w.s = restored(t, w.s)
	w.expectTable(before...)

	// A stricter limit that starts after the upgrade applies until it is withdrawn.
	later := w.startRule(host + "rate 100Mbps").Verdict.Mitigation
	w.expectTable(floodRule, scannerRule, host+"rate 100Mbps")
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: later})
	w.expectTable(before...)

	// Withdrawing M3 uncovers the policy's limit. Restarting floodRule composes it with
	// scannerRule.
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 3})
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.startRule(floodRule)
	w.expectTable(overlapRule, floodRule, scannerRule, host+"rate 8Mbps")
}

// TestFinalizingUpgradeKeepsResolvedOverlaps checks that rules that were composed at LevelDefence
// stay composed when the level is raised.
func TestFinalizingUpgradeKeepsResolvedOverlaps(t *testing.T) {
	w := newWorld(t, oneRouterDocs(100)...)
	w.startRule(floodRule)
	w.startRule(scannerRule)
	w.storeAtLevel(policy.LevelDefence, oneRouterDocs(100))
	w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: policy.LevelMin})
	w.expectTable(overlapRule, floodRule, scannerRule)
}
