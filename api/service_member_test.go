package api_test

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestMemberCanJoinLeadAndBeRemoved checks, through a follower, that a member can join, take over
// the leadership and be removed, and that each step is audited. Invalid joins are rejected, and so
// are calls from a removed member.
func TestMemberCanJoinLeadAndBeRemoved(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	admin := pb.NewClusterServiceClient(l.dial("n2", auth.Admin, "root"))
	join := func(name, address string) error {
		_, err := admin.Join(t.Context(), &pb.JoinRequest{RequestId: name + address, Reason: "a new machine", Name: name, ApiAddress: address})
		return err
	}
	audited := func(object string) {
		t.Helper()
		if head, _ := l.fake.State().AuditHead(); head.By != "admin/root" || head.Reason == "" || !slices.Contains(head.Objects, object) {
			t.Errorf("last audit record = %+v, want one by admin/root with a reason and the object %s", head, object)
		}
	}
	// Join fails if the node is not waiting to join, has another name or is unreachable. The field
	// text is part of the error, and joining states whether n3 is waiting to join.
	n3 := l.nodes["n3"]
	for _, row := range []struct {
		name, address, text string
		joining             bool
	}{
		{"n3", n3.addr, "already has its own data", false},
		// n4 at n3's address.
		{"n4", n3.addr, "TLS handshake failed: one side rejected the other's certificate", true},
		{"n3", "127.0.0.1:1", "tidegate://" + testCluster + "/member/n3", true},
	} {
		n3.ctrl.Joining.Store(row.joining)
		if err := join(row.name, row.address); apierror.ErrorReason(err) != apierror.ReasonNotJoining || !strings.Contains(err.Error(), row.text) {
			t.Errorf("Join(%s at %s) error = %v, want reason %s with %q", row.name, row.address, err, apierror.ReasonNotJoining, row.text)
		}
	}
	// Join also rejects malformed and unspecified API addresses.
	for _, row := range []struct{ address, text string }{
		{"192.0.2.4", "host:port"},
		{":7400", "host:port"},
		{"192.0.2.4:0", "no port from 1"},
		{"192.0.2.4:grpc", "no port from 1"},
		{"0.0.0.0:7400", "which other nodes cannot connect to"},
		{"[::]:7400", "which other nodes cannot connect to"},
	} {
		if err := join("n3", row.address); status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "api_address: ") || !strings.Contains(err.Error(), row.text) {
			t.Errorf("Join(n3 at %s) error = %v, want InvalidArgument for api_address with %q", row.address, err, row.text)
		}
	}
	// Now n3 joins, becomes the leader, and is removed once n1 leads again.
	if err := join("n3", n3.addr); err != nil {
		t.Fatal(err)
	}
	audited("Member/n3")
	moved, err := admin.TransferLeader(t.Context(), &pb.TransferLeaderRequest{RequestId: "t", Reason: "n1 is upgraded", To: "n3"})
	if err != nil || moved.GetLeader() != "n3" {
		t.Fatalf("TransferLeader(n3) = %v, %v; want leader n3", moved, err)
	}
	audited("Member/n3")
	again, err := admin.TransferLeader(t.Context(), &pb.TransferLeaderRequest{RequestId: "t", Reason: "n1 is upgraded", To: "n3"})
	if err != nil || !again.GetWrite().GetRepeatedRequest() {
		t.Errorf("repeated TransferLeader() = %v, %v; want repeated_request", again, err)
	}
	l.fake.Lead("n1")
	removed, err := admin.Remove(t.Context(), &pb.RemoveRequest{RequestId: "r", Reason: "broken", Name: "n3"})
	if err != nil || removed.GetSilentAtLatest() == nil || !strings.Contains(removed.GetText(), "n1, n2") {
		t.Fatalf("Remove(n3) = %v, %v; want silent_at_latest and a text with \"n1, n2\"", removed, err)
	}
	audited("Member/n3")
	if _, err := admin.Remove(t.Context(), &pb.RemoveRequest{RequestId: "r2", Reason: "x", Name: "n9"}); status.Code(err) != codes.NotFound {
		t.Errorf("Remove(n9) error = %v, want NotFound", err)
	}
	// The removed member's certificate is still valid, but must be rejected, because a member can
	// call on behalf of any principal.
	_, err = pb.NewMemberServiceClient(l.dial("n1", auth.Member, "n3")).LocalStatus(t.Context(), &pb.LocalStatusRequest{})
	if status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), "n3 is not a member") {
		t.Errorf("LocalStatus() as a removed member: error = %v, want Unauthenticated with \"n3 is not a member\"", err)
	}
	// A client of the removed node has valid credentials. It gets Unavailable instead of
	// Unauthenticated, so that it tries another node.
	_, err = pb.NewClusterServiceClient(l.dial("n3", auth.Admin, "root")).Freeze(t.Context(), &pb.FreezeRequest{RequestId: "f", Reason: "x"})
	if status.Code(err) != codes.Unavailable {
		t.Errorf("Freeze() through a removed member: error = %v, want Unavailable", err)
	}
}

// TestJoinWaitsForStartingNode checks that a node that has not opened its log yet is not mistaken for
// one with data of its own.
func TestJoinWaitsForStartingNode(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	admin := pb.NewClusterServiceClient(l.dial("n1", auth.Admin, "root"))
	n3 := l.nodes["n3"]
	n3.ctrl.Joining.Store(true)
	n3.ctrl.StartingFor.Store(10)
	if _, err := admin.Join(t.Context(), &pb.JoinRequest{RequestId: "j", Reason: "a new machine", Name: "n3", ApiAddress: n3.addr}); err != nil {
		t.Errorf("Join() error = %v, want nil", err)
	}
}

// TestJoinRequiresReachableRaftAddresses checks that a node can join only if it and the existing
// members have raft addresses at which they can reach each other.
func TestJoinRequiresReachableRaftAddresses(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	n1, n2 := l.nodes["n1"], l.nodes["n2"]
	n2.ctrl.Joining.Store(true)
	admin := pb.NewClusterServiceClient(l.dial("n1", auth.Admin, "root"))
	// The fields n1 and n2 override the nodes' raft addresses, and an empty value keeps the lab's
	// loopback address. A standalone node has its name as its address.
	for _, row := range []struct{ name, n1, n2, text string }{
		{"the first runs by itself", "n1", "", "n1 is standalone and does not listen for other nodes"},
		{"the second runs by itself", "", "n2", `the raft address of n2 cannot be used: "n2" is not host:port`},
		{"the second listens on all addresses", "", "0.0.0.0:7500", "the raft address of n2 cannot be used"},
		{"the first is on loopback", "", "192.0.2.2:7500", "but n2 has 192.0.2.2:7500, so nodes on other machines cannot reach"},
		{"both are on loopback", "", "", ""},
	} {
		n1.ctrl.SetRaftAddress(row.n1)
		n2.ctrl.SetRaftAddress(row.n2)
		_, err := admin.Join(t.Context(), &pb.JoinRequest{RequestId: row.name, Reason: "a new machine", Name: "n2", ApiAddress: n2.addr})
		if row.text == "" && err == nil {
			continue
		}
		if apierror.ErrorReason(err) != apierror.ReasonNotJoining || !strings.Contains(err.Error(), row.text) {
			t.Errorf("%s: Join() error = %v, want reason %s with %q (nil if that is empty)", row.name, err, apierror.ReasonNotJoining, row.text)
		}
	}
}

// TestFailedLeaderTransferReturnsError checks that a failed leadership transfer returns
// FailedPrecondition. With a retryable error, the client would repeat the call and see it reported
// as already done.
func TestFailedLeaderTransferReturnsError(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	l.nodes["n1"].ctrl.Cut.Store(true)
	admin := pb.NewClusterServiceClient(l.dial("n1", auth.Admin, "root"))
	_, err := admin.TransferLeader(t.Context(), &pb.TransferLeaderRequest{RequestId: "t", Reason: "n1 is upgraded"})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "no other member is reachable") {
		t.Errorf("TransferLeader() error = %v, want FailedPrecondition with \"no other member is reachable\"", err)
	}
}

// TestFinalizeWaitsForAllNodes checks that the cluster level is raised only if all nodes confirm
// that they support it. An older node would stop at log entries of the new level.
func TestFinalizeWaitsForAllNodes(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	// The cluster starts at level 8, and all three nodes support the highest level.
	l.fake.Old()
	l.loadSample()
	client := pb.NewClusterServiceClient(l.dial("n2", auth.Admin, "root"))
	finalize := func() (*pb.FinalizeLevelResponse, error) {
		return client.FinalizeLevel(t.Context(), &pb.FinalizeLevelRequest{RequestId: "f", Reason: "all upgraded"})
	}
	if st, err := client.Status(t.Context(), &pb.StatusRequest{}); err != nil || st.GetLevel() != 8 || st.GetNodes()[2].GetLevel() != uint32(policy.LevelMax) {
		t.Errorf("Status() = %v, %v; want cluster level 8, and level %d on n3", st, err, policy.LevelMax)
	}
	done, err := finalize()
	if err != nil || done.GetLevel() != uint32(policy.LevelMax) {
		t.Fatalf("FinalizeLevel() = %v, %v; want level %d", done, err, policy.LevelMax)
	}

	// In a second such cluster, n3 does not respond.
	l = newLab(t, "n1", "n2", "n3")
	l.fake.Old()
	l.loadSample()
	l.nodes["n3"].stop()
	client = pb.NewClusterServiceClient(l.dial("n2", auth.Admin, "root"))
	if _, err := finalize(); apierror.ErrorReason(err) != apierror.ReasonLevelTooEarly || !strings.Contains(err.Error(), "n3 (does not answer)") {
		t.Errorf("FinalizeLevel() with n3 stopped: error = %v, want reason %s that names n3", err, apierror.ReasonLevelTooEarly)
	}
	if got := l.fake.State().Level(); got != policy.LevelMin {
		t.Errorf("cluster level after the failed FinalizeLevel = %d, want %d", got, policy.LevelMin)
	}
}

// TestBackupOfOutdatedStateNeedsConsent checks that a node that does not follow a leader sends a
// backup only on request.
func TestBackupOfOutdatedStateNeedsConsent(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.nodes["n2"].ctrl.Behind.Store(true)
	for _, row := range []struct {
		node          string
		allowOutdated bool
		reason        string
	}{{"n1", false, ""}, {"n2", false, apierror.ReasonNoLeader}, {"n2", true, ""}} {
		stream, err := pb.NewClusterServiceClient(l.dial(row.node, auth.Admin, "root")).Backup(t.Context(), &pb.BackupRequest{AllowOutdated: row.allowOutdated})
		if err == nil {
			_, err = stream.Recv()
		}
		if apierror.ErrorReason(err) != row.reason || (err == nil) != (row.reason == "") {
			t.Errorf("Backup(%s, allow_outdated: %t) error = %v, want the reason %q", row.node, row.allowOutdated, err, row.reason)
		}
	}
}

// TestRestoringNodeServesOnlyItsStatus checks that a node whose restored state may lack revocations
// gives out no data, but can still say what it waits for.
func TestRestoringNodeServesOnlyItsStatus(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.nodes["n2"].ctrl.Unconfirmed.Store(true)
	conn := l.dial("n2", auth.Admin, "root")
	if _, err := pb.NewRuleServiceClient(conn).ListPeers(t.Context(), &pb.ListPeersRequest{}); apierror.ErrorReason(err) != apierror.ReasonNoLeader {
		t.Errorf("ListPeers() error = %v, want the reason %s", err, apierror.ReasonNoLeader)
	}
	for _, node := range []string{"n1", "n2"} {
		st, err := pb.NewClusterServiceClient(l.dial(node, auth.Admin, "root")).Status(t.Context(), &pb.StatusRequest{})
		if err != nil || len(st.GetNodes()) != 2 || !st.GetNodes()[1].GetAnswered() {
			t.Errorf("Status() on %s = %v, %v; want an answer from n2", node, st, err)
		}
	}
}
