package controller

import (
	"context"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/record"
)

// tcpStreams is a plain TCP stream layer. The production binary uses TLS instead.
type tcpStreams struct{ net.Listener }

func (tcpStreams) Dial(to Member, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", to.RaftAddress, timeout)
}

// diskNode starts a node that uses files and TCP. It returns the controller, its speaker and a
// function that stops the node.
func diskNode(t testing.TB, dir string, listener net.Listener, members []Member, id string) (*Controller, *fakeSpeaker, func()) {
	t.Helper()
	base := time.Now()
	elapsed := func() wanted.Instant { return wanted.Instant(time.Since(base)) }
	sp := &fakeSpeaker{elapsed: elapsed}
	c, err := New(Config{Cluster: "disk", NodeID: id, DataDir: dir, Members: members}, Deps{
		Elapsed: elapsed, Now: time.Now, Speaker: sp, Streams: tcpStreams{listener},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	return c, sp, func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("%s: Run = %v, want nil", id, err)
		}
	}
}

func listen(t testing.TB, addr string) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// waitUntil polls ok every 5 ms of real time, and fails the test if it is not true within 30 s.
func waitUntil(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	limit := time.After(30 * time.Second)
	for !ok() {
		select {
		case <-tick.C:
		case <-limit:
			t.Fatalf("timed out after 30s waiting for %s", what)
		}
	}
}

// TestClusterOnDiskKeepsStateAcrossRestart checks that a cluster on real files and TCP keeps its
// mitigations and stored write results when all nodes restart, and that a running node locks its
// data directory.
func TestClusterOnDiskKeepsStateAcrossRestart(t *testing.T) {
	var members []Member
	var listeners []net.Listener
	for _, id := range []string{"n1", "n2", "n3"} {
		// No other test uses this IP, so the port stays free during a restart.
		l := listen(t, "127.98.1.1:0")
		listeners = append(listeners, l)
		members = append(members, Member{ID: id, RaftAddress: l.Addr().String(), APIAddress: "unused"})
	}
	dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	nodes := make([]*Controller, 3)
	speakers := make([]*fakeSpeaker, 3)
	stops := make([]func(), 3)
	boot := func(i int) {
		l := listeners[i]
		if l == nil {
			l = listen(t, members[i].RaftAddress)
		}
		listeners[i] = nil
		nodes[i], speakers[i], stops[i] = diskNode(t, dirs[i], l, members, members[i].ID)
	}
	for i := range nodes {
		boot(i)
	}
	leader := func() (l int) {
		waitUntil(t, "a leader", func() bool {
			for i, n := range nodes {
				if n != nil && n.Status().Leader {
					l = i
					return true
				}
			}
			return false
		})
		return l
	}
	// must writes cmd to the current leader, and fails the test if it is refused.
	must := func(cmd Command) (out Outcome) {
		// Retry, since a leader that stalls for a second is deposed.
		waitUntil(t, "a write", func() bool {
			var err error
			out, err = nodes[leader()].Write(t.Context(), cmd)
			return err == nil
		})
		if out.Decision.Verdict.Kind == record.Refused {
			t.Fatalf("Write: verdict = %+v, want it accepted", out.Decision.Verdict)
		}
		return out
	}
	must(apply("a"))
	first := must(start("203.0.113.9/32", "b"))

	if _, err := New(Config{NodeID: "n1", DataDir: dirs[0], Members: members}, Deps{
		Elapsed: nodes[0].deps.Elapsed, Now: time.Now, Speaker: speakers[0], Streams: tcpStreams{},
	}); !errors.Is(err, ErrLocked) {
		t.Errorf("New on a data directory in use = %v, want ErrLocked", err)
	}

	// A leader that shuts down hands over leadership immediately.
	l, at := leader(), time.Now()
	stops[l]()
	nodes[l] = nil
	must(start("203.0.113.10/32", "c"))
	t.Logf("%s from stopping the leader to the next write", time.Since(at))
	// Restart the whole cluster. It must still recognize a retry of request "b".
	for i, n := range nodes {
		if n != nil {
			stops[i]()
			nodes[i] = nil
		}
	}
	for i := range nodes {
		boot(i)
	}
	again := must(start("203.0.113.9/32", "b"))
	if !again.Repeated || again.Index != first.Index {
		t.Errorf("retry after the restart = %+v, want Repeated with index %d", again, first.Index)
	}
	waitUntil(t, "all speakers to announce both rules", func() bool {
		for _, s := range speakers {
			if set, _ := s.get(); len(set.Routes) != 2 {
				return false
			}
		}
		return true
	})
	for i := range nodes {
		stops[i]()
	}
}
