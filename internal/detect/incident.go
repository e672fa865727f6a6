package detect

import (
	"cmp"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// AttackUpdate is the state of an attack, or of one part of it, to be sent as a signal.
type AttackUpdate struct {
	ID        string
	PartOf    string // the attack's ID, if this is a further part of it
	Customer  string
	Targets   []netip.Prefix
	Result    signature.Result // with at most one proposal
	Ingress   int              // routers at which the attack enters
	Observe   bool             // nothing is to be announced
	RenewOnly bool             // there are no fresh samples, so no mitigation may start
	Ended     bool

	NeedsPerson bool
	RouterShare float64  // of a rate limit, what each router may pass; 0 divides it by Ingress
	Revision    string   // why the rules differ from those of the last report; with Ended, why they must go at once
	Exceeded    []string // IDs of the exceptions that do not hold for the attack
}

// legacyConfidence is what signatures had before outcomeLevel. Policies from that time may ask for it.
const legacyConfidence = 0.9

// The parts of an attack. Each is a signal of its own, since a mitigation has one action.
const (
	signaturePart = iota // discards that spare every service
	restPart             // what they leave: discards that cost something, doubtful traffic, or a flood against which nothing helps
	limitPart            // a rate limit
	partCount
)

// partID returns the ID under which a part of an attack is reported.
func partID(attack string, kind int) string {
	return attack + [partCount]string{"", "-rest", "-limit"}[kind]
}

// incident is an attack on some targets of a site.
type incident struct {
	id           string
	targets      []netip.Prefix
	link         bool // the targets get no rule
	parts        [partCount]*part
	ended        []AttackUpdate    // parts that others have replaced
	superseded   []AttackUpdate    // the same, while the cluster has not accepted those
	exporters    map[uint16]bool   // that have seen it
	destinations int               // of its rules
	costs        map[string][2]int // rules and entries for one destination, by router profile

	moves           int
	evaded          bool                     // see signature.Input
	without         []flowspec.ComponentType // that routers have contradicted
	demoted         []flowspec.Match         // discards that have done harm
	revision        string                   // why the next analysis changes the rules, if it does
	costlyRefused   bool                     // see signature.Input
	settingsChanged bool                     // since its rules were derived
	reconsider      bool                     // it needs an analysis now

	// In seconds:
	sinceAnalysis, sinceVerified, sinceTargeted, sinceSuperseded float64
}

func newIncident(id string, link bool) *incident {
	return &incident{id: id, link: link, exporters: map[uint16]bool{}, destinations: 1}
}

func (a *incident) family() flowspec.Family { return space.FamilyOf(a.targets[0]) }

func (a *incident) overlaps(g group) bool {
	return a.link == g.link && len(space.Intersect(a.targets, g.targets)) > 0
}

// acts reports whether the attack, which may be nil, asks for rules.
func (a *incident) acts() bool { return a != nil && len(a.matches()) > 0 }

// stopsLearning reports whether what the attack's rules leave might teach a baseline something wrong. What is left of unwanted traffic
// cannot, and doubtful traffic is learned if it lasts.
func (a *incident) stopsLearning() bool {
	signatures := a.parts[signaturePart]
	rest := a.parts[restPart]
	wanted := signatures != nil && signatures.Result.Confidence != signature.ConfidenceUnwanted
	hasRemainder := rest != nil && !rest.doubtful()
	return wanted || a.parts[limitPart] != nil || hasRemainder
}

func (a *incident) matches() (out []flowspec.Match) {
	for _, p := range a.parts {
		if p != nil {
			out = append(out, p.matches...)
		}
	}
	return out
}

// rules returns the signatures and the proposals in force.
func (a *incident) rules() (signatures []flowspec.Match, proposals []signature.Proposal) {
	for kind, p := range a.parts {
		switch {
		case p == nil || len(p.matches) == 0:
		case kind == signaturePart:
			signatures = p.matches
		default:
			proposals = append(proposals, p.Result.Proposals...)
		}
	}
	return signatures, proposals
}

// partFor returns the part whose rules match a sample toward the targets, or nil.
func (a *incident) partFor(s *sample) *part {
	for _, p := range a.parts {
		if p != nil && len(p.matches) > 0 && s.matches(p.matches) {
			return p
		}
	}
	return nil
}

// passing returns what the attack's rules let pass of the traffic that they match.
func (a *incident) passing() (r signature.Rate) {
	for _, p := range a.parts {
		if p != nil {
			r = r.Plus(p.matched.Times(p.passes(a.link)))
		}
	}
	return r
}

// fade ages the moving averages before the samples of a tick are counted.
func (a *incident) fade(elapsed float64) {
	a.sinceAnalysis += elapsed
	a.sinceVerified += elapsed
	a.sinceSuperseded += elapsed
	a.sinceTargeted += elapsed
	for _, p := range a.parts {
		if p != nil {
			p.fade(elapsed)
		}
	}
}

// due reports whether the rules in force need another look.
func (a *incident) due() bool {
	running := false
	var matched, reported signature.Rate
	for _, p := range a.parts {
		if p != nil && len(p.matches) > 0 {
			// A rate limit is also adjusted during a pause, because other load may end later than the
			// flood.
			followsLine := p.limits() && p.quiet < endAfter
			active := (p.quiet == 0 || followsLine) && !p.restored
			running = running || active
			matched = matched.Plus(p.matched)
			reported.Packets = max(reported.Packets, p.Result.Excess.Packets)
		}
	}
	interval := 2.0 * reportInterval
	switch {
	case matched.Packets > 1.5*reported.Packets: // the reported rate is from the ramp-up
		interval = shortWindow
	case a.parts[limitPart] != nil && a.parts[limitPart].age < 2*settleTime: // more samples may show a better rule
		interval = calmInterval
	case a.parts[limitPart] != nil:
		interval = reportInterval
	}
	return a.reconsider || (running && a.sinceAnalysis >= interval)
}

// unverified reports whether the effect of the rules needs another look: often while they are new, and also while the flood pauses.
func (a *incident) unverified() bool {
	for _, p := range a.parts {
		settled := p != nil && p.mitigated && p.filtered >= settleTime
		if !settled || p.Result.Confidence == signature.ConfidenceUnwanted {
			continue
		}
		if a.sinceVerified >= reportInterval || (a.sinceVerified >= calmInterval && p.filtered < filterDelay) {
			return true
		}
	}
	return false
}

// revise has the attack analyzed again, and names the reason for what that changes.
func (a *incident) revise(why string) {
	a.revision = why
	a.reconsider = true
}

// retarget moves all parts to other targets.
func (a *incident) retarget(targets []netip.Prefix) {
	if slices.Equal(targets, a.targets) {
		return
	}
	a.targets = targets
	a.sinceTargeted = 0
	for _, p := range a.parts {
		if p != nil {
			p.restart()
			p.Revision = "the attack's targets have changed"
		}
	}
}

// setSignatures updates the signatures, and reports whether the rules change. They replace a report that has no rules.
func (a *incident) setSignatures(r signature.Result) bool {
	if rest := a.parts[restPart]; rest != nil && len(rest.matches) == 0 && r.Rest == nil {
		a.end(restPart)
	}
	r.Rest = nil
	return a.set(signaturePart, r, r.Matches())
}

// setRest updates what the signatures leave, and reports whether the rules change.
func (a *incident) setRest(r signature.Result) (changed bool) {
	proposals := r.Proposals
	if r.Verdict == signature.Doubtful || len(proposals) == 0 {
		// A rate limit in force stays: it costs nothing while the line has room.
		if a.parts[limitPart] == nil {
			return a.set(restPart, r, nil)
		}
		return false
	}
	var wanted [partCount]bool
	for _, p := range proposals {
		kind := restPart
		if p.Limit > 0 {
			kind = limitPart
		}
		wanted[kind] = true
		r.Proposals = []signature.Proposal{p}
		changed = a.set(kind, r, p.Matches) || changed
	}
	for _, kind := range []int{restPart, limitPart} {
		if !wanted[kind] {
			a.supersede(kind, "other rules deliver more of the usual traffic")
		}
	}
	return changed
}

// set updates one part, and reports whether its rules change.
func (a *incident) set(kind int, r signature.Result, matches []flowspec.Match) bool {
	p := a.parts[kind]
	if p == nil {
		p = &part{AttackUpdate: AttackUpdate{ID: partID(a.id, kind)}}
		if kind != signaturePart {
			p.PartOf = a.id
		}
		a.parts[kind] = p
		same := func(old AttackUpdate) bool { return old.ID == p.ID }
		a.ended = slices.DeleteFunc(a.ended, same)
		a.superseded = slices.DeleteFunc(a.superseded, same)
	}
	added := func(m flowspec.Match) bool { return !slices.ContainsFunc(p.matches, m.Equal) }
	changed := len(matches) != len(p.matches) || slices.ContainsFunc(matches, added)
	if changed {
		a.costs = nil
		p.restart()
	}
	if changed || kind != signaturePart { // unchanged signatures are kept by their traffic alone
		p.quiet = 0
		p.unseen = 0
	}
	hadRules := len(p.matches) > 0
	limit := p.limit()
	p.update(r, matches)
	switch {
	case changed && hadRules:
		p.Revision = cmp.Or(a.revision, "new samples show another vector, or a better match")
	case changed:
		p.Revision = a.revision
	case hadRules && p.limit() != limit:
		p.Revision = cmp.Or(a.revision, freeCapacityChanged)
	}
	return changed
}

// end ends a part, if the attack has it. Its rules stay for the policy's hold-down time.
func (a *incident) end(kind int) { a.endWith(kind, "") }

// replace ends a part, if the attack has it, and has its rules withdrawn at once.
func (a *incident) replace(kind int, why string) { a.endWith(kind, cmp.Or(a.revision, why)) }

// supersede ends a part that does no measured harm. Its rules stay until the cluster has accepted those that take their place.
func (a *incident) supersede(kind int, why string) {
	n := len(a.ended)
	a.replace(kind, why)
	if len(a.ended) > n && a.ended[n].Revision != "" {
		a.superseded = append(a.superseded, a.ended[n])
		a.ended = a.ended[:n]
		a.sinceSuperseded = 0
	}
}

// takeEnded returns the ends that are due. If the new rules stay refused, the superseded ones get their hold-down time.
func (a *incident) takeEnded() []AttackUpdate {
	ended := a.ended
	a.ended = nil
	waiting := slices.ContainsFunc(a.parts[:], func(p *part) bool {
		requestsRules := p != nil && len(p.matches) > 0
		return requestsRules && !p.mitigated && !p.Observe
	})
	if waiting && a.sinceSuperseded < endAfter {
		return ended
	}
	for _, r := range a.superseded {
		if waiting {
			r.Revision = ""
		}
		ended = append(ended, r)
	}
	a.superseded = nil
	return ended
}

func (a *incident) endWith(kind int, revision string) {
	if p := a.parts[kind]; p != nil {
		p.Ended = true
		p.Revision = ""
		if len(p.matches) > 0 {
			p.Revision = revision
		}
		p.Targets = a.targets
		a.ended = append(a.ended, p.AttackUpdate)
		a.parts[kind] = nil
		a.costs = nil
	}
}

// endAll ends the attack, and returns its last reports.
func (a *incident) endAll() []AttackUpdate {
	for kind := range a.parts {
		a.end(kind)
	}
	return a.takeEnded()
}

// follow advances a site's attacks, and returns the reports that are due. Ends come last, so that new rules are out before old ones go.
func (d *Detector) follow(s *site, elapsed float64) (reports []AttackUpdate) {
	for _, a := range s.attacks {
		heard := d.inbox.heard(a.exporters, d.now)
		for kind, p := range a.parts {
			if p == nil {
				continue
			}
			answer := d.inbox.answer(p.ID)
			p.advance(elapsed, s, answer, heard)
			a.heedRouters(p, answer)
			a.costlyRefused = a.costlyRefused || answer.noPolicy
			p.Customer = s.ID
			p.Exceeded = s.exceeded(a)
			if p.Observe != s.observe {
				p.nextReport = 0
			}
			p.Observe = s.observe
			if p.over() {
				a.end(kind)
			} else if p.nextReport <= 0 {
				reports = d.appendReport(reports, a, p, heard)
			}
		}
		reports = append(reports, a.takeEnded()...)
	}
	s.attacks = slices.DeleteFunc(s.attacks, func(a *incident) bool { return a.parts == [partCount]*part{} })
	return reports
}

func (d *Detector) appendReport(reports []AttackUpdate, a *incident, p *part, heard bool) []AttackUpdate {
	p.nextReport = reportInterval
	r := p.AttackUpdate
	if p.Revision != "" {
		p.revised = p.age
	}
	p.Revision = ""
	r.Targets = a.targets
	r.NeedsPerson = r.Result.NeedsPerson() && p.age >= 2*settleTime // until then, more samples may settle the matter
	// A download to a link's address must not get into the access list for attacked links.
	if r.Result.Displaces && !a.link {
		r.Result.Harmful = true
	}
	r.Ingress = len(a.exporters)
	r.RenewOnly = p.restored || (p.unseen >= reportInterval && r.Revision == "")
	if d.cluster.legacyConfidence && r.Result.Confidence == signature.ConfidenceOverload {
		r.Result.Confidence = legacyConfidence
	}
	switch {
	case !r.RenewOnly:
	case !heard:
		r.Result.Explanation += " These are the last known figures: an exporter is silent."
	case p.hidden():
		r.Result.Explanation += " These are the last known figures: the rules may hide the attack from sampling."
	default:
		r.Result.Explanation += " The attack has paused."
	}
	switch {
	case p.restored && (d.cluster.legacy || !p.mitigated):
		return reports // older nodes would start a mitigation
	case d.cluster.legacy && r.Result.Verdict == signature.Doubtful:
		if !p.logged {
			d.log.Info("doubtful traffic is left alone; it is listed after tidegate cluster finalize",
				"customer", r.Customer, "targets", r.Targets, "explanation", r.Result.Explanation)
		}
		p.logged = true
		p.nextReport = math.Inf(1)
		return reports
	}
	return append(reports, r)
}
