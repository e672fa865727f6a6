package probe

import (
	"net/netip"
	"testing"

	"github.com/gopacket/gopacket"
	"github.com/gopacket/gopacket/layers"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

func samples() (all []flowspec.Packet) {
	for address, icmp := range map[string]uint8{"203.0.113.1": ICMP, "2001:db8::1": ICMPv6} {
		dst := netip.MustParseAddr(address)
		for _, protocol := range []uint8{TCP, UDP, icmp} {
			p := flowspec.Packet{Src: dst.Next(), Dst: dst, Protocol: protocol, SrcPort: 39001, DstPort: 39002, ICMPType: 3, DSCP: 46}
			for _, length := range []uint32{MinLength(&p), 301} {
				p.Length = length
				all = append(all, p)
			}
		}
	}
	return all
}

// TestEncodePacketWritesValidChecksums verifies the checksums with gopacket. Firewalls drop packets
// with a wrong checksum, but the plain routers of the other tests would forward them.
func TestEncodePacketWritesValidChecksums(t *testing.T) {
	for _, p := range samples() {
		first := layers.LayerTypeIPv6
		if p.Dst.Is4() {
			first = layers.LayerTypeIPv4
		}
		decoded := gopacket.NewPacket(encodePacket(&p, 1, 2), first, gopacket.Default)
		type pseudoHeader interface {
			SetNetworkLayerForChecksum(gopacket.NetworkLayer) error
		}
		if transport, ok := decoded.Layers()[1].(pseudoHeader); ok {
			if err := transport.SetNetworkLayerForChecksum(decoded.NetworkLayer()); err != nil {
				t.Fatal(err)
			}
		}
		if err, wrong := decoded.VerifyChecksums(); err != nil || len(wrong) > 0 || decoded.ErrorLayer() != nil {
			t.Errorf("VerifyChecksums() = %v, %+v; want no error, no mismatch and no undecodable layer in\n%s", err, wrong, decoded)
		}
	}
}

// TestFingerprintIgnoresOnlyDSCPAndPadding checks that a probe keeps its fingerprint when it is
// re-marked or padded, and that the next probe or one with a translated source has a different
// fingerprint.
func TestFingerprintIgnoresOnlyDSCPAndPadding(t *testing.T) {
	for _, p := range samples() {
		// The numbers after the packet are the sender's key and the probe's serial number.
		_, sent, _ := parsePacket(encodePacket(&p, 1, 2))
		p.DSCP = 8
		dst, marked, _ := parsePacket(append(encodePacket(&p, 1, 2), 0, 0, 0))
		if dst != p.Dst || marked != (arrivalMessage{sent.Fingerprint, 8}) {
			t.Errorf("parsePacket(re-marked and padded %+v) = %s, %+v; want %s, %+v", p, dst, marked, p.Dst, arrivalMessage{sent.Fingerprint, 8})
		}
		_, next, _ := parsePacket(encodePacket(&p, 1, 3))
		p.Src = p.Src.Next()
		_, translated, _ := parsePacket(encodePacket(&p, 1, 2))
		if next.Fingerprint == sent.Fingerprint || translated.Fingerprint == sent.Fingerprint {
			t.Errorf("%+v: fingerprints of the next and the translated probe = %v and %v, want both to differ from %v", p, next.Fingerprint, translated.Fingerprint, sent.Fingerprint)
		}
	}
}

// FuzzParsePacket checks that trailing padding does not change the destination, fingerprint or DSCP
// of a packet that parsePacket accepts.
func FuzzParsePacket(f *testing.F) {
	for _, p := range samples() {
		f.Add(encodePacket(&p, 1, 2))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		dst, seen, ok := parsePacket(b)
		paddedDst, padded, _ := parsePacket(append(b[:len(b):len(b)], 0))
		if ok && (paddedDst != dst || padded != seen) {
			t.Errorf("parsePacket(%x with padding) = %s, %+v; want %s, %+v", b, paddedDst, padded, dst, seen)
		}
	})
}
