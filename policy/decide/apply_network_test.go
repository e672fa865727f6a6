package decide_test

import (
	"testing"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestEnablingMergedOrUnassignedRulesNeedsApproval checks that turning on merge_rules or
// mitigate_unassigned needs approval if the safeguards set an approval threshold, and that turning
// them off never does.
func TestEnablingMergedOrUnassignedRulesNeedsApproval(t *testing.T) {
	network := func(mitigate bool, aggregates ...string) *inventory.Network {
		return &inventory.Network{Name: "own", Aggregates: pfxs(aggregates...), MitigateUnassigned: mitigate}
	}
	upstream := func(merge bool) *inventory.Upstream {
		return &inventory.Upstream{Name: "peering", Capacity: 1e9, MergeRules: merge}
	}
	for _, row := range []struct {
		name     string
		was, now inventory.Document
		text     string // substring of the reason for approval; empty if none is needed
	}{
		{"merging on", upstream(false), upstream(true), "merge_rules"},
		{"merging off", upstream(true), upstream(false), ""},
		{"unassigned space on", network(false, "10.0.0.0/16"), network(true, "10.0.0.0/16"), "10.0.0.0/16 (mitigate_unassigned)"},
		{"more unassigned space", network(true, "10.0.0.0/16"), network(true, "10.0.0.0/15"), "10.1.0.0/16 (mitigate_unassigned)"},
		{"less unassigned space", network(true, "10.0.0.0/15"), network(true, "10.0.0.0/16"), ""},
		{"more watched space", network(false, "10.0.0.0/16"), network(false, "10.0.0.0/15"), ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, baseDocs()...).as("admin/root")
			// Without an approval threshold, no change needs approval.
			for _, doc := range []inventory.Document{row.was, row.now, row.was} {
				w.must(record.Mitigated, reason.Applied, applyOf(doc))
			}
			guarded := safeguardsWith(func(sg *inventory.Safeguards) { sg.ApprovalWithdrawals = 5 })
			w.must(record.Mitigated, reason.Applied, applyOf(guarded))
			if row.text == "" {
				w.must(record.Mitigated, reason.Applied, applyOf(row.now))
				return
			}
			d := w.must(record.AwaitsApproval, reason.AwaitsApproval, applyOf(row.now))
			expectText(t, d.Verdict.Reason, row.text)
			w.as(bob).must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Order: 1})
		})
	}
}
