package main

import (
	"os"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/cli/client"
)

// TestSignalCommandAcceptsFastNetMonReports runs "tidegate signal fastnetmon" against a node, with
// the arguments and reports that FastNetMon passes to its notify script, and checks each exit code
// and output. The reports in testdata were captured from FastNetMon.
func TestSignalCommandAcceptsFastNetMonReports(t *testing.T) {
	s := newShell(t)
	if code, _, errs := s.run(s.pki.Admin, inventory, "apply", "-f", "-", "--reason", "test"); code != 0 {
		t.Fatalf("apply: exit code %d, want 0: %s", code, errs)
	}
	text := func(name string) string {
		b, err := os.ReadFile("../../internal/detect/fastnetmon/testdata/" + name + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	dir := t.TempDir()
	rows := []struct {
		name, stdin string
		role        string
		args        []string
		code        int
		says        []string
	}{
		// The arguments are the victim, the direction, the packet rate and the action. The rows run
		// in order, and the inventory has a policy only for DNS amplification.
		{"a ban", text("dns-ban"), s.pki.Detector, []string{"203.0.113.10", "incoming", "430", "ban"}, 0, []string{"mitigated", "M1"}},
		{"details merge into the ban", text("dns-attack_details"), s.pki.Detector, []string{"203.0.113.10", "incoming", "430", "attack_details"}, 0, []string{"merged", "M1"}},
		{"an unban", "", s.pki.Detector, []string{"203.0.113.10", "incoming", "430", "unban"}, 0, []string{"ended", "M1"}},
		{"an unban without a ban", "", s.pki.Detector, []string{"203.0.113.10", "incoming", "430", "unban"}, client.ExitNotFound, []string{"no attack is stored for this victim"}},
		{"a vector without a policy", text("gre-ban"), s.pki.Detector, []string{"203.0.113.14", "incoming", "443", "ban"}, 0, []string{"observed", "vector unknown"}},
		{"a link", text("dns-ban"), s.pki.Detector, []string{"203.0.113.5", "incoming", "443", "ban"}, client.ExitRefused, []string{"refused", "203.0.113.4/30"}},
		{"outgoing", text("dns-ban"), s.pki.Detector, []string{"203.0.113.20", "outgoing", "443", "ban"}, 0, []string{"Ignored", "--outgoing"}},
		{"a manual ban", "Attack type: unknown\n", s.pki.Detector, []string{"--vector", "unknown=dns_amplification", "203.0.113.22", "other", "0", "ban"}, 0, []string{"mitigated"}},
		{"a manual unban", "", s.pki.Detector, []string{"203.0.113.22", "other", "0", "unban"}, 0, []string{"ended"}},
		{"a ban of FastNetMon Advanced", `{"ip":"203.0.113.23","action":"ban","attack_details":{"attack_type":"x"}}`, s.pki.Detector, []string{"--vector", "x=dns_amplification"}, 0, []string{"mitigated"}},
		{"an unban of FastNetMon Advanced", `{"ip":"203.0.113.23","action":"unban"}`, s.pki.Detector, []string{"unban", "203.0.113.23"}, 0, []string{"ended"}},
		{"an operator", text("dns-ban"), s.pki.Operator, []string{"203.0.113.21", "incoming", "443", "ban"}, client.ExitDenied, []string{"may not call"}},
		{"not an address", "", s.pki.Detector, []string{"victim", "incoming", "443", "ban"}, client.ExitUsage, []string{`victim "victim"`}},
		{"too few arguments", "", s.pki.Detector, []string{"203.0.113.10"}, client.ExitUsage, []string{"got 1 arguments: want VICTIM"}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			code, out, errs := s.run(r.role, r.stdin, append([]string{"signal", "fastnetmon", "--state-dir", dir}, r.args...)...)
			if code != r.code {
				t.Errorf("exit code %d, want %d", code, r.code)
			}
			all := strings.Join(strings.Fields(out+errs), " ")
			for _, want := range r.says {
				if !strings.Contains(all, want) {
					t.Errorf("output does not contain %q: %s", want, all)
				}
			}
		})
	}
}
