package upstream

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestLateSamplesDoNotRuleOutAFlood checks that an analysis without a flood counts as conclusive
// only if its samples account for the load of the full circuit.
func TestLateSamplesDoNotRuleOutAFlood(t *testing.T) {
	cluster := apitest.NewCluster(time.Now(), controller.Member{ID: "n1"})
	if err := cluster.Put(&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8}}); err != nil {
		t.Fatal(err)
	}
	load := record.LinkLoad{Upstream: "transit-a", Rate: 10e9 / 8}
	for received, want := range map[float64]string{9.5e9: "", 4e9: "the flow samples show only 40 % of the load"} {
		if got := whyInconclusive(cluster.State(), &transit.Analysis{Received: received}, load); got != want {
			t.Errorf("whyInconclusive() with %g bit/s sampled = %q, want %q", received, got, want)
		}
	}
}

// TestSamplesProveSpareCapacityOnlyIfTheyExplainTheLoad checks when an analysis may replace a
// measurement of a circuit of 10 Gbit/s whose last load was 4 Gbit/s. The samples must either show
// seconds of overload, or be timely, account for that load and show spare capacity.
func TestSamplesProveSpareCapacityOnlyIfTheyExplainTheLoad(t *testing.T) {
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8}
	now := time.Unix(1e9, 0)
	for name, row := range map[string]struct {
		analysis transit.Analysis
		want     bool
	}{
		"room":                  {transit.Analysis{Timely: true, Received: 5e9}, true},
		"late samples":          {transit.Analysis{Received: 5e9}, false},
		"missing samples":       {transit.Analysis{Timely: true, Received: 1e9}, false},
		"full without a reason": {transit.Analysis{Timely: true, Received: 10e9}, false},
		"full of floods":        {transit.Analysis{Timely: true, Received: 10e9, Overloaded: []time.Time{now}}, true},
	} {
		row.analysis.To = now
		if got := sampledUntil(u, &row.analysis, record.LinkLoad{Rate: 4e9 / 8}).Equal(now); got != row.want {
			t.Errorf("%s: conclusive = %v, want %v", name, got, row.want)
		}
	}
}
