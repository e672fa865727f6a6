package detect

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	policyattack "github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// These durations are in seconds.
const (
	// doubtfulReportDelay is how long traffic must stay doubtful before it is reported. Every flood
	// is doubtful until its samples prove the overload.
	doubtDelay = 8
	// minMoveInterval is how long an attack's targets must have been unchanged for a new victim to
	// count as a move of the attack.
	moveTime = 4
)

// sameAttackShare is the share of an attack's rate from which matching traffic toward another
// victim counts as part of that attack.
const followShare = 0.25

// analysis holds the state of one analysis of a customer's recent samples. It reads the Detector
// and modifies only that customer, so different customers can be analyzed in parallel.
type analysis struct {
	*Detector
	site              *site
	current, outbound pool
	peak              peakLoad
	pooled            []flowspec.Match
	windows           map[float64]pool // cache of window, by length in seconds

	account congestion.Assessment
	// referenceTrend is the confirmed trend of the reference traffic, on which assessment is based.
	usual         trend
	health        signature.Health
	brief         bool // true if the load may be a short burst
	contradiction contradiction
}

// analyze assesses a customer's line, derives the rules for its victims, and starts or updates its
// attacks. The customer must have an anomaly.
func (d *Detector) analyze(s *site) {
	e := s.episode
	a := &analysis{Detector: d, site: s, pooled: d.pooledFor(s), windows: map[float64]pool{}}
	// A window of several minutes understates long flows, whose last records have not arrived yet.
	// That would lower the rate of a known attack.
	longest := float64(longestWindow)
	if s.acting() {
		longest = longWindow
	}
	a.current = e.current(e.windowLength(longest, s.limited()))
	a.current.Samples = e.thin(a.current.Samples, windowSamples)
	a.outbound = e.recent(a.current.Seconds, func(b *batch) []sample { return b.outbound })
	a.peak = e.peakOver(a.current.Seconds)
	e.load = a.load()
	a.measureHarm()
	if e.triggered > e.analyzed && (e.surveyed == e.age || a.urgent()) {
		if !a.onlyDownloads() {
			for _, g := range a.victims() {
				a.examine(g)
			}
		}
		e.examined = e.age
	}
	for _, attack := range s.attacks {
		if attack.settingsChanged {
			a.recheck(attack)
		}
		if attack.due() {
			a.apply(attack, group{targets: attack.targets, link: attack.link}, a.derive(attack.targets, attack.link, attack))
		}
		a.verify(attack)
		attack.revision = ""
	}
	e.analyzed = e.age
	if len(s.attacks) > 0 { // The rules of the attacks may have changed.
		e.load = a.load()
	}
	// Suspending learning needs less proof than a rule: the load must exceed the capacity and its
	// margin by two standard errors.
	if s.capacity() > 0 && e.load.passing.Wire()-2*math.Sqrt(e.load.variance.Bits) > s.capacity()*congestion.CrowdMargin {
		s.overloadedLeft = overloadMemory
	}
}

// excessMayNeedRule reports whether the customer's excess traffic could get a rule. Deriving rules
// is expensive, so other excess waits for the next survey (see surveyInterval).
func (a *analysis) urgent() bool {
	s := a.site
	mayBeUnwanted := s.unwanted.recent.Reaches(s.threshold.Times(memberShare)) || s.seesBothDirections() || len(a.pooled) > 0
	if mayBeUnwanted || s.acting() {
		return true
	}
	bottleneck := s.line()
	bottleneck = bottleneck.Assumed()
	full := bottleneck.Utilization(s.episode.load.passing) >= congestion.NearlyFull || s.circuit.full() || a.anyTransitFull()
	nearLimit := full || s.episode.search.Bits > 0
	return a.account.Measures(congestion.Congested) || (!a.brief && nearLimit)
}

// examineVictims derives the rules for victims whose excess traffic no rule matches yet, and starts
// or updates an attack. If an existing attack has spread to the victims, it tries to extend that
// attack first.
func (a *analysis) examine(g group) {
	if attack := a.reached(g); attack != nil && a.extend(attack, g) {
		return
	}
	var attack *incident
	var known []netip.Prefix
	for _, other := range a.site.attacks {
		// A new vector on one host within a carpet-bombing attack is a separate attack.
		hostWithinCarpet := !isWide(g.targets) && isWide(other.targets)
		if other.acts() && other.overlaps(g) && !hostWithinCarpet {
			attack = other
			known = other.targets
		}
	}
	g.targets = space.Fewest(slices.Concat(known, g.targets))
	r := a.derive(g.targets, g.link, attack)
	// Narrow the targets to those that receive the matched traffic. A neighbour with an unrelated
	// surge needs no rule, and must not prevent the victims from getting theirs.
	if matches := allMatches(&r); len(matches) > 0 {
		hit := a.hit(g.targets, g.link, r.Excess.Times(hostShare/4), func(s *sample) bool { return !contains(known, s.destination()) && s.matches(matches) })
		hit = space.Fewest(slices.Concat(known, hit))
		if len(hit) > 0 && !slices.Equal(hit, g.targets) {
			g.targets = hit
			r = a.derive(hit, g.link, attack)
		}
	}
	if attack == nil {
		i := slices.IndexFunc(a.site.attacks, func(other *incident) bool { return !other.acts() && other.overlaps(g) })
		if i >= 0 {
			attack = a.site.attacks[i]
		}
	}
	a.apply(attack, g, r)
}

// findSpreadingAttack returns an attack whose rules match enough traffic toward new victims in g
// for that traffic to count as the same attack. It returns nil if there is none.
func (a *analysis) reached(g group) *incident {
	for _, attack := range a.site.attacks {
		p := cmp.Or(attack.parts[signaturePart], attack.parts[limitPart])
		if p == nil || attack.link || g.link {
			continue
		}
		if attack.family() != space.FamilyOf(g.targets[0]) {
			continue
		}
		var matched []*sample
		for i := range a.current.Samples {
			s := &a.current.Samples[i]
			isNewVictim := !s.link && contains(g.targets, s.destination()) && !contains(attack.targets, s.destination())
			if isNewVictim && s.matches(p.matches) {
				matched = append(matched, s)
			}
		}
		least := p.Result.Excess.Times(followShare)
		zone := a.zoneAt(g.targets[0].Addr())
		switch {
		case p.Result.Confidence == signature.ConfidenceUnwanted:
			least = a.site.threshold
		case zone == nil || !slices.ContainsFunc(attack.targets, zone.prefix.Overlaps):
			// In another zone the same traffic may be legitimate, so it must also be harmful. The
			// rate is halved because the window may cover only half of it.
			least = p.harmful(a.site).Times(0.5)
		case a.account.Suspected && least.Reaches(a.site.threshold):
			// The first samples understate the rate, and would otherwise start a separate attack.
			least = a.site.threshold
		}
		if len(matched) >= hostSamples && rateOf(matched, a.current.Seconds).Reaches(least) {
			return attack
		}
	}
	return nil
}

// extendAttack adds the victims in g to an attack's targets, unless its rules would then harm a
// service, and reports whether it did. An attack that keeps moving gets rules for the blocks around
// its victims, because with delayed flow records each rule for a single host would arrive after the
// flood has moved on.
func (a *analysis) extend(attack *incident, g group) bool {
	if attack.sinceTargeted >= moveTime {
		attack.moves++
	}
	joined := space.Fewest(slices.Concat(attack.targets, g.targets))
	candidates := [][]netip.Prefix{joined}
	// One move is enough to widen the targets if the traffic is unwanted, because discarding it
	// causes no collateral damage, or if flows are exported late, because each move then causes
	// an outage.
	oneIsEnough := !attack.stopsLearning() || a.exportsLate()
	keepsMoving := attack.moves >= 2 || (attack.moves == 1 && oneIsEnough)
	if keepsMoving || len(joined) > maxHosts {
		candidates = slices.Insert(candidates, 0, a.widen(joined))
	}
	for _, targets := range candidates {
		r := a.derive(targets, false, attack)
		separable := r.Verdict == signature.Separable && r.Coverage >= concentrated
		harmless := r.Verdict == signature.Inseparable && len(r.Proposals) == 1 && r.Proposals[0].ServiceShare <= policyattack.CleanShare
		if separable || (harmless && attack.parts[signaturePart] == nil) {
			a.apply(attack, group{targets: targets}, r)
			return true
		}
	}
	return false
}

// hasExportDelay reports whether most of the current samples span more than shortWindow, as NetFlow
// and IPFIX records do when they wait in the exporter's cache.
func (a *analysis) exportsLate() bool {
	late := 0
	for i := range a.current.Samples {
		if a.current.Samples[i].span > shortWindow {
			late++
		}
	}
	return 2*late > len(a.current.Samples)
}

// isWide reports whether the targets cover more than maxHosts addresses.
func isWide(targets []netip.Prefix) bool {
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
func (a *analysis) derive(targets []netip.Prefix, link bool, attack *incident) signature.Result {
	r := signature.Derive(a.input(targets, link, attack))
	a.noteContradiction(&r)
	return r
}

// derivationInput builds the input of signature.Derive for the targets. The argument link is true
// if the targets are links, and attack is the existing attack on them, or nil.
func (a *analysis) input(targets []netip.Prefix, link bool, attack *incident) signature.Input {
	s := a.site
	family := space.FamilyOf(targets[0])
	baseline := s.baselineOf(targets, link, maxPerZone, s.episode.derivationThinner())
	in := signature.Input{
		Learning:       a.tooShort(baseline) || slices.ContainsFunc(a.allocationsIn(targets[0]), func(o *allocation) bool { return !a.ready(o) }),
		BothDirections: s.seesBothDirections(),
		Threshold:      s.threshold,
		Services:       s.Services,
		Shared:         a.sharedFor(targets),
		Protected:      a.cluster.isProtected,
		NoLimits:       a.cluster.legacy,

		Health:           a.health,
		PortHasRoom:      s.port.hasRoom(s.Capacity),
		Brief:            a.brief && !attack.acts(),
		SearchedCapacity: s.episode.search.Bits,
		Guessed:          s.episode.search.Bits > 0 && !s.episode.congested,
		Account:          a.account,
	}
	if len(in.Shared) >= maxShared {
		// The list of shared services may be truncated, so the services are as uncertain as without
		// a baseline.
		in.Learning = true
	}
	in.Shared = append(in.Shared, a.exceptedServices(targets)...)
	baseline.Seconds = max(baseline.Seconds, 1)
	in.Baseline = baseline.window(targets)
	in.Baseline.End = s.baselineEnd(targets)
	in.Outbound = a.outbound.from(targets)
	in.Unacknowledged = slices.ContainsFunc(s.attacks, func(other *incident) bool {
		rest := other.parts[restPart]
		return rest.doubtful() && rest.Result.Unacknowledged && other.overlaps(group{targets: targets, link: link})
	})
	in.Current, in.Line = a.divide(targets, link, attack)
	in.Line.Neighbours = a.neighbours(baseline)
	if s.circuit != nil {
		shared := s.circuit.lineWithout(s.load())
		shared.Elsewhere = shared.Elsewhere.Plus(in.Line.Elsewhere)
		shared.Neighbours = shared.Neighbours.Plus(in.Line.Neighbours)
		in.Circuits = append(in.Circuits, shared)
	}
	in.Circuits = append(in.Circuits, a.transitLines(baseline, in.Line)...)
	if !link { // A link gets no rule, so the routers' tables do not limit its signature.
		in.Pooled = a.pooled
		in.Destinations = a.destinations(targets)
		in.Routers = a.cluster.room(family, max(len(in.Destinations), 1), attack)
		in.Without = a.cluster.unsupported[family]
	}
	if attack != nil {
		in.Previous, in.Proposed = attack.rules()
		in.Evaded = attack.evaded || (a.escapes(attack) && a.exportsLate())
		in.Demoted = attack.demoted
		in.CostlyRefused = attack.costlyRefused
		in.Without = slices.Concat(in.Without, attack.without)
	}
	return in
}

// isBaselineTooShort reports whether a baseline covers too little time to show a customer's
// services.
func (d *Detector) tooShort(baseline pool) bool {
	// The limit is well below the learning time, because a third of the samples are still pending
	// when that time ends.
	return baseline.Seconds < d.settings.Learn.Seconds()/4
}

// splitTraffic splits the current samples into the traffic to the targets and the remaining load on
// the line. That load consists of traffic to other destinations, exempt traffic, and traffic that
// passes the rules of other attacks.
func (a *analysis) divide(targets []netip.Prefix, link bool, attack *incident) (signature.Window, signature.Bottleneck) {
	own := signature.Window{Seconds: a.current.Seconds}
	if len(targets) > 0 {
		own.Samples = make([]signature.Sample, 0, len(a.current.Samples))
	}
	line := a.site.line()
	line.Peak = a.peak.bound
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		other, p := a.site.covering(s, s.link)
		if other == attack {
			p = nil
		}
		isCandidate := p == nil && s.link == link && !s.passive
		if isCandidate && contains(targets, s.destination()) {
			own.Samples = append(own.Samples, s.expand())
			continue
		}
		offered := s.volume().Times(1 / a.current.Seconds)
		passing := offered.Times(p.passes(s.link))
		expanded := s.expand()
		line.Elsewhere = line.Elsewhere.Plus(passing)
		line.Variance = line.Variance.Plus(expanded.Variance(passing))
		z := a.zoneAt(s.destination())
		if s.link || s.passive || z == nil {
			continue
		}
		if p.limits() || (p == nil && z.isFlooded(s.class)) {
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
func (z *zone) isFlooded(c class) bool {
	m := &z.meters[c]
	return m.excess().Packets > concentrated*m.recent.Packets
}

// otherBaselineRate returns the rate of the customer's baseline traffic that is not in
// targetBaseline.
func (a *analysis) neighbours(part pool) signature.Rate {
	var all signature.Rate
	for _, z := range a.site.zones {
		all = all.Plus(z.baselineRate)
	}
	rest := all
	for i := range part.Samples {
		rest = rest.Plus(part.Samples[i].volume().Times(-1 / part.Seconds))
	}
	// A remainder this small is only the error of downsampling.
	if rest.Bits <= strayShare*all.Bits || rest.Packets <= 0 {
		return signature.Rate{}
	}
	return rest
}

// measureLoad returns the customer's load that passes the active rules, and the load offered before
// rate limits.
func (a *analysis) load() (l siteLoad) {
	_, line := a.divide(nil, false, nil)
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
func (a *analysis) destinations(targets []netip.Prefix) []netip.Prefix {
	// Subtract requires a single address family, but the customer may have links in both.
	return space.Subtract(targets, space.Intersect(targets, space.Fewest(a.site.Links)))
}

// applyResult applies the derived result r for the victims in g to an attack. If attack is nil, it
// starts a new attack, provided that the result is worth reporting.
func (a *analysis) apply(attack *incident, g group, r signature.Result) {
	if attack != nil {
		attack.sinceAnalysis = 0
		attack.reconsider = false
	}
	separable := r.Verdict == signature.Separable && (attack.acts() || a.worthReport(&r))
	if separable && isWide(g.targets) {
		spared := a.spareZones(g, r.Matches())
		separable = len(spared) > 0
		if separable {
			g.targets = spared
		} else {
			r = unspared(r)
		}
	}
	if attack != nil && r.CutsService {
		attack.revision = "a discard cuts a legitimate service"
		if !separable {
			attack.replace(signaturePart, attack.revision)
		}
	}
	rest := a.lastingRest(&r)
	listedOnly := rest != nil && rest.ListOnly
	if listedOnly && attack != nil && attack.parts[restPart].mitigatedByChoice() {
		// Reporting the new result would withdraw that mitigation without its hold-down time.
		rest = nil
	}
	noProposals := rest == nil || rest.Verdict == signature.Doubtful || len(rest.Proposals) == 0
	if attack != nil && noProposals {
		if !a.keepsLimit(attack, r.Free) {
			attack.parts[limitPart].retune(r.Free, attack.revision)
		}
		a.divideLimit(attack)
	}
	if !separable && rest == nil {
		a.logSurge(g, &r)
		return
	}
	a.update(attack, g, r, separable, rest)
}

// updateAttack sets an attack's targets, its signatures from r if separable is true, and its
// remainder from rest if that is not nil. If attack is nil, it starts a new attack.
func (a *analysis) update(attack *incident, g group, r signature.Result, separable bool, rest *signature.Result) {
	if attack == nil {
		id := fmt.Sprintf("flows-%s-%d-%04x", g.targets[0].Addr(), a.now.Unix(), a.site.episode.attackIDs.Uint32N(1<<16))
		attack = newIncident(id, g.link)
		a.site.attacks = append(a.site.attacks, attack)
		a.site.episode.reported = true
	}
	if !separable && attack.acts() { // The active rules keep their targets.
		g.targets = space.Fewest(slices.Concat(attack.targets, g.targets))
		if rest.Verdict == signature.Doubtful {
			g.targets = attack.targets
		}
	}
	attack.retarget(g.targets)
	escaped := a.escapes(attack)
	attack.destinations = max(len(a.destinations(g.targets)), 1)
	changed := false
	if separable {
		changed = attack.setSignatures(r)
	}
	if rest != nil {
		rest.Excess = r.Excess
		if !changed && rest.Verdict == signature.Inseparable && a.keepsLimit(attack, r.Free) {
			_, rest.Proposals = attack.rules()
			rest.Confidence = attack.parts[limitPart].Result.Confidence
		}
		changed = attack.setRest(*rest) || changed
	}
	if changed && separable && rest == nil {
		a.dropIdleLimit(attack)
	}
	a.noteExporters(attack)
	a.divideLimit(attack)
	if changed {
		attack.evaded = attack.evaded || escaped
		a.resetMeters(attack)
	}
}

// evadesRules reports whether the customer still has unmatched excess traffic although the attack's
// rules have had time to take effect.
func (a *analysis) escapes(attack *incident) bool {
	e := a.site.episode
	return attack.acts() && a.site.settledFor() > 0 && e.triggered == e.age
}

// endRedundantLimit ends an attack's rate limit if the attack's signatures now discard the flood.
// On some routers the rate limit would otherwise shadow the discard rules.
func (a *analysis) dropIdleLimit(attack *incident) {
	p := attack.parts[limitPart]
	if p == nil || rateOf(a.matchedBy(attack, p), a.current.Seconds).Bits > p.used()/2 {
		return
	}
	discarded := a.matchedBy(attack, attack.parts[signaturePart])
	for _, m := range p.matches {
		if !slices.ContainsFunc(discarded, func(s *sample) bool { return s.matches([]flowspec.Match{m}) }) {
			return
		}
	}
	attack.supersede(limitPart, "more samples show that a discard spares the usual traffic")
}

// reportableRemainder returns the result for the flood or the doubtful traffic that r's signatures
// do not match, if it is large enough and has lasted long enough to be reported. Otherwise it
// returns nil. It also suspends learning if that traffic overloads the line.
func (a *analysis) lastingRest(r *signature.Result) *signature.Result {
	e := a.site.episode
	rest := r.Rest
	if r.Verdict == signature.Inseparable || r.Verdict == signature.Doubtful {
		rest = r
	}
	if rest == nil {
		return nil
	}
	overloaded := rest.Overloaded || rest.Harmful || rest.Unacknowledged
	if overloaded {
		a.site.overloadedLeft = overloadMemory
	}
	large := r.Excess.Reaches(a.site.threshold)
	if rest.Verdict == signature.Doubtful {
		large = rest.Excess.Reaches(a.site.threshold)
	}
	switch {
	case !large && (a.site.strict || !overloaded):
	case rest.Verdict == signature.Inseparable:
		return rest
	case rest.Verdict == signature.Doubtful && e.doubtful.lasts(e, doubtDelay):
		return rest
	}
	return nil
}

// asInseparable returns r without its signatures and marked Inseparable. It is used when the
// signatures would harm a service in every zone of their targets.
func unspared(r signature.Result) signature.Result {
	r.Verdict = signature.Inseparable
	r.Signatures = nil
	r.Rest = nil
	r.Explanation += " Its signatures would harm a service in every subnet, so it gets no rule."
	return r
}

// isLargeEnoughToReport reports whether r's signatures match enough traffic to start an attack.
func (a *analysis) worthReport(r *signature.Result) bool {
	var matched signature.Rate
	pooled := false
	for _, s := range r.Signatures {
		matched = matched.Plus(s.Attack)
		pooled = pooled || slices.ContainsFunc(a.pooled, s.Match.Equal)
	}
	if pooled || (r.Harmful && !a.site.strict) {
		return matched.Reaches(a.site.threshold.Times(memberShare))
	}
	return matched.Reaches(a.site.threshold)
}

// logSurge logs, once per anomaly, a lasting surge that reaches the threshold but is not treated as
// an attack.
func (a *analysis) logSurge(g group, r *signature.Result) {
	e := a.site.episode
	onlySurge := r.Verdict == signature.Surge && len(a.site.attacks) == 0
	significant := e.age > longWindow && r.Excess.Reaches(a.site.threshold)
	if onlySurge && significant && !e.logged {
		e.logged = true
		a.log.Info("excess traffic is left alone", "customer", a.site.ID, "targets", g.targets, "explanation", r.Explanation)
	}
}

// excludeHarmedZones returns g's targets without the zones in which discarding the matches would
// harm a service. It checks the whole baseline of each zone, because the derivation for wide
// targets sees only a part of each baseline.
func (a *analysis) spareZones(g group, matches []flowspec.Match) []netip.Prefix {
	var harmed []netip.Prefix
	zones := 0
	for _, z := range a.site.zones {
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
		if hits >= hostSamples && !signature.Spares(z.baseline.window(g.targets), a.site.Services, matches) {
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
func (a *analysis) noteExporters(attack *incident) {
	bits := map[uint16]float64{}
	most := 0.0
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		if contains(attack.targets, s.destination()) && (!attack.acts() || attack.partFor(s) != nil) {
			bits[s.exporter] += s.volume().Bits
			most = max(most, bits[s.exporter])
		}
	}
	// Keep the previous exporters if there are no samples. Exporters that see only a trickle are
	// omitted, because their silence is no evidence about the attack.
	if len(bits) > 0 {
		clear(attack.exporters)
	}
	for exporter, one := range bits {
		if one >= most/10 {
			attack.exporters[exporter] = true
		}
	}
}

// resetMeters resets the meters of an attack's zones to their normal rates, so that they measure
// only the traffic that the new rules do not match.
func (a *analysis) resetMeters(attack *incident) {
	for _, z := range a.site.zones {
		if z.owner.link == attack.link && slices.ContainsFunc(attack.targets, z.prefix.Overlaps) {
			z.attacked = true
			for i := range z.meters {
				z.meters[i] = meter{recent: z.meters[i].usual, usual: z.meters[i].usual}
			}
		}
	}
	a.site.episode.peak = signature.Rate{}
}
