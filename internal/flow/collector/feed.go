package collector

import (
	"slices"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// feedBatch is how many datagrams Feed takes under one lock, so that the sockets and Status do not wait long.
const feedBatch = 64

// Feed takes datagrams that another program received at their times. They count for the present.
// Behind says that more are waiting than the collector can take. It is safe for concurrent use.
func (c *Collector) Feed(datagrams []decode.Input, behind bool) {
	in := &c.in
	for batch := range slices.Chunk(datagrams, feedBatch) {
		in.mu.Lock()
		now := c.now()
		if behind {
			in.shedder.overloaded(now)
		}
		for _, datagram := range batch {
			in.delay = max(now.Sub(datagram.At), 0)
			datagram.At = now
			c.receive(len(c.sockets), datagram)
		}
		in.delay = 0
		if len(c.queue) == 0 { // while the store is busy, chunks fill up
			c.flush()
		}
		in.feeding.add(now, decode.Delivery{Received: uint32(max(c.now().Sub(now), 0).Microseconds())})
		in.mu.Unlock()
	}
}
