package api

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidegate/tidegate/api/internal/convert"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type alertService struct {
	pb.UnimplementedAlertServiceServer
	*Server
}

// TestAlert sends a test alert from the leader, because the leader also sends the real alerts.
func (s *alertService) TestAlert(ctx context.Context, req *pb.TestAlertRequest) (*pb.TestAlertResponse, error) {
	const method = pb.AlertService_TestAlert_FullMethodName
	severity := cmp.Or(req.GetSeverity(), "info")
	if !slices.Contains([]string{"info", "warning", "page"}, severity) {
		v := &convert.Violations{}
		v.Add("severity", convert.Quote(severity)+" is not a severity", "write info, warning or page")
		return nil, v.Err()
	}
	return runOnLeader(ctx, s.Server, method, req, func(ctx context.Context) (*pb.TestAlertResponse, error) {
		who, err := authenticatedCaller(ctx)
		if err != nil {
			return nil, err
		}
		leader, _, _ := s.ctrl.Leader()
		out := &pb.TestAlertResponse{Node: leader.ID}
		if s.deps.TestAlert != nil {
			out.Deliveries = s.deps.TestAlert(ctx, severity, who.Principal().Who())
		}
		return out, nil
	})
}
