package transit

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// maxExceptedShare is the share of a flood that may escape so that one filter can spare a declared
// service at all its destinations. Otherwise the filter omits the service's addresses.
const maxExceptedShare = 0.02

// ownerMatch is the key of History.harmed.
type ownerMatch struct {
	owner owner
	match flowspec.Key
}

// exemptServices narrows the flood's match so that it spares essential protocols and the declared services
// in the covering prefixes. It also returns the addresses that the filters must omit, because the
// match would harm a declared service or the baseline there. It also omits addresses that are not
// attacked if they have an exception for such traffic, or if their baseline is unavailable.
func (a *analyzer) exemptServices(f *trackedFlood, covering []netip.Prefix) (match flowspec.Match, excluded []netip.Prefix) {
	match = acl.WithoutEssentials(f.match)
	overlapsFlood := func(m flowspec.Match) bool { return !m.Disjoint(f.match) }
	for x := range a.State.Exceptions(a.To) {
		if slices.ContainsFunc(x.Withdrawal.Matches, overlapsFlood) {
			excluded = append(excluded, space.Subtract(space.Fewest(x.Withdrawal.Targets), f.targets)...)
		}
	}
	for _, o := range a.own.owners {
		if len(space.Intersect(a.own.prefixes[o], covering)) == 0 {
			continue
		}
		if f.treatment != limitAtTargets {
			harmed, checked := a.harmedSites(o, f.match)
			excluded = append(excluded, harmed...)
			if !checked {
				excluded = append(excluded, space.Subtract(a.own.prefixes[o], f.targets)...)
			}
		}
		c, isCustomer := a.State.Customer(o.customer)
		if !isCustomer {
			continue
		}
		for _, service := range c.Services {
			addresses := service.Prefixes
			if len(addresses) == 0 {
				addresses = a.own.prefixes[o]
			}
			if len(space.Intersect(space.Fewest(addresses), covering)) == 0 {
				continue
			}
			if narrowed, ok := withoutService(match, flowspec.Exception{Protocol: service.Protocol, Ports: service.Ports}, f); ok {
				match = narrowed
			} else {
				excluded = append(excluded, addresses...)
			}
		}
	}
	return match, excluded
}

// withoutService returns m without a declared service. It returns false if that takes several
// matches, or lets too much of the flood escape.
func withoutService(m flowspec.Match, service flowspec.Exception, f *trackedFlood) (flowspec.Match, bool) {
	narrowed, err := m.Except(service)
	if err != nil || len(narrowed) != 1 {
		return m, false
	}
	return narrowed[0], f.matchedShare(m)-f.matchedShare(narrowed[0]) <= maxExceptedShare
}

// harmedSites returns the owner's sites whose usual traffic m matches, if discarding that traffic
// would harm one of the owner's services. The samples of the whole circuit cannot show this,
// because they hold too few of a small customer's packets. If the result rests on them nevertheless,
// checked is false.
func (a *analyzer) harmedSites(o owner, m flowspec.Match) (harmed []netip.Prefix, checked bool) {
	if sites, known := a.history.harmed[ownerMatch{o, m.Key()}]; known {
		return sites, true
	}
	baseline := a.baselineOf(o, m.Family)
	check := func(m flowspec.Match) (sites []netip.Prefix) {
		for _, s := range signature.HarmedSamples(baseline, m) {
			sites = append(sites, a.own.destinationOf(s.Dst).site)
		}
		return space.Fewest(sites)
	}
	if a.unchecked[o] {
		return check(m), false
	}
	// Fetching a baseline is expensive, so the matches of all floods are checked at once.
	for _, f := range a.history.floods {
		key := ownerMatch{o, f.match.Key()}
		if _, known := a.history.harmed[key]; !known && f.match.Family == m.Family {
			a.history.harmed[key] = check(f.match)
		}
	}
	if sites, known := a.history.harmed[ownerMatch{o, m.Key()}]; known {
		return sites, true
	}
	return check(m), true
}

// baselineOf returns the owner's usual traffic of one family. If the owner's own baseline is
// unavailable, it marks the owner as unchecked, and returns its part of the circuit's baseline.
func (a *analyzer) baselineOf(o owner, family flowspec.Family) signature.Window {
	samples, seconds := a.baseline, a.Baseline.Seconds
	if prefixes := a.own.prefixes[o]; len(prefixes) > 0 {
		var own signature.Window
		if a.BaselineOf != nil && !a.unchecked[o] {
			own = a.BaselineOf(prefixes)
		}
		if own.Seconds > 0 {
			samples, seconds = a.own.annotateSamples(own), own.Seconds
		} else {
			a.unchecked[o] = true
		}
	}
	return scaledWindow(selectSamples(samples, func(s *sample) bool { return s.owner == o && s.family() == family }), seconds, 1)
}
