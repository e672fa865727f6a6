package controller

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
)

// maxCachedAttacks limits the number of attacks in a signalCache. The cache has two generations of
// half this size, which makes eviction cheap: attacks without a signal for a whole generation are
// dropped together.
const maxCachedAttacks = 200_000

type attackKey struct{ source, attackID string }

// cachedSignal holds the last signal of an attack in this term, and its verdict.
type cachedSignal struct {
	last    policy.Attack
	verdict policy.Verdict
	// index is the index of the State on which the signal was decided. It is 0 if that was a
	// provisional State within a batch.
	index    policy.Index
	diverted *divertedSignal // nil unless a scrubber is involved
}

// signalCache holds the signals that the leader has seen in this term. It is discarded when the
// term ends, and its data reaches the log only with renewals. It detects out-of-order signals even
// if the earlier ones caused no log entry, and it answers repeated signals without evaluating them
// again. Repetitions are most of what detectors send during an attack.
//
// After an election, only the sequence numbers in the log are known: those of signals that changed
// the State or were the latest at a renewal. The new leader may therefore accept a delayed end
// signal, although its predecessor had already seen a later signal. The attack's next signal then
// starts a mitigation again.
type signalCache struct {
	young, old map[attackKey]cachedSignal
	// reported holds the latest report about the attacks of each mitigation.
	reported     map[policy.MitigationID]lastReport
	renewalScans uint64 // number of calls to renewalRequest
	// renewSoon is true if a reported mitigation may expire before the next periodic renewal check.
	renewSoon bool
	// detectorEvents collects the events of one batch. After the commit, they are counted in the
	// field detectors of the term's cache.
	detectorEvents []detectorEvent
	detectors      detectorRecords
	// reportTimes makes the times of attack reports available to Controller.Preview. It is nil in
	// the cache of a batch.
	reportTimes *sharedReportTimes
}

// sharedReportTimes records when this node, as leader, last received a signal for each mitigation's
// attacks. It is safe for concurrent use.
type sharedReportTimes struct {
	mu         sync.Mutex // guards the fields below
	at         map[policy.MitigationID]time.Time
	pruneAbove int // size above which stale times are pruned
}

// reset discards the report times of an earlier term, and returns h.
func (h *sharedReportTimes) reset() *sharedReportTimes {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at, h.pruneAbove = map[policy.MitigationID]time.Time{}, minPruneThreshold
	return h
}

// record stores the times of the given reports. When the map grows too large, it deletes the times
// that are too old to justify an escalation step. The receiver may be nil.
func (h *sharedReportTimes) record(reported map[policy.MitigationID]lastReport, now time.Time) {
	if h == nil || len(reported) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, r := range reported {
		h.at[id] = r.at
	}
	if len(h.at) > h.pruneAbove {
		maps.DeleteFunc(h.at, func(_ policy.MitigationID, at time.Time) bool { return now.Sub(at) > policy.EscalationFreshness })
		h.pruneAbove = max(minPruneThreshold, 2*len(h.at))
	}
}

// lastReportTime returns the time at which an attack of the mitigation was last reported, or the
// zero time if none was.
func (h *sharedReportTimes) lastReportTime(id policy.MitigationID) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at[id]
}

// minPruneThreshold is the number of mitigations that sharedReportTimes holds without pruning.
const minPruneThreshold = 20_000

// lastReport summarises the latest signals for the attacks of one mitigation.
type lastReport struct {
	// renewalAt is the time of the last signal that renews the mitigation. The fields at,
	// confidence and source describe the last signal that also counts for escalation.
	renewalAt       time.Time
	at              time.Time
	confidence      float64
	source          string    // name of the detector
	stepRequestedAt time.Time // when escalation was last requested
	// rate is the traffic rate of the largest recently reported attack. It is 0 if no signal has
	// included a rate.
	rate       flowspec.BytesPerSecond
	rateOf     attackKey // the attack that reported rate
	rateAt     time.Time // when rate was reported
	due        time.Time // cached result of nextRenewalOrStep
	ratelessAt time.Time // time of the last signal without a rate
	// unseen is true if the detector has stated since these reports that it has no fresh samples of
	// the largest attack.
	unseen bool

	// observeMode is true if the mitigation was already in observe mode when the signal was
	// accepted, which shows that the mode does not apply to the signal's detector.
	observeMode bool
	// legitimateOf identifies the attack whose signal last stated that the traffic may be
	// legitimate.
	legitimateOf attackKey
	// legitimateAt is the time of the last signal which stated that the traffic may be legitimate.
	// It is reset to zero by a signal for the same attack without that statement.
	legitimateAt time.Time
}

// mayBeLegitimate reports whether a recent signal stated that the traffic of one of the attacks may
// be legitimate. Signals for other attacks do not override that statement.
func (r *lastReport) mayBeLegitimate(now time.Time) bool {
	return now.Sub(r.legitimateAt) <= policy.EscalationFreshness
}

// predatesObserveMode reports whether an operator has set observe mode since the report. Such a
// report justifies no further action.
func (r *lastReport) predatesObserveMode(s *policy.State, m *policy.Mitigation) bool {
	return !r.observeMode && s.InObserveMode(m)
}

func newSignalCache() *signalCache {
	return &signalCache{young: make(map[attackKey]cachedSignal), reported: make(map[policy.MitigationID]lastReport), detectors: make(detectorRecords)}
}

func (m *signalCache) get(k attackKey) (cachedSignal, bool) {
	if s, ok := m.young[k]; ok {
		return s, true
	}
	s, ok := m.old[k]
	return s, ok
}

func (m *signalCache) put(k attackKey, s cachedSignal) {
	m.young[k] = s
	if len(m.young) >= maxCachedAttacks/2 {
		m.old, m.young = m.young, make(map[attackKey]cachedSignal)
	}
}

// merge adds the contents of a committed batch's cache to m. The argument at is the time of the
// batch.
func (m *signalCache) merge(batch *signalCache, at time.Time) {
	m.detectors.recordEvents(batch.detectorEvents, at)
	m.reportTimes.record(batch.reported, at)
	for k, s := range batch.young {
		if s.verdict.Reason.Code == reason.AttackOver {
			// The State records the end, so the cache need not hold the attack too.
			delete(m.young, k)
			delete(m.old, k)
			continue
		}
		m.put(k, s)
	}
	for id, r := range batch.reported {
		r.stepRequestedAt = m.reported[id].stepRequestedAt
		m.reported[id] = r
	}
	m.renewSoon = m.renewSoon || batch.renewSoon
}

// nextRenewalOrStep returns the earliest time at which the mitigation can be due for a renewal or
// an escalation step.
func nextRenewalOrStep(mit *policy.Mitigation) time.Time {
	due := mit.Expires.Add(-mit.Lifetime / 2)
	if step, ok := mit.StepDue(); ok {
		return minTime(due, step)
	}
	return due
}

// lookupsPerScan is the approximate number of mitigations that each renewal scan looks up in the
// State even though their cached due time has not come. The lookup is needed because an operator
// may have changed them. Successive scans take different mitigations, since looking up 20,000 at
// once would delay signals by 50 ms.
const lookupsPerScan = 2000

// renewalRequest returns a request to renew the mitigations that have less than half of their
// lifetime left and whose attacks were reported since that lifetime began. The request includes the
// latest sequence numbers of those attacks, which are not in the log yet.
func (m *signalCache) renewalRequest(s *policy.State, now time.Time) *decide.RenewRequest {
	m.renewalScans++
	parts := uint64(1 + len(m.reported)/lookupsPerScan)
	var due []*policy.Mitigation
	for id, last := range m.reported {
		if now.Before(last.due) && uint64(id)%parts != m.renewalScans%parts {
			continue
		}
		mit, ok := s.Mitigation(id)
		if !ok || mit.Phase != policy.Active || mit.Origin != policy.FromPolicy {
			delete(m.reported, id)
			continue
		}
		last.due = nextRenewalOrStep(mit)
		m.reported[id] = last
		if decide.RenewalDue(mit, last.renewalAt, now) {
			due = append(due, mit)
		}
	}
	// Sort so that the entry does not depend on map order.
	slices.SortFunc(due, func(a, b *policy.Mitigation) int { return cmp.Compare(a.ID, b.ID) })
	r := &decide.RenewRequest{}
	for _, mit := range due {
		r.IDs, r.Reported = append(r.IDs, mit.ID), append(r.Reported, m.reported[mit.ID].renewalAt)
		r.Attacks = append(r.Attacks, m.latestMergedSignals(mit)...)
	}
	return r
}

// escalateEvery is the minimum interval between two requests for the next step of one mitigation. A
// refused step is requested again, because the obstacle may have disappeared.
const escalateEvery = 10 * time.Second

// maxEscalations limits the mitigations in one escalation request, separately for local and
// upstream steps. Any further mitigations wait for the next periodic check, a second later.
const maxEscalations = 64

// escalationRequest returns a request to escalate the mitigations whose next step is due and whose
// attack was recently reported in this term.
//
// An upstream blackhole step is included only if the given loads show that the upstream's links are
// full. Such steps are ordered by attack rate, largest first. They need not wait for escalateEvery,
// unless they were refused for a reason other than the link load.
func (m *signalCache) escalationRequest(s *policy.State, now time.Time, loads []policy.LinkLoad) *decide.EscalateRequest {
	r := &decide.EscalateRequest{Loads: loads}
	full := decide.FullUpstreams(s, loads, now)
	var upstream []policy.AttackReport
	for id, last := range m.reported {
		if now.Before(last.due) {
			continue
		}
		mit, ok := s.Mitigation(id)
		if !ok {
			continue
		}
		due, ok := mit.StepDue()
		if !ok || now.Before(due) {
			continue
		}
		if now.Sub(last.at) > policy.EscalationFreshness || last.predatesObserveMode(s, mit) {
			continue
		}
		asks := s.AwaitedCircuits(mit)
		requestedRecently := now.Before(last.stepRequestedAt.Add(escalateEvery))
		blockedForOtherReason := mit.Blocked.Code != "" && mit.Blocked.Code != reason.LinkNotFull && mit.Blocked.Code != reason.NoRelief
		if requestedRecently && (len(asks) == 0 || blockedForOtherReason) {
			continue
		}
		report := policy.AttackReport{ID: id, At: last.at, Confidence: last.confidence, Source: last.source, Rate: last.rate}
		report.MayBeLegitimate = last.mayBeLegitimate(now)
		switch {
		case len(asks) == 0:
			r.Reports = append(r.Reports, report)
		case last.unseen && len(mit.OffloadedTo()) > 0:
			// The provider's rules have stopped this flood, so other traffic fills the circuit.
		case slices.ContainsFunc(asks, func(name string) bool { return slices.Contains(full, name) }):
			upstream = append(upstream, report)
		case mit.DivertsNext() && slices.ContainsFunc(loads, s.Fills): // The provider need not accept blackholes.
			upstream = append(upstream, report)
		}
	}
	slices.SortFunc(r.Reports, func(a, b policy.AttackReport) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(upstream, decide.LargestFirst)
	r.Reports = append(r.Reports[:min(len(r.Reports), maxEscalations)], upstream[:min(len(upstream), maxEscalations)]...)
	if len(upstream) > 0 {
		r.Attacks = m.attackRateUpperBound(s, now)
	}
	for _, a := range r.Reports {
		last := m.reported[a.ID]
		last.stepRequestedAt = now
		m.reported[a.ID] = last
	}
	return r
}

// offloadRequest returns the request that updates which FlowSpec rules are offloaded to upstream
// providers. It returns nil if there is nothing to do: no rule is offloaded, and none of the
// providers that accept FlowSpec has a full link.
func (m *signalCache) offloadRequest(s *policy.State, now time.Time, loads []policy.LinkLoad) *decide.OffloadRequest {
	full := slices.ContainsFunc(loads, func(l policy.LinkLoad) bool { return decide.FillsFilteringUpstream(s, l, now) })
	if !full && s.OffloadedCount() == 0 {
		return nil
	}
	r := &decide.OffloadRequest{Loads: loads}
	if !full {
		return r
	}
	for _, id := range slices.Sorted(maps.Keys(m.reported)) {
		last := m.reported[id]
		if mit, ok := s.Mitigation(id); !ok || last.predatesObserveMode(s, mit) {
			continue
		}
		r.Reports = append(r.Reports, policy.AttackReport{ID: id, At: last.at, Source: last.source, Rate: last.rate})
	}
	return r
}

// attackRateUpperBound returns an upper bound on the total rate of the recently reported attacks.
// It excludes attacks that upstreams already discard, and those whose traffic may be legitimate. It
// returns 0 if the total is unknown.
func (m *signalCache) attackRateUpperBound(s *policy.State, now time.Time) (all flowspec.BytesPerSecond) {
	for range s.Pending() { // The attack rate of a pending mitigation is not tracked.
		return 0
	}
	for mit := range s.Active() { // The attack rate of a manual mitigation is not tracked either.
		if mit.Origin != policy.FromPolicy && mit.Action.Upstreams == "" {
			return 0
		}
	}
	for id, last := range m.reported {
		mit, ok := s.Mitigation(id)
		if !ok || mit.Phase != policy.Active || now.Sub(last.at) > policy.EscalationFreshness {
			continue
		}
		switch {
		case mit.Action.Upstreams != "" && len(mit.NextAsks()) == 0: // Upstreams already discard this attack.
		case last.mayBeLegitimate(now):
			// Possibly legitimate traffic, such as a flash crowd, is not counted. Otherwise small
			// attacks at the same time would be blamed for the full link.
		case last.rate == 0 || now.Sub(last.ratelessAt) <= policy.EscalationFreshness:
			return 0
		default:
			all += last.rate * flowspec.BytesPerSecond(len(mit.Causes)+mit.MoreCauses)
		}
	}
	return all
}

// latestMergedSignals returns the sequence number and digest of the last cached signal of each
// attack that was merged into mit.
func (m *signalCache) latestMergedSignals(mit *policy.Mitigation) []policy.Attack {
	var out []policy.Attack
	for _, c := range mit.Causes {
		if s, ok := m.get(attackKey{c.Source, c.AttackID}); ok && s.verdict.Kind == policy.Merged && s.verdict.Mitigation == mit.ID {
			out = append(out, policy.Attack{Source: c.Source, AttackID: c.AttackID, Seq: s.last.Seq, Digest: s.last.Digest})
		}
	}
	return out
}

// cachedVerdict tries to answer the signal sig from the cached one, without evaluating it. It
// returns true if sig is outdated, or if sig repeats the cached signal and the earlier verdict is
// still valid. The argument batchEmpty must be true only if st is a committed State without
// provisional changes.
func (s *cachedSignal) cachedVerdict(sig *attack.Signal, digest [32]byte, st *policy.State, batchEmpty bool, now time.Time) (policy.Verdict, bool) {
	if d, outdated := decide.Outdates(&s.last, st, sig, digest, now); outdated {
		return d.Verdict, true
	}
	switch {
	case sig.Seq != s.last.Seq || digest != s.last.Digest:
	case s.verdict.Reason.Code == reason.Repetition && s.verdict.Mitigation != 0:
		phase := policy.Active
		if s.verdict.Kind == policy.AwaitsApproval {
			phase = policy.Pending
		}
		m, ok := st.Mitigation(s.verdict.Mitigation)
		return s.verdict, ok && m.Phase == phase
	case s.verdict.Kind == policy.Refused || s.verdict.Kind == policy.Observed:
		return s.verdict, batchEmpty && s.index == st.Index()
	}
	return policy.Verdict{}, false
}
