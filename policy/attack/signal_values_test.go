package attack_test

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// TestHasCleanSignaturesNeedsHalfOfAttackCovered tests Signal.HasCleanSignatures. A signature is
// clean if it was measured to match at most 5 % of a legitimate service, and the clean signatures
// must cover at least as much of the attack as the others.
func TestHasCleanSignaturesNeedsHalfOfAttackCovered(t *testing.T) {
	measured := func(ofAttack, ofService float64) attack.Signature {
		return attack.Signature{AttackShare: ofAttack, LegitimateShare: ofService, Measured: true}
	}
	for _, row := range []struct {
		name       string
		signatures []attack.Signature
		want       bool
	}{
		{"none", nil, false},
		{"at the limit", []attack.Signature{measured(1, 0.05)}, true},
		{"above the limit", []attack.Signature{measured(1, 0.051)}, false},
		{"not measured", []attack.Signature{{AttackShare: 1}}, false},
		{"most of the attack", []attack.Signature{measured(0.7, 0.01), measured(0.3, 0.4)}, true},
		{"half of the attack", []attack.Signature{measured(0.5, 0.01), measured(0.5, 0.4)}, true},
		{"the smaller part", []attack.Signature{measured(0.3, 0.01), measured(0.7, 0.4)}, false},
	} {
		if got := (&attack.Signal{Signatures: row.signatures}).HasCleanSignatures(); got != row.want {
			t.Errorf("%s: HasCleanSignatures() = %v, want %v", row.name, got, row.want)
		}
	}
}

// TestMeanPacketLengthIsDerivedFromSignalFields checks that Signal.MeanLength derives the mean
// packet length from the signal's rates, its length ranges or its vector, and returns 0 if none of
// them tells.
func TestMeanPacketLengthIsDerivedFromSignalFields(t *testing.T) {
	for _, row := range []struct {
		name   string
		signal attack.Signal
		want   float64
	}{
		{"from both rates", attack.Signal{BitsPerSecond: 8e9, PacketsPerSecond: 1e6}, 1000},
		{"rates that give less than an IP header", attack.Signal{BitsPerSecond: 8, PacketsPerSecond: 1e6}, 20},
		{"rates that give more than the maximum packet size", attack.Signal{BitsPerSecond: 8e9, PacketsPerSecond: 1}, 65535},
		{"from a range", attack.Signal{PacketLengths: []flowspec.Range{{Lo: 400, Hi: 600}}}, 500},
		{"an open range ends at the usual MTU", attack.Signal{PacketLengths: []flowspec.Range{{Lo: 500, Hi: 65535}}}, 1000},
		{"from the vector", attack.Signal{Vector: attack.VectorSYNFlood}, 40},
		{"unknown", attack.Signal{Vector: attack.VectorUDPFlood, BitsPerSecond: 8e9}, 0},
	} {
		if got := row.signal.MeanLength(); got != row.want {
			t.Errorf("%s: MeanLength() = %v, want %v", row.name, got, row.want)
		}
	}
}

// TestAmplificationFromMapsPortToVector checks that the UDP source port of a known amplifier yields
// its vector, and that other ports yield none.
func TestAmplificationFromMapsPortToVector(t *testing.T) {
	for port, want := range map[uint16]attack.Vector{
		0: "", 443: "", 53: "dns_amplification", 11211: "memcached_amplification", 32410: "plex_amplification", 32414: "plex_amplification",
	} {
		if got, known := attack.AmplificationFrom(port); got != want || known != (want != "") {
			t.Errorf("AmplificationFrom(%d) = %q, %v; want %q, %v", port, got, known, want, want != "")
		}
	}
}

// TestCustomerServicesAreExcludedFromMatch checks how LeaveServices excludes a customer's services
// from a match for all UDP traffic to a /31.
func TestCustomerServicesAreExcludedFromMatch(t *testing.T) {
	const udp = 17
	allUDP, err := flowspec.ParseRule("dst 203.0.113.52/31 proto udp => discard")
	if err != nil {
		t.Fatal(err)
	}
	target, _ := allUDP.Match.Destination()
	variant := flowspec.Match{Family: flowspec.IPv4, Components: allUDP.Match.Components[1:]}
	server := []netip.Prefix{netip.MustParsePrefix("203.0.113.53/32")}
	dns := attack.Service{Prefixes: server, Protocol: udp, Ports: []flowspec.Range{flowspec.One(53)}}
	// The column most limits the number of destination prefixes. A port condition does not match
	// non-initial fragments, so they get a match of their own.
	for _, row := range []struct {
		name     string
		services []attack.Service
		most     int
		want     []string
	}{
		{"no service", nil, 32, []string{"203.0.113.52/31 proto udp"}},
		{"a service of another protocol", []attack.Service{{Protocol: 6}}, 32, []string{"203.0.113.52/31 proto udp"}},
		{"a whole protocol on one host", []attack.Service{{Prefixes: server, Protocol: udp}}, 32, []string{"203.0.113.52/32 proto udp"}},
		{"a port on one host", []attack.Service{dns}, 32, []string{
			"203.0.113.52/32 proto udp", "203.0.113.53/32 proto udp dport <=52|>=54", "203.0.113.53/32 proto udp frag any:is-fragment",
		}},
		{"the limit on destinations prevents a split", []attack.Service{dns}, 1, []string{
			"203.0.113.52/31 proto udp dport <=52|>=54", "203.0.113.52/31 proto udp frag any:is-fragment",
		}},
	} {
		shaped, why := attack.LeaveServices([]netip.Prefix{target}, []flowspec.Match{variant}, row.services, row.most)
		var got []string
		for _, part := range shaped.Parts {
			for _, piece := range part.Pieces {
				for _, match := range part.Matches {
					got = append(got, piece.String()+strings.TrimPrefix(match.String(), "ipv4"))
				}
			}
		}
		slices.Sort(got)
		if diff := cmp.Diff(row.want, got); diff != "" || why.Code != "" {
			t.Errorf("%s: LeaveServices() code = %q, want none; matches (-want +got):\n%s", row.name, why.Code, diff)
		}
	}
}
