package detect

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// AttackUpdate is the state of an attack, or of one part of it, to be sent to the cluster as a
// signal.
type AttackUpdate struct {
	ID string
	// PartOf is the attack's ID if this update is for its remainder or its rate limit. Otherwise it
	// is empty.
	PartOf   string
	Customer string
	Targets  []netip.Prefix
	Result   signature.Result // holds at most one proposal
	// Ingress is the number of routers at which the attack enters the network.
	Ingress int
	// Observe is true if the customer is in observe mode, so that no rules are to be announced.
	Observe bool
	// RenewOnly is true if there are no fresh samples of the attack, so that the update may renew a
	// mitigation but not start one.
	RenewOnly bool
	Ended     bool

	NeedsPerson bool
	// OutrunsRules is true if a recent change of the attack has caused an outage.
	OutrunsRules bool
	// RouterShare is the share of a rate limit that each router may pass. If it is 0, the limit is
	// divided equally among the Ingress routers.
	RouterShare float64
	// Revision explains why the rules differ from those of the last update. If Ended is true, it
	// explains why the rules must be withdrawn at once.
	Revision string
	// Exceeded lists the IDs of the exceptions on the targets that do not apply to the attack.
	Exceeded []string
}

// legacyConfidence is the confidence with which harmful floods are reported to a cluster whose
// policies were written for cluster level 4, and may require it.
const legacyConfidence = 0.9

// The kinds of signal that an attack can have. They are separate signals because a mitigation has
// only one action.
const (
	signatureSignal = iota // signatureSignal has the discards that spare every service.
	// remainderSignal covers the traffic that the signatures do not match: discards that also hit
	// legitimate traffic, doubtful traffic, or a flood against which no rule helps.
	remainderSignal
	limitSignal // limitSignal has a rate limit.
	signalKinds
)

// signalID returns the ID under which an attack's signal of the given kind is reported.
func signalID(attack string, kind int) string {
	return attack + [signalKinds]string{"", "-rest", "-limit"}[kind]
}

// attackState is the state of one attack on some targets of a customer. The attack has at most one
// signal of each kind, and ends with its last signal.
type attackState struct {
	id      string
	targets []netip.Prefix
	// link is true if the targets are links, which get no rule.
	link    bool
	signals [signalKinds]*attackSignal
	// ended holds the final updates of ended signals until popEnded returns them.
	ended []AttackUpdate
	// superseded holds replaced signals until the cluster has accepted their replacements.
	superseded   []attackSignal
	exporters    map[uint16]bool // exporters that see the attack
	destinations int             // number of destination prefixes
	// costs caches the number of rules and of table entries for one destination, by router profile.
	costs map[string][2]int

	// moves counts how often the attack has moved on to new victims.
	moves int
	// filledTransit is true once the attack has helped to fill a transit circuit. A provider may then
	// apply its rules, so that the flood vanishes from the samples although it continues.
	filledTransit bool
	// evaded is true if the attack has changed before in a way that made its rules miss it.
	evaded bool
	// outrunsFor is the number of seconds for which an outage that such a change has caused is
	// still reported.
	outrunsFor float64
	// bannedComponents lists the component types that the rules must not use, because feedback from
	// routers has shown them to be unreliable.
	bannedComponents []flowspec.ComponentType
	// demoted lists the discards that were replaced by a rate limit.
	demoted []flowspec.Match
	// revision is the reason to report if the next analysis changes the rules.
	revision string
	// costlyRefused is true once the cluster has refused a signal of this attack because no policy
	// accepts its proposal. It then stays true. See signature.Input.
	costlyRefused bool
	// settingsChanged is true if the customer's settings have changed since the rules were derived.
	settingsChanged bool
	needsAnalysis   bool // true to analyze it at the next tick
	// early is true from an early analysis until the first analysis in a tick. The meters count the
	// attack's traffic until then, so that it can still start a campaign or pause learning.
	early bool

	// These timers hold the seconds since the attack was last analyzed, verified and given new
	// targets, and since a signal was last superseded.
	sinceAnalysis, sinceVerified, sinceTargeted, sinceSuperseded float64
}

func newAttackState(id string, link bool) *attackState {
	return &attackState{id: id, link: link, exporters: map[uint16]bool{}, destinations: 1}
}

func (a *attackState) family() flowspec.Family { return space.FamilyOf(a.targets[0]) }

func (a *attackState) overlaps(g victimGroup) bool {
	return a.link == g.link && len(space.Intersect(a.targets, g.targets)) > 0
}

// hasRules reports whether the attack requests any rules, whether or not the cluster has accepted
// them. It returns false if a is nil.
func (a *attackState) hasRules() bool { return a != nil && len(a.matches()) > 0 }

// affectsLine reports whether any of the attack's rules are active or about to be.
func (a *attackState) affectsLine() bool {
	return slices.ContainsFunc(a.signals[:], func(p *attackSignal) bool { return p.affectsLine(a.link) })
}

// stopsLearning reports whether learning must pause in the attack's zones, because the traffic that
// its rules miss could corrupt the baseline. Attacks that consist only of unwanted or doubtful
// traffic do not stop learning: the former cannot corrupt a baseline, and the latter is learned if
// it lasts, unless it looks like amplification.
func (a *attackState) stopsLearning() bool {
	signatures := a.signals[signatureSignal]
	rest := a.signals[remainderSignal]
	mayBeLegitimate := signatures != nil && signatures.Result.Confidence != signature.ConfidenceUnwanted
	hasRemainder := rest != nil && (!rest.isDoubtful() || rest.Result.Amplified)
	return mayBeLegitimate || a.signals[limitSignal] != nil || hasRemainder
}

func (a *attackState) matches() (out []flowspec.Match) {
	for _, p := range a.signals {
		if p != nil {
			out = append(out, p.matches...)
		}
	}
	return out
}

// rules returns the matches of the attack's signatures, and the proposals of its other signals that
// request rules.
func (a *attackState) rules() (signatures []flowspec.Match, proposals []signature.Proposal) {
	for kind, p := range a.signals {
		switch {
		case p == nil || len(p.matches) == 0:
		case kind == signatureSignal:
			signatures = p.matches
		default:
			proposals = append(proposals, p.Result.Proposals...)
		}
	}
	return signatures, proposals
}

// matchingSignal returns the first of the attack's signals whose rules match a sample, or nil. It
// does not check that the sample goes to the attack's targets.
func (a *attackState) matchingSignal(s *sample) *attackSignal {
	for _, p := range a.signals {
		if p != nil && len(p.matches) > 0 && s.matches(p.matches) {
			return p
		}
	}
	return nil
}

// passingRate returns the rate of the traffic that the attack's rules match but let pass.
func (a *attackState) passingRate() (r signature.Rate) {
	for _, p := range a.signals {
		if p != nil {
			r = r.Plus(p.matched.Times(p.passingShare(a.link)))
		}
	}
	return r
}

// decay advances the attack's timers and decays the moving averages of its signals. It is called
// before the samples of a tick are counted.
func (a *attackState) decay(elapsed float64) {
	a.sinceAnalysis += elapsed
	a.sinceVerified += elapsed
	a.sinceSuperseded += elapsed
	a.sinceTargeted += elapsed
	a.outrunsFor = max(a.outrunsFor-elapsed, 0)
	for _, p := range a.signals {
		if p != nil {
			p.decay(elapsed)
		}
	}
}

// isAnalysisDue reports whether the attack's rules should be derived again.
func (a *attackState) isAnalysisDue() bool {
	running := false
	var matched, reported signature.Rate
	for _, p := range a.signals {
		if p != nil && len(p.matches) > 0 {
			followsLine := p.isRateLimit() && p.life.QuietFor < limitFollowTime
			active := (p.life.QuietFor == 0 || followsLine) && p.life.Phase != lifecycle.Restored
			running = running || active
			matched = matched.Plus(p.matched)
			reported.Packets = max(reported.Packets, p.Result.Excess.Packets)
		}
	}
	interval := float64(discardAnalysisInterval)
	switch {
	case matched.Packets > reportedGrowth*reported.Packets:
		// The reported rate was measured while the attack was still ramping up.
		interval = rampAnalysisInterval
	case a.signals[limitSignal] != nil && a.signals[limitSignal].life.Age < newLimitTime:
		interval = newLimitAnalysisInterval
	case a.signals[limitSignal] != nil:
		interval = limitAnalysisInterval
	}
	return a.needsAnalysis || (running && a.sinceAnalysis >= interval)
}

// isVerificationDue reports whether the effect of the attack's rules should be checked again.
// Checks are more frequent while the rules are new, and continue while the flood pauses.
func (a *attackState) isVerificationDue() bool {
	for _, p := range a.signals {
		settled := p != nil && p.life.IsSettled()
		if !settled || p.Result.Confidence == signature.ConfidenceUnwanted {
			continue
		}
		dueEarly := a.sinceVerified >= earlyVerificationInterval && p.life.FilteredFor < lifecycle.FilterDelay
		if a.sinceVerified >= verificationInterval || dueEarly {
			return true
		}
	}
	return a.hasWatchFault()
}

// requestRevision requests a new analysis of the attack, and sets the reason to report if that
// analysis changes the rules.
func (a *attackState) requestRevision(reason string) {
	a.revision = reason
	a.needsAnalysis = true
}

// retarget sets the attack's targets. If they differ from the current ones, it marks the rules of
// all signals as changed.
func (a *attackState) retarget(targets []netip.Prefix) {
	if slices.Equal(targets, a.targets) {
		return
	}
	a.targets = targets
	a.sinceTargeted = 0
	for _, p := range a.signals {
		if p != nil {
			p.handleEvent(lifecycle.Retargeted{})
			p.Revision = "the attack's targets have changed"
		}
	}
}

// setSignatures updates the attack's signature signal from r, and reports whether its rules have
// changed. If r has no remainder, it ends a remainder signal that has no rules.
func (a *attackState) setSignatures(r signature.Result) bool {
	if rest := a.signals[remainderSignal]; rest != nil && len(rest.matches) == 0 && r.Rest == nil {
		a.stopSignal(remainderSignal, lifecycle.Obsolete, "")
	}
	r.Rest = nil
	return a.setSignal(signatureSignal, r, r.Matches())
}

// setRemainder updates the attack's remainder and rate limit signals from r, the result for the
// traffic that the signatures do not match. It reports whether the matches of an updated signal
// have changed.
func (a *attackState) setRemainder(r signature.Result) (changed bool) {
	proposals := r.Proposals
	if r.Verdict == signature.Doubtful || len(proposals) == 0 {
		// An existing rate limit stays, because it does no harm while the line has free capacity.
		if a.signals[limitSignal] == nil {
			return a.setSignal(remainderSignal, r, nil)
		}
		return false
	}
	var proposed [signalKinds]bool
	for _, p := range proposals {
		kind := remainderSignal
		if p.Limit > 0 {
			kind = limitSignal
		}
		proposed[kind] = true
		r.Proposals = []signature.Proposal{p}
		changed = a.setSignal(kind, r, p.Matches) || changed
	}
	for _, kind := range []int{remainderSignal, limitSignal} {
		if !proposed[kind] {
			a.stopSignal(kind, lifecycle.Replaced, "other rules let more of the usual traffic through")
		}
	}
	return changed
}

// setSignal creates or updates the attack's signal of the given kind, and reports whether its
// matches have changed.
func (a *attackState) setSignal(kind int, r signature.Result, matches []flowspec.Match) bool {
	p := a.signals[kind]
	if p == nil {
		p = &attackSignal{AttackUpdate: AttackUpdate{ID: signalID(a.id, kind)}}
		if kind != signatureSignal {
			p.PartOf = a.id
		}
		a.signals[kind] = p
		a.ended = slices.DeleteFunc(a.ended, func(old AttackUpdate) bool { return old.ID == p.ID })
		a.superseded = slices.DeleteFunc(a.superseded, func(old attackSignal) bool { return old.ID == p.ID })
	}
	added := func(m flowspec.Match) bool { return !slices.ContainsFunc(p.matches, m.Equal) }
	changed := len(matches) != len(p.matches) || slices.ContainsFunc(matches, added)
	if changed {
		a.costs = nil
	}
	hadRules := len(p.matches) > 0
	limit := p.limit()
	significant := p.storeResult(r, matches)
	p.handleEvent(lifecycle.Derived{
		HasRules:    len(matches) > 0,
		NewMatches:  changed,
		Significant: significant,
		// Unchanged signatures are kept alive only by matching traffic, not by an analysis.
		EndsPause:    kind != signatureSignal,
		WasRateLimit: limit > 0,
	})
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

// stopSignal stops the attack's signal of the given kind, if there is one. The reason is reported
// if the signal's rules are withdrawn at once. A pending revision of the attack takes precedence
// over it.
func (a *attackState) stopSignal(kind int, cause lifecycle.Stop, reason string) {
	p := a.signals[kind]
	if p == nil {
		return
	}
	p.Revision = cmp.Or(a.revision, reason)
	a.removeSignal(kind, p.handleEvent(cause))
}

// removeSignature removes one discard from the attack's signature signal, and reports the reason.
// The signal stops for the given cause if that discard was its last.
func (a *attackState) removeSignature(m flowspec.Match, cause lifecycle.Stop, reason string) {
	p := a.signals[signatureSignal]
	left := p.Result
	left.Signatures = slices.DeleteFunc(slices.Clone(left.Signatures), func(s signature.Signature) bool { return s.Match.Equal(m) })
	if len(left.Signatures) == 0 {
		a.stopSignal(signatureSignal, cause, reason)
		return
	}
	visible := p.life.Visible
	a.setSignal(signatureSignal, left, left.Matches())
	p.Revision = cmp.Or(a.revision, reason)
	if visible {
		p.handleEvent(lifecycle.KnownVisible{})
	}
}

// removeSignal removes the attack's signal of the given kind, which has ended or is superseded. The
// argument action is the one that its lifecycle has requested.
func (a *attackState) removeSignal(kind int, action lifecycle.Action) {
	p := a.signals[kind]
	p.Targets = a.targets
	a.signals[kind] = nil
	a.costs = nil
	if p.life.Phase == lifecycle.Superseded {
		a.superseded = append(a.superseded, *p)
		a.sinceSuperseded = 0
		return
	}
	a.ended = append(a.ended, p.finalUpdate(action))
}

// popEnded removes and returns the final updates that are due, including those of superseded
// signals that no longer wait for their replacement.
func (a *attackState) popEnded() []AttackUpdate {
	ended := a.ended
	a.ended = nil
	pending := slices.ContainsFunc(a.signals[:], func(p *attackSignal) bool {
		requestsRules := p != nil && len(p.matches) > 0
		return requestsRules && !p.isMitigated() && !p.Observe
	})
	var waiting []attackSignal
	for _, p := range a.superseded {
		action := p.handleEvent(lifecycle.Replacement{Pending: pending, Waited: a.sinceSuperseded})
		if action == lifecycle.None {
			waiting = append(waiting, p)
		} else {
			ended = append(ended, p.finalUpdate(action))
		}
	}
	a.superseded = waiting
	return ended
}

// endAll ends all of the attack's signals, and returns their final updates.
func (a *attackState) endAll() []AttackUpdate {
	for kind := range a.signals {
		a.stopSignal(kind, lifecycle.Obsolete, "")
	}
	return a.popEnded()
}

// advanceAttacks advances the timers of a customer's attacks, applies the cluster's verdicts, and
// removes the attacks that have ended. It returns the updates that are due. An attack's final
// updates come last, so that new rules are announced before old ones are withdrawn.
func (d *Detector) advanceAttacks(s *customerState, elapsed float64) (reports []AttackUpdate) {
	for _, a := range s.attacks {
		exportersActive := d.inbox.allExportersActive(a.exporters, d.now)
		for kind, p := range a.signals {
			if p == nil {
				continue
			}
			outruns := a.outrunsFor > 0
			if p.Observe != s.observe || p.OutrunsRules != outruns {
				p.handleEvent(lifecycle.Amended{})
			}
			verdict := d.inbox.verdictFor(p.ID)
			action := p.handleEvent(p.tickEvent(elapsed, s, verdict, exportersActive))
			a.applyRouterFeedback(p, verdict)
			a.costlyRefused = a.costlyRefused || verdict.noPolicy
			p.Customer = s.ID
			p.Exceeded = s.exceededExceptions(a)
			p.Observe = s.observe
			p.OutrunsRules = outruns
			if action == lifecycle.End {
				a.removeSignal(kind, action)
				s.watchHoldDown(p)
			} else if action != lifecycle.None {
				reports = d.appendReport(reports, a, p, action, exportersActive)
			}
		}
		reports = append(reports, a.popEnded()...)
	}
	s.attacks = slices.DeleteFunc(s.attacks, func(a *attackState) bool { return a.signals == [signalKinds]*attackSignal{} })
	return reports
}

// appendReport appends the current update of signal p to reports, for the action Report or Renew.
// It omits the updates of restored signals without a mitigation.
func (d *Detector) appendReport(reports []AttackUpdate, a *attackState, p *attackSignal, action lifecycle.Action, exportersActive bool) []AttackUpdate {
	r := p.AttackUpdate
	p.Revision = ""
	r.Targets = a.targets
	r.NeedsPerson = r.Result.NeedsOperator() && p.life.Age >= operatorDelay
	// Displacing traffic counts as harmful except on links, because a download to a link's address
	// must not get into the access list for attacked links.
	if r.Result.Displaces && !a.link {
		r.Result.Harmful = true
	}
	r.Ingress = len(a.exporters)
	r.RenewOnly = action == lifecycle.Renew
	if d.cluster.legacyConfidence && r.Result.Confidence == signature.ConfidenceOverload {
		r.Result.Confidence = legacyConfidence
	}
	switch {
	case !r.RenewOnly:
	case !exportersActive:
		r.Result.Explanation += " These are the last known figures: an exporter is silent."
	case p.life.RulesMayHideAttack():
		r.Result.Explanation += " These are the last known figures: the rules may hide the attack from sampling."
	default:
		r.Result.Explanation += " The attack has paused."
	}
	if p.life.Phase == lifecycle.Restored && !p.isMitigated() {
		return reports // There is no mitigation to renew.
	}
	return append(reports, r)
}
