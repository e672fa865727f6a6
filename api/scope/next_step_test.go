package scope

import (
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestEscalatedMitigationReportsNextStepAndHoldTime checks the fields next and held_until of an
// escalated mitigation, as operators and customers see them. An upstream step is suspended
// periodically to test whether the attack continues. While it is suspended, it is the next step,
// even if other steps lie between. The field held_until is the time of the suspension or, if no
// rules are announced during the suspension, its end.
func TestEscalatedMitigationReportsNextStepAndHoldTime(t *testing.T) {
	now := time.Unix(1e9, 0)
	lifted := record.Hold{Step: 2, For: 30 * time.Minute, Until: now.Add(5 * time.Minute)}
	holds := record.Hold{Step: 2, For: 30 * time.Minute, Until: now.Add(30 * time.Minute)}
	// The field step is the current index in the ladder, or -1 if no step is active, and lives is
	// the remaining lifetime. The field want is the next step, counted from 1, and held is the time
	// until held_until. For both, 0 means none.
	for _, row := range []struct {
		name  string
		step  int
		hold  record.Hold
		lives time.Duration
		want  uint32
		held  time.Duration
	}{
		{"no step was lifted", 0, record.Hold{}, time.Hour, 2, 0},
		{"step 3 was lifted to step 1", 0, lifted, time.Hour, 3, 0},
		{"step 3 was lifted, and nothing is in its place", -1, lifted, time.Hour, 3, 5 * time.Minute},
		{"the last step holds", 2, holds, time.Hour, 0, 30 * time.Minute},
		{"it ends before the last step is lifted", 2, holds, 20 * time.Minute, 0, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			m := &record.Mitigation{
				ID: 1, Customer: "uni-a", Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}, Origin: record.FromPolicy, Phase: record.Active,
				Action: attack.AskUpstream("transit-a"), Step: row.step, StepSince: now, Hold: row.hold, Expires: now.Add(row.lives),
				Ladder: []inventory.Step{
					{Action: attack.Action{Kind: attack.Discard}},
					{Action: attack.AskUpstream("transit-a/ntp"), After: time.Minute},
					{Action: attack.AskUpstream("transit-a"), After: 2 * time.Minute},
				},
			}
			if row.step == 0 {
				m.Action = m.Ladder[0].Action
			}
			s := policy.NewState()
			got := convert.MitigationProto(s, m)
			told := New(s, "uni-a").FilterMitigation(got)
			if got.GetNext() != row.want || told.GetNext() != row.want || (got.GetNextStep() == nil) != (row.want == 0) {
				t.Errorf("next = %d at %v, and %d for the customer; want %d", got.GetNext(), got.GetNextStep(), told.GetNext(), row.want)
			}
			var held *timestamppb.Timestamp
			if row.held != 0 {
				held = timestamppb.New(now.Add(row.held))
			}
			if !proto.Equal(got.GetHeldUntil(), held) || !proto.Equal(told.GetHeldUntil(), held) {
				t.Errorf("held_until = %v, and %v for the customer; want %v", got.GetHeldUntil(), told.GetHeldUntil(), held)
			}
		})
	}
}
