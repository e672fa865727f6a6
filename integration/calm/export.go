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
	fullDatagram    = 1280 // bytes; one more sample still fits the MTU
)

// words appends 32-bit words in network byte order.
func words(b []byte, w ...uint32) []byte {
	for _, v := range w {
		b = binary.BigEndian.AppendUint32(b, v)
	}
	return b
}

// cacheEntry is an entry of a router's flow cache.
type cacheEntry struct {
	tuple
	flags          uint8
	bytes, packets uint32
	first, last    time.Time
}

// sink takes a router's datagram, and must not keep it.
type sink func(router uint32, datagram []byte, now time.Time)

// router exports samples as sFlow, or as IPFIX if it has a cache.
type router struct {
	address, sampling           uint32
	boot                        time.Time
	send                        sink
	cache                       map[tuple]*cacheEntry
	records                     []*cacheEntry
	body, out                   []byte
	n, datagrams, samples, sent uint32
}

func (e *router) add(p packet, now time.Time) {
	if e.cache != nil {
		r := e.cache[p.tuple]
		if r == nil {
			r = &cacheEntry{tuple: p.tuple, first: now}
			e.cache[p.tuple] = r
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
	words(h[:26], p.src, p.dst, uint32(p.sport)<<16|uint32(p.dport))
	if p.proto == tcp {
		h[46] = 0x50 // data offset
		h[47] = p.flags
		h[48] = 0xfa // window
	} else {
		binary.BigEndian.PutUint16(h[38:], p.length-20)
	}
	e.samples++
	e.body = words(e.body, 1, 116, e.samples, 1)                          // flow sample: length, sequence number, source
	e.body = words(e.body, e.sampling, e.samples*e.sampling, 0, 1, 2, 1)  // rate, pool, drops, input, output, records
	e.body = words(e.body, 1, 76, 1, max(uint32(p.length)+18, 64), 4, 60) // raw header: length, Ethernet, frame, stripped, header
	e.body = append(e.body, h[:]...)
	e.added(now)
}

// port holds the counters of the interface that faces a customer.
type port struct {
	index, polls                     uint32
	speed, octets, packets, discards float64
}

// counters exports an sFlow counter sample with the generic interface counters.
func (e *router) counters(p *port, now time.Time) {
	p.polls++
	b := binary.BigEndian.AppendUint64(words(e.body, 2, 108, p.polls, p.index, 1, 1, 88, p.index, 6), uint64(p.speed))
	b = binary.BigEndian.AppendUint64(words(b, 1, 3, 0, 0, 0, 0, 0, 0, 0, 0), uint64(p.octets))
	e.body = words(b, uint32(uint64(p.packets)), 0, 0, uint32(uint64(p.discards)), 0, 0)
	e.added(now)
}

// expire exports the template, and the records whose timeout has passed.
func (e *router) expire(now time.Time) {
	template := words(nil, 256<<16|13)
	// Pairs of an information element and its length.
	for f := range slices.Chunk([]uint32{8, 4, 12, 4, 7, 2, 11, 2, 4, 1, 6, 1, 1, 4, 2, 4, 10, 4, 14, 4, 34, 4, 152, 8, 153, 8}, 2) {
		template = words(template, f[0]<<16|f[1])
	}
	e.set(2, template, now)
	e.records = slices.DeleteFunc(e.records, func(r *cacheEntry) bool {
		if now.Sub(r.first) < activeTimeout && now.Sub(r.last) < inactiveTimeout {
			return false
		}
		b := append(words(e.body, r.src, r.dst, uint32(r.sport)<<16|uint32(r.dport)), r.proto, r.flags)
		b = words(b, r.bytes, r.packets, 1, 2, e.sampling)
		e.body = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(r.first.UnixMilli())), uint64(r.last.UnixMilli()))
		e.added(now)
		delete(e.cache, r.tuple)
		return true
	})
}

func (e *router) added(now time.Time) {
	e.n++
	if len(e.body) > fullDatagram {
		e.flush(now)
	}
}

func (e *router) flush(now time.Time) {
	if e.n == 0 {
		return
	}
	e.datagrams++
	if e.cache == nil {
		e.out = append(words(e.out[:0], 5, 1, e.address, 0, e.datagrams, uint32(now.Sub(e.boot).Milliseconds()), e.n), e.body...)
		e.send(e.address, e.out, now)
	} else {
		e.set(256, e.body, now)
	}
	e.sent += e.n
	e.n = 0
	e.body = e.body[:0]
}

// set sends an IPFIX message of one set.
func (e *router) set(id uint32, body []byte, now time.Time) {
	e.out = append(words(e.out[:0], 10<<16|uint32(20+len(body)), uint32(now.Unix()), e.sent, 1, id<<16|uint32(4+len(body))), body...)
	e.send(e.address, e.out, now)
}
