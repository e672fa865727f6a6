package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// NoteRequest gives an audit record to a change that is kept outside the log.
type NoteRequest struct {
	Line string `level:"5"`
}

func (*NoteRequest) isRequest() {}

// decideNote refuses nothing: a cluster whose audit cannot hold the line goes without the record.
func decideNote(s *policy.State, r *NoteRequest) Decision {
	d := Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: reason.Unchanged.Textf("%s", r.Line)}}
	if s.Level() >= policy.LevelRelease {
		d.Changes = []policy.Change{&policy.NoteDifferences{Lines: []string{r.Line}}}
	}
	return d
}
