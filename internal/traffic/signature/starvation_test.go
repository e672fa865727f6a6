package signature_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestLimitOnTunnelNeedsSameEvidenceAsOnTCP checks which senders of full-sized packets are limited
// when they just fill the line and have starved the baseline traffic. A tunnel may carry a
// transfer, so it needs the same evidence as TCP.
func TestLimitOnTunnelNeedsSameEvidenceAsOnTCP(t *testing.T) {
	senders := func(protocol uint8, from, to values, sources uint64) stream {
		return stream{PPS: 260e3, Protocol: protocol, From: from, To: to, Size: values{{1450}}, Crowd: 7, Sources: sources, Flows: sources}
	}
	esp := senders(50, nil, nil, 4)
	single := senders(udp, nil, values{{7777}}, 1)
	servers := senders(udp, nil, values{{7777}}, 8)
	short := single
	short.PPS = 370e3
	short.Size = values{{1000}}
	for name, tt := range map[string]struct {
		event      stream
		outbound   []stream
		lostProbes int // of 40
		needed     congestion.Starvation
	}{
		"ESP":                         {event: esp, needed: congestion.Choked},
		"GRE":                         {event: senders(47, nil, nil, 4), needed: congestion.Choked},
		"WireGuard":                   {event: senders(udp, values{{51820}}, values{{51820}}, 4), needed: congestion.Choked},
		"VXLAN":                       {event: senders(udp, nil, values{{4789}}, 4), needed: congestion.Choked},
		"one sender":                  {event: single, lostProbes: 5, needed: congestion.Choked},
		"servers that get replies":    {event: servers, outbound: []stream{servers}, needed: congestion.Choked},
		"several servers":             {event: servers, needed: congestion.Starved},
		"one sender of short packets": {event: short, needed: congestion.Starved},
		"one sender with high loss":   {event: single, lostProbes: 17, needed: congestion.Starved},
		"one sender without replies":  {event: single, outbound: sim.OfficeTraffic(), needed: congestion.Starved},
	} {
		// The levels of starvation rise from Slowed to Choked. A limit is expected from tt.needed
		// on.
		for level := congestion.Slowed; level <= congestion.Choked; level++ {
			in := input(0, tt.event)
			in.Line = line(3e9)
			in.BothDirections = tt.outbound != nil
			in.Outbound = reversed(tt.outbound...)
			in.Assessment.Probes = congestion.ProbeStats{Sent: 40, Lost: tt.lostProbes, Queue: true}
			in.Assessment.SetStarvation(level)
			r := signature.Derive(in)
			if got, want := r.Verdict == signature.Inseparable, level >= tt.needed; got != want {
				t.Errorf("%s, starvation %d: Derive() = %s (%s), want limited = %t", name, level, r.Verdict, r.Explanation, want)
			}
		}
	}
}

// TestTunnelWithMixedSizesIsNotBlamed checks that a tunnel which carries a transfer and small
// packets gets no limit from a guessed capacity, although the baseline traffic seems to collapse.
func TestTunnelWithMixedSizesIsNotBlamed(t *testing.T) {
	in := input(0, stream{PPS: 110e3, Protocol: 47, Size: values{{1480}, {1480}, {100}}, Crowd: 7, Sources: 1, Flows: 1})
	in.Line = line(0)
	in.SearchedCapacity = 4e8
	in.Assessment = congestion.Assess(congestion.Evidence{Usual: congestion.Collapsed, Load: 1e9, UsualLoad: 7e7})
	if r := signature.Derive(in); r.Verdict != signature.Doubtful {
		t.Errorf("Derive() = %s (%s), want doubtful", r.Verdict, r.Explanation)
	}
}

// TestBotsThatImitateTCPNeedNoProvenDrop checks which senders at about twice the line's capacity are
// limited although no drop in the baseline traffic is proven.
func TestBotsThatImitateTCPNeedNoProvenDrop(t *testing.T) {
	bots := stream{PPS: 400e3, Protocol: tcp, To: values{{8080}}, Size: values{{550}}, Flags: values{{16}}, Crowd: 7, Sources: 40, Flows: 40}
	fullSized := bots
	fullSized.PPS = 160e3
	fullSized.Size = values{{1500}}
	servers := bots
	servers.Sources = 5
	// Real senders with a small MSS set the flag in about one segment of each large write.
	pushed := bots
	pushed.PPS = bots.PPS / 100
	pushed.Flags = values{{24}}
	shortAndPushed := pushed
	shortAndPushed.PPS = bots.PPS / 30
	shortAndPushed.Size = values{{200}}
	for name, tt := range map[string]struct {
		event       []stream
		health      signature.Health
		portHasRoom bool
		want        bool
	}{
		"half-filled segments without PSH": {event: []stream{bots}, health: signature.Pending, want: true},
		"the same without a visible drop":  {event: []stream{bots}, health: signature.Healthy, want: true},
		"the same on a port with room":     {event: []stream{bots}, health: signature.Healthy, portHasRoom: true},
		"a few segments with PSH":          {event: []stream{bots, pushed}, health: signature.Pending},
		"PSH only in short segments":       {event: []stream{bots, shortAndPushed}, health: signature.Pending},
		"full-sized segments":              {event: []stream{fullSized}, health: signature.Pending},
		"five servers":                     {event: []stream{servers}, health: signature.Pending},
	} {
		in := input(0, tt.event...)
		in.Line = line(1e9)
		in.Health = tt.health
		in.PortHasRoom = tt.portHasRoom
		r := signature.Derive(in)
		if got := r.Verdict == signature.Inseparable; got != tt.want {
			t.Errorf("%s: Derive() = %s (%s), want limited = %t", name, r.Verdict, r.Explanation, tt.want)
		}
	}
}

// TestImitationOnQuietHostIsLimitedAfterCollapse checks when an imitation of TCP is limited if the
// stated capacity is far too high, and its target has too few samples to rule out a web server.
func TestImitationOnQuietHostIsLimitedAfterCollapse(t *testing.T) {
	bots := stream{PPS: 400e3, Protocol: tcp, To: values{{443}}, Size: values{{600, 1100}}, Flags: values{{16}}, Crowd: 7, Sources: 400, Flows: 400}
	for name, tt := range map[string]struct {
		health      signature.Health
		portHasRoom bool
		want        bool
	}{
		"collapse":          {health: signature.Collapsed, want: true},
		"no proven drop":    {health: signature.Pending},
		"the port has room": {health: signature.Collapsed, portHasRoom: true},
	} {
		in := input(0, bots)
		in.Baseline.Samples = nil
		in.Current.Samples = slices.DeleteFunc(in.Current.Samples, func(s signature.Sample) bool {
			return s.DstPort != 443 || s.Length < 600 || s.Length > 1100 || s.TCPFlags != 16
		})
		in.Line = line(10e9)
		in.SearchedCapacity = 1e9
		in.Guessed = true
		in.Assessment.Surged = true
		in.Health = tt.health
		in.PortHasRoom = tt.portHasRoom
		r := signature.Derive(in)
		if got := r.Verdict == signature.Inseparable || r.Verdict == signature.Separable; got != tt.want {
			t.Errorf("%s: Derive() = %s (%s), want a rule: %t", name, r.Verdict, r.Explanation, tt.want)
		}
	}
}

// TestOnlyRealUploadsFromManyNetworksResembleACrowd checks which senders of full-sized segments may
// be a flash crowd when they have starved the baseline traffic.
func TestOnlyRealUploadsFromManyNetworksResembleACrowd(t *testing.T) {
	uploads := stream{PPS: 260e3, Protocol: tcp, To: values{{8080}}, Size: values{{1500}}, Flags: values{{16}, {24}}, Crowd: 7, Sources: 60, Flows: 60}
	servers := uploads
	servers.Sources = 10
	withoutPSH := uploads
	withoutPSH.Flags = values{{16}}
	halfFilled := uploads
	halfFilled.PPS = 550e3
	halfFilled.Size = values{{700}}
	for name, tt := range map[string]struct {
		event      stream
		oneNetwork bool
		want       bool
	}{
		"uploads from 60 networks":    {event: uploads, want: true},
		"60 addresses in one network": {event: uploads, oneNetwork: true},
		"ten servers":                 {event: servers},
		"segments without PSH":        {event: withoutPSH},
		"half-filled segments":        {event: halfFilled},
	} {
		in := input(0, tt.event)
		in.Line = line(3e9)
		in.Assessment.SetStarvation(congestion.Choked)
		for i := range in.Current.Samples {
			if s := &in.Current.Samples[i]; tt.oneNetwork && s.DstPort == 8080 {
				s.Src = netip.AddrFrom4([4]byte{198, 51, 100, s.Src.As4()[3]})
			}
		}
		r := signature.Derive(in)
		if r.Verdict != signature.Inseparable || r.ResemblesUploads != tt.want {
			t.Errorf("%s: Derive() = %s (%s), ResemblesUploads = %t; want a limit and %t", name, r.Verdict, r.Explanation, r.ResemblesUploads, tt.want)
		}
	}
}
