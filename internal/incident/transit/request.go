package transit

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// maxRequestedFilters limits the filters in one request. Only an address space of many
	// scattered prefixes needs more.
	maxRequestedFilters = 100
	// minUnfilteredShare is the share of a flood that must pass the filters to be mentioned.
	minUnfilteredShare = 0.05
	// minVectorShare is the share of a flood's samples that a vector needs to be named. Chance matches
	// of legitimate traffic stay below it.
	minVectorShare = 0.05

	// RequestedFor is how long a request asks the provider to keep its filters.
	RequestedFor = filterLifetime

	requestTimeLayout = "2006-01-02 15:04:05 UTC"
)

// RequestText returns the message that asks the provider for the filters. Each filter is one line in
// tidegate's rule syntax. The message names no customer. It is empty if there is nothing to request.
func (a *Analysis) RequestText() string {
	if len(a.Floods)+len(a.Filters) == 0 {
		if !a.CauseUnknown {
			return ""
		}
		return a.Requester.heading("Urgent: our transit circuit is saturated") +
			"Our transit circuit from you is saturated, and we cannot see what fills it. Please analyze the traffic, and call us.\n"
	}
	var targets []netip.Prefix
	for _, f := range a.Floods {
		targets = append(targets, f.Targets...)
	}
	for _, f := range a.Filters {
		targets = append(targets, f.Destination)
	}
	var b strings.Builder
	b.WriteString(a.Requester.heading("Urgent: please filter traffic to " + space.List(space.Fewest(targets))))
	b.WriteString(strings.Join(a.describeFloods(), "\n") + "\n\n")
	if len(a.Filters) == 0 {
		b.WriteString("We have no filter to suggest. Please analyze or scrub the traffic, and call us.\n")
		return b.String()
	}
	b.WriteString("Please apply these filters toward us until the floods have ended, and for at least one hour:\n\n")
	for _, rule := range a.rules() {
		b.WriteString(record.FilterIndent + display.RoundRates(rule.String()) + "\n")
	}
	b.WriteString("\n" + strings.Join(explainSyntax(a.rules()), "\n") + "\n")
	b.WriteString("\n" + strings.Join(a.remarks(), "\n") + "\n")
	// This is not true of Configuration, which replaces the earlier filter of the same name.
	b.WriteString("These filters add to any that we have requested before, so please keep those.\n")
	return b.String()
}

// Configuration returns the filters of RequestText as router configuration. It fails if there are
// none, or if the format cannot express all of them.
func (a *Analysis) Configuration(f acl.Format) (string, error) {
	return acl.PrintRequest(f, a.rules(), slices.Concat(a.Requester.lines(), a.describeFloods(), a.remarks()))
}

// rules returns the requested filters, discards first. Their rates are rounded, so that all formats
// have those that the text shows.
func (a *Analysis) rules() []flowspec.Rule {
	var discards, limits []flowspec.Rule
	for _, f := range a.Filters[:min(len(a.Filters), maxRequestedFilters)] {
		rule := f.Rule()
		if f.Limit == 0 {
			discards = append(discards, rule)
			continue
		}
		if rounded, err := flowspec.ParseRule(display.RoundRates(rule.String())); err == nil {
			rule = rounded
		}
		limits = append(limits, rule)
	}
	return slices.Concat(discards, limits)
}

// describeFloods returns the sentences that open the request.
func (a *Analysis) describeFloods() []string {
	var current, earlier []string
	var rate float64
	for _, f := range a.Floods {
		rate += f.Rate
		if !slices.Contains(current, f.Vector.Words()) {
			current = append(current, f.Vector.Words())
		}
	}
	for _, v := range a.Vectors {
		if !slices.Contains(current, v.Words()) && !slices.Contains(earlier, v.Words()) {
			earlier = append(earlier, v.Words())
		}
	}
	out := []string{"Floods toward us have saturated our transit circuit from you."}
	if len(current) > 0 {
		out = []string{
			"Floods toward us are congesting our transit circuit from you: " + strings.Join(current, ", ") + ".",
			"We receive about " + format.Rate(rate) + " of them; the rate in your network may be much higher.",
		}
	}
	if !a.Attributed && a.Requester.HasOtherCircuits {
		out = append(out, "We cannot measure this circuit separately, so some of these floods may reach us by other paths.")
	}
	if len(earlier) > 0 && len(a.Filters) > 0 {
		out = append(out, "The filters also cover these vectors, which we have seen in the last hour: "+strings.Join(earlier, ", ")+".")
	}
	return out
}

// withVectorsOf returns the sorted union of the given vectors and those of a flood's samples. One match
// can cover several vectors, such as the source ports of two kinds of amplifier.
func withVectorsOf(known []attack.Vector, samples []*sample) []attack.Vector {
	out := slices.Clone(known)
	for v, some := range groupSamples(samples, func(s *sample) attack.Vector { return s.Vector() }) {
		if float64(len(some)) >= minVectorShare*float64(len(samples)) {
			out = append(out, v)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// filteredVectors returns the vectors of the remembered floods that get filters, sorted.
func (h *History) filteredVectors() []attack.Vector {
	var out []attack.Vector
	for _, f := range h.floods {
		if f.treatment != noFilter {
			out = append(out, f.vectors...)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// remarks returns the sentences that follow the filters: their cost, and what they do not cover.
func (a *Analysis) remarks() []string {
	out := a.describeCost()
	if a.Unchecked > 0 {
		out = append(out, fmt.Sprintf("We could not check the usual traffic of %s, so the filters cover only the attacked addresses there.",
			format.Plural(a.Unchecked, "network")))
	}
	for _, f := range a.Floods {
		if f.Unfiltered > minUnfilteredShare*f.Rate {
			out = append(out, fmt.Sprintf("We have no safe filter for about %s of the %s toward %s. Please analyze or scrub it, and call us.",
				format.Rate(f.Unfiltered), f.Vector.Words(), space.List(f.Targets)))
		}
	}
	if more := len(a.Filters) - maxRequestedFilters; more > 0 {
		out = append(out, fmt.Sprintf("We have left out %s, and will send another request if the circuit stays full.", format.Plural(more, "further filter")))
	}
	if !a.Since.IsZero() {
		out = append(out, fmt.Sprintf("The filters cover the floods from %s to %s.", requestTime(a.Since), requestTime(a.To)))
	}
	return append(out, "Please do not blackhole these addresses or widen the filters. Tell us when the traffic has ended.")
}

func requestTime(t time.Time) string { return t.UTC().Format(requestTimeLayout) }

// describeCost returns the sentences about the legitimate traffic that the filters drop.
func (a *Analysis) describeCost() []string {
	var cost float64
	for _, f := range a.Filters {
		cost += f.Cost
	}
	var out []string
	switch {
	case !a.HasBaseline:
		out = []string{"Estimated cost: unknown, because the filters have not been compared with samples of our usual traffic."}
	case cost > 0:
		out = []string{fmt.Sprintf("Estimated cost: according to flow samples, the filters drop about %s of our usual %s.", format.Rate(cost), format.Rate(a.Usual))}
	default:
		out = []string{fmt.Sprintf("Estimated cost: according to flow samples, the filters drop too little of our usual %s to measure. "+
			"Samples miss rare traffic.", format.Rate(a.Usual))}
	}
	if slices.ContainsFunc(a.Filters, func(f Filter) bool { return f.TargetsLaterFragments() }) {
		out = append(out, "The filters with frag also drop legitimate fragments, such as those of IPsec, RADIUS and large DNS answers. "+
			"The samples cannot show that cost.")
	}
	if a.HasBaseline {
		out = append(out, "The filters spare BGP, BFD, ICMP errors and neighbour discovery.")
	}
	return out
}

// TargetsLaterFragments reports whether the filter is against non-initial fragments. They have no
// ports, so it also breaks every legitimate fragmented datagram, however rare.
func (f *Filter) TargetsLaterFragments() bool {
	later := flowspec.Match{Family: f.Match.Family, Components: []flowspec.Component{flowspec.Fragments(flowspec.IsFragment)}}
	_, hasCondition := f.Match.Component(flowspec.Fragment)
	return hasCondition && !f.Match.Disjoint(later)
}
