package capture

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

var captureTime = time.Date(2026, 12, 21, 3, 0, 0, 250_000_000, time.UTC)

func join(parts ...[]byte) []byte { return bytes.Join(parts, nil) }

// udp4 returns a UDP packet from 192.0.2.1:53 to 203.0.113.9:4000 with ten octets of data.
func udp4() []byte {
	return []byte{0x45, 0xb8, 0, 38, 0, 0, 0x40, 0, 64, 17, 0, 0, 192, 0, 2, 1, 203, 0, 113, 9, 0, 53, 0x0f, 0xa0, 0, 18, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
}

// ethernet returns an Ethernet header with zero addresses, followed by the given EtherType and any
// tags. The EtherType of IPv4 is 8, 0.
func ethernet(kind ...byte) []byte { return join(make([]byte, 12), kind) }

// pcap returns a pcap file that contains the packet data twice.
func pcap(order binary.AppendByteOrder, magic uint32, data []byte) []byte {
	words := func(v ...uint32) (b []byte) {
		for _, v := range v {
			b = order.AppendUint32(b, v)
		}
		return b
	}
	part := uint32(250_000)
	if magic == 0xa1b23c4d {
		part *= 1000
	}
	version := order.AppendUint16(order.AppendUint16(nil, 2), 4)
	record := join(words(uint32(captureTime.Unix()), part, uint32(len(data)), uint32(len(data))), data)
	return join(words(magic), version, words(0, 0, 65535, LinkEthernet), record, record)
}

// pcapng returns a pcapng file that contains the packet data twice. Its interface has millisecond
// timestamps, and it includes a block of unknown type.
func pcapng(order binary.AppendByteOrder, link uint16, data []byte) []byte {
	const sectionHeader, interfaceBlock, enhancedPacket = 0x0a0d0d0a, 1, 6
	block := func(kind uint32, body ...[]byte) []byte {
		b := join(body...)
		b = append(b, make([]byte, (4-len(b)%4)%4)...)
		size := order.AppendUint32(nil, uint32(len(b)+12))
		return join(order.AppendUint32(nil, kind), size, b, size)
	}
	words := func(v ...uint32) (b []byte) {
		for _, v := range v {
			b = order.AppendUint32(b, v)
		}
		return b
	}
	half := func(v uint16) []byte { return order.AppendUint16(nil, v) }
	ticks := uint64(captureTime.UnixMilli())
	packet := block(enhancedPacket, words(0, uint32(ticks>>32), uint32(ticks), uint32(len(data)), uint32(len(data))), data)
	return join(block(sectionHeader, words(0x1a2b3c4d), half(1), half(0), words(0xffffffff, 0xffffffff)), block(0x4711, words(1, 2, 3)),
		block(interfaceBlock, half(link), half(0), words(0), half(9), half(1), []byte{3, 0, 0, 0}, half(0), half(0)), packet, packet)
}

// readAll returns all records of the capture b, and the error that ended reading.
func readAll(b []byte) (out []Record, err error) {
	r, err := NewReader(bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	for {
		record, err := r.Next()
		if err != nil {
			return out, err
		}
		record.Data = bytes.Clone(record.Data)
		out = append(out, record)
	}
}

// TestReaderParsesPcapAndPcapng checks that a Reader returns the same records for each file format
// and byte order. A truncated file must end with io.ErrUnexpectedEOF, and input that is not a valid
// capture must yield ErrFormat.
func TestReaderParsesPcapAndPcapng(t *testing.T) {
	packet := join(ethernet(8, 0), udp4())
	one := Record{Time: captureTime, Link: LinkEthernet, Length: uint32(len(packet)), Data: packet}
	ng := pcapng(binary.LittleEndian, 1, packet)
	for _, tt := range []struct {
		name string
		file []byte
		want []Record
		err  error
	}{
		{"pcap", pcap(binary.LittleEndian, 0xa1b2c3d4, packet), []Record{one, one}, io.EOF},
		{"pcap of a big-endian machine", pcap(binary.BigEndian, 0xa1b2c3d4, packet), []Record{one, one}, io.EOF},
		{"pcap in nanoseconds", pcap(binary.LittleEndian, 0xa1b23c4d, packet), []Record{one, one}, io.EOF},
		{"pcapng", ng, []Record{one, one}, io.EOF},
		{"pcapng of a big-endian machine", pcapng(binary.BigEndian, 1, packet), []Record{one, one}, io.EOF},
		{"two sections", join(ng, pcapng(binary.BigEndian, 1, packet)), []Record{one, one, one, one}, io.EOF},
		// A pcap file has a header of 24 octets, and each packet one of 16. These three files end
		// within the second packet.
		{"pcap cut off", pcap(binary.LittleEndian, 0xa1b2c3d4, packet)[:24+16+len(packet)+20], []Record{one}, io.ErrUnexpectedEOF},
		{"pcap cut off in a packet's head", pcap(binary.LittleEndian, 0xa1b2c3d4, packet)[:24+16+len(packet)+5], []Record{one}, io.ErrUnexpectedEOF},
		{"pcap cut off after a packet's head", pcap(binary.LittleEndian, 0xa1b2c3d4, packet)[:24+16+len(packet)+16], []Record{one}, io.ErrUnexpectedEOF},
		{"pcapng cut off", ng[:len(ng)-20], []Record{one}, io.ErrUnexpectedEOF},
		{"empty", nil, nil, ErrFormat},
		{"text", []byte("03:00:00 IP 192.0.2.1.53 > 203.0.113.9.4000: UDP"), nil, ErrFormat},
		{"compressed", []byte{0x1f, 0x8b, 8, 0}, nil, ErrFormat},
		{"a packet of 4 GB", join(pcap(binary.LittleEndian, 0xa1b2c3d4, nil)[:24], bytes.Repeat([]byte{0xff}, 100)), nil, ErrFormat},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := readAll(tt.file)
			if diff := cmp.Diff(tt.want, got, cmpopts.EquateEmpty()); diff != "" || !errors.Is(err, tt.err) {
				t.Errorf("reading ended with %v, want %v; records (-want +got):\n%s", err, tt.err, diff)
			}
		})
	}
}

// TestRecordPacketParsesEachLinkType checks that Record.Packet extracts the IP and transport
// headers behind various link layers, and reports non-IP and truncated packets.
func TestRecordPacketParsesEachLinkType(t *testing.T) {
	udp := flowspec.Packet{
		Src: netip.MustParseAddr("192.0.2.1"), Dst: netip.MustParseAddr("203.0.113.9"), Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 4000,
		Length: 38, DSCP: 46, Fragment: flowspec.DontFragment,
	}
	with := func(change func(p *flowspec.Packet)) flowspec.Packet {
		p := udp
		change(&p)
		return p
	}
	later := udp4()
	// Octets 6 and 7 hold the flags and the fragment offset.
	later[6], later[7] = 0, 100
	// This IPv6 header has the flow label 7, and is followed by a fragment header (44).
	v6 := join([]byte{0x60, 0, 0, 7, 0, 28, 44, 64}, netip.MustParseAddr("2001:db8::1").AsSlice(), netip.MustParseAddr("2001:db8:1::9").AsSlice())
	tcp6 := flowspec.Packet{
		Src: netip.MustParseAddr("2001:db8::1"), Dst: netip.MustParseAddr("2001:db8:1::9"), Protocol: 6, HasPorts: true, SrcPort: 443, DstPort: 50000,
		TCPFlags: 0x12, Length: 68, FlowLabel: 7, Fragment: flowspec.FirstFragment,
	}
	for _, tt := range []struct {
		name string
		link uint32
		data []byte
		cut  uint32 // octets that were not captured
		want flowspec.Packet
		seen Seen
	}{
		{"Ethernet", LinkEthernet, join(ethernet(8, 0), udp4()), 0, udp, Whole},
		{"two VLAN tags", LinkEthernet, join(ethernet(0x88, 0xa8, 0, 1, 0x81, 0, 0, 2, 8, 0), udp4()), 0, udp, Whole},
		{"MPLS", LinkEthernet, join(ethernet(0x88, 0x47, 0, 1, 0, 64, 0, 2, 1, 64), udp4()), 0, udp, Whole},
		{"ARP", LinkEthernet, join(ethernet(8, 6), make([]byte, 28)), 0, flowspec.Packet{}, NotIP},
		{"Linux cooked capture", linkCooked, join(make([]byte, 14), []byte{8, 0}, udp4()), 0, udp, Whole},
		{"Linux cooked capture v2", linkCooked2, join([]byte{8, 0}, make([]byte, 18), udp4()), 0, udp, Whole},
		{"raw IP", LinkRaw, udp4(), 0, udp, Whole},
		{"a later fragment", LinkRaw, later, 0, with(func(p *flowspec.Packet) {
			p.HasPorts, p.SrcPort, p.DstPort, p.Fragment = false, 0, 0, flowspec.IsFragment|flowspec.LastFragment
		}), Whole},
		{"captured without its ports", LinkRaw, udp4()[:22], 16, with(func(p *flowspec.Packet) { p.HasPorts, p.SrcPort, p.DstPort = false, 0, 0 }), CutOff},
		{"sent without ports", LinkRaw, udp4()[:22], 0, with(func(p *flowspec.Packet) { p.HasPorts, p.SrcPort, p.DstPort = false, 0, 0 }), Whole},
		{"IPv6, first fragment", LinkRaw, join(v6, []byte{6, 0, 0, 1, 0, 0, 0, 1}, []byte{1, 0xbb, 0xc3, 0x50, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, 0x12, 0, 0, 0, 0, 0, 0}), 0, tcp6, Whole},
		{"unknown link type", 147, udp4(), 0, flowspec.Packet{}, NotIP},
		{"nothing", LinkRaw, nil, 0, flowspec.Packet{}, NotIP},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := Record{Link: tt.link, Length: uint32(len(tt.data)) + tt.cut, Data: tt.data}
			got, seen := r.Packet()
			if diff := cmp.Diff(tt.want, got, cmpopts.EquateComparable(netip.Addr{})); diff != "" || seen != tt.seen {
				t.Errorf("Packet(): Seen = %d, want %d; packet (-want +got):\n%s", seen, tt.seen, diff)
			}
		})
	}
}

// FuzzCapture checks that reading any file ends without a panic, and that no record has more data
// than the file or than its own Length.
func FuzzCapture(f *testing.F) {
	packet := join(ethernet(8, 0), udp4())
	f.Add(pcap(binary.LittleEndian, 0xa1b2c3d4, packet))
	f.Add(pcapng(binary.LittleEndian, 1, packet))
	f.Add(pcapng(binary.BigEndian, linkCooked, packet))
	f.Fuzz(func(t *testing.T, b []byte) {
		records, err := readAll(b)
		if err == nil {
			t.Fatal("readAll returned a nil error, want io.EOF or another error")
		}
		for _, r := range records {
			if len(r.Data) > len(b) || uint64(len(r.Data)) > uint64(r.Length) {
				t.Fatalf("record has %d octets of data, want at most its Length %d and the file size %d", len(r.Data), r.Length, len(b))
			}
			r.Packet()
		}
	})
}
