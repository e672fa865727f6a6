package impact

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
)

// policers is the load of each rate limit at each ingress router. Every router polices on its own, so a flood that enters at one of
// four routers gets one limit through, not four. A record's exporter is taken to be the router at which it entered.
type policers struct {
	rules []signature.Rule
	// load has, for each rule, the rate that meets it in the unit of its limit. The invalid address stands for unknown exporters.
	load []map[netip.Addr]float64
}

func (v *Victim) policersOf(rules []signature.Rule, s *flow.Samples) *policers {
	p := &policers{rules: rules, load: make([]map[netip.Addr]float64, len(rules))}
	if !slices.ContainsFunc(rules, Limits) {
		return p
	}
	for i := range s.Records {
		r := &s.Records[i]
		n := p.ruleFor(r)
		if n < 0 || !Limits(rules[n]) {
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

// ruleFor returns the index of the rule that decides the fate of a record, or -1.
func (p *policers) ruleFor(r *flow.Record) int {
	sample := sampleOf(r, time.Second) // its weight does not matter here
	return slices.IndexFunc(p.rules, func(rule signature.Rule) bool {
		return (takes(rule) || !rule.Continue) && sample.MayMatch(&rule.Match)
	})
}

// through returns what is offered to a rate limit at all routers together, and what they pass.
func (p *policers) through(n int) (offered, passed float64) {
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

// passes returns the share of a record that goes on to the customer's line. What is redirected does not.
func (p *policers) passes(r *flow.Record) float64 {
	n := p.ruleFor(r)
	switch {
	case n < 0:
		return 1
	case p.rules[n].Redirect || p.rules[n].Limit == 0:
		return 0
	}
	// With more exporters than routers, some exporters are not the routers that police.
	if r.Exporter.IsValid() && len(p.load[n]) <= p.rules[n].Routers {
		return p.rules[n].Limit / max(p.load[n][r.Exporter], p.rules[n].Limit)
	}
	offered, passed := p.through(n)
	if offered == 0 {
		return 1
	}
	return passed / offered
}

// installed is how long after its announcement a rule is taken to be in force.
const installed = 5 * time.Second

// passed is passes, unless the exporter says what it did with a record under the rules, or lacks them.
func (p *policers) passed(r *flow.Record, rules Rules) float64 {
	switch {
	case rules.bypassedBy(r):
		return 1
	case r.Status == flow.Dropped:
		return 0
	case r.Status == flow.Forwarded && r.Time.Add(-r.Duration).Sub(rules.Since) > installed:
		if n := p.ruleFor(r); n < 0 || !p.rules[n].Redirect {
			return 1
		}
	}
	return p.passes(r)
}

// evenly returns rules that pass as much with an even load, which is what signature.Measure assumes.
func (p *policers) evenly() []signature.Rule {
	out := slices.Clone(p.rules)
	for n := range out {
		if offered, passed := p.through(n); passed < offered {
			out[n].Limit = passed
			out[n].Routers = 1
		}
	}
	return out
}
