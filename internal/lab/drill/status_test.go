package drill

import (
	"slices"
	"testing"
	"time"
)

// TestDrillFailsIfIncidentStatusContradictsTraffic checks that the status objective is missed if
// the incident shows "protected" while the customer is offline, or "needs_you" while it is online.
// The opposite combinations meet the objective.
func TestDrillFailsIfIncidentStatusContradictsTraffic(t *testing.T) {
	const lasted = Offset(2 * time.Minute)
	for status, trueIfOffline := range map[string]bool{"protected": false, "needs_you": true} {
		for _, offline := range []bool{false, true} {
			pages := Series{Side: Wanted}
			for range lasted / Bucket {
				pages.Sent = append(pages.Sent, 1)
			}
			pages.Arrived = slices.Clone(pages.Sent)
			if offline {
				clear(pages.Arrived)
			}
			j := evaluator{Record: &Record{Lasted: lasted, Traffic: []Series{pages}, Events: []Event{{Kind: Assessed, Code: status}}}}
			if got, met := j.evaluateStatus(); met != (offline == trueIfOffline) {
				t.Errorf("status %s, offline = %t: evaluateStatus() = %q, %t; want met = %t", status, offline, got, met, offline == trueIfOffline)
			}
		}
	}
}

// TestDrillFailsWithoutAnOpenIncident checks that the status objective is missed if the only status
// seen is "over", which belongs to the incident of an earlier scenario.
func TestDrillFailsWithoutAnOpenIncident(t *testing.T) {
	j := evaluator{Record: &Record{Lasted: Offset(time.Minute), Events: []Event{{Kind: Assessed, Code: "over"}}}}
	if got, met := j.evaluateStatus(); met {
		t.Errorf("with only an ended incident: evaluateStatus() = %q, true; want false", got)
	}
}
