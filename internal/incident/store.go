package incident

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// MaxAttacks limits the number of stored reports. At the limit, new reports evict those of the
	// detector that has the most. An evicted attack reappears with its next report.
	MaxAttacks = 20_000
	// MaxTargets limits the number of targets that a report lists.
	MaxTargets = 8
	// maxUnlistedTargets limits the total length of SignalRecord.Unlisted over all reports, because
	// these targets must fit into one message.
	maxUnlistedTargets = 32 * inventory.MaxTargets
	// maxPendingChanges limits how many starts and ends of attacks are queued for the followers
	// between two steps. The next step sends the full state anyway.
	maxPendingChanges = 1000
	// ReportValidity is how long after its last report an attack is assumed to continue, when its
	// mitigation has expired or the cluster had no leader.
	ReportValidity = 5 * time.Minute
	// rateValidity is how long a reported rate is used in the traffic curves. Detectors average
	// over up to a minute.
	rateValidity = time.Minute
	// DefaultMaxThrough is the default for Config.MaxThrough.
	DefaultMaxThrough = 0.05
)

// Config holds the settings of a Store.
type Config struct {
	// MaxThrough is the share of an attack that may get through the announced rules without
	// counting as a leak. Zero selects DefaultMaxThrough.
	MaxThrough float64
	// LogLead returns how far the clock of the raft log is ahead of this node's wall clock. If it is
	// nil, the clocks are the same.
	LogLead func() time.Duration
}

// Key identifies a report by the name of its detector (Source) and the detector's own ID for the
// attack.
type Key struct{ Source, ID string }

// A SignalRecord (also called a report) holds the latest signal of one detector about one attack,
// with the verdict on that signal. It is immutable once stored.
type SignalRecord struct {
	Key
	Facts
	// Measured is the time at which the detector reported the rates. It is zero once the detector
	// has no fresh samples.
	Measured    time.Time
	First, Last time.Time // times of the first and last signal
	LogLead     LogLeads  // not sent to followers, which have other clocks
	Vector      attack.Vector
	// Bits is the latest reported rate in bits per second, or 0 if none was reported.
	Bits float64
	// Packets is the latest reported rate in packets per second, or 0 if none was reported.
	Packets     float64
	Peak        float64        // highest reported value of Bits
	Targets     []netip.Prefix // the first MaxTargets targets
	TargetCount int
	// Customer owns the first target that belongs to any customer, as an official address or a
	// link. It is empty if no target does.
	Customer inventory.CustomerID
	// Link is the link that contains the target that determined Customer. It is invalid if that
	// target is not in a link.
	Link        netip.Prefix
	Verdict     record.Verdict
	Explanation string // the detector's description
	// ReportedEnded is true if the detector has ended the attack while an upstream provider was
	// discarding it. That does not prove that the attack is over, because none of its traffic
	// arrives.
	ReportedEnded bool

	// Confidence is the detector's confidence from 0 to 1. It is 0 if the detector gave none.
	Confidence float64
	// PartOf is the attack ID of the first report, if the detector splits this attack into several
	// reports.
	PartOf     string
	Proposal   *Proposal // nil if the detector proposed no rule
	Signatures []string  // set in observe mode only

	// Matches describes the attack's packets, as the texts of FlowSpec matches. It is set only while
	// no policy mitigates the attack, because it serves to recognise an operator's mitigation.
	Matches []string

	SignatureEffect *SignatureEffect // nil if the detector gave no estimate

	// Unlisted holds the targets beyond those in Targets. It is set only if there are prepared
	// rules, which need all targets.
	Unlisted []netip.Prefix

	// Transits lists the upstreams whose circuits the attack currently helps to fill.
	Transits []string

	// EndedElsewhere is true if another collector has reported the end of the attack since this
	// report. It is not sent to followers.
	EndedElsewhere bool

	// ObservedInfrastructure is true if a detector in observe mode reports an attack on
	// infrastructure addresses. In that mode, the verdict does not reveal that the targets are
	// infrastructure.
	ObservedInfrastructure bool
}

// Store holds a node's current attacks, incidents and traffic curves. It is safe for concurrent
// use. Create one with New.
type Store struct {
	cfg Config

	// mu guards the fields from attacks to catchUpSince. Signal processing waits for it, so it must
	// be held only briefly.
	mu      sync.Mutex
	attacks map[Key]*SignalRecord
	// asOf is the time at which the set of attacks was last complete: this node's last step as
	// leader, or the leader's last full update.
	asOf time.Time
	// pendingChanges lists the attacks that began or ended since the last step.
	pendingChanges []Key
	// changed is closed and replaced when there are changes to send to the followers.
	changed chan struct{}

	unreached unreachedSnapshot
	// leaderNames holds the leader's identities of the open incidents by incident key. It is nil on
	// the leader.
	leaderNames map[string]Identity
	// changedNames holds the identities of the incidents that this leader has opened or changed
	// since the last step.
	changedNames map[string]Identity
	lastTick     time.Time
	// shortLived holds the reports that both began and ended since the last tick.
	shortLived []*SignalRecord
	// endedMitigations holds the mitigations whose attack has ended since the last tick.
	endedMitigations []record.MitigationID
	// namesKnownAt is the time at which this node last knew the IDs of all open incidents.
	namesKnownAt time.Time
	// catchUpSince is the time at which this node became leader without knowing the open incidents.
	// It is zero once the node has caught up.
	catchUpSince time.Time

	incidents        incidentSet
	snapshot         atomic.Pointer[[]*pb.Incident]
	circuits         atomic.Pointer[[]*pb.Incident] // the part of snapshot that concerns circuits
	harms            atomic.Pointer[[]*pb.Harm]
	missingRules     atomic.Pointer[missingRulesSnapshot]
	harmCheckFailure atomic.Pointer[string]

	curves    curveSet
	histories mitigationHistories
	effects   atomic.Pointer[Effects]
	counts    atomic.Pointer[map[record.MitigationID]Count]

	// edits is incremented after each change that may affect List, which invalidates the cached
	// listings.
	edits        atomic.Uint64
	listingOfAll listingCache
	// listingsOfCustomers caches the listings of single customers, because one web page requests
	// them several times.
	listingsOfCustomers listingCache
}

// New returns an empty Store.
func New(cfg Config) *Store {
	if cfg.MaxThrough <= 0 {
		cfg.MaxThrough = DefaultMaxThrough
	}
	store := &Store{cfg: cfg, attacks: map[Key]*SignalRecord{}, changed: make(chan struct{}), changedNames: map[string]Identity{}}
	store.curves.byKey = map[curveKey]*trafficCurve{}
	store.histories.byID = map[record.MitigationID]*mitigationHistory{}
	store.incidents.open = map[incidentKey]*incidentRecord{}
	store.effects.Store(&Effects{Others: PendingEffect()})
	store.missingRules.Store(&missingRulesSnapshot{})
	return store
}

// Add records a signal that this node has evaluated as the leader, with its verdict. It ignores
// malformed signals, and those with the drill flag unless they start a drill (see DrillAttackID).
// Signals from a detector in observe mode are recorded, although they have the drill flag too.
func (store *Store) Add(s *policy.State, sig *attack.Signal, v record.Verdict, now time.Time, facts Facts) {
	if sig.Drill && !facts.ObserveMode {
		store.addDrill(sig, v, now)
		return
	}
	if v.Reason.Code == reason.Malformed {
		return
	}
	defer store.edits.Add(1)
	k := Key{sig.Source, sig.AttackID}
	if sig.Kind == attack.SignalEnd {
		if !wasNotEvaluated(v) {
			store.endReport(s, k, v.Mitigation, now)
		}
		return
	}
	lead := store.logLead()
	a := &SignalRecord{
		Key: k, First: now, Last: now, LogLead: LogLeads{lead, lead}, Vector: sig.Vector, Bits: sig.BitsPerSecond, Packets: sig.PacketsPerSecond, Peak: sig.BitsPerSecond,
		Targets: slices.Clone(sig.Targets[:min(len(sig.Targets), MaxTargets)]), TargetCount: len(sig.Targets), Verdict: v, Explanation: sig.Explanation,
		PartOf: sig.PartOf, Confidence: sig.Confidence, Facts: facts,
	}
	if !sig.RenewOnly {
		a.Measured = now
	}
	a.Customer, a.Link = findOwner(s, sig.Targets)
	if _, quarantined := s.Quarantined(sig.Source, store.LogTime(now)); quarantined && a.ObserveMode {
		// As in live mode, a quarantined detector must not cause a page.
		a.Doubtful = true
		a.NeedsPerson = false
	}
	observedAttack := a.ObserveMode && !a.Doubtful
	a.ObservedInfrastructure = observedAttack && !a.Link.IsValid() && allTargetsAreInfrastructure(s, sig.Targets)
	if !wasNotEvaluated(v) {
		a.storePreparedRules(sig)
		store.histories.recordReportedPeak(s, a)
		a.storeMatches(sig)
	}
	store.mu.Lock()
	defer store.mu.Unlock()
	// In observe mode, every verdict has the reason "drill", so the signal's RenewOnly flag is
	// checked instead.
	nothingToRenew := v.Reason.Code == reason.NothingToRenew || (sig.Drill && sig.RenewOnly)
	switch before, known := store.attacks[k]; {
	case known && (wasNotEvaluated(v) || nothingToRenew):
		same := *before
		same.Last = now
		same.LogLead.Last = lead
		if sig.RenewOnly {
			same.Measured = time.Time{}
		}
		a = &same
	case known:
		a.First = before.First
		a.LogLead.First = before.LogLead.First
		a.Transits = before.Transits
		a.Peak = max(a.Peak, before.Peak)
	case wasNotEvaluated(v), nothingToRenew:
		// Do not create a report for an unevaluated signal, or for a mere renewal of an attack that
		// the detector has restored but no new sample confirms.
		return
	default:
		a.First = store.firstReportTime(s, a, now)
		store.evictIfFull()
		store.queueChange(k)
	}
	if len(a.Unlisted) > 0 && store.countOtherUnlistedTargets(k)+len(a.Unlisted) > maxUnlistedTargets {
		a.Unlisted = nil
	}
	store.attacks[k] = a
}

// firstReportTime returns when the attack of a new record was first reported, which may have been to
// an earlier leader.
func (store *Store) firstReportTime(s *policy.State, a *SignalRecord, now time.Time) time.Time {
	if since, ok := store.mitigatedSince(s, a); ok && now.Sub(since) > commitTime && now.Sub(since) <= ResumeWithin {
		return since
	}
	return now
}

// commitTime is the time within which a leader normally stores a report after deciding on it.
const commitTime = time.Second

// mitigatedSince returns the time at which a report's attack became a cause of its mitigation, and
// whether it is one.
func (store *Store) mitigatedSince(s *policy.State, a *SignalRecord) (time.Time, bool) {
	if m, ok := s.Mitigation(a.Verdict.Mitigation); ok {
		for _, c := range m.Causes {
			if c.Source == a.Source && c.AttackID == a.ID {
				return store.localTime(c.Since), true
			}
		}
	}
	return time.Time{}, false
}

// endReport handles the signal that ends an attack. It deletes the report, unless an upstream
// provider discards the attack, in which case it sets ReportedEnded.
func (store *Store) endReport(s *policy.State, k Key, mitigation record.MitigationID, now time.Time) {
	store.mu.Lock()
	defer store.mu.Unlock()
	if mitigation != 0 && len(store.endedMitigations) < maxPendingChanges {
		store.endedMitigations = append(store.endedMitigations, mitigation)
	}
	before, known := store.attacks[k]
	if !known {
		return
	}
	store.queueChange(k)
	if before.isDiscardedUpstream(s) {
		same := *before
		same.Last = now
		same.ReportedEnded = true
		same.Bits = 0
		same.Packets = 0
		store.attacks[k] = &same
		return
	}
	delete(store.attacks, k)
	store.markEndedByOtherCollector(before)
	if !before.First.Before(store.lastTick) && len(store.shortLived) < maxPendingChanges {
		store.shortLived = append(store.shortLived, before)
	}
}

// countOtherUnlistedTargets returns the number of unlisted targets in all reports except k. The
// caller must hold store.mu.
func (store *Store) countOtherUnlistedTargets(k Key) (n int) {
	for other, a := range store.attacks {
		if other != k {
			n += len(a.Unlisted)
		}
	}
	return n
}

// wasNotEvaluated reports whether a verdict carries no information about the attack, because the
// signal was stale, reused a sequence number, or could not be processed.
func wasNotEvaluated(v record.Verdict) bool {
	switch v.Reason.Code {
	case reason.Stale, reason.SeqConflict, reason.Overload, reason.LeaderLost:
		return true
	default:
		return false
	}
}

// evictIfFull makes room once MaxAttacks reports are stored, by deleting a tenth of the reports of
// the detector that has the most. Evicting in bulk keeps the scan over all reports rare. The caller
// must hold store.mu.
func (store *Store) evictIfFull() {
	if len(store.attacks) < MaxAttacks {
		return
	}
	bySource := make(map[string][]Key)
	var most []Key
	for k := range store.attacks {
		bySource[k.Source] = append(bySource[k.Source], k)
		if len(bySource[k.Source]) > len(most) {
			most = bySource[k.Source]
		}
	}
	for _, k := range most[:len(most)/10+1] {
		delete(store.attacks, k)
	}
}

// queueChange queues the start or end of an attack for the followers. The caller must hold
// store.mu.
func (store *Store) queueChange(k Key) {
	if len(store.pendingChanges) < maxPendingChanges {
		store.pendingChanges = append(store.pendingChanges, k)
	}
	store.notifyChanged()
}

// notifyChanged wakes the goroutines that wait on Changed, so that the changes are sent to the
// followers. The caller must hold store.mu.
func (store *Store) notifyChanged() {
	close(store.changed)
	store.changed = make(chan struct{})
}

// wakeSharer is like notifyChanged, for callers that hold no lock.
func (store *Store) wakeSharer() {
	store.mu.Lock()
	defer store.mu.Unlock()
	store.notifyChanged()
}

// Changed returns a channel that is closed as soon as there is a change to send to the followers,
// such as the start or end of an attack.
func (store *Store) Changed() <-chan struct{} {
	store.mu.Lock()
	defer store.mu.Unlock()
	return store.changed
}

// findOwner returns the customer of the first target that belongs to one, and the link that
// contains that target, if any. For unassigned space it returns record.UnassignedID.
func findOwner(s *policy.State, targets []netip.Prefix) (inventory.CustomerID, netip.Prefix) {
	for _, t := range targets {
		l := s.Lookup(t.Addr())
		inLink := l.Protected && l.Protection.Kind == space.ExemptLink
		// Look up the whole target, because its first address may belong to a link or a nested
		// customer.
		_, owner, owned := s.Owner(t)
		switch {
		case inLink && (space.Inside(t, l.Protection.Prefix) || !owned):
			return inventory.CustomerID(l.Protection.Name), l.Protection.Prefix
		case owned:
			return owner.ID, netip.Prefix{}
		case l.Customer != nil:
			return l.Customer.ID, netip.Prefix{}
		}
	}
	if s.TargetsUnassigned(targets) {
		return record.UnassignedID, netip.Prefix{}
	}
	return "", netip.Prefix{}
}

// allTargetsAreInfrastructure reports whether targets is not empty and lies entirely in the
// network's own protected infrastructure blocks.
func allTargetsAreInfrastructure(s *policy.State, targets []netip.Prefix) bool {
	for _, t := range targets {
		cover, _ := s.Covering(t)
		block, ok := s.Block(cover.Name)
		if !ok || cover.Kind != space.ExemptBlock || !block.IsInfrastructure() {
			return false
		}
	}
	return len(targets) > 0
}

// Attacks returns the reports that have not ended and are no older than the default lifetime of a
// mitigation, or the maximum lifetime for a ban. An attack that upstream providers discard does not
// expire, because no detector can see it. The result is sorted by mitigation ID, the order in which
// mitigations are fastest to look up.
func (store *Store) Attacks(s *policy.State, now time.Time) []*SignalRecord {
	all := store.currentReports(s, now)
	slices.SortFunc(all, func(a, b *SignalRecord) int { return cmp.Compare(a.Verdict.Mitigation, b.Verdict.Mitigation) })
	return all
}

// currentReports deletes the expired reports, and returns the others in no particular order. It
// omits the report of a drill.
func (store *Store) currentReports(s *policy.State, now time.Time) []*SignalRecord {
	store.deleteExpiredReports(s, now)
	return store.storedReports()
}

func (store *Store) deleteExpiredReports(s *policy.State, now time.Time) {
	store.mu.Lock()
	defer store.mu.Unlock()
	store.deleteReports(func(a *SignalRecord) bool {
		lifetime := s.Safeguards().DefaultLifetime
		if attack.IsBan(a.ID) { // The report outlasts its rule, so that the end of that rule can page.
			lifetime = s.Safeguards().MaxLifetime + ReportValidity
		}
		silence := now.Sub(a.Last)
		leftBehind := a.EndedElsewhere && silence > staleReportAge
		return (silence > lifetime || leftBehind) && !a.isDiscardedUpstream(s)
	})
}

// storedReports returns all reports except that of a drill, in no particular order.
func (store *Store) storedReports() []*SignalRecord {
	store.mu.Lock()
	defer store.mu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Values(store.attacks)), (*SignalRecord).isDrill)
}

// deleteReports deletes the reports for which shouldDelete returns true. The caller must hold
// store.mu.
func (store *Store) deleteReports(shouldDelete func(*SignalRecord) bool) {
	for k, a := range store.attacks {
		if shouldDelete(a) {
			delete(store.attacks, k)
			store.edits.Add(1)
		}
	}
}

// DropReportsAfterLeaderlessPeriod discards outdated reports if the cluster has had no leader for longer than ReportValidity.
// It deletes the attacks that have not been reported since the leaderless period began, because
// their end signals may have been lost. Attacks that upstream providers discard are kept, and so
// are mitigated bans, which are never reported again. Only the leader calls it.
func (store *Store) DropReportsAfterLeaderlessPeriod(s *policy.State, now time.Time) {
	store.mu.Lock()
	defer store.mu.Unlock()
	if now.Sub(store.asOf) > ReportValidity {
		store.deleteReports(func(a *SignalRecord) bool {
			return !a.Last.After(store.asOf) && !a.isDiscardedUpstream(s) && !a.isMitigatedBan(s)
		})
	}
}

// isMitigatedBan reports whether the attack is a ban whose mitigation still waits for the unban.
func (a *SignalRecord) isMitigatedBan(s *policy.State) bool {
	m, ok := a.findMitigation(s)
	return attack.IsBan(a.ID) && ok && m.Phase == record.Active
}

// LastCompleteAt returns the time at which this node last had the complete set of attacks, or zero if it
// never had.
func (store *Store) LastCompleteAt() time.Time {
	store.mu.Lock()
	defer store.mu.Unlock()
	return store.asOf
}
