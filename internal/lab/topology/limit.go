package topology

import (
	"context"
	"fmt"
)

// queueLimitPackets is the queue length of a rate-limited link. The limit is in packets, not
// octets, so that short packets are dropped as often as long ones.
const queueLimitPackets = 50

// Limit limits the traffic on the links from one node to another to the given bits per second, with
// a token bucket filter (TBF). A rate of 0 removes the limit. The opposite direction is not
// affected.
func (n *Network) Limit(ctx context.Context, from, to string, bits uint64) error {
	return n.limitLinks(ctx, from, to, bits, 0)
}

// Shape is like Limit, but also counts the checksum, preamble and inter-frame gap of each packet,
// as an Ethernet line does.
func (n *Network) Shape(ctx context.Context, from, to string, bits uint64) error {
	const framing = 24 // octets per packet, without the Ethernet header
	return n.limitLinks(ctx, from, to, bits, framing)
}

// SetOffload turns TCP segmentation offload on or off on all links. While it is on, samplers and
// rules see packets of up to 64 kB.
func (n *Network) SetOffload(ctx context.Context, on bool) error {
	segments := "1"
	if on {
		segments = "65535"
	}
	for _, l := range n.topology.Links {
		for _, end := range []Endpoint{l.A, l.B} {
			if err := n.Node(end.Node).runCommand(ctx, []string{"ip", "link", "set", end.Interface, "gso_max_segs", segments}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *Network) limitLinks(ctx context.Context, from, to string, bits uint64, overhead int) error {
	found := false
	for _, l := range n.topology.Links {
		for _, end := range [][2]Endpoint{{l.A, l.B}, {l.B, l.A}} {
			if end[0].Node != from || end[1].Node != to {
				continue
			}
			found = true
			if err := n.Node(from).limitInterface(ctx, end[0].Interface, bits, overhead); err != nil {
				return fmt.Errorf("cannot limit the link from %s to %s (the kernel needs sch_tbf): %w", from, to, err)
			}
		}
	}
	if !found {
		return fmt.Errorf("cannot limit the link from %q to %q: there is no such link", from, to)
	}
	return nil
}

func (n *Node) limitInterface(ctx context.Context, device string, bits uint64, overhead int) error {
	if bits == 0 {
		return n.runCommand(ctx, []string{"tc", "qdisc", "delete", "dev", device, "root"})
	}
	err := n.runCommand(ctx, []string{
		"tc", "qdisc", "replace", "dev", device, "root", "handle", "1:", "tbf", "rate", fmt.Sprintf("%dbit", bits), "burst", "10kb", "latency", "50ms",
		"overhead", fmt.Sprint(overhead),
	})
	if err != nil {
		return err
	}
	return n.runCommand(ctx, []string{"tc", "qdisc", "replace", "dev", device, "parent", "1:1", "handle", "10:", "pfifo", "limit", fmt.Sprint(queueLimitPackets)})
}
