package controller

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// maxEarlySize bounds the entries that are sent early, in octets, because they may be sent twice.
	maxEarlySize = 16 << 10
	// maxEarlyAge is for how long an early request can stand for raft's own. raft takes an answer as proof that this node still leads,
	// as it does with one that was on its way. So this is far less than the others wait before they elect another.
	maxEarlyAge = 10 * time.Millisecond
)

// earlyLog is raft's log. A leader sends new entries to its followers while it writes them.
// raft would begin only afterwards, so that a decision would wait for two disks in turn.
//
// When raft then makes the same request, it gets the answer to the early one; otherwise that answer is ignored. So raft counts an entry
// as before: for the leader when it is on its disk, and after that for each follower that has answered. A leader whose write fails
// steps down, and so never puts another entry at that index in that term.
type earlyLog struct {
	*disk
	witness *witness
	commit  atomic.Uint64 // raft's commit index
	members atomic.Uint64 // index of the last entry that changed the members
}

// StageCommitIndex implements raft.CommitTrackingLogStore. raft calls it before each StoreLogs.
func (e *earlyLog) StageCommitIndex(index uint64) error {
	e.commit.Store(index)
	return e.disk.StageCommitIndex(index)
}

// StoreLogs implements raft.LogStore.
func (e *earlyLog) StoreLogs(entries []*raft.Log) error {
	size := 0
	for _, l := range entries {
		size += len(l.Data)
		if l.Type == raft.LogConfiguration {
			e.members.Store(l.Index)
		}
	}
	// Not a change of the members: raft acts on one even if its write fails. Nor the entry after it, which a removed member would get.
	if len(entries) > 0 && size <= maxEarlySize && entries[0].Index > e.members.Load()+1 {
		e.witness.sendEarly(entries, e.commit.Load())
	}
	return e.disk.StoreLogs(entries)
}

// logEnd is where the log of a follower ends, as a request without entries that would continue it.
type logEnd struct {
	address raft.ServerAddress
	request raft.AppendEntriesRequest
}

// noteEnd notes that a follower took a request.
func (w *witness) noteEnd(id raft.ServerID, address raft.ServerAddress, req raft.AppendEntriesRequest) {
	if n := len(req.Entries); n > 0 {
		req.PrevLogEntry, req.PrevLogTerm, req.Entries = req.Entries[n-1].Index, req.Entries[n-1].Term, nil
	}
	if req.PrevLogEntry == 0 { // a heartbeat says nothing of the log
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ends[id] = logEnd{address, req}
}

// sendEarly sends entries to each follower that has all before them, if this node was the leader of their term. Only that leader makes
// such entries. If it has stepped down and gets them back from the next one, it sends what it sent before, and is refused.
func (w *witness) sendEarly(entries []*raft.Log, commit uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, end := range w.ends {
		req := end.request
		if w.mute.Load() || req.Term != entries[0].Term || req.Term != entries[len(entries)-1].Term || req.PrevLogEntry+1 != entries[0].Index {
			continue
		}
		req.Entries, req.LeaderCommitIndex = entries, commit
		e := &earlyRequest{request: req, sent: w.elapsed(), done: make(chan struct{})}
		w.sentEarly[id] = e
		w.early.Go(func() {
			defer close(e.done)
			e.err = w.Transport.AppendEntries(id, end.address, &req, &e.response)
		})
	}
}

// earlyRequest is a request of sendEarly. Its response and error are there when done is closed.
type earlyRequest struct {
	request  raft.AppendEntriesRequest
	sent     wanted.Instant
	done     chan struct{}
	response raft.AppendEntriesResponse
	err      error
}

// sendOnce sends a request of raft, unless the same one was just sent early: then it waits for that one's answer.
func (w *witness) sendOnce(id raft.ServerID, to raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	var e *earlyRequest
	if len(req.Entries) > 0 {
		w.mu.Lock()
		e = w.sentEarly[id]
		delete(w.sentEarly, id)
		w.mu.Unlock()
	}
	old := func() bool { return time.Duration(w.elapsed()-e.sent) > maxEarlyAge }
	// In one term an index has one entry.
	if e == nil || old() || e.request.Term != req.Term || e.request.PrevLogEntry != req.PrevLogEntry ||
		len(e.request.Entries) != len(req.Entries) || e.request.LeaderCommitIndex != req.LeaderCommitIndex {
		return w.Transport.AppendEntries(id, to, req, resp)
	}
	<-e.done
	if e.err != nil && !old() { // a connection that had ended, most likely
		return w.Transport.AppendEntries(id, to, req, resp)
	}
	*resp = e.response
	return e.err
}
