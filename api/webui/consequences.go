package webui

import (
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mitigationEffects holds the warnings and the estimated impact that a user should read before a
// mitigation takes effect. Previews and approvals show the same information.
type mitigationEffects struct {
	M        *pb.Mitigation
	Caution  string
	Warnings []string
	Impact   []string // estimated impact on recent traffic
}

func mitigationEffectsOf(m *pb.Mitigation, v *pb.Verdict, estimate *pb.Impact) mitigationEffects {
	warnings := slices.DeleteFunc(slices.Clone(m.GetNotes()), func(note string) bool { return note == v.GetCaution() })
	return mitigationEffects{M: m, Caution: v.GetCaution(), Warnings: warnings, Impact: impact.SummaryLines(estimate, m)}
}

// Routers returns the number of routers that receive the rules. It returns 0 if there are none, or
// if the user may not see them.
func (c mitigationEffects) Routers() int {
	return max(int(c.M.GetRouterCount()), len(c.M.GetRouters()))
}

// ruleDiff holds the rules that were removed and added between two lists.
type ruleDiff struct{ Gone, New []string }

func diffRules(before, after []string) ruleDiff {
	without := func(all, others []string) []string {
		return slices.DeleteFunc(slices.Clone(all), func(r string) bool { return slices.Contains(others, r) })
	}
	return ruleDiff{Gone: without(before, after), New: without(after, before)}
}
