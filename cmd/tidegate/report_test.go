package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestReportCommandContentsAndPermissions checks that the file name selects the report's format,
// that the report shows the rate of the whole mitigation, and that it lists an attacked link. It
// also checks what customers and detectors may read.
func TestReportCommandContentsAndPermissions(t *testing.T) {
	s, dir := newShell(t), t.TempDir()
	// must runs a command with the certificate in who, checks that its exit code is want, and
	// returns its output.
	must := func(who string, want int, args string) string {
		t.Helper()
		code, stdout, stderr := s.run(who, inventory, strings.Fields(args)...)
		if code != want {
			t.Fatalf("tidegate %s: exit code %d, want %d\n%s%s", args, code, want, stdout, stderr)
		}
		return stdout + stderr
	}
	must(s.pki.Admin, 0, "apply -f -")
	must(s.pki.Operator, 0, "mitigation start --target 203.0.113.0/24 --vector dns_amplification --rate 800Mbps --reason flood")
	// The target is in the customer's link, so the signal is refused (exit code 3).
	must(s.pki.Detector, 3, "signal send --attack a --target 203.0.113.5 --vector dns_amplification --bps 2G")
	own := filepath.Join(dir, "uni-a")
	must(s.pki.Admin, 0, "pki issue customer/uni-a/bob --dir "+s.pki.Authority+" --out "+own)
	for deadline := time.Now().Add(time.Minute); !strings.Contains(must(s.pki.Operator, 0, "report --since 1h"), "1 attack on link"); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("after one minute, the report still does not list the attack on the link")
		}
	}
	// The operator and the customer both get CSV, because of the file name's extension.
	for _, who := range []string{s.pki.Operator, own} {
		file := filepath.Join(dir, "all.CSV")
		must(who, 0, "report --since 1h -f "+file)
		data, err := os.ReadFile(file)
		rows := strings.Split(strings.TrimSpace(string(data)), "\r\n")
		if err != nil || len(rows) != 3 || !strings.Contains(rows[1], ",rate 800Mbps,") || !strings.Contains(rows[2], "203.0.113.4/30,no rule") {
			t.Errorf("CSV report as %s: error %v; want a header, a row with rate 800Mbps and a row for the link, got:\n%s", who, err, data)
		}
	}
	if got := must(own, 0, "report M1"); strings.Contains(got, "operator/") {
		t.Errorf("report M1 as a customer names an operator, want the customer's version:\n%s", got)
	}
	// Another customer's report is not found (4), a detector is denied access (6), and an
	// unsupported extension is a usage error (2).
	must(own, 4, "report --since 1h --customer other")
	must(s.pki.Detector, 6, "report --since 1h")
	must(s.pki.Operator, 2, "report M1 -f "+filepath.Join(dir, "m1.pdf"))
}
