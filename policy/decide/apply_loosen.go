package decide

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// weakenedApprovals describes each way in which the document changes weaken existing approval
// requirements. One person alone must not make such changes.
func weakenedApprovals(s *policy.State, changes []policy.Change) []string {
	weakenings := approvalBypasses(s, changes)
	for _, c := range changes {
		switch c := c.(type) {
		case *policy.PutDocument:
			switch d := c.Document.(type) {
			case *inventory.Safeguards:
				weakenings = append(weakenings, s.Safeguards().LoosenedBy(d)...)
			case *inventory.Policy:
				if old, ok := s.Policy(d.Name); ok {
					weakenings = append(weakenings, old.LoosenedBy(d)...)
				}
			case *inventory.Upstream, *inventory.Network:
				weakenings = append(weakenings, widenedAutomation(s, d)...)
			}
		case *policy.DeleteDocument:
			if c.Ref.Kind == inventory.KindSafeguards {
				weakenings = append(weakenings, s.Safeguards().LoosenedBy(inventory.DefaultSafeguards())...)
			}
		}
	}
	return weakenings
}

// widenedAutomation describes how the document doc lets automatic rules cover addresses that they
// cannot cover now. Like a longer break_glass_lifetime, this needs approval only if the safeguards
// set an approval threshold.
func widenedAutomation(s *policy.State, doc inventory.Document) []string {
	if !s.Safeguards().SetsApprovalThreshold() {
		return nil
	}
	switch d := doc.(type) {
	case *inventory.Upstream:
		old, exists := s.Upstream(d.Name)
		mergedBefore := exists && old.MergeRules
		if d.MergeRules && !mergedBefore {
			return []string{fmt.Sprintf("rules at upstream %s could cover customers that are not attacked (merge_rules)", d.Name)}
		}
	case *inventory.Network:
		var permitted []netip.Prefix
		for old := range s.Networks() {
			if old.MitigateUnassigned {
				permitted = append(permitted, old.Aggregates...)
			}
		}
		if added := space.Subtract(d.Aggregates, permitted); d.MitigateUnassigned && len(added) > 0 {
			return []string{fmt.Sprintf("rules could cover the unassigned addresses of %s (mitigate_unassigned)", space.List(added))}
		}
	}
	return nil
}
