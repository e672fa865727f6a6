package decode

import (
	"cmp"
	"math"
	"slices"
)

const (
	// maxSamplers is the maximum number of announced sampling rates stored for one exporter.
	maxSamplers = 4096
	// samplerSize is the approximate memory of one stored rate, in octets.
	samplerSize = 144
	// maxRate is the highest plausible sampling rate. RouterOS 6 sends its rate in the wrong byte
	// order (akvorado's issue 417), which usually yields a higher value.
	maxRate = 1 << 24
)

// samplingRate describes how an exporter sampled the traffic that it reports.
type samplingRate struct {
	oneIn uint64 // 0 if the exporter states no rate
	// wholeFlows is true if the exporter samples whole flows (RFC 7014) instead of packets.
	wholeFlows bool
	// poolFactor is the factor by which the true sampling rate exceeds the stated rate oneIn,
	// according to an sFlow agent's sample pool. Values up to 1 mean no correction.
	poolFactor float64
}

// statedRate returns the sampling rate that a record states (RFC 5477 section 8.2). A record can
// express the rate in several ways, such as packet interval and space, or size and population. As
// in pmacct (src/nfacctd.c), a pair of fields counts only if both are present, because IOS XR sends
// an interval of 1 without a space in addition to its size and population.
func (r *record) statedRate() samplingRate {
	const anyRate = 1<<slotRate | 1<<slotInterval | 1<<slotSize | 1<<slotProbability | 1<<slotFlowInterval
	if r.present&anyRate == 0 {
		return samplingRate{}
	}
	v := &r.values
	if r.present&(anyRate|1<<slotFlowAlgorithm) == 1<<slotRate {
		return samplingRate{oneIn: v[slotRate]}
	}
	var systematic, probable uint64
	if r.present.has(slotSpace) {
		systematic = roundedRate(v[slotInterval]+v[slotSpace], v[slotInterval])
	}
	random := roundedRate(v[slotPopulation], v[slotSize])
	if p := decodeProbability(v[slotProbability]); p > 1e-9 && p <= 1 {
		probable = uint64(math.Round(1 / p))
	}
	const randomAlgorithm = 3 // n out of N
	if v[slotAlgorithm] == randomAlgorithm && random > 0 {
		systematic = 0
	}
	// ipt_NETFLOW sends its rate as the spacing (ipt_NETFLOW.c, samplingFlowSpacing).
	ofFlows := roundedRate(v[slotFlowSpacing], v[slotFlowInterval])
	rate := samplingRate{wholeFlows: r.present.has(slotFlowAlgorithm) || ofFlows > 0}
	// Some releases of IOS XR send only the interval (pmacct's test 500, where it is 1). It is then
	// assumed to be the rate.
	var alone uint64
	if !r.present.has(slotSpace) {
		alone = v[slotInterval]
	}
	// Exporters fill unused fields with values that yield a rate of 1, so the first rate above 1 is
	// used.
	for _, oneIn := range [...]uint64{systematic, random, probable, ofFlows, v[slotRate], alone} {
		if rate.oneIn <= 1 {
			rate.oneIn = max(rate.oneIn, oneIn)
		}
	}
	return rate
}

// roundedRate returns the sampling rate for taking some packets out of a total, rounded to the
// nearest integer. It returns 0 if the values do not form a valid sampling rate.
func roundedRate(all, taken uint64) uint64 {
	if taken == 0 || all < taken || all > math.MaxUint32 {
		return 0
	}
	return (all + taken/2) / taken
}

// decodeProbability interprets bits as a float64, or as a float32 if the exporter used the
// reduced-size encoding (RFC 7011 section 6.2).
func decodeProbability(bits uint64) float64 {
	if bits <= math.MaxUint32 {
		return float64(math.Float32frombits(uint32(bits)))
	}
	return math.Float64frombits(bits)
}

// isIptNetflowSampler reports whether t has the layout of ipt_NETFLOW's NetFlow v9 sampler options
// (ipt_NETFLOW.c, template_sampler). That exporter samples whole flows (its README, "sampler"),
// which NetFlow v9 has no field to indicate. Routers differ by sending a wider interval field, or a
// sampler name as well.
func (t *template) isIptNetflowSampler() bool {
	return slices.Equal(t.fields, []field{{1, 4, slotIgnored}, {48, 1, slotSampler}, {49, 1, slotIgnored}, {50, 2, slotRate}})
}

// rateScope identifies the flows to which a sampling rate applies (RFC 3954 section 6.1, RFC 7011
// section 3.4.2.1). It also serves to describe a flow whose rate is looked up. A zero field means
// any value.
type rateScope struct {
	session
	sampler  uint64
	ifIndex  uint32
	lineCard uint32
	template uint16
	egress   bool
}

// announcedRate is a sampling rate from an exporter's options data, with the UDP source port and
// the data set in which it arrived.
type announcedRate struct {
	samplingRate
	port uint16
	set  uint64 // value of Decoder.setsRead at arrival

	// stated is the last announced rate. replaced is the last announced rate that differed from it.
	stated, replaced uint64
	changes          changeCounter
}

// optionsScope returns the scope to which an options record of session s applies.
func (r *record) optionsScope(s session) rateScope {
	v := &r.values
	input := cmp.Or(v[slotInput], v[slotPhysicalInput])
	output := cmp.Or(v[slotOutput], v[slotPhysicalOutput])
	s.domain = cmp.Or(uint32(v[slotDomain]), s.domain)
	return rateScope{
		session: s, sampler: v[slotSampler], ifIndex: uint32(cmp.Or(input, output)), lineCard: uint32(v[slotLineCard]),
		template: uint16(v[slotTemplate]), egress: v[slotDirection] == 1 || (input == 0 && output != 0),
	}
}

// learnRate stores the sampling rate that an options record announces, if any. If the rate replaces
// one from another source port, the old rate stays valid for that port.
func (d *Decoder) learnRate(e *exporter, set *dataSet, r *record) {
	rate := r.statedRate()
	if rate.oneIn == 0 {
		return
	}
	rate.wholeFlows = rate.wholeFlows || set.template.isIptNetflowSampler()
	own := r.optionsScope(set.key.session)
	shared := own
	shared.port = 0
	before, known := e.samplers[shared]
	if known && before.set == d.setsRead && before.samplingRate != rate {
		// Two records of one set differ in a scope field that is not read, so either rate would be
		// a guess.
		rate = samplingRate{}
	}
	if earlier, kept := e.samplers[own]; kept && own != shared {
		delete(e.samplers, own)
		d.memory.release(samplerSize)
		clear(e.rateCache)
		d.logRateChange(e, own, earlier.oneIn, rate.oneIn)
	} else if known {
		d.logRateChange(e, own, before.oneIn, rate.oneIn)
	}
	if !known && !d.reserveSampler(e) {
		return
	}
	after := d.applyAnnouncedRate(e, before, rate)
	after.port = own.port
	after.set = d.setsRead
	e.samplers[shared] = after
	e.ratePerInterface = e.ratePerInterface || own.ifIndex != 0
	if before.samplingRate == after.samplingRate {
		return
	}
	clear(e.rateCache)
	fromOtherPort := known && before.port != own.port && before.port != 0
	if fromOtherPort && d.reserveSampler(e) {
		shared.port = before.port
		e.samplers[shared] = before
	}
}

// reserveSampler reserves memory for one more announced rate of e, and reports whether that
// succeeded. It logs the first failure.
func (d *Decoder) reserveSampler(e *exporter) bool {
	if len(e.samplers) < maxSamplers && d.memory.reserve(samplerSize) {
		return true
	}
	if !e.samplersWarned {
		e.samplersWarned = true
		d.log.Warn("the exporter has too many sampling rates; further ones are ignored", "exporter", e.address, "limit", maxSamplers)
	}
	return false
}

func (d *Decoder) logRateChange(e *exporter, s rateScope, before, rate uint64) {
	if before == rate || before == 0 || rate == 0 {
		return
	}
	d.Counts.SamplingChanged++
	if d.now.Sub(e.changeLogged) >= statusPeriod {
		e.changeLogged = d.now
		d.log.Info("the exporter's sampling rate has changed",
			"exporter", e.address, "domain", s.domain, "sampler", s.sampler, "interface", s.ifIndex, "before", before, "rate", rate)
	}
}

// lookUpRate returns the announced sampling rate that applies to a flow whose record states no rate
// itself.
func (e *exporter) lookUpRate(key templateKey, r *record, f *Flow) samplingRate {
	if len(e.samplers) == 0 {
		return samplingRate{}
	}
	v := &r.values
	flow := rateScope{session: key.session, sampler: v[slotSampler], lineCard: uint32(v[slotLineCard]), template: key.id, egress: f.Egress}
	flow.domain = cmp.Or(uint32(v[slotDomain]), flow.domain)
	switch {
	case e.ratePerInterface && f.Egress:
		flow.ifIndex = f.Output
	case e.ratePerInterface:
		flow.ifIndex = f.Input
	}
	rate, cached := e.rateCache[flow]
	if !cached {
		rate = e.closestRate(flow)
		// The cache size is kept proportional to the number of samplers, because only their memory
		// is accounted for.
		if len(e.rateCache) >= 16+4*len(e.samplers) {
			clear(e.rateCache)
		}
		e.rateCache[flow] = rate
	}
	return rate
}

// closestRate returns the rate of the announced scopes that match a flow best. If equally good
// scopes have different rates, it returns no rate, because a guess could yield wrong traffic
// estimates.
func (e *exporter) closestRate(flow rateScope) (rate samplingRate) {
	best := 0
	for s, sampler := range e.samplers {
		switch fit := s.matchScore(flow); {
		case fit > best:
			best = fit
			rate = sampler.samplingRate
		case fit == best && sampler.samplingRate != rate:
			rate = samplingRate{}
		}
	}
	return rate
}

// matchScore returns how well s matches the scope of a flow, where higher is better. It returns 0
// if s applies to another sampler or source port.
func (s rateScope) matchScore(flow rateScope) int {
	otherSampler := s.sampler != 0 && flow.sampler != 0 && s.sampler != flow.sampler
	otherPort := s.port != 0 && s.port != flow.port
	if otherSampler || otherPort {
		return 0
	}
	sameLink := s.ifIndex == flow.ifIndex
	sameTemplate := s.template == flow.template
	coversLink := sameLink || s.ifIndex == 0
	coversTemplate := sameTemplate || s.template == 0
	fit := 1
	for _, holds := range [...]bool{ // most significant criterion first
		coversLink && coversTemplate,
		s.version == flow.version,
		s.domain == flow.domain, // IOS XE sends samplers and flows in different domains.
		s.sampler == flow.sampler,
		sameLink,
		s.egress == flow.egress,
		s.lineCard == flow.lineCard,
		sameTemplate,
		s.port != 0,
	} {
		fit *= 2
		if holds {
			fit++
		}
	}
	return fit
}
