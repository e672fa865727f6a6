package webui

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func newSiteAtNewestLevel(t *testing.T) *site {
	t.Helper()
	s := newSite(t)
	if err := s.cluster.Put(&policy.PutLevel{Level: policy.LevelMax}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *site) listedAttacks() *pb.ListAttacksResponse {
	s.t.Helper()
	list, err := s.api.Traffic.ListAttacks(s.t.Context(), &pb.ListAttacksRequest{})
	if err != nil {
		s.t.Fatal(err)
	}
	return list
}

// TestMarkAsFalseAlarmCreatesException checks that an operator, but no viewer or customer, can mark
// an incident as a false alarm. The same traffic is then not mitigated until the resulting
// exception is removed.
func TestMarkAsFalseAlarmCreatesException(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	// The policy discards every attack, so the first report starts M1.
	s.apply(&pb.Document{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "all", Action: &pb.Action{Discard: true}}}})
	s.reportVector("a", attack.VectorNTPAmplification, "203.0.113.10")
	page := s.incidentPath()
	for _, who := range []string{"viewer/vera", "customer/uni-a/carl"} {
		if _, body, _ := s.do(who, http.MethodGet, page, nil); strings.Contains(body, "/mark") {
			t.Errorf("incident page for %s has the false alarm button, want none", who)
		}
	}
	// The operator marks the false alarm. A new attack of the same kind is then excepted.
	s.submitForm("operator/olga", page, page+"/mark")
	s.reportVector("b", attack.VectorNTPAmplification, "203.0.113.10")
	list := s.listedAttacks()
	if list.GetTotal() == 0 || list.GetTotalHit() != 0 || list.GetAttacks()[0].GetWhyCode() != "excepted" {
		t.Errorf("attacks = %v, want the attack listed as excepted and not as a hit", list)
	}
	s.checkPage("operator/olga", "/", "All quiet")
	s.checkPage("customer/uni-a/carl", page, "false alarm")
	s.checkPage("customer/uni-a/carl", "/attacks/M1/report", "false alarm")
	s.checkPage("viewer/vera", "/attacks/M1/report", "false alarm")
	if code, _, _ := s.do("customer/uni-a/carl", http.MethodGet, "/exceptions", nil); code != http.StatusNotFound {
		t.Errorf("GET /exceptions as a customer = %d, want 404", code)
	}

	// The operator removes the exception, which the page lists with its match and its author.
	s.submitForm("operator/olga", "/exceptions", "/exceptions/M1/remove", "sport 123", "operator/olga")
	s.reportVector("c", attack.VectorNTPAmplification, "203.0.113.10")
	if active := s.cluster.State().ActiveCount(); active != 1 {
		t.Errorf("%d mitigations are active after the removal, want 1", active)
	}
}

// TestStartingProposedRuleCreatesOneMitigation checks that the pages offer the rule that a detector
// proposes, for an operator to start. Starting it must create a single mitigation with all proposed
// matches and the default lifetime.
func TestStartingProposedRuleCreatesOneMitigation(t *testing.T) {
	// Each case has the number of proposed matches, the proposed limit in bit/s (0 for a discard),
	// and the expected action.
	for _, tc := range []struct {
		matches int
		limit   float64
		action  string
	}{{2, 92.34e6, "rate 92.3Mbps"}, {attack.MaxProposed, 0, "discard"}} {
		t.Run(tc.action, func(t *testing.T) {
			s := newSiteAtNewestLevel(t)
			proposal := &attack.Proposal{LimitBitsPerSecond: tc.limit, IngressRouters: 3, DeliveredWith: 0.83, DeliveredWithout: 0.2}
			for i := range tc.matches {
				m, err := flowspec.ParseMatch(fmt.Sprintf("src 198.18.%d.0/24 proto udp", i))
				if err != nil {
					t.Fatal(err)
				}
				proposal.Matches = append(proposal.Matches, m)
			}
			s.signal(attack.Signal{
				Source: "flowmon", AttackID: "a&b", Seq: 1, Kind: attack.SignalStart, Vector: attack.VectorUDPFlood, BitsPerSecond: 2e9,
				Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}, Inseparable: true, Proposal: proposal,
			})
			const link = "/start?prepared=a%26b&target=203.0.113.10%2F32"
			// The pages must show the limit or the word "discard", and DeliveredWith as a
			// percentage.
			figure := strings.TrimPrefix(tc.action, "rate ")
			s.checkPage("operator/olga", "/attacks", figure, "83 %")
			if _, body, _ := s.do("operator/olga", http.MethodGet, "/", nil); !strings.Contains(body, strings.ReplaceAll(link, "&", "&amp;")) {
				t.Errorf("page lacks the link to the prepared rule:\n%s", body)
			}
			s.checkPage("operator/olga", "/", figure)
			s.checkPage("viewer/vera", "/", "!Start the prepared rule")
			s.submitForm("operator/olga", link, "/start", figure, "83 %")
			m, ok := s.cluster.State().Mitigation(1)
			if !ok || len(m.Rules) != tc.matches || m.Action.String() != tc.action {
				t.Fatalf("M1 = %+v, want %d rules with action %s", m, tc.matches, tc.action)
			}
			if want := s.cluster.State().Safeguards().DefaultLifetime; m.Lifetime != want {
				t.Errorf("lifetime = %s, want the default %s", m.Lifetime, want)
			}
			if a := s.listedAttacks().GetAttacks()[0]; a.GetMitigation() != "M1" || a.GetPrepared() != nil {
				t.Errorf("attack after the start = %v, want mitigation M1 and no prepared rule", a)
			}
			if code, _, _ := s.do("operator/olga", http.MethodGet, link, nil); code != http.StatusNotFound {
				t.Errorf("prepared rule of a mitigated attack: status %d, want 404", code)
			}
		})
	}
}

// TestPlanTransferFormCreatesException checks the form that declares a planned data transfer
// legitimate. A viewer does not see it, an invalid rate is rejected, and submitting it twice
// creates one exception.
func TestPlanTransferFormCreatesException(t *testing.T) {
	s := newSiteAtNewestLevel(t)
	s.checkPage("viewer/vera", "/exceptions", "!Plan a transfer")
	end := s.cluster.State().At().Add(24 * time.Hour).UTC()
	fields := url.Values{
		"target": {"203.0.113.10"}, "source": {"198.18.0.0/28"}, "rate": {"fast"}, "end": {end.Format("2006-01-02T15:04")}, "reason": {"backup"},
	}
	if code, _, _ := s.do("operator/olga", http.MethodPost, "/exceptions", fields); code != http.StatusConflict {
		t.Errorf("POST /exceptions with rate \"fast\" = %d, want 409", code)
	}
	fields.Set("rate", "8Gbps")
	for range 2 {
		if code, body, _ := s.do("operator/olga", http.MethodPost, "/exceptions", fields); code != http.StatusSeeOther {
			t.Fatalf("POST /exceptions = %d, want 303; body: %s", code, body)
		}
	}
	s.checkPage("operator/olga", "/exceptions", "1 exception", "src 198.18.0.0/28", "up to 8Gbps", end.Format("2006-01-02 15:04"))
}
