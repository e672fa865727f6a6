package api_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// rulesAsText formats rules as one line per rule and session.
func rulesAsText(list []*pb.Rule) []string {
	var out []string
	for _, r := range list {
		for _, s := range r.GetSessions() {
			line := []string{
				r.GetRule(), strings.Join(r.GetMitigations(), "+"), s.GetNode(), s.GetRouter(),
				strings.TrimPrefix(s.GetState().String(), "RULE_STATE_"), s.GetDetail(),
			}
			out = append(out, strings.TrimSuffix(strings.Join(line, " | "), " | "))
		}
	}
	return out
}

// TestListRulesShowsStateOnEverySession checks ListRules and ListPeers on a cluster in which n1 has
// sent all rules, n2 has problems with its sessions, and n3 is down.
func TestListRulesShowsStateOnEverySession(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	op := l.dial("n1", auth.Operator, "alice")
	startMitigation(t, op, "203.0.113.77")
	startMitigation(t, op, "2001:db8:a::1")
	var v4, v6 flowspec.Key
	for k, r := range l.fake.State().Routes() {
		if r.Rule.Match.Family == flowspec.IPv4 {
			v4 = k
		} else {
			v6 = k
		}
	}
	// No mitigation has this rule, but n2 is still withdrawing it.
	old, err := flowspec.ParseMatch("dst 203.0.113.99/32 proto tcp")
	if err != nil {
		t.Fatal(err)
	}
	l.nodes["n2"].ctrl.Speaker = func() wanted.Status {
		router := func(name string) wanted.Router {
			return wanted.Router{Name: name, Address: netip.MustParseAddr("192.0.2.9"), IPv4: true, IPv6: true}
		}
		return wanted.Status{Sessions: []wanted.SessionStatus{
			{Router: router("edge1"), State: wanted.SessionEstablished, Routes: []wanted.RouteStatus{
				{Key: v4, State: wanted.RouteOverBudget}, {Key: v6, State: wanted.RouteRefused, Detail: "protected"}, {Key: old.Key(), State: wanted.RouteWithdrawing},
			}},
			{Router: router("edge2"), State: wanted.SessionConnecting, LastError: "connection refused", Routes: []wanted.RouteStatus{{Key: v4, State: wanted.RouteNoSession}}},
		}}
	}
	l.nodes["n3"].stop()
	client := pb.NewRuleServiceClient(l.dial("n1", auth.Viewer, "v"))
	resp, err := client.ListRules(t.Context(), &pb.ListRulesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	const rule4, rule6 = "dst 203.0.113.77/32 proto udp sport 53 => rate 8Mbps", "dst 2001:db8:a::1/128 proto udp sport 53 => rate 8Mbps"
	const mute = "UNKNOWN | the node does not answer: the connection was refused"
	// Each line has the rule, its mitigation, the node, the router, the state and a detail. In the
	// sample inventory, edge2 carries only IPv4.
	want := []string{
		rule4 + " | M1 | n1 | edge1 | SENT",
		rule4 + " | M1 | n2 | edge1 | OVER_BUDGET | the router's budget is used up",
		rule4 + " | M1 | n3 | edge1 | " + mute,
		rule4 + " | M1 | n1 | edge2 | SENT",
		rule4 + " | M1 | n2 | edge2 | NO_SESSION | the session is not established",
		rule4 + " | M1 | n3 | edge2 | " + mute,
		rule6 + " | M2 | n1 | edge1 | SENT",
		rule6 + " | M2 | n2 | edge1 | REFUSED | protected",
		rule6 + " | M2 | n3 | edge1 | " + mute,
		"dst 203.0.113.99/32 proto tcp |  | n2 | edge1 | SENT | being withdrawn",
	}
	got := rulesAsText(resp.GetRules())
	slices.Sort(want)
	slices.Sort(got)
	// The error for a stopped node depends on the machine, so normalize it.
	for i := range got {
		got[i] = strings.NewReplacer("no answer in time", "the connection was refused", "the connection broke", "the connection was refused").Replace(got[i])
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
	for _, r := range resp.GetRules() {
		if !strings.HasPrefix(r.GetRouterEvidence(), "unknown") {
			t.Errorf("router_evidence = %q, want the prefix \"unknown\"", r.GetRouterEvidence())
		}
	}
	if s := resp.GetSilent(); len(s) != 1 || s[0].GetNode() != "n3" || s[0].GetSince() != nil {
		t.Errorf("unreachable nodes = %v, want n3 without a last response time", s)
	}
	// The list can be filtered by mitigation and router, which must both exist.
	only, err := client.ListRules(t.Context(), &pb.ListRulesRequest{Mitigation: "M2", Router: "edge2"})
	if err != nil || len(only.GetRules()) != 0 {
		t.Errorf("ListRules(M2, edge2) = %v, %v; want no rules, because edge2 has no IPv6", only, err)
	}
	only, err = client.ListRules(t.Context(), &pb.ListRulesRequest{Mitigation: "M1", Router: "edge2"})
	if err != nil || len(only.GetRules()) != 1 || len(only.GetRules()[0].GetSessions()) != 3 {
		t.Errorf("ListRules(M1, edge2) = %v, %v; want 1 rule with 3 sessions", only, err)
	}

	_, err = client.ListRules(t.Context(), &pb.ListRulesRequest{Router: "nope"})
	if want := `there is no router "nope"; known routers: edge1, edge2`; status.Code(err) != codes.NotFound || status.Convert(err).Message() != want {
		t.Errorf("ListRules(unknown router) error = %v, want NotFound with %q", err, want)
	}
	_, err = client.ListRules(t.Context(), &pb.ListRulesRequest{Mitigation: "M99"})
	if status.Code(err) != codes.NotFound || apierror.ErrorReason(err) != string(reason.UnknownMitigation) {
		t.Errorf("ListRules(M99) error = %v, want NotFound with reason %s", err, reason.UnknownMitigation)
	}
	peers, err := client.ListPeers(t.Context(), &pb.ListPeersRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var sessions []string
	for _, p := range peers.GetPeers() {
		sessions = append(sessions, p.GetNode()+" "+p.GetRouter()+" "+p.GetState()+" "+p.GetLastError())
	}
	wantPeers := []string{
		"n1 edge1 established ", "n1 edge2 established ", "n2 edge1 established ", "n2 edge2 connecting connection refused",
		"n3 edge1 unknown the node does not answer", "n3 edge2 unknown the node does not answer",
	}
	if diff := cmp.Diff(wantPeers, sessions); diff != "" {
		t.Errorf("peers (-want +got):\n%s", diff)
	}
}

// TestClusterStatusListsNodesAndCounts checks that Status on a follower lists the leader, the
// responding nodes and a stopped node, and reports the inventory counts and the leader's lease.
func TestClusterStatusListsNodesAndCounts(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.77")
	l.nodes["n3"].stop()
	resp, err := pb.NewClusterServiceClient(l.dial("n2", auth.Viewer, "v")).Status(t.Context(), &pb.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var nodes []string
	for _, n := range resp.GetNodes() {
		text := n.GetId()
		if n.GetAnswered() {
			text += " answered " + n.GetVersion()
		} else {
			text += " silent"
			if !n.GetVoter() {
				text += ", and no voter"
			}
		}
		if n.GetLeader() {
			text += " leads"
		}
		nodes = append(nodes, text)
	}
	if diff := cmp.Diff([]string{"n1 answered v0-test leads", "n2 answered v0-test", "n3 silent"}, nodes); diff != "" {
		t.Errorf("nodes (-want +got):\n%s", diff)
	}
	got := []uint32{resp.GetActiveMitigations(), resp.GetRules(), resp.GetCustomers(), resp.GetLinks(), resp.GetNodes()[0].GetSessionsEstablished()}
	if diff := cmp.Diff([]uint32{1, 1, 2, 2, 2}, got); diff != "" {
		t.Errorf("counts of mitigations, rules, customers, links and established sessions (-want +got):\n%s", diff)
	}
	if resp.GetCluster() != testCluster || resp.GetLeader() != "n1" || resp.GetRead().GetNode() != "n2" {
		t.Errorf("Status() = %v, want cluster lab with leader n1, read from n2", resp)
	}
	if resp.GetNodes()[0].GetLeaseRemaining().AsDuration() != time.Hour {
		t.Errorf("remaining lease of n1 = %v, want 1h", resp.GetNodes()[0].GetLeaseRemaining())
	}
}

// TestMemberConnectionRejectsOtherMembersCertificate checks that a connection for one member fails
// if the server presents the certificate of another, so that a forwarded call cannot reach the
// wrong node.
func TestMemberConnectionRejectsOtherMembersCertificate(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	// Dial the address of n2, but expect the certificate of n3.
	cfg, _, _, err := auth.ClientTLS(l.issue(auth.Member, "n1", "127.0.0.1"))
	if err != nil {
		t.Fatal(err)
	}
	conn := l.dialTLS("n2", auth.ForMember(cfg, testCluster, "n3"))
	_, err = pb.NewMemberServiceClient(conn).LocalStatus(t.Context(), &pb.LocalStatusRequest{})
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), `expected member`) {
		t.Errorf("LocalStatus() error = %v, want Unavailable with \"expected member\"", err)
	}
}

// TestNodeWithoutLeaderContactIsUnready checks that Status, ListPeers and ListRules show that a
// node has had no contact with a leader since it started, and still list its routers.
func TestNodeWithoutLeaderContactIsUnready(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.77")
	l.nodes["n2"].ctrl.Behind.Store(true)
	conn := l.dial("n2", auth.Viewer, "v")
	st, err := pb.NewClusterServiceClient(conn).Status(t.Context(), &pb.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	const why = "not caught up with a leader since startup"
	if n := st.GetNodes(); n[0].GetUnready() != "" || n[1].GetUnready() != why || !st.GetRead().GetNoLeaderSinceStart() {
		t.Errorf("Status() = %v, want only n2 unready, and no_leader_since_start", st)
	}
	peers, err := pb.NewRuleServiceClient(conn).ListPeers(t.Context(), &pb.ListPeersRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var rows []string
	for _, p := range peers.GetPeers() {
		rows = append(rows, p.GetNode()+" "+p.GetRouter()+": "+p.GetState()+" "+p.GetLastError())
	}
	want := []string{"n1 edge1: established ", "n1 edge2: established ", "n2 edge1: waiting for a leader " + why, "n2 edge2: waiting for a leader " + why}
	if diff := cmp.Diff(want, rows); diff != "" {
		t.Errorf("peers (-want +got):\n%s", diff)
	}
	rules, err := pb.NewRuleServiceClient(conn).ListRules(t.Context(), &pb.ListRulesRequest{Router: "edge1"})
	if err != nil {
		t.Fatal(err)
	}
	if got := rulesAsText(rules.GetRules()); len(got) != 2 || !strings.Contains(got[1], "n2 | edge1 | COMMITTED | not announced: the node is waiting for a leader") {
		t.Errorf("rules = %q, want 2 rows, the second COMMITTED on n2 while it waits for a leader", got)
	}
}

// TestMitigationNamesStricterOneThatOverridesIt checks that a mitigation names the more severe
// mitigation that overrides one of its rules with the same match.
func TestMitigationNamesStricterOneThatOverridesIt(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	client := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
	for i, req := range []*pb.StartRequest{
		{Targets: []string{"203.0.113.9"}, Action: &pb.Action{Rate: "10Mbps"}},
		{Targets: []string{"203.0.113.9", "203.0.113.77"}, Action: &pb.Action{Discard: true}},
	} {
		req.RequestId, req.Reason = "r"+string(rune('0'+i)), "test"
		if _, err := client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	for id, want := range map[string]string{"M1": "M2", "M2": ""} {
		resp, err := client.Get(t.Context(), &pb.GetRequest{Id: id})
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, o := range resp.GetMitigation().GetOverridden() {
			got += o.GetBy()
		}
		if got != want {
			t.Errorf("%s is overridden by %q, want %q", id, got, want)
		}
	}
}

// TestWithdrawalNamesUnreachableNodes checks that the response to a withdrawal names each
// unreachable node, the routers to which it may still announce the rules, and the time until which
// it may do so.
func TestWithdrawalNamesUnreachableNodes(t *testing.T) {
	t.Parallel()
	l := newLabWithStatusTimeout(t, 2*time.Second, "n1", "n2", "n3")
	l.loadSample()
	op := l.dial("n1", auth.Operator, "alice")
	for _, target := range []string{"203.0.113.77", "203.0.113.78", "2001:db8:a::1"} {
		startMitigation(t, op, target)
	}
	client := pb.NewMitigationServiceClient(op)
	wd, err := client.Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w1", Reason: "over", Id: "M1"})
	if err != nil || wd.GetGoneAtLatest() == nil || len(wd.GetStillCarried()) != 0 {
		t.Errorf("Withdraw() with all nodes up = %v, %v; want gone_at_latest and no still_carried", wd, err)
	}
	l.nodes["n3"].stop()
	wd, err = client.Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w2", Reason: "over", Id: "M2"})
	if err != nil {
		t.Fatal(err)
	}
	check := func(what string, got []*pb.Carrier, routers []string, until *timestamppb.Timestamp) {
		t.Helper()
		if len(got) != 1 {
			t.Fatalf("%s: still_carried = %v, want 1 entry", what, got)
		}
		c := got[0]
		if c.GetNode() != "n3" || !slices.Equal(c.GetRouters(), routers) || !strings.HasPrefix(c.GetDetail(), "does not answer") || !c.GetUntil().AsTime().Equal(until.AsTime()) {
			t.Errorf("%s: still_carried = %v, want unreachable n3 with routers %v until %v", what, c, routers, until.AsTime())
		}
	}
	check("one", wd.GetStillCarried(), []string{"edge1", "edge2"}, wd.GetGoneAtLatest())
	all, err := client.WithdrawAll(t.Context(), &pb.WithdrawAllRequest{RequestId: "w3", Reason: "over"})
	if err != nil {
		t.Fatal(err)
	}
	// Edge2 does not carry IPv6.
	check("the IPv6 one", all.GetStillCarried(), []string{"edge1"}, all.GetGoneAtLatest())
}
