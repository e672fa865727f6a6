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

// key tells flows apart. It has no pointer, so that millions of them cost the garbage collector nothing.
type key struct {
	source, destination         [16]byte // IPv4 addresses as ::ffff:0:0/96
	input, output               uint32
	step                        uint32 // of time, in answers
	sourcePort, destinationPort uint16
	exporter                    uint16 // its place in the list of exporters
	protocol, flags             uint8
	duplicate                   duplication
}

// sum is how much there was: an estimate of all packets, from some samples.
type sum struct {
	packets, bytes, samples uint64
	rate                    uint64 // the largest; 0: not known of some
}

func (s sum) plus(o sum) sum {
	rate := max(s.rate, o.rate)
	if s.rate == 0 || o.rate == 0 {
		rate = 0
	}
	return sum{s.packets + o.packets, s.bytes + o.bytes, s.samples + o.samples, rate}
}

// rowSums adds up flows by the rows of a grouping.
type rowSums struct {
	grouping grouping
	sums     map[key]*sum
	// Nearly every flow counts by its interface and by its network. Such rows are found by a number, which is faster than by their key.
	rowID func(*key) uint64  // nil for other groupings
	byID  *decode.Table[sum] // made at its first use
}

func newRowSums(g grouping) rowSums {
	r := rowSums{grouping: g, sums: map[key]*sum{}}
	switch {
	case slices.Equal(g.by, []flow.Column{flow.Exporter, flow.Input}):
		r.rowID = func(k *key) uint64 { return uint64(k.exporter)<<32 | uint64(k.input) }
	case slices.Equal(g.by, []flow.Column{flow.DestinationNet}):
		r.rowID = func(k *key) uint64 { return decode.NetworkID(&k.destination) }
	}
	return r
}

// count adds a flow that was received at a time in Unix milliseconds.
func (r *rowSums) count(k *key, at int64, s sum) {
	var total *sum
	if r.rowID != nil {
		if r.byID == nil {
			r.byID = decode.NewTable[sum]()
		}
		total = r.byID.Get(r.rowID(k))
	}
	if total == nil {
		row := r.grouping.group(k, time.UnixMilli(at))
		total = r.sums[row]
		if total == nil {
			total = &sum{rate: s.rate}
			r.sums[row] = total
		}
		if r.rowID != nil {
			r.byID.Set(r.rowID(k), total)
		}
	}
	*total = total.plus(s)
}

// snapshot returns a copy of the sums that later flows do not change.
func (r *rowSums) snapshot() rowSums {
	sums := make(map[key]*sum, len(r.sums))
	for k, s := range r.sums {
		sums[k] = new(*s)
	}
	return rowSums{sums: sums, grouping: r.grouping}
}

// set fills an empty key from a flow. It writes in place, since copying a struct that was just written stalls the processor.
func (k *key) set(f *decode.Flow, exporter uint16) {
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

// address is one of a key; not valid if the key has none.
func address(a [16]byte) netip.Addr {
	if a == [16]byte{} {
		return netip.Addr{}
	}
	return netip.AddrFrom16(a).Unmap()
}

// sourceAddress returns a source in the family of its destination: an IPv6 packet may claim to come from ::ffff:192.0.2.1.
func sourceAddress(source, destination [16]byte) netip.Addr {
	if address(destination).Is6() {
		return netip.AddrFrom16(source)
	}
	return netip.AddrFrom16(source).Unmap()
}

// keySource is the source of a key; not valid if the key has none.
func keySource(source, destination [16]byte) netip.Addr {
	if source == [16]byte{} {
		return netip.Addr{}
	}
	return sourceAddress(source, destination)
}

// services says for each port whether flow.IsService knows it.
type services [1 << 16]bool

func newServices() *services {
	var s services
	for _, p := range flow.ServicePorts() {
		s[p] = true
	}
	return &s
}

// port is a port, or 0 for one that clients choose.
func (s *services) port(p uint16) uint16 {
	if s[p] {
		return p
	}
	return 0
}

// grouping leaves of keys what an answer is separated by.
type grouping struct {
	by       []flow.Column
	step     time.Duration
	services *services
}

// counts reports whether a flow is part of the answer. Queries by exporter or interface get each router's own view.
func (g *grouping) counts(k *key) bool {
	return k.duplicate == unique || k.duplicate == otherRouter &&
		slices.ContainsFunc(g.by, func(c flow.Column) bool { return c == flow.Exporter || c == flow.Input || c == flow.Output })
}

// group is the row that a flow of a time belongs to. It is flow.Row.Project for the compact keys of the receive path.
func (g *grouping) group(k *key, at time.Time) key {
	out := key{}
	for _, c := range g.by {
		switch c {
		case flow.Time:
			out.step = uint32(at.UTC().Truncate(g.step).Unix() / 60)
		case flow.Source:
			out.source = k.source
		case flow.Destination:
			out.destination = k.destination
		case flow.DestinationNet:
			out.destination = network(k.destination)
		case flow.Protocol:
			out.protocol = k.protocol
		case flow.SourcePort:
			out.sourcePort = k.sourcePort
		case flow.DestinationPort:
			out.destinationPort = k.destinationPort
		case flow.SourceService:
			out.sourcePort = g.services.port(k.sourcePort)
		case flow.DestinationService:
			out.destinationPort = g.services.port(k.destinationPort)
		case flow.TCPFlags:
			out.flags = k.flags
		case flow.Exporter:
			out.exporter = k.exporter
		case flow.Input: // a number means something only with its exporter
			out.input, out.exporter = k.input, k.exporter
		case flow.Output:
			out.output, out.exporter = k.output, k.exporter
		}
	}
	return out
}

// network is the /24 or /48 of an address.
func network(a [16]byte) [16]byte {
	if binary.BigEndian.Uint64(a[:]) == 0 && a[10] == 0xff && a[11] == 0xff {
		a[15] = 0
		return a
	}
	clear(a[6:])
	return a
}

// names has an exporter and one of its interfaces in words.
type names func(exporter uint16, number uint32) (string, string)

// row is a group in words.
func (g *grouping) row(k *key, in names) flow.Row {
	r := flow.Row{
		Source: keySource(k.source, k.destination), Destination: address(k.destination), Protocol: k.protocol, SourcePort: k.sourcePort,
		DestinationPort: k.destinationPort, TCPFlags: k.flags,
	}
	r.Time = time.Unix(int64(k.step)*60, 0)
	r.Exporter, r.Input = in(k.exporter, k.input)
	_, r.Output = in(k.exporter, k.output)
	return r.Project(g.by, time.Minute)
}

// tally adds up rows without their figures.
type tally map[flow.Row]sum

func (t tally) add(r flow.Row, s sum) {
	if before, ok := t[r]; ok {
		s = before.plus(s)
	}
	t[r] = s
}

func (t tally) rows() []flow.Row {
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

// best is the answer to a question: the rows with the most bytes first, and no more than it takes.
func best(q *flow.SumQuery, t tally) (*flow.SumResult, error) {
	rows := t.rows()
	if len(q.By) == 0 && len(rows) == 0 {
		rows = []flow.Row{{}}
	}
	slices.SortFunc(rows, func(a, b flow.Row) int {
		if a.Bytes != b.Bytes { // cmp.Or would evaluate all the others too
			return cmp.Compare(b.Bytes, a.Bytes)
		}
		return cmp.Or(a.Time.Compare(b.Time), a.Source.Compare(b.Source), a.Destination.Compare(b.Destination),
			cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.SourcePort, b.SourcePort), cmp.Compare(a.DestinationPort, b.DestinationPort),
			cmp.Compare(a.Exporter, b.Exporter), cmp.Compare(a.Input, b.Input), cmp.Compare(a.Output, b.Output))
	})
	if len(rows) > q.Rows() {
		if q.Most == 0 {
			return nil, flow.ErrTooLarge
		}
		rows = rows[:q.Rows()]
	}
	return &flow.SumResult{Rows: rows}, nil
}
