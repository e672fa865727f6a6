package flow_test

import (
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// TestMarkUnknownInfersLinkLayerOverhead checks how MarkUnknown infers the link-layer overhead that
// an exporter includes in packet lengths. Whatever a flood looks like, the true IP length must lie
// within LengthSlack of the result, unless the length is marked unknown. Ordinary traffic must make
// the length exact.
func TestMarkUnknownInfersLinkLayerOverhead(t *testing.T) {
	ordinary := []uint64{40, 52, 52, 700, 1492, 1500}
	// The exporter adds overhead bytes to each IP length, and reports at least leastFrame bytes.
	for name, row := range map[string]struct {
		overhead, leastFrame uint64
		usual, flood         []uint64 // IP lengths of the TCP packets
		exact                bool
	}{
		"IP lengths":                             {0, 0, ordinary, nil, true},
		"IP lengths, ACKs only":                  {0, 0, []uint64{52, 900}, nil, true},
		"jumbo frames":                           {0, 0, []uint64{52, 1514, 9000}, nil, true},
		"frames":                                 {22, 0, ordinary, nil, true},
		"padded frames":                          {14, 60, ordinary, nil, true},
		"a flood that mimics an overhead of 14":  {0, 0, ordinary, []uint64{54, 66, 74}, true},
		"a flood that mimics no overhead":        {14, 60, ordinary, []uint64{46, 1486}, true},
		"a flood that mimics a smaller overhead": {22, 64, ordinary, []uint64{44, 1492}, true},
		"a flood of impossible lengths":          {0, 0, ordinary, []uint64{66, 1514}, false},
		"a flood of malformed packets":           {14, 0, ordinary, []uint64{34}, false},
		"nothing but a flood":                    {18, 64, nil, []uint64{40}, false},
	} {
		random := rand.New(rand.NewPCG(1, 2))
		var records []flow.Record
		var truth []uint64
		add := func(protocol uint8, length uint64) {
			source := netip.AddrFrom4([4]byte{198, 18, byte(random.IntN(256)), byte(random.IntN(256))})
			reported := max(length+row.overhead, row.leastFrame)
			records = append(records, flow.Record{Source: source, Protocol: protocol, TCPFlags: 16, SourcePort: 443, Packets: 1, Bytes: reported})
			truth = append(truth, length)
		}
		// This UDP packet is records[0], whose length is checked for exactness below.
		add(17, 1028)
		for i := range 1000 * len(row.flood) {
			add(6, row.flood[i%len(row.flood)])
		}
		for i := range 10 * len(row.usual) {
			add(6, row.usual[i%len(row.usual)])
		}
		flow.MarkUnknown(records, nil)
		for i, r := range records {
			if !r.Unknown.Has(missingfields.Length) && (truth[i] > r.Bytes || truth[i] < r.Bytes-uint64(r.LengthSlack)) {
				t.Fatalf("%s: true length %d: got Bytes = %d, LengthSlack = %d; want the true length in [Bytes-LengthSlack, Bytes]", name, truth[i], r.Bytes, r.LengthSlack)
			}
		}
		if exact := records[0].LengthSlack == 0 && records[0].Unknown == 0; exact != row.exact {
			t.Errorf("%s: length is exact = %t, want %t; record: %+v", name, exact, row.exact, records[0])
		}
	}
}

// TestTCPFlagsAreUnknownOnlyIfExporterNeverReportsThem checks that zero TCP flags are marked
// unknown only for an exporter that never reports flags.
func TestTCPFlagsAreUnknownOnlyIfExporterNeverReportsThem(t *testing.T) {
	var records []flow.Record
	var origins []flow.Origin
	for i := range uint16(40) { // the second exporter reports flags, except in its last record
		records = append(records, flow.Record{Protocol: 6, SourcePort: 1 + i, TCPFlags: uint8(i % 2 * (39 - i)), Packets: 1, Bytes: 40})
		origins = append(origins, flow.Origin{Exporter: uint64(i % 2)})
	}
	flow.MarkUnknown(records, origins)
	if records[38].Unknown != missingfields.TCPFlags || records[39].Unknown != 0 {
		t.Errorf("Unknown = %q for the exporter without flags and %q for the one with flags, want %q and none", records[38].Unknown, records[39].Unknown, missingfields.TCPFlags)
	}
}

// TestMarkUnknownInfersFieldsFromOtherRecords checks that MarkUnknown infers a record's missing
// fields from the exporter's other records. A flow store keeps no templates, so they are the only
// evidence of which fields the exporter fills in.
func TestMarkUnknownInfersFieldsFromOtherRecords(t *testing.T) {
	v4 := netip.MustParseAddr("198.51.100.1")
	v6 := netip.MustParseAddr("2001:db8::1")
	echo := flow.Record{Source: v4, Protocol: 1, DestinationPort: 8 << 8, Bytes: 84}
	ack := flow.Record{Source: v4, Protocol: 6, TCPFlags: 16, DestinationPort: 443, Bytes: 40}
	ack6 := flow.Record{Source: v6, Protocol: 6, TCPFlags: 16, DestinationPort: 443, Bytes: 60}
	payload6 := flow.Record{Source: v6, Protocol: 6, TCPFlags: 16, DestinationPort: 443, Bytes: 20}
	// In each row, the exporter has sent 20 records like others, and one record whose missing
	// fields must be want. For ICMP, the destination port holds the type and the code.
	for name, row := range map[string]struct {
		others, record flow.Record
		want           missingfields.Fields
	}{
		"an echo reply":                       {echo, flow.Record{Source: v4, Protocol: 1, Bytes: 84}, 0},
		"type and code as ports":              {echo, flow.Record{Source: v4, Protocol: 1, SourcePort: 3, DestinationPort: 3, Bytes: 84}, missingfields.Ports},
		"type and code swapped":               {echo, flow.Record{Source: v4, Protocol: 1, DestinationPort: 8, Bytes: 84}, missingfields.Ports},
		"types only for IPv4":                 {echo, flow.Record{Source: v6, Protocol: 58, Bytes: 104}, missingfields.Ports},
		"ports only for IPv4":                 {ack, flow.Record{Source: v6, Protocol: 17, Bytes: 500}, missingfields.Ports},
		"a later fragment":                    {ack6, flow.Record{Source: v6, Protocol: 17, Bytes: 500}, 0},
		"IPv6 without its header":             {payload6, flow.Record{Source: v6, Protocol: 17, SourcePort: 123, Bytes: 448}, missingfields.Length},
		"IPv4 beside IPv6 without its header": {payload6, flow.Record{Source: v4, Protocol: 17, SourcePort: 123, Bytes: 468}, 0},
	} {
		row.record.Packets = 1
		row.others.Packets = 1
		records := []flow.Record{row.record}
		for range 20 {
			row.others.Source = row.others.Source.Next()
			records = append(records, row.others)
		}
		flow.MarkUnknown(records, nil)
		if got := records[0].Unknown; got != row.want {
			t.Errorf("%s: Unknown = %q, want %q", name, got, row.want)
		}
	}
}
