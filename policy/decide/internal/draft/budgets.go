package draft

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// budgetDemand describes how much of one budget a draft needs.
type budgetDemand struct {
	code  reason.Code
	owner string // for messages, e.g. "customer acme"
	unit  string // for messages, e.g. "rule"
	// used is the current usage, excluding the mitigations that the decision ends.
	used    int
	adds    int
	frees   int // usage that the decision releases
	limit   int
	setting string // config field that raises the limit
	// reserve is the part of the budget that stays available to other detectors when one detector
	// may exceed its usual share.
	reserve int
}

// increasesUsage reports whether the draft adds more than the decision releases.
func (b *budgetDemand) increasesUsage() bool { return b.adds > b.frees }

// checkLimit returns a refusal if the demand exceeds the limit. If limitedToShare is true, it also
// refuses growth into the part that is reserved for operators.
func (b *budgetDemand) checkLimit(sg *inventory.Safeguards, limitedToShare bool) reason.Reason {
	if b.used+b.adds > b.limit {
		return b.code.Textf("%s has %s of at most %d, %s: withdraw some, or raise %s",
			b.owner, format.Plural(b.used, b.unit), b.limit, b.addedAmountText(), b.setting)
	}
	kept := sg.Kept(b.limit)
	if !limitedToShare || !b.increasesUsage() || b.used+b.adds <= b.limit-kept {
		return reason.Reason{}
	}
	return reason.OperatorShare.Textf("%s has %s of at most %d, %s, and the last %d (%s %%) are kept for operators: "+
		"start it manually, withdraw some, raise %s, or lower operator_share", b.owner, format.Plural(b.used, b.unit), b.limit, b.addedAmountText(), kept,
		formatNumber(sg.OperatorShare), b.setting)
}

func (b *budgetDemand) addedAmountText() string { return fmt.Sprintf("and this is %d more", b.adds) }

// SourceShareOf returns how much of a budget the mitigations from the draft's source (a detector or
// a customer) may use. The result bounded is false if there is no such limit.
//
// The argument quota is true for a budget that is not shared with other customers' detectors, such
// as a customer's own quota. A detector may fill all of such a budget, except for a reserve for an
// attack that another detector reports.
func (p *Draft) SourceShareOf(sg *inventory.Safeguards, limit, reserve int, quota bool) (most int, bounded bool) {
	most, bounded = sg.ForSource(limit)
	if p.mayExceedShare(quota) {
		most = max(most, sg.AllButReserve(limit, reserve))
	}
	return most, bounded
}

// mayExceedShare reports whether the draft may exceed its source's share of a budget, up to the
// reserve for other detectors.
func (p *Draft) mayExceedShare(quota bool) bool {
	return p.mayExceedSourceShare || quota && !record.IsCustomerSource(p.Source)
}

// checkSourceShare returns a refusal if the draft's source would exceed its share of the budget.
// used is the source's current usage, excluding the mitigations that the decision ends.
func (b *budgetDemand) checkSourceShare(sg *inventory.Safeguards, p *Draft, used int) reason.Reason {
	table := b.code == reason.RouterBudget || b.code == reason.RouterEntries
	quota := b.code == reason.CustomerQuota || (table && p.SoleDetector)
	most, bounded := p.SourceShareOf(sg, b.limit, b.reserve, quota)
	explanation, raise := fmt.Sprintf("%s %% of what is left to policies of %d", formatNumber(sg.SourceShare), b.limit), "source_share"
	if p.mayExceedShare(quota) {
		explanation, raise = fmt.Sprintf("the rest of %d is for others", b.limit), b.setting
	}
	source := p.Source
	limited := bounded && source != ""
	if !limited || !b.increasesUsage() || used+b.adds <= most {
		return reason.Reason{}
	}
	if record.IsCustomerSource(source) {
		return reason.SourceShare.Textf("%s started %s of %s by itself, %s, and one customer may have %d: %s; withdraw some, or ask the operator",
			source, format.Plural(used, b.unit), b.owner, b.addedAmountText(), most, explanation)
	}
	return reason.SourceShare.Textf("what %s reported has %s of %s, %s, and one detector may have %d: %s; is it right? if so start it manually, or raise %s",
		source, format.Plural(used, b.unit), b.owner, b.addedAmountText(), most, explanation, raise)
}

func formatNumber(f float64) string { return strconv.FormatFloat(f, 'g', -1, 64) }

// freedUsage counts the mitigations that a decision ends, and their rules. It has four pairs of
// counts: in total, for the draft's customer, for the draft's source, and for that customer and
// source together.
type freedUsage struct{ n, rules, ofCustomer, customerRules, ofSource, sourceRules, customerOfSource, customerRulesOfSource int }

// usageFreedBy returns the usage of the mitigations that end when the draft starts.
func (f *RelatedMitigations) usageFreedBy(p *Draft) (out freedUsage) {
	add := func(m *record.Mitigation) {
		n := len(m.Rules)
		out.n, out.rules = out.n+1, out.rules+n
		sameCustomer, sameSource := m.Customer == p.Customer.ID, m.Source == p.Source
		if sameCustomer {
			out.ofCustomer, out.customerRules = out.ofCustomer+1, out.customerRules+n
		}
		if sameSource {
			out.ofSource, out.sourceRules = out.ofSource+1, out.sourceRules+n
		}
		if sameCustomer && sameSource {
			out.customerOfSource, out.customerRulesOfSource = out.customerOfSource+1, out.customerRulesOfSource+n
		}
	}
	if f.Ending != nil {
		add(f.Ending)
	}
	for _, m := range slices.Concat(p.Replaced, f.Weaker) {
		add(m)
	}
	return out
}

// CheckBudgets returns a refusal if the draft exceeds the limits on mitigations or rules for the
// cluster, its customer or its source.
func (f *RelatedMitigations) CheckBudgets(s *policy.State, p *Draft) reason.Reason {
	sg := s.Safeguards()
	rules, ends := p.ruleCount(), f.usageFreedBy(p)
	id := p.Customer.ID
	customer := "customer " + string(id)
	const mitigations, rule = "active mitigation", "rule"
	all := budgetDemand{
		code: reason.MitigationLimit, owner: "the cluster", unit: mitigations, used: s.ActiveCount() - ends.n, adds: 1, frees: ends.n,
		limit: sg.MaxMitigations, setting: "max_mitigations in the safeguards", reserve: inventory.MitigationsOfAttack,
	}
	allRules := budgetDemand{
		code: reason.MitigationLimit, owner: "the cluster", unit: rule, used: s.RulesActive() - ends.rules, adds: rules, frees: ends.rules,
		limit: sg.MaxRules, setting: "max_rules in the safeguards", reserve: inventory.RulesOfAttack,
	}
	customerQuota := budgetDemand{
		code: reason.CustomerQuota, owner: customer, unit: mitigations, used: f.RemainingActive - len(f.Weaker), adds: 1, frees: ends.ofCustomer,
		limit: p.Customer.MaxMitigations, setting: "max_mitigations of the customer", reserve: inventory.MitigationsOfAttack,
	}
	customerRules := budgetDemand{
		code: reason.CustomerQuota, owner: customer, unit: rule, used: s.RulesOf(id) - ends.customerRules, adds: rules, frees: ends.customerRules,
		limit: p.Customer.MaxRules, setting: "max_rules of the customer", reserve: inventory.RulesOfAttack,
	}
	for _, b := range []budgetDemand{customerQuota, customerRules, allRules} {
		if b.limit == 0 {
			continue
		}
		if r := b.checkLimit(sg, p.LimitedToBudgetShare()); r.Code != "" {
			return r
		}
	}
	if r := all.checkLimit(sg, p.LimitedToBudgetShare()); r.Code != "" {
		// Unlike the limits above, a max_mitigations of 0 does not mean unlimited.
		return r
	}
	if !p.LimitedToBudgetShare() || p.Source == "" {
		return reason.Reason{}
	}
	started, startedRules := s.StartedBy(p.Source)
	here, hereRules := s.StartedFor(id, p.Source)
	for _, b := range []struct {
		budgetDemand
		// usedBySource is the source's usage, and ends is the part of it that the decision
		// releases.
		usedBySource, ends int
	}{
		{all, started, ends.ofSource},
		{allRules, startedRules, ends.sourceRules},
		{customerQuota, here, ends.customerOfSource},
		{customerRules, hereRules, ends.customerRulesOfSource},
	} {
		b.frees = b.ends
		if r := b.checkSourceShare(sg, p, b.usedBySource-b.ends); r.Code != "" {
			return r
		}
	}
	return reason.Reason{}
}

// checkRouteShares returns a refusal if n more routes on router r would use the share that is
// reserved for operators, or exceed the share of the draft's source. A draft that an operator
// requested always passes.
func (p *Draft) checkRouteShares(s *policy.State, r *inventory.Router, room *policy.Room, n int) reason.Reason {
	if !p.LimitedToBudgetShare() {
		return reason.Reason{}
	}
	sg, k := s.Safeguards(), r.Kind()
	b := budgetDemand{
		code: reason.RouterBudget, owner: fmt.Sprintf("router %s (group %s)", r.Name, r.Group), unit: record.RouteWord(k),
		used: room.Routes, adds: n, limit: room.RoutesStop, setting: "the router's max_prefix",
	}
	if n > 0 {
		if reason := b.checkLimit(sg, p.LimitedToBudgetShare()); reason.Code != "" {
			return reason
		}
	}
	b.adds = p.ruleCount() - len(p.replacedRulesOfSource(s))
	return b.checkSourceShare(sg, p, s.RoutesOfSource(p.Source, r))
}

// replacedRulesOfSource returns the rules that the draft replaces and that count toward the usage
// of its own source.
func (p *Draft) replacedRulesOfSource(s *policy.State) []flowspec.Rule {
	if len(p.Replaced) == 0 {
		return p.ReplacedRules
	}
	return p.ExclusiveRules(s, slices.DeleteFunc(slices.Clone(p.Replaced), func(m *record.Mitigation) bool { return m.Source != p.Source }))
}

// checkEntryShares is like checkRouteShares for the router's table entries. The argument cost is
// the number of entries that the draft adds.
func (p *Draft) checkEntryShares(s *policy.State, r *inventory.Router, room *policy.Room, cost int) reason.Reason {
	if !p.LimitedToBudgetShare() {
		return reason.Reason{}
	}
	b := budgetDemand{
		code: reason.RouterEntries, owner: fmt.Sprintf("router %s (group %s, profile %s)", r.Name, r.Group, r.Profile), unit: "table entry",
		used: room.Entries, adds: cost, limit: room.EntriesStop, setting: "the router's max_entries",
	}
	if cost > 0 {
		if reason := b.checkLimit(s.Safeguards(), p.LimitedToBudgetShare()); reason.Code != "" {
			return reason
		}
	}
	prof := s.Profile(r)
	b.adds = cost + policy.EntriesOfRules(prof, p.ReplacedRules) - policy.EntriesOfRules(prof, p.replacedRulesOfSource(s))
	return b.checkSourceShare(s.Safeguards(), p, s.EntriesOfSource(p.Source, r))
}

// budgetUtilization returns the utilization of the fullest budget that the draft needs, from 0
// (empty) to 1 (all that policies or the draft's detector may use).
func (p *Draft) budgetUtilization(s *policy.State) float64 {
	sg := s.Safeguards()
	full := 0.0
	part := func(used, limit int) {
		if limit > 0 {
			full = max(full, float64(used)/float64(limit))
		}
	}
	shared := func(used, usedBySource, limit, reserve int, quota bool) {
		part(used, limit-sg.Kept(limit))
		if most, bounded := p.SourceShareOf(sg, limit, reserve, quota); bounded {
			part(usedBySource, most)
		}
	}
	budget := func(used, usedBySource, limit int) { shared(used, usedBySource, limit, 0, false) }
	quota := func(used, usedBySource, limit, reserve int) { shared(used, usedBySource, limit, reserve, true) }
	part(s.ActiveCountOfPolicy(p.PolicyName), p.SelectedPolicy.MaxMitigations)

	started, startedRules := s.StartedBy(p.Source)
	here, hereRules := s.StartedFor(p.Customer.ID, p.Source)
	budget(s.ActiveCount(), started, sg.MaxMitigations)
	budget(s.RulesActive(), startedRules, sg.MaxRules)
	quota(s.ActiveCountOf(p.Customer.ID), here, p.Customer.MaxMitigations, inventory.MitigationsOfAttack)
	quota(s.RulesOf(p.Customer.ID), hereRules, p.Customer.MaxRules, inventory.RulesOfAttack)

	k := p.Action.RouteKind()
	for r := range s.RuleTables() {
		if r.Hears(k, p.Groups, space.FamilyOf(p.Targets[0])) {
			room := s.Room(r)
			shared(room.Routes, s.RoutesOfSource(p.Source, r), room.RoutesStop, 0, p.SoleDetector)
			shared(room.Entries, s.EntriesOfSource(p.Source, r), room.EntriesStop, 0, p.SoleDetector)
		}
	}

	for _, b := range [...]struct {
		scope policy.PaceScope
		limit int
	}{
		{policy.PaceAll, sg.MaxStartsPerMinute},
		{policy.PaceOfSource(p.Source), sg.MaxStartsPerMinutePerSource},
		{policy.PaceRules, sg.MaxRulesPerMinute},
	} {
		part(s.Pace(b.scope), b.limit)
	}
	return min(full, 1)
}
