package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestNewDiversionPrefixOrOriginNeedsRPKIData checks that plan and apply refuse a new diverted
// prefix or origin AS without --vrps, and accept an unchanged one. It also checks the cautions of a
// start and of withdraw-all.
func TestNewDiversionPrefixOrOriginNeedsRPKIData(t *testing.T) {
	const documents = `
{kind: Customer, id: big, official: [100.64.0.0/22]}
---
{kind: Router, name: divert, address: 127.0.0.1, port: 1, asn: 65001, carries: upstream, discard_ipv4: 192.0.2.66, max_prefix: 100}
---
{kind: Upstream, name: centre, asn: 64520, tag: "65001:9100", routers: [{router: divert}], diverts: [100.64.0.0/24]}
`
	const refusal = "in diverts without a check of the ROA"
	vrps := filepath.Join(t.TempDir(), "vrps.json")
	// The ROA authorizes the AS of the router "divert" to originate the diverted prefix.
	if err := os.WriteFile(vrps, []byte(`{"roas": [{"asn": 65001, "prefix": "100.64.0.0/24", "maxLength": 24}]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	legacy := strings.Replace(documents, "[100.64.0.0/24]", "[100.64.0.0/24, 100.64.1.0/24]", 1)
	s := newShell(t)
	apply := []string{"apply", "-f", "-"}
	for _, step := range []struct {
		name, stdin string
		args        []string
		code        int
		want        string
	}{
		{"a plan without the file", documents, []string{"plan", "-f", "-"}, 3, refusal},
		{"an apply without the file", documents, apply, 3, refusal},
		{"an apply with the file", documents, []string{"apply", "-f", "-", "--vrps", vrps}, 0, "3 documents added"},
		{"the same documents", documents, apply, 0, ""},
		{"another origin", strings.Replace(documents, "asn: 65001,", "asn: 65002,", 1), apply, 3, refusal},
		{"a plan of a prefix without a ROA", legacy, []string{"plan", "-f", "-", "--vrps", vrps}, 0, "no ROA covers 100.64.1.0/24"},
		{"an unconfirmed apply of it", legacy, []string{"apply", "-f", "-", "--vrps", vrps}, 3, "confirm it with --allow-no-roa"},
		{"a confirmed apply", legacy, []string{"apply", "-f", "-", "--vrps", vrps, "--allow-no-roa"}, 0, "1 changed"},
		{"the same again", legacy, []string{"apply", "-f", "-", "--vrps", vrps}, 0, "no ROA covers"},
		{"a stated origin", strings.Replace(legacy, "asn: 64520,", "asn: 64520, origin_asn: 64520,", 1), apply, 3, refusal},
		{"a start", "", []string{"mitigation", "start", "--target", "100.64.0.7", "--upstream", "centre", "--reason", "full"}, 0, "ROA is not checked"},
		{"a withdrawal of all", "", []string{"mitigation", "withdraw-all", "--reason", "over"}, 0, "ends the diversion of M1"},
	} {
		code, stdout, stderr := s.run(s.pki.Admin, step.stdin, step.args...)
		output := strings.Join(strings.Fields(stdout+stderr), " ")
		if code != step.code || !strings.Contains(output, step.want) {
			t.Fatalf("%s: exit code %d and output %q, want %d and %q", step.name, code, output, step.code, step.want)
		}
	}
}
