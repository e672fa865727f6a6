package ports

import (
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/flow/decode"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// minInterval is the shortest period over which a rate is measured, because agents update their
	// counters only about once a second.
	minInterval = 4 * time.Second
	// preambleAndGap is the size in bytes of the Ethernet preamble and inter-frame gap, which
	// interface counters do not include.
	preambleAndGap = 20
	// shortestPacket is the size of an IPv4 header. A lower mean packet size indicates that a
	// counter was reset.
	shortestPacket = 20
	// maxUtilization is the highest plausible load, as a multiple of the interface speed. Delayed
	// counter updates cannot explain a higher load.
	maxUtilization = 1.5
	// maxClockError is the tolerance for an agent's uptime clock. The uptime is trusted only if the
	// interval that it measures differs from the interval between the times of receipt by no more
	// than this.
	maxClockError = 10 * time.Second
)

// port holds the last counter sample and the measured load of one monitored interface.
type port struct {
	portKey
	customers []string

	last     decode.Counters // sample that starts the next interval
	received time.Time       // when that sample was received
	load     *pb.PortLoad    // load in the last usable interval
	measured time.Time       // end of the last usable interval
}

// addSample updates the port's load from a counter sample received at the given time. It ignores
// duplicates and samples that follow the previous one by less than minInterval.
func (p *port) addSample(at time.Time, c decode.Counters) {
	interval := at.Sub(p.received)
	current := interval <= MaxAge
	// The agent's uptime is preferred because network delays do not affect it. Unsigned subtraction
	// handles a wraparound.
	if byAgent := time.Duration(c.Uptime-p.last.Uptime) * time.Millisecond; byAgent > 0 && (byAgent-interval).Abs() <= maxClockError {
		interval = byAgent
	}
	duplicate := c == p.last || c.SubAgent != p.last.SubAgent
	if current && (duplicate || interval < minInterval) {
		return
	}
	if load := loadBetween(p.last, c, interval); current && load != nil {
		p.load = load
		p.measured = at
	}
	p.last = c
	p.received = at
}

// loadBetween returns the load between two counter samples. It returns nil if the counters were
// reset in between or are implausible.
func loadBetween(before, after decode.Counters, interval time.Duration) *pb.PortLoad {
	octets := float64(after.Octets - before.Octets)
	packets := float64(after.Packets - before.Packets)
	hasDiscards := before.HasDiscards && after.HasDiscards
	discards := float64(after.Discards - before.Discards)
	restarted := after.Sequence < before.Sequence || after.Index != before.Index
	discardsCleared := hasDiscards && discards > math.MaxInt32
	cleared := after.Octets < before.Octets || packets*shortestPacket > octets || discardsCleared
	bits := 8 * (octets + preambleAndGap*packets) / interval.Seconds()
	tooFast := after.Speed > 0 && bits > maxUtilization*float64(after.Speed)
	if restarted || cleared || tooFast {
		return nil
	}
	load := &pb.PortLoad{
		BitsPerSecond: bits, PacketsPerSecond: packets / interval.Seconds(), SpeedBitsPerSecond: float64(after.Speed),
		Interval: durationpb.New(interval),
	}
	if hasDiscards {
		load.DiscardsPerSecond = new(discards / interval.Seconds())
	}
	if !after.Up {
		load.PortsDown = 1
	}
	return load
}

// missingReadingReason returns the reason why the port has no current reading, or "" if it has one.
// The text is a phrase to be placed between the agent's address and the interface name.
func (p *port) missingReadingReason(now time.Time) string {
	switch {
	case now.Sub(p.measured) <= MaxAge:
		return ""
	case p.received.IsZero():
		return "has sent no counter samples for"
	case now.Sub(p.received) > MaxAge:
		return "has stopped sending counter samples for"
	}
	return "has not sent two consistent counter samples within 90 s for"
}
