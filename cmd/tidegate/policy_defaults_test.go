package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/cmd/tidegate/defaults"
	"github.com/tidegate/tidegate/internal/cli/policycheck"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestDefaultPoliciesApplyAndPassTheirCases uses the default policies as the manual describes. It
// applies them to an empty node, and runs their test cases with "tidegate policy test", as users do
// in their own CI.
func TestDefaultPoliciesApplyAndPassTheirCases(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	file := func(name string, args ...string) string {
		code, stdout, stderr := s.run("", "", append([]string{"policy", "defaults"}, args...)...)
		if code != 0 || stderr != "" {
			t.Fatalf("policy defaults %q: exit code %d, stderr %q; want 0 and no stderr", args, code, stderr)
		}
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(stdout), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	policies, cases, example := file("defaults.yaml"), file("cases.yaml", "--cases"), file("example.yaml", "--example")
	for _, row := range []struct {
		name string
		args []string
		want string
	}{
		{"a fresh node", []string{"policy", "list"}, "No policies: every signal is observed only"},
		{"plan", []string{"plan", "-f", policies}, "add    Policy default-udp"},
		{"apply", []string{"apply", "-f", policies}, "0 changed, 0 removed"},
		{"again", []string{"apply", "-f", policies}, "Nothing to change."},
		{"they have a negative priority", []string{"policy", "list"}, "default-reflection-of-wanted  -50"},
		{"the stored policies equal the printed ones", []string{"plan", "-f", policies, "--prune"}, "0 documents added, 0 changed, 0 removed, 16 unchanged"},
		{"cases", []string{"policy", "test", "-f", cases, "--inventory", example, "--inventory", policies}, "cases, 0 with differences."},
		{"with an inventory", []string{"apply", "-f", example}, "3 documents added"},
	} {
		t.Run(row.name, func(t *testing.T) {
			code, stdout, stderr := s.run(s.pki.Admin, "", row.args...)
			if code != 0 || !strings.Contains(strings.Join(strings.Fields(stdout), " "), strings.Join(strings.Fields(row.want), " ")) {
				t.Errorf("exit code %d, want 0 and %q in:\n%s%s", code, row.want, stdout, stderr)
			}
		})
	}
	// These combinations of flags are usage errors.
	for _, args := range [][]string{
		{"defaults", "--cases", "--example"},
		{"defaults", "-o", "json"},
		{"test", "-f", cases, "--inventory", example, "--why", "-o", "json"},
	} {
		if code, _, _ := s.run("", "", append([]string{"policy"}, args...)...); code != 2 {
			t.Errorf("policy %q: exit code %d, want 2", args, code)
		}
	}
}

// TestDefaultPoliciesCoverEveryVector checks that each vector has a default policy, and test cases
// for IPv4 and IPv6. Each policy must also have a comment above it and a negative priority. Unless
// it only observes, it must set a hold-down time, a lifetime and a limit on its mitigations.
func TestDefaultPoliciesCoverEveryVector(t *testing.T) {
	docs, err := manifest.Parse("policies.yaml", []byte(defaults.Policies))
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(defaults.Policies, "\n")
	hasPolicy := map[string]bool{}
	for _, d := range docs {
		p := d.Proto.GetPolicy()
		if above := lines[manifest.Locate(docs, &pb.FieldViolation{Document: d.Ref()}).Line-2]; !strings.HasPrefix(above, "# ") {
			t.Errorf("the line above policy %s is %q, want a comment", p.GetName(), above)
		}
		if p.GetPriority() >= 0 || !strings.HasPrefix(p.GetName(), "default-") {
			t.Errorf("policy %s has priority %d, want the name prefix default- and a negative priority, so that a site's policies come first", p.GetName(), p.GetPriority())
		}
		for _, v := range p.GetVectors() {
			hasPolicy[v] = true
		}
		if slices.ContainsFunc(p.GetLadder(), func(s *pb.Step) bool { return s.GetAction().GetDiscard() }) {
			t.Errorf("policy %s escalates to a discard, want a rate limit as its last step", p.GetName())
		}
		if p.GetMode() == "observe" {
			continue
		}
		if p.GetQuiet().AsDuration() == 0 || p.GetLifetime().AsDuration() == 0 || p.GetMaxMitigations() == 0 || len(p.GetMatchOn()) == 0 && p.GetRequire() == "" || slices.Contains(p.GetMatchOn(), "sources") {
			t.Errorf("policy %s: want quiet, lifetime, max_mitigations, and match_on or require to be set, and no sources in match_on", p.GetName())
		}
	}
	list, err := policycheck.Parse("cases.yaml", []byte(defaults.Cases))
	if err != nil {
		t.Fatal(err)
	}
	hasCase := map[string]bool{}
	for _, c := range list {
		if c.Expects.Verdict != "mitigated" || len(c.Expects.Rules) == 0 {
			continue
		}
		s := c.Steps[len(c.Steps)-1].Signal
		hasCase[s.GetVector()+familySuffix(s.GetTargets()[0])] = true
	}
	var missing []string
	for _, v := range attack.Vectors() {
		if !hasPolicy[string(v.Name)] {
			missing = append(missing, "a policy for "+string(v.Name))
		}
		for _, f := range []string{" in IPv4", " in IPv6"} {
			if !hasCase[string(v.Name)+f] {
				missing = append(missing, "a case of "+string(v.Name)+f)
			}
		}
	}
	if diff := cmp.Diff([]string(nil), missing); diff != "" {
		t.Errorf("vectors without a default policy or test case (-want +got):\n%s", diff)
	}
}

func familySuffix(target string) string {
	if strings.Contains(target, ":") {
		return " in IPv6"
	}
	return " in IPv4"
}

// TestPolicyTestWhyFlagPrintsHistory compares the output of "tidegate policy test --why" with
// testdata/policy-history.txt, for a mitigation that escalates, de-escalates and ends.
func TestPolicyTestWhyFlagPrintsHistory(t *testing.T) {
	want, err := os.ReadFile("testdata/policy-history.txt")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	args := []string{"policy", "test", "--why", "-f", "testdata/policy-history.yaml"}
	for name, text := range map[string]string{"example.yaml": defaults.Example, "defaults.yaml": defaults.Policies} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--inventory", path)
	}
	code, stdout, stderr := (&shell{t: t}).run("", "", args...)
	if code != 0 {
		t.Errorf("policy test --why: exit code %d, want 0: %s", code, stderr)
	}
	if diff := cmp.Diff(string(want), stdout); diff != "" {
		t.Errorf("output of policy test --why (-want +got):\n%s", diff)
	}
}

// TestDefaultPoliciesAreListedInDocs checks that docs/reference/policies.md lists all default
// policies, in order.
func TestDefaultPoliciesAreListedInDocs(t *testing.T) {
	raw, err := os.ReadFile("../../docs/reference/policies.md")
	if err != nil {
		t.Fatal(err)
	}
	_, after, _ := strings.Cut(string(raw), "\n## Default policies\n")
	section, _, _ := strings.Cut(after, "\n## ")
	docs, err := manifest.Parse("policies.yaml", []byte(defaults.Policies))
	if err != nil {
		t.Fatal(err)
	}
	listed := regexp.MustCompile("(?m)^\\| `.*$").FindAllString(section, -1)
	if len(listed) != len(docs) {
		t.Errorf("the table has %d rows, want %d, one for each default policy", len(listed), len(docs))
	}
	for i, d := range docs {
		if i < len(listed) && !strings.HasPrefix(listed[i], "| `"+d.Name+"` |") {
			t.Errorf("row %d is %q, want %s", i+1, listed[i], d.Name)
		}
	}
}
