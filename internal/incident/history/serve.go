package history

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"iter"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxResponseBytes is the size from which no further entries are added to a response.
const maxResponseBytes = 1 << 20

// Serve handles a request from another node's Peer.Pull. It returns the entries that changed after
// the request's cursor or, if the request names a range, the entries in that range that the
// requester lacks.
func (h *History) Serve(req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
	out := &pb.SyncHistoryResponse{Cursor: req.GetCursor()}
	since := req.GetSince().AsTime()
	err := h.file.view(func(tx *bolt.Tx) error {
		wanted := changedKeys(tx, req.GetCursor())
		if req.GetRange() != "" {
			wanted = keysMissingAtPeer(tx, req)
		}
		size := 0
		for cursor, key := range wanted {
			if size >= maxResponseBytes {
				out.More = true
				return nil
			}
			out.Cursor = bytes.Clone(cursor)
			e := h.getEntry(tx, key, true)
			size += proto.Size(e)
			if e != nil && !entryEndTime(e).Before(since) {
				out.Entries = append(out.Entries, e)
			}
		}
		if req.GetWithDigests() {
			out.Digests = rangeDigests(tx, since)
		}
		return nil
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	// The requester advances its cursor only after it has stored the entries. A request cursor that
	// is beyond the response's cursor belongs to another history file, and confirms nothing.
	stored := bytes.Compare(h.awaitedCursor, req.GetCursor()) <= 0 && bytes.Compare(req.GetCursor(), out.GetCursor()) <= 0
	servedChanges := err == nil && req.GetRange() == ""
	if h.copied != nil && servedChanges && stored {
		close(h.copied)
		h.copied = nil
	}
	return out, err
}

// NotifyWhenReplicated returns a channel that is closed when another node has stored all changes made so far. It
// returns nil if some changes could not be saved on this node.
func (h *History) NotifyWhenReplicated() <-chan struct{} {
	h.saving.Lock() // The lock ensures that awaitedCursor only moves forward.
	defer h.saving.Unlock()
	var latest []byte
	err := h.file.view(func(tx *bolt.Tx) error {
		sequence, _ := bucket(tx, changesBucket).Cursor().Last()
		latest = slices.Concat(bucket(tx, metaBucket).Get([]byte(instanceKey)), sequence)
		return nil
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil || len(h.pending) > 0 {
		return nil
	}
	h.awaitedCursor = latest
	if h.copied == nil {
		h.copied = make(chan struct{})
	}
	return h.copied
}

// changedKeys yields the cursor and the entry key of each change after the given cursor. It starts
// from the beginning if that cursor belongs to another file, or is ahead of this file.
func changedKeys(tx *bolt.Tx, cursor []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(cursor, key []byte) bool) {
		changes := bucket(tx, changesBucket)
		instance := bucket(tx, metaBucket).Get([]byte(instanceKey))
		after, sameFile := bytes.CutPrefix(cursor, instance)
		rolledBack := bytes.Compare(after, binary.BigEndian.AppendUint64(nil, changes.Sequence())) > 0
		if !sameFile || rolledBack {
			after = nil
		}
		c := changes.Cursor()
		sequence, key := c.Seek(slices.Concat(after, []byte{0}))
		for sequence != nil && yield(slices.Concat(instance, sequence), key) {
			sequence, key = c.Next()
		}
	}
}

// keysMissingAtPeer yields a cursor and the key of each entry in the requested range that the
// requester lacks or has in a different version.
func keysMissingAtPeer(tx *bolt.Tx, req *pb.SyncHistoryRequest) iter.Seq2[[]byte, []byte] {
	known := slices.Sorted(slices.Values(req.GetKnown()))
	return func(yield func(cursor, key []byte) bool) {
		for key, sum := range entryChecksums(tx, req.GetRange(), req.GetSince().AsTime()) {
			_, same := slices.BinarySearch(known, sum)
			if !same && bytes.Compare(key, req.GetCursor()) > 0 && !yield(key, key) {
				return
			}
		}
	}
}

// entryChecksums yields the key and a checksum of each entry that has the given key prefix and had
// not ended before the given time. The checksum combines the stored checksums of the entry and of
// its sources.
func entryChecksums(tx *bolt.Tx, prefix string, since time.Time) iter.Seq2[[]byte, uint64] {
	return func(yield func([]byte, uint64) bool) {
		parts := []*bolt.Bucket{bucket(tx, entriesBucket), bucket(tx, sourcesBucket)}
		c := bucket(tx, indexBucket).Cursor()
		for key, x := c.Seek([]byte(prefix)); key != nil && bytes.HasPrefix(key, []byte(prefix)); key, x = c.Next() {
			var sum uint64
			for _, part := range parts {
				if value := part.Get(key); value != nil {
					sum = sum<<32 | uint64(binary.BigEndian.Uint32(value[len(value)-crc32.Size:]))
				}
			}
			if !indexEntry(x).ended().Before(since.Truncate(time.Second)) && !yield(key, sum) {
				return
			}
		}
	}
}

// rangeDigests returns the sum of the entry checksums for each key range. A range is a key prefix
// that covers about one day.
func rangeDigests(tx *bolt.Tx, since time.Time) map[string]uint64 {
	out := map[string]uint64{}
	for key, sum := range entryChecksums(tx, "", since) {
		// A mitigation's range omits the last 14 digits of its creation time in nanoseconds, and so
		// covers about 28 hours.
		length := len("M017987")
		if isIncidentKey(key) {
			length = len("I20270102")
		}
		out[string(key[:min(len(key), length)])] += sum
	}
	return out
}
