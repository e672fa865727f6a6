// Package flow asks where the operator keeps flow records how much traffic there was. It owns the question and the answer. Each kind of
// store has a package below that implements Store.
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

// Store adds up flow records.
type Store interface {
	// Sum adds up what the question asks for. It returns the whole answer or an error, never a part of an answer.
	Sum(ctx context.Context, q SumQuery) (*SumResult, error)
}

var (
	// ErrTooLarge is returned when an answer has more than MaxRows rows. Ask for fewer columns, a shorter time, or the most only.
	ErrTooLarge = errors.New("the answer has too many rows")
	// ErrNoFlows is returned when the store has no flow at all of that time, from any exporter: then no match means nothing.
	ErrNoFlows = errors.New("the store has no flows of that time")
)

// MaxRows is how many rows an answer may have, so that its memory is bounded.
const MaxRows = 500_000

// SumQuery is about the flows that matched one of some rules, in some time.
type SumQuery struct {
	// From is the first moment, To the first that does not count any more.
	From, To time.Time
	// Where takes a flow that is in at least one of the matches, once. Empty: all flows. There may be thousands, equal but for the prefix.
	// A packet length is compared with the mean length of the flow's packets; TCP flags match if one of the packets can have had them.
	Where []flowspec.Match
	// By is what the sums are separated by; empty: one row, of zeros if nothing matched.
	By []Column
	// Step is how long a row's time is, with the column Time. Whole minutes, hours or days in UTC.
	Step time.Duration
	// Most is how many rows are returned, those with the most bytes first; the rest is left out. 0: all, or ErrTooLarge.
	Most int
}

// Column is what flow records can be told apart by.
type Column uint8

// The columns.
const (
	Time        Column = iota + 1 // when the step began in which the flow was received
	Source                        // addresses
	Destination                   //
	Protocol                      // number
	SourcePort                    //
	DestinationPort
	TCPFlags // all flags of the flow's packets, in one octet
	Exporter // the router that reported the flow, by the name that the store knows it by, or else by its address
	Input    // names of interfaces of the exporter, or their numbers
	Output
	// SourceService and DestinationService are the ports, with 0 for each port that IsService does not know: rows are not separated by the
	// ports that clients choose.
	SourceService
	DestinationService
	// DestinationNet is the /24 or /48 of the destination.
	DestinationNet
)

// ServicePorts returns the ports by which most services are found, ascending.
func ServicePorts() []uint16 {
	return []uint16{
		20, 21, 22, 23, 25, 49, 53, 80, 110, 123, 143, 161, 162, 179, 389, 443, 445, 465, 500, 514, 554, 587, 636, 646, 853, 873, 990, 993, 995,
		1194, 1645, 1646, 1701, 1723, 1812, 1813, 1935, 2055, 3306, 3389, 3478, 3479, 3480, 3481, 3784, 3785, 4500, 4739, 4784, 5060, 5061, 5222,
		5223, 5228, 5349, 5432, 5938, 6343, 6784, 8080, 8443, 8801, 9995, 9996, 51820,
	}
}

// IsService reports whether a port is one of ServicePorts.
func IsService(port uint16) bool {
	_, found := slices.BinarySearch(ServicePorts(), port)
	return found
}

// SumResult is what a store knows.
type SumResult struct {
	Rows []Row // the most bytes first
	// Until is up to when the store has flows, if that is before the question's To: some write a file every five minutes. Else it is zero.
	Until time.Time
	// Missing is how much of the period before Until the store has no flows of, as after its start. Rates are for the rest.
	Missing time.Duration `json:",omitzero"`
	// Unknown is what the store does not record. Where a match asks for it, the flow was taken as if it matched, so that sums are the
	// most that it can have been; rows are not separated by it.
	Unknown []Unknown
	// Spread is the longest time over which flows were taken as evenly spread, since the store does not know when in it they came; 0: none were.
	Spread time.Duration
	// Duplicates names the exporters whose flows were left out, wholly or partly, because the same traffic was sampled twice.
	Duplicates []string `json:",omitempty"`
	// Uncounted are the queried prefixes that the store did not count during some of the period.
	Uncounted []netip.Prefix `json:",omitempty"`
}

// DuplicatesNote words Answer.Duplicates for an operator.
func DuplicatesNote(exporters []string) string {
	return "some traffic is sampled twice and counted once: duplicates from " + strings.Join(exporters, ", ") + " are left out"
}

// Unknown is a property of flows that a store does not record.
type Unknown struct {
	Column    Column                 // 0: none
	Component flowspec.ComponentType // 0: none
}

// Row is the sum of some flows. Only the columns of the question have a value.
type Row struct {
	Time                        time.Time
	Source, Destination         netip.Addr // IPv4 addresses are 4 octets long; with the column DestinationNet the first address of the net
	Protocol                    uint8
	SourcePort, DestinationPort uint16 // with the columns SourceService and DestinationService, too
	TCPFlags                    uint8
	Exporter, Input, Output     string

	// Packets and Bytes are estimates of all traffic: what was sampled, times the sampling rate.
	Packets, Bytes uint64
	// Samples is how many packets were sampled, at least. An estimate from few samples is rough.
	Samples uint64
	// Rate is the largest sampling rate of the flows, 1:Rate. 0: some exporter did not say, and the estimates are too small.
	Rate uint64
}
