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
	// minLaneMemory is the minimum memory, in bytes, of each decoding lane if there are several
	// lanes. A single large exporter may need all of it.
	minLaneMemory = 16 << 20
	// minDecoderMemory and maxDecoderMemory bound the total memory of all decoders.
	minDecoderMemory, maxDecoderMemory = 4 << 20, 256 << 20
	// minParallelBatch is the smallest number of datagrams for which decoding on several CPUs pays
	// off.
	minParallelBatch = 32
)

// lane decodes the datagrams of a subset of the exporters. An exporter always uses the same lane,
// because its templates and sequence numbers require its datagrams in order. Lanes share no state,
// so they can decode in parallel.
type lane struct {
	// mu guards all fields. It must be acquired before the intake's lock.
	mu      sync.Mutex
	decoder *decode.Decoder
	recent  recentDatagrams
	origin  receiveInfo   // describes the current datagram
	flows   []decode.Flow // decoded flows, not yet in the intake
}

// receiveInfo describes where and when a datagram was received.
type receiveInfo struct {
	at time.Time
	// delay is the time that has passed since another program first received the datagram. It is
	// zero if the collector received the datagram itself.
	delay    time.Duration
	feed     uint16 // hash of socket and protocol version
	repeated bool   // true if it was received before
}

// createLanes creates as many lanes as the configured memory allows.
func (c *Collector) createLanes() {
	memory := int(min(max(c.cfg.Memory/8, minDecoderMemory), maxDecoderMemory))
	c.lanes = make([]lane, max(memory/minLaneMemory, 1))
	cfg := decode.Config{Sampling: c.cfg.Sampling, Exporters: maxExporters, Memory: memory / len(c.lanes), Counters: c.cfg.Counters}
	for i := range c.lanes {
		l := &c.lanes[i]
		l.recent = newRecentDatagrams()
		l.decoder = decode.New(cfg, c.log, func(f *decode.Flow) {
			l.flows = append(l.flows, *f)
			// A single datagram can yield a whole chunk of flows if it carries a template for which
			// earlier records were waiting.
			if len(l.flows) == chunkSize {
				c.in.mu.Lock()
				defer c.in.mu.Unlock()
				c.moveToIntake(l)
			}
		})
	}
}

// laneOf returns the lane of an exporter. It spreads routers with consecutive addresses over
// different lanes.
func (c *Collector) laneOf(exporter netip.Addr) *lane {
	sum := 0
	for _, octet := range exporter.As16() {
		sum += int(octet)
	}
	return &c.lanes[sum%len(c.lanes)]
}

// receiveSequentially decodes the datagrams one after another, and processes their flows as
// received at the given time.
func (c *Collector) receiveSequentially(socket int, datagrams []decode.Input, now time.Time) {
	for i := range datagrams {
		l := c.laneOf(datagrams[i].Exporter())
		l.mu.Lock()
		c.decodeDatagram(l, socket, datagrams[i], now)
		l.mu.Unlock()
	}
}

// receiveInParallel is like receiveSequentially, but decodes large batches with one goroutine for
// each lane. It finishes sooner but uses more CPU, so it is meant for clearing a backlog.
func (c *Collector) receiveInParallel(socket int, datagrams []decode.Input, now time.Time) {
	var lanes []*lane
	for i := range datagrams {
		if l := c.laneOf(datagrams[i].Exporter()); !slices.Contains(lanes, l) {
			lanes = append(lanes, l)
		}
	}
	var others sync.WaitGroup
	for i, l := range lanes {
		if len(datagrams) >= minParallelBatch && i < len(lanes)-1 {
			others.Go(func() { c.decodeLaneDatagrams(l, socket, datagrams, now) })
		} else {
			c.decodeLaneDatagrams(l, socket, datagrams, now)
		}
	}
	others.Wait()
}

// decodeLaneDatagrams decodes those of the datagrams that belong to lane l.
func (c *Collector) decodeLaneDatagrams(l *lane, socket int, datagrams []decode.Input, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range datagrams {
		if c.laneOf(datagrams[i].Exporter()) == l {
			c.decodeDatagram(l, socket, datagrams[i], now)
		}
	}
}

// decodeDatagram decodes one datagram and passes its flows to the intake. It holds the intake's
// lock only for that second step. The caller must hold l.mu.
func (c *Collector) decodeDatagram(l *lane, socket int, datagram decode.Input, now time.Time) {
	from := datagram.From.Addr().Unmap().WithZone("")
	if len(c.cfg.From) > 0 && !slices.ContainsFunc(c.cfg.From, func(p netip.Prefix) bool { return p.Contains(from) }) {
		c.refused.Add(1)
		return
	}
	l.origin = receiveInfo{at: now, delay: max(now.Sub(datagram.At), 0)}
	if len(datagram.Data) > 1 {
		l.origin.feed = uint16(socket)<<4 ^ uint16(datagram.Data[1])
		l.origin.repeated = l.recent.isRepeat(from.As16(), datagram.Data, now)
	}
	datagram.At = now
	datagram.Repeated = l.origin.repeated
	before := l.decoder.Counts.Flows
	g, err := l.decoder.Read(datagram)
	if errors.Is(err, decode.ErrTooMany) {
		return // The decoder has counted the datagram.
	}

	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	c.moveToIntake(l)
	switch {
	case g.Protocol == "":
		if !c.in.unknownProtocolLogged {
			c.log.Warn("received a datagram that is not sFlow, NetFlow or IPFIX; further ones are only counted", "from", from, "error", err)
		}
		c.in.unknownProtocolLogged = true
	case !datagram.Stale: // A stale datagram does not prove that the exporter is alive.
		c.recordDatagram(g, l.decoder.Counts.Flows-before, err)
	}
}

// moveToIntake passes a lane's decoded flows to the intake, shedding some of them under overload.
// The caller must hold l.mu and c.in.mu.
func (c *Collector) moveToIntake(l *lane) {
	c.in.receiveInfo = l.origin
	kept := l.flows
	if c.in.shedder.isActive(l.origin.at) {
		kept = c.in.shedder.removeShedFlows(l.origin.at, l.flows)
	}
	c.processFlows(kept)
	l.flows = l.flows[:0]
}

// decoderStatus returns the status of an exporter from its lane's decoder.
func (c *Collector) decoderStatus(exporter netip.Addr) decode.Status {
	l := c.laneOf(exporter)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.decoder.Status(exporter)
}

// sumDecoderCounter returns the sum of one counter over the decoders of all lanes.
func (c *Collector) sumDecoderCounter(counter func(*decode.Counts) uint64) (n uint64) {
	for i := range c.lanes {
		l := &c.lanes[i]
		l.mu.Lock()
		n += counter(&l.decoder.Counts)
		l.mu.Unlock()
	}
	return n
}
