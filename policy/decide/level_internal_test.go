package decide

import (
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestFinalizingUpgradeStartsAuditChainOnce checks that finalizing to LevelMin begins the audit
// chain, unless it has begun already.
func TestFinalizingUpgradeStartsAuditChainOnce(t *testing.T) {
	t.Parallel()
	// One change raises the level, and a second one begins the audit chain.
	finalize := &FinalizeRequest{Level: policy.LevelMin}
	if d := Decide(policy.NewState(), finalize, policy.Entry{}); len(d.Changes) != 2 {
		t.Errorf("finalizing a new cluster: decision = %+v, want 2 changes", d)
	}
	audited, err := policy.NewState().Apply(policy.Entry{Index: 1, At: start(), Digest: [32]byte{1}}, []policy.Change{&policy.BeginAudit{}})
	if err != nil {
		t.Fatal(err)
	}
	if d := Decide(audited, finalize, policy.Entry{}); len(d.Changes) != 1 || d.Verdict.Reason.Code != reason.Finalized {
		t.Errorf("finalizing with an existing audit chain: decision = %+v, want Finalized with 1 change", d)
	}
}

// TestNewFieldsNeedClusterLevel checks that a document with a field that some member may not know
// is refused, also if it would only await approval, which writes it to the log as well.
func TestNewFieldsNeedClusterLevel(t *testing.T) {
	t.Parallel()
	s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: start()}, []policy.Change{&policy.PutLevel{Level: policy.LevelLine}})
	if err != nil {
		t.Fatal(err)
	}
	known, newer := &inventory.Customer{ID: "uni-a", Probe: "off"}, &inventory.Customer{ID: "uni-a", ConnectionCapacity: 1000}
	for _, tt := range []struct {
		name    string
		changes []policy.Change
		refused bool
	}{
		{"a known field", []policy.Change{&policy.PutDocument{Document: known}}, false},
		{"a newer field", []policy.Change{&policy.PutDocument{Document: newer}}, true},
		{"a newer field that awaits approval", []policy.Change{&policy.PutOrder{Order: record.PendingRequest{Documents: []inventory.Document{newer}}}}, true},
		{"a newer field after a raise", []policy.Change{&policy.PutLevel{Level: policy.LevelNetwork}, &policy.PutDocument{Document: newer}}, false},
	} {
		if d := checkClusterLevel(s, Decision{Changes: tt.changes}); (d.Verdict.Reason.Code == reason.Level) != tt.refused {
			t.Errorf("%s: verdict = %+v, want refused for its level = %t", tt.name, d.Verdict, tt.refused)
		}
	}
}
