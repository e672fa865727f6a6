package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/internal/router/qualify/qualifytest"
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
// Linux router with a production firewall. It runs alone, because it measures packet rates.
func TestRouterQualifyPassesBehindFirewall(t *testing.T) {
	// The replacement removes the router's IPv6 test prefix and limits the router to IPv4.
	s := startQualifySite(t, strings.Replace(qualifyInventory, `, "2001:db8:ffff::/64"]`, "]\nfamilies: [ipv4]", 1))
	s.wantEnd(s.qualify("qualify"), 0, "qualified")
}
