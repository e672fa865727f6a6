package decide

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// loosened says what changes of documents take from approvals that were asked for until now: then one person alone must not
// make them.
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
