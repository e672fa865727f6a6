package detect

import (
	"encoding/binary"
	"math"

	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// packedSize is the length in bytes of a packed sample in the state file. Samples are packed by
// hand because encoding millions of them with gob would take seconds of CPU time.
const packedSize = 58

// packSamples appends the exported fields of the samples to b, in packedSize bytes per sample, and
// returns the extended slice.
func packSamples(b []byte, samples []sample) []byte {
	for i := range samples {
		s := &samples[i]
		b = append(b, s.Src[:]...)
		b = append(b, s.Dst[:]...)
		b = binary.BigEndian.AppendUint32(b, math.Float32bits(s.Weight))
		b = binary.BigEndian.AppendUint32(b, math.Float32bits(s.Rate))
		b = binary.BigEndian.AppendUint32(b, s.Learned)
		b = binary.BigEndian.AppendUint16(b, s.SrcPort)
		b = binary.BigEndian.AppendUint16(b, s.DstPort)
		b = binary.BigEndian.AppendUint16(b, s.Length)
		b = binary.BigEndian.AppendUint16(b, s.Count)
		var fragmentKnown byte
		if s.FragmentKnown {
			fragmentKnown = 1
		}
		b = append(b, s.Protocol, s.TCPFlags, s.Fragment, fragmentKnown, byte(s.Unknown), s.LengthSlack)
	}
	return b
}

// unpackSamples decodes samples that packSamples has encoded.
func unpackSamples(b []byte) []sample {
	samples := make([]sample, len(b)/packedSize)
	for i := range samples {
		p := b[i*packedSize:]
		samples[i] = sample{
			Src:           [16]byte(p),
			Dst:           [16]byte(p[16:]),
			Weight:        math.Float32frombits(binary.BigEndian.Uint32(p[32:])),
			Rate:          math.Float32frombits(binary.BigEndian.Uint32(p[36:])),
			Learned:       binary.BigEndian.Uint32(p[40:]),
			SrcPort:       binary.BigEndian.Uint16(p[44:]),
			DstPort:       binary.BigEndian.Uint16(p[46:]),
			Length:        binary.BigEndian.Uint16(p[48:]),
			Count:         binary.BigEndian.Uint16(p[50:]),
			Protocol:      p[52],
			TCPFlags:      p[53],
			Fragment:      p[54],
			FragmentKnown: p[55] == 1,
			Unknown:       missingfields.Fields(p[56]),
			LengthSlack:   p[57],
		}
	}
	return samples
}
