package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// followInterval is the interval at which the other nodes are queried for the desired routes.
	// A speaker without a controller needs up to two intervals and acknowledgeWait to report a
	// withdrawal, and longer with thousands of routes (see stallTimePerRoute). The sum must be less
	// than the second for which a command waits for the report (see api.Config.StatusTimeout), or
	// the command warns about rules that are already withdrawn.
	followInterval = 400 * time.Millisecond
	// followTimeout is the timeout for a query to the other nodes.
	followTimeout = time.Second
	// acknowledgeWait is how long routers usually take to acknowledge a withdrawal.
	acknowledgeWait = 100 * time.Millisecond
	// maxControllerLag is how far the local controller may lag behind the other nodes, while still
	// making progress, before the speaker takes its routes from them instead. Some lag is tolerated
	// because each such query transfers all routes, which on a busy machine would keep the
	// controller from catching up.
	maxControllerLag = wanted.Instant(2 * time.Second)
	// stallTimePerRoute determines how long the local controller may make no progress before it
	// counts as stalled: this duration for each announced route, up to maxControllerLag in total.
	// The time scales with the routes because fetching them from the other nodes costs more when
	// there are many.
	stallTimePerRoute = wanted.Instant(100 * time.Microsecond)
)

// withdrawalFollower makes this node's speaker withdraw routes that the cluster no longer wants,
// even if the local controller has died or does not apply the log. It queries the other nodes with
// this node's certificate. It can narrow the announced rules, but never extends them to more
// packets.
type withdrawalFollower struct {
	speaker *remote.Narrowed
	members func() []Member // may include this node
	self    string
	dial    func(controller.Member) (grpc.ClientConnInterface, error)
	log     *slog.Logger
	// onRemoved is called when the cluster has removed this node and all its routes are withdrawn.
	onRemoved func()

	clusterRevision uint64 // latest revision that another node has reported
	// localRevision is the revision that the local controller had sent to the speaker at the last
	// query.
	localRevision uint64
	// stalledSince is the time since which localRevision has been unchanged and behind
	// clusterRevision.
	stalledSince wanted.Instant

	dueRevision uint64 // revision that the local controller must reach by dueAt
	dueAt       wanted.Instant
}

// run queries the other nodes until ctx is done. It then sends a final request to notify them that
// this speaker is stopping.
func (f *withdrawalFollower) run(ctx context.Context) error {
	err := runPeriodically(ctx, followInterval, func() { f.withdrawAndNotifyMembers(ctx) })
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), followInterval)
	defer cancel()
	f.queryMembers(last, &pb.WantedRoutesRequest{Revision: f.speaker.Standing().Withdrawn})
	return err
}

// syncRestoredRoutes compares the routes restored from an earlier process with those that the
// cluster wants now, and withdraws obsolete ones.
func (f *withdrawalFollower) syncRestoredRoutes(ctx context.Context) {
	if at := f.speaker.Standing(); at.Told != 0 {
		f.dueRevision = at.Told + 1 // forces a request for the routes
		f.syncOnce(ctx)
	}
}

// withdrawAndNotifyMembers withdraws obsolete routes. After a change it sends a second query, which informs
// the other nodes of the speaker's new state.
func (f *withdrawalFollower) withdrawAndNotifyMembers(ctx context.Context) {
	if !f.syncOnce(ctx) {
		return
	}
	select {
	case <-time.After(acknowledgeWait):
		f.syncOnce(ctx)
	case <-ctx.Done():
	}
}

// syncOnce queries the other nodes. If the local controller lags or this node was removed, it
// applies their newer view to the speaker. It reports whether it applied a view.
func (f *withdrawalFollower) syncOnce(ctx context.Context) bool {
	at := f.speaker.Standing()
	if at.Told == 0 {
		return false
	}
	behind := f.isControllerLagging(at.Told, at.Routes)
	// Read the clock before the query, so that no rule outlives the lifetime in the response.
	requestedAt := f.speaker.Elapsed()
	a := f.queryMembers(ctx, &pb.WantedRoutesRequest{
		Revision: at.Withdrawn, WithRoutes: behind, WithRules: true, WithWithheld: true, Announced: uint32(at.Routes),
		Unconfirmed: api.UnconfirmedProto(f.speaker.Report(wanted.Part{}).Unconfirmed),
	})
	if a.GetRevision() < at.Withdrawn {
		return false // No node with current state responded.
	}
	f.clusterRevision = a.GetRevision()
	switch {
	case a.GetRemoved() && at.Routes == 0:
		f.onRemoved()
		return false
	case !a.GetRemoved() && !behind, a.GetRevision() == at.Withdrawn:
		return false
	}
	v, err := viewFromResponse(a, requestedAt)
	if err == nil {
		err = f.speaker.Follow(ctx, v)
	}
	if err != nil {
		f.log.Error("cannot apply the route withdrawals reported by the other nodes", "err", err)
		return false
	}
	if now := f.speaker.Standing().Routes; now != at.Routes {
		f.log.Warn("the local controller is behind; adjusted the routes to the other nodes' state", "routes", now, "before", at.Routes,
			"revision", v.Revision)
	}
	return true
}

// isControllerLagging reports whether the local controller, which has reached the given revision,
// fails to keep up with the other nodes. That is the case if it has stalled behind their latest
// revision, or lags by more than maxControllerLag. The method also updates the fields that track
// the controller's progress.
func (f *withdrawalFollower) isControllerLagging(revision uint64, routes int) bool {
	now := f.speaker.Elapsed()
	stalled := revision == f.localRevision && now-f.stalledSince >= min(maxControllerLag, wanted.Instant(routes)*stallTimePerRoute)
	if revision != f.localRevision || revision >= f.clusterRevision {
		f.localRevision = revision
		f.stalledSince = now
	}
	if revision >= f.dueRevision {
		f.dueRevision = f.clusterRevision
		f.dueAt = now + maxControllerLag
	}
	stalledBehind := stalled && revision < f.clusterRevision
	overdue := revision < f.dueRevision && now >= f.dueAt
	return stalledBehind || overdue
}

// viewFromResponse converts another node's desired routes into a remote.View. Remaining lifetimes
// count from requestedAt.
func viewFromResponse(a *pb.WantedRoutesResponse, requestedAt wanted.Instant) (remote.View, error) {
	v := remote.View{Revision: a.GetRevision(), Routes: make([]*wanted.Route, len(a.GetRoutes()))}
	for i, r := range a.GetRoutes() {
		out := &wanted.Route{Kind: wanted.FlowSpec, Key: flowspec.Key(r.GetKey()), MED: r.GetMed(), Groups: r.GetGroups(), Upstreams: r.GetUpstreams()}
		if _, of := wanted.UnicastPrefix(out.Key); of != 0 {
			out.Kind = of
		}
		var err error
		if out.Rule, err = flowspec.ParseRule(r.GetRule()); err != nil {
			return v, fmt.Errorf("cannot parse a rule from another node: %w", err)
		}
		if left := r.GetRemaining().AsDuration(); left > 0 {
			out.NotAfter = requestedAt + wanted.Instant(left)
		}
		v.Routes[i] = out
		for _, k := range r.GetWithheld() {
			v.Withheld = append(v.Withheld, wanted.Withheld{Router: k.GetRouter(), Key: out.Key, Code: wanted.RefusalCode(k.GetCode()), Why: k.GetWhy()})
		}
	}
	return v, nil
}

// queryMembers sends req to all other nodes concurrently. It returns the response with the highest
// revision, or nil if no node responded.
func (f *withdrawalFollower) queryMembers(ctx context.Context, req *pb.WantedRoutesRequest) *pb.WantedRoutesResponse {
	ctx, cancel := context.WithTimeout(ctx, followTimeout)
	defer cancel()
	var mu sync.Mutex // guards newest
	var newest *pb.WantedRoutesResponse
	var all sync.WaitGroup
	for _, m := range f.members() {
		if m.ID == f.self {
			continue
		}
		all.Go(func() {
			conn, err := f.dial(controller.Member{ID: m.ID, APIAddress: m.API})
			if err != nil {
				return // The dialer is closed during shutdown.
			}
			a, err := pb.NewMemberServiceClient(conn).WantedRoutes(ctx, req, grpc.MaxCallRecvMsgSize(maxWantedRoutesSize))
			if err != nil {
				return // The next query follows shortly.
			}
			mu.Lock()
			defer mu.Unlock()
			if newest == nil || a.GetRevision() > newest.GetRevision() {
				newest = a
			}
		})
	}
	all.Wait()
	return newest
}

// maxWantedRoutesSize is the maximum size of a WantedRoutes response, in bytes. It allows for more
// routes than any router accepts.
const maxWantedRoutesSize = 64 << 20
