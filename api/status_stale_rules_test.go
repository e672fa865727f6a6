package api_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestResponsesNameRoutersWithStaleRules checks that, while a router may still hold a withdrawn
// rule, each relevant response names the node, the router and a deadline. The node may be the
// leader or a follower.
func TestResponsesNameRoutersWithStaleRules(t *testing.T) {
	// The function session returns the status of a speaker that is up to date, but whose
	// withdrawals edge1 has not confirmed. The router may keep the rules for another minute.
	session := func(state wanted.SessionState) wanted.Status {
		return wanted.Status{Revision: math.MaxInt64, Unconfirmed: []wanted.Unconfirmed{{Router: "edge1", State: state, Revision: 1, Remaining: time.Minute, Overdue: true}}}
	}
	for name, row := range map[string]struct {
		node, detail string
		speaker      wanted.Status
	}{
		"a session is stuck":         {"n2", "stuck", session(wanted.SessionStuck)},
		"the leader lost a session":  {"n1", "lost a BGP session", session(wanted.SessionConnecting)},
		"the leader's speaker hangs": {"n1", "it hangs", wanted.Status{Lost: "it hangs"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, "n1", "n2")
			if row.speaker.Lost != "" { // Each response waits for the status timeout.
				l = newLabWithStatusTimeout(t, 50*time.Millisecond, "n1")
			}
			l.nodes[row.node].ctrl.Speaker = func() wanted.Status { return row.speaker }
			l.loadSample()
			root, ctx := l.dial("n1", auth.Admin, "root"), t.Context()
			for _, target := range []string{"203.0.113.77", "203.0.113.88", "203.0.113.99"} {
				startMitigation(t, root, target)
			}
			// The function check expects the response to name the row's node and edge1 in
			// still_carried.
			check := func(r interface{ GetStillCarried() []*pb.Carrier }, err error) {
				t.Helper()
				got := r.GetStillCarried()
				if len(got) != 1 || got[0].GetNode() != row.node || got[0].GetRouters()[0] != "edge1" || !strings.Contains(got[0].GetDetail(), row.detail) ||
					got[0].GetUntil().AsTime().Before(labStart.Add(time.Minute)) {
					t.Errorf("%T: still_carried = %v, %v; want %s with edge1, the detail %q and a deadline at least 1m away", r, got, err, row.node, row.detail)
				}
			}
			documents, mitigations := pb.NewInventoryServiceClient(root), pb.NewMitigationServiceClient(root)
			apply := &pb.ApplyRequest{RequestId: "a", Reason: "a link", Documents: protectedBlockDocs(t, "203.0.113.77/32")}
			check(documents.Plan(ctx, &pb.PlanRequest{Documents: apply.GetDocuments()}))
			check(documents.Apply(ctx, apply))
			check(documents.Apply(ctx, apply)) // a retry
			check(documents.Lookup(ctx, &pb.LookupRequest{Address: "203.0.113.77"}))
			check(mitigations.Extend(ctx, &pb.ExtendRequest{RequestId: "e", Reason: "shorter", Id: "M2", Lifetime: durationpb.New(time.Minute), Shorten: true}))
			check(mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: "w", Reason: "over", Id: "M2"}))
			check(documents.Apply(ctx, &pb.ApplyRequest{RequestId: "b", Reason: "inside M2", Documents: protectedBlockDocs(t, "203.0.113.77/32, 203.0.113.88/32")}))
			check(mitigations.Change(ctx, &pb.ChangeRequest{RequestId: "c", Reason: "wrong host", Id: "M3", Targets: []string{"203.0.113.100"}}))
			check(pb.NewRuleServiceClient(root).ListRules(ctx, &pb.ListRulesRequest{}))
			check(pb.NewClusterServiceClient(root).Status(ctx, &pb.StatusRequest{}))
		})
	}
}

// TestWithdrawalNamesRoutersOfEarlierEscalationStep checks the withdrawal of a mitigation that has
// escalated to an upstream blackhole. The response must also name the routers that may still hold
// the FlowSpec rules of the earlier step.
func TestWithdrawalNamesRoutersOfEarlierEscalationStep(t *testing.T) {
	l := newLab(t, "n1")
	l.nodes["n1"].ctrl.Speaker = func() wanted.Status {
		return wanted.Status{Revision: math.MaxInt64, Unconfirmed: []wanted.Unconfirmed{{Router: "edge1", State: wanted.SessionStuck, Remaining: time.Minute, Overdue: true}}}
	}
	l.loadSample()
	l.addUpstreams()
	l.addEscalatedMitigation(7)
	r, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Admin, "root")).Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w", Reason: "over", Id: "M7"})
	if got := r.GetStillCarried(); len(got) != 1 || got[0].GetRouters()[0] != "edge1" {
		t.Errorf("Withdraw() still_carried = %v, %v; want one entry with edge1", got, err)
	}
}

// TestStatusUsesLeaderKnownToAnotherNode checks that a node that knows no leader reports the leader
// that another node knows.
func TestStatusUsesLeaderKnownToAnotherNode(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	// The node n3 knows no leader and cannot reach n1. Only n2 can tell it that n1 leads.
	l.nodes["n3"].ctrl.SetBelievedLeader("nobody")
	l.nodes["n1"].stop()
	got, err := pb.NewClusterServiceClient(l.dial("n3", auth.Viewer, "v")).Status(t.Context(), &pb.StatusRequest{})
	if got.GetLeader() != "n1" {
		t.Errorf("Status() leader = %q, %v; want n1", got.GetLeader(), err)
	}
}
