package upstream_test

import (
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/flowstest"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestUpstreamLoadIsIngressTrafficOfLastMinute checks that the watcher reports the ingress traffic
// of the last minute as the upstream's load. It reports a possibly understated load only if that
// load already shows the links as full.
func TestUpstreamLoadIsIngressTrafficOfLastMinute(t *testing.T) {
	t.Parallel()
	// entered returns a row with one minute of 1,000-byte packets at the given rate on the wire.
	entered := func(gigabits float64) flow.Row {
		// Ethernet framing adds 38 bytes to each packet.
		packets := uint64(gigabits * 1e9 / 8 * 60 / 1038)
		return flow.Row{Exporter: "edge1.example.net", Input: "ae20.0", Packets: packets, Bytes: 1000 * packets, Samples: packets / 1000, Rate: 1000}
	}
	with := func(r flow.Row, change func(*flow.Row)) flow.Row {
		change(&r)
		return r
	}
	for _, row := range []struct {
		name    string
		iface   string
		rows    []flow.Row
		setup   func(*flowstest.Store)
		want    string        // empty if no load is reported
		spread  time.Duration // the period that one file of the store covers
		problem string
	}{
		{name: "full", iface: "ae20", rows: []flow.Row{entered(97)}, want: "97Gbps"},
		{name: "not full", iface: "ae20", rows: []flow.Row{entered(40), with(entered(50), func(r *flow.Row) { r.Input = "ae21" })}, want: "40Gbps"},
		{
			name: "full of small packets", iface: "ae20", want: "95Gbps",
			rows: []flow.Row{{Exporter: "edge1", Input: "ae20", Packets: 8.482e9, Bytes: 46 * 8.482e9, Samples: 1, Rate: 1}},
		},
		{name: "a router by its address", iface: "ae20", rows: []flow.Row{with(entered(97), func(r *flow.Row) { r.Exporter = "192.0.2.11" })}, want: "97Gbps"},
		{name: "a router of another name", iface: "core7 512", rows: []flow.Row{with(entered(97), func(r *flow.Row) { r.Exporter, r.Input = "core7", "512" })}, want: "97Gbps"},
		{name: "no flows on that interface", iface: "ae99", rows: []flow.Row{entered(97)}, problem: "no inbound flows on ae99 of edge1-transit"},
		{name: "unknown sampling rate", iface: "ae20", rows: []flow.Row{with(entered(40), func(r *flow.Row) { r.Rate = 0 })}, problem: "edge1-transit does not export its sampling rate to the flow store"},
		{name: "full despite an unknown sampling rate", iface: "ae20", rows: []flow.Row{with(entered(91), func(r *flow.Row) { r.Rate = 0 })}, want: "91Gbps"},
		{name: "more than the links carry", iface: "ae20", rows: []flow.Row{entered(300)}, problem: "more than twice the capacity of 100Gbps"},
		{
			name: "a store that does not know interfaces", iface: "ae20", rows: []flow.Row{entered(40)}, problem: "does not record the ingress router and interface",
			setup: func(s *flowstest.Store) { s.OmitColumns(flow.Input) },
		},
		{name: "full, by a file of five minutes", iface: "ae20", rows: []flow.Row{entered(97)}, spread: 5 * time.Minute, want: "97Gbps"},
		{name: "not full, by a file of five minutes", iface: "ae20", rows: []flow.Row{entered(40)}, spread: 5 * time.Minute, problem: "start nfcapd with -t 60"},
		{name: "nothing by that interface, by a file of five minutes", iface: "ae99", rows: []flow.Row{entered(97)}, spread: 5 * time.Minute, problem: "no inbound flows on ae99"},
		{name: "a store that is empty", iface: "ae20", problem: "nfcapd writes a file each minute with -t 60"},
		{name: "a store that fails", iface: "ae20", setup: func(s *flowstest.Store) { s.Fail(errors.New("input/output error")) }, problem: "input/output error"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				store := &flowstest.Store{}
				store.SetSpread(row.spread)
				for _, r := range row.rows {
					r.Time = time.Now().Add(30 * time.Second)
					store.Add(r)
				}
				if row.setup != nil {
					row.setup(store)
				}
				c := newCluster(t, time.Now(), transit("transit-a", row.iface), &inventory.Router{Name: "edge1", Address: netip.MustParseAddr("192.0.2.11")})
				w := startWatcher(t, upstream.Deps{Cluster: c.Node("n1"), Store: store})
				// The flows are in the first minute, which ends 20 s before the check.
				time.Sleep(80 * time.Second)
				synctest.Wait()
				var got string
				for _, l := range c.Node("n1").Loads() {
					got += format.RateIfKnown(8 * float64(l.Rate))
					if l.Upstream != "transit-a" || l.Source != upstream.FromFlows || l.Over != max(time.Minute, row.spread) || time.Since(l.At) != 20*time.Second {
						t.Errorf("load = %+v, want upstream transit-a, source FromFlows, Over %s and age 20s", l, max(time.Minute, row.spread))
					}
				}
				if got != row.want {
					t.Errorf("reported load = %q, want %q (empty means none)", got, row.want)
				}
				if why := w.Problem("transit-a"); !strings.Contains(why, row.problem) || (why == "") != (row.problem == "") {
					t.Errorf("Problem() = %q, want it to contain %q (empty means no problem)", why, row.problem)
				}
			})
		})
	}
}

// startWatcher runs a watcher until the test ends.
func startWatcher(t *testing.T, deps upstream.Deps) *upstream.Watcher {
	t.Helper()
	deps.Logger = slog.New(slog.DiscardHandler)
	w := upstream.NewWatcher(deps)
	go func() { _ = w.Run(t.Context()) }() // Run always returns nil.
	return w
}

// TestLeaderQueriesFlowStoreOnceAMinute checks that only the leader queries the flow store, once a
// minute, and only for upstreams whose interfaces are known.
func TestLeaderQueriesFlowStoreOnceAMinute(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name, leader, iface string
		want                int
	}{
		{"the leader", "n1", "ae20", 11}, // This includes the query at startup.
		{"another node", "n2", "ae20", 0},
		{"no interface is known", "n1", "", 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				store := &flowstest.Store{}
				c := newCluster(t, time.Now(), transit("transit-a", row.iface))
				c.Lead(row.leader)
				startWatcher(t, upstream.Deps{Cluster: c.Node("n1"), Store: store})
				time.Sleep(10*time.Minute - time.Second)
				synctest.Wait()
				if got := len(store.Queries()); got != row.want {
					t.Errorf("the store was asked %d times in 10 minutes, want %d", got, row.want)
				}
			})
		})
	}
}
