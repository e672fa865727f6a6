package sim

import (
	"encoding/binary"
	"net/netip"
	"time"
)

// Flow holds the fields of one exported flow record.
type Flow struct {
	Source, Destination         netip.Addr
	Protocol, TCPFlags          uint8
	SourcePort, DestinationPort uint16
	Input, Output               uint16
	Packets, Bytes              uint32
	Sampler                     uint16 // NetFlow v9 and IPFIX only
	FragmentField               uint16 // IPv4 flags and offset, used by Frame
}

// Field is a field specifier in a NetFlow v9 or IPFIX template: an information element and its
// length.
type Field struct{ Element, Length uint16 }

func appendUint16s(b []byte, n ...int) []byte {
	for _, v := range n {
		b = binary.BigEndian.AppendUint16(b, uint16(v))
	}
	return b
}

func appendUint32s(b []byte, n ...int) []byte {
	for _, v := range n {
		b = binary.BigEndian.AppendUint32(b, uint32(v))
	}
	return b
}

// V5 encodes a NetFlow v5 datagram. rate is the sampling rate in the header, and may be 0.
func V5(at time.Time, rate uint16, flows ...Flow) []byte {
	b := appendUint32s(appendUint16s(nil, 5, len(flows)), 0, int(at.Unix()), 0, 0)
	b = appendUint16s(b, 0, 1<<14|int(rate))
	for _, f := range flows {
		b = append(append(b, f.Source.AsSlice()...), f.Destination.AsSlice()...)
		b = appendUint32s(b, 0)
		b = appendUint16s(b, int(f.Input), int(f.Output))
		b = appendUint32s(b, int(f.Packets), int(f.Bytes), 0, 0)
		b = appendUint16s(b, int(f.SourcePort), int(f.DestinationPort))
		b = append(b, 0, f.TCPFlags, f.Protocol, 0)
		b = appendUint16s(b, 0, 0, 0, 0)
	}
	return b
}

// V9 encodes a NetFlow v9 datagram that contains the given sets.
func V9(at time.Time, domain int, sets ...[]byte) []byte {
	b := appendUint32s(appendUint16s(nil, 9, len(sets)), 0, int(at.Unix()), 0, domain)
	for _, s := range sets {
		b = append(b, s...)
	}
	return b
}

// IPFIX encodes an IPFIX message that contains the given sets.
func IPFIX(at time.Time, domain int, sets ...[]byte) []byte {
	b := appendUint32s(appendUint16s(nil, 10, 0), int(at.Unix()), 0, domain)
	for _, s := range sets {
		b = append(b, s...)
	}
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
	return b
}

// Set encodes a NetFlow v9 or IPFIX set, padded to a multiple of four octets. A template set has
// the ID 0 in NetFlow v9 and 2 in IPFIX. An options template set has the ID 1 in NetFlow v9 and 3
// in IPFIX. IDs above 255 denote data sets.
func Set(id int, records ...[]byte) []byte {
	b := appendUint16s(nil, id, 0)
	for _, r := range records {
		b = append(b, r...)
	}
	for len(b)%4 != 0 {
		b = append(b, 0)
	}
	binary.BigEndian.PutUint16(b[2:], uint16(len(b)))
	return b
}

// Template encodes a NetFlow v9 or IPFIX template record.
func Template(id int, fields ...Field) []byte {
	b := appendUint16s(nil, id, len(fields))
	for _, f := range fields {
		b = appendUint16s(b, int(f.Element), int(f.Length))
	}
	return b
}

// OptionsV9 encodes a NetFlow v9 options template record with one scope field.
func OptionsV9(id int, scope Field, fields ...Field) []byte {
	b := appendUint16s(nil, id, 4, 4*len(fields), int(scope.Element), int(scope.Length))
	for _, f := range fields {
		b = appendUint16s(b, int(f.Element), int(f.Length))
	}
	return b
}

// Options encodes an IPFIX options template record with one scope field.
func Options(id int, scope Field, fields ...Field) []byte {
	b := appendUint16s(nil, id, 1+len(fields), 1, int(scope.Element), int(scope.Length))
	for _, f := range fields {
		b = appendUint16s(b, int(f.Element), int(f.Length))
	}
	return b
}

// FlowFields returns the template fields that describe the output of Record, for IPv4 or IPv6.
func FlowFields(v6 bool) []Field {
	source, destination := uint16(8), uint16(12)
	length := uint16(4)
	if v6 {
		source = 27
		destination = 28
		length = 16
	}
	return []Field{{source, length}, {destination, length}, {7, 2}, {11, 2}, {4, 1}, {6, 1}, {10, 4}, {14, 4}, {2, 4}, {1, 4}, {48, 2}}
}

// Record encodes a flow as a data record with the layout of FlowFields.
func Record(f Flow) []byte {
	b := append(f.Source.AsSlice(), f.Destination.AsSlice()...)
	b = append(appendUint16s(b, int(f.SourcePort), int(f.DestinationPort)), f.Protocol, f.TCPFlags)
	return appendUint16s(appendUint32s(b, int(f.Input), int(f.Output), int(f.Packets), int(f.Bytes)), int(f.Sampler))
}

// Frame encodes the Ethernet, IP and transport headers of a packet. The argument payload is a
// number of bytes that the IP length field includes, but the payload itself is omitted. The tags,
// such as VLAN tags, are inserted before the EtherType.
func Frame(f Flow, payload int, tags ...byte) []byte {
	b := append(make([]byte, 12, 128), tags...)
	transport := []byte{}
	if f.Protocol == 6 {
		transport = append(appendUint16s(nil, int(f.SourcePort), int(f.DestinationPort), 0, 0, 0, 0), 0x50, f.TCPFlags, 0, 0, 0, 0, 0, 0)
	} else {
		transport = appendUint16s(transport, int(f.SourcePort), int(f.DestinationPort), 0, 0)
	}
	if f.Source.Is6() {
		b = append(appendUint16s(appendUint16s(b, 0x86dd, 0x6000, 0), len(transport)+payload), f.Protocol, 64)
		b = append(append(b, f.Source.AsSlice()...), f.Destination.AsSlice()...)
		return append(b, transport...)
	}
	b = append(appendUint16s(appendUint16s(b, 0x0800, 0x4500), 20+len(transport)+payload, 0, int(f.FragmentField)), 64, f.Protocol, 0, 0)
	b = append(append(b, f.Source.AsSlice()...), f.Destination.AsSlice()...)
	return append(b, transport...)
}
