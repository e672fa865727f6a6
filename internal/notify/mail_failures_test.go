package notify

import (
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestMailFailureAlertQuotesServerReply checks that the alert about failed customer mail quotes the
// mail server's reply, even if no mitigation is active.
func TestMailFailureAlertQuotesServerReply(t *testing.T) {
	t.Parallel()
	const said = "noc@uni-a.example: 554 5.7.1 relay access denied"
	n := New(Config{}, Deps{MailFailures: func() map[inventory.CustomerID][]string { return map[inventory.CustomerID][]string{"uni-a": {said}} }})
	if got := n.customerMailAlerts(policy.NewState()); len(got) != 1 || !strings.Contains(got[0].Annotations["description"], said) {
		t.Errorf("customerMailAlerts() = %v, want one alert whose description contains %q", got, said)
	}
}
