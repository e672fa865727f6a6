package history

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// restorePrefix is the file name prefix of a history from a backup that the node has not
	// imported yet.
	restorePrefix = "incidents.restore-"
	// maxEntryBytes limits the size of one entry in a backup. The largest possible incident has
	// about 12 MB.
	maxEntryBytes = 32 << 20
)

// countingWriter counts the bytes that pass through it.
type countingWriter struct {
	io.Writer
	written int
}

func (w *countingWriter) Write(p []byte) (int, error) {
	w.written += len(p)
	return w.Writer.Write(p)
}

// Export writes the history to w for a backup, as a gzip stream of length-delimited entries.
// Incidents precede mitigations, and both are written newest first. Export stops once the number of
// bytes written exceeds the given limit. If the export is incomplete, a final entry lists the
// reasons. Export returns an error only if writing fails. Call Save first to include the latest changes.
func (h *History) Export(w io.Writer, limit int) error {
	counter := &countingWriter{Writer: w}
	out := gzip.NewWriter(counter)
	var unreadable error
	for _, kind := range []byte("IM") { // Incident keys begin with I, and mitigation keys with M.
		key, err := h.previousKey([]byte{kind + 1})
		for len(key) > 0 && key[0] == kind && counter.written <= limit {
			entry, failure := h.encodedEntry(key)
			unreadable = cmp.Or(unreadable, failure)
			if len(entry) > 0 {
				if _, err := out.Write(protowire.AppendBytes(nil, entry)); err != nil {
					return err
				}
			}
			key, err = h.previousKey(key)
		}
		unreadable = errors.Join(unreadable, err)
	}
	missing := h.currentProblems(unreadable)
	if counter.written > limit {
		missing = append(missing, fmt.Sprintf("the history exceeds %d MiB", limit>>20))
	}
	if len(missing) > 0 {
		if _, err := protodelim.MarshalTo(out, &pb.HistoryEntry{Missing: missing}); err != nil {
			return err
		}
	}
	return out.Close()
}

// encodedEntry returns an encoding of what loadEntry returns with sources, which is empty if there is
// no such entry. It copies a stored entry without decoding it, which would take most of an export's time.
func (h *History) encodedEntry(key []byte) (out []byte, err error) {
	h.mu.Lock()
	isPending := h.pending[string(key)] != nil
	h.mu.Unlock()
	if isPending {
		return proto.Marshal(h.loadEntry(key, true))
	}
	err = h.file.view(func(tx *bolt.Tx) (err error) {
		out, err = readEncodedEntry(tx, key)
		if errors.Is(err, errNotFound) {
			return nil // The entry has just expired.
		}
		if err != nil {
			h.file.markDamaged(tx.DB())
		}
		return err
	})
	return out, err
}

// readEncodedEntry is like readEntry with sources, but returns the entry's encoding.
func readEncodedEntry(tx *bolt.Tx, key []byte) ([]byte, error) {
	entry, err := getEncoded(tx, entriesBucket, key)
	if err != nil || !isIncidentKey(key) {
		return bytes.Clone(entry), err
	}
	sources, err := readSources(tx, key)
	if err != nil {
		return nil, err
	}
	// A decoder merges concatenated encodings into one message.
	return proto.MarshalOptions{}.MarshalAppend(bytes.Clone(entry), incident.NewHistoryEntry(&pb.Incident{Sources: sources}))
}

// previousKey returns the highest index key that is less than the given key, or nil if there is
// none. Each call uses its own transaction, so that a slow client does not block writes.
func (h *History) previousKey(above []byte) (below []byte, err error) {
	err = h.file.view(func(tx *bolt.Tx) error {
		for key := range iterateDescending(tx, indexBucket, above) {
			if bytes.Compare(key, above) < 0 { // The keys in a damaged page may be out of order.
				below = bytes.Clone(key)
				break
			}
		}
		return nil
	})
	return below, err
}

// readExport decodes the output of Export, and calls visit for each entry.
func readExport(r io.Reader, visit func(*pb.HistoryEntry) error) error {
	unpacked, err := gzip.NewReader(r)
	in := bufio.NewReader(unpacked)
	for err == nil {
		e := &pb.HistoryEntry{}
		err = protodelim.UnmarshalOptions{MaxSize: maxEntryBytes}.UnmarshalFrom(in, e)
		if err == nil {
			err = visit(e)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return fmt.Errorf("cannot copy the incident history of the backup: %w", err)
}

// CountExported returns the number of incidents in an export, and clauses that explain why the
// export is incomplete, if it is.
func CountExported(export io.Reader) (incidents int, missing []string, err error) {
	err = readExport(export, func(e *pb.HistoryEntry) error {
		if e.GetIncident() != nil {
			incidents++
		}
		missing = append(missing, e.GetMissing()...)
		if e.GetEntry() == nil && len(missing) == 0 { // An older version gives no reason.
			missing = []string{"the history is too large, or the node did not have all of it"}
		}
		return nil
	})
	return incidents, missing, err
}

// Restore writes an export into the data directory of a stopped node. The node imports it in the
// background after it starts.
func Restore(dir string, export []byte) error {
	return atomicfile.Write(filepath.Join(dir, fmt.Sprintf("%s%.8x", restorePrefix, sha256.Sum256(export))), export)
}

// pendingRestoreFiles returns the paths of the files that Restore has written and that have not
// been imported yet.
func (h *History) pendingRestoreFiles() (paths []string) {
	files, _ := os.ReadDir(h.cfg.Dir) // Opening the history reports any problem with the directory.
	for _, f := range files {
		if strings.HasPrefix(f.Name(), restorePrefix) {
			paths = append(paths, filepath.Join(h.cfg.Dir, f.Name()))
		}
	}
	return paths
}

// importRestores imports the files that Restore has written. It retries each file until the import
// succeeds or ctx is done.
func (h *History) importRestores(ctx context.Context) {
	for _, path := range h.pendingRestoreFiles() {
		for err := h.importFile(ctx, path); err != nil && ctx.Err() == nil; err = h.importFile(ctx, path) {
			h.deps.Logger.WarnContext(ctx, "cannot import the incidents of a backup; will retry", "file", path, "error", err)
			_ = sleep.For(ctx, checkpointInterval) // The loop checks ctx.
		}
	}
}

// importFile merges an export into the history, and then removes the file. After each batch it
// sleeps for as long as the batch took, so that it does not delay decisions.
func (h *History) importFile(ctx context.Context, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // The file is only read, so a close error does not matter.
	var batch []*pb.HistoryEntry
	began := time.Now()
	unreadable := readExport(f, func(e *pb.HistoryEntry) error {
		if e.GetEntry() == nil {
			h.deps.Logger.WarnContext(ctx, "the incident history of the backup is incomplete", "missing", e.GetMissing())
			err = h.file.recordTime(incompleteKey, h.deps.Now())
			return err
		}
		batch = append(batch, e)
		if len(batch) == batchSize {
			err = errors.Join(h.Merge(batch), sleep.For(ctx, time.Since(began)))
			batch = nil
			began = time.Now()
		}
		return err
	})
	if err == nil && unreadable != nil {
		h.deps.Logger.WarnContext(ctx, "the incident history of the backup is damaged", "error", unreadable)
		err = h.file.recordTime(damagedKey, h.deps.Now())
	}
	if err := errors.Join(err, h.Merge(batch)); err != nil {
		return err
	}
	return os.Remove(path)
}
