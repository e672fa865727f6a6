package main

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const (
	floodFactor   = 3   // flood rate as a multiple of the line's capacity
	floodDuration = 480 // seconds
	// floodFreeStart is the number of seconds without floods at the start of a run, in which the
	// baselines are learned.
	floodFreeStart = 1200
	// floodFreeEnd is the number of seconds at the end of a run in which no flood starts, so that
	// the last flood ends and its aftermath is observed.
	floodFreeEnd = 900
	// maxVictimCapacity is the capacity of the largest line that is flooded. Floods of larger lines
	// take too long to simulate.
	maxVictimCapacity = 2 * giga
)

// flood is a simulated attack on an official address of a customer.
type flood struct {
	flow
	victim *measuredCustomer
	// filteredSeconds counts the seconds in which the rules dropped more than 95 % of the flood.
	filteredSeconds int
}

// floodVectors returns a flow template for each attack vector whose name occurs in the
// comma-separated list.
func floodVectors(names string) []flow {
	all := []flow{
		{app: "flood-ntp", proto: udp, sport: 123, conns: 3000, packetMix: newPacketMix(packetClass{1, 468, 468, 0})},
		{app: "flood-dns", proto: udp, sport: 53, conns: 3000, packetMix: newPacketMix(packetClass{1, 1300, 1500, 0})},
		{app: "flood-udp", proto: udp, packetMix: newPacketMix(packetClass{1, 1000, 1000, 0})},
		{app: "flood-syn", proto: tcp, dport: 80, packetMix: newPacketMix(packetClass{1, 40, 40, syn})},
	}
	return slices.DeleteFunc(all, func(f flow) bool { return !strings.Contains(names, strings.TrimPrefix(f.app, "flood-")) })
}

// planFloods schedules a flood every floodEvery seconds, rotating through the victims and the
// vectors. It skips customers whose NAT address is their link address, and those with very large
// lines.
func (n *network) planFloods() {
	vectors := floodVectors(n.vectors)
	victims := slices.DeleteFunc(slices.Clone(n.sites), func(s *measuredCustomer) bool { return s.natAddress == s.link || s.capacity > maxVictimCapacity })
	if n.floodEvery == 0 || len(victims) == 0 {
		return
	}
	for t := n.startSecond() + floodFreeStart; t < n.endSecond()-floodFreeEnd; t++ {
		if t%n.floodEvery != 0 {
			continue
		}
		i := len(n.floods)
		f := &flood{flow: vectors[i%len(vectors)], victim: victims[i%len(victims)]}
		f.dst = f.victim.hostAddress(80)
		f.key = hash64(uint64(i))
		f.inelastic = true
		f.from = t
		f.until = t + floodDuration
		f.rateLimit = floodFactor * f.victim.capacity / f.packetMix.wireFactor
		n.floods = append(n.floods, f)
	}
}

// startFloods adds the floods that begin in second t to their victims' lines.
func (n *network) startFloods(t int) {
	for _, f := range n.floods {
		if f.from == t {
			f.victim.flows = append(f.victim.flows, &f.flow)
		}
	}
}

// estimateFilteredShare estimates the share of the flood that the rules drop in the current second,
// by matching random packets of the flood against them. The simulation does not apply rules to
// other traffic.
func (f *flood) estimateFilteredShare(rules []flowspec.Rule, random *rand.Rand) {
	const (
		draws     = 100 // With 100 draws, each rule's count is a percentage.
		nearlyAll = 0.95
	)
	matched := make([]float64, len(rules))
	for range draws {
		p := f.randomPacket(random)
		drawn := flowspec.Packet{
			Src: toAddr(p.src), Dst: toAddr(p.dst), Protocol: p.proto, HasPorts: true, SrcPort: p.sport, DstPort: p.dport,
			TCPFlags: uint16(p.flags), Length: uint32(p.length),
		}
		if i := slices.IndexFunc(rules, func(r flowspec.Rule) bool { return r.Match.Matches(&drawn) }); i >= 0 {
			matched[i]++
		}
	}
	bitsPerUnit := map[flowspec.ActionType]float64{flowspec.TrafficRateBytes: 8, flowspec.TrafficRatePackets: f.packetMix.meanBits}
	f.filtered = 0
	for i, rule := range rules {
		for _, action := range rule.Actions {
			if bits, limits := bitsPerUnit[action.Type]; limits {
				// Each router enforces the rate limit independently.
				passed := routerCount * bits * float64(action.Rate)
				f.filtered += max(0, matched[i]/draws-passed/f.rateLimit)
			}
		}
	}
	if f.filtered > nearlyAll {
		f.filteredSeconds++
	}
}
