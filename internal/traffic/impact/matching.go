package impact

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	// mainSendersShare is the share of the packets whose senders are counted in Matching.Sources.
	// The remaining packets may be scans and other noise.
	mainSendersShare = 0.9
	// minSamplesPerSource is the mean number of samples per main sender that is needed to count the
	// senders. With fewer samples, most senders were probably not sampled at all.
	minSamplesPerSource = 5
)

// Matching describes the part of the current traffic that a set of matches selects.
type Matching struct {
	Rate signature.Rate
	// Sources is the number of addresses that send most of the matching traffic. It is 0 if there
	// are too many to count from the samples.
	Sources int
}

// MeasureMatching samples the current traffic to the targets, and describes the part that at least
// one of the matches selects.
func MeasureMatching(ctx context.Context, store flow.Sampler, targets []netip.Prefix, matches []flowspec.Match, now time.Time) (*Matching, error) {
	v := &Victim{Targets: targets}
	current, err := sampleLatest(ctx, store, v, now)
	if err != nil {
		return nil, err
	}
	period := current.To.Sub(current.From)
	out := &Matching{}
	packetsBySource := map[netip.Addr]float64{}
	samples := 0
	for i := range current.Records {
		r := &current.Records[i]
		packet := sampleFromRecord(r, period).Packet
		if !slices.ContainsFunc(matches, func(m flowspec.Match) bool { return m.Matches(&packet) }) {
			continue
		}
		rate := v.rateOf(r, period)
		out.Rate = out.Rate.Plus(rate)
		packetsBySource[r.Source] += rate.Packets
		samples += int(r.Packets)
	}
	counted := 0.0
	for _, packets := range slices.Backward(slices.Sorted(maps.Values(packetsBySource))) {
		if counted >= mainSendersShare*out.Rate.Packets {
			break
		}
		counted += packets
		out.Sources++
	}
	if samples < minSamplesPerSource*out.Sources {
		out.Sources = 0
	}
	return out, nil
}
