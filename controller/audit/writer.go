package audit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/policy"
)

// The defaults of Config.
const (
	DefaultMaxFile = 64 << 20
	DefaultKeep    = 16
)

const (
	// minBatchInterval is the minimum time between two batches. Each batch ends with an fsync, and
	// frequent ones would delay the fsyncs of the raft log.
	minBatchInterval = 250 * time.Millisecond
	// idleInterval is how long the Writer waits for new records before it writes the refusal
	// counts, which thus reach the disk within a second.
	idleInterval = 500 * time.Millisecond
	// retryInterval is how long the Writer waits after a disk error.
	retryInterval = 5 * time.Second
)

// Source provides the state that holds the audit chain. controller.Controller implements it.
type Source interface {
	State() *policy.State
	Updated() <-chan struct{}
}

// Config specifies the directory of the audit files and their rotation.
type Config struct {
	Dir     string // created if it does not exist
	Cluster string
	Node    string
	// MaxFile is the size in bytes at which a new file is started. The default is DefaultMaxFile.
	MaxFile int64
	// Keep is the number of files to retain. Older files are removed. The default is DefaultKeep.
	Keep int
}

// Deps holds the dependencies of a Writer. All fields are required.
type Deps struct {
	Source   Source
	Refusals *Refusals
	Logger   *slog.Logger
	Now      func() time.Time // wall clock
}

// Writer appends the audit chain to this node's files. It reads the records from the State, which
// holds the last 10,000, so it does not block the controller. If records leave the State before
// they are written, it writes a Gap line instead.
type Writer struct {
	cfg  Config
	deps Deps
	log  *slog.Logger

	file        *os.File
	name        string
	enc         *Encoder
	baseSize    int64     // size of the file when enc was created
	lastModTime time.Time // modification time after the last write

	// rotated holds the older files that checkRotatedFiles has seen, by name.
	rotated map[string]rotatedFile

	seq  uint64 // number of the last record in the files
	hash Digest // chain hash of record seq

	written atomic.Uint64 // copy of seq for other goroutines
	total   atomic.Uint64 // records written by this process
	failure atomic.Pointer[string]
	// tampering describes the last external modification of the files. It is nil if none was
	// detected.
	tampering atomic.Pointer[string]
}

// NewWriter returns a Writer. It does not access the files until Run is called.
func NewWriter(cfg Config, deps Deps) *Writer {
	if cfg.MaxFile <= 0 {
		cfg.MaxFile = DefaultMaxFile
	}
	if cfg.Keep <= 0 {
		cfg.Keep = DefaultKeep
	}
	return &Writer{cfg: cfg, deps: deps, log: deps.Logger}
}

// Written returns the sequence number of the last record in the files, and a description of the
// current write error or of detected tampering. The description is empty if there is neither.
func (w *Writer) Written() (seq uint64, failure string) {
	for _, p := range []*atomic.Pointer[string]{&w.failure, &w.tampering} {
		if text := p.Load(); text != nil {
			return w.written.Load(), *text
		}
	}
	return w.written.Load(), ""
}

// reportTampering logs that an audit file was modified externally, and stores the text for Written
// and the metrics.
func (w *Writer) reportTampering(file, text string, args ...any) {
	w.log.Error("audit file integrity check failed", append([]any{"file", file, "problem", text}, args...)...)
	text = filepath.Base(file) + ": " + text
	w.tampering.Store(&text)
}

// Run writes new records and refusal counts until ctx is done, and then writes the remaining ones.
// After a disk error, it reports the error and retries, so that the node keeps working. It returns
// nil.
func (w *Writer) Run(ctx context.Context) error {
	defer w.closeFile()
	for {
		// Get the channel before reading the state, so that no update is missed.
		updated := w.deps.Source.Updated()
		wait := idleInterval
		if err := w.writeBatch(false); err != nil {
			w.reportFailure(err)
			wait = retryInterval
			updated = nil
		} else {
			w.failure.Store(nil)
		}
		if ctx.Err() == nil && !sleep(ctx, nil, minBatchInterval) {
			sleep(ctx, updated, wait)
		}
		if ctx.Err() != nil {
			if err := w.writeBatch(true); err != nil {
				w.reportFailure(err)
			}
			return nil
		}
	}
}

// sleep waits until the duration d has passed, the channel wake is ready or ctx is done. It returns
// true if it was ended by ctx.
func sleep(ctx context.Context, wake <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return true
	case <-wake:
	case <-t.C:
	}
	return false
}

// reportFailure stores err for Written, logs it unless it repeats the previous error, and closes
// the file.
func (w *Writer) reportFailure(err error) {
	text := err.Error()
	if old := w.failure.Swap(&text); old == nil || *old != text {
		w.log.Error("cannot write the audit file; the records stay in the cluster's state, and the node will retry", "error", err)
	}
	w.closeFile() // The next batch reopens the file and verifies its content.
}

func (w *Writer) closeFile() {
	if w.file != nil {
		if err := w.file.Close(); err != nil {
			w.log.Warn("cannot close audit file", "file", w.name, "error", err)
		}
		w.file, w.enc = nil, nil
	}
}

// writeBatch checks the files for tampering, appends the new records and refusal counts, and syncs
// the file. It rotates the file if it has reached MaxFile. If the argument last is true, it also
// writes the refusal counts that Refusals.drain normally holds back.
func (w *Writer) writeBatch(last bool) error {
	if w.file != nil && !w.isFileUnmodified() {
		w.reportTampering(w.name, "the audit file was modified, replaced or removed externally; compare it with the files of other nodes")
		w.closeFile()
	}
	var states []*policy.State
	if w.file == nil {
		stop := retainStates(w.deps.Source)
		err := w.openNewestFile()
		states = stop()
		if err != nil {
			return err
		}
	}
	w.checkRotatedFiles()
	defer w.recordModTime()
	before := w.enc.size
	for _, s := range append(states, w.deps.Source.State()) {
		if err := w.writeRecords(s); err != nil {
			return err
		}
	}
	for _, r := range w.deps.Refusals.drain(last) {
		if err := w.enc.Refusal(r); err != nil {
			return err
		}
	}
	if w.enc.size == before {
		return nil
	}
	if err := w.file.Sync(); err != nil {
		return fmt.Errorf("cannot write audit file %q: %w", w.name, err)
	}
	w.written.Store(w.seq)
	if w.baseSize+w.enc.size < w.cfg.MaxFile {
		return nil
	}
	return w.rotate("")
}

// isFileUnmodified reports whether the open file is still at its path, with the size and
// modification time of the last write. An editor may replace the file, and data written to the old
// one would then be lost.
func (w *Writer) isFileUnmodified() bool {
	opened, err := w.file.Stat()
	if err != nil {
		return false
	}
	atPath, err := os.Lstat(w.name)
	if err != nil || !os.SameFile(opened, atPath) {
		return false
	}
	return opened.Size() == w.baseSize+w.enc.size && opened.ModTime().Equal(w.lastModTime)
}

// recordModTime stores the file's modification time, so that an edit that keeps the size can be
// detected.
func (w *Writer) recordModTime() {
	if w.file == nil {
		return
	}
	if info, err := w.file.Stat(); err == nil {
		w.lastModTime = info.ModTime()
	}
}

// writeRecords appends the records of s that are newer than the last one in the files. It writes a
// Gap line for records that s no longer holds.
func (w *Writer) writeRecords(s *policy.State) error {
	head, _ := s.AuditHead()
	if head == nil || head.Seq < w.seq {
		return nil // The node has not replayed its raft log yet.
	}
	if w.seq > 0 {
		for r := range s.AuditFrom(w.seq) {
			if r.Seq == w.seq && Digest(r.Hash) != w.hash {
				return w.rotateAfterHashMismatch(s, r)
			}
			break
		}
	}
	for r := range s.AuditFrom(w.seq + 1) {
		if r.Seq != w.seq+1 {
			g := Gap{From: w.seq + 1, To: r.Seq - 1, At: w.deps.Now().UTC(), Why: "this node did not have these records: it loaded a snapshot, or its disk failed"}
			if err := w.enc.Gap(g); err != nil {
				return err
			}
			w.log.Warn("the audit file lacks records; other nodes' files may have them", "from", g.From, "to", g.To, "file", w.name)
		}
		if err := w.enc.Record(r); err != nil {
			return err
		}
		w.seq, w.hash = r.Seq, r.Hash
		w.total.Add(1)
	}
	return nil
}

// rotateAfterHashMismatch reports that the file's last record differs from the cluster's record r,
// starts a new file, and writes all records of s to it.
func (w *Writer) rotateAfterHashMismatch(s *policy.State, r *policy.AuditRecord) error {
	w.reportTampering(w.name,
		"the audit file was changed: its last record differs from the cluster's; the file is kept, and a new one is started",
		"seq", r.Seq, "file_hash", w.hash.String(), "cluster_hash", Digest(r.Hash).String())
	why := fmt.Sprintf("record %d of %s differs from the cluster's record", r.Seq, filepath.Base(w.name))
	w.seq, w.hash = 0, Digest{}
	if err := w.rotate(why); err != nil {
		return err
	}
	return w.writeRecords(s)
}

// fileNamePattern is the format of an audit file's name. The number is padded so that the names
// sort in numerical order.
const fileNamePattern = "audit-%06d.jsonl"

// Files returns the paths of the audit files in dir, oldest first.
func Files(dir string) ([]string, error) {
	list, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot list audit files: %w", err)
	}
	var out []string
	for _, e := range list {
		if n := e.Name(); e.Type().IsRegular() && strings.HasPrefix(n, "audit-") && strings.HasSuffix(n, ".jsonl") {
			out = append(out, filepath.Join(dir, n))
		}
	}
	slices.Sort(out)
	return out, nil
}

// openNewestFile resumes the newest audit file, or creates the first one.
func (w *Writer) openNewestFile() error {
	if err := os.MkdirAll(w.cfg.Dir, 0o700); err != nil {
		return fmt.Errorf("cannot create audit directory: %w", err)
	}
	files, err := Files(w.cfg.Dir)
	if err != nil {
		return err
	}
	if len(files) == 0 {
		w.seq, w.hash = 0, Digest{}
		return w.createFile(filepath.Join(w.cfg.Dir, fmt.Sprintf(fileNamePattern, 1)), Begin{})
	}
	w.name = files[len(files)-1]
	return w.resumeFile()
}

// resumeFile verifies the newest file and prepares to append to it. If the file was modified, it
// starts a new one. It removes an incomplete last line, as left by a crash during a write. Such a
// line was never reported as written.
func (w *Writer) resumeFile() error {
	f, err := os.OpenFile(w.name, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return fmt.Errorf("cannot open audit file: %w", err)
	}
	w.file = f
	report, err := Verify(nil, File{Name: w.name, Data: f})
	if err != nil {
		return err
	}
	w.seq, w.hash = report.seq, report.hash
	if report.Lines == 0 { // Not even the first line is complete.
		if err := f.Truncate(0); err != nil {
			return fmt.Errorf("cannot truncate audit file: %w", err)
		}
		return w.writeBeginLine(f, Begin{Why: "the beginning of this file was cut off"})
	}
	if len(report.Problems) > 0 {
		p := report.Problems[0]
		w.reportTampering(w.name, "the audit file was changed; the file is kept, and a new one is started", "line", p.Line,
			"line_problem", p.Text)
		w.seq, w.hash = 0, Digest{} // Write all records that the State still holds again.
		return w.rotate(fmt.Sprintf("line %d of %s: %s", p.Line, filepath.Base(w.name), p.Text))
	}
	if report.Torn {
		w.log.Warn("the last line of the audit file is incomplete; truncating it", "file", w.name, "line", report.Lines+1)
		if err := f.Truncate(report.completeBytes); err != nil {
			return fmt.Errorf("cannot truncate audit file: %w", err)
		}
	}
	if why := report.Begin.Why; why != "" {
		// The file was started because of tampering before a restart. Keep reporting that until an
		// operator has removed the older files.
		if files, err := Files(w.cfg.Dir); err == nil && len(files) > 1 {
			text := "an audit file was changed, so " + filepath.Base(w.name) + " was started: " + why
			w.tampering.CompareAndSwap(nil, &text)
		}
	}
	w.baseSize = report.completeBytes
	w.enc = &Encoder{w: f, lines: uint64(report.Lines), lastDigest: report.lastDigest}
	w.written.Store(w.seq)
	return nil
}

// rotate closes the current file, starts the next one and removes the oldest files. The argument
// reason is empty for a normal rotation by size.
func (w *Writer) rotate(reason string) error {
	b := Begin{Seq: w.seq, Hash: w.hash, Why: reason}
	if w.enc != nil {
		b.After = w.enc.lastDigest
	}
	var n int
	if _, err := fmt.Sscanf(filepath.Base(w.name), fileNamePattern, &n); err != nil {
		return fmt.Errorf("cannot read the number of audit file %q: %w", w.name, err)
	}
	w.closeFile()
	if err := w.createFile(filepath.Join(w.cfg.Dir, fmt.Sprintf(fileNamePattern, n+1)), b); err != nil {
		return err
	}
	return w.removeOldFiles()
}

func (w *Writer) createFile(name string, b Begin) error {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_APPEND|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("cannot create audit file: %w", err)
	}
	w.name = name
	return w.writeBeginLine(f, b)
}

// writeBeginLine makes f the current file, writes b as its first line, and syncs the directory.
func (w *Writer) writeBeginLine(f *os.File, b Begin) (err error) {
	b.Cluster = w.cfg.Cluster
	b.Node = w.cfg.Node
	b.At = w.deps.Now()
	w.file = f
	w.baseSize = 0
	if w.enc, err = NewEncoder(f, b); err != nil {
		return err
	}
	return atomicfile.SyncDir(w.cfg.Dir)
}

// removeOldFiles removes the oldest audit files, so that at most Config.Keep remain.
func (w *Writer) removeOldFiles() error {
	files, err := Files(w.cfg.Dir)
	if err != nil {
		return err
	}
	for _, f := range files[:max(0, len(files)-w.cfg.Keep)] {
		if err := os.Remove(f); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot remove the oldest audit file: %w", err)
		}
		delete(w.rotated, f)
		w.log.Info("removed the oldest audit file", "file", f)
	}
	return nil
}
