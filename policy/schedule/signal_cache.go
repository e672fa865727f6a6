package schedule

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
	"github.com/tidegate/tidegate/policy/record"
)

// maxCachedAttacks limits the number of attacks in a Cache. The cache has two generations of
// half this size, which makes eviction cheap: attacks without a signal for a whole generation are
// dropped together.
const maxCachedAttacks = 200_000

// AttackKey identifies an attack by its detector and the detector's ID for it.
type AttackKey struct{ Source, AttackID string }

// CachedSignal holds the last signal of an attack in this term, and its verdict.
type CachedSignal struct {
	Last    record.Attack
	Verdict record.Verdict
	// Index is the index of the State on which the signal was decided. It is 0 if that was a
	// provisional State within a batch.
	Index    record.Index
	Diverted *DivertedSignal // nil unless a scrubber is involved
}

// Cache holds the signals that the leader has seen in this term. It is discarded when the
// term ends, and its data reaches the log only with renewals. It detects out-of-order signals even
// if the earlier ones caused no log entry, and it answers repeated signals without evaluating them
// again. Repetitions are most of what detectors send during an attack.
//
// After an election, only the sequence numbers in the log are known: those of signals that changed
// the State or were the latest at a renewal. The new leader may therefore accept a delayed end
// signal, although its predecessor had already seen a later signal. The attack's next signal then
// starts a mitigation again.
type Cache struct {
	Young, old map[AttackKey]CachedSignal
	// Reported holds the latest report about the attacks of each mitigation.
	Reported     map[record.MitigationID]LastReport
	renewalScans uint64 // number of calls to RenewalRequest
	// RenewSoon is true if a reported mitigation may expire before the next periodic renewal check.
	RenewSoon bool
	// DetectorEvents collects the events of one batch. After the commit, they are counted in the
	// field detectors of the term's cache.
	DetectorEvents []DetectorEvent
	Detectors      DetectorRecords
	// ReportTimes makes the times of attack reports available to Controller.Preview. It is nil in
	// the cache of a batch.
	ReportTimes *SharedReportTimes
}

// SharedReportTimes records when this node, as leader, last received a signal for each mitigation's
// attacks. It is safe for concurrent use.
type SharedReportTimes struct {
	mu         sync.Mutex // guards the fields below
	at         map[record.MitigationID]time.Time
	pruneAbove int // size above which stale times are pruned
}

// Reset discards the report times of an earlier term, and returns h.
func (h *SharedReportTimes) Reset() *SharedReportTimes {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at, h.pruneAbove = map[record.MitigationID]time.Time{}, minPruneThreshold
	return h
}

// record stores the times of the given reports. When the map grows too large, it deletes the times
// that are too old to justify an escalation step. The receiver may be nil.
func (h *SharedReportTimes) record(reported map[record.MitigationID]LastReport, now time.Time) {
	if h == nil || len(reported) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, r := range reported {
		h.at[id] = r.At
	}
	if len(h.at) > h.pruneAbove {
		maps.DeleteFunc(h.at, func(_ record.MitigationID, at time.Time) bool { return now.Sub(at) > record.EscalationFreshness })
		h.pruneAbove = max(minPruneThreshold, 2*len(h.at))
	}
}

// LastReportTime returns the time at which an attack of the mitigation was last reported, or the
// zero time if none was.
func (h *SharedReportTimes) LastReportTime(id record.MitigationID) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at[id]
}

// minPruneThreshold is the number of mitigations that SharedReportTimes holds without pruning.
const minPruneThreshold = 20_000

// LastReport summarises the latest signals for the attacks of one mitigation.
type LastReport struct {
	// RenewalAt is the time of the last signal that renews the mitigation. The fields at,
	// confidence and source describe the last signal that also counts for escalation.
	RenewalAt       time.Time
	At              time.Time
	Confidence      float64
	Source          string    // name of the detector
	stepRequestedAt time.Time // when escalation was last requested
	// Rate is the traffic rate of the largest recently reported attack. It is 0 if no signal has
	// included a rate.
	Rate       flowspec.BytesPerSecond
	RateOf     AttackKey // the attack that reported rate
	RateAt     time.Time // when rate was reported
	Due        time.Time // cached result of NextRenewalOrStep
	RatelessAt time.Time // time of the last signal without a rate
	// Unseen is true if the detector has stated since these reports that it has no fresh samples of
	// the largest attack.
	Unseen bool

	// ObserveMode is true if the mitigation was already in observe mode when the signal was
	// accepted, which shows that the mode does not apply to the signal's detector.
	ObserveMode bool
	// LegitimateOf identifies the attack whose signal last stated that the traffic may be
	// legitimate.
	LegitimateOf AttackKey
	// LegitimateAt is the time of the last signal which stated that the traffic may be legitimate.
	// It is reset to zero by a signal for the same attack without that statement.
	LegitimateAt time.Time
}

// MayBeLegitimate reports whether a recent signal stated that the traffic of one of the attacks may
// be legitimate. Signals for other attacks do not override that statement.
func (r *LastReport) MayBeLegitimate(now time.Time) bool {
	return now.Sub(r.LegitimateAt) <= record.EscalationFreshness
}

// predatesObserveMode reports whether an operator has set observe mode since the report. Such a
// report justifies no further action.
func (r *LastReport) predatesObserveMode(s *policy.State, m *record.Mitigation) bool {
	return !r.ObserveMode && s.InObserveMode(m)
}

// NewCache returns an empty Cache.
func NewCache() *Cache {
	return &Cache{Young: make(map[AttackKey]CachedSignal), Reported: make(map[record.MitigationID]LastReport), Detectors: make(DetectorRecords)}
}

// Get returns the last signal of the attack k, if the cache has it.
func (m *Cache) Get(k AttackKey) (CachedSignal, bool) {
	if s, ok := m.Young[k]; ok {
		return s, true
	}
	s, ok := m.old[k]
	return s, ok
}

// Put stores s as the last signal of the attack k.
func (m *Cache) Put(k AttackKey, s CachedSignal) {
	m.Young[k] = s
	if len(m.Young) >= maxCachedAttacks/2 {
		m.old, m.Young = m.Young, make(map[AttackKey]CachedSignal)
	}
}

// Merge adds the contents of a committed batch's cache to m. The argument at is the time of the
// batch.
func (m *Cache) Merge(batch *Cache, at time.Time) {
	m.Detectors.RecordEvents(batch.DetectorEvents, at)
	m.ReportTimes.record(batch.Reported, at)
	for k, s := range batch.Young {
		if s.Verdict.Reason.Code == reason.AttackOver {
			// The State records the end, so the cache need not hold the attack too.
			delete(m.Young, k)
			delete(m.old, k)
			continue
		}
		m.Put(k, s)
	}
	for id, r := range batch.Reported {
		r.stepRequestedAt = m.Reported[id].stepRequestedAt
		m.Reported[id] = r
	}
	m.RenewSoon = m.RenewSoon || batch.RenewSoon
}

// NextRenewalOrStep returns the earliest time at which the mitigation can be due for a renewal or
// an escalation step.
func NextRenewalOrStep(mit *record.Mitigation) time.Time {
	due := mit.Expires.Add(-mit.Lifetime / 2)
	if step, ok := mit.StepDue(); ok {
		return MinTime(due, step)
	}
	return due
}

// LookupsPerScan is the approximate number of mitigations that each renewal scan looks up in the
// State even though their cached due time has not come. The lookup is needed because an operator
// may have changed them. Successive scans take different mitigations, since looking up 20,000 at
// once would delay signals by 50 ms.
const LookupsPerScan = 2000

// RenewalRequest returns a request to renew the mitigations that have less than half of their
// lifetime left and whose attacks were reported since that lifetime began. The request includes the
// latest sequence numbers of those attacks, which are not in the log yet.
func (m *Cache) RenewalRequest(s *policy.State, now time.Time) *decide.RenewRequest {
	m.renewalScans++
	parts := uint64(1 + len(m.Reported)/LookupsPerScan)
	var due []*record.Mitigation
	for id, last := range m.Reported {
		if now.Before(last.Due) && uint64(id)%parts != m.renewalScans%parts {
			continue
		}
		mit, ok := s.Mitigation(id)
		if !ok || mit.Phase != record.Active || mit.Origin != record.FromPolicy {
			delete(m.Reported, id)
			continue
		}
		last.Due = NextRenewalOrStep(mit)
		m.Reported[id] = last
		if decide.RenewalDue(mit, last.RenewalAt, now) {
			due = append(due, mit)
		}
	}
	// Sort so that the entry does not depend on map order.
	slices.SortFunc(due, func(a, b *record.Mitigation) int { return cmp.Compare(a.ID, b.ID) })
	r := &decide.RenewRequest{}
	for _, mit := range due {
		r.IDs, r.Reported = append(r.IDs, mit.ID), append(r.Reported, m.Reported[mit.ID].RenewalAt)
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

// EscalationRequest returns a request to escalate the mitigations whose next step is due and whose
// attack was recently reported in this term.
//
// An upstream blackhole step is included only if the given loads show that the upstream's links are
// full. Such steps are ordered by attack rate, largest first. They need not wait for escalateEvery,
// unless they were refused for a reason other than the link load.
func (m *Cache) EscalationRequest(s *policy.State, now time.Time, loads []record.LinkLoad) *decide.EscalateRequest {
	r := &decide.EscalateRequest{Loads: loads}
	full := decide.FullUpstreams(s, loads, now)
	var upstream []record.AttackReport
	for id, last := range m.Reported {
		if now.Before(last.Due) {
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
		if now.Sub(last.At) > record.EscalationFreshness || last.predatesObserveMode(s, mit) {
			continue
		}
		asks := s.AwaitedCircuits(mit)
		requestedRecently := now.Before(last.stepRequestedAt.Add(escalateEvery))
		blockedForOtherReason := mit.Blocked.Code != "" && mit.Blocked.Code != reason.LinkNotFull && mit.Blocked.Code != reason.NoRelief
		if requestedRecently && (len(asks) == 0 || blockedForOtherReason) {
			continue
		}
		report := record.AttackReport{ID: id, At: last.At, Confidence: last.Confidence, Source: last.Source, Rate: last.Rate}
		report.MayBeLegitimate = last.MayBeLegitimate(now)
		switch {
		case len(asks) == 0:
			r.Reports = append(r.Reports, report)
		case last.Unseen && len(mit.OffloadedTo()) > 0:
			// The provider's rules have stopped this flood, so other traffic fills the circuit.
		case slices.ContainsFunc(asks, func(name string) bool { return slices.Contains(full, name) }):
			upstream = append(upstream, report)
		case mit.DivertsNext() && slices.ContainsFunc(loads, s.Fills): // The provider need not accept blackholes.
			upstream = append(upstream, report)
		}
	}
	slices.SortFunc(r.Reports, func(a, b record.AttackReport) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(upstream, decide.LargestFirst)
	r.Reports = append(r.Reports[:min(len(r.Reports), maxEscalations)], upstream[:min(len(upstream), maxEscalations)]...)
	if len(upstream) > 0 {
		r.Attacks = m.attackRateUpperBound(s, now)
	}
	for _, a := range r.Reports {
		last := m.Reported[a.ID]
		last.stepRequestedAt = now
		m.Reported[a.ID] = last
	}
	return r
}

// OffloadRequest returns the request that updates which FlowSpec rules are offloaded to upstream
// providers. It returns nil if there is nothing to do: no rule is offloaded, and none of the
// providers that accept FlowSpec has a full link.
func (m *Cache) OffloadRequest(s *policy.State, now time.Time, loads []record.LinkLoad) *decide.OffloadRequest {
	full := slices.ContainsFunc(loads, func(l record.LinkLoad) bool { return decide.FillsFilteringUpstream(s, l, now) })
	if !full && s.OffloadedCount() == 0 {
		return nil
	}
	r := &decide.OffloadRequest{Loads: loads}
	if !full {
		return r
	}
	for _, id := range slices.Sorted(maps.Keys(m.Reported)) {
		last := m.Reported[id]
		if mit, ok := s.Mitigation(id); !ok || last.predatesObserveMode(s, mit) {
			continue
		}
		r.Reports = append(r.Reports, record.AttackReport{ID: id, At: last.At, Source: last.Source, Rate: last.Rate})
	}
	return r
}

// attackRateUpperBound returns an upper bound on the total rate of the recently reported attacks.
// It excludes attacks that upstreams already discard, and those whose traffic may be legitimate. It
// returns 0 if the total is unknown.
func (m *Cache) attackRateUpperBound(s *policy.State, now time.Time) (all flowspec.BytesPerSecond) {
	for range s.Pending() { // The attack rate of a pending mitigation is not tracked.
		return 0
	}
	for mit := range s.Active() { // The attack rate of a manual mitigation is not tracked either.
		if mit.Origin != record.FromPolicy && mit.Action.Upstreams == "" {
			return 0
		}
	}
	for id, last := range m.Reported {
		mit, ok := s.Mitigation(id)
		if !ok || mit.Phase != record.Active || now.Sub(last.At) > record.EscalationFreshness {
			continue
		}
		switch {
		case mit.Action.Upstreams != "" && len(mit.NextAsks()) == 0: // Upstreams already discard this attack.
		case last.MayBeLegitimate(now):
			// Possibly legitimate traffic, such as a flash crowd, is not counted. Otherwise small
			// attacks at the same time would be blamed for the full link.
		case last.Rate == 0 || now.Sub(last.RatelessAt) <= record.EscalationFreshness:
			return 0
		default:
			all += last.Rate * flowspec.BytesPerSecond(len(mit.Causes)+mit.MoreCauses)
		}
	}
	return all
}

// latestMergedSignals returns the sequence number and digest of the last cached signal of each
// attack that was merged into mit.
func (m *Cache) latestMergedSignals(mit *record.Mitigation) []record.Attack {
	var out []record.Attack
	for _, c := range mit.Causes {
		if s, ok := m.Get(AttackKey{c.Source, c.AttackID}); ok && s.Verdict.Kind == record.Merged && s.Verdict.Mitigation == mit.ID {
			out = append(out, record.Attack{Source: c.Source, AttackID: c.AttackID, Seq: s.Last.Seq, Digest: s.Last.Digest})
		}
	}
	return out
}

// CachedVerdict tries to answer the signal sig from the cached one, without evaluating it. It
// returns true if sig is outdated, or if sig repeats the cached signal and the earlier verdict is
// still valid. The argument batchEmpty must be true only if st is a committed State without
// provisional changes.
func (s *CachedSignal) CachedVerdict(sig *attack.Signal, digest [32]byte, st *policy.State, batchEmpty bool, now time.Time) (record.Verdict, bool) {
	if d, outdated := decide.Outdates(&s.Last, st, sig, digest, now); outdated {
		return d.Verdict, true
	}
	switch {
	case sig.Seq != s.Last.Seq || digest != s.Last.Digest:
	case s.Verdict.Reason.Code == reason.Repetition && s.Verdict.Mitigation != 0:
		phase := record.Active
		if s.Verdict.Kind == record.AwaitsApproval {
			phase = record.Pending
		}
		m, ok := st.Mitigation(s.Verdict.Mitigation)
		return s.Verdict, ok && m.Phase == phase
	case s.Verdict.Kind == record.Refused || s.Verdict.Kind == record.Observed:
		return s.Verdict, batchEmpty && s.Index == st.Index()
	}
	return record.Verdict{}, false
}

// MinTime returns the earlier of a and b.
func MinTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

// DivertedSignal is the last signal of an attack that is diverted to a scrubber.
type DivertedSignal struct {
	By  record.Principal
	Sig attack.Signal
}
