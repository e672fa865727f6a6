package signature

// Ethernet sizes, in octets (IEEE 802.3).
const (
	// ethernetOverhead is the size that each packet occupies on the wire in addition to its IP
	// length: header, checksum, preamble and interframe gap.
	ethernetOverhead = 38
	// minEthernetPayload is the length to which shorter packets are padded.
	minEthernetPayload = 46
)

// WireBits returns the bits per second that the IP traffic occupies on Ethernet, which is the figure to
// compare with a capacity. Padding is computed from the mean packet length, so a flood of tiny
// packets should be converted separately from other traffic where possible.
func (r Rate) WireBits() float64 {
	return max(r.Bits, 8*minEthernetPayload*r.Packets) + 8*ethernetOverhead*r.Packets
}

// MeanLength returns the mean packet length in bytes, or 0 if there are no packets.
func (r Rate) MeanLength() float64 {
	if r.Packets <= 0 {
		return 0
	}
	return r.Bits / 8 / r.Packets
}

// HasLargePackets reports whether the mean packet length is large enough for a data transfer.
func (r Rate) HasLargePackets() bool { return r.MeanLength() > bulkLength }

// RateFromWireBits returns the IP rate of full-sized packets that occupy the given bits per second on
// Ethernet.
func RateFromWireBits(bits float64) Rate {
	packets := bits / (8 * (fullPacketLength + ethernetOverhead))
	return Rate{Bits: 8 * fullPacketLength * packets, Packets: packets}
}

// Utilization returns the sum of the loads as a multiple of the capacity, in bits or in packets,
// whichever is higher. It returns 0 if no capacity is stated.
func (l *Bottleneck) Utilization(loads ...Rate) float64 {
	var bits, packets, most float64
	for _, load := range loads {
		bits += load.WireBits()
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
