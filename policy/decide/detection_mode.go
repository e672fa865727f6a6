package decide

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// SetModeRequest sets the detection mode (observe or mitigate) for the listed customers or for all
// customers.
type SetModeRequest struct {
	Mode      inventory.DetectionMode `level:"6"`
	Customers []string                `level:"6"`
	// All selects every customer, including those that are added later.
	All bool `level:"6"`
}

func (*SetModeRequest) isRequest() {}

func decideSetMode(s *policy.State, r *SetModeRequest) Decision {
	var vs violations
	if r.Mode != inventory.DetectionObserve && r.Mode != inventory.DetectionMitigate {
		vs.add("mode", "set the mode to observe or mitigate", "%q is not a valid detection mode", inventory.Clip(string(r.Mode)))
	}
	if r.All == (len(r.Customers) > 0) {
		vs.add("customers", "specify either a list of customers or all", "the request selects no customer, or has both a list and all")
	}
	if len(vs) > 0 {
		return refuseMalformed(vs)
	}
	var changes []policy.Change
	ids := slices.Compact(slices.Sorted(slices.Values(r.Customers)))
	for _, id := range ids {
		customer, known := s.Customer(inventory.CustomerID(id))
		if !known {
			return refusef(reason.UnknownCustomer, "there is no customer %q, so no mode was changed: see tidegate customer list", inventory.Clip(id))
		}
		changes = append(changes, &policy.PutDetectionMode{For: customer.Ref(), Mode: r.Mode})
	}
	selection := reason.List(ids, strings.Clone)
	if r.All {
		selection = "all customers, including new ones"
		changes = setModeForAll(s, r.Mode)
	}
	why := reason.ModeSet.Textf("the detection mode is now %s for %s", r.Mode, selection)
	// This records the new mode in the audit log.
	changes = append(changes, &policy.NoteDifferences{Lines: []string{why.Text}})
	return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Reason: why}, Changes: changes}
}

// setModeForAll returns the changes that make mode the default, remove the other stored modes, and
// override each document that specifies a different mode.
func setModeForAll(s *policy.State, mode inventory.DetectionMode) []policy.Change {
	changes := []policy.Change{&policy.PutDetectionMode{Mode: mode}}
	for stored := range s.StoredModes() {
		if stored.For != (inventory.DocumentRef{}) {
			changes = append(changes, &policy.PutDetectionMode{For: stored.For})
		}
	}
	for _, kind := range []inventory.DocumentKind{inventory.KindDetector, inventory.KindCustomer} {
		for document := range s.Documents(kind) {
			stated := inventory.DetectionOf(document).Mode
			if stated != "" && stated != mode {
				changes = append(changes, &policy.PutDetectionMode{For: document.Ref(), Mode: mode})
			}
		}
	}
	return changes
}
