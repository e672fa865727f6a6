package decode_test

import (
	"encoding/binary"
	"log/slog"
	"testing"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestDeliveryCountsSequenceGaps checks, for each export protocol, that a gap in the sequence
// numbers counts as loss, whereas reordering, a wraparound, a restart and interleaved senders do
// not.
func TestDeliveryCountsSequenceGaps(t *testing.T) {
	template, record := sim.Template(256, sim.FlowFields(false)...), sim.Record(udp)
	data := sim.Set(256, record, record)
	options := sim.Set(3, sim.Options(300, sim.Field{Element: 149, Length: 4}, sim.Field{Element: 34, Length: 4}))
	for _, p := range []struct {
		name             string
		datagram         []byte
		sequence, stream int    // offsets of these fields in the datagram
		step             uint32 // increment of the sequence number per datagram
	}{
		{"sFlow", sim.SFlowDatagram(router, 1, 1, sim.Frame(udp, 9), sim.Frame(udp, 9)), 16, 15, 1},
		{"NetFlow v5", sim.V5(noon, 1, udp, udp), 16, 21, 2},
		{"NetFlow v9", sim.V9(noon, 0, sim.Set(0, template), data), 12, 19, 1},
		{"IPFIX", sim.IPFIX(noon, 0, sim.Set(2, template), options, sim.Set(300, []byte{0, 0, 0, 1, 0, 0, 0, 1}), data), 8, 15, 3},
	} {
		for _, row := range []struct {
			name    string
			numbers []int32 // sequence numbers, in units of step
			streams int     // number of streams that alternate
			lost    uint32
		}{
			{"in order", []int32{7, 8, 9}, 1, 0},
			{"a gap", []int32{7, 8, 12, 13}, 1, 3},
			{"reordered", []int32{7, 9, 8, 10}, 1, 0},
			{"wrapping, with a gap", []int32{-2, -1, 0, 1, 4}, 1, 2},
			{"restarted", []int32{9000, 1, 2}, 1, 0},
			{"restarted from a high number", []int32{-1e8, 1, 2}, 1, 0},
			{"two processes, the lower first", []int32{1, 9e7, 2, 9e7 + 1}, 1, 0},
			{"two processes in one stream", []int32{9000, 1, 9001, 2, 9002}, 1, 0},
			{"two streams, with a gap", []int32{9000, 1, 9001, 3}, 2, 1},
		} {
			d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(*decode.Flow) {})
			var sent, received uint32
			for i, n := range row.numbers {
				binary.BigEndian.PutUint32(p.datagram[p.sequence:], uint32(n)*p.step)
				p.datagram[p.stream] = byte(i % row.streams)
				g, err := d.Decode(router, noon, p.datagram)
				if err != nil {
					t.Fatal(err)
				}
				sent, received = sent+g.Sent, received+g.Received
			}
			if received != uint32(len(row.numbers))*p.step || sent != received+row.lost*p.step {
				t.Errorf("%s, %s: Received = %d, Sent = %d; want %d received and %d lost", p.name, row.name, received, sent, uint32(len(row.numbers))*p.step, row.lost*p.step)
			}
		}
	}
}

// TestIPFIXDeliveryIgnoresUndecodedRecords checks that neither an empty message nor records that
// wait for their template are counted as loss, and that a later gap is still detected.
func TestIPFIXDeliveryIgnoresUndecodedRecords(t *testing.T) {
	template, record := sim.Set(2, sim.Template(256, sim.FlowFields(false)...)), sim.Record(udp)
	d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(*decode.Flow) {})
	// An IPFIX sequence number counts records. The first three messages have 1, 2 and 1 records, so
	// 5004 is expected next, and 5010 means that six are lost.
	for _, row := range []struct {
		name           string
		datagram       []byte
		sequence, lost uint32
	}{
		{"first", sim.IPFIX(noon, 0, template, sim.Set(256, record)), 5000, 0},
		{"without a template", sim.IPFIX(noon, 0, sim.Set(257, record, record)), 5001, 0},
		{"after that", sim.IPFIX(noon, 0, sim.Set(256, record)), 5003, 0},
		{"without records", sim.IPFIX(noon, 0), 5004, 0},
		{"after a gap", sim.IPFIX(noon, 0, sim.Set(256, record)), 5010, 6},
	} {
		binary.BigEndian.PutUint32(row.datagram[8:], row.sequence)
		if g, err := d.Decode(router, noon, row.datagram); err != nil || g.Sent-g.Received != row.lost {
			t.Errorf("%s: Received = %d, Sent = %d, error %v; want %d lost", row.name, g.Received, g.Sent, err, row.lost)
		}
	}
}
