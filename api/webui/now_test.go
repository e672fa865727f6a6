package webui

import (
	"context"
	"crypto/rand"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// pageText returns the text of a page without markup and with normalized whitespace.
func pageText(page string) string {
	text := html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(page, " "))
	return strings.Join(strings.Fields(text), " ")
}

// checkText checks that the text contains each of the given phrases. A phrase with the prefix "!"
// must be absent instead.
func checkText(t testing.TB, text string, words ...string) {
	t.Helper()
	checkTextOf(t, "page", text, words...)
}

// checkTextOf is like checkText, and names the source of the text in a failure.
func checkTextOf(t testing.TB, source, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if not, ok := strings.CutPrefix(w, "!"); strings.Contains(text, not) == ok {
			t.Errorf("%s: text contains %q = %v, want %v; text: %s", source, not, ok, !ok, text)
		}
	}
}

// checkPage requests a page as the given user, and checks its text like checkText.
func (s *site) checkPage(who, path string, words ...string) {
	s.t.Helper()
	code, body, _ := s.do(who, http.MethodGet, path, nil)
	if code >= http.StatusInternalServerError || body == "" {
		// Otherwise the checks for absent words would pass trivially.
		s.t.Errorf("GET %s as %s = %d, want a status below 500 and a body", path, who, code)
	}
	checkTextOf(s.t, "GET "+path+" as "+who, pageText(body), words...)
}

func (s *site) apply(docs ...*pb.Document) {
	s.t.Helper()
	if _, err := s.api.Inventory.Apply(s.t.Context(), &pb.ApplyRequest{RequestId: rand.Text(), Reason: "test", Documents: docs}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) start(target, match string, a *pb.Action) {
	s.t.Helper()
	if _, err := s.api.Mitigations.Start(s.t.Context(), &pb.StartRequest{RequestId: rand.Text(), Reason: "test", Targets: []string{target}, Match: match, Action: a}); err != nil {
		s.t.Fatal(err)
	}
}

// fixedAttackList is a traffic client that returns a fixed list from ListAttacks, instead of
// estimates from a flow store.
type fixedAttackList struct {
	pb.TrafficServiceClient
	list *pb.ListAttacksResponse
}

func (l fixedAttackList) ListAttacks(context.Context, *pb.ListAttacksRequest, ...grpc.CallOption) (*pb.ListAttacksResponse, error) {
	return l.list, nil
}

// TestHomePageSummarizesAttacks checks that the home page ("Now") shows which customer is attacked,
// how much of the attack is stopped, how much legitimate traffic is lost, and what to do next.
func TestHomePageSummarizesAttacks(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp sport 53", &pb.Action{Discard: true})
	// The function estimate returns an attack that M1 mitigates. The detector reports 7 Gbit/s, but
	// the page must show the estimate of 10 Gbit/s. The argument passed is the share of it that
	// gets through. The service loses the share lost, and all legitimate traffic half of that.
	estimate := func(state pb.AttackState, code string, passed, lost float64) *pb.Attack {
		status := incident.NeedsYou
		if code == "held" {
			status = incident.Protected
		}
		next := map[string]string{"gets_through": "suggest_rule", "harms": "review_rule"}[code]
		return &pb.Attack{
			Status: status, Assessment: &pb.Assessment{Sentence: "It is " + code + ".", Action: next, Mitigation: "M1"},
			Customer: "uni-a", CustomerName: "University", Vector: "dns_amplification", Targets: []string{"203.0.113.9/32"}, FirstReported: timestamppb.Now(),
			Mitigation: "M1", State: state, WhyCode: code, Hit: code != "held", Estimated: true, BitsPerSecond: 7e9, InboundBitsPerSecond: 10e9, PassedShare: &passed,
			Effect: &pb.Effect{AttackBitsPerSecond: new(10e9), LegitimateLostShare: new(lost / 2), Service: "udp/53 replies", ServiceLostShare: &lost, Harms: code == "harms"},
		}
	}
	stopped, harms := estimate(pb.AttackState_ATTACK_STATE_HELD, "held", 0.002, 0), estimate(pb.AttackState_ATTACK_STATE_HELD, "harms", 0, 0.98)
	other := estimate(pb.AttackState_ATTACK_STATE_HELD, "harms", 0, 0.98)
	other.Effect.HarmedBy = "M7"
	other.Assessment.Mitigation = "M7"
	// The function reported returns an attack of 7 Gbit/s without an estimate.
	reported := func(source string) *pb.Attack {
		return &pb.Attack{
			Source: source, Customer: "uni-a", Mitigation: "M1", State: pb.AttackState_ATTACK_STATE_UNPROVEN, InboundBitsPerSecond: 7e9, Effect: &pb.Effect{},
		}
	}
	// The field manual is the effect of M1 while no detector reports an attack. The page must
	// contain the phrases in words, except those with the prefix "!", which must be absent.
	for _, row := range []struct {
		name    string
		attacks []*pb.Attack
		manual  *pb.Effect
		words   []string
	}{
		{"stopped", []*pb.Attack{stopped}, nil, []string{
			"University: protected", "No action is needed", "10Gbps >99 % 20Mbps passes estimate 0 % estimate", "!7Gbps", "1 active mitigation Customer",
		}},
		{"two reports share an estimate", []*pb.Attack{stopped, stopped}, nil, []string{"10Gbps >99 %", "!20Gbps"}},
		{"leaking", []*pb.Attack{estimate(pb.AttackState_ATTACK_STATE_OPEN, "gets_through", 0.4, 0)}, nil, []string{
			"needs you", "It is gets_through.", "Needs you", "!0 % estimate", "60 % 4Gbps passes", "Suggest rules from flows", "!No action",
		}},
		{"overblocking", []*pb.Attack{harms}, nil, []string{"needs you", "49 % 98 % of udp/53 replies", "Change M1", "!No action"}},
		{"another mitigation overblocks", []*pb.Attack{other}, nil, []string{"replies, by M7", "Change M7", "!Change M1"}},
		{"a manual rule overblocks", nil, harms.GetEffect(), []string{"drops legitimate traffic", "98 % of udp/53 replies", "!No action"}},
		{"a manual rule leaks", nil, &pb.Effect{AttackBitsPerSecond: new(10e9), PassedShare: new(0.6), Leaks: true}, []string{"A rule lets attack traffic through", "!No action"}},
		{"two detectors report one attack", []*pb.Attack{reported("flowmon"), reported("tap")}, nil, []string{"7Gbps", "!14Gbps"}},
		{"packet rate", []*pb.Attack{{
			Customer: "uni-a", Mitigation: "M1", State: pb.AttackState_ATTACK_STATE_HELD, InboundBitsPerSecond: 38e6, PacketsPerSecond: 1e3,
			Effect: &pb.Effect{AttackPacketsPerSecond: new(120e3)},
		}}, nil, []string{"38Mbps 120kpps"}},
		{"only a packet rate", []*pb.Attack{{
			Customer: "uni-a", State: pb.AttackState_ATTACK_STATE_OPEN, Hit: true, Vector: "syn_flood", PacketsPerSecond: 2e6, FirstReported: timestamppb.Now(),
		}}, nil, []string{"2Mpps SYN flood"}},
		{"a link", []*pb.Attack{{
			Customer: "uni-a", Link: "203.0.113.4/30", State: pb.AttackState_ATTACK_STATE_OPEN, Hit: true, FirstReported: timestamppb.Now(),
			Status: incident.NeedsYou, Assessment: &pb.Assessment{Action: "filter_on_routers"},
		}}, nil, []string{"on link 203.0.113.4/30", "Signature and access list", "Call +49 30 1234"}},
		{"one loss is unknown", []*pb.Attack{stopped, reported("tap")}, nil, []string{"!0 % estimate"}},
		{"unknown", []*pb.Attack{{
			Customer: "uni-a", Mitigation: "M1", State: pb.AttackState_ATTACK_STATE_UNPROVEN, InboundBitsPerSecond: 7e9,
			Status: incident.Checking, Effect: &pb.Effect{Unknown: "no flow store", LegitimateUnknown: "no flow store"},
		}}, nil, []string{"uni-a: checking", "7Gbps unknown unknown", "Unknown: no flow store.", "!%", "!No action"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			list := &pb.ListAttacksResponse{AsOf: timestamppb.Now(), Attacks: row.attacks}
			if row.manual != nil {
				list.Unreported = []*pb.MitigationEffect{{Mitigation: "M1", Customer: "uni-a", Effect: row.manual}}
			}
			api := *s.api
			api.Traffic = fixedAttackList{api.Traffic, list}
			v, err := showHome(t.Context(), &api, &pageRequest{Request: httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil), Now: time.Now()})
			if err != nil {
				t.Fatal(err)
			}
			var b strings.Builder
			if err := s.desk.pages["GET /{$}"].template.ExecuteTemplate(&b, "main", &frame{User: api.User, At: time.Now(), Page: v}); err != nil {
				t.Fatal(err)
			}
			checkText(t, pageText(b.String()), row.words...)
		})
	}
}

// observe records an attack on 203.0.113.9 that a policy only observes.
func (s *site) observe(id string, vector attack.Vector, bits float64) {
	s.observeAt("203.0.113.9", id, vector, bits)
}

func (s *site) observeAt(target, id string, vector attack.Vector, bits float64) {
	sig := &attack.Signal{Source: "flowmon", AttackID: id, Vector: vector, BitsPerSecond: bits, Targets: []netip.Prefix{netip.MustParsePrefix(target + "/32")}}
	s.attacks.Add(s.cluster.State(), sig, record.Verdict{Kind: record.Observed, Reason: reason.PolicyObserves.Textf("policy p only observes")}, time.Now(), incident.Facts{})
}

// firstPreviewLink returns the URL of the first preview button that the home page shows to an
// operator.
func (s *site) firstPreviewLink() string {
	_, body, _ := s.do("operator/olga", http.MethodGet, "/", nil)
	return html.UnescapeString(regexp.MustCompile(`class="b(?: do)?" href="(/start\?[^"]*)"`).FindStringSubmatch(body)[1])
}

// TestHomePageShowsMitigationDuringAndAfterAttack checks that the home page shows a mitigation as
// renewed automatically while its attack is reported. After the attack ends, the page keeps showing
// the mitigation during the hold-down time.
func TestHomePageShowsMitigationDuringAndAfterAttack(t *testing.T) {
	s := newSite(t)
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "syn", Action: &pb.Action{Rate: "10Mbps"}, Quiet: durationpb.New(5 * time.Minute)}}})
	s.report("a", "203.0.113.9")
	s.checkPage("operator/olga", "/", "after the attack renewed automatically")
	// A mitigation that is about to expire is not shown as renewed.
	m := s.mitigation("M1")
	if r := (mitigationRow{attackStats: sumAttacks(&pb.Attack{}), M: m}); r.Renewed(utcTime(display.ExpectedEnd(m)).Add(-time.Second)) {
		t.Error("Renewed(1s before the expiry) = true, want false")
	}
	s.signal(attack.Signal{Source: "flowmon", AttackID: "a", Seq: 2, Kind: attack.SignalEnd})
	s.checkPage("operator/olga", "/", "No attack is reported", "M1", "hold-down", "!renewed", "!All quiet")
}

// TestAttackStatusIsUnknownWithoutLeader checks that without a leader, pages show the attack status
// as unknown instead of claiming that there is no attack.
func TestAttackStatusIsUnknownWithoutLeader(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	paths := []string{"/", "/customers/uni-a", "/attacks", "/attacks/M1"}
	for _, path := range paths {
		s.checkPage("operator/olga", path, "!Attack status is unknown")
	}
	s.cluster.Lead("")
	for _, path := range paths {
		for _, who := range []string{"operator/olga", "customer/uni-a/carl"} {
			s.checkPage(who, path, "Attack status is unknown", "!No attack is reported", "!No detector reports", "!0 current", "!No action")
		}
	}
}

// TestHeadlineReportsProblems checks that the home page's headline reports each kind of problem
// instead of "All quiet" or "No action is needed".
func TestHeadlineReportsProblems(t *testing.T) {
	t.Run("full transit circuit", func(t *testing.T) {
		s := newSite(t)
		if err := s.cluster.Put(&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", Capacity: 100e9 / 8, Tag: "65001:9001", Routers: []inventory.UpstreamRouter{{Router: "edge1"}}}}); err != nil {
			t.Fatal(err)
		}
		s.checkPage("operator/olga", "/", "All quiet", "load unknown")
		if _, err := s.api.Upstreams.ReportLoad(t.Context(), &pb.ReportLoadRequest{Upstream: "transit-a", Rate: "99Gbps"}); err != nil {
			t.Fatal(err)
		}
		s.checkPage("operator/olga", "/", "Transit circuit transit-a is full", "99Gbps of 100Gbps", "!All quiet", "!healthy")
		s.checkPage("operator/olga", "/audit", "Transit circuit transit-a is full")
		s.observe("a", attack.VectorUDPFlood, 90e9)
		s.checkPage("operator/olga", "/", "Blackhole 203.0.113.9 at transit-a")
		s.checkPage("customer/uni-a/carl", "/", ": checking", "!transit")
	})
	t.Run("carpet bombing", func(t *testing.T) {
		s := newSite(t)
		s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "p", Mode: "observe", Action: &pb.Action{Rate: "500Mbps"}}}})
		for i := range 20 {
			s.observeAt(fmt.Sprint("203.0.113.", 100+i), fmt.Sprint(i), attack.VectorUDPFlood, 200e6)
		}
		s.observeAt("203.0.113.100", "again", attack.VectorUDPFlood, 100e6)
		s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Since: timestamppb.Now()}})
		s.checkPage("operator/olga", "/", "needs you", "19 more attacks , 4Gbps in total")
		s.checkPage("operator/olga", "/audit", "needs you")
		s.checkPage("operator/olga", s.firstPreviewLink(), "This would act on 20 addresses", "!The others are not mitigated")
	})
	t.Run("no customer's addresses", func(t *testing.T) {
		s := newSite(t)
		// The report is of 2 Gbit/s, on an address that no customer owns.
		s.report("a", "192.0.2.77")
		s.checkPage("operator/olga", "/", "A large attack is not mitigated", "2Gbps of attack traffic", "192.0.2.77")
		s.checkPage("operator/olga", "/audit", "A large attack is not mitigated")
		s.checkPage("customer/uni-a/carl", "/", "All quiet")
	})
	t.Run("no customer's addresses, in packets", func(t *testing.T) {
		s := newSite(t)
		sig := &attack.Signal{Source: "flowmon", AttackID: "a", PacketsPerSecond: 30e6, Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.77/32")}}
		s.attacks.Add(s.cluster.State(), sig, record.Verdict{Kind: record.Refused, Reason: reason.TargetNotOfficial.Textf("no customer's")}, time.Now(), incident.Facts{})
		s.checkPage("operator/olga", "/", "A large attack is not mitigated", "30Mpps of attack traffic")
	})
	t.Run("a customer is cut off", func(t *testing.T) {
		s := newSite(t)
		s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
		s.checkPage("operator/olga", "/", "No action is needed", "!Offline")
		// A discard rule without a match drops all traffic to its target.
		s.start("203.0.113.10", "", &pb.Action{Discard: true})
		s.checkPage("operator/olga", "/", "Offline, because all traffic is discarded: 203.0.113.10 .", "!No action")
	})
	t.Run("a mark stops nothing", func(t *testing.T) {
		s := newSite(t)
		s.start("203.0.113.9", "vector udp_flood", &pb.Action{Mark: "cs1"})
		s.observe("small", attack.VectorUDPFlood, 1e6)
		s.checkPage("operator/olga", "/", "1 attack without a rule", "only marks")
		s.observe("large", attack.VectorUDPFlood, 40e9)
		s.checkPage("operator/olga", "/", ": checking", "!protected")
	})
	t.Run("observed attacks", func(t *testing.T) {
		s := newSite(t)
		s.observe("small", attack.VectorUnknown, 1e6)
		s.checkPage("operator/olga", "/", "1 attack without a rule", "!No action")
		s.observe("large", attack.VectorUnknown, 40e9)
		s.checkPage("operator/olga", "/", ": checking", "40Gbps")
		// The preview works even for an unknown vector.
		s.checkPage("operator/olga", s.firstPreviewLink(), "This would act on 1 address")
	})
}

// TestYearLongMitigationPageShowsAttacksAndEndDate checks that the page of a mitigation with a
// lifetime of a year lists the attacks on its targets, shows the date of its end, and shows missing
// counters as unknown.
func TestYearLongMitigationPageShowsAttacksAndEndDate(t *testing.T) {
	s := newSite(t)
	const year = 365 * 24 * time.Hour
	s.apply(&pb.Document{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default", MaxLifetime: durationpb.New(year)}}})
	s.submitForm("operator/olga", "/start?target=203.0.113.0/24&match=src+198.51.100.200/32&do=discard&life=365d&reason=scanner", "/start")
	s.observe("a", attack.VectorSYNFlood, 20e9)
	s.checkPage("operator/olga", "/attacks/M1",
		"1 attack on its targets", "SYN flood", "!No detector reports", "edge1 No counters unknown unknown", time.Now().UTC().Add(year).Format("2006-01-"))
}

// TestUnknownScrubberStateRaisesAlarm checks that a scrubber whose health is unknown raises the
// alarm, and that the start form offers it to operators but not to customers.
func TestUnknownScrubberStateRaisesAlarm(t *testing.T) {
	s := newSite(t)
	if err := s.cluster.Put(&policy.PutDocument{Document: &inventory.Scrubber{Name: "dc1"}}); err != nil {
		t.Fatal(err)
	}
	s.checkPage("operator/olga", "/", "The state of scrubber dc1 is unknown", "!All quiet")
	s.checkPage("operator/olga", "/routers", "1 scrubber", "dc1 Unknown")
	s.checkPage("operator/olga", "/start", "Divert to a scrubber dc1 (unknown)")
	s.checkPage("customer/uni-a/carl", "/start", "!crubber")
}
