package collector

import (
	"os"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestFixture runs inside the collector package of 265e2f47. It stores three hours with one flow a
// minute in $FIXTURE. The last hour is only in the checkpoint, as it is after a crash.
func TestFixture(t *testing.T) {
	b := newBench(t, os.Getenv("FIXTURE"), noon.Add(-time.Hour))
	// The first query registers itself for counting. It fails, because nothing was counted yet.
	_, _ = b.Sum(t.Context(), flow.Question{
		From:  noon.Add(-48 * time.Hour),
		To:    noon.Add(-46 * time.Hour),
		By:    []flow.Column{flow.Source, flow.Protocol, flow.SourceService},
		Where: []flowspec.Match{from("198.18.0.0/31")},
	})
	for minute := range 180 {
		b.until(noon.Add(time.Duration(minute) * time.Minute))
		b.hear(100, sim.Flow{Source: link, Destination: web, Protocol: 6, SourcePort: 443, DestinationPort: 40000, Packets: 2, Bytes: 3000})
	}
	b.checkpoint()
	if err := b.save(); err != nil {
		t.Fatal(err)
	}
}
