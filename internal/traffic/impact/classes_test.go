package impact

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// TestTrafficClassCountsAsNewOnlyAfterSignificantGrowth checks by how many records a class must
// grow to count as new traffic. During large floods, the store keeps only a few records of a small
// customer.
func TestTrafficClassCountsAsNewOnlyAfterSignificantGrowth(t *testing.T) {
	host := netip.MustParsePrefix("192.0.2.1/32")
	v := &Victim{Targets: []netip.Prefix{host}}
	record := []flow.Record{{Destination: host.Addr(), Protocol: 17, Packets: 1, Bytes: 1400, Rate: 16384, Weight: 5}}
	now := time.Now()
	// Each row holds the number of records in the baseline and in the current period.
	for _, row := range []struct {
		usual, current int
		grown          bool
	}{{0, 2, false}, {0, 5, true}, {2, 9, false}, {2, 12, true}, {100, 185, false}, {100, 195, true}} {
		c := v.newClassifier(&Baseline{Records: slices.Repeat(record, row.usual), Duration: healthPeriod})
		grown := c.newTrafficShares(v, &flow.Samples{From: now, To: now.Add(healthPeriod), Records: slices.Repeat(record, row.current)})
		if (len(grown) > 0) != row.grown {
			t.Errorf("%d baseline and %d current records: newTrafficShares() = %v, want growth: %t", row.usual, row.current, grown, row.grown)
		}
	}
}

// TestFewRecordsOfQUICCountAsADownload checks that UDP traffic from port 443 in which no flow
// recurs counts as a transfer only if there are fewer than minRecurrenceRecords records.
func TestFewRecordsOfQUICCountAsADownload(t *testing.T) {
	host := netip.MustParsePrefix("192.0.2.1/32")
	v := &Victim{Targets: []netip.Prefix{host}}
	now := time.Now()
	for records, want := range map[uint16]bool{199: true, 200: false} {
		current := &flow.Samples{From: now, To: now.Add(healthPeriod)}
		for i := range records {
			current.Records = append(current.Records, flow.Record{
				Source: netip.MustParseAddr("198.51.100.1"), Destination: host.Addr(), Protocol: 17, SourcePort: 443, DestinationPort: 40000 + i,
				Packets: 1, Bytes: 1300, Rate: 1000, Weight: 1,
			})
		}
		if got := new(Session).computeHealth(v, &Baseline{}, current, Rules{}).Transfer; got != want {
			t.Errorf("%d records without a recurring flow: Transfer = %t, want %t", records, got, want)
		}
	}
}
