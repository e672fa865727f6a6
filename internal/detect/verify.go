package detect

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// Every discard is checked against what happens after it. One that does harm becomes a rate limit, and stays one until the attack ends:
// so nothing flaps, and a sender that fakes a loss gains only the free capacity.

// settleTime is how many seconds routers and senders get to react to a rule before its effect is judged.
const settleTime = 8

// discardFault is a reason to replace a discard rule with a rate limit.
type discardFault uint8

const (
	noFault        discardFault = iota
	overreachFault              // routers drop far more than the rule should match
	recurringFault              // the rule matches recurring flows; no harm was measured
	stallFault                  // the rule cuts off real clients
)

// String returns the explanation that operators see.
func (f discardFault) String() string {
	switch f {
	case overreachFault:
		return "routers drop far more than it should match"
	case recurringFault:
		return "it matches recurring flows, which may be legitimate"
	case stallFault:
		return "connections on its ports make no progress"
	default:
		return "no fault"
	}
}

// aftermath is what is known about a discard in force.
type aftermath struct {
	unwanted    bool  // nobody wants what it matches
	recurring   bool  // it matches recurring flows
	overreaches bool  // routers drop far more than it should match, and it has no condition left that they may misread
	service     trend // of the worst-off service on its ports
	others      trend // of all other usual traffic
}

// fault returns why a discard must become a rate limit, or noFault if it may stay.
func (m aftermath) fault() discardFault {
	switch {
	case m.overreaches:
		return overreachFault
	case m.unwanted:
		return noFault
	case m.recurring:
		return recurringFault
	case m.service.collapsed() && !m.others.fallen: // if all traffic suffers, the line is still full
		return stallFault
	}
	return noFault
}

// settledFor returns for how many seconds the samples show the effect of the site's present rules. It is negative while rules are
// only asked for, as in observe mode.
func (s *site) settledFor() float64 {
	seconds := s.episode.age
	for _, a := range s.attacks {
		for _, p := range a.parts {
			if p != nil && len(p.matches) > 0 {
				seconds = min(seconds, p.filtered-settleTime)
			}
		}
	}
	return seconds
}

// ruledFor returns for how many seconds the site's present rules have been in force. The site must have some.
func (s *site) ruledFor() float64 { return s.settledFor() + settleTime }

// keepsLimit reports whether an attack has a rate limit that is to stay as it is for now, since it is new and the line has room.
// Free is what the line has left for it, or 0 if that is unknown.
func (a *analysis) keepsLimit(attack *incident, free float64) bool {
	p := attack.parts[limitPart]
	revisionPending := attack.revision != "" || attack.sinceTargeted == 0
	if p == nil || !p.rests() || revisionPending {
		return false
	}
	e := a.site.episode
	bottleneck := a.site.measuredLine()
	if p.Result.Proposals[0].Assumed {
		bottleneck = bottleneck.Assumed()
	}
	// TCP yields to a limit that is too high, so the load alone would not show the overload.
	tooHigh := free > 0 && bottleneck.Utilization(signature.Rate{Bits: p.limit() - free}) > signature.LimitTolerance
	if tooHigh && p.age-p.revised >= calmInterval {
		return false
	}
	proven := signature.LowerBound(e.load.passing.Bits, e.load.variance.Bits) / max(e.load.passing.Bits, 1)
	circuitFull := a.site.circuit != nil && a.site.circuit.load.passing.Wire() > congestion.CrowdMargin*a.site.circuit.capacity
	return proven*bottleneck.Utilization(e.load.passing) <= 1 && !circuitFull
}

// verify replaces the harmful discards of an attack by a rate limit.
func (a *analysis) verify(attack *incident) {
	attack.sinceVerified = 0
	if attack.link || a.cluster.legacy {
		return
	}
	if p := attack.parts[signaturePart]; p != nil {
		for _, s := range p.Result.Signatures {
			matches := []flowspec.Match{s.Match}
			m := aftermath{unwanted: s.Unwanted, recurring: s.Recurring, overreaches: p.overreaches(s.Match)}
			if !s.Unwanted {
				m.service, m.others = a.trendsBeside(attack, p, matches)
			}
			if fault := m.fault(); fault != noFault {
				a.demote(attack, signaturePart, matches, fault)
			}
		}
	}
	if p := attack.parts[restPart]; p != nil && len(p.matches) > 0 {
		m := aftermath{overreaches: slices.ContainsFunc(p.matches, p.overreaches)}
		m.service, m.others = a.trendsBeside(attack, p, p.matches)
		if fault := m.fault(); fault != noFault {
			a.demote(attack, restPart, p.matches, fault)
		}
	}
}

// trendsBeside returns the trend of the worst-off service whose connections some discards of a part could break, and that of the rest.
func (a *analysis) trendsBeside(attack *incident, p *part, matches []flowspec.Match) (worst, others trend) {
	var onPorts []flowspec.Match
	for _, m := range matches {
		m.Components = slices.DeleteFunc(slices.Clone(m.Components), isDoubtful)
		onPorts = append(onPorts, m)
	}
	exposed := func(s *sample) bool { return contains(attack.targets, s.destination()) && s.matches(onPorts) }
	seconds := p.filtered - settleTime
	samples := map[serviceID]int{}
	for _, s := range a.site.episode.reference.responsive.Samples {
		if !exposed(&s) {
			continue
		}
		samples[s.service()]++
		if samples[s.service()] != witnessSamples {
			continue
		}
		worst = a.trend(seconds, func(x *sample) bool { return x.service() == s.service() && exposed(x) })
		if worst.collapsed() {
			return worst, a.trend(seconds, func(x *sample) bool { return !exposed(x) })
		}
	}
	return worst, others
}

// doubtfulComponents returns the conditions that exporters misreport and routers misread. They also vary within a connection.
func doubtfulComponents() []flowspec.ComponentType {
	return []flowspec.ComponentType{flowspec.PacketLength, flowspec.TCPFlags, flowspec.Fragment}
}

func isDoubtful(c flowspec.Component) bool { return slices.Contains(doubtfulComponents(), c.Type) }

// overreaches reports whether routers drop too much by one of the part's matches, and deriving it again has not replaced it.
func (p *part) overreaches(m flowspec.Match) bool { return slices.Contains(p.overreaching, m.String()) }

// heedRouters has an attack derived again, without the conditions in doubt, if routers contradict the rules of one of its parts.
func (a *incident) heedRouters(p *part, answer answer) {
	p.overreaching = answer.overreaching
	isDiscard := !p.limits() && !a.link
	switch {
	case isDiscard && a.sinceAnalysis > 0 && slices.ContainsFunc(p.matches, p.overreaches):
		a.without = doubtfulComponents()
		a.revise("routers drop far more than a rule should match, so lengths, TCP flags and fragment bits are no longer used")
	case (answer.contradicted || p.leaks()) && a.without == nil:
		a.without = []flowspec.ComponentType{flowspec.PacketLength, flowspec.TCPFlags}
		a.revise("routers show that a rule misses its attack, so lengths and TCP flags are no longer used")
	}
}

// demote moves some discards of a part to the attack's rate limit. It needs no samples of the flood, which may be pausing or hidden.
func (a *analysis) demote(attack *incident, kind int, matches []flowspec.Match, fault discardFault) {
	p := attack.parts[kind]
	attack.revise(fmt.Sprintf("the discard of %q becomes a rate limit: %s", matches[0], fault))
	attack.demoted = append(attack.demoted, matches...)

	r := p.Result
	r.Verdict = signature.Inseparable
	r.Confidence = min(r.Confidence, signature.ConfidenceOverload)
	r.Signatures = nil
	r.Senders = "" // unknown after all
	r.Explanation = "A discard was replaced by a rate limit at the free capacity: " + fault.String() + "."
	proposal := a.limitFor(cmp.Or(p.peak, r.Excess))
	proposal.Separable = kind == signaturePart
	if running := attack.parts[limitPart]; running != nil {
		proposal = running.Result.Proposals[0]
	}
	proposal.Matches = slices.Concat(proposal.Matches, matches)
	if fault == stallFault { // clients are among the named sources, and the flood's other sources would take the free capacity
		proposal.Matches = fromAnySource(proposal.Matches)
	}
	proposal.Matches = proposal.Matches[:min(len(proposal.Matches), signature.MaxProposalMatches)]
	r.Proposals = []signature.Proposal{proposal}
	attack.set(limitPart, r, proposal.Matches)

	left := p.Result
	left.Signatures = slices.DeleteFunc(slices.Clone(left.Signatures), func(s signature.Signature) bool { return s.Match.Equal(matches[0]) })
	switch {
	case len(left.Signatures) > 0:
		attack.set(kind, left, left.Matches())
	case fault == recurringFault:
		attack.supersede(kind, fault.String())
	default:
		attack.replace(kind, fault.String())
	}
	a.divideLimit(attack)
}

// fromAnySource returns the different matches that are left without the source prefixes.
func fromAnySource(matches []flowspec.Match) (out []flowspec.Match) {
	for _, m := range matches {
		m.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type == flowspec.SourcePrefix })
		if !slices.ContainsFunc(out, m.Equal) {
			out = append(out, m)
		}
	}
	return out
}

// limitFor returns a rate limit, without matches, that gives a flood what the usual traffic leaves of the narrowest bottleneck.
func (a *analysis) limitFor(flood signature.Rate) signature.Proposal {
	line := a.site.measuredLine()
	assumed := line.Capacity.Bits == 0
	if assumed {
		line = line.Assumed()
	}
	circuits := a.transitLines(pool{}, signature.Bottleneck{})
	if c := a.site.circuit; c != nil {
		circuits = append(circuits, c.lineWithout(siteLoad{}))
	}
	for _, shared := range circuits {
		if shared.Free(shared.Usual, flood) < line.Free(line.Usual, flood) {
			line = shared
		}
	}
	without := 1 / max(line.Utilization(flood, line.Usual), 1)
	return signature.Proposal{Limit: line.Free(line.Usual, flood), Offered: flood, Assumed: assumed, With: 1, Without: without}
}

// recheck ends the rules that an attack would not get under the customer's corrected settings. Rules whose traffic is not in the
// samples stay, since they may be hiding it.
func (a *analysis) recheck(attack *incident) {
	attack.settingsChanged = false
	in := a.input(attack.targets, attack.link, attack)
	in.Previous = nil
	in.Proposed = nil
	in.Health = signature.Collapsed // the rules in force hide the harm
	r := signature.Derive(in)
	if r.Verdict == signature.Separable || r.Verdict == signature.Inseparable {
		return
	}
	for kind, p := range attack.parts {
		if p == nil || len(p.matches) == 0 {
			continue
		}
		if seen := a.matchedBy(attack, p); rateOf(seen, a.current.Seconds).Reaches(p.Result.Excess.Times(0.5)) {
			attack.replace(kind, "the traffic is no attack under the customer's new settings")
		}
	}
}

// matchedBy returns the current samples on which a part's rules act.
func (a *analysis) matchedBy(attack *incident, p *part) (out []*sample) {
	for i := range a.current.Samples {
		if s := &a.current.Samples[i]; contains(attack.targets, s.destination()) && attack.partFor(s) == p {
			out = append(out, s)
		}
	}
	return out
}
