package collector

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestRecordFixture stores three hours with one flow a minute. The last hour is only in the
// checkpoint, as it is after a crash.
func TestRecordFixture(t *testing.T) {
	b := newTestCollector(t, filepath.Join(os.Getenv("FIXTURES"), "flows"), noon.Add(-time.Hour))
	// The first query registers itself for counting. It fails, because nothing was counted yet.
	_, _ = b.Sum(t.Context(), flow.SumQuery{
		From:  noon.Add(-48 * time.Hour),
		To:    noon.Add(-46 * time.Hour),
		By:    []flow.Column{flow.Source, flow.Protocol, flow.SourceService},
		Where: []flowspec.Match{matchFrom("198.18.0.0/31")},
	})
	for minute := range 180 {
		b.runUntil(noon.Add(time.Duration(minute) * time.Minute))
		b.sendV5(100, sim.Flow{Source: link, Destination: web, Protocol: 6, SourcePort: 443, DestinationPort: 40000, Packets: 2, Bytes: 3000})
	}
	b.hours.lastCheckpoint = time.Time{}
	b.saveCheckpointIfDue()
	if err := b.saveHourlyQueries(); err != nil {
		t.Fatal(err)
	}
}
