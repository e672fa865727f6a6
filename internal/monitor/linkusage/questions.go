// Package linkusage finds out from flow records which links still send traffic from their own addresses, and tells the ledger.
package linkusage

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/space"
)

// A store is asked about one whole hour at a time, some minutes after it is over, so that a day costs it one reading of the day's flows.
// These are all questions that there are; a store should answer each of them cheaply:
//
//	volume     all flows                                        by Exporter, Input
//	family     all flows of an address family that links have   by Exporter, Input
//	sent       from a link                                      by Source, Exporter, Input, Protocol, SourceService, DestinationService, TCPFlags
//	answers    to a link, packets longer than 100 octets        by Destination, Protocol, SourceService, DestinationService
//	arrived    to a link                                        by Destination, Protocol, Exporter, Output
//	received   to official prefixes of customers                by DestinationNet
//
// The first and the last are also asked about whole days, for what is usual: once for each of the latest two weeks when a node begins to lead.
// The last is asked only where no flows are recorded that enter by the customers' own interfaces.
//
// Prefixes are as few as hold all links: those of the blocks, and the links outside of blocks. There may be thousands.

// maxRows bounds an answer. Forged sources and scans of IPv6 links make rows without end: the largest say enough.
const maxRows = 100_000

func volume(from, to time.Time) flow.SumQuery {
	return flow.SumQuery{From: from, To: to, By: []flow.Column{flow.Exporter, flow.Input}, Most: maxRows}
}

// familyVolume selects IPv4 by source and IPv6 by destination: the collector would merge queries that differ only in their prefixes.
func familyVolume(from, to time.Time, f family) flow.SumQuery {
	q := volume(from, to)
	q.Where = matches([]netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}, flowspec.Source)
	if f == ipv6 {
		q.Where = matches([]netip.Prefix{netip.PrefixFrom(netip.IPv6Unspecified(), 0)}, flowspec.Destination)
	}
	return q
}

func withFlags(q flow.SumQuery) flow.SumQuery {
	q.By = append(q.By, flow.TCPFlags)
	return q
}

func sent(from, to time.Time, links []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{
		From: from, To: to, Where: matches(links, flowspec.Source),
		By:   []flow.Column{flow.Source, flow.Exporter, flow.Input, flow.Protocol, flow.SourceService, flow.DestinationService},
		Most: maxRows,
	}
}

func answers(from, to time.Time, links []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{
		From: from, To: to, Where: matches(links, flowspec.Destination, flowspec.Length(flowspec.Range{Lo: shortPacket + 1, Hi: 0xffff})),
		By:   []flow.Column{flow.Destination, flow.Protocol, flow.SourceService, flow.DestinationService},
		Most: maxRows,
	}
}

func arrived(from, to time.Time, links []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{From: from, To: to, Where: matches(links, flowspec.Destination), By: []flow.Column{flow.Destination, flow.Protocol, flow.Exporter, flow.Output}, Most: maxRows}
}

func received(from, to time.Time, official []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{From: from, To: to, Where: matches(official, flowspec.Destination), By: []flow.Column{flow.DestinationNet}, Most: maxRows}
}

// matches takes the packets from or to each of the prefixes that have the other properties as well.
func matches(prefixes []netip.Prefix, side func(netip.Prefix) flowspec.Component, others ...flowspec.Component) []flowspec.Match {
	out := make([]flowspec.Match, 0, len(prefixes))
	for _, p := range prefixes {
		out = append(out, flowspec.Match{Family: space.FamilyOf(p), Components: append([]flowspec.Component{side(p)}, others...)})
	}
	return out
}
