//go:build slow

package enforcer_test

import (
	"syscall"
	"testing"
	"time"
)

// TestServiceFiltersAcrossRestarts checks that no packet passes while the service is stopped or
// killed and then restarted. A rule that was withdrawn while the service was down must end after
// the restart.
func TestServiceFiltersAcrossRestarts(t *testing.T) {
	s := newService(t, "5m")
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		s.stop(signal)
		if !s.drops() {
			t.Fatalf("after signal %d: a packet passed while the service was down, want it dropped", signal)
		}
		s.run()
		sent := 0
		for began := time.Now(); s.checkMetric("sessions 1") != nil; sent++ {
			if !s.drops() || time.Since(began) > waitTimeout {
				t.Fatalf("after signal %d: packet %d passed or the session is still down after %s; want all packets dropped until it is up", signal, sent, waitTimeout)
			}
		}
		t.Logf("signal %d: all %d packets were dropped until the session was back", signal, sent)
	}
	s.stop(syscall.SIGKILL)
	s.retryAsAdmin("mitigation", "withdraw", "M1", "--reason", "while the service is down")
	s.run()
	s.waitForDropping(false)
}

// TestServiceRulesExpire checks that rules stay in effect while the service runs, and expire after
// it is killed, even if a saved ruleset is loaded again. A rule restored at a restart must also
// expire if no node announces it.
func TestServiceRulesExpire(t *testing.T) {
	s := newService(t, "4s")
	// The rule outlives its lease of four seconds, because the service renews the lease.
	for began := time.Now(); time.Since(began) < 6*time.Second; {
		if !s.drops() {
			t.Fatal("a packet passed while the service was renewing its lease, want it dropped")
		}
	}
	// Without the service the rule expires, and a saved ruleset does not revive it.
	s.stop(syscall.SIGKILL)
	saved := s.nft(t, "list", "ruleset")
	s.waitForDropping(false)
	s.loadRuleset(t, saved)
	if s.drops() {
		t.Error("a reloaded ruleset with an expired lease drops a packet, want it forwarded")
	}

	// The service gets the rule from the node again, and then restarts while the node is dead.
	s.run()
	s.waitForDropping(true)
	s.stop(syscall.SIGTERM)
	s.node.Kill()
	s.run()
	s.waitForMetric("installed_rules 1")
	s.waitForDropping(false) // no node confirms the restored rule
}

// TestServiceReportsUnenforcedRulesToNode checks that the node shows a rule as not enforced, with
// the reason, while the filtered interface is bridged, renamed or replaced by its parent, or while
// GRO affects the rule. The rule must show as enforced again after each remedy.
func TestServiceReportsUnenforcedRulesToNode(t *testing.T) {
	s := newService(t, "1m")
	s.retryAsAdmin("pki", "issue", "router/edge1", "--dir", "n1/pki/authority", "--out", "edge1")
	s.stop(syscall.SIGTERM)
	s.writeFile("enforce.yaml", serviceFile+`report: {servers: ["127.0.0.1:7400"], tls_dir: edge1}`)
	s.run()
	s.waitForMetric("sessions 1")
	for _, tt := range []struct{ change, undo, said string }{
		{"ip link add br0 type bridge; ip link set dev in master br0", "ip link delete br0", "member of a bridge"},
		{"ip link set dev in down; ip link set dev in name wan", "ip link set dev wan name in; ip link set dev in up", "cannot find"},
		{
			"ip link set dev in down; ip link set dev port down; ip link set dev in name sub; ip link set dev port name in",
			"ip link set dev in name port; ip link set dev sub name in; ip link set dev port up; ip link set dev in up", "stacked on",
		},
	} {
		s.command("sh", "-ec", tt.change)
		s.waitForOutput("edge1 enforces 0 of 1", "mitigation", "show", "M1")
		s.waitForOutput(tt.said, "router", "counters")
		s.command("sh", "-ec", tt.undo)
		s.waitForOutput("edge1 enforces 1 of 1", "mitigation", "show", "M1")
	}
	// GRO merges TCP segments, so a rule on their length is not enforced until GRO is turned off.
	s.retryAsAdmin("mitigation", "start", "--target", "203.0.113.10", "--match", "proto tcp len >=1000", "--discard", "--reason", "a test")
	s.waitForOutput("run ethtool -K port gro off", "mitigation", "show", "M2")
	s.waitForMetric("healthy 0")
	s.command("ethtool", "-K", "port", "gro", "off")
	s.waitForOutput("edge1 enforces 1 of 1", "mitigation", "show", "M2")
	s.waitForMetric("healthy 1")
}
