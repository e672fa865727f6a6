package api

import (
	"context"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxEntryPollInterval is the longest pause between polls of a node whose speaker has not
	// confirmed a log entry yet.
	maxEntryPollInterval = 25 * time.Millisecond
	// maxSpeakerReportAge is how long after its last report a speaker is assumed to be following
	// the cluster. Speakers report more than twice a second.
	maxSpeakerReportAge = 5 * time.Second
)

// speakerTracker stores the latest report from each node's speaker, as received in WantedRoutes
// calls.
type speakerTracker struct {
	mu      sync.Mutex // guards reports
	reports map[string]speakerReport
}

// speakerReport describes how far a node's BGP speaker has followed the raft log. The speaker has
// withdrawn all routes that were ended by the log entries up to the field index.
type speakerReport struct {
	index       record.Index
	announced   uint32        // number of routes still announced
	receivedAt  time.Duration // time on the monotonic clock Deps.Elapsed
	unconfirmed []*pb.UnconfirmedSession
}

func (s *speakerTracker) recordReport(node string, w speakerReport) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reports == nil {
		s.reports = make(map[string]speakerReport)
	}
	s.reports[node] = w
}

func (s *speakerTracker) lastReport(node string) (speakerReport, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w, ok := s.reports[node]
	return w, ok
}

// WantedRoutes records the progress of the calling node's speaker. If the speaker asks for routes
// and is behind this node, it also returns the routes that should be announced. It fails if this
// node is itself not in sync with the raft log.
func (s *memberService) WantedRoutes(ctx context.Context, req *pb.WantedRoutesRequest) (*pb.WantedRoutesResponse, error) {
	c, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	nodeState := s.ctrl.Status()
	following := nodeState.Serving && nodeState.CaughtUp && !nodeState.Differs
	if !following || nodeState.Removed != "" {
		return nil, apierror.WithReason(codes.FailedPrecondition, apierror.ReasonStopped, "this node is not in sync with the cluster: try another node").Err()
	}
	s.speakers.recordReport(c.Name, speakerReport{record.Index(req.GetRevision()), req.GetAnnounced(), s.deps.Elapsed(), req.GetUnconfirmed()})
	st := s.ctrl.State()
	out := &pb.WantedRoutesResponse{Revision: uint64(st.Index())}
	if m, ok := st.Member(c.Name); ok && !m.Removed.IsZero() {
		out.Removed = true
		return out, nil
	}
	if req.GetWithRoutes() && out.GetRevision() > req.GetRevision() && s.ctrl.Belongs(c.Name) {
		// A node that is not a member has no desired routes.
		out.Routes = wantedRoutes(st, maxTime(st.At(), s.deps.Now()))
	}
	return out, nil
}

// wantedRoutes returns all routes that speakers should announce.
func wantedRoutes(st *policy.State, now time.Time) []*pb.WantedRoute {
	var out []*pb.WantedRoute
	set := st.Wanted(policy.WantedInput{
		Deadline: func(m *record.Mitigation) wanted.Instant { return wanted.Instant(m.Left(now)) },
		// A route stays desired until a log entry ends it, regardless of this node's clock.
		Now: math.MinInt64,
	}).Set
	withheld := make(map[flowspec.Key][]*pb.WantedRoute_Withheld, len(set.Withheld))
	for _, k := range set.Withheld {
		withheld[k.Key] = append(withheld[k.Key], &pb.WantedRoute_Withheld{Router: k.Router, Code: string(k.Code), Why: k.Why})
	}
	for _, r := range set.Routes {
		out = append(out, &pb.WantedRoute{
			Key: []byte(r.Key), Groups: r.Groups, Upstreams: r.Upstreams, Rule: r.Rule.String(), Med: r.MED,
			Remaining: durationpb.New(time.Duration(r.NotAfter)), Withheld: withheld[r.Key],
		})
	}
	return out
}
