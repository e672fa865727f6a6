package probes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	uniLink      = "192.0.2.0/31"
	providerAddr = "192.0.2.0"
	customerAddr = "192.0.2.1"
	nodeAddr     = "198.51.100.1"
)

// congest returns an event that delays the replies of address by 10 ms and loses every third
// request.
func congest(address string) func(*simulation) {
	return func(w *simulation) {
		w.host(address).delay += 10 * time.Millisecond
		w.host(address).loseEach = 3
	}
}

// lose returns an event that makes address lose every nth request, where n is each. With 1 it loses
// all requests, and with 0 none.
func lose(address string, each int) func(*simulation) {
	return func(w *simulation) { w.host(address).loseEach = each }
}

// police returns an event that limits address to one reply in 400 ms.
func police(address string) func(*simulation) {
	return func(w *simulation) { w.host(address).policer = 400 * time.Millisecond }
}

// TestProbeVerdictReflectsLinkCongestionAndFaults checks the probe result for a customer's single
// link under congestion, loss, ICMP policing, network faults and forged replies. The field always
// applies before the calibration and the field event after it. If the line cannot be measured,
// Summary must give the reason.
func TestProbeVerdictReflectsLinkCongestionAndFaults(t *testing.T) {
	nothing := func(*simulation) {}
	cut := func(w *simulation) { w.disconnected = true }
	// By default, our end is 3 hops away and the customer's end is 4. With swapped, providerAddr is
	// the farther end, and so is the customer's.
	swapped := func(w *simulation) { w.host(providerAddr).hops = 5 }
	tied := func(w *simulation) { w.host(providerAddr).hops = 4 }
	for _, tc := range []struct {
		name           string
		always, event  func(*simulation)
		want, unprobed string
	}{
		{"healthy", nothing, nothing, "clean", ""},
		{"congested", nothing, congest(customerAddr), "queue", ""},
		{"a policed line has no queue", nothing, lose(customerAddr, 2), "lossy", ""},
		{"down", nothing, lose(customerAddr, 1), "silent", ""},
		{"the customer has the first address", swapped, congest(providerAddr), "queue", ""},
		{"equal hops, first end", tied, congest(providerAddr), "queue", ""},
		{"equal hops, second end", tied, congest(customerAddr), "queue", ""},
		{"bursts are no queue", nothing, func(w *simulation) { w.host(customerAddr).burstEach = 5 }, "clean", ""},
		{"bursts do not hide a queue", func(w *simulation) { w.host(customerAddr).burstEach = 5 }, congest(customerAddr), "queue", ""},
		{"steady loss", lose(customerAddr, 10), nothing, "clean", ""},
		{"heavy steady loss", lose(customerAddr, 3), nothing, "unknown", reasonLossy},
		{"the customer polices ICMP", police(customerAddr), nothing, "clean", ""},
		{"small MTU", func(w *simulation) { w.host(customerAddr).mtu = 1280 }, congest(customerAddr), "queue", ""},
		{"the customer is silent", lose(customerAddr, 1), nothing, "unknown", reasonOneEnd},
		{"unreachable", cut, nothing, "unknown", reasonSilent},
		{"our router polices ICMP", police(providerAddr), nothing, "clean", ""},
		{"our router polices ICMP, congested", police(providerAddr), congest(customerAddr), "queue", ""},
		{"our end starts to lose requests", nothing, lose(providerAddr, 3), "unknown", ""},
		{"our end starts to reply late", nothing, func(w *simulation) { w.host(providerAddr).delay = 10 * time.Millisecond }, "unknown", ""},
		{"our end replies late at times", nothing, func(w *simulation) { w.host(providerAddr).burstEach = 5 }, "clean", ""},
		{"only tiny requests pass", func(w *simulation) { w.host(customerAddr).mtu = 500 }, nothing, "unknown", reasonLargeRequests},
		{"the path gets longer", nothing, func(w *simulation) { w.path *= 10 }, "clean", ""},
		{"the node loses its network", nothing, cut, "unknown", reasonLostBeforeLine},
		{"the node loses its network, without a control", police(providerAddr), cut, "unknown", reasonLostBeforeLine},
		{"the node loses its network, with equal hops", tied, cut, "unknown", reasonLostBeforeLine},
		{"sending fails", nothing, func(w *simulation) { w.sendErr = errors.New("no route") }, "unknown", reasonLostBeforeLine},
		{"denied socket", func(w *simulation) { w.openErr = errors.New("may not") }, nothing, "unknown", "the leader may not"},
		{"the socket is permitted later", func(w *simulation) { w.openErr = errors.New("may not") }, func(w *simulation) { w.openErr = nil }, "clean", ""},
		{"wrong token", func(w *simulation) { w.forge = func(r *Reply) { r.Token[15]++ } }, nothing, "unknown", reasonSilent},
		{"wrong source", func(w *simulation) { w.forge = func(r *Reply) { r.From = r.From.Next() } }, nothing, "unknown", reasonSilent},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newSimulation(t, customerWithLinks("uni", uniLink))
			tc.always(w)
			w.run(time.Minute)
			tc.event(w)
			w.run(12*time.Second, "uni")
			unprobed := w.reason()
			if got := w.verdict("uni", 10*time.Second); got != tc.want || unprobed != tc.unprobed {
				t.Errorf("verdict = %s, reason for no measurement = %q; want %s, %q", got, unprobed, tc.want, tc.unprobed)
			}
		})
	}
}

// TestProbeVerdictIsThatOfTheWorseLink checks that the result for a customer with two links is that
// of the worse link. A silent link counts only if both are silent, and the result is not clean
// while one of the lines is unmeasured.
func TestProbeVerdictIsThatOfTheWorseLink(t *testing.T) {
	const backup = "192.0.2.5"
	for _, tc := range []struct {
		name, second string
		events       []func(*simulation)
		want         string
	}{
		{"both answer", "192.0.2.4/30", nil, "clean"},
		{"the second is congested", "192.0.2.4/31", []func(*simulation){congest(backup)}, "queue"},
		{"the backup goes down", "192.0.2.4/31", []func(*simulation){lose(backup, 1)}, "unknown"},
		{"congested beside a silent backup", "192.0.2.4/31", []func(*simulation){lose(backup, 1), congest(customerAddr)}, "queue"},
		{"both go down", "192.0.2.4/31", []func(*simulation){lose(backup, 1), lose(customerAddr, 1)}, "silent"},
		{"the second cannot be probed", "192.0.2.8/29", nil, "unknown"},
		{"dual stack", "2001:db8::/64", nil, "clean"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newSimulation(t, customerWithLinks("uni", uniLink, tc.second))
			w.run(time.Minute)
			for _, event := range tc.events {
				event(w)
			}
			w.run(6*time.Second, "uni")
			if got := w.verdict("uni", 5*time.Second); got != tc.want {
				t.Errorf("verdict = %s, want %s", got, tc.want)
			}
		})
	}
}

// TestProbeSettingSelectsProbedAddresses checks which addresses receive echo requests for each
// value of a customer's probe setting. By default they are both ends of each routable
// point-to-point link. On a larger link, the calibration also uses an adjacent address.
func TestProbeSettingSelectsProbedAddresses(t *testing.T) {
	for probe, want := range map[string]string{
		"":            "[192.0.2.0 192.0.2.1 192.0.2.5 192.0.2.6 2001:db8::1 2001:db8::2 2001:db8::a 2001:db8::b]",
		"off":         "[]",
		"192.0.2.6":   "[192.0.2.5 192.0.2.6]",
		"192.0.2.10":  "[192.0.2.9 192.0.2.10]",
		"203.0.113.9": "[203.0.113.9]",
	} {
		c := customerWithLinks("uni", uniLink, "192.0.2.4/30", "192.0.2.8/29", "192.0.2.99/32", "2001:db8::/126", "2001:db8::a/127", "fe80::/127", "224.0.0.0/31")
		w := newSimulation(t, c)
		w.run(15 * time.Second)
		// Change the setting, and count only the requests that follow.
		changed := *c
		changed.Probe = probe
		w.hosts[netip.MustParseAddr("192.0.2.10")] = &host{hops: 4}
		w.put(&changed)
		w.run(2 * time.Second)
		clear(w.sent)
		w.run(15*time.Second, "uni", "nobody")
		if got := fmt.Sprint(slices.SortedFunc(maps.Keys(w.sent), netip.Addr.Compare)); got != want {
			t.Errorf("with probe setting %q: probed addresses = %s, want %s", probe, got, want)
		}
	}
}

// TestRuleMatchingICMPPausesProbing checks that probing of a configured probe address pauses while
// an active rule matches ICMP to that address, but not for a rule that matches only UDP.
func TestRuleMatchingICMPPausesProbing(t *testing.T) {
	for match, want := range map[string]string{"proto udp": "", "proto icmp": reasonFiltered} {
		c := customerWithLinks("uni")
		c.Official = []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}
		c.Probe = "203.0.113.9"
		w := newSimulation(t, c)
		w.hosts[netip.MustParseAddr(c.Probe)] = &host{hops: 5}
		rule, err := flowspec.ParseRule("ipv4 dst 203.0.113.0/24 " + match + " => discard")
		if err != nil {
			t.Fatal(err)
		}
		w.apply(&policy.PutMitigation{Mitigation: &record.Mitigation{
			ID: 1, Phase: record.Active, Customer: c.ID, Targets: c.Official, Rules: []flowspec.Rule{rule}, Expires: w.now.Add(time.Hour),
		}})
		w.run(15 * time.Second)
		if got := w.reason(); got != want {
			t.Errorf("with a rule for %s: reason for no measurement = %q, want %q", match, got, want)
		}
	}
}

// TestProbeLossDurationResetsWhenCongestionEnds checks the field Troubled, the duration of the
// current run of lost or late echoes. Two hours of congestion must not be learned as normal, and
// the field must be reset when the congestion ends. A lasting silence must finally be attributed to
// an ICMP filter.
func TestProbeLossDurationResetsWhenCongestionEnds(t *testing.T) {
	w := newSimulation(t, customerWithLinks("uni", uniLink))
	w.run(time.Minute)
	congest(customerAddr)(w)
	w.run(2*time.Second, "uni")
	if got := w.verdict("uni", 2*time.Second); got != "queue" {
		t.Errorf("after 2 s of congestion: verdict = %s, want queue", got)
	}
	w.run(2*time.Hour, "uni")
	if got := w.PrioritizeAndGetEchoes("uni").Troubled; got < 2*time.Hour {
		t.Errorf("after 2 h of congestion: Troubled = %s, want at least 2h", got)
	}
	*w.host(customerAddr) = host{hops: 4}
	w.run(2*time.Second, "uni")
	if got := w.PrioritizeAndGetEchoes("uni").Troubled; got != 0 {
		t.Errorf("after the congestion ended: Troubled = %s, want 0", got)
	}
	lose(customerAddr, 1)(w)
	w.run(20 * time.Minute)
	if got := w.reason(); got != reasonOneEnd {
		t.Errorf("with a new ICMP filter: reason = %q, want %q", got, reasonOneEnd)
	}
}

// TestLossOnMostLinksOfRouterIsInconclusive checks that loss on 2 of a router's 10 links is
// attributed to the customer's line, but loss on 8 of them is not.
func TestLossOnMostLinksOfRouterIsInconclusive(t *testing.T) {
	for hit, want := range map[int]string{2: "lossy", 8: "unknown"} {
		customers, ids := manyCustomers(10, 1)
		w := newSimulation(t, customers...)
		w.run(time.Minute)
		for _, c := range customers[:hit] {
			w.hosts[c.Links[0].Ends()[1]].loseEach = 2
		}
		w.run(6*time.Second, ids[0])
		if got := w.verdict(ids[0], 5*time.Second); got != want {
			t.Errorf("with loss on %d of 10 links: verdict = %s, want %s", hit, got, want)
		}
	}
}

// TestNewLeaderInheritsProbeCalibration checks that a follower answers from the leader's summaries
// until they expire. After it becomes the leader, it must reach the same verdict within 4 s,
// although its path to the link is longer.
func TestNewLeaderInheritsProbeCalibration(t *testing.T) {
	for _, tc := range []struct {
		name          string
		always, event func(*simulation)
		want          string
	}{
		{"healthy", lose(providerAddr, 0), lose(customerAddr, 0), "clean"},
		{"during an attack", lose(providerAddr, 0), congest(customerAddr), "queue"},
		{"without a control", police(providerAddr), lose(customerAddr, 0), "clean"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newSimulation(t, customerWithLinks("uni", uniLink))
			tc.always(w)
			w.run(time.Minute)
			tc.event(w)
			w.run(6*time.Second, "uni")
			follower := w.newProber(w)
			follower.ApplySnapshot(w.Snapshot())
			if signs, _ := follower.Summary("uni"); verdictOf(signs) != tc.want {
				t.Errorf("follower's Summary = %+v, want verdict %s", signs, tc.want)
			}
			// There is no leader for 20 s, and the follower's summaries expire after 15 s.
			w.leads = false
			w.run(20*time.Second, "uni")
			if _, why := follower.Summary("uni"); why.Reason != reasonNoLeader || w.requests(19*time.Second) > 0 {
				t.Errorf("without a leader: reason %q, %d requests; want %q, 0", why, w.requests(19*time.Second), reasonNoLeader)
			}
			// The follower takes over.
			w.Prober = follower
			w.leads = true
			w.path *= 5
			w.run(4*time.Second, "uni")
			if got := w.verdict("uni", 5*time.Second); got != tc.want {
				t.Errorf("new leader's verdict = %s, want %s", got, tc.want)
			}
		})
	}
}

// TestProbeRateStaysWithinBudget checks that the rate of echo requests stays within the total and
// the per-router budget, both in the background and when all customers have priority. Every
// customer must still be probed.
func TestProbeRateStaysWithinBudget(t *testing.T) {
	for _, tc := range []struct {
		name               string
		customers, routers int
		rest, wanted       int // requests a second, in the background and with priority
	}{
		{"in total", 400, 20, 200, 800},
		{"one router", 200, 1, 100, 100},
	} {
		t.Run(tc.name, func(t *testing.T) {
			customers, ids := manyCustomers(tc.customers, tc.routers)
			w := newSimulation(t, customers...)
			for range 30 {
				w.run(10 * time.Second)
				if got := w.requests(10*time.Second) / 10; got > tc.rest+1 {
					t.Fatalf("in the background: %d requests a second, want at most %d", got, tc.rest+1)
				}
			}
			w.run(10*time.Second, ids...)
			if got := w.requests(9*time.Second) / 9; got > tc.wanted*101/100 || got < tc.wanted*9/10 {
				t.Errorf("with priority for all: %d requests a second, want %d to %d", got, tc.wanted*9/10, tc.wanted*101/100)
			}
			for _, id := range ids {
				if probes := w.PrioritizeAndGetEchoes(id); probes.RecentStats(10*time.Second).Sent < 2 {
					t.Fatalf("%s got fewer than 2 probes in 10 s, want at least 2", id)
				}
			}
		})
	}
}

// TestSilentLinksDoNotBlockCalibration checks that a responding link is calibrated within two
// minutes, although 150 other links on its router never answer.
func TestSilentLinksDoNotBlockCalibration(t *testing.T) {
	customers, _ := manyCustomers(150, 1)
	w := newSimulation(t, customers...)
	clear(w.hosts)
	last := customerWithLinks("uni", uniLink)
	last.Links[0].PE = customers[0].Links[0].PE
	w.put(last)
	w.run(2 * time.Minute)
	if why := w.reason(); why != "" {
		t.Errorf("the only responding link is not probed: reason = %q, want none", why)
	}
}

// TestCalibrationUnderCongestionIsInconclusive checks that a link that is calibrated while its
// customer is congested gets the verdict unknown instead of clean. After a quiet minute, new
// congestion must be detected.
func TestCalibrationUnderCongestionIsInconclusive(t *testing.T) {
	for _, hops := range []int{3, 4} { // With 4 hops, the two ends cannot be distinguished.
		w := newSimulation(t, customerWithLinks("uni", uniLink))
		w.host(providerAddr).hops = hops
		for _, delay := range []time.Duration{40 * time.Millisecond, time.Millisecond} {
			w.host(customerAddr).delay = delay
			w.run(20*time.Second, "uni")
			if got := w.verdict("uni", 10*time.Second); got != "unknown" {
				t.Errorf("%d hops, delay %s: verdict = %s, want unknown", hops, delay, got)
			}
		}
		w.run(time.Minute)
		w.host(customerAddr).delay = 40 * time.Millisecond
		w.run(12*time.Second, "uni")
		if got := w.verdict("uni", 10*time.Second); got != "queue" {
			t.Errorf("%d hops, after a quiet minute: verdict = %s, want queue", hops, got)
		}
	}
}

// TestCalibrationsDoNotStarveCalibratedLink checks that a calibrated link still gets enough probes
// for a verdict while 149 new links on its router wait for their calibration.
func TestCalibrationsDoNotStarveCalibratedLink(t *testing.T) {
	customers, ids := manyCustomers(150, 1)
	w := newSimulation(t, customers[0])
	w.run(time.Minute)
	w.put(customers[1:]...)
	w.run(10*time.Second, ids...)
	if probes := w.PrioritizeAndGetEchoes(ids[0]); probes.RecentStats(5*time.Second).Sent < silentEchoes {
		t.Errorf("probes of the last 5 s = %+v, want at least %d sent", probes.RecentStats(5*time.Second), silentEchoes)
	}
}

type pollingDetector struct{ sets int }

func (*pollingDetector) WantsProbes() []string { return make([]string, 2*MaxPolled) }

func (d *pollingDetector) SetProbes(map[string]congestion.Probes) { d.sets++ }

// TestPollSlowsDownWhileProbesAreOff counts the polls in 9.1 s. Poll must run every 200 ms, even
// without a leader, and every 5 s if probes are disabled. Each
// poll is limited to MaxPolled customers.
func TestPollSlowsDownWhileProbesAreOff(t *testing.T) {
	for _, tc := range []struct {
		name   string
		answer *pb.PollProbesResponse
		code   codes.Code
		want   int
	}{
		{"enabled", &pb.PollProbesResponse{Enabled: true}, codes.OK, 45},
		{"no leader", nil, codes.Unavailable, 45},
		{"off", &pb.PollProbesResponse{}, codes.OK, 2},
	} {
		faketime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 9100*time.Millisecond)
			defer cancel()
			d := &pollingDetector{}
			err := Poll(ctx, d, func(_ context.Context, customers []string) (*pb.PollProbesResponse, error) {
				if len(customers) != MaxPolled {
					t.Errorf("Poll queried %d customers, want %d", len(customers), MaxPolled)
				}
				return tc.answer, status.Error(tc.code, "")
			})
			if err != nil || d.sets != tc.want {
				t.Errorf("%s: got %d polls, want %d; Poll() = %v, want nil", tc.name, d.sets, tc.want, err)
			}
		})
	}
}

// FuzzReplyToken checks that replyToken does not panic on any packet, and that a token that it
// returns occurs in the packet.
func FuzzReplyToken(f *testing.F) {
	f.Add(make([]byte, 24), false, false)
	f.Add([]byte{0x4f}, false, true)
	f.Fuzz(func(t *testing.T, packet []byte, v6, raw bool) {
		if token, ok := replyToken(packet, v6, raw); ok && !bytes.Contains(packet, token[:]) {
			t.Errorf("replyToken() = %x, want a token that occurs in the packet", token)
		}
	})
}
