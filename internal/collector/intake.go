package collector

import (
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/collector/downsample"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// The socket readers decode datagrams in lanes. The intake then removes duplicates, which requires
// the flows of all exporters, and passes the flows to the detector. It sends records to the store
// through a queue and never acquires the store's lock, so neither a query nor a checkpoint delays
// detection.

const (
	// chunkSize is the maximum number of records sent to the store at once.
	chunkSize = 1024
	// maxChunks is the maximum length of the store's queue, in chunks. That is enough for half a
	// second of records at the highest load.
	maxChunks = 256
)

// intake holds the state of the stage between the decoders and the store, which all socket readers
// share.
type intake struct {
	// mu guards all fields. Goroutines other than the readers hold it only briefly, such as to copy
	// statistics.
	mu sync.Mutex
	sieve
	// strata holds the downsampling stratum of each flow in the current call of processFlows.
	strata []*downsample.Stratum
	// likelyKept holds those flows in the current call of processFlows that downsampling will
	// probably keep.
	likelyKept      []*decode.Flow
	shedder         shedder
	exporters       []exporterState
	exporterIndexes map[netip.Addr]uint16
	pending         []record // records not yet queued for the store
	// deliveries counts the datagrams that were received, and those that the kernel dropped.
	deliveries deliveryHistory
	// stored counts the records offered to the store's queue (sent) and accepted by it (received).
	stored deliveryHistory
	// feedBusy counts the microseconds spent in Feed. It uses only the "received" counters of the
	// history.
	feedBusy deliveryHistory

	lost       uint64 // datagrams dropped by the kernel
	duplicates uint64 // flows classified as duplicates
	unstored   uint64 // flows dropped due to a full queue
	// unknownProtocolLogged is true once a datagram that is not sFlow, NetFlow or IPFIX has been
	// logged.
	unknownProtocolLogged bool
	lossLogged            uint64 // lost datagrams at the last warning
	lossWarned            time.Time

	receiveInfo                  // describes the current datagram
	lastExporter      netip.Addr // exporter of the previous flow
	lastExporterIndex uint16     // index of lastExporter
}

// exporterState holds the intake's statistics and logging state for one exporter.
type exporterState struct {
	address   netip.Addr
	firstSeen time.Time
	flow.ExportTiming
	// lastCorrected is when the weight of the exporter's flows was last raised to compensate for
	// loss.
	lastCorrected    time.Time
	duplicatesWarned time.Time // time of the last duplicates warning
	silent           bool
	decodeFailed     bool // true if the last datagram had an error

	flows      deliveryHistory // flow counts, stored as "received"
	deliveries deliveryHistory
	gapsWarned time.Time
}

// recordDatagram updates the state of the exporter that sent a datagram. It logs when the exporter
// resumes sending or starts to send undecodable data. The caller must hold c.in.mu.
func (c *Collector) recordDatagram(g decode.Datagram, flows uint64, err error) {
	in := &c.in
	idx := c.exporterIndex(g.Exporter)
	e := &in.exporters[idx]
	if e.silent {
		c.log.Info("an exporter has resumed sending", "exporter", e.address)
	}
	if err != nil && !e.decodeFailed {
		c.log.Warn("cannot decode all data from an exporter", "exporter", e.address, "protocol", g.Protocol, "error", err)
	}
	e.RecordArrival(in.at)
	e.silent = false
	e.decodeFailed = err != nil
	if g.Corrected {
		e.lastCorrected = in.at
	}
	if !in.repeated {
		e.deliveries.add(in.at, g.Delivery)
		e.flows.add(in.at, decode.Delivery{Received: uint32(flows)})
	}
}

// exporterIndex returns the index of an exporter in c.in.exporters, and adds the exporter if it is
// new.
func (c *Collector) exporterIndex(a netip.Addr) uint16 {
	in := &c.in
	if a == in.lastExporter {
		return in.lastExporterIndex
	}
	idx, known := in.exporterIndexes[a]
	if !known {
		idx = uint16(len(in.exporters))
		in.exporterIndexes[a] = idx
		in.exporters = append(in.exporters, exporterState{address: a, firstSeen: in.at})
		// Appending is safe, because readers of the old, shorter slice do not access the new
		// element.
		addresses := append(*c.addresses.Load(), a)
		c.addresses.Store(&addresses)
	}
	in.lastExporter = a
	in.lastExporterIndex = idx
	return idx
}

// processFlows classifies and downsamples the flows of one datagram, adds them to the pending
// records for the store, and passes the kept flows to Config.Tap. It may overwrite flows. The
// caller must hold c.in.mu.
func (c *Collector) processFlows(flows []decode.Flow) {
	in := &c.in
	in.prefetch(flows)
	kept := 0
	for i := range flows {
		f := &flows[i]
		if len(in.pending) == chunkSize {
			c.flushPending()
		}
		in.pending = append(in.pending, record{})
		r := &in.pending[len(in.pending)-1]
		r.set(f, c.exporterIndex(f.Exporter))
		r.duplicate = duplicateOfSameRouter
		if !in.repeated {
			r.weight = float32(in.classifyAndWeigh(&r.flowKey, f, in.strata[i], in.feed, in.at))
		}
		if r.duplicate != unique {
			c.recordDuplicate(&r.flowKey, f)
			continue
		}
		if r.weight == 0 { // A flow that downsampling discards counts only in the hourly totals.
			continue
		}
		f.Rate *= uint64(r.weight)
		f.Age += in.delay // Adding the delay keeps a backlog from looking like a burst.
		if kept != i {
			flows[kept] = *f
		}
		kept++
	}
	if c.cfg.Tap != nil && kept > 0 {
		c.cfg.Tap(in.at, flows[:kept])
	}
}

// prefetch looks up the downsampling strata of the flows, and loads the deduplicator's table
// entries into the CPU cache. Doing this in tight loops lets the cache misses overlap.
func (in *intake) prefetch(flows []decode.Flow) {
	in.downsampler.Advance(in.at)
	in.strata = in.strata[:0]
	in.likelyKept = in.likelyKept[:0]
	for i := range flows {
		in.strata = append(in.strata, in.downsampler.StratumOf(&flows[i]))
	}
	for i, stratum := range in.strata {
		if !stratum.SkipsNext() {
			in.likelyKept = append(in.likelyKept, &flows[i])
		}
	}
	in.dedup.prefetch(in.likelyKept)
}

// recordDuplicate counts a duplicate flow, and logs a warning at most once an hour for each
// exporter.
func (c *Collector) recordDuplicate(k *flowKey, f *decode.Flow) {
	in := &c.in
	in.duplicates++
	if e := &in.exporters[k.exporter]; in.at.Sub(e.duplicatesWarned) > time.Hour {
		e.duplicatesWarned = in.at
		c.log.Warn("traffic is sampled or exported twice, and is counted once: for the best estimates, sample it only where it enters the network",
			"exporter", e.address, "input", f.Input, "destination", flow.Network(f.Destination), "same_router", k.duplicate == duplicateOfSameRouter)
	}
}

// flushPending queues the pending records for the store. If the queue is full, it drops them, so
// that detection is not blocked. The caller must hold c.in.mu.
func (c *Collector) flushPending() {
	in := &c.in
	n := uint32(len(in.pending))
	if n == 0 {
		return
	}
	if len(c.queue) > cap(c.queue)/2 {
		in.shedder.markOverloaded(in.at)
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
	case in.pending = <-c.freeChunks:
	default:
		in.pending = make([]record, 0, chunkSize)
	}
}

// storeChunk adds a chunk of records from the queue to the hourly counters and the ring, and
// recycles the chunk.
func (c *Collector) storeChunk(chunk []record) {
	c.mu.Lock()
	c.advanceStoreClock(c.now())
	// A query that starts now needs c.mu for its view of the ring, so it cannot read until this
	// chunk is stored.
	c.ring.noReaders = len(c.querySlots) == 0
	kept := chunk[:0]
	for i := range chunk {
		r := &chunk[i]
		rate := uint64(max(r.rate, 1))
		c.hours.add(&r.flowKey, &trafficSum{r.packets * rate, r.bytes * rate, r.packets, uint64(r.rate)})
		if r.weight > 0 {
			kept = append(kept, *r)
		}
	}
	if len(chunk) == chunkSize && len(kept) <= chunkSize/2 {
		c.ring.lastHalved = c.ring.now
	}
	c.ring.add(kept)
	c.mu.Unlock()
	select {
	case c.freeChunks <- chunk[:0]:
	default:
	}
}

// drainQueue stores the pending records and the chunks that are in the queue.
func (c *Collector) drainQueue() {
	c.in.mu.Lock()
	c.flushPending()
	c.in.mu.Unlock()
	for range len(c.queue) {
		c.storeChunk(<-c.queue)
	}
}

// checkExporters logs warnings about lost datagrams, overload and gaps in sequence numbers, and
// marks exporters that have stopped sending as silent.
func (c *Collector) checkExporters(now time.Time) {
	in := &c.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.lost > in.lossLogged && now.Sub(in.lossWarned) >= time.Minute {
		c.log.Warn("datagrams were lost: give the collector more CPU, or sample fewer packets", "datagrams", in.lost-in.lossLogged)
		in.lossLogged = in.lost
		in.lossWarned = now
	}
	if s := &in.shedder; s.isActive(now) && s.shed > 0 && now.Sub(s.warned) >= time.Minute {
		s.warned = now
		c.log.Warn("the collector is overloaded: flows to the busiest destinations are downsampled, and their rates are corrected")
	}
	for i := range in.exporters {
		e := &in.exporters[i]
		if e.silent {
			continue
		}
		if lost := 1 - e.deliveries.receivedShare(now.Add(-time.Minute), now); lost > flow.MaxLost && now.Sub(e.gapsWarned) > time.Hour {
			e.gapsWarned = now
			c.log.Warn("the exporter's sequence numbers have gaps: traffic rates are corrected for steady UDP loss, but are otherwise too low",
				"exporter", e.address, "lost_percent", int(100*lost))
		}
		if now.Sub(e.LastSeen) > silenceTimeout {
			e.silent = true
			c.log.Warn("an exporter has stopped sending", "exporter", e.address, "last", e.LastSeen.UTC().Format(time.RFC3339))
		}
	}
}
