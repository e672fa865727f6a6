package notify

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCustomerHarmPagesWithoutDetectorSignal checks that a customer who is harmed or may be offline
// causes a page, although no detector has reported an attack.
func TestCustomerHarmPagesWithoutDetectorSignal(t *testing.T) {
	store := incident.New(incident.Config{})
	store.SetHarms([]*pb.Harm{
		{Customer: "uni-a", Text: "its line is full", Target: "203.0.113.9/32"},
		{Customer: "uni-b", Text: "nothing is measured", Cause: pb.HarmCause_HARM_CAUSE_UNVERIFIED},
	})
	var got []string
	for _, a := range conditionAlerts(policy.NewState(), store, time.Now()) {
		if a.Labels["severity"] == severityPage {
			got = append(got, a.Labels["alertname"]+": "+a.Annotations["summary"])
		}
	}
	want := []string{
		"TidegateCustomerHarmed: uni-a is harmed: its line is full.",
		"TidegateCustomerUnverified: uni-b may be offline: nothing is measured.",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("pages (-want +got):\n%s", diff)
	}
}

// TestFailingHarmCheckRaisesAlert checks that TidegateHarmCheckFailing fires exactly when the
// incident store has recorded a failure of the harm check.
func TestFailingHarmCheckRaisesAlert(t *testing.T) {
	store := incident.New(incident.Config{})
	for why, want := range map[string]bool{"": false, "the flow store does not answer": true} {
		store.SetHarmCheckFailure(why)
		warns := func(a Alert) bool { return a.Labels["alertname"] == "TidegateHarmCheckFailing" }
		if got := slices.ContainsFunc(conditionAlerts(policy.NewState(), store, time.Now()), warns); got != want {
			t.Errorf("with harm check failure %q: TidegateHarmCheckFailing fires = %t, want %t", why, got, want)
		}
	}
}
