// Package profile describes how router models handle FlowSpec rules: which components they match,
// which actions they support, what a rule costs in their tables, and how many rules they hold. The
// policy packages consult a router's Profile before they announce a rule to it. The encoding of
// rules is in bgp/flowspec, and mitigations are in package policy.
//
// A rule that a router would ignore or approximate is worse than no rule, so Check rejects it with
// a Finding that has a code, an explanation and a fix. Split converts a rule into supported rules
// that together match exactly the same packets. Price returns and explains the cost of a rule in
// table entries. Suggest proposes cheaper rules and describes which packets they add or omit; a
// rule is never changed silently. Spend adds up a set of rules into a Budget, which shows the
// remaining capacity.
//
// # Sources
//
// Every statement in a Profile has a Source and a Basis: published by the vendor, measured by a
// test in this repository, or assumed. A feature that is neither published nor measured is treated
// as unsupported, unless the profile explicitly assumes support.
//
// # Tested and untested
//
// A profile is tested if a run against the real software is recorded as Evidence. The maintainers
// record these runs in bgp/profile/evidence. Evidence states whether the run tested enforcement.
// For daemons without a data plane it never does: their runs show that a session is established,
// that rules arrive, and that their actions are understood. All hardware profiles, generic and
// linux-edge are untested.
//
// A Router document for a router that receives rules must name a profile. The profile generic is
// for unlisted models.
//
// An untested profile has only one consequence: a Router document that names it is not applied
// unless the operator accepts that, with accept_untested in the document or --accept-untested on
// the command line. Admit implements this check. Checking, pricing and splitting do not depend on
// it.
//
// An operator can measure a router with "tidegate router qualify", and exclude the features that it
// implements incorrectly. See Feature and Restrict.
//
// The values of this package are not modified after they are created, and are safe for concurrent
// use.
package profile

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Enforcement describes whether and where a router applies its rules to packets.
type Enforcement uint8

// The kinds of enforcement.
const (
	// CarriesOnly is a BGP daemon without a data plane. It stores and propagates rules, but does
	// not filter packets.
	CarriesOnly Enforcement = iota + 1
	InSoftware              // enforced by a general-purpose host
	InHardware              // enforced in forwarding hardware
)

// String returns a short description of e.
func (e Enforcement) String() string {
	switch e {
	case CarriesOnly:
		return "carries rules, enforces none"
	case InSoftware:
		return "enforces in software"
	case InHardware:
		return "enforces in hardware"
	}
	return "unknown enforcement"
}

// A Profile describes the FlowSpec capabilities of a router model. Obtain one from the functions
// Lookup and All, or from the method Restrict.
type Profile struct {
	Name     string // name used in Router documents
	Title    string // human-readable model name
	Enforces Enforcement
	// Components has an entry for each assessed component and family. A component without an entry
	// is unsupported.
	Components []ComponentSupport
	// NotTogether lists the pairs of components that the router does not support in the same rule.
	NotTogether []Combination
	// Actions has an entry for each Ability.
	Actions []ActionSupport
	// RTBH states whether the router can discard traffic to a whole prefix by means of a unicast
	// route (RFC 7999, RFC 5635 section 4).
	RTBH   Support
	Limits Limits
	// Quirks lists other facts that an operator should know before relying on the router.
	Quirks []Quirk

	costModel costModel
	// evidenceProfile names another profile for the same software, whose recorded test runs also
	// apply to this one. If it is empty, the runs recorded under this profile's name apply.
	evidenceProfile string

	// base is the name of the built-in profile from which Restrict derived this one. It is empty
	// for a built-in profile.
	base                     string
	withoutIPv4, withoutIPv6 []Feature // excluded features; see Restrictions
	// exclusion holds the basis and source that are reported for excluded features.
	exclusion Support
}

// ComponentSupport describes whether a router can match on a component, and with which limits.
type ComponentSupport struct {
	Family flowspec.Family
	Type   flowspec.ComponentType
	Support
	// OneValue is true if the router supports only a single value, and neither lists nor ranges.
	OneValue bool
	// OneMask is true if the router supports only one value and mask for a bitmask component, and
	// no alternatives.
	OneMask bool
	// Bits holds the bits of a bitmask component that the router supports. 0 means all bits that
	// the family defines.
	Bits uint64
	// NoNot is true if, in a bitmask component, the router can require bits to be set but not to be
	// clear.
	NoNot bool
}

// A Combination is a pair of components that a router does not support in the same rule.
type Combination struct {
	A, B   flowspec.ComponentType
	Source Source
}

// ActionSupport describes whether a router supports an Ability.
type ActionSupport struct {
	Ability Ability
	Support
	// NotIPv6, if non-zero, replaces the embedded Support for IPv6 rules.
	NotIPv6 Support
	// Encoding is the wire encoding that the router requires, for actions that have several.
	Encoding string
}

// Limits holds the capacity limits of a router. A limit of 0 means that none is known, so the
// operator has to configure it.
type Limits struct {
	MaxRules             int // rule count validated by the vendor
	MaxRulesSource       Source
	MaxEntries           int // size of the rule table in entries
	MaxEntriesSource     Source
	RulesPerSecond       int // rate of programming new rules
	RulesPerSecondSource Source
	MaxRuleOctets        int // maximum length of a match; see RuleOctets
}

// A Quirk is a one-sentence note about a router's behaviour.
type Quirk struct {
	Text   string
	Source Source
}

// All returns the built-in profiles, in the order of the reference documentation.
func All() []*Profile {
	return []*Profile{genericProfile(), junosMXProfile(), iosxrNCS5500Profile(), iosxrASR9KProfile(), srosProfile(), eosProfile(), freeRtrProfile(), frrProfile(), frrReflectorProfile(), birdProfile(), gobgpProfile(), linuxEdgeProfile(), linuxEdgePBRProfile()}
}

// Names returns the names of all profiles, in the order of All.
func Names() []string {
	var names []string
	for _, p := range All() {
		names = append(names, p.Name)
	}
	return names
}

// Lookup returns the built-in profile with the given name, and reports whether it exists.
func Lookup(name string) (*Profile, bool) {
	for _, p := range All() {
		if p.Name == name {
			return p, true
		}
	}
	return nil, false
}

// Component returns the router's support for component type t in family f. A component that the
// profile does not list is unsupported.
func (p *Profile) Component(f flowspec.Family, t flowspec.ComponentType) ComponentSupport {
	for i := range p.Components {
		if c := &p.Components[i]; c.Family == f && c.Type == t {
			return *c
		}
	}
	return ComponentSupport{Family: f, Type: t, Support: Support{Instead: "is not known to match by it", Basis: Assumed, Source: noStatementSource()}}
}

// Action returns the router's support for ability a. An ability that the profile does not list is
// unsupported.
func (p *Profile) Action(a Ability) ActionSupport {
	for _, s := range p.Actions {
		if s.Ability == a {
			return s
		}
	}
	return ActionSupport{Ability: a, Support: Support{Instead: "is not known to do it", Basis: Assumed, Source: noStatementSource()}}
}

// In returns the support that applies to rules of family f.
func (s ActionSupport) In(f flowspec.Family) Support {
	if f == flowspec.IPv6 && s.NotIPv6 != (Support{}) {
		return s.NotIPv6
	}
	return s.Support
}

// HasFamily reports whether the router supports any component in family f.
func (p *Profile) HasFamily(f flowspec.Family) bool {
	return slices.ContainsFunc(p.Components, func(c ComponentSupport) bool { return c.Family == f && c.OK })
}
