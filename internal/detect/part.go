package detect

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/attack"
)

// In seconds.
const (
	reportInterval = 10
	// endAfter bridges the pauses of a pulse wave. Longer ones are left to the policy's hold-down.
	endAfter = 90
	// blindHold is how long an attack lasts after it vanished behind its filter. Some routers sample only what they forward.
	blindHold = 30 * 60
	// costlyEndAfter replaces endAfter for discards that hit legitimate traffic: without a flood, they only do harm.
	costlyEndAfter = 10
	// costlyBlindHold replaces blindHold for the same discards.
	costlyBlindHold = 45
	// listedEndAfter is how long a report without rules lasts after the last analysis that has found it.
	listedEndAfter = 30
	// silentHold is how long an attack lasts while an exporter that saw it is silent.
	silentHold = 6 * 3600
	// filterDelay is how long routers may take to program a rule.
	filterDelay = 30
)

// freeCapacityChanged is the usual reason for a new rate limit.
const freeCapacityChanged = "the free capacity has changed"

// part is one signal of an attack.
type part struct {
	AttackUpdate
	matches []flowspec.Match // of the rules that it asks for; none if it is only listed

	// Moving averages of the matched traffic: all, that sampled while the filter was in place, and of that what routers forwarded.
	matched, behindFilter, forwarded signature.Rate
	peak                             signature.Rate // the most that its signatures have matched

	overreaching []string // see answer

	mitigated bool // the cluster has rules for it
	refused   bool // the cluster has answered, and has none
	visible   bool // the exporters show it in spite of the filter
	restored  bool // from the file, and not seen since
	logged    bool

	// In seconds:
	age        float64
	revised    float64 // its age when its rules last changed
	filtered   float64 // since the present rules were accepted
	quiet      float64 // without the attack, while its exporters were heard
	unseen     float64 // without the attack
	nextReport float64
}

// limit returns the rate that the part's rules pass in bits per second, or 0 if they discard.
func (p *part) limit() float64 {
	if len(p.Result.Proposals) == 0 {
		return 0
	}
	return p.Result.Proposals[0].Limit
}

// used returns what the part's rate limit passes of a flood, in bits per second.
func (p *part) used() float64 { return cmp.Or(p.Result.Proposals[0].Passes, p.limit()) }

// retune fits the rate limit of a part, which may be nil, to the free capacity while the samples show no flood to derive it from.
// Otherwise a limit that was tight beside other load would go on cutting the service that the flood imitated.
func (p *part) retune(free float64, why string) {
	if p == nil || free == 0 || math.Abs(free-p.limit()) <= signature.LimitTolerance*p.limit() {
		return
	}
	proposal := p.Result.Proposals[0]
	proposal.Passes *= free / proposal.Limit
	proposal.Limit = free
	p.Result.Proposals = []signature.Proposal{proposal}
	p.Revision = cmp.Or(why, freeCapacityChanged)
	p.nextReport = 0
}

// rests reports whether the part's rules are too new for a change that is not urgent. The wait grows with their age.
func (p *part) rests() bool { return p.age-p.revised < min(max(p.revised, calmInterval), endAfter) }

// limits reports whether the part, which may be nil, is a rate limit.
func (p *part) limits() bool { return p != nil && p.limit() > 0 }

// doubtful reports whether the part, which may be nil, is only listed because it may be legitimate.
func (p *part) doubtful() bool { return p != nil && p.Result.Verdict == signature.Doubtful }

// mitigatedByChoice reports whether a policy acts on the part, as by diverting it, although the detector asks for no rule.
func (p *part) mitigatedByChoice() bool { return p != nil && p.mitigated && len(p.matches) == 0 }

// passes returns the share of the matched traffic that reaches the line. The part may be nil. In observe mode the rules are taken to
// act, so that the trial shows what would happen.
func (p *part) passes(link bool) float64 {
	switch {
	case p == nil, link, p.refused && !p.Observe:
		return 1
	case p.limits():
		return p.used() / max(p.matched.Bits, p.used())
	}
	return 0
}

func (p *part) fade(elapsed float64) {
	left := recentTime / (elapsed + recentTime)
	p.matched = p.matched.Times(left)
	p.behindFilter = p.behindFilter.Times(left)
	p.forwarded = p.forwarded.Times(left)
}

func (p *part) count(s *sample, r signature.Rate) {
	p.matched = p.matched.Plus(r)
	inPlace := p.filtered > filterDelay+float64(s.span)
	if s.dropped || inPlace {
		p.behindFilter = p.behindFilter.Plus(r)
	}
	if s.forwarded && inPlace {
		p.forwarded = p.forwarded.Plus(r)
	}
}

// leaks reports whether routers say that they forward most of what the part's discards should match.
func (p *part) leaks() bool {
	return !p.limits() && p.unseen == 0 && p.forwarded.Packets > concentrated*p.matched.Packets
}

// restart notes that the rules are new, and are to be reported at once.
func (p *part) restart() {
	p.nextReport = 0
	p.filtered = 0
	p.visible = false
	p.behindFilter = signature.Rate{}
	p.forwarded = signature.Rate{}
}

// update takes the result of an analysis that has seen the part's traffic.
func (p *part) update(r signature.Result, matches []flowspec.Match) {
	before := p.Result
	limit := p.limit()
	p.visible = p.visible || (p.filtered > filterDelay+usualTimeout && !p.limits())
	for i, s := range r.Signatures { // a pause does not make a vector wanted
		wasUnwanted := func(old signature.Signature) bool { return old.Unwanted && old.Match.Equal(s.Match) }
		r.Signatures[i].Unwanted = s.Unwanted || slices.ContainsFunc(before.Signatures, wasUnwanted)
	}
	p.Result = r
	p.matches = matches
	var matched signature.Rate
	for _, s := range r.Signatures {
		matched = matched.Plus(s.Attack)
	}
	p.peak = signature.Rate{Bits: max(p.peak.Bits, matched.Bits), Packets: max(p.peak.Packets, matched.Packets)}
	resultChanged := r.Verdict != before.Verdict || p.limit() != limit
	excessGrew := r.Excess.Reaches(before.Excess.Times(1.5))
	if p.restored || resultChanged || excessGrew {
		p.nextReport = 0
	}
	p.restored = false
	if p.limits() && p.matched.Bits == 0 {
		p.matched = r.Excess // until the moving average has seen it
	}
}

// harmful returns the matched rate from which traffic that someone may want still needs its rules: three quarters of what the line has
// free, or half of its own peak if that was less, as on a shared circuit.
func (p *part) harmful(s *site) signature.Rate {
	if p.limits() {
		return signature.Rate{Bits: p.used(), Packets: math.Inf(1)}
	}
	line := s.measuredLine()
	line = line.Assumed()
	return p.peak.Times(min(0.5, 0.75*line.Free(line.Usual, p.peak)/max(p.peak.Bits, 1)))
}

// floor returns the matched rate from which the samples show the attack.
func (p *part) floor(threshold signature.Rate) signature.Rate {
	if p.limits() { // behind the filter a flood shows as a full limit
		return signature.Rate{Bits: 0.7 * p.used(), Packets: math.Inf(1)}
	}
	floor := threshold.Times(0.25)
	if !p.Result.Excess.Reaches(threshold) { // part of a campaign
		floor = p.Result.Excess.Times(0.25)
	}
	for _, s := range p.Result.Signatures {
		floor = floor.Plus(s.Legitimate.Times(3))
	}
	for _, one := range p.Result.Proposals {
		floor = floor.Plus(one.Legitimate.Times(3))
	}
	return floor
}

// advance runs the part's timers. Heard says whether the exporters that have seen the attack still send.
func (p *part) advance(elapsed float64, s *site, answer answer, heard bool) {
	floor := p.floor(s.threshold)
	p.mitigated = answer.mitigated
	p.refused = answer.known && !answer.mitigated
	p.age += elapsed
	p.nextReport -= elapsed
	p.filtered += elapsed
	if !p.mitigated {
		p.filtered = 0
	}
	running := len(p.matches) > 0 && p.matched.Reaches(floor)
	if p.limits() {
		p.visible = p.visible || p.behindFilter.Reaches(floor.Times(2)) // more than the limit passes
	} else {
		p.visible = p.visible || p.behindFilter.Reaches(floor)
	}
	// Unwanted traffic is discarded at any rate. The rest keeps its rules only as long as it would do harm without them.
	if p.Result.Confidence != signature.ConfidenceUnwanted && (p.visible || !p.limits()) {
		running = running && p.matched.Reaches(p.harmful(s))
	}
	p.unseen += elapsed
	switch {
	case running:
		p.quiet = 0
		p.unseen = 0
		if p.restored {
			p.restored = false
			p.nextReport = 0
		}
	case heard:
		p.quiet += elapsed
	}
}

// hidden reports whether the attack may be going on behind its rules.
func (p *part) hidden() bool { return p.mitigated && !p.visible }

// over reports whether the part has ended.
func (p *part) over() bool {
	costly := !p.limits() && len(p.Result.Proposals) > 0 && p.Result.Proposals[0].ServiceShare > attack.CleanShare
	wait := endAfter
	switch {
	case len(p.matches) == 0, p.restored && !p.mitigated:
		wait = listedEndAfter
	case costly && p.hidden():
		wait = costlyBlindHold
	case costly:
		wait = costlyEndAfter
	case p.hidden():
		wait = blindHold
	}
	unseenTooLong := p.unseen > silentHold || (costly && p.unseen > costlyBlindHold)
	return p.quiet > float64(wait) || unseenTooLong
}
