package transit

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// filterLifetime is how long the provider is asked to apply the filters, and so how long a
	// flood is remembered after it was last seen.
	filterLifetime = time.Hour
	// maxTrackedFloods limits the memory and the time of an analysis if an attack keeps changing
	// its packets. The floods that were seen longest ago are forgotten first.
	maxTrackedFloods = 64
	// maxExamples is the number of samples that are kept of a flood. It shows shares of 1 %.
	maxExamples = 500
	// movesOfMovingFlood is the number of changes of target after which a flood counts as moving.
	// One change may be a second attack.
	movesOfMovingFlood = 2
)

// History remembers the recent floods on one circuit. The zero value is ready for use. It is not
// safe for concurrent use.
type History struct {
	floods []*trackedFlood
	// since is the time of the first analysis that found one of the floods.
	since time.Time
	// harmed caches the sites of an owner whose baseline a match does not spare.
	harmed map[ownerMatch][]netip.Prefix
	// documents identifies the inventory to which the cache applies.
	documents policy.DocumentsVersion
}

// treatment is the kind of filter that a flood gets.
type treatment uint8

const (
	// discardWidely is for a match that spares the usual traffic of the whole circuit. Its filters
	// may cover addresses that are not attacked.
	discardWidely treatment = iota
	// discardAtTargets is for a match that is only known to spare the usual traffic of its targets.
	discardAtTargets
	// limitAtTargets is for a flood that cannot be separated from legitimate traffic.
	limitAtTargets
	// noFilter is for a flood against which not even a rate limit helps.
	noFilter
)

// trackedFlood is a flood with all the targets that it has had.
type trackedFlood struct {
	match     flowspec.Match
	kind      OwnerKind
	treatment treatment
	targets   []netip.Prefix
	moves     int
	vectors   []attack.Vector
	lastSeen  time.Time
	// These fields describe the flood when it was last seen.
	examples       []signature.Sample
	rate           signature.Rate
	currentTargets []netip.Prefix
}

// matchedShare returns the share of the flood's packets that m selects.
func (f *trackedFlood) matchedShare(m flowspec.Match) float64 {
	matched := 0
	for i := range f.examples {
		if f.examples[i].MayMatch(&m) {
			matched++
		}
	}
	return float64(matched) / float64(len(f.examples))
}

func (f *trackedFlood) isMoving() bool { return f.moves >= movesOfMovingFlood }

// Expire forgets the floods whose filters have run out, and reports whether any flood remains.
func (h *History) Expire(now time.Time) (remaining bool) {
	h.floods = slices.DeleteFunc(h.floods, func(f *trackedFlood) bool { return now.Sub(f.lastSeen) > filterLifetime })
	slices.SortStableFunc(h.floods, func(a, b *trackedFlood) int { return b.lastSeen.Compare(a.lastSeen) })
	h.floods = h.floods[:min(len(h.floods), maxTrackedFloods)]
	if len(h.floods) == 0 {
		*h = History{since: now, harmed: map[ownerMatch][]netip.Prefix{}}
	}
	return len(h.floods) > 0
}

// track returns the remembered flood with these properties, and adds it if it is new. A new flood
// takes over the targets of the floods whose match lies inside its own, and replaces them.
func (h *History) track(match flowspec.Match, kind OwnerKind, t treatment) *trackedFlood {
	isAlike := func(f *trackedFlood) bool { return f.kind == kind && f.treatment == t }
	if i := slices.IndexFunc(h.floods, func(f *trackedFlood) bool { return isAlike(f) && f.match.Equal(match) }); i >= 0 {
		return h.floods[i]
	}
	added := &trackedFlood{match: match, kind: kind, treatment: t}
	h.floods = slices.DeleteFunc(h.floods, func(f *trackedFlood) bool {
		replaced := isAlike(f) && f.match.Inside(match)
		if replaced {
			added.targets = space.Fewest(slices.Concat(added.targets, f.targets))
			added.moves = max(added.moves, f.moves)
			added.vectors = append(added.vectors, f.vectors...)
		}
		return replaced
	})
	h.floods = append(h.floods, added)
	return added
}
