package signature_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	tcp = 6
	udp = 17
)

// window samples streams toward the IPv4 host at a sampling rate of 1:1500.
func window(seed uint64, seconds float64, streams ...stream) signature.Window {
	w := signature.Window{Seconds: seconds}
	for _, record := range sim.Sample(rand.New(rand.NewPCG(seed, 3)), hosts[0], 1500, seconds, streams...) {
		w.Samples = append(w.Samples, signature.FromRecord(record))
	}
	return w
}

// reversed returns a window of outbound traffic from the host to the sources of streams.
func reversed(streams ...stream) signature.Window {
	w := window(7, 3, streams...)
	for i := range w.Samples {
		s := &w.Samples[i]
		s.Src, s.Dst = s.Dst, s.Src
		s.SrcPort, s.DstPort = s.DstPort, s.SrcPort
	}
	return w
}

func match(t *testing.T, text string) flowspec.Match {
	t.Helper()
	m, err := flowspec.ParseMatch("ipv4 " + text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func router(t *testing.T, name string) signature.Router {
	t.Helper()
	p, ok := profile.Lookup(name)
	if !ok {
		t.Fatalf("no profile %q", name)
	}
	return signature.Router{Profile: p}
}

// TestDeriveVerdictAndConfidence checks that Derive returns signatures to discard only for traffic
// that is provably unsolicited or that causes a proven overload. The simulated office has a line of
// 800 Mbps and uses about 70 Mbps.
func TestDeriveVerdictAndConfidence(t *testing.T) {
	// A rate of 100e3 ESP packets a second is 800 Mbps.
	esp := func(pps float64) stream {
		return stream{PPS: pps, Protocol: 50, Size: values{{1000}}, Sources: 3000, Flows: 3000}
	}
	synAcks := func(pps float64) stream {
		return stream{PPS: pps, Protocol: tcp, From: values{{8443}}, Size: values{{44}}, Flags: values{{18}}}
	}
	answers := stream{PPS: 300e3, Protocol: udp, From: values{{53}}, Size: values{{500, 560}}}
	// These are SNMP responses, which are typical of an amplification attack.
	polls := stream{PPS: 40e3, Protocol: udp, From: values{{161}}, To: values{{5000}}, Size: values{{900}}, Sources: 500}
	roomy := func(in *signature.Input) { in.Line = line(10e9) }
	for name, tt := range map[string]struct {
		event      stream
		change     func(*signature.Input)
		verdict    signature.Classification
		confidence float64
	}{
		"amplifier answers on a line with room": {polls, nil, signature.Separable, signature.ConfidenceUnwanted},
		"amplifier answers to a declared service": {polls, func(in *signature.Input) {
			in.Services = []flowspec.Match{match(t, "proto udp dport 5000")}
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"amplifier answers that the host requested": {polls, func(in *signature.Input) {
			in.Outbound = reversed(polls)
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"SYNs without options": {
			stream{PPS: 60e3, Protocol: tcp, To: values{{587}}, Size: values{{40}}, Flags: values{{2}}},
			nil, signature.Separable, signature.ConfidenceUnwanted,
		},
		"tunnels that fit":                      {esp(50e3), nil, signature.Doubtful, signature.ConfidenceDoubtful},
		"tunnels that just fill the line":       {esp(95e3), nil, signature.Doubtful, signature.ConfidenceDoubtful},
		"tunnels at three times the capacity":   {esp(300e3), nil, signature.Inseparable, signature.ConfidenceOverload},
		"tunnels on a line of unknown capacity": {esp(300e3), func(in *signature.Input) { in.Line = line(0) }, signature.Doubtful, signature.ConfidenceDoubtful},
		"the answers of a port survey":          {synAcks(100e3), nil, signature.Doubtful, signature.ConfidenceDoubtful},
		"above the assumed packet limit":        {synAcks(900e3), nil, signature.Inseparable, signature.ConfidenceOverload},
		"below a stated packet capacity": {synAcks(900e3), func(in *signature.Input) {
			in.Line.Capacity.Packets = 2e6
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"above a stated packet capacity": {synAcks(200e3), func(in *signature.Input) {
			in.Line.Capacity.Packets = 50e3
		}, signature.Separable, signature.ConfidenceOverload},
		"a shared circuit is overloaded": {esp(60e3), func(in *signature.Input) {
			in.Circuits = []signature.Bottleneck{line(2e8)}
		}, signature.Inseparable, signature.ConfidenceOverload},
		"traffic to other hosts overloads the line": {esp(30e3), func(in *signature.Input) {
			in.Line.Elsewhere = signature.Rate{Bits: 5e9, Packets: 5e5}
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"pooled evidence against requested answers": {polls, func(in *signature.Input) {
			in.Pooled = []flowspec.Match{match(t, "proto udp sport 161")}
			in.Outbound = reversed(polls)
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"DNS answers, outbound not sampled": {answers, roomy, signature.Doubtful, signature.ConfidenceDoubtful},
		"DNS answers that were asked for": {answers, func(in *signature.Input) {
			roomy(in)
			in.BothDirections = true
			in.Outbound = reversed(answers)
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"unsolicited DNS answers that fit": {answers, func(in *signature.Input) {
			roomy(in)
			in.BothDirections = true
			in.Outbound = reversed(sim.OfficeTraffic()...)
		}, signature.Doubtful, signature.ConfidenceDoubtful},
		"unsolicited DNS answers that fill the line": {answers, func(in *signature.Input) {
			in.BothDirections = true
			in.Outbound = reversed(sim.OfficeTraffic()...)
		}, signature.Separable, signature.ConfidenceUnwanted},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(0, tt.event)
			if tt.change != nil {
				tt.change(&in)
			}
			r := signature.Derive(in)
			if r.Verdict != tt.verdict || r.Confidence != tt.confidence {
				t.Fatalf("Derive() = %s with confidence %v, want %s with %v: %s", r.Verdict, r.Confidence, tt.verdict, tt.confidence, r.Explanation)
			}
			matches := r.Matches()
			if r.Verdict != signature.Separable {
				matches = r.Proposals[0].Matches
			}
			if r.Verdict == signature.Inseparable && r.Proposals[0].Limit == 0 {
				t.Errorf("Derive() proposals = %+v, want the first to be a rate limit", r.Proposals)
			}
			if unwanted := strings.Contains(r.Explanation, "Nobody asks"); unwanted != (r.Confidence == signature.ConfidenceUnwanted) {
				t.Errorf("confidence %v, Explanation = %q; want \"Nobody asks\" in it exactly for ConfidenceUnwanted", r.Confidence, r.Explanation)
			}
			if stopped := tt.event.MatchedShare(hosts[0], matches); stopped < 0.95 {
				t.Errorf("%v matches %.2f of the event, want at least 0.95", matches, stopped)
			}
		})
	}
}

// TestPropertyNearlyFullLineIsNotOverloaded checks that sampling noise is not mistaken for an
// overload. A download at 97% of the line's capacity looks like 130% in some windows of 40 samples.
func TestPropertyNearlyFullLineIsNotOverloaded(t *testing.T) {
	download := stream{PPS: 16e3, Protocol: udp, To: values{{9000}}, Size: values{{1500}}, Sources: 2000, Flows: 2000}
	baseline := window(0, 90, sim.OfficeTraffic()[2])
	for seed := range seedCount(400) {
		r := signature.Derive(signature.Input{Baseline: baseline, Current: window(seed, 4, download), Line: line(2e8)})
		if r.Overloaded || r.Verdict == signature.Separable || r.Verdict == signature.Inseparable {
			t.Fatalf("seed %d: verdict %s, Overloaded = %t at %.0f Mbps; want no overload and neither separable nor inseparable", seed, r.Verdict, r.Overloaded, r.Excess.Bits/1e6)
		}
	}
}

// TestProposalForInseparableFloodImprovesDelivery checks that a flood that no signature separates
// from legitimate traffic gets a rate limit or source rules that deliver clearly more of that
// traffic than having no rule. New samples must not change the proposal.
func TestProposalForInseparableFloodImprovesDelivery(t *testing.T) {
	mail := sim.OfficeTraffic()[0]
	bots := mail.LookalikeFlood(600e3)
	bots.Sources = 40
	bots.Crowd = 77
	for name, tt := range map[string]struct {
		flood        stream
		change       func(*signature.Input)
		limit        bool
		least        float64 // minimum share of the legitimate traffic that is delivered
		fewest, most int     // bounds for the number of matches
	}{
		"an imitation is limited, for the other services": {flood: mail.LookalikeFlood(600e3), limit: true, least: 0.5, fewest: 1, most: 1},
		"forty bots are discarded by their addresses":     {flood: bots, least: 0.95, fewest: 38, most: 40},
		"protected sources are never named": {flood: bots, limit: true, least: 0.5, fewest: 1, most: 1, change: func(in *signature.Input) {
			in.Protected = func(netip.Prefix) bool { return true }
		}},
		"a table without room for source rules": {flood: bots, limit: true, least: 0.5, fewest: 1, most: 1, change: func(in *signature.Input) {
			in.Routers = []signature.Router{{Profile: router(t, "bird").Profile, Rules: 8}}
		}},
		"without history a new protocol is limited": {
			flood: stream{PPS: 500e3, Protocol: 47, Size: values{{600, 900}}, Sources: 5000}, limit: true, least: 0.9, fewest: 1, most: 1,
			change: func(in *signature.Input) { in.Learning = true },
		},
		"a broad rule on a quiet host is a limit": {
			flood: stream{PPS: 500e3, Protocol: udp, Size: values{{100, 1300}}}, limit: true, least: 0.9, fewest: 1, most: 1,
			change: func(in *signature.Input) { in.Baseline = window(1, 90, sim.OfficeTraffic()[1]) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(0, tt.flood)
			if tt.change != nil {
				tt.change(&in)
			}
			r := signature.Derive(in)
			if r.Verdict != signature.Inseparable || len(r.Proposals) == 0 {
				t.Fatalf("Derive() = %s with %d proposals, want inseparable with at least one: %s", r.Verdict, len(r.Proposals), r.Explanation)
			}
			p := r.Proposals[0]
			if (p.Limit > 0) != tt.limit || p.With < tt.least || p.Without > 0.4 || len(p.Matches) < tt.fewest || len(p.Matches) > tt.most {
				t.Errorf("proposal = %+v, want a limit: %t, With >= %v, Without <= 0.4 and %d to %d matches", p, tt.limit, tt.least, tt.fewest, tt.most)
			}
			if tt.limit && (p.Limit < 6e8 || p.Limit > 8e8) {
				t.Errorf("Limit = %.0f Mbps, want the free capacity, between 600 and 800", p.Limit/1e6)
			}
			in.Proposed = r.Proposals
			in.Current = input(2, tt.flood).Current
			again := signature.Derive(in).Proposals
			if len(again) == 0 || again[0].Limit != p.Limit || !slices.EqualFunc(again[0].Matches, p.Matches, flowspec.Match.Equal) {
				t.Errorf("new samples changed the proposal %+v to %+v, want the same limit and matches", p, again)
			}
		})
	}
}

// TestNoProposalWhenFloodImitatesOnlyService checks that no rule is proposed if a flood exactly
// imitates the target's only service.
func TestNoProposalWhenFloodImitatesOnlyService(t *testing.T) {
	mail := sim.OfficeTraffic()[0]
	mail.PPS = 20e3
	r := signature.Derive(signature.Input{Baseline: window(0, 90, mail), Current: window(1, 3, mail, mail.LookalikeFlood(900e3)), Line: line(8e8)})
	if r.Verdict != signature.Inseparable || len(r.Proposals) > 0 {
		t.Errorf("Derive() = %s with proposals %+v, want inseparable without proposals", r.Verdict, r.Proposals)
	}
}

// TestRulesFitRouterEntryBudget checks, for several router profiles and floods, that the signatures
// stay within 64 table entries, still match the flood, and spare the legitimate traffic.
func TestRulesFitRouterEntryBudget(t *testing.T) {
	floods := map[string][]stream{
		"SYNs":         {{PPS: 600e3, Protocol: tcp, To: values{{587}}, Size: values{{40}}, Flags: values{{2}}}},
		"ACKs":         {{PPS: 600e3, Protocol: tcp, To: values{{587}}, Size: values{{1234}}, Flags: values{{16}}}},
		"random ports": {{PPS: 400e3, Protocol: udp, Size: values{{530, 740}}}},
		"fragments": {
			{PPS: 100e3, Protocol: udp, From: values{{53}}, Size: values{{1500}}, Fragment: flowspec.FirstFragment},
			{PPS: 200e3, Protocol: udp, Size: values{{200, 1500}}, Fragment: flowspec.IsFragment},
		},
	}
	for _, name := range []string{"generic", "junos-mx", "iosxr-ncs5500", "sros-7750"} {
		for kind, flood := range floods {
			t.Run(name+"/"+kind, func(t *testing.T) {
				const thrifty = 64
				r := router(t, name)
				r.EntryBudget = thrifty
				in := input(0, flood...)
				in.Routers = []signature.Router{r}
				result := signature.Derive(in)
				matches := result.Matches()
				checkOfficeTrafficSpared(t, 0, result)
				rules, entries := r.Cost(matches)
				if rules != len(flood) || entries > thrifty {
					t.Errorf("Cost(%v) = %d rules, %d entries; want %d rules and at most %d entries", matches, rules, entries, len(flood), thrifty)
				}
				for _, vector := range flood {
					if stopped := vector.MatchedShare(hosts[0], matches); stopped < 0.95 {
						t.Errorf("%v matches %.2f of a flood vector, want at least 0.95", matches, stopped)
					}
				}
			})
		}
	}
}

// TestSignaturesOmitNeedlessConditions checks that each flood gets exactly the expected minimal
// match, without conditions that spare no legitimate traffic.
func TestSignaturesOmitNeedlessConditions(t *testing.T) {
	for want, flood := range map[string]stream{
		"proto udp sport 19":               sim.ReflectionFlood(),
		"proto udp sport 123 len 468":      {PPS: 100e3, Protocol: udp, From: values{{123}}, Size: values{{468}}},
		"proto udp sport 28015":            {PPS: 300e3, Protocol: udp, From: values{{28015}}, Size: values{{700, 900}}},
		"proto tcp tcp-flags syn len 40":   {PPS: 100e3, Protocol: tcp, To: values{{587}}, Size: values{{40}}, Flags: values{{2}}},
		"proto udp sport 17|1900|3702|389": {PPS: 300e3, Protocol: udp, From: values{{17}, {389}, {1900}, {3702}}, Size: values{{300, 1400}}},
	} {
		r := signature.Derive(input(0, flood))
		if got := r.Matches(); len(got) != 1 || !got[0].Equal(match(t, want).Canonical()) {
			t.Errorf("Derive() for the flood %+v: matches = %v, want only %q", flood, got, want)
		}
	}
}

// TestSignaturesTolerateInexactFlowExports distorts the flow records of each flood as some
// exporters do. The signatures must still match the flood's real packets.
func TestSignaturesTolerateInexactFlowExports(t *testing.T) {
	acks := stream{PPS: 600e3, Protocol: tcp, To: values{{8080}}, Size: values{{1000}}, Flags: values{{16}}}
	oneSize := stream{PPS: 300e3, Protocol: udp, Size: values{{1028}}}
	first := stream{PPS: 100e3, Protocol: udp, From: values{{53}}, Size: values{{1500}}, Fragment: flowspec.FirstFragment}
	later := stream{PPS: 300e3, Protocol: udp, Size: values{{800, 1500}}, Fragment: flowspec.IsFragment}
	for name, tt := range map[string]struct {
		seed     uint64
		exported stream
		actual   []stream
		export   func(*signature.Record)
	}{
		"flags that are absent": {0, acks, []stream{acks}, func(r *signature.Record) {
			r.TCPFlags = 0
			r.Unknown = missingfields.TCPFlags
		}},
		"flags that are always 0": {0, acks, []stream{acks}, func(r *signature.Record) { r.TCPFlags = 0 }},
		"frame lengths": {0, oneSize, []stream{oneSize}, func(r *signature.Record) {
			r.Bytes += 22
			r.LengthSlack = 26
		}},
		"reassembled datagrams": {
			0,
			stream{PPS: 100e3, Protocol: udp, From: values{{53}}, Size: values{{3796}}},
			[]stream{first, later},
			func(r *signature.Record) {
				if r.Bytes > 1500 {
					r.Unknown = missingfields.Length
				}
			},
		},
		"the IPv6 fragment header as a protocol": {1, later, []stream{later}, func(r *signature.Record) {
			if r.Fragment != 0 {
				*r = signature.Record{Source: r.Source, Destination: r.Destination, Protocol: 44, Packets: 1, Bytes: r.Bytes, Rate: r.Rate}
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			random := rand.New(rand.NewPCG(5, 5))
			exported := func(seconds float64, streams ...stream) signature.Window {
				w := signature.Window{Seconds: seconds}
				for _, record := range sim.Sample(random, hosts[tt.seed], 1500, seconds, streams...) {
					tt.export(&record)
					w.Samples = append(w.Samples, signature.FromRecord(record))
				}
				return w
			}
			in := signature.Input{Baseline: exported(90, sim.OfficeTraffic()...), Line: line(8e8)}
			in.Current = exported(3, append(sim.OfficeTraffic(), tt.exported)...)
			r := signature.Derive(in)
			checkOfficeTrafficSpared(t, tt.seed, r)
			for _, actual := range tt.actual {
				if stopped := actual.MatchedShare(hosts[tt.seed], r.Matches()); stopped < 0.95 {
					t.Errorf("verdict %s: %v matches %.2f of the real packets, want at least 0.95", r.Verdict, r.Matches(), stopped)
				}
			}
		})
	}
}

// TestPoisonedBaselineCountsAsServiceOnlyIfTrafficPersists adds traffic that resembles the later
// flood to the baseline, as an attacker might. Lasting or still running traffic must count as a
// service, which makes the flood inseparable. A finished burst, and amplifier responses without
// recurring sources, must be ignored.
func TestPoisonedBaselineCountsAsServiceOnlyIfTrafficPersists(t *testing.T) {
	ntp := stream{Protocol: udp, From: values{{123}}, Size: values{{468}}}
	game := stream{Protocol: udp, To: values{{7777}}, Size: values{{468}}}
	for name, tt := range map[string]struct {
		probe    stream
		sources  uint64
		from, to float64 // seconds of the baseline
		want     signature.Classification
	}{
		"amplifier answers, briefly":       {ntp, 0, 20, 30, signature.Separable},
		"amplifier answers, all the time":  {ntp, 0, 0, 90, signature.Separable},
		"the same from fifty steady peers": {ntp, 50, 0, 90, signature.Inseparable},
		"the same from two steady peers":   {ntp, 2, 0, 90, signature.Inseparable},
		"other traffic, briefly":           {game, 0, 20, 30, signature.Separable},
		"other traffic, all the time":      {game, 0, 0, 90, signature.Inseparable},
		"other traffic that has begun":     {game, 0, 75, 90, signature.Inseparable},
	} {
		flood := tt.probe
		flood.PPS = 900e3
		in := input(0, flood)
		// date spreads the times of the samples over the given seconds of the baseline.
		date := func(samples []signature.Sample, from, to float64) {
			for i := range samples {
				samples[i].First = 1 + from + math.Mod(float64(i)*7.3, to-from)
				samples[i].Last = samples[i].First
			}
		}
		date(in.Baseline.Samples, 0, 90)
		tt.probe.PPS = 5e3
		tt.probe.Sources = tt.sources
		planted := window(9, tt.to-tt.from, tt.probe).Samples
		date(planted, tt.from, tt.to)
		in.Baseline.Samples = append(in.Baseline.Samples, planted...)
		r := signature.Derive(in)
		if r.Verdict != tt.want || (r.Verdict == signature.Inseparable && len(r.Proposals) == 0) {
			t.Errorf("%s: Derive() = %s with %d proposals, want %s, with a proposal if inseparable", name, r.Verdict, len(r.Proposals), tt.want)
		}
	}
}

// TestOutcomeGivesDeliveredSharePerService checks the estimated share of all legitimate traffic,
// and of each of two services, that gets through an overloaded line with no rule, a discard or a
// rate limit.
func TestOutcomeGivesDeliveredSharePerService(t *testing.T) {
	mail := stream{PPS: 20e3, Protocol: tcp, To: values{{587}}, Size: values{{625}}, Flags: values{{16}}} // 100 Mbps
	tunnel := stream{PPS: 20e3, Protocol: udp, To: values{{1194}}, Size: values{{625}}}                   // 100 Mbps
	legitimate := signature.NewLegitimate(window(0, 60, mail, tunnel), hosts[0].Addr())
	current := window(1, 10, mail, tunnel, tunnel.LookalikeFlood(760e3)) // 4 Gbps in all
	// The last three columns are the delivered shares. Without a rule, the line of 1 Gbps passes a
	// quarter of the 4 Gbps. A limit of 780 Mbps passes a fifth of the 3.9 Gbps of UDP. A limit
	// applies on each router, so two routers together pass twice as much.
	for name, tt := range map[string]struct {
		rules             []signature.Rule
		capacity          float64
		all, mail, tunnel float64
	}{
		"no rule":                {nil, 1e9, 0.25, 0.25, 0.25},
		"no rule, no capacity":   {nil, 0, 1, 1, 1},
		"a discard":              {[]signature.Rule{{Match: match(t, "proto udp"), Owner: 1}}, 1e9, 0.5, 1, 0},
		"a limit":                {[]signature.Rule{{Match: match(t, "proto udp"), Owner: 1, Limit: 7.8e8}}, 1e9, 0.6, 1, 0.2},
		"a limit on two routers": {[]signature.Rule{{Match: match(t, "proto udp"), Owner: 1, Limit: 9.5e8, Routers: 2}}, 1e9, 0.37, 0.5, 0.24},
	} {
		e := signature.Measure(legitimate, current, signature.Window{}, tt.rules)
		o := e.Outcome(line(tt.capacity))
		got := map[uint8]float64{0: o.With}
		for _, s := range o.Services {
			got[s.Protocol] = s.With
		}
		for protocol, want := range map[uint8]float64{0: tt.all, tcp: tt.mail, udp: tt.tunnel} {
			if math.Abs(got[protocol]-want) > 0.04 {
				t.Errorf("%s: delivered share of protocol %d (0 means all) = %.2f, want %.2f", name, protocol, got[protocol], want)
			}
		}
	}
}

// TestSparesServicesRejectsEphemeralPortRange checks that a match on a range of ephemeral ports
// does not count as harmless. A thirteenth of the client ports carries a thirteenth of the new
// connections, although the range may contain none of their few samples.
func TestSparesServicesRejectsEphemeralPortRange(t *testing.T) {
	own := stream{PPS: 400, Protocol: tcp, From: values{{443}}, To: values{{32768, 60999}}, Size: values{{60}}, Flags: values{{18}}, Sources: 60}
	busy := stream{PPS: 100e3, Protocol: udp, To: values{{443}}, Size: values{{1200}}}
	baseline := window(1, 90, own, busy)
	const width = 2200
	for low := 33000; low+width < 61000; low += 500 {
		m := match(t, fmt.Sprintf("proto tcp dport %d-%d tcp-flags syn", low, low+width))
		if signature.SparesServices(baseline, nil, []flowspec.Match{m}) {
			t.Errorf("SparesServices(%s) = true with %d baseline samples, want false", m, len(baseline.Samples))
		}
	}
}

// TestSignaturesAlsoMatchLaterFragments uses a flood whose first fragments overload the line. The
// signatures must also match the later fragments, although those alone would not overload it.
func TestSignaturesAlsoMatchLaterFragments(t *testing.T) {
	first := stream{PPS: 250e3, Protocol: udp, From: values{{7001}}, Size: values{{1500}}, Fragment: flowspec.FirstFragment}
	later := stream{PPS: 100e3, Protocol: udp, Size: values{{100, 400}}, Fragment: flowspec.IsFragment, Sources: 400}
	r := signature.Derive(input(0, first, later))
	if stopped := later.MatchedShare(hosts[0], r.Matches()); stopped < 0.95 || r.Rest != nil {
		t.Errorf("%v matches %.2f of the later fragments, Rest = %+v; want at least 0.95 and nil", r.Matches(), stopped, r.Rest)
	}
}

// TestTransferLikeFloodGetsNoAutomaticRule uses four senders that fill the line with full-sized TCP
// segments. They must never get an automatic rule. The traffic is shown to operators if it harms
// the baseline traffic, and needs their attention only if the host does not acknowledge it.
func TestTransferLikeFloodGetsNoAutomaticRule(t *testing.T) {
	segments := stream{PPS: 250e3, Protocol: tcp, To: sim.Values{{80}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 7, Sources: 4, Flows: 16}
	resets := segments
	resets.Flags = sim.Values{{4}}
	// In a row, outbound is the traffic that the host answers, or nil if that direction is not
	// sampled. The field before is true if an earlier analysis found the traffic unacknowledged.
	for name, tt := range map[string]struct {
		health          signature.Health
		outbound        []stream
		before          bool
		listed, reviews bool
	}{
		"the usual traffic is healthy": {health: signature.Healthy, outbound: sim.OfficeTraffic()},
		"outbound is not sampled":      {health: signature.Impaired, listed: true},
		"the host acknowledges":        {health: signature.Impaired, outbound: []stream{segments}, listed: true},
		"the host is silent":           {health: signature.Impaired, outbound: sim.OfficeTraffic(), listed: true, reviews: true},
		"the host sends resets":        {health: signature.Impaired, outbound: []stream{resets}, listed: true, reviews: true},
		"the fall no longer shows":     {health: signature.Healthy, outbound: sim.OfficeTraffic(), before: true, listed: true, reviews: true},
	} {
		in := input(0, segments)
		in.Line = line(3e9)
		in.Health = tt.health
		if tt.health == signature.Impaired {
			in.Assessment.State = "congested"
			in.Assessment.Severe = true
		}
		in.BothDirections = tt.outbound != nil
		in.Outbound = reversed(tt.outbound...)
		in.Unacknowledged = tt.before
		want := signature.Surge
		if tt.listed {
			want = signature.Doubtful
		}
		r := signature.Derive(in)
		if len(r.Proposals) > 0 && !tt.reviews {
			t.Errorf("%s: Proposals = %+v, want none for a transfer", name, r.Proposals)
		}
		if r.Verdict != want || r.ListOnly != tt.listed || r.NeedsOperator() != tt.reviews {
			t.Errorf("%s: verdict %s, ListOnly = %t, NeedsOperator() = %t; want %s, %t, %t: %s", name, r.Verdict, r.ListOnly, r.NeedsOperator(), want, tt.listed, tt.reviews, r.Explanation)
		}
	}
}
