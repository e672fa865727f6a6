package traffic

import (
	"bytes"
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"
)

// sampleDatagram returns a datagram with the given protocol and size, and fixed addresses, ports
// and mark.
func sampleDatagram(family, protocol uint8, size int, flags uint8) datagram {
	d := datagram{
		src: netip.MustParseAddr("198.18.0.7"), dst: netip.MustParseAddr("203.0.113.10"),
		protocol: protocol, srcPort: 53, dstPort: 4660, flags: flags, mark: 0xa1a2a3a4, id: 0x1111, size: size,
	}
	if family == 6 {
		d.src, d.dst = netip.MustParseAddr("2001:2::7"), netip.MustParseAddr("2001:db8:a::10")
	}
	return d
}

// TestAppendPacketsWireFormat compares generated packets with bytes that were verified with tshark
// 4.0: all checksums are correct and the fragments reassemble. The expected values omit trailing
// zeros.
func TestAppendPacketsWireFormat(t *testing.T) {
	const (
		from4to4 = "c6120007" + "cb00710a"
		from6to6 = "20010002000000000000000000000007" + "20010db8000a00000000000000000010"
		mark     = "74646774" + "a1a2a3a4" // "tdgt", class
		ports    = "0035" + "1234"
	)
	rows := []struct {
		name string
		d    datagram
		want []string
	}{
		{"UDP", sampleDatagram(4, protoUDP, 36, 0), []string{
			// Version, length, ID, offset, TTL, protocol, checksum.
			"45000024" + "11110000" + "4011" + "6794" + from4to4 +
				ports + "0010" + "ca20" + mark,
		}},
		{"UDP in fragments", sampleDatagram(4, protoUDP, 3000, 0), []string{
			// More fragments; the UDP length is that of the whole datagram.
			"450005dc" + "11112000" + "4011" + "41dc" + from4to4 + ports + "0ba4" + "70b8" + mark,
			// Offset 185 × 8.
			"450005dc" + "111120b9" + "4011" + "4123" + from4to4 + mark,
			// Last fragment, offset 370 × 8.
			"45000028" + "11110172" + "4011" + "661e" + from4to4 + mark,
		}},
		{"SYN", sampleDatagram(4, protoTCP, 40, 2), []string{
			"45000028" + "11110000" + "4006" + "679b" + from4to4 + ports + mark + // the mark is the sequence and acknowledgement number
				"5002" + "ffff" + "7a35", // 20 octets of header, SYN, window, checksum
		}},
		{"ping", sampleDatagram(4, protoICMP, 36, 0), []string{"45000024" + "11110000" + "4001" + "67a4" + from4to4 + "0800" + "c476" + ports + mark}},
		{"GRE", sampleDatagram(4, protoGRE, 60, 0), []string{
			"4500003c" + "11110000" + "402f" + "675e" + from4to4 + "00000800" +
				"45000024" + "00000000" + "4011" + "eea1" + "c6120001" + "c6120002" + ports + "0010" + "401d" + mark,
		}},
		{"ESP", sampleDatagram(4, protoESP, 36, 0), []string{"45000024" + "11110000" + "4032" + "6773" + from4to4 + "a1a2a3a4" + "00001111" + mark}},
		{"a protocol without a header", sampleDatagram(4, 253, 28, 0), []string{"4500001c" + "11110000" + "40fd" + "66b0" + from4to4 + mark}},
		{"UDP in fragments over IPv6", sampleDatagram(6, protoUDP, 1501, 0), []string{
			"60000000" + "05b0" + "2c40" + from6to6 + "1100" + "0001" + "00001111" + ports + "05b5" + "51fe" + mark,
			// Offset 1,448.
			"60000000" + "0015" + "2c40" + from6to6 + "1100" + "05a8" + "00001111" + mark,
		}},
		{"SYN and ACK over IPv6", sampleDatagram(6, protoTCP, 60, 18), []string{"60000000" + "0014" + "0640" + from6to6 + ports + mark + "5012" + "ffff" + "2e6d"}},
		{"ping over IPv6", sampleDatagram(6, protoICMPv6, 56, 0), []string{"60000000" + "0010" + "3a40" + from6to6 + "8000" + "fe4e" + ports + mark}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			got := r.d.appendPackets(nil)
			if len(got) != len(r.want) {
				t.Fatalf("appendPackets() returned %d packets, want %d", len(got), len(r.want))
			}
			for i, p := range got {
				if text := hex.EncodeToString(p); strings.TrimRight(text, "0") != strings.TrimRight(r.want[i], "0") {
					t.Errorf("packet %d:\n got %s\nwant %s", i+1, strings.TrimRight(text, "0"), r.want[i])
				}
				if read, ok := Parse(p); !ok || read.Mark != r.d.mark || read.Protocol != r.d.protocol || int(read.Length) != len(p) {
					t.Errorf("Parse(packet %d) = %+v, %t; want mark %#x, protocol %d and length %d", i+1, read, ok, r.d.mark, r.d.protocol, len(p))
				}
			}
		})
	}
}

// TestRewriteAddresses checks that a packet with rewritten addresses equals the packet that would
// have been generated for these addresses, including its checksums.
func TestRewriteAddresses(t *testing.T) {
	rows := []struct{ name, to, want string }{
		{"to an address", "192.0.2.200", "192.0.2.200"},
		{"into a prefix", "10.20.0.0/16", "10.20.113.10"},
		{"to an IPv6 address", "2001:db8:ffff::1", "2001:db8:ffff::1"},
		{"into an IPv6 prefix", "2001:db8:b::/48", "2001:db8:b::10"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			var to Prefix
			if err := to.UnmarshalText([]byte(r.to)); err != nil {
				t.Fatal(err)
			}
			family, other, ping := uint8(4), uint8(6), uint8(protoICMP)
			if to.Addr().Is6() {
				family, other, ping = 6, 4, protoICMPv6
			}
			rec := Recording{To: to}
			// The datagram of 3,001 bytes is fragmented, and 253 is a protocol without a known
			// header.
			for _, protocol := range []uint8{protoGRE, protoUDP, protoTCP, ping, 253} {
				d := sampleDatagram(family, protocol, 3001, 2)
				got := d.appendPackets(nil)
				d.dst = netip.MustParseAddr(r.want)
				if protocol != protoGRE { // also rewrite the source
					rec.From = Prefix{netip.PrefixFrom(d.dst, d.dst.BitLen())}
					d.src = d.dst
				}
				for i, want := range d.appendPackets(nil) {
					if !rec.rewriteAddresses(got[i]) || !bytes.Equal(got[i], want) {
						t.Errorf("protocol %d, packet %d:\n got % x\nwant % x", protocol, i+1, got[i][:64], want[:64])
					}
				}
			}
			d := sampleDatagram(other, protoUDP, 100, 0)
			if rec.rewriteAddresses(d.appendPackets(nil)[0]) {
				t.Error("rewriteAddresses(packet of the other family) = true, want false")
			}
		})
	}
}

// FuzzParse checks that Parse does not panic on any input, and that rewriteAddresses accepts every
// packet that parses.
func FuzzParse(f *testing.F) {
	for _, family := range []uint8{4, 6} {
		for _, protocol := range []uint8{protoUDP, protoTCP, protoICMP, protoICMPv6, protoGRE} {
			d := sampleDatagram(family, protocol, 1600, 0)
			for _, p := range d.appendPackets(nil) {
				f.Add(p[:min(len(p), snapLength)])
			}
		}
	}
	f.Add([]byte{0x60, 0, 0, 0, 0, 8, 0, 64, 39: 0, 47: 0}) // a chain of hop-by-hop headers
	f.Fuzz(func(t *testing.T, b []byte) {
		p, ok := Parse(b)
		if !ok {
			return
		}
		to := Prefix{netip.PrefixFrom(netip.MustParseAddr("192.0.2.1"), 32)}
		if p.Dst.Is6() {
			to = Prefix{netip.PrefixFrom(netip.MustParseAddr("2001:db8::1"), 128)}
		}
		b = bytes.Clone(b)
		r := Recording{To: to}
		if !r.rewriteAddresses(b) {
			t.Fatalf("rewriteAddresses = false for packet %+v, want true", p)
		}
		if again, ok := Parse(b); !ok || again.Protocol != p.Protocol || again.Dst != to.Addr() {
			t.Errorf("packet %+v was rewritten to %+v, want the same protocol and the destination %s", p, again, to.Addr())
		}
	})
}
