package integration_test

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// TestRoutersKeepRulesWhenLeaderIsKilled kills the leader while mitigations are active. No router
// may lose a rule at any time, writes must succeed again (the budget is 10 s), and the restarted
// node must catch up.
func TestRoutersKeepRulesWhenLeaderIsKilled(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	c.as("detector").signal("send", "--attack", "a", "--target", "203.0.113.10", "--vector", "dns_amplification")
	operator := c.as("operator")
	operator.startMitigation("--target", "203.0.113.0/29", "--discard")
	operator.startMitigation("--target", "2001:db8:a:2::/64", "--match", "proto udp len 1000-1500", "--rate", "8Mbps")
	wanted := []string{
		"dst 203.0.113.10/32 proto udp sport 53 => discard",
		"dst 203.0.113.10/32 proto udp frag any:is-fragment => discard",
		// The /29 loses its upper half, which is the link 203.0.113.4/30.
		"dst 203.0.113.0/30 => discard",
		"dst 2001:db8:a:2::/64 proto udp len 1000-1500 => rate 8Mbps",
	}
	c.waitTables(wanted, c.members...)
	rules := parseRules(t, wanted)

	// From here until w.stop, the test fails if a router lacks one of these rules.
	w := watchTables(t, c.routers, rules)
	old := c.leader()
	killed := time.Now()
	old.process.Kill()

	// Write right after the kill. The command retries until there is a new leader.
	survivors := remaining(c.members, old)
	id := c.asOn(survivors, "operator").startMitigation("--target", "203.0.113.201", "--discard")
	gap := time.Since(killed)
	const later = "dst 203.0.113.201/32 => discard"
	c.waitTables(append(wanted, later), survivors...)
	t.Logf("leader %s killed: the next write was answered %v later", old.id, gap.Round(time.Millisecond))
	if gap > 10*time.Second {
		overBudget(t, "the first write after the kill took %v, want at most 10s", gap)
	}
	if now := c.leader(); now == old {
		t.Errorf("the leader is still the killed node %s, want another node", old.id)
	}

	w.waitPolls(1) // Every table is read while the node is dead.

	// Restart the killed node. It must catch up, announce all rules and accept a write.
	c.start(old)
	c.waitSessions(c.members...)
	c.waitTables(append(wanted, later), c.members...)
	eventually(t, "the killed node has caught up", func(context.Context) error {
		var s clusterStatus
		c.as("viewer").status(&s)
		for _, n := range s.Nodes {
			if !n.Answered || !n.Serving || n.AppliedIndex != s.Nodes[0].AppliedIndex {
				return fmt.Errorf("got the status %+v, want all nodes serving at the same applied index", s)
			}
		}
		return nil
	})
	c.asOn([]*member{old}, "operator").mustRun("mitigation", "withdraw", id, "--reason", "through the node that was killed")
	c.waitTables(wanted, c.members...)

	w.waitPolls(4)
	w.stop()
	for _, r := range rules {
		if gaps := c.witness.AbsentIntervals(r.Match.Key()); len(gaps) > 0 {
			t.Errorf("the witness router lost %s during %v, want no gap", r, gaps)
		}
	}
	c.checkAnnouncedDestinations()
}

// TestNewActionWinsByMEDOverStalledNode suspends the node with the lowest router ID while a rule's
// action changes from a rate limit to discard. The routers keep that node's path with the old
// action, but must select the new action because its MED is lower. Without the MED, the lowest
// router ID would win.
func TestNewActionWinsByMEDOverStalledNode(t *testing.T) {
	t.Parallel()
	c := startInteropCluster(t, "in-process")
	held := c.members[0]
	others := remaining(c.members, held)
	const match, mild, severe = "proto udp dport 4500", "dst 203.0.113.10/32 proto udp dport 4500 => rate 8Mbps", "dst 203.0.113.10/32 proto udp dport 4500 => discard"
	c.as("operator").startMitigation("--target", "203.0.113.10", "--match", match, "--rate", "8Mbps")
	c.waitTables([]string{mild}, c.members...)

	held.process.Signal(syscall.SIGSTOP)
	t.Cleanup(func() { held.process.Signal(syscall.SIGCONT) })
	c.asOn(others, "operator").startMitigation("--target", "203.0.113.10", "--match", match, "--discard")
	rules := parseRules(t, []string{mild, severe})
	asked := 0
	for _, r := range c.routers {
		want := append(expectedPaths(r, rules[:1], []*member{held}), expectedPaths(r, rules[1:], others)...)
		eventually(t, r.Name()+" has paths with both actions", func(ctx context.Context) error {
			got, err := r.Table(ctx)
			if err != nil {
				return err
			}
			if diff := cmp.Diff(want, got, anyOrder()...); diff != "" {
				return fmt.Errorf("router's table (-want +got):\n%s", diff)
			}
			return nil
		})
		chooser, ok := r.(interface {
			Best(context.Context) ([]routers.Seen, error)
		})
		if !ok {
			continue
		}
		asked++
		best, err := chooser.Best(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if len(best) != 1 || best[0].From == held.address || cmp.Diff(r.Shown(rules[1]), best[0].Rule) != "" {
			t.Errorf("%s selected %+v, want only %s from a node other than %s", r.Name(), best, rules[1], held.id)
		}
	}
	if asked == 0 {
		t.Error("no router reports its best path, want at least one")
	}
	if best, ok := c.witness.Table().Best(rules[1].Match.Key()); !ok || !best.Rule.Actions[0].Discards() {
		t.Errorf("the witness router's best path = %+v, want one that discards", best)
	}

	held.process.Signal(syscall.SIGCONT)
	c.waitTables([]string{severe}, c.members...)
	c.checkAnnouncedDestinations()
}

// remaining returns the given members, except for the one in the argument without.
func remaining(all []*member, without *member) []*member {
	var out []*member
	for _, m := range all {
		if m != without {
			out = append(out, m)
		}
	}
	return out
}

// tableWatch polls the routers' tables continuously.
type tableWatch struct {
	t      *testing.T
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu    sync.Mutex     // guards polls
	polls map[string]int // by router
}

// watchTables starts polling every router's table, and fails the test whenever a router has no path
// for one of the given rules.
func watchTables(t *testing.T, routers []routers.Router, rules []flowspec.Rule) *tableWatch {
	ctx, cancel := context.WithCancel(context.Background())
	w := &tableWatch{t: t, cancel: cancel, polls: make(map[string]int)}
	t.Cleanup(w.stop)
	for _, r := range routers {
		if _, witness := r.(witnessRouter); witness {
			continue // the witness records every change, so it needs no polling
		}
		w.mu.Lock()
		w.polls[r.Name()] = 0
		w.mu.Unlock()
		w.wg.Go(func() {
			for w.poll(ctx, r, rules) {
				continue
			}
		})
	}
	return w
}

// poll reads the table of r once, and reports whether polling should continue.
func (w *tableWatch) poll(ctx context.Context, r routers.Router, rules []flowspec.Rule) bool {
	if err := sleep.For(ctx, 10*time.Millisecond); err != nil {
		return false
	}
	seen, err := r.Table(ctx)
	if ctx.Err() != nil {
		return false
	}
	if err != nil {
		w.t.Errorf("%s: %v", r.Name(), err)
		return false
	}
	have := make(map[string]bool)
	for _, s := range seen {
		have[s.Rule.String()] = true
	}
	complete := true
	for _, rule := range rules {
		if !have[r.Shown(rule).String()] {
			w.t.Errorf("%s has no path for %s at %s, want the rule present at all times", r.Name(), rule, time.Now().Format(time.RFC3339Nano))
			complete = false // stop polling, so that the failure is reported once
		}
	}
	w.mu.Lock()
	w.polls[r.Name()]++
	w.mu.Unlock()
	return complete
}

func (w *tableWatch) stop() {
	w.cancel()
	w.wg.Wait()
}

// waitPolls waits until every router has been polled n more times. A fixed time would not be
// enough, because FRR's shell takes half a second per poll, and more on a busy machine.
func (w *tableWatch) waitPolls(n int) {
	w.t.Helper()
	w.mu.Lock()
	before := maps.Clone(w.polls)
	w.mu.Unlock()
	eventually(w.t, "all routers are polled", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		for name, count := range w.polls {
			if count < before[name]+n {
				return fmt.Errorf("%s was polled %d more times, want %d", name, count-before[name], n)
			}
		}
		return nil
	})
}

// TestNewLinkSplitsActiveRuleWithoutGap adds a link inside the target of an active mitigation. The
// rule must be replaced by narrower rules around the link, and each session must announce those
// before it withdraws the wide rule. Afterwards no rule may cover the link.
func TestNewLinkSplitsActiveRuleWithoutGap(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const whole = "dst 203.0.113.128/25 proto udp => discard"
	c.as("operator").startMitigation("--target", "203.0.113.128/25", "--match", "proto udp", "--discard")
	c.waitTables([]string{whole}, c.members...)
	before := len(c.witness.Updates())

	const state = "state: in-use}\n"
	link := netip.MustParsePrefix("203.0.113.200/30")
	changed := strings.Replace(inventory, state, state+"  - {prefix: 203.0.113.200/30, pe: pe1, interface: xe-0/0/9, "+state, 1)
	c.as("admin").mustRun("apply", "-f", c.write("inventory.yaml", changed), "--reason", "a new link")
	pieces := []string{
		"dst 203.0.113.128/26 proto udp => discard",
		"dst 203.0.113.192/29 proto udp => discard",
		"dst 203.0.113.204/30 proto udp => discard",
		"dst 203.0.113.208/28 proto udp => discard",
		"dst 203.0.113.224/27 proto udp => discard",
	}
	c.waitTables(pieces, c.members...)
	c.checkAnnouncedDestinations()

	// Replay the witness router's UPDATEs for each session. After each one, every attacked address
	// outside the link must still be covered.
	attacked := netip.MustParsePrefix("203.0.113.128/25")
	tables := make(map[receiver.SessionID]map[flowspec.Key]netip.Prefix)
	cuts := 0
	for i, u := range c.witness.Updates() {
		table := tables[u.Session]
		if table == nil {
			table = make(map[flowspec.Key]netip.Prefix)
			tables[u.Session] = table
		}
		for _, r := range u.Announced {
			d, _ := r.Rule.Match.Destination()
			table[r.Key] = d
		}
		for _, k := range u.Withdrawn {
			delete(table, k)
			cuts++
		}
		if i < before {
			continue
		}
		for a := attacked.Addr(); attacked.Contains(a); a = a.Next() {
			if !link.Contains(a) && !covers(table, a) {
				t.Fatalf("update %d leaves %s without a rule on session %d: %v", u.Seq, a, u.Session, table)
			}
		}
	}
	if len(tables) != len(c.members) || cuts != len(c.members) {
		t.Errorf("the witness saw %d sessions withdraw %d rules, want %d of each", len(tables), cuts, len(c.members))
	}
	for id, table := range tables {
		for a := link.Addr(); link.Contains(a); a = a.Next() {
			if covers(table, a) {
				t.Errorf("session %d has a rule that covers the link address %s, want none", id, a)
			}
		}
	}
}

func covers(table map[flowspec.Key]netip.Prefix, a netip.Addr) bool {
	for _, p := range table {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
