package qualify

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy"
)

// A stateful firewall holds a fragment back until it has the whole datagram. On such a path each fragment is sent with the rest of
// its datagram. A rule that drops a part of each datagram can exhaust the memory for that, which the flood check finds.

const (
	// otherPort is in no check's rules (RFC 4727 reserves it for experiments).
	otherPort = 1021
	// The flood lasts eight seconds, and strands 3,500 fragments. With their overhead that is more than the 4 MiB of Linux.
	floodDatagrams = 500
	floodFragments = 8
	// bystanderDatagrams are sent at the start of the flood, and again at its end.
	bystanderDatagrams = 10
)

func isFragment(p flowspec.Packet) bool { return p.Fragment&^flowspec.DontFragment != 0 }

// datagram returns so many fragments of p's length that make a whole datagram.
func datagram(p flowspec.Packet, count int) probe.Burst {
	p.Fragment = flowspec.IsFragment
	burst := slices.Repeat(probe.Burst{p}, count)
	burst[0].Fragment = flowspec.FirstFragment
	burst[count-1].Fragment |= flowspec.LastFragment
	return burst
}

// detectReassembly notes whether the path holds back a single fragment.
func (r *run) detectReassembly(ctx context.Context, s site) error {
	lost, err := r.stopped(ctx, s, laterFragments(s.packet(s.host(controlHost))))
	r.reassembles[s.family()] = len(lost) > 0
	return err
}

// burstOf returns what must be sent for a probe to get through. Its companions have another transport header.
func (r *run) burstOf(s site, p flowspec.Packet) probe.Burst {
	if !isFragment(p) || !r.reassembles[s.family()] {
		return probe.Burst{p}
	}
	other := p
	other.SrcPort = otherPort
	other.DstPort = otherPort
	other.TCPFlags = flowspec.ACK
	other.ICMPType = icmpTypes(p.Dst)[1]
	burst := datagram(other, 3) // first, middle and last
	for i := range burst {
		if burst[i].Fragment == p.Fragment {
			burst[i] = p
		}
	}
	return burst
}

// measureFloods comes last, because a router that fails it rejects fragments for up to a minute.
func (r *run) measureFloods(ctx context.Context) error {
	for _, t := range r.open(func(t *trial) bool { return t.check.kind == floodKind }) {
		if err := r.measureRound(ctx, []*trial{t}); err != nil {
			return err
		}
	}
	return nil
}

// measureFlood sends datagrams whose first fragment the rule drops. Those to an address without a rule must still arrive.
func (r *run) measureFlood(ctx context.Context, t *trial) (verdict, error) {
	attack := t.probes()[0]
	attack.Length += (probe.MaxLength - attack.Length) &^ 7 // the data stays a multiple of eight octets
	plain := t.site.packet(t.site.host(controlHost))
	round := []probe.Burst{{plain}, datagram(plain, 2), datagram(attack, floodFragments)} // the last takes memory that has become free
	bystander := slices.Repeat(round, bystanderDatagrams)
	flood := slices.Repeat([]probe.Burst{datagram(attack, floodFragments)}, floodDatagrams)
	fates, err := r.exchangeBursts(ctx, t.site, slices.Concat(bystander, flood, bystander))
	if err != nil {
		return verdict{}, err
	}
	perRound := len(slices.Concat(round...))
	arrivals := func(fates []probe.Fate) (controls, datagrams int) {
		for one := range slices.Chunk(fates, perRound) {
			controls += count(one[0].Arrived)
			datagrams += count(one[1].Arrived && one[2].Arrived)
		}
		return controls, datagrams
	}
	_, before := arrivals(fates[:perRound*bystanderDatagrams])
	controls, after := arrivals(fates[len(fates)-perRound*bystanderDatagrams:])
	detail := fmt.Sprintf("of %d fragmented datagrams to an address without a rule, %d arrived at the start of the flood and %d at its end",
		bystanderDatagrams, before, after)
	switch {
	case after == bystanderDatagrams:
		return verdict{policy.CheckExact, detail}, nil
	case min(before, controls) == bystanderDatagrams && after < bystanderDatagrams/2:
		return verdict{policy.CheckTooMuch, detail + "; exempt forwarded fragments from reassembly"}, nil
	}
	return notMeasured(detail), nil
}
