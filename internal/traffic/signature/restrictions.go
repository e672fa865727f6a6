package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
)

// anyRouterExcludes reports whether the profile of at least one router rules out the feature.
func (a *routerCapabilities) anyRouterExcludes(feature profile.Feature) bool {
	return slices.ContainsFunc(a.routers, func(r Router) bool { return r.Profile.Excludes(a.family, feature) })
}

// canExpress reports whether all routers can match exactly these values of field f.
func (s *matchSearch) canExpress(f headerField, values valueRanges) bool {
	if len(values) == 0 {
		return true
	}
	count, _ := values.size()
	if count > maxValuesWithoutRanges && s.capabilities.anyRouterExcludes(profile.MatchFeature(s.componentFor(f)).Range()) {
		return false
	}
	if f == length {
		return slices.Equal(values, s.withEthernetPadding(values))
	}
	hasPortZero := s.ports && values[0].lo == 0
	return !hasPortZero || !s.capabilities.anyRouterExcludes(profile.PortZero)
}

// withEthernetPadding widens a length condition for routers that count Ethernet padding, and so
// cannot distinguish lengths up to minEthernetPayload. If there is such a router and the condition
// includes such a length, it adds all of those lengths.
func (s *matchSearch) withEthernetPadding(lengths valueRanges) valueRanges {
	short := len(lengths) > 0 && lengths[0].lo-int32(s.lengthSlack) <= minEthernetPayload
	if !short || !s.capabilities.anyRouterExcludes(profile.ShortLengths) {
		return lengths
	}
	return mergeRanges(append(slices.Clone(lengths), valueRange{0, minEthernetPayload}))
}

// expressibleOrCurrent returns the given values if all routers can match them in field f. Otherwise
// it returns the field's current condition. It first adjusts lengths for Ethernet padding.
func (s *matchSearch) expressibleOrCurrent(f headerField, values valueRanges) valueRanges {
	if f == length {
		values = s.withEthernetPadding(values)
	}
	if !s.canExpress(f, values) {
		return s.ranges[f]
	}
	return values
}

// canLimit reports whether all routers can enforce the given rate limits while the given discard
// rules are also installed.
func (a *routerCapabilities) canLimit(limits, discards []flowspec.Match) bool {
	if len(limits) > 0 && a.anyRouterExcludes(profile.PolicesBytes.Feature()) {
		return false
	}
	overlapsDiscard := func(limit flowspec.Match) bool {
		return slices.ContainsFunc(discards, func(m flowspec.Match) bool { return !m.Disjoint(limit) })
	}
	return !a.anyRouterExcludes(profile.Overlaps) || !slices.ContainsFunc(limits, overlapsDiscard)
}
