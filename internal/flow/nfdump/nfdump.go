// Package nfdump reads the flow files of nfcapd and sfcapd 1.7. Store implements flow.Store and
// flow.Sampler for internal/node, and File streams a single file for internal/collector/replay.
//
// The package decodes the files itself, because the output of the nfdump program differs between
// releases, omits the sampling rate of some exporters, and would require a process for each router
// and time step. It runs that program only to convert files of version 1.6, and to verify the
// decoding in Store.Check.
package nfdump

import (
	"cmp"
	"context"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// Config specifies where nfcapd stores its files.
type Config struct {
	// Directories lists the directories to which nfcapd writes, one for each router. The base name
	// of a directory is used as the router's name.
	Directories []string
	// Zone is the time zone of the times in nfcapd's file names. The default is the local time
	// zone.
	Zone *time.Location
	// Program is the path of the nfdump program. The default is nfdump in PATH.
	Program string
}

// maxReaders is the number of files that are decoded concurrently. It is low to leave CPU time for
// mitigations.
const maxReaders = 2

// Store queries the files of nfcapd. It implements flow.Store and flow.Sampler.
type Store struct {
	cfg      Config
	decoders chan *decoder

	mu      sync.Mutex // guards indexes
	indexes map[fileID]*fileIndex
}

// New returns a Store for cfg. It does not read any files.
func New(cfg Config) *Store {
	cfg.Program, cfg.Zone = cmp.Or(cfg.Program, "nfdump"), cmp.Or(cfg.Zone, time.Local)
	s := &Store{cfg: cfg, decoders: make(chan *decoder, maxReaders), indexes: make(map[fileID]*fileIndex)}
	for range maxReaders {
		s.decoders <- newDecoder()
	}
	return s
}

// trafficSum holds the totals of some records. They are fractional because a record may count only
// partly in a time step.
type trafficSum struct {
	packets, bytes, samples float64
	rate                    uint64
	rateUnknown             bool
}

func (t trafficSum) plus(o trafficSum) trafficSum {
	return trafficSum{t.packets + o.packets, t.bytes + o.bytes, t.samples + o.samples, max(t.rate, o.rate), t.rateUnknown || o.rateUnknown}
}

// Sum implements flow.Store.
func (s *Store) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	type key struct {
		row flow.Row
		at  flow.ObservationPoint
	}
	sums, truncated := make(map[key]trafficSum), false
	result, err := s.scanRecords(ctx, q, nil, func(r *record, at flow.ObservationPoint, when time.Time, part float64) {
		row := flow.Row{
			Time: when, Source: r.Src, Destination: r.Dst, Protocol: r.Protocol, SourcePort: r.SrcPort, DestinationPort: r.DstPort,
			TCPFlags: uint8(r.TCPFlags), Exporter: at.Exporter, Input: at.Input, Output: strconv.FormatUint(uint64(r.output), 10),
		}
		k := key{row.Project(q.By, q.Step), at}
		sums[k] = sums[k].plus(trafficSum{float64(r.packets) * part, float64(r.bytes) * part, float64(r.samples()) * part, r.rate, r.rate == 0})
		if len(sums) > flow.MaxRows {
			truncated = true
			dropSmallerHalf(sums)
		}
	})
	if err != nil {
		return nil, err
	}
	rows := make(map[flow.Row]trafficSum)
	if len(q.By) == 0 {
		rows[flow.Row{}] = trafficSum{}
	}
	for k, t := range sums {
		if !result.duplicatePoints[k.at] {
			rows[k.row] = rows[k.row].plus(t)
		}
	}
	if truncated && (q.Most == 0 || len(rows) < q.Most) {
		return nil, flow.ErrTooLarge
	}
	out := &result.SumResult
	for row, t := range rows {
		row.Packets = uint64(math.Round(t.packets))
		row.Bytes = uint64(math.Round(t.bytes))
		row.Samples = uint64(math.Round(t.samples))
		if !t.rateUnknown {
			row.Rate = t.rate
		}
		out.Rows = append(out.Rows, row)
	}
	slices.SortFunc(out.Rows, func(a, b flow.Row) int { return cmp.Compare(b.Bytes, a.Bytes) })
	out.Rows = out.Rows[:min(len(out.Rows), q.RowLimit())]
	return out, nil
}

// dropSmallerHalf deletes the half of the entries with the fewest bytes.
func dropSmallerHalf[K comparable](sums map[K]trafficSum) {
	sizes := make([]float64, 0, len(sums))
	for _, t := range sums {
		sizes = append(sizes, t.bytes)
	}
	slices.Sort(sizes)
	half := len(sizes) / 2
	for k, t := range sums {
		if len(sums) > half && t.bytes <= sizes[half] {
			delete(sums, k)
		}
	}
}

// Sample implements flow.Sampler by reservoir sampling. The records have no fragment information,
// because the files lack it.
func (s *Store) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	records := make([]flow.Record, q.Limit)
	points := make([]flow.ObservationPoint, q.Limit)
	seen := 0
	var log flow.ExportLog
	if q.WithGaps {
		log = flow.ExportLog{}
	}
	result, err := s.scanRecords(ctx, q.AsSumQuery(), log, func(r *record, at flow.ObservationPoint, when time.Time, part float64) {
		i := seen
		seen++
		if i >= q.Limit {
			i = rand.IntN(seen)
		}
		if i >= q.Limit {
			return
		}
		// If an exporter has several rates, the record's own rate may be lower than r.rate. The
		// weight compensates for that.
		perSample := float64(r.packets) / float64(r.samples())
		points[i], records[i] = at, flow.Record{
			Time: when, Duration: time.Duration(max(0, r.last-r.first)) * time.Millisecond, Source: r.Src, Destination: r.Dst,
			Protocol: r.Protocol, TCPFlags: uint8(r.TCPFlags), SourcePort: r.SrcPort, DestinationPort: r.DstPort | uint16(r.ICMPType)<<8 | uint16(r.ICMPCode),
			Packets: r.samples(), Bytes: uint64(float64(r.bytes) / max(1, perSample)), Rate: r.rate, Weight: part * perSample / float64(max(1, r.rate)),
			Status: flow.StatusOf(r.status), Exporter: r.sender, Input: r.input, SourceAS: r.sourceAS,
		}
	})
	if err != nil {
		return nil, err
	}
	out := &flow.Samples{From: result.since, To: cmp.Or(result.Until, q.To), Duplicates: result.Duplicates}
	log.SetGaps(out, q.To.Add(-result.rotation)) // The file that nfcapd is writing is not read.
	var origins []flow.Origin
	seed := maphash.MakeSeed()
	for i, r := range records[:min(seen, q.Limit)] {
		r.Weight *= max(1, float64(seen)/float64(q.Limit))
		if !result.duplicatePoints[points[i]] {
			out.Records = append(out.Records, r)
			origins = append(origins, flow.Origin{Exporter: maphash.String(seed, points[i].Exporter), Input: maphash.String(seed, points[i].Input)})
		}
	}
	flow.MarkUnknown(out.Records, origins)
	out.Interfaces = flow.InterfacesOf(out.Records)
	return out, nil
}
