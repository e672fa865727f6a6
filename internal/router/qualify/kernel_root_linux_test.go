//go:build root

package qualify_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
)

// TestProbesStayInTheTestPrefix checks that a Sender refuses prefixes that the receiver does not
// listen for, other destinations, forged sources and oversized packets, and that valid probes
// arrive.
func TestProbesStayInTheTestPrefix(t *testing.T) {
	routers.Require(t)
	front, _ := kernelPath(t)
	_, err := dial(t, front, netip.MustParsePrefix("203.0.113.0/24"))
	if err == nil || !strings.Contains(err.Error(), "the receiver listens for") {
		t.Errorf("Dial with a prefix wider than the receiver's = %v, want an error containing %q", err, "the receiver listens for")
	}
	sender, err := dial(t, front, prefixes...)
	must(t, err)
	inside := prefixes[0].Addr().Next()
	own := sender.Source(inside)
	for name, p := range map[string]flowspec.Packet{
		"another destination": {Src: own, Dst: netip.MustParseAddr(qualifytest.Router), Length: 100},
		"a forged source":     {Src: own.Next(), Dst: inside, Length: 100},
		"a long packet":       {Src: own, Dst: inside, Length: probe.MaxLength + 1},
	} {
		if _, err := sender.Exchange(t.Context(), []probe.Burst{{p}}); err == nil {
			t.Errorf("Exchange(%s) succeeded, want an error", name)
		}
	}
	for _, prefix := range prefixes {
		p := flowspec.Packet{Src: sender.Source(prefix.Addr()), Dst: prefix.Addr().Next(), Protocol: probe.UDP, Length: 100, DSCP: 10}
		arrived := false
		for try := 0; try < 30 && !arrived; try++ { // neighbour discovery comes first
			fates, err := sender.Exchange(t.Context(), []probe.Burst{{p}})
			must(t, err)
			arrived = fates[0].Arrived && fates[0].DSCP == p.DSCP
		}
		if !arrived {
			t.Errorf("no probe reached %s with DSCP %d in 30 tries, want at least one", p.Dst, p.DSCP)
		}
	}
}
