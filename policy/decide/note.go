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

// decideNote never refuses.
func decideNote(r *NoteRequest) Decision {
	return Decision{
		Verdict: policy.Verdict{Kind: policy.Observed, Reason: reason.Unchanged.Textf("%s", r.Line)},
		Changes: []policy.Change{&policy.NoteDifferences{Lines: []string{r.Line}}},
	}
}
