package history

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxChanges is the size, in bytes, from which a response takes no further entry.
	maxChanges = 1 << 20
	// maxEntry bounds an entry in a backup, in bytes. The largest incident has about 4 MB.
	maxEntry = 32 << 20
)

// Changes returns the entries that have changed since a cursor. A cursor of another file starts from the beginning.
func (h *History) Changes(cursor []byte) (*pb.SyncHistoryResponse, error) {
	h.mu.Lock()
	waiting := h.copied
	h.mu.Unlock()
	out := &pb.SyncHistoryResponse{}
	err := h.file.view(func(tx *bolt.Tx) error {
		instance := bucket(tx, metaBucket).Get([]byte(instanceKey))
		after, sameFile := bytes.CutPrefix(cursor, instance)
		if !sameFile {
			after = nil
		}
		c := bucket(tx, changesBucket).Cursor()
		sequence, key := c.Seek(slices.Concat(after, []byte{0}))
		for size := 0; sequence != nil && size < maxChanges; sequence, key = c.Next() {
			if e := h.get(tx, key, true); e != nil {
				out.Entries = append(out.Entries, e)
				size += proto.Size(e)
			}
			after = sequence
		}
		out.Cursor = slices.Concat(instance, after)
		out.More = sequence != nil
		return nil
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if err == nil && !out.GetMore() && waiting != nil && waiting == h.copied {
		close(waiting)
		h.copied = nil
	}
	return out, err
}

// Copied returns a channel that is closed when another node has fetched all that is saved.
func (h *History) Copied() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.copied == nil {
		h.copied = make(chan struct{})
	}
	return h.copied
}

func cursorKey(node string) []byte { return []byte("cursor " + node) }

// Pull merges the next changes of another node, and reports whether it has more.
func (h *History) Pull(node string, changes func(cursor []byte) (*pb.SyncHistoryResponse, error)) (more bool, err error) {
	var cursor, instance []byte
	err = h.file.view(func(tx *bolt.Tx) error {
		cursor = bytes.Clone(bucket(tx, metaBucket).Get(cursorKey(node)))
		instance = bytes.Clone(bucket(tx, metaBucket).Get([]byte(instanceKey)))
		return nil
	})
	if err != nil {
		return false, err
	}
	r, err := changes(cursor)
	if err != nil || bytes.Equal(r.GetCursor(), cursor) {
		return false, err
	}
	for _, e := range r.GetEntries() {
		h.deps.Incidents.Resume(e, h.deps.Now())
	}
	err = h.put(r.GetEntries())
	h.noteBacklog(err != nil || r.GetMore())
	if err != nil {
		return false, err
	}
	return r.GetMore(), h.file.update(func(tx *bolt.Tx) error {
		if !bytes.Equal(instance, bucket(tx, metaBucket).Get([]byte(instanceKey))) {
			return nil // the file was replaced meanwhile, and needs everything again
		}
		return bucket(tx, metaBucket).Put(cursorKey(node), r.GetCursor())
	})
}

func (h *History) noteBacklog(behind bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.behind = time.Time{}
	if behind {
		h.behind = h.deps.Now()
	}
}

// copying reports whether another node has entries that this one has yet to store.
func (h *History) copying() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.deps.Now().Sub(h.behind).Abs() < checkpointEvery
}

// countingWriter counts the bytes that pass through it.
type countingWriter struct {
	io.Writer
	written int
}

func (w *countingWriter) Write(p []byte) (int, error) {
	w.written += len(p)
	return w.Writer.Write(p)
}

// Export writes the history for a backup, as gzip of length-delimited entries: the incidents, then the mitigations, the latest first.
// If it exceeds limit bytes, or cannot be read, it ends early with an empty entry. Only a failure of w is an error.
func (h *History) Export(w io.Writer, limit int) error {
	h.Save(true)
	counter := &countingWriter{Writer: w}
	out := gzip.NewWriter(counter)
	var keys []string
	unreadable := h.file.view(func(tx *bolt.Tx) error {
		for key := range newestFirst(tx, indexBucket, nil) {
			keys = append(keys, string(key))
		}
		return nil
	})
	slices.SortFunc(keys, mostValuableFirst)
	// Each entry has a transaction of its own, so that a slow client holds up no write.
	for _, key := range keys {
		if counter.written > limit {
			break
		}
		if e := h.saved([]byte(key), true); e != nil {
			if _, err := protodelim.MarshalTo(out, e); err != nil {
				return err
			}
		}
	}
	if unreadable != nil || counter.written > limit || h.file.damaged.Load() || h.Failing() || h.copying() {
		if _, err := protodelim.MarshalTo(out, &pb.HistoryEntry{}); err != nil {
			return err
		}
	}
	return out.Close()
}

// readExport calls take for each entry that Export wrote.
func readExport(r io.Reader, take func(*pb.HistoryEntry) error) error {
	unpacked, err := gzip.NewReader(r)
	in := bufio.NewReader(unpacked)
	for err == nil {
		e := &pb.HistoryEntry{}
		err = protodelim.UnmarshalOptions{MaxSize: maxEntry}.UnmarshalFrom(in, e)
		if err == nil {
			err = take(e)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return fmt.Errorf("cannot copy the incident history of the backup: %w", err)
}

// Count returns how many incidents an export has, and whether these are all that the node had.
func Count(export io.Reader) (incidents int, complete bool, err error) {
	complete = true
	err = readExport(export, func(e *pb.HistoryEntry) error {
		if e.GetIncident() != nil {
			incidents++
		}
		complete = complete && e.GetEntry() != nil
		return nil
	})
	return incidents, complete, err
}

// Import merges an export into the history. What the node has recorded since the backup stays.
func (h *History) Import(export io.Reader) error {
	var batch []*pb.HistoryEntry
	err := readExport(export, func(e *pb.HistoryEntry) error {
		batch = append(batch, e)
		if len(batch) < batchSize {
			return nil
		}
		full := batch
		batch = nil
		return h.put(full)
	})
	if err != nil {
		return err
	}
	return h.put(batch)
}
