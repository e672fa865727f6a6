package api

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ListTargets returns one page of the inventory data that the calling detector needs. If the
// request sets TransitsOnly, it returns the leader's loads of the transit circuits instead.
func (s *signalService) ListTargets(ctx context.Context, req *pb.ListTargetsRequest) (*pb.ListTargetsResponse, error) {
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	if req.GetTransitsOnly() {
		const method = pb.SignalService_ListTargets_FullMethodName
		return runOnLeader(ctx, s.Server, method, req, func(context.Context) (*pb.ListTargetsResponse, error) {
			return &pb.ListTargetsResponse{Transits: s.transitLoads(s.ctrl.State())}, nil
		})
	}
	if behind := s.ctrl.Status().Behind; behind != "" {
		// An error makes even older collectors, which ignore the Stale field, try the next node.
		return nil, status.Error(codes.Unavailable, "cannot list targets on this node: "+behind)
	}
	state := s.ctrl.State()
	page := convert.Targets(state, by.Name, req.GetPageToken())
	page.Index = uint64(state.Index())
	page.Stale = len(Unready(s.ctrl, &wanted.Status{})) > 0
	return page, nil
}
