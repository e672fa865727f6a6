// Package flow defines the queries that tidegate sends to a store of flow records, and their
// results. A Store answers a SumQuery with traffic totals. A store may also implement Sampler
// (individual records), Live (coverage of the most recent traffic) and Learner (a detector's
// baseline).
//
// The subpackages clickhouse, collector and nfdump implement these interfaces. The main callers are
// internal/traffic/impact, internal/incident/analyzer and the monitors linkusage and upstream.
package flow

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Store computes traffic totals from flow records.
type Store interface {
	// Sum returns the traffic totals of the flows that q selects. It returns either a complete
	// result or an error, never a partial result.
	Sum(ctx context.Context, q SumQuery) (*SumResult, error)
}

var (
	// ErrTooLarge is returned when a result would have more than MaxRows rows. The caller can group
	// by fewer columns, query a shorter period, or set SumQuery.Most.
	ErrTooLarge = errors.New("the query result has too many rows")
	// ErrNoFlows is returned when the store has no flows from any exporter for the queried period.
	// In that case an empty result would not prove that there was no matching traffic.
	ErrNoFlows = errors.New("the flow store has no flows for that period")
)

// MaxRows is the maximum number of rows in a SumResult. It bounds the result's memory.
const MaxRows = 500_000

// SumQuery requests the traffic totals of the flows in a period, optionally restricted by FlowSpec
// matches.
type SumQuery struct {
	// From and To delimit the queried period. From is inclusive and To is exclusive.
	From, To time.Time
	// Where selects the flows that match at least one of its elements, and counts each flow once.
	// An empty list selects all flows. The list may hold thousands of matches that differ only in
	// their prefix.
	//
	// A packet length is compared with the mean length of the flow's packets. TCP flags match if
	// one of the flow's packets could have had them.
	Where []flowspec.Match
	// By lists the columns by which the totals are grouped. If it is empty, the result has a single
	// row, which is zero if no flow matched.
	By []Column
	// Step is the period that one row covers if By includes the column Time. It must be a whole
	// number of minutes that divides a day, or a whole number of days. Steps are aligned in UTC.
	Step time.Duration
	// Most is the maximum number of rows in the result. The store keeps the rows with the most
	// bytes. If Most is 0, the store returns all rows or fails with ErrTooLarge.
	Most int
}

// Column identifies a property of flow records by which a SumQuery can group its totals.
type Column uint8

// The columns by which a SumQuery can group flows.
const (
	Time        Column = iota + 1 // time of receipt, truncated to Step
	Source                        // source address
	Destination                   // destination address
	Protocol                      // IP protocol number
	SourcePort
	DestinationPort
	TCPFlags // union of the packets' TCP flags
	Exporter // exporter's name, or its address if unnamed
	Input    // input interface name or number
	Output
	// SourceService and DestinationService are the source and destination port, with 0 in place of
	// each port for which IsServicePort is false. This keeps ephemeral client ports from creating
	// separate rows.
	SourceService
	DestinationService
	// DestinationNet is the /24 or /48 of the destination.
	DestinationNet
)

// ServicePorts returns the well-known ports of common services, in ascending order.
func ServicePorts() []uint16 {
	return []uint16{
		20, 21, 22, 23, 25, 49, 53, 80, 110, 123, 143, 161, 162, 179, 389, 443, 445, 465, 500, 514, 554, 587, 636, 646, 853, 873, 990, 993, 995,
		1194, 1645, 1646, 1701, 1723, 1812, 1813, 1935, 2055, 3306, 3389, 3478, 3479, 3480, 3481, 3784, 3785, 4500, 4739, 4784, 5060, 5061, 5222,
		5223, 5228, 5349, 5432, 5938, 6343, 6784, 8080, 8443, 8801, 9995, 9996, 51820,
	}
}

// IsServicePort reports whether a port is one of ServicePorts.
func IsServicePort(port uint16) bool {
	_, found := slices.BinarySearch(ServicePorts(), port)
	return found
}

// SumResult holds the traffic totals that a Store returns for a SumQuery.
type SumResult struct {
	Rows []Row // sorted by bytes, descending
	// Until is the time at which the store's data ends, if that is before the query's To, and zero
	// otherwise. Some stores lag because they write a file every five minutes.
	Until time.Time
	// Missing is the length of time for which the store has no flows, within the queried period and
	// before the time in the field Until. This happens, for example, if the store has just started.
	// Rates must be computed over the rest of the period.
	Missing time.Duration `json:",omitzero"`
	// Unknown lists the queried properties that the store does not record. A condition on such a
	// property is treated as met, so the totals are upper bounds. Rows are not grouped by such a
	// property.
	Unknown []Unknown
	// Spread is the length of the longest period within which the store does not know the arrival
	// times of flows, and therefore distributed their traffic evenly over time. It is 0 if no
	// traffic was distributed in this way.
	Spread time.Duration
	// Duplicates names the exporters whose flows were left out, wholly or partly, because the same
	// traffic was sampled twice.
	Duplicates []string `json:",omitempty"`
	// Uncounted lists the queried prefixes whose traffic the store did not count during part of the
	// period.
	Uncounted []netip.Prefix `json:",omitempty"`
}

// DuplicatesNote returns a sentence that explains SumResult.Duplicates to an operator.
func DuplicatesNote(exporters []string) string {
	return "some traffic is sampled twice and counted once: duplicates from " + strings.Join(exporters, ", ") + " are excluded"
}

// Unknown identifies a column or a FlowSpec component that a store does not record.
type Unknown struct {
	Column    Column                 // 0 if Component is set
	Component flowspec.ComponentType // 0 if Column is set
}

// Row holds the traffic totals of one group of flows. Of the key fields, only those for the columns
// in SumQuery.By are set.
type Row struct {
	Time time.Time
	// Source and Destination hold IPv4 addresses in their 4-octet form. For the column
	// DestinationNet, Destination is the first address of the network.
	Source, Destination netip.Addr
	Protocol            uint8
	// SourcePort and DestinationPort also hold the columns SourceService and DestinationService.
	SourcePort, DestinationPort uint16
	TCPFlags                    uint8
	Exporter, Input, Output     string

	// Packets and Bytes estimate the total traffic: the sampled counts multiplied by the sampling
	// rate.
	Packets, Bytes uint64
	// Samples is a lower bound of the number of sampled packets. An estimate from few samples is
	// imprecise.
	Samples uint64
	// Rate is the largest sampling rate among the flows (one in Rate packets). It is 0 if an
	// exporter did not report its rate, in which case the estimates are too low.
	Rate uint64
}
