package decide

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestDeletingUpstreamRevertsToPreviousStep checks that a policy's mitigation returns to its
// previous escalation step when the only upstream of its current step is deleted.
func TestDeletingUpstreamRevertsToPreviousStep(t *testing.T) {
	t.Parallel()
	to := netip.MustParsePrefix("203.0.113.7/32")
	udp, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(to), flowspec.Proto(17))
	if err != nil {
		t.Fatal(err)
	}
	uni := &inventory.Customer{ID: "uni", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}
	router := &inventory.Router{
		Name: "r1", Group: "edge", Address: netip.MustParseAddr("192.0.2.1"), ASN: 64500, Families: []flowspec.Family{flowspec.IPv4},
		Validation: inventory.ValidationDisabled, Profile: "bird", MaxPrefix: 1000,
	}
	provider := &inventory.Upstream{
		Name: "a", ASN: 64510, Tag: "64500:9001", Communities: []string{"64510:666"}, Routers: []inventory.UpstreamRouter{{Router: "e1"}},
	}
	ladder := []inventory.Step{{Action: attack.Action{Kind: attack.Discard}}, {Action: attack.AskUpstream("a"), After: time.Minute}}
	m := &record.Mitigation{
		ID: 1, Customer: "uni", Origin: record.FromPolicy, Policy: "p", Phase: record.Active, Created: start(), Expires: start().Add(time.Hour), Lifetime: time.Hour,
		Targets: []netip.Prefix{to}, Cut: record.Cut{Pieces: []netip.Prefix{to}}, Variants: record.MatchAll(flowspec.IPv4), Matches: []flowspec.Match{draft.WithoutDestination(udp)},
		Ladder: ladder, Step: 1, StepSince: start(), Action: ladder[1].Action, Edges: []string{"e1"},
		Rules: []flowspec.Rule{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(to)}}}},
	}
	s := applyAt(t, policy.NewState(), 1, &policy.PutLevel{Level: policy.LevelMax},
		&policy.PutDocument{Document: uni}, &policy.PutDocument{Document: router}, &policy.PutDocument{Document: provider}, &policy.PutMitigation{Mitigation: m})
	d := Decide(s, &ApplyRequest{Deletes: []inventory.DocumentRef{{Kind: inventory.KindUpstream, Name: "a"}}}, policy.Entry{Index: 2, At: start().Add(time.Minute), By: "operator/alice"})
	if len(d.Mitigations) != 1 {
		t.Fatalf("apply changed %d mitigations, want 1; verdict %+v", len(d.Mitigations), d.Verdict)
	}
	now := d.Mitigations[0]
	expectEqual(t, "action", now.Action, ladder[0].Action)
	expectEqual(t, "edge routers", now.Edges, []string(nil))
	expectEqual(t, "rules", now.Rules[0].Match, udp)
	if text := strings.Join(d.Plan.GivesUp, "; "); !strings.Contains(text, `M1 goes back to step 1 of 2, discard instead of upstream a: there is no upstream "a"`) {
		t.Errorf("Plan.GivesUp = %q, want it to report that M1 goes back to step 1 of 2", text)
	}
}
