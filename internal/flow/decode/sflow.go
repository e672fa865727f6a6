package decode

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// These format numbers are defined in "sFlow Version 5" (sflow.org/sflow_version_5.txt), section 5.
const (
	flowSample, expandedFlowSample          = 1, 3
	sampledHeader, sampledIPv4, sampledIPv6 = 1, 3, 4
	extendedGateway                         = 1003
	// discardedFormat is the format of an output interface field that holds a drop reason.
	discardedFormat = 1
)

var errSampleTruncated = fmt.Errorf("cannot read an sFlow sample: %w", errTruncated)

// readSFlowAgent returns the agent address of an sFlow datagram and the bytes after it. These start
// with the sub-agent ID, the sequence number, the uptime and the number of samples.
func readSFlowAgent(b []byte) (netip.Addr, []byte, error) {
	length := 0
	switch be32(b[4:]) {
	case 1:
		length = 4
	case 2:
		length = 16
	}
	if length == 0 || len(b) < 8+length+16 {
		return netip.Addr{}, nil, fmt.Errorf("cannot read sFlow: %w", errTruncated)
	}
	agent, _ := netip.AddrFromSlice(b[8 : 8+length])
	return agent.Unmap(), b[8+length:], nil
}

// splitOpaque splits the first sFlow sample or record off b, using the format and length at its
// start. It returns false if b is truncated.
func splitOpaque(b []byte) (format uint32, body, rest []byte, whole bool) {
	if len(b) < 8 || uint64(be32(b[4:])) > uint64(len(b)-8) {
		return 0, nil, nil, false
	}
	end := 8 + int(be32(b[4:]))
	return be32(b), b[8:end], b[end:], true
}

// decodeSFlow decodes the samples of an sFlow datagram individually, so that an unreadable sample
// does not affect the others.
func (d *Decoder) decodeSFlow(e *exporter, b []byte) (err error) {
	subAgent := be32(b)
	uptime := be32(b[8:])
	samples := be32(b[12:])
	d.trackSequence(e, streamKey{id: subAgent}, 1, 1)
	b = b[16:]
	for range samples {
		format, body, rest, whole := splitOpaque(b)
		if !whole {
			return fmt.Errorf("cannot read all sFlow samples: %w", errTruncated)
		}
		b = rest
		switch format {
		case flowSample, expandedFlowSample:
			err = cmp.Or(err, d.readFlowSample(e, subAgent, format, body))
		case counterSample, expandedCounterSample:
			if d.cfg.Counters != nil {
				err = cmp.Or(err, d.readCounterSample(Counters{Agent: e.address, SubAgent: subAgent, Uptime: uptime}, format, body))
			}
		}
	}
	return err
}

// sampleHeader holds the fields that precede the records of an sFlow flow sample.
type sampleHeader struct {
	sequence, sourceType, source uint32
	rate, pool, drops            uint32
	input, output                uint32 // 0 if unknown
	dropped                      bool
	records                      uint32
}

// read parses the header of a flow sample, and returns the remaining bytes. It returns nil if the
// header is truncated.
func (h *sampleHeader) read(format uint32, b []byte) []byte {
	const index = 1<<30 - 1
	var outputFormat uint32
	switch {
	case format == flowSample && len(b) >= 32:
		h.sequence = be32(b)
		h.sourceType = uint32(b[4])
		h.source = be32(b[4:]) & 0xffffff
		h.readCounts(b[8:])
		h.input = ifIndexOf(be32(b[20:])>>30, be32(b[20:])&index)
		outputFormat = be32(b[24:]) >> 30
		h.output = ifIndexOf(outputFormat, be32(b[24:])&index)
		b = b[28:]
	case format == expandedFlowSample && len(b) >= 44:
		h.sequence = be32(b)
		h.sourceType = be32(b[4:])
		h.source = be32(b[8:])
		h.readCounts(b[12:])
		h.input = ifIndexOf(be32(b[24:]), be32(b[28:]))
		outputFormat = be32(b[32:])
		h.output = ifIndexOf(outputFormat, be32(b[36:]))
		b = b[40:]
	default:
		return nil
	}
	h.dropped = outputFormat == discardedFormat
	h.records = be32(b)
	return b[4:]
}

func (h *sampleHeader) readCounts(b []byte) {
	h.rate = be32(b)
	h.pool = be32(b[4:])
	h.drops = be32(b[8:])
}

// ifIndexOf returns the ifIndex in an sFlow interface field, or 0 if it has none. Formats other
// than 0 hold a drop reason or the number of output interfaces instead.
func ifIndexOf(format, value uint32) uint32 {
	if format != 0 || value == 0x3fffffff { // 0x3fffffff denotes the exporter itself.
		return 0
	}
	return value
}

// readFlowSample decodes an sFlow flow sample and emits its flow. It prefers the raw packet header,
// and falls back to the fields that the agent has parsed (sampled_ipv4 or sampled_ipv6).
func (d *Decoder) readFlowSample(e *exporter, subAgent, format uint32, b []byte) (err error) {
	var h sampleHeader
	b = h.read(format, b)
	if b == nil || uint64(h.records) > uint64(len(b))/8 {
		return errSampleTruncated
	}
	f := &d.current
	*f = Flow{Input: h.input, Output: h.output, Dropped: h.dropped, Packets: 1}
	// The data source is the interface on which the packet was sampled.
	f.Egress = h.sourceType == 0 && h.source == f.Output && f.Output != 0 && f.Output != f.Input
	rate := samplingRate{oneIn: uint64(h.rate), poolFactor: d.poolFactor(e, subAgent, &h)}
	var summary []byte // packet fields as parsed by the agent
	exact := false
	cause := causeNoHeader
	for range h.records {
		format, body, rest, whole := splitOpaque(b)
		if !whole {
			err = errSampleTruncated
			break
		}
		b = rest
		switch {
		case format == sampledHeader && !exact && len(body) >= 16:
			header := body[16:]
			header = header[:min(uint64(len(header)), uint64(be32(body[12:])))]
			length := be32(body[4:])
			exact = readFrame(f, be32(body), header, length-min(length, be32(body[8:])))
			if !exact {
				cause = unreadableCause(be32(body), header)
			}
		case format == extendedGateway:
			f.SourceAS = gatewaySourceAS(body)
		case summary != nil:
		case format == sampledIPv4 && len(body) >= ipv4SummaryLength:
			summary = body[:ipv4SummaryLength]
		case format == sampledIPv6 && len(body) >= ipv6SummaryLength:
			summary = body[:ipv6SummaryLength]
		}
	}
	switch {
	case summary == nil && !exact:
		d.recordUnreadable(e, 1, cause)
		return err
	case !exact:
		readSummary(f, summary)
		d.markAndCountFields(e, f)
	case summary != nil && f.Unknown != 0:
		d.completeFromSummary(e, f, summary)
	}
	d.emitFlow(e, f, rate)
	return nil
}

// gatewaySourceAS returns the src_as field of an extended_gateway record, which follows the next
// hop and the router's own AS. It returns 0 if the record is malformed.
func gatewaySourceAS(b []byte) uint32 {
	nextHopLengths := [...]int{0, 4, 16} // indexed by address type
	if len(b) < 4 || be32(b) >= uint32(len(nextHopLengths)) {
		return 0
	}
	offset := 4 + nextHopLengths[be32(b)] + 4
	if len(b) < offset+4 {
		return 0
	}
	return be32(b[offset:])
}

// These are the lengths in octets of the records sampled_ipv4 and sampled_ipv6, without their last
// field.
const ipv4SummaryLength, ipv6SummaryLength = 28, 52

// readSummary fills f from a sampled_ipv4 or sampled_ipv6 record.
func readSummary(f *Flow, b []byte) {
	size := (len(b) - 20) / 2 // length of one address
	f.Bytes = uint64(be32(b))
	f.Protocol = uint8(be32(b[4:]))
	f.Source, _ = netip.AddrFromSlice(b[8 : 8+size])
	f.Destination, _ = netip.AddrFromSlice(b[8+size : 8+2*size])
	b = b[8+2*size:]
	f.SourcePort = uint16(be32(b))
	f.DestinationPort = uint16(be32(b[4:]))
	f.TCPFlags = uint8(be32(b[8:]))
}

// completeFromSummary fills in the fields that a truncated packet header lacks from the agent's
// summary of the same packet.
func (d *Decoder) completeFromSummary(e *exporter, f *Flow, summary []byte) {
	s := Flow{Input: f.Input, Output: f.Output, Egress: f.Egress, Packets: 1, Unknown: missingfields.Length}
	readSummary(&s, summary)
	sameProtocol := s.Protocol == f.Protocol || f.Unknown.Has(missingfields.Protocol)
	samePacket := s.Source == f.Source && s.Destination == f.Destination && sameProtocol
	if !samePacket { // The summary describes a tunnel's payload.
		return
	}
	d.markMissingFields(e, &s)
	f.Protocol = s.Protocol
	f.TCPFlags = s.TCPFlags
	if f.Unknown.Has(missingfields.Ports) {
		f.SourcePort = s.SourcePort
		f.DestinationPort = s.DestinationPort
	}
	f.Unknown &= s.Unknown
}
