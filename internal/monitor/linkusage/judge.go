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

// What counts, in octets a day.
const (
	// inUse is 1 kbit/s on average. A link that sends more for its customer is in use.
	inUse = 1000 / 8 * 86400
	// found is 10 kbit/s on average. A link that may send as much without being seen is not called clean.
	found = 10 * inUse
	// maxRouting is 50 kbit/s on average: the limit for routing protocols and ICMP. BFD with an interval of 20 ms needs about half of it.
	maxRouting = 50 * inUse
	// floodRate is 1 Mbit/s. Unanswered inbound traffic above it may be a flood.
	floodRate = 1000 * inUse
)

const (
	// fewestSamples make a use: one sampled packet stands for many, or for one.
	fewestSamples = 3
	// strayPackets are sent by each address on some days.
	strayPackets = 100
	// shortPacket is the most octets that a RST or a SYN-ACK has, with its Ethernet header: what a link gets when others forge its address.
	shortPacket = 100
	// longestPacket bounds what packets that were not sampled may hold.
	longestPacket = 1500
	// fewArrive is how many packets a day come to an address that nobody uses. An upload of 10 kbit/s is acknowledged by more.
	fewArrive = 20_000
	// floodFactor is how much more than answers comes in while a link is flooded.
	floodFactor = 10
	// spreadHours is in how many hours answers come to a link that is in use. Attacks that look like answers are shorter.
	spreadHours = 3
	// Inbound traffic above floodRate is use only if it lasts sustainedHours of a day, or came on recurringDays before.
	sustainedHours, recurringDays = 18, 3
	// A router that samples so many packets an hour on average, and less than one in silentPart of that in some hour, did not report then.
	busyRouter, silentPart = 20, 50
	maxServices            = 5
)

// Why nothing can be said of a link for a day.
const (
	ExporterSilent  = "exporter_silent"  // its router did not report throughout
	QuietCustomer   = "quiet_customer"   // the customer sent less than half of its usual traffic over it: a holiday, an idle backup
	NoFlows         = "no_flows"         // no flow records tell of its customer, or not for long enough to know what is usual
	LowSampling     = "low_sampling"     // so few packets are sampled that it may have sent 10 kbit/s unseen
	UnknownSampling = "unknown_sampling" // its router does not say how many packets it samples
	LittleTraffic   = "little_traffic"   // it sent something, but too little to call it use
	OtherInterface  = "other_interface"  // it sent by another interface than the inventory has; or others forged its address
	WrongInterface  = "wrong_interface"  // it did so in the last two weeks, and nothing of it came in by the one that the inventory has
	OneWay          = "one_way"          // answers came to it, though it was not seen sending
	SeveralLinks    = "several_links"    // only outside interfaces are sampled, and the customer has other links
	NoFamily        = "no_family"        // the customer has no other traffic of the link's address family in the store
	DamagedFile     = "damaged_file"     // a flow file of that day cannot be read
	TooManyFlows    = "too_many_flows"   // stores had more to say than was read
)

// past is what the ledger knows of a link.
type past struct {
	unseen    int    // on how many days in a row before it may only have sent what sampling missed
	elsewhere bool   // it sent by another interface lately
	seenAt    string // that interface
	inbound   int    // recent days on which it sent, or received what looks like answers
}

// judgement is what a day is judged by.
type judgement struct {
	*day
	usual  *usual
	past   func(*link) past
	all    reports // of all routers together
	silent bool    // one of them did not report throughout
}

// judge says which links sent on a day.
func judge(n *network, d *day, u *usual, past func(*link) past) ledger.Report {
	j := &judgement{day: d, usual: u, past: past}
	for _, r := range d.routers {
		j.all.rate = max(j.all.rate, r.rate)
		j.all.unrated = j.all.unrated || r.unrated
		j.silent = j.silent || r.silent()
	}
	for at := range u.entered {
		j.silent = j.silent || d.routers[at.Router] == nil && u.on(d.day-1, at) > 0
	}
	r := ledger.Report{Day: d.day, Over: d.over(), Strays: d.unregistered()}
	if rate := j.all.rate; rate > 1 && r.Over {
		r.Note = fmt.Sprintf("one packet in %d is sampled: it may have sent up to %d packets a day unseen (95 %% confidence)", rate, 3*rate)
	}
	for _, l := range n.links {
		use, why := j.verdict(l)
		if use == nil && why == "" && r.Over {
			why = j.doubt(l)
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

// verdict judges what was seen of a link: that it is in use, or why it may be. Neither: nothing speaks for it.
func (j *judgement) verdict(l *link) (*ledger.Use, string) {
	t := j.links[l.prefix]
	if t == nil {
		return nil, ""
	}
	exit := j.exit(l)
	ownTally, otherTally, busiest := t.split(l, exit)
	own := ownTally.usage()
	other := otherTally.usage()
	in := t.inbound()
	if own.active {
		return own.use(l), ""
	}
	answers := usage{services: t.answers, unrated: j.all.unrated}
	for _, s := range t.answers {
		answers.sum = answers.plus(s)
	}
	blind := !j.seesOwn(l) && exit == place{}
	receivesTraffic := answers.packets > strayPackets || t.arrived > fewArrive || bits.OnesCount32(t.flooded) >= spreadHours
	if blind {
		if use := j.blindUse(l, t, answers, busiest); use != nil {
			return use, ""
		}
	}
	switch {
	case other.active, other.bytes >= inUse/10 && other.samples >= fewestSamples:
		return nil, detailed(OtherInterface, placeText(busiest))
	case blind && receivesTraffic:
		return nil, OneWay
	case own.overLimit, other.overLimit:
		return nil, ledger.OverLimit
	case in >= found+2*ownTally.all.bytes, j.sustained(l, t, answers): // exempt traffic between the link's two ends also arrives there
		return nil, ledger.Receiving
	case own.packets > strayPackets:
		return nil, LittleTraffic
	}
	return nil, ""
}

// split separates what entered by the customer's interfaces from the rest, whose source may be forged. Busiest is where most of the rest entered.
func (t *traffic) split(l *link, exit place) (own, other *tally, busiest place) {
	own, other = newTally(), newTally()
	most := uint64(0)
	for at, s := range t.sent {
		if l.customer.has(at) || at == exit && exit != (place{}) {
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

// blindUse finds the use of a link whose interface is not sampled, or not identified; nil: there is none.
func (j *judgement) blindUse(l *link, t *traffic, answers usage, busiest place) *ledger.Use {
	sustained := j.sustained(l, t, answers)
	if sent := t.sent[busiest]; sent != nil {
		// Forged packets are short where they provoke replies, and long ones get none.
		u := sent.usage()
		longAndAnswered := u.bytes > shortPacket*u.packets && t.arrived > max(fewArrive, u.packets/10)
		if u.active && (sustained || longAndAnswered) {
			return u.use(l)
		}
	}
	if !sustained {
		return nil
	}
	use := answers.use(l)
	if at := t.byRouter()[l.place.Router]; at.bytes > 0 {
		use.Bytes = min(use.Bytes, at.bytes) // routers before it may have sampled the same packets
	}
	if use.Basis == "" {
		use.Basis = ledger.Inbound
	}
	return use
}

// sustained reports whether answers came to a link in a way that a flood does not explain.
func (j *judgement) sustained(l *link, t *traffic, answers usage) bool {
	hours := uint64(bits.OnesCount32(t.answered))
	if answers.bytes < inUse || answers.samples < fewestSamples || hours < spreadHours {
		return false
	}
	return answers.bytes/hours < floodRate/hoursOfDay || hours >= sustainedHours || j.past(l).inbound >= recurringDays
}

// placeText names an interface for a note. Exporters choose the names, so they are clipped and escaped.
func placeText(at place) string {
	if at.Interface == "" {
		return ""
	}
	return strings.Trim(strconv.QuoteToASCII(fmt.Sprintf("interface %.48s of %.48s", at.Interface, at.Router)), `"`)
}

// seesOwn reports whether the flows are recorded that enter by the link's own interface.
func (j *judgement) seesOwn(l *link) bool {
	if l.place == (place{}) {
		return false
	}
	_, today := j.entered[l.place]
	return today || j.usual.entered[l.place] != nil
}

// seesFamily reports whether the link's address family is recorded for its customer. Routers export each family separately, per interface.
func (j *judgement) seesFamily(l *link) bool {
	v := j.family[familyOf(l.prefix.Addr())]
	if !j.seesOwn(l) {
		return v.received[l.customer.id] >= inUse
	}
	return v.other(l.place) >= inUse && !v.routers[l.place.Router].silent()
}

// provesPlace reports whether something of a link, such as its BGP or BFD, came in where the inventory has it.
func (j *judgement) provesPlace(l *link) bool {
	samples := uint64(0)
	if t := j.links[l.prefix]; t != nil {
		for at, s := range t.sent {
			if l.customer.has(at) {
				samples += s.all.samples
			}
		}
	}
	return samples >= fewestSamples
}

// doubt says why a link of which nothing was seen may have been in use all the same. Empty: it was not.
func (j *judgement) doubt(l *link) string {
	switch {
	case j.cut:
		return TooManyFlows
	case j.damage != nil:
		return DamagedFile
	case j.missing, j.uncounted.OverlapsPrefix(l.prefix):
		return NoFlows
	}
	before := j.past(l)
	if before.elsewhere && !j.provesPlace(l) {
		return detailed(WrongInterface, before.seenAt)
	}
	of, silent := j.all, j.silent // answers may have come in by any router
	bytes := j.received[l.customer.id]
	usually := uint64(0)
	known := false
	if j.seesOwn(l) {
		if r := j.routers[l.place.Router]; r != nil {
			of, silent = *r, r.silent()
		} else {
			silent = true
		}
		bytes = j.other(l.place)
		usually, known = j.usual.before(j.day.day, j.usual.entered[l.place])
	} else {
		if len(l.customer.places) > 1 {
			return detailed(SeveralLinks, placeText(j.exit(l)))
		}
		usually, known = j.usual.before(j.day.day, j.usual.received[l.customer.id])
	}
	switch {
	case silent:
		return ExporterSilent
	case !known:
		return NoFlows
	case of.unrated:
		return UnknownSampling
	case bytes < max(usually/2, found):
		return QuietCustomer
	case !j.seesFamily(l):
		return NoFamily
	case 3*of.rate*longestPacket/uint64(1+before.unseen) >= found: // if none is sampled, fewer than 3 times the rate were sent, with 95 %
		return LowSampling
	}
	return ""
}

// silent reports whether a router did not report throughout the day.
func (r *reports) silent() bool {
	total := uint64(0)
	for _, n := range r.samples {
		total += n
	}
	mean := total / hoursOfDay
	return total == 0 || mean >= busyRouter && slices.Min(r.samples[:])*silentPart < mean
}

// unregistered returns the addresses that send from the blocks of links and belong to no link of the inventory. A filter would cut them off.
func (d *day) unregistered() []netip.Prefix {
	var found []netip.Prefix
	for a, bytes := range d.strays {
		if bytes >= inUse {
			found = append(found, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	slices.SortFunc(found, netip.Prefix.Compare)
	return found[:min(len(found), ledger.MaxStrays)]
}
