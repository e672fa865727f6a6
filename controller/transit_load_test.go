package controller

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// applyWithUpstreamStep returns a command that applies the base documents with an upstream provider
// of 10 Gbps capacity, and a policy that escalates to an upstream blackhole after a minute.
func applyWithUpstreamStep() Command {
	docs := append(baseDocuments(), &inventory.Router{
		Name: "up", Group: "up", Address: netip.MustParseAddr("127.0.0.31"), ASN: 65001, Profile: "frr", MaxPrefix: 100, Carries: wanted.Upstream,
		DiscardIPv4: netip.MustParseAddr("192.0.2.1"),
	}, &inventory.Upstream{
		Name: "transit", ASN: 65010, Routers: []inventory.UpstreamRouter{{Router: "up"}}, Capacity: 10e9 / 8, Tag: "65001:9001", Communities: []string{"65535:666"},
	})
	docs[2] = &inventory.Policy{Name: "all", Lifetime: 10 * time.Minute, Ladder: []inventory.Step{
		{Action: attack.Action{Kind: attack.Discard}}, {Action: attack.AskUpstream("transit"), After: time.Minute},
	}}
	return Command{By: operator, Reason: "test", RequestID: "a", Request: &decide.ApplyRequest{Documents: docs}}
}

// reportLoad reports the inbound load from the upstream provider to n, as a share of the link
// capacity.
func (n *node) reportLoad(share float64) {
	n.c.ReportLoad(record.LinkLoad{Upstream: "transit", Rate: flowspec.BytesPerSecond(share * 10e9 / 8), Source: "flows"})
}

// upstreamRouteCount returns the number of upstream blackhole routes at the node's speaker whose
// deadline is more than the given duration away.
func (n *node) upstreamRouteCount(longer time.Duration) int {
	set, _ := n.speaker.get()
	count := 0
	for _, r := range set.Routes {
		if r.Kind == wanted.Upstream && r.NotAfter > n.speaker.elapsed()+wanted.Instant(longer) {
			count++
		}
	}
	return count
}

// TestUpstreamBlackholeStartsOnSaturationAndPersists checks that an escalation to an upstream
// blackhole waits until the link is reported as full. The blackhole then stays for 30 minutes,
// beyond the lifetime and across a leader change, and is lifted to test whether the attack
// continues. If the link fills again during that test, the blackhole returns for twice as long.
func TestUpstreamBlackholeStartsOnSaturationAndPersists(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithUpstreamStep())
		sig := signal("fnm", "a", 1, "203.0.113.9/32")
		for range 5 {
			l.report(sig)
			l.reportLoad(0.5)
			time.Sleep(30 * time.Second)
		}
		if l.stepOf(1) != 0 {
			t.Fatal("M1 escalated to the upstream at 50 percent link load, want step 0")
		}
		l.report(sig)
		at := time.Now()
		l.reportLoad(0.95)
		cl.wait("M1 to escalate", func() bool { return l.stepOf(1) == 1 })
		if d := time.Since(at); d > 200*time.Millisecond {
			t.Errorf("M1 escalated %s after the link was full, want at most 200ms", d)
		}
		begun := time.Now()
		cl.waitForSync()
		for _, n := range cl.nodes {
			cl.wait("the upstream route on "+n.id, func() bool { return n.upstreamRouteCount(30*time.Minute-time.Second) == 1 })
		}
		cl.kill(l)
		l2 := cl.leader(l)
		time.Sleep(time.Until(begun.Add(30*time.Minute - time.Second)))
		if l2.upstreamRouteCount(0) != 1 {
			t.Fatalf("1s before the hold ends: %d upstream routes, want 1", l2.upstreamRouteCount(0))
		}
		cl.wait("the blackhole to be lifted as a probe", func() bool { return l2.stepOf(1) == 0 && l2.upstreamRouteCount(0) == 0 })
		time.Sleep(time.Minute)
		l2.report(sig)
		l2.reportLoad(0.95)
		cl.wait("M1 to escalate again", func() bool { return l2.stepOf(1) == 1 })
		if m, _ := l2.c.State().Mitigation(1); m.Hold.For != time.Hour {
			t.Errorf("Hold.For = %s, want 1h", m.Hold.For)
		}
	})
}

// TestFilteredFloodIsNotBlackholed checks that a circuit which stays full causes a blackhole only for
// a flood that still arrives although the provider has its rules.
func TestFilteredFloodIsNotBlackholed(t *testing.T) {
	// If unseen is true, the signals after the first two only renew the mitigation, because the
	// detector no longer sees the flood. want is the final step: 0 is the discard, and 1 the
	// upstream blackhole.
	for unseen, want := range map[bool]int{false: 1, true: 0} {
		faketime.Test(t, func(t *testing.T) {
			cl := newCluster(t, 1, nil).start()
			defer cl.stop()
			l := cl.leader()
			command := applyWithUpstreamStep()
			apply := command.Request.(*decide.ApplyRequest)
			apply.Documents[len(apply.Documents)-1].(*inventory.Upstream).FlowSpec = []string{"peer"}
			apply.Documents = append(apply.Documents, &inventory.Router{
				Name: "peer", Group: "edge", Address: netip.MustParseAddr("127.0.0.41"), ASN: 65010, Profile: "bird", MaxPrefix: 100,
				Validation: inventory.ValidationDisabled, Provider: true,
			})
			l.write(command)
			sig := signal("fnm", "a", 1, "203.0.113.9/32")
			sig.BitsPerSecond = 4e9
			for i := range 8 {
				sig.Seq++
				sig.RenewOnly = unseen && i > 1
				l.report(sig)
				l.reportLoad(1)
				time.Sleep(10 * time.Second)
			}
			if got := l.stepOf(1); got != want {
				t.Errorf("with a flood that is no longer seen = %v: step = %d, want %d", unseen, got, want)
			}
		})
	}
}

// TestUpstreamBlackholesStartWithLargestAttack checks that the leader requests an upstream
// blackhole for the largest attack first, and for the next one a few seconds later. After two
// blackholes, it continues only once the link has been reported as not full.
func TestUpstreamBlackholesStartWithLargestAttack(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithUpstreamStep())
		// The attacks become M1, M2 and M3, with 2, 4 and 3 Gbps.
		var sigs []attack.Signal
		for i, host := range []string{"203.0.113.9/32", "203.0.113.40/32", "203.0.113.90/32"} {
			sig := signal("fnm", itoa(i), 1, host)
			sig.BitsPerSecond = []float64{2e9, 4e9, 3e9}[i]
			sigs = append(sigs, sig)
		}
		l.report(sigs...)
		time.Sleep(time.Minute)
		var order []record.MitigationID
		var times []time.Duration
		begin := time.Now()
		// For 30 s, report the attacks and a full link every second. After 20 s, one report shows
		// the link half empty.
		for tick := range 300 {
			if tick == 200 {
				if len(order) != 2 {
					t.Fatalf("while the link stayed full: blackholed %v, want 2 mitigations", order)
				}
				l.reportLoad(0.5)
			}
			if time.Since(begin)%time.Second == 0 {
				l.report(sigs...)
				l.reportLoad(1)
			}
			time.Sleep(100 * time.Millisecond)
			for id := record.MitigationID(1); id <= 3; id++ {
				if m, _ := l.c.State().Mitigation(id); m.Step == 1 && !slices.Contains(order, id) {
					order, times = append(order, id), append(times, time.Since(begin).Round(time.Second))
				}
			}
		}
		if diff := cmp.Diff([]record.MitigationID{2, 3, 1}, order); diff != "" {
			t.Fatalf("order in which the mitigations were blackholed (-want +got):\n%s", diff)
		}
		if d := times[1] - times[0]; d < 5*time.Second || d > 7*time.Second || times[2] > 22*time.Second {
			t.Errorf("escalation times = %v, want the second 5s to 7s after the first, and the third within 22s", times)
		}
	})
}

// TestUpstreamBlackholeDependsOnTotalAttackRate checks that no upstream blackhole is requested
// while the attacks together are only a small part of a full link. The step follows promptly once
// another attack raises the total or has an unknown rate.
func TestUpstreamBlackholeDependsOnTotalAttackRate(t *testing.T) {
	// The first two attacks have 200 Mbps each on a link of 10 Gbps. Each row describes the third
	// attack.
	for _, row := range []struct {
		name, host string
		rate       float64 // in bits per second
		byHand     bool    // whether an operator starts the mitigation
	}{
		{"on a third address", "203.0.113.40/32", 2e8, false},
		{"of unknown size", "203.0.113.40/32", 0, false},
		{"of unknown size on the same address", "203.0.113.9/32", 0, false},
		{"mitigated by an operator", "203.0.113.40/32", 0, true},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 1, nil).start()
				defer cl.stop()
				l := cl.leader()
				l.write(applyWithUpstreamStep())
				sigs := []attack.Signal{signal("fnm", "a", 1, "203.0.113.9/32"), signal("fnm", "b", 1, "203.0.113.9/32"), signal("fnm", "c", 1, row.host)}
				for i, rate := range []float64{2e8, 2e8, row.rate} {
					sigs[i].BitsPerSecond = rate
				}
				l.report(sigs[:2]...)
				time.Sleep(time.Minute)
				l.report(sigs[0])
				l.reportLoad(1)
				cl.wait("the step to be blocked", func() bool {
					m, _ := l.c.State().Mitigation(1)
					return strings.Contains(m.Blocked.Text, "at most 400Mbps of the 10Gbps")
				})
				if row.byHand {
					l.write(start(row.host, "by hand"))
				} else {
					l.report(sigs[2])
				}
				begin := time.Now()
				cl.wait("M1 to escalate", func() bool { return l.stepOf(1) == 1 })
				if d := time.Since(begin); d > 2*renewEvery {
					t.Errorf("M1 escalated after %s, want at most %s", d, 2*renewEvery)
				}
			})
		})
	}
}

// TestLinkLoadsExpireAndAreBounded checks that a node keeps the latest load of each upstream and
// source for two minutes of its own clock, and keeps at most maxLoads of them.
func TestLinkLoadsExpireAndAreBounded(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(applyWithUpstreamStep())
		l.skew.Store(int64(time.Hour))
		begin := time.Now().Add(time.Hour)
		load := func(source string, rate flowspec.BytesPerSecond, at time.Time) record.LinkLoad {
			return record.LinkLoad{Upstream: "transit", Source: source, Rate: rate, At: at}
		}
		expect := func(want ...record.LinkLoad) {
			t.Helper()
			for i := range want { // no link is full, and Relieved is in log time
				want[i].Relieved = want[i].At.Add(-time.Hour)
			}
			if diff := cmp.Diff(want, l.c.Loads()); diff != "" {
				t.Errorf("Loads() (-want +got):\n%s", diff)
			}
		}
		l.c.ReportLoad(load("tap", 1, time.Time{}))
		l.c.ReportLoad(load("flows", 2, begin.Add(-time.Minute)))
		// This timestamp is in the future, so the node replaces it with its current time.
		l.c.ReportLoad(load("tap", 3, begin.Add(time.Minute)))
		expect(load("flows", 2, begin.Add(-time.Minute)), load("tap", 3, begin))
		time.Sleep(61 * time.Second)
		expect(load("tap", 3, begin))
		time.Sleep(time.Minute)
		expect()
		for i := range 2 * maxLoads {
			l.c.ReportLoad(load(fmt.Sprint(i), 1, time.Time{}))
			if i%100 == 0 {
				time.Sleep(time.Millisecond)
			}
		}
		if all := l.c.Loads(); len(all) != maxLoads || !slices.ContainsFunc(all, func(x record.LinkLoad) bool { return x.Source == fmt.Sprint(2*maxLoads-1) }) {
			t.Errorf("Loads() returned %d loads, want %d including the newest (source %d)", len(all), maxLoads, 2*maxLoads-1)
		}
	})
}
