package api

import (
	"context"

	"github.com/tidegate/tidegate/api/internal/convert"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ListTargets returns a page of what the calling detector needs to know.
func (s *signalService) ListTargets(ctx context.Context, req *tidegatev1.ListTargetsRequest) (*tidegatev1.ListTargetsResponse, error) {
	by, err := caller(ctx)
	if err != nil {
		return nil, err
	}
	return convert.Targets(s.ctrl.State(), by.Name, req.GetPageToken()), nil
}
