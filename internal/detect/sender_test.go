package detect

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/attack"
)

// TestLongExplanationIsTruncated checks that many notes cannot make the cluster refuse a signal.
func TestLongExplanationIsTruncated(t *testing.T) {
	var update AttackUpdate
	// Each "é" takes two bytes, so after the "x" the limit falls in the middle of a character.
	update.Result.Explanation = "x" + strings.Repeat("é", attack.MaxExplanation)
	want := update.Result.Explanation[:attack.MaxExplanation-1]
	if got := update.toSignal(1, false).GetExplanation(); got != want {
		t.Errorf("toSignal() has the explanation %q, want the whole characters that fit, %q", got, want)
	}
}

// TestNextUpdateInheritsRevisionOfFailedReport checks which update is sent if a report with a
// revision fails while a newer update of the same signal is waiting.
func TestNextUpdateInheritsRevisionOfFailedReport(t *testing.T) {
	// The field Ingress only tells the two updates apart. The expected revision is in want.
	for name, tt := range map[string]struct {
		newer AttackUpdate
		want  string
	}{
		"a renewal":        {AttackUpdate{ID: "a", Ingress: 2}, "failed"},
		"another revision": {AttackUpdate{ID: "a", Ingress: 2, Revision: "newer"}, "newer"},
		"the end":          {AttackUpdate{ID: "a", Ingress: 2, Ended: true}, ""},
	} {
		s := newSender(nil, nil)
		s.enqueue([]AttackUpdate{{ID: "a", Ingress: 1, Revision: "failed"}})
		failed := s.nextBatch()
		s.enqueue([]AttackUpdate{tt.newer})
		s.requeue(failed)
		if got := s.nextBatch(); len(got) != 1 || got[0].Ingress != 2 || got[0].Revision != tt.want {
			t.Errorf("%s: nextBatch() = %+v, want only the newer update, with the revision %q", name, got, tt.want)
		}
	}
}
