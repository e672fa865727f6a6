package api_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// startMitigation starts a mitigation that limits UDP from port 53 to the target to 8 Mbit/s for 30
// minutes, and returns it. The request ID is "start-" followed by the target.
func startMitigation(t *testing.T, conn *grpc.ClientConn, target string) *pb.Mitigation {
	t.Helper()
	resp, err := pb.NewMitigationServiceClient(conn).Start(t.Context(), &pb.StartRequest{
		RequestId: "start-" + target, Reason: "flood", Targets: []string{target}, Match: "proto udp sport 53",
		Action: &pb.Action{Rate: "8Mbps"}, Lifetime: durationpb.New(30 * time.Minute),
	})
	if err != nil {
		t.Fatal(err)
	}
	return resp.GetMitigation()
}

// TestManualMitigationLifecycleViaFollower previews, starts, extends, lists and withdraws
// mitigations through a follower, which forwards the writes to the leader.
func TestManualMitigationLifecycleViaFollower(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	conn := l.dial("n2", auth.Operator, "alice")
	client := pb.NewMitigationServiceClient(conn)
	ctx := t.Context()

	// A preview starts nothing. In the sample inventory, the /24 of customer uni-a contains a link
	// and a nested customer, which must both be exempt.
	preview, err := client.Preview(ctx, &pb.PreviewRequest{Start: &pb.StartRequest{
		Targets: []string{"203.0.113.0/24"}, Match: "proto udp", Action: &pb.Action{Rate: "80Mbps"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if k := preview.GetVerdict().GetKind(); k != pb.VerdictKind_VERDICT_KIND_MITIGATED {
		t.Errorf("Preview() verdict = %v, want kind MITIGATED", preview.GetVerdict())
	}
	var exempt []string
	for _, e := range preview.GetMitigation().GetExempt() {
		exempt = append(exempt, e.GetPrefix()+" "+e.GetKind())
	}
	if diff := cmp.Diff([]string{"203.0.113.4/30 link", "203.0.113.128/26 nested-customer"}, exempt); diff != "" {
		t.Errorf("exempt (-want +got):\n%s", diff)
	}
	if got := l.fake.State().ActiveCount(); got != 0 {
		t.Errorf("after Preview: got %d active mitigations, want 0", got)
	}

	// Each of the two sample routers applies the limit of 8Mbps, so the total is 16Mbps. A router
	// may hold 800 rules, which is 80 % of its max_prefix of 1000.
	m := startMitigation(t, conn, "203.0.113.77")
	want := &pb.Mitigation{
		Id: "M1", Customer: "uni-a", Origin: "operator", By: "operator/alice", Phase: "active",
		Targets: []string{"203.0.113.77/32"}, Pieces: []string{"203.0.113.77/32"}, Action: &pb.Action{Rate: "8Mbps"},
		Routers: []string{"edge1", "edge2"}, RatePerRule: "8Mbps", RateTotal: "16Mbps",
		Rules: []string{"dst 203.0.113.77/32 proto udp sport 53 => rate 8Mbps"}, Matches: []string{"proto udp sport 53"}, OnRequest: true,
		Prices: []*pb.Price{{Profile: "gobgp", Unit: "routes", Entries: 1, RuleEntries: []uint32{1}, Routers: []*pb.RouterRoom{
			{Router: "edge1", Rules: 1, RulesStop: 800}, {Router: "edge2", Rules: 1, RulesStop: 800},
		}}},
	}
	ignore := protocmp.IgnoreFields(&pb.Mitigation{}, "notes", "lifetime", "created", "expires", "reason_code", "reason", "changed", "history")
	if diff := cmp.Diff(want, m, protocmp.Transform(), ignore); diff != "" {
		t.Errorf("mitigation (-want +got):\n%s", diff)
	}

	// A repeated request returns the same mitigation and is not executed again.
	again, err := client.Start(ctx, &pb.StartRequest{
		RequestId: "start-203.0.113.77", Reason: "flood", Targets: []string{"203.0.113.77"}, Match: "proto udp sport 53",
		Action: &pb.Action{Rate: "8Mbps"}, Lifetime: durationpb.New(30 * time.Minute),
	})
	if err != nil || !again.GetWrite().GetRepeatedRequest() || again.GetMitigation().GetId() != "M1" || l.fake.State().ActiveCount() != 1 {
		t.Errorf("repeated Start() = %v, %v; want M1 marked as a repeated request, and 1 active mitigation", again, err)
	}

	// Extend sets the expiry relative to the cluster's clock, which stands still at labStart.
	if _, err := client.Extend(ctx, &pb.ExtendRequest{RequestId: "e0", Reason: "goes on", Id: "M1", Lifetime: durationpb.New(time.Second)}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("Extend() to a shorter lifetime, without shorten: error = %v, want InvalidArgument", err)
	}
	ext, err := client.Extend(ctx, &pb.ExtendRequest{RequestId: "e", Reason: "goes on", Id: "M1", Lifetime: durationpb.New(3 * time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	if got := ext.GetMitigation().GetExpires().AsTime(); !got.Equal(labStart.Add(3 * time.Hour)) {
		t.Errorf("Extend() expiry = %v, want %v", got, labStart.Add(3*time.Hour))
	}
	// The follower serves reads itself. A fake follower last heard from its leader 50 ms ago.
	got, err := client.Get(ctx, &pb.GetRequest{Id: "M1"})
	if err != nil || got.GetRead().GetNode() != "n2" || got.GetRead().GetAge().AsDuration() != 50*time.Millisecond || got.GetRead().GetIndex() == 0 {
		t.Errorf("Get() read info = %v, %v; want node n2, age 50ms and a non-zero index", got.GetRead(), err)
	}
	wd, err := client.Withdraw(ctx, &pb.WithdrawRequest{RequestId: "w", Reason: "over", Id: "M1"})
	if err != nil {
		t.Fatal(err)
	}
	// The rules are gone at the latest when the one-hour lease expires, which is before the
	// remaining lifetime of three hours ends.
	if !wd.GetGoneAtLatest().AsTime().Equal(labStart.Add(time.Hour)) || wd.GetMitigation().GetPhase() != "over" || wd.GetMitigation().GetEnd() != "withdrawn" {
		t.Errorf("Withdraw() = %v, want phase over, end withdrawn and gone_at_latest in 1h", wd)
	}
	list, err := client.List(ctx, &pb.ListRequest{})
	if err != nil || len(list.GetMitigations()) != 0 {
		t.Errorf("List() after Withdraw = %v, %v; want no mitigations", list, err)
	}
	// List returns the newest mitigations first. M2 and M3 expire after 30 minutes, before the
	// lease does.
	startMitigation(t, conn, "203.0.113.8")
	startMitigation(t, conn, "203.0.113.9")
	list, err = client.List(ctx, &pb.ListRequest{IncludeOver: true, Limit: 2})
	if err != nil || len(list.GetMitigations()) != 2 || list.GetMitigations()[0].GetId() != "M3" || list.GetMitigations()[1].GetId() != "M2" {
		t.Errorf("List(limit 2) = %v, %v; want M3 and M2", list, err)
	}
	all, err := client.WithdrawAll(ctx, &pb.WithdrawAllRequest{RequestId: "wa", Reason: "over", Customer: "uni-a"})
	if err != nil || !cmp.Equal([]string{"M2", "M3"}, all.GetIds()) || !all.GetGoneAtLatest().AsTime().Equal(labStart.Add(30*time.Minute)) {
		t.Errorf("WithdrawAll() = %v, %v; want M2 and M3, and gone_at_latest in 30m", all, err)
	}
	for _, want := range []string{"method=tidegate.v1.MitigationService/Start", "by=operator/alice", "via=n2", "request_id=wa", "code=OK"} {
		if !strings.Contains(l.logs.String(), want) {
			t.Errorf("log does not contain %q:\n%s", want, l.logs.String())
		}
	}
}

// TestForwardedCallIsNotForwardedAgain checks that a call cannot loop between two nodes that each
// consider the other one the leader.
func TestForwardedCallIsNotForwardedAgain(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	l.nodes["n2"].ctrl.SetBelievedLeader("n3")
	l.nodes["n3"].ctrl.SetBelievedLeader("n2")
	client := pb.NewMitigationServiceClient(l.dial("n2", auth.Operator, "alice"))
	_, err := client.WithdrawAll(t.Context(), &pb.WithdrawAllRequest{RequestId: "x", Reason: "y"})
	if status.Code(err) != codes.Unavailable || apierror.ErrorReason(err) != apierror.ReasonNoLeader {
		t.Errorf("WithdrawAll() error = %v, want Unavailable with reason no_leader", err)
	}
	_, err = client.Preview(t.Context(), &pb.PreviewRequest{Start: &pb.StartRequest{Targets: []string{"203.0.113.77"}, Action: &pb.Action{Discard: true}}})
	if status.Code(err) != codes.Unavailable || apierror.ErrorReason(err) != apierror.ReasonNoLeader {
		t.Errorf("Preview() error = %v, want Unavailable with reason no_leader", err)
	}
}

// TestControllerErrorsMapToStatusCodes checks that temporary failures return Unavailable with a
// reason code. Unexpected errors return Internal, and their text is logged but not sent to the
// client.
func TestControllerErrorsMapToStatusCodes(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	// The rows run in order, and each keeps the setup of the previous ones. The field at is the
	// node that is called. The leader is n1, so n2 forwards the call.
	for _, row := range []struct {
		name  string
		setup func()
		at    string
		want  string
		code  codes.Code
	}{
		{"no leader", func() { l.fake.Lead("") }, "n1", apierror.ReasonNoLeader, codes.Unavailable},
		{"outcome unknown", func() { l.fake.Lead("n1"); l.fake.Fail(fmt.Errorf("x: %w", controller.ErrOutcomeUnknown)) }, "n1", apierror.ReasonOutcomeUnknown, codes.Unavailable},
		{"outcome unknown, forwarded", func() {}, "n2", apierror.ReasonOutcomeUnknown, codes.Unavailable},
		{"stopped", func() { l.fake.Fail(controller.ErrStopped) }, "n1", apierror.ReasonStopped, codes.Unavailable},
		{"overloaded", func() { l.fake.Fail(controller.ErrOverloaded) }, "n2", apierror.ReasonOverloaded, codes.Unavailable},
		{"unknown", func() { l.fake.Fail(errors.New("secret-7: disk on fire")) }, "n1", "", codes.Internal},
		{"unknown, forwarded", func() {}, "n2", "", codes.Internal},
		{"a wrapped status of somebody else", func() { l.fake.Fail(fmt.Errorf("x: %w", status.Error(codes.NotFound, "secret-7"))) }, "n1", "", codes.Internal},
		{"panic", func() { l.fake.Fail(nil); l.fake.Panic(true) }, "n1", "", codes.Internal},
		{"leader gone", func() { l.fake.Panic(false); l.nodes["n1"].stop() }, "n2", apierror.ReasonNoLeader, codes.Unavailable},
	} {
		t.Run(row.name, func(t *testing.T) {
			row.setup()
			client := pb.NewMitigationServiceClient(l.dial(row.at, auth.Operator, "alice"))
			_, err := client.WithdrawAll(t.Context(), &pb.WithdrawAllRequest{RequestId: row.name, Reason: "y"})
			if status.Code(err) != row.code || apierror.ErrorReason(err) != row.want {
				t.Errorf("WithdrawAll() error = %v with reason %q, want code %v with reason %q", err, apierror.ErrorReason(err), row.code, row.want)
			}
			if strings.Contains(fmt.Sprint(err), "secret-7") {
				t.Errorf("error = %v, want it not to contain the internal text secret-7", err)
			}
		})
	}
	if !strings.Contains(l.logs.String(), "secret-7: disk on fire") {
		t.Errorf("log does not contain the internal error \"secret-7: disk on fire\":\n%s", l.logs.String())
	}
}

// signal returns a signal about DNS amplification against 203.0.113.77. In the sample inventory,
// that address belongs to customer uni-a, and the policy "dns" discards such an attack.
func signal(attack string, seq uint64, kind pb.SignalKind) *pb.Signal {
	return &pb.Signal{AttackId: attack, Seq: seq, Kind: kind, Targets: []string{"203.0.113.77"}, Vector: "dns_amplification"}
}

// TestSignalStreamSurvivesErrorsAndElections checks that one stream through a follower stays open
// during malformed signals, overload, the loss of the leader and the election of a new one.
func TestSignalStreamSurvivesErrorsAndElections(t *testing.T) {
	t.Parallel()
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	stream, err := pb.NewSignalServiceClient(l.dial("n2", auth.Detector, "fnm")).StreamSignals(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	batch := uint64(0)
	// The function send sends one batch and returns each verdict as its kind and code, followed by
	// "later" if it has a retry delay, and by the names of any invalid fields.
	send := func(signals ...*pb.Signal) string {
		t.Helper()
		batch++
		if err := stream.Send(&pb.StreamSignalsRequest{BatchId: batch, Signals: signals}); err != nil {
			t.Fatal(err)
		}
		resp, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if resp.GetBatchId() != batch {
			t.Errorf("response batch ID = %d, want %d", resp.GetBatchId(), batch)
		}
		var out []string
		for _, v := range resp.GetVerdicts() {
			text := strings.TrimPrefix(v.GetKind().String(), "VERDICT_KIND_") + " " + v.GetCode()
			if v.GetRetryAfter().AsDuration() > 0 {
				text += " later"
			}
			for _, f := range v.GetViolations() {
				text += " " + f.GetField()
			}
			out = append(out, text)
		}
		return strings.Join(out, ", ")
	}
	const begin, end = pb.SignalKind_SIGNAL_KIND_START, pb.SignalKind_SIGNAL_KIND_END
	bad := signal("bad", 1, begin)
	bad.Targets = []string{"203.0.113.7/24"}
	// The rows run in order. All attacks have the same target, so a new attack is merged into the
	// mitigation of an earlier one that is still running.
	for _, row := range []struct {
		name  string
		setup func()
		in    []*pb.Signal
		want  string
	}{
		{"nothing", func() {}, nil, ""},
		{"malformed among good ones", func() {}, []*pb.Signal{bad, signal("a", 1, begin)}, "REFUSED malformed targets[0], MITIGATED mitigated"},
		{"repetition", func() {}, []*pb.Signal{signal("a", 1, begin)}, "MERGED repetition"},
		{"overload", func() { l.fake.Overload(true) }, []*pb.Signal{signal("b", 1, begin)}, "RETRY overloaded later"},
		{"no leader", func() { l.fake.Overload(false); l.fake.Lead("") }, []*pb.Signal{bad, signal("b", 1, begin)}, "REFUSED malformed targets[0], RETRY no_leader later"},
		{"this node leads", func() { l.fake.Lead("n2") }, []*pb.Signal{signal("b", 1, begin)}, "MERGED merged"},
		{"outcome unknown", func() { l.fake.Fail(controller.ErrOutcomeUnknown) }, []*pb.Signal{signal("b", 2, end)}, "RETRY outcome_unknown later"},
		{"stopped, asked through another node", func() { l.fake.Lead("n3"); l.fake.Fail(controller.ErrStopped) }, []*pb.Signal{signal("b", 2, end)}, "RETRY stopped later"},
		{"panic of the leader", func() { l.fake.Fail(nil); l.fake.Panic(true) }, []*pb.Signal{signal("b", 2, end)}, "RETRY internal later"},
		{"a third node leads", func() { l.fake.Panic(false) }, []*pb.Signal{signal("b", 2, end), signal("a", 2, end)}, "ENDED attack_over, ENDED attack_over"},
		{"the leader is killed", func() { l.nodes["n3"].stop() }, []*pb.Signal{signal("c", 1, begin)}, "RETRY no_leader later"},
		{"and another one elected", func() { l.fake.Lead("n1") }, []*pb.Signal{signal("c", 1, begin)}, "MITIGATED mitigated"},
		{"a leader is elected meanwhile", func() {
			l.fake.Lead("")
			time.AfterFunc(50*time.Millisecond, func() { l.fake.Lead("n1") })
		}, []*pb.Signal{signal("d", 1, begin)}, "MERGED merged"},
	} {
		row.setup()
		if got := send(row.in...); got != row.want {
			t.Errorf("%s: verdicts = %q, want %q", row.name, got, row.want)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		t.Errorf("Recv() after CloseSend: error = %v, want EOF", err)
	}
	// The attack's source is the detector's name, although another node forwarded the signal to the
	// leader.
	if _, ok := l.fake.State().Attack("fnm", "c"); !ok {
		t.Error("State.Attack(fnm, c) found nothing, want the attack stored under the detector's name")
	}
}

// TestStreamEndsOnTooLongBatch checks that a batch of more than MaxBatch signals fails with
// InvalidArgument, both on a stream and in Report, and that a batch of exactly MaxBatch signals is
// accepted.
func TestStreamEndsOnTooLongBatch(t *testing.T) {
	l := newLab(t, "n1")
	client := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	long := make([]*pb.Signal, api.MaxBatch+1)
	for i := range long {
		long[i] = &pb.Signal{}
	}
	stream, err := client.StreamSignals(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&pb.StreamSignalsRequest{Signals: long}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); status.Code(err) != codes.InvalidArgument || len(apierror.FieldViolations(err)) != 1 {
		t.Errorf("StreamSignals with MaxBatch+1 signals: error = %v, want InvalidArgument with 1 violation", err)
	}
	if _, err := client.Report(t.Context(), &pb.ReportRequest{Signals: long}); status.Code(err) != codes.InvalidArgument {
		t.Errorf("Report with MaxBatch+1 signals: error = %v, want InvalidArgument", err)
	}
	resp, err := client.Report(t.Context(), &pb.ReportRequest{Signals: long[:api.MaxBatch]})
	if err != nil || len(resp.GetVerdicts()) != api.MaxBatch {
		t.Errorf("Report with %d signals: got %d verdicts, %v; want one verdict per signal", api.MaxBatch, len(resp.GetVerdicts()), err)
	}
}

// TestStreamsEndWhenServerStops checks that streams end with Unavailable when their node stops, so
// that the client connects to another node.
func TestStreamsEndWhenServerStops(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	stream, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).StreamSignals(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&pb.StreamSignalsRequest{BatchId: 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
	watch, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "v")).Watch(t.Context(), &pb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Header(); err != nil {
		t.Fatal(err)
	}
	l.nodes["n1"].stop()
	if _, err := stream.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("StreamSignals after stop: error = %v, want Unavailable", err)
	}
	if _, err := watch.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("Watch after stop: error = %v, want Unavailable", err)
	}
}

// TestWatchStreamsChangesOfOneCustomer checks that Watch sends the current mitigations of the
// selected customer and then their changes, and skips those of other customers.
func TestWatchStreamsChangesOfOneCustomer(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	op := l.dial("n1", auth.Operator, "alice")
	startMitigation(t, op, "203.0.113.77")
	ctx, cancel := context.WithCancel(t.Context())
	watch, err := pb.NewMitigationServiceClient(l.dial("n2", auth.Viewer, "v")).Watch(ctx, &pb.WatchRequest{Customer: "uni-a"})
	if err != nil {
		t.Fatal(err)
	}
	next := func() string {
		t.Helper()
		resp, err := watch.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return resp.GetMitigation().GetId() + " " + resp.GetMitigation().GetPhase()
	}
	if got := next(); got != "M1 active" {
		t.Errorf("first event = %q, want \"M1 active\"", got)
	}
	startMitigation(t, op, "203.0.113.8")
	if got := next(); got != "M2 active" {
		t.Errorf("event after Start = %q, want \"M2 active\"", got)
	}
	startMitigation(t, op, "203.0.113.130") // belongs to another customer
	if _, err := pb.NewMitigationServiceClient(op).Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w", Reason: "r", Id: "M1"}); err != nil {
		t.Fatal(err)
	}
	if got := next(); got != "M1 over" {
		t.Errorf("event after Withdraw = %q, want \"M1 over\"", got)
	}
	cancel()
	if _, err := watch.Recv(); status.Code(err) != codes.Canceled {
		t.Errorf("Recv() after cancel: error = %v, want Canceled", err)
	}
}

// TestLookupExplainsOwnerAndProtection checks the text that Lookup returns for official, link,
// protected and unassigned addresses, and that the response for a link address includes the link.
func TestLookupExplainsOwnerAndProtection(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	client := pb.NewInventoryServiceClient(l.dial("n1", auth.Viewer, "v"))
	for _, row := range []struct{ address, want string }{
		{"203.0.113.77", "Rules may act on packets to 203.0.113.77: it is in an official prefix of customer uni-a (203.0.113.0/24) and not protected."},
		{"203.0.113.130", "Rules may act on packets to 203.0.113.130: it is in an official prefix of customer lab-b (203.0.113.128/26) and not protected."},
		{"203.0.113.5", "No rule ever acts on packets to 203.0.113.5: it lies in link 203.0.113.4/30 of customer uni-a."},
		{"198.51.100.1", "No rule ever acts on packets to 198.51.100.1: it lies in link 198.51.100.0/31 of customer uni-a."},
		{"198.51.100.9", "No rule ever acts on packets to 198.51.100.9: it lies in 198.51.100.0/24, protected-block links-1."},
		{"8.8.8.8", "No rule acts on packets to 8.8.8.8: it is not in an official prefix of any customer."},
		{"2001:db8:a::1", "Rules may act on packets to 2001:db8:a::1: it is in an official prefix of customer uni-a (2001:db8:a::/48) and not protected."},
	} {
		t.Run(row.address, func(t *testing.T) {
			resp, err := client.Lookup(t.Context(), &pb.LookupRequest{Address: row.address})
			if err != nil || resp.GetText() != row.want {
				t.Errorf("Lookup() text = %q, error %v; want %q", resp.GetText(), err, row.want)
			}
		})
	}
	link, err := client.Lookup(t.Context(), &pb.LookupRequest{Address: "203.0.113.5"})
	if err != nil || link.GetLink().GetInterface() != "xe-0/0/1" || link.GetLinkCustomer() != "uni-a" || !link.GetProtected() {
		t.Errorf("Lookup(203.0.113.5) = %v, %v; want the protected link of uni-a on xe-0/0/1", link, err)
	}
}

// TestDocumentsRoundTrip checks that the API returns documents as they were applied, and that
// exporting them as YAML and planning that YAML changes nothing.
func TestDocumentsRoundTrip(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	client := pb.NewInventoryServiceClient(l.dial("n2", auth.Admin, "root"))
	for _, want := range sampleDocuments(t) {
		var ref *pb.DocumentRef
		switch d := want.GetDocument().(type) {
		case *pb.Document_Customer:
			ref = &pb.DocumentRef{Kind: "Customer", Name: d.Customer.GetId()}
		case *pb.Document_ProtectedBlock:
			ref = &pb.DocumentRef{Kind: "ProtectedBlock", Name: d.ProtectedBlock.GetName()}
		case *pb.Document_Router:
			ref = &pb.DocumentRef{Kind: "Router", Name: d.Router.GetName()}
		case *pb.Document_Policy:
			ref = &pb.DocumentRef{Kind: "Policy", Name: d.Policy.GetName()}
		}
		got, err := client.GetDocument(t.Context(), &pb.GetDocumentRequest{Ref: ref})
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got.GetDocument(), protocmp.Transform()); diff != "" {
			t.Errorf("GetDocument(%v) differs from the applied document (-want +got):\n%s", ref, diff)
		}
	}
	list, err := client.ListDocuments(t.Context(), &pb.ListDocumentsRequest{Kind: "Customer"})
	if err != nil || len(list.GetDocuments()) != 2 {
		t.Errorf("ListDocuments(Customer) = %v, %v; want 2 documents", list, err)
	}
	// Export all documents as YAML, parse them again and plan the result.
	var b strings.Builder
	all, err := client.ListDocuments(t.Context(), &pb.ListDocumentsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if err := manifest.Write(&b, all.GetDocuments()...); err != nil {
		t.Fatal(err)
	}
	docs, err := manifest.Parse("out", []byte(b.String()))
	if err != nil {
		t.Fatal(err)
	}
	plan, err := client.Plan(t.Context(), &pb.PlanRequest{Documents: manifest.Protos(docs), Prune: true})
	if err != nil || plan.GetPlan().GetUnchanged() != uint32(len(docs)) || len(plan.GetPlan().GetChanged())+len(plan.GetPlan().GetAdded())+len(plan.GetPlan().GetRemoved()) != 0 {
		t.Errorf("Plan(exported documents) = %v, %v; want all documents unchanged", plan, err)
	}
	if _, err := client.GetDocument(t.Context(), &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: "none"}}); status.Code(err) != codes.NotFound {
		t.Errorf("GetDocument(Customer/none) error = %v, want NotFound", err)
	}
}

// TestMassRemovalByPruneNeedsExplicitConsent checks the safeguard against mass removals. If pruning
// would remove much of the inventory, Plan returns a refusing verdict and Apply returns an error.
// Both state the number of removals that the caller must allow explicitly.
func TestMassRemovalByPruneNeedsExplicitConsent(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	client := pb.NewInventoryServiceClient(l.dial("n2", auth.Admin, "root"))
	half := sampleDocuments(t)[2:3] // the nested customer only
	half[0].GetCustomer().Within = ""
	before := l.fake.State().Index()
	// Pruning would remove all other sample documents, including the second customer.
	plan, err := client.Plan(t.Context(), &pb.PlanRequest{Documents: half, Prune: true})
	if err != nil || plan.GetVerdict().GetKind() != pb.VerdictKind_VERDICT_KIND_REFUSED || plan.GetPlan().GetRemovalsToAllow() == 0 {
		t.Errorf("Plan() = %v, %v; want verdict REFUSED and removals_to_allow > 0", plan, err)
	}
	_, err = client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "half", Reason: "oops", Documents: half, Prune: true})
	if status.Code(err) != codes.FailedPrecondition || apierror.ErrorReason(err) != "removals_need_number" {
		t.Errorf("Apply() error = %v, reason %q; want FailedPrecondition, removals_need_number", err, apierror.ErrorReason(err))
	}
	var told *pb.Plan
	for _, d := range status.Convert(err).Details() {
		if p, ok := d.(*pb.Plan); ok {
			told = p
		}
	}
	if told.GetRemovalsToAllow() != plan.GetPlan().GetRemovalsToAllow() {
		t.Errorf("plan in the error details = %v, want removals_to_allow %d", told, plan.GetPlan().GetRemovalsToAllow())
	}
	if after := l.fake.State().Index(); after != before {
		t.Errorf("log index changed from %d to %d, want no change", before, after)
	}
}

// TestHealthCheckFollowsSetServing checks that the health service reports the status last passed to
// SetServing, for the node and for each service.
func TestHealthCheckFollowsSetServing(t *testing.T) {
	l := newLab(t, "n1")
	client := healthpb.NewHealthClient(l.dial("n1", auth.Viewer, "v"))
	for _, serving := range []bool{false, true, false} {
		l.nodes["n1"].server.SetServing(serving)
		for _, name := range append(api.Services(), "") {
			resp, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{Service: name})
			if got := resp.GetStatus() == healthpb.HealthCheckResponse_SERVING; err != nil || got != serving {
				t.Errorf("health check of service %q: serving = %v, error %v; want %v", name, got, err, serving)
			}
		}
	}
}

// TestOversizedMessageIsRejected checks that a request of 10 MiB exceeds the gRPC message size
// limit.
func TestOversizedMessageIsRejected(t *testing.T) {
	l := newLab(t, "n1")
	client := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	doc := &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "b", Note: strings.Repeat("x", 10<<20)}}}
	_, err := client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "r", Reason: "r", Documents: []*pb.Document{doc}})
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("Apply(10 MiB) error = %v, want ResourceExhausted", err)
	}
}

// TestViolationsAreSentAsBadRequestDetails checks that field violations are also sent as the
// standard google.rpc.BadRequest detail, for clients that do not know tidegate's own detail type.
func TestViolationsAreSentAsBadRequestDetails(t *testing.T) {
	l := newLab(t, "n1")
	client := pb.NewInventoryServiceClient(l.dial("n1", auth.Admin, "root"))
	_, err := client.Apply(t.Context(), &pb.ApplyRequest{RequestId: "r", Reason: "r", Documents: []*pb.Document{
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{
			Name: "b", Purpose: "resolver", Prefixes: []string{"203.0.113.1/24"},
		}}},
	}})
	var got []string
	for _, d := range status.Convert(err).Details() {
		if b, ok := d.(*errdetails.BadRequest); ok {
			for _, f := range b.GetFieldViolations() {
				got = append(got, f.GetField()+" | "+f.GetDescription())
			}
		}
	}
	want := []string{`ProtectedBlock/b: prefixes[0] | 203.0.113.1/24 has host bits; write 203.0.113.0/24`}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("BadRequest of %v (-want +got):\n%s", err, diff)
	}
}
