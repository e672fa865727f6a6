package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/health"
)

// expect runs a command line as an admin, and checks its exit code and its output.
func (s *shell) expect(wantCode int, want string, args ...string) {
	s.t.Helper()
	code, out, errs := s.run(s.pki.Admin, "", args...)
	if text := strings.Join(strings.Fields(out+errs), " "); code != wantCode || !strings.Contains(text, want) {
		s.t.Errorf("tidegate %q = %d, want %d and the text %q; output:\n%s%s", args, code, wantCode, want, out, errs)
	}
}

func (s *shell) mustApply(documents string) {
	s.t.Helper()
	if code, out, errs := s.run(s.pki.Admin, documents, "apply", "-f", "-"); code != client.ExitDone {
		s.t.Fatalf("apply = %d, want 0; output:\n%s%s", code, out, errs)
	}
}

// TestStatusNamesCommandsThatWork checks the exit codes of tidegate status, and runs the command of
// each problem in the state that caused it.
func TestStatusNamesCommandsThatWork(t *testing.T) {
	s := newShell(t)
	s.mustApply("kind: Customer\nid: first\nofficial: [198.51.100.0/24]\n")
	s.expect(client.ExitWarning, "No router receives rules", "status")
	s.mustApply(inventory + "---\nkind: Upstream\nname: transit-a\ncapacity: 10Gbps\n")
	s.expect(client.ExitDone, "", "cluster", "freeze", "--reason", "maintenance")
	s.expect(client.ExitUrgent, "Router edge1 has no BGP session", "status")

	_, out, _ := s.run(s.pki.Admin, "", "status", "-o", "json")
	var r health.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.State != health.Urgent {
		t.Fatalf("status -o json = %s, %v; want the state urgent", out, err)
	}
	answers := map[string]string{health.Routers: "edge1", health.Circuits: "transit-a", health.Nodes: ""}
	for _, p := range r.Problems {
		s.expect(client.ExitDone, answers[p.Part], strings.Fields(p.Command)[1:]...)
		delete(answers, p.Part)
	}
	if len(answers) > 0 {
		t.Errorf("these parts have no problem: %v; want one for each", answers)
	}
}

func TestCustomerIsNamedByIDNameOrAddress(t *testing.T) {
	s := newShell(t)
	s.mustApply(inventory + `---
{kind: Customer, id: north, name: Hospital, official: [198.51.100.0/25]}
---
{kind: Customer, id: south, name: Hospital, official: [198.51.100.128/25]}
`)
	s.expect(client.ExitDone, "M1", "mitigation", "start", "--target", "203.0.113.9", "--match", "proto udp", "--discard", "--reason", "test", "--yes")
	for _, name := range []string{"uni-a", "UNI-A", " university  a", "203.0.113.77", "203.0.113.5"} {
		s.expect(client.ExitDone, "University A", "customer", "show", name)
		s.expect(client.ExitDone, "M1", "mitigation", "list", "--customer", name)
		s.expect(client.ExitDone, "M1", "report", "--since", "1h", "--customer", name)
	}
	// The node has no flow store, so the traffic is missing.
	s.expect(client.ExitFailed, "Verdict No cause is found", "customer", "traffic", "University A")
	s.expect(client.ExitDone, "M1 (203.0.113.9/32 of uni-a)", "audit", "list", "--object", "University A", "-o", "wide")
	s.expect(client.ExitDone, "south", "customer", "list", "hosp")
	s.expect(client.ExitUsage, "north (Hospital), south (Hospital)", "attack", "list", "--customer", "hospital")
	s.expect(client.ExitNotFound, "did you mean uni-a (University A)?", "mitigation", "withdraw-all", "--customer", "University", "--reason", "test")
	s.expect(client.ExitNotFound, "no Customer named", "document", "get", "Customer/University A")
	s.expect(client.ExitDone, "M1", "mitigation", "withdraw-all", "--customer", "University A", "--reason", "test")
}

// TestPKIStatusListsTheNodesOwnCertificate checks that a node's certificate is listed although no
// other node has seen it, as happens after a renewal.
func TestPKIStatusListsTheNodesOwnCertificate(t *testing.T) {
	newShell(t).expect(client.ExitDone, "member/solo valid", "pki", "status")
}
