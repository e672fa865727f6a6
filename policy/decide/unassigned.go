package decide

import (
	"net/netip"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// providerAdvice ends every refusal on unassigned space with the remedy that needs no rule of ours.
const providerAdvice = "to have the provider filter a flood, run tidegate upstream request"

// refuseUnassigned returns the refusal for unassigned targets that no Network document opens to
// rules.
func refuseUnassigned(targets []netip.Prefix) reason.Reason {
	return reason.TargetUnassigned.Textf("%s is unassigned space, where rules need mitigate_unassigned: true in the Network document"+
		format.OptionsSeparator+"if the addresses are in use, add them to a Customer or ProtectedBlock document; %s", space.List(targets), providerAdvice)
}
