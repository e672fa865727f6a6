package collector

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// flowKey holds the fields that distinguish flows, or the rows of a result. It has no pointers, so
// the garbage collector does not scan the millions of them.
type flowKey struct {
	source, destination [16]byte // IPv4 addresses as ::ffff:0:0/96
	input, output       uint32
	// step is the start of a result row's time step, in Unix minutes.
	step                        uint32
	sourcePort, destinationPort uint16
	exporter                    uint16 // exporter index
	protocol, flags             uint8
	duplicate                   duplicateKind
}

// trafficSum holds the estimated packets and bytes of some flows, and the number of sampled packets
// behind the estimate.
type trafficSum struct {
	packets, bytes, samples uint64
	// rate is the largest sampling rate of the flows, or 0 if the rate of any flow is unknown.
	rate uint64
}

func (s trafficSum) plus(o trafficSum) trafficSum {
	rate := max(s.rate, o.rate)
	if s.rate == 0 || o.rate == 0 {
		rate = 0
	}
	return trafficSum{s.packets + o.packets, s.bytes + o.bytes, s.samples + o.samples, rate}
}

// rowSums accumulates the totals of flows for each row of a grouping.
type rowSums struct {
	grouping grouping
	sums     map[flowKey]*trafficSum
	// rowID returns a numeric ID for the row of a flow, which is faster to look up than its key. It
	// is set only for the groupings by interface and by destination network, in which nearly every
	// flow is counted.
	rowID func(*flowKey) uint64
	byID  *decode.Table[trafficSum] // rows by rowID; created on first use
}

func newRowSums(g grouping) rowSums {
	r := rowSums{grouping: g, sums: map[flowKey]*trafficSum{}}
	switch {
	case slices.Equal(g.by, []flow.Column{flow.Exporter, flow.Input}):
		r.rowID = func(k *flowKey) uint64 { return uint64(k.exporter)<<32 | uint64(k.input) }
	case slices.Equal(g.by, []flow.Column{flow.DestinationNet}):
		r.rowID = func(k *flowKey) uint64 { return decode.NetworkID(&k.destination) }
	}
	return r
}

// addFlow adds a flow's traffic to its row. The argument at is the time of receipt in Unix
// milliseconds.
func (r *rowSums) addFlow(k *flowKey, at int64, s trafficSum) {
	var total *trafficSum
	if r.rowID != nil {
		if r.byID == nil {
			r.byID = decode.NewTable[trafficSum]()
		}
		total = r.byID.Get(r.rowID(k))
	}
	if total == nil {
		row := r.grouping.rowKey(k, time.UnixMilli(at))
		total = r.sums[row]
		if total == nil {
			total = &trafficSum{rate: s.rate}
			r.sums[row] = total
		}
		if r.rowID != nil {
			r.byID.Set(r.rowID(k), total)
		}
	}
	*total = total.plus(s)
}

// snapshot returns a deep copy of the totals.
func (r *rowSums) snapshot() rowSums {
	sums := make(map[flowKey]*trafficSum, len(r.sums))
	for k, s := range r.sums {
		sums[k] = new(*s)
	}
	return rowSums{sums: sums, grouping: r.grouping}
}

// set fills a zero key from a flow. It writes in place, because copying a struct that was just
// written stalls the CPU.
func (k *flowKey) set(f *decode.Flow, exporter uint16) {
	decode.PutAddress(&k.source, f.Source)
	decode.PutAddress(&k.destination, f.Destination)
	k.input = f.Input
	k.output = f.Output
	k.sourcePort = f.SourcePort
	k.destinationPort = f.DestinationPort
	k.exporter = exporter
	k.protocol = f.Protocol
	k.flags = f.TCPFlags
}

// keyAddress converts an address of a flowKey to a netip.Addr. It returns the zero Addr if the
// address is all zeros.
func keyAddress(a [16]byte) netip.Addr {
	if a == [16]byte{} {
		return netip.Addr{}
	}
	return netip.AddrFrom16(a).Unmap()
}

// sourceAddress returns a source address in the family of its destination. This matters because an
// IPv6 packet may carry a forged IPv4-mapped source such as ::ffff:192.0.2.1.
func sourceAddress(source, destination [16]byte) netip.Addr {
	if keyAddress(destination).Is6() {
		return netip.AddrFrom16(source)
	}
	return netip.AddrFrom16(source).Unmap()
}

// keySource is like sourceAddress, but returns the zero Addr if the source is all zeros.
func keySource(source, destination [16]byte) netip.Addr {
	if source == [16]byte{} {
		return netip.Addr{}
	}
	return sourceAddress(source, destination)
}

// servicePortSet is a lookup table of the ports for which flow.IsServicePort is true.
type servicePortSet [1 << 16]bool

func newServicePortSet() *servicePortSet {
	var s servicePortSet
	for _, p := range flow.ServicePorts() {
		s[p] = true
	}
	return &s
}

// serviceOrZero returns p if it is a service port, and 0 otherwise.
func (s *servicePortSet) serviceOrZero(p uint16) uint16 {
	if s[p] {
		return p
	}
	return 0
}

// grouping reduces flow keys to the columns by which a query groups its result.
type grouping struct {
	by       []flow.Column
	step     time.Duration
	services *servicePortSet
}

// includes reports whether a flow counts in the result. Duplicates from another router count only
// in groupings by exporter or interface, which show each router's own view.
func (g *grouping) includes(k *flowKey) bool {
	return k.duplicate == unique || k.duplicate == duplicateOfOtherRouter &&
		slices.ContainsFunc(g.by, func(c flow.Column) bool { return c == flow.Exporter || c == flow.Input || c == flow.Output })
}

// rowKey returns the key of the row for a flow received at the given time. It is the equivalent of
// flow.Row.Project for the compact keys of the receive path.
func (g *grouping) rowKey(k *flowKey, at time.Time) flowKey {
	out := flowKey{}
	for _, c := range g.by {
		switch c {
		case flow.Time:
			out.step = uint32(at.UTC().Truncate(g.step).Unix() / 60)
		case flow.Source:
			out.source = k.source
		case flow.Destination:
			out.destination = k.destination
		case flow.DestinationNet:
			out.destination = maskToNetwork(k.destination)
		case flow.Protocol:
			out.protocol = k.protocol
		case flow.SourcePort:
			out.sourcePort = k.sourcePort
		case flow.DestinationPort:
			out.destinationPort = k.destinationPort
		case flow.SourceService:
			out.sourcePort = g.services.serviceOrZero(k.sourcePort)
		case flow.DestinationService:
			out.destinationPort = g.services.serviceOrZero(k.destinationPort)
		case flow.TCPFlags:
			out.flags = k.flags
		case flow.Exporter:
			out.exporter = k.exporter
		case flow.Input: // Interface numbers are unique only within an exporter.
			out.input, out.exporter = k.input, k.exporter
		case flow.Output:
			out.output, out.exporter = k.output, k.exporter
		}
	}
	return out
}

// maskToNetwork returns the first address of the /24 (IPv4) or /48 (IPv6) that contains a.
func maskToNetwork(a [16]byte) [16]byte {
	if binary.BigEndian.Uint64(a[:]) == 0 && a[10] == 0xff && a[11] == 0xff {
		a[15] = 0
		return a
	}
	clear(a[6:])
	return a
}

// nameResolver returns the names of an exporter and of one of its interfaces, given the exporter's
// index and the interface number.
type nameResolver func(exporter uint16, number uint32) (string, string)

// toRow converts a row key to a flow.Row without counters, resolving the names of the exporter and
// its interfaces.
func (g *grouping) toRow(k *flowKey, in nameResolver) flow.Row {
	r := flow.Row{
		Source: keySource(k.source, k.destination), Destination: keyAddress(k.destination), Protocol: k.protocol, SourcePort: k.sourcePort,
		DestinationPort: k.destinationPort, TCPFlags: k.flags,
	}
	r.Time = time.Unix(int64(k.step)*60, 0)
	r.Exporter, r.Input = in(k.exporter, k.input)
	_, r.Output = in(k.exporter, k.output)
	return r.Project(g.by, time.Minute)
}

// rowTotals holds the totals for each result row. Its keys are rows whose counters are zero.
type rowTotals map[flow.Row]trafficSum

func (t rowTotals) add(r flow.Row, s trafficSum) {
	if before, ok := t[r]; ok {
		s = before.plus(s)
	}
	t[r] = s
}

func (t rowTotals) rows() []flow.Row {
	out := make([]flow.Row, 0, len(t))
	for r, s := range t {
		r.Packets = s.packets
		r.Bytes = s.bytes
		r.Samples = s.samples
		r.Rate = s.rate
		out = append(out, r)
	}
	return out
}

// topRows returns the result for q, with the rows sorted by descending bytes and limited to q.Most.
// It returns flow.ErrTooLarge if q sets no limit and there are more than flow.MaxRows rows.
func topRows(q *flow.SumQuery, t rowTotals) (*flow.SumResult, error) {
	rows := t.rows()
	if len(q.By) == 0 && len(rows) == 0 {
		rows = []flow.Row{{}}
	}
	slices.SortFunc(rows, func(a, b flow.Row) int {
		// Bytes is compared separately, because cmp.Or would evaluate all the other comparisons
		// too.
		if a.Bytes != b.Bytes {
			return cmp.Compare(b.Bytes, a.Bytes)
		}
		return cmp.Or(a.Time.Compare(b.Time), a.Source.Compare(b.Source), a.Destination.Compare(b.Destination),
			cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.SourcePort, b.SourcePort), cmp.Compare(a.DestinationPort, b.DestinationPort),
			cmp.Compare(a.Exporter, b.Exporter), cmp.Compare(a.Input, b.Input), cmp.Compare(a.Output, b.Output))
	})
	if len(rows) > q.RowLimit() {
		if q.Most == 0 {
			return nil, flow.ErrTooLarge
		}
		rows = rows[:q.RowLimit()]
	}
	return &flow.SumResult{Rows: rows}, nil
}
