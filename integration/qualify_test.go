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
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
	"github.com/tidegate/tidegate/policy"
)

const qualifyInventory = `kind: Customer
id: tests
name: Router tests
official: [203.0.113.0/24, "2001:db8:ffff::/48"]
---
kind: Router
name: edge1
address: 192.0.2.1
asn: 65001
group: edge
validation: ibgp-9117
profile: linux-edge
accept_untested: true
max_prefix: 3000
test_prefixes: [203.0.113.240/28, "2001:db8:ffff::/64"]
`

const qualifyEdge = `asn: 65001
router_id: 192.0.2.1
interfaces: [front]
untracked: [203.0.113.240/28, "2001:db8:ffff::/64"]
`

// qualifySite is three nodes and a witness router in front of a Linux router with a production
// configuration, and a test packet receiver behind that router.
type qualifySite struct {
	*cluster
	edge *routers.Lab
}

func startQualifySite(t *testing.T, inventory string) *qualifySite {
	t.Helper()
	open := func() (*routers.Lab, error) { return routers.New(routers.Config{}) }
	s := &qualifySite{cluster: newCluster(t), edge: newLab(t, open)}
	behind := newLab(t, open)
	qualifytest.Connect(t, s.lab.Namespace(), s.edge.Namespace(), behind.Namespace())
	const setup = "routers/testdata/production.sh front; ethtool -K port gro off"
	if out, err := exec.CommandContext(t.Context(), "ip", "netns", "exec", s.edge.Namespace().Name(), "sh", "-ec", setup).CombinedOutput(); err != nil {
		t.Fatalf("cannot configure the edge router: %v: %s", err, out)
	}
	for i, m := range s.members {
		m.address = netip.AddrFrom4([4]byte{192, 0, 2, byte(11 + i)})
		m.api = m.address.String() + ":7400"
		m.raft = m.address.String() + ":7500"
	}
	s.launch(s.edge, "edge", "lab", "edge", "--config", writeFile(t, s.edge, "edge.yaml", qualifyEdge))
	s.launch(behind, "receiver", "router", "receiver", "--listen", qualifytest.Receiver, "--prefix", qualifytest.IPv4+","+qualifytest.IPv6)
	s.startWitness()
	s.startNodes("supervised")
	s.as("admin").mustRun("apply", "-f", s.write("inventory.yaml", inventory+s.routerDocuments()), "--reason", "test")
	eventually(t, "each node has both sessions", func(context.Context) error {
		if peers := s.as("viewer").mustRun("peers", "-o", "json"); strings.Count(peers, `"established"`) != 6 {
			return errors.New(peers)
		}
		return nil
	})
	return s
}

func (s *qualifySite) launch(l *routers.Lab, name string, args ...string) *routers.Process {
	s.t.Helper()
	p, err := l.Start(name, append([]string{binary}, args...)...)
	if err != nil {
		s.t.Fatal(err)
	}
	return p
}

// qualify starts "router qualify" as a process with the given name, and returns once the edge
// router has a test rule.
func (s *qualifySite) qualify(name string) *routers.Process {
	s.t.Helper()
	operator := s.as("operator")
	p := s.launch(s.lab, name, "router", "qualify", "edge1", "--receiver", qualifytest.Receiver, "--reason", "test", "--out", "measured.yaml",
		"--server", strings.Join(operator.servers, ","), "--tls-dir", operator.tlsDir)
	s.waitTestRules(true, waitTimeout)
	return p
}

func (s *qualifySite) edgeStatus() string {
	return (&cli{t: s.t, lab: s.edge}).mustRun("lab", "edge", "status", "--config", "edge.yaml", "-o", "json")
}

func (s *qualifySite) waitTestRules(want bool, limit time.Duration) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), limit)
	defer cancel()
	err := routers.Until(ctx, time.Second, func(context.Context) error {
		status := s.edgeStatus()
		if has := strings.Contains(status, "dst 203.0.113.24") || strings.Contains(status, "dst 2001:"); has != want {
			return fmt.Errorf("the edge router has test rules = %t, want %t\n%s", has, want, status)
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

// wantEnd waits until p exits, checks its exit code and that its output contains text, and waits
// until the test rules are gone.
func (s *qualifySite) wantEnd(p *routers.Process, code int, text string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), qualify.TimeLimit+waitTimeout)
	defer cancel()
	got, err := p.Wait(ctx)
	if said := strings.Join(p.Tail(500), "\n"); err != nil || got != code || !strings.Contains(said, text) {
		s.t.Fatalf("router qualify: exit code %d, error %v; want %d and %q in\n%s", got, err, code, text, said)
	}
	s.waitTestRules(false, waitTimeout)
}

// TestRouterQualifyPassesBehindFirewall checks that "router qualify" passes all IPv4 checks on a
// Linux router with a production firewall.
func TestRouterQualifyPassesBehindFirewall(t *testing.T) {
	t.Parallel()
	// The replacement removes the router's IPv6 test prefix and limits the router to IPv4.
	s := startQualifySite(t, strings.Replace(qualifyInventory, `, "2001:db8:ffff::/64"]`, "]\nfamilies: [ipv4]", 1))
	s.wantEnd(s.qualify("qualify"), 0, "qualified")
}

// TestQualifyCommand checks that every check of "router qualify" has the outcome "exact" on the
// nftables edge router, even if the leader is killed during the run. The result must be stored and
// audited, and no other router may receive a test rule.
//
//suite:slow
func TestQualifyCommand(t *testing.T) {
	t.Parallel()
	s := startQualifySite(t, qualifyInventory)
	run := s.qualify("qualify")
	s.leader().process.Kill()
	s.wantEnd(run, 0, "qualified")
	var stored struct {
		Qualification struct{ State, By string }
		Checks        []struct{ Name, Outcome, Detail string }
	}
	s.as("viewer").readJSON(&stored, "router", "status", "edge1", "--consistent")
	if stored.Qualification.State != "qualified" || stored.Qualification.By != "operator/test" || len(stored.Checks) < 150 {
		t.Errorf("stored qualification = %+v with %d checks, want state qualified by operator/test with at least 150 checks", stored.Qualification, len(stored.Checks))
	}
	for _, c := range stored.Checks {
		if c.Outcome != "exact" {
			t.Errorf("check = %+v, want the outcome exact", c)
		}
	}
	if announced, _ := s.witness.UpdateCounts(); announced > 0 {
		t.Errorf("another router of the group received %d rules, want 0", announced)
	}
	if _, err := os.Stat(filepath.Join(s.lab.Dir(), "measured.yaml")); err == nil {
		t.Error("measured.yaml was written, want no profile because no check differs")
	}
	if audit := s.as("admin").mustRun("audit", "list", "-o", "json"); !strings.Contains(audit, `"PutQualification"`) {
		t.Errorf("the audit log has no PutQualification record, want one:\n%s", audit)
	}
}

// TestInterruptedQualifyLeavesNoTestRules checks that a new mitigation and withdraw-all each cancel
// a running "router qualify" and remove its test rules. If the command is killed, the rules must
// expire, even without a leader.
//
//suite:slow
func TestInterruptedQualifyLeavesNoTestRules(t *testing.T) {
	t.Parallel()
	s := startQualifySite(t, qualifyInventory)
	operator := s.as("operator")
	// A new mitigation cancels the run, which exits with 3 (refused).
	run := s.qualify("interrupted")
	id := operator.startMitigation("--target", "203.0.113.7", "--match", "proto udp sport 53", "--discard")
	s.wantEnd(run, 3, "carries mitigations")
	eventually(t, "the edge has the mitigation", func(context.Context) error {
		if status := s.edgeStatus(); !strings.Contains(status, "203.0.113.7/32") {
			return errors.New(status)
		}
		return nil
	})
	operator.mustRun("mitigation", "withdraw", id, "--reason", "test")

	// The command withdraw-all cancels the run.
	run = s.qualify("withdrawn")
	if said := operator.mustRun("mitigation", "withdraw-all", "--reason", "test"); !strings.Contains(said, "qualification of router edge1 is cancelled") {
		t.Errorf("withdraw-all printed\n%s\nwant it to report that the qualification of edge1 is cancelled", said)
	}
	s.wantEnd(run, 3, "has ended")

	// The command is killed, and so are two of the three nodes. The test rules are still on the
	// router at first, and must then expire.
	s.qualify("killed").Kill()
	if status := operator.mustRun("cluster", "status"); !strings.Contains(status, "not qualified; test in progress") {
		t.Errorf("cluster status printed\n%s\nwant it to contain \"not qualified; test in progress\"", status)
	}
	s.members[0].process.Kill()
	s.members[1].process.Kill()
	s.waitTestRules(true, waitTimeout)
	s.waitTestRules(false, policy.TestRuleLifetime+waitTimeout/4)
}
