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
	// followEvery is how often the other nodes are asked what is wanted.
	followEvery = 500 * time.Millisecond
	// followTimeout is how long they may take to answer.
	followTimeout = time.Second
	// acknowledgeWait is how long routers usually take to acknowledge a withdrawal.
	acknowledgeWait = 100 * time.Millisecond
	// followLag is how late a controller may be that still makes progress. To follow the others takes all routes each time: on a busy
	// machine that would keep the controller from catching up.
	followLag = wanted.Instant(2 * time.Second)
	// standPerRoute is how long it may stand still for each route, up to followLag: the more there are, the more it costs to follow.
	standPerRoute = wanted.Instant(100 * time.Microsecond)
)

// othersWanted has this node's speaker withdraw what the cluster wants no more, whatever the controller of this node does: it may be
// dead, or may not apply the log. It asks the other nodes, with this node's certificate, and never has more packets acted on.
type othersWanted struct {
	speaker *remote.Narrowed
	members func() []Member // this node may be among them
	self    string
	dial    func(controller.Member) (grpc.ClientConnInterface, error)
	log     *slog.Logger
	// removed is called when the cluster has removed this node and everything is withdrawn.
	removed func()

	newest uint64         // the newest entry that another node told of
	told   uint64         // the entry that the controller had told of at the last question
	toldAt wanted.Instant // since when it stands there, behind the others

	due   uint64 // an entry that the controller must have told of by dueAt
	dueAt wanted.Instant
}

// run asks until ctx ends, and then tells the others that this speaker goes.
func (f *othersWanted) run(ctx context.Context) error {
	err := every(ctx, followEvery, func() { f.follow(ctx) })
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), followEvery)
	defer cancel()
	f.ask(last, &pb.WantedRoutesRequest{Revision: f.speaker.Standing().Withdrawn})
	return err
}

// first compares what an earlier process announced with what is wanted now.
func (f *othersWanted) first(ctx context.Context) {
	if at := f.speaker.Standing(); at.Told != 0 {
		f.due = at.Told + 1 // so that it asks for the routes
		f.once(ctx)
	}
}

// follow withdraws what is over. Then it asks again, so that the others know.
func (f *othersWanted) follow(ctx context.Context) {
	if !f.once(ctx) {
		return
	}
	select {
	case <-time.After(acknowledgeWait):
		f.once(ctx)
	case <-ctx.Done():
	}
}

// once asks the others, and reports whether something was withdrawn by what they said.
func (f *othersWanted) once(ctx context.Context) bool {
	at := f.speaker.Standing()
	if at.Told == 0 {
		return false
	}
	behind := f.behind(at.Told, at.Routes)
	// Read the clock before the query, so that no rule outlives the lifetime in the response.
	asked := f.speaker.Elapsed()
	a := f.ask(ctx, &pb.WantedRoutesRequest{
		Revision: at.Withdrawn, WithRoutes: behind, WithRules: true, WithWithheld: true, Announced: uint32(at.Routes),
		Unconfirmed: api.UnconfirmedProto(f.speaker.Report(wanted.Part{}).Unconfirmed),
	})
	if a.GetRevision() < at.Withdrawn {
		return false // nobody answered who knows more
	}
	f.newest = a.GetRevision()
	switch {
	case a.GetRemoved() && at.Routes == 0:
		f.removed()
		return false
	case !a.GetRemoved() && !behind, a.GetRevision() == at.Withdrawn:
		return false
	}
	v, err := viewOf(a, asked)
	if err == nil {
		err = f.speaker.Follow(ctx, v)
	}
	if err != nil {
		f.log.Error("cannot withdraw what the cluster has withdrawn", "err", err)
		return false
	}
	if now := f.speaker.Standing().Routes; now != at.Routes {
		f.log.Warn("went over to what the other nodes want, since this node's controller does not follow", "routes", now, "before", at.Routes, "revision", v.Revision)
	}
	return true
}

// behind reports whether a controller that has told of that entry does not follow: it stands still before what the others told of last, or
// is more than followLag behind them.
func (f *othersWanted) behind(told uint64, routes int) bool {
	now := f.speaker.Elapsed()
	stands := told == f.told && now-f.toldAt >= min(followLag, wanted.Instant(routes)*standPerRoute)
	if told != f.told || told >= f.newest {
		f.told = told
		f.toldAt = now
	}
	if told >= f.due {
		f.due = f.newest
		f.dueAt = now + followLag
	}
	stalledBehind := stands && told < f.newest
	overdue := told < f.due && now >= f.dueAt
	return stalledBehind || overdue
}

// viewOf reads what another node wants, which was asked at that instant. One of an older version does not say what its rules do, or
// when they end.
func viewOf(a *pb.WantedRoutesResponse, asked wanted.Instant) (remote.View, error) {
	v := remote.View{Revision: a.GetRevision(), Routes: make([]*wanted.Route, len(a.GetRoutes()))}
	for i, r := range a.GetRoutes() {
		out := &wanted.Route{Kind: wanted.FlowSpec, Key: flowspec.Key(r.GetKey()), MED: r.GetMed(), Groups: r.GetGroups(), Upstreams: r.GetUpstreams()}
		if _, of := wanted.UnicastPrefix(out.Key); of != 0 {
			out.Kind = of
		}
		if r.GetRule() != "" {
			var err error
			if out.Rule, err = flowspec.ParseRule(r.GetRule()); err != nil {
				return v, fmt.Errorf("cannot read what another node wants: %w", err)
			}
		}
		if left := r.GetRemaining().AsDuration(); left > 0 {
			out.NotAfter = asked + wanted.Instant(left)
		}
		v.Routes[i] = out
		for _, k := range r.GetWithheld() {
			v.Withheld = append(v.Withheld, wanted.Withheld{Router: k.GetRouter(), Key: out.Key, Code: wanted.RefusalCode(k.GetCode()), Why: k.GetWhy()})
		}
	}
	return v, nil
}

// ask returns the newest answer of the other nodes; nil if there is none.
func (f *othersWanted) ask(ctx context.Context, req *pb.WantedRoutesRequest) *pb.WantedRoutesResponse {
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
				return // the dialer is closed: this process ends
			}
			a, err := pb.NewMemberServiceClient(conn).WantedRoutes(ctx, req, grpc.MaxCallRecvMsgSize(maxWanted))
			if err != nil {
				return // the next question is soon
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

// maxWanted bounds an answer in octets: more routes than any router takes.
const maxWanted = 64 << 20
