package transit

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// minDelivered is the lowest delivered share that is assumed. Below it, too little of the usual
	// traffic is sampled to measure the share.
	minDelivered = 0.02
	// networkGroups is the number of groups into which destinations are divided to compare the
	// usual traffic. A flood that imitates a service at one victim then distorts only one group.
	networkGroups = 8
	// firstUserPort is the first port above the system ports (RFC 6335 section 6).
	firstUserPort = 1024
)

// sample is a flow sample with its destination and its rate.
type sample struct {
	signature.Sample
	destination
	rate signature.Rate

	// flood is the flood that the sample belongs to, or nil. The field excess is the part of its
	// rate on the wire that is not usual traffic.
	flood  *trackedFlood
	excess float64
	// filtered is true once a filter matches the sample.
	filtered bool
}

// annotateSamples returns the samples of a window with their destinations and rates.
func (own *addressSpace) annotateSamples(w signature.Window) []*sample {
	out := make([]*sample, 0, len(w.Samples))
	for _, s := range w.Samples {
		out = append(out, &sample{Sample: s, destination: own.destinationOf(s.Dst), rate: rateOf(&s, w.Seconds)})
	}
	return out
}

// rateOf returns the rate that a sample represents in a window of the given length.
func rateOf(s *signature.Sample, seconds float64) signature.Rate {
	packets := s.Packets / seconds
	return signature.Rate{Bits: 8 * packets * float64(s.Length), Packets: packets}
}

func (s *sample) family() flowspec.Family { return space.FamilyOf(s.site) }

// network returns the smallest unit in which the targets of a carpet bombing are listed: the
// sample's site, narrowed to a /24 or /48.
func (s *sample) network() netip.Prefix { return longerPrefix(s.site, flow.Network(s.Dst)) }

func selectSamples(samples []*sample, keep func(*sample) bool) []*sample {
	var out []*sample
	for _, s := range samples {
		if keep(s) {
			out = append(out, s)
		}
	}
	return out
}

// groupSamples groups the samples by a key.
func groupSamples[K comparable](samples []*sample, key func(*sample) K) map[K][]*sample {
	groups := map[K][]*sample{}
	for _, s := range samples {
		k := key(s)
		groups[k] = append(groups[k], s)
	}
	return groups
}

func totalRate(samples []*sample) (total signature.Rate) {
	for _, s := range samples {
		total = total.Plus(s.rate)
	}
	return total
}

// sampledPackets returns the number of packets that the exporters have sampled.
func sampledPackets(samples []*sample) (n int) {
	for _, s := range samples {
		n += int(s.Count)
	}
	return n
}

// scaledWindow returns the samples as a window of the given length, with their rates multiplied by the
// factor.
func scaledWindow(samples []*sample, seconds, factor float64) signature.Window {
	w := signature.Window{Seconds: seconds / factor, Samples: make([]signature.Sample, len(samples))}
	for i, s := range samples {
		w.Samples[i] = s.Sample
	}
	return w
}

// deliveredShare estimates the share of all offered traffic that passes a full circuit, as the
// share of the usual traffic that still arrives. Growth is not counted, so the result is about 1 in
// a peak of legitimate traffic, in which no service declines.
func deliveredShare(current, baseline []*sample) float64 {
	type service struct {
		protocol, group uint8
		port            uint16
	}
	serviceOf := func(s *sample) service {
		key := service{protocol: s.Protocol}
		if port := min(s.SrcPort, s.DstPort); port < firstUserPort {
			key.port = port
		}
		for _, b := range flow.Network(s.Dst).Addr().As16() {
			key.group = (key.group + b) % networkGroups
		}
		return key
	}
	now := groupSamples(current, serviceOf)
	var arriving, usual float64
	for key, before := range groupSamples(baseline, serviceOf) {
		packets := totalRate(before).Packets
		usual += packets
		arriving += min(totalRate(now[key]).Packets, packets)
	}
	if usual == 0 {
		return 1
	}
	return max(arriving/usual, minDelivered)
}
