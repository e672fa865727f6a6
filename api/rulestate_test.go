package api

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRuleStateMapsSpeakerRouteStates checks the mapping from the speaker's route states to the
// API's rule states. A route that is still announced counts as sent, even if it is no longer
// desired.
func TestRuleStateMapsSpeakerRouteStates(t *testing.T) {
	before := time.Unix(1, 0)
	for _, c := range []struct {
		name   string
		in     wanted.RouteStatus
		want   pb.RuleState
		detail string
	}{
		{"queued", wanted.RouteStatus{State: wanted.RouteQueued}, pb.RuleState_RULE_STATE_COMMITTED, ""},
		{"queued with another action before", wanted.RouteStatus{State: wanted.RouteQueued, Since: before}, pb.RuleState_RULE_STATE_COMMITTED, "the rule's previous action stays announced until the new one is sent"},
		{"paced", wanted.RouteStatus{State: wanted.RoutePaced}, pb.RuleState_RULE_STATE_COMMITTED, "delayed by the router's limit on rules per second"},
		{"sending", wanted.RouteStatus{State: wanted.RouteSending}, pb.RuleState_RULE_STATE_COMMITTED, ""},
		{"sent", wanted.RouteStatus{State: wanted.RouteSent, Since: before}, pb.RuleState_RULE_STATE_SENT, ""},
		{"superseded", wanted.RouteStatus{State: wanted.RouteSuperseded}, pb.RuleState_RULE_STATE_SENT, "being replaced"},
		{"withdrawing", wanted.RouteStatus{State: wanted.RouteWithdrawing}, pb.RuleState_RULE_STATE_SENT, "being withdrawn"},
		{"refused while out", wanted.RouteStatus{State: wanted.RouteWithdrawing, Detail: "protected"}, pb.RuleState_RULE_STATE_SENT, "being withdrawn: protected"},
		{"refused", wanted.RouteStatus{State: wanted.RouteRefused, Detail: "protected"}, pb.RuleState_RULE_STATE_REFUSED, "protected"},
		{"over budget", wanted.RouteStatus{State: wanted.RouteOverBudget}, pb.RuleState_RULE_STATE_OVER_BUDGET, "the router's budget is used up"},
		{"out", wanted.RouteStatus{State: wanted.RouteOut}, pb.RuleState_RULE_STATE_COMMITTED, "not announced: an operator has drained the node"},
		{"expired", wanted.RouteStatus{State: wanted.RouteExpired}, pb.RuleState_RULE_STATE_COMMITTED, "not announced: the rule's lifetime or the node's lease has expired"},
		{"no session", wanted.RouteStatus{State: wanted.RouteNoSession}, pb.RuleState_RULE_STATE_NO_SESSION, "the session is not established"},
		{"no family", wanted.RouteStatus{State: wanted.RouteNoFamily}, pb.RuleState_RULE_STATE_NO_SESSION, "the session does not carry the rule's address family"},
		{"unknown state", wanted.RouteStatus{State: "glowing"}, pb.RuleState_RULE_STATE_UNKNOWN, `the speaker reports state "glowing"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, detail := ruleState(&c.in); got != c.want || detail != c.detail {
				t.Errorf("ruleState() = %s, %q; want %s, %q", got, detail, c.want, c.detail)
			}
		})
	}
}
