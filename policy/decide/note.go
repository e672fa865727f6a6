package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// NoteRequest writes an audit record for a change that is stored outside the raft log.
type NoteRequest struct {
	Line string `level:"5"`
}

func (*NoteRequest) isRequest() {}

// decideNote never refuses. If the cluster level is too low for the audit record, the record is
// omitted.
func decideNote(s *policy.State, r *NoteRequest) Decision {
	d := Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: reason.Unchanged.Textf("%s", r.Line)}}
	if s.Level() >= policy.LevelRelease {
		d.Changes = []policy.Change{&policy.NoteDifferences{Lines: []string{r.Line}}}
	}
	return d
}
