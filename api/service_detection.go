package api

import (
	"context"
	"fmt"
	"net/netip"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/line/probes"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type detectionService struct {
	pb.UnimplementedDetectionServiceServer
	*Server
}

// GetDetection returns this node's view of the collectors, the exporters, and the detection state
// of customers.
func (s *detectionService) GetDetection(_ context.Context, req *pb.GetDetectionRequest) (*pb.GetDetectionResponse, error) {
	if req.GetLimit() > MaxListed {
		v := &convert.Violations{}
		v.Add("limit", fmt.Sprintf("%d is too large", req.GetLimit()),
			fmt.Sprintf("request at most %d, and use offset for the rest", MaxListed))
		return nil, v.Err()
	}
	st := s.ctrl.State()
	if _, known := st.Customer(inventory.CustomerID(req.GetCustomer())); req.GetCustomer() != "" && !known {
		return nil, apierror.CustomerNotFound(st, req.GetCustomer())
	}
	out := s.deps.Collectors.Status(st, req.GetCustomer())
	rest := out.GetCustomers()[min(req.GetOffset(), uint32(len(out.GetCustomers()))):]
	out.Customers = rest[:min(pageSize(req.GetLimit()), len(rest))]
	s.addLineStatuses(out, st, req.GetCustomer())
	out.Read = s.readInfo(st)
	return out, nil
}

// ReportCollector records the state of one of the calling detector's collectors.
func (s *detectionService) ReportCollector(ctx context.Context, req *pb.ReportCollectorRequest) (*pb.ReportCollectorResponse, error) {
	from, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	if err := convert.CheckCollector(req, collectorhealth.MaxExporters); err != nil {
		return nil, err
	}
	if err := s.deps.Collectors.Report(from.Name, req.GetCollector(), req.GetSentAt().AsTime()); err != nil {
		return nil, status.Error(codes.ResourceExhausted, err.Error())
	}
	answer := s.deps.Collectors.BuildResponse(s.ctrl.State(), from.Name, req.GetCollector().GetName())
	answer.Ports = s.deps.Collectors.PolledPorts()
	return answer, nil
}

// ForgetCollector removes a collector or exporter from the registries of this node and the leader,
// which records the removal in the audit log. The other nodes learn of it at their next
// synchronisation.
func (s *detectionService) ForgetCollector(ctx context.Context, req *pb.ForgetCollectorRequest) (*pb.ForgetCollectorResponse, error) {
	from, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	v := &convert.Violations{}
	name := req.GetName()
	v.ValidateText("name", name, convert.MaxCollectorName, "write the name of a collector, or the address of an exporter")
	if err := v.Err(); err != nil {
		return nil, err
	}
	if address, err := netip.ParseAddr(name); err == nil {
		name = address.String()
	}
	const method = pb.DetectionService_ForgetCollector_FullMethodName
	resp, err := runOnLeader(ctx, s.Server, method, req, func(ctx context.Context) (*pb.ForgetCollectorResponse, error) {
		if !s.deps.Collectors.HasName(name) {
			return nil, apierror.WithReason(codes.NotFound, apierror.ReasonNotFound,
				fmt.Sprintf("there is no collector or exporter %s; tidegate detector status lists them", convert.Quote(name))).Err()
		}
		text := name + " is forgotten until it sends again"
		_, err := s.ctrl.Write(ctx, controller.Command{By: from.Principal(), Reason: "detector forget " + name, Request: &decide.NoteRequest{Line: text}})
		return &pb.ForgetCollectorResponse{Text: text}, err
	})
	if err != nil {
		return nil, err
	}
	s.deps.Collectors.Forget(name)
	return resp, nil
}

// SyncCollectors returns the collector states that are newer than those of the calling node, and
// the source addresses of this node's probes. The leader also returns the state of its probes.
func (s *memberService) SyncCollectors(_ context.Context, req *pb.SyncCollectorsRequest) (*pb.SyncCollectorsResponse, error) {
	out := &pb.SyncCollectorsResponse{Newer: s.deps.Collectors.NewerThan(req.GetKnown()), ProbeSources: s.deps.Probes.Sources()}
	if _, leads, _ := s.ctrl.Leader(); leads {
		out.Probes = s.deps.Probes.Snapshot()
	}
	return out, nil
}

// syncCollectors periodically fetches collector states from the other members until ctx ends.
func (s *Server) syncCollectors(ctx context.Context) {
	for sleep.For(ctx, collectorhealth.ReportEvery) == nil {
		var calls sync.WaitGroup
		for _, m := range s.otherMembers() {
			calls.Go(func() { s.syncCollectorsWith(ctx, m) })
		}
		calls.Wait()
	}
}

// syncCollectorsWith fetches the newer collector states and the line probe state from member m, and
// merges them into this node's. It ignores errors, because m may be down or too old to support the
// call.
func (s *Server) syncCollectorsWith(ctx context.Context, m controller.Member) {
	ctx, cancel := context.WithTimeout(ctx, collectorhealth.SyncTimeout)
	defer cancel()
	conn, err := s.dialMember(m)
	if err != nil {
		return
	}
	req := &pb.SyncCollectorsRequest{Known: s.deps.Collectors.Digest()}
	resp, err := pb.NewMemberServiceClient(conn).SyncCollectors(ctx, req)
	if err == nil {
		s.deps.Collectors.Merge(resp.GetNewer())
		s.deps.Probes.ApplySnapshot(resp.GetProbes())
		s.deps.Probes.AddSources(resp.GetProbeSources())
	}
}

type probeService struct {
	pb.UnimplementedProbeServiceServer
	*Server
}

// PollProbes returns the leader's latest probe results for the requested customers.
func (s *probeService) PollProbes(_ context.Context, req *pb.PollProbesRequest) (*pb.PollProbesResponse, error) {
	if n := len(req.GetCustomers()); n > probes.MaxPolled {
		v := &convert.Violations{}
		v.Add("customers", fmt.Sprintf("the list has %d entries", n), fmt.Sprintf("request only the %d most urgent", probes.MaxPolled))
		return nil, v.Err()
	}
	return s.deps.Probes.RespondToPoll(req.GetCustomers()), nil
}
