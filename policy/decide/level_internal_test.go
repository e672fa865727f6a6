package decide

import (
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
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
