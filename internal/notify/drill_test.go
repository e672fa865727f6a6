package notify

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	notMitigatedPage = "TidegateAttackNotMitigated"
	drillTarget      = "203.0.113.10/32"
)

// sendDrillSignal reports an attack with the drill flag, which the policy "dns" would mitigate.
func (w *circuitFixture) sendDrillSignal(id string, facts incident.Facts) {
	w.t.Helper()
	s := attack.Signal{
		Source: "flowmon", AttackID: id, Seq: 1, Kind: attack.SignalStart, Vector: attack.VectorDNSAmplification,
		Targets: prefixes(drillTarget), BitsPerSecond: 9e9, Confidence: 1, Drill: true,
	}
	verdicts, err := w.Node("n1").Report(w.t.Context(), "detector/flowmon", []attack.Signal{s})
	if err != nil {
		w.t.Fatal(err)
	}
	w.store.Add(w.State(), &s, verdicts[0], w.State().At(), facts)
}

// pagingCustomers returns the sorted customer labels of the alerts that are paging now.
func (w *circuitFixture) pagingCustomers() (customers []string) {
	for _, a := range w.notifier.sent {
		if a.IsPage() {
			customers = append(customers, a.Labels["customer"])
		}
	}
	slices.Sort(customers)
	return customers
}

// TestDrillPagesOnceAndEnds checks that a drill raises one page that says it is a drill, starts no
// mitigation, is not listed as an attack, and ends by itself.
func TestDrillPagesOnceAndEnds(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.sendDrillSignal(incident.DrillAttackID, incident.Facts{})
	w.run(usualLoad, 5)
	w.wantPaged("after 5 seconds", notMitigatedPage)
	for _, page := range w.pages {
		if summary := page.Annotations["summary"]; !strings.HasPrefix(summary, "Drill (simulated): ") {
			t.Errorf("the page says %q, want it to begin with \"Drill (simulated): \"", summary)
		}
	}
	if active := slices.Collect(w.State().Active()); len(active) > 0 {
		t.Errorf("active mitigations = %v, want none", active)
	}
	// Customers' mail and the flow analysis read these two lists.
	victims, _ := w.store.Victims(w.State(), w.State().At())
	if attacks := w.store.Attacks(w.State(), w.State().At()); len(attacks)+len(victims) > 0 {
		t.Errorf("attacks = %v and victims = %v, want none", attacks, victims)
	}
	w.run(usualLoad, int(incident.DrillDuration.Seconds()))
	w.wantPaged("after the drill", notMitigatedPage)
	if paging := w.pagingCustomers(); len(paging) > 0 {
		t.Errorf("after the drill, %q still page, want none", paging)
	}
}

// TestRealAttackPagesDuringADrill checks that a real attack with the target and the attack ID of a
// drill has its own page and thread, and outlasts the drill.
func TestRealAttackPagesDuringADrill(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.sendDrillSignal(incident.DrillAttackID, incident.Facts{})
	w.run(usualLoad, 1)
	// No policy covers GRE floods, so the real attack on uni-a pages as not mitigated. The page of
	// the drill has DrillID in place of a customer.
	w.sendSignal(incident.DrillAttackID, "gre_flood", 2, attack.SignalStart, drillTarget)
	w.run(usualLoad, 20)
	if diff := cmp.Diff([]string{incident.DrillID, "uni-a"}, w.pagingCustomers()); diff != "" {
		t.Fatalf("paging customers during the drill (-want +got):\n%s", diff)
	}
	if thread := w.pages[0].Labels[threadLabel]; thread == w.pages[1].Labels[threadLabel] {
		t.Errorf("both pages have the thread %q, want different threads", thread)
	}
	w.run(usualLoad, int(incident.DrillDuration.Seconds()))
	if diff := cmp.Diff([]string{"uni-a"}, w.pagingCustomers()); diff != "" {
		t.Errorf("paging customers after the drill (-want +got):\n%s", diff)
	}
}

// TestDrillDoesNotHideUnreportedHarm checks that harm on the drill's target is listed as an attack.
// A real report on that target would take its place.
func TestDrillDoesNotHideUnreportedHarm(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.sendDrillSignal(incident.DrillAttackID, incident.Facts{})
	w.store.SetHarms([]*pb.Harm{{Customer: "uni-a", Target: drillTarget, Since: timestamppb.New(w.State().At())}})
	rows := w.store.AllMergedAttacks(w.State(), "", w.State().At())
	if len(rows) != 1 || rows[0].Customer != "uni-a" {
		t.Errorf("AllMergedAttacks() = %+v, want one attack on uni-a", rows)
	}
}

// TestDrillFlagAloneStartsNoDrill checks that a signal with the drill flag opens no drill incident
// if its attack ID is not DrillAttackID, or if it reports a real attack in observe mode.
func TestDrillFlagAloneStartsNoDrill(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		id    string
		facts incident.Facts
	}{
		"another attack ID":             {"a-1", incident.Facts{}},
		"a real attack in observe mode": {incident.DrillAttackID, incident.Facts{ObserveMode: true}},
	} {
		w := newCircuitFixture(t)
		w.sendDrillSignal(row.id, row.facts)
		w.run(usualLoad, 2)
		if incidents := w.store.Snapshot(); slices.ContainsFunc(incidents, incident.IsDrill) {
			t.Errorf("%s: incidents = %v, want no drill", name, incidents)
		}
	}
}

// TestDrillContinuesOnANewLeader checks that a follower receives the drill, and does not page again
// when it becomes the leader.
func TestDrillContinuesOnANewLeader(t *testing.T) {
	t.Parallel()
	w := newCircuitFixture(t)
	w.sendDrillSignal(incident.DrillAttackID, incident.Facts{})
	w.run(usualLoad, 5)
	follower := incident.New(incident.Config{})
	follower.Apply(w.State(), w.store.RecordStep(w.State(), nil, w.State().At()))
	follower.Tick(w.State(), false, w.State().At())
	w.useStore(follower)
	w.run(usualLoad, 10)
	if diff := cmp.Diff([]string{incident.DrillID}, w.pagingCustomers()); diff != "" {
		t.Errorf("paging customers on the new leader (-want +got):\n%s", diff)
	}
	for _, page := range w.pages {
		if diff := cmp.Diff(w.pages[0].Labels, page.Labels); diff != "" {
			t.Errorf("labels of the page (-old leader +new leader):\n%s", diff)
		}
	}
}
