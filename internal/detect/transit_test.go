package detect

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const transitCapacity = 3e9

var neighbourHost = prefix("10.2.0.9/32")

// newTransitLoop returns a closedLoop with two customers, whose 100 Gbps lines are behind one
// transit circuit.
func newTransitLoop(t *testing.T) *closedLoop {
	t.Helper()
	l := &closedLoop{simulation: newSimulation(t, "{}"), rules: map[string]AttackUpdate{}}
	l.SetCustomers([]Customer{
		{ID: "victim", Prefixes: []netip.Prefix{prefix("10.1.2.0/24")}, Capacity: 100e9},
		{ID: "neighbour", Prefixes: []netip.Prefix{prefix("10.2.0.0/24")}, Capacity: 100e9},
	})
	for range 100 {
		l.crossTransit(1, nil, nil)
	}
	return l
}

// crossTransit plays one second with new traffic to each customer. The argument left is the share
// of the baseline traffic that still arrives.
func (l *closedLoop) crossTransit(left float64, toVictim, toNeighbour []sim.Stream) {
	usual := downloads()
	usual.PPS *= left
	l.usual = []sim.Stream{usual}
	load := 2 * rateOfStream(usual).WireBits()
	for _, s := range append(toVictim, toNeighbour...) {
		load += rateOfStream(s).WireBits()
	}
	l.load = load / transitCapacity
	l.SetTransits([]*pb.TransitLoad{{Upstream: "a", CapacityBitsPerSecond: transitCapacity, BitsPerSecond: load, Full: l.load >= 0.9}})
	l.send(neighbourHost, append(toNeighbour, usual)...)
	for _, r := range l.play(1, host, toVictim...) {
		delete(l.rules, r.ID)
		if r.Result.Verdict != signature.Doubtful && !r.Ended {
			l.rules[r.ID] = r
			l.history = append(l.history, r)
		}
	}
}

// TestLossOnFullTransitDoesNotCountAgainstRule checks that a discard stays while its connections stall
// behind a full transit circuit, and is revised if they still stall once the circuit has room.
func TestLossOnFullTransitDoesNotCountAgainstRule(t *testing.T) {
	flood := ackFlood(700)
	l := newClosedLoop(t, 1e9)
	l.stalled = func() bool { return l.passingShare(flood) == 0 }
	l.installDiscard(t, "proto tcp dport 443 len 700", flood)
	run := func(seconds int, load float64) {
		for range seconds {
			l.SetTransits([]*pb.TransitLoad{{Upstream: "a", CapacityBitsPerSecond: 100e9, BitsPerSecond: load, Full: load == 100e9}})
			l.run(1, flood)
		}
	}
	run(40, 100e9)
	if l.passingShare(flood) > 0 {
		t.Fatalf("the discard was revised while the circuit was full, want it kept; rule changes: %+v", l.history)
	}
	run(40, 40e9)
	l.wantRevision(t, "make no progress")
}

// transitFiller returns 2.6 Gbps of TCP (6) or UDP (17) from the given number of sources, or from
// spoofed ones if that is 0. Together with the baseline traffic it fills the transit circuit.
func transitFiller(protocol uint8, sources uint64) sim.Stream {
	s := sim.Stream{PPS: 235e3, Protocol: protocol, To: sim.Values{{8000}}, Size: sim.Values{{1400}}}
	if protocol == 6 {
		s.Flags = sim.Values{{16}}
	}
	if sources > 0 {
		s.Crowd = 7
		s.Sources = sources
		s.Flows = sources
	}
	return s
}

// TestRuleForSaturatedTransitDependsOnTrafficKind checks which rule the traffic that fills a
// transit circuit gets, depending on its senders and on how much of the baseline traffic is left.
// The neighbour must get no rule.
func TestRuleForSaturatedTransitDependsOnTrafficKind(t *testing.T) {
	const (
		none      = "no rule"
		limit     = "a limit, and never a blackhole"
		escalates = "a limit that may escalate"
		discard   = "a discard"
	)
	for name, tt := range map[string]struct {
		event sim.Stream
		left  float64
		want  string
	}{
		"spoofed flood":                 {transitFiller(17, 0), 0.2, discard},
		"bots":                          {transitFiller(17, 2000), 0.2, escalates},
		"UDP crowd":                     {transitFiller(17, 2000), 0.65, limit},
		"TCP crowd":                     {transitFiller(6, 2000), 0.65, none},
		"TCP crowd that starves all":    {transitFiller(6, 2000), 0.2, limit},
		"TCP transfer that starves all": {transitFiller(6, 4), 0.2, none},
		"UDP transfer":                  {transitFiller(17, 4), 0.65, none},
		"UDP transfer that does harm":   {transitFiller(17, 4), 0.2, limit},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTransitLoop(t)
			// The neighbour also has new traffic, a harmless 170 Mbps.
			conference := transitFiller(17, 500)
			conference.PPS = 15e3
			for range 40 {
				l.crossTransit(tt.left, []sim.Stream{tt.event}, []sim.Stream{conference})
			}
			// got becomes the strongest rule in any report.
			got := none
			for _, r := range l.history {
				if r.Customer != "victim" || r.Result.Contradiction != "" || !strings.Contains(r.Result.Explanation, "transit circuit from a") {
					t.Fatalf("report = %+v, want it for \"victim\", without a contradiction, and naming the transit circuit", r)
				}
				switch {
				case len(r.Result.Signatures) > 0 || got == discard:
					got = discard
				case r.Result.Hostile || got == escalates:
					got = escalates
				case len(r.Result.Proposals) > 0 && r.Result.Proposals[0].Limit > 0:
					got = limit
				}
			}
			if got != tt.want {
				t.Errorf("response to the traffic = %q, want %q; rules: %+v", got, tt.want, l.rules)
			}
		})
	}
}

// TestLimitStaysWhileProviderEnforcesIt checks that a limit stays in place, and does not grow
// to the capacity of the customer's line, although the transit circuit has free capacity once the
// provider applies the limit.
func TestLimitStaysWhileProviderEnforcesIt(t *testing.T) {
	l := newTransitLoop(t)
	flood := transitFiller(17, 2000)
	// The flood fills the circuit for 15 s. From then on, only the traffic that the limit passes
	// reaches the circuit.
	for range 15 {
		l.crossTransit(0.2, []sim.Stream{flood}, nil)
	}
	for second := range 200 {
		if second == 50 {
			l.restart(t)
			l.SetTransits(nil) // A new leader reports no transit loads at first.
		}
		passing := flood
		passing.PPS *= l.passingShare(flood)
		l.crossTransit(1, []sim.Stream{passing}, nil)
		if l.load >= 0.9 || l.load < 0.7 {
			t.Fatalf("after %d s: transit load = %.2f, want at least 0.7 and below 0.9; rules: %+v", second, l.load, l.rules)
		}
	}
}

// fillUnrelatedTransit reports a full transit circuit that is too large for any customer's excess
// to be the cause.
func (w *simulation) fillUnrelatedTransit() {
	w.SetTransits([]*pb.TransitLoad{{Upstream: "far", CapacityBitsPerSecond: 400e9, BitsPerSecond: 395e9, Full: true}})
}

// TestFloodIsMitigatedWhileOtherTrafficFillsTransit checks a line of unknown capacity while other
// traffic fills a transit circuit. A spoofed flood must be discarded, and bots must get a limit
// that fits the line if probes measure the congestion.
func TestFloodIsMitigatedWhileOtherTrafficFillsTransit(t *testing.T) {
	spoofed := newClosedLoop(t, 0)
	bots := newProbedLoop(t)
	flood := udpFlood()
	flood.PPS = 110e3 // This is below the capacity that is assumed for an unknown line.
	for range 60 {
		spoofed.fillUnrelatedTransit()
		spoofed.run(1, flood)
		bots.fillUnrelatedTransit()
		bots.run(1, espTunnels(300e3))
	}
	if share := spoofed.passingShare(flood); share > 0 {
		t.Errorf("%.2f of the spoofed flood passes, want 0; rules: %+v", share, spoofed.rules)
	}
	if bots.load > 1 || bots.load < 0.8 {
		t.Errorf("load under the bots = %.2f, want 0.8 to 1; rules: %+v", bots.load, bots.rules)
	}
}

// TestLossOnUnrelatedTransitIsNotBlamedOnTheLine checks that new tunnels get no rule and contradict
// no capacity if the baseline traffic collapses while other traffic fills a transit circuit.
func TestLossOnUnrelatedTransitIsNotBlamedOnTheLine(t *testing.T) {
	for _, stated := range []float64{0, 5e9} {
		l := newClosedLoop(t, stated)
		l.usual = []sim.Stream{downloads()}
		l.usual[0].PPS /= 5
		for range 40 {
			l.fillUnrelatedTransit()
			for _, r := range l.play(1, host, espTunnels(100e3)) {
				if r.Result.Verdict != signature.Doubtful || r.Result.Contradiction != "" {
					t.Fatalf("stated capacity %v: result = %+v, want Doubtful without a contradiction", stated, r.Result)
				}
			}
		}
	}
}

// TestCarpetBombingOfTransitIsDetectedFromPooledSamples checks that 20 victims get discards within
// eight seconds if spoofed traffic fills their transit circuit, although each has only six samples
// a second. A crowd at each of them must get none.
func TestCarpetBombingOfTransitIsDetectedFromPooledSamples(t *testing.T) {
	for sources, want := range map[uint64]int{0: 20, 1000: 0} {
		w := newSimulation(t, "{}")
		var customers []Customer
		for i := range 20 {
			own := prefix(fmt.Sprintf("10.1.%d.0/24", i))
			customers = append(customers, Customer{ID: fmt.Sprint("school-", i), Prefixes: []netip.Prefix{own}, Capacity: 1e9})
		}
		w.SetCustomers(customers)
		w.usual = nil
		usual := downloads()
		usual.PPS = 2000
		flood := transitFiller(17, sources)
		flood.PPS = 12e3
		discarded := map[string]bool{}
		for second := range 108 {
			load := &pb.TransitLoad{Upstream: "a", CapacityBitsPerSecond: transitCapacity, BitsPerSecond: 20 * rateOfStream(usual).WireBits()}
			streams := []sim.Stream{usual}
			if second >= 100 {
				load.BitsPerSecond = transitCapacity
				load.Full = true
				streams = append(streams, flood)
			}
			w.SetTransits([]*pb.TransitLoad{load})
			for _, c := range customers {
				w.send(c.Prefixes[0], streams...)
			}
			for _, r := range w.play(1, host) {
				if len(r.Result.Signatures) > 0 {
					discarded[r.Customer] = true
				}
			}
		}
		if len(discarded) != want {
			t.Errorf("with %d sources (0 means spoofed): discards for %v, want %d customers", sources, discarded, want)
		}
	}
}
