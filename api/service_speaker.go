package api

import (
	"context"
	"math"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// followAgain is how soon a node is asked again that has not applied an entry yet.
	followAgain = 25 * time.Millisecond
	// followFresh is how long it holds that a node's speaker follows the cluster: speakers say so twice a second.
	followFresh = 5 * time.Second
)

// speakers remembers up to which entry each node's speaker has withdrawn what is over, as the speakers say themselves.
type speakers struct {
	mu sync.Mutex // guards at
	at map[string]withdrawn
}

type withdrawn struct {
	index       policy.Index
	announced   uint32        // routes that it has left
	heard       time.Duration // by the elapsed clock
	unconfirmed []*pb.UnconfirmedSession
}

func (s *speakers) note(node string, w withdrawn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = make(map[string]withdrawn)
	}
	s.at[node] = w
}

func (s *speakers) last(node string) (withdrawn, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w, ok := s.at[node]
	return w, ok
}

// WantedRoutes tells the speaker of another node which routes are wanted. A node that does not follow the log itself does not say.
func (s *memberService) WantedRoutes(ctx context.Context, req *pb.WantedRoutesRequest) (*pb.WantedRoutesResponse, error) {
	c, err := caller(ctx)
	if err != nil {
		return nil, err
	}
	nodeState := s.ctrl.Status()
	following := nodeState.Serving && nodeState.CaughtUp && !nodeState.Differs
	if !following || nodeState.Removed != "" {
		return nil, WithReason(codes.FailedPrecondition, ReasonStopped, "this node does not follow the cluster: ask another one").Err()
	}
	s.speakers.note(c.Name, withdrawn{policy.Index(req.GetRevision()), req.GetAnnounced(), s.deps.Elapsed(), req.GetUnconfirmed()})
	st := s.ctrl.State()
	out := &pb.WantedRoutesResponse{Revision: uint64(st.Index())}
	if m, ok := st.Member(c.Name); ok && !m.Removed.IsZero() {
		out.Removed = true
		return out, nil
	}
	if req.GetWithRoutes() && out.GetRevision() > req.GetRevision() && s.ctrl.Belongs(c.Name) { // nothing is wanted of somebody else
		out.Routes = wantedRoutes(st, maxTime(st.At(), s.deps.Now()), req)
	}
	return out, nil
}

// wantedRoutes are all routes. An older speaker does not ask for the rules, and expects each key once.
//
// Of a rule that some router must not receive only the key is said to an older speaker: it does not ask for those routers, and would
// announce the rule there.
func wantedRoutes(st *policy.State, now time.Time, req *pb.WantedRoutesRequest) []*pb.WantedRoute {
	var out []*pb.WantedRoute
	if !req.GetWithRules() {
		for k, r := range st.Routes() {
			out = append(out, &pb.WantedRoute{Key: []byte(k), Groups: r.Groups})
		}
		return out
	}
	set := st.Wanted(policy.WantedInput{
		Deadline: func(m *policy.Mitigation) wanted.Instant { return wanted.Instant(m.Left(now)) },
		Now:      math.MinInt64, // a route is wanted until the log ends it, whatever the clock of this node says
	}).Set
	withheld := make(map[flowspec.Key][]*pb.WantedRoute_Withheld, len(set.Withheld))
	for _, k := range set.Withheld {
		withheld[k.Key] = append(withheld[k.Key], &pb.WantedRoute_Withheld{Router: k.Router, Code: string(k.Code), Why: k.Why})
	}
	for _, r := range set.Routes {
		w := &pb.WantedRoute{Key: []byte(r.Key), Groups: r.Groups, Upstreams: r.Upstreams}
		if off := withheld[r.Key]; len(off) == 0 || req.GetWithWithheld() {
			w.Rule = r.Rule.String()
			w.Med = r.MED
			w.Remaining = durationpb.New(time.Duration(r.NotAfter))
			w.Withheld = off
		}
		out = append(out, w)
	}
	return out
}
