package linkusage

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
	ledger "github.com/tidegate/tidegate/policy/links"
)

// These are the bits of the TCP flags.
const fin, syn, rst, psh, ack = 1, 2, 4, 8, 16

// maxPerACK is the maximum number of data packets that one acknowledgement is assumed to cover. A
// flood outnumbers its victim's replies by more than this.
const maxPerACK = 100

// packetClass distinguishes a link's own traffic from its replies to scans and floods. Both can
// consist of short TCP packets.
type packetClass uint8

const (
	payload         packetClass = iota
	acknowledgement             // short packets of a TCP connection
	refusal                     // lone RSTs and SYN-ACKs
	// shortTCP is the class of short TCP packets that neither their flags nor inbound data classify
	// further.
	shortTCP
)

// classifyPackets returns the class of the packets in a row of traffic from a link. The argument
// answered is true if data of the same service arrived during that hour.
func classifyPackets(r *flow.Row, s service, answered bool) packetClass {
	if s.protocol != tcp || r.Bytes > maxShortPacket*r.Packets || s.purpose() == forLink {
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

// tally accumulates a day's traffic from a link's addresses by service and class.
type tally struct {
	all     trafficSum
	rows    map[tallyKey]trafficSum
	inbound uint64 // bytes received in the same conversations
	unrated bool   // true if a sampling rate is unknown
}

type tallyKey struct {
	service
	class packetClass
}

func newTally() *tally { return &tally{rows: make(map[tallyKey]trafficSum)} }

// add counts a row of traffic from the link. The argument data is the inbound traffic of the same
// service during that hour.
func (t *tally) add(r *flow.Row, s service, data trafficSum) {
	answered := data.packets > 0 && data.packets <= maxPerACK*r.Packets
	k := tallyKey{s, classifyPackets(r, s, answered)}
	t.all = t.all.plus(trafficSumOf(r))
	t.rows[k] = t.rows[k].plus(trafficSumOf(r))
	t.unrated = t.unrated || r.Rate == 0
	if answered && k.class != refusal && s.purpose() == forCustomer {
		t.inbound += data.bytes
	}
}

func (t *tally) merge(o *tally) {
	t.all = t.all.plus(o.all)
	t.inbound += o.inbound
	t.unrated = t.unrated || o.unrated
	for k, v := range o.rows {
		t.rows[k] = t.rows[k].plus(v)
	}
}

// usage is the part of a tally that counts as use after the exemptions are applied.
type usage struct {
	trafficSum // traffic on behalf of the customer
	services   map[service]trafficSum
	active     bool // true if the link counts as in use
	// overLimit is true if exempt traffic exceeds its volume limit.
	overLimit bool
	unrated   bool
}

// usage returns the traffic that counts as use. It exempts routing, management and other expected
// traffic, each up to its volume limit.
func (t *tally) usage() usage {
	var byPurpose [purposes]uint64
	var byClass [shortTCP + 1]uint64
	for k, v := range t.rows {
		byClass[k.class] += v.bytes
		if k.class == payload {
			byPurpose[k.purpose()] += v.bytes
		}
	}
	counts := [purposes]bool{forCustomer: true, forManagement: byPurpose[forManagement] >= detectableBytes, forRouter: byPurpose[forRouter] >= inUseBytes}
	// Smaller volumes may come from scanners that complete a handshake.
	transfer := byClass[acknowledgement]+t.inbound >= inUseBytes
	u := usage{
		services: make(map[service]trafficSum), unrated: t.unrated,
		overLimit: byPurpose[forLink] >= maxRoutingBytes || byClass[refusal] >= detectableBytes || byClass[shortTCP] >= inUseBytes,
	}
	for k, v := range t.rows {
		countedPayload := k.class == payload && counts[k.purpose()]
		countedACKs := k.class == acknowledgement && transfer
		if countedPayload || countedACKs {
			u.trafficSum = u.plus(v)
			u.services[k.service] = u.services[k.service].plus(v)
		}
	}
	u.active = u.bytes+t.inbound >= inUseBytes && u.samples >= minSamples
	return u
}

// ledgerUse returns the ledger entry for link l, with up to maxServices services, largest first.
func (u usage) ledgerUse(l *link) *ledger.Use {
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
