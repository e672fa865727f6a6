package traffic

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/policy/attack"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// defaultDocuments returns the example inventory and the default policies.
func defaultDocuments(t *testing.T) []*pb.Document {
	t.Helper()
	var out []*pb.Document
	for _, name := range []string{"example.yaml", "policies.yaml"} {
		text, err := os.ReadFile("../../../cmd/tidegate/defaults/" + name)
		if err != nil {
			t.Fatal(err)
		}
		docs, err := manifest.Parse(name, text)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, manifest.Protos(docs)...)
	}
	return out
}

// defaultPolicyMatches returns the matches of the rules that the policies in docs create for the
// signal s.
func defaultPolicyMatches(t *testing.T, docs []*pb.Document, s *pb.Signal) []flowspec.Match {
	t.Helper()
	r, wrong, text := api.NewRehearsal(docs)
	if len(wrong) > 0 || text != "" {
		t.Fatalf("NewRehearsal() problems = %v, %q; want none", wrong, text)
	}
	s.AttackId, s.Seq, s.Kind, s.Confidence = "attack", 1, pb.SignalKind_SIGNAL_KIND_START, 0.9
	v, m := r.Judge("detector", s, nil)
	if v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
		t.Fatalf("verdict = %v, want MITIGATED", v)
	}
	var out []flowspec.Match
	for _, text := range m.GetRules() {
		rule, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, rule.Match)
	}
	return out
}

// TestDefaultPoliciesMatchEveryVector checks that every known vector can be generated in both
// families, and that all its packets match the rules that the default policies create for it. The
// generator and the policies thus agree on the meaning of each vector.
func TestDefaultPoliciesMatchEveryVector(t *testing.T) {
	docs := defaultDocuments(t)
	for _, vector := range Vectors() {
		for _, target := range []string{"203.0.113.10", "2001:db8:a::10"} {
			t.Run(fmt.Sprint(vector, " ", target), func(t *testing.T) {
				signal := &pb.Signal{Vector: string(vector), Targets: []string{target}}
				if len(vectorInfo(vector).Protocols) == 0 {
					signal.Protocols = []uint32{protoUDP}
				}
				rules := defaultPolicyMatches(t, docs, signal)
				sizes := []int{0}
				if vectorInfo(vector).Fragments {
					// Long responses are fragmented, whatever the default size.
					sizes = append(sizes, 4000)
				}
				for _, size := range sizes {
					for _, p := range generateAndParse(t, Flow{Class: "attack", Vector: vector, Size: size}, target, 100) {
						if !slices.ContainsFunc(rules, func(m flowspec.Match) bool { return m.Matches(&p.Packet) }) {
							t.Fatalf("size %d: packet %+v matches none of %v, want a match", size, p, rules)
						}
						if p.Mark != classMark("attack") {
							t.Fatalf("packet %+v lacks the mark of the class attack", p)
						}
					}
				}
			})
		}
	}
}

// generateAndParse generates the given number of datagrams of f, and parses the packets as a
// capture would, truncated to snapLength.
func generateAndParse(t *testing.T, f Flow, target string, datagrams int) []Packet {
	t.Helper()
	f.PPS, f.Duration = 1, time.Second
	var to Prefix
	if err := to.UnmarshalText([]byte(target)); err != nil {
		t.Fatal(err)
	}
	f.Destinations = []Prefix{to}
	packets, err := f.Packets(datagrams)
	if err != nil {
		t.Fatal(err)
	}
	var out []Packet
	for _, b := range packets {
		if len(b) > mtu {
			t.Fatalf("generated a packet of %d bytes, want at most %d", len(b), mtu)
		}
		p, ok := Parse(b[:min(len(b), snapLength)])
		if !ok || !to.Contains(p.Dst) || int(p.Length) != len(b) {
			t.Fatalf("Parse(% x) = %+v, %t; want a packet of %d bytes to %s", b, p, ok, len(b), target)
		}
		out = append(out, p)
	}
	return out
}

// TestCarpetBombingCyclesThroughDestinations checks that a flow with several destination prefixes
// alternates between them and steps through the addresses of each, with sources from the configured
// prefixes.
func TestCarpetBombingCyclesThroughDestinations(t *testing.T) {
	f := Flow{
		Class: "attack", Vector: attack.VectorCarpetBombing,
		Destinations: []Prefix{{netip.MustParsePrefix("203.0.113.0/30")}, {netip.MustParsePrefix("2001:db8:a::/48")}},
		Sources:      []Prefix{{netip.MustParsePrefix("192.0.2.128/25")}, {netip.MustParsePrefix("2001:db8:b::7/128")}},
	}
	m := newPacketGenerator(&f, 1)
	var got []string
	for range 10 {
		p, ok := Parse(m.appendNextDatagram(nil)[0])
		if !ok || !slices.ContainsFunc(f.Sources, func(s Prefix) bool { return s.Contains(p.Src) }) {
			t.Fatalf("Parse() = %+v, %t; want a packet from one of %v", p, ok, f.Sources)
		}
		got = append(got, p.Dst.String())
	}
	want := []string{
		"203.0.113.0", "2001:db8:a::", "203.0.113.1", "2001:db8:a::1", "203.0.113.2", "2001:db8:a::2", "203.0.113.3", "2001:db8:a::3", "203.0.113.0", "2001:db8:a::4",
	}
	if !slices.Equal(got, want) {
		t.Errorf("destination addresses = %q, want %q", got, want)
	}
}
