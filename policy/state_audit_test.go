package policy

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// audited applies n log items that each add an audit record, two per log index, and returns the
// State after each.
func audited(t testing.TB, s *State, n int) []*State {
	t.Helper()
	var out []*State
	for range n {
		head, _ := s.AuditHead()
		var seq uint64
		if head != nil {
			seq = head.Seq
		}
		index := record.Index(seq/2 + 1)
		cs := []Change{&PutLease{}}
		if seq == 0 {
			cs = []Change{&BeginAudit{}, &PutLease{}}
		}
		next, err := s.Apply(Entry{
			Index: index, At: time.Unix(int64(1e9+seq), 0).UTC(), By: "operator/alice", Reason: fmt.Sprint("reason ", seq),
			Digest: [32]byte{1, byte(seq), byte(seq >> 8)},
		}, cs)
		if err != nil {
			t.Fatal(err)
		}
		s = next
		out = append(out, s)
	}
	return out
}

// TestAuditChainKeepsNewestLinkedRecords grows the audit chain beyond AuditKept and compares it
// with a plain list of all records. It also branches off from intermediate States, as happens when
// an entry is tried and a different one is committed, and checks that a restored State continues
// identically.
func TestAuditChainKeepsNewestLinkedRecords(t *testing.T) {
	const n = AuditKept + 3*auditChunkSize + 7
	s := NewState()
	var all []*AuditRecord // reference list
	for i := range n {
		if i%701 == 1 { // grow and discard a second branch
			audited(t, s, auditChunkSize+3)
		}
		s = audited(t, s, 1)[0]
		head, on := s.AuditHead()
		if !on {
			t.Fatal("AuditHead reports no chain, want it started")
		}
		all = append(all, head)
		if i > 0 && !head.Follows(all[i-1]) || i == 0 && !head.Follows(nil) || head.Hash != head.Sum() {
			t.Fatalf("record %d = %+v, want a valid hash and a link to the previous record", i, head)
		}
	}
	kept := slices.Collect(s.AuditFrom(0))
	if len(kept) < AuditKept || len(kept) >= AuditKept+2*auditChunkSize {
		t.Errorf("%d records are kept, want %d to %d", len(kept), AuditKept, AuditKept+2*auditChunkSize-1)
	}
	if diff := cmp.Diff(all[n-len(kept):], kept); diff != "" {
		t.Errorf("kept records (-want +got):\n%s", diff)
	}
	for _, from := range []int{n, n - 1, n - 6, n - 7, n - 8, n - auditChunkSize, n - auditChunkSize - 7, n - len(kept) + 1, n + 1, n + 100} {
		want := all[min(from, n+1)-1:]
		if diff := cmp.Diff(want, append([]*AuditRecord{}, slices.Collect(s.AuditFrom(uint64(from)))...)); diff != "" {
			t.Errorf("AuditFrom(%d) (-want +got):\n%s", from, diff)
		}
	}
	restored, err := Restore(func(yield func(Record, error) bool) {
		for r := range s.Records() {
			if !yield(r, nil) {
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	a, b := audited(t, s, auditChunkSize), audited(t, restored, auditChunkSize)
	for i := range a {
		if a[i].Digest() != b[i].Digest() || a[i].audit.n != b[i].audit.n {
			t.Fatalf("%d records after the restore: the restored State keeps %d records, want %d and the original's digest", i+1, b[i].audit.n, a[i].audit.n)
		}
	}
}

// TestAuditHashChangesWithEachField checks that changing a field of an audit record changes its
// hash, and that the hash of a fixed record keeps its known value.
func TestAuditHashChangesWithEachField(t *testing.T) {
	base := AuditRecord{
		Seq: 7, Index: 9, At: time.Unix(1e9, 5), By: "a/b", RequestID: "id", Reason: "why", Kinds: []AuditKind{{"PutLease", 1}},
		Objects: []string{"Customer/a"}, More: 2, Digest: [32]byte{1}, Prev: [32]byte{2},
	}
	changes := map[string]func(r *AuditRecord){
		"Seq": func(r *AuditRecord) { r.Seq++ }, "Index": func(r *AuditRecord) { r.Index++ }, "At": func(r *AuditRecord) { r.At = r.At.Add(1) },
		"By": func(r *AuditRecord) { r.By = "a/c" }, "RequestID": func(r *AuditRecord) { r.RequestID = "" }, "Reason": func(r *AuditRecord) { r.Reason = "" },
		"kind":  func(r *AuditRecord) { r.Kinds = []AuditKind{{"PutLeasf", 1}} },
		"count": func(r *AuditRecord) { r.Kinds = []AuditKind{{"PutLease", 2}} }, "no kinds": func(r *AuditRecord) { r.Kinds = nil },
		"objects": func(r *AuditRecord) { r.Objects = []string{"Customer/", "a"} }, "More": func(r *AuditRecord) { r.More = 0 },
		"Digest": func(r *AuditRecord) { r.Digest[31] = 1 }, "Prev": func(r *AuditRecord) { r.Prev[31] = 1 },
		// This change moves a character from one field to the next.
		"between": func(r *AuditRecord) { r.RequestID, r.Reason = "idw", "hy" },
	}
	for name, change := range changes {
		r := base
		if change(&r); r.Sum() == base.Sum() {
			t.Errorf("changing %s leaves the hash unchanged, want a different hash", name)
		}
	}
	// The hashed format must never change. This is the hash that the first version computed.
	if got := fmt.Sprintf("%x", base.Sum()); got != "443b4e2e2827b04709338cdcbed832aa5516d19f25745bcbb84dba601e13086f" {
		t.Errorf("Sum() = %s, want 443b4e2e2827b04709338cdcbed832aa5516d19f25745bcbb84dba601e13086f", got)
	}
}

// TestAuditRecordSummarizesChanges checks that an audit record counts the changes by kind and lists
// at most eight objects, and that an entry without a digest adds no record.
func TestAuditRecordSummarizesChanges(t *testing.T) {
	s := audited(t, NewState(), 1)[0]
	var cs []Change
	for i := range 12 {
		cs = append(cs, &PutAttack{Attack: record.Attack{Source: "fnm", AttackID: fmt.Sprint(i % 10)}})
	}
	cs = append(cs, &PutDocument{Document: &inventory.Customer{ID: "uni", Name: "U"}}, &PutResult{Result: Result{RequestID: "x"}})
	next, err := s.Apply(Entry{Index: 5, At: s.At(), By: "detector/fnm", Digest: [32]byte{9}}, cs)
	if err != nil {
		t.Fatal(err)
	}
	r, _ := next.AuditHead()
	if diff := cmp.Diff([]AuditKind{{"PutAttack", 12}, {"PutDocument", 1}, {"PutResult", 1}}, r.Kinds); diff != "" {
		t.Errorf("kinds (-want +got):\n%s", diff)
	}
	// The first eight attacks are listed. More counts the other four and the customer.
	if len(r.Objects) != 8 || r.Objects[7] != "Attack/fnm/7" || r.More != 5 {
		t.Errorf("Objects = %v, More = %d; want 8 objects ending in Attack/fnm/7, and 5", r.Objects, r.More)
	}
	if tried, err := s.Apply(Entry{Index: 5, At: s.At()}, cs); err != nil || tried.audit.n != 1 {
		t.Errorf("Apply without a digest: error %v, want nil and no new audit record", err)
	}
}

// TestRestoreRefusesBrokenAuditChain checks that Restore rejects a snapshot in which an audit
// record was altered or removed, even if the altered record's hash was recomputed.
func TestRestoreRefusesBrokenAuditChain(t *testing.T) {
	// The snapshot is the meta record followed by four audit records, so rs[2] is the second of
	// them.
	s := audited(t, NewState(), 4)[3]
	for name, change := range map[string]func(rs []Record) []Record{
		"a record that was changed": func(rs []Record) []Record {
			r := *rs[2].(*AuditRecord)
			r.By = "operator/mallory"
			rs[2] = &r
			return rs
		},
		"a record that was changed, with a new hash": func(rs []Record) []Record {
			r := *rs[2].(*AuditRecord)
			r.By = "operator/mallory"
			r.Hash = r.Sum()
			rs[2] = &r
			return rs
		},
		"a record that is missing": func(rs []Record) []Record {
			m := *rs[0].(*MetaRecord)
			m.Count--
			rs[0] = &m
			return append(rs[:2:2], rs[3:]...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			rs := change(slices.Collect(s.Records()))
			_, err := Restore(func(yield func(Record, error) bool) {
				for _, r := range rs {
					if !yield(r, nil) {
						return
					}
				}
			})
			if err == nil {
				t.Error("Restore succeeded, want an error")
			}
		})
	}
}
