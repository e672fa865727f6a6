package analyzer_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// setProbeResults sets the probe results of the customer's link to ten repetitions of echoes.
func (w *world) answer(echoes ...congestion.Echo) {
	w.probes.Store(&congestion.Probes{SteadyLoss: 0.03, Echoes: slices.Repeat(echoes, 10)})
}

// TestHarmFindingFromProbesPortsAndCircuits checks the finding for a flood of 0.6 Gbit/s on a line
// with a configured capacity of 1 Gbit/s. The flood alone does no harm, and each row adds further
// evidence.
func TestHarmWitnesses(t *testing.T) {
	late := congestion.Echo{Late: true}
	lost := congestion.Echo{Lost: true}
	for name, row := range map[string]struct {
		play func(*world)
		want string // substring of the finding, or empty if there must be none
	}{
		"the port discards":                 {func(w *world) { w.port.Store(&pb.PortLoad{BitsPerSecond: 8.5e8, DiscardShare: new(0.2)}) }, "its port discards 20 %"},
		"a backup link carries the traffic": {func(w *world) { w.port.Store(&pb.PortLoad{PortsDown: 1}) }, ""},
		"probes are queued":                 {func(w *world) { w.answer(late, late, late, lost) }, "loses 25 % of the probes"},
		"a router is busy":                  {func(w *world) { w.answer(congestion.Echo{}, lost) }, ""},
		"the port is down": {func(w *world) {
			w.port.Store(&pb.PortLoad{PortsDown: 1})
			w.backOff(0.99, spoofed(0.6))
		}, "its line is down"},
		"a transfer fills the line": {func(w *world) {
			w.flood(bulk(6, 0.6))
			w.answer(late, late, late, lost)
		}, ""},
		"a router ignores the rule": {func(w *world) {
			w.attack(spoofed(0.6))
			w.start(host, chargen, discard)
			w.answer(late, late, late, lost)
		}, "seems to ignore"},
		"a rate limit leaves a queue": {func(w *world) {
			w.attack(spoofed(2))
			w.start(host, chargen, limit(800))
			w.answer(late)
		}, ""},
		"the target is blackholed": {func(w *world) {
			w.attack(spoofed(2))
			w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(host)}, Action: discard, AtOnce: "test"})
		}, ""},
		"the baseline includes the flood": {func(w *world) {
			w.set(func() { w.changes = []change{{streams: []sim.Stream{spoofed(2)}}} })
		}, "of traffic overload the line"},
		"a neighbour shares the circuit": {func(w *world) {
			ring := inventory.Circuit{Name: "ring", Capacity: 1e9 / 8}
			w.put(&inventory.Customer{ID: "uni-a", Official: official(), Circuit: ring})
			w.put(&inventory.Customer{ID: "uni-b", Official: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}, Circuit: ring})
			w.neighbour.Store(true)
		}, "overload the line"},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := onLine(t, 1)
				w.wait(12 * time.Second)
				w.flood(spoofed(0.6))
				row.play(w)
				w.wait(75 * time.Second)
				got := ""
				if harms := w.book.Harms(); len(harms) > 0 {
					got = harms[0].GetText()
				}
				if !strings.Contains(got, row.want) || (row.want == "" && got != "") {
					t.Errorf("finding = %q, want one that contains %q (or none, if that is empty)", got, row.want)
				}
			})
		})
	}
}

func TestNewLeaderKeepsTheFindings(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 0.2)
		w.flood(spoofed(0.6))
		w.wait(time.Minute)
		w.follows.Store(true)
		w.wait(2 * time.Second)
		w.follows.Store(false)
		for second := range 30 {
			w.wait(time.Second)
			if w.harm() == 0 {
				t.Fatalf("%d s after the election: no harm finding, want the earlier one kept", second)
			}
		}
	})
}
