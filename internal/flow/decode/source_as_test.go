package decode_test

import (
	"encoding/binary"
	"log/slog"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// withGateway returns an sFlow datagram whose sample has a packet header followed by an
// extended_gateway record with the given words.
func withGateway(words ...uint32) []byte {
	const sampleLengthAt, recordCountAt = 32, 64
	b := sim.SFlowDatagram(router, 1000, 1, sim.Frame(udp, 100))
	for _, word := range append([]uint32{1003, uint32(4 * len(words))}, words...) {
		b = binary.BigEndian.AppendUint32(b, word)
	}
	binary.BigEndian.PutUint32(b[sampleLengthAt:], uint32(len(b)-sampleLengthAt-4))
	binary.BigEndian.PutUint32(b[recordCountAt:], 2)
	return b
}

// TestSourceASIsDecodedFromEachProtocol checks that Flow.SourceAS is read from NetFlow v5, IPFIX
// and sFlow's extended_gateway record, and is 0 if that record is malformed.
func TestSourceASIsDecodedFromEachProtocol(t *testing.T) {
	v5 := sim.V5(noon, 1000, udp)
	// The source AS is at offset 40 of the record, after the header of 24 octets. In IPFIX it is
	// element 16.
	binary.BigEndian.PutUint16(v5[24+40:], 64500)
	fields := append(sim.FlowFields(false), sim.Field{Element: 16, Length: 4}, sim.Field{Element: 34, Length: 1})
	record := append(binary.BigEndian.AppendUint32(sim.Record(udp), 4200000001), 100)
	for _, row := range []struct {
		name     string
		datagram []byte
		want     uint32
	}{
		{"NetFlow v5", v5, 64500},
		{"IPFIX", sim.IPFIX(noon, 1, sim.Set(2, sim.Template(256, fields...)), sim.Set(256, record)), 4200000001},
		// The words are the type and the address of the next hop, the router's own AS, the source
		// AS, and the peer's AS.
		{"sFlow without a next hop", withGateway(0, 65001, 64500, 64499), 64500},
		{"sFlow with an IPv4 next hop", withGateway(1, 9, 65001, 64500, 64499), 64500},
		{"sFlow with an IPv6 next hop", withGateway(2, 9, 9, 9, 9, 65001, 64500, 64499), 64500},
		{"sFlow with an unknown address type", withGateway(3, 9, 65001, 64500), 0},
		{"sFlow that is cut off", withGateway(2, 9, 65001, 64500), 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			var got []uint32
			d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(f *decode.Flow) { got = append(got, f.SourceAS) })
			if _, err := d.Decode(router, noon, row.datagram); err != nil || !slices.Equal(got, []uint32{row.want}) {
				t.Errorf("SourceAS = %v, error %v; want [%d]", got, err, row.want)
			}
		})
	}
}
