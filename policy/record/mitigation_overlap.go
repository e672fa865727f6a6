package record

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// OverlapKind specifies how an overlap between two mitigations is resolved. Its numeric values are
// stored in the raft log.
type OverlapKind uint8

// The kinds of overlap. OverlapWithheld and OverlapShadowed are shortfalls, which means that some
// packets do not get the strongest action.
const (
	// OverlapAdded means that Overlap.Rule is an extra rule, which is advertised so that routers
	// match it before a weaker rule of the other mitigation.
	OverlapAdded OverlapKind = 1
	// OverlapCovered means that Rule is not advertised because a stricter rate limit matches all
	// its packets.
	OverlapCovered OverlapKind = 2
	// OverlapWithheld means that Rule is not advertised because it would weaken the other
	// mitigation.
	OverlapWithheld OverlapKind = 3
	// OverlapShadowed means that routers match a weaker rule before Overlap.Rule, and apply it to
	// some of the same packets.
	OverlapShadowed OverlapKind = 4
)

// Overlap records how a rule of a mitigation is composed with another mitigation at one
// destination.
type Overlap struct {
	Kind OverlapKind  `level:"4"`
	At   netip.Prefix `level:"4"` // destination of the weaker rule
	// The field With is the ID of the other mitigation. It is 0 if the rule is only waiting for
	// free capacity.
	With MitigationID  `level:"4"`
	Rule flowspec.Rule `level:"4"`
	// Via is the match of the other mitigation's rule. It is set for OverlapCovered and
	// OverlapShadowed.
	Via flowspec.Match `level:"4"`
	Why string         `level:"4"` // the cause of a shortfall
}

// IsShortfall reports whether some packets do not get the strongest action.
func (o Overlap) IsShortfall() bool { return o.Kind == OverlapWithheld || o.Kind == OverlapShadowed }

func (o Overlap) suppressesRule() bool { return o.Kind == OverlapCovered || o.Kind == OverlapWithheld }

// Describe explains the overlap to an operator.
func (o Overlap) Describe() string {
	switch {
	case o.Kind == OverlapAdded:
		return fmt.Sprintf("%q is also advertised, ahead of the weaker M%d", o.Rule, o.With)
	case o.Kind == OverlapCovered:
		return fmt.Sprintf("rules that the stricter M%d covers are not advertised while it is active", o.With)
	case o.Kind == OverlapShadowed:
		return fmt.Sprintf("%q does not apply to packets that match %q of M%d (%s)", o.Rule, o.Via, o.With, o.Why)
	case o.With == 0:
		return fmt.Sprintf("%q is not advertised (%s)", o.Rule, o.Why)
	}
	return fmt.Sprintf("%q is not advertised, because it would weaken M%d (%s)", o.Rule, o.With, o.Why)
}

// Shortfall describes the packets that do not get the action of m because of an overlap. It returns
// "" if there are none.
func (m *Mitigation) Shortfall() string { return m.overlapText(true) }

// overlapText describes the overlaps of m for which IsShortfall equals the argument shortfalls. It
// returns "" if there are none or m is not announced.
func (m *Mitigation) overlapText(shortfalls bool) string {
	covering := map[MitigationID]bool{} // Each covering mitigation is named only once.
	list := slices.DeleteFunc(slices.Clone(m.Overlaps), func(o Overlap) bool {
		again := o.Kind == OverlapCovered && covering[o.With]
		covering[o.With] = covering[o.With] || o.Kind == OverlapCovered
		return again || o.IsShortfall() != shortfalls
	})
	if len(list) == 0 || !m.Announced() {
		return ""
	}
	return reason.List(list, Overlap.Describe)
}

// RouteNotes returns notes for operators on how the routes advertised for m differ from its Rules.
func (m *Mitigation) RouteNotes() []string {
	if !m.Announced() {
		return nil
	}
	var notes []string
	if text := m.FallbackText(); text != "" {
		notes = append(notes, "caution: "+text)
	}
	if text := m.Shortfall(); text != "" {
		notes = append(notes, "caution: only partly enforced: "+text)
	}
	if text := m.overlapText(false); text != "" {
		notes = append(notes, text)
	}
	for _, name := range m.OffloadedTo() {
		notes = append(notes, fmt.Sprintf("its rules are also offered to upstream %s for filtering: see tidegate upstream list", name))
	}
	for r := range m.MergedInForce {
		notes = append(notes, r.String())
	}
	for _, k := range m.Kept {
		notes = append(notes, fmt.Sprintf("the earlier step (%s) stays in force: %s", k.Action,
			reason.List(k.Rules, func(r flowspec.Rule) string { return r.Match.String() })))
	}
	return notes
}

// Suppresses reports whether an overlap prevents r, a rule of m, from being advertised.
func (m *Mitigation) Suppresses(r *flowspec.Rule) bool {
	return len(r.Actions) > 0 && slices.ContainsFunc(m.Overlaps, func(o Overlap) bool { return o.suppressesRule() && o.Rule.Match.Equal(r.Match) })
}

// Claims yields a Claim for each route that is advertised on behalf of m, including the routes of
// kept steps and the extra rules for overlaps.
func (m *Mitigation) Claims(yield func(Claim) bool) {
	for step := range m.InForce {
		for i := range step.Rules {
			if r := &step.Rules[i]; !m.Suppresses(r) && !yield(Claim{Mitigation: step, Rule: r}) {
				return
			}
		}
	}
	step := m.FlowSpecStep()
	for i := range m.Overlaps {
		if o := &m.Overlaps[i]; step != nil && o.Kind == OverlapAdded && !yield(Claim{Mitigation: step, Rule: &o.Rule, Extra: true}) {
			return
		}
	}
}

// Keys returns the keys of the routes that enforce the current step of m. These are its own routes,
// and the stricter rate limits of other mitigations that match in place of its rules.
func (m *Mitigation) Keys() []flowspec.Key {
	step := *m
	step.Kept = nil
	keys := step.ClaimKeys()
	for _, o := range m.Overlaps {
		if o.Kind == OverlapCovered && m.Action.Kind != attack.RTBH {
			keys = append(keys, o.Via.Key())
		}
	}
	return keys
}

// ClaimKeys returns the route keys of m.claims, in the same order.
func (m *Mitigation) ClaimKeys() []flowspec.Key {
	keys := make([]flowspec.Key, 0, len(m.Rules))
	for o := range m.Claims {
		keys = append(keys, o.Mitigation.Action.Key(o.Rule))
	}
	return keys
}
