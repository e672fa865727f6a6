package decode

// An sFlow agent that limits its samples goes on counting all packets in sample_pool. The true sampling rate is the growth of the pool
// divided by that of the samples' sequence number, as in pmacct (src/pkt_handlers.c, SF_counters_renormalize_handler). Samples in lost
// datagrams advance both, so that loss is not corrected twice.

const (
	maxPools = 4096 // of an exporter
	poolSize = 224  // about its memory in octets
	// maxSkipped is the longest gap in the samples' numbers that is not taken for a reset.
	maxSkipped = 1 << 16
)

// poolKey names a data source of an agent.
type poolKey struct{ subAgent, sourceType, source uint32 }

// pool has the counters of a data source's last sample.
type pool struct {
	sequence, rate, packets, drops uint32
	loss                           Corrector
}

// poolFactor returns by how much a sample's true rate exceeds the one that it states.
func (d *Decoder) poolFactor(e *exporter, subAgent uint32, h *sampleHeader) float64 {
	overridden := e.configured > 0 && e.configured != uint64(h.rate)
	if h.pool == 0 || h.rate == 0 || overridden || d.in.Repeated {
		return 1
	}
	key := poolKey{subAgent, h.sourceType, h.source}
	p := e.pools[key]
	if p == nil {
		if len(e.pools) >= maxPools || !d.memory.takeSpare(poolSize) {
			return 1
		}
		p = &pool{}
		e.pools[key] = p
	}
	samples := int32(h.sequence - p.sequence)
	packets := int32(h.pool - p.packets)
	drops := int32(h.drops - p.drops)
	if late := samples <= 0 && samples > -maxReordered && packets <= 0; late && p.rate == h.rate {
		return 1
	}
	p.sequence = h.sequence
	p.packets = h.pool
	p.drops = h.drops
	if p.rate != h.rate || samples <= 0 || samples > maxSkipped || packets < 0 {
		p.rate = h.rate
		p.loss = Corrector{noisy: true}
		return 1
	}
	if drops > 0 && samples == drops+1 { // the agent numbers the samples that it drops
		samples = 1
	}
	return p.loss.Add(d.now, float64(packets)/float64(h.rate)/float64(samples), 1, drops > 0)
}
