package desk

import (
	"regexp"
	"slices"

	"github.com/tidegate/tidegate/internal/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// consequences is what somebody must read before a mitigation takes effect. Previews and approvals show the same.
type consequences struct {
	M        *pb.Mitigation
	Caution  string
	Warnings []string
	Impact   []string // on recent traffic
}

func consequencesOf(m *pb.Mitigation, v *pb.Verdict, estimate *pb.Impact) consequences {
	warnings := slices.DeleteFunc(slices.Clone(m.GetNotes()), func(note string) bool { return note == v.GetCaution() })
	return consequences{M: m, Caution: v.GetCaution(), Warnings: warnings, Impact: impact.Lines(estimate, m)}
}

// Routers is how many routers get the rules; 0: none, or the user does not see them.
func (c consequences) Routers() int { return max(int(c.M.GetRouterCount()), len(c.M.GetRouters())) }

// shownRules returns the rules of a mitigation with its rate limit in place of each rule's share of it.
func shownRules(m *pb.Mitigation) []string {
	rules, limit := slices.Clone(m.GetRules()), m.GetAction().GetRate()
	if limit == "" || len(rules) < 2 {
		return rules
	}
	share := regexp.MustCompile(`=> rate [^ ,]+`)
	for i := range rules {
		rules[i] = share.ReplaceAllLiteralString(rules[i], "=> rate "+limit+" (shared)")
	}
	return rules
}

// diff is what changes between two lists of rules.
type diff struct{ Gone, New []string }

func difference(before, after []string) diff {
	without := func(all, others []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(r string) bool { return slices.Contains(others, r) })
	}
	return diff{Gone: without(before, after), New: without(after, before)}
}
