//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// TestRouterThatCrashesSpeakerIsQuarantined checks that a router whose messages crash the speaker
// twice is quarantined: the speaker stops connecting to it, "peers" reports that, and other routers
// still get all rules. The test builds the program with an injected fault, in which a special MED
// simulates a message that crashes GoBGP.
func TestRouterThatCrashesSpeakerIsQuarantined(t *testing.T) {
	faulty := filepath.Join(t.TempDir(), "tidegate")
	build := exec.Command("go", "build", "-tags", "faults", "-o", faulty, "github.com/tidegate/tidegate/cmd/tidegate")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("cannot build tidegate with the faults tag: %v\n%s", err, out)
	}
	good := binary
	binary = faulty
	t.Cleanup(func() { binary = good })
	s := startSingle(t)
	other, err := receiver.NewRouter(receiver.Config{Addr: netip.MustParseAddrPort("127.0.0.2:0"), ASN: 65011, ExtendedMessages: true})
	if err != nil {
		t.Fatal(err)
	}
	runWitness(t, other)
	router := fmt.Sprintf(routerDocument, "edge2", "127.0.0.2", other.Addr().Port(), 65011)
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "edge2.yaml", router), "--reason", "another router")
	s.discard("203.0.113.10")
	s.waitTable(oneRule)
	rule := parseRules(t, []string{otherRule})[0]
	if err := s.witness.Announce(receiver.Route{Rule: rule, MED: 64999666, HasMED: true}); err != nil {
		t.Fatal(err)
	}
	// The speaker crashes, restarts, and crashes again when the router resends the route.
	eventually(t, "the router is quarantined", func(context.Context) error {
		text := oneLine(s.as("operator").run("peers"))
		if !strings.Contains(text, "quarantined: messages from the router crashed the speaker 2 times") {
			return errors.New(text)
		}
		return nil
	})
	pid := s.speaker("status").Speaker.Pid
	if err := s.process.Check(); err != nil {
		t.Error(err)
	}
	// The other router gets all rules, including new ones.
	s.discard("203.0.113.12")
	want := make(map[flowspec.Key]bool)
	for _, r := range parseRules(t, []string{oneRule, thirdRule}) {
		want[r.Match.Key()] = true
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out"))
	defer cancel()
	if err := other.WaitRoutes(ctx, func(table receiver.Table) bool {
		for k := range want {
			if !table.Has(k) {
				return false
			}
		}
		return table.Len() == len(want)
	}); err != nil {
		t.Errorf("waiting until the other router has exactly both rules: %v", err)
	}
	if now := s.speaker("status").Speaker.Pid; now != pid {
		t.Errorf("during the quarantine: speaker PID = %d, want %d (no further crash)", now, pid)
	}
	// Once the router is fixed, "speaker unquarantine" reconnects it without a restart of the
	// speaker.
	if err := s.witness.Withdraw(rule.Match); err != nil {
		t.Fatal(err)
	}
	s.speaker("unquarantine", "edge1")
	s.waitTable(oneRule, thirdRule)
	if now := s.speaker("status").Speaker.Pid; now != pid {
		t.Errorf("after unquarantine: speaker PID = %d, want %d (no further crash)", now, pid)
	}
}
