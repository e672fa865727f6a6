package output

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRulePagesPrintLikeSingleResponse checks that rules that arrive in two pages are printed
// exactly like the same rules in one response, in every format.
func TestRulePagesPrintLikeSingleResponse(t *testing.T) {
	// answer returns a response with the rules from first up to, but excluding, to.
	answer := func(first, to int) *pb.ListRulesResponse {
		r := &pb.ListRulesResponse{Read: &pb.ReadInfo{Index: 7, Node: "n1"}, Silent: []*pb.SilentNode{{Node: "n2", Detail: "no answer in time"}}}
		for i := first; i < to; i++ {
			r.Rules = append(r.Rules, &pb.Rule{
				Rule: fmt.Sprintf("dst 203.0.113.%d/32 => discard", i), Actions: []string{"discard"}, Key: "01", Mitigations: []string{"M1"}, Kind: "flowspec", RouterEvidence: "unknown",
				Sessions: []*pb.RuleOnSession{{Node: "n1", Router: "edge1", State: pb.RuleState_RULE_STATE_SENT}},
			})
		}
		return r
	}
	for _, f := range []Format{Table, JSON, YAML} {
		for _, rules := range []int{0, 5} {
			var whole, pages strings.Builder
			one, two := answer(0, min(rules, 2)), answer(min(rules, 2), rules)
			// Only the first page names the silent node. The output must still mention it.
			one.NextPageToken, two.Silent = "02", nil
			if f != Table { // JSON and YAML must match the plain encoding of the message.
				if _, err := (&Printer{W: &whole, Format: f}).printIfStructured(answer(0, rules)); err != nil {
					t.Fatal(err)
				}
			} else if err := (&Printer{W: &whole, Format: f}).Rules(answer(0, rules)); err != nil {
				t.Fatal(err)
			}
			err := (&Printer{W: &pages, Format: f}).RulePages(func(yield func(*pb.ListRulesResponse, error) bool) {
				_ = yield(proto.CloneOf(one), nil) && yield(proto.CloneOf(two), nil)
			})
			if diff := cmp.Diff(whole.String(), pages.String()); diff != "" || err != nil {
				t.Errorf("%d rules as %s: %v (-whole +pages):\n%s", rules, f, err, diff)
			}
		}
	}
}

// TestRulesGroupRoutersByState checks that the wide format prints one line for each group of
// routers in which a rule has the same state.
func TestRulesGroupRoutersByState(t *testing.T) {
	var b strings.Builder
	r := &pb.Rule{Rule: "dst 203.0.113.9/32 => discard", Match: "dst 203.0.113.9/32", Actions: []string{"discard"}, Mitigations: []string{"M1"}, Kind: "flowspec", Customer: "uni-a", Summaries: []*pb.SessionSummary{
		{State: pb.RuleState_RULE_STATE_SENT, Nodes: []string{"n1", "n2"}, Routers: []string{"edge1", "edge2"}, RouterCount: 48},
		{State: pb.RuleState_RULE_STATE_SENT, Nodes: []string{"n3"}, Routers: []string{"rr1", "rr2"}, RouterCount: 50, ClientCount: 5000},
		{State: pb.RuleState_RULE_STATE_REFUSED, Detail: "no room", Nodes: []string{"n1"}, Routers: []string{"edge3", "edge4"}, RouterCount: 2},
	}}
	if err := (&Printer{W: &b, Wide: true}).Rules(&pb.ListRulesResponse{Rules: []*pb.Rule{r}}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"    48 routers: sent by n1, n2\n", "    through 50 routers, to 5000 clients: sent by n3\n", "    edge3, edge4: refused by n1 (no room)\n"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("output does not contain %q:\n%s", want, b.String())
		}
	}
}
