package api

import (
	"context"
	"sync"
	"time"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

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
		for _, m := range s.otherMembers() {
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
// state digests of both nodes.
func (s *Server) probeMember(ctx context.Context, m controller.Member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StatusTimeout)
	defer cancel()
	conn, err := s.dialMember(m)
	if err != nil {
		return // A status query reports this error to the user.
	}
	if _, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		return
	}
	s.lastContact.RecordResponse(m.ID, s.deps.Now())
	s.compareCheckpoints(ctx, pb.NewMemberServiceClient(conn), m.ID)
}

// compareCheckpoints fetches another node's state digests, and passes them to the controller for
// comparison with this node's.
func (s *Server) compareCheckpoints(ctx context.Context, c pb.MemberServiceClient, node string) {
	if len(s.ctrl.Checkpoints()) == 0 {
		return
	}
	resp, err := c.Checkpoints(ctx, &pb.CheckpointsRequest{})
	if err != nil {
		return // The node is down or too old to support the call. The next probe tries again.
	}
	var theirs []controller.Checkpoint
	for _, p := range resp.GetCheckpoints() {
		if len(p.GetDigest()) == 32 {
			theirs = append(theirs, controller.Checkpoint{Index: record.Index(p.GetIndex()), Digest: [32]byte(p.GetDigest())})
		}
	}
	s.ctrl.HeardCheckpoints(node, theirs)
}

// Checkpoints returns the digests of this node's state at its latest checkpoints.
func (s *memberService) Checkpoints(context.Context, *pb.CheckpointsRequest) (*pb.CheckpointsResponse, error) {
	out := &pb.CheckpointsResponse{}
	for _, p := range s.ctrl.Checkpoints() {
		out.Checkpoints = append(out.Checkpoints, &pb.Checkpoint{Index: uint64(p.Index), Digest: p.Digest[:]})
	}
	return out, nil
}
