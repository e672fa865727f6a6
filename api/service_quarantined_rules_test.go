package api_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// waitUntil waits up to a minute until the function cond returns true. It calls cond after each
// state update.
func (l *lab) waitUntil(what string, cond func() bool) {
	l.t.Helper()
	ctx, cancel := context.WithTimeoutCause(l.t.Context(), time.Minute, errors.New("timed out waiting for "+what))
	defer cancel()
	for {
		updated := l.nodes["n1"].ctrl.Updated()
		if cond() {
			return
		}
		select {
		case <-updated:
		case <-ctx.Done():
			l.t.Fatalf("the state did not meet the condition: %v", context.Cause(ctx))
		}
	}
}

// TestRuleQuarantineIsRecordedAndReleased checks that a rule quarantined by a follower's speaker is
// recorded in the raft log under that follower's name, that ListRules shows the quarantine, and
// that an operator can release it.
func TestRuleQuarantineIsRecordedAndReleased(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	alice := l.dial("n3", auth.Operator, "alice")
	started := startMitigation(t, alice, "203.0.113.9/32")
	var key flowspec.Key
	for k := range l.fake.State().Routes() {
		key = k
	}
	l.nodes["n2"].quarantined.Store(&[]wanted.Withheld{{Router: "edge1", Key: key, Code: wanted.RefusedQuarantined, Why: "code 3(update message error)"}})
	l.waitUntil("the record", func() bool { return l.fake.State().QuarantinedRuleCount() == 1 })
	l.nodes["n2"].quarantined.Store(nil)
	rules, err := pb.NewRuleServiceClient(alice).ListRules(t.Context(), &pb.ListRulesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	off := rules.GetRules()[0].GetKeptOff()
	if len(off) != 1 || off[0].GetRouter() != "edge1" || off[0].GetBy() != "member/n2" || off[0].GetSaid() != "code 3(update message error)" {
		t.Errorf("kept_off = %v, want one entry for edge1 by member/n2 with the router's error", off)
	}
	release := &pb.ReleaseRulesRequest{RequestId: "r1", Reason: "its software is new", Router: "edge1"}
	r, err := pb.NewRuleServiceClient(alice).ReleaseRules(t.Context(), release)
	if err != nil || !strings.Contains(r.GetText(), "1 rule") || l.fake.State().QuarantinedRuleCount() != 0 {
		t.Errorf("ReleaseRules() = %v, %v; want 1 rule released and none left in quarantine", r, err)
	}
	if head, _ := l.fake.State().AuditHead(); head.By != "operator/alice" || head.RequestID != "r1" || !slices.Contains(head.Objects, "Router/edge1") {
		t.Errorf("last audit record = %+v, want request r1 by operator/alice on Router/edge1", head)
	}
	got, err := pb.NewMitigationServiceClient(alice).Get(t.Context(), &pb.GetRequest{Id: started.GetId()})
	if err != nil {
		t.Fatal(err)
	}
	var told []string
	for _, ev := range got.GetMitigation().GetHistory() {
		told = append(told, ev.GetWhat())
	}
	if text := strings.Join(told, " "); !strings.Contains(text, "kept-off let-in") {
		t.Errorf("history events = %q, want them to contain \"kept-off let-in\"", text)
	}
	release.RequestId, release.Key = "r2", "x"
	if _, err := pb.NewRuleServiceClient(alice).ReleaseRules(t.Context(), release); status.Code(err) != codes.InvalidArgument {
		t.Errorf("ReleaseRules(key \"x\") error = %v, want InvalidArgument", err)
	}
}
