package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// Unassigned addresses constantly receive scans, and backscatter from the victims of spoofed floods
// elsewhere. No host there can be overloaded, so only the bandwidth of this traffic matters.

const (
	// maxProbeLength is the IP length up to which any packet may be a probe or backscatter. It covers
	// TCP handshakes, resets, most ICMP errors and the requests of common UDP scans.
	maxProbeLength = 200
	// maxScanners is the number of sources that may send larger probes at the same time. A carpet
	// of amplified responses has far more.
	maxScanners = 16
	// probeFloodRate is the rate from which probe-like packets without a recurring source are a
	// spoofed flood, in bits per second on the wire. It is 1.5 million minimal packets per second.
	probeFloodRate = 1e9
	// probeTransitShare is the share of a full transit circuit from which probe-like packets are a
	// flood, whatever their sources. Removing that much makes room on the circuit.
	probeTransitShare = 0.1
	// scannerBitsIPv6 is the prefix length that identifies an IPv6 source, because scanners vary the
	// interface identifier.
	scannerBitsIPv6 = 64
)

// probeMeter holds moving averages of the packets to unassigned space that look like probes.
type probeMeter struct {
	all signature.Rate
	// scattered is the part whose sources were not seen sending to several addresses.
	scattered signature.Rate
}

// scannerOf returns the prefix that identifies the sender of a sample.
func scannerOf(s *sample) netip.Prefix {
	source := s.source()
	return netip.PrefixFrom(source, min(source.BitLen(), scannerBitsIPv6)).Masked()
}

// sweepingSources returns the senders whose fresh samples go to more than one address. It considers
// only packets that are longer than the given IP length.
func sweepingSources(zones []*zone, longerThan uint16) map[netip.Prefix]bool {
	sweeping := map[netip.Prefix]bool{}
	lastDestination := map[netip.Prefix][16]byte{}
	for _, z := range zones {
		for i := range z.fresh {
			if z.fresh[i].Length <= longerThan {
				continue
			}
			sender := scannerOf(&z.fresh[i])
			if last, seen := lastDestination[sender]; seen && last != z.fresh[i].Dst {
				sweeping[sender] = true
			}
			lastDestination[sender] = z.fresh[i].Dst
		}
	}
	return sweeping
}

// dropScans removes scans and backscatter from the fresh samples of the pseudo-customer Unassigned,
// unless there is so much of that traffic that it is a flood.
func (d *Detector) dropScans(s *customerState, elapsed float64) {
	sweeping := sweepingSources(s.zones, 0)
	largeProbers := sweepingSources(s.zones, maxProbeLength)
	isProbe := func(x sample) bool {
		return x.Length <= maxProbeLength || (len(largeProbers) <= maxScanners && largeProbers[scannerOf(&x)])
	}
	weight := elapsed / (elapsed + recentTime)
	m := probeMeter{all: s.probeRates.all.Times(1 - weight), scattered: s.probeRates.scattered.Times(1 - weight)}
	for _, z := range s.zones {
		for _, x := range z.fresh {
			if !isProbe(x) {
				continue
			}
			rate := x.volume().Times(weight / elapsed)
			m.all = m.all.Plus(rate)
			if !sweeping[scannerOf(&x)] {
				m.scattered = m.scattered.Plus(rate)
			}
		}
	}
	s.probeRates = m
	fills := func(t *transit) bool { return t.full && m.all.WireBits() >= probeTransitShare*t.capacity }
	if m.scattered.WireBits() >= probeFloodRate || slices.ContainsFunc(d.transits, fills) {
		return
	}
	for _, z := range s.zones {
		z.fresh = slices.DeleteFunc(z.fresh, func(x sample) bool {
			// The traffic of a running attack still counts, or the attack would seem to have ended.
			attack, _ := s.matchingAttack(&x, false)
			return attack == nil && isProbe(x)
		})
	}
}
