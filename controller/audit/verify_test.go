package audit_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

func epoch() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC) }

// appendRecords returns s with n more audit records.
func appendRecords(t testing.TB, s *policy.State, n int) *policy.State {
	t.Helper()
	for range n {
		i := s.Index() + 1
		var cs []policy.Change
		if i == 1 {
			cs = append(cs, &policy.BeginAudit{})
		}
		next, err := s.Apply(policy.Entry{
			Index: i, At: epoch().Add(time.Duration(i) * time.Second), By: "operator/alice", Reason: "ticket <4711> & \"more\"",
			RequestID: policy.RequestID(fmt.Sprint("r", i)), Digest: [32]byte{1, byte(i), byte(i >> 8)},
		}, append(cs, &policy.PutLease{}, &policy.PutAttack{Attack: record.Attack{Source: "fnm", AttackID: fmt.Sprint(i)}}))
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	return s
}

// encodeFile returns an audit file with all records of s, followed by one refusal.
func encodeFile(t testing.TB, s *policy.State) []byte {
	t.Helper()
	var b bytes.Buffer
	e, err := audit.NewEncoder(&b, audit.Begin{Cluster: "lab", Node: "n1", At: epoch()})
	if err != nil {
		t.Fatal(err)
	}
	for r := range s.AuditFrom(1) {
		if err := e.Record(r); err != nil {
			t.Fatal(err)
		}
	}
	if err := e.Refusal(audit.Refusal{Minute: epoch(), By: "viewer/eve", Code: "PermissionDenied", Count: 3}); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// verify runs audit.Verify on the given file contents, which it names f1, f2 and so on.
func verify(t testing.TB, files ...[]byte) *audit.Report {
	t.Helper()
	var in []audit.File
	for i, f := range files {
		in = append(in, audit.File{Name: fmt.Sprint("f", i+1), Data: bytes.NewReader(f)})
	}
	r, err := audit.Verify(nil, in...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestVerifyDetectsTampering checks that Verify detects each kind of modification to an audit file
// and reports the affected line. Line 1 is the header and line 2 is record 1.
func TestVerifyDetectsTampering(t *testing.T) {
	lines := func(b []byte) [][]byte { return bytes.SplitAfter(bytes.TrimSuffix(b, []byte("\n")), []byte("\n")) }
	good := encodeFile(t, appendRecords(t, policy.NewState(), 6))
	other := encodeFile(t, appendRecords(t, appendRecords(t, policy.NewState(), 1), 5))
	if !bytes.Equal(good, other) {
		t.Fatal("two encodings of the same chain differ, want them equal")
	}
	// The file has 8 lines: l[0] is the header, l[1] to l[6] are the records, and l[7] is a
	// refusal. Every record's reason contains "4711". torn is whether the report must say that the
	// last line is incomplete.
	for _, row := range []struct {
		name   string
		tamper func(l [][]byte) [][]byte
		want   []string
		torn   bool
	}{
		{"nothing", func(l [][]byte) [][]byte { return l }, nil, false},
		{"a reason is changed", func(l [][]byte) [][]byte {
			l[3] = bytes.Replace(l[3], []byte("4711"), []byte("4712"), 1)
			return l
		}, []string{"f1:4: record 3 was changed: its hash does not match its content"}, false},
		{"the principal is changed", func(l [][]byte) [][]byte {
			l[3] = bytes.Replace(l[3], []byte("operator/alice"), []byte("operator/mallo"), 1)
			return l
		}, []string{"f1:4: record 3 was changed: its hash does not match its content"}, false},
		{"a space is added", func(l [][]byte) [][]byte {
			l[3] = bytes.Replace(l[3], []byte(`"seq":3`), []byte(`"seq": 3`), 1)
			return l
		}, []string{"f1:4: was changed, or the previous line was changed"}, false},
		{"a refusal is changed", func(l [][]byte) [][]byte {
			l[7] = bytes.Replace(l[7], []byte(`"count":3`), []byte(`"count":1`), 1)
			return l
		}, []string{"f1:8: was changed, or the previous line was changed"}, false},
		{"the line field is changed", func(l [][]byte) [][]byte {
			l[3] = bytes.Replace(l[3], []byte(`"line":"`), []byte(`"line":"00`), 1)
			return l
		}, []string{
			"f1:4: was changed: it does not end with the \"line\" checksum field",
			"f1:5: record 4 follows record 2: records were removed, added or moved",
		}, false},
		{"a line is removed", func(l [][]byte) [][]byte { return append(l[:3:3], l[4:]...) }, []string{
			"f1:4: states that it is line 5: lines before it were removed, added or moved",
			"f1:5: states that it is line 6: lines before it were removed, added or moved",
			"f1:6: states that it is line 7: lines before it were removed, added or moved",
			"f1:7: states that it is line 8: lines before it were removed, added or moved",
		}, false},
		{"two lines are swapped", func(l [][]byte) [][]byte {
			l[3], l[4] = l[4], l[3]
			return l
		}, []string{
			"f1:4: states that it is line 5: lines before it were removed, added or moved",
			"f1:5: states that it is line 4: lines before it were removed, added or moved",
			"f1:6: record 5 follows record 3: records were removed, added or moved",
		}, false},
		{"a line is doubled", func(l [][]byte) [][]byte {
			return append(l[:4:4], append([][]byte{l[3]}, l[4:]...)...)
		}, []string{
			"f1:5: states that it is line 4: lines before it were removed, added or moved",
			"f1:6: states that it is line 5: lines before it were removed, added or moved",
			"f1:7: states that it is line 6: lines before it were removed, added or moved",
			"f1:8: states that it is line 7: lines before it were removed, added or moved",
			"f1:9: states that it is line 8: lines before it were removed, added or moved",
		}, false},
		{"the header is removed", func(l [][]byte) [][]byte { return l[1:2] }, []string{
			"f1:1: states that it is line 2: lines before it were removed, added or moved",
		}, false},
		{"the last line is cut", func(l [][]byte) [][]byte {
			l[7] = l[7][:40]
			return l
		}, nil, true},
		{"everything is removed", func([][]byte) [][]byte { return nil }, []string{"f1:1: the file is empty"}, false},
		{"a line of something else", func(l [][]byte) [][]byte { return append(l[:2:2], []byte("hello\n")) }, []string{
			"f1:3: was changed: it does not end with the \"line\" checksum field",
		}, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			var l [][]byte
			for _, line := range lines(good) {
				l = append(l, bytes.Clone(line))
			}
			if n := len(l); n > 0 && !bytes.HasSuffix(l[n-1], []byte("\n")) {
				l[n-1] = append(l[n-1], '\n')
			}
			r := verify(t, bytes.Join(row.tamper(l), nil))
			var got []string
			for _, p := range r.Problems {
				got = append(got, p.String())
			}
			if diff := cmp.Diff(row.want, got); diff != "" || r.Torn != row.torn {
				t.Errorf("Torn = %t, want %t; problems (-want +got):\n%s", r.Torn, row.torn, diff)
			}
			if r.OK() != (row.want == nil && !row.torn) {
				t.Errorf("OK() = %t, want %t", r.OK(), row.want == nil && !row.torn)
			}
		})
	}
}

// TestVerifyDetectsForgedLinesWithValidDigests checks that Verify detects inconsistent records,
// gaps and file headers, even if a forger has encoded the lines in the correct format.
func TestVerifyDetectsForgedLinesWithValidDigests(t *testing.T) {
	records := slices.Collect(appendRecords(t, policy.NewState(), 4).AuditFrom(1))
	// write encodes a file with the header b and the given lines, all with valid checksums.
	write := func(b audit.Begin, lines ...any) []byte {
		var out bytes.Buffer
		b.Cluster, b.At = "lab", epoch()
		e, err := audit.NewEncoder(&out, b)
		for _, l := range lines {
			switch l := l.(type) {
			case *policy.AuditRecord:
				err = errors.Join(err, e.Record(l))
			case audit.Gap:
				err = errors.Join(err, e.Gap(l))
			case audit.Refusal:
				err = errors.Join(err, e.Refusal(l))
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	cutLast := func(b []byte) (rest, last []byte) {
		i := bytes.LastIndexByte(b[:len(b)-1], '\n') + 1
		return b[:i:i], b[i:]
	}
	eve := audit.Refusal{Minute: epoch(), By: "viewer/eve", Code: "PermissionDenied", Count: 3}
	whole := write(audit.Begin{Node: "n1"}, records[0], records[1], eve)
	short, last := cutLast(whole)
	var end audit.Digest
	// The line ends with the 64 hex digits of its checksum, a quote, a brace and a newline.
	if err := end.UnmarshalText(last[len(last)-67 : len(last)-3]); err != nil {
		t.Fatal(err)
	}
	_, others := cutLast(write(audit.Begin{Node: "n2"}, records[0], records[1], audit.Refusal{Minute: epoch(), By: "viewer/eve", Code: "PermissionDenied", Count: 1}))
	changed := *records[1]
	changed.By = "operator/mallory"
	changed.Hash = changed.Sum()
	// next is the header of a file that correctly continues whole. skips is a header that claims to
	// begin one record later.
	next := audit.Begin{Node: "n1", After: end, Seq: 2, Hash: records[1].Hash}
	skips := next
	skips.Seq, skips.Hash = 3, records[2].Hash
	for _, row := range []struct {
		name  string
		files [][]byte
		want  string // the first problem, or empty for none
	}{
		{"two files", [][]byte{whole, write(next, records[2])}, ""},
		{"a record with a new hash", [][]byte{write(audit.Begin{}, records[0], &changed, records[2])}, "f1:4: record 3 does not follow record 2 of this file: one of them was changed"},
		{"a line from another node's file", [][]byte{append(short, others...)}, "f1:4: was changed, or the previous line was changed"},
		{"a gap with the wrong range", [][]byte{write(audit.Begin{}, records[0], audit.Gap{From: 3, To: 3}, records[3])}, "f1:3: states that records 3 to 3 are missing after record 1"},
		{"the last line of a file is removed", [][]byte{short, write(next, records[2])}, "f2:1: does not continue the previous file: lines at its end were removed or changed, or a file is missing"},
		{"a file that skips a record", [][]byte{whole, write(skips, records[3])}, "f2:1: begins after record 3, but the previous file ends with record 2"},
	} {
		got := ""
		if r := verify(t, row.files...); len(r.Problems) > 0 {
			got = r.Problems[0].String()
		}
		if got != row.want {
			t.Errorf("%s: first problem = %q, want %q", row.name, got, row.want)
		}
	}
}

// TestRewrittenFileDiffersOnlyInLastHash checks that a completely rewritten audit file passes
// Verify, but ends in a different hash. Only a comparison with the cluster's audit head can detect
// it.
func TestRewrittenFileDiffersOnlyInLastHash(t *testing.T) {
	a := verify(t, encodeFile(t, appendRecords(t, policy.NewState(), 6)))
	s := policy.NewState()
	for i := record.Index(1); i <= 6; i++ {
		cs := []policy.Change{&policy.PutLease{}}
		if i == 1 {
			cs = []policy.Change{&policy.BeginAudit{}}
		}
		s, _ = s.Apply(policy.Entry{Index: i, At: epoch(), By: "operator/mallory", Digest: [32]byte{1}}, cs)
	}
	b := verify(t, encodeFile(t, s))
	if !a.OK() || !b.OK() || a.Last.Seq != b.Last.Seq || a.Last.Hash == b.Last.Hash {
		t.Errorf("original: %+v\nrewritten: %+v\nwant both OK, with the same last Seq and different last hashes", a, b)
	}
}

// FuzzVerify checks that Verify neither panics nor returns an error for any file content, and that
// a file without a complete line is never reported as OK.
func FuzzVerify(f *testing.F) {
	good := encodeFile(f, appendRecords(f, policy.NewState(), 3))
	f.Add(good)
	f.Add(good[:len(good)-5])
	f.Add([]byte("{}\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := audit.Verify(nil, audit.File{Name: "x", Data: bytes.NewReader(data)})
		if err != nil {
			t.Fatal(err)
		}
		if r.OK() && r.Lines == 0 {
			t.Fatal("OK() = true for a file without lines, want false")
		}
	})
}

// TestVerifyNamesTruncatedLine checks that a truncated line in a file that another one follows is
// reported with its number within that file.
func TestVerifyNamesTruncatedLine(t *testing.T) {
	whole := encodeFile(t, appendRecords(t, policy.NewState(), 2)) // a header, two records and a refusal
	r := verify(t, whole, whole[:len(whole)-5], whole)
	want := audit.Problem{File: "f2", Line: 4, Text: "the last line is truncated, and another file follows"}
	if !slices.Contains(r.Problems, want) {
		t.Errorf("problems = %v, want them to include %v", r.Problems, want)
	}
}
