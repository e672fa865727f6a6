package replication

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestShiftTimesConvertsAllButIncidents(t *testing.T) {
	noon := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	update := func(at time.Time) *pb.ShareTrafficRequest {
		return &pb.ShareTrafficRequest{
			At:        timestamppb.New(at),
			Attacks:   []*pb.ReportedAttack{{Attack: &pb.Attack{FirstReported: timestamppb.New(at)}}},
			Unreached: []*pb.UnreachedMitigation{{Since: timestamppb.New(at)}, {}},
			Circuits:  []*pb.Incident{{Began: timestamppb.New(noon)}},
		}
	}
	got := update(noon)
	ShiftTimes(got, 24*time.Hour)
	if diff := cmp.Diff(update(noon.Add(24*time.Hour)), got, protocmp.Transform()); diff != "" {
		t.Errorf("ShiftTimes() (-want +got):\n%s", diff)
	}
}
