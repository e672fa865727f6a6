package main

// This file divides a line's capacity among its flows, second by second, and samples their packets
// upstream of the line.

import (
	"math"
	"math/rand/v2"
	"slices"
)

const (
	roundTrip = 0.03 // seconds
	// videoChunkSeconds is the playing time of the video data that a player fetches at once.
	videoChunkSeconds = 5
)

// flow models the connections of one activity, such as a download or a flood.
type flow struct {
	app       string
	key       uint64
	packetMix *packetMix
	proto     uint8
	// src and dst are the first source and destination addresses. If src is 0, each connection has
	// its own source.
	src, dst uint32
	// sport and dport are the ports. If one is 0, each connection has its own ephemeral port.
	sport, dport uint16
	// servers and hosts are the numbers of consecutive addresses that begin at src and at dst.
	servers, hosts int
	// conns is the number of connections. If it is 0, each sample belongs to a different
	// connection.
	conns             int
	from, until, ramp int
	bytesLeft         float64 // 0 if the flow has no fixed size
	rateLimit         float64 // rate in bit/s that the rest of the path allows
	// videoRate is the bit rate of a video, and videoBacklog is the number of bits that its player
	// has requested and not yet received.
	videoRate, videoBacklog float64
	inelastic               bool // true if the flow does not slow down under congestion
	// filtered is the share of the packets that the routers drop after sampling.
	filtered      float64
	rate          float64 // bit/s sent in the current second
	started, done bool
}

// line models a customer's access line and the flows that share it.
type line struct {
	capacity float64
	flows    []*flow
	// offered is the number of bits on the wire that were offered to the line in the current
	// second, and lost is the number that the line dropped.
	offered, lost float64
	packets       float64
}

// demandedRate returns the rate in bit/s at which the flow would send in second t on an idle line.
// It also advances the flow's slow start and video state.
func (f *flow) demandedRate(t int, r *rand.Rand) float64 {
	if t < f.from {
		return 0
	}
	rate := f.rateLimit
	if !f.inelastic {
		rate *= .85 + .15*r.Float64()
		if !f.started {
			rate /= 2 // The first second is spent in slow start.
			f.videoBacklog = 2 * videoChunkSeconds * f.videoRate
		}
	}
	f.started = true
	if t < f.from+f.ramp {
		rate *= float64(t-f.from+1) / float64(f.ramp)
	}
	if f.videoRate > 0 {
		if (uint64(t)+f.key>>1)%videoChunkSeconds == 0 {
			f.videoBacklog = min(f.videoBacklog+videoChunkSeconds*f.videoRate, 3*videoChunkSeconds*f.videoRate)
		}
		rate = min(rate, f.videoBacklog)
	}
	if f.bytesLeft > 0 {
		rate = min(rate, f.bytesLeft*8)
	}
	return rate
}

// allocateCapacity sets the rate of each flow for second t, and the line's load and loss. Elastic
// connections get fair shares of the capacity that the inelastic flows leave. On a full line, they
// send slightly more than their share. The excess is the loss rate from Mathis's TCP throughput
// formula, capped at 5 %.
func (l *line) allocateCapacity(t int, r *rand.Rand) {
	l.flows = slices.DeleteFunc(l.flows, func(f *flow) bool { return f.done || f.until != 0 && t >= f.until })
	var rigid, elastic float64
	for _, f := range l.flows {
		f.rate = f.demandedRate(t, r)
		if f.inelastic {
			rigid += f.rate * f.packetMix.wireFactor * (1 - f.filtered)
		} else {
			elastic += f.rate * f.packetMix.wireFactor
		}
	}
	each := math.Inf(1)
	loss := 0.0
	if free := max(l.capacity-rigid, min(elastic, l.capacity)/50); elastic > free {
		each = l.fairShare(free)
		loss = min(.05, math.Pow(1.22*1460*8/roundTrip/each, 2))
	}
	l.offered = 0
	l.packets = 0
	for _, f := range l.flows {
		if !f.inelastic {
			got := min(f.rate, each*float64(f.conns)/f.packetMix.wireFactor)
			f.rate = got * (1 + loss)
			f.videoBacklog = max(0, f.videoBacklog-got)
			if f.bytesLeft > 0 {
				f.bytesLeft -= got / 8
				f.done = f.bytesLeft < 1
			}
		}
		l.offered += f.rate * (1 - f.filtered) * f.packetMix.wireFactor
		l.packets += f.rate * (1 - f.filtered) / f.packetMix.meanBits
	}
	l.lost = max(0, l.offered-l.capacity)
}

// fairShare returns the max-min fair rate of one elastic connection, given the free capacity.
func (l *line) fairShare(free float64) (each float64) {
	for {
		rest := free
		conns := 0
		for _, f := range l.flows {
			if f.inelastic {
				continue
			}
			if wire := f.rate * f.packetMix.wireFactor; wire <= each*float64(f.conns) {
				rest -= wire
			} else {
				conns += f.conns
			}
		}
		if conns == 0 || rest/float64(conns) <= each {
			return each
		}
		each = rest / float64(conns)
	}
}

type fiveTuple struct {
	src, dst     uint32
	sport, dport uint16
	proto        uint8
}

type packet struct {
	fiveTuple
	length uint16
	flags  uint8
}

// samplePackets calls emit for a random sample of the current second's packets, on average one in
// n.
func (l *line) samplePackets(r *rand.Rand, n float64, emit func(packet)) {
	due := -r.ExpFloat64()
	for _, f := range l.flows {
		due += f.rate / f.packetMix.meanBits / n
		for due > 0 {
			emit(f.randomPacket(r))
			due -= r.ExpFloat64()
		}
	}
}

// randomPacket returns a random packet of the flow.
func (f *flow) randomPacket(r *rand.Rand) packet {
	conn := r.Uint64()
	if f.conns > 0 {
		conn %= uint64(f.conns)
	}
	h := hash64(f.key + conn)
	server := uint32(conn % uint64(max(1, f.servers)))
	host := uint32(h>>40) % uint32(max(1, f.hosts))
	p := packet{fiveTuple: fiveTuple{f.src + server, f.dst + host, f.sport, f.dport, f.proto}}
	switch {
	case f.packetMix == webPages:
		p.src = contentServerAddress(h)
	case f.packetMix == dnsResponses:
		p.src = externalAddress(h % (1 + h>>32%3000))
	case f.src == 0:
		p.src = externalAddress(h)
	}
	if p.sport == 0 && p.proto != esp {
		p.sport = ephemeralPort(h >> 8)
	}
	if f.packetMix == scans {
		p.dport = []uint16{22, 23, 80, 443, 445, 3389, 8080, 0, 0, 0}[h>>20%10]
	}
	if p.dport == 0 && p.proto != esp {
		p.dport = ephemeralPort(h >> 24)
	}
	x := r.Float64()
	parts := f.packetMix.classes
	for len(parts) > 1 && x >= parts[0].share {
		x -= parts[0].share
		parts = parts[1:]
	}
	p.length = uint16(parts[0].low + r.IntN(parts[0].high-parts[0].low+1))
	p.flags = parts[0].flags
	return p
}
