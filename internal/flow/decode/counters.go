package decode

import (
	"encoding/binary"
	"math"
	"net/netip"
)

// Counter samples and if_counters are defined in section 5 of "sFlow Version 5", and port_name in
// "sFlow OpenFlow Structures".
const (
	counterSample         = 2
	expandedCounterSample = 4
	ifCountersFormat      = 1
	portNameFormat        = 1005

	ifCountersLength = 88
	// ifTypeOther is the ifType of a Nokia SAP, whose ifSpeed holds its service and port IDs
	// instead of a speed.
	ifTypeOther = 1
	// operUp is the bit in ifStatus that is set if the interface is operationally up.
	operUp = 2
)

// Counters holds the outbound counters of an interface, from an sFlow counter sample.
type Counters struct {
	Agent    netip.Addr
	SubAgent uint32
	// Sequence is the sequence number of the data source's counter samples. The agent resets it
	// when it resets a counter.
	Sequence uint32
	Uptime   uint32 // agent uptime, in milliseconds

	Index uint32 // ifIndex
	Name  string // empty if the agent sends none
	Speed uint64 // bits per second; 0 if unknown
	Up    bool

	Octets uint64 // includes Ethernet header and checksum
	// Packets counts unicast, multicast and broadcast packets. It wraps around.
	Packets     uint32
	Discards    uint32 // wraps around
	HasDiscards bool
}

// readCounterSample parses an sFlow counter sample, and passes its interface counters to
// Config.Counters if it has usable ones. The caller has filled c with the fields of the datagram
// header.
func (d *Decoder) readCounterSample(c Counters, format uint32, b []byte) error {
	header := 12 // sequence number, data source, number of records
	if format == expandedCounterSample {
		header = 16
	}
	if len(b) < header {
		return errSampleTruncated
	}
	c.Sequence = be32(b)
	records := be32(b[header-4:])
	b = b[header:]
	usable := false
	for range records {
		format, body, rest, whole := splitOpaque(b)
		if !whole {
			return errSampleTruncated
		}
		b = rest
		switch {
		case format == ifCountersFormat && len(body) >= ifCountersLength:
			usable = c.readInterface(body)
		case format == portNameFormat && len(body) >= 4 && be32(body) <= uint32(min(len(body)-4, maxNameLength)):
			c.Name = string(body[4 : 4+be32(body)])
		}
	}
	if usable {
		d.cfg.Counters(d.now, c)
	}
	return nil
}

// readInterface parses an if_counters record, and reports whether the agent counts both octets and
// packets. An agent sends the maximum value for a counter that it does not support.
func (c *Counters) readInterface(b []byte) bool {
	c.Index = be32(b)
	if speed := binary.BigEndian.Uint64(b[8:]); be32(b[4:]) != ifTypeOther && speed != math.MaxUint64 {
		c.Speed = speed
	}
	c.Up = be32(b[20:])&operUp != 0
	c.Octets = binary.BigEndian.Uint64(b[56:])
	unicast := be32(b[64:])
	// An unsupported counter is constant, so adding it does not affect the differences between
	// samples.
	c.Packets = unicast + be32(b[68:]) + be32(b[72:])
	c.Discards = be32(b[76:])
	c.HasDiscards = c.Discards != math.MaxUint32
	return c.Octets != math.MaxUint64 && unicast != math.MaxUint32
}
