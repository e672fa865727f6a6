//go:build root

package enforcer_test

import (
	"strings"
	"testing"
)

// TestServiceRepairsItsTable damages the service's nftables table in several ways. It checks that
// the service drops packets and reports itself healthy again each time, and leaves another
// program's table alone.
func TestServiceRepairsItsTable(t *testing.T) {
	s := newService(t, "1m")
	s.waitForMetric("discarded_packets_total 1")
	s.waitForOutput(`of table "firewall" sees forwarded packets`, "router", "enforce", "status", "--config", s.file)
	damages := []string{
		"flush ruleset; add table inet filter; add chain inet filter mine",
		"flush table inet tidegate",
		"insert rule inet tidegate prerouting accept",
		"add table inet tidegate { flags dormant; }",
		"flush set inet tidegate interfaces",
		"flush set inet tidegate lease0; flush set inet tidegate lease1",
	}
	for _, damage := range damages {
		s.command("nft", damage)
		s.waitForDropping(true)
		s.waitForMetric("healthy 1") // the handover table drops packets before the repair is complete
	}
	s.waitForMetric("repairs_total 5") // a flushed lease is renewed, which is not counted as a repair
	s.command("nft", "list chain inet filter mine")
}

// TestServiceChecksNeighboursAndInterfaces checks that the service rejects a connection from an
// unknown neighbour, and becomes unhealthy when its interface is deleted. A second service must
// fail to start with an unknown interface or with the same status socket, without disturbing the
// first.
func TestServiceChecksNeighboursAndInterfaces(t *testing.T) {
	s := newService(t, "1m")
	if answer, _ := s.exchange("127.0.0.9", "127.0.0.1:1790", ""); answer != "" {
		t.Errorf("an unknown neighbour received %q, want nothing", answer)
	}
	s.waitForMetric("rejected_connections_total 1")

	// The second service names an unknown interface, or has another port but the same socket.
	for want, file := range map[string]string{
		`"inn"`:        strings.Replace(serviceFile, "[in]", "[inn]", 1),
		"enforce.sock": strings.Replace(serviceFile, ":1790", ":1791", 1),
	} {
		_, err := s.runAsAdmin(t.Context(), "router", "enforce", "--config", s.writeFile("second.yaml", file))
		if err == nil || !strings.Contains(err.Error(), want) || !s.drops() {
			t.Errorf("starting a second service: error %v, want one containing %q and the first service still dropping", err, want)
		}
	}
	s.waitForMetric("healthy 1")
	s.command("ip", "link", "delete", "in")
	s.waitForMetric("healthy 0")
}
