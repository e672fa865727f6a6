package collector

import (
	"slices"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// feedBatchSize is the number of datagrams that Feed decodes at once. It is small so that the
// socket readers and Status do not wait long for a lane's lock.
const feedBatchSize = 256

// Feed processes datagrams that another program has received, such as those read from Kafka. Their
// flows are stored under the current time. The argument behind must be true if datagrams arrive
// faster than the collector processes them. Feed is safe for concurrent use.
func (c *Collector) Feed(datagrams []decode.Input, behind bool) {
	in := &c.in
	for batch := range slices.Chunk(datagrams, feedBatchSize) {
		now := c.now()
		if behind {
			in.mu.Lock()
			in.shedder.markOverloaded(now)
			in.mu.Unlock()
		}
		c.receiveInParallel(len(c.sockets), batch, now)
		in.mu.Lock()
		if len(c.queue) == 0 { // While the store is busy, let the chunk fill up.
			c.flushPending()
		}
		in.feedBusy.add(now, decode.Delivery{Received: uint32(max(c.now().Sub(now), 0).Microseconds())})
		in.mu.Unlock()
	}
}
