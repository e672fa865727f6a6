package compat

import (
	"strings"
	"testing"
)

// TestImportWithOlderCLIKeepsUnknownFields checks that importing and applying a customer with an
// older CLI keeps the fields that this CLI does not know, and that its plan and apply warn about
// them. The same apply with the current CLI must remove those fields.
func TestImportWithOlderCLIKeepsUnknownFields(t *testing.T) {
	// These are the fields that the older CLIs do not know.
	const newer = "packet_capacity: 2Mpps\ncircuit: {name: ring, capacity: 5Gbps}\ndetection: {mode: observe}\nports: [{sflow: 192.0.2.11, interface: \"519\"}]\n"
	now := currentBinary(t)
	n := startNode(t, now, t.TempDir(), "in-process")
	importWith := func(program, name string) []byte {
		n.writeFile("customers.csv", []byte("ID,Name,Prefix\nuni,"+name+",203.0.113.0/24\n"))
		return n.mustRunCLI(program, "admin", "import table customers.csv")
	}
	applyWith := func(program string, documents []byte) (stored string) {
		n.writeFile("customers.yaml", documents)
		n.mustRunCLI(program, "admin", "apply -f customers.yaml")
		return string(n.mustRunCLI(now, "admin", "document get Customer/uni"))
	}
	plain := importWith(now, "first")
	complete := applyWith(now, []byte(string(plain)+newer))
	for _, commit := range []string{Level4, Level5} {
		old := buildPrograms(t, commit).Tidegate
		// The import renames the customer after the commit, and must change nothing else.
		want := strings.Replace(complete, "first", commit, 1)
		if got := applyWith(old, importWith(old, commit)); got != want {
			t.Errorf("document after an import with the CLI of %s:\n%s\nwant:\n%s", commit, got, want)
		}
		n.writeFile("customers.yaml", plain)
		for _, command := range []string{"plan", "apply"} {
			said := string(n.mustRunCLI(old, "admin", command+" -f customers.yaml"))
			if !strings.Contains(said, "packet_capacity of uni are kept") {
				t.Errorf("%s with the CLI of %s: want a warning that packet_capacity is kept, got:\n%s", command, commit, said)
			}
		}
	}
	if got := applyWith(now, plain); strings.Contains(got, "ring") || strings.Contains(got, "ports") {
		t.Errorf("after an apply with the current CLI: want the circuit and the ports removed, got:\n%s", got)
	}
}

// TestApplyWithOlderCLIKeepsTestPrefixesField checks that a CLI that does not know the field
// test_prefixes can change a router without removing that field.
func TestApplyWithOlderCLIKeepsTestPrefixesField(t *testing.T) {
	const router = "kind: Router\nname: edge1\naddress: 127.0.0.99\nasn: 65001\ngroup: edge\nvalidation: ibgp-9117\nprofile: bird\n"
	now := currentBinary(t)
	n := startNode(t, now, t.TempDir(), "in-process")
	n.writeFile("router.yaml", []byte(router+"max_prefix: 3000\ntest_prefixes: [203.0.113.240/28]\n"))
	n.mustRunCLI(now, "admin", "apply -f router.yaml")
	n.writeFile("router.yaml", []byte(router+"max_prefix: 4000\n"))
	n.mustRunCLI(buildPrograms(t, Level5).Tidegate, "admin", "apply -f router.yaml")
	got := string(n.mustRunCLI(now, "admin", "document get Router/edge1"))
	if !strings.Contains(got, "max_prefix: 4000") || !strings.Contains(got, "203.0.113.240/28") {
		t.Errorf("after an apply with an older CLI: want max_prefix 4000 and the test prefix kept, got:\n%s", got)
	}
}

// TestApplyWithOlderCLIKeepsProbeField checks that an apply with a CLI that does not know the field
// probe keeps that field, but removes the field ports, which that CLI knows.
func TestApplyWithOlderCLIKeepsProbeField(t *testing.T) {
	const customer = "kind: Customer\nid: uni\nofficial: [203.0.113.0/24]\n"
	now := currentBinary(t)
	n := startNode(t, now, t.TempDir(), "in-process")
	n.writeFile("customer.yaml", []byte(customer+"probe: 203.0.113.9\nports: [{sflow: 192.0.2.11, interface: \"519\"}]\n"))
	n.mustRunCLI(now, "admin", "apply -f customer.yaml")
	n.writeFile("customer.yaml", []byte(customer))
	n.mustRunCLI(buildPrograms(t, Level6).Tidegate, "admin", "apply -f customer.yaml")
	if got := string(n.mustRunCLI(now, "admin", "document get Customer/uni")); !strings.Contains(got, "203.0.113.9") || strings.Contains(got, "ports") {
		t.Errorf("after an apply with an older CLI: want the probe address kept and the ports removed, got:\n%s", got)
	}
}
