package api

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/replication"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// minShareInterval is the minimum time between two traffic updates to the other members.
	minShareInterval = time.Second
	// counterQueryLead is how long before the end of an aggregation interval (incident.Step) the
	// members' router counters are fetched, so that the interval's totals include them.
	counterQueryLead = 2 * time.Second
	// shareTimeout is the timeout for sending one traffic update to a member.
	shareTimeout = 5 * time.Second
)

// trafficSharer replicates the leader's traffic data to the other members, and collects their
// router counters.
type trafficSharer struct {
	*Server
	calls            sync.WaitGroup
	members          map[string]*shareTarget // keyed by member ID
	checkingDelivery atomic.Bool             // true while a delivery check runs

	mu     sync.Mutex // guards counts
	counts map[string]memberCounts
}

// shareTarget holds the state of sending traffic updates to one member.
type shareTarget struct {
	busy atomic.Bool
}

// memberCounts holds the counters of the routers that report to one member.
type memberCounts struct {
	at           time.Duration // time on the monotonic clock Deps.Elapsed
	byMitigation map[record.MitigationID]incident.Count
}

// runTrafficSharer runs until ctx ends. While this node is the leader, it aggregates the traffic at
// the end of each time step (incident.Step) and sends the result to the other members. It sends new
// attacks without waiting for the end of the step. The members respond to each update with their
// router counters.
func (s *Server) runTrafficSharer(ctx context.Context) {
	sh := &trafficSharer{Server: s, members: make(map[string]*shareTarget), counts: make(map[string]memberCounts)}
	defer sh.calls.Wait()
	due, nearStepEnd := nextStepBoundary(s.deps.Now()), false
	changed := s.deps.Traffic.Changed()
	for {
		next := due
		if !nearStepEnd {
			next = due.Add(-counterQueryLead)
		}
		step := time.NewTimer(next.Sub(s.deps.Now()))
		select {
		case <-ctx.Done():
		case <-changed:
		case <-step.C:
		}
		step.Stop()
		// Get the next channel before reading the store. Otherwise a change during the update or the
		// pause would wait for the next change or step.
		changed = s.deps.Traffic.Changed()
		now := s.deps.Now()
		stepEnded := !now.Before(due)
		wasNearStepEnd := nearStepEnd
		nearStepEnd = !stepEnded && !now.Before(due.Add(-counterQueryLead))
		if stepEnded {
			due = nextStepBoundary(now)
		}
		if _, leads, _ := s.ctrl.Leader(); leads && ctx.Err() == nil {
			if nearStepEnd && !wasNearStepEnd {
				sh.startDeliveryCheck(ctx)
			}
			sh.sendUpdate(ctx, stepEnded)
		}
		pause := time.NewTimer(minShareInterval)
		select {
		case <-ctx.Done():
			pause.Stop()
			return
		case <-pause.C:
		}
	}
}

// startDeliveryCheck starts a background check of which announced mitigations do not reach their
// routers. The result is recorded for the aggregation interval that is about to end. It does
// nothing if a check is already running.
func (sh *trafficSharer) startDeliveryCheck(ctx context.Context) {
	if !sh.checkingDelivery.CompareAndSwap(false, true) {
		return
	}
	sh.calls.Go(func() {
		defer sh.checkingDelivery.Store(false)
		st := sh.ctrl.State()
		announced := sh.deps.Traffic.AnnouncedMitigations(st, sh.deps.Now())
		found := sh.Unreached(ctx, st, announced)
		lacking := sh.findRoutersLackingRules(ctx, st, announced)
		for id, c := range sh.sumRouterCounts(st) {
			if c.Met > 0 {
				// The rules still match traffic, so they count as delivered: a router may keep them
				// after losing its session.
				delete(found, id)
			}
		}
		if ctx.Err() == nil {
			sh.deps.Traffic.SetMissingRules(lacking, sh.deps.Now())
			sh.deps.Traffic.SetUndeliveredMitigations(found, sh.deps.Now())
		}
		sh.recordRefusedMatches(ctx, st, sh.deps.Traffic.AnnouncedMitigations(st, sh.deps.Now()))
	})
}

// nextStepBoundary returns the end of the current step. The result keeps the monotonic reading of
// now, so that a step of the wall clock does not prolong the wait for it.
func nextStepBoundary(now time.Time) time.Time {
	return now.Add(incident.Step - now.Sub(now.Truncate(incident.Step)))
}

// sendUpdate sends the latest changes of the traffic data to all other members in the background.
// If stepEnded is true, it instead completes the aggregation interval and sends the full data.
func (sh *trafficSharer) sendUpdate(ctx context.Context, stepEnded bool) {
	var update incident.Update
	if stepEnded {
		st := sh.ctrl.State()
		update = sh.deps.Traffic.RecordStep(st, sh.sumRouterCounts(st), sh.deps.Now())
	} else {
		update = sh.deps.Traffic.Changes(sh.deps.Now())
	}
	others := sh.otherMembers()
	if len(others) == 0 {
		return
	}
	update.Records = sh.deps.Traffic.RecordsForFollowers(update.Full, update.At)
	requests := replication.Encode(update)
	for _, m := range others {
		to := sh.members[m.ID]
		if to == nil {
			to = &shareTarget{}
			sh.members[m.ID] = to
		}
		if !to.busy.CompareAndSwap(false, true) {
			// The previous update is still in flight. The next full update will cover this one.
			continue
		}
		sh.calls.Go(func() {
			defer to.busy.Store(false)
			_ = sh.sendToMember(ctx, m, requests) // A failure needs no handling, because the next update follows soon.
		})
	}
}

// sendToMember streams one traffic update to m, and stores the router counters from its response.
func (sh *trafficSharer) sendToMember(ctx context.Context, m controller.Member, requests []*pb.ShareTrafficRequest) error {
	ctx, cancel := context.WithTimeout(ctx, shareTimeout)
	defer cancel()
	conn, err := sh.dialMember(m)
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
	counts := memberCounts{sh.deps.Elapsed(), make(map[record.MitigationID]incident.Count)}
	for _, c := range resp.GetCounts() {
		counts.byMitigation[record.MitigationID(c.GetMitigation())] = incident.Count{Met: c.GetMet(), Passed: c.GetPassed(), Routers: int(c.GetRouters())}
	}
	sh.mu.Lock()
	defer sh.mu.Unlock()
	sh.counts[m.ID] = counts
	return nil
}

// sumRouterCounts returns the router counters per mitigation, summed over the routers that report
// to any node. It ignores a member's counters once they are older than two aggregation intervals
// (incident.Step).
func (sh *trafficSharer) sumRouterCounts(st *policy.State) map[record.MitigationID]incident.Count {
	now := sh.deps.Elapsed()
	out := sh.routerCounters.Rates(st, now)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for _, m := range sh.counts {
		if now-m.at > 2*incident.Step {
			continue
		}
		for id, c := range m.byMitigation {
			out[id] = out[id].Add(c)
		}
	}
	return out
}

// ShareTraffic applies a traffic update from the leader, and returns the counters of the routers
// that report to this node.
func (s *memberService) ShareTraffic(stream grpc.ClientStreamingServer[pb.ShareTrafficRequest, pb.ShareTrafficResponse]) error {
	from, err := authenticatedCaller(stream.Context())
	if err != nil {
		return err
	}
	update := incident.Update{LeaderAhead: s.deps.Members.ClockOffset(from.Name)}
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
			v.Add("at", "it is missing", "specify the time of the update")
			return v.Err()
		}
		replication.ShiftTimes(req, -update.LeaderAhead)
		if err := replication.Decode(&update, req); err != nil {
			return err
		}
	}
	st := s.ctrl.State()
	// Ignore an update from a former leader that has not noticed its replacement yet.
	leader, self, known := s.ctrl.Leader()
	fromLeader := !self && known && leader.ID == from.Name
	if fromLeader && !update.At.IsZero() {
		update.From = from.Name
		s.deps.Traffic.Apply(st, update)
	}
	out := &pb.ShareTrafficResponse{}
	for id, c := range s.routerCounters.Rates(st, s.deps.Elapsed()) {
		out.Counts = append(out.Counts, &pb.MitigationCount{Mitigation: uint64(id), Met: c.Met, Passed: c.Passed, Routers: uint32(c.Routers)})
	}
	return stream.SendAndClose(out)
}
