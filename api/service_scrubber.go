package api

import (
	"context"

	"github.com/tidegate/tidegate/api/internal/convert"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type scrubberService struct {
	pb.UnimplementedScrubberServiceServer
	*Server
}

// ListScrubbers returns the status of all scrubbers. It reads the replicated state, so any node can
// serve it.
func (s *scrubberService) ListScrubbers(context.Context, *pb.ListScrubbersRequest) (*pb.ListScrubbersResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListScrubbersResponse{Read: s.readInfo(st)}
	for d := range st.Scrubbers() {
		out.Scrubbers = append(out.Scrubbers, convert.ScrubberStatusProto(d, st.ScrubberReport(d, s.deps.Now())))
	}
	return out, nil
}
