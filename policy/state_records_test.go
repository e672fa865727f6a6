package policy

import (
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// smallState returns a State at log index 3 whose snapshot has eight records: the meta record (0),
// a customer (1), the safeguards (2), the active M1 (3), the ended M2 (4), the route of M1 (5), an
// attack (6) and a result (7).
func smallState(t *testing.T) *State {
	t.Helper()
	return apply(t, NewState(), 3,
		&PutDocument{&inventory.Customer{ID: "school", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}},
		&PutDocument{inventory.DefaultSafeguards()},
		&PutMitigation{testMitigation(1)}, &PutMitigation{testMitigation(2, over)},
		&PutAttack{record.Attack{Source: "d", AttackID: "1"}}, &PutResult{Result{RequestID: "r"}}, &PutLease{})
}

// TestRestoreRejectsInvalidRecords checks that Restore returns the right error for a snapshot whose
// records are missing, out of order, nil or unknown, and that it passes on a read error.
func TestRestoreRejectsInvalidRecords(t *testing.T) {
	t.Parallel()
	all := slices.Collect(smallState(t).Records())
	errRead := errors.New("disk on fire")
	// at replaces record i of the snapshot. See smallState for the positions.
	at := func(i int, r Record) func([]Record) []Record {
		return func(rs []Record) []Record { rs[i] = r; return rs }
	}
	for _, row := range []struct {
		name   string
		change func([]Record) []Record
		err    error // error that the record source returns at its end
		want   error
	}{
		{"nothing", func([]Record) []Record { return nil }, nil, ErrIncomplete},
		{"read error", func(rs []Record) []Record { return rs }, errRead, errRead},
		{"no meta record", func(rs []Record) []Record { return rs[1:] }, nil, ErrOrder},
		{"two meta records", func(rs []Record) []Record { return append(rs, rs[0]) }, nil, ErrOrder},
		{"the last one missing", func(rs []Record) []Record { return rs[:len(rs)-1] }, nil, ErrIncomplete},
		{"a document missing", func(rs []Record) []Record { return slices.Delete(rs, 1, 2) }, nil, ErrIncomplete},
		{"one too many", func(rs []Record) []Record { return append(rs, rs[1]) }, nil, ErrIncomplete},
		{"routes before mitigations", func(rs []Record) []Record { rs[3], rs[5] = rs[5], rs[3]; return rs }, nil, ErrIncomplete},
		{"mitigation after a route", func(rs []Record) []Record { rs[4], rs[5] = rs[5], rs[4]; return rs }, nil, ErrOrder},
		{"unknown route", at(5, &RouteRecord{Key: "\x01\x03"}), nil, ErrIncomplete},
		{"route that became something else", at(5, &PutAttack{record.Attack{Source: "x"}}), nil, ErrIncomplete},
		{"nil record", at(6, nil), nil, ErrUnknownChange},
		{"nil meta", at(0, (*MetaRecord)(nil)), nil, ErrOrder},
		{"nil document", at(1, (*PutDocument)(nil)), nil, ErrBadChange},
		{"nil mitigation", at(3, (*PutMitigation)(nil)), nil, ErrBadChange},
		{"nil route", at(5, (*RouteRecord)(nil)), nil, ErrBadChange},
		{"nil attack", at(6, (*PutAttack)(nil)), nil, ErrBadChange},
		{"nil result", at(7, (*PutResult)(nil)), nil, ErrBadChange},
		{"mitigation without a phase", at(3, &PutMitigation{&record.Mitigation{ID: 1}}), nil, ErrBadChange},
		{"next id too low", at(0, &MetaRecord{Index: 3, NextID: 2, Count: uint64(len(all) - 1)}), nil, ErrIncomplete},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			rs := row.change(slices.Clone(all))
			_, err := Restore(func(yield func(Record, error) bool) {
				for _, r := range rs {
					if !yield(r, nil) {
						return
					}
				}
				if row.err != nil {
					yield(nil, row.err)
				}
			})
			if !errors.Is(err, row.want) {
				t.Fatalf("Restore = %v, want %v", err, row.want)
			}
		})
	}
}

// TestRestoreKeepsNextMitigationID checks that Restore takes NextID from the meta record, so that
// an ID is never reused even if its mitigation was pruned.
func TestRestoreKeepsNextMitigationID(t *testing.T) {
	t.Parallel()
	rs := slices.Collect(smallState(t).Records())
	meta := *rs[0].(*MetaRecord)
	meta.NextID = 50
	rs[0] = &meta
	s, err := Restore(withoutError(slices.Values(rs)))
	if err != nil {
		t.Fatal(err)
	}
	assertEqual(t, "NextID", s.NextID(), record.MitigationID(50))
}

// TestRecordsYieldsMetaAndRouteRecords checks the number of snapshot records of a small State, and
// the contents of its meta record and its route record.
func TestRecordsYieldsMetaAndRouteRecords(t *testing.T) {
	t.Parallel()
	s := smallState(t)
	rs := slices.Collect(s.Records())
	assertEqual(t, "meta record", rs[0], Record(&MetaRecord{Index: 3, At: s.At(), LeaseAt: s.At(), NextID: 3, Count: 7}))
	assertEqual(t, "route record", rs[5], Record(&RouteRecord{Key: testMitigation(1).Rules[0].Match.Key(), Changed: 3}))
	assertEqual(t, "number of records", len(rs), 8)
}

// TestDigestDiffersAfterEachChange applies different small changes to the same State, and checks
// that each result has a different digest.
func TestDigestDiffersAfterEachChange(t *testing.T) {
	t.Parallel()
	base := smallState(t)
	seen := map[[32]byte]string{base.Digest(): "the base"}
	for _, row := range []struct {
		name string
		c    Change
	}{
		{"nothing but the index", nil},
		{"name", &PutDocument{&inventory.Customer{ID: "school", Name: "x", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}}},
		{"a name", &PutDocument{&inventory.Customer{ID: "school3", Name: "x"}}},
		{"the same text in another field", &PutDocument{&inventory.Customer{ID: "school3", Within: "x"}}},
		{"official", &PutDocument{&inventory.Customer{ID: "school", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/25")}}}},
		{"another customer", &PutDocument{&inventory.Customer{ID: "school2"}}},
		{"block of the same name", &PutDocument{&inventory.ProtectedBlock{Name: "school2"}}},
		{"router of the same name", &PutDocument{&inventory.Router{Name: "school2"}}},
		{"no customer", &DeleteDocument{inventory.DocumentRef{Kind: inventory.KindCustomer, Name: "school"}}},
		{"expiry", &PutMitigation{testMitigation(1, expiring(1))}},
		{"action", &PutMitigation{testMitigation(1, limit(8))}},
		{"end", &PutMitigation{testMitigation(1, over)}},
		{"note", &PutMitigation{testMitigation(1, func(m *record.Mitigation) { m.Notes = []string{"x"} })}},
		{"two notes", &PutMitigation{testMitigation(1, func(m *record.Mitigation) { m.Notes = []string{"x", ""} })}},
		{"attack", &PutAttack{record.Attack{Source: "d", AttackID: "1", Digest: [32]byte{31: 1}}}},
		{"result", &PutResult{Result{RequestID: "r", Verdict: record.Verdict{Kind: record.Refused}}}},
	} {
		var cs []Change
		if row.c != nil {
			cs = append(cs, row.c)
		}
		next, err := base.Apply(Entry{Index: 4, At: base.At()}, cs)
		if err != nil {
			t.Fatal(err)
		}
		d := next.Digest()
		if other, ok := seen[d]; ok {
			t.Errorf("%s has the same digest as %s, want different ones", row.name, other)
		}
		seen[d] = row.name
		assertEqual(t, "digest when computed a second time", next.Digest(), d)
	}
}

// TestDigestIgnoresEmptySlicesAndTimeZones checks that the digest does not depend on whether a
// slice is nil or empty, or on a time's location. Otherwise nodes with the same state could appear
// to have diverged.
func TestDigestIgnoresEmptySlicesAndTimeZones(t *testing.T) {
	t.Parallel()
	zone := time.FixedZone("elsewhere", 3600)
	a := apply(t, NewState(), 1, &PutMitigation{testMitigation(1)})
	b := apply(t, NewState(), 1, &PutMitigation{testMitigation(1, func(m *record.Mitigation) {
		m.Notes, m.Cut.Pieces = []string{}, []netip.Prefix{}
		m.Groups = []string{}
		m.Expires = m.Expires.In(zone)
	})})
	assertEqual(t, "digest", b.Digest(), a.Digest())
}

// TestDigestIsIndependentOfApplyOrder checks that the same documents yield the same digest in
// whatever order they are applied.
func TestDigestIsIndependentOfApplyOrder(t *testing.T) {
	t.Parallel()
	docs := fullInventory()
	a := apply(t, NewState(), 2, docs...)
	r := rand.New(rand.NewPCG(1, 2))
	r.Shuffle(len(docs), func(i, j int) { docs[i], docs[j] = docs[j], docs[i] })
	b := NewState()
	for _, d := range docs {
		b = apply(t, b, 2, d)
	}
	assertEqual(t, "digest", b.Digest(), a.Digest())
}
