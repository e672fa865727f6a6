package decide

import (
	"net/netip"
	"strings"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// checkWidthForAction returns a refusal if a target is wider than the safeguards permit for the
// draft's action.
func (p *draft) checkWidthForAction(sg *inventory.Safeguards) reason.Reason {
	for _, t := range p.targets {
		if widest := sg.Widest.Of(p.action).Bits(space.FamilyOf(t)); t.Bits() < widest {
			return reason.TooWide.Textf("%s is wider than /%d, the widest %s target to %s (safeguards, widest): "+
				"name a narrower target, or choose a milder action", t, widest, space.FamilyOf(t), p.action.Words().To)
		}
	}
	return reason.Reason{}
}

// checkTargetWidth returns a refusal if t is wider than the safeguards permit for any target.
func checkTargetWidth(t netip.Prefix, sg *inventory.Safeguards) reason.Reason {
	widest := sg.WidestIPv4
	if !t.Addr().Is4() {
		widest = sg.WidestIPv6
	}
	if t.Bits() >= int(widest) {
		return reason.Reason{}
	}
	return reason.TooWide.Textf("%s is wider than /%d, the widest %s target that the safeguards permit: name narrower targets, or raise widest_%s in the Safeguards document",
		t, widest, space.FamilyOf(t), strings.ToLower(space.FamilyOf(t).String()))
}
