package webui

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (s *site) mitigation(id string) *pb.Mitigation {
	s.t.Helper()
	m, err := s.api.Mitigations.Get(s.t.Context(), &pb.GetRequest{Id: id})
	if err != nil {
		s.t.Fatal(err)
	}
	return m.GetMitigation()
}

// TestMitigationFormConvertsChoiceToAPIAction checks that each choice of action in the mitigation
// form is converted to the matching API action, and that the choice "policy" yields none.
func TestMitigationFormConvertsChoiceToAPIAction(t *testing.T) {
	for query, want := range map[string]*pb.Action{
		"do=rate&rate=5kpps":             {Rate: "5kpps"},
		"do=discard&rate=5kpps":          {Discard: true},
		"do=scrubber&scrubber=dc1":       {Scrubber: "dc1"},
		"do=rtbh":                        {Rtbh: true},
		"do=redirect&redirect=65001:666": {Redirect: "65001:666"},
		"do=redirect&redirect=192.0.2.9": {RedirectIp: "192.0.2.9"},
		"do=copy&copy=192.0.2.9":         {RedirectIp: "192.0.2.9", Copy: true},
		"do=mark&mark=cs1":               {Mark: "cs1"},
		"do=upstream&upstream=transit-a": {Upstream: "transit-a"},
		"do=policy&vector=syn_flood":     nil,
	} {
		q, _ := url.ParseQuery(query)
		o, _ := parseMitigationForm(t.Context(), nil, "", q)
		got, err := o.selectedAction()
		if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" || err != nil {
			t.Errorf("selectedAction() for %s: error = %v, want nil; action (-want +got):\n%s", query, err, diff)
		}
	}
}

// TestStartFormRejectsInvalidInput checks that the start page explains an invalid lifetime, action,
// vector or router group instead of showing a preview.
func TestStartFormRejectsInvalidInput(t *testing.T) {
	s := newSite(t)
	// Each query maps to a part of the expected explanation.
	for query, want := range map[string]string{
		"life=soon": "soon", "life=0s": "greater than 0", "life=400d": "lifetime",
		"do=explode": "not a valid choice", "do=policy": "Specify a vector",
		"do=redirect": "route target", "do=redirect&redirect=x": "not a valid route target", "vector=syn_flod": "syn_flood", "groups=nowhere": "nowhere",
	} {
		s.checkPage("operator/olga", "/start?target=203.0.113.9&"+query, "This mitigation cannot be started", want)
	}
}

// TestPagesShowSharedRateLimit checks that when several rules share a rate limit, pages show the
// total limit and not each rule's share.
func TestPagesShowSharedRateLimit(t *testing.T) {
	s := newSite(t)
	// The /24 contains a link, which is exempt, so the mitigation needs several rules.
	const order = "/start?target=203.0.113.0/24&vector=dns_amplification&rate=800Mbps&life=47m&reason=x"
	s.checkPage("customer/uni-a/carl", order, "800Mbps", "for 47 min", "!0 routers", "!Redirect")
	s.submitForm("operator/olga", order, "/start")
	if m := s.mitigation("M1"); m.GetLifetime().AsDuration() != 47*time.Minute || len(m.GetRules()) < 2 {
		t.Fatalf("M1 = %v, want a lifetime of 47m and at least 2 rules", m)
	}
	for _, path := range []string{order, "/", "/attacks/M1", "/attacks/M1/change", "/customers/uni-a"} {
		_, body, _ := s.do("customer/uni-a/carl", http.MethodGet, path, nil)
		checkText(t, pageText(body), "800Mbps")
		for _, rate := range regexp.MustCompile(`[0-9.]+[kMG]bps`).FindAllString(pageText(body), -1) {
			if rate != "800Mbps" {
				t.Errorf("GET %s shows the rate %s, want only 800Mbps", path, rate)
			}
		}
	}
}

// TestChangeFormExtendsOrReplacesMitigation checks that the change form extends a mitigation in
// place, and replaces it with a new one if the action, match or target changes.
func TestChangeFormExtendsOrReplacesMitigation(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp sport 53", &pb.Action{Rate: "50Mbps"})
	s.checkPage("operator/olga", "/attacks/M1/change", "Edit a field", "Keep: rate 50Mbps")
	s.checkPage("viewer/vera", "/attacks/M1/change?do=discard", "Changing this mitigation requires role admin or operator")
	// Each step submits the form of mitigation id with the query. The field next is the resulting
	// mitigation, and rule is its only rule. The lifetime of 3h from the first step must carry
	// over.
	for _, step := range []struct{ id, query, next, rule string }{
		{"M1", "do=keep&vector=keep&life=3h", "M1", "dst 203.0.113.9/32 proto udp sport 53 => rate 50Mbps"},
		{"M1", "do=discard&vector=keep", "M2", "dst 203.0.113.9/32 proto udp sport 53 => discard"},
		{"M2", "do=keep&vector=keep&match=proto+udp+sport+123", "M3", "dst 203.0.113.9/32 proto udp sport 123 => discard"},
		{"M3", "do=keep&vector=keep&target=203.0.113.8/31", "M4", "dst 203.0.113.8/31 proto udp sport 123 => discard"},
		{"M4", "do=rate&rate=1Gbps&vector=", "M5", "dst 203.0.113.8/31 => rate 1Gbps"},
	} {
		path := "/attacks/" + step.id + "/change"
		if to := s.submitForm("operator/olga", path+"?reason=test&"+step.query, path); to != "/attacks/"+step.next {
			t.Fatalf("change %s redirects to %s, want /attacks/%s", step.query, to, step.next)
		}
		m := s.mitigation(step.next)
		if !cmp.Equal(m.GetRules(), []string{step.rule}) || time.Until(utcTime(m.GetExpires())) < 2*time.Hour || s.cluster.State().ActiveCount() != 1 {
			t.Errorf("after %s: got %v, want it to be the only active mitigation, with rule %q and at least 2h left", step.query, m, step.rule)
		}
	}
	s.checkPage("operator/olga", "/attacks/M1/change?do=rtbh", "This change is not possible")
}

// TestApprovalPagesShowPreviewWarnings checks that an approver sees the preview's warnings on both
// pages that have an approve button.
func TestApprovalPagesShowPreviewWarnings(t *testing.T) {
	for vector, warning := range map[attack.Vector]string{attack.VectorACKFlood: "cuts all connections", attack.VectorSYNFlood: "every new TCP connection"} {
		s := newSite(t)
		s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "ask", Mode: "approve", Action: &pb.Action{Discard: true}}}})
		s.reportVector("a", vector, "203.0.113.9")
		s.checkPage("approver/amir", "/start?do=discard&target=203.0.113.10&vector="+string(vector), warning)
		s.checkPage("approver/amir", "/approvals", warning)
		s.submitForm("approver/amir", "/", "/approvals/M1/approve", warning)
	}
}

// TestStaleApprovalFormIsRejected checks that a form from an earlier request cannot approve a later
// request for the same mitigation. It also checks that the description of a long plan is truncated.
func TestStaleApprovalFormIsRejected(t *testing.T) {
	s := newSite(t)
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "ask", Mode: "approve", Action: &pb.Action{Discard: true}}}})
	s.report("a", "203.0.113.9")
	// The state "M1@earlier" does not identify the request that is now pending.
	for _, button := range []string{"approve", "break-glass"} {
		_, body, _ := s.do("admin/root", http.MethodPost, "/approvals/M1/"+button, url.Values{"state": {"M1@earlier"}, "reason": {"x"}})
		if checkText(t, pageText(body), "The request was refused", "has changed since the page was loaded"); s.mitigation("M1").GetPhase() != "pending" {
			t.Fatalf("after a stale %s form: M1 is not pending, want it pending", button)
		}
	}
	// Only the first 50 differences are described.
	if got := describeApplyPlan(&pb.Plan{Differences: make([]*pb.Difference, 53)}); !strings.HasPrefix(got[len(got)-1], "3 more differences") {
		t.Errorf("last sentence for 53 differences = %q, want the prefix \"3 more differences\"", got[len(got)-1])
	}
}

// TestEditAfterPreviewStartsNothing checks that a form whose field was edited after the preview
// leads to a new preview, and that the rule in the fields starts only from there.
func TestEditAfterPreviewStartsNothing(t *testing.T) {
	const operator = "operator/olga"
	for _, tc := range []struct {
		field, value, rule string
		life               time.Duration
	}{
		{"match", "proto udp sport 123", "dst 203.0.113.46/32 proto udp sport 123 => discard", time.Hour},
		{"target", "203.0.113.51", "dst 203.0.113.51/32 => discard", time.Hour},
		{"do", "rate", "dst 203.0.113.46/32 => rate 60Mbps", time.Hour},
		{"life", "3h", "dst 203.0.113.46/32 => discard", 3 * time.Hour},
	} {
		t.Run(tc.field, func(t *testing.T) {
			s := newSite(t)
			fields := s.loadForm(operator, "/start?target=203.0.113.46&do=discard&life=1h&reason=flood", "/start")
			for name, values := range fields {
				if len(values) > 1 {
					t.Errorf("the form has %d fields named %q, want 1", len(values), name)
				}
			}
			fields.Set(tc.field, tc.value)
			_, _, again := s.do(operator, http.MethodPost, "/start", fields)
			if n := s.cluster.State().ActiveCount(); n != 0 {
				t.Fatalf("the edited form started %d mitigations, want 0", n)
			}
			s.submitForm(operator, again, "/start", "Nothing was started yet", tc.rule)
			if m := s.mitigation("M1"); !cmp.Equal(m.GetRules(), []string{tc.rule}) || m.GetLifetime().AsDuration() != tc.life {
				t.Errorf("M1 = %v, want the rule %q for %s", m, tc.rule, tc.life)
			}
		})
	}
}

// TestPreviewButtonStartsNothing checks that the button that Enter presses only previews.
func TestPreviewButtonStartsNothing(t *testing.T) {
	s := newSite(t)
	fields := s.loadForm("operator/olga", "/start?target=203.0.113.46&do=discard&reason=flood", "/start")
	fields.Set("preview", "")
	_, _, to := s.do("operator/olga", http.MethodPost, "/start", fields)
	if n := s.cluster.State().ActiveCount(); n != 0 || !strings.Contains(to, "reason=flood") {
		t.Errorf("Preview started %d mitigations and led to %s, want 0 and the filled form", n, to)
	}
}

// TestEmptiedFieldGetsNoDefault checks that a rate or target that the user has deleted is not
// replaced by a value that the form does not show.
func TestEmptiedFieldGetsNoDefault(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	s.checkPage("operator/olga", "/start?target=203.0.113.46&do=rate&rate=", "cannot be started")
	s.checkPage("operator/olga", "/attacks/M1/change?target=&life=3h", "not possible")
}

// TestApprovalOfOtherRulesIsRejected checks that a request is not approved if its rules have changed
// since the approver saw them.
func TestApprovalOfOtherRulesIsRejected(t *testing.T) {
	s := newSite(t)
	s.apply(&pb.Document{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", ApprovalAddresses: new(uint32(1))}}})
	s.start("203.0.113.32/28", "proto udp", &pb.Action{Discard: true})
	fields := s.loadForm("approver/amir", "/approvals", "/approvals/M1/approve")
	links := []*pb.Link{{Prefix: "203.0.113.4/30", Pe: "pe1"}, {Prefix: "203.0.113.36/30", Pe: "pe1"}}
	s.apply(&pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "uni-a", Official: []string{"203.0.113.0/24"}, Links: links}}})
	_, body, _ := s.do("approver/amir", http.MethodPost, "/approvals/M1/approve", fields)
	checkText(t, pageText(body), "has changed since the page was loaded")
	s.submitForm("approver/amir", "/approvals", "/approvals/M1/approve", "203.0.113.40/29")
}
