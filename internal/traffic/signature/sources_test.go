package signature

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// webPackets returns samples of packets to a web server from all over 20.0.0.0/8.
func webPackets(random *rand.Rand, n int, flags uint16, length uint32, weight float64) (out []Sample) {
	for range n {
		source := netip.AddrFrom4([4]byte{20, byte(random.Uint32()), byte(random.Uint32()), 7})
		out = append(out, Sample{Count: 1, Packets: weight, Packet: flowspec.Packet{
			Src: source, Dst: netip.MustParseAddr("203.0.113.10"), Protocol: protoTCP, TCPFlags: flags, Length: length,
			HasPorts: true, SrcPort: uint16(1024 + random.IntN(60000)), DstPort: 443,
		}})
	}
	return out
}

// clientLikeSYNFlood returns the input for a SYN flood of 1.7 Mpps that resembles the server's
// clients. The baseline contains only 12 legitimate SYNs.
func clientLikeSYNFlood(seed uint64, capacity float64) Input {
	random := rand.New(rand.NewPCG(seed, 0))
	usual := slices.Concat(webPackets(random, 12, flowspec.SYN, 60, 1000), webPackets(random, 200, flowspec.ACK, 52, 1000))
	for i := range 12 { // by chance, the sampled SYNs come from networks that send little of the flood
		usual[i].Src = netip.AddrFrom4([4]byte{21, byte(i), 0, 7})
	}
	return Input{
		Baseline: Window{Seconds: 60, Samples: usual},
		Current:  Window{Seconds: 3, Samples: webPackets(random, 1700, flowspec.SYN, 60, 3000)},
		Line:     Bottleneck{Capacity: Rate{Bits: capacity}},
	}
}

// TestFloodFromTheClientsNetworksGetsNoSourceRules checks that a SYN flood from the same networks
// as the server's clients gets one proposal, and that it has no source prefixes.
func TestFloodFromTheClientsNetworksGetsNoSourceRules(t *testing.T) {
	for seed := range uint64(3) {
		r := Derive(clientLikeSYNFlood(seed, 1e9))
		if len(r.Proposals) != 1 || slices.ContainsFunc(r.Proposals[0].Matches, hasSourcePrefix) {
			t.Fatalf("seed %d: Proposals = %+v, want one without source prefixes: %s", seed, r.Proposals, r.Explanation)
		}
	}
}

// TestSourceDiscardsArePreferredToFirewallLimit checks that a SYN flood from 24 networks is
// discarded by its source, even if it overloads the firewall as well as the line. A limit on all
// SYNs would lock out the clients.
func TestSourceDiscardsArePreferredToFirewallLimit(t *testing.T) {
	for _, firewall := range []Firewall{{}, {Capacity: 50e3}, {Failing: true}} {
		in := clientLikeSYNFlood(1, 1e9)
		in.Firewall = firewall
		for i := range in.Current.Samples {
			in.Current.Samples[i].Src = netip.AddrFrom4([4]byte{byte(30 + 5*(i%24)), 1, 0, byte(i / 24)})
		}
		r := Derive(in)
		if len(r.Proposals) != 1 || r.Proposals[0].Limit > 0 || !hasSourcePrefix(r.Proposals[0].Matches[0]) {
			t.Errorf("firewall %+v: Proposals = %+v, want one discard by source: %s", firewall, r.Proposals, r.Explanation)
		}
	}
}

// TestLimitAtAssumedCapacityNeedsMeasuredHarm checks a SYN flood that resembles the server's
// clients and exceeds only the assumed packet capacity. It must get a proposal only if the baseline
// traffic is impaired, and need an operator otherwise.
func TestLimitAtAssumedCapacityNeedsMeasuredHarm(t *testing.T) {
	for health, wantLimit := range map[Health]bool{Healthy: false, Unmeasured: false, Impaired: true} {
		in := clientLikeSYNFlood(1, 10e9)
		in.Health = health
		if r := Derive(in); (len(r.Proposals) > 0) != wantLimit || r.NeedsOperator() == wantLimit {
			t.Errorf("health %d: got %d proposals, NeedsOperator() = %t; want proposals: %t, NeedsOperator() = %t: %s", health, len(r.Proposals), r.NeedsOperator(), wantLimit, !wantLimit, r.Explanation)
		}
	}
}

// TestLimitSparesAllServicesIfCostlyRulesAreRefused checks simultaneous floods of ESP and of
// realistic SYNs. If Input.CostlyRefused is set, the proposal must spare all services. Otherwise it
// may hit one.
func TestLimitSparesAllServicesIfCostlyRulesAreRefused(t *testing.T) {
	in := clientLikeSYNFlood(1, 1e9)
	for i, s := range webPackets(rand.New(rand.NewPCG(2, 0)), 1000, 0, 1400, 1000) {
		s.Protocol = 50 // ESP
		s.HasPorts = false
		s.SrcPort = 0
		s.DstPort = 0
		s.Src = netip.AddrFrom4([4]byte{30, byte(i), 0, 1})
		in.Current.Samples = append(in.Current.Samples, s)
	}
	for _, refused := range []bool{false, true} {
		in.CostlyRefused = refused
		r := Derive(in)
		if len(r.Proposals) != 1 || r.Proposals[0].Separable != refused {
			t.Fatalf("CostlyRefused = %t: Proposals = %+v, want one with Separable = %t", refused, r.Proposals, refused)
		}
		in.Proposed = r.Proposals
	}
}

// TestSpoofedImitationOfTransferIsLimitedBesideItsSource checks a flood that imitates a known
// transfer, with sources that are spoofed evenly over 240 networks. It must get one rate limit that
// spares the transfer. Discarding the heaviest networks would let nearly half of the flood through.
func TestSpoofedImitationOfTransferIsLimitedBesideItsSource(t *testing.T) {
	for seed := range uint64(3) {
		random := rand.New(rand.NewPCG(seed, 0))
		transfer := webPackets(random, 1300, flowspec.ACK, 1500, 1000)
		for i := range transfer {
			transfer[i].Src = netip.MustParseAddr("20.0.0.7")
			transfer[i].SrcPort = 40000
		}
		flood := webPackets(random, 1000, flowspec.ACK, 1500, 500)
		for i := range flood {
			flood[i].Src = netip.AddrFrom4([4]byte{20, byte(16 + random.IntN(240)), byte(i), 7})
		}
		r := Derive(Input{
			Baseline: Window{Seconds: 60, Samples: transfer},
			Current:  Window{Seconds: 3, Samples: flood},
			Line:     Bottleneck{Capacity: Rate{Bits: 1e9}},
			Health:   Collapsed,
		})
		if len(r.Proposals) != 1 {
			t.Fatalf("seed %d: got %d proposals, want 1: %s", seed, len(r.Proposals), r.Explanation)
		}
		if p := r.Proposals[0]; p.Limit == 0 || p.Legitimate.Bits > 0 {
			t.Errorf("seed %d: got %d matches with the limit %v, which hit %v bit/s of the transfer; want a limit that hits none of it",
				seed, len(p.Matches), p.Limit, p.Legitimate.Bits)
		}
	}
}
