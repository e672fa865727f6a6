package upstream_test

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/internal/router/telemetry/snmp"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/inventory"
)

// fakeRouters returns loads in Gbps by SNMP address and interface. A port that is not in the map
// does not respond.
type fakeRouters struct {
	gigabits map[string]float64
	asked    []snmp.Port
}

func (r *fakeRouters) Poll(_ context.Context, ports []snmp.Port) { r.asked = append(r.asked, ports...) }

func (r *fakeRouters) Load(p snmp.Port, now time.Time) (snmp.Load, string) {
	rate, known := r.gigabits[p.Agent.String()+" "+p.Interface]
	if !known {
		return snmp.Load{}, "does not answer"
	}
	return snmp.Load{Name: strings.TrimSuffix(p.Interface, ".0"), Rate: flowspec.BytesPerSecond(rate * 1e9 / 8), At: now.Add(-2 * time.Second), Over: 10 * time.Second}, ""
}

func (r *fakeRouters) Close() {}

// TestUpstreamLoadIsSumOfSNMPLinkLoads checks that the watcher adds up the SNMP loads of an
// upstream's links and counts each link once. It reports an incomplete sum only if that sum already
// shows the links as full.
func TestUpstreamLoadIsSumOfSNMPLinkLoads(t *testing.T) {
	t.Parallel()
	one := inventory.UpstreamRouter{Router: "edge1", Interface: "ae20"}
	two := inventory.UpstreamRouter{Router: "edge2", Interface: "ae7", SNMP: "127.0.0.2:1161"}
	const at1, at2 = "192.0.2.11:161 ae20", "127.0.0.2:1161 ae7"
	// The upstream has a capacity of 100 Gbps, and the watcher runs on n1.
	for _, row := range []struct {
		name     string
		links    []inventory.UpstreamRouter
		gigabits map[string]float64
		leader   string
		want     string // empty if no load is reported
		problem  string
	}{
		{"two links", []inventory.UpstreamRouter{one, two}, map[string]float64{at1: 30, at2: 20}, "n1", "50Gbps", ""},
		{"two sessions over one link", []inventory.UpstreamRouter{one, {Router: "edge1", Interface: "ae20", Neighbour: "2001:db8::1"}}, map[string]float64{at1: 50}, "n1", "50Gbps", ""},
		{"the same, written in two ways", []inventory.UpstreamRouter{one, {Router: "edge1", Interface: "ae20.0", Neighbour: "2001:db8::1", SNMP: "127.0.0.1"}}, map[string]float64{at1: 46, "127.0.0.1:161 ae20": 46, "127.0.0.1:161 ae20.0": 46}, "n1", "46Gbps", ""},
		{"one is silent", []inventory.UpstreamRouter{one, two}, map[string]float64{at1: 50}, "n1", "", "edge2 does not answer"},
		{"one is silent, the other full", []inventory.UpstreamRouter{one, two}, map[string]float64{at1: 95}, "n1", "95Gbps", ""},
		{"more than they carry", []inventory.UpstreamRouter{one}, map[string]float64{at1: 300}, "n1", "", "more than twice the capacity of 100Gbps"},
		{"an interface is missing", []inventory.UpstreamRouter{one, {Router: "edge2"}}, map[string]float64{at1: 50}, "n1", "", "specifies no interface for edge2"},
		{"an interface is missing, the other link full", []inventory.UpstreamRouter{one, {Router: "edge2"}}, map[string]float64{at1: 95}, "n1", "95Gbps", ""},
		{"another node leads", []inventory.UpstreamRouter{one}, map[string]float64{at1: 95}, "n2", "", ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				u := transit("transit-a", "")
				u.Routers = row.links
				c := newCluster(t, time.Now(), u, &inventory.Router{Name: "edge1", Address: netip.MustParseAddr("192.0.2.11")}, &inventory.Router{Name: "edge2", Address: netip.MustParseAddr("192.0.2.12")})
				c.Lead(row.leader)
				asked := &fakeRouters{gigabits: row.gigabits}
				w := startWatcher(t, upstream.Deps{Cluster: c.Node("n1"), Routers: asked})
				time.Sleep(1500 * time.Millisecond)
				synctest.Wait()
				var got string
				for _, l := range c.Node("n1").Loads() {
					got += format.RateIfKnown(8 * float64(l.Rate))
					// The last poll was 0.5 s ago, and fakeRouters dates each load 2 s back.
					if l.Source != upstream.FromRouters || l.Over != 10*time.Second || time.Since(l.At) != 2500*time.Millisecond {
						t.Errorf("load = %+v, want source FromRouters, Over 10s and age 2.5s", l)
					}
				}
				if got != row.want {
					t.Errorf("reported load = %q, want %q (empty means none)", got, row.want)
				}
				if why := w.Problem("transit-a"); !strings.Contains(why, row.problem) || (why == "") != (row.problem == "") {
					t.Errorf("Problem() = %q, want it to contain %q (empty means no problem)", why, row.problem)
				}
				if ask := row.leader == "n1"; ask != (len(asked.asked) > 0) {
					t.Errorf("polled ports = %v, want any: %t", asked.asked, ask)
				}
			})
		})
	}
}
