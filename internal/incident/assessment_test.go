package incident

import (
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/reason"
)

// TestBlockedTargetIsNeitherProtectedNorOver checks the status of an attack whose target gets no
// traffic at all, while the line is clear and after the attack has stopped.
func TestBlockedTargetIsNeitherProtectedNorOver(t *testing.T) {
	began := time.Unix(1_800_000_000, 0)
	for _, quietSince := range []time.Time{{}, began.Add(time.Minute)} {
		status := Status{State: Held, Acts: true, Mitigation: 1, Effect: UnknownEffect(""), CutOffBy: 2}
		status.Effect.Health = Online
		status.Effect.QuietSince = quietSince
		row := MergedAttack{Listed: Listed{&SignalRecord{Customer: "a", First: began}, status}}
		v := row.DeriveStatus()
		got := row.buildAssessment(v)
		if v != (StatusWithReason{Checking, CutOffCode}) || !strings.Contains(got.GetSentence(), "blocked on purpose") || got.GetMitigation() != "M2" {
			t.Errorf("quiet since %v: status = %v with %v, want checking because M2 blocks the target", quietSince, v, got)
		}
	}
}

// TestDoubtIsStatedOnce checks that the sentence for traffic that needs a review gives the
// detector's explanation without the verdict's text around it.
func TestDoubtIsStatedOnce(t *testing.T) {
	status := Status{Effect: UnknownEffect(""), Why: reason.Doubtful.Textf("no rule: the new traffic may be legitimate [A flood.]")}
	row := MergedAttack{Listed: Listed{&SignalRecord{Explanation: "A flood."}, status}}
	const want = "The detector cannot distinguish this traffic from real users, so there is no rule. It reports: A flood"
	if got := row.describeStatus(StatusWithReason{NeedsYou, ReviewCode}); got != want {
		t.Errorf("describeStatus() = %q, want %q", got, want)
	}
}
