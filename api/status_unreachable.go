package api

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// lastContact records when each member last responded, so that the status can show since when a
// member has been unreachable.
type lastContact struct {
	mu          sync.Mutex // guards the fields below
	respondedAt map[string]time.Time
	// failed holds the members whose latest status query failed.
	failed map[string]failedQuery
}

// failedQuery records when and why a status query to a member failed.
type failedQuery struct {
	at     time.Duration // time on the monotonic clock Deps.Elapsed
	detail string
}

// unreachableTTL is how long a member is assumed to remain unreachable after a failed query. During
// that time, queries for the later pages of a rule list skip the member.
const unreachableTTL = 5 * time.Second

// recordFailure records that a member did not respond.
func (h *lastContact) recordFailure(node, detail string, now time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed == nil {
		h.failed = make(map[string]failedQuery)
	}
	if f, ok := h.failed[node]; !ok || now-f.at >= unreachableTTL {
		// Do not extend a recent failure, because the member may have been skipped instead of
		// queried.
		h.failed[node] = failedQuery{now, detail}
	}
}

// recentFailure reports whether a query to the member failed within unreachableTTL, and returns the
// description of that failure.
func (h *lastContact) recentFailure(node string, now time.Duration) (detail string, silent bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f, ok := h.failed[node]
	return f.detail, ok && now-f.at < unreachableTTL
}

func (h *lastContact) recordResponse(node string, t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.respondedAt == nil {
		h.respondedAt = make(map[string]time.Time)
	}
	h.respondedAt[node] = t
	delete(h.failed, node)
}

// lastResponse returns when the member last responded, or the zero time if it has not responded
// since this node started.
func (h *lastContact) lastResponse(node string) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.respondedAt[node]
}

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
	s.lastContact.recordResponse(m.ID, s.deps.Now())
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
			theirs = append(theirs, controller.Checkpoint{Index: policy.Index(p.GetIndex()), Digest: [32]byte(p.GetDigest())})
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

// describeCallFailure returns a short description of why a call to another node failed. The
// transport's own error text is long and unhelpful to users.
func describeCallFailure(ctx context.Context, err error) string {
	st := status.Convert(err)
	switch text := st.Message(); {
	case ctx.Err() != nil, errors.Is(err, context.DeadlineExceeded), st.Code() == codes.DeadlineExceeded:
		return "no answer in time"
	case strings.Contains(text, "connection refused"):
		return "the connection was refused"
	case strings.Contains(text, "timeout"), strings.Contains(text, "deadline exceeded"):
		return "no answer in time"
	case strings.Contains(text, "EOF"), strings.Contains(text, "connection reset"), strings.Contains(text, "broken pipe"):
		return "the connection broke"
	case strings.Contains(text, "authentication handshake failed"), strings.Contains(text, "remote error: tls"):
		// The cases above cover handshakes that failed because of the network.
		return "TLS handshake failed: one side rejected the other's certificate"
	case strings.Contains(text, "no route to host"), strings.Contains(text, "unreachable"):
		return "no route to host"
	case strings.Contains(text, "no such host"):
		return "cannot resolve its host name"
	case st.Code() == codes.Unauthenticated:
		return "it does not recognise this node as a cluster member"
	case st.Code() == codes.Unavailable:
		return "the connection broke"
	default:
		return "the call failed with " + st.Code().String()
	}
}
