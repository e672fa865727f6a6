package detect

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestLimitBecomesDiscardOnlyForUselessFloodThatKeepsItsRate overloads the line with recurring UDP
// flows, and checks which of them are discarded after their rate limit.
func TestLimitBecomesDiscardOnlyForUselessFloodThatKeepsItsRate(t *testing.T) {
	for name, tt := range map[string]struct {
		senders             uint64
		port                int
		slowsDown, declared bool
		wantDiscard         bool
	}{
		"three servers":      {senders: 3, port: 9999, wantDiscard: true},
		"thirty servers":     {senders: 30, port: 25, wantDiscard: true},
		"thousands of bots":  {senders: 3000, port: 9999, wantDiscard: true},
		"a transfer":         {senders: 3, port: 9999, slowsDown: true},
		"a tunnel":           {senders: 3, port: 4500},
		"a declared service": {senders: 3, port: 9999, declared: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newClosedLoop(t, 1e9)
			if tt.declared {
				service, err := flowspec.ParseMatch("ipv4 proto udp dport 9999")
				if err != nil {
					t.Fatal(err)
				}
				l.editCustomer(func(c *Customer) { c.Services = []flowspec.Match{service} })
			}
			flood := sim.Stream{
				PPS: 170e3, Protocol: 17, From: sim.Values{{40000, 60000}}, To: sim.Values{{tt.port}}, Size: sim.Values{{1400}},
				Crowd: 5, Sources: tt.senders, Flows: tt.senders,
			}
			for range 75 {
				l.run(1, flood)
				if share := l.passingShare(flood); tt.slowsDown && share > 0 {
					flood.PPS *= min(1.1*share, 1)
				}
			}
			share := l.passingShare(flood)
			if len(l.history) == 0 || (share == 0) != tt.wantDiscard || (tt.wantDiscard && len(l.rules) != 1) {
				t.Errorf("%.0f %% passes the rules %+v; want a rule, and discard = %v", 100*share, l.rules, tt.wantDiscard)
			}
		})
	}
}
