package qualify

import (
	"context"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy/record"
)

// A stateful firewall holds back a fragment until it has the whole datagram. On such a path, each
// fragment probe is sent together with the other fragments of its datagram. A rule that drops one
// part of each datagram can exhaust the firewall's reassembly memory, which the flood check
// detects.

const (
	// otherPort is a port that no check has in its rules. RFC 4727 reserves it for experiments.
	otherPort = 1021
	// The flood lasts eight seconds and leaves 3,500 fragments waiting for reassembly. Including
	// their overhead, they exceed the 4 MiB of reassembly memory on Linux.
	floodDatagrams = 500
	floodFragments = 8
	// bystanderDatagrams is the number of fragmented datagrams that are sent to an address without
	// a rule, both at the start of the flood and at its end.
	bystanderDatagrams = 10
)

func isFragment(p flowspec.Packet) bool { return p.Fragment&^flowspec.DontFragment != 0 }

// fragmentedDatagram returns the given number of fragments, each with the length of p, that
// together form a complete datagram.
func fragmentedDatagram(p flowspec.Packet, count int) probe.Burst {
	p.Fragment = flowspec.IsFragment
	burst := slices.Repeat(probe.Burst{p}, count)
	burst[0].Fragment = flowspec.FirstFragment
	burst[count-1].Fragment |= flowspec.LastFragment
	return burst
}

// detectReassembly sends isolated fragments, and records in r.reassembles whether the path holds
// them back.
func (r *run) detectReassembly(ctx context.Context, s testAddresses) error {
	lost, err := r.packetsThatNeverArrive(ctx, s, laterFragments(s.plainPacket(s.host(controlHost))))
	r.reassembles[s.family()] = len(lost) > 0
	return err
}

// burstFor returns the packets that must be sent for probe p to get through. That is p alone,
// unless p is a fragment and the path reassembles. In that case it is a whole datagram, whose other
// fragments have a different transport header.
func (r *run) burstFor(s testAddresses, p flowspec.Packet) probe.Burst {
	if !isFragment(p) || !r.reassembles[s.family()] {
		return probe.Burst{p}
	}
	other := p
	other.SrcPort = otherPort
	other.DstPort = otherPort
	other.TCPFlags = flowspec.ACK
	other.ICMPType = icmpTypes(p.Dst)[1]
	burst := fragmentedDatagram(other, 3) // These are the first, a middle and the last fragment.
	for i := range burst {
		if burst[i].Fragment == p.Fragment {
			burst[i] = p
		}
	}
	return burst
}

// measureFloods runs the fragment flood checks. They come last, because a router that fails one
// rejects fragments for up to a minute.
func (r *run) measureFloods(ctx context.Context) error {
	for _, t := range r.pendingTrials(func(t *trial) bool { return t.check.kind == floodKind }) {
		if err := r.measureRound(ctx, []*trial{t}); err != nil {
			return err
		}
	}
	return nil
}

// measureFlood sends a flood of datagrams whose first fragment the rule drops. It verifies that
// fragmented datagrams to an address without a rule still arrive.
func (r *run) measureFlood(ctx context.Context, t *trial) (checkResult, error) {
	attack := t.probes()[0]
	// The data length must remain a multiple of eight octets.
	attack.Length += (probe.MaxLength - attack.Length) &^ 7
	plain := t.addrs.plainPacket(t.addrs.host(controlHost))
	// The attack datagram uses up any reassembly memory that has become free.
	round := []probe.Burst{{plain}, fragmentedDatagram(plain, 2), fragmentedDatagram(attack, floodFragments)}
	bystander := slices.Repeat(round, bystanderDatagrams)
	flood := slices.Repeat([]probe.Burst{fragmentedDatagram(attack, floodFragments)}, floodDatagrams)
	fates, err := r.exchangeBursts(ctx, t.addrs, slices.Concat(bystander, flood, bystander))
	if err != nil {
		return checkResult{}, err
	}
	perRound := len(slices.Concat(round...))
	arrivals := func(fates []probe.Fate) (controls, datagrams int) {
		for one := range slices.Chunk(fates, perRound) {
			controls += boolToInt(one[0].Arrived)
			datagrams += boolToInt(one[1].Arrived && one[2].Arrived)
		}
		return controls, datagrams
	}
	_, before := arrivals(fates[:perRound*bystanderDatagrams])
	controls, after := arrivals(fates[len(fates)-perRound*bystanderDatagrams:])
	detail := fmt.Sprintf("of %d fragmented datagrams to an address without a rule, %d arrived at the start of the flood and %d at its end",
		bystanderDatagrams, before, after)
	switch {
	case after == bystanderDatagrams:
		return checkResult{record.CheckExact, detail}, nil
	case min(before, controls) == bystanderDatagrams && after < bystanderDatagrams/2:
		return checkResult{record.CheckTooMuch, detail + "; exempt forwarded fragments from reassembly"}, nil
	}
	return notMeasured(detail), nil
}
