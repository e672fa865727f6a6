package profile

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Splittable reports whether splitting the rule may resolve all findings.
//
// Deprecated: Call [Profile.Split], which returns an error if it cannot.
func Splittable(findings []Finding) bool {
	return !slices.ContainsFunc(findings, func(f Finding) bool { return !f.Splits })
}

// Policers returns the number of rules that have a non-zero rate limit.
//
// Deprecated: It is kept only for compatibility with existing programs.
func Policers(rules []flowspec.Rule) int {
	isLimit := func(a flowspec.Action) bool {
		return (a.Type == flowspec.TrafficRateBytes || a.Type == flowspec.TrafficRatePackets) && a.Rate > 0
	}
	n := 0
	for _, r := range rules {
		if slices.ContainsFunc(r.Actions, isLimit) {
			n++
		}
	}
	return n
}
