package api

import (
	"context"
	"io"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// directConn passes the calls of one node to another node's member service, without a network.
type directConn struct {
	from string
	to   *memberService
}

func (c directConn) Invoke(ctx context.Context, _ string, req, resp any, _ ...grpc.CallOption) (err error) {
	var out proto.Message
	switch req := req.(type) {
	case *pb.CheckpointsRequest:
		out, err = c.to.Checkpoints(ctx, req)
	case *pb.LocalStatusRequest:
		out, err = c.to.LocalStatus(ctx, req)
	default:
		return nil // This is the health check.
	}
	proto.Merge(resp.(proto.Message), out)
	return err
}

func (c directConn) NewStream(ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	var caller auth.Caller
	caller.Name = c.from
	return &shareSender{to: c.to, stream: shareReceiver{context: func() context.Context { return auth.WithCaller(ctx, caller) }}}, nil
}

// shareSender collects the messages of a ShareTraffic call, and makes the call when it is closed.
type shareSender struct {
	grpc.ClientStream
	to     *memberService
	stream shareReceiver
}

func (s *shareSender) SendMsg(m any) error {
	s.stream.queue = append(s.stream.queue, proto.CloneOf(m.(*pb.ShareTrafficRequest)))
	return nil
}

func (s *shareSender) CloseSend() error { return s.to.ShareTraffic(&s.stream) }
func (*shareSender) RecvMsg(any) error  { return nil }

type shareReceiver struct {
	grpc.ServerStream
	context func() context.Context
	queue   []*pb.ShareTrafficRequest
}

func (r *shareReceiver) Context() context.Context                  { return r.context() }
func (*shareReceiver) SendAndClose(*pb.ShareTrafficResponse) error { return nil }

func (r *shareReceiver) Recv() (*pb.ShareTrafficRequest, error) {
	if len(r.queue) == 0 {
		return nil, io.EOF
	}
	next := r.queue[0]
	r.queue = r.queue[1:]
	return next, nil
}

// watchedCluster is the nodes n1 to n3 and the routers edge1 and edge2. The leader n1 has a clock that
// is an hour behind.
type watchedCluster struct {
	nodes map[string]*Server
	lost  sync.Map // The keys are the names of stopped nodes, and of routers without a session.
}

func (c *watchedCluster) isLost(name string) bool {
	_, lost := c.lost.Load(name)
	return lost
}

func (c *watchedCluster) speakerStatus() (st wanted.Status) {
	for _, name := range []string{"edge1", "edge2"} {
		session := wanted.SessionStatus{Router: wanted.Router{Name: name, Carries: wanted.FlowSpec, IPv4: true}, State: wanted.SessionEstablished}
		if c.isLost(name) {
			session.State = wanted.SessionConnecting
		}
		st.Sessions = append(st.Sessions, session)
	}
	return st
}

func startWatchedCluster(t *testing.T) *watchedCluster {
	t.Helper()
	fake := apitest.NewCluster(time.Now(), controller.Member{ID: "n1"}, controller.Member{ID: "n2"}, controller.Member{ID: "n3"})
	for name, address := range map[string]string{"edge1": "192.0.2.1", "edge2": "192.0.2.2"} {
		router := &inventory.Router{Name: name, Address: netip.MustParseAddr(address), ASN: 65010, Families: []flowspec.Family{flowspec.IPv4}, Profile: "gobgp"}
		if err := fake.Put(&policy.PutDocument{Document: router}); err != nil {
			t.Fatal(err)
		}
	}
	c := &watchedCluster{nodes: map[string]*Server{}}
	for name, off := range map[string]time.Duration{"n1": -time.Hour, "n2": 0, "n3": 0} {
		ctrl := fake.Node(name)
		ctrl.Speaker = c.speakerStatus
		s, err := New(Config{Cluster: "lab"}, Deps{
			Controller: ctrl, Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return time.Now().Add(off) },
			Dial: func(m controller.Member) (grpc.ClientConnInterface, error) {
				if c.isLost(m.ID) {
					return nil, status.Error(codes.Unavailable, "dial tcp: connection refused")
				}
				return directConn{name, &memberService{Server: c.nodes[m.ID]}}, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		c.nodes[name] = s
	}
	for _, s := range c.nodes {
		go s.runMemberProbes(t.Context())
		go s.runTrafficSharer(t.Context())
	}
	return c
}

// TestNodesNoticeSkewedClockStoppedNodeAndLostRouters checks that the background work of the servers
// gives package notify what it needs for its alerts, on the leader and on a follower that may succeed
// it.
func TestNodesNoticeSkewedClockStoppedNodeAndLostRouters(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := startWatchedCluster(t)
		leader, follower := c.nodes["n1"], c.nodes["n2"]
		wait := func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
		}
		wait(5 * time.Second)
		if advice := leader.clockAdvice(); len(advice) != 1 || !strings.Contains(advice[0].GetText(), "node n2 is 1h0m0s ahead") {
			t.Errorf("clockAdvice() = %v, want one that names n2 and the difference", advice)
		}

		signal := &attack.Signal{Source: "fnm", AttackID: "a", Kind: attack.SignalStart, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.1/32")}}
		reported := time.Now()
		leader.deps.Traffic.Add(leader.ctrl.State(), signal, record.Verdict{Kind: record.Observed}, leader.deps.Now(), incident.Facts{})
		c.lost.Store("n3", true)
		c.lost.Store("edge2", true)
		wait(2 * incident.Step)
		if got := follower.deps.Traffic.Attacks(follower.ctrl.State(), time.Now()); len(got) != 1 || !got[0].First.Equal(reported) {
			t.Errorf("the follower's attacks = %v, want one that began at %v on its own clock", got, reported)
		}
		for _, m := range leader.deps.Members.States() {
			if stopped := m.ID == "n3"; stopped == m.FailingSince.IsZero() || stopped == (m.Failure == "") {
				t.Errorf("state of %s = %+v, want a failure = %t", m.ID, m, stopped)
			}
		}
		for _, s := range []*Server{leader, follower} {
			if diff := cmp.Diff([]incident.RouterOutage{{Router: "edge2", Lasted: incident.Step}}, s.deps.Traffic.RouterOutages(), cmp.Comparer(withinHalfStep)); diff != "" {
				t.Errorf("outages on %s (-want +got):\n%s", s.ctrl.Status().NodeID, diff)
			}
		}

		wait(3 * incident.Step)
		if got := leader.deps.Traffic.RoutersLackingRules(incident.AnyMitigation); len(got) > 0 {
			t.Errorf("while edge1 has a session: routers in a total loss = %q, want none", got)
		}
		c.lost.Store("edge1", true)
		wait(4 * incident.Step)
		if got := leader.deps.Traffic.RoutersLackingRules(incident.AnyMitigation); len(got) != 2 {
			t.Errorf("without any session: routers in a total loss = %q, want both", got)
		}
	})
}

// withinHalfStep allows for the time between the leader's check and its update to the followers.
func withinHalfStep(a, b time.Duration) bool { return (a - b).Abs() < incident.Step/2 }
