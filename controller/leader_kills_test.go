package controller

import (
	"context"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// leaderKiller is a cluster whose leader is repeatedly killed during writes.
type leaderKiller struct {
	*cluster
	t       *testing.T
	acked   map[policy.RequestID]record.MitigationID
	n       int // writes tried
	unknown int // writes with an unknown outcome
	ended   int
	gaps    []time.Duration // from each kill to the next completed write
	absent  int             // rules that were acknowledged but not announced
}

// writeResult is the result of one write.
type writeResult struct {
	id  policy.RequestID
	out Outcome
	err error
}

// keptRules is the number of rules that stay active. Older ones are withdrawn, so that the cost of
// a kill does not grow during a long run.
const keptRules = 64

func (k *leaderKiller) nextCommand() Command {
	k.n++
	n := k.n
	cmd := start("10."+itoa(n>>16&255)+"."+itoa(n>>8&255)+"."+itoa(n&255)+"/32", policy.RequestID("w"+itoa(n)))
	cmd.Request.(*decide.StartRequest).Lifetime = 24 * time.Hour
	return cmd
}

func (k *leaderKiller) recordResult(r writeResult) {
	switch {
	case r.err != nil:
		k.unknown++
	case r.out.Decision.Verdict.Kind != record.Mitigated:
		k.t.Fatalf("write %s: verdict = %+v, want Mitigated", r.id, r.out.Decision.Verdict)
	default:
		k.acked[r.id] = r.out.Decision.Mitigations[0].ID
	}
}

// kill sends writes to the leader, kills it after the given delay, and restarts it once the next
// leader has completed a write.
func (k *leaderKiller) kill(after time.Duration) {
	l := k.leader()
	stopped := make(chan struct{})
	results := make(chan writeResult, 16)
	go func() { // writes until the leader is gone
		defer close(stopped)
		for len(results) <= 8 {
			cmd := k.nextCommand()
			out, err := l.c.Write(context.Background(), cmd)
			results <- writeResult{cmd.RequestID, out, err}
			if err != nil {
				return
			}
			time.Sleep(time.Millisecond)
		}
	}()
	time.Sleep(after)
	killed, watched := time.Now(), k.recordSurvivors(l)
	k.isolate(l)
	<-stopped
	k.cluster.kill(l)
	close(results)
	for r := range results {
		k.recordResult(r)
	}
	next := k.leader(l)
	cmd := k.nextCommand()
	out, err := next.c.Write(context.Background(), cmd)
	k.gaps = append(k.gaps, time.Since(killed))
	k.recordResult(writeResult{cmd.RequestID, out, err})
	k.startNode(l)
	k.countAbsentRules(watched, next)
	k.prune(next)
}

// recordSurvivors starts recording the Sets of all nodes except l, and returns the recorded nodes.
func (k *leaderKiller) recordSurvivors(l *node) (watched []*node) {
	for _, n := range k.others(l) {
		if _, sets := n.speaker.get(); sets == 0 {
			continue // just restarted, so it announces nothing until it has caught up
		}
		n.speaker.mu.Lock()
		n.speaker.history = &[]recordedSet{{set: n.speaker.set}}
		n.speaker.mu.Unlock()
		watched = append(watched, n)
	}
	return watched
}

// countAbsentRules adds to k.absent the active rules that a watched node does not announce, or
// temporarily stopped announcing during the election.
func (k *leaderKiller) countAbsentRules(watched []*node, l *node) {
	for _, n := range watched {
		k.wait(n.id+" to announce the leader's state", func() bool {
			set, _ := n.speaker.get()
			return set.Revision >= uint64(l.c.State().Index())
		})
		n.speaker.mu.Lock()
		past := *n.speaker.history
		n.speaker.history = nil
		n.speaker.mu.Unlock()
		first, last := keysOf(past[0].set), keysOf(past[len(past)-1].set)
		for key := range l.c.State().Routes() {
			// The mitigations of these routes are still active, so the routes must have been
			// announced throughout.
			if !last[key] {
				k.absent++
			}
			for _, p := range past[1:] {
				if first[key] && !keysOf(p.set)[key] {
					k.absent++
				}
			}
		}
	}
}

func keysOf(set wanted.Set) map[flowspec.Key]bool {
	out := make(map[flowspec.Key]bool, len(set.Routes))
	for i := range set.Routes {
		out[set.Routes[i].Rule.Match.Key()] = true
	}
	return out
}

// prune withdraws the oldest mitigations until keptRules remain.
func (k *leaderKiller) prune(l *node) {
	for m := range l.c.State().Active() {
		if l.c.State().ActiveCount() <= keptRules {
			return
		}
		k.ended++
		if _, err := l.c.Write(context.Background(), Command{By: operator, Request: &decide.WithdrawRequest{ID: m.ID}}); err != nil {
			k.t.Fatal(err)
		}
	}
}

// check verifies that no acknowledged write was lost, that no rule was absent, and that all nodes
// have the same state.
func (k *leaderKiller) check() {
	l := k.leader()
	k.waitForSync()
	lost := 0
	for id, m := range k.acked {
		if r, ok := l.c.State().Result(id); !ok || len(r.Mitigations) != 1 || r.Mitigations[0] != m {
			lost++
		}
	}
	if lost > 0 || k.absent > 0 {
		k.t.Errorf("%d of %d acknowledged writes are lost and %d rules were absent, want none of either", lost, len(k.acked), k.absent)
	}
	want := l.c.State().Digest()
	time.Sleep(time.Second)
	for _, n := range k.nodes {
		if n.c.State().Digest() != want {
			k.t.Errorf("%s: state digest differs from the leader's, want them equal", n.id)
		}
		if set, _ := n.speaker.get(); len(set.Routes) != l.c.State().ActiveCount() {
			k.t.Errorf("%s announces %d rules, want %d", n.id, len(set.Routes), l.c.State().ActiveCount())
		}
	}
}

// killLeaders kills the leader of a three-node cluster the given number of times, using the named
// timing profile.
func killLeaders(t *testing.T, profile string, kills int) *leaderKiller {
	k := &leaderKiller{acked: make(map[policy.RequestID]record.MitigationID)}
	faketime.Test(t, func(t *testing.T) {
		timing, ok := TimingProfile(profile)
		if !ok {
			t.Fatalf("TimingProfile(%q) not found", profile)
		}
		// Comparing the states every few virtual seconds would take most of the real time.
		k.t, k.cluster = t, newCluster(t, 3, func(c *Config) { c.SnapshotEvery, c.Timing, c.CheckInterval = 64, timing, time.Minute }).start()
		defer k.stop()
		docs := baseDocuments()
		docs[0].(*inventory.Customer).Official[0] = pfx("10.0.0.0/8")
		docs[0].(*inventory.Customer).Links = nil
		k.leader().write(Command{By: operator, Request: &decide.ApplyRequest{Documents: docs}})
		for i := range kills {
			k.kill(time.Duration(i%7) * time.Millisecond)
		}
		k.check()
	})
	return k
}

// TestLeaderKillsLoseNoWriteOrRule kills the leader 30 times during writes, and checks that no
// acknowledged write is lost and no surviving node stops announcing a rule. It is a short version
// of TestPropertyLeaderKills for the race detector.
func TestLeaderKillsLoseNoWriteOrRule(t *testing.T) { killLeaders(t, TimingLAN, 30) }
