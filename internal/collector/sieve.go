package collector

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/collector/downsample"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// sieve decides which decoded flows reach the detector and the ring, both in a live collector and
// in replays.
type sieve struct {
	dedup       *deduplicator
	downsampler *downsample.Sampler
}

// classifyAndWeigh sets k.duplicate for flow f, and returns the number of flows that f represents
// after downsampling. It returns 0 if f is discarded, and 1 for a duplicate.
func (s *sieve) classifyAndWeigh(k *flowKey, f *decode.Flow, stratum *downsample.Stratum, feed uint16, at time.Time) uint64 {
	k.duplicate = s.dedup.classifyDuplicate(k, f, feed, at, stratum.SkipsNext())
	if k.duplicate != unique {
		return 1
	}
	return s.downsampler.Weigh(stratum, f.Rate)
}

// Sieve removes duplicates and downsamples web traffic as a Collector does, for use in replays. It
// is not safe for concurrent use.
type Sieve struct {
	// Duplicates counts the flows that were sampled or exported twice.
	Duplicates uint64

	sieve
	recent          recentDatagrams
	exporterIndexes map[netip.Addr]uint16
}

// NewSieve returns a Sieve that uses about the given number of bytes. The function isCalm has the
// meaning of Config.Calm. Sieves with the same hashSeed keep the same flows.
func NewSieve(bytes int64, hashSeed uint64, isCalm func(netip.Prefix) bool) *Sieve {
	dedup := newDeduplicator(bytes)
	dedup.seed = hashSeed
	return &Sieve{
		sieve:           sieve{dedup, downsample.New(isCalm, 0)},
		recent:          newRecentDatagrams(),
		exporterIndexes: map[netip.Addr]uint16{},
	}
}

// IsRepeatedDatagram records a datagram, and reports whether the same exporter has just sent an identical one.
func (s *Sieve) IsRepeatedDatagram(from netip.Addr, at time.Time, datagram []byte) bool {
	return s.recent.isRepeat(from.As16(), datagram, at)
}

// ShouldKeep reports whether f is neither a duplicate nor discarded by downsampling. It raises f.Rate if
// f also represents discarded flows. The argument feed distinguishes an exporter's datagram
// streams.
func (s *Sieve) ShouldKeep(at time.Time, f *decode.Flow, feed uint16) bool {
	idx, known := s.exporterIndexes[f.Exporter]
	if !known {
		if len(s.exporterIndexes) >= maxExporters {
			return true
		}
		idx = uint16(len(s.exporterIndexes))
		s.exporterIndexes[f.Exporter] = idx
	}
	var k flowKey
	k.set(f, idx)
	s.downsampler.Advance(at)
	weight := s.classifyAndWeigh(&k, f, s.downsampler.StratumOf(f), feed, at)
	if k.duplicate != unique {
		s.Duplicates++
		return false
	}
	f.Rate *= max(weight, 1)
	return weight > 0
}
