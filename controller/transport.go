package controller

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/record"
)

// streamLayer adapts Streams to the raft.StreamLayer interface.
type streamLayer struct {
	Streams
	member func(raftAddress string) (Member, bool)
}

// Dial implements raft.StreamLayer.
func (s streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	m, ok := s.member(string(address))
	if !ok {
		return nil, fmt.Errorf("cannot dial %q: no member has this raft address", address)
	}
	conn, err := s.Streams.Dial(m, timeout)
	if err != nil {
		return nil, err
	}
	return &idleTimeoutConn{Conn: conn, timeout: timeout}, nil
}

// idleTimeoutConn is a connection that extends its deadline as long as writes make progress. Raft
// sets one deadline for a whole request. A large entry on a slow connection would miss that
// deadline on every attempt, and block all later decisions.
type idleTimeoutConn struct {
	net.Conn
	timeout time.Duration
	// until is the last deadline that raft set. Raft allows more time for a large snapshot.
	until time.Time
}

// SetDeadline implements net.Conn.
func (c *idleTimeoutConn) SetDeadline(t time.Time) error {
	c.until = t
	return c.Conn.SetDeadline(t)
}

// Write implements net.Conn.
func (c *idleTimeoutConn) Write(b []byte) (sent int, err error) {
	for piece := range slices.Chunk(b, 64<<10) {
		next := time.Now().Add(c.timeout)
		if err := errors.Join(c.SetWriteDeadline(next), c.SetReadDeadline(maxTime(c.until, next))); err != nil {
			return sent, err
		}
		n, err := c.Conn.Write(piece)
		sent += n
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// trackingTransport records the leader's commit index and the followers' replies. Raft delivers
// committed entries to a follower's FSM, but does not indicate whether newer ones exist, so an
// entry that a restarted node applies may be hours old. The leader's commit index, which every
// AppendEntries request except a heartbeat carries, shows whether the entry is the newest.
type trackingTransport struct {
	Transport
	// onLeaderTime is called for each received AppendEntries request that contains a command. Its
	// arguments are the leader's term and the log time of the newest command.
	onLeaderTime func(term uint64, made time.Time)
	// admit reports whether a received RPC is passed on. If not, it has answered the RPC.
	admit func(raft.RPC) bool
	rpcs  chan raft.RPC
	stop  chan struct{}
	once  sync.Once
	done  sync.WaitGroup
	muted atomic.Bool // if set, AppendEntries fails

	elapsed func() wanted.Instant
	fresh   freshness

	mu              sync.Mutex      // guards the fields below
	term            uint64          // highest term received from a leader
	commit          uint64          // highest commit index of that term
	oldestUnapplied unappliedCommit // used to measure the apply lag
	// contacts holds the replication progress of the followers, as recorded while this node leads.
	contacts map[raft.ServerID]followerContact
}

// unappliedCommit is an index that a leader has committed, with the time at which this node first
// noticed that it had not applied it.
type unappliedCommit struct {
	index uint64
	since wanted.Instant
}

// newTrackingTransport wraps t. It starts a goroutine that runs until Close is called.
func newTrackingTransport(t Transport, elapsed func() wanted.Instant, admit func(raft.RPC) bool, heard func(term uint64, made time.Time)) *trackingTransport {
	w := &trackingTransport{
		Transport: t, onLeaderTime: heard, admit: admit, rpcs: make(chan raft.RPC), stop: make(chan struct{}), elapsed: elapsed,
		contacts: make(map[raft.ServerID]followerContact),
	}
	w.done.Add(1)
	go w.relayRPCs()
	return w
}

// Consumer implements raft.Transport.
func (w *trackingTransport) Consumer() <-chan raft.RPC { return w.rpcs }

// maxAppendSize limits the entry data in one AppendEntries request, in bytes, because raft limits
// only the number of entries. A single entry may exceed it.
const maxAppendSize = 1 << 20

// entriesWithinSizeLimit returns the longest prefix of entries that fits into maxAppendSize. It
// always includes the first entry.
func entriesWithinSizeLimit(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, l := range entries {
		size += len(l.Data)
		if i > 0 && size > maxAppendSize {
			return entries[:i]
		}
	}
	return entries
}

// AppendEntries implements raft.Transport. If the entries are too large, it truncates req.Entries.
// Raft checks which entries the request holds afterwards, and sends the rest next.
func (w *trackingTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if w.muted.Load() {
		return raft.ErrTransportShutdown
	}
	if f := entriesWithinSizeLimit(req.Entries); len(f) < len(req.Entries) {
		// Assign only if needed, because raft reuses the request of a heartbeat.
		req.Entries = f
	}
	if len(req.Entries) > 0 {
		w.recordEntriesSent(id)
	}
	sent := w.elapsed()
	err := w.Transport.AppendEntries(id, to, req, resp)
	if err == nil && resp.Success {
		w.fresh.recordAck(id, sent)
		w.recordAppendSuccess(id, req)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport. Pipelining is disabled, because a follower that
// drops out of a pipeline at the wrong moment can silently stop receiving entries for the rest of
// the term. Disabling it would cost a tenth of the throughput with 64 concurrent writers, but costs
// nothing here, because the decider has only one entry in flight.
func (w *trackingTransport) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return nil, raft.ErrPipelineReplicationNotSupported
}

// stopSending makes all further AppendEntries calls fail, including heartbeats, so that the other
// nodes elect a new leader.
func (w *trackingTransport) stopSending() { w.muted.Store(true) }

// Close implements raft.WithClose.
func (w *trackingTransport) Close() error {
	w.once.Do(func() { close(w.stop) })
	w.done.Wait()
	return w.Transport.Close()
}

// relayRPCs forwards incoming RPCs to raft until the transport is closed. It records the commit
// index and the log time of each AppendEntries request.
func (w *trackingTransport) relayRPCs() {
	defer w.done.Done()
	for {
		select {
		case rpc, ok := <-w.Transport.Consumer():
			if !ok {
				return
			}
			if !w.admit(rpc) {
				continue
			}
			if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
				w.recordLeaderCommit(req.Term, req.LeaderCommitIndex)
				w.fresh.recordRequest(commitPoint{req.Term, req.LeaderCommitIndex, w.elapsed()})
				if made, ok := newestCommandTime(req.Entries); ok {
					w.onLeaderTime(req.Term, made)
				}
			}
			select {
			case w.rpcs <- rpc:
			case <-w.stop:
				return
			}
		case <-w.stop:
			return
		}
	}
}

func (w *trackingTransport) recordLeaderCommit(term, commit uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if term > w.term {
		w.term, w.commit = term, 0
	}
	if term == w.term {
		w.commit = max(w.commit, commit)
	}
}

// applyLag returns how long this node has known of a committed entry that it has not applied, given
// its last applied index. It returns 0 if the node is up to date.
func (w *trackingTransport) applyLag(applied uint64) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.elapsed()
	if applied >= w.oldestUnapplied.index {
		w.oldestUnapplied = unappliedCommit{w.commit, now}
	}
	if applied >= w.oldestUnapplied.index {
		return 0
	}
	return time.Duration(now - w.oldestUnapplied.since)
}

// isLatestCommit reports whether the entry with the given term and index belongs to the newest
// known leader, and is not older than the last commit that this leader has reported.
func (w *trackingTransport) isLatestCommit(term uint64, index record.Index) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.term != 0 && term == w.term && uint64(index) >= w.commit
}
