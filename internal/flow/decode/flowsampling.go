package decode

import (
	"math/bits"
	"time"
)

// An exporter that samples whole flows reports all packets of one flow in N. Multiplying by N is right for the many flows of a flood,
// but turns one transfer into N. So a large flow is multiplied only if several of its size have lately gone to the same network.

const (
	// smallFlow is the number of packets up to which a flow is always multiplied: packet sampling has errors of that size too.
	smallFlow = 10
	// minCrowd is how many flows of one size give an estimate with a standard error of about a third.
	minCrowd = 8
	// crowdPeriod is how long a flow counts, at least; at most, twice as long.
	crowdPeriod = 10 * time.Second
)

// isIptNetflow5 recognises ipt_NETFLOW by the header of NetFlow v5, which has no field for flow sampling. It names a sampling mode and
// no engine type, and writes microseconds where the nanoseconds belong (ipt_NETFLOW.c, netflow_export_pdu_v5).
func (e *exporter) isIptNetflow5(header []byte) bool {
	const microseconds = 1e6 // of a second
	fraction := be32(header[12:])
	engineType := header[20]
	mode := header[22] >> 6
	e.nanoseconds = e.nanoseconds || fraction >= microseconds
	sendsMicroseconds := !e.nanoseconds && fraction > 0
	return sendsMicroseconds && engineType == 0 && mode != 0
}

// crowd has the recent flows of about one size to one network, each hashed to a bit.
type crowd struct {
	tag               uint32
	period            uint32
	current, previous uint64
}

// crowds is a hash table in which collisions overwrite.
type crowds [4096]crowd

// representative reports whether a flow that was sampled whole may stand for others.
func (d *Decoder) representative(e *exporter, f *Flow) bool {
	if f.Packets <= smallFlow {
		return true
	}
	if d.crowds == nil {
		d.crowds = new(crowds)
	}
	sizeClass := uint64(bits.Len64(f.Packets) / 2)
	h := mix(HashNetwork(e.hash, f.Destination), sizeClass)
	c := &d.crowds[h%uint64(len(d.crowds))]
	tag := uint32(h >> 32)
	period := uint32(d.now.Unix() / int64(crowdPeriod/time.Second))
	switch {
	case c.tag != tag || period-c.period > 1:
		*c = crowd{tag: tag, period: period}
	case period != c.period:
		*c = crowd{tag: tag, period: period, previous: c.current}
	}
	c.current |= 1 << (hashFlow(e, f, 0) % 64)
	return bits.OnesCount64(c.current|c.previous) >= minCrowd
}
