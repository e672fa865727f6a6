package upstream_test

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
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
	speeds   map[string]float64 // a negative speed means that the port is down
	asked    []snmp.Port
}

func (r *fakeRouters) Poll(_ context.Context, ports []snmp.Port) { r.asked = append(r.asked, ports...) }

func (r *fakeRouters) Load(p snmp.Port, now time.Time) (snmp.Load, string) {
	rate, known := r.gigabits[p.Agent.String()+" "+p.Interface]
	if !known {
		return snmp.Load{}, "does not answer"
	}
	speed := r.speeds[p.Agent.String()+" "+p.Interface]
	return snmp.Load{
		Name: strings.TrimSuffix(p.Interface, ".0"), Rate: flowspec.BytesPerSecond(rate * 1e9 / 8), At: now.Add(-2 * time.Second), Over: 10 * time.Second,
		Speed: flowspec.BytesPerSecond(max(speed, 0) * 1e9 / 8), Down: speed < 0, Index: "7",
	}, ""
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

// TestCircuitIsFullAtItsPresentSpeed checks which speeds replace the stated capacity of 100 Gbps.
func TestCircuitIsFullAtItsPresentSpeed(t *testing.T) {
	t.Parallel()
	const at1, at2 = "192.0.2.11:161 ae1", "192.0.2.11:161 ae2"
	for _, row := range []struct {
		name           string
		load           float64 // of ae1; ae2 is idle
		speed1, speed2 float64
		want           bool
	}{
		{"both bundles are whole", 50, 50, 50, false},
		{"one bundle is down", 50, 50, -1, true},
		{"it has also lost a member", 25, 25, -1, true},
		{"one speed is unknown", 50, 50, 0, false},
		{"the load disproves the speed", 50, 10, -1, false},
		{"the ports are faster than the capacity", 95, 100, 100, true},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) {
				u := transit("transit-a", "")
				u.Routers = []inventory.UpstreamRouter{{Router: "edge1", Interface: "ae1"}, {Router: "edge1", Interface: "ae2"}}
				c := newCluster(t, time.Now(), u, &inventory.Router{Name: "edge1", Address: netip.MustParseAddr("192.0.2.11")})
				c.Lead("n1")
				routers := &fakeRouters{gigabits: map[string]float64{at1: row.load, at2: 0}, speeds: map[string]float64{at1: row.speed1, at2: row.speed2}}
				startWatcher(t, upstream.Deps{Cluster: c.Node("n1"), Routers: routers})
				time.Sleep(1500 * time.Millisecond)
				synctest.Wait()
				load, known := upstream.LoadOf(u, c.Node("n1").Loads(), time.Now())
				if got := c.Node("n1").State().Fills(load); !known || got != row.want {
					t.Errorf("Fills(%+v) = %t, want %t", load, got, row.want)
				}
			})
		})
	}
}

// TestNamedInterfaceIsFoundByItsIndex checks that samples which only number their interfaces are
// attributed to a circuit once the router has reported the index of its interface.
func TestNamedInterfaceIsFoundByItsIndex(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		edge := &inventory.Router{Name: "edge1", Address: netip.MustParseAddr("192.0.2.11")}
		u := transit("transit-a", "")
		u.Routers = []inventory.UpstreamRouter{{Router: edge.Name, Interface: "ae1"}}
		c := newCluster(t, time.Now(), u, edge)
		c.Lead("n1")
		w := startWatcher(t, upstream.Deps{Cluster: c.Node("n1"), Routers: &fakeRouters{gigabits: map[string]float64{"192.0.2.11:161 ae1": 1}}})
		time.Sleep(1500 * time.Millisecond)
		synctest.Wait()
		sampled := []flow.Interface{{Exporter: edge.Address, Index: 6}, {Exporter: edge.Address, Index: 7}}
		got, complete := upstream.SelectInterfaces(c.Node("n1").State(), u, sampled, w.InterfaceIndex)
		if !complete || got[0].Index != 7 {
			t.Errorf("SelectInterfaces() = %v, %t, want the interface with index 7", got, complete)
		}
	})
}
