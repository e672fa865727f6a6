package impact

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// policerLoads holds the load on each rate limit at each ingress router. Every router polices
// independently, so a flood that enters at one of four routers passes at the limit, not at four
// times the limit. A record's exporter is assumed to be its ingress router.
type policerLoads struct {
	rules []signature.Rule
	// load holds, for each rule, the matched rate per exporter, in the unit of the rule's limit.
	// The zero address represents unknown exporters.
	load []map[netip.Addr]float64
}

func (v *Victim) computePolicerLoads(rules []signature.Rule, s *flow.Samples) *policerLoads {
	p := &policerLoads{rules: rules, load: make([]map[netip.Addr]float64, len(rules))}
	if !slices.ContainsFunc(rules, IsRateLimit) {
		return p
	}
	for i := range s.Records {
		r := &s.Records[i]
		n := p.ruleFor(r)
		if n < 0 || !IsRateLimit(rules[n]) {
			continue
		}
		if p.load[n] == nil {
			p.load[n] = map[netip.Addr]float64{}
		}
		rate := v.rateOf(r, s.To.Sub(s.From))
		if rules[n].Packets {
			p.load[n][r.Exporter] += rate.Packets
		} else {
			p.load[n][r.Exporter] += rate.Bits
		}
	}
	return p
}

// ruleFor returns the index of the rule that determines what happens to the record's packets, or -1
// if there is none.
func (p *policerLoads) ruleFor(r *flow.Record) int {
	// Any period will do, because only the header fields are used.
	sample := sampleFromRecord(r, time.Second)
	return slices.IndexFunc(p.rules, func(rule signature.Rule) bool {
		return (dropsOrRedirects(rule) || !rule.Continue) && sample.MayMatch(&rule.Match)
	})
}

// offeredAndPassed returns the rate that is offered to the rate limit of rule n, and the rate that
// passes it, each summed over all routers.
func (p *policerLoads) offeredAndPassed(n int) (offered, passed float64) {
	rule := &p.rules[n]
	atAllRouters := rule.Limit * float64(max(rule.Routers, 1))
	for exporter, load := range p.load[n] {
		offered += load
		if exporter.IsValid() {
			load = min(load, rule.Limit)
		}
		passed += load
	}
	return offered, min(passed, atAllRouters)
}

// expectedPassShare returns the share of a record's traffic that the rules should pass on to the
// customer's line. Redirected traffic does not count as passed.
func (p *policerLoads) expectedPassShare(r *flow.Record) float64 {
	n := p.ruleFor(r)
	switch {
	case n < 0:
		return 1
	case p.rules[n].Redirect || p.rules[n].Limit == 0:
		return 0
	}
	// If there are more exporters than routers, some exporters are not the policing routers, so the
	// load per exporter cannot be used.
	if r.Exporter.IsValid() && len(p.load[n]) <= p.rules[n].Routers {
		return p.rules[n].Limit / max(p.load[n][r.Exporter], p.rules[n].Limit)
	}
	offered, passed := p.offeredAndPassed(n)
	if offered == 0 {
		return 1
	}
	return passed / offered
}

// ruleInstallDelay is the time after its announcement from which a rule is assumed to be installed
// on the routers.
const ruleInstallDelay = 5 * time.Second

// actualPassShare is like expectedPassShare, but it uses the record's forwarding status if that
// reflects the current rules. It returns 1 if the ingress router lacks the matching rules.
func (p *policerLoads) actualPassShare(r *flow.Record, rules Rules) float64 {
	switch {
	case rules.isBypassedBy(r):
		return 1
	case r.Status == flow.Dropped:
		return 0
	case r.Status == flow.Forwarded && r.Time.Add(-r.Duration).Sub(rules.Since) > ruleInstallDelay:
		if n := p.ruleFor(r); n < 0 || !p.rules[n].Redirect {
			return 1
		}
	}
	return p.expectedPassShare(r)
}

// rulesWithEffectiveLimits returns a copy of the rules in which each exceeded rate limit is
// replaced by the total rate that really passes it. This is needed because signature.Measure
// assumes that the load is spread evenly over the routers.
func (p *policerLoads) rulesWithEffectiveLimits() []signature.Rule {
	out := slices.Clone(p.rules)
	for n := range out {
		if offered, passed := p.offeredAndPassed(n); passed < offered {
			out[n].Limit = passed
			out[n].Routers = 1
		}
	}
	return out
}
