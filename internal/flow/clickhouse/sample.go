package clickhouse

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// Sample implements flow.Sampler. If an optional column is not enabled in akvorado (TCPFlags is
// disabled by default), the corresponding field of the records is marked as unknown.
func (s *Store) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	t, _, err := s.loadTables(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"SrcAddr", "DstAddr", "Proto", "SrcPort", "DstPort"} {
		if !t.hasColumn[name] {
			return nil, fmt.Errorf("cannot query flow samples: table %s has no column %s; enable it in akvorado's schema", t.name, name)
		}
	}
	due := q.To
	if q.From, q.To, err = s.flowTimeRange(ctx, t, q.From, q.To); err != nil || q.To.IsZero() {
		return nil, cmp.Or(err, flow.ErrNoFlows)
	}
	out, sumQuery := &flow.Samples{From: q.From, To: q.To}, q.AsSumQuery()
	if q.WithGaps {
		log, err := s.readExportLog(ctx, t, sumQuery)
		if err != nil {
			return nil, err
		}
		log.SetGaps(out, due)
	}
	if out.Duplicates, err = s.excludeDuplicates(ctx, &t, sumQuery); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("SELECT SrcAddr, DstAddr, toUnixTimestamp(TimeReceived), Proto, %s, SrcPort, %s, %s, Packets, Bytes, SamplingRate, %s, "+
		"cityHash64(toString(%s)), cityHash64(toString(%s)), %s%s ORDER BY rand() LIMIT %d",
		t.columnOr("TCPFlags", "0"), t.destinationPortExpr(), t.columnOr("IPFragmentOffset", "0"), t.columnOr("ForwardingStatus", "0"),
		t.columnOr("ExporterAddress", t.columnOr("ExporterName", "0")), t.columnOr("InIfName", "0"), t.columnOr("SrcAS", "0"), t.fromWhereClause(sumQuery), q.Limit)
	var origins []flow.Origin
	var bad error
	address := func(c cell) netip.Addr {
		a, err := netip.ParseAddr(string(c))
		bad = cmp.Or(bad, err)
		return a
	}
	err = s.queryValues(ctx, text, 2, 13, func(c []cell, n []uint64) {
		r := flow.Record{
			Time: time.Unix(int64(n[0]), 0).UTC(), Protocol: uint8(n[1]), TCPFlags: uint8(n[2]),
			SourcePort: uint16(n[3]), DestinationPort: uint16(n[4]), Packets: n[6], Bytes: n[7], Rate: n[8], Weight: 1, Status: flow.StatusOf(uint8(n[9])),
			SourceAS: uint32(n[12]),
		}
		r.Source, r.Destination = flow.Unmap(address(c[0]), address(c[1]))
		// An offset of 0 does not distinguish a first fragment from an unfragmented packet.
		if n[5] > 0 {
			r.Fragment, r.FragmentKnown = flowspec.IsFragment, true
		}
		out.Records = append(out.Records, r)
		origins = append(origins, flow.Origin{Exporter: n[10], Input: n[11]})
	})
	if err == nil && len(out.Records) == q.Limit {
		err = s.queryValues(ctx, "SELECT count()"+t.fromWhereClause(sumQuery), 0, 1, func(_ []cell, n []uint64) {
			for i := range out.Records {
				out.Records[i].Weight = float64(n[0]) / float64(q.Limit)
			}
		})
	}
	if err = cmp.Or(err, bad); err != nil {
		return nil, err
	}
	flow.MarkUnknown(out.Records, origins)
	if q.WithInterfaces && t.hasColumn["ExporterAddress"] && t.hasColumn["InIfName"] {
		if err := s.addInterfaces(ctx, t, sumQuery, out, origins); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// readExportLog returns the seconds in which each exporter has flows to any destination, and those in
// which it has flows that q selects.
func (s *Store) readExportLog(ctx context.Context, t table, q flow.SumQuery) (flow.ExportLog, error) {
	text := fmt.Sprintf("SELECT %s AS exporter, toUnixTimestamp(TimeReceived) AS received, countIf(%s)%s GROUP BY exporter, received",
		cmp.Or(t.columnExpr(flow.Exporter, 0), "'exporter'"), (&whereBuilder{table: t}).matchesCondition(q.Where),
		t.fromWhereClause(flow.SumQuery{From: q.From, To: q.To}))
	log := flow.ExportLog{}
	err := s.queryValues(ctx, text, 1, 2, func(c []cell, n []uint64) { log.Add(string(c[0]), time.Unix(int64(n[0]), 0), n[1] > 0) })
	return log, err
}

// addInterfaces lists the input interfaces of the flows that q selects, and sets the exporter and the
// input of each record from its origin. The index of an interface is a hash of its name.
func (s *Store) addInterfaces(ctx context.Context, t table, q flow.SumQuery, out *flow.Samples, origins []flow.Origin) error {
	text := fmt.Sprintf("SELECT ExporterAddress, any(%s), InIfName, cityHash64(toString(ExporterAddress)), cityHash64(toString(InIfName))%s "+
		"GROUP BY ExporterAddress, InIfName", t.columnOr("ExporterName", "''"), t.fromWhereClause(q))
	byOrigin := map[flow.Origin]flow.Interface{}
	err := s.queryValues(ctx, text, 3, 2, func(c []cell, n []uint64) {
		if exporter, err := netip.ParseAddr(string(c[0])); err == nil {
			in := flow.Interface{Exporter: exporter.Unmap(), Index: uint32(n[1]), Name: string(c[2]), Router: string(c[1])}
			byOrigin[flow.Origin{Exporter: n[0], Input: n[1]}] = in
			out.Interfaces = append(out.Interfaces, in)
		}
	})
	for i, origin := range origins {
		out.Records[i].Exporter = byOrigin[origin].Exporter
		out.Records[i].Input = byOrigin[origin].Index
	}
	return err
}

// destinationPortExpr returns the SQL expression for a flow's destination port. For ICMP it yields
// 256*type + code, if the table has both columns.
func (t table) destinationPortExpr() string {
	typeAndCode := func(icmp string) string {
		if !t.hasColumn[icmp+"Type"] || !t.hasColumn[icmp+"Code"] {
			return "DstPort"
		}
		return fmt.Sprintf("256 * %sType + %sCode", icmp, icmp)
	}
	return fmt.Sprintf("multiIf(Proto = 1, %s, Proto = 58, %s, DstPort)", typeAndCode("ICMPv4"), typeAndCode("ICMPv6"))
}
