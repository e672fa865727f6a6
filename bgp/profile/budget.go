package profile

import (
	"fmt"
	"math"
)

// StopPercent is the percentage of a router's limits that tidegate may use. The margin matters
// because some routers close the session above max-prefix, which removes all mitigations.
const StopPercent = 80

// usableLimit returns StopPercent of limit. A limit of 0, which means unlimited or unknown,
// stays 0.
func usableLimit(limit int) int { return limit/100*StopPercent + limit%100*StopPercent/100 }

// Budget holds the number of rules and table entries that a set of rules uses on one router. The
// fields RulesStop and EntriesStop hold the maximums that the set may use. A maximum of 0 means
// that the limit is unknown and is not enforced.
type Budget struct {
	Rules, RulesStop     int
	Entries, EntriesStop int // counted in Unit
	Unit                 string
}

// Empty returns the budget of a router without rules. The argument maxPrefix is the router's limit
// on the number of rules, and maxEntries is the size of its table, both as configured by the
// operator. If either is 0, the profile's published limit is used, if there is one.
//
// The maximum for rules is 80 % of maxPrefix, but no more than the vendor has validated. The
// maximum for entries is 80 % of the table size.
func (p *Profile) Empty(maxPrefix, maxEntries int) Budget {
	b := Budget{RulesStop: usableLimit(maxPrefix), Unit: p.costModel.unit()}
	if validated := p.Limits.MaxRules; validated > 0 && (b.RulesStop == 0 || b.RulesStop > validated) {
		b.RulesStop = validated
	}
	if maxEntries == 0 {
		maxEntries = p.Limits.MaxEntries
	}
	b.EntriesStop = usableLimit(maxEntries)
	return b
}

// Add returns the budget with one more rule of the given price.
func (b Budget) Add(price Price) Budget {
	b.Rules++
	b.Entries += price.Entries
	return b
}

// Left returns the number of rules and entries that remain in the budget. A result is negative if
// its maximum is exceeded, and math.MaxInt if the maximum is unknown.
func (b Budget) Left() (rules, entries int) {
	rules, entries = math.MaxInt, math.MaxInt
	if b.RulesStop > 0 {
		rules = b.RulesStop - b.Rules
	}
	if b.EntriesStop > 0 {
		entries = b.EntriesStop - b.Entries
	}
	return rules, entries
}

// Over returns a finding for each maximum that the budget exceeds. If there is any finding, the
// rules must not be announced.
func (b Budget) Over() []Finding {
	var out []Finding
	if b.RulesStop > 0 && b.Rules > b.RulesStop {
		out = append(out, Finding{
			Code: CodeRules, Text: fmt.Sprintf("%d rules exceed the router's budget of %d", b.Rules, b.RulesStop),
			Fix: fmt.Sprintf("withdraw %d rules", b.Rules-b.RulesStop),
		})
	}
	if b.EntriesStop > 0 && b.Entries > b.EntriesStop {
		out = append(out, Finding{
			Code: CodeEntries, Text: fmt.Sprintf("the rules need %d %s, which exceeds the router's budget of %d", b.Entries, b.Unit, b.EntriesStop),
			Fix: "withdraw rules, or use ranges that need fewer entries",
		})
	}
	return out
}
