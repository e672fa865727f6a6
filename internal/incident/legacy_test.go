package incident_test

import (
	"math"
	"testing"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestFactsOfIgnoresInvalidFields checks that facts come only from a signal's valid fields, and never
// from its attack ID.
func TestFactsOfIgnoresInvalidFields(t *testing.T) {
	for name, row := range map[string]struct {
		signal *pb.Signal
		want   incident.Facts
	}{
		"an ID like a collector's":           {&pb.Signal{AttackId: "flows-203.0.113.9-1798677957-d475", Drill: true}, incident.Facts{}},
		"any detector in observe mode":       {&pb.Signal{AttackId: "7", Drill: true, ObserveMode: true}, incident.Facts{ObserveMode: true}},
		"invalid contradiction and capacity": {&pb.Signal{Contradiction: "<b>", MeasuredCapacityBitsPerSecond: math.NaN()}, incident.Facts{}},
	} {
		if got := incident.FactsOf(row.signal); got != row.want {
			t.Errorf("%s: FactsOf() = %+v, want %+v", name, got, row.want)
		}
	}
}

// TestFromLegacySummariesPreservesHadRules converts two attack summaries of an older node, of which
// only the first shows that rules were announced. HadRules must still be true for the resulting
// incident.
func TestFromLegacySummariesPreservesHadRules(t *testing.T) {
	for _, first := range []*pb.Attack{{State: pb.AttackState_ATTACK_STATE_HELD}, {WhyCode: string(incident.GetsThroughCode)}} {
		all := incident.FromLegacySummaries([]*pb.AttackSummary{{Attack: first}, {Attack: &pb.Attack{State: pb.AttackState_ATTACK_STATE_OPEN}}})
		if len(all) != 1 || !incident.HadRules(all[0]) {
			t.Errorf("first attack %v: FromLegacySummaries() = %v, want one incident for which HadRules is true", first, all)
		}
	}
}
