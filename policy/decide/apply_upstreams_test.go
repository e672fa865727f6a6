package decide_test

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// edgeAndUpstreamDocs returns an edge router and an upstream provider that is reached through it.
func edgeAndUpstreamDocs() []inventory.Document {
	return []inventory.Document{
		&inventory.Router{
			Name: "edge1-upstream", Group: "edge1-upstream", Address: netip.MustParseAddr("127.0.0.31"), ASN: 64500, Carries: wanted.Upstream,
			DiscardIPv4: netip.MustParseAddr("192.0.2.1"), DiscardIPv6: netip.MustParseAddr("100::1"), MaxPrefix: 100,
		},
		&inventory.Upstream{
			Name: "transit-a", ASN: 64510, Routers: []inventory.UpstreamRouter{{Router: "edge1-upstream", Neighbour: "198.51.100.1"}},
			Capacity: 12.5e9, Tag: "64500:9001", Communities: []string{"65535:666"},
		},
	}
}

// TestApplyPlanWarnsAboutUpstreamDocuments checks that the plan warns about an upstream that drops
// blackholes, even if the apply changes nothing, and about an upstream router that no upstream uses.
func TestApplyPlanWarnsAboutUpstreamDocuments(t *testing.T) {
	docs := edgeAndUpstreamDocs()
	if u, ok := docs[1].(*inventory.Upstream); ok {
		u.RPKI = inventory.RPKIOrigin
	}
	w := finalizedWorld(t)
	for _, code := range []reason.Code{reason.Applied, reason.Unchanged} {
		d := w.decide(&decide.ApplyRequest{Documents: docs})
		if d.Verdict.Reason.Code != code || len(d.Plan.Cautions) != 1 {
			t.Fatalf("verdict = %+v, cautions = %q, want %s and 1 caution", d.Verdict, d.Plan.Cautions, code)
		}
		expectText(t, reason.Reason{Text: d.Plan.Cautions[0]}, "upstream transit-a drops blackhole routes")
	}
	// Delete the upstream, docs[1], which leaves its router unused. Then delete the router,
	// docs[0].
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Deletes: []inventory.DocumentRef{docs[1].Ref()}})
	expectText(t, reason.Reason{Text: d.Plan.Cautions[0]}, "router edge1-upstream has carries: upstream but receives no routes")
	if d = w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Deletes: []inventory.DocumentRef{docs[0].Ref()}}); len(d.Plan.GroupsGone) > 0 {
		t.Errorf("after deleting the upstream router: Plan.GroupsGone = %q, want none", d.Plan.GroupsGone)
	}
}
