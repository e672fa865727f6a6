// Package judge scores FlowSpec rules against the true traffic of a simulated scenario. A Meter
// passes the traffic through a Table of rules and through the customers' lines, and produces a
// Score. Command defence is its main caller.
//
// The package has its own FlowSpec decoder and matcher, and shares no code with the product that it
// scores.
package judge

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// Amount is a quantity of traffic in packets and in bytes.
type Amount struct{ Packets, Bytes float64 }

func (a *Amount) add(other Amount, share float64) {
	a.Packets += other.Packets * share
	a.Bytes += other.Bytes * share
}

// Table holds a router's rules in the order in which they are evaluated.
type Table []*Rule

// Sort sorts rules from Decode into the order of RFC 8955 section 5.1.
func (t Table) Sort() {
	slices.SortStableFunc(t, func(a, b *Rule) int { return slices.Compare(a.order, b.order) })
}

// Touching returns the rules whose destination overlaps one of the prefixes.
func (t Table) Touching(prefixes ...netip.Prefix) (touching Table) {
	for _, rule := range t {
		if slices.ContainsFunc(prefixes, rule.destination.Overlaps) {
			touching = append(touching, rule)
		}
	}
	return touching
}

// appendMatchingRules appends the rules that match the packet p to the given list. It stops after
// the first matching rule whose field Continue is false.
func (t Table) appendMatchingRules(path Table, p *traffic.Packet) Table {
	for _, rule := range t {
		if !rule.matchesPacket(p) {
			continue
		}
		path = append(path, rule)
		if !rule.Continue {
			break
		}
	}
	return path
}

// hasDiscard reports whether any rule in t has a limit of zero.
func (t Table) hasDiscard() bool {
	return slices.ContainsFunc(t, func(r *Rule) bool { return r.Limit.Bytes == 0 || r.Limit.Packets == 0 })
}

// trafficLoad is one second's traffic that enters at one router and to which the same rules
// apply.
type trafficLoad struct {
	path    Table
	ingress uint8
	offered Amount
	passes  float64 // fraction that the rules let pass
}

// applyRateLimits sets the fraction of each load that the rules let pass. Each rule has one policer
// per ingress router, which drops excess packets indiscriminately.
func (t Table) applyRateLimits(loads []trafficLoad) {
	loadsByRule := map[*Rule][]*trafficLoad{}
	routers := 1
	for i := range loads {
		routers = max(routers, int(loads[i].ingress)+1)
		loads[i].passes = 1
		for _, rule := range loads[i].path {
			loadsByRule[rule] = append(loadsByRule[rule], &loads[i])
		}
	}
	arriving := make([]Amount, routers)
	for _, rule := range t {
		clear(arriving)
		for _, l := range loadsByRule[rule] {
			arriving[l.ingress].add(l.offered, l.passes)
		}
		for _, l := range loadsByRule[rule] {
			if total := arriving[l.ingress]; total.Packets > 0 {
				l.passes *= min(1, rule.Limit.Packets/total.Packets, rule.Limit.Bytes/total.Bytes)
			}
		}
	}
}

// Filter removes the packets that the rules drop from one second's samples, for a router that
// samples after filtering. It modifies samples in place.
func (t Table) Filter(samples []traffic.Packet, sampling int, random *traffic.Random) []traffic.Packet {
	loads := make([]trafficLoad, len(samples))
	for i := range samples {
		loads[i].path = t.appendMatchingRules(nil, &samples[i])
		loads[i].ingress = samples[i].Ingress
		loads[i].offered.add(Amount{1, float64(samples[i].Length)}, float64(sampling))
	}
	t.applyRateLimits(loads)
	passed := samples[:0]
	for i, p := range samples {
		if random.Float() < loads[i].passes {
			passed = append(passed, p)
		}
	}
	return passed
}
