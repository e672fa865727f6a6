package detect

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// partialView returns a detector that has learned only some streams toward a target.
func partialView(t *testing.T, target netip.Prefix, streams ...sim.Stream) *simulation {
	t.Helper()
	w := newSimulation(t, "{}")
	w.usual = nil
	wantNoReports(t, w.play(120, target, streams...))
	return w
}

// shareServices passes the first page of one detector's services to another, as the nodes do.
func shareServices(from, to *simulation) {
	page, _ := from.Services(0)
	for i := range page {
		page[i].Collector = "other"
	}
	to.Share(page)
}

// discardMatches returns the matches that the latest report of each signal asks to discard.
func discardMatches(reports []AttackUpdate) (out []flowspec.Match) {
	latest := map[string]AttackUpdate{}
	for _, r := range reports {
		latest[r.ID] = r
	}
	for _, r := range latest {
		if r.Ended || r.Result.Verdict == signature.Doubtful {
			continue
		}
		out = append(out, r.Result.Matches()...)
		for _, p := range r.Result.Proposals {
			if p.Limit == 0 {
				out = append(out, p.Matches...)
			}
		}
	}
	return out
}

// TestRulesSpareTheServicesOfOtherCollectors checks that discards spare a service that only another
// collector has learned, whether it is shared before or during the attack.
func TestRulesSpareTheServicesOfOtherCollectors(t *testing.T) {
	const tcp, udp, esp = 6, 17, 50
	mail := sim.OfficeTraffic()[0]
	sizes := sim.Values{{200, 1400}}
	vpn := sim.Stream{PPS: 6000, Protocol: udp, To: sim.Values{{51820}}, Size: sizes, Sources: 300, Flows: 300}
	tunnel := sim.Stream{PPS: 2000, Protocol: udp, From: sim.Values{{40001}}, To: sim.Values{{4500}}, Size: sizes, Sources: 1, Flows: 1}
	game := sim.Stream{PPS: 6000, Protocol: udp, To: sim.Values{{27015}}, Size: sim.Values{{60, 300}}, Sources: 300, Flows: 300}
	ssh := sim.Stream{PPS: 2000, Protocol: tcp, To: sim.Values{{2222}}, Size: sizes, Flags: sim.Values{{16}}, Sources: 30, Flows: 30}
	ipsec := sim.Stream{PPS: 6000, Protocol: esp, Size: sizes, Sources: 3, Flows: 3}
	udpFlood := sim.Stream{PPS: 500e3, Protocol: udp, Size: sizes}
	gameFlood := sim.Stream{PPS: 500e3, Protocol: udp, To: game.To, Size: sim.Values{{100, 1400}}}
	ackFlood := sim.Stream{PPS: 500e3, Protocol: tcp, Size: sizes, Flags: sim.Values{{16}}}
	for _, tc := range []struct {
		name, target   string
		service, flood sim.Stream
		stopped        float64 // the minimum share of the flood that must be discarded
	}{
		{"a VPN", "10.1.2.9/32", vpn, udpFlood, 0.95},
		{"over IPv6", "2001:db8::9/128", vpn, udpFlood, 0.95},
		{"under a carpet", "10.1.2.0/24", vpn, udpFlood, 0.95},
		{"one tunnel", "10.1.2.9/32", tunnel, udpFlood, 0.95},
		{"distinguished by length", "10.1.2.9/32", game, gameFlood, 0.75},
		{"over TCP", "10.1.2.9/32", ssh, ackFlood, 0.9},
		{"an imitation", "10.1.2.9/32", vpn, vpn.LookalikeFlood(500e3), 0},
		{"without ports", "10.1.2.9/32", ipsec, ipsec.LookalikeFlood(500e3), 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			target := prefix(tc.target)
			knowing := partialView(t, target, tc.service) // This detector never sees the flood.
			check := func(when string, reports []AttackUpdate) {
				t.Helper()
				rules := discardMatches(reports)
				lost := tc.service.MatchedShare(target, rules)
				stopped := tc.flood.MatchedShare(target, rules)
				if lost > 0.05 || stopped < tc.stopped {
					t.Errorf("services shared %s: %v match %.2f of the service and %.2f of the flood, want at most 0.05 and at least %.2f", when, rules, lost, stopped, tc.stopped)
				}
			}

			// The service is shared before the attack begins.
			early := partialView(t, target, mail)
			shareServices(knowing, early)
			check("before", early.play(6, target, mail, tc.flood))

			// The service is shared only after the first rules, which hit it, have been reported.
			late := partialView(t, target, mail)
			reports := late.play(6, target, mail, tc.flood)
			if lost := tc.service.MatchedShare(target, discardMatches(reports)); lost < 0.5 {
				t.Fatalf("invalid test setup: without shared services, %v match only %.2f of the service, want at least 0.5", discardMatches(reports), lost)
			}
			shareServices(knowing, late)
			check("during the attack", append(reports, late.play(6, target, mail, tc.flood)...))
		})
	}
}

// TestSharedServicesDoNotWeakenTheDefence checks that a flood is still discarded if another
// collector shares known services, or learns a part of the flood as a service during the attack.
func TestSharedServicesDoNotWeakenTheDefence(t *testing.T) {
	t.Run("services that both know", func(t *testing.T) {
		alone := learnedSimulation(t, "{}")
		told := learnedSimulation(t, "{}")
		shareServices(alone, told)
		want := discardMatches(alone.play(4, host, sim.ReflectionFlood(), sim.TCPResetFlood()))
		got := discardMatches(told.play(4, host, sim.ReflectionFlood(), sim.TCPResetFlood()))
		for _, flood := range []sim.Stream{sim.ReflectionFlood(), sim.TCPResetFlood()} {
			if flood.MatchedShare(host, got) < flood.MatchedShare(host, want) {
				t.Errorf("%s: with shared services, rules %v match less of the flood; want as much as %v", flood.Name, got, want)
			}
		}
	})
	t.Run("the other collector learns part of the flood", func(t *testing.T) {
		flood := sim.Stream{PPS: 500e3, Protocol: 17, To: sim.Values{{4000}}, Size: sim.Values{{900}}}
		w := learnedSimulation(t, "{}")
		shareServices(learnedSimulation(t, "{}"), w)
		reports := w.play(4, host, flood)
		shareServices(partialView(t, host, flood.LookalikeFlood(2000)), w)
		reports = append(reports, w.play(25, host, flood)...)
		if stopped := flood.MatchedShare(host, discardMatches(reports)); stopped < 0.95 {
			t.Errorf("%v match %.2f of the flood, want at least 0.95", discardMatches(reports), stopped)
		}
	})
	t.Run("it learns part of the flood in a formerly quiet zone", func(t *testing.T) {
		flood := sim.Stream{PPS: 500e3, Protocol: 17, To: sim.Values{{4000}}, Size: sim.Values{{900}}}
		elsewhere := partialView(t, prefix("10.1.3.9/32"), sim.OfficeTraffic()[0])
		w := learnedSimulation(t, "{}")
		for range 10 {
			shareServices(elsewhere, w)
			w.play(5, host)
		}
		reports := w.play(4, host, flood)
		shareServices(partialView(t, host, flood.LookalikeFlood(2000)), w)
		reports = append(reports, w.play(10, host, flood)...)
		if stopped := flood.MatchedShare(host, discardMatches(reports)); stopped < 0.95 {
			t.Errorf("%v match %.2f of the flood, want at least 0.95", discardMatches(reports), stopped)
		}
	})
}

// TestTooManySharedServicesPreventDiscardRules checks that a flood that may be legitimate is not
// discarded if there are more shared services than a derivation considers.
func TestTooManySharedServicesPreventDiscardRules(t *testing.T) {
	w := learnedSimulation(t, "{}")
	zone := ZoneServices{Collector: "other", Prefix: prefix("10.1.2.0/24")}
	for i := range maxSharedServices + 1 {
		protocol := "tcp"
		if i == maxSharedServices {
			protocol = "udp"
		}
		m, err := flowspec.ParseMatch(fmt.Sprintf("ipv4 dst %s proto %s dport %d sport 1024-65535 len 900", host, protocol, 3000+i))
		if err != nil {
			t.Fatal(err)
		}
		zone.Services = append(zone.Services, m)
	}
	w.Share([]ZoneServices{zone})
	// The flood resembles the one service that exceeds the maximum.
	likeTheLast := sim.Stream{PPS: 500e3, Protocol: 17, To: sim.Values{{3000 + maxSharedServices}}, Size: sim.Values{{900}}}
	reports := w.play(6, host, likeTheLast)
	if rules := discardMatches(reports); len(reports) == 0 || len(rules) > 0 {
		t.Errorf("got %d reports that discard %v, want at least one report and no discard", len(reports), rules)
	}
}

// TestSharedServiceIsSparedUntilItsCollectorIsDistrusted checks that a shared service survives a
// restart, and prevents a discard until Distrust names its collector.
func TestSharedServiceIsSparedUntilItsCollectorIsDistrusted(t *testing.T) {
	service, err := flowspec.ParseMatch(fmt.Sprintf("ipv4 dst %s proto udp dport 1024-65535 sport 1024-65535 len 900", host))
	if err != nil {
		t.Fatal(err)
	}
	before := learnedSimulation(t, "{}")
	before.Share([]ZoneServices{{Collector: "other", Prefix: prefix("10.1.2.0/24"), Services: []flowspec.Match{service}}})
	before.play(1, host)
	file := filepath.Join(t.TempDir(), "baselines")
	if err := before.snapshot().save(file); err != nil {
		t.Fatal(err)
	}

	w := newSimulation(t, "{}")
	restartFromFile(t, w, file)
	flood := sim.Stream{PPS: 500e3, Protocol: 17, Size: sim.Values{{900}}}
	// Distrusting an unrelated collector changes nothing.
	w.Distrust(func(collector string) bool { return collector == "a third" })
	if rules := discardMatches(w.play(6, host, flood)); len(rules) > 0 {
		t.Errorf("after a restart: discards = %v, want none", rules)
	}
	w.Distrust(func(collector string) bool { return collector == "other" })
	if share := flood.MatchedShare(host, discardMatches(w.play(20, host, flood))); share < 0.95 {
		t.Errorf("without the shared service: %.2f of the flood is discarded, want at least 0.95", share)
	}
}

// TestSharedServicesArePaginated checks that Services splits many zones into pages, and returns
// nothing beyond the last zone.
func TestSharedServicesArePaginated(t *testing.T) {
	w := learnedSimulation(t, "{}")
	// The published view is replaced by one with 200 copies of its first zone.
	v := *w.view.Load()
	one := v.zones[0]
	const zones = 200
	v.zones = nil
	for range zones {
		v.zones = append(v.zones, one)
	}
	w.view.Store(&v)
	first, next := w.Services(0)
	rest, end := w.Services(next)
	if len(first) == 0 || len(rest) == 0 || (end == 0) != (len(first)+len(rest) == zones) {
		t.Errorf("got pages of %d and %d of %d zones, then index %d; want two non-empty pages, and index 0 exactly if they hold all zones", len(first), len(rest), zones, end)
	}
	if beyond, again := w.Services(2 * zones); len(beyond) > 0 || again != 0 {
		t.Errorf("Services beyond the last zone = %d zones, index %d; want 0, 0", len(beyond), again)
	}
}
