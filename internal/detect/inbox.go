package detect

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/flow/topdst"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

// inbox holds the data that other goroutines exchange with the goroutine that calls Tick: samples,
// exporters, the cluster's verdicts, port readings and probes.
type inbox struct {
	mu           sync.Mutex // guards all fields
	samples      []sample
	capacity     int
	random       *rand.Rand
	byHost       topdst.Counts // samples offered since the last tick
	suspects     suspectTally
	exporters    []exporter
	index        map[netip.Addr]uint16
	lastExporter uint16                    // number of the latest flow's exporter
	verdicts     map[string]clusterVerdict // keyed by signal ID
	// ports holds the port readings since the last tick, keyed by customer ID.
	ports map[string]portReading
	// probes holds the probe results since the last tick, keyed by customer ID.
	probes           map[string]congestion.Probes
	customersToProbe []string                 // the result of WantsProbes
	foreignByPrefix  *bart.Table[*allocation] // same as Detector.foreignByPrefix

	foreignNetworks *networkSet
}

// exporter holds the state of one source of flows. Its exported fields are saved in the state file.
type exporter struct {
	Address netip.Addr
	First   time.Time // arrival of its first usable flow

	last time.Time
	// lossy is true if the exporter has lost datagrams since the last tick.
	lossy     bool
	pause     uint16    // length of its last pause, in seconds
	resumedAt time.Time // end of its last pause
	warnedAt  time.Time

	counts  sampleCounts
	ignored uint64
	// reason and advice describe why the last ignored flow was ignored, and how to fix that.
	reason, advice string
}

// sampleCounts counts an exporter's usable samples.
type sampleCounts struct{ all, forCustomers, inbound uint64 }

// clusterVerdict holds the cluster's response to the latest update of a signal. The zero value
// means that there has been no response.
type clusterVerdict struct {
	known, mitigated bool
	// noPolicy is true if no policy accepts the signal's proposal.
	noPolicy bool
	// contradicted is true if routers drop far less traffic than the rules should match.
	contradicted bool
	// overreaching lists the matches for which routers drop far more traffic than expected.
	overreaching []string
}

func (in *inbox) init(seed uint64, capacity int) {
	in.capacity = capacity
	in.random = rand.New(rand.NewPCG(seed, 1))
	in.index = map[netip.Addr]uint16{}
	in.verdicts = map[string]clusterVerdict{}
	in.suspects = suspectTally{networks: map[uint64]*suspectNetwork{}, wake: make(chan struct{}, 1)}
}

// Add queues a flow that was received at the given time for the next tick. It does not retain f,
// does not wait for an analysis, and is safe for concurrent use.
func (d *Detector) Add(at time.Time, f *decode.Flow) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.addLocked(at, f)
}

// AddAll is like Add for all flows of a datagram, but acquires the lock only once.
func (d *Detector) AddAll(at time.Time, flows []decode.Flow) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	for i := range flows {
		d.addLocked(at, &flows[i])
	}
}

// addLocked queues a flow as a sample, unless the flow is unusable, concerns only another shard, or
// is dropped by downsampling. The caller must hold d.inbox.mu.
func (d *Detector) addLocked(at time.Time, f *decode.Flow) {
	in := &d.inbox
	i, known := in.exporterIndex(f.Exporter)
	if !known {
		return
	}
	e := &in.exporters[i]
	if reason, advice := in.ignoreReason(f); reason != "" {
		d.metrics.ignored.WithLabelValues(reason).Inc()
		e.ignored++
		e.reason = reason
		e.advice = advice
		if at.Sub(e.warnedAt) > warningInterval {
			e.warnedAt = at
			d.log.Warn("detection ignores flows from an exporter", "exporter", f.Exporter, "reason", reason, "advice", advice)
		}
		return
	}
	e.recordArrival(at)
	e.lossy = e.lossy || f.Lossy
	if foreign, inbound := in.isForOtherShard(f); foreign {
		e.counts.all++
		e.counts.forCustomers++
		if inbound {
			e.counts.inbound++
		}
		return
	}
	keep := in.keepProbability(f)
	if keep < 1 && in.random.Float64() >= keep {
		return
	}
	in.samples = append(in.samples, sample{})
	s := &in.samples[len(in.samples)-1]
	s.setFromFlow(f)
	s.Weight /= float32(keep)
	s.exporter = i
	if e.pause > s.span && at.Sub(e.resumedAt) < backlogPause {
		s.span = e.pause
	}
	in.suspects.add(s)
}

// exporterIndex returns the number of the exporter with the given address, and adds the exporter if
// it is new. The result known is false if the table is full. The latest exporter is cached, so the
// flows of a datagram need only one map lookup.
func (in *inbox) exporterIndex(address netip.Addr) (i uint16, known bool) {
	if len(in.exporters) > 0 && in.exporters[in.lastExporter].Address == address {
		return in.lastExporter, true
	}
	i, known = in.index[address]
	if !known {
		if len(in.exporters) > math.MaxUint16 {
			return 0, false
		}
		i = uint16(len(in.exporters))
		in.index[address] = i
		in.exporters = append(in.exporters, exporter{Address: address})
	}
	in.lastExporter = i
	return i, true
}

// recordArrival records that a usable flow arrived at the given time, and the length of the
// preceding pause if it exceeded backlogPause.
func (e *exporter) recordArrival(at time.Time) {
	if at.Equal(e.last) {
		return
	}
	pause := at.Sub(e.last)
	switch {
	case e.First.IsZero():
		e.First = at
	case pause > backlogPause && !e.last.IsZero():
		e.pause = uint16(min(pause.Seconds(), typicalActiveTimeout))
		e.resumedAt = at
	}
	e.last = at
}

// keepProbability counts a flow toward its destination, and returns the probability with which to
// keep it. The busiest destinations are downsampled first, so that one flood loses precision but
// does not hide another. Once the inbox is half full, the probability also falls with the free
// space.
func (in *inbox) keepProbability(f *decode.Flow) float64 {
	var host [16]byte
	decode.PutAddress(&host, f.Destination)
	offered := in.byHost.Add(&host)
	if offered <= samplesPerHost && 2*len(in.samples) <= in.capacity {
		return 1
	}
	room := min(2*float64(in.capacity-len(in.samples))/float64(in.capacity), 1)
	// A record of many packets counts as that many samples.
	return min(room*room*float64(f.Packets)*samplesPerHost/float64(offered), 1, room*float64(f.Packets))
}

// ignoreReason returns the reason why a flow cannot be used, as a metric label, and advice for the
// operator. Both are empty if the flow is usable.
func (in *inbox) ignoreReason(f *decode.Flow) (reason, advice string) {
	const mostPackets, highestRate, shortestPacket = 1 << 40, 1 << 24, 20
	length := missingfields.MeanLength(f.Bytes, f.Packets)
	switch {
	case f.Rate == 0:
		return "unknown_sampling_rate", "export the sampling rate, or set it with --sampling"
	case f.Rate > highestRate:
		return "invalid_counters", "the exported sampling rate is implausible; set the correct rate with --sampling"
	case f.Packets == 0, f.Packets > mostPackets, length < shortestPacket, length > math.MaxUint16:
		return "invalid_counters", "export both packet and byte counts"
	case len(in.samples) >= in.capacity:
		return "overload", "sample fewer packets, or raise --memory"
	}
	return "", ""
}

// swapSamples returns the queued samples, and reuses buffer as the new, empty queue. It also resets
// the counts per destination.
func (in *inbox) swapSamples(buffer []sample) []sample {
	in.mu.Lock()
	defer in.mu.Unlock()
	samples := in.samples
	in.samples = buffer[:0]
	in.byHost.Reset()
	in.suspects.startTick()
	return samples
}

// addCounts adds the sample counts of one tick, indexed by exporter number, to the exporters'
// totals.
func (in *inbox) addCounts(byExporter []sampleCounts) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i, counts := range byExporter {
		in.exporters[i].counts.all += counts.all
		in.exporters[i].counts.forCustomers += counts.forCustomers
		in.exporters[i].counts.inbound += counts.inbound
	}
}

// setVerdict stores the cluster's verdict on the signal with the given ID. If the verdict's field
// known is false, it deletes the entry instead.
func (in *inbox) setVerdict(id string, a clusterVerdict) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if a.known {
		in.verdicts[id] = a
	} else {
		delete(in.verdicts, id)
	}
}

func (in *inbox) verdictFor(id string) clusterVerdict {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.verdicts[id]
}

// allExportersActive reports whether each of the given exporters has sent a flow within
// exporterSilence.
func (in *inbox) allExportersActive(exporters map[uint16]bool, now time.Time) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i := range exporters {
		if now.Sub(in.exporters[i].last) >= exporterSilence {
			return false
		}
	}
	return true
}
