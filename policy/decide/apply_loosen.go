package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// weakenedApprovals describes each way in which the document changes weaken existing approval
// requirements. One person alone must not make such changes.
func loosened(s *policy.State, changes []policy.Change) []string {
	why := bypassed(s, changes)
	for _, c := range changes {
		switch c := c.(type) {
		case *policy.PutDocument:
			switch d := c.Document.(type) {
			case *inventory.Safeguards:
				why = append(why, s.Safeguards().LoosenedBy(d)...)
			case *inventory.Policy:
				if old, ok := s.Policy(d.Name); ok {
					why = append(why, old.LoosenedBy(d)...)
				}
			}
		case *policy.DeleteDocument:
			if c.Ref.Kind == inventory.KindSafeguards {
				why = append(why, s.Safeguards().LoosenedBy(inventory.DefaultSafeguards())...)
			}
		}
	}
	return why
}
