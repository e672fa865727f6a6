//go:build slow

package upgrade

import (
	"slices"
	"strings"
	"testing"
)

// TestUpgradeKeepsProtection starts a node from the data of an earlier build, with that build's
// default policies. Each flood that the earlier build mitigated must still be mitigated, both before
// and after "cluster finalize". A policy that requires a confidence of 0.9 must keep the meaning
// that it had in the earlier build.
func TestUpgradeKeepsProtection(t *testing.T) {
	now := currentBinary(t)
	for _, b := range floodBuilds {
		t.Run(b.commit, func(t *testing.T) {
			t.Parallel()
			testProtection(t, b, now)
		})
	}
}

func testProtection(t *testing.T, b build, program string) {
	before := b.readLines(t, "floods", "mitigated.txt")
	if len(before) < len(harmfulFloods())/2 {
		t.Fatalf("the old build mitigated %d floods, want at least %d to compare with", len(before), len(harmfulFloods())/2)
	}
	check := func(when string, mitigated []string) {
		// Level 4 reported every flood with a confidence of 0.9, so the strict policy mitigated
		// strictFlood too. Since level 5, that threshold selects only unwanted traffic, such as the
		// reflection.
		for name, want := range map[string]bool{strictFlood: b.level == 4, strictReflection: true, crowdControl: false} {
			if got := slices.Contains(mitigated, name); got != want {
				t.Errorf("%s: flood %q mitigated = %t, want %t", when, name, got, want)
			}
		}
		for _, name := range before {
			if !slices.Contains(mitigated, name) {
				t.Errorf("%s: flood %q is not mitigated, want it mitigated as before the upgrade", when, name)
			}
		}
	}
	check("before the upgrade", before)

	n := startNode(t, program, b.unpackNode(t, "floods"), "in-process")
	c := n.startCollector(program)
	c.export(learning, 1, nil)
	check("before finalize", c.mitigatedFloods(n, 1))

	// Two floods in each of the three stages have a customer without a capacity, which makes six.
	for _, command := range []string{"cluster status", "cluster finalize --reason upgraded"} {
		said := strings.Join(strings.Fields(string(n.mustRunCLI(program, "admin", command))), " ")
		named := strings.Contains(said, "Policy/strict") && strings.Contains(said, "without a capacity (6): c0-6")
		if !named || strings.Contains(said, "require: proposal") != (b.level == 4) {
			t.Errorf("%s printed %q, want it to name Policy/strict and the 6 customers without a capacity, "+
				"and to advise 'require: proposal' only after level 4", command, said)
		}
	}
	// The collector needs up to 15 seconds to learn the new cluster level.
	c.export(learning, 2, nil)
	check("after finalize", c.mitigatedFloods(n, 2))
}
