package notify

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
)

// TestPartlyEnforcedAlertFiresWhileLimitsConflict checks that a byte rate limit and a packet rate
// limit on the same target cause a page until one of them is withdrawn.
func TestPartlyEnforcedAlertFiresWhileLimitsConflict(t *testing.T) {
	w := newFixture(t)
	alerts := func() []Alert {
		s := w.Node("n1").State()
		return slices.DeleteFunc(conditionAlerts(s, w.store, s.At()), func(a Alert) bool { return a.Labels["alertname"] != "TidegateMitigationPartlyEnforced" })
	}
	for _, action := range []attack.Action{{Kind: attack.RateLimit, Rate: 1e6}, {Kind: attack.RateLimitPackets, Packets: 1000}} {
		w.write(&decide.StartRequest{Targets: prefixes("203.0.113.9/32"), Action: action})
	}
	if got := alerts(); len(got) != 1 || got[0].Labels["severity"] != severityPage || !strings.HasPrefix(got[0].Annotations["description"], "M1: ") {
		t.Errorf("alerts = %+v, want one page whose description begins with \"M1: \"", got)
	}
	w.write(&decide.WithdrawRequest{ID: 2})
	if got := alerts(); len(got) > 0 {
		t.Errorf("after withdrawing M2: alerts = %+v, want none", got)
	}
}
