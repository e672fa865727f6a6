package collector

import (
	"hash/maphash"
	"math/bits"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Routers sample independently, so two of them rarely report the same packet, and records cannot be matched one by one. But long flows
// show the topology: load sharing keeps a 5-tuple on one path, so two observation points that report the same 5-tuples at the same time
// are in series. That is learned for each destination network. What one of them has counted is then credited to the other, whose records
// are duplicates until the credit is used up. The total is the larger of both views, also while one router filters or is silent.

// duplication says whether other records already account for a record's traffic.
type duplication uint8

const (
	unique      duplication = iota
	otherRouter             // it counts only in queries by exporter or interface
	sameRouter              // it never counts
)

const (
	// maxPoints is the number of observation points of a destination network that are told apart. Further ones always count.
	maxPoints = 32
	// Two points are in series if one in seriesShare recurring flows of either is seen at the other, with minEvidence sampled packets.
	seriesShare, minEvidence = 5, 3
	// One in watchedShare 5-tuples is followed in surplus records too, since few flows recur among the rest.
	watchedShare = 16
	// enoughRecurring is how many recurring records of a point are remembered, at least; at most, twice as many.
	enoughRecurring = 64
	// Periods, in seconds:
	simultaneous = 10  // between two sightings of a flow
	catchUp      = 5   // in which a point newly found in series has no credit yet
	creditPeriod = 60  // credit lasts for one to two of these, to bridge active timeouts
	pointIdle    = 900 // after which a point is forgotten
)

// point is where traffic is observed, and how it is exported.
type point struct {
	input    uint32
	exporter uint16
	feed     uint16 // hash of protocol, socket, observation domain and direction
}

// sightings are the latest points of one 5-tuple, most recent first.
type sightings struct {
	tag    uint32
	points [4]point
	ends   [4]uint32 // of the flow, in Unix seconds
}

// observer is a point's state for one destination network. Bits and indexes refer to the network's other observers.
type observer struct {
	point
	seen        uint32
	recurring   uint8            // records whose 5-tuple was seen before
	shared      [maxPoints]uint8 // those of them that were seen at each other point
	series      uint32
	follows     uint32 // points newly found in series
	followUntil uint32
	period      uint32
	credit      [2]float32 // packets, from the previous and the current period
}

// ingress is an interface on which one address family is sampled inbound, packed into a number for a fast lookup.
type ingress uint64

func ingressOf(k *key, f *decode.Flow) ingress {
	return ingress(k.input)<<32 | ingress(k.exporter)<<16 | ingress(f.Destination.BitLen())
}

// deduplicator recognises traffic that is sampled or exported twice, in bounded memory.
type deduplicator struct {
	seed      uint64
	flows     []sightings           // by hash; collisions overwrite
	networks  map[uint64][]observer // only those with a flow that was seen at two points
	recurring map[uint64]uint8      // observer.recurring of the points that have no observer yet, by a hash of network and point
	observers int                   // in networks
	ingress   map[ingress]uint32
	fetched   uint32 // only so that the reads of prefetch stay

	// The last entry of ingress, which the next flow mostly repeats:
	lastIngress ingress
	lastSecond  uint32
}

// newDeduplicator returns one of about that many bytes.
func newDeduplicator(bytes int64) *deduplicator {
	return &deduplicator{
		seed: rand.Uint64(), flows: make([]sightings, max(bytes/100, 4096)), networks: map[uint64][]observer{}, ingress: map[ingress]uint32{},
		recurring: map[uint64]uint8{},
	}
}

// recentDatagrams has their hashes.
type recentDatagrams struct {
	seed      maphash.Seed
	datagrams [256]uint64
}

func newRecentDatagrams() recentDatagrams { return recentDatagrams{seed: maphash.MakeSeed()} }

// repeats reports whether an exporter's datagram has just been received before, as through two relays.
func (d *recentDatagrams) repeats(exporter [16]byte, datagram []byte, now time.Time) bool {
	if decode.Sequence(datagram) == 0 { // without numbers, equal datagrams may be equal traffic
		return false
	}
	h, second := maphash.Bytes(d.seed, datagram)^maphash.Comparable(d.seed, exporter), uint64(now.Unix())
	slot := &d.datagrams[h%uint64(len(d.datagrams))]
	if h+second-*slot <= 1 {
		return true
	}
	*slot = h + second
	return false
}

// classify is called once for each record. Feed tells an exporter's streams of datagrams apart.
// Surplus says that the record's network has more than enough of them.
func (d *deduplicator) classify(k *key, f *decode.Flow, feed uint16, at time.Time, surplus bool) duplication {
	now := uint32(at.Unix())
	if f.Twin || d.sampledOnIngress(k, f, now) {
		return sameRouter
	}
	net := decode.NetworkID(&k.destination)
	if surplus && f.HashTuple(d.seed)%watchedShare != 0 && d.networks[net] == nil {
		return unique
	}
	p := point{k.input, k.exporter, (feed ^ uint16(f.Domain*0x9e3779b1>>16)) << 1}
	if f.Egress {
		p.feed++
	}
	var earlier [4]point
	n := d.sight(f, p, now, &earlier)
	if n > 0 {
		d.learn(net, p, earlier[:n], uint8(min(f.Packets, minEvidence)), now)
	}
	all := d.networks[net]
	i := indexOf(all, p)
	if i < 0 {
		return unique
	}
	o := &all[i]
	if o.seen = now; o.series == 0 {
		return unique
	}
	packets := float32(f.Packets) * float32(f.Rate)
	following := now <= o.followUntil && slices.ContainsFunc(earlier[:n], func(q point) bool {
		j := indexOf(all, q)
		return j >= 0 && o.follows&o.series&(1<<j) != 0
	})
	if o.expire(now); following && f.Rate > 0 || o.credit[0]+o.credit[1] > packets/2 {
		return debit(all, o, packets)
	}
	for rest := o.series; rest != 0; rest &= rest - 1 {
		other := &all[bits.TrailingZeros32(rest)]
		other.expire(now)
		other.credit[1] += packets
	}
	return unique
}

// debit books a duplicate. Parallel points in series with the same third one, such as edge routers before a PE, share their credit.
func debit(all []observer, o *observer, packets float32) duplication {
	kind := sameRouter
	for j := range all {
		switch other := &all[j]; {
		case o.series&(1<<j) != 0:
			if other.exporter != o.exporter || other.input != o.input {
				kind = otherRouter
			}
		case other.series&o.series != 0:
			old := min(packets, other.credit[0])
			other.credit = [2]float32{other.credit[0] - old, max(other.credit[1]-(packets-old), -packets/2)}
		}
	}
	return kind
}

func (o *observer) expire(now uint32) {
	switch now/creditPeriod - o.period {
	case 0:
	case 1:
		o.credit = [2]float32{max(o.credit[1], 0), 0}
	default:
		o.credit = [2]float32{}
	}
	o.period = now / creditPeriod
}

// sampledOnIngress reports whether an egress record came in by an interface that the router samples too.
func (d *deduplicator) sampledOnIngress(k *key, f *decode.Flow, now uint32) bool {
	in := ingressOf(k, f)
	if f.Egress {
		return now-d.ingress[in] <= 2*creditPeriod
	}
	if in == d.lastIngress && now == d.lastSecond {
		return false
	}
	d.lastIngress = in
	d.lastSecond = now
	if len(d.ingress) >= len(d.flows)/4 {
		clear(d.ingress)
	}
	if k.input != 0 {
		d.ingress[in] = now
	}
	return false
}

// slot returns the place of a flow's 5-tuple in the table, and what tells it from others there.
func (d *deduplicator) slot(f *decode.Flow) (s *sightings, tag uint32) {
	h := f.HashTuple(d.seed)
	return &d.flows[uint64(uint32(h))*uint64(len(d.flows))>>32], uint32(h >> 32)
}

// prefetch loads the slots of some flows. The table is larger than the processor's cache, and in this short loop the misses overlap.
func (d *deduplicator) prefetch(flows []*decode.Flow) {
	var slots [32]*sightings
	for part := range slices.Chunk(flows, len(slots)) {
		for i := range part {
			slots[i], _ = d.slot(part[i])
		}
		for _, s := range slots[:len(part)] {
			d.fetched += s.tag + s.ends[len(s.ends)-1] // a slot may lie in two cache lines
		}
	}
}

// sight records a flow at a point, and fills in the n points that saw it at the same time, which may include p.
func (d *deduplicator) sight(f *decode.Flow, p point, now uint32, earlier *[4]point) (n int) {
	s, tag := d.slot(f)
	if s.tag != tag {
		*s = sightings{tag: tag}
	}
	end, replaced := now-uint32(f.Age/time.Second), len(s.points)-1
	for i, q := range s.points {
		if s.ends[i]+simultaneous >= end-uint32(f.Duration/time.Second) {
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

// learn updates which points are in series with p, from a flow that was seen before.
func (d *deduplicator) learn(net uint64, p point, earlier []point, evidence uint8, now uint32) {
	onePath := !slices.ContainsFunc(earlier, func(q point) bool { return q != p })
	if onePath && d.networks[net] == nil {
		d.countRecurring(d.hashPoint(net, p), evidence)
		return
	}
	d.evict()
	i := d.observe(net, p, now)
	if i < 0 {
		return
	}
	for _, q := range earlier {
		if q == p {
			continue
		}
		if j := d.observe(net, q, now); j >= 0 {
			d.networks[net][i].shared[j] += evidence
		}
	}
	all := d.networks[net]
	o := &all[i]
	if o.recurring += evidence; o.recurring > 2*enoughRecurring {
		o.recurring /= 2
		for j := range all {
			o.shared[j] /= 2
		}
	}
	if now > o.followUntil {
		o.follows = 0
	}
	for j := range all {
		other := &all[j]
		inSeries := o.overlaps(j) || other.overlaps(i)
		if inSeries == (o.series&(1<<j) != 0) {
			continue
		}
		o.series, other.series = o.series^1<<j, other.series^1<<i
		if other.follows &^= 1 << i; inSeries {
			o.follows, o.followUntil = o.follows|1<<j, now+catchUp
		}
	}
}

// countRecurring is all that a network costs whose traffic is sampled once.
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

func (d *deduplicator) hashPoint(net uint64, p point) uint64 {
	const golden = 0x9e3779b97f4a7c15
	h := (d.seed ^ net) * golden
	return (h^h>>32)*golden ^ uint64(p.input)<<32 ^ uint64(p.exporter)<<16 ^ uint64(p.feed)
}

func (o *observer) overlaps(other int) bool {
	return o.shared[other] >= minEvidence && seriesShare*int(o.shared[other]) >= int(o.recurring)
}

func indexOf(all []observer, p point) int {
	for i := range all {
		if all[i].point == p {
			return i
		}
	}
	return -1
}

// observe returns the index of a point among a network's observers, or -1 if there is no room for it.
func (d *deduplicator) observe(net uint64, p point, now uint32) int {
	all := d.networks[net]
	i := indexOf(all, p)
	if i >= 0 {
		all[i].seen = now
		return i
	}
	added := observer{point: p, seen: now, recurring: d.recurring[d.hashPoint(net, p)]}
	switch i = slices.IndexFunc(all, func(o observer) bool { return now-o.seen > pointIdle }); {
	case i >= 0:
		for j := range all {
			all[j].shared[i], all[j].series = 0, all[j].series&^(1<<i)
		}
		all[i] = added
	case len(all) < maxPoints:
		i, d.networks[net] = len(all), append(all, added)
		d.observers++
	}
	return i
}

// evict makes room by forgetting the longest idle of a few random networks.
func (d *deduplicator) evict() {
	for d.observers > len(d.flows)/3 {
		var oldest uint64
		tries, least := 0, ^uint32(0)
		for net, all := range d.networks {
			seen := uint32(0)
			for i := range all {
				seen = max(seen, all[i].seen)
			}
			if seen <= least {
				oldest, least = net, seen
			}
			if tries++; tries == 8 {
				break
			}
		}
		d.observers -= len(d.networks[oldest])
		delete(d.networks, oldest)
	}
}
