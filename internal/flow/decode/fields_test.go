package decode_test

import (
	"encoding/binary"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// decodeOne decodes a datagram that arrives at the given time, and returns its only flow.
func decodeOne(t *testing.T, at time.Time, datagram []byte) (got decode.Flow) {
	t.Helper()
	d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(f *decode.Flow) { got = *f })
	if _, err := d.Decode(router, at, datagram); err != nil || d.Counts.Flows != 1 {
		t.Fatalf("Decode: Counts = %+v, error %v; want exactly one flow and no error", d.Counts, err)
	}
	return got
}

// TestDecodeOptionalInformationElements checks the timestamp, status, fragment, interface and ICMP
// elements in IPFIX and NetFlow v9. The exporter's clock is a day behind, and its datagrams are
// padded with zeros.
func TestDecodeOptionalInformationElements(t *testing.T) {
	type signed = map[uint16]int64 // values by information element ID
	const ntp = 2_208_988_800
	now := noon.Unix()
	// The first five rows describe a flow that began 65 s ago and ended 5 s ago. They give its
	// start and end in seconds (150, 151), in milliseconds (152, 153), as NTP times (156, 157), in
	// microseconds before the export (158, 159), or as a duration (161) and an end.
	timed := decode.Flow{Duration: time.Minute, Age: 5 * time.Second}
	for name, row := range map[string]struct {
		values map[uint16]int64
		want   decode.Flow
	}{
		"seconds":             {signed{150: now - 65, 151: now - 5}, timed},
		"milliseconds":        {signed{152: (now - 65) * 1000, 153: (now - 5) * 1000}, timed},
		"NTP":                 {signed{156: (now + ntp - 65) << 32, 157: (now + ntp - 5) << 32}, timed},
		"deltas":              {signed{158: 65e6, 159: 5e6}, timed},
		"duration":            {signed{161: 60_000, 151: now - 5}, timed},
		"uptime wraps":        {signed{22: 1<<32 - 1000, 21: 2000}, decode.Flow{Duration: 3 * time.Second}},
		"end before start":    {signed{150: now + 9, 151: now}, decode.Flow{}},
		"no start":            {signed{150: 0, 151: now}, decode.Flow{}},
		"dropped on egress":   {signed{89: 0x81, 61: 1}, decode.Flow{Dropped: true, Egress: true}},
		"forwarded":           {signed{89: 0x40, 61: 0}, decode.Flow{Forwarded: true}},
		"first fragment":      {signed{197: 0x20, 88: 0}, decode.Flow{Fragment: flowspec.FirstFragment, FragmentKnown: true}},
		"offset only":         {signed{88: 185}, decode.Flow{Fragment: flowspec.IsFragment, FragmentKnown: true}},
		"physical interfaces": {signed{252: 7, 253: 8, 14: 9}, decode.Flow{Input: 7, Output: 9}},
		"ICMP type and code":  {signed{4: 1, 176: 3, 177: 4}, decode.Flow{Protocol: 1, DestinationPort: 0x304}},
	} {
		t.Run(name, func(t *testing.T) {
			fields, record := sim.FlowFields(false), sim.Record(sim.Flow{Source: udp.Source, Destination: udp.Destination, Packets: 1})
			for element, v := range row.values {
				fields, record = append(fields, sim.Field{Element: element, Length: 8}), binary.BigEndian.AppendUint64(record, uint64(v))
			}
			w, template, data := row.want, sim.Template(256, fields...), sim.Set(256, record)
			w.Packets, w.Domain, w.ClockOff = 1, 3, true
			for _, b := range [][]byte{
				sim.IPFIX(noon, 3, sim.Set(2, template), data, make([]byte, 64)),
				sim.V9(noon, 3, sim.Set(0, template), data, make([]byte, 7)),
			} {
				if diff := cmp.Diff(w, decodeOne(t, noon.Add(24*time.Hour), b), cmpopts.IgnoreTypes(netip.Addr{}, missingfields.Fields(0))); diff != "" {
					t.Errorf("flow decoded from version %d (-want +got):\n%s", b[1], diff)
				}
			}
		})
	}
}

// TestSFlowSamplesAreMarkedAsEgressOrDropped checks that an sFlow sample counts as egress only if
// its data source is the output interface and not the input interface, and as dropped if its output
// field holds a drop reason.
func TestSFlowSamplesAreMarkedAsEgressOrDropped(t *testing.T) {
	const source, output = 40, 60 // offsets in the datagram
	// The input interface is 7. An output with bit 30 set holds a drop reason.
	b := sim.SFlowDatagram(router, 1000, 7, sim.Frame(udp, 100))
	for _, row := range []struct {
		source, output  uint32
		egress, dropped bool
	}{{7, 9, false, false}, {9, 9, true, false}, {7, 7, false, false}, {7, 1<<30 | 258, false, true}} {
		binary.BigEndian.PutUint32(b[source:], row.source)
		binary.BigEndian.PutUint32(b[output:], row.output)
		if f := decodeOne(t, noon, b); f.Egress != row.egress || f.Dropped != row.dropped {
			t.Errorf("source %d, output %#x: Egress = %t, Dropped = %t; want %t, %t", row.source, row.output, f.Egress, f.Dropped, row.egress, row.dropped)
		}
	}
}
