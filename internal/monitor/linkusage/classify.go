package linkusage

import (
	"fmt"
	"math/bits"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	ledger "github.com/tidegate/tidegate/policy/links"
)

// These thresholds are in bytes per day.
const (
	// inUseBytes corresponds to an average of 1 kbit/s. A link that sends this much on behalf of
	// its customer is in use.
	inUseBytes = 1000 / 8 * 86400
	// detectableBytes corresponds to an average of 10 kbit/s. A link that could send this much
	// without being sampled is not classified as clean.
	detectableBytes = 10 * inUseBytes
	// maxRoutingBytes corresponds to an average of 50 kbit/s, and is the limit for routing
	// protocols and ICMP. BFD with an interval of 20 ms needs about half of it.
	maxRoutingBytes = 50 * inUseBytes
	// floodBytes corresponds to an average of 1 Mbit/s. Unanswered inbound traffic above this rate
	// may be a flood.
	floodBytes = 1000 * inUseBytes
)

const (
	// minSamples is the number of samples that are needed as evidence of use, because a single
	// sample may represent many packets or just one.
	minSamples = 3
	// strayPackets is the number of packets that even an unused address sends on some days.
	strayPackets = 100
	// maxShortPacket is the maximum size in bytes of an RST or a SYN-ACK, including its Ethernet
	// header. A link receives such packets when others spoof its address.
	maxShortPacket = 100
	// longestPacket is the size in bytes that is assumed for packets that were not sampled.
	longestPacket = 1500
	// backgroundPackets is the number of packets per day that an unused address may receive. An
	// upload of 10 kbit/s causes more acknowledgements than this.
	backgroundPackets = 20_000
	// floodFactor is the ratio of other inbound traffic to answers (inbound data that suggests use
	// of the link) above which a link counts as flooded.
	floodFactor = 10
	// minAnswerHours is the number of hours of a day in which a link must receive answers to its
	// own traffic to count as in use. Attacks that look like such answers last for less time.
	minAnswerHours = 3
	// Inbound traffic above floodBytes counts as use only if it lasts for sustainedHours of a day,
	// or if the link was active on recurringDays recent days.
	sustainedHours, recurringDays = 18, 3
	// A router has a gap in its export if it averages at least busyRouterSamples samples per hour,
	// and some hour has less than 1/gapFactor of that average.
	busyRouterSamples, gapFactor = 20, 50
	maxServices                  = 5
)

// These are the reasons why the use of a link on a day is unknown.
const (
	// ExporterSilent means that the link's router did not export flows for the whole day.
	ExporterSilent = "exporter_silent"
	// QuietCustomer means that the customer had less than half of its baseline traffic, or almost
	// none, as on a holiday or on an idle backup line.
	QuietCustomer = "quiet_customer"
	// NoFlows means that flows are missing for the day or the customer, or that too few days are
	// known to compute a baseline.
	NoFlows = "no_flows"
	// LowSampling means that so few packets are sampled that the link may have sent 10 kbit/s
	// without being seen.
	LowSampling = "low_sampling"
	// UnknownSampling means that the link's router does not report its sampling rate.
	UnknownSampling = "unknown_sampling"
	// LittleTraffic means that the link sent traffic, but too little to count as use.
	LittleTraffic = "little_traffic"
	// OtherInterface means that the link's traffic entered through another interface than the
	// inventory specifies. Its address may also have been spoofed.
	OtherInterface = "other_interface"
	// WrongInterface means that a day in the last two weeks had the reason OtherInterface, and that
	// the link's traffic was not seen on the inventory's interface on this day.
	WrongInterface = "wrong_interface"
	// OneWay means that the link received answers, although it was not seen sending.
	OneWay = "one_way"
	// SeveralLinks means that the link's own interface is not sampled, and that the customer has
	// other links.
	SeveralLinks = "several_links"
	// NoFamily means that the store has too little other traffic of the customer in the link's
	// address family.
	NoFamily = "no_family"
	// DamagedFile means that a flow file of the day cannot be read.
	DamagedFile = "damaged_file"
	// TooManyFlows means that a query's result was truncated.
	TooManyFlows = "too_many_flows"
)

// linkHistory summarises the ledger's entries for a link on the preceding days.
type linkHistory struct {
	// unseen is the number of consecutive preceding days on which the link was clean, or unknown
	// only because of low sampling.
	unseen int
	// elsewhere is true if the link's traffic recently entered through another interface than the
	// inventory specifies.
	elsewhere bool
	seenAt    string // description of that other interface
	// inbound is the number of recent days on which the link sent traffic or received apparent
	// answers.
	inbound int
}

// dayClassifier holds the data from which the links' use on one day is classified.
type dayClassifier struct {
	*dayStats
	history     *trafficHistory
	linkHistory func(*link) linkHistory
	// all holds the sampling rate of all routers combined.
	all    routerSamples
	anyGap bool // anyGap is true if some router did not export flows for the whole day.
}

// classifyDay returns the ledger report for a day. It lists the links that sent traffic and, once
// the day is complete, the links whose use is unknown.
func classifyDay(n *network, d *dayStats, u *trafficHistory, past func(*link) linkHistory) ledger.Report {
	j := &dayClassifier{dayStats: d, history: u, linkHistory: past}
	for _, r := range d.routers {
		j.all.rate = max(j.all.rate, r.rate)
		j.all.unrated = j.all.unrated || r.unrated
		j.anyGap = j.anyGap || r.hasGap()
	}
	for at := range u.entered {
		j.anyGap = j.anyGap || d.routers[at.Router] == nil && u.enteredOn(d.day-1, at) > 0
	}
	r := ledger.Report{Day: d.day, Over: d.isComplete(), Strays: d.unregisteredSenders()}
	if rate := j.all.rate; rate > 1 && r.Over {
		r.Note = fmt.Sprintf("one packet in %d is sampled: it may have sent up to %d packets a day unseen (95 %% confidence)", rate, 3*rate)
	}
	for _, l := range n.links {
		use, why := j.classifyLink(l)
		if use == nil && why == "" && r.Over {
			why = j.unknownReason(l)
		}
		switch {
		case use != nil:
			r.Sending = append(r.Sending, *use)
		case why != "" && r.Over:
			r.Unknown = append(r.Unknown, ledger.Unknown{Prefix: l.prefix, Why: why})
		}
	}
	return r
}

// classifyLink evaluates the traffic that was seen for a link. If the link is in use, it returns
// the ledger entry for that use. If the traffic is inconclusive, it returns the reason instead. If
// both results are empty, the traffic shows no sign of use.
func (j *dayClassifier) classifyLink(l *link) (*ledger.Use, string) {
	t := j.links[l.prefix]
	if t == nil {
		return nil, ""
	}
	exit := j.exitInterface(l)
	ownTally, otherTally, busiest := t.splitByInterface(l, exit)
	own := ownTally.usage()
	other := otherTally.usage()
	in := t.inboundBytes()
	if own.active {
		return own.ledgerUse(l), ""
	}
	answers := usage{services: t.answers, unrated: j.all.unrated}
	for _, s := range t.answers {
		answers.trafficSum = answers.plus(s)
	}
	blind := !j.isInterfaceSampled(l) && exit == routerInterface{}
	receivesTraffic := answers.packets > strayPackets || t.arrived > backgroundPackets || bits.OnesCount32(t.flooded) >= minAnswerHours
	if blind {
		if use := j.inferUse(l, t, answers, busiest); use != nil {
			return use, ""
		}
	}
	switch {
	case other.active, other.bytes >= inUseBytes/10 && other.samples >= minSamples:
		return nil, withDetail(OtherInterface, interfaceText(busiest))
	case blind && receivesTraffic:
		return nil, OneWay
	case own.overLimit, other.overLimit:
		return nil, ledger.OverLimit
	case in >= detectableBytes+2*ownTally.all.bytes, j.hasSustainedAnswers(l, t, answers):
		// The inbound threshold allows for twice the link's own traffic, because exempt traffic
		// between the link's two ends also counts as inbound.
		return nil, ledger.Receiving
	case own.packets > strayPackets:
		return nil, LittleTraffic
	}
	return nil, ""
}

// splitByInterface divides the traffic from the link's address by ingress interface. The result own
// is the traffic that entered through one of the customer's interfaces or through the argument
// exit. The result other is the rest, whose source may be spoofed, and busiest is the interface
// through which most of the rest entered.
func (t *linkTraffic) splitByInterface(l *link, exit routerInterface) (own, other *tally, busiest routerInterface) {
	own, other = newTally(), newTally()
	most := uint64(0)
	for at, s := range t.sent {
		if l.customer.hasInterface(at) || at == exit && exit != (routerInterface{}) {
			own.merge(s)
			continue
		}
		other.merge(s)
		if s.all.bytes > most {
			busiest, most = at, s.all.bytes
		}
	}
	return own, other, busiest
}

// inferUse infers the use of a link whose interface is not sampled or not identified, from the
// traffic that was seen elsewhere. It returns nil if there is no evidence of use.
func (j *dayClassifier) inferUse(l *link, t *linkTraffic, answers usage, busiest routerInterface) *ledger.Use {
	sustained := j.hasSustainedAnswers(l, t, answers)
	if sent := t.sent[busiest]; sent != nil {
		// The packets must be long and answered to count. Spoofed packets that provoke replies are
		// short, and long spoofed packets get no replies.
		u := sent.usage()
		longAndAnswered := u.bytes > maxShortPacket*u.packets && t.arrived > max(backgroundPackets, u.packets/10)
		if u.active && (sustained || longAndAnswered) {
			return u.ledgerUse(l)
		}
	}
	if !sustained {
		return nil
	}
	use := answers.ledgerUse(l)
	if at := t.byRouter()[l.iface.Router]; at.bytes > 0 {
		// Other routers on the path may have sampled the same packets.
		use.Bytes = min(use.Bytes, at.bytes)
	}
	if use.Basis == "" {
		use.Basis = ledger.Inbound
	}
	return use
}

// hasSustainedAnswers reports whether a link received enough answers, meaning inbound data that
// suggests use, in a pattern that a flood does not explain.
func (j *dayClassifier) hasSustainedAnswers(l *link, t *linkTraffic, answers usage) bool {
	hours := uint64(bits.OnesCount32(t.answered))
	if answers.bytes < inUseBytes || answers.samples < minSamples || hours < minAnswerHours {
		return false
	}
	return answers.bytes/hours < floodBytes/hoursOfDay || hours >= sustainedHours || j.linkHistory(l).inbound >= recurringDays
}

// interfaceText describes an interface for a note in the ledger. The names come from exporters, so
// they are truncated and escaped.
func interfaceText(at routerInterface) string {
	if at.Interface == "" {
		return ""
	}
	return strings.Trim(strconv.QuoteToASCII(fmt.Sprintf("interface %.48s of %.48s", at.Interface, at.Router)), `"`)
}

// isInterfaceSampled reports whether the store has flows that entered through the link's own
// interface, on this day or an earlier one.
func (j *dayClassifier) isInterfaceSampled(l *link) bool {
	if l.iface == (routerInterface{}) {
		return false
	}
	_, today := j.entered[l.iface]
	return today || j.history.entered[l.iface] != nil
}

// isFamilyRecorded reports whether the store has traffic of the link's customer in the link's
// address family. Routers export each family separately for each interface.
func (j *dayClassifier) isFamilyRecorded(l *link) bool {
	v := j.family[familyOf(l.prefix.Addr())]
	if !j.isInterfaceSampled(l) {
		return v.received[l.customer.id] >= inUseBytes
	}
	return v.nonLinkBytes(l.iface) >= inUseBytes && !v.routers[l.iface.Router].hasGap()
}

// confirmsInterface reports whether at least minSamples sampled packets from the link, such as BGP
// or BFD, entered through one of its customer's interfaces.
func (j *dayClassifier) confirmsInterface(l *link) bool {
	samples := uint64(0)
	if t := j.links[l.prefix]; t != nil {
		for at, s := range t.sent {
			if l.customer.hasInterface(at) {
				samples += s.all.samples
			}
		}
	}
	return samples >= minSamples
}

// unknownReason returns the reason why a link without observed use may still have been in use. It
// returns "" if the link counts as clean.
func (j *dayClassifier) unknownReason(l *link) string {
	switch {
	case j.truncated:
		return TooManyFlows
	case j.damage != nil:
		return DamagedFile
	case j.missing, j.uncounted.OverlapsPrefix(l.prefix):
		return NoFlows
	}
	before := j.linkHistory(l)
	if before.elsewhere && !j.confirmsInterface(l) {
		return withDetail(WrongInterface, before.seenAt)
	}
	// If the link's interface is not sampled, answers may have entered through any router.
	of, silent := j.all, j.anyGap
	bytes := j.received[l.customer.id]
	usually := uint64(0)
	known := false
	if j.isInterfaceSampled(l) {
		if r := j.routers[l.iface.Router]; r != nil {
			of, silent = *r, r.hasGap()
		} else {
			silent = true
		}
		bytes = j.nonLinkBytes(l.iface)
		usually, known = j.history.baseline(j.dayStats.day, j.history.entered[l.iface])
	} else {
		if len(l.customer.interfaces) > 1 {
			return withDetail(SeveralLinks, interfaceText(j.exitInterface(l)))
		}
		usually, known = j.history.baseline(j.dayStats.day, j.history.received[l.customer.id])
	}
	switch {
	case silent:
		return ExporterSilent
	case !known:
		return NoFlows
	case of.unrated:
		return UnknownSampling
	case bytes < max(usually/2, detectableBytes):
		return QuietCustomer
	case !j.isFamilyRecorded(l):
		return NoFamily
	case 3*of.rate*longestPacket/uint64(1+before.unseen) >= detectableBytes:
		// If no packet was sampled, then with 95 % confidence the link sent fewer packets than 3
		// times the sampling rate. Even that many could amount to detectableBytes per day.
		return LowSampling
	}
	return ""
}

// hasGap reports whether the router failed to export flows for the whole day or for some hour of
// it.
func (r *routerSamples) hasGap() bool {
	total := uint64(0)
	for _, n := range r.samples {
		total += n
	}
	mean := total / hoursOfDay
	return total == 0 || mean >= busyRouterSamples && slices.Min(r.samples[:])*gapFactor < mean
}

// unregisteredSenders returns the addresses in link blocks that send traffic but belong to no link
// of the inventory. A filter on the block would cut them off.
func (d *dayStats) unregisteredSenders() []netip.Prefix {
	var found []netip.Prefix
	for a, bytes := range d.strays {
		if bytes >= inUseBytes {
			found = append(found, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	slices.SortFunc(found, netip.Prefix.Compare)
	return found[:min(len(found), ledger.MaxStrays)]
}
