package api_test

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestWithdrawAsLegitimateCreatesException checks that withdrawing a mitigation as legitimate
// traffic creates an exception, that detectors receive it without its author and reason, and that
// it can be removed once.
func TestWithdrawAsLegitimateCreatesException(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	if err := l.fake.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	conn := l.dial("n1", auth.Operator, "alice")
	mitigations := pb.NewMitigationServiceClient(conn)
	id := startMitigation(t, conn, "203.0.113.77").GetId()
	withdrawn, err := mitigations.Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w", Reason: "survey", Id: id, Legitimate: true})
	if err != nil || withdrawn.GetException().GetId() != id {
		t.Fatalf("Withdraw() = %v, %v; want exception %s", withdrawn, err, id)
	}
	list, err := mitigations.ListExceptions(t.Context(), &pb.ListExceptionsRequest{})
	if err != nil || len(list.GetExceptions()) != 1 || list.GetExceptions()[0].GetReason() != "survey" {
		t.Fatalf("ListExceptions() = %v, %v; want 1 exception with reason survey", list, err)
	}

	targets, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "flows")).ListTargets(t.Context(), &pb.ListTargetsRequest{})
	var told []*pb.Exception
	for _, target := range targets.GetTargets() {
		told = append(told, target.GetExceptions()...)
	}
	if err != nil || len(told) != 1 || len(told[0].GetMatches()) != 1 || told[0].GetBy()+told[0].GetReason() != "" {
		t.Errorf("exceptions sent to a detector = %v, %v; want one with 1 match, no author and no reason", told, err)
	}

	for i, want := range []codes.Code{codes.OK, codes.NotFound} {
		_, err := mitigations.RemoveException(t.Context(), &pb.RemoveExceptionRequest{RequestId: want.String(), Reason: "over", Id: id})
		if status.Code(err) != want {
			t.Errorf("RemoveException() call %d: error = %v, want %s", i+1, err, want)
		}
	}
}

// TestPlannedExceptionIsValidatedAndSentWhenDue checks exceptions for planned legitimate traffic.
// AddException must validate the rate and the sources. Collectors must receive an exception that
// starts in a second, but not one that starts in an hour, and the latter can be removed before it
// starts.
func TestPlannedExceptionIsValidatedAndSentWhenDue(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	if err := l.fake.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	conn := l.dial("n1", auth.Operator, "alice")
	// The function add plans an exception that starts after the duration ahead and allows the given
	// rate in bit/s.
	add := func(ahead time.Duration, rate float64, sources ...string) (*pb.AddExceptionResponse, error) {
		return pb.NewExceptionServiceClient(conn).AddException(t.Context(), &pb.AddExceptionRequest{
			RequestId: ahead.String(), Reason: "transfer", Targets: []string{"203.0.113.77"}, Match: "proto udp", Sources: sources,
			Starts: timestamppb.New(l.fake.State().At().Add(ahead)), Lifetime: durationpb.New(time.Hour), MaxBitsPerSecond: rate,
		})
	}
	_, noRate := add(0, math.NaN())
	_, otherFamily := add(0, 1e9, "2001:db8::1")
	_, noAddress := add(0, 1e9, "sender")
	for _, err := range []error{noRate, otherFamily, noAddress} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("AddException() with an invalid rate or source: error = %v, want InvalidArgument", err)
		}
	}
	later, errLater := add(time.Hour, 1e9)
	soon, errSoon := add(time.Second, 2e9, "198.18.0.1", "198.18.1.0/24")
	if err := errors.Join(errLater, errSoon); err != nil {
		t.Fatal(err)
	}
	targets, err := pb.NewSignalServiceClient(conn).ListTargets(t.Context(), &pb.ListTargetsRequest{})
	var told []string
	for _, target := range targets.GetTargets() {
		for _, x := range target.GetExceptions() {
			told = append(told, fmt.Sprint(x.GetId(), x.GetMatches(), x.GetMaxBitsPerSecond()))
		}
	}
	// The exception has one match for each of its two sources.
	want := soon.GetException().GetId() + "[src 198.18.0.1/32 proto udp src 198.18.1.0/24 proto udp] 2e+09"
	if err != nil || !slices.Equal(told, []string{want}) {
		t.Errorf("exceptions from ListTargets = %q, error %v; want %q", told, err, want)
	}
	removal := &pb.RemoveExceptionRequest{RequestId: "r", Reason: "cancelled", Id: later.GetException().GetId()}
	if _, err := pb.NewMitigationServiceClient(conn).RemoveException(t.Context(), removal); err != nil {
		t.Error(err)
	}
}
