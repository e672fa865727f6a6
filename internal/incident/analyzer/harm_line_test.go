package analyzer_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// setProbeResults sets the probe results of the customer's link to ten repetitions of echoes.
func (w *testLeader) setProbeResults(echoes ...congestion.Echo) {
	w.probes.Store(&congestion.Probes{SteadyLoss: 0.03, Echoes: slices.Repeat(echoes, 10)})
}

// TestHarmFindingUsesProbePortAndCircuitEvidence checks the finding for a flood of 0.6 Gbit/s on a
// line with a configured capacity of 1 Gbit/s. The flood alone does no harm, and each row adds
// further evidence.
func TestHarmFindingUsesProbePortAndCircuitEvidence(t *testing.T) {
	late := congestion.Echo{Late: true}
	lost := congestion.Echo{Lost: true}
	for name, row := range map[string]struct {
		play func(*testLeader)
		want string // substring of the finding, or empty if there must be none
	}{
		"the port discards":                 {func(w *testLeader) { w.port.Store(&pb.PortLoad{BitsPerSecond: 8.5e8, DiscardShare: new(0.2)}) }, "its port discards 20 %"},
		"a backup link carries the traffic": {func(w *testLeader) { w.port.Store(&pb.PortLoad{PortsDown: 1}) }, ""},
		"probes are queued":                 {func(w *testLeader) { w.setProbeResults(late, late, late, lost) }, "loses 25 % of the probes"},
		"a router is busy":                  {func(w *testLeader) { w.setProbeResults(congestion.Echo{}, lost) }, ""},
		"the port is down": {func(w *testLeader) {
			w.port.Store(&pb.PortLoad{PortsDown: 1})
			w.setFloodWithTCPLoss(0.99, spoofedFlood(0.6))
		}, "its line is down"},
		"a transfer fills the line": {func(w *testLeader) {
			w.setFlood(bulkTransfer(6, 0.6))
			w.setProbeResults(late, late, late, lost)
		}, ""},
		"a router ignores the rule": {func(w *testLeader) {
			w.floodAndReport(spoofedFlood(0.6))
			w.startMitigation(host, chargen, discard)
			w.setProbeResults(late, late, late, lost)
		}, "seems to ignore"},
		"a rate limit is too high": {func(w *testLeader) {
			w.floodAndReport(spoofedFlood(3))
			w.startMitigation(host, chargen, limit(600))
			w.setProbeResults(late, late, late, lost)
		}, "the rate limit may be too high for the line, or a router may ignore it"},
		"a rate limit leaves a queue": {func(w *testLeader) {
			w.floodAndReport(spoofedFlood(2))
			w.startMitigation(host, chargen, limit(800))
			w.setProbeResults(late)
		}, ""},
		"the target is blackholed": {func(w *testLeader) {
			w.floodAndReport(spoofedFlood(2))
			w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(host)}, Action: discard, AtOnce: "test"})
		}, ""},
		"the baseline includes the flood": {func(w *testLeader) {
			w.withLock(func() { w.changes = []trafficChange{{streams: []sim.Stream{spoofedFlood(2)}}} })
		}, "of traffic overloads the line"},
		"a neighbour shares the circuit": {func(w *testLeader) {
			ring := inventory.Circuit{Name: "ring", Capacity: 1e9 / 8}
			w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Circuit: ring})
			w.put(&inventory.Customer{ID: "uni-b", Official: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}, Circuit: ring})
			w.neighbourLoaded.Store(true)
		}, "overloads the line"},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, 1)
				w.wait(12 * time.Second)
				w.setFlood(spoofedFlood(0.6))
				row.play(w)
				w.wait(75 * time.Second)
				got := ""
				if harms := w.incidents.Harms(); len(harms) > 0 {
					got = harms[0].GetText()
				}
				if !strings.Contains(got, row.want) || (row.want == "" && got != "") {
					t.Errorf("finding = %q, want one that contains %q (or none, if that is empty)", got, row.want)
				}
			})
		})
	}
}

// TestUnansweredProbesPageOnlyIfBaselineTrafficStops checks a customer whose usual traffic is a
// VPN, and whose link stops answering probes while a rule discards a flood. The line must be
// reported as down only if the VPN traffic stops too.
func TestUnansweredProbesPageOnlyIfBaselineTrafficStops(t *testing.T) {
	// The VPN is 0.3 Gbit/s of ESP (IP protocol 50). A TCP loss of 1 below removes the office's TCP
	// traffic.
	vpn := bulkTransfer(50, 0.3)
	flood := spoofedFlood(0.6)
	for name, tt := range map[string]struct {
		streams []sim.Stream
		down    bool
	}{
		"the VPN continues": {streams: []sim.Stream{flood, vpn}},
		"the VPN stops":     {streams: []sim.Stream{flood}, down: true},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, 1)
				w.withLock(func() { w.changes = []trafficChange{{streams: []sim.Stream{vpn}, tcpLoss: 1}} })
				w.wait(12 * time.Second)
				w.setFloodWithTCPLoss(1, tt.streams...)
				w.wait(5 * time.Second)
				w.report(host, 3)
				w.startMitigation(host, chargen, discard)
				w.setProbeResults(congestion.Echo{Lost: true})
				w.wait(75 * time.Second)
				harms := w.incidents.Harms()
				if down := len(harms) > 0 && strings.Contains(harms[0].GetText(), "its line is down"); down != tt.down {
					t.Errorf("findings = %v, want one that says that the line is down: %t", harms, tt.down)
				}
			})
		})
	}
}

// TestHarmFindingSurvivesLeaderChange checks that a harm finding stays in place without
// interruption when the node loses and regains the leadership.
func TestHarmFindingSurvivesLeaderChange(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 0.2)
		w.setFlood(spoofedFlood(0.6))
		w.wait(time.Minute)
		w.isFollower.Store(true)
		w.wait(2 * time.Second)
		w.isFollower.Store(false)
		for second := range 30 {
			w.wait(time.Second)
			if w.harmCause() == 0 {
				t.Fatalf("%d s after the election: no harm finding, want the earlier one kept", second)
			}
		}
	})
}
