package congestion

// Traffic classifies new traffic by how much it resembles legitimate use.
type Traffic uint8

// The kinds of traffic, the most hostile first.
const (
	Spoofed      Traffic = iota // its flows do not recur
	Unresponsive                // recurring flows without congestion control
	Bots                        // TCP or QUIC of a new kind, in half-filled packets, which neither uploads nor downloads cause
	Crowd                       // TCP or QUIC from many networks: visitors, or bots
	Tunnel                      // a few senders of other large packets: rented servers, or a VPN that carries a transfer
	Stream                      // full-sized datagrams from few networks: a throughput test, or rented servers
	Transfer                    // TCP or QUIC from few networks
)

// transferLoss is more than transfers make a line lose. Beside 32 parallel streams of Linux, 12 % of the probes were lost.
const transferLoss = 0.15

// Blames reports whether the evidence is enough to hold some new traffic responsible for harm, whatever the inventory says.
// Transfers and crowds fill a line too, so the more the traffic resembles them, the more that takes.
func (a *Assessment) Blames(t Traffic) bool {
	switch t {
	case Spoofed:
		return a.Suspected
	case Unresponsive:
		return a.Observed()
	case Bots:
		return (a.Observed() && a.Surged) || a.Blames(Crowd)
	case Crowd:
		// Congestion alone is not enough: the bursts of a flash crowd end by themselves, and its
		// downloads may fill the outbound direction, where the replies to probes are then lost.
		lastingCongestion := a.Measures(Congested) && a.Lasting
		surgedOrFallen := a.Surged || a.Usual >= Fallen
		return a.Severe || (lastingCongestion && surgedOrFallen)
	case Tunnel:
		lastingCongestion := a.Measures(Congested) && a.Lasting
		return a.Severe || (lastingCongestion && a.loss > transferLoss)
	case Stream:
		return a.HeavyLoss && a.Lasting
	default:
		return false
	}
}
