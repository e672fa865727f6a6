// Package traffic knows which attacks detectors report, whether they are held, and how much of them arrives and gets through over time.
//
// The leader hears of signals, sums up each 10 seconds and tells the other members, outside of the log (package api does that). So each of
// them can answer, and a new leader goes on with what it has heard. What a node has not heard is a gap and never a zero.
//
// Memory: an attack takes about 600 octets, and the last hour of a mitigation 1,500. Both are bounded at 20,000, which is 42 MB. The 24 hours of
// all together take 10 kB. The histories of at most 5,000 mitigations take 7 MB; they and the 24 hours are also kept on disk.
package traffic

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
	// StillReported is how long the last report of an attack says how much arrives, and that it goes on after its mitigation has ended.
	StillReported = 5 * time.Minute
	// DefaultMaxThrough is Config.MaxThrough where none is stated.
	DefaultMaxThrough = 0.05
)

// Config says when an attack counts as held.
type Config struct {
	MaxThrough float64 // share of an attack that may get through although rules are announced; 0: DefaultMaxThrough
}

// Key names an attack: the detector, and its own name of the attack.
type Key struct{ Source, ID string }

// Attack is what is known of an attack since its last report. It is not changed after it is made.
type Attack struct {
	Key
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

	EndedElsewhere bool // since this report, another collector has reported the attack's end; known to the leader only
}

// Book is what a node knows of attacks and traffic. Make one with New.
type Book struct {
	cfg Config

	mu      sync.Mutex // guards the fields below: signals wait for it
	attacks map[Key]*Attack
	asOf    time.Time     // when all attacks were known last: by a step of this node as the leader, or from the leader
	news    []Key         // attacks that began or ended since then
	changed chan struct{} // closed when there are news

	unreached unreached

	curves    curves
	histories histories
	effects   atomic.Pointer[Effects]
	counts    atomic.Pointer[map[policy.MitigationID]Count]

	edits  atomic.Uint64 // counted after each change that List may show
	listed atomic.Pointer[listing]
}

// New makes an empty Book.
func New(cfg Config) *Book {
	if cfg.MaxThrough <= 0 {
		cfg.MaxThrough = DefaultMaxThrough
	}
	b := &Book{cfg: cfg, attacks: make(map[Key]*Attack), changed: make(chan struct{})}
	b.curves.of, b.histories.of = make(map[curveKey]*curve), make(map[policy.MitigationID]*history)
	b.effects.Store(&Effects{Others: NoEffect(NotYet)})
	return b
}

// Judged takes a signal that this node judged as the leader, and its verdict.
func (b *Book) Judged(s *policy.State, sig *attack.Signal, v policy.Verdict, now time.Time) {
	exercise := sig.Drill && !inObserveMode(sig)
	if exercise || v.Reason.Code == reason.Malformed {
		return
	}
	defer b.edits.Add(1)
	k := Key{sig.Source, sig.AttackID}
	if sig.Kind == attack.SignalEnd {
		b.mu.Lock()
		defer b.mu.Unlock()
		before, known := b.attacks[k]
		if !known || unjudged(v) {
			return
		}
		if before.discardedUpstream(s) {
			same := *before
			same.Last, same.Unseen, same.Bits, same.Packets = now, true, 0, 0
			b.attacks[k] = &same
		} else {
			delete(b.attacks, k)
			b.noteEnd(before)
		}
		b.tell(k)
		return
	}
	a := &Attack{
		Key: k, First: now, Last: now, Vector: sig.Vector, Bits: sig.BitsPerSecond, Packets: sig.PacketsPerSecond, Peak: sig.BitsPerSecond,
		Targets: slices.Clone(sig.Targets[:min(len(sig.Targets), MaxTargets)]), TargetCount: len(sig.Targets), Verdict: v, Explanation: sig.Explanation,
		PartOf: sig.PartOf, Confidence: sig.Confidence,
	}
	a.Customer, a.Link = whose(s, sig.Targets)
	if !unjudged(v) {
		a.prepare(sig)
		b.histories.reported(s, a)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	// In observe mode the verdict is always that of a drill.
	nothingToRenew := v.Reason.Code == reason.NothingToRenew || (sig.Drill && sig.RenewOnly)
	switch before, known := b.attacks[k]; {
	case known && (unjudged(v) || nothingToRenew):
		same := *before
		same.Last = now
		a = &same
	case known:
		a.First, a.Peak = before.First, max(a.Peak, before.Peak)
	case unjudged(v), nothingToRenew: // a restored attack that no sample confirms
		return
	default:
		b.makeRoom()
		b.tell(k)
	}
	if len(a.Unlisted) > 0 && b.unlistedBeside(k)+len(a.Unlisted) > maxUnlisted {
		a.Unlisted = nil
	}
	b.attacks[k] = a
}

// unlistedBeside counts the unlisted targets of all other attacks; mu is held.
func (b *Book) unlistedBeside(k Key) (n int) {
	for other, a := range b.attacks {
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
func (b *Book) makeRoom() {
	if len(b.attacks) < MaxAttacks {
		return
	}
	of := make(map[string][]Key)
	var most []Key
	for k := range b.attacks {
		if of[k.Source] = append(of[k.Source], k); len(of[k.Source]) > len(most) {
			most = of[k.Source]
		}
	}
	for _, k := range most[:len(most)/10+1] {
		delete(b.attacks, k)
	}
}

// tell notes that an attack began or ended; mu is held.
func (b *Book) tell(k Key) {
	if len(b.news) < maxNews {
		b.news = append(b.news, k)
	}
	close(b.changed)
	b.changed = make(chan struct{})
}

// Changed returns a channel that is closed when the next attack begins or ends.
func (b *Book) Changed() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.changed
}

// whose returns the customer of the first target that has one, and the link that the target is in.
func whose(s *policy.State, targets []netip.Prefix) (inventory.CustomerID, netip.Prefix) {
	for _, t := range targets {
		switch l := s.Lookup(t.Addr()); {
		case l.Protected && l.Protection.Kind == space.ExemptLink:
			return inventory.CustomerID(l.Protection.Name), l.Protection.Prefix
		case l.Customer != nil:
			return l.Customer.ID, netip.Prefix{}
		}
	}
	return "", netip.Prefix{}
}

// Attacks returns the attacks whose end was not reported, and whose last report is no older than a mitigation lives without one. An attack that
// providers discard stays: nobody can report it. They are in the order of their mitigations, in which these are quickest to look up.
func (b *Book) Attacks(s *policy.State, now time.Time) []*Attack {
	all := b.current(s, now)
	slices.SortFunc(all, func(a, b *Attack) int { return cmp.Compare(a.Verdict.Mitigation, b.Verdict.Mitigation) })
	return all
}

// current is Attacks in any order.
func (b *Book) current(s *policy.State, now time.Time) []*Attack {
	b.mu.Lock()
	defer b.mu.Unlock()
	lifetime := s.Safeguards().DefaultLifetime
	b.forget(func(a *Attack) bool {
		silence := now.Sub(a.Last)
		leftBehind := a.EndedElsewhere && silence > builtInStale
		return (silence > lifetime || leftBehind) && !a.discardedUpstream(s)
	})
	return slices.Collect(maps.Values(b.attacks))
}

// forget drops attacks; mu is held.
func (b *Book) forget(over func(*Attack) bool) {
	for k, a := range b.attacks {
		if over(a) {
			delete(b.attacks, k)
			b.edits.Add(1)
		}
	}
}

// Lead is called while this node leads. After a long time without a leader it forgets the attacks that were not reported since: nobody
// heard of their ends. Those that providers discard stay, as in Attacks.
func (b *Book) Lead(s *policy.State, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.asOf) > StillReported {
		b.forget(func(a *Attack) bool { return !a.Last.After(b.asOf) && !a.discardedUpstream(s) })
	}
}

// AsOf returns when all attacks were known here last; zero: never.
func (b *Book) AsOf() time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.asOf
}

// News is what the leader tells the other members.
type News struct {
	At time.Time
	// Whole: Attacks are all that there are, and Sums those of the step that ended at that time. Else they are the new ones.
	Whole   bool
	Attacks []*Attack
	Ended   []Key // not with Whole
	Sums    []Sum
	// Unreached are the mitigations that no router receives; with Whole only.
	Unreached map[policy.MitigationID]Unreached
	Effects   Effects // with Whole only
}

// News returns the attacks that began or ended since the last step.
func (b *Book) News(now time.Time) News {
	b.mu.Lock()
	defer b.mu.Unlock()
	out := News{At: now}
	for _, k := range b.news {
		if a, lasts := b.attacks[k]; lasts {
			out.Attacks = append(out.Attacks, a)
		} else {
			out.Ended = append(out.Ended, k)
		}
	}
	return out
}

// Hear takes what the leader told.
func (b *Book) Hear(s *policy.State, n News) {
	defer b.edits.Add(1)
	if n.Whole {
		b.curves.record(s, stepBefore(n.At), n.Sums, b.cfg.MaxThrough, unreached{n.At, n.Unreached})
		n.Effects.Others = cmp.Or(n.Effects.Others, NoEffect("the leader is older than this node: upgrade it"))
		b.histories.record(s, stepBefore(n.At), n.Sums, n.Effects)
		b.Publish(n.Effects)
	}
	for _, a := range n.Attacks {
		b.histories.reported(s, a)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n.Whole {
		clear(b.attacks)
		b.asOf, b.unreached = n.At, unreached{n.At, n.Unreached}
	}
	for _, a := range n.Attacks {
		if _, known := b.attacks[a.Key]; !known {
			b.makeRoom()
		}
		b.attacks[a.Key] = a
	}
	for _, k := range n.Ended {
		delete(b.attacks, k)
	}
	b.news = nil
}
