package probe

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Burst is a list of packets that are sent back to back: a single packet, consecutive segments of a
// TCP connection, or all fragments of a datagram in order. The path may merge or reassemble the
// packets of a longer burst, so each of them carries a label by which the receiver recognises it.
type Burst []flowspec.Packet

const (
	// labelOffset is the position of the label in the IP payload. It lies after the transport
	// header and is a multiple of eight, so that further fragmentation never splits a label.
	labelOffset = 24
	labelLength = 8 // the sender's key, inverted, and a serial number
)

// encodeBurst returns the encoded packets of the burst. They have consecutive serial numbers,
// starting at the argument first.
func encodeBurst(burst Burst, key, first uint32) [][]byte {
	if len(burst) == 1 {
		return [][]byte{encodePacket(&burst[0], key, first)}
	}
	var packets [][]byte
	var data []byte // payload of the datagram or connection so far
	for i := range burst {
		p := &burst[i]
		serial := first + uint32(i)
		b := make([]byte, p.Length)
		body := b[headerLength(p):]
		binary.BigEndian.PutUint64(body[labelOffset:], uint64(^key)<<32|uint64(serial))
		if p.Fragment == 0 {
			sequence := first*MaxLength + uint32(len(data))
			encodeHeader(b, p, serial, 0)
			encodeTransport(body, p, uint64(sequence)<<32|uint64(key))
			body = body[transportLength:]
		} else {
			encodeHeader(b, p, first, uint16(len(data)/8))
			encodeTransport(body, p, uint64(key)<<32|uint64(serial))
		}
		data = append(data, body...)
		packets = append(packets, b)
	}
	if head := &burst[0]; head.Fragment != 0 {
		// The length and checksum in the transport header must cover the whole datagram.
		clear(data[:transportLength])
		encodeTransport(data, head, uint64(key)<<32|uint64(first))
		copy(packets[0][headerLength(head):], data)
	}
	return packets
}

// findLabels searches a received packet for the labels that identify the probes of a burst, and
// returns a fingerprint for each. It finds only the labels of the sender with the given key. The
// argument dst is the packet's destination address.
func findLabels(packet, dst []byte, key uint32) []fingerprint {
	var found []fingerprint
	mark := binary.BigEndian.AppendUint32(nil, ^key)
	for {
		at := bytes.Index(packet, mark)
		if at < 0 || at+labelLength > len(packet) {
			return found
		}
		sum := sha256.Sum256(append(bytes.Clone(dst), packet[at:at+labelLength]...))
		found = append(found, fingerprint(sum[:]))
		packet = packet[at+labelLength:]
	}
}
