package record

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
)

// ProviderRule is a rule of an offloaded mitigation, in the form that one router of a provider
// accepts.
type ProviderRule struct {
	Mitigation *Mitigation
	Rule       flowspec.Rule
	// Relief is the rate that the rule is expected to remove from the transit circuit. It is the
	// rule's share of Offload.Relief, assuming that the flood is spread evenly over addresses and
	// matches.
	Relief flowspec.BytesPerSecond
	// Omitted is the reason why the rule is not sent to the router. It is empty if the rule is
	// sent.
	Omitted string
	// OverQuota is true if the rule is omitted only because the router's quota is used up.
	OverQuota bool
	// Unsupported is true if the rule is omitted because the router's profile cannot express it.
	Unsupported bool
	// Merged is set if the rule is a part of a merged rule. Mitigation is then the holder of that
	// rule, and Replaces lists the mitigations whose floods this part stops.
	Merged   *MergedRule
	Replaces []MitigationID

	// weight is the rule's claim to the quota. It equals Relief unless LevelWeights has raised it.
	weight  flowspec.BytesPerSecond
	episode time.Time // see Offload.Episode
}

// OffloadableStep returns the step of m whose rules a provider could enforce: a discard or a rate
// limit that has passed its canary trial. It returns nil if there is none.
func (m *Mitigation) OffloadableStep() *Mitigation {
	step := m.FlowSpecStep()
	if step == nil || !m.Announced() || m.Canary.Router != "" {
		return nil
	}
	if step.Action.Kind != attack.Discard && step.Action.Holds() != attack.HoldSome {
		return nil
	}
	return step
}

// OffloadableRules returns the rules of OffloadableStep as our own routers receive them, that is,
// composed with overlapping mitigations.
func (m *Mitigation) OffloadableRules() []flowspec.Rule {
	if m.OffloadableStep() == nil {
		return nil
	}
	var rules []flowspec.Rule
	for claim := range m.Claims {
		if claim.Mitigation.Action.RouteKind() == wanted.FlowSpec {
			rules = append(rules, *claim.Rule)
		}
	}
	return rules
}

// CompareProviderRules orders rules by their claim to the provider's quota: by episode, and then
// by relief. A part of a merged rule precedes the rules that it replaces. Parts without a known
// victim come last, the widest first.
func CompareProviderRules(a, b ProviderRule) int {
	rank := func(r *ProviderRule) int {
		switch {
		case r.Merged == nil:
			return 0
		case r.Relief > 0:
			return -1
		}
		destination, _ := r.Rule.Match.Destination()
		return 1 + destination.Bits()
	}
	return cmp.Or(b.episode.Compare(a.episode), cmp.Compare(b.weight, a.weight), cmp.Compare(rank(&a), rank(&b)), cmp.Compare(a.Mitigation.ID, b.Mitigation.ID))
}

// RulesSuppressedByLocalMitigations returns the rules of m that are withheld from our own routers
// only because of mitigations that the provider does not enforce. The argument atProvider holds the
// mitigations that the provider enforces.
func (m *Mitigation) RulesSuppressedByLocalMitigations(atProvider map[MitigationID]*Mitigation) []flowspec.Rule {
	step := m.OffloadableStep()
	if step == nil {
		return nil
	}
	var rules []flowspec.Rule
	for _, rule := range step.Rules {
		alsoThere := func(o Overlap) bool {
			return o.suppressesRule() && o.Rule.Match.Equal(rule.Match) && atProvider[o.With] != nil
		}
		if m.Suppresses(&rule) && !slices.ContainsFunc(m.Overlaps, alsoThere) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// FitRulesToProfile adapts the rules of m to a provider's profile. A rule may be split or omitted,
// but is never widened. Each part of a split rate limit gets the whole rate, since one part may
// carry all the legitimate traffic. Our own routers enforce the total. The rules share the relief of
// the offload o.
func FitRulesToProfile(m *Mitigation, rules []flowspec.Rule, o Offload, prof *profile.Profile) []ProviderRule {
	addresses := 0.0
	for i := range rules {
		addresses += destinationAddressCount(&rules[i])
	}
	var out []ProviderRule
	for _, rule := range rules {
		share := o.Relief * flowspec.BytesPerSecond(destinationAddressCount(&rule)/addresses)
		rule.Actions = trafficRateActions(rule.Actions)
		pieces := []flowspec.Rule{rule}
		var err error
		if len(prof.Check(rule)) > 0 {
			pieces, err = prof.Split(rule)
		}
		if err != nil {
			out = append(out, ProviderRule{Mitigation: m, Rule: rule, Relief: share, Omitted: err.Error(), Unsupported: true})
			continue
		}
		for _, piece := range pieces {
			piece.Actions = rule.Actions
			out = append(out, ProviderRule{Mitigation: m, Rule: piece, Relief: share / flowspec.BytesPerSecond(len(pieces))})
		}
	}
	for i := range out {
		out[i].weight = out[i].Relief
		out[i].episode = o.Episode
	}
	return out
}

func destinationAddressCount(r *flowspec.Rule) float64 {
	destination, _ := r.Match.Destination()
	return AddressCount([]netip.Prefix{destination})
}

// trafficRateActions returns a copy of actions that contains only the traffic-rate actions.
func trafficRateActions(actions []flowspec.Action) []flowspec.Action {
	return slices.DeleteFunc(slices.Clone(actions), func(a flowspec.Action) bool {
		return a.Type != flowspec.TrafficRateBytes && a.Type != flowspec.TrafficRatePackets
	})
}
