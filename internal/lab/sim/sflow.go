package sim

import (
	"net/netip"
	"time"
)

// SFlow is an sFlow v5 datagram of flow samples with raw packet headers.
type SFlow struct {
	Agent    netip.Addr // IPv4
	Sequence int
	Uptime   time.Duration
	Samples  []FlowSample
}

// FlowSample is an sFlow flow sample that holds the first bytes of an Ethernet frame.
type FlowSample struct {
	Sequence      int
	Source        int // ifIndex of the sampling interface
	Rate          int // one in Rate packets is sampled
	Pool          int // packets that could have been sampled so far
	Input, Output int // ifIndex
	Header        []byte
	Length        int // frame length without the checksum
}

// Bytes encodes the datagram (sflow.org/sflow_version_5.txt, section 5).
func (d SFlow) Bytes() []byte {
	const (
		version    = 5
		ipv4Agent  = 1
		flowSample = 1 // sample format
		rawHeader  = 1 // record format
		ethernet   = 1 // header protocol
		checksum   = 4 // bytes of the Ethernet checksum
		subAgent   = 0
		drops      = 0
		records    = 1
		// sampleBytes covers the sample's eight words, and the format and length of its record.
		sampleBytes = 40
		recordBytes = 16 // four words in front of the header
	)
	b := append(appendUint32s(nil, version, ipv4Agent), d.Agent.AsSlice()...)
	b = appendUint32s(b, subAgent, d.Sequence, int(d.Uptime.Milliseconds()), len(d.Samples))
	for _, s := range d.Samples {
		padding := -len(s.Header) & 3
		record := recordBytes + len(s.Header) + padding
		b = appendUint32s(b, flowSample, sampleBytes+record, s.Sequence, s.Source, s.Rate, s.Pool, drops, s.Input, s.Output, records)
		b = appendUint32s(b, rawHeader, record, ethernet, s.Length+checksum, checksum, len(s.Header))
		b = append(b, s.Header...)
		b = append(b, make([]byte, padding)...)
	}
	return b
}

// SFlowDatagram encodes an sFlow datagram with one sample for each frame. Its sequence numbers are zero.
func SFlowDatagram(agent netip.Addr, rate, input int, frames ...[]byte) []byte {
	d := SFlow{Agent: agent}
	for _, frame := range frames {
		d.Samples = append(d.Samples, FlowSample{Rate: rate, Input: input, Header: frame, Length: len(frame)})
	}
	return d.Bytes()
}
