package collector

import (
	"math/rand/v2"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/topdst"
)

const (
	// shedFrom is how many flows a destination may have in a second before it is thinned. They give its rate within about 5 %.
	shedFrom = 512
	// shedNetworkFrom is the same for what is then left of a /24 or /48, so that a carpet is thinned too. A flood on one host leaves less.
	shedNetworkFrom = 8 * shedFrom
	// shedFor is how long thinning goes on after the last sign of overload, which thinning itself removes.
	shedFor = 5 * time.Second
	// maxShedRate is the highest sampling rate that the detector accepts.
	maxShedRate = 1 << 24
)

// shedder thins the flows to the busiest destinations while the collector is overloaded. Otherwise the kernel drops datagrams without
// regard to their content, and one flood hides all smaller attacks. What is kept gets the weight of what is not.
type shedder struct {
	until           time.Time
	second          int64
	hosts, networks topdst.Counts // in that second
	shed            uint64        // flows
	warned          time.Time
}

func (s *shedder) overloaded(now time.Time) { s.until = now.Add(shedFor) }

func (s *shedder) active(now time.Time) bool { return now.Before(s.until) }

// filter removes flows in place.
func (s *shedder) filter(now time.Time, flows []decode.Flow) []decode.Flow {
	kept := 0
	for i := range flows {
		if !s.keeps(now, &flows[i]) {
			continue
		}
		if kept != i {
			flows[kept] = flows[i]
		}
		kept++
	}
	return flows[:kept]
}

// keeps reports whether a flow goes on, and raises its rate if others do not.
func (s *shedder) keeps(now time.Time, f *decode.Flow) bool {
	if !s.active(now) || f.Rate == 0 {
		return true
	}
	if second := now.Unix(); second != s.second {
		s.second = second
		s.hosts.Reset()
		s.networks.Reset()
	}
	var host [16]byte
	decode.PutAddress(&host, f.Destination)
	return s.thin(f, s.hosts.Add(&host)/shedFrom) && s.thin(f, s.networks.AddID(decode.NetworkID(&host))/shedNetworkFrom)
}

// thin keeps one in so many flows.
func (s *shedder) thin(f *decode.Flow, flows uint32) bool {
	if flows <= 1 {
		return true
	}
	// A record of many packets is more likely to stay, so that a transfer is not multiplied.
	oneIn := min(uint64(flows)/max(f.Packets, 1), maxShedRate/f.Rate)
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
