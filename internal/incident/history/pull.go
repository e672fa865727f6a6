package history

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// compareEvery is how often nodes compare digests while they stay in contact. Each comparison scans the file.
	compareEvery = 5 * time.Minute
	// unheardAfter is five missed rounds of replication.
	unheardAfter = 10 * time.Second
	// maxKnown keeps a request below 1 MB. Entries beyond it are sent although the caller has them.
	maxKnown = 100_000
)

// Call sends a request to the Serve of another node.
type Call func(*pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error)

// Peer is the state of replication from another node. Only one goroutine may call Pull.
type Peer struct {
	h    *History
	name string

	compared time.Time
	// differences are both nodes' digests of the ranges that differed then. Such a range is copied again only when one of them changes,
	// since nodes with different retentions never agree.
	differences map[string][2]uint64
	ranges      []string // still to be copied
	cursor      []byte   // in the first of them

	// History.mu guards the fields below.
	heard    time.Time // when it last answered, or else when it was added
	answered bool
	behind   bool // it has entries that this node has not stored yet
}

// AddPeer makes the history count as incomplete whenever it has not heard from a node.
func (h *History) AddPeer(name string) *Peer {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peers[name] = &Peer{h: h, name: name, heard: h.deps.Now()}
	return h.peers[name]
}

// RemovePeer forgets a node that has left the cluster.
func (h *History) RemovePeer(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.peers, name)
}

// Pull merges the peer's next changes, and the next entries of a range whose digests differ. It reports whether there are more.
func (p *Peer) Pull(call Call) (more bool, err error) {
	more, err = p.pullChanges(call)
	if err == nil && !more && len(p.ranges) > 0 {
		err = p.pullRange(call)
		more = len(p.ranges) > 0
	}
	if err != nil {
		p.compared = time.Time{} // it may return with another file
		p.differences = nil
	}
	p.h.mu.Lock()
	defer p.h.mu.Unlock()
	if err != nil {
		p.behind = p.behind || len(p.ranges) > 0
		return false, err
	}
	p.behind = more
	return more, nil
}

func (p *Peer) pullChanges(call Call) (more bool, err error) {
	h := p.h
	cursorKey := []byte("cursor " + p.name)
	req := &pb.SyncHistoryRequest{WithDigests: len(p.ranges) == 0 && h.deps.Now().Sub(p.compared).Abs() >= compareEvery}
	var instance []byte
	err = h.file.view(func(tx *bolt.Tx) error {
		req.Cursor = bytes.Clone(bucket(tx, metaBucket).Get(cursorKey))
		instance = bytes.Clone(bucket(tx, metaBucket).Get([]byte(instanceKey)))
		return nil
	})
	if err != nil {
		return false, err
	}
	r, err := p.fetch(call, req)
	if err == nil && req.GetWithDigests() && !r.GetMore() {
		err = p.compare(r.GetDigests(), req.GetSince().AsTime())
	}
	if err != nil || bytes.Equal(r.GetCursor(), req.GetCursor()) {
		return false, err
	}
	return r.GetMore(), h.file.update(func(tx *bolt.Tx) error {
		if !bytes.Equal(instance, bucket(tx, metaBucket).Get([]byte(instanceKey))) {
			return nil // the file was replaced meanwhile, and needs everything again
		}
		return bucket(tx, metaBucket).Put(cursorKey, r.GetCursor())
	})
}

// compare notes the ranges to copy. An older node sends no digests.
func (p *Peer) compare(theirs map[string]uint64, since time.Time) error {
	return p.h.file.view(func(tx *bolt.Tx) error {
		own := digests(tx, since)
		differences := map[string][2]uint64{}
		for _, name := range slices.SortedFunc(maps.Keys(theirs), mostValuableFirst) {
			if own[name] == theirs[name] {
				continue
			}
			differences[name] = [2]uint64{own[name], theirs[name]}
			if differences[name] != p.differences[name] {
				p.ranges = append(p.ranges, name)
			}
		}
		p.differences = differences
		p.compared = p.h.deps.Now()
		return nil
	})
}

func (p *Peer) pullRange(call Call) error {
	req := &pb.SyncHistoryRequest{Range: p.ranges[0], Cursor: p.cursor}
	err := p.h.file.view(func(tx *bolt.Tx) error {
		for key, sum := range checksums(tx, req.GetRange(), time.Time{}) {
			if bytes.Compare(key, p.cursor) > 0 && len(req.GetKnown()) < maxKnown {
				req.Known = append(req.Known, sum)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	r, err := p.fetch(call, req)
	if err != nil {
		return err
	}
	p.cursor = r.GetCursor()
	if !r.GetMore() {
		p.ranges = p.ranges[1:]
		p.cursor = nil
	}
	return nil
}

// fetch asks for entries within this node's retention, and merges them.
func (p *Peer) fetch(call Call, req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
	h := p.h
	req.Since = timestamppb.New(h.deps.Now().Add(-h.cfg.Keep))
	r, err := call(req)
	if err != nil {
		return nil, err
	}
	err = h.put(r.GetEntries())
	if err != nil {
		for _, e := range r.GetEntries() { // running incidents and their marks need no disk
			h.deps.Incidents.Resume(e, h.deps.Now())
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	p.behind = p.behind || !p.answered || err != nil || r.GetMore()
	p.heard = h.deps.Now()
	p.answered = true
	return r, err
}

// copiedUntil returns the latest time at which this node had all records of some peer, and whether it has no peers.
func (h *History) copiedUntil() (latest time.Time, alone bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.peers {
		if p.answered && !p.behind && p.heard.After(latest) {
			latest = p.heard
		}
	}
	return latest, len(h.peers) == 0
}

// unheard says which peers may have records that this node lacks, as clauses. mu is held.
func (h *History) unheard() []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(h.peers)) {
		p := h.peers[name]
		since := p.heard.UTC().Format(time.RFC3339)
		if !p.answered {
			since += " or earlier"
		}
		if !p.answered || h.deps.Now().Sub(p.heard) > unheardAfter {
			out = append(out, fmt.Sprintf("this node has not heard from %s since %s, and may lack its incidents and marks", name, since))
		} else if p.behind {
			out = append(out, "this node has not yet copied all incidents from "+name)
		}
	}
	return out
}
