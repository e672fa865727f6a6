package api

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestIndexOfMostUrgent checks that a later, mitigated attack does not hide an earlier one on the same
// target that needs a person.
func TestIndexOfMostUrgent(t *testing.T) {
	ended := &pb.AttackSummary{Attack: &pb.Attack{Status: incident.NeedsYou}, Ended: timestamppb.Now()}
	mitigated := &pb.AttackSummary{Attack: &pb.Attack{Status: incident.Protected}}
	open := &pb.AttackSummary{Attack: &pb.Attack{Status: incident.NeedsYou}}
	for want, attacks := range [][]*pb.AttackSummary{{ended, ended}, {ended, mitigated}, {ended, mitigated, open}} {
		if got := indexOfMostUrgent(attacks); got != want {
			t.Errorf("indexOfMostUrgent(%v) = %d, want %d", attacks, got, want)
		}
	}
}
