package detect

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

// TestOnlyOpenConnectionsShowStarvation checks a data transfer node whose usual senders open a
// connection to a new port for each file. A large new transfer beside them must get a limit if their
// connections slow down to a tenth, but not if they have only moved on to other ports.
func TestOnlyOpenConnectionsShowStarvation(t *testing.T) {
	transfers := func(pps float64, senders uint64, firstPort int) sim.Stream {
		return sim.Stream{
			PPS: pps, Protocol: 6, From: sim.Values{{60000}}, To: sim.Values{{firstPort, firstPort + 2}},
			Size: sim.Values{{1500}}, Flags: sim.Values{{16}, {24}}, Crowd: senders, Sources: senders, Flows: 3 * senders,
		}
	}
	for name, tt := range map[string]struct {
		usualDuring sim.Stream
		wantLimit   bool
	}{
		"starved connections": {transfers(6e3, 8, 50000), true},
		"new connections":     {transfers(60e3, 8, 50100), false},
	} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 10e9}})
		w.usual = []sim.Stream{transfers(60e3, 8, 50000)}
		w.play(100, host)
		w.usual = []sim.Stream{tt.usualDuring}
		w.play(50, host, transfers(250e3, 2, 51000))
		if limited := w.customerStates[0].isRateLimited(); limited != tt.wantLimit {
			t.Errorf("%s: limited = %v, want %v", name, limited, tt.wantLimit)
		}
	}
}

// TestStarvingCrowdKeepsMostOfItsRate checks the limit for uploads that starve a few long downloads
// on a line without probes or a stated capacity. Nothing can raise that limit, so it must start close
// to their rate and fall gradually, however little is left of the downloads.
func TestStarvingCrowdKeepsMostOfItsRate(t *testing.T) {
	for _, senders := range []uint64{60, 250} {
		w := newStarvedSimulation(t)
		uploads := sim.Stream{
			PPS: 150e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}, {24}},
			Crowd: 13, Sources: senders, Flows: senders,
		}
		s := w.customerStates[0]
		var estimates []float64
		for range 60 {
			w.play(1, host, uploads)
			if s.isRateLimited() {
				estimates = slices.Compact(append(estimates, s.anomaly.search.Bits))
			}
		}
		offered := uploads.PPS * 1500 * 8
		if len(estimates) < 2 || estimates[0] < 0.8*offered || estimates[1] < estimates[0]/2 {
			t.Errorf("%d senders: estimates of the capacity = %.3g, want at least 80 %% of %.3g, and then at least half of that", senders, estimates, offered)
		}
	}
}

// TestStarvingCrowdKeepsTheMeasuredCapacity checks the limit after the capacity search has gone one
// step too far. A small crowd must keep the last capacity at which the probes were clear, whereas
// the limit for a few servers leaves headroom.
func TestStarvingCrowdKeepsTheMeasuredCapacity(t *testing.T) {
	for senders, wantHeadroom := range map[uint64]bool{3: true, 60: false} {
		w := newStarvedSimulation(t)
		uploads := sim.Stream{
			PPS: 150e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}, {24}},
			Crowd: 13, Sources: senders, Flows: senders,
		}
		s := w.customerStates[0]
		playUntil := func(goal string, reached func() bool, playSecond func()) {
			for second := 0; !reached(); second++ {
				if second == 60 {
					t.Fatalf("%d senders: no %s after 60 s", senders, goal)
				}
				playSecond()
			}
		}
		congested := func() { w.playBehindQueue(1, 20, uploads) }
		playUntil("rate limit", s.isRateLimited, congested)

		w.usual[0].PPS = downloads().PPS
		w.usual[1].PPS = 4e3
		clean := congestion.Probes{SteadyLoss: 0.01}
		for i := range 40 {
			clean.Echoes = append(clean.Echoes, congestion.Echo{Age: time.Duration(40-i) * time.Second / 4})
		}
		playUntil("raised estimate", func() bool { return s.anomaly.search.State == congestion.Raised }, func() {
			w.SetProbes(map[string]congestion.Probes{"office": clean})
			w.play(1, host, uploads)
		})
		lastClear := s.anomaly.search.LastClear

		playUntil("final estimate", func() bool { return s.anomaly.search.State == congestion.Found }, congested)
		if got := s.anomaly.search.Bits; (got < lastClear) != wantHeadroom {
			t.Errorf("%d senders: estimate = %.3g, want below the last clear capacity %.3g = %v", senders, got, lastClear, wantHeadroom)
		}
	}
}

// TestOnlyFewStarvingSendersGetALowFirstLimit checks the first limit for full-sized segments that
// starve the downloads on a line without probes or a stated capacity. For a few servers it must be
// low, because each step of the search prolongs the outage. For a possible crowd it must be high.
func TestOnlyFewStarvingSendersGetALowFirstLimit(t *testing.T) {
	smallPackets := func(pps float64, sources uint64) sim.Stream {
		return sim.Stream{PPS: pps, Protocol: 17, To: sim.Values{{3478}}, Size: sim.Values{{100}}, Crowd: 17, Sources: sources, Flows: sources}
	}
	for name, tt := range map[string]struct {
		senders uint64
		beside  sim.Stream
		wantLow bool
	}{
		"three servers":                    {3, smallPackets(100, 10), true},
		"fifteen servers":                  {15, smallPackets(100, 10), true},
		"three servers beside many calls":  {3, smallPackets(60e3, 500), true},
		"forty uploads":                    {40, smallPackets(100, 10), false},
		"a crowd with one fast member":     {250, backupStream(), false},
		"a crowd beside a few busy relays": {250, smallPackets(100e3, 2), false},
	} {
		w := newStarvedSimulation(t)
		segments := sim.Stream{
			PPS: 150e3, Protocol: 6, To: sim.Values{{8080}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}, {24}},
			Crowd: 13, Sources: tt.senders, Flows: 8 * tt.senders,
		}
		s := w.customerStates[0]
		for second := 0; second < 60 && !s.isRateLimited(); second++ {
			w.play(1, host, segments, tt.beside)
		}
		if !s.isRateLimited() {
			t.Errorf("%s: no rate limit after 60 s, want one", name)
			continue
		}
		estimate := s.anomaly.search.Bits
		if low := estimate < segments.PPS*1500*8/2; low != tt.wantLow {
			t.Errorf("%s: estimate of the capacity = %.3g, want below half of the offered rate = %v", name, estimate, tt.wantLow)
		}
	}
}

// TestStarvationBesideAFullTransitCircuit checks that a transit circuit that others fill explains
// starved connections only if it has filled up since they were last measured.
func TestStarvationBesideAFullTransitCircuit(t *testing.T) {
	for fullFor, wantLimit := range map[int]bool{0: false, 60: true} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 1e9}})
		playWithFullTransit := func(seconds int, event ...sim.Stream) {
			for range seconds {
				w.fillUnrelatedTransit()
				w.play(1, host, event...)
			}
		}
		w.usual = []sim.Stream{downloads()}
		w.usual[0].PPS = 30e3
		w.play(100, host)
		playWithFullTransit(fullFor)
		w.usual[0].PPS = 3e3
		playWithFullTransit(50, backupStream())
		if limited := w.customerStates[0].isRateLimited(); limited != wantLimit {
			t.Errorf("circuit full for %d s before: limited = %v, want %v", fullFor, limited, wantLimit)
		}
	}
}

// TestPauseOfAFewUsersIsNoStarvation checks that a backup gets no limit if the little traffic that
// the customer had before happens to end at the same time.
func TestPauseOfAFewUsersIsNoStarvation(t *testing.T) {
	browsing := downloads()
	w := newSimulation(t, "{}")
	browsing.PPS = 1500 // 18 Mbit/s
	w.usual = []sim.Stream{browsing}
	w.play(600, host)
	browsing.PPS = 10
	w.usual = []sim.Stream{browsing}
	w.play(60, host, backupStream())
	if w.customerStates[0].hasRules() {
		t.Errorf("the backup has got rules %v, want none", w.customerStates[0].attacks[0].matches())
	}
}

// TestFinishedDownloadsDoNotCountAsUsers checks that a backup gets no limit if the large downloads
// before it have finished, and the little traffic beside them pauses.
func TestFinishedDownloadsDoNotCountAsUsers(t *testing.T) {
	large := downloads()
	large.PPS = 20e3
	large.Crowd = 19
	large.Sources = 2
	large.Flows = 2
	browsing := downloads()
	browsing.Size = sim.Values{{150}}
	browsing.PPS = 8e3 // 12 Mbit/s
	w := newSimulation(t, "{}")
	w.usual = []sim.Stream{large, browsing}
	w.play(600, host)
	browsing.PPS = 10
	w.usual = []sim.Stream{browsing}
	w.play(60, host, backupStream())
	if w.customerStates[0].hasRules() {
		t.Errorf("the backup has got rules %v, want none", w.customerStates[0].attacks[0].matches())
	}
}

// TestOnlyContinuingDownloadsAreStarved checks a new transfer without the PSH flag that fits the
// assumed capacity, while web pages keep their rate. It must get a limit if the earlier downloads go
// on at a trickle, but no report if they have finished and their servers send something else.
func TestOnlyContinuingDownloadsAreStarved(t *testing.T) {
	for name, tt := range map[string]struct {
		flows     uint64
		size      sim.Values
		wantLimit bool
	}{
		"starved downloads":             {flows: 3, size: sim.Values{{1500}}, wantLimit: true},
		"pages on new connections":      {size: sim.Values{{1500}}},
		"pages on the same connections": {flows: 3, size: sim.Values{{400, 1400}}},
	} {
		pages := downloads()
		pages.PPS = 6e3
		pages.Size = sim.Values{{400, 1500}}
		large := downloads()
		large.PPS = 10e3
		large.Crowd = 19
		large.Sources = 3
		large.Flows = 3
		update := sim.Stream{PPS: 45e3, Protocol: 6, From: sim.Values{{80}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 3, Sources: 1, Flows: 1}
		w := newSimulation(t, "{}")
		w.usual = []sim.Stream{pages, large}
		w.play(100, host)
		large.PPS = 800
		large.Flows = tt.flows
		large.Size = tt.size
		w.usual[1] = large
		reports := w.play(60, prefix("10.1.2.77/32"), update)
		if limited := w.customerStates[0].isRateLimited(); limited != tt.wantLimit || (!limited && len(reports) > 0) {
			t.Errorf("%s: limited = %v after %d reports, want %v and no report without a limit", name, limited, len(reports), tt.wantLimit)
		}
	}
}

// TestSlowedDownloadsAloneAreNoStarvation checks 40 new connections beside which two downloads fall
// to a tenth. They get a limit only if the browsing of many users falls too.
func TestSlowedDownloadsAloneAreNoStarvation(t *testing.T) {
	updates := backupStream()
	updates.Sources = 5
	updates.Flows = 40
	for name, tt := range map[string]struct {
		browsingPPS, browsingLeft float64
		wantLimit                 bool
	}{
		"little browsing falls":    {browsingPPS: 1e3, browsingLeft: 0.1},
		"much browsing is unhurt":  {browsingPPS: 3e3, browsingLeft: 1},
		"much browsing also falls": {browsingPPS: 3e3, browsingLeft: 0.1, wantLimit: true},
	} {
		large := downloads()
		large.Crowd = 19
		large.Sources = 2
		large.Flows = 2
		browsing := downloads()
		browsing.PPS = tt.browsingPPS
		w := newSimulation(t, "{}")
		w.usual = []sim.Stream{large, browsing}
		w.play(100, host)
		large.PPS /= 10
		browsing.PPS *= tt.browsingLeft
		w.usual = []sim.Stream{large, browsing}
		w.play(60, host, updates)
		if limited := w.customerStates[0].isRateLimited(); limited != tt.wantLimit {
			t.Errorf("%s: limited = %v, want %v", name, limited, tt.wantLimit)
		}
	}
}

// TestEarlierUsersAreNotStarved checks that a backup gets no limit if the only download that ran
// just before it has finished, although the baseline has the traffic of many earlier users.
func TestEarlierUsersAreNotStarved(t *testing.T) {
	w := newSimulation(t, "{}")
	usual := downloads()
	usual.PPS = 3000
	w.usual = []sim.Stream{usual}
	w.play(600, host)
	w.usual[0].Sources = 1
	w.usual[0].Flows = 1
	w.play(2*pendingTime, host)
	w.usual = nil
	w.play(60, host, backupStream())
	if w.customerStates[0].hasRules() {
		t.Errorf("the backup has got rules %v, want none", w.customerStates[0].attacks[0].matches())
	}
}

// TestSilentSendersAreStarvedOnlyUnderHeavyLoss checks a transfer that fills the line while the few
// usual downloads fall silent. Behind a queue with little loss, those downloads have finished.
func TestSilentSendersAreStarvedOnlyUnderHeavyLoss(t *testing.T) {
	for lostEvery, wantLimit := range map[int]bool{40: false, 3: true} {
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: 1e9}})
		w.usual = []sim.Stream{downloads()}
		w.usual[0].Sources = 5
		w.usual[0].Flows = 5
		w.play(100, host)
		w.usual = nil
		w.playBehindQueue(60, lostEvery, backupStream())
		if limited := w.customerStates[0].isRateLimited(); limited != wantLimit {
			t.Errorf("one in %d probes lost: limited = %v, want %v", lostEvery, limited, wantLimit)
		}
	}
}

// TestSilentDownloadIsStarvedOnAnOverloadedLine checks a line on which the only large download falls
// silent, while short connections continue. Without measured loss, the download counts as starved
// only if traffic without congestion control clearly exceeds the stated capacity.
func TestSilentDownloadIsStarvedOnAnOverloadedLine(t *testing.T) {
	servers := sim.Stream{PPS: 100e3, Protocol: 17, To: sim.Values{{27015}}, Size: sim.Values{{1500}}, Crowd: 13, Sources: 15, Flows: 15}
	// Without the PSH flag, this transfer would get a limit at the same level of starvation as UDP.
	transfer := backupStream()
	transfer.PPS = servers.PPS
	transfer.Flags = sim.Values{{16}}
	amplification := sim.Stream{PPS: 1e6, Protocol: 17, From: sim.Values{{123}}, Size: sim.Values{{468}}}
	for name, tt := range map[string]struct {
		event       []sim.Stream
		capacity    float64
		cleanProbes bool
		wantLimit   bool
	}{
		"UDP clearly above the capacity":  {event: []sim.Stream{servers}, capacity: 1e9, wantLimit: true},
		"UDP slightly above the capacity": {event: []sim.Stream{servers}, capacity: 1.1e9},
		"UDP without a capacity":          {event: []sim.Stream{servers}},
		"UDP with clean probes":           {event: []sim.Stream{servers}, capacity: 1e9, cleanProbes: true},
		"UDP beside a discarded flood":    {event: []sim.Stream{servers, amplification}, capacity: 1.4e9},
		"TCP clearly above the capacity":  {event: []sim.Stream{transfer}, capacity: 1e9},
	} {
		browsing := downloads()
		browsing.PPS = 4e3
		large := downloads()
		large.Crowd = 19
		large.Sources = 1
		large.Flows = 2
		w := newSimulation(t, "{}")
		w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: tt.capacity}})
		w.usual = []sim.Stream{browsing, large}
		w.play(100, host)
		w.usual = []sim.Stream{browsing}
		var probes congestion.Probes
		for i := range 40 {
			probes.Echoes = append(probes.Echoes, congestion.Echo{Age: time.Duration(40-i) * time.Second / 4})
		}
		for range 50 {
			if tt.cleanProbes {
				w.SetProbes(map[string]congestion.Probes{"office": probes})
			}
			w.play(1, host, tt.event...)
		}
		if limited := w.customerStates[0].isRateLimited(); limited != tt.wantLimit {
			t.Errorf("%s: limited = %v, want %v", name, limited, tt.wantLimit)
		}
	}
}

// TestQueueDoesNotTurnAPauseIntoStarvation checks that a backup that fills the line gets no limit if
// the little traffic of a few users ends at the same time, and the probes show hardly any loss.
func TestQueueDoesNotTurnAPauseIntoStarvation(t *testing.T) {
	w := newSimulation(t, "{}")
	w.usual = []sim.Stream{downloads()}
	w.usual[0].Size = sim.Values{{150}}
	w.usual[0].PPS = 12e3 // 18 Mbit/s
	w.play(600, host)
	w.usual[0].PPS = 10
	w.playBehindQueue(60, 40, backupStream())
	if w.customerStates[0].hasRules() {
		t.Errorf("the backup has got rules %v, want none", w.customerStates[0].attacks[0].matches())
	}
}

// newStarvedSimulation returns a simulation of a customer without probes or a stated capacity, whose
// two long downloads and browsing have been learned and now slow down to a trickle.
func newStarvedSimulation(t *testing.T) *simulation {
	t.Helper()
	w := newSimulation(t, "{}")
	w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes}})
	w.usual = []sim.Stream{downloads(), downloads()}
	w.usual[0].Crowd = 19
	w.usual[0].Sources = 2
	w.usual[0].Flows = 2
	w.usual[1].PPS = 4e3 // 48 Mbit/s
	w.play(100, host)
	w.usual[0].PPS = 100
	w.usual[1].PPS = 100
	return w
}

// playBehindQueue plays an event while all probes are late, and one in lostEvery of them is lost.
func (w *simulation) playBehindQueue(seconds, lostEvery int, event sim.Stream) {
	probes := congestion.Probes{SteadyLoss: 0.01}
	for i := range 40 {
		age := time.Duration(40-i) * time.Second / 4
		probes.Echoes = append(probes.Echoes, congestion.Echo{Age: age, Lost: i%lostEvery == 0, Late: true})
	}
	for range seconds {
		w.SetProbes(map[string]congestion.Probes{"office": probes})
		w.play(1, host, event)
	}
}

// backupStream returns a transfer of 1 Gbit/s from a single sender.
func backupStream() sim.Stream {
	return sim.Stream{
		PPS: 80e3, Protocol: 6, To: sim.Values{{22}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}, {24}},
		Crowd: 3, Sources: 1, Flows: 2,
	}
}
