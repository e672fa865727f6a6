package node

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeSpeaker records the number of routes in the last Set call.
type fakeSpeaker struct{ routes int }

func (s *fakeSpeaker) Set(_ context.Context, w wanted.Set) error {
	s.routes = len(w.Routes)
	return nil
}
func (*fakeSpeaker) Report(wanted.Part) wanted.Status  { return wanted.Status{} }
func (*fakeSpeaker) Out() (wanted.Out, bool)           { return wanted.Out{}, false }
func (*fakeSpeaker) OwnQuarantined() []wanted.Withheld { return nil }

// fakeNodeConn is a connection to a node that returns response. If response is nil, calls fail with
// Unavailable.
type fakeNodeConn struct {
	grpc.ClientConnInterface
	response *pb.WantedRoutesResponse
}

func (a fakeNodeConn) Invoke(_ context.Context, _ string, req, resp any, _ ...grpc.CallOption) error {
	if a.response == nil {
		return status.Error(codes.Unavailable, "gone")
	}
	out := proto.CloneOf(a.response)
	if !req.(*pb.WantedRoutesRequest).GetWithRoutes() {
		out.Routes = nil
	}
	proto.Merge(resp.(proto.Message), out)
	return nil
}

// TestSpeakerWithdrawsStaleRoutesIfControllerLags checks that the speaker withdraws routes that the
// other nodes no longer want, but only after its own controller has had one interval to do so.
func TestSpeakerWithdrawsStaleRoutesIfControllerLags(t *testing.T) {
	response := func(revision uint64, keys ...string) *pb.WantedRoutesResponse {
		out := &pb.WantedRoutesResponse{Revision: revision}
		for _, k := range keys {
			out.Routes = append(out.Routes, &pb.WantedRoute{Key: []byte(k), Rule: discardRule})
		}
		return out
	}
	// The local node, n1, announces the routes "a" and "b" at revision 10. Each row gives the
	// responses of n2 and n3 (nil if the node is dead), and the number of routes that n1 must
	// announce after the second poll.
	for _, tt := range []struct {
		name    string
		n2, n3  *pb.WantedRoutesResponse
		between func(*remote.Narrowed) // runs between the two polls
		want    int
		removed bool
	}{
		{name: "the controller is dead", n2: response(12, "a"), n3: response(12, "a"), want: 1},
		{name: "one of the others is dead too", n3: response(12, "a"), want: 1},
		{name: "one of the others lags too", n2: response(10, "a", "b"), n3: response(12, "a"), want: 1},
		{name: "the controller follows a moment later", n2: response(12, "a"), want: 2, between: func(n *remote.Narrowed) {
			if err := n.Set(t.Context(), wanted.Set{Revision: 12, Routes: routes(t, "a", "c")}); err != nil {
				t.Error(err)
			}
		}},
		{name: "nothing is newer", n2: response(10), n3: response(9), want: 2},
		{name: "no other node responds", want: 2},
		{name: "the node was removed", n2: &pb.WantedRoutesResponse{Revision: 12, Removed: true}, removed: true},
		{name: "a lagging node reports this node as removed", n2: &pb.WantedRoutesResponse{Revision: 9, Removed: true}, want: 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := &fakeSpeaker{}
			now := wanted.Instant(100)
			narrowed := &remote.Narrowed{Announcer: s, Elapsed: func() wanted.Instant { return now }}
			removed := false
			f := &withdrawalFollower{
				speaker: narrowed, self: "n1", log: slog.New(slog.DiscardHandler), onRemoved: func() { removed = true },
				members: func() []Member { return []Member{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}} },
				dial: func(m controller.Member) (grpc.ClientConnInterface, error) {
					return fakeNodeConn{response: map[string]*pb.WantedRoutesResponse{"n2": tt.n2, "n3": tt.n3}[m.ID]}, nil
				},
			}
			if err := narrowed.Set(t.Context(), wanted.Set{Revision: 10, Routes: routes(t, "a", "b")}); err != nil {
				t.Fatal(err)
			}
			f.withdrawAndNotifyMembers(t.Context())
			if s.routes != 2 && !tt.removed {
				t.Errorf("after the first poll: got %d routes, want 2 because the controller may still catch up", s.routes)
			}
			now += wanted.Instant(followInterval)
			if tt.between != nil {
				tt.between(narrowed)
			}
			f.withdrawAndNotifyMembers(t.Context())
			if s.routes != tt.want || removed != tt.removed {
				t.Errorf("%d routes and removed %v, want %d and %v", s.routes, removed, tt.want, tt.removed)
			}
		})
	}
}

// TestFollowerWaitsForSlightlyLateController checks that the speaker follows the other nodes if its
// controller has stalled or lags by seconds, but not if it is only slightly late.
func TestFollowerWaitsForSlightlyLateController(t *testing.T) {
	for _, tt := range []struct {
		name   string
		routes int
		// told returns the local controller's revision at the given poll. The other nodes are at
		// 100 times the poll number.
		told func(question uint64) uint64
		// want is the first poll after which the speaker follows the other nodes, or 0 for never.
		want uint64
	}{
		{"two polls late", 1, func(q uint64) uint64 { return 100*q - 200 }, 0},
		{"stalled", 1, func(q uint64) uint64 { return 100*min(q, 5) - 200 }, 6},
		// The tolerated stall is 100 µs per route, here one second.
		{"stalled with many routes", 10_000, func(q uint64) uint64 { return 100*min(q, 5) - 200 }, 8},
		// A controller that makes progress may lag by maxControllerLag, two seconds.
		{"advances too slowly", 1, func(q uint64) uint64 { return q }, 9},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, say := &fakeSpeaker{}, &pb.WantedRoutesResponse{}
			q, got := uint64(3), uint64(0)
			narrowed := &remote.Narrowed{Announcer: s, Elapsed: func() wanted.Instant { return wanted.Instant(q) * wanted.Instant(followInterval) }}
			f := &withdrawalFollower{
				speaker: narrowed, log: slog.New(slog.DiscardHandler), members: func() []Member { return []Member{{ID: "n2"}} },
				dial: func(controller.Member) (grpc.ClientConnInterface, error) { return fakeNodeConn{response: say}, nil },
			}
			// Polls are 400 ms apart. The other node wants no routes, so the speaker has followed
			// it once the speaker has none left.
			for ; q < 50 && got == 0; q++ {
				say.Revision = 100 * q
				if err := narrowed.Set(t.Context(), wanted.Set{Revision: tt.told(q), Routes: slices.Repeat(routes(t, "a"), tt.routes)}); err != nil {
					t.Fatal(err)
				}
				if f.withdrawAndNotifyMembers(t.Context()); s.routes == 0 {
					got = q
				}
			}
			if got != tt.want {
				t.Errorf("the speaker follows the other nodes after poll %d, want %d (0 means never)", got, tt.want)
			}
		})
	}
}

// TestViewFromResponse checks that another node's FlowSpec, RTBH and upstream routes and its
// withheld routes are converted without loss.
func TestViewFromResponse(t *testing.T) {
	rule, err := flowspec.ParseRule("dst 203.0.113.9/32 proto udp => rate 10Mbps")
	if err != nil {
		t.Fatal(err)
	}
	dst := netip.MustParsePrefix("203.0.113.9/32")
	hole := flowspec.Rule{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(dst)}}}
	want := []*wanted.Route{
		{Kind: wanted.FlowSpec, Key: rule.Match.Key(), Rule: rule, MED: 7, NotAfter: 130, Groups: []string{"edge"}},
		{Kind: wanted.RTBH, Key: wanted.RTBHKey(dst), Rule: hole, MED: 8, Groups: []string{"edge"}},
		{Kind: wanted.Upstream, Key: wanted.UpstreamKey(dst), Rule: hole, MED: 9, Groups: []string{"edge1"}, Upstreams: []string{"transit-a", "transit-b"}},
	}
	off := wanted.Withheld{Router: "edge1", Key: want[0].Key, Code: wanted.RefusedQuarantined, Why: "code 3(update message error)"}
	a := &pb.WantedRoutesResponse{Revision: 12}
	for _, r := range want {
		out := &pb.WantedRoute{Key: []byte(r.Key), Groups: r.Groups, Rule: r.Rule.String(), Med: r.MED, Upstreams: r.Upstreams}
		if r.NotAfter != 0 {
			out.Remaining = durationpb.New(30)
		}
		a.Routes = append(a.Routes, out)
	}
	a.Routes[0].Withheld = []*pb.WantedRoute_Withheld{{Router: off.Router, Code: string(off.Code), Why: off.Why}}
	// The response is requested at instant 100, so 30 remaining become a NotAfter of 130.
	got, err := viewFromResponse(a, 100)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(remote.View{Revision: 12, Routes: want, Withheld: []wanted.Withheld{off}}, got, cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Prefix{}, netip.Addr{})); diff != "" {
		t.Errorf("viewFromResponse() (-want +got):\n%s", diff)
	}
}

// discardRule is the rule of every route that the tests identify only by its key.
const discardRule = "dst 203.0.113.9/32 => discard"

func routes(t *testing.T, keys ...string) []*wanted.Route {
	t.Helper()
	rule, err := flowspec.ParseRule(discardRule)
	if err != nil {
		t.Fatal(err)
	}
	var out []*wanted.Route
	for _, k := range keys {
		out = append(out, &wanted.Route{Key: flowspec.Key(k), Rule: rule, Groups: []string{"edge"}})
	}
	return out
}
