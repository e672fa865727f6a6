package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/policy"
)

// overlapInventory is a format string. Its argument is the port of the unreachable router.
const overlapInventory = `{kind: Customer, id: uni-a, official: [203.0.113.0/24]}
---
{kind: Policy, name: floods, vectors: [udp_flood], action: {discard: true}}
---
{kind: Router, name: edge1, address: 127.0.0.11, port: %s, asn: 65010, group: edge, validation: disabled-by-import-policy, profile: frr, max_prefix: 100}
`

// mustRunCLI runs a command and returns its output. It fails the test if the command fails.
func (n *node) mustRunCLI(program, role, command string) []byte {
	n.t.Helper()
	code, out := n.runCLI(program, role, strings.Fields(command)...)
	if code != 0 {
		n.t.Fatalf("%s: exit code %d, want 0; output: %s", command, code, out)
	}
	return out
}

func (n *node) writeFile(name string, text []byte) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(n.dir, name), text, 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// readJSON runs a command as an operator with JSON output, and decodes the result.
func readJSON[T any](n *node, program, command string) (out T) {
	n.t.Helper()
	if err := json.Unmarshal(n.mustRunCLI(program, "operator", command+" -o json"), &out); err != nil {
		n.t.Fatal(err)
	}
	return out
}

// TestUpgradeAndFinalizeKeepRules upgrades a node on which an operator's rate limit and a policy's
// discard overlap. Neither finalizing nor a restart may change a rule. An import of customers with
// capacities must succeed even before the upgrade is finalized, although a cluster of level 3
// stores the capacity only afterwards.
func TestUpgradeAndFinalizeKeepRules(t *testing.T) {
	type rules struct{ Rules []struct{ Rule string } }
	type customer struct{ Document struct{ Capacity string } }
	now := currentBinary(t)
	// For each commit, this is the capacity that the imported customer must have before finalizing.
	capacities := map[string]string{Level3: "", Level4: "1Gbps", Level5: "1Gbps", Level6: "1Gbps", Level7: "1Gbps"}
	for commit, capacityBefore := range capacities {
		t.Run(commit, func(t *testing.T) {
			old := buildPrograms(t, commit).Tidegate
			n := startNode(t, old, t.TempDir(), "in-process")
			_, port, _ := strings.Cut(freePort(t), ":")
			n.writeFile("inventory.yaml", fmt.Appendf(nil, overlapInventory, port))
			n.mustRunCLI(old, "admin", "apply -f inventory.yaml")
			if code, _ := n.runCLI(old, "operator", "mitigation", "start", "--target", "203.0.113.53", "--match", "proto udp", "--rate", "100Mbps", "--reason", "DNS"); code != 0 {
				t.Fatalf("starting the rate limit: exit code %d, want 0", code)
			}
			n.mustRunCLI(old, "detector", "signal send --attack a --target 203.0.113.53 --vector udp_flood")
			want := readJSON[rules](n, old, "rules")
			if len(want.Rules) == 0 {
				t.Fatal("the old build lists no rules, want at least one")
			}
			n.stop()

			n = startNode(t, now, n.dir, "in-process")
			n.writeFile("customers.csv", []byte("id;prefix;capacity\nuni-b;198.51.100.0/24;1Gbps\n"))
			n.writeFile("imported.yaml", n.mustRunCLI(now, "admin", "import table customers.csv"))
			applyImport := func(want string) {
				t.Helper()
				n.mustRunCLI(now, "admin", "plan -f imported.yaml")
				n.mustRunCLI(now, "admin", "apply -f imported.yaml")
				if got := readJSON[customer](n, now, "customer show uni-b").Document.Capacity; got != want {
					t.Errorf("capacity of uni-b = %q, want %q", got, want)
				}
			}
			applyImport(capacityBefore)
			n.mustRunCLI(now, "admin", "cluster finalize --reason upgraded")
			if got := readJSON[struct{ Level policy.Level }](n, now, "cluster status").Level; got != policy.LevelMax {
				t.Errorf("cluster level after finalize = %d, want %d", got, policy.LevelMax)
			}
			applyImport("1Gbps")
			if diff := cmp.Diff(want, readJSON[rules](n, now, "rules")); diff != "" {
				t.Errorf("rules after finalize (-want from before the upgrade +got):\n%s", diff)
			}
			n.stop()
			n = startNode(t, now, n.dir, "in-process")
			if diff := cmp.Diff(want, readJSON[rules](n, now, "rules --consistent")); diff != "" {
				t.Errorf("rules after a restart (-want from before the upgrade +got):\n%s", diff)
			}
		})
	}
}

// TestDefaultPoliciesApplyBeforeAndAfterFinalize checks that the current default policies can be
// applied to a cluster of level 4. The policy default-proposal is stored only after the upgrade is
// finalized.
func TestDefaultPoliciesApplyBeforeAndAfterFinalize(t *testing.T) {
	const notFound = 4
	now := currentBinary(t)
	n := startNode(t, buildPrograms(t, Level4).Tidegate, t.TempDir(), "in-process")
	n.stop()
	n = startNode(t, now, n.dir, "in-process")
	n.writeFile("defaults.yaml", n.mustRunCLI(now, "admin", "policy defaults"))
	// applyDefaults applies the policies and checks the exit code of a request for
	// default-proposal.
	applyDefaults := func(want int) {
		t.Helper()
		n.mustRunCLI(now, "admin", "plan -f defaults.yaml")
		n.mustRunCLI(now, "admin", "apply -f defaults.yaml")
		n.mustRunCLI(now, "admin", "document get Policy/default-signature")
		if got, _ := n.runCLI(now, "admin", "document", "get", "Policy/default-proposal"); got != want {
			t.Errorf("document get Policy/default-proposal: exit code %d, want %d", got, want)
		}
	}
	applyDefaults(notFound)
	n.mustRunCLI(now, "admin", "cluster finalize --reason upgraded")
	applyDefaults(0)
}
