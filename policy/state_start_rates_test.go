package policy

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/record"
)

// countStartsByScan counts the recent automatic starts, and optionally steps, by scanning all
// mitigations. It is the reference for State.startRates.
func countStartsByScan(s *State, span time.Duration, steps bool, sc PaceScope, now time.Time) int {
	n := 0
	for m := range s.Mitigations() {
		if m.Origin != record.FromPolicy || m.NeverAnnounced() {
			continue
		}
		times := []time.Time{m.Created}
		if steps {
			for _, ev := range m.History {
				if ev.What == record.EventEscalated {
					times = append(times, ev.At)
				}
			}
		}
		for _, at := range times {
			if !at.After(now.Add(-span)) {
				continue
			}
			switch {
			case sc == PaceAll, sc == PaceOfSource(m.Source), sc == PaceOfPolicy(m.Policy):
				n++
			case sc == PaceRules:
				n += len(m.Rules)
			}
		}
	}
	return n
}

// countUsageByScan counts the active mitigations and rules of source, and all active rules, by
// scanning. It is the reference for StartedBy and RulesActive.
func countUsageByScan(s *State, source string) (mitigations, rules, all int) {
	for m := range s.Active() {
		all += len(m.Rules)
		if m.Source == source {
			mitigations++
			rules += len(m.Rules)
		}
	}
	return mitigations, rules, all
}

// TestPropertyStartRatesMatchLinearScan compares the State's start rate and usage counters with
// linear scans, through random starts, steps, ends, updates and snapshot restores.
func TestPropertyStartRatesMatchLinearScan(t *testing.T) {
	sources, policies := []string{"a", "b", ""}, []string{"p", "q"}
	scopes := []PaceScope{PaceAll, PaceRules, PaceOfSource("a"), PaceOfSource("b"), PaceOfPolicy("p"), PaceOfPolicy("q")}
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 7))
		s, now := NewState(), start()
		for i := range 300 {
			if r.IntN(3) > 0 {
				now = now.Add(time.Duration(r.Int64N(int64(20 * time.Second))))
			}
			if r.IntN(60) == 0 {
				now = now.Add(50 * time.Minute)
			}
			next, err := s.Apply(Entry{Index: record.Index(i + 1), At: now}, []Change{randomMitigationChange(r, s, now, sources, policies)})
			if err != nil {
				t.Fatal(err)
			}
			s = next
			if r.IntN(20) == 0 {
				if s, err = Restore(withoutError(s.Records())); err != nil {
					t.Fatal(err)
				}
			}
			later := now.Add(time.Duration(r.Int64N(int64(90 * time.Second))))
			for _, sc := range scopes {
				// Adding 1,000,000 against a limit of 1 forces exceedsLimit to return the exact
				// count.
				if got, _, _ := s.startRates.minute.exceedsLimit(sc, 1_000_000, 1, later); got != countStartsByScan(s, shortRateWindow, true, sc, later) {
					t.Fatalf("seed %d, change %d: counter %q over the last minute = %d, want %d", seed, i, sc, got, countStartsByScan(s, shortRateWindow, true, sc, later))
				}
				if got, _, _ := s.startRates.hour.exceedsLimit(sc, 1_000_000, 1, later); got != countStartsByScan(s, longRateWindow, false, sc, later) {
					t.Fatalf("seed %d, change %d: counter %q over the last hour = %d, want %d", seed, i, sc, got, countStartsByScan(s, longRateWindow, false, sc, later))
				}
			}
			for _, src := range sources[:2] {
				mitigations, rules, all := countUsageByScan(s, src)
				if m, n := s.StartedBy(src); m != mitigations || n != rules || s.RulesActive() != all {
					t.Fatalf("seed %d, change %d: %q has %d mitigations and %d of %d rules, want %d and %d of %d", seed, i, src, m, n, s.RulesActive(), mitigations, rules, all)
				}
			}
		}
	}
}

// randomMitigationChange returns a change that starts a mitigation, or ends or updates an existing
// one.
func randomMitigationChange(r *rand.Rand, s *State, now time.Time, sources, policies []string) Change {
	id := record.MitigationID(1 + r.IntN(int(s.NextID())))
	m, ok := s.Mitigation(id)
	if !ok || m.Phase == record.Over || r.IntN(2) == 0 {
		m = randomMitigation(r)
		m.ID, m.Created, m.Phase, m.Expires = s.NextID(), now, record.Active, now.Add(time.Hour)
		m.End = ""
		m.Source = sources[r.IntN(len(sources))]
		m.Policy = policies[r.IntN(len(policies))]
		return &PutMitigation{m}
	}
	cp := *m
	switch r.IntN(4) {
	case 0:
		return &EndMitigation{ID: m.ID, Cause: record.EndWithdrawn}
	case 1:
		cp.Rules = cp.Rules[:r.IntN(len(cp.Rules)+1)]
	case 2:
		cp.Expires = now.Add(2 * time.Hour)
	default:
		if cp.StepSince.Equal(now) || cp.Created.Equal(now) {
			break // at most one step per instant
		}
		cp.Step++
		cp.StepSince = now
		cp.AddEvent(record.Event{At: now, What: record.EventEscalated})
	}
	return &PutMitigation{&cp}
}

// TestExceedsLimitIgnoresStartsOutsideWindow checks that a query for a time after the last entry
// does not count the starts that have left the window by then.
func TestExceedsLimitIgnoresStartsOutsideWindow(t *testing.T) {
	s := NewState()
	for i := range 3 {
		m := &record.Mitigation{ID: record.MitigationID(i + 1), Origin: record.FromPolicy, Phase: record.Active, Source: "a", Policy: "p", Created: start().Add(time.Duration(i) * 10 * time.Second)}
		var err error
		if s, err = s.Apply(Entry{Index: record.Index(i + 1), At: m.Created}, []Change{&PutMitigation{m}}); err != nil {
			t.Fatal(err)
		}
	}
	// The starts were at 0, 10 and 20 s. Each row asks whether one more would exceed a limit of
	// three per minute and, if so, how many are counted and when the oldest leaves the window.
	for _, row := range []struct {
		after time.Duration
		used  int
		until time.Duration
		yes   bool
	}{
		{20 * time.Second, 3, 40 * time.Second, true},
		{60 * time.Second, 2, 0, false},
		{80 * time.Second, 0, 0, false},
	} {
		used, until, yes := s.startRates.minute.exceedsLimit(PaceOfSource("a"), 1, 3, start().Add(row.after))
		if yes != row.yes || yes && (used != row.used || until != row.until) {
			t.Errorf("after %s: exceedsLimit = %d, %s, %v; want %+v", row.after, used, until, yes, row)
		}
	}
}
