package ports

import (
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/internal/flow/decode"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// minInterval is the shortest time over which a rate is measured, since agents copy their counters only every second or so.
	minInterval = 4 * time.Second
	// preambleAndGap is what Ethernet adds to each frame and interface counters leave out, in bytes.
	preambleAndGap = 20
	// shortestPacket is an IPv4 header. More packets than the octets allow mean that a counter was reset.
	shortestPacket = 20
	// maxUtilization is the load, in multiples of the speed, beyond which late counters are no explanation.
	maxUtilization = 1.5
	// maxClockError is by how much the agent's uptime and the times of receipt may differ before the uptime is distrusted.
	maxClockError = 10 * time.Second
)

// port is an interface whose counter samples are wanted.
type port struct {
	key
	customers []string

	last     decode.Counters // from which the next rate is measured
	received time.Time       // of last
	load     *pb.PortLoad    // of the last usable interval
	measured time.Time       // when that ended
}

func (p *port) add(at time.Time, c decode.Counters) {
	interval := at.Sub(p.received)
	current := interval <= MaxAge
	// The agent's clock is free of delays on the way. Unsigned subtraction is right across a wrap.
	if byAgent := time.Duration(c.Uptime-p.last.Uptime) * time.Millisecond; byAgent > 0 && (byAgent-interval).Abs() <= maxClockError {
		interval = byAgent
	}
	duplicate := c == p.last || c.SubAgent != p.last.SubAgent
	if current && (duplicate || interval < minInterval) {
		return
	}
	if load := rates(p.last, c, interval); current && load != nil {
		p.load = load
		p.measured = at
	}
	p.last = c
	p.received = at
}

// rates returns the traffic between two samples, or nil if the counters were reset in between or are not plausible.
func rates(before, after decode.Counters, interval time.Duration) *pb.PortLoad {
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

// problem says why the port has no reading, in words that stand between its agent and its name. It is empty if there is one.
func (p *port) problem(now time.Time) string {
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
