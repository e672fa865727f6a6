package api_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ladderPolicy returns a policy with two escalation steps.
func ladderPolicy() *pb.Policy {
	return &pb.Policy{Name: "climbing", Priority: 9, Vectors: []string{"ntp_amplification"}, Quiet: durationpb.New(2 * time.Minute), Relax: "auto", Ladder: []*pb.Step{
		{Action: &pb.Action{Rate: "8Mbps"}},
		{Action: &pb.Action{Discard: true}, After: durationpb.New(3 * time.Minute), MinConfidence: 0.5},
	}}
}

func putPolicy(t *testing.T, l *lab, id string, p *pb.Policy) error {
	t.Helper()
	_, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root")).Apply(t.Context(), &pb.ApplyRequest{
		RequestId: id, Reason: "test", Documents: []*pb.Document{{Document: &pb.Document_Policy{Policy: p}}},
	})
	return err
}

// TestMitigationShowsEscalationStepAndHistory checks that a policy's escalation steps are returned
// as they were applied, and that a mitigation reports its current step, its next step and its
// history.
func TestMitigationShowsEscalationStepAndHistory(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	if err := putPolicy(t, l, "climbing", ladderPolicy()); err != nil {
		t.Fatal(err)
	}
	got, err := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "eve")).GetDocument(t.Context(),
		&pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Policy", Name: "climbing"}})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(ladderPolicy(), got.GetDocument().GetPolicy(), protocmp.Transform()); diff != "" {
		t.Errorf("policy (-want +got):\n%s", diff)
	}
	// Two attacks on one host share M1. Its first step is the rate limit of ladderPolicy, and the
	// discard step is due 3 minutes later.
	detector := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	for i, id := range []string{"a", "b"} {
		r, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{{
			AttackId: id, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.9/32"}, Vector: "ntp_amplification",
		}}})
		if err != nil || r.GetVerdicts()[0].GetMitigation() != "M1" {
			t.Fatalf("Report(signal %d) = %v, %v; want mitigation M1", i, r, err)
		}
	}
	m, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "eve")).Get(t.Context(), &pb.GetRequest{Id: "M1"})
	if err != nil {
		t.Fatal(err)
	}
	x := m.GetMitigation()
	if diff := cmp.Diff(ladderPolicy().GetLadder(), x.GetLadder(), protocmp.Transform()); diff != "" {
		t.Errorf("ladder (-want +got):\n%s", diff)
	}
	if x.GetStep() != 1 || x.GetNext() != 2 || x.GetNextStep().AsTime().Sub(x.GetCreated().AsTime()) != 3*time.Minute {
		t.Errorf("got step %d, next step %d at %v; want step 1, next step 2 at 3m after %v", x.GetStep(), x.GetNext(), x.GetNextStep(), x.GetCreated())
	}
	if x.GetQuietTime().AsDuration() != 2*time.Minute || x.GetPhase() != "active" {
		t.Errorf("got phase %s, hold-down time %v; want active, 2m", x.GetPhase(), x.GetQuietTime())
	}
	h := x.GetHistory()
	if len(h) != 2 || h[0].GetWhat() != "started" || h[0].GetBy() != "detector/fnm" || !strings.HasPrefix(h[0].GetText(), "step 1 of 2, rate 8Mbps: ") ||
		h[1].GetWhat() != "merged" || h[1].GetIndex() == 0 || !strings.Contains(h[1].GetText(), `"b" of fnm became cause 2`) {
		t.Errorf("history = %v, want a start at step 1 of 2 by detector/fnm, then the merge of attack b", h)
	}
}

// TestMitigationDoesNotEscalateForManualOnlyCustomer checks that a mitigation has no next step, and
// states why, once its customer has opted out of automatic mitigation.
func TestMitigationDoesNotEscalateForManualOnlyCustomer(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	if err := putPolicy(t, l, "climbing", ladderPolicy()); err != nil {
		t.Fatal(err)
	}
	if _, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{{
		AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.9/32"}, Vector: "ntp_amplification",
	}}}); err != nil {
		t.Fatal(err)
	}
	inventory := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	mitigations := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "eve"))
	shown := func() *pb.Mitigation {
		r, err := mitigations.Get(t.Context(), &pb.GetRequest{Id: "M1"})
		if err != nil {
			t.Fatal(err)
		}
		return r.GetMitigation()
	}
	before := shown()
	if before.GetNextStep() == nil || before.GetBlocked() != "" {
		t.Fatalf("before the opt-out: next step %v, blocked by %q; want a next step that is not blocked", before.GetNextStep(), before.GetBlocked())
	}
	owner, err := inventory.GetDocument(t.Context(), &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: before.GetCustomer()}})
	if err != nil {
		t.Fatal(err)
	}
	owner.GetDocument().GetCustomer().Mitigation = "manual"
	if _, err := inventory.Apply(t.Context(), &pb.ApplyRequest{RequestId: "manual", Reason: "test", Documents: []*pb.Document{owner.GetDocument()}}); err != nil {
		t.Fatal(err)
	}
	if m := shown(); m.GetNextStep() != nil || m.GetNext() != 0 || m.GetBlockedCode() != string(reason.CustomerOptedOut) || !strings.Contains(m.GetBlocked(), "manually only") {
		t.Errorf("after the opt-out: next step %v, blocked by %s: %q; want no next step, blocked by %s", m.GetNextStep(), m.GetBlockedCode(), m.GetBlocked(), reason.CustomerOptedOut)
	}
}

// TestEndingMitigationIsListedAndWithdrawable checks a mitigation whose attack has ended. It must
// be listed in phase "ending", with the time until which it stays announced, and an operator must
// be able to withdraw it earlier.
func TestEndingMitigationIsListedAndWithdrawable(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	if err := putPolicy(t, l, "climbing", ladderPolicy()); err != nil {
		t.Fatal(err)
	}
	detector := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	for _, sig := range []*pb.Signal{
		{AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.9/32"}, Vector: "ntp_amplification"},
		{AttackId: "a", Seq: 2, Kind: pb.SignalKind_SIGNAL_KIND_END},
	} {
		if _, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{sig}}); err != nil {
			t.Fatal(err)
		}
	}
	client := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
	list, err := client.List(t.Context(), &pb.ListRequest{})
	if err != nil || len(list.GetMitigations()) != 1 {
		t.Fatalf("List() = %v, %v; want 1 mitigation", list, err)
	}
	if m := list.GetMitigations()[0]; m.GetPhase() != "ending" || m.GetEndsAt() == nil || len(m.GetRouters()) == 0 {
		t.Errorf("got phase %s, ends_at %v, routers %v; want phase ending with an end time and routers", m.GetPhase(), m.GetEndsAt(), m.GetRouters())
	}
	r, err := client.Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w", Reason: "quiet enough", Id: "M1"})
	if err != nil || r.GetMitigation().GetPhase() != "over" {
		t.Errorf("Withdraw() = %v, %v; want phase over", r, err)
	}
}

// TestEscalationViolationsNameEachStep checks that all invalid steps are reported at once, each
// with its index and field.
func TestEscalationViolationsNameEachStep(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	bad := ladderPolicy()
	bad.Ladder[0].After = durationpb.New(0) // An explicit zero is valid.
	bad.Ladder[1].Action = &pb.Action{Rate: "0bps"}
	// The third step has no action and a negative delay.
	bad.Ladder = append(bad.Ladder, &pb.Step{After: durationpb.New(-time.Second)})
	var fields []string
	for _, f := range apierror.FieldViolations(putPolicy(t, l, "bad", bad)) {
		fields = append(fields, f.GetField())
	}
	if diff := cmp.Diff([]string{"ladder[1].action.rate", "ladder[2].action", "ladder[2].after"}, fields); diff != "" {
		t.Errorf("fields with violations (-want +got):\n%s", diff)
	}
}
