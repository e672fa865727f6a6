package incident_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestCircuitIncidentFollowsARequest checks the timeline, the advice and the progress from a full
// circuit through a failed and a successful delivery to the offer to remove the filters.
func TestCircuitIncidentFollowsARequest(t *testing.T) {
	t.Parallel()
	w := newTestLeader(t)
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8, RequestTo: []string{"noc@provider.example"}}
	put := func(c policy.Change) {
		t.Helper()
		if err := w.Put(c); err != nil {
			t.Fatal(err)
		}
	}
	put(&policy.PutDocument{Document: u})
	flood := ntpFlood("192.0.2.9/32", 8)
	in := w.holdLoad(10, 40*time.Second, flood)
	if advice := in.GetAssessment().GetAdvice(); !strings.HasSuffix(advice, "tidegate upstream request transit-a --send") {
		t.Errorf("advice = %q, want it to end with the command that sends the request", advice)
	}
	request := record.ProviderRequest{
		Upstream: u.Name, Number: 1, By: "operator/olga", Queued: w.now, Text: "Subject: x\n\n  dst 192.0.2.9/32 proto udp => discard\n",
	}
	const to = "noc@provider.example"
	for _, step := range []struct {
		name                         string
		delivery                     record.ProviderDelivery
		gigabits                     float64
		advice, progress, inTimeline string
	}{
		{"failed", record.ProviderDelivery{To: to, Problem: "refused", Failed: w.now}, 10, "Request 1 has not reached", "tidegate keeps trying", "is delayed"},
		{"accepted", record.ProviderDelivery{To: to, Accepted: w.now}, 10, "was sent request 1", "The circuit was full", "was accepted for " + to},
		{"recovered", record.ProviderDelivery{To: to, Accepted: w.now}, 3, "", "The circuit has room", "dst 192.0.2.9/32 proto udp"},
	} {
		request.Deliveries = []record.ProviderDelivery{step.delivery}
		put(&policy.PutProviderRequest{Request: request})
		flood.BitsPerSecond = (step.gigabits - 2.9) * 1e9
		in = w.holdLoad(step.gigabits, 15*time.Second, flood)
		progress := incident.ProviderProgress(w.State(), u, w.reading(step.gigabits, 0).Load, in, w.now)
		detailed := w.store.Incident(in.GetId(), false)
		var timeline string
		for _, e := range detailed.GetTimeline() {
			timeline += e.GetText() + " " + e.GetDetail() + "\n"
		}
		if !strings.Contains(in.GetAssessment().GetAdvice(), step.advice) || !strings.Contains(fmt.Sprint(progress.GetDelivery(), progress.GetCircuit()), step.progress) {
			t.Errorf("%s: advice %q and progress %v, want %q and %q", step.name, in.GetAssessment().GetAdvice(), progress, step.advice, step.progress)
		}
		if !strings.Contains(timeline, step.inTimeline) || strings.Count(timeline, "operator/olga sent") != 1 || progress.GetRemovalDue() {
			t.Errorf("%s: want no removal yet, and the request once with %q in the timeline:\n%s", step.name, step.inTimeline, timeline)
		}
	}
	w.now = w.now.Add(time.Hour)
	for gigabits, due := range map[float64]bool{3: true, 10: false} {
		progress := incident.ProviderProgress(w.State(), u, w.reading(gigabits, 0).Load, nil, w.now)
		if progress.GetRemovalDue() != due || strings.HasSuffix(progress.GetAdvice(), "--remove --send") != due {
			t.Errorf("an hour later at %v Gbit/s: progress = %v, want the offer to remove the filters: %t", gigabits, progress, due)
		}
	}
}
