package record_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/testing/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestIncidentsAndAlertsAreRecordedWhenTheyChange checks that a status, a severity and the number of
// alerts each cause a line when they change, whereas sentences, rates and the order of the input do
// not.
func TestIncidentsAndAlertsAreRecordedWhenTheyChange(t *testing.T) {
	incident := func(customer, status, why string) *pb.Incident {
		return &pb.Incident{Id: "I-" + customer, Customer: customer, Status: status, Why: why, BitsPerSecond: float64(len(why))}
	}
	alert := func(severity string) map[string]string {
		return map[string]string{"alertname": "Harmed", "severity": severity, "customer": "a"}
	}
	r := record.New()
	scenarioOf := func(string) string { return "flood" }
	for second, now := range []struct {
		incidents []*pb.Incident
		alerts    []map[string]string
	}{
		{[]*pb.Incident{incident("b", "protected", "x"), incident("a", "protected", "x")}, []map[string]string{alert("info")}},
		{[]*pb.Incident{incident("a", "protected", "reworded"), incident("b", "protected", "x")}, []map[string]string{alert("info")}},
		{[]*pb.Incident{incident("a", "needs_you", "x")}, []map[string]string{alert("page")}},
		{[]*pb.Incident{incident("a", "needs_you", "x")}, []map[string]string{alert("page"), alert("page")}},
		{[]*pb.Incident{incident("a", "over", "x")}, nil},
	} {
		r.AddIncidents(second, now.incidents, scenarioOf)
		r.AddAlerts(second, now.alerts, scenarioOf)
	}
	dir := t.TempDir()
	if err := r.Write(dir); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(filepath.Join(dir, "flood.incidents"))
	if err != nil {
		t.Fatal(err)
	}
	const want = `0 i1 incident customer=a status=protected
0 i2 incident customer=b status=protected
0 alert + info Harmed a
2 i1 incident status=needs_you
2 alert - info Harmed a
2 alert + page Harmed a
3 alert + page Harmed a
4 i1 incident status=over
4 alert - page Harmed a
4 alert - page Harmed a
`
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("recorded incidents (-want +got):\n%s", diff)
	}
}
