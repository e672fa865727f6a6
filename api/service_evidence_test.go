package api_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRouterCountersAreSharedAndExpire checks that the rule counters that a router reports to one
// node are shown by the other nodes under the router's name, that newer reports replace older ones,
// and that reports expire.
func TestRouterCountersAreSharedAndExpire(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	m := startMitigation(t, l.dial("n1", auth.Operator, "alice"), "203.0.113.77")
	rules := pb.NewRuleServiceClient(l.dial("n1", auth.Viewer, "v"))
	show := func() *pb.Rule {
		t.Helper()
		r, err := rules.ListRules(t.Context(), &pb.ListRulesRequest{})
		if err != nil || len(r.GetRules()) != 1 {
			t.Fatalf("ListRules() = %v, %v; want 1 rule", r.GetRules(), err)
		}
		return r.GetRules()[0]
	}
	// The function words checks the summary that n1 shows of what the routers report on the rule.
	words := func(want string) {
		t.Helper()
		if got := show().GetRouterEvidence(); got != want {
			t.Errorf("router_evidence = %q, want %q", got, want)
		}
	}
	const unknown = "unknown: FlowSpec sessions do not report whether a router installed the rule"
	words(unknown)

	report := func(node, router string, said ...*pb.RuleEvidence) error {
		_, err := pb.NewEvidenceServiceClient(l.dial(node, auth.Router, router)).ReportEvidence(t.Context(), &pb.ReportEvidenceRequest{Rules: said})
		return err
	}
	said := func(s pb.EvidenceState) *pb.RuleEvidence {
		return &pb.RuleEvidence{Key: show().GetKey(), State: s, Packets: 7, Bytes: 700, DiscardedPackets: 7, SinceHit: durationpb.New(2 * time.Second)}
	}
	// The router edge1 reports to n2 that the rule has hits, and edge2 never reports.
	if err := report("n2", "edge1", said(pb.EvidenceState_EVIDENCE_STATE_HITTING)); err != nil {
		t.Fatal(err)
	}
	words("edge1 hitting, edge2 unknown")
	e := show().GetEvidence()
	if len(e) != 2 || e[0].GetPackets() != 7 || e[0].GetLastHit().AsTime().After(labStart.Add(-2*time.Second)) || e[1].GetReported() != nil {
		t.Errorf("evidence = %v, want 7 packets and a last hit at least 2s ago for edge1, and no report for edge2", e)
	}
	got, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "w")).Get(t.Context(), &pb.GetRequest{Id: m.GetId(), WithEvidence: true})
	if err != nil || len(got.GetEvidence()) != 1 || got.GetEvidence()[0].GetRouters()[0].GetState() != pb.EvidenceState_EVIDENCE_STATE_HITTING {
		t.Errorf("evidence of the mitigation = %v, %v; want one rule with state HITTING", got.GetEvidence(), err)
	}

	// The newest report counts, whichever node received it. A rule that it omits is absent from the
	// router.
	if err := report("n1", "edge1"); err != nil {
		t.Fatal(err)
	}
	words("edge1 absent, edge2 unknown")

	// A rule's state is unknown if an incomplete report omits it, or if the router reports it as
	// unknown.
	unsure := said(pb.EvidenceState_EVIDENCE_STATE_UNKNOWN)
	unsure.Detail = "a truncated name"
	for detail, req := range map[string]*pb.ReportEvidenceRequest{
		"half a walk": {Incomplete: "half a walk"}, unsure.GetDetail(): {Rules: []*pb.RuleEvidence{unsure}},
	} {
		l.elapsedOffset.Add(int64(time.Second))
		if _, err := pb.NewEvidenceServiceClient(l.dial("n2", auth.Router, "edge1")).ReportEvidence(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		words("edge1 unknown, edge2 unknown")
		if e := show().GetEvidence(); e[0].GetDetail() != detail || e[0].GetReported() == nil || e[0].GetPackets() != 0 || e[1].GetDetail() != "" {
			t.Errorf("evidence = %v, want a report from edge1 alone, with no packets and the detail %q", e, detail)
		}
		peers, err := rules.ListPeers(t.Context(), &pb.ListPeersRequest{})
		if s := peers.GetCounterSources(); err != nil || len(s) != 1 || s[0].GetRouter() != "edge1" || s[0].GetNode() != "n2" || s[0].GetState() != "incomplete" {
			t.Errorf("counter sources = %v, %v; want edge1 at n2 with state incomplete", s, err)
		}
	}
	// After 31 s, all reports have expired.
	l.elapsedOffset.Add(int64(31 * time.Second))
	words(unknown)
}

// TestReportEvidenceRejectsInvalidReports checks that a router's report is rejected if the router
// has no document, or if a rule has an invalid key, state or time since the last hit.
func TestReportEvidenceRejectsInvalidReports(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	good := &pb.RuleEvidence{Key: "01", State: pb.EvidenceState_EVIDENCE_STATE_INSTALLED}
	tests := []struct {
		name, router string
		said         *pb.RuleEvidence
		code         codes.Code
		text         string
	}{
		{"a router without a document", "edge9", good, codes.NotFound, `there is no router "edge9"; known routers: edge1, edge2`},
		{"no key", "edge1", &pb.RuleEvidence{Key: "dst", State: good.GetState()}, codes.InvalidArgument, "rules[0].key"},
		{"absent", "edge1", &pb.RuleEvidence{Key: "01", State: pb.EvidenceState_EVIDENCE_STATE_ABSENT}, codes.InvalidArgument, "rules[0].state"},
		{"negative since_hit", "edge1", &pb.RuleEvidence{Key: "01", State: good.GetState(), SinceHit: durationpb.New(-1)}, codes.InvalidArgument, "rules[0].since_hit"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := pb.NewEvidenceServiceClient(l.dial("n1", auth.Router, tt.router)).ReportEvidence(t.Context(), &pb.ReportEvidenceRequest{Rules: []*pb.RuleEvidence{tt.said}})
			if status.Code(err) != tt.code || !strings.Contains(status.Convert(err).Message(), tt.text) {
				t.Errorf("ReportEvidence() error = %v, want %v with %q", err, tt.code, tt.text)
			}
		})
	}
}
