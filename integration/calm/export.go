package main

import (
	"encoding/binary"
	"slices"
	"time"
)

const (
	firstRouter     = 192<<24 | 2<<8 | 11 // 192.0.2.11
	activeTimeout   = 60 * time.Second
	inactiveTimeout = 15 * time.Second
	// flushThreshold is the body size in bytes above which a datagram is sent. At this size, one
	// more sample still fits the MTU.
	flushThreshold = 1280
)

// appendUint32s appends the values to b in network byte order.
func appendUint32s(b []byte, w ...uint32) []byte {
	for _, v := range w {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	return b
}

// cacheEntry is an entry of a router's flow cache.
type cacheEntry struct {
	fiveTuple
	flags          uint8
	bytes, packets uint32
	first, last    time.Time
}

// datagramSink receives a datagram that a router exported. It must not retain the datagram.
type datagramSink func(router uint32, datagram []byte, now time.Time)

// router simulates a flow exporter. It exports IPFIX if cache is not nil, and sFlow otherwise.
type router struct {
	address, sampling                        uint32
	boot                                     time.Time
	send                                     datagramSink
	cache                                    map[fiveTuple]*cacheEntry
	records                                  []*cacheEntry
	body, out                                []byte
	pendingRecords, datagrams, samples, sent uint32
}

// addSample adds a sampled packet to the IPFIX flow cache, or appends it to the pending datagram as
// an sFlow flow sample.
func (e *router) addSample(p packet, now time.Time) {
	if e.cache != nil {
		r := e.cache[p.fiveTuple]
		if r == nil {
			r = &cacheEntry{fiveTuple: p.fiveTuple, first: now}
			e.cache[p.fiveTuple] = r
			e.records = append(e.records, r)
		}
		r.flags |= p.flags
		r.bytes += uint32(p.length)
		r.packets++
		r.last = now
		return
	}
	var h [60]byte
	h[0] = 2     // destination MAC address
	h[6] = 2     // source MAC address
	h[12] = 8    // EtherType
	h[14] = 0x45 // IP version and header length
	h[22] = 58   // TTL
	h[23] = p.proto
	binary.BigEndian.PutUint16(h[16:], p.length)
	appendUint32s(h[:26], p.src, p.dst, uint32(p.sport)<<16|uint32(p.dport))
	if p.proto == tcp {
		h[46] = 0x50 // data offset
		h[47] = p.flags
		h[48] = 0xfa // window
	} else {
		binary.BigEndian.PutUint16(h[38:], p.length-20)
	}
	e.samples++
	// The flow sample begins with its type, length, sequence number and source.
	e.body = appendUint32s(e.body, 1, 116, e.samples, 1)
	// Then follow the sampling rate, pool, drops, input, output and number of records.
	e.body = appendUint32s(e.body, e.sampling, e.samples*e.sampling, 0, 1, 2, 1)
	// The raw header record has its type, length, protocol (Ethernet), frame length, stripped bytes
	// and header length.
	e.body = appendUint32s(e.body, 1, 76, 1, max(uint32(p.length)+18, 64), 4, 60)
	e.body = append(e.body, h[:]...)
	e.recordAdded(now)
}

// portCounters holds the counters of the router interface that faces a customer.
type portCounters struct {
	index, polls                     uint32
	speed, octets, packets, discards float64
}

// exportCounters appends an sFlow counter sample with the generic interface counters of p to the
// pending datagram.
func (e *router) exportCounters(p *portCounters, now time.Time) {
	p.polls++
	b := binary.BigEndian.AppendUint64(appendUint32s(e.body, 2, 108, p.polls, p.index, 1, 1, 88, p.index, 6), uint64(p.speed))
	b = binary.BigEndian.AppendUint64(appendUint32s(b, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0), uint64(p.octets))
	e.body = appendUint32s(b, uint32(uint64(p.packets)), 0, 0, uint32(uint64(p.discards)), 0, 0)
	e.recordAdded(now)
}

// exportExpiredFlows exports the IPFIX template, and the cached flows whose active or inactive
// timeout has passed.
func (e *router) exportExpiredFlows(now time.Time) {
	template := appendUint32s(nil, 256<<16|13)
	// Each pair is the ID of an information element and its length.
	for f := range slices.Chunk([]uint32{8, 4, 12, 4, 7, 2, 11, 2, 4, 1, 6, 1, 1, 4, 2, 4, 10, 4, 14, 4, 34, 4, 152, 8, 153, 8}, 2) {
		template = appendUint32s(template, f[0]<<16|f[1])
	}
	e.sendIPFIXSet(2, template, now)
	e.records = slices.DeleteFunc(e.records, func(r *cacheEntry) bool {
		if now.Sub(r.first) < activeTimeout && now.Sub(r.last) < inactiveTimeout {
			return false
		}
		b := append(appendUint32s(e.body, r.src, r.dst, uint32(r.sport)<<16|uint32(r.dport)), r.proto, r.flags)
		b = appendUint32s(b, r.bytes, r.packets, 1, 2, e.sampling)
		e.body = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(r.first.UnixMilli())), uint64(r.last.UnixMilli()))
		e.recordAdded(now)
		delete(e.cache, r.fiveTuple)
		return true
	})
}

// recordAdded counts a record that was appended to the pending datagram, and sends the datagram if
// it is full.
func (e *router) recordAdded(now time.Time) {
	e.pendingRecords++
	if len(e.body) > flushThreshold {
		e.flush(now)
	}
}

// flush sends the pending records, if there are any, as one sFlow or IPFIX datagram.
func (e *router) flush(now time.Time) {
	if e.pendingRecords == 0 {
		return
	}
	e.datagrams++
	if e.cache == nil {
		e.out = append(appendUint32s(e.out[:0], 5, 1, e.address, 0, e.datagrams, uint32(now.Sub(e.boot).Milliseconds()), e.pendingRecords), e.body...)
		e.send(e.address, e.out, now)
	} else {
		e.sendIPFIXSet(256, e.body, now)
	}
	e.sent += e.pendingRecords
	e.pendingRecords = 0
	e.body = e.body[:0]
}

// sendIPFIXSet sends an IPFIX message that consists of one set.
func (e *router) sendIPFIXSet(id uint32, body []byte, now time.Time) {
	e.out = append(appendUint32s(e.out[:0], 10<<16|uint32(20+len(body)), uint32(now.Unix()), e.sent, 1, id<<16|uint32(4+len(body))), body...)
	e.send(e.address, e.out, now)
}
