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
	// digestInterval is how often nodes compare digests while they stay in contact. Each comparison
	// scans the whole file.
	digestInterval = 5 * time.Minute
	// peerTimeout is the time without a response after which a peer is reported as unreachable. It
	// equals five rounds of replication.
	peerTimeout = 10 * time.Second
	// maxKnownChecksums limits the checksums in a request, to keep it below 1 MB. The peer resends
	// the entries beyond this limit even if the requester has them.
	maxKnownChecksums = 100_000
)

// Call sends a request to History.Serve on another node, and returns the response.
type Call func(*pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error)

// Peer holds the state of replication from one other node. Only one goroutine may call Pull.
type Peer struct {
	h    *History
	name string

	lastCompared time.Time
	// differences holds this node's and the peer's digest for each key range that differed at the
	// last comparison. Such a range is copied again only when one of the digests changes, because
	// nodes with different retention periods never agree.
	differences map[string][2]uint64
	ranges      []string // key ranges that remain to be copied
	cursor      []byte   // position within ranges[0]

	// History.mu guards the fields below.
	// lastContact is the time of the peer's last response, or the time at which it was added.
	lastContact  time.Time
	hasResponded bool
	// hasUncopiedEntries is true if the peer has entries that this node has not stored yet.
	hasUncopiedEntries bool
}

// AddPeer registers another node for replication, and returns its Peer. While that node does not
// respond, the method Missing reports the history as incomplete.
func (h *History) AddPeer(name string) *Peer {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peers[name] = &Peer{h: h, name: name, lastContact: h.deps.Now()}
	return h.peers[name]
}

// RemovePeer unregisters a node that has left the cluster.
func (h *History) RemovePeer(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.peers, name)
}

// Pull fetches and merges the peer's next batch of changes. If no changes remain, it also fetches
// the next batch of a key range whose digests differ. It reports whether there is more to pull.
func (p *Peer) Pull(call Call) (more bool, err error) {
	more, err = p.pullChanges(call)
	if err == nil && !more && len(p.ranges) > 0 {
		err = p.pullRange(call)
		more = len(p.ranges) > 0
	}
	if err != nil {
		// The peer may come back with a different file, so compare the digests again.
		p.lastCompared = time.Time{}
		p.differences = nil
	}
	p.h.mu.Lock()
	defer p.h.mu.Unlock()
	if err != nil {
		p.hasUncopiedEntries = p.hasUncopiedEntries || len(p.ranges) > 0
		return false, err
	}
	p.hasUncopiedEntries = more
	return more, nil
}

// pullChanges fetches and merges the changes after the stored cursor, and then advances that
// cursor. It also compares digests when that is due.
func (p *Peer) pullChanges(call Call) (more bool, err error) {
	h := p.h
	cursorKey := []byte("cursor " + p.name)
	req := &pb.SyncHistoryRequest{WithDigests: len(p.ranges) == 0 && h.deps.Now().Sub(p.lastCompared).Abs() >= digestInterval}
	var instance []byte
	err = h.file.view(func(tx *bolt.Tx) error {
		req.Cursor = bytes.Clone(bucket(tx, metaBucket).Get(cursorKey))
		instance = bytes.Clone(bucket(tx, metaBucket).Get([]byte(instanceKey)))
		return nil
	})
	if err != nil {
		return false, err
	}
	r, err := p.fetchAndMerge(call, req)
	if err == nil && req.GetWithDigests() && !r.GetMore() {
		err = p.compareDigests(r.GetDigests(), req.GetSince().AsTime())
	}
	if err != nil || bytes.Equal(r.GetCursor(), req.GetCursor()) {
		return false, err
	}
	return r.GetMore(), h.file.update(func(tx *bolt.Tx) error {
		if !bytes.Equal(instance, bucket(tx, metaBucket).Get([]byte(instanceKey))) {
			// The local file has been replaced in the meantime, and needs all entries again.
			return nil
		}
		return bucket(tx, metaBucket).Put(cursorKey, r.GetCursor())
	})
}

// compareDigests compares the peer's digests with the local ones, and queues the ranges that need
// to be copied. An older node sends no digests.
func (p *Peer) compareDigests(theirs map[string]uint64, since time.Time) error {
	return p.h.file.view(func(tx *bolt.Tx) error {
		own := rangeDigests(tx, since)
		differences := map[string][2]uint64{}
		for _, name := range slices.SortedFunc(maps.Keys(theirs), compareByCopyPriority) {
			if own[name] == theirs[name] {
				continue
			}
			differences[name] = [2]uint64{own[name], theirs[name]}
			if differences[name] != p.differences[name] {
				p.ranges = append(p.ranges, name)
			}
		}
		p.differences = differences
		p.lastCompared = p.h.deps.Now()
		return nil
	})
}

// pullRange fetches the next batch of entries from the first queued range. It sends the checksums
// of the local entries, so that the peer can skip them.
func (p *Peer) pullRange(call Call) error {
	req := &pb.SyncHistoryRequest{Range: p.ranges[0], Cursor: p.cursor}
	err := p.h.file.view(func(tx *bolt.Tx) error {
		for key, sum := range entryChecksums(tx, req.GetRange(), time.Time{}) {
			if bytes.Compare(key, p.cursor) > 0 && len(req.GetKnown()) < maxKnownChecksums {
				req.Known = append(req.Known, sum)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	r, err := p.fetchAndMerge(call, req)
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

// fetchAndMerge sends req, restricted to this node's retention period, and merges the returned
// entries into the history.
func (p *Peer) fetchAndMerge(call Call, req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
	h := p.h
	req.Since = timestamppb.New(h.deps.Now().Add(-h.cfg.Keep))
	req.WithCircuits = true
	r, err := call(req)
	if err != nil {
		return nil, err
	}
	err = h.Merge(r.GetEntries())
	if err != nil {
		for _, e := range r.GetEntries() {
			// Ongoing incidents and their marks can be updated in memory even if the disk fails.
			h.deps.Incidents.MergeSavedEntry(e, h.deps.Now())
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	p.hasUncopiedEntries = p.hasUncopiedEntries || !p.hasResponded || err != nil || r.GetMore()
	p.lastContact = h.deps.Now()
	p.hasResponded = true
	return r, err
}

// lastFullSync returns the latest time at which this node had all entries of at least one peer. The
// second result is true if there are no peers.
func (h *History) lastFullSync() (latest time.Time, alone bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.peers {
		if p.hasResponded && !p.hasUncopiedEntries && p.lastContact.After(latest) {
			latest = p.lastContact
		}
	}
	return latest, len(h.peers) == 0
}

// peerProblems returns a clause for each peer that may have entries that this node lacks. The
// caller must hold h.mu.
func (h *History) peerProblems() []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(h.peers)) {
		p := h.peers[name]
		since := p.lastContact.UTC().Format(time.RFC3339)
		if !p.hasResponded {
			since += " or earlier"
		}
		if !p.hasResponded || h.deps.Now().Sub(p.lastContact) > peerTimeout {
			out = append(out, fmt.Sprintf("this node has had no contact with %s since %s, and may lack its incidents and false-alarm marks",
				name, since))
		} else if p.hasUncopiedEntries {
			out = append(out, "this node has not yet copied all incidents from "+name)
		}
	}
	return out
}
