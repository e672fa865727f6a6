package drill

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeMitigationClient returns a fixed response to List.
type fakeMitigationClient struct {
	pb.MitigationServiceClient
	answer *pb.ListResponse
}

func (n fakeMitigationClient) List(context.Context, *pb.ListRequest, ...grpc.CallOption) (*pb.ListResponse, error) {
	return n.answer, nil
}

// TestWatchMitigationsIgnoresStaleNode checks that a node whose log has stalled neither hides the
// decisions on other nodes nor revives a mitigation that has ended.
func TestWatchMitigationsIgnoresStaleNode(t *testing.T) {
	began := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	m := func(id, phase string) *pb.Mitigation {
		return &pb.Mitigation{Id: id, Phase: phase, Rules: []string{"dst 203.0.113.10/32 => discard"}, Created: timestamppb.New(began), EndedAt: timestamppb.New(began), End: "expired"}
	}
	stale := &pb.ListResponse{Read: &pb.ReadInfo{Index: 5}, Mitigations: []*pb.Mitigation{m("M1", "active")}}
	fresh := &pb.ListResponse{Read: &pb.ReadInfo{Index: 9}, Mitigations: []*pb.Mitigation{m("M2", "active"), m("M1", "over")}}
	p := &scenarioRun{began: began, scenario: &Scenario{}, record: &Record{}, rules: map[string]*expectedRules{}, testbed: &Testbed{}}
	for _, answer := range []*pb.ListResponse{stale, fresh, stale, fresh} {
		p.testbed.nodes = append(p.testbed.nodes, &client.Client{Mitigations: fakeMitigationClient{answer: answer}})
	}
	ctx, cancel := context.WithCancel(t.Context())
	// With a cancelled context, watchMitigations asks each of the four nodes once.
	cancel()
	p.watchMitigations(ctx)
	count := map[string]int{}
	for _, e := range p.record.Events {
		count[string(e.Kind)+" "+e.Mitigation]++
	}
	if count["decision M1"] != 1 || count["decision M2"] != 1 || count["removed M1"] != 1 {
		t.Errorf("event counts = %v, want one each of decision M1, decision M2 and removed M1", count)
	}
}
