package api_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestAttacksAreSharedWithAllMembers checks that a follower lists an attack soon after it is
// reported, and that after becoming the leader it still lists the attack and processes its end.
func TestAttacksAreSharedWithAllMembers(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	report := func(kind pb.SignalKind, seq uint64) {
		t.Helper()
		s := &pb.Signal{AttackId: "a", Seq: seq, Kind: kind, Targets: []string{"203.0.113.77"}, Vector: "dns_amplification", BitsPerSecond: 42e9}
		if _, err := pb.NewSignalServiceClient(l.dial("n3", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{s}}); err != nil {
			t.Fatal(err)
		}
	}
	// The function held reports whether the list consists of the reported attack, mitigated by M1.
	held := func(all []*pb.Attack) bool {
		return len(all) == 1 && all[0].GetSource() == "fnm" && all[0].GetCustomer() == "uni-a" && all[0].GetMitigation() == "M1" &&
			all[0].GetState() == pb.AttackState_ATTACK_STATE_UNPROVEN && all[0].GetBitsPerSecond() == 42e9
	}
	report(pb.SignalKind_SIGNAL_KIND_START, 1)
	waitForAttacks(t, l, "n1", held)
	waitForAttacks(t, l, "n2", held)
	l.fake.Lead("n2")
	if all := listAttacks(t, l, "n2"); !held(all) {
		t.Errorf("attacks on the new leader = %v, want the one reported by fnm and mitigated by M1", all)
	}
	report(pb.SignalKind_SIGNAL_KIND_END, 2)
	if all := listAttacks(t, l, "n2"); len(all) != 0 {
		t.Errorf("attacks on the new leader after the end signal = %v, want none", all)
	}
}

func listAttacks(t *testing.T, l *lab, node string) []*pb.Attack {
	t.Helper()
	r, err := pb.NewTrafficServiceClient(l.dial(node, auth.Viewer, "v")).ListAttacks(t.Context(), &pb.ListAttacksRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return r.GetAttacks()
}

// waitForAttacks waits until the attacks that a node lists satisfy the given predicate.
func waitForAttacks(t *testing.T, l *lab, node string, good func([]*pb.Attack) bool) {
	t.Helper()
	deadline := time.Now().Add(20 * time.Second)
	for all := listAttacks(t, l, node); !good(all); all = listAttacks(t, l, node) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for the expected attacks on %s; last got %v", node, all)
		}
		<-time.After(100 * time.Millisecond)
	}
}

// TestGetTrafficChoosesStepForPeriod checks the number of points and the step for each requested
// period, and that the points have no values if no traffic was recorded.
func TestGetTrafficChoosesStepForPeriod(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	client := pb.NewTrafficServiceClient(l.dial("n1", auth.Viewer, "v"))
	// The default period is an hour. A longer period is cut to an hour for a customer (360 points
	// of 10 s), and to a day for the whole network (288 points of 5 minutes).
	for _, row := range []struct {
		name   string
		req    *pb.GetTrafficRequest
		points int
		step   time.Duration
	}{
		{"an hour", &pb.GetTrafficRequest{}, 360, 10 * time.Second},
		{"a minute of a customer", &pb.GetTrafficRequest{Customer: "uni-a", Last: durationpb.New(time.Minute)}, 6, 10 * time.Second},
		{"a day of a customer", &pb.GetTrafficRequest{Customer: "uni-a", Last: durationpb.New(24 * time.Hour)}, 360, 10 * time.Second},
		{"a day", &pb.GetTrafficRequest{Last: durationpb.New(24 * time.Hour)}, 288, 5 * time.Minute},
		{"years", &pb.GetTrafficRequest{Last: durationpb.New(100_000 * time.Hour)}, 288, 5 * time.Minute},
	} {
		t.Run(row.name, func(t *testing.T) {
			r, err := client.GetTraffic(t.Context(), row.req)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff([]any{row.points, row.step}, []any{len(r.GetPoints()), r.GetStep().AsDuration()}); diff != "" {
				t.Errorf("point count and step (-want +got):\n%s", diff)
			}
			for i, p := range r.GetPoints() {
				if p.Arrives != nil || p.Through != nil {
					t.Fatalf("point %d = %v, want no values", i, p)
				}
			}
		})
	}
}

// TestListAttacksIncludesOverlappingOnlyOnRequest checks that ListAttacks returns the attacks
// inside a manual mitigation's targets only on request, and that a mitigation's peak rate is
// available right after the signal.
func TestListAttacksIncludesOverlappingOnlyOnRequest(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	operator := l.dial("n1", auth.Operator, "ann")
	_, err := pb.NewMitigationServiceClient(operator).Start(t.Context(), &pb.StartRequest{
		RequestId: "r", Reason: "a scanner", Targets: []string{"203.0.113.64/28"}, Match: "src 198.51.100.200/32",
		Action: &pb.Action{Discard: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	signal := func(id, target string) *pb.Signal {
		return &pb.Signal{AttackId: id, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{target}, Vector: "dns_amplification", BitsPerSecond: 42e9}
	}
	// The manual mitigation is M1, and only the first attack lies in its /28. That attack starts
	// M2.
	signals := []*pb.Signal{signal("inside", "203.0.113.77"), signal("outside", "203.0.113.10")}
	if _, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: signals}); err != nil {
		t.Fatal(err)
	}
	client := pb.NewTrafficServiceClient(operator)
	for overlapping, want := range map[bool]uint32{false: 0, true: 1} {
		if r, err := client.ListAttacks(t.Context(), &pb.ListAttacksRequest{Mitigation: "M1", Overlapping: overlapping}); err != nil || r.GetTotal() != want {
			t.Errorf("ListAttacks(M1, overlapping %v) = %v, %v; want total %d", overlapping, r, err, want)
		}
	}
	r, err := client.GetTraffic(t.Context(), &pb.GetTrafficRequest{Mitigation: "M2", History: true})
	if err != nil || r.GetSummary().GetPeakBitsPerSecond() != 42e9 || r.GetSummary().LegitimateLostShare != nil || r.GetEffect().GetUnknown() == "" {
		t.Errorf("GetTraffic(M2) = %v, %v; want peak 42e9, no legitimate loss figure and an unknown effect", r, err)
	}
	if _, err := client.GetTraffic(t.Context(), &pb.GetTrafficRequest{History: true}); err == nil {
		t.Error("GetTraffic(history without a mitigation) succeeded, want an error")
	}
}

// TestCustomerSeesOnlyOwnAttacks checks that a customer sees only the attacks and targets in its
// own address space, without the detector's name, the attack ID or internal reason codes.
func TestCustomerSeesOnlyOwnAttacks(t *testing.T) {
	l, bob := newCustomerLab(t)
	signal := func(id, target, vector string) *pb.Signal {
		return &pb.Signal{AttackId: id, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{target}, Vector: vector, BitsPerSecond: 1e9}
	}
	shared := signal("unanswered", "203.0.113.51", "gre_flood")
	shared.Targets = append(shared.Targets, "203.0.113.131") // belongs to another customer
	_, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{
		signal("own", "203.0.113.50", "dns_amplification"), shared, signal("other", "203.0.113.130", "gre_flood"),
	}})
	if err != nil {
		t.Fatal(err)
	}
	// bob is connected to n2.
	waitForAttacks(t, l, "n2", func(all []*pb.Attack) bool { return len(all) == 3 })
	r, err := pb.NewTrafficServiceClient(bob).ListAttacks(t.Context(), &pb.ListAttacksRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, a := range r.GetAttacks() {
		got = append(got, a.GetSource()+a.GetAttackId()+a.GetCustomer()+" "+strings.Join(a.GetTargets(), ",")+" "+fmt.Sprint(a.GetTargetCount())+" "+a.GetWhyCode())
	}
	// Each line has the customer, the targets, their count and the reason code. The detector and
	// the attack ID would precede the customer. The sample inventory has no policy for GRE floods.
	if diff := cmp.Diff([]string{"uni-a 203.0.113.51/32 1 ask_operator", "uni-a 203.0.113.50/32 1 no_evidence"}, got); diff != "" {
		t.Errorf("attacks shown to the customer (-want +got):\n%s", diff)
	}
}
