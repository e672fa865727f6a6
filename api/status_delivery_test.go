package api

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestServerExplainsWhyNoRouterEnforcesMitigation checks the reason that Unreached gives when
// neither of two routers enforces a mitigation, and that it gives none if one does. It also checks
// that the detector is asked to derive a match on packet length or TCP flags again if a router
// refuses it.
func TestServerExplainsWhyNoRouterEnforcesMitigation(t *testing.T) {
	t.Parallel()
	began := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	c := apitest.NewCluster(began, controller.Member{ID: "n1"})
	n1 := c.Node("n1")
	write := func(r decide.Request) {
		t.Helper()
		out, err := n1.Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: r})
		if err != nil || out.Decision.Verdict.Kind == record.Refused {
			t.Fatalf("Write() error = %v, decision = %+v; want it accepted", err, out.Decision)
		}
	}
	docs := []inventory.Document{&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}}
	for i, name := range []string{"edge1", "edge2"} {
		docs = append(docs, &inventory.Router{
			Name: name, Address: netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)}), ASN: 65010, Group: "edge", Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "gobgp", MaxPrefix: 1000,
		})
	}
	write(&decide.ApplyRequest{Documents: docs})
	write(&decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}, Match: flowspec.Match{Family: flowspec.IPv4},
		Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}, Lifetime: time.Hour,
	})
	m, _ := c.State().Mitigation(1)
	key := m.Action.Key(&m.Rules[0])
	now, ipv4 := began.Add(time.Hour), []flowspec.Family{flowspec.IPv4}
	// These are the sessions that the rows use: down since some time ago, up, over budget (full),
	// refusing the rule, and carrying only IPv6 (other).
	down := func(ago time.Duration) wanted.SessionStatus {
		return wanted.SessionStatus{State: wanted.SessionConnecting, Since: now.Add(-ago)}
	}
	up := wanted.SessionStatus{State: wanted.SessionEstablished, Since: began, Families: ipv4}
	full, refuses := up, up
	full.OverBudget, full.Routes = 1, []wanted.RouteStatus{{Key: key, State: wanted.RouteOverBudget}}
	refuses.Refused, refuses.Routes = 1, []wanted.RouteStatus{{Key: key, State: wanted.RouteRefused, Refusal: wanted.RefusedProtected, Detail: "it overlaps 203.0.113.8/30"}}
	others := full // over budget, but only for other rules
	others.Routes = []wanted.RouteStatus{{Key: key, State: wanted.RouteSent}}
	other := up
	other.Families = []flowspec.Family{flowspec.IPv6}
	// The field has is the expected presence of the rule on edge1 and edge2. A row without want
	// expects no reason.
	for _, row := range []struct {
		name         string
		edge1, edge2 wanted.SessionStatus
		out          *wanted.Out
		lost         bool // the speaker does not respond
		bypassed     bool // edge1 reports that it does not enforce the rule
		has          []incident.Presence
		want         incident.Unreached
	}{
		{name: "both have it", edge1: up, edge2: up},
		{name: "one has it", edge1: up, edge2: down(time.Hour)},
		{
			name: "no session", edge1: down(time.Hour), edge2: down(time.Minute),
			want: incident.Unreached{Since: now.Add(-time.Minute), Why: "no router has a session (M1 is for edge1, edge2)"},
		},
		{
			name: "other sessions", edge1: other, edge2: down(time.Hour),
			want: incident.Unreached{Since: began, Why: "no session carries IPv4 rules (M1 is for edge1, edge2)"},
		},
		{
			name: "drained", edge1: up, edge2: up, out: &wanted.Out{},
			want: incident.Unreached{Since: began, Why: "everything is withdrawn at an operator's request (M1 is for edge1, edge2)"},
		},
		{name: "no room at one", edge1: full, edge2: up},
		{name: "room for this one", edge1: full, edge2: others},
		{name: "no room", edge1: down(time.Hour), edge2: full, want: incident.Unreached{Since: now, Why: "edge2 has no room for M1: the router's budget is used up"}},
		{name: "refused", edge1: refuses, edge2: refuses, want: incident.Unreached{Since: now, Why: "the rules of M1 are refused: it overlaps 203.0.113.8/30"}},
		{name: "not known", lost: true, has: []incident.Presence{incident.PresenceUnknown, incident.PresenceUnknown}},
		{name: "one is bypassed", edge1: up, edge2: up, bypassed: true, has: []incident.Presence{incident.HasNone, incident.HasAll}},
		{
			name: "the only one is bypassed", edge1: up, edge2: down(time.Hour), bypassed: true,
			has:  []incident.Presence{incident.HasNone, incident.HasNone},
			want: incident.Unreached{Since: now, Why: "edge1 does not enforce M1: a flowtable"},
		},
	} {
		n1.Speaker = func() wanted.Status {
			if row.lost {
				return wanted.Status{Lost: "the speaker does not answer"}
			}
			row.edge1.Router.Name, row.edge2.Router.Name = "edge1", "edge2"
			return wanted.Status{Sessions: []wanted.SessionStatus{row.edge1, row.edge2}, Out: row.out}
		}
		s, err := New(Config{Cluster: "lab"}, Deps{Controller: n1, Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return now }})
		if err != nil {
			t.Fatal(err)
		}
		if row.bypassed {
			said := &pb.RuleEvidence{Key: delivery.RuleKeyHex(key), State: pb.EvidenceState_EVIDENCE_STATE_REFUSED, Detail: "a flowtable"}
			if err := s.routerCounters.Put("edge1", &pb.ReportEvidenceRequest{Rules: []*pb.RuleEvidence{said}}, s.deps.Elapsed()); err != nil {
				t.Fatal(err)
			}
		}
		for i, want := range row.has {
			if got := s.Deliveries(t.Context(), c.State(), []*record.Mitigation{m})[1][i]; got.Presence != want {
				t.Errorf("%s: Deliveries() = %+v, want presence %d", row.name, got, want)
			}
		}
		if diff := cmp.Diff(row.want, s.Unreached(t.Context(), c.State(), []*record.Mitigation{m})[1]); diff != "" {
			t.Errorf("%s: Unreached() (-want +got):\n%s", row.name, diff)
		}
	}
	for _, name := range []string{"edge1", "edge2"} {
		// Both routers quarantine the rule of M1. That must not affect another mitigation.
		write(&decide.QuarantineRuleRequest{Router: name, Key: key, Said: "3/1"})
	}
	write(&decide.StartRequest{
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.11/32")}, Match: flowspec.Match{Family: flowspec.IPv4}, Action: m.Action, Lifetime: time.Hour,
	})
	second, _ := c.State().Mitigation(2) // for the same routers as M1
	s, err := New(Config{Cluster: "lab"}, Deps{Controller: n1, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for _, both := range [][]*record.Mitigation{{m, second}, {second, m}} {
		if got := s.Unreached(t.Context(), c.State(), both); len(got) != 1 || got[1].Why != "the rules of M1 are quarantined at edge1, edge2" {
			t.Errorf("Unreached() after the quarantine = %+v, want only M1, quarantined at edge1 and edge2", got)
		}
	}

	// A match on length or TCP flags is returned to the detector if edge1 reports it as refused,
	// but not if edge1 has installed it.
	for i, text := range []string{"ipv4 proto tcp len 1400", "ipv4 proto tcp tcp-flags psh+ack"} {
		match, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		target := netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(12 + i)}), 32)
		write(&decide.StartRequest{Targets: []netip.Prefix{target}, Match: match, Action: m.Action, Lifetime: time.Hour})
		doubtful, _ := c.State().Mitigation(record.MitigationID(3 + i))
		for state, want := range map[pb.EvidenceState]int{pb.EvidenceState_EVIDENCE_STATE_REFUSED: 1, pb.EvidenceState_EVIDENCE_STATE_INSTALLED: 0} {
			said := &pb.RuleEvidence{Key: delivery.RuleKeyHex(doubtful.Keys()[0]), State: state}
			if err := s.routerCounters.Put("edge1", &pb.ReportEvidenceRequest{Rules: []*pb.RuleEvidence{said}}, s.deps.Elapsed()); err != nil {
				t.Fatal(err)
			}
			s.recordRefusedMatches(t.Context(), c.State(), []*record.Mitigation{doubtful})
			sent := &pb.Signal{Signatures: []*pb.Signature{{Match: match.String()}}}
			again := s.matchesContradictedByRouters(&attack.Signal{Signatures: []attack.Signature{{Match: match}}}, sent, record.Verdict{Mitigation: doubtful.ID})
			if len(again) != want {
				t.Errorf("matchesContradictedByRouters(%s) with evidence %s = %q, want %d matches", text, state, again, want)
			}
		}
	}
}
