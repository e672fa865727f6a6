package detect

import (
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// closedLoop simulates a customer with a line of 1 Gbps, whose downloads (300 Mbps) and web server
// react to congestion and to the detector's rules.
type closedLoop struct {
	*simulation
	rules   map[string]AttackUpdate
	history []AttackUpdate // the reports that changed the rules
	load    float64        // the line's load in the last second, as a multiple of its capacity
	// stalled reports whether the web server's connections are stalled, which cuts the traffic of
	// its visitors to a fiftieth.
	stalled func() bool
}

// downloads returns 300 Mbps of full-sized TCP segments from 500 web servers.
func downloads() sim.Stream {
	return sim.Stream{PPS: 25e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 11, Sources: 500, Flows: 900}
}

// visitors returns the acknowledgements that 500 clients send to the customer's web server.
func visitors() sim.Stream {
	return sim.Stream{PPS: 20e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{52}}, Flags: sim.Values{{16}}, Crowd: 12, Sources: 500, Flows: 900}
}

// ackFlood returns 700 kpps of spoofed packets that differ from those of visitors only in their
// length and their random sources.
func ackFlood(length int) sim.Stream {
	return sim.Stream{PPS: 700e3, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{length}}, Flags: sim.Values{{16}}}
}

// newClosedLoop returns a closedLoop that has learned its baseline traffic for 100 s. The inventory
// states the given capacity, or none if it is 0, but the line always carries 1 Gbps.
func newClosedLoop(t *testing.T, statedCapacity float64) *closedLoop {
	t.Helper()
	l := &closedLoop{simulation: newSimulation(t, "{}"), rules: map[string]AttackUpdate{}, stalled: func() bool { return false }}
	l.editCustomer(func(c *Customer) { c.Capacity = statedCapacity })
	l.run(100)
	return l
}

func (l *closedLoop) editCustomer(edit func(*Customer)) {
	c := l.customers[0]
	edit(&c)
	l.SetCustomers([]Customer{c})
}

// passingShare returns the fraction of s that the current rules let pass. All packets of s must
// have the same length.
func (l *closedLoop) passingShare(s sim.Stream) float64 {
	packet := newSample(flowOf(s.RandomPacket(l.random, host, 1)))
	share := 1.0
	for _, r := range l.rules {
		if packet.matches(r.Result.Matches()) {
			return 0
		}
		for _, p := range r.Result.Proposals {
			if packet.matches(p.Matches) {
				share = min(share, p.Limit/float64(len(p.Matches))/rateOfStream(s).Bits)
			}
		}
	}
	return share
}

func rateOfStream(s sim.Stream) signature.Rate {
	return signature.Rate{Bits: 8 * s.PPS * float64(s.Size[0][0]), Packets: s.PPS}
}

// run plays the event for the given number of seconds, and returns the highest load of the line.
func (l *closedLoop) run(seconds int, event ...sim.Stream) (peak float64) {
	for range seconds {
		l.usual = []sim.Stream{downloads(), visitors()}
		usual := rateOfStream(downloads()).Plus(rateOfStream(visitors())).WireBits() / 1e9
		l.load = usual
		for _, s := range event {
			l.load += l.passingShare(s) * rateOfStream(s).WireBits() / 1e9
		}
		peak = max(peak, l.load)
		for i := range l.usual {
			l.usual[i].PPS *= min(max(1-(l.load-1)/usual, 0.1), 1)
		}
		if l.stalled() {
			l.usual[1].PPS /= 50
		}
		for _, r := range l.play(1, host, event...) {
			if _, known := l.rules[r.ID]; r.Result.Verdict != signature.Doubtful && (!known || r.Ended || r.Revision != "") {
				l.history = append(l.history, r)
			}
			l.rules[r.ID] = r
		}
		maps.DeleteFunc(l.rules, func(_ string, r AttackUpdate) bool { return r.Ended || r.Result.Verdict == signature.Doubtful })
	}
	return peak
}

// installDiscard starts an attack with a discard rule for the match text, as if the detector had
// derived it from flood.
func (l *closedLoop) installDiscard(t *testing.T, text string, flood sim.Stream) {
	t.Helper()
	m, err := flowspec.ParseMatch("ipv4 " + text)
	if err != nil {
		t.Fatal(err)
	}
	a := newAttackState("planted", false)
	a.targets = []netip.Prefix{host}
	a.setSignatures(signature.Result{
		Verdict: signature.Separable, Confidence: signature.ConfidenceOverload, Excess: rateOfStream(flood),
		Signatures: []signature.Signature{{Match: m, Attack: rateOfStream(flood)}},
	})
	l.reassignAttack(a)
	l.run(1, flood)
	if l.passingShare(flood) > 0 {
		t.Fatal("the flood passes after installDiscard, want it discarded")
	}
}

// restart replaces the detector with a new one that has loaded its saved state.
func (l *closedLoop) restart(t *testing.T) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "baselines")
	if err := l.Save(file); err != nil {
		t.Fatal(err)
	}
	l.Detector = New(Config{Memory: 32 << 20}, l.log)
	if err := l.Load(file); err != nil {
		t.Fatal(err)
	}
}

// wantLimit plays one more second of flood, and checks that the flood is rate-limited instead of
// discarded, and that the line is 85 to 102 % full.
func (l *closedLoop) wantLimit(t *testing.T, flood sim.Stream) {
	t.Helper()
	l.run(1, flood)
	if l.passingShare(flood) == 0 || l.load > 1.02 || l.load < 0.85 {
		t.Fatalf("load = %.2f, want 0.85 to 1.02 with a rate limit instead of a discard; rule changes: %+v", l.load, l.history)
	}
}

// wantRevision checks that some rule change gives a reason that contains words.
func (l *closedLoop) wantRevision(t *testing.T, words string) {
	t.Helper()
	if !slices.ContainsFunc(l.history, func(r AttackUpdate) bool { return strings.Contains(r.Revision, words) }) {
		t.Errorf("want a revision that contains %q, got %+v", words, l.history)
	}
}

// TestWrongFirstRuleIsRevised checks that a discard that harms or may harm legitimate traffic
// becomes a rate limit, and that the line is not overloaded during the change.
func TestWrongFirstRuleIsRevised(t *testing.T) {
	// Each row holds the match of the discard, the flood, whether the web server's connections
	// stall while the flood is discarded, and words from the expected reason for the revision.
	for name, tt := range map[string]struct {
		match  string
		flood  sim.Stream
		stalls bool
		reason string
	}{
		"connections need a packet that no sample showed": {"proto tcp dport 443 len 700", ackFlood(700), true, "make no progress"},
		"connections need a full segment":                 {"proto tcp dport 443 len 1500", ackFlood(1500), false, "breaks a legitimate service"},
		"the senders may be a crowd":                      {"proto esp", espTunnels(300e3), false, "recurring flows"},
	} {
		t.Run(name, func(t *testing.T) {
			l := newClosedLoop(t, 1e9)
			l.stalled = func() bool { return tt.stalls && l.passingShare(tt.flood) == 0 }
			l.installDiscard(t, tt.match, tt.flood)
			peak := l.run(28, tt.flood)
			l.wantLimit(t, tt.flood)
			l.wantRevision(t, tt.reason)
			if peak > 1.02 {
				t.Errorf("peak load during the revision = %.2f, want at most 1.02", peak)
			}
		})
	}
}

// TestRulesAreVerifiedLateInAnAttack checks that a discard that begins to stall connections is
// still revised long after it was installed, or after a restart.
func TestRulesAreVerifiedLateInAnAttack(t *testing.T) {
	flood := ackFlood(700)
	for name, wait := range map[string]func(*testing.T, *closedLoop){
		"after eleven minutes": func(_ *testing.T, l *closedLoop) { l.run(lastingSurgeTime, flood) },
		"after a restart":      func(t *testing.T, l *closedLoop) { l.restart(t) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newClosedLoop(t, 1e9)
			l.installDiscard(t, "proto tcp dport 443 len 700", flood)
			wait(t, l)
			l.run(60, flood)
			if l.passingShare(flood) > 0 {
				t.Fatalf("a harmless discard was revised, want it kept; rule changes: %+v", l.history)
			}
			// From now on the web server's connections stall while the flood is discarded.
			l.stalled = func() bool { return l.passingShare(flood) == 0 }
			l.run(28, flood)
			l.wantRevision(t, "make no progress")
		})
	}
}

// TestTooWideRuleBecomesNarrower checks that a discard of all traffic to a web server is replaced
// by rules that stop the flood and pass its visitors.
func TestTooWideRuleBecomesNarrower(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	l.installDiscard(t, "proto tcp dport 443", ackFlood(700))
	l.run(28, ackFlood(700))
	if l.passingShare(visitors()) < 1 || l.load > 1.02 {
		t.Errorf("load = %.2f with rules %+v, want at most 1.02 with all visitors passing", l.load, l.rules)
	}
	l.wantRevision(t, "breaks a legitimate service")
}

// TestFakedStallAndPausesDoNotOverloadLine checks that an attacker who makes a discard look
// harmful, or who pauses the flood, gains no more than the line's free capacity.
func TestFakedStallAndPausesDoNotOverloadLine(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	flood := ackFlood(700)
	l.run(40, flood)
	if l.passingShare(flood) > 0 || len(l.history) != 1 {
		t.Fatalf("rule changes = %+v, want a single discard that stays", l.history)
	}
	// The attacker was also the server's main client. It now stops that traffic, and pauses the
	// flood while the rule is revised.
	l.stalled = func() bool { return true }
	l.run(25)
	l.wantLimit(t, flood)
	// The clients return, and the flood comes back twice after a pause of a minute.
	l.stalled = func() bool { return false }
	for range 2 {
		if peak := max(l.run(60), l.run(15, flood)); peak > 1.02 {
			t.Errorf("peak load after a pause = %.2f, want at most 1.02", peak)
		}
	}
	l.wantLimit(t, flood)
	if len(l.history) > 5 {
		t.Errorf("got %d rule changes, want at most 5: %+v", len(l.history), l.history)
	}
}

// TestAlternatingVectorsDoNotOverloadLine checks that the rules still protect the line when a flood
// returns to an earlier protocol, or uses both protocols at once.
func TestAlternatingVectorsDoNotOverloadLine(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	esp := espTunnels(300e3)
	gre := esp
	gre.Protocol = 47
	l.run(15, esp)
	l.run(45, gre)
	if peak := max(l.run(15, esp), l.run(5, esp, gre)); peak > 1.02 {
		t.Errorf("peak load = %.2f, want at most 1.02; rule changes: %+v", peak, l.history)
	}
}

// TestSecondShortBurstGetsRule checks that a burst of two seconds is ignored once, but gets a rule
// when it recurs 40 seconds later.
func TestSecondShortBurstGetsRule(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	flood := spoofedESP(500e3)
	l.run(2, flood)
	l.run(40)
	wantNoReports(t, l.history)
	l.run(2, flood)
	if l.passingShare(flood) > 0.2 {
		t.Error("more than a fifth of the second burst passes, want a rule that stops it")
	}
}

// TestFloodNearLineCapacityIsMitigated checks that a flood of about the line's capacity is
// mitigated, and is not mistaken for a transfer from a few networks.
func TestFloodNearLineCapacityIsMitigated(t *testing.T) {
	for name, flood := range map[string]sim.Stream{"spoofed": spoofedESP(115e3), "bots": espTunnels(125e3)} {
		l := newClosedLoop(t, 1e9)
		l.run(20, flood)
		if l.load > 1.02 || lastRunning(t, l.history).Result.Senders == signature.FewNetworks {
			t.Errorf("%s: load = %.2f, want at most 1.02 and Senders other than FewNetworks; rule changes: %+v", name, l.load, l.history)
		}
	}
}

// TestWrongStatedCapacityIsReported checks that reports point out a stated capacity that is
// missing, too high or too low, and that a flood is limited to the real capacity.
func TestWrongStatedCapacityIsReported(t *testing.T) {
	// The line carries 1 Gbps, and the flood has 3.2 Gbps.
	for name, stated := range map[string]float64{"missing": 0, "tenfold": 10e9, "double": 2e9} {
		l := newClosedLoop(t, stated)
		l.run(40, espTunnels(400e3))
		if r := lastRunning(t, l.history).Result; l.load > 1.02 || r.Contradiction != signature.CapacityTooHigh || r.NeedsOperator() {
			t.Errorf("stated capacity %s: load = %.2f, want at most 1.02 and CapacityTooHigh without review; rule changes: %+v", name, l.load, l.history)
		}
	}
	// The stated capacity is half the true one. A transfer of 600 Mbps exceeds it without harm.
	l := newClosedLoop(t, 5e8)
	transfer := espTunnels(75e3)
	transfer.Sources = 4
	if r := lastRunning(t, l.play(30, host, transfer)).Result; r.Verdict != signature.Doubtful || r.Contradiction != signature.CapacityTooLow {
		t.Errorf("stated capacity half: result = %+v, want Doubtful with CapacityTooLow", r)
	}
}

// TestLimitShrinksForAdditionalTraffic checks that a rate limit is lowered when other traffic joins
// the flood. TCP backs off for the new traffic, so the measured load alone would hide the overload.
func TestLimitShrinksForAdditionalTraffic(t *testing.T) {
	for _, pps := range []float64{25e3, 60e3} { // a fifth and half of the line
		l := newClosedLoop(t, 1e9)
		second := espTunnels(pps)
		second.Protocol = 47
		l.run(15, espTunnels(300e3))
		l.run(15, espTunnels(300e3), second)
		if l.passingShare(second) < 1 || l.load > 1.05 {
			t.Errorf("additional %v packets a second: %.2f pass at load %.2f, want all to pass at a load of at most 1.05", pps, l.passingShare(second), l.load)
		}
	}
}

// TestPortCountersCorrectTheCapacity checks that a port's speed sizes the limit if no capacity is
// stated, and that a port's load prevents a rule if the stated capacity is too low.
func TestPortCountersCorrectTheCapacity(t *testing.T) {
	// No capacity is stated, and the port reports a speed of 1 Gbps.
	l := newClosedLoop(t, 0)
	l.AddPortReading("office", l.clock, congestion.Reading{Speed: 1e9, Load: 3.2e8})
	l.run(8, espTunnels(400e3))
	l.wantLimit(t, espTunnels(400e3))

	// The stated capacity is 500 Mbps, but the port already carries 900 Mbps. Tunnels of 600 Mbps
	// fit beside the baseline traffic and must not change the rules.
	l = newClosedLoop(t, 5e8)
	l.AddPortReading("office", l.clock, congestion.Reading{Speed: 1e9, Load: 9e8})
	l.run(20, espTunnels(75e3))
	wantNoReports(t, l.history)
}

// TestRuleEndsWhenNewSettingsAllowItsTraffic checks that a rule ends at the next tick if new
// settings make its traffic harmless or trusted, and stays otherwise.
func TestRuleEndsWhenNewSettingsAllowItsTraffic(t *testing.T) {
	for name, tt := range map[string]struct {
		edit func(*Customer)
		ends bool
	}{
		"a capacity above the flood": {func(c *Customer) { c.Capacity = 10e9 }, true},
		"a capacity below the flood": {func(c *Customer) { c.Capacity = 1.2e9 }, false},
		"trusted sources":            {func(c *Customer) { c.Own.Trusted = []netip.Prefix{prefix("0.0.0.0/0")} }, true},
	} {
		l := newClosedLoop(t, 1e9)
		// The flood has 3.2 Gbps.
		l.run(10, spoofedESP(400e3))
		l.editCustomer(tt.edit)
		l.run(1, spoofedESP(400e3))
		if len(l.history) == 0 || (len(l.rules) == 0) != tt.ends {
			t.Errorf("%s: %d rules remain, want a rule that ends: %t; rule changes: %+v", name, len(l.rules), tt.ends, l.history)
		}
	}
}

// TestOverblockingRuleGetsNewMatchThenBecomesRateLimit checks the reaction to router counters which
// show that a rule drops too much. The detector first changes the match, and the second time
// replaces the discard with a rate limit.
func TestOverblockingRuleGetsNewMatchThenBecomesRateLimit(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	flood := sim.Stream{PPS: 400e3, Protocol: 17, To: sim.Values{{7777}}, Size: sim.Values{{1050}}}
	l.run(6, flood)
	for _, reason := range []string{"no longer used", "becomes a rate limit"} {
		r := lastRunning(t, l.history)
		l.inbox.setVerdict(r.ID, clusterVerdict{known: true, mitigated: true, overreaching: []string{r.Result.Matches()[0].String()}})
		l.run(3, flood)
		l.wantRevision(t, reason)
	}
	l.wantLimit(t, flood)
}

// TestServicesAreLearnedWhileAnotherExporterIsSilent checks that a new service is learned from one
// exporter while another exporter has stopped sending flows.
func TestServicesAreLearnedWhileAnotherExporterIsSilent(t *testing.T) {
	w := newSimulation(t, "{}")
	// TCP flows come from a second exporter.
	w.export = func(f *decode.Flow) {
		if f.Protocol == 6 {
			f.Exporter = router.Next()
		}
	}
	w.play(120, host)
	// The first two office streams are the TCP ones, so the second exporter falls silent. ESP
	// (protocol 50) is the new service.
	w.usual = sim.OfficeTraffic()[2:]
	w.play(60, host, espTunnels(3000))
	if !slices.ContainsFunc(w.Baseline([]netip.Prefix{host}).Samples, func(s signature.Sample) bool { return s.Protocol == 50 }) {
		t.Error("the baseline has no sample of the new ESP service, want it learned")
	}
}

// TestSlowlyReadBacklogCausesNoReport checks that a high rate of flows in the first seconds after a
// stall of the collector is not reported as an attack.
func TestSlowlyReadBacklogCausesNoReport(t *testing.T) {
	w := learnedSimulation(t, "{}")
	// The collector stalls for 40 s. Flows then arrive at 4 Gbps for 4 s, and at a tenth of that
	// afterwards.
	w.clock = w.clock.Add(40 * time.Second)
	wantNoReports(t, slices.Concat(w.play(4, host, spoofedESP(500e3)), w.play(6, host, spoofedESP(50e3))))
}

// TestLearnedSNMPResponsesAreNotDiscarded checks that SNMP responses that are part of the baseline
// are not reported, and that the rules for a reflection attack spare them.
func TestLearnedSNMPResponsesAreNotDiscarded(t *testing.T) {
	snmp := sim.Stream{PPS: 25e3, Protocol: 17, From: sim.Values{{161}}, Size: sim.Values{{90, 300}}, Crowd: 13, Sources: 40}
	w := newSimulation(t, "{}")
	wantNoReports(t, w.play(120, host, snmp))
	r := wantDefended(t, w.play(5, host, snmp, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	if lost := snmp.MatchedShare(host, r.Result.Matches()); lost > 0 {
		t.Errorf("%v matches %.2f of the SNMP responses, want 0", r.Result.Matches(), lost)
	}
}

// TestExceptionAppliesOnlyWithinItsBounds checks that excepted traffic still gets a rule if it
// exceeds the exception's rate or number of sources, or comes before the exception starts.
func TestExceptionAppliesOnlyWithinItsBounds(t *testing.T) {
	few := espTunnels(200e3)
	few.Sources = 3
	// The rates are 1.6 Gbps for 200e3 packets a second, and 3.2 Gbps for 400e3. The last two
	// columns say whether a rule is expected, and whether its report names an exceeded exception.
	for name, tt := range map[string]struct {
		bounds         Exception
		traffic        sim.Stream
		rule, exceeded bool
	}{
		"within all":      {Exception{MaxRate: signature.Rate{Bits: 2e9}, MaxSources: 6}, few, false, false},
		"too many bits":   {Exception{MaxRate: signature.Rate{Bits: 2e9}}, spoofedESP(400e3), true, true},
		"too many pps":    {Exception{MaxRate: signature.Rate{Packets: 2e5}}, spoofedESP(400e3), true, true},
		"other sources":   {Exception{MaxRate: signature.Rate{Bits: 2e9}, MaxSources: 6}, spoofedESP(200e3), true, true},
		"before its time": {Exception{Starts: time.Unix(2e9, 0)}, spoofedESP(200e3), true, false},
	} {
		l := newClosedLoop(t, 1e9)
		l.addException("esp_flood", "ipv4 proto esp")
		x := &l.customerStates[0].Exceptions[0]
		x.MaxRate = tt.bounds.MaxRate
		x.MaxSources = tt.bounds.MaxSources
		x.Starts = tt.bounds.Starts
		l.run(15, tt.traffic)
		if (len(l.rules) > 0) != tt.rule || (tt.rule && (len(lastRunning(t, l.history).Exceeded) > 0) != tt.exceeded) {
			t.Errorf("%s: rule changes = %+v, want a rule: %t, with exceeded exceptions: %t", name, l.history, tt.rule, tt.exceeded)
		}
	}
}

// TestOverloadByExemptTrafficCausesNoRuleForOtherHosts checks that DNS responses to another host
// get no rule while excepted traffic overloads the line.
func TestOverloadByExemptTrafficCausesNoRuleForOtherHosts(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.addException("esp_flood", "ipv4 proto esp")
	answers := sim.Stream{PPS: 60e3, Protocol: 17, From: sim.Values{{53}}, Size: sim.Values{{500}}}
	var reports []AttackUpdate
	for range 25 {
		w.send(prefix("10.1.7.7/32"), answers)
		reports = append(reports, w.play(1, host, espTunnels(200e3))...)
	}
	if len(reports) == 0 || slices.ContainsFunc(reports, func(r AttackUpdate) bool { return r.Result.Verdict != signature.Doubtful }) {
		t.Errorf("reports = %+v, want at least one, and all Doubtful", reports)
	}
}

// TestRevisionsSurviveARestart checks that a discard that was replaced by a rate limit does not
// return after a restart, and that the limit still fits the line.
func TestRevisionsSurviveARestart(t *testing.T) {
	l := newClosedLoop(t, 10e9)
	flood := ackFlood(700)
	// The web server's connections stall while the flood is discarded, which causes the revision.
	l.stalled = func() bool { return l.passingShare(flood) == 0 }
	l.run(40, flood)
	l.wantRevision(t, "make no progress")
	l.restart(t)
	if peak := l.run(20, flood); peak > 1.02 || l.passingShare(flood) == 0 {
		t.Errorf("after a restart: peak load = %.2f with rules %+v, want at most 1.02 and no discard", peak, l.rules)
	}
}

// TestRuleStaysWhileItsReplacementIsRefused checks that a discard stays in place until the cluster
// accepts the rate limit that replaces it.
func TestRuleStaysWhileItsReplacementIsRefused(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	l.installDiscard(t, "proto esp", espTunnels(300e3))
	for range 30 {
		// A verdict that is known but not mitigated is a refusal.
		l.inbox.setVerdict(signalID("planted", limitSignal), clusterVerdict{known: true})
		l.run(1, espTunnels(300e3))
	}
	if anyEnded(l.history) {
		t.Fatalf("rule changes = %+v, want the discard to stay while the cluster refuses the limit", l.history)
	}
	// The test stops refusing the limit, and the cluster accepts its next report.
	l.run(lifecycle.ReportInterval+1, espTunnels(300e3))
	l.wantLimit(t, espTunnels(300e3))
}

// TestOneHeavyFlowDoesNotHideSpoofedFlood checks that a spoofed flood gets a rule although one
// large, recurring flow uses the same protocol.
func TestOneHeavyFlowDoesNotHideSpoofedFlood(t *testing.T) {
	heavy := espTunnels(20e3)
	heavy.Sources = 1
	l := newClosedLoop(t, 1e9)
	l.run(20, spoofedESP(105e3), heavy)
	if len(l.rules) == 0 {
		t.Error("got no rule for the spoofed flood, want one")
	}
}

// TestCapacityBelowBaselineIsReportedAsTooLow checks that a surge is only doubtful if the normal
// traffic already exceeds the stated capacity, which is then reported as too low.
func TestCapacityBelowBaselineIsReportedAsTooLow(t *testing.T) {
	// The stated capacity is 100 Mbps, and the baseline traffic is 300 Mbps.
	l := newClosedLoop(t, 1e8)
	l.run(20)
	if r := lastRunning(t, l.play(20, host, espTunnels(50e3))).Result; r.Verdict != signature.Doubtful || r.Contradiction != signature.CapacityTooLow {
		t.Errorf("result = %+v, want Doubtful with CapacityTooLow", r)
	}
}

// TestFlashCrowdIsLimitedToFreeCapacity checks that uploads from many visitors that overload the
// line get a rate limit at the free capacity, and no discard.
func TestFlashCrowdIsLimitedToFreeCapacity(t *testing.T) {
	// The uploads have 1.7 Gbps. After 15 s the web server's other visitors stall.
	uploads := downloads()
	uploads.From = nil
	uploads.To = sim.Values{{8443}}
	uploads.Crowd = 14
	uploads.PPS = 140e3
	l := newClosedLoop(t, 1e9)
	l.run(15, uploads)
	l.stalled = func() bool { return true }
	l.run(60, uploads)
	l.wantLimit(t, uploads)
}

// TestDiscardTurnedIntoRateLimitLosesSourcePrefix checks that a discard of some sources loses its
// source prefix when it becomes a rate limit because it stalls connections.
func TestDiscardTurnedIntoRateLimitLosesSourcePrefix(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	flood := ackFlood(700)
	l.installDiscard(t, "proto tcp dport 443 len 700", flood)
	named, err := flowspec.ParseMatch("ipv4 src 20.1.0.0/16 proto tcp dport 443 len 700")
	if err != nil {
		t.Fatal(err)
	}
	a := l.newAnalysis(l.customerStates[0])
	attack := a.customer.attacks[0]
	a.demoteToRateLimit(attack, signatureSignal, []flowspec.Match{named}, stallFault)
	if got := attack.signals[limitSignal].matches; len(got) != 1 || got[0].String() != "ipv4 proto tcp dport 443 len 700" {
		t.Errorf("limit matches = %v, want only \"ipv4 proto tcp dport 443 len 700\"", got)
	}
}

// TestReferenceLoadIsCorrectAfterShortLearningTime checks the load that captureReference records
// when only a few seconds of samples are pending, as with a short learning time. The ticks are
// slightly early or late, like real ones.
func TestReferenceLoadIsCorrectAfterShortLearningTime(t *testing.T) {
	w := newSimulation(t, "learn: 15s")
	w.usual = []sim.Stream{downloads()}
	w.play(30, host)
	s := w.customerStates[0]
	for range 60 {
		w.clock = w.clock.Round(time.Second).Add(time.Duration(w.random.IntN(9)-4) * time.Millisecond)
		w.play(1, host)
		w.openAnomaly(s)
		w.observedSeconds++ // Tick advances observedSeconds before it captures the reference.
		w.captureReference(s)
		w.observedSeconds--
		if load := max(s.anomaly.reference.load.Bits, s.carriedLoad); load < 200e6 || load > 400e6 {
			t.Fatalf("reference load = %.0f Mbps, want 200 to 400 (the true load is 300)", load/1e6)
		}
		s.anomaly = nil
	}
}

// TestACKFloodWhileLearningIsMitigated checks that an ACK flood during the learning time is
// stopped, and is not taken as proof of a higher capacity.
func TestACKFloodWhileLearningIsMitigated(t *testing.T) {
	l := &closedLoop{simulation: newSimulation(t, "{}"), rules: map[string]AttackUpdate{}, stalled: func() bool { return false }}
	l.editCustomer(func(c *Customer) { c.Capacity = 1e9 })
	small := sim.Stream{PPS: 30e3, Protocol: 17, From: sim.Values{{123}}, Size: sim.Values{{468}}}
	flood := ackFlood(1400)
	flood.PPS = 2e6
	l.run(15, small)
	l.run(10, small, flood)
	if l.passingShare(flood) > 0.1 {
		t.Errorf("more than a tenth of the flood passes, want it stopped; rules: %+v", l.rules)
	}
}

// TestBaselineDropDuringHarmlessSurgeCausesNoRule checks that a drop in baseline traffic, as when a
// school lesson ends, is not attributed to a surge that the line has already carried without harm.
func TestBaselineDropDuringHarmlessSurgeCausesNoRule(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	// The surge has 600 Mbps, which just fits the line.
	surge := espTunnels(75e3)
	l.run(60, surge)
	// The downloads end, and a tenth of the visitors remain.
	l.usual = []sim.Stream{visitors()}
	l.usual[0].PPS /= 10
	reports := l.play(40, host, surge)
	if len(reports) == 0 {
		t.Fatal("got no report of the surge, want a Doubtful one")
	}
	for _, r := range reports {
		if r.Result.Verdict != signature.Doubtful {
			t.Fatalf("verdict = %s (%s), want Doubtful", r.Result.Verdict, r.Result.Explanation)
		}
	}
}

// TestFloodAfterHarmlessSurgeIsMitigated checks that a flood is limited to the real capacity, a
// tenth of the stated one, after a harmless surge and a one-second spike.
func TestFloodAfterHarmlessSurgeIsMitigated(t *testing.T) {
	l := newClosedLoop(t, 10e9)
	// The line carries 1 Gbps. The surge has 480 Mbps, the spike 24 Gbps, and the flood 1.2 Gbps.
	l.run(40, espTunnels(60e3))
	l.run(1, espTunnels(3e6))
	l.run(20, espTunnels(60e3))
	l.run(40, espTunnels(150e3))
	if l.load > 1.02 {
		t.Errorf("load = %.2f, want at most 1.02; rule changes: %+v", l.load, l.history)
	}
}

// TestUnacknowledgedTCPFloodStillNeedsReview checks that TCP traffic that the customer does not
// acknowledge and that once did harm stays marked for review by an operator after the harm ends. No
// policy may act on its signal.
func TestUnacknowledgedTCPFloodStillNeedsReview(t *testing.T) {
	l := newClosedLoop(t, 1e9)
	outbound := sim.Stream{PPS: 20e3, Protocol: 17, To: sim.Values{{9}}, Size: sim.Values{{52}}}
	// The UDP stream is reversed into outbound traffic. The detector therefore sees both
	// directions, but no acknowledgements of the flood.
	l.export = func(f *decode.Flow) {
		if f.Protocol == 17 {
			f.Source, f.Destination = f.Destination, f.Source
		}
	}
	flood := sim.Stream{PPS: 72e3, Protocol: 6, To: sim.Values{{80}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Crowd: 7, Sources: 4, Flows: 16}
	l.run(30, outbound)
	l.run(40, outbound, flood)
	if r := lastRunning(t, l.play(lifecycle.ReportInterval, host, outbound, flood)); !r.Result.Harmful {
		t.Errorf("report = %+v, want Harmful", r)
	}
	flood.PPS = 55e3 // At this rate the baseline traffic recovers.
	l.run(80, outbound, flood)
	if r := lastRunning(t, l.play(lifecycle.ReportInterval, host, outbound, flood)); !r.NeedsPerson || r.Ended || len(l.history) > 0 {
		t.Errorf("report = %+v, rule changes = %+v; want a running report that needs review, and no rules", r, l.history)
	} else if s := r.toSignal(1, true); !s.GetListOnly() || !s.GetRenewOnly() {
		t.Errorf("signal = %v, want ListOnly and RenewOnly", s)
	}
}

// TestTrafficDropNeedsTenExpectedSamples checks that the complete absence of some traffic counts as
// a drop if ten samples were expected, but not if nine were.
func TestTrafficDropNeedsTenExpectedSamples(t *testing.T) {
	download := newSample(flowOf(new(downloads()).RandomPacket(newSimulation(t, "{}").random, host, 1)))
	other := download
	other.SrcPort = 22
	for expected, want := range map[int]bool{9: false, 10: true} {
		// The baseline window is 100 times as long as the current one, which has no download.
		before := sampleWindow{slices.Repeat([]sample{download}, 100*expected), 1000}
		if got := compareWindows(before, sampleWindow{[]sample{other}, 10}, func(*sample) bool { return true }); got.fallen != want {
			t.Errorf("with none of %d expected samples: trend = %+v, want fallen = %t", expected, got, want)
		}
	}
}

// TestNewVictimWithoutRemedyDoesNotWithdrawDiscards checks that an attack keeps its discard when a
// neighbouring host gets excess traffic, and no rule is feasible for both hosts together.
func TestNewVictimWithoutRemedyDoesNotWithdrawDiscards(t *testing.T) {
	m, err := flowspec.ParseMatch("ipv4 src 0.0.0.0/1 proto tcp dport 443")
	if err != nil {
		t.Fatal(err)
	}
	l := newClosedLoop(t, 1e9)
	planted := newAttackState("planted", false)
	// Every rule has a protocol, so no new one is feasible.
	planted.bannedComponents = []flowspec.ComponentType{flowspec.IPProtocol}
	planted.targets = []netip.Prefix{host}
	planted.setRemainder(signature.Result{
		Verdict: signature.Inseparable, Excess: signature.Rate{Bits: 1e10, Packets: 1e7},
		Proposals: []signature.Proposal{{Matches: []flowspec.Match{m}}},
	})
	l.reassignAttack(planted)
	flood := visitors()
	flood.PPS = 3e6
	neighbour := netip.PrefixFrom(host.Addr().Next(), host.Bits())
	for range discardAnalysisInterval - 1 {
		l.send(neighbour, flood)
		l.run(1, flood)
	}
	if !planted.hasRules() || !slices.Equal(planted.targets, []netip.Prefix{host}) {
		t.Errorf("the attack has matches %v on %v, want %v on %v", planted.matches(), planted.targets, m, host)
	}
}
