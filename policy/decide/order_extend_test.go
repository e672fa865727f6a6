package decide_test

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// edgeDocs returns a customer that owns 203.0.112.0/22, modified by the change functions, and one
// router with the given max_prefix.
func edgeDocs(maxPrefix int, change ...func(*inventory.Customer)) []inventory.Document {
	c := &inventory.Customer{ID: "a", Official: pfxs("203.0.112.0/22")}
	for _, f := range change {
		f(c)
	}
	return []inventory.Document{c, router("edge-1", "edge", "127.0.0.11", maxPrefix, flowspec.IPv4)}
}

// TestExtendIsCheckedAgainstCurrentSafeguards checks that a longer lifetime is checked like a new
// start. A shorter one is always accepted, and the verdict points out the earlier end.
func TestExtendIsCheckedAgainstCurrentSafeguards(t *testing.T) {
	tighter := func(change func(*inventory.Safeguards)) []inventory.Document {
		sg := inventory.DefaultSafeguards()
		change(sg)
		return []inventory.Document{sg}
	}
	for _, row := range []struct {
		name string
		docs []inventory.Document
		kind record.VerdictKind
		code reason.Code
	}{
		{"nothing changed", tighter(func(sg *inventory.Safeguards) { sg.MaxPieces = 31 }), record.Mitigated, reason.Extended},
		{"now too wide", tighter(func(sg *inventory.Safeguards) { sg.WidestIPv4 = 28 }), record.Refused, reason.TooWide},
		{"now too wide to discard", tighter(func(sg *inventory.Safeguards) { sg.Widest.Discard.IPv4 = 28 }), record.Refused, reason.TooWide},
		{"now needs approval", tighter(func(sg *inventory.Safeguards) { sg.ApprovalAddresses = 16 }), record.AwaitsApproval, reason.AwaitsApproval},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, edgeDocs(1000)...)
			w.must(record.Mitigated, reason.Started, discard("203.0.113.0/24"))
			w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: row.docs})
			before := w.mitigation(1).Expires
			w.must(row.kind, row.code, &decide.ExtendRequest{ID: 1, Lifetime: 5 * time.Hour})
			if longer := w.mitigation(1).Expires.After(before); longer != (row.kind == record.Mitigated) {
				t.Errorf("Expires = %s, was %s, want later = %t", w.mitigation(1).Expires, before, !longer)
			}
			if row.kind == record.AwaitsApproval {
				w.as("approver/bob").must(record.Mitigated, reason.Approved, &decide.ApproveRequest{Mitigation: 1})
				if got := w.mitigation(1).Expires; !got.Equal(w.now.Add(5 * time.Hour)) {
					t.Errorf("after the approval: Expires = %s, want 17:00", got)
				}
			}
			d := w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, Lifetime: 10 * time.Minute})
			expectText(t, d.Verdict.Reason, "sooner than before")
		})
	}
}
