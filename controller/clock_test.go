package controller

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/record"
)

// waitForEnd waits until a mitigation has ended and returns the time since began.
func (cl *cluster) waitForEnd(id record.MitigationID, began time.Time) time.Duration {
	cl.t.Helper()
	cl.wait("the mitigation to end", func() bool {
		m, ok := cl.leader().c.State().Mitigation(id)
		return ok && m.Phase == record.Over
	})
	return time.Since(began)
}

// TestMitigationLifetimeSurvivesElectionsAndRestarts checks that a mitigation lasts its 10-minute
// lifetime despite many elections, a restart of all nodes, and wall clocks that are an hour off
// after that restart.
func TestMitigationLifetimeSurvivesElectionsAndRestarts(t *testing.T) {
	for name, step := range map[string]time.Duration{"right clocks": 0, "clocks an hour ahead": time.Hour, "clocks an hour behind": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil)
				cl.boot = time.Now()
				cl.start()
				defer cl.stop()
				l := cl.leader()
				l.write(apply("a"))
				began := time.Now()
				l.write(start("203.0.113.9/32", "b"))
				elections := 20
				if testing.Short() {
					elections = 5
				}
				for range elections {
					time.Sleep(5 * time.Second)
					cl.kill(l)
					next := cl.leader()
					cl.startNode(l)
					l = next
				}
				cl.waitForSync()
				for _, n := range cl.nodes {
					cl.kill(n)
					n.skew.Store(int64(step))
				}
				time.Sleep(30 * time.Second)
				cl.start()
				// Sleep until 5 s before the lifetime ends, because waitForEnd waits at most a
				// minute.
				time.Sleep(9*time.Minute + 55*time.Second - time.Since(began))
				if lasted := cl.waitForEnd(1, began); lasted < 10*time.Minute || lasted > 10*time.Minute+300*time.Millisecond {
					t.Errorf("the mitigation lasted %s, want 10m to 10m0.3s", lasted)
				}
			})
		})
	}
}

// TestIdleRestartResetsLogTimeToWallClock checks that a node that restarts without active
// mitigations corrects the log time to its wall clock.
func TestIdleRestartResetsLogTimeToWallClock(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil)
		cl.boot = time.Now()
		n := cl.nodes[0]
		n.skew.Store(int64(-time.Hour))
		cl.start()
		defer cl.stop()
		cl.leader().write(apply("a"))
		cl.kill(n)
		n.skew.Store(0)
		cl.startNode(n)
		cl.leader().write(apply("b"))
		if off := time.Since(n.c.State().At()); off.Abs() > time.Second {
			t.Errorf("log time is %s behind the wall clock, want within 1s", off)
		}
	})
}

// TestClockReadingExtrapolatesLogTime checks that a saved clock reading advances by the monotonic
// clock within one boot. After a reboot it advances by the wall clock, but never backwards.
func TestClockReadingExtrapolatesLogTime(t *testing.T) {
	at := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	r := clockReading{Log: at, Boot: "one", Elapsed: wanted.Instant(time.Hour), Wall: at.Add(5 * time.Second)}
	// Each row gives the boot ID, the monotonic clock and the wall clock at a later time, and how
	// far the log time must have advanced since the reading r.
	for _, row := range []struct {
		name, boot string
		elapsed    time.Duration
		wall       time.Time
		want       time.Duration
	}{
		{"same boot ignores the wall clock", "one", time.Hour + time.Minute, at.Add(-time.Hour), time.Minute},
		{"another boot", "two", time.Second, at.Add(time.Minute + 5*time.Second), time.Minute},
		{"another boot with a clock that went back", "two", time.Second, at.Add(-time.Hour), 0},
		{"no boot ID", "", 2 * time.Hour, at.Add(time.Minute + 5*time.Second), time.Minute},
	} {
		t.Run(row.name, func(t *testing.T) {
			if got := r.logTimeAt(row.boot, wanted.Instant(row.elapsed), row.wall).Sub(at); got != row.want {
				t.Errorf("logTimeAt advanced the log time by %s, want %s", got, row.want)
			}
		})
	}
}

// TestLeaderClockEstimateUsesLeastDelayedEntry checks that a follower estimates the leader's clock
// from the entry with the least delay, and ignores samples from earlier leaders.
func TestLeaderClockEstimateUsesLeastDelayedEntry(t *testing.T) {
	zero := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	tr := &syncTracker{}
	// The rows are consecutive entries. late is the delay with which an entry arrives, and want is
	// how far the estimate must then be behind the leader's clock.
	for _, row := range []struct {
		name string
		term uint64
		late time.Duration
		want time.Duration
	}{
		{"the first", 1, 80 * time.Millisecond, 80 * time.Millisecond},
		{"a faster one", 1, 2 * time.Millisecond, 2 * time.Millisecond},
		{"a slower one", 1, time.Second, 2 * time.Millisecond},
		{"the next leader", 2, 9 * time.Millisecond, 9 * time.Millisecond},
		{"a late entry of the previous leader", 1, 0, 9 * time.Millisecond},
	} {
		e := wanted.Instant(time.Hour)
		tr.observeLeaderTime(row.term, zero.Add(time.Hour-row.late), e)
		if got := zero.Sub(tr.leaderClock.zero); got != row.want {
			t.Errorf("%s: the estimate is %s behind the leader's clock, want %s", row.name, got, row.want)
		}
	}
}

// TestObserveLeaderTimeFollowsClockDrift checks that the estimate of the leader's clock stays
// within 40 ms during a month-long term in which that clock drifts by 50 ppm.
func TestObserveLeaderTimeFollowsClockDrift(t *testing.T) {
	zero := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	for name, ppm := range map[string]time.Duration{"a slow leader": -50, "a fast leader": 50} {
		t.Run(name, func(t *testing.T) {
			tr := &syncTracker{}
			shows := func(e time.Duration) time.Time { return zero.Add(e + e/1e6*ppm) }
			for i := range time.Duration(30 * 24 * 120) { // a lease every 30 s
				e := i * 30 * time.Second
				late := 2*time.Millisecond + i%7*20*time.Millisecond
				tr.observeLeaderTime(1, shows(e-late), wanted.Instant(e))
				if off := tr.leaderClock.zero.Add(e).Sub(shows(e)); i > 7 && off.Abs() > 40*time.Millisecond {
					t.Fatalf("after %s: the estimate is %s ahead of the leader's clock, want within 40ms", e, off)
				}
			}
		})
	}
}

// TestLeaderIgnoresSamplesOfItsOwnClock checks that the delay with which a leader applies its own
// entries does not change its estimate of the leader's clock, whereas a sample from the next term
// does.
func TestLeaderIgnoresSamplesOfItsOwnClock(t *testing.T) {
	zero := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	tr := &syncTracker{}
	// This node leads term 3, and applies each of its entries a second late.
	tr.setOwnClock(3, zero, 0)
	for e := time.Duration(0); e < time.Hour; e += time.Minute {
		tr.observeLeaderTime(3, zero.Add(e-time.Second), wanted.Instant(e))
	}
	if !tr.leaderClock.zero.Equal(zero) {
		t.Errorf("the estimate is %s behind the node's own clock, want 0", zero.Sub(tr.leaderClock.zero))
	}
	tr.observeLeaderTime(4, zero.Add(-time.Second), 0)
	if want := zero.Add(-time.Second); !tr.leaderClock.zero.Equal(want) {
		t.Errorf("estimate of the next leader's clock = %s, want %s", tr.leaderClock.zero, want)
	}
}
