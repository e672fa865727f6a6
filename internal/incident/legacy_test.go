package incident_test

import (
	"math"
	"testing"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestMatchesAttackIDAcceptsIDsOfOtherCollectors checks that MatchesAttackID accepts another
// collector's ID for the same attack: one with the same address and suffix, and nearly the same
// start time.
func TestMatchesAttackIDAcceptsIDsOfOtherCollectors(t *testing.T) {
	// The ID consists of the address, the start in Unix seconds, four random hex digits and a
	// suffix. The starts may differ by up to 30 seconds.
	const listed = "flows-2001:db8::1-1798677957-d475-rest"
	for id, want := range map[string]bool{
		listed:                                   true,
		"flows-2001:db8::1-1798677959-3a16-rest": true,
		"flows-2001:db8::1-1798677957-d475":      false,
		"flows-2001:db8::2-1798677957-d475-rest": false,
		"flows-2001:db8::1-1798670000-3a16-rest": false,
		"4711":                                   false,
	} {
		if got := incident.MatchesAttackID(&pb.Attack{AttackId: listed}, id); got != want {
			t.Errorf("MatchesAttackID(attack %s, %q) = %t, want %t", listed, id, got, want)
		}
	}
}

// TestFactsOfInfersLegacyFactsAndIgnoresInvalid checks that facts are inferred from an attack ID
// only if the ID has the complete form that older collectors used, and that invalid fields are
// ignored.
func TestFactsOfInfersLegacyFactsAndIgnoresInvalid(t *testing.T) {
	for name, row := range map[string]struct {
		signal *pb.Signal
		want   incident.Facts
	}{
		"an ID like a collector's": {&pb.Signal{AttackId: "flows-a"}, incident.Facts{}},
		"a drill with such an ID":  {&pb.Signal{AttackId: "flows-1", Drill: true}, incident.Facts{}},
		"an older collector": {
			&pb.Signal{AttackId: "flows-203.0.113.9-1798677957-d475", Drill: true}, incident.Facts{AllVectors: true, ObserveMode: true},
		},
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
