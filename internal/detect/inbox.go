package detect

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/flow/topdst"
)

const (
	// exporterSilence is how long an exporter may send nothing before it counts as silent.
	exporterSilence = (usualTimeout + 10) * time.Second
	// backlogPause is the silence after which an exporter's next flows may have waited for all of it.
	backlogPause = 2 * time.Second

	// hostQuota is how many samples of a destination a tick keeps for certain: an analysis uses no more.
	hostQuota = 1000
)

// inbox is what other goroutines share with the one that ticks.
type inbox struct {
	mu        sync.Mutex // guards all fields
	samples   []sample
	capacity  int
	random    *rand.Rand
	byHost    topdst.Counts // samples offered since the last tick
	exporters []exporter
	index     map[netip.Addr]uint16
	latest    uint16                       // the exporter of the last flow
	answers   map[string]answer            // by attack ID
	ports     map[string]portReading       // by customer, since the last tick
	probes    map[string]congestion.Probes // likewise
	wanted    []string                     // see WantsProbes
	foreign   *bart.Table[*allocation]     // Detector.foreignByPrefix

	foreignNetworks *networkSet
}

// exporter is a source of flows. Its exported fields are saved.
type exporter struct {
	Address netip.Addr
	First   time.Time // of its usable flows

	last    time.Time
	lossy   bool      // it has lost datagrams since the last tick
	pause   uint16    // seconds of its last pause
	resumed time.Time // the end of that pause
	warned  time.Time

	counts         sampleCounts
	ignored        uint64
	reason, advice string // for the last flow that was ignored
}

// sampleCounts counts an exporter's usable samples.
type sampleCounts struct{ all, forCustomers, inbound uint64 }

// answer is what the cluster has said about a report.
type answer struct {
	known, mitigated bool
	noPolicy         bool     // none takes its proposal
	contradicted     bool     // routers drop far less than the rules should match
	overreaching     []string // the matches by which they drop far more
}

func (in *inbox) init(seed uint64, capacity int) {
	in.capacity = capacity
	in.random = rand.New(rand.NewPCG(seed, 1))
	in.index = map[netip.Addr]uint16{}
	in.answers = map[string]answer{}
}

// Add takes a flow that was received at a time. It keeps nothing of f, does not wait for analysis, and is safe for concurrent use.
func (d *Detector) Add(at time.Time, f *decode.Flow) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.add(at, f)
}

// AddAll is Add for the flows of a datagram.
func (d *Detector) AddAll(at time.Time, flows []decode.Flow) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	for i := range flows {
		d.add(at, &flows[i])
	}
}

func (d *Detector) add(at time.Time, f *decode.Flow) {
	in := &d.inbox
	i, known := in.indexOf(f.Exporter)
	if !known {
		return
	}
	e := &in.exporters[i]
	if reason, advice := in.unusable(f); reason != "" {
		d.metrics.ignored.WithLabelValues(reason).Inc()
		e.ignored++
		e.reason = reason
		e.advice = advice
		if at.Sub(e.warned) > 10*time.Minute {
			e.warned = at
			d.log.Warn("detection ignores flows from an exporter", "exporter", f.Exporter, "reason", reason, "advice", advice)
		}
		return
	}
	e.hear(at)
	e.lossy = e.lossy || f.Lossy
	if elsewhere, inbound := in.elsewhere(f); elsewhere {
		e.counts.all++
		e.counts.forCustomers++
		if inbound {
			e.counts.inbound++
		}
		return
	}
	keep := in.keepShare(f)
	if keep < 1 && in.random.Float64() >= keep {
		return
	}
	in.samples = append(in.samples, sample{})
	s := &in.samples[len(in.samples)-1]
	s.set(f)
	s.Weight /= float32(keep)
	s.exporter = i
	if e.pause > s.span && at.Sub(e.resumed) < backlogPause {
		s.span = e.pause
	}
}

// indexOf returns the place of an exporter, which it adds if there is room. The flows of a datagram need one lookup.
func (in *inbox) indexOf(address netip.Addr) (i uint16, known bool) {
	if len(in.exporters) > 0 && in.exporters[in.latest].Address == address {
		return in.latest, true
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
	in.latest = i
	return i, true
}

func (e *exporter) hear(at time.Time) {
	if at.Equal(e.last) {
		return
	}
	pause := at.Sub(e.last)
	switch {
	case e.First.IsZero():
		e.First = at
	case pause > backlogPause && !e.last.IsZero():
		e.pause = uint16(min(pause.Seconds(), usualTimeout))
		e.resumed = at
	}
	e.last = at
}

// keepShare returns the probability with which a flow is kept; its weight rises to match. The busiest destinations are thinned first, so
// that one flood costs precision and hides no other. Each halving of the free room halves the rest too.
func (in *inbox) keepShare(f *decode.Flow) float64 {
	var host [16]byte
	decode.PutAddress(&host, f.Destination)
	offered := in.byHost.Add(&host)
	if offered <= hostQuota && 2*len(in.samples) <= in.capacity {
		return 1
	}
	room := min(2*float64(in.capacity-len(in.samples))/float64(in.capacity), 1)
	// A record of many packets stands for as many samples.
	return min(room*room*float64(f.Packets)*hostQuota/float64(offered), 1, room*float64(f.Packets))
}

// unusable says why a flow gives no reliable figure, as a metric label, and what to do about it.
func (in *inbox) unusable(f *decode.Flow) (reason, advice string) {
	const mostPackets, highestRate, shortestPacket = 1 << 40, 1 << 24, 20
	length := missingfields.MeanLength(f.Bytes, f.Packets)
	switch {
	case f.Rate == 0:
		return "unknown_sampling_rate", "export the sampling rate, or set it with --sampling"
	case f.Rate > highestRate:
		return "invalid_counters", "the exported sampling rate is implausible; set the right one with --sampling"
	case f.Packets == 0, f.Packets > mostPackets, length < shortestPacket, length > math.MaxUint16:
		return "invalid_counters", "export both packet and byte counts"
	case len(in.samples) >= in.capacity:
		return "overload", "sample fewer packets, or raise --memory"
	}
	return "", ""
}

// take swaps the waiting samples for an empty buffer.
func (in *inbox) take(buffer []sample) []sample {
	in.mu.Lock()
	defer in.mu.Unlock()
	samples := in.samples
	in.samples = buffer[:0]
	in.byHost.Reset()
	return samples
}

// count adds the samples of a tick to their exporters' totals.
func (in *inbox) count(byExporter []sampleCounts) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i, counts := range byExporter {
		in.exporters[i].counts.all += counts.all
		in.exporters[i].counts.forCustomers += counts.forCustomers
		in.exporters[i].counts.inbound += counts.inbound
	}
}

// setAnswer records the cluster's answer to a report; the zero answer forgets it.
func (in *inbox) setAnswer(id string, a answer) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if a.known {
		in.answers[id] = a
	} else {
		delete(in.answers, id)
	}
}

func (in *inbox) answer(id string) answer {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.answers[id]
}

// heard reports whether all of some exporters still send.
func (in *inbox) heard(exporters map[uint16]bool, now time.Time) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i := range exporters {
		if now.Sub(in.exporters[i].last) >= exporterSilence {
			return false
		}
	}
	return true
}
