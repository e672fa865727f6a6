package congestion

// Traffic classifies new traffic by how much it resembles legitimate use.
type Traffic uint8

// The kinds of traffic, ordered from the most hostile to the most likely legitimate.
const (
	// Spoofed is traffic whose flows do not recur.
	Spoofed Traffic = iota
	// Unresponsive is traffic in recurring flows without congestion control.
	Unresponsive
	// Bots is TCP or QUIC traffic of a new kind in half-filled packets, which neither uploads nor
	// downloads produce.
	Bots
	// Crowd is TCP or QUIC traffic from many networks: a flash crowd of visitors, or bots.
	Crowd
	// Tunnel is large packets from a few senders that are neither a Stream nor a Transfer: rented
	// attack servers, or a VPN that carries mixed traffic.
	Tunnel
	// Stream is full-sized datagrams from few networks: a throughput test, a transfer in a VPN, or
	// rented attack servers.
	Stream
	// Transfer is TCP or QUIC traffic from few networks.
	Transfer
)

// Blames reports whether the evidence suffices to hold new traffic of kind t responsible for harm,
// regardless of the capacity in the inventory. Transfers and flash crowds also fill a line, so
// traffic that resembles them requires stronger evidence.
func (a *Assessment) Blames(t Traffic) bool {
	switch t {
	case Spoofed:
		return a.Suspected
	case Unresponsive:
		return a.CongestionObserved()
	case Bots:
		return (a.CongestionObserved() && a.Surged) || a.Blames(Crowd)
	case Crowd:
		// Congestion alone is not enough: the bursts of a flash crowd end by themselves, and its
		// downloads may fill the outbound direction, where the replies to probes are then lost.
		lastingCongestion := a.IsMeasuredAs(Congested) && a.Lasting
		surgedOrFallen := a.Surged || a.Usual >= Fallen
		return a.Severe || (lastingCongestion && surgedOrFallen)
	case Tunnel:
		return a.Severe || a.MayStallConnections()
	case Stream:
		// A throughput test or a tunnel also makes the baseline traffic drop, so only the loss counts.
		return a.provenHeavyLoss && a.Lasting
	default:
		return false
	}
}

// MayStallConnections reports whether probes or port counters show lasting congestion with more
// loss than most transfers cause. A queue with less loss slows other connections, but does not stop
// them. The loss is not tested for significance, and many parallel BBR streams can exceed it.
func (a *Assessment) MayStallConnections() bool {
	return a.IsMeasuredAs(Congested) && a.Lasting && a.loss > maxTransferLoss
}

// LoadMayStallConnections reports whether a load that does not back off exceeds the capacity so far
// that the line must lose more than most transfers cause. Both are in bits per second on the wire,
// and a capacity of 0 is unknown. It returns false if a measurement or clean probes give better
// evidence.
func (a *Assessment) LoadMayStallConnections(load, capacity float64) bool {
	hasBetterEvidence := a.Source.Measured() || a.Probes.Clean
	return !hasBetterEvidence && capacity > 0 && load*(1-maxTransferLoss) > capacity
}

// LossExceedsTransfers reports whether the probes prove more loss on a full line than transfers
// with congestion control cause.
func (a *Assessment) LossExceedsTransfers() bool { return a.probesProveLoss(maxTransferLoss) }

// probesProveLoss reports whether the probes show a queue, and significantly more loss than the
// given share.
func (a *Assessment) probesProveLoss(share float64) bool {
	return a.Probes.Queue && binomialTail(a.Probes.Lost, a.Probes.Sent, share) < lossSignificance
}

// Starvation is the degree to which new traffic has kept the baseline traffic down for a long time.
type Starvation uint8

// The degrees of starvation, in increasing order.
const (
	NotStarved Starvation = iota
	// Slowed means that the baseline traffic has fallen on a line that is measured as congested, as
	// it does beside any large transfer.
	Slowed
	// Starved means that less than ChokedShare is left of the baseline's data packets or of its long
	// connections. Many parallel BBR streams also cause that.
	Starved
	// Choked means that less than ChokedShare of all baseline packets is left, which is less than
	// any measured transfer left of the traffic of many users.
	Choked
)

// SetStarvation adds a degree of starvation other than NotStarved to the assessment. It shows that
// the line is congested, even if the probes are spared.
func (a *Assessment) SetStarvation(level Starvation) {
	a.Starvation = level
	a.Suspected = true
	if !a.CongestionObserved() {
		a.setState(Congested, ByUsualTraffic)
	}
}
