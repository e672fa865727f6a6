package analyzer

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// maxAnalyses limits the number of concurrent analyses. All slots but one are reserved for new
// victims, whose signals are waiting.
const maxAnalyses = 4

func (r *Refiner) tick(time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isEnabled() {
		r.adoptRefinedAttacks()
		return
	}
	r.adopted = false
	clear(r.attacks)
	clear(r.victims)
}

// next returns a job that resubmits a signal whose finding has changed. If there is no such signal,
// it returns the most overdue analysis, preferring new victims. It returns nil if no job may start.
func (r *Refiner) next(now time.Time) *job {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireAttacksAndVictims()
	for _, a := range r.attacks {
		upToDate := a.victim == nil || a.version == a.victim.version
		busy := a.deciding > 0 || a.repeating != nil
		if upToDate || busy || now.Before(a.retryAt) {
			continue
		}
		a.version = a.victim.version
		if !a.adopted || a.victim.finding.appliesTo(&a.signal) {
			return r.newResubmitJob(a)
		}
	}
	var v *victimAnalysis
	for _, one := range r.victims {
		ready := !one.running && !one.due.After(now)
		if ready && (v == nil || one.due.Before(v.due)) {
			v = one
		}
	}
	if v == nil || r.running >= maxAnalyses {
		return nil
	}
	if analysedBefore := !v.due.IsZero(); analysedBefore && r.running > 0 {
		return nil
	}
	return r.newAnalysisJob(v, now)
}

// versionNeedsRetry is the version of an attack whose resubmission has failed. It differs from the
// version of every finding.
const versionNeedsRetry = -1

// newResubmitJob returns a job that submits an attack's signal to the Decider again, with the
// current finding applied. The caller must hold r.mu.
func (r *Refiner) newResubmitJob(a *trackedAttack) *job {
	by := a.principal
	signals := []attack.Signal{a.victim.finding.applyTo(a.signal)}
	facts := a.facts
	facts.Refined = a.victim.finding.appliesTo(&a.signal)
	a.repeating = make(chan struct{})
	var verdicts []record.Verdict
	query := func(ctx context.Context) (err error) {
		verdicts, err = r.decide(ctx, by, signals)
		return err
	}
	return &job{query, func(err error, now time.Time) {
		decided := err == nil && verdicts[0].Kind != record.Retry
		if s := &signals[0]; decided {
			r.deps.Incidents.Add(r.deps.State(), s, verdicts[0], now, facts)
			r.deps.Logger.Info("refined a signal", "detector", s.Source, "attack", s.AttackID, "explanation", s.Explanation, "verdict", verdicts[0].Reason.Text)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		close(a.repeating)
		a.repeating = nil
		if !decided {
			a.version = versionNeedsRetry
			a.retryAt = now.Add(time.Second)
		}
	}}
}

// mitigationOf returns the mitigation that was started for an attack, or nil.
func mitigationOf(s *policy.State, key incident.Key) *record.Mitigation {
	a, _ := s.Attack(key.Source, key.ID)
	m, _ := s.Mitigation(a.Mitigation)
	return m
}

// adoptRefinedAttacks takes over the attacks that the previous leader refined, because their
// detectors may never report again. It does so once after each leader change. The caller must hold
// r.mu.
func (r *Refiner) adoptRefinedAttacks() {
	if r.adopted {
		return
	}
	r.adopted = true
	s := r.deps.State()
	for _, a := range r.deps.Incidents.Attacks(s, r.deps.Scheduler.now()) {
		explanation, _ := incident.CutRefinedPrefix(a.Explanation)
		stored, known := s.Attack(a.Source, a.ID)
		if !a.Refined || !known || stored.Ended {
			continue
		}
		v := r.getOrAddVictim(stored.Targets, a.Source, a.First)
		if v == nil {
			continue
		}
		r.attacks[a.Key] = &trackedAttack{victim: v, principal: record.Principal("detector/" + a.Source), adopted: true, facts: a.Facts, lastReported: a.Last, signal: attack.Signal{
			Source: a.Source, AttackID: a.ID, Seq: stored.Seq, Kind: attack.SignalUpdate, Targets: stored.Targets,
			Vector: stored.Vector, Confidence: stored.Confidence, BitsPerSecond: a.Bits, PacketsPerSecond: a.Packets,
		}}
		if signatures := signaturesFromMitigation(s, mitigationOf(s, a.Key)); len(signatures) > 0 {
			v.finding = flowAnalysis{verdict: signature.Separable, signatures: signatures, explanation: explanation}
		}
	}
}

// signaturesFromMitigation reconstructs signatures from the matches of an active mitigation, if its
// policy requires clean signatures (ones that spare the legitimate traffic). Otherwise it returns
// nil.
func signaturesFromMitigation(s *policy.State, m *record.Mitigation) (out []attack.Signature) {
	if m == nil || m.Phase != record.Active || len(m.Variants) > attack.MaxSignatures {
		return nil
	}
	for p := range s.Policies() {
		if p.Name != m.Policy || p.Require != inventory.RequireCleanSignature {
			continue
		}
		for _, match := range m.Variants {
			out = append(out, attack.Signature{Match: match, Measured: true, LegitimateShare: attack.CleanShare})
		}
	}
	return out
}

// expireAttacksAndVictims removes the attacks whose mitigation has ended or whose last report is
// too old, and the victims that no attack refers to. If the flow store has been failing for longer
// than staleAfter, it also clears the findings that have no signatures. The caller must hold r.mu.
func (r *Refiner) expireAttacksAndVictims() {
	s := r.deps.State()
	now := r.deps.Scheduler.now()
	used := map[*victimAnalysis]bool{}
	for key, a := range r.attacks {
		over := now.Sub(a.lastReported) > s.Safeguards().DefaultLifetime
		if m := mitigationOf(s, key); m != nil {
			over = m.Phase == record.Over && (over || m.EndedAt.After(r.deps.Incidents.LogTime(a.lastReported)))
		}
		idle := a.deciding == 0 && a.repeating == nil
		if idle && (a.victim == nil || over) {
			delete(r.attacks, key)
		} else {
			used[a.victim] = true
		}
	}
	for key, v := range r.victims {
		storeSilent := now.Sub(r.lastSuccess) > staleAfter
		keepsFailing := !v.failingSince.IsZero() && now.Sub(v.failingSince) > staleAfter
		if !used[v] && v.waiting == 0 {
			delete(r.victims, key)
		} else if len(v.finding.signatures) == 0 && (storeSilent || keepsFailing) {
			v.setFinding(flowAnalysis{})
		}
	}
}

func (v *victimAnalysis) setFinding(f flowAnalysis) {
	if f.requiresDifferentRules(v.finding) {
		v.version++
	}
	v.finding = f
}

// excludeUnreliableComponents excludes unreliable FlowSpec components from the victim's future
// signatures once routers have contradicted its samples. The exclusion lasts for the rest of the
// attack.
func (r *Refiner) excludeUnreliableComponents(v *victimAnalysis) {
	effects := r.deps.Incidents.Effects()
	for key, a := range r.attacks {
		if e := effects.Attacks[key]; a.victim == v && e != nil && e.Contradiction != "" {
			v.distrusted = impact.ComponentsToAvoid(e.Overblocks)
		}
	}
}

// newAnalysisJob returns a job that derives signatures for a victim from the flow store. The caller
// must hold r.mu.
func (r *Refiner) newAnalysisJob(v *victimAnalysis, start time.Time) *job {
	v.running = true
	r.running++
	r.excludeUnreliableComponents(v)
	before := v.finding
	var result *impact.Suggestion
	query := func(ctx context.Context) error {
		state := r.deps.State()
		about, err := impact.RequestFor(state, v.targets, v.detector)
		if err != nil {
			return err
		}
		about.Reported = v.firstReported
		about.Previous = before.signatureMatches()
		about.Proposed = before.proposals
		about.Without = slices.Concat(about.Without, v.distrusted)
		result, err = v.session.Derive(ctx, about, start)
		return err
	}
	return &job{query, func(err error, now time.Time) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if err == nil {
			r.lastSuccess = now
			v.recordResult(before, result)
		} else {
			v.failingSince = cmp.Or(v.failingSince, start)
			r.failures.logAndDescribe(err, "refining signals, which are used unrefined until the store recovers", now)
		}
		if v.due.IsZero() {
			close(v.analysed)
		}
		r.slow = r.slow && now.Sub(start) >= firstAnalysisWait
		r.running--
		v.running = false
		v.due = now.Add(r.analysisInterval(now.Sub(v.firstReported), now.Sub(start)))
	}}
}

// recordResult updates the victim's finding from a successful analysis. The argument before is the
// finding at the time when that analysis started.
func (v *victimAnalysis) recordResult(before flowAnalysis, result *impact.Suggestion) {
	v.failingSince = time.Time{}
	if result.Verdict == signature.Inseparable {
		before.signatures = slices.DeleteFunc(slices.Clone(before.signatures), func(g attack.Signature) bool {
			// Routers do not match this component as the samples suggest.
			return impact.HasCondition(g.Match, v.distrusted)
		})
	}
	if v.firstReported.Sub(result.To) < incident.Step {
		// Ignore the result if the store lags so far that its samples predate the attack.
		v.setFinding(before.updatedWith(result))
	}
}

// analysisInterval returns the delay until a victim's next analysis. The delay is short while the
// attack is young. It grows with the duration of an analysis and with the number of victims, whose
// repeated analyses run one at a time.
func (r *Refiner) analysisInterval(age, cost time.Duration) time.Duration {
	interval := min(max(age/4, time.Second), 5*time.Second)
	if !r.deps.Scheduler.isStoreInMemory() {
		interval *= slowdownFactor
	}
	return max(interval, min(2*cost*time.Duration(len(r.victims)), 10*time.Second))
}
