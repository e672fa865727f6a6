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

// heard remembers when each node last answered, so that silence has a beginning.
type heard struct {
	mu     sync.Mutex // guards the fields below
	at     map[string]time.Time
	failed map[string]unheard // those that did not answer the last question
}

// unheard is a question without an answer.
type unheard struct {
	at     time.Duration // by the elapsed clock
	detail string
}

// stillSilent is how long a node that did not answer is taken to be silent where several questions follow each other.
const stillSilent = 5 * time.Second

// nothing notes that the node did not answer.
func (h *heard) nothing(node, detail string, now time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed == nil {
		h.failed = make(map[string]unheard)
	}
	if f, ok := h.failed[node]; !ok || now-f.at >= stillSilent { // else it may not have been asked again
		h.failed[node] = unheard{now, detail}
	}
}

// silent reports whether the node did not answer a moment ago, and how.
func (h *heard) silent(node string, now time.Duration) (detail string, silent bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f, ok := h.failed[node]
	return f.detail, ok && now-f.at < stillSilent
}

func (h *heard) now(node string, t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.at == nil {
		h.at = make(map[string]time.Time)
	}
	h.at[node] = t
	delete(h.failed, node)
}

// last is when the node last answered; zero when it has not since this one started.
func (h *heard) last(node string) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at[node]
}

// listen asks the other members for a sign of life now and then until ctx ends: when somebody wants to know since when
// a node is silent, it is too late to begin. The question costs the other node nothing but its answer.
func (s *Server) listen(ctx context.Context) {
	t := time.NewTicker(s.cfg.ListenEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		var all sync.WaitGroup
		for _, m := range s.others() {
			all.Go(func() { s.listenTo(ctx, m) })
		}
		all.Wait()
		if _, self, _ := s.ctrl.Leader(); self { // verdicts take what is known
			s.hearing()
		}
	}
}

// others are the members but this one.
func (s *Server) others() []controller.Member {
	var out []controller.Member
	self := s.ctrl.Status().NodeID
	for _, m := range s.ctrl.Members() {
		if m.ID != self {
			out = append(out, m)
		}
	}
	return out
}

func (s *Server) listenTo(ctx context.Context, m controller.Member) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StatusTimeout)
	defer cancel()
	conn, err := s.dial(m)
	if err != nil {
		return // whoever asks for the status is told
	}
	if _, err = healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		return
	}
	s.heard.now(m.ID, s.deps.Now())
	s.compare(ctx, pb.NewMemberServiceClient(conn), m.ID)
}

// compare asks the other node what its state was after certain entries.
func (s *Server) compare(ctx context.Context, c pb.MemberServiceClient, node string) {
	if len(s.ctrl.Checkpoints()) == 0 {
		return
	}
	resp, err := c.Checkpoints(ctx, &pb.CheckpointsRequest{})
	if err != nil {
		return // older than this question, or gone: asked again soon
	}
	var theirs []controller.Checkpoint
	for _, p := range resp.GetCheckpoints() {
		if len(p.GetDigest()) == 32 {
			theirs = append(theirs, controller.Checkpoint{Index: policy.Index(p.GetIndex()), Digest: [32]byte(p.GetDigest())})
		}
	}
	s.ctrl.HeardCheckpoints(node, theirs)
}

// Checkpoints says what this node's state was after certain entries.
func (s *memberService) Checkpoints(context.Context, *pb.CheckpointsRequest) (*pb.CheckpointsResponse, error) {
	out := &pb.CheckpointsResponse{}
	for _, p := range s.ctrl.Checkpoints() {
		out.Checkpoints = append(out.Checkpoints, &pb.Checkpoint{Index: uint64(p.Index), Digest: p.Digest[:]})
	}
	return out, nil
}

// silence says how a node kept silent. The text of the transport is long and says little to a reader.
func silence(ctx context.Context, err error) string {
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
	case strings.Contains(text, "authentication handshake failed"), strings.Contains(text, "remote error: tls"): // for none of the reasons above
		return "one of the two certificates was not accepted"
	case strings.Contains(text, "no route to host"), strings.Contains(text, "unreachable"):
		return "no route to it"
	case strings.Contains(text, "no such host"):
		return "its name is not known"
	case st.Code() == codes.Unauthenticated:
		return "it does not take this node for a member"
	case st.Code() == codes.Unavailable:
		return "the connection broke"
	default:
		return "the call failed with " + st.Code().String()
	}
}
