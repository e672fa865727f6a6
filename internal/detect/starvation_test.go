package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestOnlyOpenConnectionsShowStarvation checks a data transfer node whose usual senders open a
// connection to a new port for each file. A large new transfer beside them must get a limit if their
// connections slow down to a tenth, but not if they have only moved on to other ports.
func TestOnlyOpenConnectionsShowStarvation(t *testing.T) {
	transfers := func(pps float64, senders uint64, firstPort int) sim.Stream {
		return sim.Stream{
			PPS: pps, Protocol: 6, From: sim.Values{{60000}}, To: sim.Values{{firstPort, firstPort + 2}},
			Size: sim.Values{{1500}}, Flags: sim.Values{{16}, {24}}, Crowd: senders, Sources: senders, Flows: 3 * senders,
		}
	}
	for name, tt := range map[string]struct {
		usualDuring sim.Stream
		wantLimit   bool
	}{
		"starved connections": {transfers(6e3, 8, 50000), true},
		"new connections":     {transfers(60e3, 8, 50100), false},
	} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 10e9}})
		w.usual = []sim.Stream{transfers(60e3, 8, 50000)}
		w.play(100, host)
		w.usual = []sim.Stream{tt.usualDuring}
		w.play(50, host, transfers(250e3, 2, 51000))
		if limited := w.customerStates[0].isRateLimited(); limited != tt.wantLimit {
			t.Errorf("%s: limited = %v, want %v", name, limited, tt.wantLimit)
		}
	}
}
