package signature

// Ethernet, in octets (IEEE 802.3).
const (
	// framing is what each packet takes on the wire beside its IP length: header, checksum, preamble and gap.
	framing = 38
	// minPayload is the length to which shorter packets are padded.
	minPayload = 46
)

// Wire returns the bits per second that IP traffic takes on Ethernet. It is the load that every capacity is compared with.
// Padding follows the mean length, so convert a flood of tiny packets apart from other traffic where that is possible.
func (r Rate) Wire() float64 {
	return max(r.Bits, 8*minPayload*r.Packets) + 8*framing*r.Packets
}

// MeanLength returns the mean length of the packets in bytes; 0 if there are none.
func (r Rate) MeanLength() float64 {
	if r.Packets <= 0 {
		return 0
	}
	return r.Bits / 8 / r.Packets
}

// Bulk reports whether the packets are large enough for a data transfer.
func (r Rate) Bulk() bool { return r.MeanLength() > bulkLength }

// FromWire returns the IP traffic that takes so many bits per second on Ethernet, in full-sized packets.
func FromWire(bits float64) Rate {
	packets := bits / (8 * (fullPacket + framing))
	return Rate{Bits: 8 * fullPacket * packets, Packets: packets}
}

// Utilization returns the sum of some loads in multiples of the capacity, in the unit that is fuller; 0 if no capacity is stated.
func (l *Bottleneck) Utilization(loads ...Rate) float64 {
	var bits, packets, most float64
	for _, load := range loads {
		bits += load.Wire()
		packets += load.Packets
	}
	if l.Capacity.Bits > 0 {
		most = bits / l.Capacity.Bits
	}
	if l.Capacity.Packets > 0 {
		most = max(most, packets/l.Capacity.Packets)
	}
	return most
}
