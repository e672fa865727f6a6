package api_test

import (
	"fmt"
	"math"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
)

const pairInventory = `
---
{kind: Customer, id: a, official: [203.0.113.0/24, "2001:db8::/48"]}
---
{kind: Router, name: edge1, address: 192.0.2.11, asn: 64500, group: edge, families: [ipv4, ipv6], validation: ibgp-9117, profile: frr, max_prefix: 3000}
`

func decideAndApply(t *testing.T, s *policy.State, r decide.Request) (*policy.State, record.Verdict) {
	t.Helper()
	e := policy.Entry{Index: s.Index() + 1, At: time.Unix(1e9, 0), By: "operator/test", Reason: "test"}
	d := decide.Decide(s, r, e)
	next, err := s.Apply(e, d.Changes)
	if err != nil || d.Verdict.Kind == record.Refused {
		t.Fatalf("request %+v: error %v, reason %q; want it accepted", r, err, d.Verdict.Reason.Text)
	}
	return next, d.Verdict
}

// vectorPackets returns sample packets to host for every attack vector.
func vectorPackets(host netip.Addr) []flowspec.Packet {
	var out []flowspec.Packet
	add := func(p flowspec.Packet) {
		p.Src, p.Dst, p.HasPorts, p.Length, p.DstPort = host.Next(), host, true, 1400, 443
		for _, p.Fragment = range []uint8{0, flowspec.FirstFragment, flowspec.IsFragment} {
			out = append(out, p)
		}
	}
	for _, v := range attack.AllVectors() {
		info, _ := attack.InfoOf(v)
		for _, port := range info.SourcePorts {
			add(flowspec.Packet{Protocol: 17, SrcPort: uint16(port.Lo)})
		}
	}
	for _, flags := range []uint16{flowspec.SYN, flowspec.SYN | flowspec.ACK, flowspec.ACK, flowspec.RST, flowspec.RST | flowspec.ACK} {
		add(flowspec.Packet{Protocol: 6, SrcPort: 80, TCPFlags: flags})
	}
	for _, protocol := range []uint8{1, 17, 47, 50, 58} {
		add(flowspec.Packet{Protocol: protocol, SrcPort: 40000, ICMPType: 8})
	}
	return out
}

// ratesOf returns, for each packet, the rate limit that the rules in s apply to it. It is infinite
// if no rule matches.
func ratesOf(t *testing.T, s *policy.State, packets []flowspec.Packet) []float64 {
	t.Helper()
	var rules []flowspec.Rule
	for _, r := range s.Routes() {
		rules = append(rules, r.Rule)
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		t.Fatal(err)
	}
	out, matched := make([]float64, len(packets)), false
	for i := range packets {
		out[i] = math.Inf(1)
		for _, a := range set.Evaluate(&packets[i]).Actions {
			out[i], matched = min(out[i], float64(a.Action.Rate)), true
		}
	}
	if !matched {
		t.Fatalf("no packet matches the rules %v, want at least one match", rules)
	}
	return out
}

// TestPropertyTwoAttacksOnOneHostGetStricterAction checks two simultaneous attacks on one host
// under the default policies. Every packet must get the stricter of the actions that it gets under
// each attack alone. This holds for every ordered pair of attack vectors, also after the first
// attack has ended and its rules are still announced.
func TestPropertyTwoAttacksOnOneHostGetStricterAction(t *testing.T) {
	defaults, err := os.ReadFile("../cmd/tidegate/defaults/policies.yaml")
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := manifest.Parse("defaults.yaml", append(defaults, pairInventory...))
	if err != nil {
		t.Fatal(err)
	}
	docs, wrong := convert.DocumentsFromProto(manifest.Protos(parsed))
	if len(wrong) > 0 {
		t.Fatalf("the documents have violations %v, want none", wrong)
	}
	base, _ := decideAndApply(t, policy.NewState(), &decide.FinalizeRequest{Level: policy.LevelMax})
	base, _ = decideAndApply(t, base, &decide.ApplyRequest{Documents: docs})
	for _, host := range []string{"203.0.113.9/32", "2001:db8::9/128"} {
		for _, ports := range [][]flowspec.Range{nil, {flowspec.One(443)}} {
			t.Run(fmt.Sprint(host, ports), func(t *testing.T) { checkVectorPairs(t, base, netip.MustParsePrefix(host), ports) })
		}
	}
}

// checkVectorPairs checks, for every ordered pair of vectors against host, that each sample packet
// gets the lower of the rate limits that it gets under each attack alone. The argument ports lists
// the destination ports that the signals for UDP, SYN and ACK floods report.
func checkVectorPairs(t *testing.T, base *policy.State, host netip.Prefix, ports []flowspec.Range) {
	t.Helper()
	report := func(s *policy.State, id string, v attack.Vector) *policy.State {
		sig := attack.Signal{Source: "d", AttackID: id, Seq: 1, Kind: attack.SignalStart, Vector: v, Targets: []netip.Prefix{host}, Confidence: 0.8, BitsPerSecond: 9e9}
		switch v {
		case attack.VectorUnknown, attack.VectorCarpetBombing:
			sig.Protocols = []uint8{17}
		case attack.VectorUDPFlood, "syn_flood", "ack_flood":
			sig.DestinationPorts = ports
		default:
		}
		next, verdict := decideAndApply(t, s, &decide.SignalRequest{Signal: sig})
		if verdict.Kind != record.Mitigated && verdict.Kind != record.Merged {
			t.Fatalf("signal for %s: got %q, want it mitigated or merged", v, verdict.Reason.Text)
		}
		return next
	}
	packets, alone := vectorPackets(host.Addr()), map[attack.Vector][]float64{}
	for _, v := range attack.AllVectors() {
		alone[v] = ratesOf(t, report(base, "first", v), packets)
	}
	for _, first := range attack.AllVectors() {
		active := report(base, "first", first)
		holdDown, _ := decideAndApply(t, active, &decide.SignalRequest{Signal: attack.Signal{Source: "d", AttackID: "first", Seq: 2, Kind: attack.SignalEnd}})
		for _, second := range attack.AllVectors() {
			for _, s := range []*policy.State{active, holdDown} {
				for i, got := range ratesOf(t, report(s, "second", second), packets) {
					if want := min(alone[first][i], alone[second][i]); got != want {
						t.Fatalf("%s after %s: rate limit of packet %+v = %v, want %v", second, first, packets[i], got, want)
					}
				}
			}
		}
	}
}
