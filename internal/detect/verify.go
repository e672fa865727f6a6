package detect

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// The effect of each discard is checked after it is installed. A discard that does harm becomes a
// rate limit, and remains one until the attack ends. Rules therefore do not flap, and an attacker
// that fakes packet loss gains only the free capacity.

// discardFault is a reason to end a discard rule, or to replace it with a rate limit.
type discardFault uint8

const (
	noFault          discardFault = iota
	overreachFault                // routers drop far more than the rule should match
	recurringFault                // the rule matches recurring flows; no harm was measured
	stallFault                    // the rule cuts off real clients
	newServiceFault               // the rule matches recurring flows although its flood has stopped
	floodOverFault                // the rule is wide, and its flood has stopped
	floodUnseenFault              // the rule is wide, and its flood has stopped or is hidden
	floodWeakFault                // the rule is wide, and its flood continues at a much lower rate
)

// String returns the explanation that operators see.
func (f discardFault) String() string {
	switch f {
	case overreachFault:
		return "routers drop far more than the rule should match"
	case recurringFault, newServiceFault:
		return "the rule matches recurring flows, which may be legitimate"
	case stallFault:
		return "connections on the rule's ports make no progress"
	case floodOverFault:
		return "the flood has stopped, and the rule is wide enough to match real connections"
	case floodUnseenFault:
		return "the flood is no longer sampled, and the rule is wide enough to match real connections"
	case floodWeakFault:
		return "the flood has weakened, and the rule is wide enough to match real connections"
	default:
		return "no fault"
	}
}

// discardEffects holds the observed effects of an active discard rule.
type discardEffects struct {
	// unwanted is true if the rule matches traffic that is never legitimate in volume.
	unwanted bool
	// recurring is true if the rule matches recurring flows.
	recurring bool
	// overreaches is true if routers drop far more than the rule should match, and deriving it
	// again has not replaced it.
	overreaches bool
	// service is the trend of a service on the rule's ports. If one of those services has
	// collapsed, it is that one's trend.
	service trend
	// others is the trend of all other reference traffic.
	others trend
}

// fault returns why a discard must become a rate limit, or noFault if it may stay.
func (m discardEffects) fault() discardFault {
	switch {
	case m.overreaches:
		return overreachFault
	case m.unwanted:
		return noFault
	case m.recurring:
		return recurringFault
	case m.service.hasCollapsed() && !m.others.fallen:
		// If the other traffic has dropped too, the cause is a full line rather than the rule.
		return stallFault
	}
	return noFault
}

// secondsSinceRulesSettled returns the number of seconds for which the samples have shown the effect of the
// customer's current rules. It is negative during lifecycle.SettleTime, while the cluster has not
// responded, and in observe mode. It ignores rules that do not affect the line. Without other
// rules, it returns the age of the anomaly.
func (s *customerState) secondsSinceRulesSettled() float64 {
	seconds := s.anomaly.age
	for _, a := range s.attacks {
		for _, p := range a.signals {
			if p.affectsLine(a.link) {
				seconds = min(seconds, p.life.FilteredFor-lifecycle.SettleTime)
			}
		}
	}
	return seconds
}

// rulesActiveFor returns the number of seconds for which all of the customer's current rules have
// been active. The customer must have rules that affect the line.
func (s *customerState) rulesActiveFor() float64 {
	return s.secondsSinceRulesSettled() + lifecycle.SettleTime
}

// shouldKeepLimit reports whether an attack has a rate limit that should stay unchanged for now,
// because it changed recently and the line is not overloaded. The argument free is the capacity
// available to the limit in bits per second, or 0 if that is unknown.
func (a *analysis) shouldKeepLimit(attack *attackState, free float64) bool {
	p := attack.signals[limitSignal]
	revisionPending := attack.revision != "" || attack.sinceTargeted == 0
	if p == nil || !p.life.IsInCooldown() || revisionPending {
		return false
	}
	e := a.customer.anomaly
	bottleneck := a.customer.estimatedBottleneck()
	if p.Result.Proposals[0].Assumed {
		bottleneck = bottleneck.WithAssumedCapacity()
	}
	// TCP backs off when a limit is too high, so the load alone would not show the overload.
	tooHigh := free > 0 && bottleneck.Utilization(signature.Rate{Bits: p.limit() - free}) > signature.LimitTolerance
	if tooHigh && p.life.SinceRevision() >= lifecycle.MinCooldown {
		return false
	}
	proven := signature.LowerBound(e.load.passing.Bits, e.load.variance.Bits) / max(e.load.passing.Bits, 1)
	circuitFull := a.customer.circuit != nil && a.customer.circuit.load.passing.WireBits() > congestion.CrowdMargin*a.customer.circuit.capacity
	return proven*bottleneck.Utilization(e.load.passing) <= 1 && !circuitFull
}

// verifyDiscards checks the effects of an attack's discard rules, and replaces harmful ones with a
// rate limit.
func (a *analysis) verifyDiscards(attack *attackState) {
	attack.sinceVerified = 0
	if attack.link {
		return
	}
	a.removeOutlivedDiscards(attack)
	if p := attack.signals[signatureSignal]; p != nil {
		for _, s := range p.Result.Signatures {
			matches := []flowspec.Match{s.Match}
			m := discardEffects{unwanted: s.Unwanted, recurring: s.Recurring, overreaches: p.dropsTooMuch(s.Match)}
			if !s.Unwanted {
				m.service, m.others = a.serviceTrends(attack, p, matches)
			}
			if fault := m.fault(); fault != noFault {
				a.demoteToRateLimit(attack, signatureSignal, matches, fault)
			}
		}
	}
	if p := attack.signals[remainderSignal]; p != nil && len(p.matches) > 0 {
		m := discardEffects{overreaches: slices.ContainsFunc(p.matches, p.dropsTooMuch)}
		m.service, m.others = a.serviceTrends(attack, p, p.matches)
		if fault := m.fault(); fault != noFault {
			a.demoteToRateLimit(attack, remainderSignal, p.matches, fault)
		}
	}
}

// serviceTrends returns the trend of a service whose connections the given discards of signal p
// could break. If one such service has collapsed, it returns that service's trend and the trend of
// the traffic that the discards cannot affect. Otherwise the result others is zero.
func (a *analysis) serviceTrends(attack *attackState, p *attackSignal, matches []flowspec.Match) (worst, others trend) {
	var onPorts []flowspec.Match
	for _, m := range matches {
		m.Components = slices.DeleteFunc(slices.Clone(m.Components), isUnreliableComponent)
		onPorts = append(onPorts, m)
	}
	exposed := func(s *sample) bool { return anyContains(attack.targets, s.destination()) && s.matches(onPorts) }
	// A full transit circuit stalls connections whatever the rule does.
	seconds := min(p.life.FilteredFor-lifecycle.SettleTime, a.network.secondsWithoutTransitLoss())
	samples := map[serviceID]int{}
	for _, s := range a.customer.anomaly.reference.responsive.Samples {
		if !exposed(&s) {
			continue
		}
		samples[s.service()]++
		if samples[s.service()] != minExpectedSamples {
			continue
		}
		worst = a.measureTrend(seconds, func(x *sample) bool { return x.service() == s.service() && exposed(x) })
		if worst.hasCollapsed() {
			return worst, a.measureTrend(seconds, func(x *sample) bool { return !exposed(x) })
		}
	}
	return worst, others
}

// unreliableComponents returns the FlowSpec component types that exporters may misreport and
// routers may misinterpret. Their values also vary within a connection.
func unreliableComponents() []flowspec.ComponentType {
	return []flowspec.ComponentType{flowspec.PacketLength, flowspec.TCPFlags, flowspec.Fragment}
}

func isUnreliableComponent(c flowspec.Component) bool {
	return slices.Contains(unreliableComponents(), c.Type)
}

// dropsTooMuch reports whether the cluster's last verdict lists m as a match for which routers drop
// far more traffic than expected.
func (p *attackSignal) dropsTooMuch(m flowspec.Match) bool {
	return slices.Contains(p.overreaching, m.String())
}

// applyRouterFeedback handles evidence that routers drop far more or far less than the rules of
// signal p should match. It bans unreliable component types, and requests a new derivation of the
// attack's rules.
func (a *attackState) applyRouterFeedback(p *attackSignal, verdict clusterVerdict) {
	p.overreaching = verdict.overreaching
	isDiscard := !p.isRateLimit() && !a.link
	switch {
	case isDiscard && a.sinceAnalysis > 0 && slices.ContainsFunc(p.matches, p.dropsTooMuch):
		a.bannedComponents = unreliableComponents()
		a.requestRevision("routers drop far more than a rule should match, so lengths, TCP flags and fragment bits are no longer used")
	case (verdict.contradicted || p.isStillForwarded()) && a.bannedComponents == nil:
		a.bannedComponents = []flowspec.ComponentType{flowspec.PacketLength, flowspec.TCPFlags}
		a.requestRevision("routers show that a rule does not match the attack, so lengths and TCP flags are no longer used")
	}
}

// demoteToRateLimit moves the given matches from the attack's discard signal of the given kind to
// its rate limit. It needs no samples of the flood, which may be paused or hidden by the rules.
func (a *analysis) demoteToRateLimit(attack *attackState, kind int, matches []flowspec.Match, fault discardFault) {
	p := attack.signals[kind]
	attack.requestRevision(fmt.Sprintf("the discard of %q becomes a rate limit: %s", matches[0], fault))
	attack.demoted = append(attack.demoted, matches...)

	r := p.Result
	r.Verdict = signature.Inseparable
	r.Confidence = min(r.Confidence, signature.ConfidenceOverload)
	r.Signatures = nil
	r.Senders = "" // The fault shows that the senders may have been misclassified.
	r.Explanation = "A discard was replaced by a rate limit at the free capacity: " + fault.String() + "."
	proposal := a.rateLimitFor(cmp.Or(p.peak, r.Excess))
	proposal.Separable = kind == signatureSignal
	if running := attack.signals[limitSignal]; running != nil {
		proposal = running.Result.Proposals[0]
	}
	proposal.Matches = slices.Concat(proposal.Matches, matches)
	if fault == stallFault {
		// Real clients are among the named sources, and the flood's other sources would take the
		// free capacity, so the limit must apply to all sources.
		proposal.Matches = withoutSourcePrefixes(proposal.Matches)
	}
	proposal.Matches = proposal.Matches[:min(len(proposal.Matches), signature.MaxProposalMatches)]
	r.Proposals = []signature.Proposal{proposal}
	attack.setSignal(limitSignal, r, proposal.Matches)
	if p.life.Visible {
		attack.signals[limitSignal].handleEvent(lifecycle.KnownVisible{})
	}

	cause := lifecycle.Faulty
	if fault == recurringFault || fault == floodUnseenFault || fault == floodWeakFault {
		cause = lifecycle.Replaced // The flood may be running, and no harm was measured.
	}
	if kind == signatureSignal {
		attack.removeSignature(matches[0], cause, fault.String())
	} else {
		attack.stopSignal(kind, cause, fault.String())
	}
	a.divideLimitAmongRouters(attack)
}

// withoutSourcePrefixes returns the matches with their source prefix components removed, without
// duplicates.
func withoutSourcePrefixes(matches []flowspec.Match) (out []flowspec.Match) {
	for _, m := range matches {
		m.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type == flowspec.SourcePrefix })
		if !slices.ContainsFunc(out, m.Equal) {
			out = append(out, m)
		}
	}
	return out
}

// rateLimitFor returns a rate limit proposal without matches. The limit gives the flood the
// capacity that the baseline traffic leaves free at the narrowest bottleneck.
func (a *analysis) rateLimitFor(flood signature.Rate) signature.Proposal {
	line := a.customer.estimatedBottleneck()
	assumed := line.Capacity.Bits == 0
	if assumed {
		line = line.WithAssumedCapacity()
	}
	circuits := a.transitBottlenecks(sampleWindow{}, signature.Bottleneck{})
	if c := a.customer.circuit; c != nil {
		circuits = append(circuits, c.bottleneckWithout(customerLoad{}))
	}
	for _, shared := range circuits {
		if shared.FreeCapacity(shared.Usual, flood) < line.FreeCapacity(line.Usual, flood) {
			line = shared
		}
	}
	without := 1 / max(line.Utilization(flood, line.Usual), 1)
	return signature.Proposal{Limit: line.FreeCapacity(line.Usual, flood), Offered: flood, Assumed: assumed, With: 1, Without: without}
}

// recheckUnderNewSettings withdraws an attack's rules if its traffic is not an attack under the
// customer's new settings. Rules whose traffic is missing from the samples stay, because they may
// be hiding it.
func (a *analysis) recheckUnderNewSettings(attack *attackState) {
	attack.settingsChanged = false
	in := a.derivationInput(attack.targets, attack.link, attack)
	in.Previous = nil
	in.Proposed = nil
	// Assume the worst health, because the active rules hide the harm.
	in.Health = signature.Collapsed
	r := signature.Derive(in)
	if r.Verdict == signature.Separable || r.Verdict == signature.Inseparable {
		return
	}
	for kind, p := range attack.signals {
		if p == nil || len(p.matches) == 0 {
			continue
		}
		if seen := a.samplesMatchedBy(attack, p); rateOf(seen, a.current.Seconds).Reaches(p.Result.Excess.Times(partialWindowShare)) {
			attack.stopSignal(kind, lifecycle.Faulty, "the traffic is not an attack under the customer's new settings")
		}
	}
}

// samplesMatchedBy returns the current samples toward the attack's targets for which p is the first
// matching signal.
func (a *analysis) samplesMatchedBy(attack *attackState, p *attackSignal) (out []*sample) {
	for i := range a.current.Samples {
		if s := &a.current.Samples[i]; anyContains(attack.targets, s.destination()) && attack.matchingSignal(s) == p {
			out = append(out, s)
		}
	}
	return out
}
