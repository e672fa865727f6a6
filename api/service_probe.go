package api

import (
	"context"
	"fmt"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/monitor/probes"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type probeService struct {
	tidegatev1.UnimplementedProbeServiceServer
	*Server
}

// PollProbes returns the leader's latest echoes.
func (s *probeService) PollProbes(ctx context.Context, req *tidegatev1.PollProbesRequest) (*tidegatev1.PollProbesResponse, error) {
	if n := len(req.GetCustomers()); n > probes.MaxPolled {
		v := &convert.Violations{}
		v.Add("customers", fmt.Sprintf("%d are too many", n), fmt.Sprintf("ask for the %d most urgent", probes.MaxPolled))
		return nil, v.Err()
	}
	const method = tidegatev1.ProbeService_PollProbes_FullMethodName
	return onLeaderFirst(ctx, s.Server, method, req, func(context.Context) (*tidegatev1.PollProbesResponse, error) {
		return s.deps.Probes.Answer(req.GetCustomers()), nil
	})
}
