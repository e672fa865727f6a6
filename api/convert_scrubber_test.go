package api_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestScrubberDocumentRoundTrip checks that a scrubber document is returned as it was applied, that
// its state is unknown before the first health check, and that an invalid route target is rejected.
func TestScrubberDocumentRoundTrip(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	want := &pb.Scrubber{
		Name: "dc1", Ipv4: &pb.ScrubberTarget{RouteTarget: "65001:666"}, Ipv6: &pb.ScrubberTarget{NextHop: "2001:db8:fffe::50"}, Capacity: "40Gbps",
		HealthCheck: &pb.HealthCheck{Url: "tcp://192.0.2.50:443", Interval: durationpb.New(5 * time.Second)}, Note: "rack 7",
	}
	doc := &pb.Document{Document: &pb.Document_Scrubber{Scrubber: want}}
	if _, err := putDocument(t, l, "scrubber", doc); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, getDocument(t, l, "Scrubber", "dc1").GetScrubber(), protocmp.Transform()); diff != "" {
		t.Errorf("scrubber (-want +got):\n%s", diff)
	}
	list, err := pb.NewScrubberServiceClient(l.dial("n1", auth.Viewer, "vic")).ListScrubbers(t.Context(), &pb.ListScrubbersRequest{})
	if all := list.GetScrubbers(); err != nil || len(all) != 1 || all[0].GetState() != "unknown" || all[0].GetCapacityBitsPerSecond() != 40e9 {
		t.Errorf("ListScrubbers() = %v, %v; want one scrubber with state unknown and capacity 40e9", list, err)
	}
	want.Ipv4.RouteTarget = "666"
	if _, err := putDocument(t, l, "bad", doc); err == nil || !strings.Contains(err.Error(), `ipv4.route_target: "666" is not a valid route target`) {
		t.Errorf("Apply with route target \"666\": error = %v, want a violation of ipv4.route_target", err)
	}
}

// addDivertedMitigation stores m in a new lab as a mitigation of customer uni-a that uses scrubber
// dc1. It returns the mitigation as shown to a viewer and to the customer.
func addDivertedMitigation(t *testing.T, m *record.Mitigation, rule string) (viewer, customer *pb.Mitigation) {
	t.Helper()
	l := newLab(t, "n1")
	l.loadSample()
	r, err := flowspec.ParseRule("dst 203.0.113.9/32 " + rule)
	if err != nil {
		t.Fatal(err)
	}
	m.ID, m.Phase, m.Customer, m.Rules, m.Diversion.Scrubber = 1, record.Active, "uni-a", []flowspec.Rule{r}, "dc1"
	m.Targets, m.Created, m.Expires = []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}, labStart, labStart.Add(time.Hour)
	m.Cut.Pieces = m.Targets
	if err := l.fake.Put(&policy.PutMitigation{Mitigation: m}); err != nil {
		t.Fatal(err)
	}
	get := func(role auth.Role, name string) *pb.Mitigation {
		got, err := pb.NewMitigationServiceClient(l.dial("n1", role, name)).Get(t.Context(), &pb.GetRequest{Id: "M1"})
		if err != nil {
			t.Fatal(err)
		}
		return got.GetMitigation()
	}
	return get(auth.Viewer, "vic"), get(auth.Customer, "uni-a/bob")
}

// TestScrubberIsHiddenFromCustomer checks that a customer sees neither the name nor the address of
// a scrubber in its rules or in a step that awaits approval, while a viewer sees the name.
func TestScrubberIsHiddenFromCustomer(t *testing.T) {
	discard, hop := attack.Action{Kind: attack.Discard}, attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr("192.0.2.9"), Scrubber: "dc1"}
	ladder := []inventory.Step{{Action: discard}, {Action: attack.Scrub("dc1"), After: time.Minute}}
	// The field want is a text that the customer's view must contain. Step counts from 0, so step 1
	// is the scrubber.
	for _, row := range []struct {
		name, rule string
		m          *record.Mitigation
		want       string
	}{
		{"diverted", "=> redirect-ip 192.0.2.9", &record.Mitigation{Origin: record.FromPolicy, Action: hop, Ladder: ladder, Step: 1}, "dst 203.0.113.9/32 => scrubber (undisclosed)"},
		{
			"a step that awaits approval", "proto udp => discard",
			&record.Mitigation{Origin: record.FromPolicy, Action: discard, Ladder: ladder, Awaits: record.PendingApproval{Kind: record.AskStep, Step: 1}}, "step 2 of 2, scrubber (undisclosed)",
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			viewer, customer := addDivertedMitigation(t, row.m, row.rule)
			if got := customer.String(); !strings.Contains(got, row.want) || strings.Contains(got, "dc1") || strings.Contains(got, "192.0.2.9") {
				t.Errorf("customer view = %s, want %q and neither dc1 nor 192.0.2.9", got, row.want)
			}
			if got := viewer.GetLadder()[1].GetAction().GetScrubber(); got != "dc1" {
				t.Errorf("scrubber in the viewer's ladder = %q, want dc1", got)
			}
		})
	}
}

// TestHistoryKeepsInitialActionAfterScrubberFails checks a mitigation that fell back to discarding
// because its scrubber is down. Its history must still name the scrubber as the initial action, and
// the customer must see the fallback but not the scrubber's name.
func TestHistoryKeepsInitialActionAfterScrubberFails(t *testing.T) {
	standby := record.Diversion{Standby: reason.ScrubberUnavailable.Textf("scrubber dc1 is down")}
	viewer, customer := addDivertedMitigation(t, &record.Mitigation{Origin: record.FromOperator, Action: attack.Action{Kind: attack.Discard}, Diversion: standby}, "proto udp => discard")
	if got := viewer.GetHistory()[0].GetText(); got != "scrubber dc1" {
		t.Errorf("first history event = %q, want \"scrubber dc1\"", got)
	}
	if customer.GetScrubberFallback() == "" || strings.Contains(customer.String(), "dc1") {
		t.Errorf("customer view = %s, want scrubber_fallback set and no mention of dc1", customer)
	}
}

// TestSafeguardsDefaultsAndRoundTrip checks that GetDocument returns the default safeguards if none
// were applied, and afterwards returns them as they were applied.
func TestSafeguardsDefaultsAndRoundTrip(t *testing.T) {
	l := newLab(t, "n1")
	doc := getDocument(t, l, "Safeguards", "default")
	if got := doc.GetSafeguards().GetMaxLifetime().AsDuration(); got != 24*time.Hour {
		t.Errorf("default max_lifetime = %s, want 24h", got)
	}
	l.loadSample()
	doc.GetSafeguards().MaxOperatorLifetime = durationpb.New(720 * time.Hour)
	if _, err := putDocument(t, l, "longer", doc); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(doc, getDocument(t, l, "Safeguards", "default"), protocmp.Transform()); diff != "" {
		t.Errorf("safeguards (-want +got):\n%s", diff)
	}
}

// TestPendingApprovalHidesScrubberName checks that a customer cannot see a scrubber's name in a
// pending approval. It searches the whole response for the name, so it does not depend on how any
// text is worded. The stored texts represent those written by earlier versions.
func TestPendingApprovalHidesScrubberName(t *testing.T) {
	const stored = "diverted to dc1 (dc1-east is the standby)"
	ladder := []inventory.Step{
		{Action: attack.Scrub("dc1")},
		{Action: attack.Scrub("dc1-east"), After: time.Minute},
	}
	why := reason.ScrubberUnavailable.Textf(stored)
	kinds := []record.PendingApproval{
		{Kind: record.AskStart, Why: why},
		{Kind: record.AskStep, Step: 1, Why: why},
		{Kind: record.AskRelax, Step: 0, Why: why},
		{Kind: record.AskExtend, Lifetime: time.Hour, Why: why},
	}
	for _, awaits := range kinds {
		t.Run(string(awaits.Kind), func(t *testing.T) {
			m := &record.Mitigation{
				Origin: record.FromPolicy, Action: attack.Scrub("dc1"), Ladder: ladder, Awaits: awaits,
				Reason:  why,
				Notes:   []string{stored},
				History: []record.Event{{What: record.EventFellBack, By: "node/leader", Text: stored}},
			}
			_, customer := addDivertedMitigation(t, m, "=> redirect 65001:666")
			if got := customer.String(); strings.Contains(got, "dc1") || strings.Contains(got, "east") {
				t.Errorf("customer view = %s, want no scrubber name", got)
			}
			if got := customer.GetAwaits().GetWhat(); got == "" || got == string(awaits.Kind) {
				t.Errorf("awaits.what = %q, want a description of the request", got)
			}
		})
	}
}
