// Package linkusage determines from flow records which links still send traffic from their own
// addresses, and records the result in the link ledger (see policy/links).
//
// A Watcher runs on the leader. Its hourlyQuerier collects each day's flows in a dayStats, and
// classifyDay then finds each link to be sending, clean or unknown. Package internal/node runs the
// Watcher, and package api explains its results.
package linkusage

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/space"
)

// The flow store is queried for one whole hour at a time, some minutes after the hour has ended, so
// that it reads each day's flows only once. These are all the queries, and a store should answer
// each of them cheaply:
//
//	volume     all flows                                        by Exporter, Input
//	family     all flows of an address family that links have   by Exporter, Input
//	sent       from a link                                      by Source, Exporter, Input, Protocol, SourceService, DestinationService, TCPFlags
//	answers    to a link, packets longer than 100 octets        by Destination, Protocol, SourceService, DestinationService
//	arrived    to a link                                        by Destination, Protocol, Exporter, Output
//	received   to official prefixes of customers                by DestinationNet
//
// The volume and received queries are also run for whole days to compute the baseline: once for
// each day of the last two weeks, when a node becomes the leader. The received query is run only
// for customers whose own interfaces are not sampled.
//
// The queries use the minimal list of prefixes that covers all links: the link blocks, and the
// links outside of blocks. There may be thousands of prefixes.

// maxRows limits the rows of a query's result. Spoofed sources and scans of IPv6 links produce an
// unbounded number of rows, and the largest rows are sufficient.
const maxRows = 100_000

func volumeQuery(from, to time.Time) flow.SumQuery {
	return flow.SumQuery{From: from, To: to, By: []flow.Column{flow.Exporter, flow.Input}, Most: maxRows}
}

// familyVolumeQuery returns the volume query for one address family. It selects IPv4 by source and
// IPv6 by destination, because the collector would merge queries that differ only in their
// prefixes.
func familyVolumeQuery(from, to time.Time, f family) flow.SumQuery {
	q := volumeQuery(from, to)
	q.Where = prefixMatches([]netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0)}, flowspec.Source)
	if f == ipv6 {
		q.Where = prefixMatches([]netip.Prefix{netip.PrefixFrom(netip.IPv6Unspecified(), 0)}, flowspec.Destination)
	}
	return q
}

func groupedByTCPFlags(q flow.SumQuery) flow.SumQuery {
	q.By = append(q.By, flow.TCPFlags)
	return q
}

func fromLinksQuery(from, to time.Time, links []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{
		From: from, To: to, Where: prefixMatches(links, flowspec.Source),
		By:   []flow.Column{flow.Source, flow.Exporter, flow.Input, flow.Protocol, flow.SourceService, flow.DestinationService},
		Most: maxRows,
	}
}

func answersQuery(from, to time.Time, links []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{
		From: from, To: to, Where: prefixMatches(links, flowspec.Destination, flowspec.Length(flowspec.Range{Lo: maxShortPacket + 1, Hi: 0xffff})),
		By:   []flow.Column{flow.Destination, flow.Protocol, flow.SourceService, flow.DestinationService},
		Most: maxRows,
	}
}

func toLinksQuery(from, to time.Time, links []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{From: from, To: to, Where: prefixMatches(links, flowspec.Destination), By: []flow.Column{flow.Destination, flow.Protocol, flow.Exporter, flow.Output}, Most: maxRows}
}

func toOfficialPrefixesQuery(from, to time.Time, official []netip.Prefix) flow.SumQuery {
	return flow.SumQuery{From: from, To: to, Where: prefixMatches(official, flowspec.Destination), By: []flow.Column{flow.DestinationNet}, Most: maxRows}
}

// prefixMatches returns one match for each prefix. The function side turns the prefix into a source
// or a destination component. The remaining arguments are components that are added to every match.
func prefixMatches(prefixes []netip.Prefix, side func(netip.Prefix) flowspec.Component, others ...flowspec.Component) []flowspec.Match {
	out := make([]flowspec.Match, 0, len(prefixes))
	for _, p := range prefixes {
		out = append(out, flowspec.Match{Family: space.FamilyOf(p), Components: append([]flowspec.Component{side(p)}, others...)})
	}
	return out
}
