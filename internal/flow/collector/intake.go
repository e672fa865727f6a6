package collector

import (
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/downsample"
)

// The readers decode datagrams in lanes. The intake then removes duplicates, which needs the flows of all exporters, and feeds the
// detector. It passes records to the store through a queue, and never takes the store's lock: so neither a query nor a checkpoint
// delays detection.

const (
	// chunkSize is how many records go to the store at once, at most.
	chunkSize = 1024
	// maxChunks is the length of the queue: half a second of the highest load.
	maxChunks = 256
)

// intake is the state of the readers.
type intake struct {
	mu sync.Mutex // guards all fields; others hold it only to copy figures
	sieve
	strata     []*downsample.Stratum // of the flows in add
	wanted     []*decode.Flow        // those of them that are likely to be kept
	shedder    shedder
	exporters  []exporter
	places     map[netip.Addr]uint16
	pending    []record   // for the store
	deliveries deliveries // datagrams, by the kernel's count
	stored     deliveries // records that the store's queue took
	feeding    deliveries // microseconds of work in Feed, as received

	lost       uint64 // datagrams that the kernel threw away
	duplicates uint64 // flows
	unstored   uint64 // flows for which the store's queue had no room
	strange    bool   // something came that no exporter sends
	lossLogged uint64 // lost datagrams at the last warning
	lossWarned time.Time

	origin            // of the current datagram
	sender netip.Addr // the exporter of the last flow
	place  uint16     // of that exporter
}

// exporter is one that was heard.
type exporter struct {
	address   netip.Addr
	first     time.Time
	last      time.Time
	corrected time.Time // when its flows last made up for lost ones
	warned    time.Time // about duplicates
	silent    bool
	bad       bool // its last datagram could not be read

	flows      deliveries // all as received
	deliveries deliveries
	gapsWarned time.Time
}

// noteDatagram keeps the state of a datagram's exporter. The caller holds c.in.mu.
func (c *Collector) noteDatagram(g decode.Datagram, flows uint64, err error) {
	in := &c.in
	place := c.place(g.Exporter)
	e := &in.exporters[place]
	if e.silent {
		c.log.Info("the exporter sends again", "exporter", e.address)
	}
	if err != nil && !e.bad {
		c.log.Warn("cannot decode all data from an exporter", "exporter", e.address, "protocol", g.Protocol, "error", err)
	}
	e.last = in.at
	e.silent = false
	e.bad = err != nil
	if g.Corrected {
		e.corrected = in.at
	}
	if !in.repeated {
		e.deliveries.add(in.at, g.Delivery)
		e.flows.add(in.at, decode.Delivery{Received: uint32(flows)})
	}
}

// place is where an exporter stands in the list.
func (c *Collector) place(a netip.Addr) uint16 {
	in := &c.in
	if a == in.sender {
		return in.place
	}
	place, known := in.places[a]
	if !known {
		place = uint16(len(in.exporters))
		in.places[a] = place
		in.exporters = append(in.exporters, exporter{address: a, first: in.at})
		addresses := append(*c.addresses.Load(), a) // readers of the shorter slice do not see the new element
		c.addresses.Store(&addresses)
	}
	in.sender = a
	in.place = place
	return place
}

// add takes flows of one datagram, and may overwrite them. The caller holds c.in.mu.
func (c *Collector) add(flows []decode.Flow) {
	in := &c.in
	in.lookAhead(flows)
	kept := 0
	for i := range flows {
		f := &flows[i]
		if len(in.pending) == chunkSize {
			c.flush()
		}
		in.pending = append(in.pending, record{})
		r := &in.pending[len(in.pending)-1]
		r.set(f, c.place(f.Exporter))
		r.duplicate = sameRouter
		if !in.repeated {
			r.weight = float32(in.weigh(&r.key, f, in.strata[i], in.feed, in.at))
		}
		if r.duplicate != unique {
			c.noteDuplicate(&r.key, f)
			continue
		}
		if r.weight == 0 { // it counts only in the hourly sums
			continue
		}
		f.Rate *= uint64(r.weight)
		f.Age += in.delay // so that a backlog is not taken for a burst
		if kept != i {
			flows[kept] = *f
		}
		kept++
	}
	if c.cfg.Tap != nil && kept > 0 {
		c.cfg.Tap(in.at, flows[:kept])
	}
}

// lookAhead finds the strata of some flows, and loads what the deduplicator will need. In such short loops, cache misses overlap.
func (in *intake) lookAhead(flows []decode.Flow) {
	in.calm.Advance(in.at)
	in.strata = in.strata[:0]
	in.wanted = in.wanted[:0]
	for i := range flows {
		in.strata = append(in.strata, in.calm.StratumOf(&flows[i]))
	}
	for i, stratum := range in.strata {
		if !stratum.SkipsNext() {
			in.wanted = append(in.wanted, &flows[i])
		}
	}
	in.dedup.prefetch(in.wanted)
}

func (c *Collector) noteDuplicate(k *key, f *decode.Flow) {
	in := &c.in
	in.duplicates++
	if e := &in.exporters[k.exporter]; in.at.Sub(e.warned) > time.Hour {
		e.warned = in.at
		c.log.Warn("traffic is sampled or exported twice, and is counted once: for the best estimates, sample it only where it enters the network",
			"exporter", e.address, "input", f.Input, "destination", flow.Network(f.Destination), "same_router", k.duplicate == sameRouter)
	}
}

// flush hands the pending records to the store. If that is too far behind they are left out, and detection goes on.
func (c *Collector) flush() {
	in := &c.in
	n := uint32(len(in.pending))
	if n == 0 {
		return
	}
	if len(c.queue) > cap(c.queue)/2 {
		in.shedder.overloaded(in.at)
	}
	select {
	case c.queue <- in.pending:
		in.stored.add(in.at, decode.Delivery{Sent: n, Received: n})
	default:
		in.stored.add(in.at, decode.Delivery{Sent: n})
		in.unstored += uint64(n)
		in.pending = in.pending[:0]
		return
	}
	select {
	case in.pending = <-c.free:
	default:
		in.pending = make([]record, 0, chunkSize)
	}
}

// store keeps a chunk from the queue.
func (c *Collector) store(chunk []record) {
	c.mu.Lock()
	c.advance(c.now())
	c.ring.unread = len(c.answers) == 0 // a query that starts now gets its view after this chunk
	kept := chunk[:0]
	for i := range chunk {
		r := &chunk[i]
		rate := uint64(max(r.rate, 1))
		c.hours.add(&r.key, &sum{r.packets * rate, r.bytes * rate, r.packets, uint64(r.rate)})
		if r.weight > 0 {
			kept = append(kept, *r)
		}
	}
	if len(chunk) == chunkSize && len(kept) <= chunkSize/2 {
		c.ring.halved = c.ring.now
	}
	c.ring.add(kept)
	c.mu.Unlock()
	select {
	case c.free <- chunk[:0]:
	default:
	}
}

// drain stores what is pending or in the queue.
func (c *Collector) drain() {
	c.in.mu.Lock()
	c.flush()
	c.in.mu.Unlock()
	for range len(c.queue) {
		c.store(<-c.queue)
	}
}

// checkExporters warns of loss and silence.
func (c *Collector) checkExporters(now time.Time) {
	in := &c.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.lost > in.lossLogged && now.Sub(in.lossWarned) >= time.Minute {
		c.log.Warn("datagrams were lost: give the collector more CPU, or sample fewer packets", "datagrams", in.lost-in.lossLogged)
		in.lossLogged = in.lost
		in.lossWarned = now
	}
	if s := &in.shedder; s.active(now) && s.shed > 0 && now.Sub(s.warned) >= time.Minute {
		s.warned = now
		c.log.Warn("the collector is overloaded: flows to the busiest destinations are thinned, and their rates are corrected")
	}
	for i := range in.exporters {
		e := &in.exporters[i]
		if e.silent {
			continue
		}
		if lost := 1 - e.deliveries.share(now.Add(-time.Minute), now); lost > flow.MaxLost && now.Sub(e.gapsWarned) > time.Hour {
			e.gapsWarned = now
			c.log.Warn("the exporter's sequence numbers have gaps: its rates are corrected while loss over UDP is steady, and are too low otherwise",
				"exporter", e.address, "lost_percent", int(100*lost))
		}
		if now.Sub(e.last) > quiet {
			e.silent = true
			c.log.Warn("an exporter has stopped sending", "exporter", e.address, "last", e.last.UTC().Format(time.RFC3339))
		}
	}
}
