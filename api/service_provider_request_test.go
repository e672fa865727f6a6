package api_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// acceptDeliveries stands in for the leader's sender until the test ends, and records each pending
// delivery as accepted.
func (l *lab) acceptDeliveries(leader string) {
	ctrl := l.nodes[leader].ctrl
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	l.t.Cleanup(func() {
		cancel()
		<-done
	})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			updated := ctrl.Updated()
			for r := range ctrl.State().AllProviderRequests() {
				if r.Deliveries[0].IsPending() {
					// A failed write shows as an undelivered request.
					_, _ = ctrl.Write(ctx, controller.Command{By: "member/n1", Reason: "test", Request: &decide.ProviderDeliveryRequest{Upstream: r.Upstream, Number: r.Number}})
				}
			}
			select {
			case <-updated:
			case <-ctx.Done():
			}
		}
	}()
}

// TestRequestIsSentAsShownAndOnlyOnce follows a request through a follower, from its text to the audit
// log and the removal of its filters.
func TestRequestIsSentAsShownAndOnlyOnce(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	l.addUpstreams()
	l.floodBackbone()
	u := &inventory.Upstream{Name: "noc", Capacity: 100e9 / 8, CircuitID: "IC-4711", RequestTo: []string{"noc@provider.example"}}
	if err := l.fake.Put(&policy.PutDocument{Document: u}); err != nil {
		t.Fatal(err)
	}
	l.acceptDeliveries("n1")
	client := pb.NewTransitServiceClient(l.dial("n2", auth.Operator, "alice"))
	shown, err := client.AnalyzeTransit(t.Context(), &pb.AnalyzeTransitRequest{Upstream: "noc"})
	if err != nil || !strings.Contains(shown.GetRequest(), "Circuit: IC-4711") || len(shown.GetRecipients()) != 1 {
		t.Fatalf("AnalyzeTransit() = %v, %v; want a request that names the circuit, and its recipient", shown, err)
	}
	send := func(id string, req *pb.SendProviderRequestRequest) (*pb.SendProviderRequestResponse, error) {
		req.RequestId = id
		req.Reason = "full"
		return client.SendProviderRequest(t.Context(), req)
	}
	for name, row := range map[string]struct {
		req  *pb.SendProviderRequestRequest
		code codes.Code
	}{
		"no recipient":      {&pb.SendProviderRequestRequest{Upstream: "transit-a", Text: shown.GetRequest()}, codes.FailedPrecondition},
		"nothing to remove": {&pb.SendProviderRequestRequest{Upstream: "noc", Remove: true}, codes.FailedPrecondition},
		"no subject":        {&pb.SendProviderRequestRequest{Upstream: "noc", Text: "# Junos"}, codes.InvalidArgument},
		"a forged header":   {&pb.SendProviderRequestRequest{Upstream: "noc", Text: "Subject: x\rBcc: y"}, codes.InvalidArgument},
		"unknown upstream":  {&pb.SendProviderRequestRequest{Upstream: "typo"}, codes.NotFound},
	} {
		if _, err := send(name, row.req); status.Code(err) != row.code {
			t.Errorf("%s: error = %v, want %s", name, err, row.code)
		}
	}
	// A client that retries may have fetched a newer text, or may send none.
	edited := shown.GetRequest() + "Ticket 7.\n"
	for i, text := range []string{edited, shown.GetRequest(), ""} {
		got, err := send("a", &pb.SendProviderRequestRequest{Upstream: "noc", Text: text})
		r := got.GetRequest()
		if err != nil || r.GetNumber() != 1 || r.GetText() != edited || !r.GetDelivered() || got.GetWrite().GetRepeatedRequest() != (i > 0) {
			t.Fatalf("call %d = %v, %v; want request 1 with the first text, delivered", i+1, got, err)
		}
	}
	const filter = "dst 198.19.8.1/32 proto udp sport 123 len 468 => discard"
	audited := 0
	for r := range l.fake.State().AuditFrom(0) {
		if r.By == "operator/alice" && strings.Contains(fmt.Sprint(r.Differences), filter) {
			audited++
		}
	}
	if audited != 1 {
		t.Errorf("%d audit records of alice have the filter, want 1", audited)
	}
	l.wallOffset.Store(int64(2 * time.Hour))
	list, err := client.ListProviderRequests(t.Context(), &pb.ListProviderRequestsRequest{Upstream: "noc"})
	if err != nil || len(list.GetRequests()) != 1 || !strings.Contains(list.GetRemoval(), filter) || !list.GetProgress().GetRemovalDue() {
		t.Fatalf("ListProviderRequests() = %v, %v; want one request, whose removal is due", list, err)
	}
	if _, err := send("b", &pb.SendProviderRequestRequest{Upstream: "noc", Remove: true, Text: "Subject: an older removal\n"}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("an outdated removal: error = %v, want a refusal", err)
	}
	if got, err := send("c", &pb.SendProviderRequestRequest{Upstream: "noc", Remove: true}); err != nil || got.GetRequest().GetText() != list.GetRemoval() || got.GetProgress().GetRemovalDue() {
		t.Errorf("the removal = %v, %v; want the listed text, and no further removal", got, err)
	}
}
