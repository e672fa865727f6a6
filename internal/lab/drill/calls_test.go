package drill

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRecordOperatorActionsRecordsEachOnce checks that each of an operator's actions is recorded
// once, however often it is polled. A wrong action misses the objective, and a later correct one
// still meets it.
func TestRecordOperatorActionsRecordsEachOnce(t *testing.T) {
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	after := func(s int) *timestamppb.Timestamp { return timestamppb.New(began.Add(time.Duration(s) * time.Second)) }
	// The call comes at 1 s and asks for a withdrawal. The operator starts M2 at 2 s, which is
	// wrong, and withdraws M1 at 3 s.
	call := &CallStep{Name: "names-are-gone", Expect: Withdraw, On: "203.0.113.53", Within: 3 * time.Second}
	p := &scenarioRun{testbed: &Testbed{cfg: Config{People: true}}, began: began, record: &Record{}, calls: []*pendingCall{{CallStep: call, at: began.Add(time.Second)}}}
	wrong := &pb.Mitigation{Id: "M2", Targets: []string{"203.0.113.53/32"}, Origin: "operator", By: "operator/alice", Created: after(2)}
	right := &pb.Mitigation{Id: "M1", Targets: []string{"203.0.113.53/32"}, Created: after(0), End: "withdrawn", EndedBy: "operator/alice", EndedAt: after(3)}
	judge := func() Outcome {
		r := *p.record
		r.Events = append([]Event{{At: seconds(1), Kind: Called, Name: call.Name}}, r.Events...)
		r.Objectives = []Objective{{Measure: Reaction, Of: call.Name, Want: "withdraw", Within: seconds(3)}}
		return EvaluateRun(&r).Outcomes[0]
	}
	for range 3 { // The same mitigation is polled repeatedly.
		p.recordOperatorActions(wrong)
	}
	if got := judge(); got.Met || got.Got != "start after 1.00 s, by operator/alice" {
		t.Errorf("after the wrong action: outcome %q, Met = %t; want 'start after 1.00 s, by operator/alice', false", got.Got, got.Met)
	}
	for range 3 {
		p.recordOperatorActions(right)
	}
	if got := judge(); !got.Met || got.Got != "withdraw after 2.00 s, by operator/alice" {
		t.Errorf("after the expected action: outcome %q, Met = %t; want 'withdraw after 2.00 s, by operator/alice', true", got.Got, got.Met)
	}
	if n := len(slices.DeleteFunc(p.record.Events, func(e Event) bool { return e.Kind != Acted })); n != 2 {
		t.Errorf("got %d Acted events, want 2", n)
	}
}
