package replay_test

import (
	"context"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/defence/traffic"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// recording returns a source with web traffic to server and a lasting NTP reflection of 1.9 Gbps to
// target. If collapses is true, the web traffic drops to a tenth during the flood. The router marks
// all flows as forwarded.
func recording(server, target netip.Addr, collapses bool) replay.Source {
	const webSamples, floodSamples = 10, 50
	read := func(_ context.Context, _ replay.Note, each func(*replay.Event) bool) {
		random := traffic.Seeded(1)
		for second := range lastSecond {
			flooded := second >= floodStart
			for i := range webSamples + floodSamples {
				f := decode.Flow{
					Exporter: router, Source: randomSource(&random), Destination: server, Protocol: traffic.TCP, TCPFlags: traffic.ACK,
					SourcePort: uint16(30000 + random.Below(9000)), DestinationPort: 443, Packets: 1, Bytes: 468, Rate: 10_000, Forwarded: true,
				}
				sent := i == 0 || !flooded || !collapses
				if i >= webSamples {
					sent = flooded
					f.Destination = target
					f.Protocol = traffic.UDP
					f.TCPFlags = 0
					f.DestinationPort = f.SourcePort
					f.SourcePort = 123
				}
				if sent && !each(&replay.Event{At: noon.Add(time.Duration(second) * time.Second), Flow: decode.Stored{Flow: f}}) {
					return
				}
			}
		}
	}
	return replay.Source{Start: noon, Size: 1, Read: read}
}

// TestReplayCountsPagesToOperators checks how often a replayed flood would have paged the operator:
// never if a rule stops it, and once if it hits a link or the legitimate traffic does not recover.
// The printed report must describe the result.
func TestReplayCountsPagesToOperators(t *testing.T) {
	server := netip.MustParseAddr("10.9.0.7")
	link := netip.MustParseAddr("198.18.0.1")
	const customer = "{kind: Customer, id: school, official: [10.9.0.0/24], links: [{prefix: 198.18.0.0/31}], capacity: 1Gbps}"
	documents, err := manifest.Parse("school.yaml", []byte(customer))
	if err != nil {
		t.Fatal(err)
	}
	// The arguments of recording are the web server, the flood's target, and whether the web
	// traffic collapses. One page in a recording of five minutes extrapolates to 2016 a week.
	for _, row := range []struct {
		name             string
		source           replay.Source
		pages, uncertain int
		printed          string
	}{
		{"a rule would stop the flood", recording(server, server, false), 0, 0, "Nobody"},
		{"no rule may act on a link", recording(server, link, true), 1, 0, "2016 a week"},
		{"the recorded users do not return", recording(server, server, true), 1, 1, "cannot show whether the customer recovers"},
	} {
		t.Run(row.name, func(t *testing.T) {
			o := options(t, 0)
			o.Documents = append(o.Documents, manifest.Protos(documents)...)
			var result replay.Result
			if err := replay.Run(t.Context(), o, []replay.Source{row.source}, &result); err != nil {
				t.Fatal(err)
			}
			var text strings.Builder
			if err := (&output.Printer{W: &text}).Replay(&result); err != nil {
				t.Fatal(err)
			}
			t.Log(text.String())
			if status := result.Attacks[0].Status; status != []string{"protected", "needs_you"}[row.pages] {
				t.Errorf("status = %q, want %q with %d pages", status, []string{"protected", "needs_you"}[row.pages], row.pages)
			}
			perWeek := float64(row.pages) * 7 * traffic.Day / lastSecond
			if len(result.Pages) != row.pages || result.UncertainPages != row.uncertain || math.Abs(result.PagesPerWeek-perWeek) > 1 {
				t.Errorf("Paging = %+v, want %d pages, %d of them uncertain, and %.0f per week", result.Paging, row.pages, row.uncertain, perWeek)
			}
			if slices.ContainsFunc(result.Pages, func(p *replay.Page) bool { return p.Customer != "school" || p.Start.Sub(noon) < floodStart*time.Second }) {
				t.Errorf("Pages = %+v, want only pages for the customer school that start during the flood", result.Pages)
			}
			if !strings.Contains(text.String(), row.printed) || !strings.Contains(text.String(), "no probes") {
				t.Errorf("the report logged above lacks expected text, want both %q and \"no probes\"", row.printed)
			}
		})
	}
}
