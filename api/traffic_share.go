package api

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/replication"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// sharePause is the least time between two tellings of new attacks.
	sharePause = time.Second
	// askBefore is how long before the end of a step the members are asked what routers count, so that the sums have it.
	askBefore = 2 * time.Second
	// shareTime bounds how long a member may take to hear.
	shareTime = 5 * time.Second
	// olderFor is how long a member is left alone that does not know the question, since it runs an older version.
	olderFor = 10 * time.Minute
)

// sharer tells the other members what this node knows of traffic while it leads.
type sharer struct {
	*Server
	calls   sync.WaitGroup
	members map[string]*sharedWith // by name
	looks   atomic.Bool            // at what routers receive

	mu     sync.Mutex // guards counts
	counts map[string]memberCounts
}

// sharedWith is a member that is told.
type sharedWith struct {
	busy  atomic.Bool
	later time.Duration // elapsed, before which it is not asked again; whoever made it busy may use it
}

// memberCounts are what the routers count that report to a member.
type memberCounts struct {
	at time.Duration // elapsed
	of map[policy.MitigationID]incident.Count
}

// shareTraffic sums up traffic at each step while this node leads, and tells the other members, until ctx ends. New attacks are told at
// once. With each telling the members say what routers count.
func (s *Server) shareTraffic(ctx context.Context) {
	sh := &sharer{Server: s, members: make(map[string]*sharedWith), counts: make(map[string]memberCounts)}
	defer sh.calls.Wait()
	due, asked := nextStep(s.deps.Now()), false
	for {
		changed := s.deps.Traffic.Changed() // before the look
		next := due
		if !asked {
			next = due.Add(-askBefore)
		}
		step := time.NewTimer(next.Sub(s.deps.Now()))
		select {
		case <-ctx.Done():
		case <-changed:
		case <-step.C:
		}
		step.Stop()
		now := s.deps.Now()
		whole := !now.Before(due)
		looked := asked
		asked = !whole && !now.Before(due.Add(-askBefore))
		if whole {
			due = nextStep(now)
		}
		if _, leads, _ := s.ctrl.Leader(); leads && ctx.Err() == nil {
			if asked && !looked {
				sh.look(ctx)
			}
			sh.send(ctx, whole)
		}
		pause := time.NewTimer(sharePause)
		select {
		case <-ctx.Done():
			pause.Stop()
			return
		case <-pause.C:
		}
	}
}

// look finds out which mitigations no router receives, for the step that ends soon. Nothing waits for it.
func (sh *sharer) look(ctx context.Context) {
	if !sh.looks.CompareAndSwap(false, true) {
		return
	}
	sh.calls.Go(func() {
		defer sh.looks.Store(false)
		st := sh.ctrl.State()
		announced := sh.deps.Traffic.Announced(st, sh.deps.Now())
		found := sh.Unreached(ctx, st, announced)
		lacking := sh.lacking(ctx, st, announced)
		for id, c := range sh.counted(st) {
			if c.Met > 0 { // a router may keep rules without a session
				delete(found, id)
			}
		}
		if ctx.Err() == nil {
			sh.deps.Traffic.SetLacking(lacking, sh.deps.Now())
			sh.deps.Traffic.Reach(found, sh.deps.Now())
		}
		sh.noteRefusedMatches(ctx, st, sh.deps.Traffic.Announced(st, sh.deps.Now()))
	})
}

func nextStep(now time.Time) time.Time { return now.Truncate(incident.Step).Add(incident.Step) }

// send tells all others what is new, or everything at the end of a step.
func (sh *sharer) send(ctx context.Context, whole bool) {
	var update incident.Update
	if whole {
		st := sh.ctrl.State()
		sh.deps.Traffic.AttributeTransits(st, sh.transitLoads(st), sh.deps.Now())
		update = sh.deps.Traffic.Step(st, sh.counted(st), sh.deps.Now())
	} else {
		update = sh.deps.Traffic.Changes(sh.deps.Now())
	}
	others := sh.others()
	if len(others) == 0 {
		return
	}
	requests := replication.Encode(update)
	for _, m := range others {
		to := sh.members[m.ID]
		if to == nil {
			to = &sharedWith{}
			sh.members[m.ID] = to
		}
		if !to.busy.CompareAndSwap(false, true) {
			continue // the next step tells it everything
		}
		sh.calls.Go(func() {
			defer to.busy.Store(false)
			if sh.deps.Elapsed() < to.later {
				return
			}
			switch err := sh.sendOne(ctx, m, requests); status.Code(err) {
			case codes.Unimplemented, codes.PermissionDenied:
				to.later = sh.deps.Elapsed() + olderFor
			default: // it is gone, or told again soon
			}
		})
	}
}

func (sh *sharer) sendOne(ctx context.Context, m controller.Member, requests []*pb.ShareTrafficRequest) error {
	ctx, cancel := context.WithTimeout(ctx, shareTime)
	defer cancel()
	conn, err := sh.dial(m)
	if err != nil {
		return err
	}
	stream, err := pb.NewMemberServiceClient(conn).ShareTraffic(ctx)
	if err != nil {
		return err
	}
	replication.Send(ctx, stream.Send, requests)
	resp, err := stream.CloseAndRecv()
	if err != nil {
		return err
	}
	counts := memberCounts{sh.deps.Elapsed(), make(map[policy.MitigationID]incident.Count)}
	for _, c := range resp.GetCounts() {
		counts.of[policy.MitigationID(c.GetMitigation())] = incident.Count{Met: c.GetMet(), Passed: c.GetPassed(), Routers: int(c.GetRouters())}
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.counts[m.ID] = counts
	return nil
}

// counted adds up what the routers count, whichever node they report to.
func (sh *sharer) counted(st *policy.State) map[policy.MitigationID]incident.Count {
	now := sh.deps.Elapsed()
	out := sh.evidence.Rates(st, now)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, m := range sh.counts {
		if now-m.at > 2*incident.Step {
			continue
		}
		for id, c := range m.of {
			out[id] = out[id].Add(c)
		}
	}
	return out
}

// ShareTraffic takes what the leader knows of traffic.
func (s *memberService) ShareTraffic(stream grpc.ClientStreamingServer[pb.ShareTrafficRequest, pb.ShareTrafficResponse]) error {
	var update incident.Update
	for {
		req, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if !req.GetAt().IsValid() {
			v := &convert.Violations{}
			v.Add("at", "it is missing", "write the time")
			return v.Err()
		}
		if err := replication.Decode(&update, req); err != nil {
			return err
		}
	}
	from, err := caller(stream.Context())
	if err != nil {
		return err
	}
	st := s.ctrl.State()
	// Ignore an update from a former leader that has not noticed its replacement yet.
	leader, self, known := s.ctrl.Leader()
	fromLeader := !self && known && leader.ID == from.Name
	if fromLeader && !update.At.IsZero() {
		s.deps.Traffic.Apply(st, update)
	}
	out := &pb.ShareTrafficResponse{}
	for id, c := range s.evidence.Rates(st, s.deps.Elapsed()) {
		out.Counts = append(out.Counts, &pb.MitigationCount{Mitigation: uint64(id), Met: c.Met, Passed: c.Passed, Routers: uint32(c.Routers)})
	}
	return stream.SendAndClose(out)
}
