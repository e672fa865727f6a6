package output

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// rateOf is the rate in a rule's action; empty if it has none.
func rateOf(rule string) string {
	_, action, _ := strings.Cut(rule, " => rate ")
	rate, _, _ := strings.Cut(action, ",")
	return rate
}

// withLimit returns a rule of m with the requested rate limit in place of the rule's share of it, and that share: empty if it has all of it.
func withLimit(rule string, m *pb.Mitigation) (text, share string) {
	share, limit := rateOf(rule), m.GetAction().GetRate()
	if share == "" || limit == "" || share == limit {
		return rule, ""
	}
	return strings.Replace(rule, " => rate "+share, " => rate "+limit, 1), format.RoundRates(share)
}

// withShare is withLimit in one text.
func withShare(rule string, m *pb.Mitigation) string {
	text, share := withLimit(rule, m)
	if share != "" {
		text += " (share " + share + ")"
	}
	return text
}

// limiter returns the mitigation whose rate limit an announced rule enforces; nil if there is none, or if it is unknown.
func (p *Printer) limiter(rule *pb.Rule) *pb.Mitigation {
	rate := rateOf(rule.GetRule())
	if rate == "" || p.Owner == nil {
		return nil
	}
	for _, id := range rule.GetMitigations() {
		if m := p.Owner(id); slices.ContainsFunc(m.GetRules(), func(own string) bool { return rateOf(own) == rate }) {
			return m
		}
	}
	return nil
}

// rateLine says how a rate limit applies: each router enforces it by itself.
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
		text += fmt.Sprintf("; up to %s on %d routers together", format.RoundRates(m.GetRateTotal()), n)
	}
	return text
}
