package policycheck_test

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli/policycheck"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const inventory = `
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24]
links: [{prefix: 203.0.113.4/30}]
---
kind: Router
name: edge1
address: 192.0.2.1
asn: 65010
group: edge
validation: disabled-by-import-policy
profile: frr
max_prefix: 100
---
kind: Policy
name: reflected
vectors: [dns_amplification]
action: {discard: true}
lifetime: 10m
---
kind: Policy
name: climbing
vectors: [ntp_amplification]
ladder:
  - action: {rate: 1Mbps}
  - action: {discard: true}
    after: 2m
quiet: 2m
lifetime: 10m
`

// rehearsalFactory returns a function that starts a new rehearsal with the documents in text.
func rehearsalFactory(t *testing.T, text string) func() (*api.Rehearsal, []*pb.FieldViolation, string) {
	t.Helper()
	docs, err := manifest.Parse("inventory.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return func() (*api.Rehearsal, []*pb.FieldViolation, string) { return api.NewRehearsal(manifest.Protos(docs)) }
}

// TestRunReportsDifferences runs testdata/cases.yaml. It checks that the passing cases have no
// differences, and that the one failing case lists each unmet expectation.
func TestRunReportsDifferences(t *testing.T) {
	text, err := os.ReadFile("testdata/cases.yaml")
	if err != nil {
		t.Fatal(err)
	}
	cases, err := policycheck.Parse("cases.yaml", text)
	if err != nil {
		t.Fatal(err)
	}
	results, err := policycheck.Run(cases, rehearsalFactory(t, inventory))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string][]string{
		"rules, however they are written":      nil,
		"the end of the attack":                nil,
		"the lifetime passes":                  nil,
		"a link is never acted on":             nil,
		"no rules":                             nil,
		"an attack that outlasts a step":       nil,
		"one that is not reported any more":    nil,
		"one that is reported is renewed":      nil,
		"an attack that pulses does not climb": nil,
		"everything is otherwise": {
			`verdict: expected "refused", got "mitigated"`, `code: expected "x", got "mitigated"`,
			`text: expected "no such words", got "policy reflected: detector reports dns_amplification on 203.0.113.9 of customer uni-a"`,
			`policy: expected "other", got "reflected"`, "step: expected 2, got 0", "rule missing: dst 203.0.113.9/32 => discard",
			"rule not expected: dst 203.0.113.9/32 proto udp sport 53 => discard", "rule not expected: dst 203.0.113.9/32 proto udp frag any:is-fragment => discard",
		},
	}
	got := map[string][]string{}
	for _, r := range results {
		got[r.Name] = r.Differences
		if r.Name == "an attack that pulses does not climb" && r.Place != "cases.yaml:55:3" {
			t.Errorf("case %q: Place = %s, want cases.yaml:55:3", r.Name, r.Place)
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("differences (-want +got):\n%s", d)
	}
	if n := policycheck.CountFailed(results); n != 1 {
		t.Errorf("CountFailed() = %d, want 1", n)
	}
}

// TestParseRejectsInvalidCases checks that Parse reports each mistake in a file of cases, so that
// no case silently checks less than its author intended.
func TestParseRejectsInvalidCases(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"an empty file", "", "the file has no test cases"},
		{"no name", "- signals: [{vector: a}]\n  expect: {verdict: refused}", "give each case a unique name"},
		{"one name twice", "- name: x\n  signals: [{vector: a}]\n  expect: {verdict: refused}\n- name: x", ":4:9: name: give each case a unique name"},
		{"unknown key", "- name: x\n  signal: []", `signal: unknown key; did you mean "signals"?`},
		{"unknown field of a signal", "- name: x\n  signals: [{vektor: a}]\n  expect: {verdict: refused}", `vektor: unknown key; did you mean "vector"?`},
		{"no signals", "- name: x\n  expect: {verdict: refused}", "the case has no signals"},
		{"nothing expected", "- name: x\n  signals: [{vector: a}]", "the case has no expectation"},
		{"an unknown verdict", "- name: x\n  signals: [{vector: a}]\n  expect: {verdict: maybe}", `"maybe" is not a valid verdict`},
		{"a duration without a unit", "- name: x\n  signals: [{vector: a, after: 9}]\n  expect: {verdict: refused}", `after: "9" has no unit; write 9s`},
		{"time before any signal", "- name: x\n  signals: [{after: 5m}]\n  expect: {verdict: refused}", "begin with a signal"},
		{"not YAML", "- name: [", "this is not valid YAML"},
		{"position of a key in a signal", "- name: a\n  signals:\n    - {vector: dns_amplification,\n       vectr: x}\n  expect: {verdict: merged}\n", ":4:8: signals[0].vectr: "},
		{"position of a verdict", "- name: a\n  signals: [{vector: udp_flood}]\n  expect:\n    verdict: great\n", `:4:14: expect.verdict: "great" is not a valid verdict`},
		{"position of a rule", "- name: a\n  signals: [{vector: udp_flood}]\n  expect:\n    rules:\n      - dst 203.0.113.9/32 => rtbh\n      - dst 203.0.113.9/32 prto udp => discard\n", `:6:9: expect.rules[1]: "dst 203.0.113.9/32 prto udp => discard" is not a valid rule`},
		{"a duplicate name in a second document", "- name: a\n  signals: [{vector: udp_flood}]\n  expect: {verdict: merged}\n---\n- name: a\n", ":5:9: name: give each case a unique name"},
		{"a list instead of a single value", "- name: a\n  signals: [{vector: udp_flood}]\n  expect: {verdict: [merged]}\n", ":3:21: expect.verdict: must be a single value, but is a list"},
		{"position of a key in a case", "- name: a\n  signals: [{vector: udp_flood}]\n  expects: {}\n", ":3:"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := policycheck.Parse("cases.yaml", []byte(c.text))
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("Parse() error = %v, want one containing %q", err, c.want)
			}
		})
	}
}

// TestRunRejectsInvalidInventory checks that Run returns an error for documents that a cluster
// would reject.
func TestRunRejectsInvalidInventory(t *testing.T) {
	cases, err := policycheck.Parse("c", []byte("- name: x\n  signals: [{vector: dns_amplification}]\n  expect: {verdict: refused}"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ name, change, want string }{
		{"an invalid document", strings.Replace(inventory, "203.0.113.0/24", "203.0.113.1/24", 1), "Customer/uni-a: official"},
		{"conflicting documents", inventory + "---\nkind: Customer\nid: b\nofficial: [203.0.113.0/25]\n", "Customer/"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, err := policycheck.Run(cases, rehearsalFactory(t, c.change)); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("Run() error = %v, want one containing %q", err, c.want)
			}
		})
	}
}
