package detect

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	policyattack "github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// analysis holds the state of one analysis of a customer's recent samples. It modifies only that
// customer, so different customers can be analyzed in parallel.
type analysis struct {
	network            *networkState
	log                *slog.Logger
	customer           *customerState
	current, outbound  sampleWindow
	peak               peakLoad
	campaignSignatures []flowspec.Match
	// early is true for an analysis between two ticks; see Detector.AnalyzeEvidence.
	early bool
	// Caches the results of the method window, by length in seconds.
	windows map[float64]sampleWindow

	assessment assessment
	feedback   meterFeedback
}

// meterFeedback holds the requests of an analysis to the stages that meter and learn the customer's
// traffic. They take effect when the analysis has finished.
type meterFeedback struct {
	// overloaded is true if the line is overloaded, so that learning must pause.
	overloaded bool
	// rulesChanged is true if the matches of an attack have changed. The meters of changedZones
	// must then start over, so that they measure only the traffic that the new rules do not match.
	rulesChanged bool
	changedZones map[*zone]bool
}

func (d *Detector) newAnalysis(s *customerState) *analysis {
	return &analysis{
		network:            &d.networkState,
		log:                d.log,
		customer:           s,
		campaignSignatures: d.campaignSignaturesFor(s),
		feedback:           meterFeedback{changedZones: map[*zone]bool{}},
		windows:            map[float64]sampleWindow{},
	}
}

// analyze assesses a customer's line, derives the rules for its victims, and starts or updates its
// attacks. It returns the feedback for the customer's meters. The customer must have an anomaly.
func (d *Detector) analyze(s *customerState) meterFeedback {
	e := s.anomaly
	a := d.newAnalysis(s)
	a.current = e.inboundWindow(s.chooseWindowLength())
	a.current.Samples = s.downsampleForAnalysis(a.current.Samples)
	a.outbound = a.withoutForgedRequests(e.window(a.current.Seconds, func(b *tickSamples) []sample { return b.outbound }))
	a.peak = e.peakLoadOver(a.current.Seconds)
	e.load = a.measureLoad()

	line, feedback := a.assessLine()
	a.assessment = line
	a.applyAssessmentFeedback(feedback)
	a.searchCapacity()

	settled := s.settledRules()
	if e.triggeredAt > e.analyzedAt && (e.surveyedAt == e.age || a.excessMayNeedRule()) {
		if !a.excessIsOnlyDownloads() {
			for _, g := range a.findVictims() {
				a.examineVictims(g)
			}
		}
		e.examinedAt = e.age
	}
	for _, attack := range s.attacks {
		if attack.early {
			attack.early = false
			a.requestMeterReset(attack)
		}
		if attack.settingsChanged {
			a.recheckUnderNewSettings(attack)
		}
		if attack.isAnalysisDue() {
			a.applyResult(attack, victimGroup{targets: attack.targets, link: attack.link}, a.deriveRules(attack.targets, attack.link, attack))
		}
		a.verifyDiscards(attack)
		attack.revision = ""
	}
	a.checkEvasion(settled)
	e.analyzedAt = e.age
	if len(s.attacks) > 0 { // The rules of the attacks may have changed.
		e.load = a.measureLoad()
	}
	leastLoad := e.load.passing.WireBits() - overloadErrors*math.Sqrt(e.load.variance.Bits)
	overCapacity := s.capacity() > 0 && leastLoad > s.capacity()*congestion.CrowdMargin
	if overCapacity || a.isFloodedWhileLearning() {
		a.feedback.overloaded = true
	}
	return a.feedback
}

// excessMayNeedRule reports whether the customer's excess traffic could get a rule. Deriving rules
// is expensive, so other excess waits for the next survey (see surveyInterval).
func (a *analysis) excessMayNeedRule() bool {
	s := a.customer
	mayBeUnwanted := s.unwanted.recent.Reaches(s.threshold.Times(campaignMemberShare)) || len(a.campaignSignatures) > 0
	if mayBeUnwanted || s.hasRules() || a.mayHaveUnrequestedResponses() {
		return true
	}
	bottleneck := s.lineBottleneck()
	bottleneck = bottleneck.WithAssumedCapacity()
	full := bottleneck.Utilization(s.anomaly.load.passing) >= congestion.NearlyFull || a.isSharedCircuitFull()
	nearLimit := full || s.anomaly.search.Bits > 0
	mayOverloadFirewall := s.anomaly.excess.Packets >= s.threshold.Packets && !s.anomaly.excess.HasLargePackets()
	return a.assessment.IsMeasuredAs(congestion.Congested) || (!a.assessment.mayBeBurst && (nearLimit || mayOverloadFirewall))
}

// examineVictims derives the rules for victims whose excess traffic no rule matches yet, and starts
// or updates an attack. If an existing attack has spread to the victims, it tries to extend that
// attack first.
func (a *analysis) examineVictims(g victimGroup) {
	if attack := a.findSpreadingAttack(g); attack != nil && a.extendAttack(attack, g) {
		return
	}
	var attack *attackState
	var known []netip.Prefix
	for _, other := range a.customer.attacks {
		// A new vector on one host within a carpet-bombing attack is a separate attack.
		hostWithinCarpet := !exceedsMaxHosts(g.targets) && exceedsMaxHosts(other.targets)
		if other.hasRules() && other.overlaps(g) && !hostWithinCarpet {
			attack = other
			known = other.targets
		}
	}
	g.targets = space.Fewest(slices.Concat(known, g.targets))
	r := a.deriveRules(g.targets, g.link, attack)
	// If no rule suits the old and the new victims together, the attack keeps its targets and rules,
	// and the new victims are examined by themselves.
	noCommonRule := attack != nil && r.Verdict == signature.Inseparable && len(allMatches(&r)) == 0
	if added := space.Subtract(g.targets, known); noCommonRule && len(added) > 0 {
		g.targets = added
		a.examineVictims(g)
		return
	}
	// Narrow the targets to those that receive the matched traffic. A neighbour with an unrelated
	// surge needs no rule, and must not prevent the victims from getting theirs.
	if matches := allMatches(&r); len(matches) > 0 {
		hit := a.narrowTargets(g.targets, g.link, r.Excess.Times(minMatchedShare), func(s *sample) bool { return !anyContains(known, s.destination()) && s.matches(matches) })
		hit = space.Fewest(slices.Concat(known, hit))
		if len(hit) > 0 && !slices.Equal(hit, g.targets) {
			g.targets = hit
			r = a.deriveRules(hit, g.link, attack)
		}
	}
	if attack == nil {
		i := slices.IndexFunc(a.customer.attacks, func(other *attackState) bool { return !other.hasRules() && other.overlaps(g) })
		if i >= 0 {
			attack = a.customer.attacks[i]
		}
	}
	a.applyResult(attack, g, r)
}

// findSpreadingAttack returns an attack whose rules match enough traffic toward new victims in g
// for that traffic to count as the same attack. It returns nil if there is none.
func (a *analysis) findSpreadingAttack(g victimGroup) *attackState {
	for _, attack := range a.customer.attacks {
		p := cmp.Or(attack.signals[signatureSignal], attack.signals[limitSignal])
		if p == nil || attack.link || g.link {
			continue
		}
		if attack.family() != space.FamilyOf(g.targets[0]) {
			continue
		}
		var matched []*sample
		for i := range a.current.Samples {
			s := &a.current.Samples[i]
			isNewVictim := !s.link && anyContains(g.targets, s.destination()) && !anyContains(attack.targets, s.destination())
			if isNewVictim && s.matches(p.matches) {
				matched = append(matched, s)
			}
		}
		least := p.Result.Excess.Times(sameAttackShare)
		zone := a.zoneAt(g.targets[0].Addr())
		switch {
		case p.Result.Confidence == signature.ConfidenceUnwanted:
			least = a.customer.threshold
		case zone == nil || !slices.ContainsFunc(attack.targets, zone.prefix.Overlaps):
			// In another zone the same traffic may be legitimate, so it must also be harmful.
			least = p.harmfulRate(a.customer).Times(partialWindowShare)
		case a.assessment.Suspected && least.Reaches(a.customer.threshold):
			// The first samples understate the rate, and would otherwise start a separate attack.
			least = a.customer.threshold
		}
		if len(matched) >= minHostSamples && rateOf(matched, a.current.Seconds).Reaches(least) {
			return attack
		}
	}
	return nil
}

// extendAttack adds the victims in g to an attack's targets, unless its rules would then harm a
// service, and reports whether it did. An attack that keeps moving gets rules for the blocks around
// its victims, because with delayed flow records each rule for a single host would arrive after the
// flood has moved on.
func (a *analysis) extendAttack(attack *attackState, g victimGroup) bool {
	moves := attack.moves
	if attack.sinceTargeted >= minMoveInterval {
		moves++
	}
	joined := space.Fewest(slices.Concat(attack.targets, g.targets))
	candidates := [][]netip.Prefix{joined}
	// One move is enough to widen the targets if the traffic is unwanted, because discarding it
	// causes no collateral damage, or if flows are exported late, because each move then causes
	// an outage.
	oneIsEnough := !attack.stopsLearning() || a.hasExportDelay()
	keepsMoving := moves >= roamingMoves || (moves == 1 && oneIsEnough)
	if keepsMoving || len(joined) > maxHosts {
		candidates = slices.Insert(candidates, 0, a.widenToBlocks(joined))
	}
	for _, targets := range candidates {
		r := a.deriveRules(targets, false, attack)
		separable := r.Verdict == signature.Separable && r.Coverage >= dominantShare
		harmless := r.Verdict == signature.Inseparable && len(r.Proposals) == 1 && r.Proposals[0].ServiceShare <= policyattack.CleanShare
		if separable || (harmless && attack.signals[signatureSignal] == nil) {
			attack.moves = moves
			a.applyResult(attack, victimGroup{targets: targets}, r)
			return true
		}
	}
	return false
}

// hasExportDelay reports whether most of the current samples span more than shortWindow, as NetFlow
// and IPFIX records do when they wait in the exporter's cache.
func (a *analysis) hasExportDelay() bool {
	late := 0
	for i := range a.current.Samples {
		if a.current.Samples[i].span > shortWindow {
			late++
		}
	}
	return 2*late > len(a.current.Samples)
}

// exceedsMaxHosts reports whether the targets cover more than maxHosts addresses.
func exceedsMaxHosts(targets []netip.Prefix) bool {
	hosts := 0
	for _, t := range targets {
		hosts += 1 << min(t.Addr().BitLen()-t.Bits(), 8)
	}
	return hosts > maxHosts
}

// allMatches returns the matches of a result's signatures and proposals, including those of its
// remainder (Rest) if that is Inseparable.
func allMatches(r *signature.Result) []flowspec.Match {
	matches := r.Matches()
	for _, p := range r.Proposals {
		matches = append(matches, p.Matches...)
	}
	if r.Rest != nil && r.Rest.Verdict == signature.Inseparable {
		matches = append(matches, allMatches(r.Rest)...)
	}
	return matches
}

// deriveRules derives the rules for the targets, and adds any contradiction of the settings to the
// result. The argument attack is the existing attack on these targets, or nil.
func (a *analysis) deriveRules(targets []netip.Prefix, link bool, attack *attackState) signature.Result {
	r := signature.Derive(a.derivationInput(targets, link, attack))
	r.Explanation += a.customer.thresholdNote(r.Excess)
	a.addContradiction(&r)
	return r
}

// derivationInput builds the input of signature.Derive for the targets. The argument link is true
// if the targets are links, and attack is the existing attack on them, or nil.
func (a *analysis) derivationInput(targets []netip.Prefix, link bool, attack *attackState) signature.Input {
	s := a.customer
	family := space.FamilyOf(targets[0])
	baseline := s.baselineOf(targets, link, maxPerZone, s.anomaly.derivationDownsampler())
	isLearning := func(o *allocation) bool { return !a.network.isLearned(o) }
	in := signature.Input{
		Learning: a.network.isBaselineTooShort(baseline) || slices.ContainsFunc(a.network.allocationsIn(targets[0]), isLearning),
		// In the short window of an early analysis, requests may be missing only because they are late.
		BothDirections: s.seesBothDirections() && !a.early,
		Threshold:      s.threshold,
		Services:       s.Services,
		Shared:         a.network.sharedServicesFor(targets),
		Protected:      a.network.cluster.isProtected,

		Firewall:         a.assessment.firewall,
		Health:           a.assessment.health,
		PortHasRoom:      s.port.disprovesOverload(s.Capacity),
		Brief:            a.assessment.mayBeBurst && !attack.hasRules(),
		SearchedCapacity: s.anomaly.search.Bits,
		Guessed:          s.anomaly.search.Bits > 0 && s.anomaly.search.CongestedBy == "",
		Assessment:       a.assessment.Assessment,
	}
	in.FirstGuess = in.Guessed && s.anomaly.search.State == congestion.Guessed
	if len(in.Shared) >= maxSharedServices {
		// The list of shared services may be truncated, so the services are as uncertain as without
		// a baseline.
		in.Learning = true
	}
	in.Shared = append(in.Shared, a.exceptedServices(targets)...)
	if early := s.anomaly.earlyTraffic; a.network.isBaselineTooShort(baseline) && early.Seconds > baseline.Seconds {
		elsewhere := func(x sample) bool { return !anyContains(targets, x.destination()) }
		baseline = sampleWindow{slices.DeleteFunc(slices.Clone(early.Samples), elsewhere), early.Seconds}
	}
	baseline.Seconds = max(baseline.Seconds, 1)
	in.Baseline = baseline.sentTo(targets)
	in.Baseline.End = s.baselineEnd(targets)
	in.Outbound = a.outbound.sentBy(targets)
	in.Unacknowledged = slices.ContainsFunc(s.attacks, func(other *attackState) bool {
		rest := other.signals[remainderSignal]
		return rest.isDoubtful() && rest.Result.Unacknowledged && other.overlaps(victimGroup{targets: targets, link: link})
	})
	in.Current, in.Line = a.splitTraffic(targets, link, attack)
	in.Line.Neighbours = a.otherBaselineRate(baseline)
	if s.circuit != nil {
		shared := s.circuit.bottleneckWithout(s.load())
		shared.Elsewhere = shared.Elsewhere.Plus(in.Line.Elsewhere)
		shared.Neighbours = shared.Neighbours.Plus(in.Line.Neighbours)
		in.Circuits = append(in.Circuits, shared)
	}
	in.Circuits = append(in.Circuits, a.transitBottlenecks(baseline, in.Line)...)
	if !link { // A link gets no rule, so the routers' tables do not limit its signature.
		in.Pooled = a.campaignSignatures
		in.Destinations = a.withoutLinks(targets)
		in.Routers = a.network.cluster.routerBudgets(family, max(len(in.Destinations), 1), attack)
		in.Without = a.network.cluster.unsupported[family]
	}
	if attack != nil {
		in.Previous, in.Proposed = attack.rules()
		in.Evaded = attack.evaded || (a.evadesRules(attack) && a.hasExportDelay())
		in.Demoted = attack.demoted
		in.CostlyRefused = attack.costlyRefused
		in.Without = slices.Concat(in.Without, attack.bannedComponents)
	}
	return in
}

// splitTraffic splits the current samples into the traffic to the targets and the remaining load on
// the line. That load consists of traffic to other destinations, exempt traffic, and traffic that
// passes the rules of other attacks.
func (a *analysis) splitTraffic(targets []netip.Prefix, link bool, attack *attackState) (signature.Window, signature.Bottleneck) {
	own := signature.Window{Seconds: a.current.Seconds}
	if len(targets) > 0 {
		own.Samples = make([]signature.Sample, 0, len(a.current.Samples))
	}
	line := a.customer.lineBottleneck()
	line.Peak = a.peak.bound
	var newServices map[serviceID]bool
	if attack != nil && attack.signals[limitSignal].isRateLimit() {
		// The baseline traffic yields to a new transfer, which therefore hardly raises the load. The
		// limit must leave room for both.
		newServices = a.newResponsiveServices()
	}
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		other, p := a.customer.matchingAttack(s, s.link)
		if other == attack {
			p = nil
		}
		isCandidate := p == nil && s.link == link && !s.exempt
		if isCandidate && anyContains(targets, s.destination()) {
			own.Samples = append(own.Samples, s.toSignatureSample())
			continue
		}
		offered := s.volume().Times(1 / a.current.Seconds)
		passing := offered.Times(p.passingShare(s.link))
		expanded := s.toSignatureSample()
		line.Elsewhere = line.Elsewhere.Plus(passing)
		line.Variance = line.Variance.Plus(expanded.Variance(passing))
		z := a.zoneAt(s.destination())
		if s.link || s.exempt || z == nil {
			continue
		}
		// The meters of a changed zone still include the traffic that its new rules match.
		flooded := z.isFlooded(s.class) && !a.feedback.changedZones[z]
		unmatchedExcess := p == nil && (flooded || newServices[s.service()])
		if p.isRateLimit() || unmatchedExcess {
			line.RivalsOffered += offered.Bits
			line.RivalsPassed += passing.Bits
			if p == nil {
				line.Unlimited = line.Unlimited.Plus(offered)
			}
		}
	}
	return own, line
}

// isFlooded reports whether most of the zone's packets of class c are excess traffic.
func (z *zone) isFlooded(c trafficClass) bool {
	m := &z.meters[c]
	return m.significantExcess().Packets > dominantShare*m.recent.Packets
}

// otherBaselineRate returns the rate of the customer's baseline traffic that is not in
// targetBaseline.
func (a *analysis) otherBaselineRate(targetBaseline sampleWindow) signature.Rate {
	var all signature.Rate
	for _, z := range a.customer.zones {
		all = all.Plus(z.baselineRate)
	}
	rest := all
	for i := range targetBaseline.Samples {
		rest = rest.Plus(targetBaseline.Samples[i].volume().Times(-1 / targetBaseline.Seconds))
	}
	// A remainder this small is only the error of downsampling.
	if rest.Bits <= strayShare*all.Bits || rest.Packets <= 0 {
		return signature.Rate{}
	}
	return rest
}

// measureLoad returns the customer's load that passes the active rules, and the load offered before
// rate limits.
func (a *analysis) measureLoad() (l customerLoad) {
	_, line := a.splitTraffic(nil, false, nil)
	scale := 1.0
	if a.peak.bits > 0 && line.Elsewhere.Bits > a.peak.bits {
		scale = a.peak.bits / line.Elsewhere.Bits
	}
	l.passing = line.Elsewhere.Times(scale)
	l.variance = line.Variance
	l.offered = l.passing.Bits + line.RivalsOffered - line.RivalsPassed
	return l
}

// withoutLinks returns the targets minus the customer's links. These are the destinations of the
// rules.
func (a *analysis) withoutLinks(targets []netip.Prefix) []netip.Prefix {
	// Subtract requires a single address family, but the customer may have links in both.
	return space.Subtract(targets, space.Intersect(targets, space.Fewest(a.customer.Links)))
}

// applyResult applies the derived result r for the victims in g to an attack. If the argument
// attack is nil, it starts a new attack, provided that the result is worth reporting.
func (a *analysis) applyResult(attack *attackState, g victimGroup, r signature.Result) {
	if attack != nil {
		attack.sinceAnalysis = 0
		attack.needsAnalysis = false
	}
	separable := r.Verdict == signature.Separable && (attack.hasRules() || a.isLargeEnoughToReport(&r))
	if separable && exceedsMaxHosts(g.targets) {
		spared := a.excludeHarmedZones(g, r.Matches())
		separable = len(spared) > 0
		if separable {
			g.targets = spared
		} else {
			r = asInseparable(r)
		}
	}
	if attack != nil && r.CutsService {
		attack.revision = "a discard rule breaks a legitimate service"
		if !separable {
			attack.stopSignal(signatureSignal, lifecycle.Faulty, attack.revision)
		}
	}
	rest := a.reportableRemainder(&r)
	listedOnly := rest != nil && rest.ListOnly
	if listedOnly && attack != nil && attack.signals[remainderSignal].isMitigatedWithoutRules() {
		// Reporting the new result would withdraw that mitigation without its hold-down time.
		rest = nil
	}
	noProposals := rest == nil || rest.Verdict == signature.Doubtful || len(rest.Proposals) == 0
	if attack != nil && noProposals {
		if !a.shouldKeepLimit(attack, r.Free) {
			attack.signals[limitSignal].adjustLimit(r.Free, attack.revision)
		}
		a.divideLimitAmongRouters(attack)
	}
	if !separable && rest == nil {
		a.logSurge(g, &r)
		return
	}
	a.updateAttack(attack, g, r, separable, rest)
}

// updateAttack sets an attack's targets. It also sets the attack's signatures from r if the
// argument separable is true, and its remainder from the argument rest if that is not nil. If the
// argument attack is nil, it starts a new attack.
func (a *analysis) updateAttack(attack *attackState, g victimGroup, r signature.Result, separable bool, rest *signature.Result) {
	if a.customer.ID == Unassigned {
		// A prefix that encloses the victims may contain customers, which must not get their rules.
		g.targets = a.network.unassignedPart(g.targets)
		if len(g.targets) == 0 {
			return
		}
	}
	if attack == nil {
		id := fmt.Sprintf("%s%s-%d-%04x", policyattack.BuiltInPrefix, g.targets[0].Addr(), a.network.now.Unix(), a.customer.anomaly.attackIDs.Uint32N(1<<16))
		attack = newAttackState(id, g.link)
		a.customer.attacks = append(a.customer.attacks, attack)
		a.customer.anomaly.reported = true
	}
	if !separable && attack.hasRules() { // The active rules keep their targets.
		g.targets = space.Fewest(slices.Concat(attack.targets, g.targets))
		if rest.Verdict == signature.Doubtful {
			g.targets = attack.targets
		}
	}
	attack.retarget(g.targets)
	escaped := a.evadesRules(attack)
	attack.destinations = max(len(a.withoutLinks(g.targets)), 1)
	changed := false
	if separable {
		changed = attack.setSignatures(r)
	}
	if rest != nil {
		rest.Excess = r.Excess
		if !changed && rest.Verdict == signature.Inseparable && a.shouldKeepLimit(attack, r.Free) {
			_, rest.Proposals = attack.rules()
			rest.Confidence = attack.signals[limitSignal].Result.Confidence
		}
		changed = attack.setRemainder(*rest) || changed
	}
	if changed && separable && (rest == nil || len(rest.Proposals) == 0) {
		a.endRedundantLimit(attack)
	}
	a.recordExporters(attack)
	a.divideLimitAmongRouters(attack)
	if changed {
		attack.evaded = attack.evaded || escaped
		a.requestMeterReset(attack)
	}
}

// evadesRules reports whether the customer still has unmatched excess traffic although the attack's
// rules have had time to take effect.
func (a *analysis) evadesRules(attack *attackState) bool {
	e := a.customer.anomaly
	return attack.affectsLine() && a.customer.secondsSinceRulesSettled() > 0 && e.triggeredAt == e.age
}

// endRedundantLimit ends an attack's rate limit if the attack's signatures now discard the flood.
// On some routers the rate limit would otherwise shadow the discard rules.
func (a *analysis) endRedundantLimit(attack *attackState) {
	p := attack.signals[limitSignal]
	if p == nil || rateOf(a.samplesMatchedBy(attack, p), a.current.Seconds).Bits > redundantLimitShare*p.effectiveLimit() {
		return
	}
	discarded := a.samplesMatchedBy(attack, attack.signals[signatureSignal])
	for _, m := range p.matches {
		covered := slices.ContainsFunc(attack.signals[signatureSignal].matches, m.Inside)
		if !covered && !slices.ContainsFunc(discarded, func(s *sample) bool { return s.matches([]flowspec.Match{m}) }) {
			return
		}
	}
	attack.stopSignal(limitSignal, lifecycle.Replaced, "more samples show that a discard rule does not harm the usual traffic")
}

// reportableRemainder returns the result for the traffic that r's signatures do not match, which is
// a flood or doubtful traffic. It returns nil unless that traffic is large enough and has lasted
// long enough to be reported. It also requests a pause in learning if that traffic overloads the
// line.
func (a *analysis) reportableRemainder(r *signature.Result) *signature.Result {
	e := a.customer.anomaly
	rest := r.Rest
	if r.Verdict == signature.Inseparable || r.Verdict == signature.Doubtful {
		rest = r
	}
	if rest == nil {
		return nil
	}
	overloaded := rest.Overloaded || rest.Harmful || rest.Unacknowledged
	if overloaded {
		a.feedback.overloaded = true
	}
	large := r.Excess.Reaches(a.customer.threshold)
	if rest.Verdict == signature.Doubtful {
		large = rest.Excess.Reaches(a.customer.threshold)
	}
	switch {
	case !large && (a.customer.hasExplicitThreshold || !overloaded):
	case rest.Verdict == signature.Inseparable:
		return rest
	case rest.Verdict == signature.Doubtful && e.doubtful.recordAndCheck(e, doubtfulReportDelay):
		return rest
	}
	return nil
}

// asInseparable returns r without its signatures and marked Inseparable. It is used when the
// signatures would harm a service in every zone of their targets.
func asInseparable(r signature.Result) signature.Result {
	r.Verdict = signature.Inseparable
	r.Signatures = nil
	r.Rest = nil
	r.Explanation += " Its signatures would harm a service in every subnet, so it gets no rule."
	return r
}

// isLargeEnoughToReport reports whether r's signatures match enough traffic to start an attack.
func (a *analysis) isLargeEnoughToReport(r *signature.Result) bool {
	var matched signature.Rate
	pooled := false
	for _, s := range r.Signatures {
		matched = matched.Plus(s.Attack)
		pooled = pooled || slices.ContainsFunc(a.campaignSignatures, s.Match.Equal)
	}
	if pooled || (r.Harmful && !a.customer.hasExplicitThreshold) {
		return matched.Reaches(a.customer.threshold.Times(campaignMemberShare))
	}
	return matched.Reaches(a.customer.threshold)
}

// logSurge logs, once per anomaly, a lasting surge that reaches the threshold but is not treated as
// an attack.
func (a *analysis) logSurge(g victimGroup, r *signature.Result) {
	e := a.customer.anomaly
	onlySurge := r.Verdict == signature.Surge && len(a.customer.attacks) == 0
	significant := e.age > longWindow && r.Excess.Reaches(a.customer.threshold)
	if onlySurge && significant && !e.surgeLogged {
		e.surgeLogged = true
		a.log.Info("traffic surge is not treated as an attack", "customer", a.customer.ID, "targets", g.targets, "explanation", r.Explanation)
	}
}

// excludeHarmedZones returns g's targets without the zones in which discarding the matches would
// harm a service. It checks the whole baseline of each zone, because the derivation for wide
// targets sees only a part of each baseline.
func (a *analysis) excludeHarmedZones(g victimGroup, matches []flowspec.Match) []netip.Prefix {
	var harmed []netip.Prefix
	zones := 0
	for _, z := range a.customer.zones {
		if z.owner.link != g.link || !slices.ContainsFunc(g.targets, z.prefix.Overlaps) {
			continue
		}
		zones++
		hits := 0
		for i := range z.baseline.Samples {
			if z.baseline.Samples[i].matches(matches) {
				hits++
			}
		}
		if hits >= minHostSamples && !signature.SparesServices(z.baseline.sentTo(g.targets), a.customer.Services, matches) {
			harmed = append(harmed, z.prefix)
		}
	}
	if zones == 1 { // With a single zone, the derivation has already seen the whole baseline.
		return g.targets
	}
	return space.Subtract(g.targets, space.Fewest(harmed))
}

// recordExporters records which exporters see an attack. It omits those that see less than a tenth
// as much as the busiest one.
func (a *analysis) recordExporters(attack *attackState) {
	bits := map[uint16]float64{}
	most := 0.0
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		if anyContains(attack.targets, s.destination()) && (!attack.hasRules() || attack.matchingSignal(s) != nil) {
			bits[s.exporter] += s.volume().Bits
			most = max(most, bits[s.exporter])
		}
	}
	// Keep the previous exporters if there are no samples.
	if len(bits) > 0 {
		clear(attack.exporters)
	}
	for exporter, one := range bits {
		if one >= most/minorExporterDivisor {
			attack.exporters[exporter] = true
		}
	}
}

// requestMeterReset records that an attack's matches have changed, so that the meters of its zones
// are reset after the analysis.
func (a *analysis) requestMeterReset(attack *attackState) {
	a.feedback.rulesChanged = true
	for _, z := range a.customer.zones {
		if z.owner.link == attack.link && slices.ContainsFunc(attack.targets, z.prefix.Overlaps) {
			a.feedback.changedZones[z] = true
		}
	}
}
