package collector

import (
	"encoding/binary"
	"math/rand/v2"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

const (
	// shedFrom is how many flows a destination may have in a second before it is thinned. They give its rate within about 5 %.
	shedFrom = 512
	// shedFor is how long thinning goes on after the last sign of overload, which thinning itself removes.
	shedFor = 5 * time.Second
	// maxShedRate is the highest sampling rate that the detector accepts.
	maxShedRate = 1 << 24
)

// shedder thins the flows to the busiest destinations while the collector is overloaded. Otherwise the kernel drops datagrams without
// regard to their content, and one flood hides all smaller attacks. What is kept gets the weight of what is not.
type shedder struct {
	until  time.Time
	second int64
	counts [1 << 12]uint32 // flows in that second, by a hash of the destination
	shed   uint64          // flows
	warned time.Time
}

func (s *shedder) overloaded(now time.Time) { s.until = now.Add(shedFor) }

func (s *shedder) active(now time.Time) bool { return now.Before(s.until) }

// keeps reports whether a flow goes on, and raises its rate if others do not.
func (s *shedder) keeps(now time.Time, f *decode.Flow) bool {
	if !s.active(now) || f.Rate == 0 {
		return true
	}
	if second := now.Unix(); second != s.second {
		s.second = second
		clear(s.counts[:])
	}
	a := f.Destination.As16()
	count := &s.counts[(binary.BigEndian.Uint64(a[:])^binary.BigEndian.Uint64(a[8:]))*0x9e3779b97f4a7c15>>52]
	*count++
	// A record of many packets is more likely to stay, so that a transfer is not multiplied.
	oneIn := min(uint64(*count)/shedFrom/max(f.Packets, 1), maxShedRate/f.Rate)
	if oneIn <= 1 {
		return true
	}
	if rand.Uint64N(oneIn) > 0 {
		s.shed++
		return false
	}
	f.Rate *= oneIn
	return true
}
