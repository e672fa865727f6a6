package decode

import "time"

// An sFlow agent that limits its samples goes on counting all packets in sample_pool. The true sampling rate is the growth of the pool
// divided by that of the samples' sequence number, as in pmacct (src/pkt_handlers.c, SF_counters_renormalize_handler). Samples in lost
// datagrams advance both, so that loss is not corrected twice.
//
// A pool that grows too fast would invent traffic, so the correction needs a second sign: the drops that the agent reports explain it, or
// its pool has agreed with its rate before, and the usual traffic no longer arrives in full.

const (
	maxPools = 4096 // of an exporter
	poolSize = 768  // about its memory in octets
	// maxSkipped is the longest gap in the samples' numbers that is not taken for a reset.
	maxSkipped = 1 << 16
	// A pool agrees with the stated rate if a block of agreeSamples is within agreeTolerance, a little more than their standard error.
	agreeSamples, agreeTolerance = 64, 1.2
	// dropSamples is over how many samples drops are averaged, and dropTolerance by which factor they may fall short of the pool.
	dropSamples, dropTolerance = 32, 1.5
)

// poolKey names a data source of an agent.
type poolKey struct{ subAgent, sourceType, source uint32 }

// pool has the counters of a data source's last sample.
type pool struct {
	key                            poolKey
	sequence, rate, packets, drops uint32
	loss                           Corrector
	arrivals                       arrivals

	expected, seen float64 // samples of the current block, by the pool and in fact
	agreed         bool
	meanDrops      float64 // for each sample
}

// add takes a sample that stands for so many by the pool, after some drops. It returns its weight, and whether that is confirmed.
func (p *pool) add(now time.Time, samples, drops float64) (weight float64, confirmed bool) {
	p.expected += samples
	p.seen++
	if p.seen == agreeSamples {
		p.agreed = p.agreed || p.expected < agreeTolerance*p.seen
		p.expected = 0
		p.seen = 0
	}
	p.meanDrops += (drops - p.meanDrops) / dropSamples
	if p.meanDrops < (minCorrection-1)/dropSamples {
		p.meanDrops = 0
	}
	weight = p.loss.Add(now, samples, 1, drops > 0)
	losing := p.loss.factor >= minCorrection
	if !losing { // the noise of a pool is no gap
		samples = 1
	}
	p.arrivals.add(now, samples, 1, losing)
	explained := dropTolerance*p.meanDrops >= p.loss.factor-1
	return weight, explained || (p.agreed && p.arrivals.fallen)
}

// poolFactor returns by how much a sample's true rate exceeds the one that it states.
func (d *Decoder) poolFactor(e *exporter, subAgent uint32, h *sampleHeader) float64 {
	p := d.pool // the samples of a datagram often share it
	d.pool = nil
	if h.pool == 0 || h.rate == 0 || d.in.Repeated {
		return 1
	}
	key := poolKey{subAgent, h.sourceType, h.source}
	if p == nil || p.key != key {
		p = e.pools[key]
	}
	if p == nil {
		if len(e.pools) >= maxPools || !d.memory.takeSpare(poolSize) {
			return 1
		}
		p = &pool{key: key, arrivals: arrivals{strict: true}}
		e.pools[key] = p
	}
	samples := int32(h.sequence - p.sequence)
	packets := int32(h.pool - p.packets)
	drops := int32(h.drops - p.drops)
	late := samples <= 0 && samples > -maxReordered && packets <= 0
	if late && p.rate == h.rate {
		return 1
	}
	p.sequence = h.sequence
	p.packets = h.pool
	p.drops = h.drops
	countersReset := samples <= 0 || samples > maxSkipped || packets < 0
	if p.rate != h.rate || countersReset {
		p.rate = h.rate
		p.loss = Corrector{noisy: true}
		return 1
	}
	if drops > 0 && samples == drops+1 { // the agent numbers the samples that it drops
		samples = 1
	}
	d.pool = p
	weight, confirmed := p.add(d.now, float64(packets)/float64(h.rate)/float64(samples), float64(max(drops, 0)))
	switch {
	case weight == 1:
	case e.configured > 0:
		d.lossy = d.lossy || confirmed
	case confirmed:
		return weight
	default:
		d.ignorePool(e, p)
	}
	return 1
}

// ignorePool notes a gap that is not corrected. Unless the usual traffic refutes it, samples may really be missing.
func (d *Decoder) ignorePool(e *exporter, p *pool) {
	d.lossy = d.lossy || !p.arrivals.unchanged
	if undecided := p.agreed && p.arrivals.harmlessFor < refutedAfter; undecided {
		return
	}
	if d.now.Sub(e.poolIgnored) > time.Hour {
		d.log.Warn("the exporter's sample pool contradicts its sampling rate, and is ignored: check its rate and its sample limit",
			"exporter", e.address, "exported", p.rate, "by_pool", uint64(p.loss.factor*float64(p.rate)))
	}
	e.poolIgnored = d.now
}
