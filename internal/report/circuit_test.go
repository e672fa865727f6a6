package report

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// harmedDuring returns an incident that was harmed from its start to its end.
func harmedDuring(id string, from, until *timestamppb.Timestamp) *pb.Incident {
	length := durationpb.New(until.AsTime().Sub(from.AsTime()))
	return &pb.Incident{Id: id, Began: from, Ended: until, HarmedFor: length, HarmPeriods: []*pb.HarmPeriod{{From: from, Until: until, HarmedFor: length}}}
}

// fullCircuit returns a circuit that is full for five minutes, and three incidents of customers. The
// circuit explains that of School B, which lasts longer, and not those of Laboratory C.
func fullCircuit() []*pb.Incident {
	circuit := harmedDuring("I20261102-000000-00000001", november(2, 0), november(2, 300))
	circuit.Kind = pb.IncidentKind_INCIDENT_KIND_CIRCUIT
	circuit.Timeline = []*pb.IncidentEvent{{At: november(2, 0), Text: "the circuit has filled"}}
	school := harmedDuring("I20261102-000100-00000002", november(2, 60), november(2, 600))
	school.Customer = "school-b"
	school.CustomerName = "School B"
	later := harmedDuring("I20261109-000000-00000003", november(9, 0), november(9, 60))
	elsewhere := harmedDuring("I20261102-000000-00000004", november(2, 0), november(2, 60))
	later.Customer = "lab-c"
	elsewhere.Customer = "lab-c"
	for _, in := range []*pb.Incident{circuit, school, later} {
		in.Upstream = "transit-b"
	}
	return []*pb.Incident{circuit, school, later, elsewhere}
}

// checkInOrder checks that the report in format f contains the parts in the given order.
func checkInOrder(t *testing.T, r *Report, f Format, parts ...string) {
	t.Helper()
	var b strings.Builder
	if err := r.Write(&b, f); err != nil {
		t.Fatal(err)
	}
	rest := b.String()
	for _, part := range parts {
		var found bool
		if _, rest, found = strings.Cut(rest, part); !found {
			t.Fatalf("%s report lacks %q, want %q in this order:\n%s", f, part, parts, &b)
		}
	}
}

func TestReportBeginsWithFullCircuits(t *testing.T) {
	r := overviewFor(t, fullCircuit()...)
	want := []CustomerBehind{{ID: "school-b", Name: "School B", Incidents: []string{"I20261102-000100-00000002"}, Measured: true, OfflineMinutes: 4}}
	if len(r.Circuits) != 1 || r.Overview.Incidents != 3 || r.Overview.Harm.Minutes != 11 {
		t.Fatalf("circuits = %+v, overview = %+v; want 1 circuit, and 3 incidents with 11 minutes of harm", r.Circuits, r.Overview)
	}
	if diff := cmp.Diff(want, r.Circuits[0].Customers); diff != "" {
		t.Errorf("customers behind the circuit (-want +got):\n%s", diff)
	}
	checkInOrder(t, r, HTML, "transit-b: full for 5.0 min", "School B", "4.0", "Minutes of harm")
	checkInOrder(t, r, Markdown, "transit-b: full for 5.0 min", "| School B | 4.0 | 0.0 |", "Minutes of harm")
	checkInOrder(t, r, CSV, "transit circuit transit-b", ",transit-b,300,", "School B", ",540,0,,transit-b,")
	r.OverviewOnly = false
	checkInOrder(t, r, CSV, "transit circuit transit-b", "full for 5.0 min")
}

func TestReportOnOneIncident(t *testing.T) {
	all := fullCircuit()
	for first, parts := range [][]string{
		{"transit-b: full for 5.0 min", "School B", "circuit has filled"},
		{"School B: no rule", "9.0 min", "transit-b"},
	} {
		q := Query{IDs: []string{all[first].GetId()}}
		r, err := Collect(t.Context(), API{Cluster: &fakeNode{}, Inventory: &fakeNode{}, Incidents: fakeIncidentClient{all: all[first:]}}, q, november(40, 0).AsTime())
		if err != nil {
			t.Fatal(err)
		}
		checkInOrder(t, r, HTML, append(q.IDs, parts...)...)
		checkInOrder(t, r, Markdown, append(q.IDs, parts...)...)
		checkInOrder(t, r, CSV, q.IDs...)
	}
}

// TestPeriodCountsOnlyItsOwnHarm has an ongoing incident that did harm for one minute before November
// and for two in it.
func TestPeriodCountsOnlyItsOwnHarm(t *testing.T) {
	in := harmedDuring("I1", november(1, -60), november(1, 120))
	in.Ended = nil
	now := november(3, 0).AsTime()
	for day, want := range map[int]float64{0: 1, 1: 2, 2: 0, 5: 0} {
		q := Query{Since: november(day, 0).AsTime(), Until: november(day, 0).AsTime().Add(24 * time.Hour), OverviewOnly: true}
		r, err := Collect(t.Context(), API{Cluster: &fakeNode{}, Incidents: fakeIncidentClient{all: []*pb.Incident{in}}}, q, now)
		if err != nil {
			t.Fatal(err)
		}
		if r.Overview.Harm.Minutes != want || (day == 5 && r.Overview.Incidents > 0) {
			t.Errorf("day %d: overview = %+v, want %g minutes of harm, and no incident in the future", day, r.Overview, want)
		}
		checkInOrder(t, r, HTML, "Minutes of harm")
	}
}

// TestCircuitListsEveryCustomer has 25 customers without an incident, and one with two incidents at
// the same time.
func TestCircuitListsEveryCustomer(t *testing.T) {
	all := fullCircuit()[:2]
	all = append(all, proto.CloneOf(all[1]))
	api := API{Cluster: &fakeNode{}, Inventory: &fakeNode{mitigations: 25}, Incidents: fakeIncidentClient{all: all}}
	for listed, q := range map[int]Query{26: {IDs: []string{all[0].GetId()}}, maxShownBehind: {OverviewOnly: true}} {
		r, err := Collect(t.Context(), api, q, november(40, 0).AsTime())
		if err != nil {
			t.Fatal(err)
		}
		if c := r.Circuits[0]; len(c.Customers) != listed || c.More != 26-listed {
			t.Errorf("query %+v lists %d customers and omits %d, want %d of 26", q, len(c.Customers), c.More, listed)
		}
		checkInOrder(t, r, Markdown, "| School B | 5.0 | 0.0 |", "| Institute c25 | not measured | 5.0 |")
	}
}
