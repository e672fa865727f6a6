package upstream

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/apitest"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/transit"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestLateSamplesDoNotRuleOutAFlood checks that an analysis without a flood counts as conclusive
// only if its samples account for the load of the full circuit.
func TestLateSamplesDoNotRuleOutAFlood(t *testing.T) {
	cluster := apitest.NewCluster(time.Now(), controller.Member{ID: "n1"})
	if err := cluster.Put(&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8}}); err != nil {
		t.Fatal(err)
	}
	load := policy.LinkLoad{Upstream: "transit-a", Rate: 10e9 / 8}
	for received, want := range map[float64]string{9.5e9: "", 4e9: "the flow samples show only 40 % of the load"} {
		if got := whyInconclusive(cluster.State(), &transit.Analysis{Received: received}, load); got != want {
			t.Errorf("whyInconclusive() with %g bit/s sampled = %q, want %q", received, got, want)
		}
	}
}
