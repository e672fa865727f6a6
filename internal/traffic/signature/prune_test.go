package signature_test

import (
	"testing"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestRateLimitMatchesFitRoutersFreeTableEntries checks that the matches fit the router's free
// entries. A host with few samples is assumed to use DNS and NTP, and sparing these requires port
// ranges, which cost many entries.
func TestRateLimitMatchesFitRoutersFreeTableEntries(t *testing.T) {
	web := stream{PPS: 100, Protocol: tcp, To: values{{443}}, Size: values{{52, 900}}, Flags: values{{16}}}
	flood := stream{PPS: 400e3, Protocol: udp, Size: values{{900, 1300}}}
	for _, room := range []int{300, 20, 8} {
		r := router(t, "sros-7750")
		r.Entries = room
		result := signature.Derive(signature.Input{
			Baseline: window(0, 90, web), Current: window(1, 3, web, flood), Line: line(3e8), Routers: []signature.Router{r},
		})
		matches := result.Matches()
		for _, p := range result.Proposals {
			matches = append(matches, p.Matches...)
		}
		_, entries := r.Cost(matches)
		if entries > room || flood.MatchedShare(hosts[0], matches) < 0.95 || web.MatchedShare(hosts[0], matches) > 0 {
			t.Errorf("with room for %d entries: %v needs %d, want matches that fit, cover at least 0.95 of the flood and spare the web traffic", room, matches, entries)
		}
	}
}
