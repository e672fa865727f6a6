package decode

import (
	"math/bits"
	"time"
)

// An exporter that samples whole flows reports all packets of one flow in N. Multiplying by N is
// correct for the many flows of a flood, but turns a single transfer into N transfers. A large flow
// is therefore multiplied only if several flows of a similar size have recently gone to the same
// network.

const (
	// smallFlowPackets is the packet count up to which a flow is always multiplied by the sampling
	// rate. The resulting error is no larger than with packet sampling.
	smallFlowPackets = 10
	// minSimilarFlows is the number of recent flows of a similar size that is required before a
	// large flow is multiplied by the sampling rate. That many flows give an estimate with a
	// standard error of about a third.
	minSimilarFlows = 8
	// similarFlowsPeriod determines how long a flow stays in a similarFlowSet: between one and two
	// such periods.
	similarFlowsPeriod = 10 * time.Second
)

// isIptNetflow5 reports whether a NetFlow v5 header comes from ipt_NETFLOW, which samples whole
// flows. NetFlow v5 has no field for that, so the exporter is recognised by its header: it sets a
// sampling mode but no engine type, and writes microseconds into the nanoseconds field
// (ipt_NETFLOW.c, netflow_export_pdu_v5).
func (e *exporter) isIptNetflow5(header []byte) bool {
	const microseconds = 1e6 // microseconds in a second
	fraction := be32(header[12:])
	engineType := header[20]
	mode := header[22] >> 6
	e.sendsNanoseconds = e.sendsNanoseconds || fraction >= microseconds
	sendsMicroseconds := !e.sendsNanoseconds && fraction > 0
	return sendsMicroseconds && engineType == 0 && mode != 0
}

// similarFlowSet approximates the set of recent flows of a similar size to one destination network.
// Each flow is hashed to one bit.
type similarFlowSet struct {
	tag               uint32
	period            uint32
	current, previous uint64
}

// similarFlowTable is a hash table of similarFlowSets, in which a colliding entry replaces the old
// one.
type similarFlowTable [4096]similarFlowSet

// mayScaleBySamplingRate reports whether a record from flow sampling may be multiplied by the
// sampling rate. That is the case if the flow is small, or if enough similar flows were seen
// recently.
func (d *Decoder) mayScaleBySamplingRate(e *exporter, f *Flow) bool {
	if f.Packets <= smallFlowPackets {
		return true
	}
	if d.similarFlows == nil {
		d.similarFlows = new(similarFlowTable)
	}
	sizeClass := uint64(bits.Len64(f.Packets) / 2)
	h := mixHash(HashNetwork(e.hash, f.Destination), sizeClass)
	c := &d.similarFlows[h%uint64(len(d.similarFlows))]
	tag := uint32(h >> 32)
	period := uint32(d.now.Unix() / int64(similarFlowsPeriod/time.Second))
	switch {
	case c.tag != tag || period-c.period > 1:
		*c = similarFlowSet{tag: tag, period: period}
	case period != c.period:
		*c = similarFlowSet{tag: tag, period: period, previous: c.current}
	}
	c.current |= 1 << (hashFlow(e, f, 0) % 64)
	return bits.OnesCount64(c.current|c.previous) >= minSimilarFlows
}
