package transit

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// maxRequestedFilters limits the filters in one request. Only an address space of many
	// scattered prefixes needs more.
	maxRequestedFilters = 100
	// minUnfilteredShare is the share of a flood that must pass the filters to be mentioned.
	minUnfilteredShare = 0.05

	requestTimeLayout = "2006-01-02 15:04:05 UTC"
)

// RequestText returns the message that asks the provider for the filters. Each filter is one line in
// tidegate's rule syntax, and is correct by itself and in any order. The message names no customer.
// It is empty if there is neither a flood nor a filter.
func (a *Analysis) RequestText() string {
	if len(a.Floods)+len(a.Filters) == 0 {
		return ""
	}
	var targets []netip.Prefix
	for _, f := range a.Floods {
		targets = append(targets, f.Targets...)
	}
	for _, f := range a.Filters {
		targets = append(targets, f.Destination)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Subject: Urgent: please filter traffic to %s\n\n", space.List(space.Fewest(targets)))
	b.WriteString(a.describeFloods() + "\n\n")
	if len(a.Filters) == 0 {
		b.WriteString("We have no filter to suggest. Please analyze or scrub the traffic, and call us.\n")
		return b.String()
	}
	b.WriteString("Please apply these filters toward us until the floods have ended, and for at least one hour\n")
	b.WriteString("(len is the IP length; a rate is the total for all circuits):\n\n")
	for _, rule := range a.rules() {
		fmt.Fprintf(&b, "  %s\n", display.RoundRates(rule.String()))
	}
	b.WriteString("\n" + strings.Join(a.remarks(), "\n") + "\n")
	// This is not true of Configuration, which replaces the earlier filter of the same name.
	b.WriteString("These filters add to any that we have requested before, so please keep those.\n")
	return b.String()
}

// Configuration returns the filters as router configuration, or "" if the format can express none
// of them.
func (a *Analysis) Configuration(f acl.Format) string {
	return acl.PrintRequest(f, a.rules(), a.remarks())
}

func (a *Analysis) rules() []flowspec.Rule {
	var rules []flowspec.Rule
	for _, f := range a.Filters[:min(len(a.Filters), maxRequestedFilters)] {
		rules = append(rules, f.Rule())
	}
	return rules
}

// describeFloods returns the opening paragraph of the request.
func (a *Analysis) describeFloods() string {
	if len(a.Floods) == 0 {
		return "Floods toward us have saturated our transit circuit from you."
	}
	var vectors []string
	var rate float64
	for _, f := range a.Floods {
		rate += f.Rate
		if !slices.Contains(vectors, f.Vector.Words()) {
			vectors = append(vectors, f.Vector.Words())
		}
	}
	return fmt.Sprintf("Floods toward us are congesting our transit circuit from you: %s.\n"+
		"We receive about %s of them; the rate in your network may be much higher.",
		strings.Join(vectors, ", "), format.Rate(rate))
}

// remarks returns the sentences that follow the filters: their cost, and what they do not cover.
func (a *Analysis) remarks() []string {
	out := []string{a.describeCost()}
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
		out = append(out, fmt.Sprintf("The filters cover the floods from %s to %s.", a.Since.UTC().Format(requestTimeLayout), a.To.UTC().Format(requestTimeLayout)))
	}
	return append(out, "Please do not blackhole these addresses or widen the filters. Tell us when the traffic has ended.")
}

// describeCost returns a sentence about the legitimate traffic that the filters drop.
func (a *Analysis) describeCost() string {
	if !a.HasBaseline {
		return "Estimated cost: unknown, because the filters have not been compared with samples of our usual traffic."
	}
	var cost float64
	for _, f := range a.Filters {
		cost += f.Cost
	}
	lost := "none"
	if cost > 0 {
		lost = "about " + format.Rate(cost)
	}
	return fmt.Sprintf("Estimated cost: according to flow samples, the filters drop %s of our usual %s. They spare BGP, BFD, ICMP errors and neighbour discovery.",
		lost, format.Rate(a.Usual))
}
