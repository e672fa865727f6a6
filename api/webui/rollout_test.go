package webui

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRolloutFormSetsMode checks that an operator, but no viewer or customer, can switch customers
// between observe and mitigate mode, and that pages show how many customers are in mitigate mode.
func TestRolloutFormSetsMode(t *testing.T) {
	s := newSite(t)
	if err := s.cluster.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "all", Action: &pb.Action{Discard: true}}}})
	collector := &pb.Collector{Name: "north", Started: timestamppb.Now(), LocalMode: "until-live"}
	if err := s.collectors.Report("flows", collector, time.Now()); err != nil {
		t.Fatal(err)
	}
	// The steps run in order. The field live is the number of customers in mitigate mode
	// afterwards.
	for _, step := range []struct {
		name, who, mode string
		customers       []string
		code            int
		live            string
	}{
		{"a viewer", "viewer/vera", "mitigate-all", nil, http.StatusForbidden, "0"},
		{"a customer", "customer/uni-a/carl", "mitigate", []string{"uni-a"}, http.StatusForbidden, "0"},
		{"no selection", "operator/alice", "mitigate", nil, http.StatusConflict, "0"},
		{"one customer", "operator/alice", "mitigate", []string{"uni-a"}, http.StatusSeeOther, "1"},
		{"all back", "operator/alice", "observe-all", []string{"uni-a"}, http.StatusSeeOther, "0"},
	} {
		fields := url.Values{"mode": {step.mode}, "customer": step.customers, "reason": {"trial"}, "state": {step.name}}
		if code, body, _ := s.do(step.who, http.MethodPost, rolloutPath, fields); code != step.code {
			t.Fatalf("%s: POST = %d, want %d; body:\n%s", step.name, code, step.code, body)
		}
		for _, path := range []string{"/", "/routers", "/detection", rolloutPath} {
			_, body, _ := s.do("operator/alice", http.MethodGet, path, nil)
			if !strings.Contains(body, "is on for "+step.live+" of ") || strings.Contains(body, "Observe mode.") != (step.live == "0") {
				t.Errorf("%s: GET %s: want %s live customers, and \"Observe mode.\" only for 0; body:\n%s", step.name, path, step.live, body)
			}
		}
	}
	if code, _, _ := s.do("customer/uni-a/carl", http.MethodGet, rolloutPath, nil); code != http.StatusNotFound {
		t.Errorf("rollout page as a customer: status %d, want 404", code)
	}
}

// TestLinkAttackInObserveModeOffersAccessList checks that for an attack on a link address in
// observe mode, the home page offers an access list instead of a mitigation, because no rule may
// target a link.
func TestLinkAttackInObserveModeOffersAccessList(t *testing.T) {
	s := newSite(t)
	customer, _ := s.cluster.State().Customer("uni-a")
	signal := &attack.Signal{
		Source: "flows", AttackID: "link", Kind: attack.SignalStart, Vector: attack.VectorUDPFlood, Drill: true,
		Targets:    []netip.Prefix{customer.Links[0].Prefix},
		Signatures: []attack.Signature{{Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}}}},
	}
	s.attacks.Add(s.cluster.State(), signal, record.Verdict{Kind: record.Observed}, time.Now(), incident.Facts{ObserveMode: true})
	_, body, _ := s.do("operator/alice", http.MethodGet, "/", nil)
	if !strings.Contains(body, "Signature and access list") || strings.Contains(body, "would discard") || strings.Contains(body, "/start?") {
		t.Errorf("GET /: want \"Signature and access list\", and neither \"would discard\" nor a start link; body:\n%s", body)
	}
}
