package signature

import (
	"math"
	"slices"
)

// scatter maps successive integers evenly onto a range (Fibonacci hashing).
func scatter(i int, lo, hi uint32) uint32 {
	return lo + uint32(uint64(uint32(i)*0x9e3779b9)*uint64(hi-lo+1)>>32)
}

// kernel says how a field of a service varies beyond the values that were sampled.
type kernel struct {
	seen      map[uint16]float64 // independent observations of each value
	width     int                // how far a rare value may move
	ephemeral uint32             // for a client's port: the lowest that it may be
}

// smooth makes the baseline a kernel density estimate: each sample becomes several, whose rare lengths and ports are moved a little,
// and whose ephemeral ports are drawn anew. A rule that avoids only the sampled packets and today's connections then shows its harm.
func (b *baseline) smooth() {
	members := map[*service][]*point{}
	var services []*service
	for _, p := range b.points {
		if members[p.service] == nil {
			services = append(services, p.service)
		}
		members[p.service] = append(members[p.service], p)
	}
	var out []*point
	for _, s := range services {
		points := members[s]
		var kernels [noField]kernel
		for f := range noField {
			kernels[f] = b.newKernel(points, f)
		}
		copies := max(min(400/len(points), 16000/len(b.points), 12), 1)
		// Client ports must be covered densely, however large the other services are. Otherwise a rule
		// could fit into a gap between them.
		hasClients := kernels[sourcePort].ephemeral > 0 || kernels[destinationPort].ephemeral > 0
		systemPortOrHandshake := s.port < firstUserPort || s.handshake != 0
		if hasClients && s.side != noField && systemPortOrHandshake {
			copies = max(min(400/len(points), 12), 1)
		}
		all := make([]point, copies*len(points))
		for i := range all {
			p := &all[i]
			*p = *points[i/copies]
			p.rate = p.rate.Times(1 / float64(copies))
			p.evidence = p.evidence / float64(copies)
			if i%max(copies, 2) != 0 {
				// Different strides keep the fields independent.
				p.Length = uint32(kernels[length].vary(p.value(length), i))
				if p.ports() && p.SrcPort != p.DstPort {
					p.SrcPort, p.DstPort = kernels[sourcePort].vary(p.SrcPort, i*i), kernels[destinationPort].vary(p.DstPort, i*i*i)
				}
			}
			out = append(out, p)
		}
	}
	b.points = out
}

func (b *baseline) newKernel(points []*point, f field) kernel {
	s := points[0].service
	k := kernel{seen: map[uint16]float64{}}
	for _, p := range points {
		switch v := p.value(f); {
		case f == length && s.handshake == 0 && !p.laterFragment():
			k.seen[v] += p.evidence
		case f != length && p.ports() && v >= firstUserPort:
			k.seen[v] = float64(b.flows[serviceKey{protocol: p.Protocol, side: f, port: v}])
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
	widelyScattered := len(values) >= 8 && values[len(values)*7/8]-values[len(values)/8] > 20000
	switch {
	case len(values) == 0:
	case notServicePort && (s.side != noField || widelyScattered):
		if k.ephemeral = firstUserPort; values[0] >= 32768 && len(values) >= 5 {
			k.ephemeral = 32768
		}
	case len(values) >= 8:
		k.width = 6 * gaps[len(gaps)/2]
	case f == length:
		k.width = values[len(values)/2] / 2
	}
	return k
}

// vary returns the i-th variation of a value. Values that recur are a property of the service, and stay.
func (k kernel) vary(v uint16, i int) uint16 {
	switch n, seen := k.seen[v]; {
	case !seen || n >= serviceFlows:
		return v
	case k.ephemeral > 0:
		return uint16(scatter(i, k.ephemeral, math.MaxUint16))
	}
	width := min(k.width, int(v)/2)
	return uint16(scatter(i, uint32(int(v)-width), uint32(min(int(v)+width, math.MaxUint16))))
}
