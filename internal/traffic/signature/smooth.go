package signature

import (
	"math"
	"slices"
)

// spreadOverRange maps i to a value from lo to hi, so that successive integers are spread evenly
// over the range (Fibonacci hashing).
func spreadOverRange(i int, lo, hi uint32) uint32 {
	return lo + uint32(uint64(uint32(i)*0x9e3779b9)*uint64(hi-lo+1)>>32)
}

// smoothingKernel describes how one header field of a service may vary beyond the values that were
// sampled.
type smoothingKernel struct {
	seen  map[uint16]float64 // independent observations of each value
	width int                // maximum shift of a rare value
	// minEphemeralPort is the lowest port that clients use if the field is a client's ephemeral
	// port. Otherwise it is 0.
	minEphemeralPort uint32
}

// smoothSamples turns the baseline into a kernel density estimate. It replaces each sample with
// several copies, in which rare lengths and ports are shifted slightly and ephemeral ports are
// chosen anew. This reveals the harm of a rule that avoids only the sampled packets and the
// existing connections.
func (b *baseline) smoothSamples() {
	members := map[*service][]*annotatedSample{}
	var services []*service
	for _, p := range b.samples {
		if members[p.service] == nil {
			services = append(services, p.service)
		}
		members[p.service] = append(members[p.service], p)
	}
	out := make([]*annotatedSample, 0, len(b.samples))
	for _, s := range services {
		samples := members[s]
		var kernels [noField]smoothingKernel
		for f := range noField {
			kernels[f] = b.newKernel(samples, f)
		}
		copies := max(min(smoothedServiceSamples/len(samples), smoothedBaselineSamples/len(b.samples), maxSmoothingCopies), 1)
		// Client ports must be covered densely, however large the other services are. Otherwise a
		// rule could fit into a gap between them.
		hasClients := kernels[sourcePort].minEphemeralPort > 0 || kernels[destinationPort].minEphemeralPort > 0
		systemPortOrHandshake := s.port < firstUserPort || s.handshake != 0
		if hasClients && s.side != noField && systemPortOrHandshake {
			copies = max(min(smoothedServiceSamples/len(samples), maxSmoothingCopies), 1)
		}
		all := make([]annotatedSample, copies*len(samples))
		out = slices.Grow(out, len(all))
		for i := range all {
			p := &all[i]
			*p = *samples[i/copies]
			p.rate = p.rate.Times(1 / float64(copies))
			p.evidence /= float64(copies)
			if i%max(copies, 2) != 0 {
				// Different powers of i keep the fields independent of each other.
				p.Length = uint32(kernels[length].variedValue(p.fieldValue(length), i))
				if p.hasPortHeader() && p.SrcPort != p.DstPort {
					p.SrcPort, p.DstPort = kernels[sourcePort].variedValue(p.SrcPort, i*i), kernels[destinationPort].variedValue(p.DstPort, i*i*i)
				}
			}
			out = append(out, p)
		}
	}
	b.samples = out
}

// newKernel returns the smoothing kernel for field f, from the samples of one service.
func (b *baseline) newKernel(samples []*annotatedSample, f headerField) smoothingKernel {
	s := samples[0].service
	k := smoothingKernel{seen: map[uint16]float64{}}
	for _, p := range samples {
		switch v := p.fieldValue(f); {
		case f == length && s.handshake == 0 && !p.isLaterFragment():
			k.seen[v] += p.evidence
		case f != length && p.hasPortHeader() && v >= firstUserPort:
			k.seen[v] = float64(b.flowsPerPort[serviceKey{protocol: p.Protocol, side: f, port: v}])
		}
	}
	var values, gaps []int
	for v := range k.seen {
		values = append(values, int(v))
	}
	slices.Sort(values)
	for i := 1; i < len(values); i++ {
		gaps = append(gaps, values[i]-values[i-1])
	}
	slices.Sort(gaps)
	notServicePort := f != length && s.side != f
	widelyScattered := len(values) >= minKernelValues && values[len(values)*(scatterTailDivisor-1)/scatterTailDivisor]-values[len(values)/scatterTailDivisor] > minClientPortSpread
	switch {
	case len(values) == 0:
	case notServicePort && (s.side != noField || widelyScattered):
		k.minEphemeralPort = firstUserPort
		if values[0] >= highEphemeralPort && len(values) >= minHighEphemeralPorts {
			k.minEphemeralPort = highEphemeralPort
		}
	case len(values) >= minKernelValues:
		k.width = kernelWidthGaps * gaps[len(gaps)/2]
	case f == length:
		k.width = values[len(values)/2] / sparseWidthDivisor
	}
	return k
}

// variedValue returns the i-th variation of the value v. Values that recur are characteristic of
// the service, and are returned unchanged.
func (k smoothingKernel) variedValue(v uint16, i int) uint16 {
	switch n, seen := k.seen[v]; {
	case !seen || n >= minRecurringValueSamples:
		return v
	case k.minEphemeralPort > 0:
		return uint16(spreadOverRange(i, k.minEphemeralPort, math.MaxUint16))
	}
	width := min(k.width, int(v)/maxShiftDivisor)
	return uint16(spreadOverRange(i, uint32(int(v)-width), uint32(min(int(v)+width, math.MaxUint16))))
}
