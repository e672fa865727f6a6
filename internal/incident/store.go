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
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// MaxAttacks bounds how many attacks are remembered. New ones then take the places of others of the detector that reports the most, which
	// are known again by their next reports.
	MaxAttacks = 20_000
	// MaxTargets bounds how many targets of an attack are remembered.
	MaxTargets = 8
	// maxUnlisted bounds the further targets that prepared rules need, of all attacks together: they must fit into one message.
	maxUnlisted = 32 * inventory.MaxTargets
	// maxNews bounds how many new attacks, and ends of attacks, are told before the next step: that tells all.
	maxNews = 1000
	// StillReported is how long the last report of an attack says that it goes on after its mitigation has ended.
	StillReported = 5 * time.Minute
	// stillMeasured is how long a reported rate stands in a curve. Detectors average over up to a minute.
	stillMeasured = time.Minute
	// DefaultMaxThrough is Config.MaxThrough where none is stated.
	DefaultMaxThrough = 0.05
)

// Config says when an attack counts as held.
type Config struct {
	MaxThrough float64 // share of an attack that may get through although rules are announced; 0: DefaultMaxThrough
}

// Key names an attack: the detector, and its own name of the attack.
type Key struct{ Source, ID string }

// SignalRecord is the latest signal of one detector about one attack, and its verdict. It is not changed after it is made.
type SignalRecord struct {
	Key
	Facts
	Measured    time.Time // when its detector stated the rates; zero once it has no fresh samples
	First, Last time.Time // when it was reported first, and last
	Vector      attack.Vector
	Bits        float64        // per second, as stated last; 0: not stated
	Packets     float64        // the same
	Peak        float64        // the most Bits that were stated
	Targets     []netip.Prefix // the first ones
	TargetCount int
	Customer    inventory.CustomerID // whose address or link the first target with an owner is; empty: nobody's
	Link        netip.Prefix         // that target is in this link; invalid: in none
	Verdict     policy.Verdict
	Explanation string // the detector's
	// Unseen: its detector says that it is over. While a provider discards it that proves nothing: none of it arrives.
	Unseen bool

	Confidence float64   // the detector's, from 0 to 1; 0: not stated
	PartOf     string    // the ID of the first report, if its detector sends several about this attack
	Proposal   *Proposal // nil: none
	Signatures []string  // in observe mode only

	SignatureEffect *SignatureEffect // nil: not stated

	Unlisted []netip.Prefix // the targets after Targets, if there is a proposal or a signature to start on them

	Transits []string // the upstreams whose circuits it fills, as of the leader's last step

	EndedElsewhere bool // since this report, another collector has reported the attack's end; known to the leader only

	ObservedInfrastructure bool // in observe mode, the verdict does not say that the targets are infrastructure
}

// Store is what a node knows of attacks and traffic. Make one with New.
type Store struct {
	cfg Config

	mu      sync.Mutex // guards the fields below: signals wait for it
	attacks map[Key]*SignalRecord
	asOf    time.Time     // when all attacks were known last: by a step of this node as the leader, or from the leader
	news    []Key         // attacks that began or ended since then
	changed chan struct{} // closed when there are news

	unreached unreached
	names     map[string]Name // the leader's IDs of incidents; nil on the leader, and under an older one
	opened    map[string]Name // the IDs of the incidents that this leader has opened since the last step
	ticked    time.Time
	fleeting  []*SignalRecord // began and ended since then
	informed  time.Time       // when this node last had the names of all open incidents
	takeover  time.Time       // when it began to lead without them; zero once it has caught up

	incidents incidents
	snapshot  atomic.Pointer[[]*pb.Incident]
	harms     atomic.Pointer[[]*pb.Harm]
	lacking   atomic.Pointer[lackingAt]
	unchecked atomic.Pointer[string]

	curves    curves
	histories histories
	effects   atomic.Pointer[Effects]
	counts    atomic.Pointer[map[policy.MitigationID]Count]

	edits  atomic.Uint64 // counted after each change that List may show
	listed listingCache
	// listedOfCustomer is the latest listing of a single customer. One web page asks for it several times.
	listedOfCustomer listingCache
}

// New makes an empty Store.
func New(cfg Config) *Store {
	if cfg.MaxThrough <= 0 {
		cfg.MaxThrough = DefaultMaxThrough
	}
	store := &Store{cfg: cfg, attacks: map[Key]*SignalRecord{}, changed: make(chan struct{}), opened: map[string]Name{}}
	store.curves.of = map[curveKey]*curve{}
	store.histories.of = map[policy.MitigationID]*history{}
	store.incidents.open = map[subject]*record{}
	store.effects.Store(&Effects{Others: PendingEffect()})
	store.lacking.Store(&lackingAt{})
	return store
}

// Add takes a signal that this node judged as the leader, and its verdict.
func (store *Store) Add(s *policy.State, sig *attack.Signal, v policy.Verdict, now time.Time, facts Facts) {
	exercise := sig.Drill && !facts.ObserveMode
	if exercise || v.Reason.Code == reason.Malformed {
		return
	}
	defer store.edits.Add(1)
	k := Key{sig.Source, sig.AttackID}
	if sig.Kind == attack.SignalEnd {
		if !unjudged(v) {
			store.end(s, k, now)
		}
		return
	}
	a := &SignalRecord{
		Key: k, First: now, Last: now, Vector: sig.Vector, Bits: sig.BitsPerSecond, Packets: sig.PacketsPerSecond, Peak: sig.BitsPerSecond,
		Targets: slices.Clone(sig.Targets[:min(len(sig.Targets), MaxTargets)]), TargetCount: len(sig.Targets), Verdict: v, Explanation: sig.Explanation,
		PartOf: sig.PartOf, Confidence: sig.Confidence, Facts: facts,
	}
	if !sig.RenewOnly {
		a.Measured = now
	}
	a.Customer, a.Link = whose(s, sig.Targets)
	if _, quarantined := s.Quarantined(sig.Source, now); quarantined && a.ObserveMode { // as in live mode, it pages nobody
		a.Doubtful = true
		a.NeedsPerson = false
	}
	observedAttack := a.ObserveMode && !a.Doubtful
	a.ObservedInfrastructure = observedAttack && !a.Link.IsValid() && onInfrastructure(s, sig.Targets)
	if !unjudged(v) {
		a.prepare(sig)
		store.histories.reported(s, a)
	}
	store.mu.Lock()
	defer store.mu.Unlock()
	// In observe mode the verdict is always that of a drill.
	nothingToRenew := v.Reason.Code == reason.NothingToRenew || (sig.Drill && sig.RenewOnly)
	switch before, known := store.attacks[k]; {
	case known && (unjudged(v) || nothingToRenew):
		same := *before
		same.Last = now
		if sig.RenewOnly {
			same.Measured = time.Time{}
		}
		a = &same
	case known:
		a.First = before.First
		a.Transits = before.Transits
		a.Peak = max(a.Peak, before.Peak)
	case unjudged(v), nothingToRenew: // a restored attack that no sample confirms
		return
	default:
		store.makeRoom()
		store.noteChange(k)
	}
	if len(a.Unlisted) > 0 && store.unlistedBeside(k)+len(a.Unlisted) > maxUnlisted {
		a.Unlisted = nil
	}
	store.attacks[k] = a
}

// end takes the end of a report.
func (store *Store) end(s *policy.State, k Key, now time.Time) {
	store.mu.Lock()
	defer store.mu.Unlock()
	before, known := store.attacks[k]
	if !known {
		return
	}
	store.noteChange(k)
	if before.discardedUpstream(s) {
		same := *before
		same.Last = now
		same.Unseen = true
		same.Bits = 0
		same.Packets = 0
		store.attacks[k] = &same
		return
	}
	delete(store.attacks, k)
	store.noteEnd(before)
	if !before.First.Before(store.ticked) && len(store.fleeting) < maxNews {
		store.fleeting = append(store.fleeting, before)
	}
}

// unlistedBeside counts the unlisted targets of all other attacks; mu is held.
func (store *Store) unlistedBeside(k Key) (n int) {
	for other, a := range store.attacks {
		if other != k {
			n += len(a.Unlisted)
		}
	}
	return n
}

// unjudged reports whether a verdict says nothing of the attack: the signal was late, a repetition, or could not be judged.
func unjudged(v policy.Verdict) bool {
	switch v.Reason.Code {
	case reason.Stale, reason.SeqConflict, reason.Overload, reason.LeaderLost:
		return true
	default:
		return false
	}
}

// makeRoom forgets attacks if there are too many: a tenth of those of the detector that has the most, so that it looks at all of them
// rarely. mu is held.
func (store *Store) makeRoom() {
	if len(store.attacks) < MaxAttacks {
		return
	}
	of := make(map[string][]Key)
	var most []Key
	for k := range store.attacks {
		if of[k.Source] = append(of[k.Source], k); len(of[k.Source]) > len(most) {
			most = of[k.Source]
		}
	}
	for _, k := range most[:len(most)/10+1] {
		delete(store.attacks, k)
	}
}

// noteChange notes that an attack began or ended; mu is held.
func (store *Store) noteChange(k Key) {
	if len(store.news) < maxNews {
		store.news = append(store.news, k)
	}
	store.wake()
}

// wake has the changes sent to the followers; mu is held.
func (store *Store) wake() {
	close(store.changed)
	store.changed = make(chan struct{})
}

// Changed returns a channel that is closed when the next attack begins or ends.
func (store *Store) Changed() <-chan struct{} {
	store.mu.Lock()
	defer store.mu.Unlock()
	return store.changed
}

// whose returns the customer of the first target that has one, and the link that the target is in.
func whose(s *policy.State, targets []netip.Prefix) (inventory.CustomerID, netip.Prefix) {
	for _, t := range targets {
		l := s.Lookup(t.Addr())
		inLink := l.Protected && l.Protection.Kind == space.ExemptLink
		_, owner, owned := s.Owner(t) // of the whole target, which may begin with a link or a nested customer
		switch {
		case inLink && (space.Inside(t, l.Protection.Prefix) || !owned):
			return inventory.CustomerID(l.Protection.Name), l.Protection.Prefix
		case owned:
			return owner.ID, netip.Prefix{}
		case l.Customer != nil:
			return l.Customer.ID, netip.Prefix{}
		}
	}
	return "", netip.Prefix{}
}

// onInfrastructure reports whether all targets are in the network's own protected blocks.
func onInfrastructure(s *policy.State, targets []netip.Prefix) bool {
	for _, t := range targets {
		cover, _ := s.Covering(t)
		block, ok := s.Block(cover.Name)
		if !ok || cover.Kind != space.ExemptBlock || !block.IsInfrastructure() {
			return false
		}
	}
	return len(targets) > 0
}

// Attacks returns the attacks whose end was not reported, and whose last report is no older than a mitigation lives without one. An attack that
// providers discard stays: nobody can report it. They are in the order of their mitigations, in which these are quickest to look up.
func (store *Store) Attacks(s *policy.State, now time.Time) []*SignalRecord {
	all := store.current(s, now)
	slices.SortFunc(all, func(a, b *SignalRecord) int { return cmp.Compare(a.Verdict.Mitigation, b.Verdict.Mitigation) })
	return all
}

// current is Attacks in any order.
func (store *Store) current(s *policy.State, now time.Time) []*SignalRecord {
	store.mu.Lock()
	defer store.mu.Unlock()
	lifetime := s.Safeguards().DefaultLifetime
	store.forget(func(a *SignalRecord) bool {
		silence := now.Sub(a.Last)
		leftBehind := a.EndedElsewhere && silence > staleReport
		return (silence > lifetime || leftBehind) && !a.discardedUpstream(s)
	})
	return slices.Collect(maps.Values(store.attacks))
}

// forget drops attacks; mu is held.
func (store *Store) forget(over func(*SignalRecord) bool) {
	for k, a := range store.attacks {
		if over(a) {
			delete(store.attacks, k)
			store.edits.Add(1)
		}
	}
}

// Lead is called while this node leads. After a long time without a leader it forgets the attacks that were not reported since: nobody
// heard of their ends. Those that providers discard stay, as in Attacks.
func (store *Store) Lead(s *policy.State, now time.Time) {
	store.mu.Lock()
	defer store.mu.Unlock()
	if now.Sub(store.asOf) > StillReported {
		store.forget(func(a *SignalRecord) bool { return !a.Last.After(store.asOf) && !a.discardedUpstream(s) })
	}
}

// AsOf returns when all attacks were known here last; zero: never.
func (store *Store) AsOf() time.Time {
	store.mu.Lock()
	defer store.mu.Unlock()
	return store.asOf
}
