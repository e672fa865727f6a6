package signature_test

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

type (
	stream = sim.Stream
	values = sim.Values
)

var hosts = []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32"), netip.MustParsePrefix("2001:db8::9/128")}

// input returns samples of the simulated office's traffic before and during an event. Odd seeds use
// IPv6.
func input(seed uint64, event ...stream) signature.Input {
	r := rand.New(rand.NewPCG(seed, 1))
	window := func(seconds float64, streams []stream) signature.Window {
		w := signature.Window{Seconds: seconds}
		for _, record := range sim.Sample(r, hosts[seed%2], 1500, seconds, streams...) {
			w.Samples = append(w.Samples, signature.FromRecord(record))
		}
		return w
	}
	return signature.Input{Baseline: window(90, sim.OfficeTraffic()), Current: window(3, append(sim.OfficeTraffic(), event...)), Line: line(8e8)}
}

// checkOfficeTrafficSpared checks that the signatures of r match at most 5% of each stream of the
// office. The seed must be that of the input, because it selects the address family.
func checkOfficeTrafficSpared(t *testing.T, seed uint64, r signature.Result) {
	t.Helper()
	for _, s := range sim.OfficeTraffic() {
		if lost := s.MatchedShare(hosts[seed%2], r.Matches()); lost > 0.05 {
			t.Errorf("seed %d: %v matches %.0f%% of %s, want at most 5%%", seed, r.Matches(), 100*lost, s.Name)
		}
	}
}

// TestPropertySignaturesStopSeparableFloods checks that the signatures for each flood match at
// least 95% of it, spare the office's traffic, and do not change with new samples.
func TestPropertySignaturesStopSeparableFloods(t *testing.T) {
	few := sim.OfficeTraffic()[0].LookalikeFlood(900e3)
	few.Sources, few.Crowd = 5, 8
	// Each row holds the highest acceptable number of signatures, and the flood's vectors.
	for name, tt := range map[string]struct {
		rules   int
		vectors []stream
	}{
		"reflection":                {1, []stream{sim.ReflectionFlood()}},
		"two protocols":             {2, []stream{sim.ReflectionFlood(), resets()}},
		"few sources":               {5, []stream{few}},
		"one size to the tunnel":    {1, []stream{{PPS: 300e3, Protocol: 17, To: values{{1194}}, Size: values{{777}}}}},
		"SYN with payload":          {1, []stream{{PPS: 300e3, Protocol: 6, To: values{{587}}, Size: values{{900, 960}}, Flags: values{{2}}}}},
		"random ports and sizes":    {3, []stream{{PPS: 300e3, Protocol: 17, Size: values{{300, 1300}}}}},
		"a protocol without ports":  {1, []stream{{PPS: 200e3, Protocol: 4, Size: values{{300, 1300}}}}},
		"invalid flags, usual size": {3, []stream{{PPS: 300e3, Protocol: 6, To: values{{587}}, Size: values{{52}}, Flags: values{{3}, {48}, {1}}}}},
		"fragmented DNS answers": {2, []stream{
			{PPS: 100e3, Protocol: 17, From: values{{53}}, Size: values{{1476}}, Fragment: flowspec.FirstFragment},
			{PPS: 100e3, Protocol: 17, Size: values{{200, 1476}}, Fragment: flowspec.IsFragment},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range seedCount(8) {
				in := input(seed, tt.vectors...)
				r := signature.Derive(in)
				checkOfficeTrafficSpared(t, seed, r)
				for _, v := range tt.vectors {
					if stopped := v.MatchedShare(hosts[seed%2], r.Matches()); stopped < 0.95 || len(r.Signatures) > tt.rules {
						t.Errorf("seed %d: %s, %v stops %.0f %%; want 95 %% with at most %d rules", seed, r.Verdict, r.Matches(), 100*stopped, tt.rules)
					}
				}
				// Derive again from new samples, with the first result as the previous matches.
				later := slices.Clone(tt.vectors)
				later[0].Flows *= 2
				in.Current, in.Previous = input(seed+100, later...).Current, r.Matches()
				if again := signature.Derive(in); !slices.EqualFunc(again.Matches(), in.Previous, flowspec.Match.Equal) {
					t.Errorf("seed %d: new samples changed the matches %v to %v, want them unchanged", seed, in.Previous, again.Matches())
				}
			}
		})
	}
}

// TestPropertyFloodIdenticalToServiceGetsNoSignature checks that a flood that exactly imitates one
// of the office's services is classified as inseparable and gets no signature.
func TestPropertyFloodIdenticalToServiceGetsNoSignature(t *testing.T) {
	for _, s := range sim.OfficeTraffic() {
		for seed := range seedCount(16) {
			if r := signature.Derive(input(seed, s.LookalikeFlood(700e3))); r.Verdict != signature.Inseparable || r.Signatures != nil {
				t.Errorf("imitation of %s, seed %d: got %s with matches %v, want inseparable without signatures", s.Name, seed, r.Verdict, r.Matches())
			}
		}
	}
}

// TestPropertySignaturesSpareServicesThatOverlapFlood checks that the signatures for a flood that
// partly overlaps a service never hit the services, even if part of the flood then passes.
func TestPropertySignaturesSpareServicesThatOverlapFlood(t *testing.T) {
	for seed := range seedCount(150) {
		r := rand.New(rand.NewPCG(seed, 2))
		flood, low := sim.OfficeTraffic()[seed%5].LookalikeFlood(400e3), 40+r.IntN(500)
		flood.Size = values{{low, low + r.IntN(900)}}
		if r.IntN(3) == 0 {
			flood.To = values{{1, 2000 + r.IntN(60000)}}
		}
		checkOfficeTrafficSpared(t, seed, signature.Derive(input(seed, flood)))
	}
}

// TestUnfilterableTrafficGetsExplanationButNoSignature checks the classification of traffic that
// must get no signature, such as legitimate surges, inseparable floods and insufficient samples.
// Each result must have an explanation.
func TestUnfilterableTrafficGetsExplanationButNoSignature(t *testing.T) {
	office := sim.OfficeTraffic()
	// The office's first stream is mail, and its fifth is a UDP tunnel. The stream busy is much
	// more mail from the usual clients, and spoofed is a flood to the tunnel's port from three
	// sources.
	busy, spoofed := office[0], office[4]
	busy.PPS, spoofed.PPS, spoofed.Flows, spoofed.Sources = 90e3, 400e3, 0, 3
	with := func(in signature.Input, change func(*signature.Input)) signature.Input {
		change(&in)
		return in
	}
	for name, tt := range map[string]struct {
		in   signature.Input
		want signature.Classification
	}{
		"usual traffic":        {with(input(0), func(in *signature.Input) { in.Current = input(2).Baseline }), signature.NoExcess},
		"more of the same":     {input(0, busy), signature.Surge},
		"a first backup":       {input(0, stream{PPS: 55e3, Protocol: 17, To: values{{9000}}, Size: values{{1450}}, Sources: 1, Flows: 2}), signature.Surge},
		"a new download swarm": {input(0, stream{PPS: 50e3, Protocol: 17, To: values{{6881}}, Size: values{{1400}}, Sources: 900, Flows: 900}), signature.Doubtful},
		"downloads from many servers, capacity unknown": {with(
			input(0, stream{PPS: 150e3, Protocol: 6, From: values{{8080}}, Size: values{{1500}}, Flags: values{{16}}, Sources: 300, Flows: 900}),
			func(in *signature.Input) { in.Line = line(0) }), signature.Surge},
		"spoofed partners": {input(0, spoofed), signature.Inseparable},
		"a weak flood":     {input(0, stream{PPS: 12e3, Protocol: 47, Size: values{{900}}}), signature.TooFewSamples},
		"no baseline":      {signature.Input{Current: input(0, sim.ReflectionFlood()).Current}, signature.NoBaseline},
		"ordinary SYNs to a host without samples": {with(input(0, stream{PPS: 900e3, Protocol: 6, To: values{{8448}}, Size: values{{60}}, Flags: values{{2}}}),
			func(in *signature.Input) {
				in.Baseline.Samples = nil
				in.Current.Samples = slices.DeleteFunc(in.Current.Samples, func(s signature.Sample) bool { return s.DstPort != 8448 })
			}), signature.Inseparable},
		// For ICMPv6, the destination port holds the type and the code. Type 2 is Packet Too Big.
		"packet too big": {input(1, stream{PPS: 300e3, Protocol: 58, To: values{{2 << 8}}, Size: values{{1200}}}), signature.Inseparable},
		"routers cannot match lengths": {with(input(0, stream{PPS: 300e3, Protocol: 17, To: values{{1194}}, Size: values{{777}}}),
			func(in *signature.Input) { in.Without = []flowspec.ComponentType{flowspec.PacketLength} }), signature.Inseparable},
		"the baseline has only mean lengths": {with(input(0, office[4].LookalikeFlood(300e3)), func(in *signature.Input) {
			for i := range in.Baseline.Samples {
				in.Baseline.Samples[i].Count, in.Baseline.Samples[i].Length = 9, 1085
			}
		}), signature.Inseparable},
		"invalid weights": {with(input(0, sim.ReflectionFlood()), func(in *signature.Input) {
			for i := range in.Current.Samples {
				in.Current.Samples[i].Packets = []float64{0, -1, math.NaN(), math.Inf(1)}[i%4]
			}
		}), signature.TooFewSamples},
	} {
		if r := signature.Derive(tt.in); r.Verdict != tt.want || r.Signatures != nil || r.Explanation == "" {
			t.Errorf("%s: Derive() = %s, matches %v, explanation %q; want %s with an explanation and no signatures", name, r.Verdict, r.Matches(), r.Explanation, tt.want)
		}
	}
}

// TestDeriveReportsRatesAndExplanation checks the rates, coverage, vector and explanation that
// Derive reports for a DNS amplification flood of 2 Gbps.
func TestDeriveReportsRatesAndExplanation(t *testing.T) {
	r := signature.Derive(input(0, stream{PPS: 250e3, Protocol: 17, From: values{{53}}, Size: values{{1000}}, Sources: 50}))
	// The office's streams add up to 17,370 packets per second.
	if math.Abs(r.Excess.Bits/2e9-1) > 0.15 || math.Abs(r.Baseline.Packets/17370-1) > 0.1 || r.Coverage < 0.99 || r.Vector != "dns_amplification" {
		t.Errorf("Derive() = %+v, want an excess of about 2 Gbps, a baseline of about 17370 pps, Coverage >= 0.99 and dns_amplification", r)
	}
	if !regexp.MustCompile(`^DNS answers, [\d.]+Gbps from 50 sampled sources; usually \d+kbps\. It overloads the customer\.$`).MatchString(r.Explanation) {
		t.Errorf("Explanation = %q, want DNS answers with their rate, 50 sources, the baseline rate and the overload", r.Explanation)
	}
}

// TestNewSignatureReplacesIdleOneAtMaxSignatures checks an attack that changes its source port
// twelve times. Earlier signatures must be kept up to MaxSignatures, and the current flood must
// always be matched.
func TestNewSignatureReplacesIdleOneAtMaxSignatures(t *testing.T) {
	var previous []flowspec.Match
	for i := range 12 {
		flood := stream{PPS: 200e3, Protocol: 17, From: values{{7000 + i}}, Size: values{{900}}}
		in := input(0, flood)
		in.Previous = previous
		r := signature.Derive(in)
		if previous = r.Matches(); len(previous) != min(i+1, signature.MaxSignatures) || flood.MatchedShare(hosts[0], previous) < 0.99 {
			t.Fatalf("after vector %d: matches = %v, want %d that cover the current flood", i, previous, min(i+1, signature.MaxSignatures))
		}
	}
}

// FuzzDerive checks that arbitrary samples yield at most MaxSignatures signatures, each of which is
// safe to send to routers and has a share between 0 and 1.
func FuzzDerive(f *testing.F) {
	f.Add([]byte("\x06\x02\x00\x01\x50\x3c\x01\x11\x00\x00\x13\x99\xff\xff\x01\x00\x02\x00\x00\x40\x90"))
	f.Fuzz(func(t *testing.T, data []byte) {
		in := signature.Input{Baseline: signature.Window{Seconds: 60}, Current: signature.Window{Seconds: 1}, Line: line(1e6)}
		// Every seven bytes make one sample. The last of them is the packet count, and a small
		// count puts the sample into the baseline.
		for b := data; len(b) >= 7; b = b[7:] {
			w := &in.Current
			if b[6] < 4 {
				w = &in.Baseline
			}
			w.Samples = append(w.Samples, signature.FromRecord(signature.Record{
				Source: netip.AddrFrom4([4]byte(b[2:])), Destination: hosts[0].Addr(), Protocol: b[0] & 0x17, TCPFlags: b[1], Fragment: b[2] & 6,
				SourcePort: uint16(b[3]), DestinationPort: uint16(b[4]) * 257, Packets: uint64(b[6]), Bytes: uint64(b[5]) * 999, Rate: 100,
			}))
		}
		r := signature.Derive(in)
		for i, s := range r.Signatures {
			if err := flowspec.CheckSafe(s.Match); err != nil || i >= signature.MaxSignatures || !(s.Share >= 0 && s.Share <= 1) {
				t.Fatalf("signature %d = %+v, CheckSafe error %v; want at most MaxSignatures safe matches with a Share in [0, 1]", i, s, err)
			}
		}
	})
}

// line returns a bottleneck with the given capacity in bits per second, where 0 means unknown.
func line(bits float64) signature.Bottleneck {
	return signature.Bottleneck{Capacity: signature.Rate{Bits: bits}}
}

// resets returns a RST flood whose packet rate exceeds the capacity that is assumed for a customer
// without a stated one.
func resets() stream {
	s := sim.TCPResetFlood()
	s.PPS = 2e6
	return s
}

// seedCount returns the number of seeds for a property test: n, or a quarter of n with -short.
func seedCount(n uint64) uint64 {
	if testing.Short() {
		return n / 4
	}
	return n
}
