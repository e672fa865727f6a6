package api

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
)

// TestSpeakerProblemTakesPriorityOverConfigWarning checks that the lasting warning about a config
// file is shown only while the speaker has no problem.
func TestSpeakerProblemTakesPriorityOverConfigWarning(t *testing.T) {
	node := &controller.Status{Warning: "set join: true"}
	ignoredSettings := ignoredSettingsText([]string{"bgp.listen"})
	// Each key is the expected problem, and each value is the speaker's status.
	for want, speaker := range map[string]*wanted.Status{
		node.Warning:              {},
		"short of processor time": {Late: "short of processor time"},
		ignoredSettings:           {Waiting: []string{"bgp.listen"}},
	} {
		if got := mostUrgentProblem(node, speaker); got != want {
			t.Errorf("mostUrgentProblem with the speaker status %+v = %q, want %q", speaker, got, want)
		}
	}
}
