package collector

import (
	"hash/maphash"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// This file detects traffic that several routers or interfaces sample. Routers sample
// independently, so two of them rarely report the same packet, and records cannot be matched one by
// one. Long flows reveal the topology instead: load sharing keeps a 5-tuple on one path, so two
// observation points that report the same 5-tuples at the same time are in series, meaning that the
// traffic passes through both.
//
// The deduplicator learns this relation for each destination network. Packets counted at one point
// are credited to the points in series with it, whose records are duplicates until that credit is
// used up. The resulting total is the larger of both views, even while one router filters traffic
// or is silent.

// duplicateKind indicates whether other records already account for a record's traffic.
type duplicateKind uint8

const (
	unique duplicateKind = iota
	// duplicateOfOtherRouter marks a record whose traffic another router or interface has already
	// reported. It counts only in queries grouped by exporter or interface.
	duplicateOfOtherRouter
	duplicateOfSameRouter // counts in no query
)

const (
	// maxPoints is the number of observation points tracked for one destination network. Records
	// from further points are treated as unique.
	maxPoints = 32
	// Two points are in series if at least one in seriesOneIn recurring flows at one point is also
	// seen at the other, and those flows have at least minEvidence sampled packets.
	seriesOneIn, minEvidence = 5, 3
	// trackedOneIn specifies that one in this many 5-tuples is tracked even in records that
	// downsampling discards. The kept records alone contain too few recurring flows.
	trackedOneIn = 16
	// enoughRecurring is the value of pointState.recurring that suffices to decide whether an
	// observation point is in series with others. The point's counters are halved when that value
	// exceeds twice this number.
	enoughRecurring = 64
	// maxSightingGap is the longest gap, in seconds, between two sightings of a flow that count as
	// simultaneous.
	maxSightingGap = 10
	// catchUpPeriod is a time in seconds that starts when two observation points are found to be in
	// series. During this time a record can count as a duplicate without credit, because none has
	// built up yet.
	catchUpPeriod = 5
	// creditPeriod is the interval, in seconds, at which credit for duplicate packets expires.
	// Credit lasts for one to two such intervals, so that it outlasts the exporters' active flow
	// timeouts.
	creditPeriod = 60
	// pointIdleTimeout is the time without records, in seconds, after which an observation point's
	// entry may be reused for another point.
	pointIdleTimeout = 900
)

// observationPoint identifies the exporter and input interface at which traffic is sampled, and the
// export stream that reports it.
type observationPoint struct {
	input    uint32
	exporter uint16
	// feed is a hash of the export protocol, socket, observation domain and direction.
	feed uint16
}

// tupleSightings holds the observation points that last reported one 5-tuple, most recent first.
type tupleSightings struct {
	tag    uint32
	points [4]observationPoint
	ends   [4]uint32 // flow end times, in Unix seconds
}

// pointState holds the state of one observation point for one destination network. Its bitmasks and
// array indexes refer to positions in that network's list of points.
type pointState struct {
	observationPoint
	lastSeen uint32
	// recurring counts the sampled packets, up to minEvidence for each record, whose 5-tuple had
	// been seen before.
	recurring uint8
	// shared holds, for each other observation point, how many of the packets counted in the field
	// recurring had a 5-tuple that was also seen at that point.
	shared        [maxPoints]uint8
	inSeries      uint32
	newlyInSeries uint32 // bitmask of points just found in series
	catchUpUntil  uint32
	period        uint32
	// credit holds the number of packets that other points in series with this one have counted, in
	// the previous and the current creditPeriod. Records at this point are duplicates until the
	// credit is used up.
	credit [2]float32
}

// ingressKey identifies an exporter, an input interface and an address family for which inbound
// traffic is sampled. It is a single number to make lookups fast.
type ingressKey uint64

func ingressKeyOf(k *flowKey, f *decode.Flow) ingressKey {
	return ingressKey(k.input)<<32 | ingressKey(k.exporter)<<16 | ingressKey(f.Destination.BitLen())
}

// deduplicator recognises traffic that is sampled or exported twice, in bounded memory.
type deduplicator struct {
	seed  uint64
	flows []tupleSightings // hash table; collisions overwrite
	// networks holds the observation points of each destination network. A network is added once a
	// flow to it has been seen at two points.
	networks map[uint64][]pointState
	// recurring holds the value of pointState.recurring for points that have no pointState yet,
	// keyed by hashPoint.
	recurring    map[uint64]uint8
	pointCount   int // total number of points in networks
	ingressSeen  map[ingressKey]uint32
	prefetchSink uint32 // keeps the reads in prefetch from being optimized away

	// lastIngress and lastSecond cache the last entry written to ingressSeen, because the next flow
	// usually repeats it.
	lastIngress ingressKey
	lastSecond  uint32
}

// newDeduplicator returns a deduplicator that uses about the given number of bytes.
func newDeduplicator(bytes int64) *deduplicator {
	return &deduplicator{
		seed: rand.Uint64(), flows: make([]tupleSightings, max(bytes/100, 4096)), networks: map[uint64][]pointState{}, ingressSeen: map[ingressKey]uint32{},
		recurring: map[uint64]uint8{},
	}
}

// recentDatagrams holds the hashes of recently received datagrams, to detect repeated ones.
type recentDatagrams struct {
	seed   maphash.Seed
	hashes [256]uint64
}

func newRecentDatagrams() recentDatagrams { return recentDatagrams{seed: maphash.MakeSeed()} }

// isRepeat records a datagram, and reports whether the same exporter's identical datagram arrived
// in this or the previous second. This happens, for example, if two relays forward it.
func (d *recentDatagrams) isRepeat(exporter [16]byte, datagram []byte, now time.Time) bool {
	// Without sequence numbers, identical datagrams may describe separate traffic.
	if decode.SequenceNumber(datagram) == 0 {
		return false
	}
	h, second := maphash.Bytes(d.seed, datagram)^maphash.Comparable(d.seed, exporter), uint64(now.Unix())
	slot := &d.hashes[h%uint64(len(d.hashes))]
	if h+second-*slot <= 1 {
		return true
	}
	*slot = h + second
	return false
}

// classifyDuplicate returns whether, and in which way, a record duplicates traffic that other
// records account for. It must be called once for each record. The argument feed distinguishes an
// exporter's datagram streams. The argument surplus is true if downsampling is going to discard the
// record.
func (d *deduplicator) classifyDuplicate(k *flowKey, f *decode.Flow, feed uint16, at time.Time, surplus bool) duplicateKind {
	now := uint32(at.Unix())
	if f.Twin || d.sampledOnIngress(k, f, now) {
		return duplicateOfSameRouter
	}
	net := decode.NetworkID(&k.destination)
	if surplus && f.HashTuple(d.seed)%trackedOneIn != 0 && d.networks[net] == nil {
		return unique
	}
	p := observationPoint{k.input, k.exporter, (feed ^ uint16(f.Domain*0x9e3779b1>>16)) << 1}
	if f.Egress {
		p.feed++
	}
	var earlier [4]observationPoint
	n := d.recordSighting(f, p, now, &earlier)
	if n > 0 {
		d.updateSeries(net, p, earlier[:n], uint8(min(f.Packets, minEvidence)), now)
	}
	all := d.networks[net]
	i := indexOfPoint(all, p)
	if i < 0 {
		return unique
	}
	o := &all[i]
	o.lastSeen = now
	if o.inSeries == 0 {
		return unique
	}
	packets := float32(f.Packets) * float32(f.Rate)
	catchingUp := now <= o.catchUpUntil && slices.ContainsFunc(earlier[:n], func(q observationPoint) bool {
		j := indexOfPoint(all, q)
		return j >= 0 && o.newlyInSeries&o.inSeries&(1<<j) != 0
	})
	o.expireCredit(now)
	if catchingUp && f.Rate > 0 || o.credit[0]+o.credit[1] > packets/2 {
		return debitDuplicate(all, o, packets)
	}
	for rest := o.inSeries; rest != 0; rest &= rest - 1 {
		other := &all[bits.TrailingZeros32(rest)]
		other.expireCredit(now)
		other.credit[1] += packets
	}
	return unique
}

// debitDuplicate subtracts the packets of a duplicate record from the credit of observation point
// o, and returns the kind of duplicate. It also subtracts them from each parallel point, meaning
// one that is in series with the same third point as o, because such points share their credit.
// Several edge routers in front of one PE router are an example.
func debitDuplicate(all []pointState, o *pointState, packets float32) duplicateKind {
	kind := duplicateOfSameRouter
	for j := range all {
		switch other := &all[j]; {
		case o.inSeries&(1<<j) != 0:
			if other.exporter != o.exporter || other.input != o.input {
				kind = duplicateOfOtherRouter
			}
		case other.inSeries&o.inSeries != 0:
			old := min(packets, other.credit[0])
			other.credit = [2]float32{other.credit[0] - old, max(other.credit[1]-(packets-old), -packets/2)}
		}
	}
	return kind
}

// expireCredit discards the credit from before the previous creditPeriod.
func (o *pointState) expireCredit(now uint32) {
	switch now/creditPeriod - o.period {
	case 0:
	case 1:
		o.credit = [2]float32{max(o.credit[1], 0), 0}
	default:
		o.credit = [2]float32{}
	}
	o.period = now / creditPeriod
}

// sampledOnIngress reports whether f is an egress record whose input interface the router also
// samples on ingress. For an ingress record, it remembers the interface and returns false.
func (d *deduplicator) sampledOnIngress(k *flowKey, f *decode.Flow, now uint32) bool {
	in := ingressKeyOf(k, f)
	if f.Egress {
		return now-d.ingressSeen[in] <= 2*creditPeriod
	}
	if in == d.lastIngress && now == d.lastSecond {
		return false
	}
	d.lastIngress = in
	d.lastSecond = now
	if len(d.ingressSeen) >= len(d.flows)/4 {
		clear(d.ingressSeen)
	}
	if k.input != 0 {
		d.ingressSeen[in] = now
	}
	return false
}

// sightingsEntry returns the table entry for a flow's 5-tuple, and the tag that distinguishes this
// 5-tuple from others with the same entry.
func (d *deduplicator) sightingsEntry(f *decode.Flow) (s *tupleSightings, tag uint32) {
	h := f.HashTuple(d.seed)
	return &d.flows[uint64(uint32(h))*uint64(len(d.flows))>>32], uint32(h >> 32)
}

// prefetch loads the table entries of the flows into the CPU cache. The table is larger than that
// cache, and a tight loop lets the cache misses overlap.
func (d *deduplicator) prefetch(flows []*decode.Flow) {
	var slots [32]*tupleSightings
	for part := range slices.Chunk(flows, len(slots)) {
		for i := range part {
			slots[i], _ = d.sightingsEntry(part[i])
		}
		for _, s := range slots[:len(part)] {
			d.prefetchSink += s.tag + s.ends[len(s.ends)-1] // An entry may span two cache lines.
		}
	}
}

// recordSighting records that observation point p has reported flow f. It stores in the argument
// earlier the points that reported the same 5-tuple at about the same time, which may include p,
// and returns their number.
func (d *deduplicator) recordSighting(f *decode.Flow, p observationPoint, now uint32, earlier *[4]observationPoint) (n int) {
	s, tag := d.sightingsEntry(f)
	if s.tag != tag {
		*s = tupleSightings{tag: tag}
	}
	end, replaced := now-uint32(f.Age/time.Second), len(s.points)-1
	for i, q := range s.points {
		if s.ends[i]+maxSightingGap >= end-uint32(f.Duration/time.Second) {
			earlier[n] = q
			n++
		}
		if q == p {
			replaced = min(replaced, i)
		}
	}
	for i := replaced; i > 0; i-- {
		s.points[i] = s.points[i-1]
		s.ends[i] = s.ends[i-1]
	}
	s.points[0], s.ends[0] = p, end
	return n
}

// updateSeries updates the set of observation points that are in series with point p, after p has
// reported a recurring flow. The argument earlier lists the points that reported the same flow
// before.
func (d *deduplicator) updateSeries(net uint64, p observationPoint, earlier []observationPoint, evidence uint8, now uint32) {
	onePath := !slices.ContainsFunc(earlier, func(q observationPoint) bool { return q != p })
	if onePath && d.networks[net] == nil {
		d.countRecurring(d.hashPoint(net, p), evidence)
		return
	}
	d.evictIdleNetworks()
	i := d.findOrAddPoint(net, p, now)
	if i < 0 {
		return
	}
	for _, q := range earlier {
		if q == p {
			continue
		}
		if j := d.findOrAddPoint(net, q, now); j >= 0 {
			d.networks[net][i].shared[j] += evidence
		}
	}
	all := d.networks[net]
	o := &all[i]
	o.recurring += evidence
	if o.recurring > 2*enoughRecurring {
		o.recurring /= 2
		for j := range all {
			o.shared[j] /= 2
		}
	}
	if now > o.catchUpUntil {
		o.newlyInSeries = 0
	}
	for j := range all {
		other := &all[j]
		inSeries := o.sharesFlowsWith(j) || other.sharesFlowsWith(i)
		if inSeries == (o.inSeries&(1<<j) != 0) {
			continue
		}
		o.inSeries, other.inSeries = o.inSeries^1<<j, other.inSeries^1<<i
		other.newlyInSeries &^= 1 << i
		if inSeries {
			o.newlyInSeries, o.catchUpUntil = o.newlyInSeries|1<<j, now+catchUpPeriod
		}
	}
}

// countRecurring adds the argument evidence, a number of sampled packets, to the count of recurring
// packets for an observation point that has no pointState. This counter is the only per-network
// state kept for traffic that is sampled once.
func (d *deduplicator) countRecurring(hash uint64, evidence uint8) {
	before := d.recurring[hash]
	if before >= enoughRecurring {
		return
	}
	if before == 0 && len(d.recurring) >= len(d.flows) {
		for random := range d.recurring {
			delete(d.recurring, random)
			break
		}
	}
	d.recurring[hash] = before + evidence
}

func (d *deduplicator) hashPoint(net uint64, p observationPoint) uint64 {
	const golden = 0x9e3779b97f4a7c15
	h := (d.seed ^ net) * golden
	return (h^h>>32)*golden ^ uint64(p.input)<<32 ^ uint64(p.exporter)<<16 ^ uint64(p.feed)
}

// sharesFlowsWith reports whether this observation point shares enough of its recurring flows with
// another point to consider the two in series. The argument other is the index of that point.
func (o *pointState) sharesFlowsWith(other int) bool {
	return o.shared[other] >= minEvidence && seriesOneIn*int(o.shared[other]) >= int(o.recurring)
}

func indexOfPoint(all []pointState, p observationPoint) int {
	for i := range all {
		if all[i].observationPoint == p {
			return i
		}
	}
	return -1
}

// findOrAddPoint returns the index of p in the network's list of points, and adds p if necessary.
// It returns -1 if the list is full.
func (d *deduplicator) findOrAddPoint(net uint64, p observationPoint, now uint32) int {
	all := d.networks[net]
	i := indexOfPoint(all, p)
	if i >= 0 {
		all[i].lastSeen = now
		return i
	}
	added := pointState{observationPoint: p, lastSeen: now, recurring: d.recurring[d.hashPoint(net, p)]}
	switch i = slices.IndexFunc(all, func(o pointState) bool { return now-o.lastSeen > pointIdleTimeout }); {
	case i >= 0:
		for j := range all {
			all[j].shared[i], all[j].inSeries = 0, all[j].inSeries&^(1<<i)
		}
		all[i] = added
	case len(all) < maxPoints:
		i, d.networks[net] = len(all), append(all, added)
		d.pointCount++
	}
	return i
}

// evictIdleNetworks removes destination networks until the number of observation points is within
// the memory limit. In each round it picks a few networks at random, and removes the one that has
// been idle longest.
func (d *deduplicator) evictIdleNetworks() {
	for d.pointCount > len(d.flows)/3 {
		var oldest uint64
		tries, least := 0, ^uint32(0)
		for net, all := range d.networks {
			seen := uint32(0)
			for i := range all {
				seen = max(seen, all[i].lastSeen)
			}
			if seen <= least {
				oldest, least = net, seen
			}
			tries++
			if tries == 8 {
				break
			}
		}
		d.pointCount -= len(d.networks[oldest])
		delete(d.networks, oldest)
	}
}
