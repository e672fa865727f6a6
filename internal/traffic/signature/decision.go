package signature

import "github.com/tidegate/tidegate/internal/line/congestion"

// The decision about traffic that may be legitimate has two steps: isHarmful checks whether it
// harms the customer, and actionFor chooses the action that its kind of senders permits. Package
// detect checks afterwards whether the rule has helped.

// Senders classifies the sources of traffic by their behavior.
type Senders string

// The kinds of senders.
const (
	// FewNetworks means recurring flows from few networks: transfers, tunnels, or a few rented
	// attack servers.
	FewNetworks Senders = "few_networks"
	// ManyNetworks means recurring flows from many networks: a flash crowd, or bots.
	ManyNetworks Senders = "many_networks"
	// Flowless means that 5-tuples do not recur, so the packets belong to no conversation.
	Flowless Senders = "flowless"
)

// Health is the measured condition of the customer's baseline traffic while the new traffic is
// present.
type Health uint8

// The values of Health. The last two indicate harm, in increasing order.
const (
	// Unmeasured means that there is too little baseline traffic to measure.
	Unmeasured Health = iota
	// Pending means that the new traffic has only just begun, or that the baseline traffic seems
	// low but the drop is not proven.
	Pending
	// Rising means that the new traffic is still growing, as a flash crowd does, and that the
	// baseline traffic has not dropped so far.
	Rising
	// Healthy means that the baseline traffic has kept its rate for a while, or that the port has
	// free capacity.
	Healthy
	// Impaired means that the baseline traffic has dropped, or that the line is measured as
	// congested.
	Impaired
	// Collapsed means that the baseline traffic has dropped further, or loses more packets, than
	// legitimate load would cause.
	Collapsed
)

// bottleneckLoad describes the load on one bottleneck and the new traffic that contributes to it.
// Loads are in multiples of the bottleneck's capacity.
type bottleneckLoad struct {
	offered float64 // the sampled load
	proven  float64 // lower confidence bound of the load
	// demand is the new traffic plus the normal rate of the baseline traffic, but no less than the
	// field proven. TCP backs off during a flood, so the offered load understates the capacity that
	// is needed.
	demand float64
	health Health
	// novel is true if the new traffic is unlike every known service.
	novel       bool
	manySources bool // more senders than a transfer would have
	// suspect is true if the new traffic has a typical attack pattern, such as amplifier responses.
	suspect bool
	// unresponsive is true if the new traffic is novel and has no congestion control. Its rate is
	// then no evidence that the line can carry it.
	unresponsive bool
	// imitatesTCP is true if the new traffic is novel and comes from bots that only imitate TCP, and
	// no measurement shows that the line has room for it.
	imitatesTCP bool
}

// isHarmful reports whether new traffic overloads a bottleneck enough to need a rule. The more its
// senders resemble legitimate ones, the more evidence is required.
//
// Names such as loop/01 refer to examples in integration/defence/scenarios.
func isHarmful(senders Senders, s bottleneckLoad) bool {
	switch {
	case s.proven > congestion.UnconfirmedMargin:
		// Legitimate transfers stay below this load, so it needs no confirmation, whatever the
		// senders are.
		return true
	case s.offered < congestion.NearlyFull:
		// New traffic on a line with room is harmless, even if the baseline traffic drops beside
		// it, as when a lecture ends just as a backup starts (loop/26).
		return false
	case senders == Flowless || s.suspect:
		// Spoofed UDP may fill the line only together with the baseline traffic (loop/01). Suspect
		// traffic is included because the responses of a few amplifiers would otherwise pass for a
		// transfer (TestFloodFromFewAmplifiersIsLimited).
		//
		// The demand is a lower bound. A measured drop in the baseline traffic makes up for that
		// safety margin, so that a flood of about the line's capacity gets its rule sooner.
		return s.demand > 1 || (s.health >= Impaired && s.demand > congestion.NearlyFull)
	case senders == FewNetworks:
		// A real overload of this size makes the baseline traffic collapse. A smaller drop suggests
		// that the stated capacity is too low, so it needs further evidence. An example is a
		// download on a line that was upgraded (untidy/22).
		var confirmed bool
		switch s.health {
		case Collapsed:
			// A few rented servers starve the baseline traffic (loop/08).
			confirmed = true
		case Impaired:
			// Transfers also slow other traffic, but they have only a few senders.
			confirmed = s.manySources
		case Unmeasured:
			// No drop can be measured, so a few senders get a rule only if their traffic is unlike
			// every service.
			confirmed = s.novel || s.manySources
		default:
			// No drop is proven. Thin sampling can hide one, and baseline traffic that uses BBR
			// hardly shows one, so bots that are clearly not a transfer are limited anyway.
			confirmed = s.imitatesTCP
		}
		// Parallel TCP streams that use all available capacity stay below TransferMargin (loop/23).
		return confirmed && s.proven > congestion.TransferMargin
	}
	// The remaining senders are bots or a flash crowd. If they clearly overload the line, two cases
	// need no drop in the baseline traffic: traffic that has only just begun, and an unresponsive
	// flood such as GRE.
	forced := (s.health == Pending || s.unresponsive) && s.proven > congestion.TransferMargin
	// A sudden crowd that is unlike every known service needs no measured drop either. The health
	// value Rising is excluded, so that a growing crowd is not limited before its effect on the
	// baseline traffic is known.
	novelAndUnmeasured := s.health <= Pending && s.novel
	unlikeACrowd := forced || s.offered > congestion.UnconfirmedMargin || novelAndUnmeasured
	// A drop in the baseline traffic confirms the harm of bots that send little more than the line
	// carries (untidy/01), and of a crowd that overloads the line (loop/21).
	confirmed := s.health >= Impaired || unlikeACrowd
	return confirmed && s.demand > congestion.CrowdMargin
}

// harmLevel is the strength of the evidence that traffic overloads the customer.
type harmLevel uint8

const (
	harmless harmLevel = iota
	// assumedHarm means that the traffic exceeds only an assumed capacity.
	assumedHarm
	// provenHarm means that the traffic exceeds a stated or measured capacity, or that a collapse
	// of the baseline traffic confirms the assumed one.
	provenHarm
)

// action is the treatment of traffic that may be legitimate: no rule, a rate limit or a discard.
type action uint8

const (
	actionNone action = iota
	actionLimit
	actionDiscard
)

// actionFor returns the action for traffic with the given harm level and senders. Harm does not
// prove hostility, so it prefers a rate limit at the free capacity, which wastes no capacity and
// drops nothing after the flood. It discards only flowless traffic with proven harm that is
// expendable, meaning that no legitimate connection needs the matched packets.
func actionFor(h harmLevel, senders Senders, expendable bool) action {
	switch {
	case h == harmless:
		return actionNone
	case h == provenHarm && senders == Flowless && expendable:
		return actionDiscard
	}
	return actionLimit
}
