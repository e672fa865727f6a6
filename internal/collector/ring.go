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
	// recordSize is the memory in bytes of one record, including its entry in the segment's index.
	recordSize = 108
	// retention is how long the ring keeps records, unless its preferredAge is longer.
	retention = 12 * time.Hour
	// numBuckets is the number of hash buckets for destination networks.
	numBuckets = 1 << 14
	// maxMergeWidth is the maximum number of segments that are downsampled into one. Merging eight
	// at a time reads each record about once in total, whereas merging two reads it twice.
	maxMergeWidth = 8
	// maxSegmentSize is the largest number of records after which a segment is complete.
	maxSegmentSize = 4096
	// minSegments is the minimum capacity of a ring, in segments. A ring of this size merges only
	// two segments at a time.
	minSegments = 64
)

// record is a flow as stored in the ring. It has no pointers, so the garbage collector does not
// scan it.
type record struct {
	flowKey
	at             int64  // time of receipt, in Unix milliseconds
	packets, bytes uint64 // as sampled, not scaled by rate
	rate           uint32
	sourceAS       uint32
	// effectiveRate is the sampling rate that describes the record's precision after downsampling:
	// sampling packets at this rate alone would cause the same error.
	effectiveRate uint32
	weight        float32 // number of original records it stands for
	duration      uint16  // tenths of a second
	fragment      uint8
	fragmentKnown bool
	status        flow.Status
	unknown       missingfields.Fields
	lengthSlack   uint8
}

// set fills a zero record from a flow.
func (r *record) set(f *decode.Flow, exporter uint16) {
	r.flowKey.set(f, exporter)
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

// scaleFactor returns the factor that converts the record's sampled counts into an estimate of the
// actual traffic.
func (r *record) scaleFactor() float64 { return float64(max(r.rate, 1)) * float64(r.weight) }

func (r *record) volume() float64 {
	return flow.Volume(float64(r.bytes), float64(r.packets)) * r.scaleFactor()
}

// estimatedTraffic returns the traffic that the record represents, scaled by its sampling rate and
// weight.
func (r *record) estimatedTraffic() trafficSum {
	s := trafficSum{packets: uint64(float64(r.packets)*r.scaleFactor() + 0.5), bytes: uint64(float64(r.bytes)*r.scaleFactor() + 0.5), samples: r.packets}
	if r.rate > 0 {
		s.rate = uint64(max(r.rate, r.effectiveRate))
	}
	return s
}

// segment holds consecutive records of the ring. Stored records are not modified while a query
// runs, so queries read them without holding the lock.
type segment struct {
	first, last int64 // Unix milliseconds
	records     []record
	// index is nil until the segment is complete.
	index *segmentIndex
}

func bucketOf(destination *[16]byte) uint16 {
	return uint16(decode.NetworkID(destination) * 0x9e3779b97f4a7c15 >> 50)
}

// ring keeps recent flows in bounded memory. When it is full, it downsamples adjacent segments into
// one. The last seconds therefore stay complete, precision decreases with age, and the remaining
// records keep all their fields.
type ring struct {
	// preferredAge is the age up to which records get a larger share of the memory.
	preferredAge time.Duration
	segmentSize  int // records per segment
	maxSegments  int
	services     *servicePortSet
	since        time.Time // start of uninterrupted reception
	now          time.Time // time of the last advance
	segments     []segment // oldest first
	merged       uint64    // records removed by downsampling
	random       *rand.Rand

	// lastHalved is the last time at which the downsampling of web traffic discarded at least half
	// of the records in a full chunk.
	lastHalved time.Time
	// noReaders is true if no query holds a view, so that the memory of replaced segments can be
	// reused.
	noReaders    bool
	freeSegments []segment // unused segments, kept for reuse
	sizes        []float64 // scratch space for downsampleSegments
	buckets      []uint16  // scratch space for downsampleSegments and newIndex
}

// newRing returns a ring that uses about the given number of bytes.
func newRing(minutes int, bytes int64, s *servicePortSet, now time.Time) *ring {
	records := int(bytes / recordSize)
	size := min(max(records/minSegments, 16), maxSegmentSize)
	return &ring{
		preferredAge: time.Duration(minutes) * time.Minute, segmentSize: size, maxSegments: max(records/size, minSegments),
		services: s, since: now, now: now, random: rand.New(rand.NewPCG(uint64(now.UnixNano()), 1)),
	}
}

// advance sets the ring's clock and removes expired segments. It ignores a small step backward, and
// discards all records if the clock jumps by more than maxClockJump.
func (r *ring) advance(now time.Time) {
	switch step := now.Round(0).Sub(r.now); {
	case step.Abs() > maxClockJump: // The machine was suspended, or its clock was set.
		r.since, r.segments = now, nil
	case step < 0:
		return
	}
	r.now = now
	for len(r.segments) > 0 && now.UnixMilli()-r.segments[0].last > max(retention, r.preferredAge).Milliseconds() {
		r.segments = slices.Delete(r.segments, 0, 1)
	}
}

// coverageStart returns the start of the period that the ring covers. If the argument all is true,
// that period is the whole retention period. Otherwise it reaches back only by preferredAge.
func (r *ring) coverageStart(all bool) time.Time {
	if all {
		return latestTime(r.since, r.now.Add(-max(retention, r.preferredAge)))
	}
	return latestTime(r.since, r.now.Truncate(time.Minute).Add(-r.preferredAge))
}

// firstFlowTime returns the time of the oldest record, but no earlier than the start of the ring's
// coverage.
func (r *ring) firstFlowTime() time.Time {
	if len(r.segments) == 0 {
		return r.coverageStart(true)
	}
	return latestTime(r.coverageStart(true), time.UnixMilli(r.segments[0].first))
}

// add appends copies of the records to the ring, stamped with the ring's current time.
func (r *ring) add(records []record) {
	now := r.now.UnixMilli()
	for len(records) > 0 {
		if n := len(r.segments); n == 0 || len(r.segments[n-1].records) >= r.segmentSize {
			if n >= r.segmentLimit() {
				r.mergeOldSegments()
			}
			r.segments = append(r.segments, r.newSegment(now))
		}
		s := &r.segments[len(r.segments)-1]
		fitting := records[:min(len(records), r.segmentSize-len(s.records))]
		for i := range fitting {
			fitting[i].at = now
			fitting[i].effectiveRate = fitting[i].rate * uint32(fitting[i].weight)
		}
		s.last = now
		s.records = append(s.records, fitting...)
		s.index = nil // The last segment may be a downsampled one that had room left.
		if len(s.records) == r.segmentSize {
			s.index = r.newIndex(s.records)
		}
		records = records[len(fitting):]
	}
}

// segmentLimit returns the number of segments that the ring may currently use. The limit is halved
// if downsampling has recently discarded half of the incoming flows, because half of the memory
// then covers the same period.
func (r *ring) segmentLimit() int {
	if r.now.Sub(r.lastHalved) < r.preferredAge {
		return max(r.maxSegments/2, minSegments)
	}
	return r.maxSegments
}

func (r *ring) newSegment(first int64) segment {
	if len(r.freeSegments) == 0 {
		return segment{first: first, records: make([]record, 0, r.segmentSize)}
	}
	old := r.freeSegments[0]
	r.freeSegments = slices.Delete(r.freeSegments, 0, 1)
	return segment{first: first, records: old.records[:0]}
}

// mergeOldSegments frees space by downsampling a run of adjacent segments into one. It picks the
// run that covers the shortest period relative to its age.
func (r *ring) mergeOldSegments() {
	width := min(max(r.maxSegments/minSegments, 2), maxMergeWidth)
	at, best := 0, 0.0
	for i := range len(r.segments) - width + 1 {
		a := &r.segments[i]
		b := &r.segments[i+width-1]
		age := r.now.UnixMilli() - b.last
		if age > r.preferredAge.Milliseconds() {
			age *= 4
		}
		if detail := float64(age+1000) / float64(b.last-a.first+1); detail > best {
			at, best = i, detail
		}
	}
	old := r.segments[at : at+width]
	thinned := r.downsampleSegments(old)
	if r.noReaders && len(r.freeSegments) < maxMergeWidth {
		r.freeSegments = append(r.freeSegments, old...)
	}
	r.segments = slices.Replace(r.segments, at, at+width, thinned)
}

// downsampleSegments merges segments into one of about r.segmentSize records by threshold sampling
// (Duffield, Lund and Thorup). A record's probability of being kept grows with its volume, and its
// weight is divided by that probability, so all totals stay unbiased. A destination network's share
// of the records grows only with the square root of its volume, so a flood does not displace the
// records of other customers.
func (r *ring) downsampleSegments(old []segment) segment {
	var volumes [numBuckets]float32
	sizes := r.sizes[:0]
	buckets := r.buckets[:0]
	for _, s := range old {
		for i := range s.records {
			v := s.records[i].volume()
			if s.records[i].rate == 0 {
				// Assume a typical rate, so that such records survive and queries keep reporting
				// the unknown rate.
				v *= 1000
			}
			sizes = append(sizes, v)
			bucket := bucketOf(&s.records[i].destination)
			buckets = append(buckets, bucket)
			volumes[bucket] += float32(v)
		}
	}
	r.sizes = sizes
	r.buckets = buckets
	for i, b := range buckets {
		sizes[i] /= math.Sqrt(float64(volumes[b]))
	}
	limit := samplingThreshold(sizes, float64(r.segmentSize)-2*math.Sqrt(float64(r.segmentSize)))
	out := r.newSegment(old[0].first)
	out.last = old[len(old)-1].last
	next := 0
	for _, s := range old {
		for i := range s.records {
			b := buckets[next]
			chance := min(1, sizes[next]/limit)
			next++
			if r.random.Float64() >= chance {
				r.merged++
				continue
			}
			const fullPacket = 1500
			rec := s.records[i]
			rec.weight /= float32(chance)
			rec.effectiveRate = max(rec.effectiveRate, 2, uint32(min(limit*math.Sqrt(float64(volumes[b]))/fullPacket, math.MaxUint32)))
			out.records = append(out.records, rec)
		}
	}
	out.index = r.newIndex(out.records)
	return out
}

// samplingThreshold returns the threshold t for which the sum of min(1, size/t) over all sizes is
// close to n without exceeding it.
func samplingThreshold(sizes []float64, n float64) float64 {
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

// ringView is a snapshot of the ring's segments for one period.
type ringView struct {
	from, to int64
	segments []segment
}

// viewBetween returns a view of the records received in [from, to).
func (r *ring) viewBetween(from, to time.Time) ringView {
	v := ringView{from: from.UnixMilli(), to: to.UnixMilli()}
	for _, s := range r.segments {
		if s.last >= v.from && s.first < v.to {
			v.segments = append(v.segments, s)
		}
	}
	return v
}

// candidateRecords yields the view's records to the given destinations. It may also yield records
// to other destinations, so the caller must filter them. If destinations is empty, it yields all
// records.
func (v ringView) candidateRecords(destinations []netip.Prefix) iter.Seq[*record] {
	wanted := newDestinationSelector(destinations)
	return func(yield func(*record) bool) {
		var found []int
		for _, s := range v.segments {
			// The selected records are far apart in memory. Checking them in a separate loop lets
			// the cache misses overlap.
			found = slices.DeleteFunc(s.appendSelected(wanted, found[:0]), func(i int) bool { return !v.inPeriod(&s.records[i]) })
			for _, i := range found {
				if !yield(&s.records[i]) {
					return
				}
			}
		}
	}
}

func (v ringView) inPeriod(r *record) bool { return r.at >= v.from && r.at < v.to }

func (v ringView) isEmpty() bool {
	for _, s := range slices.Backward(v.segments) {
		for i := range s.records {
			if v.inPeriod(&s.records[i]) {
				return false
			}
		}
	}
	return true
}
