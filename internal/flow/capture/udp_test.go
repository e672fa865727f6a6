package capture_test

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/flow/capture"
)

// threeFragments splits a UDP datagram from port 7 with a 40-octet payload into three IP fragments.
// Each is followed by link-layer padding.
func threeFragments(source netip.Addr, payload []byte) (packets [][]byte) {
	for part := range slices.Chunk(append([]byte{0, 7, 0, 9, 0, 48, 0, 0}, payload...), 16) {
		offset := uint16(16 * len(packets))
		more := min(32-offset, 1)
		addresses := slices.Concat(source.AsSlice(), source.Next().AsSlice())
		header := slices.Concat(binary.BigEndian.AppendUint16([]byte{0x45, 0, 0, 36, 0, 1}, more<<13|offset/8), []byte{64, 17, 0, 0}, addresses)
		if source.Is6() {
			header = slices.Concat([]byte{0x60, 0, 0, 0, 0, 24, 44, 64}, addresses, []byte{17, 0, 0, byte(offset | more), 0, 0, 0, 1})
		}
		packets = append(packets, slices.Concat(header, part, []byte("padding")))
	}
	return packets
}

func reassemble(packets ...[]byte) (out []capture.Datagram) {
	r := capture.Reassembler{Each: func(d capture.Datagram) { out = append(out, d) }}
	for _, data := range packets {
		r.Add(&capture.Record{Link: capture.LinkRaw, Length: uint32(len(data)), Data: data})
	}
	r.Flush()
	return out
}

// TestReassemblerJoinsIPFragments checks that IPv4 and IPv6 fragments yield one UDP datagram, even
// if they are reordered or duplicated. If a fragment is missing, the datagram must hold the part
// before the gap and be marked as incomplete.
func TestReassemblerJoinsIPFragments(t *testing.T) {
	payload := []byte("0123456789abcdefghijklmnopqrstuvwxyzABCD")
	for _, source := range []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")} {
		p := threeFragments(source, payload)
		// The field octets is the expected length of the payload. The first fragment holds the UDP
		// header and only 8 octets of payload.
		for name, row := range map[string]struct {
			packets [][]byte
			octets  int
		}{
			"in order":           {p, 40},
			"reversed":           {[][]byte{p[2], p[1], p[0]}, 40},
			"captured twice":     {[][]byte{p[0], p[0], p[1], p[1], p[2], p[2]}, 40},
			"without the middle": {[][]byte{p[0], p[2]}, 8},
		} {
			got := reassemble(row.packets...)
			if len(got) != 1 || !bytes.Equal(got[0].Payload, payload[:row.octets]) || got[0].LacksFragments != (row.octets < 40) ||
				got[0].From != netip.AddrPortFrom(source, 7) {
				t.Errorf("%s: got %+v, want one datagram from port 7 of %s with payload %q and LacksFragments = %t", name, got, source, payload[:row.octets], row.octets < 40)
			}
		}
	}
}

// FuzzReassembly checks that any three packets yield only datagrams with a valid source and with no
// more payload than the packets contain.
func FuzzReassembly(f *testing.F) {
	for _, source := range []string{"192.0.2.1", "2001:db8::1"} {
		p := threeFragments(netip.MustParseAddr(source), make([]byte, 40))
		f.Add(p[0], p[1], p[2])
	}
	f.Fuzz(func(t *testing.T, a, b, c []byte) {
		for _, d := range reassemble(a, b, c) {
			if len(d.Payload) > len(a)+len(b)+len(c) || !d.From.IsValid() {
				t.Errorf("got datagram %+v, want a valid source and at most %d octets of payload", d, len(a)+len(b)+len(c))
			}
		}
	})
}
