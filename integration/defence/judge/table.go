// Package judge scores rules against the true traffic. It has its own FlowSpec matcher, and shares no code with the product.
package judge

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

// Amount is traffic in both units.
type Amount struct{ Packets, Bytes float64 }

func (a *Amount) add(other Amount, share float64) {
	a.Packets += other.Packets * share
	a.Bytes += other.Bytes * share
}

// Table is a router's rules, in the order in which they act.
type Table []*Rule

// Sort puts decoded rules into their order.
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

// appendPath appends the rules that act on a packet.
func (t Table) appendPath(path Table, p *traffic.Packet) Table {
	for _, rule := range t {
		if !rule.takes(p) {
			continue
		}
		path = append(path, rule)
		if !rule.Continue {
			break
		}
	}
	return path
}

// discards reports whether one of the rules lets nothing pass.
func (t Table) discards() bool {
	return slices.ContainsFunc(t, func(r *Rule) bool { return r.Limit.Bytes == 0 || r.Limit.Packets == 0 })
}

// load is traffic of one second on which the same rules act.
type load struct {
	path    Table
	ingress uint8
	offered Amount
	passes  float64 // the share that the rules let pass
}

// police sets what passes. A rate is one policer for its rule on each ingress router, which drops blindly.
func (t Table) police(loads []load) {
	taken := map[*Rule][]*load{}
	routers := 1
	for i := range loads {
		routers = max(routers, int(loads[i].ingress)+1)
		loads[i].passes = 1
		for _, rule := range loads[i].path {
			taken[rule] = append(taken[rule], &loads[i])
		}
	}
	arriving := make([]Amount, routers)
	for _, rule := range t {
		clear(arriving)
		for _, l := range taken[rule] {
			arriving[l.ingress].add(l.offered, l.passes)
		}
		for _, l := range taken[rule] {
			if total := arriving[l.ingress]; total.Packets > 0 {
				l.passes *= min(1, rule.Limit.Packets/total.Packets, rule.Limit.Bytes/total.Bytes)
			}
		}
	}
}

// Filter removes from one second's samples what the rules drop, for a router that samples behind its filter.
func (t Table) Filter(samples []traffic.Packet, sampling int, random *traffic.Random) []traffic.Packet {
	loads := make([]load, len(samples))
	for i := range samples {
		loads[i].path = t.appendPath(nil, &samples[i])
		loads[i].ingress = samples[i].Ingress
		loads[i].offered.add(Amount{1, float64(samples[i].Length)}, float64(sampling))
	}
	t.police(loads)
	passed := samples[:0]
	for i, p := range samples {
		if random.Float() < loads[i].passes {
			passed = append(passed, p)
		}
	}
	return passed
}
