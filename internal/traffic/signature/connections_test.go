package signature_test

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestDiscardOfFullSegmentsBreaksConnections uses a file server whose samples show only
// acknowledgements, although each connection begins with a full-sized segment. A flood of 1500-byte
// packets must therefore be limited instead of discarded, and Measure must estimate a high loss for
// a discard. A flood of 700-byte packets can be discarded.
func TestDiscardOfFullSegmentsBreaksConnections(t *testing.T) {
	acks := stream{PPS: 20e3, Protocol: tcp, To: values{{443}}, Size: values{{52}}, Flags: values{{16}}, Sources: 500, Flows: 500}
	// window returns the samples of the streams for a random seed and a number of seconds.
	baseline := window(0, 90, acks)
	for text, length := range map[string]int{"len 1500": 1500, "len 700": 700} {
		flood := acks.LookalikeFlood(900e3)
		flood.Size = values{{length}}
		current := window(1, 3, acks, flood)
		needed := length == 1500
		r := signature.Derive(signature.Input{Baseline: baseline, Current: current, Line: line(1e9)})
		if limited := len(r.Proposals) == 1 && r.Proposals[0].Limit > 0; limited != needed || (r.Signatures == nil) != needed {
			t.Errorf("%s: Derive() = %+v, want a rate limit instead of signatures: %t", text, r, needed)
		}
		rules := []signature.Rule{{Match: match(t, "proto tcp dport 443 "+text), Owner: 1}}
		e := signature.Measure(signature.NewLegitimate(baseline, hosts[0].Addr()), current, signature.Window{}, rules)
		if (e.Worst.Share > 0.4) != needed || (e.Outcome(line(1e9)).With < 0.6) != needed {
			t.Errorf("%s: worst loss %+v, delivered share %.2f; want a loss above 0.4 and a share below 0.6: %t", text, e.Worst, e.Outcome(line(1e9)).With, needed)
		}
	}
}

// TestManyConnectionsAreNeverDiscarded checks that 80,000 new TCP connections count as a legitimate
// surge if the line has room or an unknown capacity. If they overload the line, they must not get a
// discard.
func TestManyConnectionsAreNeverDiscarded(t *testing.T) {
	farm := stream{PPS: 1e6, Protocol: tcp, From: values{{1094}}, Size: values{{1500}}, Flags: values{{16}}, Sources: 2000, Flows: 80000}
	for capacity, want := range map[float64]signature.Classification{0: signature.Surge, 100e9: signature.Surge, 1e9: signature.Inseparable} {
		in := input(0, farm)
		in.Line = line(capacity)
		if r := signature.Derive(in); r.Verdict != want || (r.Proposals != nil && r.Proposals[0].Limit == 0) {
			t.Errorf("capacity %g: Derive() = %+v, want verdict %s and no discard proposal", capacity, r, want)
		}
	}
}

// TestLimitIsSplitByTrafficPerDestination checks that nearly all of a rate limit goes to the
// destination prefix that receives the traffic, even though the other prefix is larger.
func TestLimitIsSplitByTrafficPerDestination(t *testing.T) {
	in := input(0, stream{PPS: 400e3, Protocol: 47, Size: values{{900}}, Sources: 3000})
	in.Destinations = []netip.Prefix{netip.MustParsePrefix("203.0.113.8/30"), netip.MustParsePrefix("203.0.113.128/25")}
	if p := signature.Derive(in).Proposals; len(p) != 1 || len(p[0].Shares) != 2 || p[0].Shares[0].Share < 0.95 {
		t.Errorf("Proposals = %+v, want one with two shares, at least 0.95 of it for the destination with the traffic", p)
	}
}

// TestFloodFromFewAmplifiersIsLimited checks that NTP responses from only three sources get a
// proposal if they overload the line, even while the baseline traffic is healthy.
func TestFloodFromFewAmplifiersIsLimited(t *testing.T) {
	in := input(0, stream{PPS: 350e3, Protocol: udp, From: values{{123}}, Size: values{{468}}, Crowd: 20, Sources: 3, Flows: 3})
	in.Health = signature.Healthy
	if r := signature.Derive(in); r.Verdict != signature.Inseparable || len(r.Proposals) != 1 {
		t.Errorf("Derive() = %+v, want Inseparable with one proposal", r)
	}
}

// TestUnresponsiveFloodIsLimitedDespiteHealthyBaseline checks that a large overload without
// congestion control gets a rate limit even while the baseline traffic is healthy, unless the
// port's counters disprove the overload.
func TestUnresponsiveFloodIsLimitedDespiteHealthyBaseline(t *testing.T) {
	// The line has 1 Gbps. The streams have 1.7 to 1.8 Gbps, except for the small overload of 1
	// Gbps.
	for name, tt := range map[string]struct {
		traffic              stream
		portHasRoom, limited bool
	}{
		"GRE":               {stream{PPS: 330e3, Protocol: 47, Size: values{{640}}}, false, true},
		"the port has room": {stream{PPS: 330e3, Protocol: 47, Size: values{{640}}}, true, false},
		"a small overload":  {stream{PPS: 200e3, Protocol: 47, Size: values{{640}}}, false, false},
		"small datagrams":   {stream{PPS: 190e3, Protocol: udp, To: values{{6881}}, Size: values{{1150}}}, false, true},
		"a swarm":           {stream{PPS: 180e3, Protocol: udp, To: values{{6881}}, Size: values{{1250}}}, false, false},
		"TCP":               {stream{PPS: 330e3, Protocol: tcp, To: values{{6881}}, Size: values{{640}}, Flags: values{{16}}}, false, false},
	} {
		tt.traffic.Sources = 3000
		tt.traffic.Flows = 3000
		in := input(0, tt.traffic)
		in.Line = line(1e9)
		in.Health = signature.Healthy
		in.PortHasRoom = tt.portHasRoom
		r := signature.Derive(in)
		limited := r.Verdict == signature.Inseparable && len(r.Proposals) == 1 && r.Proposals[0].Limit > 0
		if limited != tt.limited || r.Signatures != nil {
			t.Errorf("%s: Derive() = %+v, want no signatures, and a rate limit: %t", name, r, tt.limited)
		}
	}
}

// TestLimitOnFlashCrowdCoversAllClients checks that the rate limit on a possible flash crowd
// matches all clients of the web service, not just the sampled ones, and spares a backup on another
// port.
func TestLimitOnFlashCrowdCoversAllClients(t *testing.T) {
	web := stream{PPS: 5e3, Protocol: tcp, To: values{{443}}, Size: values{{1500}}, Flags: values{{16}}, Sources: 500, Flows: 500}
	backup := stream{PPS: 30e3, Protocol: tcp, To: values{{8443}}, Size: values{{1500}}, Flags: values{{16}}, Sources: 1, Flows: 1}
	for _, clients := range []uint64{9, 25, 50} {
		crowd := web
		crowd.PPS = 140e3
		crowd.From = values{{32768, 60999}}
		crowd.Crowd = 21
		crowd.Sources = clients
		crowd.Flows = 60
		in := signature.Input{Baseline: window(0, 90, web, backup), Current: window(1, 10, web, backup, crowd), Line: line(1e9)}
		in.Health = signature.Collapsed
		p := signature.Derive(in).Proposals
		if len(p) != 1 || p[0].Limit == 0 || web.MatchedShare(hosts[0], p[0].Matches) < 1 || backup.MatchedShare(hosts[0], p[0].Matches) > 0 {
			t.Errorf("%d clients: Proposals = %+v, want one limit that matches all web clients and not the backup", clients, p)
		}
	}
}

// TestDownloadsDoNotCountAsUnmatchedAttackTraffic checks that a video or a VPN transfer that starts
// during an attack does not count as attack traffic that escapes the rules, whereas a second flood
// does.
func TestDownloadsDoNotCountAsUnmatchedAttackTraffic(t *testing.T) {
	usual := stream{PPS: 20e3, Protocol: tcp, To: values{{443}}, Size: values{{52}}, Flags: values{{16}}, Sources: 500, Flows: 500}
	flood := stream{PPS: 50e3, Protocol: 17, From: values{{123}}, Size: values{{468}}, Sources: 3000}
	rules := []signature.Rule{{Match: match(t, "proto udp sport 123"), Owner: 1}}
	for name, tt := range map[string]struct {
		from, to int
		senders  uint64
		leaks    bool
	}{
		"a video":             {443, 50000, 2, false},
		"a transfer in a VPN": {51820, 51820, 1, false},
		"many servers":        {443, 50000, 3000, true},
		"a UDP flood":         {40000, 80, 1, true},
	} {
		other := stream{PPS: 50e3, Protocol: 17, From: values{{tt.from}}, To: values{{tt.to}}, Size: values{{1400}}}
		other.Sources = tt.senders
		other.Flows = tt.senders
		legitimate := signature.NewLegitimate(window(0, 90, usual), hosts[0].Addr())
		e := signature.Measure(legitimate, window(1, 3, usual, flood, other), signature.Window{}, rules)
		if e.EscapesMoreThan(0.2) != tt.leaks {
			t.Errorf("%s: Escaped = %.2f, want EscapesMoreThan(0.2) = %t", name, e.Escaped, tt.leaks)
		}
	}
}

// TestUploadsDoNotCountAsUnmatchedAttackTraffic checks that the acknowledgements of an upload that
// starts during an attack do not count as attack traffic that escapes the rules, whereas floods of
// small packets do.
func TestUploadsDoNotCountAsUnmatchedAttackTraffic(t *testing.T) {
	const syn, ack = 2, 16
	usual := stream{PPS: 20e3, Protocol: tcp, To: values{{443}}, Size: values{{52}}, Flags: values{{ack}}, Sources: 500, Flows: 500}
	flood := stream{PPS: 50e3, Protocol: 17, From: values{{123}}, Size: values{{468}}, Sources: 3000}
	rules := []signature.Rule{{Match: match(t, "proto udp sport 123"), Owner: 1}}
	small := func(pps float64, protocol uint8, from, to, flags int, senders uint64) stream {
		return stream{
			PPS: pps, Protocol: protocol, From: values{{from}}, To: values{{to}}, Size: values{{52}}, Flags: values{{flags}},
			Sources: senders, Flows: senders,
		}
	}
	upload := small(50e3, tcp, 22, 50000, ack, 4)
	for name, tt := range map[string]struct {
		others []stream
		leaks  bool
	}{
		"an upload over TCP":            {[]stream{upload}, false},
		"a client's download":           {[]stream{small(50e3, tcp, 50000, 8443, ack, 1)}, false},
		"an upload over QUIC":           {[]stream{small(50e3, 17, 443, 50000, 0, 1)}, false},
		"an ACK flood beside an upload": {[]stream{upload, small(30e3, tcp, 80, 50000, ack, 3000)}, true},
		"an ACK flood in one flow":      {[]stream{small(500e3, tcp, 22, 50000, ack, 1)}, true},
		"a SYN flood":                   {[]stream{small(50e3, tcp, 50000, 8443, syn, 1)}, true},
		"a UDP flood":                   {[]stream{small(50e3, 17, 50000, 443, 0, 1)}, true},
	} {
		legitimate := signature.NewLegitimate(window(0, 90, usual), hosts[0].Addr())
		current := window(1, 3, append(tt.others, usual, flood)...)
		e := signature.Measure(legitimate, current, signature.Window{}, rules)
		if e.EscapesMoreThan(0.2) != tt.leaks {
			t.Errorf("%s: Escaped = %.2f, want EscapesMoreThan(0.2) = %t", name, e.Escaped, tt.leaks)
		}
	}
}
