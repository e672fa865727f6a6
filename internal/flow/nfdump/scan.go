package nfdump

import (
	"context"
	"fmt"
	"hash/maphash"
	"maps"
	"math/bits"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// scanResult holds the information that a scan returns in addition to the records.
type scanResult struct {
	flow.SumResult           // Rows is not set
	since          time.Time // start of the period that is covered
	// duplicatePoints holds the observation points whose records the caller must discard as
	// duplicates.
	duplicatePoints map[flow.ObservationPoint]bool
	// rotation is the length of the longest file that was read.
	rotation time.Duration
}

// scanRecords passes the records that the query selects to the callback each. The callback also
// receives the record's observation point, its time, and the fraction of the record that counts at
// that time. A record without a usable time of receipt may be passed once for each time step. Unless
// log is nil, the records of all destinations are added to it.
func (s *Store) scanRecords(
	ctx context.Context, q flow.SumQuery, log flow.ExportLog, each func(r *record, at flow.ObservationPoint, when time.Time, part float64),
) (*scanResult, error) {
	dirs := make(map[string][]flowFile)
	for _, dir := range s.cfg.Directories {
		files, err := listFiles(dir, s.cfg.Zone, q.From, q.To)
		if err != nil {
			return nil, err
		}
		dirs[dir] = files
	}
	runs, until := planReads(q, dirs)
	where, paths := newFilter(q.Where), newTupleTracker(q.Destinations(), len(dirs))
	out := &scanResult{SumResult: flow.SumResult{Unknown: where.unknown}, since: q.To}
	found, duplicates := false, make(map[string]bool)
	covered := make(map[string]time.Duration)
	for _, run := range runs {
		exporter := filepath.Base(run.dir)
		from := latest(q.From, run.from)
		to := earliest(until, run.to)
		finished := run.to.Before(time.Now())
		start := to // start of the period that the file covers
		if !run.afterStartup {
			start = from
		}
		err := s.readFile(ctx, run.path, func(r *record, egressCopy bool) {
			found = true
			if start.After(from) {
				start = run.runningSince(r, from, start)
			}
			inScope := paths.scope.matches(r)
			run.logReceipt(log, r, inScope)
			if !inScope {
				return
			}
			if egressCopy {
				duplicates[exporter] = true
				return
			}
			when, timed := run.receiptTime(r)
			timed = timed && finished
			if timed && (when.Before(from) || !when.Before(to)) {
				return
			}
			at := flow.ObservationPoint{Exporter: exporter, Input: strconv.FormatUint(uint64(r.input), 10)}
			paths.add(r, at)
			switch {
			case !where.matches(r):
			case timed:
				each(r, at, when, 1)
			default:
				for _, share := range run.shares {
					when = share.step
					if when.IsZero() {
						when = from.Add(rand.N(to.Sub(from)))
					}
					each(r, at, when, share.fraction)
					if share.fraction < 1 {
						out.Spread = max(out.Spread, run.to.Sub(run.from))
					}
				}
			}
		})
		if err != nil {
			return nil, err
		}
		out.since = earliest(out.since, start)
		out.rotation = max(out.rotation, run.to.Sub(run.from))
		covered[run.dir] += to.Sub(start)
	}
	if !found {
		return nil, fmt.Errorf("%w: nfcapd wrote no flows from %s to %s in %s; "+
			"check that it is running and that its time zone is %s", flow.ErrNoFlows,
			q.From.UTC().Format(time.RFC3339), q.To.UTC().Format(time.RFC3339), strings.Join(s.cfg.Directories, ", "), s.cfg.Zone)
	}
	if until.Before(q.To) {
		out.Until = until
	}
	out.Missing = max(0, until.Sub(q.From)-slices.Max(slices.Collect(maps.Values(covered))))
	out.duplicatePoints = paths.duplicatePoints()
	for at := range out.duplicatePoints {
		duplicates[at.Exporter] = true
	}
	out.Duplicates = slices.Sorted(maps.Keys(duplicates))
	return out, nil
}

// receiptTime returns the time at which nfcapd received a record, clamped to the file's period. It
// returns false if the recorded time is outside that period, as after a replay.
func (f flowFile) receiptTime(r *record) (time.Time, bool) {
	const rotation = 2 * time.Second // nfcapd rotates its files slightly late.
	at := time.UnixMilli(r.received)
	return earliest(latest(at, f.from), f.to.Add(-time.Millisecond)), at.After(f.from.Add(-rotation)) && at.Before(f.to.Add(rotation))
}

// logReceipt adds r to log, unless log is nil or r has no usable time of receipt.
func (p *plannedRead) logReceipt(log flow.ExportLog, r *record, toTargets bool) {
	if log == nil {
		return
	}
	if when, timed := p.receiptTime(r); timed {
		log.Add(p.dir, when, toTargets)
	}
}

// runningSince returns the earliest time at which record r proves that nfcapd was running, clamped
// to [from, limit]. If the record has no usable time of receipt, it returns the start of that
// range.
func (f flowFile) runningSince(r *record, from, limit time.Time) time.Time {
	if when, timed := f.receiptTime(r); timed && f.to.Before(time.Now()) {
		return latest(from, earliest(when, limit))
	}
	return from
}

// maxTuples is the maximum number of 5-tuples that are compared between routers.
const maxTuples = 50_000

// tupleTracker records at which observation points the 5-tuples to some destinations were sampled,
// in order to find points that see the same traffic.
type tupleTracker struct {
	scope  *filter
	series *flow.SeriesDetector // nil if routers are not compared
	seed   maphash.Seed
	// minTrailingZeros is the number of trailing zero bits that a 5-tuple's hash needs to be
	// tracked. It grows to keep the number of tuples within maxTuples.
	minTrailingZeros int
	tuples           map[uint64][]sighting // keyed by the 5-tuple's hash
}

type sighting struct {
	at      flow.ObservationPoint
	samples uint64
}

func newTupleTracker(destinations []flowspec.Match, routers int) *tupleTracker {
	p := &tupleTracker{scope: newFilter(destinations), seed: maphash.MakeSeed(), tuples: make(map[uint64][]sighting)}
	if len(destinations) > 0 && routers > 1 {
		p.series = flow.NewSeriesDetector()
	}
	return p
}

func (p *tupleTracker) add(r *record, at flow.ObservationPoint) {
	if p.series == nil {
		return
	}
	p.series.Bytes[at] += r.bytes
	hash := maphash.Comparable(p.seed, flowspec.Packet{Src: r.Src, Dst: r.Dst, Protocol: r.Protocol, SrcPort: r.SrcPort, DstPort: r.DstPort})
	if bits.TrailingZeros64(hash) < p.minTrailingZeros {
		return
	}
	const maxHops = 64
	seen := p.tuples[hash]
	if i := slices.IndexFunc(seen, func(s sighting) bool { return s.at == at }); i >= 0 {
		seen[i].samples += r.samples()
	} else if len(seen) < maxHops {
		p.tuples[hash] = append(seen, sighting{at, r.samples()})
	}
	if len(p.tuples) > maxTuples {
		p.minTrailingZeros++
		maps.DeleteFunc(p.tuples, func(hash uint64, _ []sighting) bool { return bits.TrailingZeros64(hash) < p.minTrailingZeros })
	}
}

func (p *tupleTracker) duplicatePoints() map[flow.ObservationPoint]bool {
	if p.series == nil {
		return nil
	}
	for _, seen := range p.tuples {
		for _, s := range seen {
			for _, also := range seen {
				if s.samples > 1 {
					p.series.Add(s.at, also.at, 1)
				}
			}
		}
	}
	return p.series.Duplicates()
}
