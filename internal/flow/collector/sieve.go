package collector

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/downsample"
)

// sieve decides which decoded flows go on to the detector and the ring, live and in replays.
type sieve struct {
	dedup *deduplicator
	calm  *downsample.Sampler
}

// weigh marks a duplicate in its key, and returns how many flows one stands for; 0 if another stands for it.
func (s *sieve) weigh(k *key, f *decode.Flow, stratum *downsample.Stratum, feed uint16, at time.Time) uint64 {
	k.duplicate = s.dedup.classify(k, f, feed, at, stratum.SkipsNext())
	if k.duplicate != unique {
		return 1
	}
	return s.calm.Weigh(stratum, f.Rate)
}

// Sieve removes duplicates and thins calm traffic as a Collector does, for replays. It is for one goroutine.
type Sieve struct {
	// Duplicates counts the flows that were sampled or exported twice.
	Duplicates uint64

	sieve
	recent recentDatagrams
	places map[netip.Addr]uint16
}

// NewSieve returns a Sieve that uses about the given number of bytes. The function isCalm has the
// meaning of Config.Calm. Sieves with the same hashSeed keep the same flows.
func NewSieve(bytes int64, hashSeed uint64, isCalm func(netip.Prefix) bool) *Sieve {
	dedup := newDeduplicator(bytes)
	dedup.seed = hashSeed
	return &Sieve{
		sieve:  sieve{dedup, downsample.New(isCalm, 0)},
		recent: newRecentDatagrams(),
		places: map[netip.Addr]uint16{},
	}
}

// Repeats reports whether an exporter's datagram has just been seen before.
func (s *Sieve) Repeats(from netip.Addr, at time.Time, datagram []byte) bool {
	return s.recent.repeats(from.As16(), datagram, at)
}

// Keeps reports whether a flow goes on, and raises its rate if it stands for others. Feed tells an exporter's streams of datagrams apart.
func (s *Sieve) Keeps(at time.Time, f *decode.Flow, feed uint16) bool {
	place, known := s.places[f.Exporter]
	if !known {
		if len(s.places) >= maxExporters {
			return true
		}
		place = uint16(len(s.places))
		s.places[f.Exporter] = place
	}
	var k key
	k.set(f, place)
	s.calm.Advance(at)
	weight := s.weigh(&k, f, s.calm.StratumOf(f), feed, at)
	if k.duplicate != unique {
		s.Duplicates++
		return false
	}
	f.Rate *= max(weight, 1)
	return weight > 0
}
