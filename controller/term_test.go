package controller

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

// inCluster runs f on a cluster of n nodes to which the base documents have been applied.
func inCluster(t *testing.T, n int, f func(t *testing.T, cl *cluster, l *node)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, n, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		f(t, cl, l)
	})
}

// TestNewLeaderDoesNotRenewExpiredMitigation checks that a new leader ends, and does not renew, a
// mitigation whose lifetime ran out while there was no leader.
func TestNewLeaderDoesNotRenewExpiredMitigation(t *testing.T) {
	t.Run("restart", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, cl *cluster, l *node) {
			l.report(signal("fnm", "kept", 1, "203.0.113.9/32"))
			time.Sleep(time.Minute)
			cl.kill(l)
			time.Sleep(9 * time.Hour)
			cl.startNode(l)
			cl.leader()
			time.Sleep(5 * time.Second)
			if set, sets := l.speaker.get(); sets == 0 || len(set.Routes) != 0 {
				t.Errorf("9h after a 10m lifetime: %d rules announced after %d Sets, want 0 rules after at least 1 Set", len(set.Routes), sets)
			}
			if m, _ := l.c.State().Mitigation(1); m.End != record.EndExpired {
				t.Errorf("End = %q, want %q", m.End, record.EndExpired)
			}
		})
	})
	t.Run("no quorum", func(t *testing.T) {
		inCluster(t, 3, func(t *testing.T, cl *cluster, l *node) {
			l.report(signal("fnm", "kept", 1, "203.0.113.9/32"))
			time.Sleep(time.Minute)
			for _, n := range cl.nodes {
				cl.isolate(n)
			}
			time.Sleep(40 * time.Minute)
			for _, n := range cl.nodes {
				cl.reconnect(n)
			}
			cl.leader()
			time.Sleep(5 * time.Second)
			for _, n := range cl.nodes {
				if set, _ := n.speaker.get(); len(set.Routes) != 0 {
					t.Errorf("%s announces %d rules 31m after their lifetime, want 0", n.id, len(set.Routes))
				}
			}
		})
	})
}

// TestElectionDoesNotRenewMitigations checks that a new leader renews a mitigation only if it
// receives a signal for it in its own term.
func TestElectionDoesNotRenewMitigations(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, cl *cluster, l *node) {
		l.report(signal("fnm", "kept", 1, "203.0.113.9/32"), signal("fnm", "left", 1, "203.0.113.10/32"))
		for range 3 { // elections 6 min apart, within the 10 min lifetime
			time.Sleep(6 * time.Minute)
			cl.kill(l)
			next := cl.leader()
			cl.startNode(l)
			l = next
			l.report(signal("fnm", "kept", 1, "203.0.113.9/32"))
			time.Sleep(2 * time.Second)
		}
		if m, _ := l.c.State().Mitigation(1); m.Phase != record.Active {
			t.Errorf("the mitigation that is still reported ended as %s, want it active", m.End)
		}
		m, _ := l.c.State().Mitigation(2)
		if m.End != record.EndExpired || m.EndedAt.Sub(m.Created) > m.Lifetime+time.Second {
			t.Errorf("the mitigation that was reported once ended as %q after %s, want it expired within 1s of its lifetime", m.End, m.EndedAt.Sub(m.Created))
		}
	})
}

// TestNewLeaderKeepsLogTimeDespiteClockSkew checks that a new leader continues the log time of the
// previous one even if its wall clock is an hour off.
func TestNewLeaderKeepsLogTimeDespiteClockSkew(t *testing.T) {
	for name, skew := range map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, cl *cluster, l *node) {
				l.write(start("203.0.113.9/32", "b"))
				before, at := l.c.State().At(), time.Now()
				time.Sleep(20 * time.Second)
				for _, o := range cl.others(l) {
					o.skew.Store(int64(skew))
				}
				cl.kill(l)
				n := cl.leader()
				n.write(start("203.0.113.10/32", "c"))
				if d := n.c.State().At().Sub(before) - time.Since(at); d > 0 || d < -200*time.Millisecond {
					t.Errorf("log time is %s off, want -200ms to 0", d)
				}
				if m, _ := n.c.State().Mitigation(1); m.Phase != record.Active {
					t.Fatalf("the mitigation ended as %s about 30s into its 10m lifetime, want it active", m.End)
				}
				time.Sleep(10*time.Minute - time.Since(at) + time.Second)
				if m, _ := n.c.State().Mitigation(1); m.End != record.EndExpired {
					t.Errorf("1s after the lifetime: End = %q, want %q", m.End, record.EndExpired)
				}
			})
		})
	}
}

// TestInitialLogTimeBoundsWrongWallClock checks that the initial log time follows the wall clock,
// but is neither before the last entry nor more than maxWallClockLead after a plausible one. It
// also checks when the result counts as credible.
func TestInitialLogTimeBoundsWrongWallClock(t *testing.T) {
	day := func(year int) time.Time { return time.Date(year, 6, 1, 0, 0, 0, 0, time.UTC) }
	// In each row, last is the time of the last log entry and wall is the wall clock.
	for _, row := range []struct {
		name             string
		last, wall, want time.Time
		credible         bool
	}{
		{"an empty log", time.Time{}, day(2026), day(2026), true},
		{"an outage", day(2026), day(2026).Add(9 * time.Hour), day(2026).Add(9 * time.Hour), true},
		{"wall clock behind", day(2026), day(2026).Add(-time.Hour), day(2026), true},
		{"wall clock reset to 1970", day(2026), day(1970), day(2026), false},
		{"wall clock far ahead", day(2026), day(2099), day(2026).Add(maxWallClockLead), false},
		{"the log began with a wrong clock", day(1970), day(2026), day(2026), true},
	} {
		t.Run(row.name, func(t *testing.T) {
			if at, credible := initialLogTime(row.last, row.wall); !at.Equal(row.want) || credible != row.credible {
				t.Errorf("initialLogTime = %s, %t; want %s, %t", at, credible, row.want, row.credible)
			}
		})
	}
}

// TestMergeExtendsDeadlineToLongerLifetime checks that if a signal merges into a mitigation after
// the policy's lifetime was raised, the route's deadline at the speaker matches the later expiry in
// the log.
func TestMergeExtendsDeadlineToLongerLifetime(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, _ *cluster, l *node) {
		l.report(signal("fnm", "one", 1, "203.0.113.9/32"))
		docs := baseDocuments()
		docs[2] = &inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour}
		l.write(Command{By: operator, Reason: "longer", RequestID: "c", Request: &decide.ApplyRequest{Documents: docs}})
		l.report(signal("fnm", "two", 1, "203.0.113.9/32"))
		time.Sleep(time.Second)
		m, _ := l.c.State().Mitigation(1)
		set, _ := l.speaker.get()
		left := time.Duration(set.Routes[0].NotAfter - l.speaker.elapsed())
		if d := left - m.Expires.Sub(l.c.State().At()); len(m.Causes) != 2 || left < 59*time.Minute || d.Abs() > 2*time.Second {
			t.Errorf("time left: %s at the speaker, %s in the log, with %d causes; want at least 59m, within 2s of each other, and 2 causes", left, m.Expires.Sub(l.c.State().At()), len(m.Causes))
		}
	})
}

// TestSpeakerDeadlineIsCappedByLifetime checks that a route's deadline is at most one lifetime
// away, even if the mitigation in the log expires later.
func TestSpeakerDeadlineIsCappedByLifetime(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, _ *cluster, l *node) {
		out := l.write(start("203.0.113.9/32", "b"))
		m := *out.Decision.Mitigations[0]
		m.Lifetime = time.Minute // while Expires is still 10 minutes away
		s := l.c.State()
		m.Expires = m.Expires.Add(time.Second) // makes the reconciler recompute the deadline
		if err := l.c.runtime.Load().raft.Apply(l.c.fsm.mustPack(t, s.Index(), s.At(), &policy.PutMitigation{Mitigation: &m}), 0).Error(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Millisecond)
		synctest.Wait()
		set, _ := l.speaker.get()
		if left := time.Duration(set.Routes[0].NotAfter - l.speaker.elapsed()); left > time.Minute {
			t.Errorf("the route's deadline is %s away, want at most the lifetime of %s", left, m.Lifetime)
		}
	})
}

// TestRenewalPersistsSequenceNumbers checks that a renewal writes the attack's latest sequence
// number to the log, so that a new leader rejects older signals. Repeated signals are not logged
// individually.
func TestRenewalPersistsSequenceNumbers(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, cl *cluster, l *node) {
		l.report(signal("fnm", "one", 1, "203.0.113.9/32"))
		// More than half of the 10-minute lifetime passes, so the next report causes a renewal.
		time.Sleep(6 * time.Minute)
		l.report(signal("fnm", "one", 9, "203.0.113.9/32"))
		time.Sleep(2 * time.Second)
		cl.kill(l)
		n := cl.leader()
		e := signal("fnm", "one", 5, "203.0.113.9/32")
		e.Kind = attack.SignalEnd
		if v := n.report(e)[0]; v.Reason.Code != reason.Stale {
			t.Errorf("end signal older than an acknowledged update: verdict = %+v, want reason Stale", v)
		}
		if v := n.report(signal("fnm", "one", 9, "203.0.113.9/32"))[0]; v.Reason.Code != reason.Repetition {
			t.Errorf("repeated update: verdict = %+v, want reason Repetition", v)
		}
		e.Seq = 10
		if v := n.report(e)[0]; v.Kind != record.Ended {
			t.Errorf("newer end signal: verdict = %+v, want Ended", v)
		}
	})
}

// TestRetryOfNoOpWriteReturnsStoredResult checks that the result of a write is stored even if the
// write had no effect. A retry after the mitigation was withdrawn must return that result instead
// of starting it again.
func TestRetryOfNoOpWriteReturnsStoredResult(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, _ *cluster, l *node) {
		l.write(start("203.0.113.9/32", "b"))
		first := l.write(start("203.0.113.9/32", "c"))
		if v := first.Decision.Verdict; v.Reason.Code != reason.AlreadyActive || first.Index != l.c.State().Index() {
			t.Fatalf("duplicate start: verdict %+v at index %d, want reason AlreadyActive at index %d", v, first.Index, l.c.State().Index())
		}
		l.write(Command{By: operator, Reason: "wrong", RequestID: "d", Request: &decide.WithdrawRequest{ID: 1}})
		again := l.write(start("203.0.113.9/32", "c"))
		if !again.Repeated || again.Index != first.Index || again.Decision.Verdict != first.Decision.Verdict || l.c.State().ActiveCount() != 0 {
			t.Errorf("retry: verdict %+v at index %d with %d active mitigations; want Repeated, verdict %+v at index %d with 0", again.Decision.Verdict, again.Index, l.c.State().ActiveCount(), first.Decision.Verdict, first.Index)
		}
	})
}

// TestPartitionedLeaderReturnsNotLeaderError checks that a partitioned leader returns
// NotLeaderError instead of refusing a write. A refusal needs no log entry, but only the current
// leader knows that its state is up to date.
func TestPartitionedLeaderReturnsNotLeaderError(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, cl *cluster, l *node) {
		cl.isolate(l)
		synctest.Wait() // a response still in flight would confirm its leadership
		// Mitigation 7 does not exist, so a leader with a quorum would refuse this request.
		out, err := l.c.Write(context.Background(), Command{By: operator, Reason: "r", RequestID: "r", Request: &decide.WithdrawRequest{ID: 7}})
		if other := (*NotLeaderError)(nil); !errors.As(err, &other) {
			t.Errorf("Write on a partitioned leader = %+v, %v; want NotLeaderError", out.Decision.Verdict, err)
		}
	})
}

// TestRefusalOnIntermediateStateIsNotCached checks that a signal that was refused for a quota is
// evaluated again if a later signal in the same batch freed that quota.
func TestRefusalOnIntermediateStateIsNotCached(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, _ *cluster, l *node) {
		docs := baseDocuments()
		docs[0].(*inventory.Customer).MaxMitigations = 1
		l.write(Command{By: operator, Reason: "q", RequestID: "q", Request: &decide.ApplyRequest{Documents: docs}})
		end := signal("fnm", "one", 2, "203.0.113.9/32")
		end.Kind = attack.SignalEnd
		two := signal("fnm", "two", 1, "203.0.113.10/32")
		// Use another vector, or the two attacks would share a mitigation.
		two.Vector = attack.VectorNTPAmplification
		// In one batch, attack "one" fills the quota, "two" is refused, and "one" ends.
		if v := l.report(signal("fnm", "one", 1, "203.0.113.9/32"), two, end); v[1].Reason.Code != reason.CustomerQuota {
			t.Fatalf("verdicts = %+v, want reason CustomerQuota for the second", v)
		}
		if v := l.report(two); v[0].Kind != record.Mitigated {
			t.Errorf("after the quota was freed: verdicts = %+v, want Mitigated", v)
		}
	})
}

// TestRenewalDoesNotReviveExpiredMitigation checks that a batch with a renewal and an expiry ends
// the mitigation whose lifetime has run out, and renews the one that has a second left.
func TestRenewalDoesNotReviveExpiredMitigation(t *testing.T) {
	f := manyMitigations(t, 2)
	s := f.state.Load()
	m, _ := s.Mitigation(1)
	late := m.Expires
	// At the time late, M1 has just expired and M2 has a second left.
	cp := *m
	cp.ID, cp.Expires = 2, late.Add(time.Second)
	f.Apply(&raft.Log{Index: uint64(s.Index()) + 1, Data: f.mustPack(t, s.Index(), s.At(), &policy.PutMitigation{Mitigation: &cp})})
	b := newBatch(slog.New(slog.DiscardHandler), f.packer, f.state.Load(), late, schedule.NewCache())
	for _, r := range []decide.Request{&decide.RenewRequest{IDs: []record.MitigationID{1, 2}}, &decide.ExpireRequest{}} {
		if err := b.addLeaderCommand(Command{By: "member/n1", Request: r}); err != nil {
			t.Fatal(err)
		}
	}
	one, _ := b.state.Mitigation(1)
	two, _ := b.state.Mitigation(2)
	if one.End != record.EndExpired || two.Phase != record.Active || !two.Expires.Equal(late.Add(cp.Lifetime)) {
		t.Errorf("M1: End = %q, M2: Expires = %s; want %q, and M2 active until %s", one.End, two.Expires, record.EndExpired, late.Add(cp.Lifetime))
	}
}
