package profile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// Effect describes how the packets that a suggested rule matches differ from those of the original
// rule.
type Effect uint8

// The possible effects of a Suggestion.
const (
	SamePackets  Effect = iota + 1 // matches exactly the same packets
	MorePackets                    // matches additional packets
	FewerPackets                   // no longer matches some packets
)

// String returns a short description of e.
func (e Effect) String() string {
	switch e {
	case SamePackets:
		return "same packets"
	case MorePackets:
		return "more packets"
	case FewerPackets:
		return "fewer packets"
	}
	return "unknown effect"
}

// A Suggestion is a cheaper alternative to a rule. It is never applied automatically; the rule's
// owner decides.
type Suggestion struct {
	Rule     flowspec.Rule
	From, To int // price in entries, before and after
	Effect   Effect
	// Text describes the new condition, the saving and the packets that are treated differently.
	// For example:
	//
	//	len >=256 costs 8 TCAM entries instead of 15; it also acts on packets of length 256
	Text string
}

// Suggest returns cheaper alternatives to r for routers with a TCAM. It proposes shorter but
// equivalent lists. It also proposes moving a bound of a length or port range by at most an eighth,
// if that reduces the number of prefixes by at least a third. Equivalent alternatives come first,
// and the rest are sorted by descending saving.
func (p *Profile) Suggest(r flowspec.Rule) []Suggestion {
	if r.Match.Validate() != nil || p.costModel != modelTernary {
		return nil
	}
	var out []Suggestion
	currentEntries := p.Price(r).Entries
	for i, c := range r.Match.Components {
		if c.Type.IsPrefix() || c.Type.IsBitmask() {
			continue
		}
		for _, s := range p.cheaperAlternatives(c) {
			s.Rule = flowspec.Rule{Match: flowspec.Match{Family: r.Match.Family, Components: slices.Clone(r.Match.Components)}, Actions: r.Actions}
			component := s.component
			s.Rule.Match.Components[i] = component
			s.From, s.To = currentEntries, p.Price(s.Rule).Entries
			if s.To >= s.From {
				continue
			}
			s.Text = fmt.Sprintf("%s costs %s instead of %d; %s", component.String(), format.Plural(s.To, "TCAM entry"), s.From, s.difference)
			out = append(out, s.Suggestion)
		}
	}
	slices.SortStableFunc(out, func(a, b Suggestion) int {
		if (a.Effect == SamePackets) != (b.Effect == SamePackets) {
			if a.Effect == SamePackets {
				return -1
			}
			return 1
		}
		return a.To - b.To
	})
	return out
}

// An alternative is a cheaper form of one component, from which Suggest completes a Suggestion.
type alternative struct {
	Suggestion
	component  flowspec.Component
	difference string
}

// cheaperAlternatives returns cheaper forms of the numeric component c.
func (p *Profile) cheaperAlternatives(c flowspec.Component) []alternative {
	list := matchedIntervals(c)
	if len(list) == 0 {
		return nil
	}
	currentFactor := p.ternaryPriceFactor(c).Factor
	var out []alternative
	if shorter := fromIntervals(c.Type, list); p.ternaryPriceFactor(shorter).Factor < currentFactor {
		out = append(out, alternative{component: shorter, difference: "it acts on the same packets", Suggestion: Suggestion{Effect: SamePackets}})
		currentFactor = p.ternaryPriceFactor(shorter).Factor
	}
	switch c.Type {
	case flowspec.PacketLength, flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort:
	default:
		// In other fields each number has its own meaning, so adjacent values are no substitute.
		return out
	}
	for i := range list {
		for _, move := range [...]boundAligner{alignLowerBoundDown, alignLowerBoundUp, alignUpperBoundUp, alignUpperBoundDown} {
			if found, ok := p.nearestCheaperBound(c, list, i, move, currentFactor); ok {
				out = append(out, found)
			}
		}
	}
	return out
}

// A boundAligner moves one bound of the interval v, in a fixed direction, to the next boundary of
// an aligned block of 2^k values. It returns the new interval, the values that were added or
// removed, and the effect. The result ok is false if the bound does not move or the interval would
// become empty.
type boundAligner func(v interval, k int, most uint64) (moved, difference interval, effect Effect, ok bool)

func alignLowerBoundDown(v interval, k int, _ uint64) (moved, difference interval, effect Effect, ok bool) {
	lo := v.lo &^ (1<<k - 1)
	return interval{lo, v.hi}, interval{lo, v.lo - 1}, MorePackets, lo < v.lo
}

func alignLowerBoundUp(v interval, k int, _ uint64) (moved, difference interval, effect Effect, ok bool) {
	lo := (v.lo + 1<<k - 1) &^ (1<<k - 1)
	return interval{lo, v.hi}, interval{v.lo, lo - 1}, FewerPackets, v.lo < lo && lo <= v.hi
}

func alignUpperBoundUp(v interval, k int, most uint64) (moved, difference interval, effect Effect, ok bool) {
	hi := min(v.hi|(1<<k-1), most)
	return interval{v.lo, hi}, interval{v.hi + 1, hi}, MorePackets, v.hi < hi
}

func alignUpperBoundDown(v interval, k int, _ uint64) (moved, difference interval, effect Effect, ok bool) {
	end := (v.hi + 1) &^ (1<<k - 1) // exclusive upper bound
	return interval{v.lo, end - 1}, interval{end, v.hi}, FewerPackets, v.lo < end && end <= v.hi
}

// nearestCheaperBound returns the alternative with the smallest change to one bound of list[i] that
// makes component c at least a third cheaper. The argument move selects the bound and the
// direction. A bound changes by at most an eighth of its value, because a larger change would alter
// the rule's intent.
func (p *Profile) nearestCheaperBound(c flowspec.Component, list []interval, i int, move boundAligner, currentFactor int) (alternative, bool) {
	limit := uint64(1)<<fieldBits(c.Type) - 1
	for k := 1; k < fieldBits(c.Type); k++ {
		moved, diff, effect, ok := move(list[i], k, limit)
		if bound := max(list[i].lo, diff.lo); !ok || diff.hi-diff.lo >= bound/8 {
			continue
		}
		next := slices.Clone(list)
		next[i] = moved
		joined := mergeIntervals(next)
		if len(joined) != len(next) {
			// The moved interval would merge with its neighbour, so diff could include values that
			// already match.
			continue
		}
		component := fromIntervals(c.Type, joined)
		if 3*p.ternaryPriceFactor(component).Factor > 2*currentFactor {
			continue
		}
		verb := "it also acts on packets of "
		if effect == FewerPackets {
			verb = "it leaves alone packets of "
		}
		return alternative{component: component, difference: verb + describeInterval(c.Type, diff), Suggestion: Suggestion{Effect: effect}}, true
	}
	return alternative{}, false
}

// describeInterval formats an interval of a field for a message, such as "length 256" or "source
// port 1024 to 1027".
func describeInterval(t flowspec.ComponentType, v interval) string {
	name := strings.TrimPrefix(t.String(), "packet ")
	if v.lo == v.hi {
		return fmt.Sprintf("%s %d", name, v.lo)
	}
	return fmt.Sprintf("%s %d to %d", name, v.lo, v.hi)
}
