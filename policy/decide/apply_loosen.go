package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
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
			}
		case *policy.DeleteDocument:
			if c.Ref.Kind == inventory.KindSafeguards {
				weakenings = append(weakenings, s.Safeguards().LoosenedBy(inventory.DefaultSafeguards())...)
			}
		}
	}
	return weakenings
}
