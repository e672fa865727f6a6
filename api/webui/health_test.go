package webui

import (
	"crypto/rand"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// newSchoolSite returns a site with the customers uni-a, school-b and school-c. The last two have
// the same name.
func newSchoolSite(t *testing.T) *site {
	t.Helper()
	s := newSite(t)
	s.apply(
		&pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "school-b", Name: "École", Official: []string{"198.51.100.0/25"}}}},
		&pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "school-c", Name: "École", Official: []string{"198.51.100.128/25"}}}},
	)
	return s
}

func TestFirstScreenCountsCustomers(t *testing.T) {
	s := newSchoolSite(t)
	s.checkPage("viewer/vera", "/", "3 customers are in doubt: tidegate does not see their traffic.", "Emergency stop")
	s.observeAt("198.51.100.1", "a", attack.VectorUDPFlood, 1e9)
	s.observeAt("203.0.113.9", "b", attack.VectorUDPFlood, 1e9)
	s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Since: timestamppb.Now()}})
	s.checkPage("viewer/vera", "/", "1 customer needs you, 1 is being checked, 1 is in doubt", "École Checking")
	s.checkPage("customer/uni-a/carl", "/", "!in doubt", "!École", "!Emergency stop")
}

func TestCustomerPageBlamesFullTransit(t *testing.T) {
	s := newSite(t)
	s.checkPage("viewer/vera", "/customers/uni-a", "No cause is found", "Unknown: neither probes nor port counters measure it")
	if err := s.cluster.Put(&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", Capacity: 100e9 / 8}}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.api.Upstreams.ReportLoad(t.Context(), &pb.ReportLoadRequest{Upstream: "transit-a", Rate: "99Gbps"}); err != nil {
		t.Fatal(err)
	}
	s.checkPage("viewer/vera", "/customers/203.0.113.9", "The transit circuit transit-a is full, which slows", "99Gbps of 100Gbps")
	s.checkPage("customer/uni-a/carl", "/customers/uni-a", "contact the operator", "!ransit", "!tidegate upstream")
}

// TestNamesRevealNoOtherCustomer checks that a customer gets the same answer for another customer's
// ID, name or address as for a text that names nobody.
func TestNamesRevealNoOtherCustomer(t *testing.T) {
	s := newSchoolSite(t)
	const who = "customer/school-b/carl"
	for _, path := range []string{"/mitigations?customer=", "/customers/"} {
		answer := func(name string) string {
			code, body, _ := s.do(who, http.MethodGet, path+url.PathEscape(name), nil)
			_, main, _ := strings.Cut(body, "<main")
			return http.StatusText(code) + strings.ReplaceAll(pageText(main), name, "NAME")
		}
		for _, name := range []string{"uni-a", "SCHOOL-C", "alert", "203.0.113.9", "198.51.100.200"} {
			if got, want := answer(name), answer("nobody"); got != want {
				t.Errorf("GET %s%s = %q, want %q", path, name, got, want)
			}
		}
		for _, name := range []string{"ecole", "198.51.100.1"} {
			if got := answer(name); !strings.HasPrefix(got, "OK") || strings.Contains(got, "school-c") {
				t.Errorf("GET %s%s = %q, want the customer's own page", path, name, got)
			}
		}
	}
	s.checkPage("viewer/vera", "/customers/ecole", "school-b (École), school-c (École)")
}

func TestFalseAlarmShowsWhereverItsIncidentDoes(t *testing.T) {
	s := newSite(t)
	s.observe("a", attack.VectorUDPFlood, 1e9)
	s.attacks.SetHarms([]*pb.Harm{{Customer: "uni-a", Text: "its line is full", Since: timestamppb.Now()}})
	id := strings.TrimPrefix(s.incidentPath(), "/incidents/")
	if _, err := s.api.Incidents.MarkIncident(t.Context(), &pb.MarkIncidentRequest{Id: id, NotAnAttack: true, Reason: "a backup"}); err != nil {
		t.Fatal(err)
	}
	s.incidentPath()
	for _, path := range []string{"/", "/attacks", "/incidents", "/incidents/" + id, "/customers/uni-a"} {
		s.checkPage("viewer/vera", path, "Marked as a false alarm by admin/root", "a backup")
		s.checkPage("customer/uni-a/carl", path, "Marked as a false alarm", "!root", "!a backup")
	}
	s.checkPage("viewer/vera", "/audit?object="+id, "Marked as not an attack Incident "+id+" on 203.0.113.9")
	if _, _, to := s.do("viewer/vera", http.MethodGet, "/customers?q="+id, nil); to != "/incidents/"+id {
		t.Errorf("the search for %s leads to %q, want its page", id, to)
	}
}

func TestAuditRowsNameTargetsAndCanBeFound(t *testing.T) {
	s := newSite(t)
	s.start("203.0.113.9", "proto udp", &pb.Action{Discard: true})
	s.do("operator/bob", http.MethodPost, "/attacks/M1/withdraw", url.Values{"reason": {"ticket 7"}, "state": {rand.Text()}})
	for _, query := range []string{"by=bob", "by=Operator/Bob", "by=operator", "object=m1", "object=Mitigation/M1", "object=uni-a", "object=203.0.113.0/24"} {
		s.checkPage("viewer/vera", "/audit?"+query, "Withdrawn Mitigation M1 on 203.0.113.9 of", "ticket 7")
	}
	for _, query := range []string{"by=bo", "object=M11", "object=203.0.113.10"} {
		s.checkPage("viewer/vera", "/audit?"+query, "No record matches")
	}
	if _, body, _ := s.do("viewer/vera", http.MethodGet, "/audit", nil); !strings.Contains(body, `href="/attacks/M1"`) {
		t.Errorf("the audit page does not link to M1:\n%s", body)
	}
}
