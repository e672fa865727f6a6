package detect

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

var attackedLink = prefix("10.9.0.2/32")

// newLoopWithNeighbours returns a probedLoop whose customer has a link, and shares a circuit of
// 20 Gbps with one neighbour. A second neighbour has a circuit of its own. Probes are answered only
// if the argument probed is true.
func newLoopWithNeighbours(t *testing.T, stated float64, probed bool) *probedLoop {
	t.Helper()
	l := newProbedLoop(t)
	l.silent = !probed
	link := []netip.Prefix{prefix("10.9.0.0/30")}
	l.SetCustomers([]Customer{
		{ID: "office", Prefixes: []netip.Prefix{prefix("10.1.0.0/20"), link[0]}, Links: link, Capacity: stated, Circuit: "ring", CircuitCapacity: 20e9},
		{ID: "school", Prefixes: []netip.Prefix{prefix("10.2.0.0/24")}, Capacity: 10e9, Circuit: "ring", CircuitCapacity: 20e9},
		{ID: "library", Prefixes: []netip.Prefix{prefix("10.3.0.0/24")}, Capacity: 1e9, Circuit: "spur", CircuitCapacity: 2e8},
	})
	l.onReport = func(r AttackUpdate) {
		if len(r.Targets) > 0 && r.Targets[0] == attackedLink {
			// The cluster refuses every rule for the link.
			l.inbox.setVerdict(r.ID, clusterVerdict{known: true})
		}
	}
	return l
}

// exportLongDownload exports the record of a neighbour's download of 2.4 Gbps once a minute.
func exportLongDownload(l *probedLoop) {
	if l.clock.Unix()%60 == 0 {
		l.Add(l.clock, &decode.Flow{
			Exporter: router, Source: router, Destination: neighbourHost.Addr(), Protocol: 6, TCPFlags: 16, SourcePort: 443, DestinationPort: 50000,
			Packets: 12e3, Bytes: 1500 * 12e3, Rate: 1000, Duration: time.Minute,
		})
	}
}

// runBeside plays the event for the given number of seconds, and calls disturb before each of them.
// It returns the number of seconds in which the line was overloaded.
func (l *probedLoop) runBeside(disturb func(*probedLoop), seconds int, event ...sim.Stream) (overloaded int) {
	for range seconds {
		disturb(l)
		overloaded += l.run(1, event...)
	}
	return overloaded
}

// TestRarelyExportedDownloadDoesNotPreventRateLimit checks that bots are limited to a line of
// unknown capacity while a neighbour's download on the same circuit is exported only once a minute.
func TestRarelyExportedDownloadDoesNotPreventRateLimit(t *testing.T) {
	l := newLoopWithNeighbours(t, 0, false)
	l.runBeside(exportLongDownload, 30)
	if l.runBeside(exportLongDownload, 50, espTunnels(200e3)); l.load > 1.02 {
		t.Errorf("load = %.2f, want at most 1.02; rule changes: %+v", l.load, l.history)
	}
}

// reflectTo returns a function that sends one second of NTP reflection at 150 Mbps to the target.
func reflectTo(target netip.Prefix) func(*probedLoop) {
	return func(l *probedLoop) {
		l.send(target, sim.Stream{PPS: 40e3, Protocol: 17, From: sim.Values{{123}}, Size: sim.Values{{468}}})
	}
}

// TestAttackWithoutRuleDoesNotHideCongestion checks that bots are limited to a line with an
// overstated capacity while an earlier attack gets no rule, because it goes to the link or because
// the cluster refuses it.
func TestAttackWithoutRuleDoesNotHideCongestion(t *testing.T) {
	for _, target := range []netip.Prefix{attackedLink, prefix("10.1.7.7/32")} {
		l := newLoopWithNeighbours(t, 10e9, false)
		// The cluster refuses every rule for the target.
		l.onReport = func(r AttackUpdate) {
			if len(r.Targets) > 0 && r.Targets[0] == target {
				l.inbox.setVerdict(r.ID, clusterVerdict{known: true})
			}
		}
		l.runBeside(reflectTo(target), 30)
		if l.runBeside(reflectTo(target), 50, espTunnels(200e3)); l.load > 1.02 {
			t.Errorf("refused attack on %s: load = %.2f, want at most 1.02; rule changes: %+v", target, l.load, l.history)
		}
	}
}

// TestFloodIsRateLimitedIfTransitWasAlreadySaturated checks that bots are limited to an unprobed
// line of unknown capacity if others have filled a transit circuit well before the flood.
func TestFloodIsRateLimitedIfTransitWasAlreadySaturated(t *testing.T) {
	l := newLoopWithNeighbours(t, 0, false)
	fill := func(l *probedLoop) { l.fillUnrelatedTransit() }
	l.runBeside(fill, 40)
	if l.runBeside(fill, 50, espTunnels(200e3)); l.load > 1.02 {
		t.Errorf("load = %.2f, want at most 1.02; rule changes: %+v", l.load, l.history)
	}
}

// TestRefusedLimitIsNotTightened checks that congestion under a rate limit that the cluster refuses
// does not lower that limit or contradict the stated capacity.
func TestRefusedLimitIsNotTightened(t *testing.T) {
	l := newLoopWithNeighbours(t, 1e9, true)
	var last AttackUpdate
	// The cluster refuses every signal. The rules are cleared each second, so the flood of 1.6 Gbps
	// keeps the line congested.
	l.onReport = func(r AttackUpdate) {
		l.inbox.setVerdict(r.ID, clusterVerdict{known: true})
		last = r
	}
	l.runBeside(func(l *probedLoop) { clear(l.rules) }, 60, espTunnels(200e3))
	if r := last.Result; len(r.Proposals) != 1 || r.Proposals[0].Limit < 5e8 || r.Contradiction != "" {
		t.Errorf("result = %+v, want a limit of at least 500 Mbps and no contradiction", r)
	}
}

// TestPropertyUnrelatedEventsDoNotWeakenTheDefence plays random floods twice, with and without an
// unrelated event, and checks that the line is defended about as well with the event.
func TestPropertyUnrelatedEventsDoNotWeakenTheDefence(t *testing.T) {
	// The two runs draw different samples, so a decision may come one analysis later.
	const toleratedSeconds = limitAnalysisInterval
	events := []struct {
		name    string
		disturb func(*probedLoop)
		// dropsUsual is true if the event may itself explain a drop in the baseline traffic. Bots are
		// then blamed only if probes or the stated capacity show the overload, or if the event is
		// older than the reference traffic.
		dropsUsual bool
	}{
		{name: "an attack on the link", disturb: reflectTo(attackedLink)},
		{name: "a neighbour's long export timeout", disturb: exportLongDownload},
		{name: "another full shared circuit", disturb: func(l *probedLoop) { l.send(prefix("10.3.0.9/32"), downloads()) }},
		{name: "a full transit circuit", disturb: func(l *probedLoop) { l.fillUnrelatedTransit() }, dropsUsual: true},
	}
	rounds := 12
	if testing.Short() {
		rounds = 1
	}
	for seed := range uint64(rounds * len(events)) {
		random := rand.New(rand.NewPCG(seed, 0))
		event := events[seed%uint64(len(events))]
		stated := []float64{0, 1e9, 10e9}[random.IntN(3)]
		spoofed := random.IntN(2) == 0
		probed := random.IntN(2) == 0
		flood := espTunnels(150e3 + 300e3*random.Float64())
		if spoofed {
			flood = spoofedESP(flood.PPS)
		}
		// The unrelated event begins lead seconds before the flood.
		lead := 10 + random.IntN(30)
		if event.dropsUsual && !spoofed && !probed && stated != 1e9 {
			lead += 2 * pendingTime
		}
		overloaded := func(disturb func(*probedLoop)) int {
			l := newLoopWithNeighbours(t, stated, probed)
			l.random = rand.New(rand.NewPCG(seed, 1))
			l.runBeside(disturb, lead)
			return l.runBeside(disturb, 60, flood)
		}
		alone := overloaded(func(*probedLoop) {})
		if beside := overloaded(event.disturb); beside > alone+toleratedSeconds || alone > 40 {
			t.Errorf("seed %d (stated %v, spoofed %t, probed %t, %.0f pps): %d s of overload beside %s and %d s without, want at most %d s more and at most 40 s without",
				seed, stated, spoofed, probed, flood.PPS, beside, event.name, alone, toleratedSeconds)
		}
	}
}
