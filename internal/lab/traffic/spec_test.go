package traffic

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// fullSpec is a Spec with flows, trips, answers and watches.
const fullSpec = `
duration: 30s
interfaces: [eth1]
flows:
  - class: attack
    vector: dns_amplification
    destinations: [203.0.113.10, 2001:db8:113::/64]
    sources: [198.18.0.0/15, 2001:2::/48]
    protocol: 17
    source_ports: [53]
    destination_ports: [1024-65535, 80]
    size: 3000
    pps: 5000
    start: 1s
    duration: 10s
    pulse: {on: 500ms, off: 2s}
trips:
  - {class: office, kind: tcp, from: 192.168.1.2, to: 198.18.0.1, port: 8080, every: 50ms, patience: 2s, start: 1s, duration: 20s}
  - {class: legitimate, kind: pmtud, to: 198.18.0.1, size: 1400, duration: 20s}
  - {class: link, kind: traceroute, to: 203.0.113.10, hops: 3, duration: 20s}
answers:
  - {kind: dns, at: "203.0.113.53:53"}
watches:
  - {class: link, match: dst 192.0.2.1/32}
`

// TestTrafficSpecLoadsAndRoundTrips checks that a YAML spec with flows, trips, answers and watches
// loads into the expected Spec, and that writing and loading it again changes nothing.
func TestTrafficSpecLoadsAndRoundTrips(t *testing.T) {
	got, err := Load("spec.yaml", []byte(fullSpec))
	if err != nil {
		t.Fatal(err)
	}
	addr := netip.MustParseAddr
	prefixes := func(texts ...string) (out []Prefix) {
		for _, s := range texts {
			out = append(out, Prefix{netip.MustParsePrefix(s)})
		}
		return out
	}
	want := Spec{
		Duration: 30 * time.Second, Interfaces: []string{"eth1"},
		Flows: []Flow{{
			Class: "attack", Vector: attack.VectorDNSAmplification, Destinations: prefixes("203.0.113.10/32", "2001:db8:113::/64"),
			Sources: prefixes("198.18.0.0/15", "2001:2::/48"), Protocol: 17, SourcePorts: []Ports{{flowspec.One(53)}},
			DestinationPorts: []Ports{{flowspec.Range{Lo: 1024, Hi: 65535}}, {flowspec.One(80)}}, Size: 3000, PPS: 5000,
			Start: time.Second, Duration: 10 * time.Second, Pulse: &Pulse{On: 500 * time.Millisecond, Off: 2 * time.Second},
		}},
		Trips: []Trip{
			{
				Class: "office", Kind: TCP, From: addr("192.168.1.2"), To: addr("198.18.0.1"), Port: 8080,
				Every: 50 * time.Millisecond, Patience: 2 * time.Second, Start: time.Second, Duration: 20 * time.Second,
			},
			{Class: "legitimate", Kind: PMTUD, To: addr("198.18.0.1"), Size: 1400, Duration: 20 * time.Second},
			{Class: "link", Kind: Traceroute, To: addr("203.0.113.10"), Hops: 3, Duration: 20 * time.Second},
		},
		Answers: []Answer{{Kind: DNS, At: netip.MustParseAddrPort("203.0.113.53:53")}},
		Watches: []Watch{{Class: "link", Match: "dst 192.0.2.1/32"}},
	}
	same := cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}, netip.AddrPort{})
	if diff := cmp.Diff(want, got, same); diff != "" {
		t.Errorf("Load() (-want +got):\n%s", diff)
	}

	text, err := yaml.Dump(got)
	if err != nil {
		t.Fatal(err)
	}
	again, err := Load("written.yaml", text)
	if diff := cmp.Diff(want, again, same); err != nil || diff != "" {
		t.Errorf("Load(Dump(spec)) error = %v, want nil; spec (-want +got):\n%s\n%s", err, diff, text)
	}
}

// TestLoadRejectsInvalidTrafficSpecs checks that Load rejects invalid specs with an error that
// names the file, the problem and, where possible, the remedy.
func TestLoadRejectsInvalidTrafficSpecs(t *testing.T) {
	flow := func(more string) string {
		return "flows: [{class: attack, vector: udp_flood, destinations: [203.0.113.10], pps: 10, duration: 1s" + more + "}]"
	}
	trip := func(more string) string { return "trips: [{class: a, to: 203.0.113.10, duration: 1s, " + more + "}]" }
	rows := []struct{ name, text, want string }{
		{"nothing", "", "the file is empty"},
		{"unknown key", "flow: []", "flow"},
		{"unknown key of a flow", flow(", ppps: 3"), "ppps"},
		{"unknown vector", strings.Replace(flow(""), "udp_flood", "upd_flood", 1), "flow 1: vector \"upd_flood\" is not known: write udp_flood"},
		{"no destination", "flows: [{class: a, vector: udp_flood, pps: 10, duration: 1s}]", "destinations are missing"},
		{"no class", "flows: [{vector: udp_flood, pps: 10, duration: 1s}]", `class ""`},
		{"no end", "flows: [{class: a, vector: udp_flood, pps: 10}]", "write a duration above 0s"},
		{"too long", flow(", start: 30m"), "must be within 30m"},
		{"above the bound", strings.Replace(flow(""), "pps: 10", "pps: 20001", 1), "pps 20001: write a number from 1 to 20000"},
		{
			"above the bound together", "flows: [{class: a, vector: udp_flood, destinations: [203.0.113.10], pps: 12000, duration: 2s}, " +
				"{class: a, vector: syn_flood, destinations: [203.0.113.10], pps: 12000, start: 1s, duration: 2s}]",
			"at 1s the flows send 24000 packets per second in total",
		},
		{"other family", flow(`, sources: ["2001:db8::/32"]`), "none has the address family"},
		{"no address", strings.Replace(flow(""), "203.0.113.10", "203.0.113", 1), `destinations[0]: "203.0.113" is not an IP prefix`},
		{"ports", flow(", source_ports: [70000]"), `"70000" is neither a number up to 65535 nor a range`},
		{"pulse", flow(", pulse: {on: 1s}"), "two durations above 0s"},
		{"a duration without a unit", strings.Replace(flow(""), "duration: 1s", "duration: soon", 1), "soon"},
		{"kind", trip("kind: http"), `trip 1: kind "http": write one of tcp, `},
		{"hops", trip("kind: traceroute"), "traceroute requires 1 to"},
		{"size", trip("kind: ping, size: 900"), "only pmtud accepts a size"},
		{"families", trip(`kind: ping, from: "2001:db8::1"`), "different address families"},
		{"too often", trip("kind: ping, every: 1ms"), "at least 10ms"},
		{"an answer of the kernel's", `answers: [{kind: ping, at: "203.0.113.10:1"}]`, "the other kinds need no server"},
		{"an answer without a port", `answers: [{kind: tcp, at: 203.0.113.10}]`, "use the form 203.0.113.10:80"},
		{"a match", "watches: [{class: a, match: to 203.0.113.10}]", "watch 1: match: "},
		{"a reserved class", "watches: [{class: other, match: dst 192.0.2.1/32}]", `not "other"`},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			_, err := Load("spec.yaml", []byte(r.text))
			if err == nil || !strings.Contains(err.Error(), r.want) || !strings.Contains(err.Error(), "spec.yaml") {
				t.Errorf("Load() error = %v, want one containing spec.yaml and %q", err, r.want)
			}
		})
	}
}
