package traffic

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// buildPcap returns a pcap file with the frames, one second apart. The argument half is the
// fractional part of each timestamp, in the unit that the magic number selects.
func buildPcap(order binary.AppendByteOrder, magic, link, half uint32, frames ...[]byte) []byte {
	b := order.AppendUint32(nil, magic)
	b = order.AppendUint16(order.AppendUint16(b, 2), 4)
	for _, n := range []uint32{0, 0, 65535, link} {
		b = order.AppendUint32(b, n)
	}
	for i, f := range frames {
		for _, n := range []uint32{uint32(1000 + i), half, uint32(len(f)), uint32(len(f))} {
			b = order.AppendUint32(b, n)
		}
		b = append(b, f...)
	}
	return b
}

// TestPcapReaderExtractsIPPackets checks that the reader returns the IP packets and timestamps of
// pcap files with different link types, byte orders and time units, and that it skips frames that
// are not IP.
func TestPcapReaderExtractsIPPackets(t *testing.T) {
	d := sampleDatagram(4, protoUDP, 100, 0)
	packet := d.appendPackets(nil)[0]
	mac := make([]byte, 12)
	ethernet := slices.Concat(mac, []byte{8, 0}, packet, make([]byte, 6)) // with padding
	tagged := slices.Concat(mac, []byte{0x81, 0, 0, 7, 8, 0}, packet)
	arp := slices.Concat(mac, []byte{8, 6}, packet)
	le, be := binary.LittleEndian, binary.BigEndian
	// The magic numbers select microseconds (0xa1b2c3d4) or nanoseconds (0xa1b23c4d). The link
	// types are Ethernet (1), raw IP (101) and Linux cooked capture (113 and 276). The field want
	// is the number of IP packets.
	rows := []struct {
		name string
		file []byte
		want int
	}{
		{"Ethernet", buildPcap(le, 0xa1b2c3d4, 1, 500_000, ethernet, arp, tagged), 2},
		{"nanoseconds, big endian", buildPcap(be, 0xa1b23c4d, 101, 500_000_000, packet, packet), 2},
		{"Linux cooked", buildPcap(le, 0xa1b2c3d4, 113, 500_000, slices.Concat(make([]byte, 14), []byte{8, 0}, packet)), 1},
		{"Linux cooked 2", buildPcap(le, 0xa1b2c3d4, 276, 500_000, slices.Concat([]byte{8, 0}, make([]byte, 18), packet)), 1},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			p, err := newPcapReader(bytes.NewReader(r.file))
			if err != nil {
				t.Fatal(err)
			}
			for range r.want {
				at, b, err := p.next()
				if diff := cmp.Diff(packet, b); err != nil || diff != "" || at.Nanosecond() != int(500*time.Millisecond) {
					t.Fatalf("next() time = %s, error = %v; want half a second past and nil; packet (-want +got):\n%s", at, err, diff)
				}
			}
			if _, _, err := p.next(); !errors.Is(err, io.EOF) {
				t.Errorf("next() at the end = %v, want io.EOF", err)
			}
		})
	}
}

// TestPcapReaderRejectsInvalidFiles checks that an empty, foreign, truncated or damaged file, or
// one with an unsupported link type, causes an error that names the problem.
func TestPcapReaderRejectsInvalidFiles(t *testing.T) {
	d := sampleDatagram(4, protoUDP, 100, 0)
	whole := buildPcap(binary.LittleEndian, 0xa1b2c3d4, 101, 0, d.appendPackets(nil)[0])
	long := slices.Clone(whole)
	// Set the high byte of the first packet's captured length, which follows the 24-byte file
	// header.
	long[24+11] = 0x7f
	rows := []struct {
		name string
		file []byte
		want string
	}{
		{"nothing", nil, "empty"},
		{"a text", []byte("this is no capture, but a line of text"), "not a valid pcap or pcapng capture"},
		{"pcapng", binary.LittleEndian.AppendUint32(nil, 0x0a0d0d0a), "truncated"},
		{"pcapng without a byte order", append([]byte{0x0a, 0x0d, 0x0d, 0x0a}, make([]byte, 40)...), "not a valid pcap or pcapng capture"},
		{"WLAN", buildPcap(binary.LittleEndian, 0xa1b2c3d4, 105, 0, whole), "link type 105"},
		{"a truncated packet", whole[:60], "is truncated"},
		{"an excessive length", long, "damaged"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			p, err := newPcapReader(bytes.NewReader(r.file))
			if err == nil {
				_, _, err = p.next()
			}
			if err == nil || !strings.Contains(err.Error(), r.want) {
				t.Errorf("reading the file: error = %v, want one containing %q", err, r.want)
			}
		})
	}
}

// FuzzPcap checks that the pcap reader does not panic on any input, and never returns a packet that
// is shorter than an IPv4 header.
func FuzzPcap(f *testing.F) {
	d := sampleDatagram(6, protoUDP, 100, 0)
	for _, link := range []uint32{1, 101, 113, 276} {
		f.Add(buildPcap(binary.LittleEndian, 0xa1b2c3d4, link, 0, d.appendPackets(nil)[0]))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		p, err := newPcapReader(bytes.NewReader(file))
		for err == nil {
			var b []byte
			if _, b, err = p.next(); err == nil && len(b) < ipv4Header {
				t.Fatalf("next() returned a packet of %d bytes, want at least %d", len(b), ipv4Header)
			}
		}
	})
}
