package controller

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// TestMitigationRateIsLargestRecentAttack checks that the leader uses the rate of the largest
// recently reported attack as the rate of a mitigation.
func TestMitigationRateIsLargestRecentAttack(t *testing.T) {
	t.Parallel()
	type report struct {
		attack   string
		gigabits float64
		after    time.Duration // time since the previous report
	}
	for _, row := range []struct {
		name    string
		reports []report
		want    float64
	}{
		{"a smaller attack is reported last", []report{{"a", 40, 0}, {"b", 1, time.Second}}, 40},
		{"a larger attack is reported last", []report{{"a", 1, 0}, {"b", 40, time.Second}}, 40},
		{"the attack becomes smaller", []report{{"a", 40, 0}, {"a", 2, time.Second}}, 2},
		{"a report has no rate", []report{{"a", 40, 0}, {"a", 0, time.Second}}, 40},
		{"the largest is not reported any more", []report{{"a", 40, 0}, {"b", 1, time.Minute}, {"b", 1, time.Minute}}, 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			term, now := schedule.NewCache(), time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
			for _, r := range row.reports {
				now = now.Add(r.after)
				b := &batch{state: policy.NewState(), at: now, termCache: term, batchCache: schedule.NewCache()}
				b.recordOngoingAttack(&attack.Signal{Source: "fnm", AttackID: r.attack, BitsPerSecond: r.gigabits * 1e9}, record.Verdict{Kind: record.Merged, Mitigation: 1})
				term.Merge(b.batchCache, now)
			}
			if got := 8 * float64(term.Reported[1].Rate) / 1e9; got != row.want {
				t.Errorf("rate = %vGbps, want %vGbps", got, row.want)
			}
		})
	}
}

// TestRenewalScansFindEveryDueMitigation checks that one scan renews all mitigations whose cached
// due time has come. Mitigations whose expiry was shortened since are looked up in rotation, so
// finding all of them takes three scans.
func TestRenewalScansFindEveryDueMitigation(t *testing.T) {
	t.Parallel()
	const n, parts = 2 * schedule.LookupsPerScan, 3
	s, m := manyMitigations(t, n).state.Load(), schedule.NewCache()
	began := s.At()
	change := func(edit func(*record.Mitigation)) {
		t.Helper()
		var changes []policy.Change
		for old := range s.Active() {
			cp := *old
			edit(&cp)
			changes = append(changes, &policy.PutMitigation{Mitigation: &cp})
		}
		var err error
		if s, err = s.Apply(policy.Entry{Index: s.Index(), At: began}, changes); err != nil {
			t.Fatal(err)
		}
	}
	change(func(mit *record.Mitigation) {
		mit.Origin, m.Reported[mit.ID] = record.FromPolicy, schedule.LastReport{RenewalAt: began.Add(time.Minute)}
	})
	renewed := func(after time.Duration) int { return len(m.RenewalRequest(s, began.Add(after)).IDs) }
	if early, due := renewed(2*time.Minute), renewed(9*time.Minute); early != 0 || due != n {
		t.Errorf("%d renewals before half of the lifetime and %d after it, want 0 and %d", early, due, n)
	}
	change(func(mit *record.Mitigation) { mit.Expires = began.Add(3 * time.Minute) })
	if first := renewed(2 * time.Minute); first == 0 || first > schedule.LookupsPerScan {
		t.Errorf("the first scan found %d of %d shortened mitigations, want 1 to %d", first, n, schedule.LookupsPerScan)
	}
	for range parts - 2 {
		renewed(2 * time.Minute)
	}
	if last := renewed(2 * time.Minute); last != n {
		t.Errorf("%d scans found %d shortened mitigations, want %d", parts, last, n)
	}
}
