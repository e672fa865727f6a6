package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// rateLimitOfRule returns the rate limit in the text of a rule, or "" if the rule has none.
func rateLimitOfRule(rule string) string {
	_, action, _ := strings.Cut(rule, " => rate ")
	rate, _, _ := strings.Cut(action, ",")
	return rate
}

// ruleWithTotalLimit takes the text of one of m's rules, whose rate may be just a share of m's rate
// limit, and returns it with the total limit instead. It also returns the rule's share, which is ""
// if the limit is not shared.
func ruleWithTotalLimit(rule string, m *pb.Mitigation) (text, share string) {
	share, limit := rateLimitOfRule(rule), m.GetAction().GetRate()
	if share == "" || limit == "" || share == limit {
		return rule, ""
	}
	return strings.Replace(rule, " => rate "+share, " => rate "+limit, 1), display.RoundRates(share)
}

// ruleWithLimitAndShare returns the text of one of m's rules with m's total rate limit. If several
// rules share the limit, this rule's share is appended in parentheses.
func ruleWithLimitAndShare(rule string, m *pb.Mitigation) string {
	text, share := ruleWithTotalLimit(rule, m)
	if share != "" {
		text += " (share " + share + ")"
	}
	return text
}

// rateLimitOwner returns the mitigation whose rate limit the announced rule enforces. It returns
// nil if the rule has no rate limit or the mitigation is unknown.
func (p *Printer) rateLimitOwner(rule *pb.Rule) *pb.Mitigation {
	rate := rateLimitOfRule(rule.GetRule())
	if rate == "" || p.Owner == nil {
		return nil
	}
	for _, id := range rule.GetMitigations() {
		if m := p.Owner(id); slices.ContainsFunc(m.GetRules(), func(own string) bool { return rateLimitOfRule(own) == rate }) {
			return m
		}
	}
	return nil
}

// rateLine describes m's rate limit, which each router enforces separately. It returns "" if m has
// no rate limit or no rules.
func rateLine(m *pb.Mitigation) string {
	rate := m.GetAction().GetRate()
	if rate == "" || len(m.GetRules()) == 0 {
		return ""
	}
	text := rate + " per router"
	if n := len(m.GetRules()); n > 1 {
		text += ", shared by " + format.Plural(n, "rule")
	}
	if n := routerCount(m); n > 1 && m.GetRateTotal() != "" {
		text += fmt.Sprintf("; up to %s on %d routers together", display.RoundRates(m.GetRateTotal()), n)
	}
	return text
}
