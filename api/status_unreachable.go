package api

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// runMemberProbes checks the health of the other members at the interval Config.ListenEvery until
// ctx ends. It runs continuously, because the start of an outage cannot be determined afterwards.
// The check is cheap for the other members.
func (s *Server) runMemberProbes(ctx context.Context) {
	t := time.NewTicker(s.cfg.ListenEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		var all sync.WaitGroup
		others := s.otherMembers()
		var ids []string
		for _, m := range others {
			ids = append(ids, m.ID)
		}
		s.deps.Members.SetMembers(ids)
		for _, m := range others {
			all.Go(func() { s.probeMember(ctx, m) })
		}
		all.Wait()
		if _, self, _ := s.ctrl.Leader(); self {
			// Refresh the leader's cached report of BGP sessions now, because verdicts use the
			// cache without waiting for a refresh.
			s.cachedSessionReport()
		}
	}
}

// otherMembers returns all cluster members except this node.
func (s *Server) otherMembers() []controller.Member {
	var out []controller.Member
	self := s.ctrl.Status().NodeID
	for _, m := range s.ctrl.Members() {
		if m.ID != self {
			out = append(out, m)
		}
	}
	return out
}

// probeMember calls the health service of m. If m responds, it records the contact and compares the
// clocks and the state digests of both nodes.
func (s *Server) probeMember(ctx context.Context, m controller.Member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StatusTimeout)
	defer cancel()
	conn, err := s.dialMember(m)
	if err == nil {
		_, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
	}
	if err != nil {
		s.deps.Members.RecordFailure(m.ID, delivery.DescribeCallFailure(ctx, err), s.deps.Now())
		return
	}
	s.deps.Members.RecordResponse(m.ID)
	s.lastContact.RecordResponse(m.ID, s.deps.Now())
	s.compareCheckpoints(ctx, pb.NewMemberServiceClient(conn), m.ID)
}

// compareCheckpoints fetches another node's state digests, and passes them to the controller for
// comparison with this node's. It also records the time that the node tells.
func (s *Server) compareCheckpoints(ctx context.Context, c pb.MemberServiceClient, node string) {
	sent := s.deps.Now()
	resp, err := c.Checkpoints(ctx, &pb.CheckpointsRequest{})
	if err != nil {
		return // The node is down or too old to support the call. The next probe tries again.
	}
	if resp.GetNow() != nil {
		s.deps.Members.RecordTime(node, resp.GetNow().AsTime(), sent, s.deps.Now())
	}
	if len(s.ctrl.Checkpoints()) == 0 {
		return
	}
	var theirs []controller.Checkpoint
	for _, p := range resp.GetCheckpoints() {
		if len(p.GetDigest()) == 32 {
			theirs = append(theirs, controller.Checkpoint{Index: record.Index(p.GetIndex()), Digest: [32]byte(p.GetDigest())})
		}
	}
	s.ctrl.HeardCheckpoints(node, theirs)
}

// clockAdvice returns the advice to correct the clocks if another node's differs from this node's.
func (s *Server) clockAdvice() []*pb.Advice {
	differences := s.deps.Members.ClockDifferences()
	if len(differences) == 0 {
		return nil
	}
	text := fmt.Sprintf("Clocks differ. Compared with node %s, %s. Check NTP on these machines.", s.ctrl.Status().NodeID, strings.Join(differences, ", and "))
	return []*pb.Advice{{Kind: "clocks_differ", Text: text}}
}

// Checkpoints returns the digests of this node's state at its latest checkpoints, and its time.
func (s *memberService) Checkpoints(context.Context, *pb.CheckpointsRequest) (*pb.CheckpointsResponse, error) {
	out := &pb.CheckpointsResponse{Now: timestamppb.New(s.deps.Now())}
	for _, p := range s.ctrl.Checkpoints() {
		out.Checkpoints = append(out.Checkpoints, &pb.Checkpoint{Index: uint64(p.Index), Digest: p.Digest[:]})
	}
	return out, nil
}
