package incident

import (
	"strings"
	"testing"
)

// TestBlockedTargetIsNotCalledOnline checks that the sentence for a protected customer says so if the
// mitigation drops all traffic to its targets.
func TestBlockedTargetIsNotCalledOnline(t *testing.T) {
	for cutsOff, want := range map[bool]string{false: "The customer is online", true: "The attacked addresses are blocked"} {
		status := Status{Mitigation: 1, Effect: UnknownEffect(""), CutsOffTargets: cutsOff}
		row := MergedAttack{Listed: Listed{&SignalRecord{}, status}}
		if got := row.describeStatus(StatusWithReason{Protected, HeldCode}); !strings.HasPrefix(got, want) {
			t.Errorf("CutsOffTargets %t: describeStatus() = %q, want the prefix %q", cutsOff, got, want)
		}
	}
}
