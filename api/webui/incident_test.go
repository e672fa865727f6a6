package webui

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webui/signin"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestIncidentPagesFilterAndRespectRoles checks that the incident list can be filtered by target,
// and that an incident's page shows its attacks, the harm to the customer and the false alarm mark
// according to the user's role.
func TestIncidentPagesFilterAndRespectRoles(t *testing.T) {
	const (
		operator = "operator/olga"
		customer = "customer/uni-a/carl"
	)
	s := newSiteAtNewestLevel(t)
	s.reportVector("a", attack.VectorNTPAmplification, "203.0.113.10")
	s.reportVector("b", attack.VectorSYNFlood, "203.0.113.20")
	s.attacks.Tick(s.cluster.State(), true, time.Now())
	page := "/incidents/" + s.attacks.Snapshot()[0].GetId()
	s.submitForm(operator, page, page+"/mark")
	if mark := s.attacks.Snapshot()[0].GetMark(); !mark.GetNotAnAttack() || mark.GetBy() != operator {
		t.Errorf("mark = %v, want not_an_attack by operator/olga", mark)
	}
	// Give the mark a reason with markup, which staff must see escaped and customers not at all.
	s.attacks.Mark(s.attacks.Snapshot()[0].GetId(), &pb.IncidentMark{NotAnAttack: true, Reason: "<i>survey", At: timestamppb.Now()})
	s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Since: timestamppb.Now()}})
	s.attacks.Tick(s.cluster.State(), true, time.Now())
	for _, row := range []struct {
		who, path, text string
		shown           bool
	}{
		{operator, "/incidents", page, true},
		{operator, "/incidents?target=203.0.113.99", page, false},
		{operator, "/incidents?target=nonsense", `class="caution" role="alert"`, true},
		{operator, page, "SYN flood on 203.0.113.20/32", true},
		{operator, page, "its line is full", true},
		{operator, page, "&lt;i&gt;survey", true},
		{customer, page, "SYN flood on 203.0.113.20/32", true},
		{customer, page, "survey", false},
		{"viewer/vera", page, "/mark", false},
	} {
		if code, body, _ := s.do(row.who, http.MethodGet, row.path, nil); code != http.StatusOK || strings.Contains(body, row.text) != row.shown {
			t.Errorf("GET %s as %s = %d, want 200 with %q shown = %v", row.path, row.who, code, row.text, row.shown)
		}
	}
}

// TestHomePageShowsAlarmForHarmWithoutDetectedAttack checks that the home page shows an alarm while
// a customer is harmed, even if no detector reports an attack.
func TestHomePageShowsAlarmForHarmWithoutDetectedAttack(t *testing.T) {
	s := newSite(t)
	for _, target := range []string{"203.0.113.10/32", ""} {
		s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Target: target, Since: timestamppb.Now()}})
		s.attacks.Tick(s.cluster.State(), true, time.Now())
		if code, body, _ := s.do("operator/olga", http.MethodGet, "/", nil); code != http.StatusOK || !strings.Contains(body, `id="hurt"`) {
			t.Errorf("harm with target %q: GET / = %d, want 200 with the alarm id=\"hurt\"; body:\n%s", target, code, body)
		}
	}
}

// TestUnverifiedHarmIsShownAsUncertain checks that if harm to a customer is suspected but not
// measured, the home page says "may be offline" instead of "is harmed".
func TestUnverifiedHarmIsShownAsUncertain(t *testing.T) {
	s := newSite(t)
	s.attacks.SetHarms([]*pb.Harm{{
		Customer: "uni-a", Cause: pb.HarmCause_HARM_CAUSE_UNVERIFIED, Text: "nothing is measured", Target: "203.0.113.10/32", Since: timestamppb.Now(),
	}})
	_, body, _ := s.do("operator/olga", http.MethodGet, "/", nil)
	if !strings.Contains(body, "may be offline") || !strings.Contains(body, "nothing is measured") || strings.Contains(body, "is harmed") {
		t.Errorf("GET /: want \"may be offline\" and \"nothing is measured\", but not \"is harmed\"; body:\n%s", body)
	}
}

// TestHomePageWarnsIfCustomerHarmCheckFails checks that if the check for harm to customers fails,
// the home page warns that harm may go unnoticed, and gives the cause.
func TestHomePageWarnsIfCustomerHarmCheckFails(t *testing.T) {
	s := newSite(t)
	s.attacks.SetHarmCheckFailure("the store is down")
	if _, body, _ := s.do("operator/olga", http.MethodGet, "/", nil); !strings.Contains(body, "may go unnoticed: the store is down") {
		t.Errorf("GET /: want \"may go unnoticed: the store is down\"; body:\n%s", body)
	}
}

// incidentPath records the reported attacks as incidents, and returns the URL path of the first.
func (s *site) incidentPath() string {
	s.attacks.Tick(s.cluster.State(), true, time.Now())
	return "/incidents/" + s.attacks.Snapshot()[0].GetId()
}

// TestIncidentPageCombinesAttacks checks that attack and mitigation URLs redirect to their
// incident's page, which shows all its mitigations and tolerates invalid query parameters. Marking
// a false alarm withdraws only the selected mitigation.
func TestIncidentPageCombinesAttacks(t *testing.T) {
	const operator = "operator/olga"
	s := newSiteAtNewestLevel(t)
	// The policy starts M1 and M2 for two attacks on uni-a, which form one incident.
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "all", Action: &pb.Action{Discard: true}}}})
	s.reportVector("a", attack.VectorNTPAmplification, "203.0.113.10")
	s.reportVector("b", attack.VectorNTPAmplification, "203.0.113.200")
	// The attack has no incident yet.
	s.checkPage(operator, "/attack?target=203.0.113.10", "Checking", "Withdraw M1")
	page := s.incidentPath()
	for _, old := range []string{"/attack?target=203.0.113.10", "/attack?mitigation=M2", "/attacks/M1"} {
		for _, who := range []string{operator, "customer/uni-a/carl"} {
			if _, _, to := s.do(who, http.MethodGet, old, nil); !strings.HasPrefix(to, page+"?") {
				t.Errorf("GET %s as %s redirects to %q, want %s with a query", old, who, to, page)
			}
		}
	}
	for _, query := range []string{"", "?range=5m&attack=1&rule=M1", "?range=-1h&attack=99&rule=%3Cb%3E", "?attack=-1&rule=M99"} {
		_, body, _ := s.do(operator, http.MethodGet, page+query, nil)
		checkText(t, body, "Checking", "Withdraw M1", "Withdraw M2", "Offered: NTP amplification", "No probes measured", "!"+scriptMarkup)
		if n := strings.Count(body, "Not an attack"); n != 1 {
			t.Errorf("query %q: got %d false alarm buttons, want 1", query, n)
		}
	}

	if code, _, _ := s.do(operator, http.MethodPost, page+"/mark", url.Values{"withdraw": {"yes"}}); code != http.StatusConflict {
		t.Errorf("false alarm without a selected rule: status %d, want 409", code)
	}
	s.do(operator, http.MethodPost, page+"/mark", url.Values{"withdraw": {"yes"}, "rule": {"M2"}})
	if s.mitigation("M1").GetPhase() != "active" || !s.mitigation("M2").GetFalseAlarm() {
		t.Errorf("M1 phase = %s, M2 false alarm = %v; want active, true", s.mitigation("M1").GetPhase(), s.mitigation("M2").GetFalseAlarm())
	}
	// Without a leader, the page must not show the last known status.
	s.cluster.Lead("")
	s.checkPage(operator, page, "Attack status is unknown", "!Checking")
}

// TestChartShowsAllSeriesInTheTimeRange checks that the chart of an incident combines the vectors,
// the delivered traffic, the capacity and the probe loss, and that its scale and legend fit the
// selected time range.
func TestChartShowsAllSeriesInTheTimeRange(t *testing.T) {
	began := timestamppb.New(time.Unix(1800, 0))
	// Each series has an early and a late point of 10 minutes each.
	series := func(name string, early, late float64) *pb.Series {
		points := []*pb.TrafficPoint{{Arrives: &early}, {Arrives: &late}}
		return &pb.Series{Name: name, Chart: &pb.GetTrafficResponse{Start: began, Step: durationpb.New(10 * time.Minute), Points: points}}
	}
	in := &pb.Incident{
		Began: began, Vectors: []string{"syn_flood", "dns_amplification"}, Assessment: &pb.Assessment{Line: &pb.Line{CapacityBitsPerSecond: 1e9}},
		Series: []*pb.Series{
			series("delivered", 1e9, 1e8), series("offered/dns_amplification", 5e9, 0), series("offered/syn_flood", 3e9, 2e9), series("probe_loss", 0.6, 0),
		},
	}
	always := []string{"Offered: SYN flood", "Offered: DNS amplification", "Delivered: all traffic", "Capacity: 1Gbps"}
	started := &attackView{M: &pb.Mitigation{Id: "M1", History: []*pb.Event{{At: began, What: "started"}}}}
	// The vectors are stacked, so the scale is 5 + 3 = 8 Gbit/s for the whole incident, and 2
	// Gbit/s for the last 5 minutes. A label with the prefix "!" must be absent, and keys is the
	// legend.
	for _, row := range []struct {
		length       string
		labels, keys []string
	}{
		{"all", []string{"8Gbps", "M1 started"}, slices.Concat(always, []string{"Probe loss, up to 60 %"})},
		{"5m", []string{"2Gbps", "!8Gbps", "!M1"}, always},
	} {
		chart := (&incidentView{Incident: in, Rules: []*attackView{started}, query: url.Values{"range": {row.length}}}).Chart()
		checkText(t, pageText(string(chart.Draw())), row.labels...)
		var keys []string
		for _, key := range chart.Keys() {
			keys = append(keys, key.Text)
		}
		if diff := cmp.Diff(row.keys, keys); diff != "" {
			t.Errorf("legend for the range %s (-want +got):\n%s", row.length, diff)
		}
	}
}

// reportWithProposal reports an attack that gets no automatic rule, but has a prepared one.
func (s *site) reportWithProposal(seq uint64, match string) {
	s.t.Helper()
	m, err := flowspec.ParseMatch("ipv4 " + match)
	if err != nil {
		s.t.Fatal(err)
	}
	s.signal(attack.Signal{
		Source: "flowmon", AttackID: "a", Seq: seq, Kind: attack.SignalStart, Vector: attack.VectorUDPFlood, BitsPerSecond: 2e9,
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}, Inseparable: true,
		Proposal: &attack.Proposal{Matches: []flowspec.Match{m}, DeliveredWith: 0.83, DeliveredWithout: 0.2},
	})
}

// TestIncidentPagePreviewsAndStartsProposedRule checks that the incident page previews the prepared
// rule above a form that starts it, and then says that it has started.
func TestIncidentPagePreviewsAndStartsProposedRule(t *testing.T) {
	const operator = "operator/olga"
	const rule = "dst 203.0.113.10/32 proto udp sport 123 => discard"
	s := newSiteAtNewestLevel(t)
	s.reportWithProposal(1, "proto udp sport 123")
	page := s.incidentPath()
	s.checkPage("viewer/vera", page, "Prepared rule", "!Start the prepared rule")
	s.checkPage(operator, page, "!has started")
	// The rule and the proposal's DeliveredWith of 0.83 must appear above the submitted form.
	next := s.submitForm(operator, page, "/start", rule, "83 %")
	if got := s.mitigation("M1").GetRules(); !cmp.Equal(got, []string{rule}) {
		t.Errorf("rules of M1 = %q, want the previewed rule %q", got, rule)
	}
	_, _, to := s.do(operator, http.MethodGet, next, nil)
	s.checkPage(operator, to, "M1 has started: discard for 203.0.113.10", "!Start the prepared rule")
}

// TestRuleRevisedAfterPreviewNeedsNewConfirmation checks that live updates leave the previewed rule
// alone, and that a tap after a revision starts nothing, but shows the revised rule for
// confirmation.
func TestRuleRevisedAfterPreviewNeedsNewConfirmation(t *testing.T) {
	const operator = "operator/olga"
	const revised = "dst 203.0.113.10/32 proto udp sport 53 => discard"
	s := newSiteAtNewestLevel(t)
	s.reportWithProposal(1, "proto udp sport 123")
	_, body, _ := s.do(operator, http.MethodGet, s.incidentPath(), nil)
	// The attribute hx-morph-skip keeps live updates from changing the section.
	if !regexp.MustCompile(`<section id="remedy"[^>]* hx-morph-skip>`).MatchString(body) {
		t.Errorf("the remedy lacks the attribute hx-morph-skip; body:\n%s", body)
	}
	// Keep the form for port 123, and submit it after the detector has changed the rule to port 53.
	_, form, _ := strings.Cut(body, `method="post" action="/start"`)
	s.reportWithProposal(2, "proto udp sport 53")
	_, _, again := s.do(operator, http.MethodPost, "/start", formFields(form))
	if n := s.cluster.State().ActiveCount(); n != 0 {
		t.Fatalf("the outdated form started %d mitigations, want 0", n)
	}
	s.submitForm(operator, again, "/start", "Nothing was started: the detector has revised the rule", revised)
	if got := s.mitigation("M1").GetRules(); !cmp.Equal(got, []string{revised}) {
		t.Errorf("rules of M1 = %q, want the revised rule %q", got, revised)
	}
}

// hungLeader is a mitigation client whose previews get no response.
type hungLeader struct{ pb.MitigationServiceClient }

func (hungLeader) Preview(ctx context.Context, _ *pb.PreviewRequest, _ ...grpc.CallOption) (*pb.PreviewResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestPreviewDoesNotWaitForHungLeader checks that an incident page soon does without the preview.
func TestPreviewDoesNotWaitForHungLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), pageTimeout)
		defer cancel()
		began := time.Now()
		got := previewPreparedRule(ctx, &API{Mitigations: hungLeader{}}, &pb.Attack{Targets: []string{"203.0.113.10/32"}})
		if took := time.Since(began); got != nil || took > 2*time.Second {
			t.Errorf("previewPreparedRule() = %v after %s, want nil after at most 2s", got, took)
		}
	})
}

// TestIncidentPageWorksWithoutLeader checks that the page still shows the incident and its prepared
// rule, but no form that could not be submitted.
func TestIncidentPageWorksWithoutLeader(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	s.reportWithProposal(1, "proto udp sport 123")
	page := s.incidentPath()
	s.cluster.Lead("")
	s.checkPage("operator/olga", page, "n1 has no leader", "Prepared rule", "proto udp sport 123", "!Details, or edit the rule")
}

// fixedRules is a rule client that returns one fixed rule from ListRules.
type fixedRules struct {
	pb.RuleServiceClient
	rule *pb.Rule
}

func (f fixedRules) ListRules(context.Context, *pb.ListRulesRequest, ...grpc.CallOption) (*pb.ListRulesResponse, error) {
	return &pb.ListRulesResponse{Rules: []*pb.Rule{f.rule}}, nil
}

// apiWithRule returns an operator's API for which edge1 has a rule in the given states.
func apiWithRule(state pb.RuleState, evidence pb.EvidenceState) *API {
	return &API{User: signin.User{Identity: auth.Identity{Role: auth.Operator}}, Rules: fixedRules{rule: &pb.Rule{
		Sessions: []*pb.RuleOnSession{{Router: "edge1", State: state}}, Evidence: []*pb.RouterEvidence{{Router: "edge1", State: evidence}},
	}}}
}

// TestRuleIsShownAsStartedOnlyIfRouterHasIt checks that the page says "has started", and hides the
// next step, only if a router has the rule.
func TestRuleIsShownAsStartedOnlyIfRouterHasIt(t *testing.T) {
	const noReport = pb.EvidenceState_EVIDENCE_STATE_UNKNOWN
	s := newSite(t)
	now := time.Unix(3600, 0)
	m := &pb.Mitigation{Id: "M1", Phase: "active", Created: timestamppb.New(now), Rules: []string{"dst 203.0.113.10/32 => discard"}}
	for name, api := range map[string]*API{
		"no session":       apiWithRule(pb.RuleState_RULE_STATE_NO_SESSION, noReport),
		"over budget":      apiWithRule(pb.RuleState_RULE_STATE_OVER_BUDGET, noReport),
		"sent but refused": apiWithRule(pb.RuleState_RULE_STATE_SENT, pb.EvidenceState_EVIDENCE_STATE_REFUSED),
	} {
		t.Run(name, func(t *testing.T) {
			v := &incidentView{
				Incident: &pb.Incident{}, Lead: &pb.Attack{Assessment: &pb.Assessment{Action: "suggest_rule"}},
				Step: &actionButton{Text: "Suggest rules"}, Rules: []*attackView{{M: m}},
			}
			v.confirmStart(t.Context(), api, now)
			v.Rules = nil
			var b strings.Builder
			if err := s.desk.pages["GET /incidents/{id}"].template.ExecuteTemplate(&b, "frame", &frame{User: api.User, At: now, Page: v}); err != nil {
				t.Fatal(err)
			}
			checkText(t, pageText(b.String()), "is accepted, but no router is known to have it yet", "Suggest rules", "!has started")
		})
	}
}

// TestIncidentPageConfirmsOnlyRecentManualStart checks that the page confirms only a mitigation
// that a person has just started, and asks for no further rule during that time.
func TestIncidentPageConfirmsOnlyRecentManualStart(t *testing.T) {
	now := time.Unix(3600, 0)
	recently := timestamppb.New(now.Add(-time.Second))
	earlier := timestamppb.New(now.Add(-confirmationPeriod))
	for _, row := range []struct {
		name      string
		m         *pb.Mitigation
		confirmed bool
	}{
		{"manual", &pb.Mitigation{Phase: "active", Created: recently}, true},
		{"approved", &pb.Mitigation{Phase: "active", Policy: "p", Created: earlier, ApprovedAt: recently}, true},
		{"older", &pb.Mitigation{Phase: "active", Created: earlier}, false},
		{"automatic", &pb.Mitigation{Phase: "active", Policy: "p", Created: recently}, false},
		{"awaiting approval", &pb.Mitigation{Phase: "pending", Created: recently}, false},
	} {
		row.m.Rules = []string{"dst 203.0.113.10/32 => discard"}
		v := &incidentView{Lead: &pb.Attack{Assessment: &pb.Assessment{Action: "suggest_rule"}}, Step: &actionButton{}, Rules: []*attackView{{M: row.m}}}
		v.confirmStart(t.Context(), apiWithRule(pb.RuleState_RULE_STATE_SENT, pb.EvidenceState_EVIDENCE_STATE_UNKNOWN), now)
		if (v.Started != nil) != row.confirmed || (v.Step == nil) != row.confirmed {
			t.Errorf("%s: Started = %v, Step = %v; want a confirmation in place of the step = %t", row.name, v.Started, v.Step, row.confirmed)
		}
	}
}

// TestStartedRuleIsNotOfferedAgain checks that the page ignores outdated advice to start a prepared
// rule, but keeps that step while a rule is still prepared.
func TestStartedRuleIsNotOfferedAgain(t *testing.T) {
	now := time.Unix(3600, 0)
	m := &pb.Mitigation{Phase: "active", Created: timestamppb.New(now), Rules: []string{"dst 203.0.113.10/32 => discard"}}
	for _, prepared := range []*pb.StartRequest{nil, {}} {
		lead := &pb.Attack{Prepared: prepared, Assessment: &pb.Assessment{Action: "start_rule"}}
		v := &incidentView{Lead: lead, Step: &actionButton{}, Rules: []*attackView{{M: m}}}
		v.confirmStart(t.Context(), apiWithRule(pb.RuleState_RULE_STATE_SENT, pb.EvidenceState_EVIDENCE_STATE_UNKNOWN), now)
		if want := prepared != nil; (v.Step != nil) != want {
			t.Errorf("with a prepared rule = %t: Step = %v, want a step = %t", want, v.Step, want)
		}
	}
}

// TestEachStatusHasCSSClass checks that the style sheet has a class for each of the five statuses.
func TestEachStatusHasCSSClass(t *testing.T) {
	styles, err := staticFS.ReadFile("static/desk.css")
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, code := range []string{incident.NeedsYou, incident.Protected, incident.Checking, incident.Watching, incident.Over} {
		class := statusBadge(code).Class
		if seen[class] || !strings.Contains(string(styles), ".s."+class) {
			t.Errorf("status %s has the class %q, want a class of its own that desk.css defines", code, class)
		}
		seen[class] = true
	}
}

// TestIncidentPageOmitsStatisticsWithoutValue checks that an incident page lists no figure without
// a value.
func TestIncidentPageOmitsStatisticsWithoutValue(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "all", Action: &pb.Action{Discard: true}}}})
	s.reportVector("a", attack.VectorNTPAmplification, "203.0.113.10")
	// The site has no flow store, so both figures are unknown. One sentence must say so instead.
	s.checkPage("operator/olga", s.incidentPath(), "Unknown: the stopped share and the loss of legitimate traffic", "!Stopped unknown", "!lost unknown")
}

// TestCollateralLossIsShownAsUnknownWhileAttackHarms checks that while an attack harms a customer,
// the loss of legitimate traffic is shown as unknown, even if the latest estimate is zero.
func TestCollateralLossIsShownAsUnknownWhileAttackHarms(t *testing.T) {
	betweenPulses := &pb.Effect{Health: "online", LegitimateLostShare: new(0.0)}
	a := &pb.Attack{Status: "needs_you", Assessment: &pb.Assessment{Reason: "harmed"}, Effect: betweenPulses}
	if got := sumAttacks(a).Lost(); got != unknown {
		t.Errorf("Lost() = %s, want %s", got, unknown)
	}
}

// TestIncidentHasItsOwnReport checks that an incident's page links to its report, which staff and the
// customer can read and download, and that a marked incident offers no evidence.
func TestIncidentHasItsOwnReport(t *testing.T) {
	const operator = "operator/olga"
	s := newSiteAtNewestLevel(t)
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "all", Action: &pb.Action{Discard: true}}}})
	s.reportVector("a", attack.VectorNTPAmplification, "203.0.113.10")
	page := s.incidentPath()
	s.checkPage(operator, page, "Report on this incident", "Download the report", "Evidence as CSV")
	s.checkPage(operator, "/reports", "The last 24 hours")
	s.checkPage(operator, "/report?days=1&customer=", "Minutes of harm")
	for _, who := range []string{operator, "customer/uni-a/carl"} {
		for _, query := range []string{"", "?download=1"} {
			s.checkPage(who, page+"/report"+query, s.attacks.Snapshot()[0].GetId(), "Time to mitigate", "Timeline", "Mitigations in detail", "M1")
		}
	}
	if code, _, _ := s.do(operator, http.MethodGet, page+"/report?customer=other", nil); code != http.StatusNotFound {
		t.Errorf("another customer's version of the report: status %d, want 404", code)
	}
	s.attacks.Mark(s.attacks.Snapshot()[0].GetId(), &pb.IncidentMark{NotAnAttack: true, Reason: "a survey", At: timestamppb.Now()})
	s.checkPage(operator, page, "!Evidence as CSV")
	s.checkPage(operator, page+"/report", "a survey")
	s.checkPage("customer/uni-a/carl", page+"/report", "!a survey")
}
