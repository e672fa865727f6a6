package decide

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// budgetDemand describes how much of one budget a draft needs.
type demand struct {
	code  reason.Code
	whose string // for messages, e.g. "customer acme"
	what  string // for messages, e.g. "rule"
	// used is the current usage, excluding the mitigations that the decision ends.
	used     int
	adds     int
	replaces int // usage that the decision releases
	limit    int
	field    string // setting names the configuration field that raises the limit.
	// reserve is the minimum that is kept for other detectors when one detector may fill the rest.
	reserve int
}

// grows reports whether the draft adds more than the decision releases.
func (b *demand) grows() bool { return b.adds > b.replaces }

// checkLimit returns a refusal if the demand exceeds the limit. If limitedToShare is true, it also
// refuses growth into the part that is reserved for operators.
func (b *demand) exceeded(sg *inventory.Safeguards, shares bool) reason.Reason {
	if b.used+b.adds > b.limit {
		return b.code.Textf("%s has %s of at most %d, %s: withdraw some, or raise %s",
			b.whose, format.Plural(b.used, b.what), b.limit, b.more(), b.field)
	}
	kept := sg.Kept(b.limit)
	if !shares || !b.grows() || b.used+b.adds <= b.limit-kept {
		return reason.Reason{}
	}
	return reason.OperatorShare.Textf("%s has %s of at most %d, %s, and the last %d (%s %%) are kept for operators: "+
		"start it manually, withdraw some, raise %s, or lower operator_share", b.whose, format.Plural(b.used, b.what), b.limit, b.more(), kept,
		number(sg.OperatorShare), b.field)
}

func (b *demand) more() string { return fmt.Sprintf("and this is %d more", b.adds) }

// sourceShareOf returns how much of a budget the mitigations from the draft's source may use.
// bounded is false if there is no such limit.
//
// quota is true for a budget that other customers' detectors cannot use, such as a customer's own
// quota. A detector may fill all of that, except for a reserve for an attack that another detector
// reports.
func (p *draft) shareOf(sg *inventory.Safeguards, limit, reserve int, quota bool) (most int, bounded bool) {
	most, bounded = sg.ForSource(limit)
	if p.fills(quota) {
		most = max(most, sg.AllButReserve(limit, reserve))
	}
	return most, bounded
}

// mayFillBudget reports whether the draft may exceed its source's share of a budget, up to the
// reserve for other detectors.
func (p *draft) fills(quota bool) bool { return p.extra || quota && !policy.IsCustomerSource(p.source) }

// checkSourceShare returns a refusal if the draft's source would exceed its share of the budget.
// used is the source's current usage, excluding the mitigations that the decision ends.
func (b *demand) beyondSource(sg *inventory.Safeguards, p *draft, used int) reason.Reason {
	table := b.code == reason.RouterBudget || b.code == reason.RouterEntries
	quota := b.code == reason.CustomerQuota || (table && p.sole)
	most, bounded := p.shareOf(sg, b.limit, b.reserve, quota)
	why, raise := fmt.Sprintf("%s %% of what is left to policies of %d", number(sg.SourceShare), b.limit), "source_share"
	if p.fills(quota) {
		why, raise = fmt.Sprintf("the rest of %d is for others", b.limit), b.field
	}
	source := p.source
	limited := bounded && source != ""
	if !limited || !b.grows() || used+b.adds <= most {
		return reason.Reason{}
	}
	if policy.IsCustomerSource(source) {
		return reason.SourceShare.Textf("%s started %s of %s by itself, %s, and one customer may have %d: %s; withdraw some, or ask the operator",
			source, format.Plural(used, b.what), b.whose, b.more(), most, why)
	}
	return reason.SourceShare.Textf("what %s reported has %s of %s, %s, and one detector may have %d: %s; is it right? if so start it manually, or raise %s",
		source, format.Plural(used, b.what), b.whose, b.more(), most, why, raise)
}

func number(f float64) string { return strconv.FormatFloat(f, 'g', -1, 64) }

// freedUsage counts the mitigations that a decision ends and their rules: in total, of the draft's
// customer, of its source, and of both.
type ending struct{ n, rules, ofCustomer, customerRules, ofSource, sourceRules, customerOfSource, customerRulesOfSource int }

// freedBy returns the usage of the mitigations that end when the draft starts.
func (f *surveyed) ending(p *draft) (out ending) {
	add := func(m *policy.Mitigation) {
		n := len(m.Rules)
		out.n, out.rules = out.n+1, out.rules+n
		mine, his := m.Customer == p.customer.ID, m.Source == p.source
		if mine {
			out.ofCustomer, out.customerRules = out.ofCustomer+1, out.customerRules+n
		}
		if his {
			out.ofSource, out.sourceRules = out.ofSource+1, out.sourceRules+n
		}
		if mine && his {
			out.customerOfSource, out.customerRulesOfSource = out.customerOfSource+1, out.customerRulesOfSource+n
		}
	}
	if f.ends != nil {
		add(f.ends)
	}
	for _, m := range slices.Concat(p.gathered, f.weaker) {
		add(m)
	}
	return out
}

// checkBudgets returns a refusal if the draft exceeds the limits on mitigations or rules for the
// cluster, its customer or its source.
func (f *surveyed) budgets(s *policy.State, p *draft) reason.Reason {
	sg := s.Safeguards()
	rules, ends := p.ruleCount(), f.ending(p)
	id := p.customer.ID
	customer := "customer " + string(id)
	const mitigations, rule = "active mitigation", "rule"
	all := demand{
		code: reason.MitigationLimit, whose: "the cluster", what: mitigations, used: s.ActiveCount() - ends.n, adds: 1, replaces: ends.n,
		limit: sg.MaxMitigations, field: "max_mitigations in the safeguards", reserve: inventory.MitigationsOfAttack,
	}
	allRules := demand{
		code: reason.MitigationLimit, whose: "the cluster", what: rule, used: s.RulesActive() - ends.rules, adds: rules, replaces: ends.rules,
		limit: sg.MaxRules, field: "max_rules in the safeguards", reserve: inventory.RulesOfAttack,
	}
	its := demand{
		code: reason.CustomerQuota, whose: customer, what: mitigations, used: f.active - len(f.weaker), adds: 1, replaces: ends.ofCustomer,
		limit: p.customer.MaxMitigations, field: "max_mitigations of the customer", reserve: inventory.MitigationsOfAttack,
	}
	itsRules := demand{
		code: reason.CustomerQuota, whose: customer, what: rule, used: s.RulesOf(id) - ends.customerRules, adds: rules, replaces: ends.customerRules,
		limit: p.customer.MaxRules, field: "max_rules of the customer", reserve: inventory.RulesOfAttack,
	}
	for _, b := range []demand{its, itsRules, allRules} {
		if b.limit == 0 {
			continue
		}
		if r := b.exceeded(sg, p.shares()); r.Code != "" {
			return r
		}
	}
	if r := all.exceeded(sg, p.shares()); r.Code != "" {
		// Unlike the limits above, a max_mitigations of 0 does not mean unlimited.
		return r
	}
	if !p.shares() || p.source == "" {
		return reason.Reason{}
	}
	started, startedRules := s.StartedBy(p.source)
	here, hereRules := s.StartedFor(id, p.source)
	for _, b := range []struct {
		demand
		// usedBySource is the source's usage, and ends is the part of it that the decision
		// releases.
		his, ends int
	}{
		{all, started, ends.ofSource},
		{allRules, startedRules, ends.sourceRules},
		{its, here, ends.customerOfSource},
		{itsRules, hereRules, ends.customerRulesOfSource},
	} {
		b.replaces = b.ends
		if r := b.beyondSource(sg, p, b.his-b.ends); r.Code != "" {
			return r
		}
	}
	return reason.Reason{}
}

// checkRouteShares returns a refusal if n more routes on router r would use the share that is
// reserved for operators, or exceed the share of the draft's source. It does not apply to an
// operator's draft.
func (p *draft) leavesRoom(s *policy.State, r *inventory.Router, room *policy.Room, n int) reason.Reason {
	if !p.shares() {
		return reason.Reason{}
	}
	sg, k := s.Safeguards(), r.Kind()
	b := demand{
		code: reason.RouterBudget, whose: fmt.Sprintf("router %s (group %s)", r.Name, r.Group), what: policy.RouteWord(k),
		used: room.Routes, adds: n, limit: room.RoutesStop, field: "the router's max_prefix",
	}
	if n > 0 {
		if reason := b.exceeded(sg, p.shares()); reason.Code != "" {
			return reason
		}
	}
	b.adds = p.ruleCount() - len(p.ownRules(s))
	return b.beyondSource(sg, p, s.RoutesOfSource(p.source, r))
}

// replacedRulesOfSource returns the rules that the draft replaces and that count toward the usage
// of its own source.
func (p *draft) ownRules(s *policy.State) []flowspec.Rule {
	if len(p.gathered) == 0 {
		return p.has
	}
	return p.soleRules(s, slices.DeleteFunc(slices.Clone(p.gathered), func(m *policy.Mitigation) bool { return m.Source != p.source }))
}

// checkEntryShares is like checkRouteShares for the router's table entries, of which the draft adds
// cost.
func (p *draft) leavesEntries(s *policy.State, r *inventory.Router, room *policy.Room, cost int) reason.Reason {
	if !p.shares() {
		return reason.Reason{}
	}
	b := demand{
		code: reason.RouterEntries, whose: fmt.Sprintf("router %s (group %s, profile %s)", r.Name, r.Group, r.Profile), what: "table entry",
		used: room.Entries, adds: cost, limit: room.EntriesStop, field: "the router's max_entries",
	}
	if cost > 0 {
		if reason := b.exceeded(s.Safeguards(), p.shares()); reason.Code != "" {
			return reason
		}
	}
	prof := s.Profile(r)
	b.adds = cost + policy.EntriesOfRules(prof, p.has) - policy.EntriesOfRules(prof, p.ownRules(s))
	return b.beyondSource(s.Safeguards(), p, s.EntriesOfSource(p.source, r))
}
