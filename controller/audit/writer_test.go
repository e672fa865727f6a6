package audit_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

// source is an audit.Source whose State the test sets.
type source struct {
	mu      sync.Mutex // guards the fields below
	state   *policy.State
	updated chan struct{}
}

func newSource() *source { return &source{state: policy.NewState(), updated: make(chan struct{})} }

func (s *source) State() *policy.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

func (s *source) Updated() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.updated
}

func (s *source) set(st *policy.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = st
	close(s.updated)
	s.updated = make(chan struct{})
}

// writerHarness runs a Writer that can be stopped and restarted on the same directory.
type writerHarness struct {
	t        *testing.T
	dir      string
	src      *source
	refusals *audit.Refusals
	log      *bytes.Buffer
	cfg      audit.Config
	stop     func()
	w        *audit.Writer
}

func newWriterHarness(t *testing.T) *writerHarness {
	return &writerHarness{t: t, dir: filepath.Join(t.TempDir(), "audit"), src: newSource(), refusals: audit.NewRefusals(time.Now), log: &bytes.Buffer{}}
}

func (b *writerHarness) start() {
	cfg := b.cfg
	cfg.Dir, cfg.Cluster, cfg.Node = b.dir, "lab", "n1"
	b.w = audit.NewWriter(cfg, audit.Deps{
		Source: b.src, Refusals: b.refusals, Now: time.Now, Logger: slog.New(slog.NewTextHandler(b.log, nil)),
	})
	ctx, cancel := contextOf(b.t)
	done := make(chan error, 1)
	go func() { done <- b.w.Run(ctx) }()
	b.stop = func() {
		cancel()
		if err := <-done; err != nil {
			b.t.Error(err)
		}
	}
}

func (b *writerHarness) expectMetrics(want map[string]float64) {
	b.t.Helper()
	r := prometheus.NewRegistry()
	if err := b.w.Register(r); err != nil {
		b.t.Fatal(err)
	}
	families, err := r.Gather()
	if err != nil {
		b.t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		if _, ok := want[f.GetName()]; ok {
			got[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue() + f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		b.t.Errorf("metrics (-want +got):\n%s", diff)
	}
}

func (b *writerHarness) files() [][]byte {
	b.t.Helper()
	names, err := audit.Files(b.dir)
	if err != nil {
		b.t.Fatal(err)
	}
	var out [][]byte
	for _, n := range names {
		data, err := os.ReadFile(n)
		if err != nil {
			b.t.Fatal(err)
		}
		out = append(out, data)
	}
	return out
}

// seqs verifies all files, and returns the sequence numbers of their records and the report.
func (b *writerHarness) seqs() (out []uint64, r *audit.Report) {
	b.t.Helper()
	var in []audit.File
	for i, f := range b.files() {
		in = append(in, audit.File{Name: fmt.Sprint("f", i+1), Data: bytes.NewReader(f)})
	}
	r, err := audit.Verify(func(r *policy.AuditRecord) { out = append(out, r.Seq) }, in...)
	if err != nil {
		b.t.Fatal(err)
	}
	return out, r
}

func upTo(from, to uint64) (out []uint64) {
	for i := from; i <= to; i++ {
		out = append(out, i)
	}
	return out
}

// TestWriterWritesEachRecordOnceAcrossRestarts checks that the files contain every record exactly
// once despite restarts, rotation and partially written lines.
func TestWriterWritesEachRecordOnceAcrossRestarts(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newWriterHarness(t)
		b.cfg.MaxFile = 20_000 // about forty records
		s := policy.NewState()
		for i := range 20 {
			b.start()
			s = appendRecords(t, s, 3+i)
			b.src.set(s)
			if i%2 == 0 {
				time.Sleep(time.Second)
			}
			if i%3 == 0 {
				// This happens in 7 of the 20 rounds.
				b.refusals.Note("viewer/eve", "PermissionDenied")
			}
			b.stop()
			if i%4 == 0 { // simulate a crash in the middle of a line
				names, _ := audit.Files(b.dir)
				f, err := os.OpenFile(names[len(names)-1], os.O_APPEND|os.O_WRONLY, 0)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := f.WriteString(`{"kind":"record","n":`); err != nil {
					t.Fatal(err)
				}
				f.Close()
			}
		}
		b.src.set(policy.NewState()) // a process that has not replayed its log yet
		b.start()
		time.Sleep(time.Second)
		b.src.set(s)
		b.stop()
		got, r := b.seqs()
		head, _ := s.AuditHead()
		if diff := cmp.Diff(upTo(1, head.Seq), got); diff != "" || !r.OK() || r.Last.Hash != head.Hash || r.Refused != 7 {
			t.Errorf("got %d refusals, problems %v and last hash %x; want 7, none and %x; records (-want +got):\n%s", r.Refused, r.Problems, r.Last.Hash, head.Hash, diff)
		}
		if n := len(b.files()); n < 3 {
			t.Errorf("the writer left %d audit files, want at least 3 after rotation", n)
		}
		if seq, failure := b.w.Written(); seq != head.Seq || failure != "" {
			t.Errorf("Written() = %d, %q; want %d, \"\"", seq, failure, head.Seq)
		}
	})
}

// TestWriterRecordsGapForDroppedRecords checks that if the State has dropped records before the
// Writer saw them, as after a snapshot, the Writer records the gap and continues with the remaining
// records.
func TestWriterRecordsGapForDroppedRecords(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newWriterHarness(t)
		b.start()
		s := appendRecords(t, policy.NewState(), 5)
		b.src.set(s)
		time.Sleep(time.Second)
		// The State keeps only about AuditKept records, so record 6 and its successors are dropped
		// before the Writer sees them.
		s = appendRecords(t, s, policy.AuditKept+2000)
		b.src.set(s)
		b.stop()
		got, r := b.seqs()
		if len(r.Gaps) != 1 || r.Gaps[0].From != 6 || len(r.Problems) > 0 || r.OK() {
			t.Fatalf("gaps = %+v, problems = %v; want one gap from record 6, no problems, and OK() false", r.Gaps, r.Problems)
		}
		head, _ := s.AuditHead()
		if diff := cmp.Diff(append(upTo(1, 5), upTo(r.Gaps[0].To+1, head.Seq)...), got); diff != "" {
			t.Errorf("sequence numbers of the records in the files (-want +got):\n%s", diff)
		}
		if n := uint64(len(got)) - 5; n < policy.AuditKept || n >= policy.AuditKept+600 {
			t.Errorf("%d records follow the gap, want %d to %d", n, policy.AuditKept, policy.AuditKept+599)
		}
	})
}

// TestWriterKeepsTamperedFileAndStartsNewOne checks that a Writer that finds its file modified at
// startup logs an error, leaves that file as it is, and writes all records to a new file.
func TestWriterKeepsTamperedFileAndStartsNewOne(t *testing.T) {
	for name, change := range map[string]func(t *testing.T, data []byte) []byte{
		// The reason of every record contains "4711"; see appendRecords.
		"a line": func(_ *testing.T, data []byte) []byte { return bytes.Replace(data, []byte("4711"), []byte("4712"), 1) },
		"all of it": func(t *testing.T, _ []byte) []byte {
			s := policy.NewState()
			s, err := s.Apply(policy.Entry{Index: 1, At: epoch(), By: "operator/mallory", Digest: [32]byte{1}}, []policy.Change{&policy.BeginAudit{}})
			if err != nil {
				t.Fatal(err)
			}
			return encodeFile(t, s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				b := newWriterHarness(t)
				b.start()
				s := appendRecords(t, policy.NewState(), 5)
				b.src.set(s)
				b.stop()
				names, _ := audit.Files(b.dir)
				bad := change(t, b.files()[0])
				if err := os.WriteFile(names[0], bad, 0o600); err != nil {
					t.Fatal(err)
				}
				b.start()
				b.src.set(appendRecords(t, s, 2))
				b.stop()
				files := b.files()
				if len(files) != 2 || !bytes.Equal(files[0], bad) {
					t.Fatalf("the writer left %d audit files, want 2 with the first left as it was tampered with", len(files))
				}
				r := verify(t, files[1])
				if !r.OK() || r.First.Seq != 1 || r.Last.Seq != 7 || r.Begin.Why == "" {
					t.Errorf("report of the new file = %+v, want OK with records 1 to 7 and a reason in Begin.Why", r)
				}
				if !strings.Contains(b.log.String(), "level=ERROR") || !strings.Contains(b.log.String(), "the audit file was changed") {
					t.Errorf("want an error that the audit file was changed, got log:\n%s", b.log)
				}
			})
		})
	}
}

// TestWriterSurvivesChangesToOpenFile checks that no record is lost if the current file is
// replaced, modified or removed while the Writer runs, and that the Writer reports it.
func TestWriterSurvivesChangesToOpenFile(t *testing.T) {
	replace := func(name string, data []byte) error {
		return errors.Join(os.WriteFile(name+".new", data, 0o600), os.Rename(name+".new", name))
	}
	// touch changes the current file, which has 5 records whose reasons contain "4711". A second
	// file is expected if the change leaves lines that the Writer did not write.
	for _, row := range []struct {
		name  string
		touch func(name string, data []byte) error
		files int // expected number of files
	}{
		{"nothing", func(string, []byte) error { return nil }, 1},
		{"replaced by an editor, unchanged", replace, 1},
		{"replaced by an editor, changed", func(name string, data []byte) error {
			return replace(name, bytes.Replace(data, []byte("4711"), []byte("4712"), 1))
		}, 2},
		{"a word changed in place", func(name string, data []byte) error {
			return errors.Join(os.WriteFile(name, bytes.Replace(data, []byte("4711"), []byte("4712"), 1), 0o600), os.Chtimes(name, time.Time{}, epoch()))
		}, 2},
		{"cut in place", func(name string, data []byte) error { return os.Truncate(name, int64(len(data)/2)) }, 1},
		{"a line added in place", func(name string, data []byte) error { return os.WriteFile(name, append(data, "{}\n"...), 0o600) }, 2},
		{"removed", func(name string, _ []byte) error { return os.Remove(name) }, 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				b := newWriterHarness(t)
				b.start()
				s := appendRecords(t, policy.NewState(), 5)
				b.src.set(s)
				time.Sleep(time.Second)
				synctest.Wait()
				names, _ := audit.Files(b.dir)
				if err := row.touch(names[0], b.files()[0]); err != nil {
					t.Fatal(err)
				}
				b.src.set(appendRecords(t, s, 2))
				b.stop()
				files := b.files()
				if len(files) != row.files {
					t.Fatalf("%d files, want %d", len(files), row.files)
				}
				if r := verify(t, files[len(files)-1]); !r.OK() || r.First.Seq != 1 || r.Last.Seq != 7 {
					t.Errorf("report of the last file = %+v, want OK with records 1 to 7", r)
				}
				touched := row.name != "nothing"
				if told := strings.Contains(b.log.String(), "level=ERROR"); told != touched {
					t.Errorf("error logged = %t, want %t; log:\n%s", told, touched, b.log)
				}
				if _, failure := b.w.Written(); (failure != "") != touched {
					t.Errorf("Written() failure = %q, want a failure = %t", failure, touched)
				}
				changed := map[bool]float64{true: 1}[touched]
				b.expectMetrics(map[string]float64{"tidegate_audit_changed": changed})
				b.start()
				b.stop()
				if _, failure := b.w.Written(); (failure != "") != (row.files > 1) {
					t.Errorf("after a restart: Written() failure = %q, want a failure = %t", failure, row.files > 1)
				}
			})
		})
	}
}

// TestWriterReportsChangesToRotatedFile checks that the Writer reports a modified or removed
// rotated file once and keeps writing. A modification is reported again after a restart.
func TestWriterReportsChangesToRotatedFile(t *testing.T) {
	// touch changes the second file, audit-000002.jsonl, after its rotation. tells is the failure
	// that Written must then report, or empty for none.
	for _, row := range []struct {
		name   string
		touch  func(name string, data []byte) error
		tells  string
		always bool // whether it is also reported after a restart
	}{
		{"nothing", func(string, []byte) error { return nil }, "", false},
		{"copied back as it was", func(name string, data []byte) error { return os.WriteFile(name, data, 0o600) }, "", false},
		{"a word changed", func(name string, data []byte) error {
			return os.WriteFile(name, bytes.Replace(data, []byte("4711"), []byte("4712"), 1), 0o600)
		}, "the audit file was modified externally", true},
		{"the last line removed", func(name string, data []byte) error {
			return os.WriteFile(name, data[:bytes.LastIndexByte(data[:len(data)-1], '\n')+1], 0o600)
		}, "the audit file was modified externally", true},
		{"emptied", func(name string, _ []byte) error { return os.WriteFile(name, nil, 0o600) }, "the audit file was modified externally", true},
		{"the first line changed", func(name string, data []byte) error {
			return os.WriteFile(name, bytes.Replace(data, []byte("{"), []byte("["), 1), 0o600)
		}, "the audit file was modified externally", true},
		{"removed", func(name string, _ []byte) error { return os.Remove(name) }, "the audit file was removed externally", false},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				b := newWriterHarness(t)
				b.cfg.MaxFile = 3000
				b.start()
				s := policy.NewState()
				grow := func() {
					for range 3 {
						s = appendRecords(t, s, 10)
						b.src.set(s)
						time.Sleep(time.Second)
					}
					// Wait until the Writer is idle, so that it does not check a file while the
					// test modifies it.
					synctest.Wait()
				}
				grow()
				names, _ := audit.Files(b.dir)
				if err := row.touch(names[1], b.files()[1]); err != nil {
					t.Fatal(err)
				}
				grow()
				expect := func(when, tells string) {
					t.Helper()
					want := ""
					if tells != "" {
						want = "audit-000002.jsonl: " + tells
					}
					head, _ := s.AuditHead()
					if seq, failure := b.w.Written(); seq != head.Seq || !strings.HasPrefix(failure, want) || (failure != "") != (want != "") {
						t.Errorf("%s: Written() = %d, %q; want %d, %q", when, seq, failure, head.Seq, want)
					}
				}
				expect("while running", row.tells)
				if n := strings.Count(b.log.String(), "level=ERROR"); (n == 1) != (row.tells != "") || n > 1 {
					t.Errorf("logged %d errors, want 1 if the file was changed and 0 otherwise:\n%s", n, b.log)
				}
				b.stop()
				// Backdate the untouched files, because the fake clock is behind their real
				// modification times.
				for i, name := range names {
					if i == 1 {
						continue
					}
					if err := os.Chtimes(name, time.Time{}, time.Unix(0, 0)); err != nil {
						t.Fatal(err)
					}
				}
				b.start()
				grow()
				if !row.always {
					row.tells = ""
				}
				expect("after a restart", row.tells)
				for line := range strings.Lines(b.log.String()) {
					if strings.Contains(line, "level=ERROR") && !strings.Contains(line, "audit-000002.jsonl") {
						t.Errorf("error log %s, want errors only about audit-000002.jsonl", line)
					}
				}
				b.stop()
			})
		})
	}
}

// TestWriterDeletesOldestFiles checks that the Writer keeps only the newest Config.Keep files, and
// that these still verify.
func TestWriterDeletesOldestFiles(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newWriterHarness(t)
		b.cfg.MaxFile, b.cfg.Keep = 3000, 3
		b.start()
		s := policy.NewState()
		for range 10 {
			s = appendRecords(t, s, 10)
			b.src.set(s)
			time.Sleep(time.Second)
		}
		b.stop()
		if n := len(b.files()); n != 3 {
			t.Errorf("the writer left %d audit files, want 3", n)
		}
		if _, r := b.seqs(); !r.OK() || r.Last.Seq != 100 {
			t.Errorf("report = %+v, want OK with the last record 100", r)
		}
	})
}

// TestWriterCatchesUpAfterDiskFailure checks that a Writer that cannot create its directory keeps
// running, logs the problem once, and writes all records when the problem is gone.
func TestWriterCatchesUpAfterDiskFailure(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newWriterHarness(t)
		if err := os.WriteFile(b.dir, nil, 0o600); err != nil { // a file where the directory should be
			t.Fatal(err)
		}
		b.start()
		b.src.set(appendRecords(t, policy.NewState(), 5))
		time.Sleep(time.Minute)
		if _, failure := b.w.Written(); !strings.Contains(failure, "cannot create audit directory") {
			t.Errorf("Written() failure = %q, want it to contain \"cannot create audit directory\"", failure)
		}
		b.expectMetrics(map[string]float64{"tidegate_audit_behind_records": 5, "tidegate_audit_last_record": 0, "tidegate_audit_records_total": 0})
		if n := strings.Count(b.log.String(), "cannot write the audit file"); n != 1 {
			t.Errorf("the failure was logged %d times, want 1", n)
		}
		if err := os.Remove(b.dir); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if seq, failure := b.w.Written(); seq != 5 || failure != "" {
			t.Errorf("after recovery: Written() = %d, %q; want 5, \"\"", seq, failure)
		}
		b.expectMetrics(map[string]float64{"tidegate_audit_behind_records": 0, "tidegate_audit_last_record": 5, "tidegate_audit_records_total": 5})
		b.stop()
	})
}

// TestRefusalsAreAggregatedWithoutLosingCounts checks that refusals are aggregated by principal,
// code and minute, and that the number of lines per minute is bounded without losing counts.
func TestRefusalsAreAggregatedWithoutLosingCounts(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newWriterHarness(t)
		b.start()
		for range 100 {
			b.refusals.Note("viewer/eve", "PermissionDenied")
		}
		time.Sleep(3 * time.Minute)
		for i := range 1000 {
			b.refusals.Note(fmt.Sprint("viewer/", i), "PermissionDenied")
		}
		b.stop()
		b.expectMetrics(map[string]float64{"tidegate_audit_refusals_total": 1100})
		_, r := b.seqs()
		// Allow the header, one line for eve, and twice 257 counters (256 principals and "others"),
		// because the Writer may flush once while the loop is still counting.
		if r.Refused != 1100 || r.Lines > 1+1+2*257 || !r.OK() {
			t.Errorf("report = %+v, want OK with 1100 refusals in at most 516 lines", r)
		}
	})
}

// TestRefusalsAreFlushedPromptlyAndAggregated checks that an occasional refusal is on disk within a
// second, so that a crash does not lose it, and that a constant stream of refusals does not fill
// the files.
func TestRefusalsAreFlushedPromptlyAndAggregated(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := newWriterHarness(t)
		b.start()
		defer func() { b.stop() }()
		time.Sleep(time.Minute)
		for i := range 3 {
			b.refusals.Note("viewer/eve", "PermissionDenied")
			time.Sleep(time.Second)
			synctest.Wait()
			if _, r := b.seqs(); r.Refused != i+1 || !r.OK() {
				t.Fatalf("%d refusals are on disk, want %d and no problems; problems: %v", r.Refused, i+1, r.Problems)
			}
		}
		// For ten minutes, 50 principals are refused every second. The refusals of at least nine
		// minutes must then be on disk.
		for i := range 600 {
			for j := range 50 {
				b.refusals.Note(fmt.Sprint("viewer/", j), "PermissionDenied")
			}
			if time.Sleep(time.Second); i%100 == 0 {
				synctest.Wait()
			}
		}
		if _, r := b.seqs(); r.Lines > 12*2*256 || r.Refused < 9*60*50 {
			t.Errorf("got %d lines for %d refusals, want at most 6144 lines and at least 27000 refusals", r.Lines, r.Refused)
		}
	})
}
