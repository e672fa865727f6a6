package api

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Freeze suspends automatic mitigation by policies.
func (s *clusterService) Freeze(ctx context.Context, req *pb.FreezeRequest) (*pb.FreezeResponse, error) {
	return runOrForward(ctx, s.Server, pb.ClusterService_Freeze_FullMethodName, req, func(ctx context.Context) (*pb.FreezeResponse, error) {
		v := &convert.Violations{}
		out, err := s.submitRequest(ctx, v, req, &decide.FreezeRequest{Duration: v.ParseDuration("duration", req.GetDuration(), false)})
		if err != nil {
			return nil, err
		}
		return &pb.FreezeResponse{Freeze: convert.FreezeProto(s.ctrl.State()), Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

// Unfreeze resumes automatic mitigation by policies.
func (s *clusterService) Unfreeze(ctx context.Context, req *pb.UnfreezeRequest) (*pb.UnfreezeResponse, error) {
	return runOrForward(ctx, s.Server, pb.ClusterService_Unfreeze_FullMethodName, req, func(ctx context.Context) (*pb.UnfreezeResponse, error) {
		out, err := s.submitRequest(ctx, &convert.Violations{}, req, &decide.UnfreezeRequest{})
		if err != nil {
			return nil, err
		}
		return &pb.UnfreezeResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

// QuarantineDetector quarantines a detector, so that its signals are observed but not acted on.
func (s *clusterService) QuarantineDetector(ctx context.Context, req *pb.QuarantineDetectorRequest) (*pb.QuarantineDetectorResponse, error) {
	const method = pb.ClusterService_QuarantineDetector_FullMethodName
	return runOrForward(ctx, s.Server, method, req, func(ctx context.Context) (*pb.QuarantineDetectorResponse, error) {
		v := &convert.Violations{}
		v.ValidateDetectorName(req.GetDetector())
		out, err := s.submitRequest(ctx, v, req, &decide.QuarantineRequest{Source: req.GetDetector(), Duration: v.ParseDuration("duration", req.GetDuration(), false)})
		if err != nil {
			return nil, err
		}
		return &pb.QuarantineDetectorResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

// ReleaseDetector ends the quarantine of a detector.
func (s *clusterService) ReleaseDetector(ctx context.Context, req *pb.ReleaseDetectorRequest) (*pb.ReleaseDetectorResponse, error) {
	const method = pb.ClusterService_ReleaseDetector_FullMethodName
	return runOrForward(ctx, s.Server, method, req, func(ctx context.Context) (*pb.ReleaseDetectorResponse, error) {
		v := &convert.Violations{}
		v.ValidateDetectorName(req.GetDetector())
		out, err := s.submitRequest(ctx, v, req, &decide.ReleaseRequest{Source: req.GetDetector()})
		if err != nil {
			return nil, err
		}
		return &pb.ReleaseDetectorResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

// ListDetectors returns the detectors that started active mitigations or are quarantined, sorted by
// name.
func (s *clusterService) ListDetectors(context.Context, *pb.ListDetectorsRequest) (*pb.ListDetectorsResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListDetectorsResponse{Read: s.readInfo(st)}
	most, _ := st.Safeguards().MostOfSource()
	quarantined := map[string]*pb.Quarantine{}
	for q := range st.Quarantines() {
		quarantined[q.Source] = convert.QuarantineProto(&q)
	}
	for name := range st.Sources() {
		mitigations, rules := st.StartedBy(name)
		out.Detectors = append(out.Detectors, &pb.DetectorStatus{
			Name: name, Mitigations: uint32(mitigations), Rules: uint32(rules), Most: uint32(most), Quarantine: quarantined[name],
		})
	}
	slices.SortFunc(out.Detectors, func(a, b *pb.DetectorStatus) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return out, nil
}
