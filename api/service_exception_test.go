package api_test

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestExceptions(t *testing.T) {
	l := newLab(t, "n1")
	l.load()
	if err := l.fake.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	conn := l.dial("n1", auth.Operator, "alice")
	mitigations := tidegatev1.NewMitigationServiceClient(conn)
	id := startMitigation(t, conn, "203.0.113.77").GetId()
	withdrawn, err := mitigations.Withdraw(t.Context(), &tidegatev1.WithdrawRequest{RequestId: "w", Reason: "survey", Id: id, Legitimate: true})
	if err != nil || withdrawn.GetException().GetId() != id {
		t.Fatalf("withdrawn: %v, %v", withdrawn, err)
	}
	list, err := mitigations.ListExceptions(t.Context(), &tidegatev1.ListExceptionsRequest{})
	if err != nil || len(list.GetExceptions()) != 1 || list.GetExceptions()[0].GetReason() != "survey" {
		t.Fatalf("listed: %v, %v", list, err)
	}

	targets, err := tidegatev1.NewSignalServiceClient(l.dial("n1", auth.Detector, "flows")).ListTargets(t.Context(), &tidegatev1.ListTargetsRequest{})
	var told []*tidegatev1.Exception
	for _, target := range targets.GetTargets() {
		told = append(told, target.GetExceptions()...)
	}
	if err != nil || len(told) != 1 || len(told[0].GetMatches()) != 1 || told[0].GetBy()+told[0].GetReason() != "" {
		t.Errorf("a detector is told %v, %v", told, err)
	}

	for i, want := range []codes.Code{codes.OK, codes.NotFound} {
		_, err := mitigations.RemoveException(t.Context(), &tidegatev1.RemoveExceptionRequest{RequestId: want.String(), Reason: "over", Id: id})
		if status.Code(err) != want {
			t.Errorf("removal %d: %v, want %s", i+1, err, want)
		}
	}
}
