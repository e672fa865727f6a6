package api

import (
	"context"
	"fmt"
	"net/netip"
	"sync"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// analyzeTransitOnFollowers implements sampler.Fallback. Each node usually queries only the collector
// on its own machine, so the leader asks all followers, and returns the first analysis that it gets.
// Followers do not query other nodes, so that nodes never wait for each other.
func (s *Server) analyzeTransitOnFollowers(ctx context.Context, upstream string) *transit.Analysis {
	if _, leads, _ := s.ctrl.Leader(); !leads {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.ForwardTimeout)
	defer cancel()
	var first *transit.Analysis
	var once sync.Once
	var calls sync.WaitGroup
	for _, m := range s.otherMembers() {
		calls.Go(func() {
			analysis, err := s.analyzeTransitOn(ctx, m, upstream)
			if err != nil {
				s.log.DebugContext(ctx, "cannot get the analysis of a circuit from a member", "node", m.ID, "error", err)
				return
			}
			once.Do(func() { first = analysis })
			cancel()
		})
	}
	calls.Wait()
	return first
}

// analyzeTransitOn returns the analysis that member m makes from its own flow store.
func (s *Server) analyzeTransitOn(ctx context.Context, m controller.Member, upstream string) (*transit.Analysis, error) {
	conn, err := s.dialMember(m)
	if err != nil {
		return nil, err
	}
	resp, err := pb.NewTransitServiceClient(conn).AnalyzeTransit(ctx, &pb.AnalyzeTransitRequest{Upstream: upstream})
	if err != nil {
		return nil, err
	}
	if resp.GetUnknown() != "" {
		return nil, fmt.Errorf("it has no analysis: %s", resp.GetUnknown())
	}
	analysis, err := transitAnalysisFromProto(resp)
	if err != nil {
		return nil, err
	}
	analysis.Notes = append(analysis.Notes, "the analysis comes from node "+m.ID+", so floods that have paused or moved on may be missing")
	return analysis, nil
}

// transitAnalysisFromProto is the inverse of transitAnalysisProto. The fields that the message lacks
// stay zero, so the result is evidence neither of pulses nor of a flood's absence from the circuit.
func transitAnalysisFromProto(in *pb.AnalyzeTransitResponse) (*transit.Analysis, error) {
	out := &transit.Analysis{
		Upstream: in.GetUpstream(), From: in.GetFrom().AsTime(), To: in.GetTo().AsTime(), Notes: in.GetNotes(),
		Received: in.GetReceivedBitsPerSecond(), Unexplained: in.GetUnexplainedBitsPerSecond(),
		Usual: in.GetUsualBitsPerSecond(), HasBaseline: in.UsualBitsPerSecond != nil,
	}
	for _, f := range in.GetFloods() {
		flood, err := transitFloodFromProto(f)
		if err != nil {
			return nil, err
		}
		out.Floods = append(out.Floods, flood)
	}
	for _, f := range in.GetFilters() {
		rule, err := flowspec.ParseRule(f.GetRule())
		if err != nil {
			return nil, err
		}
		filter, ok := transit.FilterOf(rule)
		if !ok {
			return nil, fmt.Errorf("the rule %q is not a filter", f.GetRule())
		}
		filter.Rate = f.GetBitsPerSecond()
		filter.Cost = f.GetCostBitsPerSecond()
		out.Filters = append(out.Filters, filter)
	}
	return out, nil
}

func transitFloodFromProto(in *pb.TransitFlood) (transit.Flood, error) {
	out := transit.Flood{
		Owner: transit.OwnerKind(in.GetOwner()), Vector: attack.Vector(in.GetVector()),
		Rate: in.GetBitsPerSecond(), Unfiltered: in.GetUnfilteredBitsPerSecond(), Moving: in.GetMoving(),
	}
	for _, id := range in.GetCustomers() {
		out.Customers = append(out.Customers, inventory.CustomerID(id))
	}
	for _, text := range in.GetTargets() {
		target, err := netip.ParsePrefix(text)
		if err != nil {
			return out, err
		}
		out.Targets = append(out.Targets, target)
	}
	// The match of a flood without a signature has only a family, which ParseMatch rejects.
	for _, family := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		out.Match = flowspec.Match{Family: family}
		if out.Match.String() == in.GetMatch() {
			return out, nil
		}
	}
	var err error
	out.Match, err = flowspec.ParseMatch(in.GetMatch())
	return out, err
}
