package api_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// floodBackbone adds a backbone block, and makes the flow store show NTP amplification of several
// Gbit/s on its otherwise idle address 198.19.8.1.
func (l *lab) floodBackbone() {
	l.t.Helper()
	block := &inventory.ProtectedBlock{Name: "core", Kind: inventory.BlockInfrastructure, Prefixes: []netip.Prefix{netip.MustParsePrefix("198.19.8.0/24")}}
	if err := l.fake.Put(&policy.PutDocument{Document: block}); err != nil {
		l.t.Fatal(err)
	}
	flood := sim.Stream{PPS: 1e6, Protocol: 17, From: sim.Values{{123}}, Size: sim.Values{{468}}, Sources: 1500}
	store := &sim.Store{Since: labStart.Add(-time.Hour), Streams: func(at time.Time) []sim.Stream {
		if at.Before(labStart.Add(-30 * time.Second)) {
			return nil
		}
		return []sim.Stream{flood}
	}}
	l.flows.answer.Store(new(func(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
		q.Targets = []netip.Prefix{netip.MustParsePrefix("198.19.8.1/32")}
		return store.Sample(ctx, q)
	}))
}

// TestAnalyzeTransitOnFollowerReturnsEveryFormat checks that a follower returns the request in each
// kind of format, that the upstream may be omitted once only one is full, and that bad input is
// explained.
func TestAnalyzeTransitOnFollowerReturnsEveryFormat(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	l.addUpstreams()
	l.floodBackbone()
	operator := l.dial("n2", auth.Operator, "alice")
	// The function check expects the status code, and the text in the provider request or the
	// error.
	check := func(req *pb.AnalyzeTransitRequest, code codes.Code, want string) {
		t.Helper()
		got, err := pb.NewTransitServiceClient(operator).AnalyzeTransit(t.Context(), req)
		if status.Code(err) != code || !strings.Contains(got.GetRequest()+status.Convert(err).Message(), want) {
			t.Errorf("AnalyzeTransit(%v) = %v, %v; want code %s and the text %q", req, got, err, code, want)
		}
	}
	check(&pb.AnalyzeTransitRequest{}, codes.InvalidArgument, "transit-a, transit-b")
	check(&pb.AnalyzeTransitRequest{Upstream: "transit-c"}, codes.NotFound, "there is no upstream")
	check(&pb.AnalyzeTransitRequest{Upstream: "transit-a", Format: "ios"}, codes.InvalidArgument, "is not a supported format")
	// This load equals the capacity of transit-a, which becomes the only full upstream.
	if _, err := pb.NewUpstreamServiceClient(operator).ReportLoad(t.Context(), &pb.ReportLoadRequest{Upstream: "transit-a", Rate: "100Gbps"}); err != nil {
		t.Fatal(err)
	}
	check(&pb.AnalyzeTransitRequest{}, codes.OK, "dst 198.19.8.1/32 proto udp sport 123 len 468 => discard")
	check(&pb.AnalyzeTransitRequest{Format: "junos"}, codes.OK, "from packet-length 468")
}

// TestAnalyzeTransitUsesAnyWorkingCollector checks that every node returns the flood and its filter
// while only one follower's collector works, and that the analysis is unknown if none does.
func TestAnalyzeTransitUsesAnyWorkingCollector(t *testing.T) {
	l := newLab(t, "n1", "n2", "n3")
	l.loadSample()
	l.addUpstreams()
	l.floodBackbone()
	analyze := func(node, upstream string) *pb.AnalyzeTransitResponse {
		t.Helper()
		got, err := pb.NewTransitServiceClient(l.dial(node, auth.Operator, "alice")).AnalyzeTransit(t.Context(), &pb.AnalyzeTransitRequest{Upstream: upstream})
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	l.nodes["n1"].collectorDown.Store(true)
	l.nodes["n2"].collectorDown.Store(true)
	const filter = "dst 198.19.8.1/32 proto udp sport 123 len 468 => discard"
	for _, node := range []string{"n1", "n2", "n3"} {
		got := analyze(node, "transit-a")
		namesSource := strings.Contains(fmt.Sprint(got.GetNotes()), "comes from node n3")
		if len(got.GetFloods()) != 1 || !strings.Contains(got.GetRequest(), filter) || !namesSource {
			t.Errorf("analysis on %s = %v, want one flood, the filter %q, and a note that names n3", node, got, filter)
		}
	}
	l.nodes["n3"].collectorDown.Store(true)
	if got := analyze("n2", "transit-b"); got.GetUnknown() == "" {
		t.Errorf("analysis without a collector = %v, want the reason why it is unknown", got)
	}
}

// TestIdleBackboneAddressGetsAnAccessList checks that Suggest separates amplification from the NTP
// answers that an idle address is assumed to need, and returns access lists instead of commands.
func TestIdleBackboneAddressGetsAnAccessList(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	// The flood consists of NTP packets of 468 bytes to 198.19.8.1, which is in a protected block.
	l.floodBackbone()
	got, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice")).Suggest(t.Context(), &pb.SuggestRequest{Targets: []string{"198.19.8.1"}})
	const entry = "deny udp any eq 123 198.19.8.1/32 packet-length eq 468"
	if s := got.GetSuggestion(); err != nil || s.GetVerdict() != "separable" || len(s.GetCommands()) > 0 || !strings.Contains(fmt.Sprint(got.GetAccessLists()), entry) {
		t.Errorf("Suggest() = %v, %v; want the verdict separable, no commands, and a list with %q", got, err, entry)
	}
}
