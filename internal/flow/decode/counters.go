package decode

import (
	"encoding/binary"
	"math"
	"net/netip"
)

// Counter samples and if_counters are in section 5 of "sFlow Version 5"; port_name is in "sFlow OpenFlow Structures".
const (
	counterSample         = 2
	expandedCounterSample = 4
	ifCountersFormat      = 1
	portNameFormat        = 1005

	ifCountersLength = 88
	// ifTypeOther is the type of a Nokia SAP, whose ifSpeed holds its service and port IDs.
	ifTypeOther = 1
	// operUp is the bit of ifStatus for ifOperStatus.
	operUp = 2
)

// Counters are the outbound counters of an interface, from an sFlow counter sample.
type Counters struct {
	Agent    netip.Addr
	SubAgent uint32
	Sequence uint32 // of the data source's counter samples; the agent resets it when it resets a counter
	Uptime   uint32 // of the agent, in milliseconds

	Index uint32 // ifIndex
	Name  string // empty if the agent sends none
	Speed uint64 // bits per second; 0 if unknown
	Up    bool

	Octets      uint64 // with Ethernet header and checksum
	Packets     uint32 // unicast, multicast and broadcast; it wraps
	Discards    uint32 // it wraps
	HasDiscards bool
}

// counterSample hands on the interface counters of a sample, if it has some. C has the fields of the datagram.
func (d *Decoder) counterSample(c Counters, format uint32, b []byte) error {
	header := 12 // sequence number, data source, number of records
	if format == expandedCounterSample {
		header = 16
	}
	if len(b) < header {
		return errSampleCut
	}
	c.Sequence = be32(b)
	records := be32(b[header-4:])
	b = b[header:]
	usable := false
	for range records {
		format, body, rest, whole := opaque(b)
		if !whole {
			return errSampleCut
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

// readInterface reads if_counters, and reports whether octets and packets are counted. A counter that is not has its maximum value.
func (c *Counters) readInterface(b []byte) bool {
	c.Index = be32(b)
	if speed := binary.BigEndian.Uint64(b[8:]); be32(b[4:]) != ifTypeOther && speed != math.MaxUint64 {
		c.Speed = speed
	}
	c.Up = be32(b[20:])&operUp != 0
	c.Octets = binary.BigEndian.Uint64(b[56:])
	unicast := be32(b[64:])
	c.Packets = unicast + be32(b[68:]) + be32(b[72:]) // a constant maximum does not change any difference
	c.Discards = be32(b[76:])
	c.HasDiscards = c.Discards != math.MaxUint32
	return c.Octets != math.MaxUint64 && unicast != math.MaxUint32
}
