package api

import (
	"context"
	"fmt"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/line/probes"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type probeService struct {
	pb.UnimplementedProbeServiceServer
	*Server
}

// PollProbes returns the leader's latest probe results for the requested customers.
func (s *probeService) PollProbes(ctx context.Context, req *pb.PollProbesRequest) (*pb.PollProbesResponse, error) {
	if n := len(req.GetCustomers()); n > probes.MaxPolled {
		v := &convert.Violations{}
		v.Add("customers", fmt.Sprintf("the list has %d entries", n), fmt.Sprintf("request only the %d most urgent", probes.MaxPolled))
		return nil, v.Err()
	}
	const method = pb.ProbeService_PollProbes_FullMethodName
	return runOnLeader(ctx, s.Server, method, req, func(context.Context) (*pb.PollProbesResponse, error) {
		return s.deps.Probes.RespondToPoll(req.GetCustomers()), nil
	})
}
