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

// scanned is what a scan found besides records.
type scanned struct {
	flow.SumResult                                // without rows
	since          time.Time                      // the files cover the period from then on
	copies         map[flow.ObservationPoint]bool // whose records the caller must leave out
}

// scan passes on the records that a question selects, each with its time and the part of it that counts.
func (s *Store) scan(ctx context.Context, q flow.SumQuery, each func(r *record, at flow.ObservationPoint, when time.Time, part float64)) (*scanned, error) {
	dirs := make(map[string][]file)
	for _, dir := range s.cfg.Directories {
		files, err := list(dir, s.cfg.Zone, q.From, q.To)
		if err != nil {
			return nil, err
		}
		dirs[dir] = files
	}
	runs, until := plan(q, dirs)
	where, paths := newFilter(q.Where), newPaths(q.Destinations(), len(dirs))
	out := &scanned{SumResult: flow.SumResult{Unknown: where.unknown}, since: q.To}
	found, duplicates := false, make(map[string]bool)
	covered := make(map[string]time.Duration)
	for _, run := range runs {
		exporter := filepath.Base(run.dir)
		from := latest(q.From, run.from)
		to := earliest(until, run.to)
		finished := run.to.Before(time.Now())
		start := to // of the time that the file covers
		if !run.first {
			start = from
		}
		err := s.read(ctx, run.path, func(r *record, egressCopy bool) {
			found = true
			if start.After(from) {
				start = run.startedBy(r, from, start)
			}
			if !paths.scope.matches(r) {
				return
			}
			if egressCopy {
				duplicates[exporter] = true
				return
			}
			when, timed := run.receipt(r)
			if timed = timed && finished; timed && (when.Before(from) || !when.Before(to)) {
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
					if when = share.step; when.IsZero() {
						when = from.Add(rand.N(to.Sub(from)))
					}
					if each(r, at, when, share.part); share.part < 1 {
						out.Spread = max(out.Spread, run.to.Sub(run.from))
					}
				}
			}
		})
		if err != nil {
			return nil, err
		}
		out.since = earliest(out.since, start)
		covered[run.dir] += to.Sub(start)
	}
	if !found {
		return nil, fmt.Errorf("%w: nfcapd has written none from %s to %s in %s; does it run, and is its time zone %s?", flow.ErrNoFlows,
			q.From.UTC().Format(time.RFC3339), q.To.UTC().Format(time.RFC3339), strings.Join(s.cfg.Directories, ", "), s.cfg.Zone)
	}
	if until.Before(q.To) {
		out.Until = until
	}
	out.Missing = max(0, until.Sub(q.From)-slices.Max(slices.Collect(maps.Values(covered))))
	out.copies = paths.copies()
	for at := range out.copies {
		duplicates[at.Exporter] = true
	}
	out.Duplicates = slices.Sorted(maps.Keys(duplicates))
	return out, nil
}

// receipt returns when nfcapd received a record; false if that is not in the file's period, as after a replay.
func (f file) receipt(r *record) (time.Time, bool) {
	const rotation = 2 * time.Second // nfcapd closes a file a moment late
	at := time.UnixMilli(r.received)
	return earliest(latest(at, f.from), f.to.Add(-time.Millisecond)), at.After(f.from.Add(-rotation)) && at.Before(f.to.Add(rotation))
}

// startedBy returns the time between from and limit by which a record shows that nfcapd was running.
func (f file) startedBy(r *record, from, limit time.Time) time.Time {
	if when, timed := f.receipt(r); timed && f.to.Before(time.Now()) {
		return latest(from, earliest(when, limit))
	}
	return from
}

// maxTuples bounds the 5-tuples that are compared between routers.
const maxTuples = 50_000

// paths records at which vantages the 5-tuples to some destinations were sampled.
type paths struct {
	scope  *filter
	series *flow.Series // nil: routers are not compared
	seed   maphash.Seed
	zeros  int                   // a 5-tuple is kept if its hash ends in that many zero bits
	tuples map[uint64][]sighting // by hash
}

type sighting struct {
	at      flow.ObservationPoint
	samples uint64
}

func newPaths(destinations []flowspec.Match, routers int) *paths {
	p := &paths{scope: newFilter(destinations), seed: maphash.MakeSeed(), tuples: make(map[uint64][]sighting)}
	if len(destinations) > 0 && routers > 1 {
		p.series = flow.NewSeries()
	}
	return p
}

func (p *paths) add(r *record, at flow.ObservationPoint) {
	if p.series == nil {
		return
	}
	p.series.Bytes[at] += r.bytes
	hash := maphash.Comparable(p.seed, flowspec.Packet{Src: r.Src, Dst: r.Dst, Protocol: r.Protocol, SrcPort: r.SrcPort, DstPort: r.DstPort})
	if bits.TrailingZeros64(hash) < p.zeros {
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
		p.zeros++
		maps.DeleteFunc(p.tuples, func(hash uint64, _ []sighting) bool { return bits.TrailingZeros64(hash) < p.zeros })
	}
}

func (p *paths) copies() map[flow.ObservationPoint]bool {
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
	return p.series.Copies()
}
