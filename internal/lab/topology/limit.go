package topology

import (
	"context"
	"fmt"
)

// queued is how many packets wait for a limited link before further ones are lost. They are counted, not their octets, so that short
// packets are lost as often as long ones.
const queued = 50

// Limit bounds what one node sends over its links to another, in bits per second, by a token bucket (TBF); 0 removes the bound. The
// other direction stays as it is.
func (n *Network) Limit(ctx context.Context, from, to string, bits uint64) error {
	found := false
	for _, l := range n.topology.Links {
		for _, end := range [][2]Endpoint{{l.A, l.B}, {l.B, l.A}} {
			if end[0].Node != from || end[1].Node != to {
				continue
			}
			found = true
			if err := n.Node(from).limit(ctx, end[0].Interface, bits); err != nil {
				return fmt.Errorf("cannot limit the link from %s to %s (the kernel needs sch_tbf): %w", from, to, err)
			}
		}
	}
	if !found {
		return fmt.Errorf("cannot limit the link from %q to %q: there is none", from, to)
	}
	return nil
}

func (n *Node) limit(ctx context.Context, device string, bits uint64) error {
	if bits == 0 {
		return n.run(ctx, []string{"tc", "qdisc", "delete", "dev", device, "root"})
	}
	err := n.run(ctx, []string{
		"tc", "qdisc", "replace", "dev", device, "root", "handle", "1:", "tbf", "rate", fmt.Sprintf("%dbit", bits), "burst", "10kb", "latency", "50ms",
	})
	if err != nil {
		return err
	}
	return n.run(ctx, []string{"tc", "qdisc", "replace", "dev", device, "parent", "1:1", "handle", "10:", "pfifo", "limit", fmt.Sprint(queued)})
}
