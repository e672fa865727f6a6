package policy

import (
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// apply applies the changes as the log entry with index i, whose time is i seconds after start.
func apply(t testing.TB, s *State, i record.Index, cs ...Change) *State {
	t.Helper()
	n, err := s.Apply(Entry{Index: i, At: start().Add(time.Duration(i) * time.Second)}, cs)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestPropertyStateMatchesReferenceModel applies random changes to a State and to the reference
// implementation (twin), and compares them after each entry. It also checks that Apply never
// modifies an earlier State, and that replaying the log or restoring a snapshot yields the same
// State.
func TestPropertyStateMatchesReferenceModel(t *testing.T) {
	worlds := 60
	if testing.Short() {
		worlds = 10
	}
	for seed := range worlds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(uint64(seed), 1))
			s, w := NewState(), newTwin()
			replayed := NewState()
			type past struct {
				s      *State
				digest [32]byte
				recs   []Record
			}
			var history []past
			e := Entry{Index: 1, At: start(), By: "operator/alice", Reason: "because"}
			for range 60 {
				history = append(history, past{s, s.Digest(), slices.Collect(s.Records())})
				cs := randomChanges(r, s)
				next, err := s.Apply(e, cs)
				if err != nil {
					t.Fatal(err)
				}
				if replayed, err = replayed.Apply(e, cs); err != nil {
					t.Fatal(err)
				}
				w.apply(e, cs)
				s = next
				checkAgainstTwin(t, s, w, r)
				e.Index += record.Index(r.IntN(3)) // 0 means another item of the same batch
				e.At = e.At.Add(time.Duration(r.IntN(9)-1) * time.Hour)
			}
			assertEqual(t, "digest after replaying the log", replayed.Digest(), s.Digest())
			for _, p := range history {
				assertEqual(t, "digest of an old state", p.s.Digest(), p.digest)
				assertEqual(t, "records of an old state", slices.Collect(p.s.Records()), p.recs)
			}
			restored, err := Restore(withoutError(s.Records()))
			if err != nil {
				t.Fatal(err)
			}
			checkAgainstTwin(t, restored, w, r)
			assertEqual(t, "records of the restored State", slices.Collect(restored.Records()), slices.Collect(s.Records()))
			assertEqual(t, "digest of a restored state", restored.Digest(), s.Digest())
			// A restored State must also behave identically from here on.
			e.Index, e.At = e.Index+1, e.At.Add(25*time.Hour)
			cs := randomChanges(r, s)
			a, errA := s.Apply(e, cs)
			b, errB := restored.Apply(e, cs)
			if errA != nil || errB != nil {
				t.Fatalf("Apply error = %v on the original State and %v on the restored one, want nil", errA, errB)
			}
			assertEqual(t, "digest of the restored State after one more entry", b.Digest(), a.Digest())
		})
	}
}

func withoutError(rs iter.Seq[Record]) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for r := range rs {
			if !yield(r, nil) {
				return
			}
		}
	}
}

// TestApplyRejectsInvalidChanges checks that State.Apply returns the right error and the unmodified
// old State for an entry that is out of order or contains an invalid change.
func TestApplyRejectsInvalidChanges(t *testing.T) {
	t.Parallel()
	base := apply(t, NewState(), 5, &PutDocument{&inventory.Customer{ID: "a"}})
	base = apply(t, base, 5, &PutMitigation{&record.Mitigation{ID: 8, Phase: record.Over, End: record.EndExpired}}, &PutMitigation{&record.Mitigation{ID: 9, Phase: record.Active}})
	ok := func() *record.Mitigation { return &record.Mitigation{ID: 1, Phase: record.Active} }
	for _, row := range []struct {
		name  string
		index record.Index
		c     Change
		want  error
	}{
		{"index 0", 0, &PutLease{}, ErrOrder},
		{"lower index", 4, &PutLease{}, ErrOrder},
		{"nil change", 6, nil, ErrUnknownChange},
		{"nil put", 6, (*PutDocument)(nil), ErrBadChange},
		{"nil delete", 6, (*DeleteDocument)(nil), ErrBadChange},
		{"nil put of a mitigation", 6, (*PutMitigation)(nil), ErrBadChange},
		{"nil attack", 6, (*PutAttack)(nil), ErrBadChange},
		{"nil result", 6, (*PutResult)(nil), ErrBadChange},
		{"no document", 6, &PutDocument{}, ErrBadChange},
		{"nil customer", 6, &PutDocument{(*inventory.Customer)(nil)}, ErrBadChange},
		{"nameless router", 6, &PutDocument{&inventory.Router{}}, ErrBadChange},
		{"delete of an unknown kind", 6, &DeleteDocument{inventory.DocumentRef{Kind: "Castle", Name: "x"}}, ErrBadChange},
		{"no mitigation", 6, &PutMitigation{}, ErrBadChange},
		{"mitigation 0", 6, &PutMitigation{&record.Mitigation{Phase: record.Active}}, ErrBadChange},
		{"last mitigation", 6, &PutMitigation{&record.Mitigation{ID: ^record.MitigationID(0), Phase: record.Active}}, ErrBadChange},
		{"mitigation without a phase", 6, &PutMitigation{&record.Mitigation{ID: 1}}, ErrBadChange},
		{"nil end", 6, (*EndMitigation)(nil), ErrBadChange},
		{"end of an unknown mitigation", 6, &EndMitigation{ID: 7, Cause: record.EndExpired}, ErrBadChange},
		{"end of an ended mitigation", 6, &EndMitigation{ID: 8, Cause: record.EndExpired}, ErrBadChange},
		{"end without a cause", 6, &EndMitigation{ID: 9}, ErrBadChange},
		{"result without an id", 6, &PutResult{}, ErrBadChange},
		{"malformed rule", 6, &PutMitigation{func() *record.Mitigation {
			m := ok()
			m.Rules = []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv6, Components: []flowspec.Component{
				{Type: flowspec.DestinationPrefix, Prefix: netip.MustParsePrefix("203.0.113.0/24")},
				{Type: flowspec.DestinationPrefix},
			}}}}
			return m
		}()}, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			before := base.Digest()
			// The valid change before the invalid one must be rolled back too.
			got, err := base.Apply(Entry{Index: row.index}, []Change{&PutDocument{&inventory.Customer{ID: "b"}}, row.c})
			assertEqual(t, "digest of the old State", base.Digest(), before)
			if row.want == nil { // this case checks only that Apply does not panic
				return
			}
			if !errors.Is(err, row.want) {
				t.Fatalf("Apply = %v, want %v", err, row.want)
			}
			if got != base {
				t.Fatal("a failed Apply returned a new State, want the old one")
			}
		})
	}
}

// TestApplyPanicIsAnError checks that State.Apply converts a panic into ErrBadChange and returns
// the old State.
func TestApplyPanicIsAnError(t *testing.T) {
	t.Parallel()
	s := *NewState()
	s.ended.N = 2*MaxOver + 1 // the table is empty, so pruning dereferences a nil pointer
	got, err := s.Apply(Entry{Index: 1}, []Change{&PutLease{}})
	if !errors.Is(err, ErrBadChange) || got != &s {
		t.Fatalf("Apply on a corrupt State = %p, %v; want the old State %p and %v", got, err, &s, ErrBadChange)
	}
}

// TestStateTimeNeverGoesBack checks that an entry with an earlier time than the State moves neither
// the State's time nor its lease time backwards.
func TestStateTimeNeverGoesBack(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 10, &PutLease{})
	at := s.At()
	s, err := s.Apply(Entry{Index: 11, At: at.Add(-time.Hour)}, []Change{&PutLease{}})
	if err != nil {
		t.Fatal(err)
	}
	assertEqual(t, "At", s.At(), at)
	assertEqual(t, "LeaseAt", s.LeaseAt(), at)
}

// TestPruneKeepsMitigationsWithQueuedNotices checks that ended mitigations with pending customer
// notices are kept in addition to the MaxOver others, up to 2*MaxOver in total.
func TestPruneKeepsMitigationsWithQueuedNotices(t *testing.T) {
	t.Parallel()
	const more = 10
	notices := []record.Notice{{Kind: record.NoticeOver}}
	for _, row := range []struct{ waiting, plain, wantWaiting, wantPlain int }{
		{more, MaxOver + more, more, MaxOver},
		{2*MaxOver + more, 0, 2 * MaxOver, 0},
	} {
		var cs []Change
		for i := range row.waiting + row.plain {
			m := &record.Mitigation{ID: record.MitigationID(i + 1), Phase: record.Over}
			if i < row.waiting {
				m.Notices = notices
			}
			cs = append(cs, &PutMitigation{m})
		}
		s := apply(t, NewState(), 1, cs...)
		waiting, plain := 0, 0
		for m := range s.Mitigations() {
			if len(m.Notices) > 0 {
				waiting++
			} else {
				plain++
			}
		}
		assertEqual(t, "numbers of stored mitigations with and without notices", []int{waiting, plain}, []int{row.wantWaiting, row.wantPlain})
	}
}

// TestApplyCopiesMitigation checks that State.Apply stores a copy of a mitigation. It must not
// modify the caller's value, and later changes to that value must not affect the State.
func TestApplyCopiesMitigation(t *testing.T) {
	t.Parallel()
	m := &record.Mitigation{ID: 3, Phase: record.Active, Changed: 99}
	s := apply(t, NewState(), 7, &PutMitigation{m})
	assertEqual(t, "field Changed of the caller's mitigation", m.Changed, record.Index(99))
	m.Reason.Text = "changed afterwards"
	got, _ := s.Mitigation(3)
	assertEqual(t, "stored mitigation", got, &record.Mitigation{ID: 3, Phase: record.Active, Changed: 7})
	assertEqual(t, "NextID", s.NextID(), record.MitigationID(4))
}

// TestPruneDropsOldestEndedMitigations checks that beyond MaxOver ended mitigations, those that
// ended first are evicted regardless of their IDs, and that an active mitigation is kept.
func TestPruneDropsOldestEndedMitigations(t *testing.T) {
	t.Parallel()
	const more = 25
	s := NewState()
	var cs []Change
	for i := range MaxOver + more {
		cs = append(cs, &PutMitigation{&record.Mitigation{ID: record.MitigationID(i + 1), Phase: record.Over}})
	}
	cs = append(cs, &PutMitigation{&record.Mitigation{ID: 20_000, Phase: record.Active}})
	s = apply(t, s, 1, cs[more:]...) // IDs from 26 on, and the active one
	s = apply(t, s, 2, cs[:more]...) // 1–25 end last
	assertEqual(t, "number of stored mitigations", s.mitigations.N, MaxOver+1)
	// There are 25 too many, so IDs 26 to 50, the first of the earlier entry, are evicted.
	for _, row := range []struct {
		id   record.MitigationID
		want bool
	}{{1, true}, {more, true}, {more + 1, false}, {2 * more, false}, {2*more + 1, true}, {20_000, true}} {
		_, ok := s.Mitigation(row.id)
		assertEqual(t, fmt.Sprint("mitigation ", row.id, " is remembered"), ok, row.want)
	}
	assertEqual(t, "NextID", s.NextID(), record.MitigationID(20_001))
	restored, err := Restore(withoutError(s.Records()))
	if err != nil {
		t.Fatal(err)
	}
	assertEqual(t, "digest of the restored State", restored.Digest(), s.Digest())
}

// TestPruneKeepsWithdrawnMitigationDuringAttack checks that from LevelRelease on, a withdrawn
// mitigation is not pruned while its attack continues. Otherwise the next report would start it
// again.
func TestPruneKeepsWithdrawnMitigationDuringAttack(t *testing.T) {
	t.Parallel()
	for _, level := range []Level{LevelMembers, LevelRelease} {
		// M1 and M2 are both withdrawn. The attack of M1 continues, and that of M2 has ended.
		cs := []Change{&PutLevel{level}}
		for i, id := range []string{"runs", "ended"} {
			n := record.MitigationID(i + 1)
			cs = append(cs, &PutMitigation{&record.Mitigation{ID: n, Phase: record.Over, End: record.EndWithdrawn, Causes: []record.Cause{{Source: "d", AttackID: id}}}},
				&PutAttack{record.Attack{Source: "d", AttackID: id, Mitigation: n, Ended: id == "ended"}})
		}
		s := apply(t, NewState(), 1, cs...)
		cs = nil
		for i := range MaxOver + 2*maxPruneSkips { // many end at once
			cs = append(cs, &PutMitigation{&record.Mitigation{ID: record.MitigationID(i + 3), Phase: record.Over}})
		}
		s = apply(t, s, 2, cs...)
		_, runs := s.Mitigation(1)
		_, ended := s.Mitigation(2)
		assertEqual(t, fmt.Sprintf("level %d: whether the mitigations of the ongoing and the ended attack are stored", level), []bool{runs, ended}, []bool{level == LevelRelease, false})
		assertEqual(t, "number of stored mitigations", s.mitigations.N, MaxOver)
	}
}

// TestPruneLimitsAttacksByCountAndAge checks that the least recently changed attack is evicted
// beyond MaxAttacks, and that ended attacks are evicted once they are more than a day old.
func TestPruneLimitsAttacksByCountAndAge(t *testing.T) {
	t.Parallel()
	name := func(i int) string { return fmt.Sprintf("%06d", i) }
	s := NewState()
	var cs []Change
	for i := range MaxAttacks {
		cs = append(cs, &PutAttack{record.Attack{Source: "d", AttackID: name(i), Ended: i%2 == 0}})
	}
	s = apply(t, s, 1, cs...)
	assertEqual(t, "number of attacks at the limit", s.attacks.N, MaxAttacks)
	s = apply(t, s, 2, &PutAttack{record.Attack{Source: "d", AttackID: name(0)}}) // renewed, no longer the oldest
	s = apply(t, s, 3, &PutAttack{record.Attack{Source: "d", AttackID: "new"}})
	assertEqual(t, "number of attacks after adding one more", s.attacks.N, MaxAttacks)
	for id, want := range map[string]bool{name(0): true, name(1): false, name(2): true, "new": true} {
		_, ok := s.Attack("d", id)
		assertEqual(t, "attack "+id, ok, want)
	}
	// The ended attacks are pruned once they are more than a day old, but not at exactly one day.
	day, err := s.Apply(Entry{Index: 4, At: start().Add(time.Second + Memory)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	assertEqual(t, "number of attacks after exactly a day", day.attacks.N, MaxAttacks)
	day, err = s.Apply(Entry{Index: 4, At: start().Add(time.Second + Memory + 1)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	assertEqual(t, "number of attacks after more than a day", day.attacks.N, MaxAttacks/2+1)
	assertEqual(t, "number of ended attacks after more than a day", day.endedByTime.N, 0)
}

// TestPruneKeepsAttacksOfActiveMitigations checks which attack is pruned when there are too many.
// From LevelRelease on, an attack with an active mitigation is kept, because its end signal must
// find that mitigation. An attack whose mitigation has ended is pruned before the ended attacks.
func TestPruneKeepsAttacksOfActiveMitigations(t *testing.T) {
	t.Parallel()
	// From oldest to newest, the attacks are "0000" and the other running ones (of the active M1),
	// "over" (of the ended M2) and "ended". One attack too many is then added. An eviction skips at
	// most maxPruneSkips needed attacks, so in the last row it does not reach "over".
	for _, c := range []struct {
		level     Level
		running   int
		forgotten string
	}{
		{LevelMembers, 1, "0000"},
		{LevelRelease, 1, "over"},
		{LevelRelease, maxPruneSkips, "ended"},
	} {
		cs := []Change{
			&PutLevel{c.level}, &PutMitigation{&record.Mitigation{ID: 1, Phase: record.Active, Customer: "a"}}, &PutMitigation{&record.Mitigation{ID: 2, Phase: record.Over, Customer: "a"}},
			&PutAttack{record.Attack{Source: "d", AttackID: "over", Mitigation: 2}},
		}
		for i := range c.running {
			cs = append(cs, &PutAttack{record.Attack{Source: "d", AttackID: fmt.Sprintf("%04d", i), Mitigation: 1}})
		}
		s := apply(t, NewState(), 1, cs...)
		s = apply(t, s, 2, &PutAttack{record.Attack{Source: "d", AttackID: "ended", Ended: true}})
		cs = nil
		for i := range MaxAttacks - s.attacks.N + 1 {
			cs = append(cs, &PutAttack{record.Attack{Source: "d", AttackID: fmt.Sprint("new", i), Ended: true}})
		}
		s = apply(t, s, 3, cs...)
		for _, id := range []string{"0000", "over", "ended"} {
			_, ok := s.Attack("d", id)
			assertEqual(t, fmt.Sprintf("level %d, %d running: %s is remembered", c.level, c.running, id), ok, id != c.forgotten)
		}
		assertEqual(t, "number of stored attacks", s.attacks.N, MaxAttacks)
	}
}

// TestPruneCacheIsInvalidatedByChanges tests neededAttacksCache, which records that the oldest
// attacks are all still needed. The cache must become invalid when one of those attacks or its
// mitigation changes, and pruning must evict the same attack with and without it.
func TestPruneCacheIsInvalidatedByChanges(t *testing.T) {
	t.Parallel()
	put := func(id string, m record.MitigationID) Change {
		return &PutAttack{record.Attack{Source: "d", AttackID: id, Mitigation: m, Ended: m == 0}}
	}
	many := func(name string, n int, m record.MitigationID) (cs []Change) {
		for i := range n {
			cs = append(cs, put(fmt.Sprint(name, i), m))
		}
		return cs
	}
	mitigation := func(id record.MitigationID, phase record.Phase) Change {
		return &PutMitigation{&record.Mitigation{ID: id, Phase: phase, Customer: "a"}}
	}
	// The oldest maxPruneSkips attacks are all needed: "first" (of the active M2), "withdrawn" (of
	// the withdrawn M3) and the running ones (of M1). The attack "behind" follows them and is not
	// needed. Overfilling the table evicts "ended 1" and fills the cache.
	full := apply(t, NewState(), 1, &PutLevel{LevelRelease}, mitigation(1, record.Active), mitigation(2, record.Active), mitigation(4, record.Over), mitigation(5, record.Active),
		&PutMitigation{&record.Mitigation{ID: 3, Phase: record.Over, End: record.EndWithdrawn}}, put("first", 2), put("withdrawn", 3))
	full = apply(t, full, 2, many("running", maxPruneSkips-2, 1)...)
	full = apply(t, full, 3, put("behind", 4), put("ended 1", 0), put("ended 2", 0))
	full = apply(t, full, 4, many("later", MaxAttacks-full.attacks.N+1, 0)...)
	var over []Change
	for i := range MaxOver - 1 {
		over = append(over, mitigation(record.MitigationID(10+i), record.Over))
	}
	// A row has the changes, whether the cache stays valid, and the attack that is evicted next.
	for _, c := range []struct {
		name      string
		changes   []Change
		cached    bool
		forgotten string
	}{
		{"another mitigation ends", []Change{mitigation(5, record.Over)}, true, "ended 2"},
		{"the mitigation of one ends", []Change{mitigation(2, record.Over)}, false, "first"},
		{"the mitigation of one is forgotten", over, false, "withdrawn"},
		{"the oldest is reported again", []Change{put("first", 2)}, false, "behind"},
		{"one of the newest is reported again", []Change{put("running0", 1)}, false, "behind"},
	} {
		s := apply(t, full, 5, c.changes...)
		assertEqual(t, c.name+": cached", s.neededAttacks.valid, c.cached)
		uncached := *s // as after restoring a snapshot
		uncached.neededAttacks = neededAttacksCache{}
		for _, s := range []*State{s, &uncached} {
			s = apply(t, s, 6, put("new", 0))
			_, remembered := s.Attack("d", c.forgotten)
			assertEqual(t, c.name+": "+c.forgotten+" is remembered", remembered, false)
			assertEqual(t, c.name+": attacks", s.attacks.N, MaxAttacks)
		}
	}
}

// TestPruneLimitsResultsByCountAndAge checks that the oldest stored result of a write request is
// evicted beyond MaxResults, and that results are evicted once they are more than a day old.
func TestPruneLimitsResultsByCountAndAge(t *testing.T) {
	t.Parallel()
	s := NewState()
	var cs []Change
	for i := range MaxResults {
		cs = append(cs, &PutResult{Result{RequestID: RequestID(fmt.Sprintf("%05d", i)), Index: 77, At: start().Add(-time.Hour)}})
	}
	s = apply(t, s, 1, cs...)
	got, _ := s.Result("00007")
	assertEqual(t, "result", got, Result{RequestID: "00007", Index: 1, At: start().Add(time.Second)})
	s = apply(t, s, 2, &PutResult{Result{RequestID: "new"}})
	assertEqual(t, "number of stored results", s.results.N, MaxResults)
	_, ok := s.Result("00000")
	assertEqual(t, "whether the oldest result is still stored", ok, false)
	// Only the result "new", from the second entry, is not yet more than a day old.
	late, err := s.Apply(Entry{Index: 3, At: start().Add(2*time.Second + Memory)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	assertEqual(t, "number of results after a day", late.results.N, 1)
}

// TestCompositeKeysDoNotCollide checks that table keys made of several strings stay distinct if the
// strings concatenate to the same bytes, or if one is a prefix of another.
func TestCompositeKeysDoNotCollide(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1,
		&PutAttack{record.Attack{Source: "ab", AttackID: "c", Seq: 1}}, &PutAttack{record.Attack{Source: "a", AttackID: "bc", Seq: 2}},
		&PutAttack{record.Attack{Source: "a\x00", AttackID: "b", Seq: 3}}, &PutAttack{record.Attack{Source: "a", AttackID: "\x00b", Seq: 4}},
		&PutMitigation{&record.Mitigation{ID: 1, Phase: record.Active, Customer: "a"}},
		&PutMitigation{&record.Mitigation{ID: 2, Phase: record.Active, Customer: "aa"}},
		&PutMitigation{&record.Mitigation{ID: 3, Phase: record.Active, Customer: "a\x00\x00\x00\x00\x00\x00\x00"}},
	)
	for _, row := range []struct {
		source, id string
		seq        uint64
	}{{"ab", "c", 1}, {"a", "bc", 2}, {"a\x00", "b", 3}, {"a", "\x00b", 4}} {
		a, _ := s.Attack(row.source, row.id)
		assertEqual(t, fmt.Sprintf("seq of %q %q", row.source, row.id), a.Seq, row.seq)
	}
	var ids []record.MitigationID
	for m := range s.ActiveOf("a") {
		ids = append(ids, m.ID)
	}
	assertEqual(t, "mitigations of a", ids, []record.MitigationID{1})
}
