package incident

import (
	"strings"
	"testing"
	"time"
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
