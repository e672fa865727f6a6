package linkusage

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
	ledger "github.com/tidegate/tidegate/policy/links"
)

// TCP flags.
const fin, syn, rst, psh, ack = 1, 2, 4, 8, 16

// maxPerACK is the most data packets that one acknowledgement covers. A flood outnumbers its victim's replies by more.
const maxPerACK = 100

// class tells replies to scans and floods from a link's own traffic. Both can consist of short TCP packets.
type class uint8

const (
	payload         class = iota
	acknowledgement       // short TCP packets of an established connection
	refusal               // lone RSTs and SYN-ACKs
	shortTCP              // without flags or inbound data that would tell
)

// classify returns the class of traffic from a link. Answered says that data of the same service came in during that hour.
func classify(r *flow.Row, s service, answered bool) class {
	if s.protocol != tcp || r.Bytes > shortPacket*r.Packets || s.purpose() == forLink {
		return payload
	}
	resetSize := [families]uint64{46, 60}[familyOf(r.Source)] // includes Ethernet padding
	isClient := s.port != 0 && !s.onLink
	switch flags := r.TCPFlags & (fin | syn | rst | psh | ack); {
	case flags&^ack == rst, flags&^rst == syn|ack:
		return refusal
	case isClient && (flags != 0 || r.Bytes > resetSize*r.Packets):
		return payload
	case flags&ack != 0, answered:
		return acknowledgement
	}
	return shortTCP
}

// tally is a day's traffic from a link address.
type tally struct {
	all     sum
	rows    map[tallyKey]sum
	inbound uint64 // bytes received in the same conversations
	unrated bool   // a sampling rate is unknown
}

type tallyKey struct {
	service
	class class
}

func newTally() *tally { return &tally{rows: make(map[tallyKey]sum)} }

// add counts a row. Data is what came in for the same service during that hour.
func (t *tally) add(r *flow.Row, s service, data sum) {
	answered := data.packets > 0 && data.packets <= maxPerACK*r.Packets
	k := tallyKey{s, classify(r, s, answered)}
	t.all = t.all.plus(sumOf(r))
	t.rows[k] = t.rows[k].plus(sumOf(r))
	t.unrated = t.unrated || r.Rate == 0
	if answered && k.class != refusal && s.purpose() == forCustomer {
		t.inbound += data.bytes
	}
}

func (t *tally) merge(o *tally) {
	t.all = t.all.plus(o.all)
	t.inbound = t.inbound + o.inbound
	t.unrated = t.unrated || o.unrated
	for k, v := range o.rows {
		t.rows[k] = t.rows[k].plus(v)
	}
}

// usage is a tally after the exemptions.
type usage struct {
	sum       // the customer's traffic
	services  map[service]sum
	active    bool // it is enough to call the link in use
	overLimit bool // exempt traffic exceeds its volume limit
	unrated   bool
}

// usage applies the exemptions, each up to its volume limit.
func (t *tally) usage() usage {
	var byPurpose [purposes]uint64
	var byClass [shortTCP + 1]uint64
	for k, v := range t.rows {
		byClass[k.class] += v.bytes
		if k.class == payload {
			byPurpose[k.purpose()] += v.bytes
		}
	}
	counts := [purposes]bool{forCustomer: true, forManagement: byPurpose[forManagement] >= found, forRouter: byPurpose[forRouter] >= inUse}
	transfer := byClass[acknowledgement]+t.inbound >= inUse // less may be scanners that complete a handshake
	u := usage{
		services: make(map[service]sum), unrated: t.unrated,
		overLimit: byPurpose[forLink] >= maxRouting || byClass[refusal] >= found || byClass[shortTCP] >= inUse,
	}
	for k, v := range t.rows {
		countedPayload := k.class == payload && counts[k.purpose()]
		countedACKs := k.class == acknowledgement && transfer
		if countedPayload || countedACKs {
			u.sum = u.plus(v)
			u.services[k.service] = u.services[k.service].plus(v)
		}
	}
	u.active = u.bytes+t.inbound >= inUse && u.samples >= fewestSamples
	return u
}

// use returns the ledger entry, with the largest services first.
func (u usage) use(l *link) *ledger.Use {
	out := &ledger.Use{Prefix: l.prefix, Bytes: u.bytes}
	if u.unrated {
		out.Basis = ledger.Unscaled
	}
	services := slices.SortedFunc(maps.Keys(u.services), func(a, b service) int {
		return cmp.Or(cmp.Compare(u.services[b].bytes, u.services[a].bytes), cmp.Compare(a.String(), b.String()))
	})
	for _, s := range services[:min(len(services), maxServices)] {
		out.Services = append(out.Services, s.String())
	}
	return out
}
