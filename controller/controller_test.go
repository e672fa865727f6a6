package controller

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestWriteReachesEverySpeaker checks that a mitigation started on the leader gives all three
// speakers the same routes, and that followers reject writes with an error that names the leader.
func TestWriteReachesEverySpeaker(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		out := l.write(start("203.0.113.9/32", "b"))
		if len(out.Decision.Mitigations) != 1 || out.Index == 0 || out.Decision.Mitigations[0].Changed != out.Index {
			t.Fatalf("Write = %+v, want one mitigation changed at the outcome's non-zero index", out)
		}
		cl.waitForSync()
		time.Sleep(time.Second)
		first, _ := l.speaker.get()
		if len(first.Routes) != 1 || len(first.Routers) != 1 || len(first.Protected) == 0 {
			t.Fatalf("the leader's speaker has %+v, want 1 route, 1 router and some protected prefixes", first)
		}
		for _, n := range cl.others(l) {
			set, _ := n.speaker.get()
			// Ignore these two times, because they depend on each node's own clock.
			set.LeaseUntil, set.Routes[0].NotAfter = first.LeaseUntil, first.Routes[0].NotAfter
			if diff := cmp.Diff(first, set, cmp.Comparer(func(a, b flowspec.Rule) bool { return a.Equal(b) }), cmpNetip()); diff != "" {
				t.Errorf("the Set of %s's speaker differs from the leader's (-leader +follower):\n%s", n.id, diff)
			}
			if _, err := n.c.Write(t.Context(), start("203.0.113.10/32", "c")); !isNotLeader(err, l.id) {
				t.Errorf("Write on a follower = %v, want NotLeaderError naming %s", err, l.id)
			}
		}
		if err := l.c.Barrier(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func isNotLeader(err error, id string) bool {
	var nl *NotLeaderError
	return errors.As(err, &nl) && nl.Known && nl.Leader.ID == id
}

// TestRetriedWriteToPartitionedLeaderAppliesOnce checks that a write to a partitioned leader fails
// with ErrOutcomeUnknown, and that retries with the same request ID take effect exactly once.
func TestRetriedWriteToPartitionedLeaderAppliesOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		cl.isolate(l)
		_, err := l.c.Write(context.Background(), start("203.0.113.9/32", "same"))
		if !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("Write on the partitioned leader = %v, want ErrOutcomeUnknown", err)
		}
		l2 := cl.leader(l)
		first := l2.write(start("203.0.113.9/32", "same"))
		cl.reconnect(l)
		again := l2.write(start("203.0.113.9/32", "same"))
		if !again.Repeated || again.Index != first.Index || len(again.Decision.Mitigations) != 1 {
			t.Errorf("retry = %+v, want Repeated with index %d and one mitigation", again, first.Index)
		}
		cl.waitForSync()
		if n := l.c.State().ActiveCount(); n != 1 {
			t.Errorf("%d mitigations are active on the old leader, want 1", n)
		}
	})
}

// TestRepeatedRequestIDIsAppliedOnce checks that five concurrent writes with the same request ID,
// which wait for the same batch, produce one log entry. A different request with that ID is
// refused.
func TestRepeatedRequestIDIsAppliedOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		before := l.entryCount()
		outs := make(chan Outcome, 5)
		for range 5 {
			go func() { outs <- l.write(start("203.0.113.9/32", "same")) }()
		}
		var index record.Index
		repeats := 0
		for range 5 {
			out := <-outs
			if out.Repeated {
				repeats++
			}
			if index != 0 && out.Index != index {
				t.Errorf("outcomes of one request have indexes %d and %d, want them equal", index, out.Index)
			}
			index = out.Index
		}
		if repeats != 4 || l.c.State().ActiveCount() != 1 {
			t.Errorf("got %d repeated outcomes and %d active mitigations, want 4 and 1", repeats, l.c.State().ActiveCount())
		}
		if got := l.entryCount() - before; got != 1 {
			t.Errorf("%d log entries, want 1", got)
		}
		out, err := l.c.Write(t.Context(), start("203.0.113.10/32", "same"))
		if err != nil || out.Decision.Verdict.Reason.Code != reason.RequestIDReused {
			t.Errorf("different request with the same ID = %+v, %v; want reason RequestIDReused", out.Decision.Verdict, err)
		}
	})
}

// TestRequestIDMatchesWithOrWithoutSuffix checks that a retry is recognized whether its request ID
// is "r" or "r-M1". The command line adds the suffix if it names several mitigations. A different
// request, or a different ID, does not count as a retry.
func TestRequestIDMatchesWithOrWithoutSuffix(t *testing.T) {
	// Mitigation M1 is extended twice: by a minute with the request ID first, and then by the
	// duration by with the request ID then.
	for _, tt := range []struct {
		name        string
		first, then policy.RequestID
		by          time.Duration
		repeated    bool
	}{
		{"with suffix, then without", "r-M1", "r", time.Minute, true},
		{"without suffix, then with", "r", "r-M1", time.Minute, true},
		{"with suffix twice", "r-M1", "r-M1", time.Minute, true},
		{"different request", "r-M1", "r", 2 * time.Minute, false},
		{"different ID", "q-M1", "r", time.Minute, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 1, nil).start()
				defer cl.stop()
				l := cl.leader()
				l.write(apply("a"))
				l.write(start("203.0.113.9/32", "start"))
				extend := func(id policy.RequestID, by time.Duration) Outcome {
					return l.write(Command{By: "operator/alice", RequestID: id, Request: &decide.ExtendRequest{ID: 1, By: by}})
				}
				if out := extend(tt.first, time.Minute); out.Repeated || out.Decision.Verdict.Reason.Code != reason.Extended {
					t.Fatalf("first extend = %+v, want reason Extended and not Repeated", out)
				}
				if out := extend(tt.then, tt.by); out.Repeated != tt.repeated || out.Decision.Verdict.Reason.Code != reason.Extended {
					t.Errorf("second extend: Repeated = %v, want %v; verdict = %+v, want reason Extended", out.Repeated, tt.repeated, out.Decision.Verdict)
				}
			})
		})
	}
}

// TestDecisionWithoutChangeWritesNoEntry checks that neither an apply of unchanged documents
// without a request ID nor a refused signal adds an entry to the raft log.
func TestDecisionWithoutChangeWritesNoEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		before := l.entryCount()
		for range 10 {
			// The documents are already applied, and no customer owns 198.51.100.1.
			l.write(apply(""))
			if v := l.report(signal("fnm", "x", 1, "198.51.100.1/32")); v[0].Kind != record.Refused {
				t.Fatalf("signal for an unowned target: verdict = %+v, want Refused", v[0])
			}
		}
		if got := l.entryCount() - before; got != 0 {
			t.Errorf("decisions without changes wrote %d log entries, want 0", got)
		}
	})
}

// TestSignalBatchIsCommittedAsOneLogEntry checks that 50 signals in one Report call, each of which
// starts a mitigation, are committed as a single log entry.
func TestSignalBatchIsCommittedAsOneLogEntry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		before := l.entryCount()
		var sigs []attack.Signal
		for i := range 50 {
			sigs = append(sigs, signal("fnm", string(rune('A'+i)), 1, "203.0.113."+itoa(10+i)+"/32"))
		}
		for i, v := range l.report(sigs...) {
			if v.Kind != record.Mitigated {
				t.Fatalf("signal %d: verdict = %+v, want Mitigated", i, v)
			}
		}
		if got := l.entryCount() - before; got != 1 {
			t.Errorf("50 signals of one report became %d entries, want 1", got)
		}
	})
}

// TestSignalDeduplicationSurvivesElections checks that each new leader merges a repeated signal
// into its existing mitigation, rejects conflicting and stale sequence numbers, and that an end
// signal still ends the mitigation.
func TestSignalDeduplicationSurvivesElections(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		s := signal("fnm", "dns", 5, "203.0.113.9/32")
		v := l.report(s)[0]
		if v.Kind != record.Mitigated {
			t.Fatalf("first signal: verdict = %+v, want Mitigated", v)
		}
		id := v.Mitigation
		for range 3 {
			cl.isolate(l)
			old := l
			l = cl.leader(old)
			cl.reconnect(old)
			for range 3 { // the first is evaluated against the state, the others use the cache
				if v := l.report(s)[0]; v.Kind != record.Merged || v.Mitigation != id {
					t.Errorf("repeated signal: verdict = %+v, want Merged into M%d", v, id)
				}
			}
			other := s
			other.Targets = []netip.Prefix{pfx("203.0.113.99/32")}
			if v := l.report(other)[0]; v.Reason.Code != reason.SeqConflict {
				t.Errorf("different signal with the same sequence number: verdict = %+v, want reason SeqConflict", v)
			}
			older := s
			older.Seq = 4
			if v := l.report(older)[0]; v.Reason.Code != reason.Stale {
				t.Errorf("older sequence number: verdict = %+v, want reason Stale", v)
			}
		}
		cl.waitForSync()
		if n := l.c.State().ActiveCount(); n != 1 {
			t.Errorf("%d mitigations, want 1", n)
		}
		end := s
		end.Seq, end.Kind = 6, attack.SignalEnd
		if v := l.report(end)[0]; v.Kind != record.Ended {
			t.Errorf("end signal: verdict = %+v, want Ended", v)
		}
		if n := l.c.State().ActiveCount(); n != 0 {
			t.Errorf("%d mitigations after the end, want 0", n)
		}
	})
}

// TestSequenceChecksApplyToRefusedSignals checks that conflicting and stale sequence numbers are
// detected even for refused signals, which are not in the log.
func TestSequenceChecksApplyToRefusedSignals(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		// No documents are applied yet, so no customer owns the target.
		s := signal("fnm", "x", 7, "198.51.100.1/32")
		if v := l.report(s)[0]; v.Kind != record.Refused {
			t.Fatalf("signal for an unowned target: verdict = %+v, want Refused", v)
		}
		other := s
		other.Targets = []netip.Prefix{pfx("198.51.100.2/32")}
		if v := l.report(other)[0]; v.Reason.Code != reason.SeqConflict {
			t.Errorf("different signal with the same sequence number: verdict = %+v, want reason SeqConflict", v)
		}
		older := s
		older.Seq--
		if v := l.report(older)[0]; v.Reason.Code != reason.Stale {
			t.Errorf("older sequence number: verdict = %+v, want reason Stale", v)
		}
		// After the inventory changes, the same signal must be evaluated again.
		docs := baseDocuments()
		docs[0].(*inventory.Customer).Official[0] = pfx("198.51.100.0/24")
		docs[0].(*inventory.Customer).Links = nil
		l.write(Command{By: operator, Request: &decide.ApplyRequest{Documents: docs}})
		if v := l.report(s)[0]; v.Kind != record.Mitigated {
			t.Errorf("after the inventory changed: verdict = %+v, want Mitigated", v)
		}
	})
}

// TestMitigationExpiresOnAllNodesDespiteSkew checks that every node withdraws a mitigation at the
// end of its 10-minute lifetime, even though two wall clocks are three hours off.
func TestMitigationExpiresOnAllNodesDespiteSkew(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		cl.nodes[1].skew.Store(int64(3 * time.Hour)) // wall clocks do not matter
		cl.nodes[2].skew.Store(int64(-3 * time.Hour))
		l := cl.leader()
		l.write(apply("a"))
		at := time.Now()
		m := l.write(start("203.0.113.9/32", "b")).Decision.Mitigations[0]
		time.Sleep(time.Second)
		for _, n := range cl.nodes {
			set, _ := n.speaker.get()
			if len(set.Routes) != 1 {
				t.Fatalf("%s announces %d rules, want 1", n.id, len(set.Routes))
			}
			left := time.Duration(set.Routes[0].NotAfter-n.speaker.elapsed()) - (10*time.Minute - time.Since(at))
			if left.Abs() > 200*time.Millisecond {
				t.Errorf("%s: the route's NotAfter is %s off the end of the lifetime, want within 200ms", n.id, left)
			}
		}
		time.Sleep(10*time.Minute - time.Since(at) + 500*time.Millisecond)
		for _, n := range cl.nodes {
			set, _ := n.speaker.get()
			got, _ := n.c.State().Mitigation(m.ID)
			if len(set.Routes) != 0 || got.Phase != record.Over || got.End != record.EndExpired {
				t.Errorf("%s after the lifetime: %d rules, End = %q; want 0 rules and an expired mitigation", n.id, len(set.Routes), got.End)
			}
		}
	})
}

// TestMitigationIsRenewedOnlyWhileAttackIsReported starts two mitigations and keeps reporting the
// attack of one. Only that one may outlive its lifetime, with about one renewal entry per half
// lifetime.
func TestMitigationIsRenewedOnlyWhileAttackIsReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		kept, left := signal("fnm", "kept", 1, "203.0.113.9/32"), signal("fnm", "left", 1, "203.0.113.10/32")
		l.report(kept, left)
		before := l.entryCount()
		for range 40 { // 20 minutes, twice the lifetime
			time.Sleep(30 * time.Second)
			l.report(kept)
		}
		s := l.c.State()
		if n := s.ActiveCount(); n != 1 {
			t.Errorf("%d mitigations are active, want 1 (the one that is still reported)", n)
		}
		// The leader also writes a lease entry every 30 s.
		leases := int(20 * time.Minute / (30 * time.Second))
		if got := l.entryCount() - before - leases; got < 3 || got > 8 {
			t.Errorf("got %d entries besides leases in 20 minutes, want 3 to 8 (one renewal per half lifetime)", got)
		}
	})
}

// TestLeaseIsRenewedOnlyWithLiveLeader checks that the nodes' leases are renewed while there is a
// leader, run down without a quorum, and are renewed again once a leader is elected.
func TestLeaseIsRenewedOnlyWithLiveLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, func(c *Config) { c.Lease = 10 * time.Minute }).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		time.Sleep(5 * time.Minute)
		for _, n := range cl.nodes {
			if got := n.c.Status().LeaseRemaining; got < 9*time.Minute || got > 10*time.Minute {
				t.Errorf("%s with a leader: LeaseRemaining = %s, want 9m to 10m", n.id, got)
			}
		}
		// From here on, there is no quorum.
		for _, n := range cl.nodes {
			cl.isolate(n)
		}
		set, _ := cl.nodes[0].speaker.get()
		time.Sleep(5 * time.Minute)
		for _, n := range cl.nodes {
			if got := n.c.Status().LeaseRemaining; got > 5*time.Minute+time.Second {
				t.Errorf("%s after 5m without a quorum: LeaseRemaining = %s, want at most 5m1s", n.id, got)
			}
		}
		if now, _ := cl.nodes[0].speaker.get(); now.LeaseUntil != set.LeaseUntil {
			t.Error("the speaker's LeaseUntil changed without a leader, want it unchanged")
		}
		for _, n := range cl.nodes {
			cl.reconnect(n)
		}
		cl.leader()
		time.Sleep(time.Second)
		for _, n := range cl.nodes {
			if got := n.c.Status().LeaseRemaining; got < 9*time.Minute {
				t.Errorf("%s after reconnecting: LeaseRemaining = %s, want at least 9m", n.id, got)
			}
		}
	})
}

// TestRestartedNodeAnnouncesNothingWithoutLeader checks that a node that restarts without a quorum
// loads its state but does not update its speaker. Once the other nodes return, all speakers are
// updated.
func TestRestartedNodeAnnouncesNothingWithoutLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		time.Sleep(time.Minute) // lets a lease entry persist the commit index
		digest := l.c.State().Digest()
		for _, n := range cl.nodes {
			cl.kill(n)
		}
		n := cl.nodes[0]
		cl.startNode(n)
		time.Sleep(10 * time.Minute)
		if n.c.State().ActiveCount() != 1 {
			t.Error("the restarted node did not load its state, want 1 active mitigation")
		}
		if _, sets := n.speaker.get(); sets != 0 || n.c.Status().CaughtUp {
			t.Errorf("without a leader: the speaker got %d updates, want 0 and CaughtUp false", sets)
		}
		// When the other nodes return, a leader is elected and the speakers are updated.
		cl.startNode(cl.nodes[1])
		cl.startNode(cl.nodes[2])
		cl.leader()
		cl.wait("all speakers to be updated", func() bool {
			for _, n := range cl.nodes {
				if _, sets := n.speaker.get(); sets == 0 {
					return false
				}
			}
			return true
		})
		cl.waitForSync()
		if n.c.State().Digest() == digest {
			t.Error("the state is unchanged after the outage, want the mitigation to have expired")
		}
	})
}

// TestRestartedFollowerUpdatesSpeakerPromptly checks that a restarted follower updates its speaker
// without waiting for the next regular lease, and that the first update already has all current
// rules.
func TestRestartedFollowerUpdatesSpeakerPromptly(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		n := cl.others(l)[0]
		cl.kill(n)
		for i := range 200 { // more entries than fit into one AppendEntries
			l.write(start("203.0.113."+itoa(10+i)+"/32", ""))
		}
		time.Sleep(5 * time.Second)
		at := time.Now()
		cl.startNode(n)
		var updates []recordedSet
		n.speaker.mu.Lock()
		n.speaker.history = &updates
		n.speaker.mu.Unlock()
		cl.wait("the speaker to be updated", func() bool { _, sets := n.speaker.get(); return sets > 0 })
		if d := time.Since(at); d > 5*time.Second {
			t.Errorf("the first speaker update took %s, want at most 5s", d)
		}
		n.speaker.mu.Lock()
		defer n.speaker.mu.Unlock()
		if rules := len(updates[0].set.Routes); rules != 200 {
			t.Errorf("the first speaker update has %d rules, want 200", rules)
		}
	})
}

// TestBarrierFailsOnPartitionedLeader checks that Barrier fails on a partitioned leader, even
// before that node notices that it has lost its quorum. Its state may be stale, because another
// leader may accept writes.
func TestBarrierFailsOnPartitionedLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		cl.isolate(l)
		synctest.Wait() // a response still in flight would count for raft's VerifyLeader
		if !l.c.Status().Leader {
			t.Fatal("the partitioned node has already stepped down, want it to still consider itself the leader")
		}
		if err := l.c.Barrier(t.Context()); err == nil {
			t.Error("Barrier on a leader without a quorum = nil, want an error")
		}
		l2 := cl.leader(l)
		l2.write(start("203.0.113.9/32", "b"))
		if err := l.c.Barrier(t.Context()); err == nil {
			t.Errorf("Barrier on the old leader = nil with %d active mitigations, want an error", l.c.State().ActiveCount())
		}
		if err := l2.c.Barrier(t.Context()); err != nil || l2.c.State().ActiveCount() != 1 {
			t.Errorf("Barrier on the new leader = %v with %d active mitigations, want nil and 1", err, l2.c.State().ActiveCount())
		}
	})
}
