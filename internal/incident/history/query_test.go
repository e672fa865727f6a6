package history

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestFilterSinceComparesEndOfTraffic checks that Filter.Since is compared with the time at which
// the traffic stopped. A filter by mitigation uses the later end of the record instead.
func TestFilterSinceComparesEndOfTraffic(t *testing.T) {
	stopped := time.Unix(1_800_000_000, 0)
	in := &pb.Incident{QuietSince: timestamppb.New(stopped), Ended: timestamppb.New(stopped.Add(time.Hour)), Mitigations: []string{"M1"}}
	later := stopped.Add(time.Minute)
	for f, want := range map[*Filter]bool{{Since: stopped}: true, {Since: later}: false, {Since: later, Mitigation: "M1"}: true} {
		if got := f.matchesIncident(in); got != want {
			t.Errorf("filter %+v: matchesIncident() = %v, want %v", f, got, want)
		}
	}
}

func TestFilterSinceIncludesHarmAfterTheTraffic(t *testing.T) {
	stopped := time.Unix(1_800_000_000, 0)
	recovered := stopped.Add(10 * time.Minute)
	in := &pb.Incident{
		QuietSince: timestamppb.New(stopped), Ended: timestamppb.New(stopped.Add(time.Hour)),
		HarmPeriods: []*pb.HarmPeriod{{From: timestamppb.New(stopped), Until: timestamppb.New(recovered)}},
	}
	for since, want := range map[time.Time]bool{recovered.Add(-time.Minute): true, recovered.Add(time.Minute): false} {
		if got := (&Filter{Since: since}).matchesIncident(in); got != want {
			t.Errorf("since %v: matchesIncident() = %v, want %v", since, got, want)
		}
	}
}
