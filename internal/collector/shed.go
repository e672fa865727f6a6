package collector

import (
	"math/rand/v2"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/topdst"
)

const (
	// shedHostThreshold is the number of flows per second that a destination address may have
	// before it is downsampled. That many flows give its rate to within about 5 %.
	shedHostThreshold = 512
	// shedNetworkThreshold is the number of flows per second that a /24 or /48 may have, after the
	// limit for each address has been applied, before it is downsampled. This limit catches carpet
	// bombing. A flood on a single host stays below it.
	shedNetworkThreshold = 8 * shedHostThreshold
	// shedDuration is how long load shedding continues after the last sign of overload. This delay
	// is needed because shedding itself makes the signs of overload disappear.
	shedDuration = 5 * time.Second
	// maxShedRate is the highest sampling rate that the detector accepts.
	maxShedRate = 1 << 24
)

// shedder downsamples the flows to the busiest destinations while the collector is overloaded.
// Without it the kernel would drop datagrams regardless of their content, and one flood would hide
// all smaller attacks. The sampling rate of the kept flows is raised to compensate.
type shedder struct {
	until           time.Time
	second          int64
	hosts, networks topdst.Counts // flow counts in the current second
	shed            uint64        // number of flows dropped
	warned          time.Time
}

func (s *shedder) markOverloaded(now time.Time) { s.until = now.Add(shedDuration) }

func (s *shedder) isActive(now time.Time) bool { return now.Before(s.until) }

// removeShedFlows removes the shed flows in place, and returns the remaining ones.
func (s *shedder) removeShedFlows(now time.Time, flows []decode.Flow) []decode.Flow {
	kept := 0
	for i := range flows {
		if !s.shouldKeep(now, &flows[i]) {
			continue
		}
		if kept != i {
			flows[kept] = flows[i]
		}
		kept++
	}
	return flows[:kept]
}

// shouldKeep reports whether to keep f. If other flows to its destination are shed, it raises
// f.Rate to compensate.
func (s *shedder) shouldKeep(now time.Time, f *decode.Flow) bool {
	if !s.isActive(now) || f.Rate == 0 {
		return true
	}
	if second := now.Unix(); second != s.second {
		s.second = second
		s.hosts.Reset()
		s.networks.Reset()
	}
	var host [16]byte
	decode.PutAddress(&host, f.Destination)
	return s.keepOneIn(f, s.hosts.Add(&host)/shedHostThreshold) && s.keepOneIn(f, s.networks.AddID(decode.NetworkID(&host))/shedNetworkThreshold)
}

// keepOneIn decides at random whether to keep f. The probability is 1/flows, or higher for a record
// of several packets. It raises the sampling rate of a kept flow to compensate.
func (s *shedder) keepOneIn(f *decode.Flow, flows uint32) bool {
	if flows <= 1 {
		return true
	}
	// A record of many packets is more likely to be kept, so that a single large transfer is not
	// multiplied.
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
