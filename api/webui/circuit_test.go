package webui

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// congestCircuit adds the monitored upstream transit-a, whose circuit a flood on uni-a has filled
// for a minute, and returns the ID of the circuit's incident.
func (s *site) congestCircuit() string {
	s.t.Helper()
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8}
	if err := s.cluster.Put(&policy.PutDocument{Document: u}); err != nil {
		s.t.Fatal(err)
	}
	s.observe("a", attack.VectorNTPAmplification, 8e9)
	load := record.LinkLoad{Upstream: u.Name, Rate: u.Capacity, At: time.Now(), Over: time.Minute}
	s.cluster.Node("n1").ReportLoad(load)
	flood := &pb.CircuitFlood{
		Owner: "customer", Customers: []string{"uni-a"}, Targets: []string{"203.0.113.9/32"},
		Vector: "ntp_amplification", Match: "proto udp sport 123", BitsPerSecond: 8e9,
	}
	s.attacks.ObserveCircuits(s.cluster.State(), []incident.CircuitReading{{Upstream: u, Load: load, Floods: []*pb.CircuitFlood{flood}}}, time.Now())
	s.attacks.Tick(s.cluster.State(), true, time.Now())
	return s.attacks.CircuitIncidents()[0].GetId()
}

// TestCongestedCircuitHasAnIncidentPage checks that the home page, the list of incidents and the
// link of an alert lead to the page of a congested circuit, which offers the request but no
// blackhole that would be refused.
func TestCongestedCircuitHasAnIncidentPage(t *testing.T) {
	s := newSite(t)
	id := s.congestCircuit()
	const request = "Request for transit-a"
	// Each page must contain the given phrases, except those with the prefix "!", which must be
	// absent.
	s.checkPage("operator/olga", "/", "Transit circuit transit-a is full", "NTP amplification on 203.0.113.9/32 of uni-a", request, "Open the incident", "!Blackhole")
	s.checkPage("viewer/vera", "/incidents", "Transit circuit transit-a NTP amplification")
	if _, _, to := s.do("viewer/vera", http.MethodGet, "/incidents/"+id, nil); to != "/circuits/"+id {
		t.Errorf("GET /incidents/%s redirects to %q, want the page of the circuit", id, to)
	}
	s.checkPage("viewer/vera", "/circuits/"+id, "Needs you", request, "proto udp sport 123", "no rule or blackhole route", "Load and capacity", "The circuit is full")
	s.checkPage("viewer/vera", "/upstreams/transit-a/request", "Send this to the provider", "please filter traffic to 203.0.113.9", "junos")
}

// TestPagesAdviseNoACLWhileCircuitIsSaturated checks that the explanation of a flood on a link, and
// the refusal of a rule against it, name no access list while that flood fills a circuit.
func TestPagesAdviseNoACLWhileCircuitIsSaturated(t *testing.T) {
	const link = "203.0.113.5"
	s := newSite(t)
	preview := func() string {
		got, err := s.api.Mitigations.Preview(t.Context(), &pb.PreviewRequest{Start: &pb.StartRequest{Targets: []string{link}, Action: &pb.Action{Discard: true}}})
		if err != nil {
			t.Fatal(err)
		}
		return got.GetVerdict().GetText()
	}
	if text := preview(); !strings.Contains(text, "ACL") {
		t.Errorf("refusal without a full circuit = %q, want it to advise an ACL", text)
	}
	// The link of uni-a is attacked while a flood on the same customer fills the circuit.
	s.observeAt(link, "link", attack.VectorNTPAmplification, 1e9)
	s.congestCircuit()
	if text := preview(); strings.Contains(text, "ACL") || !strings.HasSuffix(text, "tidegate upstream request transit-a") {
		t.Errorf("refusal with a full circuit = %q, want it to advise the request and no ACL", text)
	}
	s.checkPage("operator/olga", "/attacks", "link addresses get no rule", "!ACL", "!access list")
}

// TestCustomersNeverSeeACongestedCircuit checks that no page shows a customer the incident of a
// circuit, even if the customer's own attack fills it.
func TestCustomersNeverSeeACongestedCircuit(t *testing.T) {
	const customer = "customer/uni-a/carl"
	s := newSite(t)
	id := s.congestCircuit()
	for _, path := range []string{"/", "/incidents", "/attacks", "/reports"} {
		s.checkPage(customer, path, "!transit-a", "!"+id)
	}
	for _, path := range []string{"/incidents/" + id, "/circuits/" + id, "/incidents/" + id + "/evidence.json"} {
		if code, _, _ := s.do(customer, http.MethodGet, path, nil); code != http.StatusNotFound {
			t.Errorf("GET %s as a customer = %d, want 404", path, code)
		}
	}
	if code, _, _ := s.do(customer, http.MethodGet, "/upstreams/transit-a/request", nil); code != http.StatusForbidden {
		t.Errorf("GET of the request as a customer = %d, want 403", code)
	}
}
