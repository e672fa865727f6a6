package qualify

import (
	"context"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// A control is a packet to the test address that never has a rule. Controls detect a router that
// ignores the destination of a rule and applies it to all traffic: a control that arrived before
// the rule was announced then stops arriving. Controls that the path filters anyway never arrive,
// and are left out.

// controlTries is how many times a control packet is sent before it counts as blocked. At 10 %
// random loss, all tries are lost once in a million.
const controlTries = 6

// controlPacketFor returns the control packet for probe p: the same packet, addressed to the test address
// that has no rule.
func (s testAddresses) controlPacketFor(p flowspec.Packet) flowspec.Packet {
	p.Dst = s.host(controlHost)
	return p
}

// deliveredControlPackets sends a control packet for each probe of the batch, and returns the control
// packets that reach the receiver. It is called before the rules of the batch are announced.
func (r *run) deliveredControlPackets(ctx context.Context, batch []*trial) ([]flowspec.Packet, error) {
	var controls []flowspec.Packet
	for _, t := range batch {
		for _, p := range t.probes() {
			if control := t.addrs.controlPacketFor(p); !slices.Contains(controls, control) {
				controls = append(controls, control)
			}
		}
	}
	filtered, err := r.packetsThatNeverArrive(ctx, batch[0].addrs, controls)
	return slices.DeleteFunc(controls, func(p flowspec.Packet) bool { return slices.Contains(filtered, p) }), err
}

// checkControlPackets returns a *disruption if one of the control packets no longer arrives.
func (r *run) checkControlPackets(ctx context.Context, s testAddresses, controls []flowspec.Packet) error {
	lost, err := r.packetsThatNeverArrive(ctx, s, controls)
	if len(lost) > 0 {
		return newControlPacketsLostError(s.sender, lost[0].Dst)
	}
	return err
}

// packetsThatNeverArrive sends each packet up to controlTries times, and returns the packets that
// never arrive.
func (r *run) packetsThatNeverArrive(ctx context.Context, s testAddresses, packets []flowspec.Packet) ([]flowspec.Packet, error) {
	for try := 0; try < controlTries && len(packets) > 0; try++ {
		var err error
		packets, err = r.lostPackets(ctx, s, packets)
		if err != nil {
			return nil, err
		}
	}
	return packets, nil
}

// lostPackets sends each packet once, and returns the packets that do not arrive.
func (r *run) lostPackets(ctx context.Context, s testAddresses, packets []flowspec.Packet) (lost []flowspec.Packet, err error) {
	fates, err := r.exchangeProbes(ctx, s, packets)
	for i, fate := range fates {
		if !fate.Arrived {
			lost = append(lost, packets[i])
		}
	}
	return lost, err
}
