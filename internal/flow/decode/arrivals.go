package decode

import (
	"math"
	"math/bits"
	"time"
)

// Steady gaps in sequence numbers may be forged, or an exporter may have begun to count what it sends to other collectors. Real loss also
// shows in what arrives: the usual traffic falls, or a flood takes its place. While it does neither, the gaps raise no weight.

const (
	// kinds is how many kinds of traffic are told apart, by a hash of the destination network, the protocol, the flags and the size.
	kinds = 32
	// usualMemory and gapsMemory are the shares of their counts that last from one period to the next: about 10 s, and 2 s.
	usualMemory, gapsMemory = 0.95, 0.75
	// leastUsual is for how many seconds the usual traffic must be known.
	leastUsual = 2
	// leastExpected is how many flows a kind must usually have, for their absence to mean something.
	leastExpected = 2
	// refutedAfter is for how many seconds gaps must have changed nothing, so that a later surge is not taken for their proof.
	refutedAfter = 3
	// refutedMargin is the factor by which such gaps may grow before they are examined again.
	refutedMargin = 1.5
)

// arrivals compares the flows of a stream that has gaps with those from before.
type arrivals struct {
	// strict says that a surge proves no loss while the usual traffic arrives in full.
	strict bool

	start           time.Time // of the current period
	current         mixture
	usual, withGaps mixture
	unchanged       bool                                        // there are gaps, and the same flows arrive as without them
	fallen          bool                                        // there are gaps, and most kinds of traffic have fallen accordingly
	recent          struct{ sent, received, datagrams float64 } // fading with gapsMemory

	harmlessFor  float64 // seconds in which the present gaps have changed nothing
	harmlessGaps float64 // their size then, for each unit received
}

// mixture is what arrived in some time.
type mixture struct {
	flows                   [kinds]float32
	seconds, sent, received float64
}

// fade keeps a share of the mixture, and adds another.
func (m *mixture) fade(share float64, more *mixture) {
	for i := range m.flows {
		m.flows[i] = m.flows[i]*float32(share) + more.flows[i]
	}
	m.seconds = m.seconds*share + more.seconds
	m.sent = m.sent*share + more.sent
	m.received = m.received*share + more.received
}

func (a *arrivals) count(kind uint64) { a.current.flows[kind]++ }

func kindOf(f *Flow) uint64 {
	size := bits.Len64(f.Bytes) - bits.Len64(f.Packets)
	traits := uint64(f.Protocol)<<16 | uint64(f.TCPFlags)<<8 | uint64(uint8(size))
	return HashNetwork(traits<<32, f.Destination) % kinds
}

// lossy reports whether so much is missing lately that it could be taken for a fall of the traffic.
func (a *arrivals) lossy() bool {
	return !a.unchanged && a.significant(a.recent.sent-a.recent.received)
}

// balanced reports whether about as much has arrived lately as was sent. More arrives if two routers share an address.
func (a *arrivals) balanced() bool {
	return !a.significant(math.Abs(a.recent.sent - a.recent.received))
}

// significant reports whether an amount is large beside what has arrived lately.
func (a *arrivals) significant(amount float64) bool {
	const tolerated, leastDatagrams = 0.1, 3
	r := &a.recent
	return amount > tolerated*r.received && amount*r.datagrams >= leastDatagrams*r.received
}

// add takes a datagram before its flows. Losing says that the last periods had gaps.
func (a *arrivals) add(now time.Time, sent, received float64, losing bool) {
	if elapsed := now.Sub(a.start); elapsed.Abs() >= lossPeriod {
		if a.current.received > 0 && elapsed > 0 {
			a.current.seconds = elapsed.Seconds()
			a.closePeriod(losing)
		}
		a.start = now
		a.recent.sent *= gapsMemory
		a.recent.received *= gapsMemory
		a.recent.datagrams *= gapsMemory
		a.current = mixture{}
	}
	a.recent.sent += sent
	a.recent.received += received
	a.recent.datagrams++
	a.current.sent += sent
	a.current.received += received
}

func (a *arrivals) closePeriod(losing bool) {
	gaps := losing || a.current.sent >= minCorrection*a.current.received
	if gaps {
		a.withGaps.fade(gapsMemory, &a.current)
	} else {
		a.withGaps = mixture{}
	}
	size := a.withGaps.sent/max(a.withGaps.received, 1) - 1
	lead := 0
	surged := false
	if gaps && a.usual.seconds >= leastUsual {
		lead, surged = a.compare()
	}
	switch {
	case lead > 0 && (!surged || a.strict):
		a.harmlessFor += a.current.seconds
		a.harmlessGaps = size
	case !gaps || a.harmlessFor < refutedAfter || size > refutedMargin*a.harmlessGaps:
		a.harmlessFor = 0
	}
	a.unchanged = a.harmlessFor > 0
	a.fallen = lead < 0 && !a.unchanged
	if !gaps || a.unchanged {
		a.usual.fade(usualMemory, &a.current)
	}
}

// compare returns how many more kinds of traffic are nearer to their usual rate than to what the gaps would leave of it, and whether
// any has surged.
func (a *arrivals) compare() (lead int, surged bool) {
	// A surge is far beyond chance, also for a kind that is new.
	const surgeFactor, standardErrors, strays = 2, 5, 10
	halfway := (1 + a.withGaps.received/max(a.withGaps.sent, a.withGaps.received)) / 2
	fallen := 0
	steady := 0
	for i, flows := range a.withGaps.flows {
		expected := float64(a.usual.flows[i]) * a.withGaps.seconds / a.usual.seconds
		switch got := float64(flows); {
		case got > surgeFactor*expected+standardErrors*math.Sqrt(expected)+strays:
			surged = true
		case expected < leastExpected:
		case got < halfway*expected:
			fallen++
		default:
			steady++
		}
	}
	return steady - fallen, surged
}
