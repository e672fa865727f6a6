package main

import (
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/detect"
)

// spelledDocuments has a placeholder in each kind of field for a rate, a duration or a share.
const spelledDocuments = `
{kind: Customer, id: a, official: [203.0.113.0/24], capacity: "BITS", packet_capacity: "PACKETS", circuit: {name: c, capacity: "BITS"},
  detection: {min_rate: "BITS", min_packets: "PACKETS"}, connection_capacity: "WHOLE"}
---
{kind: Detector, name: flows, trust: "SHARE", detection: {min_rate: "BITS", min_packets: "PACKETS"}}
---
{kind: Policy, name: p, min_rate: "BITS", min_packets: "PACKETS", min_confidence: "SHARE", lifetime: "SPAN", action: {discard: true}}
---
{kind: Safeguards, name: default, max_lifetime: "SPAN", max_operator_lifetime: "SPAN", max_rules: "WHOLE", min_confidence: {rtbh: "SHARE"}}
---
{kind: Scrubber, name: s, capacity: "BITS", ipv4: {next_hop: 192.0.2.50}, health_check: {url: "HEALTH"}}
---
{kind: Router, name: up, address: 127.0.0.1, port: 1, asn: "ASN", carries: upstream, discard_ipv4: 192.0.2.66, max_prefix: "WHOLE"}
---
{kind: Upstream, name: u, asn: 64510, capacity: "BITS", tag: "65001:9001", communities: [blackhole], routers: [{router: up}]}
`

// TestEachSpellingWorksInEveryFieldOfItsType checks that documents, a collector's config file and
// flags give each spelling the same meaning as the canonical one in the first row.
func TestEachSpellingWorksInEveryFieldOfItsType(t *testing.T) {
	health := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(health.Close)
	s := newShell(t)
	type meaning struct {
		Documents, Flags string
		Settings         detect.Settings
	}
	var want meaning
	for i, row := range []struct{ bits, packets, span, share, whole, asn string }{
		{"1.5Gbps", "700kpps", "168h", "0.9", "10000", "65001"},
		{"1,5G", "700k", "7d", "90%", "10 000", "AS65001"},
		{"1500000000", "700000", "1 week", "0,9", "010000", "065001"},
		{"1 500 Mbit/s", "0,7 Mp/s", "P7D", "90 %", "1e4", "as65001"},
		{"187.5MB/s", "7e5", "6 days and 24 hours", "+0.9", "10_000", "65001"},
	} {
		fill := strings.NewReplacer("BITS", row.bits, "PACKETS", row.packets, "SPAN", row.span, "SHARE", row.share, "WHOLE", row.whole, "ASN", row.asn).Replace
		run := func(stdin, command string) string {
			t.Helper()
			args := strings.Fields(command)
			for i := range args {
				args[i] = fill(args[i])
			}
			code, stdout, stderr := s.run(s.pki.Admin, fill(stdin), args...)
			if code != 0 {
				t.Fatalf("tidegate %q with %v: exit code %d, want 0: %s", args, row, code, stderr)
			}
			return stdout
		}
		run(strings.Replace(spelledDocuments, "HEALTH", health.URL, 1), "apply -f -")
		got := meaning{Documents: run("", "document list -o yaml")}
		got.Flags = flagValues(t, fill, "signal send --bps BITS --pps PACKETS --confidence SHARE --seq WHOLE --timeout SPAN") +
			flagValues(t, fill, "mitigation exception add --max-rate BITS --max-sources WHOLE") +
			flagValues(t, fill, "router setup --asn ASN") + flagValues(t, fill, "flows --keep SPAN --memory WHOLE")
		var err error
		got.Settings, err = detect.ParseSettings("detect.yaml", []byte(fill(`{min_rate: "BITS", min_packets: "PACKETS"}`)))
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			want = got
		}
		if diff := cmp.Diff(want, got, cmp.Exporter(func(reflect.Type) bool { return true })); diff != "" {
			t.Errorf("meaning of %v (-want +got):\n%s", row, diff)
		}
	}
}

// flagValues parses a command line, after applying fill to each argument, and returns the values of
// its flags.
func flagValues(t *testing.T, fill func(string) string, line string) (values string) {
	t.Helper()
	c, args, err := rootCommand(&cli.App{Env: func(string) string { return "" }}).Find(strings.Fields(line))
	if err != nil {
		t.Fatal(err)
	}
	for i := range args {
		args[i] = fill(args[i])
	}
	if err := c.ParseFlags(args); err != nil {
		t.Fatalf("%s: %v", fill(line), err)
	}
	c.Flags().Visit(func(f *pflag.Flag) { values += f.Name + "=" + f.Value.String() + " " })
	return values
}
