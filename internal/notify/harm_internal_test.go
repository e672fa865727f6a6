package notify

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestAHarmedCustomerPagesWithoutAReport(t *testing.T) {
	store := incident.New(incident.Config{})
	store.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Target: "203.0.113.9/32"}})
	var got []string
	for _, a := range ofCluster(policy.NewState(), store, time.Now()) {
		if a.Labels["severity"] == page {
			got = append(got, a.Labels["alertname"]+": "+a.Annotations["summary"])
		}
	}
	if diff := cmp.Diff([]string{"TidegateCustomerHarmed: uni-a is harmed: its line is full."}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
