package decide_test

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestNotesReportSumOfOverlappingRateLimits checks that a new rate limit that overlaps another gets
// a note with the total rate that may pass, because routers police each rule separately.
func TestNotesReportSumOfOverlappingRateLimits(t *testing.T) {
	const mbps = 125_000 // bytes per second
	// Each case starts the limits in row.first and then the one in row.then. If row.silent is true,
	// no note may state a sum.
	for _, row := range []struct {
		name   string
		first  []decide.Request
		then   decide.Request
		in     string // substring of the notes
		silent bool
	}{
		{"one half", []decide.Request{limit(100*mbps, "203.0.113.0/24")}, limit(90*mbps, "203.0.113.0/25"), "M1 limits the rate to 203.0.113.0/24 to 100Mbps, and routers count this limit by itself: up to 190Mbps may pass there in sum", false},
		{"both halves", []decide.Request{limit(100*mbps, "203.0.113.0/24"), limit(90*mbps, "203.0.113.0/25")}, limit(90*mbps, "203.0.113.128/25"), "up to 180Mbps may pass there in sum", false},
		{"the whole after a half", []decide.Request{limit(90*mbps, "203.0.113.0/25")}, limit(100*mbps, "203.0.113.0/24"), "up to 190Mbps may pass in sum", false},
		{"side by side", []decide.Request{limit(100*mbps, "203.0.113.0/25")}, limit(90*mbps, "203.0.113.128/25"), "", true},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, edgeDocs(1000)...)
			for _, req := range row.first {
				w.must(record.Mitigated, reason.Started, req)
			}
			notes := strings.Join(w.must(record.Mitigated, reason.Started, row.then).Mitigations[0].Notes, "\n")
			if !strings.Contains(notes, row.in) || row.silent && strings.Contains(notes, "in sum") {
				t.Errorf("notes = %q, want substring %q (\"in sum\" forbidden: %t)", notes, row.in, row.silent)
			}
		})
	}
}

// TestRateIsSplitByDestinationSize checks that after a new link splits a mitigation, its rate is
// divided among the rules in proportion to the size of their destinations.
func TestRateIsSplitByDestinationSize(t *testing.T) {
	w := newWorld(t, edgeDocs(1000)...)
	// The link leaves 252 addresses, so each gets 12,600,000 / 252 = 50,000 bytes/s.
	w.must(record.Mitigated, reason.Started, limit(12_600_000, "203.0.113.0/24"))
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: edgeDocs(1000, func(c *inventory.Customer) {
		c.Links = []inventory.Link{{Prefix: pfx("203.0.113.252/30")}}
	})})
	for _, r := range w.mitigation(1).Rules {
		p, _ := r.Match.Destination()
		if want := float32(int(1)<<(32-p.Bits())) * 50_000; r.Actions[0].Rate != want {
			t.Errorf("rate of the rule for %s = %v bytes/s, want %v", p, r.Actions[0].Rate, want)
		}
	}
}
