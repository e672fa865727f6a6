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

// maxMemory bounds the attacks remembered in one term. Two generations of half the size each make forgetting cheap:
// what was not heard of for a whole generation goes first.
const maxMemory = 200_000

type attackKey struct{ source, attackID string }

// seen is the last signal of an attack in this term, and what it was answered.
type seen struct {
	last     policy.Attack
	verdict  policy.Verdict
	index    policy.Index    // of the State that it was judged on; 0: of one within a batch, which is nobody's any more
	diverted *divertedSignal // nil unless its mitigation uses a scrubber
}

// memory is what the leader has seen in this term: gone with the term, and logged only with a renewal. With it sequence
// numbers bind for signals that left no trace in the log, and repetitions are answered without judging again: they are most of what
// detectors send during an attack (benchmark signals).
//
// After an election the numbers count that the log knows: those of the signals that changed something, or that were the
// last before a renewal. An end that was overtaken by a later signal, and by an election, is taken then; the attack's
// next signal starts a mitigation again.
type memory struct {
	young, old map[attackKey]seen
	// reported is what was last reported of an attack of the mitigation.
	reported map[policy.MitigationID]lastReport
	looks    uint64 // how often renewals has run
	// renewSoon: a mitigation was reported that ends before the next look at renewals.
	renewSoon bool
	// incidents are what a batch adds to the conduct of detectors, watched in the term.
	incidents []incident
	watched   detectorRecords
	// told is what is reported, for whoever asks what an approval would do; nil within a batch.
	told *lastReports
}

// lastReports is when the attacks of mitigations were last reported to this node as the leader.
type lastReports struct {
	mu   sync.Mutex // guards the fields below
	at   map[policy.MitigationID]time.Time
	most int // when there are more, those that are not reported any more are forgotten
}

// begin forgets what was heard in an earlier term.
func (h *lastReports) begin() *lastReports {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at, h.most = map[policy.MitigationID]time.Time{}, fewHearsay
	return h
}

// note remembers, and forgets what is too old to let a step be taken.
func (h *lastReports) note(reported map[policy.MitigationID]lastReport, now time.Time) {
	if h == nil || len(reported) == 0 {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, r := range reported {
		h.at[id] = r.at
	}
	if len(h.at) > h.most {
		maps.DeleteFunc(h.at, func(_ policy.MitigationID, at time.Time) bool { return now.Sub(at) > policy.EscalationFreshness })
		h.most = max(fewHearsay, 2*len(h.at))
	}
}

// last is when the attack of a mitigation was last reported; zero if it was not.
func (h *lastReports) last(id policy.MitigationID) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.at[id]
}

// fewHearsay is how many mitigations may always be remembered.
const fewHearsay = 20_000

// lastReport is when an attack of a mitigation was last reported, and how sure its detector was.
type lastReport struct {
	renews     time.Time // the last report of any kind; the others are of the last one that counts for a step
	at         time.Time
	confidence float64
	source     string                  // that detector
	tried      time.Time               // when the next step of the mitigation was last asked for
	rate       flowspec.BytesPerSecond // of the largest attack that was reported lately; 0: none states it
	rateOf     attackKey               // that attack
	rateAt     time.Time               // when it stated that
	due        time.Time               // nextDue, as of the last report or look
	unstated   time.Time               // when an attack was last reported without a rate

	observeMode  bool      // it came although observe mode was set, so its detector is not bound by that
	legitimateOf attackKey // the attack that last said that its traffic may be legitimate
	legitimateAt time.Time // when it did; zero once it says otherwise
}

// mayBeLegitimate reports whether an attack has said so lately. The reports of other attacks do not contradict it.
func (r *lastReport) mayBeLegitimate(now time.Time) bool {
	return now.Sub(r.legitimateAt) <= policy.EscalationFreshness
}

// predatesObserveMode reports whether an operator has set observe mode since the report, which then justifies no further action.
func (r *lastReport) predatesObserveMode(s *policy.State, m *policy.Mitigation) bool {
	return !r.observeMode && s.InObserveMode(m)
}

func newMemory() *memory {
	return &memory{young: make(map[attackKey]seen), reported: make(map[policy.MitigationID]lastReport), watched: make(detectorRecords)}
}

func (m *memory) get(k attackKey) (seen, bool) {
	if s, ok := m.young[k]; ok {
		return s, true
	}
	s, ok := m.old[k]
	return s, ok
}

func (m *memory) put(k attackKey, s seen) {
	m.young[k] = s
	if len(m.young) >= maxMemory/2 {
		m.old, m.young = m.young, make(map[attackKey]seen)
	}
}

// merge takes over what a batch of the time at has seen, once the batch is committed.
func (m *memory) merge(batch *memory, at time.Time) {
	m.watched.note(batch.incidents, at)
	m.told.note(batch.reported, at)
	for k, s := range batch.young {
		if s.verdict.Reason.Code == reason.AttackOver { // the end is in the State: past attacks need not take memory twice
			delete(m.young, k)
			delete(m.old, k)
			continue
		}
		m.put(k, s)
	}
	for id, r := range batch.reported {
		r.tried = m.reported[id].tried
		m.reported[id] = r
	}
	m.renewSoon = m.renewSoon || batch.renewSoon
}

// nextDue is when a renewal or a step of a mitigation is due at the earliest.
func nextDue(mit *policy.Mitigation) time.Time {
	due := mit.Expires.Add(-mit.Lifetime / 2)
	if step, ok := mit.StepDue(); ok {
		return minTime(due, step)
	}
	return due
}

// lookedAtOnce is about how many mitigations that are not due are looked up each second, since an order may have made them due. They take
// turns: looking up 20,000 would keep signals waiting for 50 ms.
const lookedAtOnce = 2000

// renewals returns the mitigations to be renewed: under half of their lifetime, and reported since that began. With them
// go the newest sequence numbers of their attacks, of which the log knows nothing yet.
func (m *memory) renewals(s *policy.State, now time.Time) *decide.RenewRequest {
	m.looks++
	parts := uint64(1 + len(m.reported)/lookedAtOnce)
	var due []*policy.Mitigation
	for id, last := range m.reported {
		if now.Before(last.due) && uint64(id)%parts != m.looks%parts {
			continue
		}
		mit, ok := s.Mitigation(id)
		if !ok || mit.Phase != policy.Active || mit.Origin != policy.FromPolicy {
			delete(m.reported, id)
			continue
		}
		last.due = nextDue(mit)
		if m.reported[id] = last; decide.RenewalDue(mit, last.renews, now) {
			due = append(due, mit)
		}
	}
	slices.SortFunc(due, func(a, b *policy.Mitigation) int { return cmp.Compare(a.ID, b.ID) }) // so that the same leader writes the same entry
	r := &decide.RenewRequest{}
	for _, mit := range due {
		r.IDs, r.Reported = append(r.IDs, mit.ID), append(r.Reported, m.reported[mit.ID].renews)
		r.Attacks = append(r.Attacks, m.heard(mit)...)
	}
	return r
}

// escalateEvery is the least time between two requests for the next step of one mitigation: one that is refused is asked
// for again, as what stood in its way may be gone.
const escalateEvery = 10 * time.Second

// maxEscalations bounds how many mitigations one request asks a step for: the others are still due a second later.
const maxEscalations = 64

// escalations returns the mitigations whose next step is due and whose attack was reported in this term, not long ago. A step that asks
// upstreams is due only while their links are full, by the loads; then the largest attacks come first, and it is not waited for a next try.
func (m *memory) escalations(s *policy.State, now time.Time, loads []policy.LinkLoad) *decide.EscalateRequest {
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
		asks := mit.NextAsks()
		requestedRecently := now.Before(last.tried.Add(escalateEvery))
		blockedForOtherReason := mit.Blocked.Code != "" && mit.Blocked.Code != reason.LinkNotFull && mit.Blocked.Code != reason.NoRelief
		if requestedRecently && (len(asks) == 0 || blockedForOtherReason) {
			continue
		}
		report := policy.AttackReport{ID: id, At: last.at, Confidence: last.confidence, Source: last.source, Rate: last.rate}
		report.MayBeLegitimate = last.mayBeLegitimate(now)
		switch {
		case len(asks) == 0:
			r.Reports = append(r.Reports, report)
		case slices.ContainsFunc(asks, func(name string) bool { return slices.Contains(full, name) }):
			upstream = append(upstream, report)
		}
	}
	slices.SortFunc(r.Reports, func(a, b policy.AttackReport) int { return cmp.Compare(a.ID, b.ID) })
	slices.SortFunc(upstream, decide.LargestFirst)
	r.Reports = append(r.Reports[:min(len(r.Reports), maxEscalations)], upstream[:min(len(upstream), maxEscalations)]...)
	if len(upstream) > 0 {
		r.Attacks = m.attacks(s, now)
	}
	for _, a := range r.Reports {
		last := m.reported[a.ID]
		last.tried = now
		m.reported[a.ID] = last
	}
	return r
}

// offloads returns the request that keeps the providers' filters up to date; nil if there are none and no such circuit is full.
func (m *memory) offloads(s *policy.State, now time.Time, loads []policy.LinkLoad) *decide.OffloadRequest {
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

// attacks is what all attacks that were reported lately bring at most, without those that upstreams discard; 0: that is not known.
func (m *memory) attacks(s *policy.State, now time.Time) (all flowspec.BytesPerSecond) {
	for range s.Pending() { // the size of its attack is not remembered
		return 0
	}
	for mit := range s.Active() { // nor is it for an order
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
		case last.mayBeLegitimate(now): // small attacks beside a crowd are not what fills the circuit
		case last.rate == 0 || now.Sub(last.unstated) <= policy.EscalationFreshness:
			return 0
		default:
			all += last.rate * flowspec.BytesPerSecond(len(mit.Causes)+mit.MoreCauses)
		}
	}
	return all
}

// heard returns the last signals of the mitigation's attacks that it answered.
func (m *memory) heard(mit *policy.Mitigation) []policy.Attack {
	var out []policy.Attack
	for _, c := range mit.Causes {
		if s, ok := m.get(attackKey{c.Source, c.AttackID}); ok && s.verdict.Kind == policy.Merged && s.verdict.Mitigation == mit.ID {
			out = append(out, policy.Attack{Source: c.Source, AttackID: c.AttackID, Seq: s.last.Seq, Digest: s.last.Digest})
		}
	}
	return out
}

// judge answers a signal from what was seen in this term, if that is enough: it is outdated, or says again what the last one of its attack
// said, and the answer to that still holds. fresh reports whether nothing has changed since the State with the index that seen.index names.
func (s *seen) judge(sig *attack.Signal, digest [32]byte, st *policy.State, fresh bool, now time.Time) (policy.Verdict, bool) {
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
		return s.verdict, fresh && s.index == st.Index()
	}
	return policy.Verdict{}, false
}
