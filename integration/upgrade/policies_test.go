package upgrade

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// signalVectors lists the attack vectors that every build knows.
var signalVectors = []string{
	"dns_amplification", "ntp_amplification", "memcached_amplification", "ssdp_amplification", "cldap_amplification",
	"udp_flood", "syn_flood", "ack_flood", "icmp_flood", "gre_flood", "fragment_flood",
}

// TestOldPoliciesStillMitigate applies each build's tutorial inventory and default policies to a
// new cluster, and reports an attack of each vector. The cluster must announce the rules that the
// old build announced.
func TestOldPoliciesStillMitigate(t *testing.T) {
	now := currentBinary(t)
	eachBuild(t, func(t *testing.T, b build) {
		b.record(t, recordPolicies)
		want := b.readLines(t, "rules.txt")
		if diff := cmp.Diff(want, rulesForSignals(t, b, now)); diff != "" {
			t.Errorf("rules (-want from the old build +got):\n%s", diff)
		}
	})
}

// rulesForSignals returns the rules that program announces for signalVectors, with the documents of
// build b.
func rulesForSignals(t *testing.T, b build, program string) []string {
	t.Helper()
	n := startNode(t, program, t.TempDir(), "in-process")
	for _, file := range []string{"tutorial.yaml", "policies.yaml"} {
		n.writeFile(file, b.read(t, file))
		n.mustRunCLI(program, "admin", "apply -f "+file)
	}
	for i, vector := range signalVectors {
		// The exit code is ignored, because the policies do not mitigate every vector.
		n.runCLI(program, "detector", "signal", "send", "--attack", vector, "--target", fmt.Sprintf("203.0.113.%d", 100+i),
			"--vector", vector, "--bps", "4e9", "--pps", "1e6")
	}
	return n.rules(program)
}

// rules returns the sorted rules that the node announces.
func (n *node) rules(program string) (rules []string) {
	n.t.Helper()
	for _, r := range readJSON[struct{ Rules []struct{ Rule string } }](n, program, "rules").Rules {
		rules = append(rules, r.Rule)
	}
	slices.Sort(rules)
	return rules
}
