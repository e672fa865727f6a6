package collector

import (
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/flows"
	"github.com/tidegate/tidegate/api/flows/decode/sim"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestFixture runs inside the collector package of ba5567d7, and stores four hours with one flow a minute in $FIXTURE.
func TestFixture(t *testing.T) {
	b := newBench(t, os.Getenv("FIXTURE"), noon.Add(-24*time.Hour))
	q := flows.Question{
		From: noon.Add(time.Hour), To: noon.Add(3 * time.Hour), By: []flows.Column{flows.Source, flows.Protocol, flows.SourceService},
		Where: []flowspec.Match{{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Source(netip.MustParsePrefix("198.18.0.0/31"))}}},
	}
	earlier := q
	earlier.From, earlier.To = q.From.Add(-48*time.Hour), q.To.Add(-48*time.Hour)
	_, _ = b.Sum(t.Context(), earlier) // registers the query
	for b.until(noon); b.clock.Before(noon.Add(4 * time.Hour)); b.until(b.clock.Add(time.Minute)) {
		b.hear(100, sim.Flow{Source: link, Destination: web, Protocol: 6, SourcePort: 443, DestinationPort: 40000, Packets: 2, Bytes: 3000})
	}
	b.compare(q)
}
