package collector

import (
	"iter"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

const (
	// recordSize is the memory of a record with its bucket, tag and host numbers, in bytes.
	recordSize = 108
	// retention is how long records are kept.
	retention = 12 * time.Hour
	// buckets is the number of hash values of destination networks.
	buckets = 1 << 14
	// widestMerge is how many segments are thinned into one at most. Merging eight reads each record about once, and merging two, twice.
	widestMerge = 8
	// minSegments is the least number of segments in a ring. With so few, only two are merged at a time.
	minSegments = 64
)

// record is a flow in the ring. It has no pointers, so the garbage collector skips it.
type record struct {
	key
	at             int64  // of receipt, in Unix milliseconds
	packets, bytes uint64 // as sampled
	rate           uint32
	sourceAS       uint32
	thinnedRate    uint32  // the sampling rate that is as imprecise as the thinning so far
	weight         float32 // how many records it stands for
	duration       uint16  // in tenths of a second
	fragment       uint8
	fragmentKnown  bool
	status         flow.Status
	unknown        missingfields.Fields
	lengthSlack    uint8
}

// set fills an empty record from a flow.
func (r *record) set(f *decode.Flow, exporter uint16) {
	r.key.set(f, exporter)
	r.packets = f.Packets
	r.bytes = f.Bytes
	r.rate = uint32(min(f.Rate, math.MaxUint32))
	r.weight = 1
	r.duration = uint16(f.Duration / (time.Second / 10))
	r.fragment = f.Fragment
	r.fragmentKnown = f.FragmentKnown
	r.unknown = f.Unknown
	r.lengthSlack = f.LengthSlack
	r.sourceAS = f.SourceAS
	switch {
	case f.Dropped:
		r.status = flow.Dropped
	case f.Forwarded:
		r.status = flow.Forwarded
	}
}

func (r *record) scale() float64 { return float64(max(r.rate, 1)) * float64(r.weight) }

func (r *record) volume() float64 {
	return flow.Volume(float64(r.bytes), float64(r.packets)) * r.scale()
}

// estimate returns the traffic that the record stands for.
func (r *record) estimate() sum {
	s := sum{packets: uint64(float64(r.packets)*r.scale() + 0.5), bytes: uint64(float64(r.bytes)*r.scale() + 0.5), samples: r.packets}
	if r.rate > 0 {
		s.rate = uint64(max(r.rate, r.thinnedRate))
	}
	return s
}

// segment holds consecutive records. They are never modified while a query runs, so queries read them without the lock.
type segment struct {
	first, last int64 // Unix milliseconds
	records     []record
	buckets     []uint16 // of each record: a query for a few destinations scans only these
	tags        []uint8  // the low byte of each bucket, which bytes.IndexByte finds with vector instructions
	hosts       []uint8  // the last octet of each destination, since the links of many customers share a network
}

// index notes the destination of the next record.
func (s *segment) index(destination *[16]byte) {
	bucket := bucketOf(destination)
	s.buckets = append(s.buckets, bucket)
	s.tags = append(s.tags, uint8(bucket))
	s.hosts = append(s.hosts, destination[15])
}

func bucketOf(destination *[16]byte) uint16 {
	return uint16(decode.NetworkID(destination) * 0x9e3779b97f4a7c15 >> 50)
}

// ring keeps recent flows in bounded memory. When it is full, neighbouring segments are thinned into one. So the last seconds stay
// complete, precision falls with age, and no field of a record is lost.
type ring struct {
	preferred time.Duration // records within this age get more of the memory
	size      int           // records per segment
	limit     int           // segments
	services  *services
	since     time.Time // since when it has been receiving without a pause
	now       time.Time // never goes back
	segments  []segment // oldest first
	merged    uint64    // records removed by thinning
	random    *rand.Rand

	halved time.Time // when it last got at most half of the flows, because calm traffic was thinned
	unread bool      // no query holds a view, so the memory of thinned segments can be reused
	spare  []segment // empty ones
	sizes  []float64 // scratch space of thin
}

// newRing returns a ring of about that many bytes.
func newRing(minutes int, bytes int64, s *services, now time.Time) *ring {
	records := int(bytes / recordSize)
	size := min(max(records/minSegments, 16), 4096)
	return &ring{
		preferred: time.Duration(minutes) * time.Minute, size: size, limit: max(records/size, minSegments),
		services: s, since: now, now: now, random: rand.New(rand.NewPCG(uint64(now.UnixNano()), 1)),
	}
}

// advance notes the time and expires old records.
func (r *ring) advance(now time.Time) {
	switch step := now.Round(0).Sub(r.now); {
	case step.Abs() > stopped: // the machine was suspended, or its clock was set
		r.since, r.segments = now, nil
	case step < 0:
		return
	}
	r.now = now
	for len(r.segments) > 0 && now.UnixMilli()-r.segments[0].last > max(retention, r.preferred).Milliseconds() {
		r.segments = slices.Delete(r.segments, 0, 1)
	}
}

// oldest returns the start of the preferred period, or of all records.
func (r *ring) oldest(all bool) time.Time {
	if all {
		return latest(r.since, r.now.Add(-max(retention, r.preferred)))
	}
	return latest(r.since, r.now.Truncate(time.Minute).Add(-r.preferred))
}

// firstFlow returns the time of the oldest record.
func (r *ring) firstFlow() time.Time {
	if len(r.segments) == 0 {
		return r.oldest(true)
	}
	return latest(r.oldest(true), time.UnixMilli(r.segments[0].first))
}

// add keeps a copy of the records, with the present time.
func (r *ring) add(records []record) {
	now := r.now.UnixMilli()
	for len(records) > 0 {
		if n := len(r.segments); n == 0 || len(r.segments[n-1].records) >= r.size {
			if n >= r.room() {
				r.shrink()
			}
			r.segments = append(r.segments, r.newSegment(now))
		}
		s := &r.segments[len(r.segments)-1]
		fitting := records[:min(len(records), r.size-len(s.records))]
		for i := range fitting {
			fitting[i].at = now
			fitting[i].thinnedRate = fitting[i].rate * uint32(fitting[i].weight)
			s.index(&fitting[i].destination)
		}
		s.last = now
		s.records = append(s.records, fitting...)
		records = records[len(fitting):]
	}
}

// room returns how many segments there may be. Half of the flows reach as far back in half of the memory.
func (r *ring) room() int {
	if r.now.Sub(r.halved) < r.preferred {
		return max(r.limit/2, minSegments)
	}
	return r.limit
}

func (r *ring) newSegment(first int64) segment {
	if len(r.spare) == 0 {
		return segment{
			first: first, records: make([]record, 0, r.size),
			buckets: make([]uint16, 0, r.size), tags: make([]uint8, 0, r.size), hosts: make([]uint8, 0, r.size),
		}
	}
	old := r.spare[0]
	r.spare = slices.Delete(r.spare, 0, 1)
	return segment{first: first, records: old.records[:0], buckets: old.buckets[:0], tags: old.tags[:0], hosts: old.hosts[:0]}
}

// shrink thins the segments that are the most detailed for their age.
func (r *ring) shrink() {
	width := min(max(r.limit/minSegments, 2), widestMerge)
	at, best := 0, 0.0
	for i := range len(r.segments) - width + 1 {
		a := &r.segments[i]
		b := &r.segments[i+width-1]
		age := r.now.UnixMilli() - b.last
		if age > r.preferred.Milliseconds() {
			age *= 4
		}
		if detail := float64(age+1000) / float64(b.last-a.first+1); detail > best {
			at, best = i, detail
		}
	}
	old := r.segments[at : at+width]
	thinned := r.thin(old)
	if r.unread && len(r.spare) < widestMerge {
		r.spare = append(r.spare, old...)
	}
	r.segments = slices.Replace(r.segments, at, at+width, thinned)
}

// thin keeps about r.size records by threshold sampling (Duffield, Lund and Thorup): the chance of a record grows with its volume, and
// its weight is divided by that chance, so every sum stays unbiased. A destination network's share of the records grows only with the
// square root of its volume, so a flood does not displace other customers.
func (r *ring) thin(old []segment) segment {
	var volumes [buckets]float32
	sizes := r.sizes[:0]
	for _, s := range old {
		for i := range s.records {
			v := s.records[i].volume()
			if s.records[i].rate == 0 {
				v *= 1000 // assume a usual rate, so that queries go on reporting the unknown one
			}
			sizes = append(sizes, v)
			volumes[s.buckets[i]] += float32(v)
		}
	}
	r.sizes = sizes
	next := 0
	for _, s := range old {
		for _, b := range s.buckets {
			sizes[next] /= math.Sqrt(float64(volumes[b]))
			next++
		}
	}
	limit := threshold(sizes, float64(r.size)-2*math.Sqrt(float64(r.size)))
	out := r.newSegment(old[0].first)
	out.last = old[len(old)-1].last
	next = 0
	for _, s := range old {
		for i, b := range s.buckets {
			chance := min(1, sizes[next]/limit)
			if next++; r.random.Float64() >= chance {
				r.merged++
				continue
			}
			const fullPacket = 1500
			rec := s.records[i]
			rec.weight /= float32(chance)
			rec.thinnedRate = max(rec.thinnedRate, 2, uint32(min(limit*math.Sqrt(float64(volumes[b]))/fullPacket, math.MaxUint32)))
			out.records = append(out.records, rec)
			out.index(&rec.destination)
		}
	}
	return out
}

// threshold returns the t for which the sum of min(1, size/t) is close to n, and not above.
func threshold(sizes []float64, n float64) float64 {
	t := math.Inf(1)
	for {
		small, room := 0.0, n
		for _, s := range sizes {
			if s < t {
				small += s
			} else {
				room--
			}
		}
		if small == 0 || room <= 0 || small/room > 0.99*t {
			return t
		}
		t = small / room
	}
}

// view is a snapshot of the ring for one period.
type view struct {
	from, to int64
	segments []segment
}

func (r *ring) between(from, to time.Time) view {
	v := view{from: from.UnixMilli(), to: to.UnixMilli()}
	for _, s := range r.segments {
		if s.last >= v.from && s.first < v.to {
			v.segments = append(v.segments, s)
		}
	}
	return v
}

// records yields the records to some destinations, and a few others; without destinations, all.
func (v view) records(destinations []netip.Prefix) iter.Seq[*record] {
	wanted := selectionOf(destinations)
	return func(yield func(*record) bool) {
		var found []int
		for _, s := range v.segments {
			// The records are far apart. In a loop of their own, the cache misses overlap.
			found = slices.DeleteFunc(s.find(wanted, found[:0]), func(i int) bool { return !v.covers(&s.records[i]) })
			for _, i := range found {
				if !yield(&s.records[i]) {
					return
				}
			}
		}
	}
}

func (v view) covers(r *record) bool { return r.at >= v.from && r.at < v.to }

func (v view) empty() bool {
	for _, s := range slices.Backward(v.segments) {
		for i := range s.records {
			if v.covers(&s.records[i]) {
				return false
			}
		}
	}
	return true
}
