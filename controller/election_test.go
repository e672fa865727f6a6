package controller

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// These tests run in virtual time: a sleep advances the clock without waiting.

func withLAN(c *Config) { c.Timing, _ = TimingProfile(TimingLAN) }

// TestLaggingFollowerDoesNotDelayElection checks that a follower that lacks the last entry does not
// cause a second election round, whatever its position in the election order.
func TestLaggingFollowerDoesNotDelayElection(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, size, withLAN).start()
				defer cl.stop()
				cl.leader().write(apply(""))
				for i := range 4 {
					cl.waitForSync()
					l := cl.leader()
					followers, behind := cl.others(l), i%(size-1)
					// Cut off a different follower each time, so that it misses the next write.
					l.trans.Disconnect(followers[behind].trans.LocalAddr())
					l.write(start(fmt.Sprintf("203.0.113.%d/32", 100+i), ""))
					killed := time.Now()
					cl.kill(l)
					cl.leader()
					if took := time.Since(killed); took > 800*time.Millisecond {
						t.Errorf("election %d took %s, want at most 800ms", i, took)
					}
					cl.startNode(l)
				}
			})
		})
	}
}

// TestFirstListedFollowerWinsIfLogsAreEqual checks that if all followers have the same log, the
// first one in member order wins the election in the very next term.
func TestFirstListedFollowerWinsIfLogsAreEqual(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, withLAN).start()
		defer cl.stop()
		for range 6 {
			l := cl.leader()
			// Wait until all logs have the lease written for the restarted node.
			time.Sleep(2 * time.Second)
			cl.waitForSync()
			want, term := cl.others(l)[0], l.c.leaderTerm()+1
			cl.kill(l)
			if got := cl.leader(); got != want || got.c.leaderTerm() != term {
				t.Errorf("%s leads term %d, want %s and %d", got.id, got.c.leaderTerm(), want.id, term)
			}
			cl.startNode(l)
		}
	})
}

// TestBriefPartitionCausesNoElection checks that the leader keeps its term if it is unreachable for
// less than the heartbeat timeout, or if only one follower loses contact with it.
func TestBriefPartitionCausesNoElection(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, withLAN).start()
		defer cl.stop()
		l := cl.leader()
		term := l.c.leaderTerm()
		for i := range 2 {
			cl.isolate(l)
			time.Sleep(250 * time.Millisecond) // half the heartbeat timeout
			cl.reconnect(l)
			time.Sleep(time.Second) // heartbeats resume
			l.trans.Disconnect(cl.others(l)[i%2].trans.LocalAddr())
			time.Sleep(2 * time.Second) // the follower times out and requests pre-votes
			cl.reconnect(l)
			time.Sleep(3 * time.Second) // the leader retries after its backoff
		}
		if now := l.c.leaderTerm(); now != term {
			t.Errorf("%s: leader term = %d, want it to stay %d", l.id, now, term)
		}
		for _, n := range cl.nodes {
			conf := n.c.runtime.Load().raft.ReloadableConfig()
			if conf.HeartbeatTimeout != n.cfg.Timing.Heartbeat || conf.ElectionTimeout != n.cfg.Timing.Election {
				t.Errorf("%s: raft config = %+v, want the configured heartbeat timeout %s and election timeout %s", n.id, conf, n.cfg.Timing.Heartbeat, n.cfg.Timing.Election)
			}
		}
	})
}

// failingTransport is a transport whose first vote requests fail.
type failingTransport struct {
	Transport
	failures, sent int
	delay          time.Duration
}

func (d *failingTransport) send() error {
	time.Sleep(d.delay) // a request to a silent member fails only at its timeout
	if d.sent++; d.sent <= d.failures {
		return io.EOF
	}
	return nil
}

func (d *failingTransport) RequestPreVote(raft.ServerID, raft.ServerAddress, *raft.RequestPreVoteRequest, *raft.RequestPreVoteResponse) error {
	return d.send()
}

func (d *failingTransport) RequestVote(raft.ServerID, raft.ServerAddress, *raft.RequestVoteRequest, *raft.RequestVoteResponse) error {
	return d.send()
}

// TestVoteRequestsRetryOnDeadConnections checks that a failed vote or pre-vote request is retried
// once for each pooled connection, but not after the election timeout.
func TestVoteRequestsRetryOnDeadConnections(t *testing.T) {
	for name, ask := range map[string]func(Transport) error{
		"pre-vote": func(t Transport) error { return t.RequestPreVote("n2", "", nil, nil) },
		"vote":     func(t Transport) error { return t.RequestVote("n2", "", nil, nil) },
	} {
		// sent is the expected number of attempts, and err the expected result.
		for _, row := range []struct {
			name string
			line failingTransport
			sent int
			err  error
		}{
			{"the member answers", failingTransport{}, 1, nil},
			{"the member has restarted", failingTransport{failures: pooledConnections}, pooledConnections + 1, nil},
			{"the member is down", failingTransport{failures: 100}, pooledConnections + 1, io.EOF},
			{"the member times out", failingTransport{failures: 100, delay: 10 * time.Second}, 1, io.EOF},
		} {
			t.Run(name+", "+row.name, func(t *testing.T) {
				faketime.Test(t, func(t *testing.T) {
					err := ask(electionTransport{Transport: &row.line, awaitTurn: func() bool { return true }, timeout: time.Second})
					if !errors.Is(err, row.err) || row.line.sent != row.sent {
						t.Errorf("sent %d requests with error %v; want %d and %v", row.line.sent, err, row.sent, row.err)
					}
				})
			})
		}
	}
}
