package qualify

import (
	"context"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// A router that loses the destination of a rule applies it to all traffic. That shows as a control packet which arrived before the
// rule was announced, and no longer does. A control that the path filters never arrived.

// controlTries is how often a control is sent before it counts as stopped. At 10 % loss, that happens once in a million by chance.
const controlTries = 6

// control returns a probe's control: the same packet to the address without a rule.
func (s site) control(p flowspec.Packet) flowspec.Packet {
	p.Dst = s.host(controlHost)
	return p
}

// workingControls returns the controls of a batch that arrive before its rules are announced.
func (r *run) workingControls(ctx context.Context, batch []*trial) ([]flowspec.Packet, error) {
	var controls []flowspec.Packet
	for _, t := range batch {
		for _, p := range t.probes() {
			if control := t.site.control(p); !slices.Contains(controls, control) {
				controls = append(controls, control)
			}
		}
	}
	filtered, err := r.stopped(ctx, batch[0].site, controls)
	return slices.DeleteFunc(controls, func(p flowspec.Packet) bool { return slices.Contains(filtered, p) }), err
}

// checkControls returns a disruption if one of the controls has stopped.
func (r *run) checkControls(ctx context.Context, s site, controls []flowspec.Packet) error {
	lost, err := r.stopped(ctx, s, controls)
	if len(lost) > 0 {
		return noControls(s.sender, lost[0].Dst)
	}
	return err
}

// stopped returns the packets of which no copy arrives.
func (r *run) stopped(ctx context.Context, s site, packets []flowspec.Packet) ([]flowspec.Packet, error) {
	for try := 0; try < controlTries && len(packets) > 0; try++ {
		var err error
		packets, err = r.lost(ctx, s, packets)
		if err != nil {
			return nil, err
		}
	}
	return packets, nil
}

// lost sends packets once, and returns those that do not arrive.
func (r *run) lost(ctx context.Context, s site, packets []flowspec.Packet) (lost []flowspec.Packet, err error) {
	fates, err := r.exchange(ctx, s, packets)
	for i, fate := range fates {
		if !fate.Arrived {
			lost = append(lost, packets[i])
		}
	}
	return lost, err
}
