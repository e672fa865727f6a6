package decide

import (
	"fmt"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// FinalizeRequest raises the cluster level, which is the version of the raft log format. The caller
// must have verified that every member supports Level.
type FinalizeRequest struct{ Level policy.Level }

func (*FinalizeRequest) isRequest() {}

func decideFinalize(s *policy.State, r *FinalizeRequest) Decision {
	switch {
	case r.Level > policy.LevelMax || r.Level < policy.LevelMin:
		return refusef(reason.Level, "this version supports cluster levels %d to %d, not %d", policy.LevelMin, policy.LevelMax, r.Level)
	case r.Level <= s.Level():
		return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Reason: reason.Unchanged.Textf("the cluster is already at level %d",
			s.Level())}}
	}
	d := Decision{
		Verdict: policy.Verdict{Kind: policy.Merged, Reason: reason.Finalized.Textf("the cluster is at level %d from now on: "+
			"versions that do not support this level can no longer be members", r.Level)},
		Changes: []policy.Change{&policy.PutLevel{Level: r.Level}},
	}
	if _, begun := s.AuditHead(); !begun {
		d.Changes = append(d.Changes, &policy.BeginAudit{})
	}
	d.Changes = append(d.Changes, markLegacyConfidence(s)...)
	if marks, ids := markUncomposed(s); len(ids) > 0 {
		d.Changes = append(d.Changes, marks...)
		d.Verdict.Reason.Text += fmt.Sprintf("; %s overlap, and keep their current rules", policy.MitigationList(ids))
	}
	return d
}

// checkClusterLevel returns d, or a refusal if one of its changes requires a higher cluster level
// than the current one, since some members might not understand that change.
func checkClusterLevel(s *policy.State, d Decision) Decision {
	level := s.Level()
	for _, c := range d.Changes {
		if raised, ok := c.(*policy.PutLevel); ok {
			level = raised.Level
		}
		if need := policy.LevelOf(c); need > level {
			return refusef(reason.Level, "this request needs cluster level %d, but the cluster is at level %d: run tidegate cluster finalize when every node runs this version", need, s.Level())
		}
	}
	return d
}
