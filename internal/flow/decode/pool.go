package decode

import "time"

// An sFlow agent that rate-limits its samples still counts all packets in sample_pool. The true
// sampling rate is the growth of the pool divided by the growth of the samples' sequence number, as
// in pmacct (src/pkt_handlers.c, SF_counters_renormalize_handler). Samples in lost datagrams
// advance both values, so datagram loss is not corrected twice.
//
// A pool that grows too fast would inflate the traffic, so the correction requires confirmation.
// Either the drops that the agent reports explain the growth, or the pool has agreed with the
// stated rate before and the baseline traffic no longer arrives in full.

const (
	maxPools = 4096 // sample pools for each exporter
	poolSize = 768  // approximate octets for each pool
	// maxSampleGap is the largest gap in the samples' sequence numbers that is not treated as a
	// reset.
	maxSampleGap = 1 << 16
	// A sample pool is compared with the stated sampling rate in blocks of agreeSamples samples.
	// The two agree if the number of samples that the pool implies is less than agreeTolerance
	// times the number received. The tolerance is slightly more than the standard error.
	agreeSamples, agreeTolerance = 64, 1.2
	// dropSamples is the number of samples over which the drops that an agent reports are averaged.
	// The drops explain the missing samples of a pool if they fall short of them by no more than
	// the factor dropTolerance.
	dropSamples, dropTolerance = 32, 1.5
)

// poolKey identifies a data source of an sFlow agent.
type poolKey struct{ subAgent, sourceType, source uint32 }

// samplePool tracks the sample_pool counter of one sFlow data source. It holds the counters of the
// source's last sample and the evidence of missing samples.
type samplePool struct {
	key                            poolKey
	sequence, rate, packets, drops uint32
	loss                           Corrector
	verifier                       gapVerifier

	// expected and seen count the samples of the current block, as implied by the pool and as
	// received.
	expected, seen float64
	agreed         bool
	meanDrops      float64 // moving average of drops per sample
}

// add records a received sample. The argument samples is the number of samples that it represents
// according to the pool, and drops is the number of drops that the agent reported before it. It
// returns the sample's weight, and whether other evidence confirms that weight.
func (p *samplePool) add(now time.Time, samples, drops float64) (weight float64, confirmed bool) {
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
	if !losing { // Random variation of the pool must not count as a gap.
		samples = 1
	}
	p.verifier.addDatagram(now, samples, 1, losing)
	explained := dropTolerance*p.meanDrops >= p.loss.factor-1
	return weight, explained || (p.agreed && p.verifier.fallen)
}

// poolFactor returns the factor by which a sample's true sampling rate exceeds its stated rate. It
// returns 1 unless the sample pool shows a confirmed excess and no rate is configured.
func (d *Decoder) poolFactor(e *exporter, subAgent uint32, h *sampleHeader) float64 {
	p := d.pool // The samples of a datagram often share a pool.
	d.pool = nil
	if h.pool == 0 || h.rate == 0 || d.in.Repeated {
		return 1
	}
	key := poolKey{subAgent, h.sourceType, h.source}
	if p == nil || p.key != key {
		p = e.pools[key]
	}
	if p == nil {
		if len(e.pools) >= maxPools || !d.memory.reserveOptional(poolSize) {
			return 1
		}
		p = &samplePool{key: key, verifier: gapVerifier{strict: true}}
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
	countersReset := samples <= 0 || samples > maxSampleGap || packets < 0
	if p.rate != h.rate || countersReset {
		p.rate = h.rate
		p.loss = Corrector{noisy: true}
		return 1
	}
	if drops > 0 && samples == drops+1 { // This agent also numbers the samples that it drops.
		samples = 1
	}
	d.pool = p
	weight, confirmed := p.add(d.now, float64(packets)/float64(h.rate)/float64(samples), float64(max(drops, 0)))
	switch {
	case weight == 1:
	case e.configuredRate > 0:
		d.lossy = d.lossy || confirmed
	case confirmed:
		return weight
	default:
		d.ignorePool(e, p)
	}
	return 1
}

// ignorePool handles a sample pool that indicates missing samples without other evidence to confirm
// it. The sampling rate is then not corrected. It marks the flows as lossy unless the baseline
// traffic is unchanged, because samples may really be missing. It also logs a warning once the pool
// is considered wrong.
func (d *Decoder) ignorePool(e *exporter, p *samplePool) {
	d.lossy = d.lossy || !p.verifier.unchanged
	if undecided := p.agreed && p.verifier.harmlessFor < refutedAfter; undecided {
		return
	}
	if d.now.Sub(e.poolIgnored) > time.Hour {
		d.log.Warn("the exporter's sFlow sample pool contradicts its sampling rate, and is ignored: check the exporter's sampling rate and sample limit",
			"exporter", e.address, "exported", p.rate, "by_pool", uint64(p.loss.factor*float64(p.rate)))
	}
	e.poolIgnored = d.now
}
