package signature

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
)

// Router describes a kind of router that receives the rules, and the table space that is available
// on it for each destination of the attack.
type Router struct {
	Profile *profile.Profile
	// Rules and Entries are the numbers of free rules and free table entries. A value of 0 means
	// that no limit is known.
	Rules, Entries int
	// EntryBudget is the number of table entries that an attack should use at most, to leave room
	// for other attacks. If the rules need more, conditions that spare no baseline traffic are
	// removed. If it is 0, only the field Entries applies.
	EntryBudget int
}

// routerCapabilities describes the match conditions that all routers support.
type routerCapabilities struct {
	unsupported []flowspec.ComponentType
	flags       uint16 // TCP flags that all routers can match
	// negation is true if all routers can match a cleared TCP flag.
	negation bool
	routers  []Router
	family   flowspec.Family
}

func newRouterCapabilities(in *Input, family flowspec.Family) routerCapabilities {
	a := routerCapabilities{unsupported: slices.Clone(in.Without), flags: signatureTCPFlags, negation: true, routers: in.Routers, family: family}
	for _, r := range in.Routers {
		for t := flowspec.SourcePrefix; t <= flowspec.FlowLabel; t++ {
			if !r.Profile.Component(family, t).OK {
				a.unsupported = append(a.unsupported, t)
			}
		}
		flags := r.Profile.Component(family, flowspec.TCPFlags)
		if flags.Bits != 0 {
			a.flags &= uint16(flags.Bits)
		}
		a.negation = a.negation && !flags.NoNot
	}
	return a
}

func (a *routerCapabilities) supports(t flowspec.ComponentType) bool {
	return t != 0 && !slices.Contains(a.unsupported, t)
}

// splitMatch returns the rules into which the router's profile splits m. They have a placeholder
// destination.
func (r *Router) splitMatch(m flowspec.Match) ([]flowspec.Rule, error) {
	host := netip.IPv4Unspecified()
	if m.Family == flowspec.IPv6 {
		host = netip.IPv6Unspecified()
	}
	m, err := m.WithDestination(netip.PrefixFrom(host, host.BitLen()))
	if err != nil {
		return nil, err
	}
	return r.Profile.Split(flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}})
}

// policerMatches splits the matches of a rate limit in the same way as the leader does for the
// routers. Each resulting match gets an equal part of the rate.
func (a *routerCapabilities) policerMatches(limits []flowspec.Match) []flowspec.Match {
	for _, r := range a.routers {
		var split []flowspec.Match
		for _, m := range limits {
			pieces, err := r.splitMatch(m)
			if err != nil { // fitsRouters rejects such matches.
				return limits
			}
			for _, piece := range pieces {
				// Drop the placeholder destination.
				piece.Match.Components = piece.Match.Components[1:]
				split = append(split, piece.Match)
			}
		}
		limits = split
	}
	return limits
}

// tableUsage returns the numbers of rules and table entries that the matches need for one
// destination, and reports whether the router can enforce them.
func (r *Router) tableUsage(matches []flowspec.Match) (rules, entries int, ok bool) {
	for _, m := range matches {
		pieces, err := r.splitMatch(m)
		if err != nil {
			return 0, 0, false
		}
		for _, piece := range pieces {
			rules++
			entries += r.Profile.Price(piece).Entries
		}
	}
	return rules, entries, true
}

// Cost returns the numbers of rules and table entries that the matches need on the router for one
// destination. Both are 0 if the router cannot enforce the matches.
func (r *Router) Cost(matches []flowspec.Match) (rules, entries int) {
	rules, entries, _ = r.tableUsage(matches)
	return rules, entries
}

// fitsRouters reports whether every router supports the matches and has table space for them.
func (d *derivation) fitsRouters(matches []flowspec.Match) bool {
	for _, m := range matches {
		if slices.ContainsFunc(m.Components, func(c flowspec.Component) bool { return !d.capabilities.supports(c.Type) }) {
			return false
		}
	}
	for _, r := range d.Routers {
		rules, entries, ok := r.tableUsage(matches)
		if !ok || exceedsLimit(rules, r.Rules) || exceedsLimit(entries, r.Entries) {
			return false
		}
	}
	return true
}

// fitsEntryBudget reports whether the matches stay within every router's EntryBudget and free
// entries, and so leave room for other attacks.
func (d *derivation) fitsEntryBudget(matches []flowspec.Match) bool {
	for _, r := range d.Routers {
		_, entries, ok := r.tableUsage(matches)
		if !ok || exceedsLimit(entries, r.EntryBudget) || exceedsLimit(entries, r.Entries) {
			return false
		}
	}
	return true
}

// exceedsLimit reports whether n is above limit. A limit of 0 means unlimited.
func exceedsLimit(n, limit int) bool { return limit > 0 && n > limit }
