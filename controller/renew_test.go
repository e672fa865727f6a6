package controller

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestMitigationLastsFullLifetimeAfterLastReport checks that a mitigation stays active for one full
// lifetime after the last report of its attack, whenever that report arrives, and that not every
// report causes a renewal in the log.
func TestMitigationLastsFullLifetimeAfterLastReport(t *testing.T) {
	for _, row := range []struct {
		name    string
		reports []float64 // report times after the start, in lifetimes
		entries uint64    // maximum number of renewals
	}{
		{"once more in the first half", []float64{0.3}, 1},
		{"at half of the lifetime", []float64{0.5}, 1},
		{"in the last second", []float64{0.9999}, 1},
		{"every half lifetime", []float64{0.5, 1, 1.5, 2}, 4},
		{"rarely", []float64{0.9, 1.8, 2.7}, 3},
		{"first early, then late", []float64{0.1, 1.05, 1.2}, 3},
		{"often", []float64{0.1, 0.2, 0.3, 0.4, 0.5, 0.6, 0.7, 0.8, 0.9, 1, 1.1, 1.2, 1.3, 1.4}, 3},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 1, nil).start()
				defer cl.stop()
				l := cl.leader()
				l.write(apply("a"))
				sig := signal("fnm", "x", 1, "203.0.113.9/32")
				id := l.report(sig)[0].Mitigation
				m, _ := l.c.State().Mitigation(id)
				start := time.Now()
				renewals, expires := uint64(0), m.Expires
				wait := func(until time.Duration) {
					for time.Since(start) < until {
						time.Sleep(min(until-time.Since(start), 5*time.Second))
						synctest.Wait()
						if now, _ := l.c.State().Mitigation(id); !now.Expires.Equal(expires) {
							renewals, expires = renewals+1, now.Expires
						}
					}
				}
				last := time.Duration(0)
				for _, at := range row.reports {
					last = time.Duration(at * float64(m.Lifetime))
					wait(last)
					if v := l.report(sig)[0]; v.Mitigation != id || v.Reason.Code != reason.Repetition {
						t.Fatalf("report after %s: verdict = %+v, want a Repetition for M%d", last, v, id)
					}
				}
				wait(last + m.Lifetime - time.Second)
				if now, _ := l.c.State().Mitigation(id); now.Phase != record.Active {
					t.Errorf("the mitigation ended (%s) %s after the last report, want it active for the lifetime of %s", now.End, now.EndedAt.Sub(m.Created)-last, m.Lifetime)
				}
				wait(last + m.Lifetime + 2*time.Second)
				if now, _ := l.c.State().Mitigation(id); now.End != record.EndExpired {
					t.Errorf("a lifetime after the last report: phase = %+v, want the mitigation expired", now.Phase)
				}
				if renewals > row.entries {
					t.Errorf("%d renewals in the log, want at most %d", renewals, row.entries)
				}
			})
		})
	}
}
