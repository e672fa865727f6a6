package analyzer

import (
	"testing"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestTransitLossIsNotBlamedOnRulesOrTheLine checks the cause of harm for a customer that has lost
// most of its baseline traffic, without and with a full transit circuit. Only an overload of the
// customer's own line remains a finding, and the customer never counts as online.
func TestTransitLossIsNotBlamedOnRulesOrTheLine(t *testing.T) {
	const none = pb.HarmCause_HARM_CAUSE_UNSPECIFIED
	for name, row := range map[string]struct {
		passing       float64 // anomalous traffic that passes the rules, in Gbit/s
		without, with pb.HarmCause
	}{
		"the rules stop the flood":     {0, pb.HarmCause_HARM_CAUSE_RULES, none},
		"a part of the flood passes":   {0.75, pb.HarmCause_HARM_CAUSE_COLLAPSE, none},
		"the flood overloads the line": {3, pb.HarmCause_HARM_CAUSE_OVERLOAD, pb.HarmCause_HARM_CAUSE_OVERLOAD},
	} {
		e := &harmEvidence{
			Health: &impact.Health{
				Baseline: true, Usual: gbps(0.2), Kept: gbps(0.2), Unusual: gbps(row.passing), Left: remainingShare(0.2), LeftUnderRules: remainingShare(0.2),
			},
			line: signature.Bottleneck{Capacity: gbps(1)}, defended: true, recentBaseline: true, recentRules: true, freshBaseline: true,
		}
		if got, text := e.classifyHarm(); got != row.without {
			t.Errorf("%s: cause = %v (%s), want %v", name, got, text, row.without)
		}
		e.discountTransitLoss()
		if got, text := e.classifyHarm(); got != row.with || e.isOnline() {
			t.Errorf("%s, full circuit: cause = %v (%s), online = %v; want %v and not online", name, got, text, e.isOnline(), row.with)
		}
	}
}
