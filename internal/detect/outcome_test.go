package detect

import (
	"context"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// espTunnels returns ESP packets of 1000 bytes in 3,000 recurring flows, which may come from real
// tunnels or from bots. A rate of 125e3 packets a second is 1 Gbps.
func espTunnels(pps float64) sim.Stream {
	return sim.Stream{PPS: pps, Protocol: 50, Size: sim.Values{{1000}}, Crowd: 5, Sources: 3000, Flows: 3000}
}

// spoofedESP returns ESP packets from random sources, so no flow recurs.
func spoofedESP(pps float64) sim.Stream {
	return sim.Stream{PPS: pps, Protocol: 50, Size: sim.Values{{1000}}}
}

// lastRunning returns the last report that does not end an attack.
func lastRunning(t *testing.T, reports []AttackUpdate) AttackUpdate {
	t.Helper()
	running := slices.DeleteFunc(slices.Clone(reports), func(r AttackUpdate) bool { return r.Ended })
	if len(running) == 0 {
		t.Fatalf("reports = %+v, want one of a running attack", reports)
	}
	return running[len(running)-1]
}

// TestHarmlessNewTrafficIsReportedUntilLearned checks that new traffic that fits the line is
// reported as doubtful, and is no longer reported once it has lasted long enough to be learned.
func TestHarmlessNewTrafficIsReportedUntilLearned(t *testing.T) {
	w := learnedSimulation(t, "{}")
	// The tunnels have 320 Mbps, and the line has 800 Mbps.
	failover := espTunnels(40e3)
	reports := w.play(60, host, failover)
	for _, r := range reports {
		if r.Result.Verdict != signature.Doubtful || failover.MatchedShare(host, r.Result.Proposals[0].Matches) < 0.95 {
			t.Fatalf("report = %+v, want Doubtful with a proposal that matches the traffic", r)
		}
	}
	if signal := lastRunning(t, reports); !signal.toSignal(1, false).GetInseparable() || !signal.toSignal(1, false).GetDoubtful() {
		t.Errorf("signal has Doubtful = %t, Inseparable = %t; want both true (older nodes know only Inseparable)",
			signal.toSignal(1, false).GetDoubtful(), signal.toSignal(1, false).GetInseparable())
	}
	if !anyEnded(w.play(lastingSurgeTime+2*lifecycle.ListedEndAfter, host, failover)) {
		t.Error("lasting doubtful traffic is still reported, want the report to end once it is learned")
	}
	wantNoReports(t, w.play(60, host, failover))
}

// TestSuspectTrafficThatEndsIsNotLearned checks that ESP traffic (protocol 50) that fits the line,
// but ends after 40 s, does not enter the baseline.
func TestSuspectTrafficThatEndsIsNotLearned(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.play(40, host, espTunnels(40e3))
	w.play(120, host)
	if slices.ContainsFunc(w.Baseline([]netip.Prefix{host}).Samples, func(s signature.Sample) bool { return s.Protocol == 50 }) {
		t.Error("the baseline has samples of a 40-second surge, want none")
	}
}

// TestFloodAtStartIsLimitedAndNeverLearned checks that a flood that is running when the detector
// starts gets a rate limit, and that the customer stays in the state Learning without a baseline.
func TestFloodAtStartIsLimitedAndNeverLearned(t *testing.T) {
	w := newSimulation(t, "learn: 20s")
	// The flood has 3.2 Gbps. The limit should be close to the line's capacity of 800 Mbps.
	flood := espTunnels(400e3)
	for _, seconds := range []int{10, 60} {
		r := lastRunning(t, w.play(seconds, host, flood))
		if len(r.Result.Proposals) != 1 || r.Result.Proposals[0].Limit < 6e8 || flood.MatchedShare(host, r.Result.Proposals[0].Matches) < 0.95 {
			t.Fatalf("after %d s of flood: result = %+v, want one rate limit of at least 600 Mbit/s that matches the flood", seconds, r.Result)
		}
	}
	if state := w.Status().Customers[0]; state.State != Learning || len(w.Baseline([]netip.Prefix{host}).Samples) > 0 {
		t.Errorf("status = %+v, want state Learning and no baseline", state)
	}
}

// TestAttackViaNewExporterIsDetected checks that a flood gets signatures within three seconds
// although all flows suddenly come from an exporter that the detector has never seen.
func TestAttackViaNewExporterIsDetected(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.export = func(f *decode.Flow) { f.Exporter = router.Next() }
	wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
}

// learnSmallCustomers lets a detector learn n small customers that share a circuit of the given
// capacity. It returns a function that plays an event to every customer and returns each customer's
// last report.
func learnSmallCustomers(t *testing.T, n int, circuit float64) func(seconds int, event ...sim.Stream) map[string]AttackUpdate {
	t.Helper()
	w := newSimulation(t, "learn: 20s")
	var all []Customer
	for i := range n {
		own := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 2, byte(i)}), 24)
		all = append(all, Customer{ID: strconv.Itoa(i), Prefixes: []netip.Prefix{own}, Capacity: 3e8, Circuit: "ring", CircuitCapacity: circuit})
	}
	w.SetCustomers(all)
	w.usual = nil
	play := func(seconds int, event ...sim.Stream) map[string]AttackUpdate {
		reports := map[string]AttackUpdate{}
		for range seconds {
			for _, c := range all {
				w.send(netip.PrefixFrom(c.Prefixes[0].Addr(), 32), append(event, sim.OfficeTraffic()[0])...)
			}
			for _, r := range w.play(1, host) {
				reports[r.Customer] = r
			}
		}
		return reports
	}
	play(30)
	return play
}

// TestWeakFloodsArePooledAcrossCustomers checks that floods below each customer's threshold get
// signatures if they are unwanted traffic, or if they are spoofed and overload a shared circuit.
func TestWeakFloodsArePooledAcrossCustomers(t *testing.T) {
	const customers = 40
	weak := sim.ReflectionFlood()
	weak.PPS = 3000 // 22 Mbps, and 1.5 samples a second
	// Each row holds the capacity of the shared circuit (0 if unknown), the traffic to each
	// customer, and the number of customers that must get a signature. The ESP traffic adds up to
	// 2.6 Gbps.
	for name, tt := range map[string]struct {
		circuit float64
		event   sim.Stream
		want    int
	}{
		"unwanted traffic to many customers":               {0, weak, customers},
		"doubtful traffic to many customers":               {0, espTunnels(8000), 0},
		"doubtful traffic on a circuit with free capacity": {10e9, espTunnels(8000), 0},
		"spoofed traffic on an overloaded circuit":         {1.6e9, spoofedESP(8000), customers},
	} {
		t.Run(name, func(t *testing.T) {
			play := learnSmallCustomers(t, customers, tt.circuit)
			defended := 0
			for _, r := range play(30, tt.event) {
				if r.Result.Verdict == signature.Separable && tt.event.MatchedShare(r.Targets[0], r.Result.Matches()) > 0.95 {
					defended++
				}
			}
			if defended != tt.want {
				t.Errorf("%d customers got a signature, want %d", defended, tt.want)
			}
		})
	}
}

// TestSignalsDoNotDependOnGOMAXPROCS checks that attacks on six customers give the same signals
// with one processor and with four.
func TestSignalsDoNotDependOnGOMAXPROCS(t *testing.T) {
	play := func(processors int) map[string]string {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(processors))
		play := learnSmallCustomers(t, 6, 0)
		out := map[string]string{}
		for customer, r := range play(4, espTunnels(200e3), sim.ReflectionFlood()) {
			out[customer] = r.toSignal(1, false).String()
		}
		return out
	}
	one := play(1)
	if diff := cmp.Diff(one, play(4)); diff != "" || len(one) != 6 {
		t.Errorf("got %d attacks, want 6; signals with 1 and 4 processors (-want +got):\n%s", len(one), diff)
	}
}

// TestMovingAttackIsWidenedToCustomerPrefix checks that an attack that moves to another host keeps
// its ID, and then targets the customer's whole prefix.
func TestMovingAttackIsWidenedToCustomerPrefix(t *testing.T) {
	w := learnedSimulation(t, "{}")
	first := wantDefended(t, w.play(8, prefix("10.1.3.3/32"), sim.ReflectionFlood()), prefix("10.1.3.3/32"), sim.ReflectionFlood())
	second := wantDefended(t, w.play(8, prefix("10.1.9.9/32"), sim.ReflectionFlood()), prefix("10.1.0.0/20"), sim.ReflectionFlood())
	if second.ID != first.ID {
		t.Errorf("attack ID changed from %s to %s with the target, want the same ID", first.ID, second.ID)
	}
}

// TestRefusedExtensionIsNoMove checks an attack whose discard cannot be extended to a neighbour,
// because it would hit a service there. That must not count toward widening the attack's targets.
func TestRefusedExtensionIsNoMove(t *testing.T) {
	w := newSimulation(t, "{}")
	game := sim.Stream{PPS: 5e3, Protocol: 17, From: sim.Values{{28015}}, Size: sim.Values{{900}}, Crowd: 6, Sources: 50, Flows: 90}
	player := prefix("10.1.2.55/32")
	w.play(120, player, game)
	flood := game.LookalikeFlood(150e3)
	playWithGame := func(seconds int) {
		for range seconds {
			w.send(player, game)
			w.play(1, host, flood)
		}
	}
	playWithGame(12)
	if !w.discards(flood) {
		t.Fatal("the flood has no discard, want one")
	}
	game.PPS = 60e3
	playWithGame(10)
	if a := w.customerStates[0].attacks[0]; a.moves != 0 {
		t.Errorf("the attack has %d moves, want none", a.moves)
	}
}

// TestDNSAnswersAreDiscardedOnlyIfTheyDoHarm checks DNS answers of normal size, whose queries are
// missing from the outbound samples or beside which the usual traffic ends. They may belong to a survey,
// so they get a discard only if they do not fit the line. That doubt does not extend to other ports.
func TestDNSAnswersAreDiscardedOnlyIfTheyDoHarm(t *testing.T) {
	for name, tt := range map[string]struct {
		capacity                              float64
		tcp, outbound, usualEnds, wantDiscard bool
	}{
		"TCP and a drop, with room":  {capacity: 10e9, tcp: true, usualEnds: true, wantDiscard: true},
		"no queries, with room":      {capacity: 10e9, outbound: true},
		"no queries, on a full line": {capacity: 1e9, outbound: true, wantDiscard: true},
		"a drop, with room":          {capacity: 10e9, usualEnds: true},
		"a drop, on a full line":     {capacity: 1e9, usualEnds: true, wantDiscard: true},
	} {
		t.Run(name, func(t *testing.T) {
			answers := sim.Stream{PPS: 290e3, Protocol: 17, From: sim.Values{{53}}, Size: sim.Values{{600, 700}}}
			if tt.tcp {
				answers = sim.Stream{PPS: answers.PPS, Protocol: 6, From: sim.Values{{25}}, Size: answers.Size, Flags: sim.Values{{16}}}
			}
			w := newSimulation(t, "{}")
			w.SetCustomers([]Customer{{ID: "office", Prefixes: customers[0].Prefixes, Capacity: tt.capacity}})
			w.usual = []sim.Stream{downloads(), visitors()}
			play := func(seconds int, event ...sim.Stream) (discarded bool) {
				for range seconds {
					for _, r := range sim.Sample(w.random, host, 2000, 1, downloads()) {
						if f := flowOf(r); tt.outbound {
							f.Source, f.Destination = f.Destination, f.Source
							f.SourcePort, f.DestinationPort = f.DestinationPort, f.SourcePort
							w.Add(w.clock, f)
						}
					}
					w.play(1, host, event...)
					discarded = discarded || w.discards(answers)
				}
				return discarded
			}
			play(100)
			if tt.usualEnds {
				w.usual[0].PPS /= 10
				w.usual[1].PPS /= 10
			}
			if got := play(30, answers); got != tt.wantDiscard {
				t.Errorf("discarded = %v, want %v", got, tt.wantDiscard)
			}
		})
	}
}

// TestCarpetBombingRulesSpareServiceOnAttackedPort checks that the rules against a carpet-bombing
// attack do not match the game traffic that the attack imitates, in the zone that receives that
// traffic.
func TestCarpetBombingRulesSpareServiceOnAttackedPort(t *testing.T) {
	w := newSimulation(t, "{}")
	game := sim.Stream{PPS: 300, Protocol: 17, From: sim.Values{{28015}}, Size: sim.Values{{900}}, Crowd: 6, Sources: 5, Flows: 9}
	player := prefix("10.1.5.5/32")
	w.play(120, player, game)
	flood := game.LookalikeFlood(30e3)
	var reports []AttackUpdate
	for range 12 {
		for i := range byte(16) {
			w.send(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 1, i}), 24), flood)
		}
		reports = append(reports, w.play(1, player, game)...)
	}
	if len(reports) == 0 {
		t.Fatal("got no report, want an attack")
	}
	for _, r := range reports {
		if anyContains(r.Targets, player.Addr()) && game.MatchedShare(player, r.Result.Matches()) > 0 {
			t.Fatalf("rules %v for %v match the game traffic, want it exempt", r.Result.Matches(), r.Targets)
		}
	}
}

// TestInventoryChangesKeepBaselinesAndAttacks checks that an attack keeps its ID, and that a new
// vector gets signatures, after the customer's prefixes or ID have changed.
func TestInventoryChangesKeepBaselinesAndAttacks(t *testing.T) {
	for name, changed := range map[string][]Customer{
		"a prefix is split": {{ID: "office", Capacity: 8e8, Prefixes: []netip.Prefix{prefix("10.1.2.0/25"), prefix("10.1.2.128/25")}}},
		"a link is added": {{
			ID: "office", Capacity: 8e8, Prefixes: []netip.Prefix{prefix("10.1.0.0/20"), prefix("10.1.2.252/30")}, Links: []netip.Prefix{prefix("10.1.2.252/30")},
		}},
		"the customer is renamed": {{ID: "agency", Capacity: 8e8, Prefixes: []netip.Prefix{prefix("10.1.0.0/20")}}},
	} {
		t.Run(name, func(t *testing.T) {
			w := learnedSimulation(t, "{}")
			flood := spoofedESP(400e3)
			before := wantDefended(t, w.play(5, host, flood), host, flood)
			w.SetCustomers(changed)
			reports := w.play(12, host, flood, resetFlood())
			after := wantDefended(t, reports, host, flood, resetFlood())
			over := slices.ContainsFunc(reports, func(r AttackUpdate) bool { return r.Ended && r.ID == before.ID })
			if over || after.ID != before.ID || after.Customer != changed[0].ID {
				t.Errorf("before: %+v\nafter: %+v\nwant the same attack ID, no end in between, and the current customer ID", before, after)
			}
		})
	}
}

// TestLinksAndInfrastructureGetSeparateReports checks that simultaneous floods to a host, its
// customer's link and the network's own addresses are reported separately.
func TestLinksAndInfrastructureGetSeparateReports(t *testing.T) {
	w := newSimulation(t, "{}")
	w.SetInventory(&pb.ListTargetsResponse{
		Infrastructure: []string{"192.0.2.0/24"},
		Targets:        []*pb.DetectionTarget{{Customer: "office", Prefixes: []string{"10.1.2.0/24"}, Links: []string{"10.1.2.252/30"}}},
	})
	w.play(120, host)
	got := map[string]string{}
	for range 4 {
		w.send(prefix("10.1.2.254/32"), sim.ReflectionFlood())
		w.send(prefix("192.0.2.7/32"), sim.ReflectionFlood())
		for _, r := range w.play(1, host, sim.ReflectionFlood()) {
			got[r.Targets[0].String()] = r.Customer
		}
	}
	want := map[string]string{"10.1.2.9/32": "office", "10.1.2.254/32": "office", "192.0.2.7/32": Infrastructure}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("customers by reported target (-want +got):\n%s", diff)
	}
}

// TestDeclaredServicesApplyToBothFamilies checks that a declared service gives one match for IPv4
// and one for IPv6, and that an invalid one is skipped.
func TestDeclaredServicesApplyToBothFamilies(t *testing.T) {
	c := customerFromProto(&pb.DetectionTarget{Services: []string{"proto udp dport 5000", "no such match"}})
	if len(c.Services) != 2 || c.Services[0].Family == c.Services[1].Family {
		t.Errorf("Services = %v, want one match for each address family", c.Services)
	}
}

// TestRuleThatMissesAttackLosesLengthCondition checks that a rule stops using the packet length
// when routers show that it misses its attack.
func TestRuleThatMissesAttackLosesLengthCondition(t *testing.T) {
	flood := sim.Stream{PPS: 400e3, Protocol: 17, To: sim.Values{{7777}}, Size: sim.Values{{1050}}}
	byLength := func(r AttackUpdate) bool {
		return slices.ContainsFunc(r.Result.Matches(), func(m flowspec.Match) bool {
			_, has := m.Component(flowspec.PacketLength)
			return has
		})
	}
	for name, contradict := range map[string]func(*simulation, AttackUpdate){
		"by counters": func(w *simulation, r AttackUpdate) {
			w.inbox.setVerdict(r.ID, clusterVerdict{known: true, mitigated: true, contradicted: true})
		},
		"by forwarding status": func(w *simulation, _ AttackUpdate) { w.export = func(f *decode.Flow) { f.Forwarded = true } },
	} {
		t.Run(name, func(t *testing.T) {
			w := learnedSimulation(t, "{}")
			first := wantDefended(t, w.play(5, host, flood), host, flood)
			contradict(w, first)
			second := wantDefended(t, w.play(lifecycle.FilterDelay+15, host, flood), host, flood)
			if !byLength(first) || byLength(second) {
				t.Errorf("matches changed from %v to %v, want the packet length only in the first", first.Result.Matches(), second.Result.Matches())
			}
		})
	}
}

// TestConsecutiveFlowsDoNotAddUpToOverload checks that flows that ran one after the other are not
// counted as concurrent. A long download is exported when it ends, together with the short ones
// that follow it.
func TestConsecutiveFlowsDoNotAddUpToOverload(t *testing.T) {
	w := learnedSimulation(t, "{}")
	transfer := sim.Stream{PPS: 60e3, Protocol: 17, To: sim.Values{{9000}}, Size: sim.Values{{1500}}, Crowd: 8, Sources: 2000, Flows: 2000}
	// The records of the long download average 800 Mbps over the past minute, and the transfer that
	// follows has 720 Mbps. Their sum would be nearly twice the line's capacity.
	for range 500 {
		f := flowOf(transfer.RandomPacket(w.random, host, 2000))
		f.Packets = 4
		f.Bytes *= 4
		f.Duration = time.Minute
		w.Add(w.clock, f)
	}
	for _, r := range w.play(50, host, transfer) {
		if r.Result.Verdict != signature.Doubtful {
			t.Fatalf("verdict = %s (%s), want Doubtful", r.Result.Verdict, r.Result.Explanation)
		}
	}
}

// TestInboxOverflowDoesNotHideSmallerAttack checks that a flood whose samples overflow the inbox is
// reported at about its true rate, and that a smaller flood to another host is reported too.
func TestInboxOverflowDoesNotHideSmallerAttack(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.inbox.capacity = 8000
	large := sim.ReflectionFlood()
	large.PPS = 100e6 // 50,000 records a second
	small := prefix("2001:db8::9/128")
	bits := map[netip.Prefix]float64{}
	for range 4 {
		w.send(host, large)
		for _, r := range w.play(1, small, sim.ReflectionFlood()) {
			bits[r.Targets[0]] = r.Result.Excess.Bits
		}
	}
	// The mean length of the flood's packets is 925 bytes.
	if got := bits[host] / (large.PPS * 925 * 8); math.Abs(got-1) > 0.25 || bits[small] == 0 {
		t.Errorf("reported rates = %v, the large flood at %.2f of its true rate; want 0.75 to 1.25, and a report of the small flood", bits, got)
	}
}

// restartFromFile replaces the detector of w with a new one that has loaded the state file.
func restartFromFile(t *testing.T, w *simulation, file string) {
	t.Helper()
	w.Detector = New(Config{Memory: 32 << 20}, w.log)
	if err := w.Load(file); err != nil {
		t.Fatal(err)
	}
	w.SetCustomers(customers)
}

// TestRestoredAttackNeedsFreshSamples checks that, until new samples confirm it, an attack from the
// state file can at most renew its existing mitigation.
func TestRestoredAttackNeedsFreshSamples(t *testing.T) {
	for name, tt := range map[string]struct{ mitigated, renews bool }{
		"mitigated":     {mitigated: true, renews: true},
		"only observed": {},
	} {
		t.Run(name, func(t *testing.T) {
			w := learnedSimulation(t, "{}")
			file := filepath.Join(t.TempDir(), "baselines")
			r := wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host)
			w.inbox.setVerdict(r.ID, clusterVerdict{known: true, mitigated: tt.mitigated})
			if err := w.Save(file); err != nil {
				t.Fatal(err)
			}
			restartFromFile(t, w, file)
			reports := w.play(15, host)
			if (len(reports) > 0) != tt.renews || slices.ContainsFunc(reports, func(r AttackUpdate) bool { return !r.RenewOnly }) {
				t.Fatalf("without samples: reports = %+v, want only renewals, and any: %t", reports, tt.renews)
			}
			if again := wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host); again.RenewOnly || again.ID != r.ID {
				t.Errorf("with samples: report = %+v, want ID %s without RenewOnly", again, r.ID)
			}
		})
	}
}

// TestLoadReadsBaselinesFromCommitDe3fddbd checks that a detector resumes from a state file that
// commit de3fddbd wrote. The file has the baseline of sim.Office and a running reflection attack.
func TestLoadReadsBaselinesFromCommitDe3fddbd(t *testing.T) {
	data, err := os.ReadFile("testdata/baselines-de3fddbd")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "baselines")
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	w := newSimulation(t, "{}")
	restartFromFile(t, w, file)
	if r := wantDefended(t, w.play(1, host), host, sim.ReflectionFlood()); !r.RenewOnly {
		t.Errorf("first report after loading the state = %+v, want RenewOnly", r)
	}
	// Without the baseline the flood would only be limited.
	wantDefended(t, w.play(5, host, spoofedESP(400e3)), host, sim.ReflectionFlood(), spoofedESP(400e3))
}

// TestStatusShowsCustomerStatesAndExporters checks the monitoring states before and after learning,
// the exporters' sample counts, and a customer's usual rate.
func TestStatusShowsCustomerStatesAndExporters(t *testing.T) {
	w := newSimulation(t, "{}")
	w.SetCustomers(append(slices.Clone(customers), Customer{ID: "idle", Prefixes: []netip.Prefix{prefix("10.9.0.0/24")}}))
	states := func() []MonitoringState {
		s := w.Status()
		return []MonitoringState{s.Customers[0].State, s.Customers[1].State}
	}
	w.play(10, host)
	if diff := cmp.Diff([]MonitoringState{Learning, Learning}, states()); diff != "" {
		t.Errorf("customer states while learning (-want +got):\n%s", diff)
	}
	// A second exporter reports only traffic to an address of no customer. The customer "idle"
	// never receives any traffic.
	w.export = func(f *decode.Flow) {
		if f.Protocol == 50 {
			f.Exporter = router.Next()
		}
	}
	w.play(100, prefix("198.51.100.1/32"), espTunnels(2000))
	if diff := cmp.Diff([]MonitoringState{Watched, Unseen}, states()); diff != "" {
		t.Errorf("customer states after learning (-want +got):\n%s", diff)
	}
	s := w.Status()
	if e := s.Exporters; len(e) != 2 || e[0].ForCustomers != e[0].Samples || e[1].ForCustomers != 0 || e[1].Samples == 0 {
		t.Errorf("Status().Exporters = %+v, want one exporter for customers and one for none", e)
	}
	// The streams of sim.OfficeTraffic add up to 17,370 packets a second.
	if usual := s.Customers[0].Usual.Packets; math.Abs(usual/17370-1) > 0.15 {
		t.Errorf("usually %.0f packets a second, want about 17,370", usual)
	}
}

// busyCluster returns a retry verdict for the attack "busy", and counts the signals of each attack.
type busyCluster struct {
	fakeCluster
	calls map[string]int
}

func (c *busyCluster) ReportOnce(_ context.Context, signals ...*pb.Signal) (verdicts []*pb.Verdict, err error) {
	for _, s := range signals {
		c.calls[s.GetAttackId()]++
		v := &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED}
		if s.GetAttackId() == "busy" {
			v = &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_RETRY, RetryAfter: durationpb.New(time.Hour)}
		}
		verdicts = append(verdicts, v)
	}
	return verdicts, nil
}

// TestRetriedSignalDoesNotDelayOtherSignals checks that a signal that the cluster asks to send
// again later does not hold back the other signals.
func TestRetriedSignalDoesNotDelayOtherSignals(t *testing.T) {
	c := &busyCluster{calls: map[string]int{}}
	s := newSender(newSimulation(t, "{}").Detector, c)
	for range 3 {
		s.enqueue([]AttackUpdate{{ID: "busy"}, {ID: "other"}})
		if err := s.send(t.Context(), s.nextBatch()); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(map[string]int{"busy": 1, "other": 3}, c.calls); diff != "" || len(s.waiting) != 1 {
		t.Errorf("%d reports are waiting, want 1; signals per attack (-want +got):\n%s", len(s.waiting), diff)
	}
}

// TestRulesEndWhenFloodBecomesHarmless checks that the discards of traffic that may be legitimate
// end when it falls to a harmless rate, and that the traffic is then doubtful.
func TestRulesEndWhenFloodBecomesHarmless(t *testing.T) {
	w := learnedSimulation(t, "{}")
	// The flood has 3.2 Gbps at first and then 160 Mbps, on a line of 800 Mbps.
	wantDefended(t, w.play(5, host, spoofedESP(400e3)), host, spoofedESP(400e3))
	reports := w.play(lifecycle.FilterDelay+lifecycle.EndAfter+20, host, spoofedESP(20e3))
	if r := lastRunning(t, reports); !anyEnded(reports) || r.Result.Verdict != signature.Doubtful {
		t.Errorf("after the flood fell to a fifth of the line: last report = %+v, want the rules ended and verdict Doubtful", r)
	}
}

// TestTightLimitIsRaisedAfterTheFlood checks that a rate limit that is low because a flood to the
// link fills the line is raised after both floods have stopped.
func TestTightLimitIsRaisedAfterTheFlood(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.SetCustomers([]Customer{{
		ID: "office", Capacity: 8e8, Prefixes: []netip.Prefix{prefix("10.1.0.0/20"), prefix("10.1.2.252/30")}, Links: []netip.Prefix{prefix("10.1.2.252/30")},
	}})
	// limit returns the last rate limit that the reports request for host.
	limit := func(reports []AttackUpdate) (bits float64) {
		for _, r := range reports {
			if r.ID == signalID(r.PartOf, limitSignal) && slices.Equal(r.Targets, []netip.Prefix{host}) {
				bits = r.Result.Proposals[0].Limit
			}
		}
		return bits
	}
	var reports []AttackUpdate
	onLink := sim.ReflectionFlood()
	onLink.PPS = 100e3 // 740 Mbps
	for range 15 {
		w.send(prefix("10.1.2.254/32"), onLink)
		reports = append(reports, w.play(1, host, sim.OfficeTraffic()[0].LookalikeFlood(900e3))...)
	}
	during := limit(reports)
	if after := limit(w.play(60, host)); during == 0 || during > 1e8 || after < 5e8 {
		t.Errorf("limit = %.0f Mbps while the link is flooded and %.0f afterwards, want above 0 up to 100, then at least 500", during/1e6, after/1e6)
	}
}

// TestHostTransferGetsNoRuleWhileLinkAddressIsFlooded checks that a transfer to a host gets no rule
// while a flood to the customer's link overloads the line.
func TestHostTransferGetsNoRuleWhileLinkAddressIsFlooded(t *testing.T) {
	w := learnedSimulation(t, "{}")
	link := prefix("10.1.2.252/30")
	w.SetCustomers([]Customer{{ID: "office", Capacity: 8e8, Prefixes: []netip.Prefix{prefix("10.1.0.0/20"), link}, Links: []netip.Prefix{link}}})
	onLink := sim.ReflectionFlood()
	// That is 960 Mbps, on a line of 800 Mbps.
	onLink.PPS = 130e3
	transfer := sim.Stream{PPS: 50e3, Protocol: 6, To: sim.Values{{873}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}}, Sources: 2, Flows: 4}
	for range 30 {
		w.send(prefix("10.1.2.254/32"), onLink)
		for _, r := range w.play(1, host, transfer) {
			if !link.Contains(r.Targets[0].Addr()) && r.Result.Verdict != signature.Doubtful {
				t.Fatalf("report = %+v, want Doubtful for targets outside the link", r)
			}
		}
	}
}

// TestWeakFloodsToScatteredHostsAddUp checks that floods to hosts in many zones are all mitigated,
// although each is too weak to get a rule alone.
func TestWeakFloodsToScatteredHostsAddUp(t *testing.T) {
	for name, tt := range map[string]struct {
		hosts int
		flood sim.Stream
	}{
		"unwanted, each below the threshold": {15, sim.Stream{PPS: 7000, Protocol: 17, From: sim.Values{{11211}}, Size: sim.Values{{1400}}}},
		"doubtful, each below the capacity":  {30, espTunnels(9000)},
	} {
		t.Run(name, func(t *testing.T) {
			w := learnedSimulation(t, "{}")
			victim := func(i int) netip.Prefix {
				return netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 1, byte(i % 16), byte(20 + i)}), 32)
			}
			stopped := map[int]bool{}
			for range 20 {
				for i := range tt.hosts {
					w.send(victim(i), tt.flood)
				}
				for _, r := range w.play(1, host) {
					for i := range tt.hosts {
						stopped[i] = stopped[i] || (anyContains(r.Targets, victim(i).Addr()) && r.Result.Verdict != signature.Doubtful)
					}
				}
			}
			for i := range tt.hosts {
				if !stopped[i] {
					t.Errorf("%s got no rule, want one for every victim", victim(i))
				}
			}
		})
	}
}

// TestSolicitedSNMPResponsesGetNoRule checks that a sudden surge of SNMP responses is at most
// doubtful, even in its first seconds, if the customer's matching requests are exported too.
func TestSolicitedSNMPResponsesGetNoRule(t *testing.T) {
	w := newSimulation(t, "{}")
	answers := sim.Stream{PPS: 900e3, Protocol: 17, From: sim.Values{{161}}, Size: sim.Values{{80}}}
	w.SetCustomers([]Customer{{ID: "office", Capacity: 10e9, PacketCapacity: 5e6, Prefixes: customers[0].Prefixes}})
	// Every inbound flow is accompanied by an outbound flow with the addresses and ports swapped.
	w.export = func(f *decode.Flow) {
		request := *f
		request.Source = f.Destination
		request.Destination = f.Source
		request.SourcePort = f.DestinationPort
		request.DestinationPort = f.SourcePort
		w.Add(w.clock, &request)
	}
	for _, r := range slices.Concat(w.play(120, host), w.play(12, host, answers)) {
		if r.Result.Verdict != signature.Doubtful {
			t.Fatalf("report = %+v, want Doubtful", r)
		}
	}
}

// TestBriefTrafficIsNotLearnedAsService checks that an attacker cannot exempt a later flood by
// first sending brief, weak traffic of the same kind to a quiet host.
func TestBriefTrafficIsNotLearnedAsService(t *testing.T) {
	w := learnedSimulation(t, "{}")
	quiet := prefix("10.1.2.77/32")
	probe := sim.Stream{PPS: 4000, Protocol: 17, To: sim.Values{{7777}}, Size: sim.Values{{900}}}
	for range 2 {
		wantNoReports(t, slices.Concat(w.play(15, quiet, probe), w.play(100, host)))
	}
	probe.PPS = 600e3
	wantDefended(t, w.play(5, quiet, probe), quiet, probe)
}

// TestReportsNeverMixAddressFamilies checks that the targets and matches of each report belong to
// one address family. It sends various floods to hosts, prefixes and links of both families while
// the inventory changes.
func TestReportsNeverMixAddressFamilies(t *testing.T) {
	links := []netip.Prefix{prefix("10.1.2.252/30"), prefix("192.0.2.8/31"), prefix("2001:db8::fc/126"), prefix("2001:db8:f::/127")}
	whole := Customer{ID: "office", Capacity: 8e8, Links: links, Prefixes: slices.Concat(customers[0].Prefixes, links)}
	split := whole
	split.Prefixes = slices.Concat([]netip.Prefix{prefix("10.1.0.0/22"), prefix("10.1.4.0/24"), prefix("2001:db8::/49")}, links)
	targets := []string{
		"10.1.2.9/32", "10.1.2.0/24", "10.1.4.7/32", "10.1.2.254/32", "192.0.2.8/31", "2001:db8::9/128", "2001:db8::/120", "2001:db8:f::1/128",
	}
	floods := []sim.Stream{sim.ReflectionFlood(), espTunnels(40e3), espTunnels(200e3), sim.OfficeTraffic()[0].LookalikeFlood(400e3)}
	w := newSimulation(t, "learn: 20s")
	w.SetCustomers([]Customer{whole})
	w.play(30, host)
	reported := map[flowspec.Family]bool{}
	for round := range 16 {
		w.SetCustomers([]Customer{[]Customer{whole, split}[w.random.IntN(2)]})
		for _, r := range w.play(3, prefix(targets[round%len(targets)]), floods[w.random.IntN(len(floods))]) {
			family := space.FamilyOf(r.Targets[0])
			reported[family] = true
			mixed := slices.ContainsFunc(r.Targets, func(p netip.Prefix) bool { return space.FamilyOf(p) != family })
			if mixed || slices.ContainsFunc(allMatches(&r.Result), func(m flowspec.Match) bool { return m.Family != family }) {
				t.Fatalf("report = %+v, want targets and matches of one address family", r)
			}
		}
	}
	if len(reported) != 2 {
		t.Errorf("reports of %v, want both families", reported)
	}
}
