package signature

import "github.com/tidegate/tidegate/internal/congestion"

// The decision on traffic that someone may want has two steps: does it harm the customer (harms), and which action do its senders
// permit (actionFor)? Package detect asks afterwards whether the rule has helped.

// Senders classifies the sources of traffic by their behavior.
type Senders string

// The kinds of senders.
const (
	FewNetworks  Senders = "few_networks"  // recurring flows: transfers, tunnels, or a few rented servers
	ManyNetworks Senders = "many_networks" // recurring flows: a crowd, or bots
	Flowless     Senders = "flowless"      // 5-tuples do not recur, so the packets belong to no conversation
)

// Health is what measurements say about the customer's usual traffic beside the new one.
type Health uint8

// The states of health. The last two are degrees of harm.
const (
	Unmeasured Health = iota // there is too little of it
	Pending                  // the new traffic has only just begun, or the usual traffic seems low without proof
	Rising                   // it is still growing, as a crowd does, and the usual traffic has not fallen so far
	Healthy                  // it has stayed at its level for a while, or the port has room
	Impaired                 // it has fallen, or the port discards
	Collapsed                // more so than legitimate load causes
)

// strain is what some new traffic does to one bottleneck. Loads are in multiples of its capacity.
type strain struct {
	offered float64 // the load as sampled
	proven  float64 // its lower confidence bound
	// demand is the new traffic plus the usual one. TCP yields to a flood, so the offered load hides how much is missing.
	demand  float64
	health  Health
	novel   bool // the traffic is unlike every known service
	dozens  bool // it has more senders than a transfer
	suspect bool // it has the shape of an attack, such as the answers of an amplifier
	// unresponsive says that it is novel and has no congestion control, so its rate is no sign that the line carries it.
	unresponsive bool
}

// harms reports whether new traffic needs a rule. The more its senders resemble legitimate ones, the more evidence that takes.
func harms(who Senders, s strain) bool {
	switch {
	case s.proven > congestion.UnconfirmedMargin:
		return true
	case s.offered < congestion.NearlyFull:
		return false
	case who == Flowless || s.suspect:
		// The demand is a lower bound, and a measured fall makes up for its margin.
		return s.demand > 1 || (s.health >= Impaired && s.demand > congestion.NearlyFull)
	case who == FewNetworks:
		// A real overload of this size makes the baseline traffic collapse. A smaller drop suggests
		// that the stated capacity is too low, so it needs further evidence.
		var confirmed bool
		switch s.health {
		case Collapsed:
			confirmed = true
		case Impaired:
			confirmed = s.dozens
		case Unmeasured:
			confirmed = s.novel || s.dozens
		default: // Pending, Rising and Healthy do not confirm an overload.
		}
		return confirmed && s.proven > congestion.TransferMargin
	}
	forced := (s.health == Pending || s.unresponsive) && s.proven > congestion.TransferMargin
	novelAndUnmeasured := s.health <= Pending && s.novel
	unlikeACrowd := forced || s.offered > congestion.UnconfirmedMargin || novelAndUnmeasured
	confirmed := s.health >= Impaired || unlikeACrowd
	return confirmed && s.demand > congestion.CrowdMargin
}

// harm is how well an overload is established.
type harm uint8

const (
	harmless    harm = iota
	assumedHarm      // only an assumed capacity is exceeded
	provenHarm       // a stated or measured one is, or a collapse confirms the assumed one
)

// action is what becomes of traffic that someone may want.
type action uint8

const (
	leave action = iota
	limit
	discard
)

// actionFor chooses the action. Harm does not prove hostility, and a limit at the free capacity is the cheaper mistake: it wastes
// nothing of the line, and drops nothing after the flood. Expendable says that no legitimate connection needs the matched packets.
func actionFor(h harm, who Senders, expendable bool) action {
	switch {
	case h == harmless:
		return leave
	case h == provenHarm && who == Flowless && expendable:
		return discard
	}
	return limit
}
