package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/cmd/tidegate/defaults"
	"github.com/tidegate/tidegate/internal/testing/docstest"
)

// firstDayCustomer is the customer that the guide to the first day uses.
const firstDayCustomer = "kind: Customer\nid: uni-a\nname: University A\nofficial: [203.0.113.0/24]\ncapacity: 1Gbps\n"

// TestDrillStartCommandRehearsesAttack rehearses an attack on a single node. It checks that the
// output has the lines that the guide shows, and that the drill is reported but is neither
// mitigated nor taken for an attack.
func TestDrillStartCommandRehearsesAttack(t *testing.T) {
	s := newShell(t)
	// run runs a command as admin, and checks its exit code and a substring of its output.
	run := func(stdin, command string, wantCode int, want string) string {
		t.Helper()
		// The timeout is so long that the speed of the machine does not matter.
		code, stdout, stderr := s.run(s.pki.Admin, stdin, append(strings.Fields(command), "--timeout", "10m")...)
		if text := strings.Join(strings.Fields(stdout+stderr), " "); code != wantCode || !strings.Contains(text, want) {
			t.Fatalf("%s: exit code %d, output\n%s%s\nwant %d and %q", command, code, stdout, stderr, wantCode, want)
		}
		return stdout
	}
	run(firstDayCustomer, "apply -f -", 0, "1 document added")
	// A drill needs a single address of a customer and a detector's certificate.
	run("", "drill start uni-a", 2, `"uni-a" is not a single IP address`)
	run("", "drill start 203.0.113.0/24", 2, "is not a single IP address")
	run("", "drill start 198.51.100.1", 2, "give an address of a customer")
	run("", "drill start 203.0.113.10 --detector-tls-dir "+s.pki.Operator, 2, "no readable detector certificate")

	// The output of a drill must have every line that the guide shows, apart from times.
	const command = "drill start 203.0.113.10"
	got := run("", command, 0, "This is a drill")
	guide, err := os.ReadFile("../../docs/guide/first-day.md")
	if err != nil {
		t.Fatal(err)
	}
	_, shown, found := strings.Cut(string(guide), "tidegate "+command+"\n```\n\n```text\n")
	if !found {
		t.Fatalf("the guide shows no output of %q, want an example", command)
	}
	shown, _, _ = strings.Cut(shown, "```")
	for line := range strings.Lines(shown) {
		if !strings.Contains(docstest.WithoutTimes(got), docstest.WithoutTimes(line)) {
			t.Errorf("%s printed\n%s\nwant the guide's line %q", command, got, line)
		}
	}

	// Even with policies and a router, a drill starts no mitigation and does not count as an
	// attack.
	run(defaults.Policies+"\n---\n"+routerWithProfile("gobgp"), "apply -f -", 0, "added")
	run("", command, 0, "This is a drill")
	id := regexp.MustCompile(`I\d{8}-\S+`).FindString(got)
	run("", "mitigation list", 0, "No mitigations")
	run("", "attack list --since 1h", 0, "No attack")
	run("", "attack show 203.0.113.10", 4, "no record of an attack")
	run("", "attack mark "+id+" --reason test", 3, "records a drill")
	run("", "report --since 1h", 0, "Not counted: 1 drill")
	run("", "report --since 1h", 0, "Incidents: **0**")
	if report := run("", "report --since 1h --customer uni-a", 0, "University A"); strings.Contains(strings.ToLower(report), "drill") {
		t.Errorf("the customer's report is\n%s\nwant no drill in it", report)
	}
}

// TestDrillExceedsRaisedThresholds checks that a drill is detected if the customer's document or
// the detector's document has thresholds above the usual simulated flood.
func TestDrillExceedsRaisedThresholds(t *testing.T) {
	for name, settings := range map[string]string{
		"customer": "detection: {min_rate: 5Gbps, min_packets: 2Mpps}\n",
		"detector": "---\nkind: Detector\nname: detector\ndetection: {min_rate: 800Gbps, min_packets: 300Mpps}\n",
	} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t)
			customer := strings.Replace(firstDayCustomer, "1Gbps", "100Gbps", 1)
			if code, _, stderr := s.run(s.pki.Admin, customer+settings, "apply", "-f", "-"); code != 0 {
				t.Fatalf("apply: exit code %d: %s", code, stderr)
			}
			code, stdout, stderr := s.run(s.pki.Admin, "", "drill", "start", "203.0.113.10", "--timeout", "10m")
			if code != 0 || !strings.Contains(stdout, "This is a drill") {
				t.Errorf("drill start: exit code %d, output\n%s%s\nwant 0 and a drill", code, stdout, stderr)
			}
		})
	}
}
