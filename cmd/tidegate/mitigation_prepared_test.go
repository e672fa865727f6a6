package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestPreparedRuleCanBeListedPreviewedAndStarted checks that "attack list", "attack show",
// "mitigation preview" and "mitigation start" show the same numbers for a rule that a detector has
// proposed. The started mitigation must cover all targets, and the rule must not be offered again.
func TestPreparedRuleCanBeListedPreviewedAndStarted(t *testing.T) {
	s := newShell(t)
	run := func(stdin, line string) string {
		t.Helper()
		code, stdout, stderr := s.run(s.pki.Admin, stdin, strings.Fields(line)...)
		if code != 0 {
			t.Fatalf("tidegate %s: exit code %d, want 0: %s%s", line, code, stdout, stderr)
		}
		return stdout
	}
	run(inventory, "apply -f -")
	// The signal is marked Doubtful, and proposes a limit of 91.2 Mbps for UDP. The commands
	// print DeliveredWith as 93 %.
	signal := &pb.Signal{
		AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: "udp_flood", Inseparable: true, Doubtful: true,
		Proposal: &pb.Proposal{Matches: []string{"proto udp"}, LimitBitsPerSecond: 91.2e6, DeliveredWith: 0.93, DeliveredWithout: 0.61},
	}
	signal.Targets = []string{"203.0.113.0/28"} // contains the link 203.0.113.4/30
	for i := range 20 {
		signal.Targets = append(signal.Targets, fmt.Sprintf("203.0.113.%d/32", 130+2*i))
	}
	detector, err := client.New(client.Config{Servers: []string{s.server}, TLSDir: s.pki.Detector, RetryFor: cli.RetryPeriod})
	if err != nil {
		t.Fatal(err)
	}
	defer detector.Close()
	if _, err := detector.Signals.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{signal}}); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"attack list -o wide", "attack show", "mitigation preview --prepared a", "mitigation start --prepared a --reason x"} {
		out := strings.Join(strings.Fields(run("", line)), " ")
		for _, number := range []string{"91.2Mbps", "93 %", "the line is full without"} {
			if !strings.Contains(out, number) {
				t.Errorf("the output of tidegate %s does not contain %q: %s", line, number, out)
			}
		}
	}
	var started struct{ Mitigation struct{ Targets []string } }
	if err := json.Unmarshal([]byte(run("", "mitigation show M1 -o json")), &started); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(signal.GetTargets(), started.Mitigation.Targets); diff != "" {
		t.Errorf("targets (-want +got):\n%s", diff)
	}
	// Exit code 3 is a refusal.
	if code, stdout, _ := s.run(s.pki.Admin, "", "mitigation", "preview", "--prepared", "a"); code != 3 {
		t.Errorf("preview of a prepared rule that was started: exit code %d, want 3: %s", code, stdout)
	}
}
