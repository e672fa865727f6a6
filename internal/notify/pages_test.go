package notify

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (w *world) wantPages(when string, want ...string) {
	w.t.Helper()
	now := w.State().At()
	w.book.Tick(w.State(), true, now.Add(-10*time.Second)) // a new leader first catches up
	w.book.Tick(w.State(), true, now)
	var got []string
	for _, a := range TrafficAlerts(w.State(), w.book, now) {
		if a.IsPage() {
			got = append(got, a.Labels["alertname"])
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		w.t.Errorf("%s (-want +got):\n%s", when, diff)
	}
}

func TestIncidentPagesOnce(t *testing.T) {
	t.Parallel()
	const leak = "TidegateAttackGetsThrough"
	w := newWorld(t)
	estimate := func(e incident.Effect) {
		w.book.Publish(incident.Effects{Attacks: map[incident.Key]*incident.Effect{{Source: "flowmon", ID: "a"}: &e}})
	}
	w.report("a", "dns_amplification", 42, attack.SignalStart, "203.0.113.10/32")
	estimate(incident.Effect{Leaks: true, Health: incident.Online})
	w.wantPages("a leak, and the customer is online")
	estimate(incident.Effect{Leaks: true})
	w.wantPages("the evidence is gone", leak)
	w.book.SetHarms([]*pb.Harm{{Customer: "uni-a"}})
	w.wantPages("harm is found too", leak)
	estimate(incident.Effect{})
	w.wantPages("only the harm is left", leak)
	w.book.SetHarms([]*pb.Harm{{Customer: "uni-a", Recovering: true}})
	w.wantPages("the recovery is not confirmed", leak)
	estimate(incident.Effect{Health: incident.Online})
	w.wantPages("the customer is back")
}

func TestLosingAllRoutersPages(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	now := w.State().At()
	w.book.SetLacking(incident.Lacking{incident.AnyMitigation: {"edge1": {}}}, now)
	w.wantPages("it may reconnect")
	w.book.SetLacking(incident.Lacking{incident.AnyMitigation: {"edge1": {}}}, now.Add(30*time.Second))
	w.wantPages("it has not", "TidegateRouterWithoutSession")
	w.book.SetLacking(nil, now.Add(time.Minute))
	w.wantPages("it is back")
}
