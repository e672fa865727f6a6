package collector

import (
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// laneMemory is the least that a lane gets if there are several, since one large exporter may need all of it.
	laneMemory = 16 << 20
	// The memory of all decoders together stays between these.
	leastForDecoders, mostForDecoders = 4 << 20, 256 << 20
	// parallelFrom is how many datagrams are worth waking other processors.
	parallelFrom = 32
)

// lane decodes the datagrams of some exporters. An exporter keeps its lane, since its templates and sequence numbers need its datagrams
// in order. Lanes share nothing, so they decode in parallel.
type lane struct {
	mu      sync.Mutex // guards all fields; it is taken before the intake's
	decoder *decode.Decoder
	recent  recentDatagrams
	origin  origin        // of the current datagram
	flows   []decode.Flow // of it, not yet in the intake
}

// origin is where and when a datagram was received.
type origin struct {
	at       time.Time
	delay    time.Duration // since another program received it
	feed     uint16        // its socket and protocol version
	repeated bool          // it was received before
}

// openLanes makes as many lanes as the memory allows.
func (c *Collector) openLanes() {
	memory := int(min(max(c.cfg.Memory/8, leastForDecoders), mostForDecoders))
	c.lanes = make([]lane, max(memory/laneMemory, 1))
	cfg := decode.Config{Sampling: c.cfg.Sampling, Exporters: maxExporters, Memory: memory / len(c.lanes), Counters: c.cfg.Counters}
	for i := range c.lanes {
		l := &c.lanes[i]
		l.recent = newRecentDatagrams()
		l.decoder = decode.New(cfg, c.log, func(f *decode.Flow) {
			l.flows = append(l.flows, *f)
			if len(l.flows) == chunkSize { // a template has released the records that waited for it
				c.in.mu.Lock()
				defer c.in.mu.Unlock()
				c.admit(l)
			}
		})
	}
}

// laneOf returns an exporter's lane. Routers with consecutive addresses get different ones.
func (c *Collector) laneOf(exporter netip.Addr) *lane {
	sum := 0
	for _, octet := range exporter.As16() {
		sum += int(octet)
	}
	return &c.lanes[sum%len(c.lanes)]
}

// receive takes datagrams, which count for now.
func (c *Collector) receive(socket int, datagrams []decode.Input, now time.Time) {
	for i := range datagrams {
		l := c.laneOf(datagrams[i].Exporter())
		l.mu.Lock()
		c.decode(l, socket, datagrams[i], now)
		l.mu.Unlock()
	}
}

// receiveInParallel is receive with a goroutine for each lane. It takes less time and more CPU, so it is for a backlog.
func (c *Collector) receiveInParallel(socket int, datagrams []decode.Input, now time.Time) {
	var lanes []*lane
	for i := range datagrams {
		if l := c.laneOf(datagrams[i].Exporter()); !slices.Contains(lanes, l) {
			lanes = append(lanes, l)
		}
	}
	var others sync.WaitGroup
	for i, l := range lanes {
		if len(datagrams) >= parallelFrom && i < len(lanes)-1 {
			others.Go(func() { c.decodeOwn(l, socket, datagrams, now) })
		} else {
			c.decodeOwn(l, socket, datagrams, now)
		}
	}
	others.Wait()
}

// decodeOwn decodes the datagrams that belong to a lane.
func (c *Collector) decodeOwn(l *lane, socket int, datagrams []decode.Input, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range datagrams {
		if c.laneOf(datagrams[i].Exporter()) == l {
			c.decode(l, socket, datagrams[i], now)
		}
	}
}

// decode takes the intake's lock only to hand over the flows. The caller holds the lane's.
func (c *Collector) decode(l *lane, socket int, datagram decode.Input, now time.Time) {
	from := datagram.From.Addr().Unmap().WithZone("")
	if len(c.cfg.From) > 0 && !slices.ContainsFunc(c.cfg.From, func(p netip.Prefix) bool { return p.Contains(from) }) {
		c.refused.Add(1)
		return
	}
	l.origin = origin{at: now, delay: max(now.Sub(datagram.At), 0)}
	if len(datagram.Data) > 1 {
		l.origin.feed = uint16(socket)<<4 ^ uint16(datagram.Data[1])
		l.origin.repeated = l.recent.repeats(from.As16(), datagram.Data, now)
	}
	datagram.At = now
	datagram.Repeated = l.origin.repeated
	before := l.decoder.Counts.Flows
	g, err := l.decoder.Read(datagram)
	if errors.Is(err, decode.ErrTooMany) {
		return // counted
	}

	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	c.admit(l)
	switch {
	case g.Protocol == "":
		if !c.in.strange {
			c.log.Warn("received a datagram that is not sFlow, NetFlow or IPFIX; further ones are only counted", "from", from, "error", err)
		}
		c.in.strange = true
	case !datagram.Stale: // an old one does not show that the exporter is alive
		c.noteDatagram(g, l.decoder.Counts.Flows-before, err)
	}
}

// admit moves a lane's flows into the intake. The caller holds both locks.
func (c *Collector) admit(l *lane) {
	c.in.origin = l.origin
	kept := l.flows
	if c.in.shedder.active(l.origin.at) {
		kept = c.in.shedder.filter(l.origin.at, l.flows)
	}
	c.add(kept)
	l.flows = l.flows[:0]
}

// decoderStatus returns what its decoder knows of an exporter.
func (c *Collector) decoderStatus(exporter netip.Addr) decode.Status {
	l := c.laneOf(exporter)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.decoder.Status(exporter)
}

// decoded returns the sum of one counter of all decoders.
func (c *Collector) decoded(counter func(*decode.Counts) uint64) (n uint64) {
	for i := range c.lanes {
		l := &c.lanes[i]
		l.mu.Lock()
		n += counter(&l.decoder.Counts)
		l.mu.Unlock()
	}
	return n
}
