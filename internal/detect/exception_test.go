package detect

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func officeInventory() *pb.ListTargetsResponse {
	return &pb.ListTargetsResponse{
		Targets: []*pb.DetectionTarget{{Customer: "office", Prefixes: []string{"10.1.0.0/20"}, CapacityBitsPerSecond: 8e8}},
	}
}

// addException stores an exception for host that expires in ten minutes.
func (w *simulation) addException(vector string, matches ...string) {
	inventory := officeInventory()
	inventory.GetTargets()[0].Exceptions = []*pb.Exception{{
		Id: "M1", Vector: vector, Targets: []string{host.String()}, Matches: matches, Expires: timestamppb.New(w.clock.Add(10 * time.Minute)),
	}}
	w.SetInventory(inventory)
}

// addExceptionFor stores an exception for the vector and the matches of the report r.
func (w *simulation) addExceptionFor(r AttackUpdate) {
	var matches []string
	for _, m := range allMatches(&r.Result) {
		matches = append(matches, m.String())
	}
	w.addException(string(r.Result.Vector), matches...)
}

// TestExceptionEndsTheAttackAndIsLearned checks that an exception ends its attack at the next tick,
// that its traffic enters the baseline, and that later rules spare that traffic.
func TestExceptionEndsTheAttackAndIsLearned(t *testing.T) {
	for name, traffic := range map[string]sim.Stream{"an unwanted shape": sim.ReflectionFlood(), "above the capacity": espTunnels(200e3)} {
		t.Run(name, func(t *testing.T) {
			w := learnedSimulation(t, "{}")
			w.addExceptionFor(lastRunning(t, w.play(12, host, traffic)))
			if reports := w.play(1, host, traffic); len(reports) != 1 || !reports[0].Ended {
				t.Fatalf("reports one tick after adding the exception = %+v, want one that ends the attack", reports)
			}
			wantNoReports(t, w.play(90, host, traffic))
			isTraffic := func(s signature.Sample) bool {
				return s.Protocol == traffic.Protocol && s.Length >= 900 && s.SrcPort != 443
			}
			if !slices.ContainsFunc(w.Baseline([]netip.Prefix{host}).Samples, isTraffic) {
				t.Error("the baseline has no sample of the excepted traffic, want it learned")
			}
			r := wantDefended(t, w.play(5, host, traffic, resetFlood()), host, resetFlood())
			if share := traffic.MatchedShare(host, allMatches(&r.Result)); share > 0 {
				t.Errorf("the rules for a new vector match %.2f of the excepted traffic, want 0", share)
			}
		})
	}
}

// TestExceptionKeepsTheOtherVectorOfAnAttack checks that an exception for one of two vectors
// removes only that vector's signature.
func TestExceptionKeepsTheOtherVectorOfAnAttack(t *testing.T) {
	w := learnedSimulation(t, "{}")
	first := lastRunning(t, w.play(5, host, sim.ReflectionFlood()))
	w.play(5, host, sim.ReflectionFlood(), resetFlood())
	w.addExceptionFor(first)
	reports := w.play(3, host, sim.ReflectionFlood(), resetFlood())
	r := wantDefended(t, reports, host, resetFlood())
	reflection := sim.ReflectionFlood()
	if anyEnded(reports) || reflection.MatchedShare(host, r.Result.Matches()) > 0 {
		t.Errorf("reports = %+v, want the attack to go on without the excepted signature", reports)
	}
}

// TestRemovingExceptionUnlearnsItsTraffic checks that a flood that was learned under an exception
// gets signatures again once the exception is removed.
func TestRemovingExceptionUnlearnsItsTraffic(t *testing.T) {
	w := learnedSimulation(t, "{}")
	flood := spoofedESP(200e3)
	w.addExceptionFor(lastRunning(t, w.play(12, host, flood)))
	w.play(60, host, flood)
	// This inventory has no exception.
	w.SetInventory(officeInventory())
	wantDefended(t, w.play(12, host, flood), host, flood)
}

// TestRemovedExceptionKeepsEarlierServices checks that removing an exception does not remove the
// baseline samples that were learned before it was added.
func TestRemovedExceptionKeepsEarlierServices(t *testing.T) {
	w := learnedSimulation(t, "{}")
	samples := func() int { return len(w.Baseline([]netip.Prefix{host}).Samples) }
	before := samples()
	w.addException("tcp_flood", "ipv4 proto tcp", "ipv4 proto udp")
	w.play(5, host)
	w.SetInventory(officeInventory())
	if after := samples(); before == 0 || after < before {
		t.Errorf("baseline samples: %d before the exception and %d after its removal, want some and no decrease", before, after)
	}
}

// TestTrafficOfExpiredExceptionStaysLearned checks that traffic that was learned under an exception
// stays in the baseline if the exception leaves the inventory only after it has expired. The
// exception lasts ten minutes.
func TestTrafficOfExpiredExceptionStaysLearned(t *testing.T) {
	w := learnedSimulation(t, "{}")
	w.addException("esp_flood", "ipv4 proto esp")
	w.play(60, host, espTunnels(20e3))
	w.clock = w.clock.Add(9 * time.Minute)
	w.play(1, host)
	w.SetInventory(officeInventory())
	if !slices.ContainsFunc(w.Baseline([]netip.Prefix{host}).Samples, func(s signature.Sample) bool { return s.Protocol == 50 }) {
		t.Error("the baseline has no ESP sample after the exception expired, want it to stay learned")
	}
}

// TestExceptionDoesNotHideOtherAttacks checks that an exception does not hide an attack on another
// host, an attack after its expiry, or an amplification attack within an excepted protocol.
func TestExceptionDoesNotHideOtherAttacks(t *testing.T) {
	t.Run("by its target", func(t *testing.T) {
		w := learnedSimulation(t, "{}")
		w.addException("chargen_amplification", "ipv4 proto udp sport 19")
		other := prefix("10.1.7.7/32")
		wantDefended(t, w.play(3, other, sim.ReflectionFlood()), other, sim.ReflectionFlood())
	})
	t.Run("by its expiry", func(t *testing.T) {
		w := learnedSimulation(t, "{}")
		w.addException("chargen_amplification", "ipv4 proto udp sport 19")
		// The exception expires after 600 s, so it covers the first 4 s of the flood, but not the
		// rest.
		w.play(595, host)
		wantNoReports(t, w.play(4, host, sim.ReflectionFlood()))
		wantDefended(t, w.play(5, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	})
	t.Run("by its vector, if it matches a whole protocol", func(t *testing.T) {
		w := learnedSimulation(t, "{}")
		w.addException("udp_flood", "ipv4 proto udp")
		wantDefended(t, w.play(3, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	})
}

// TestExceptedVerdictTriggersEarlyInventoryFetch checks that a verdict with the code Excepted
// requests an early fetch of the inventory, and marks the signal as not mitigated.
func TestExceptedVerdictTriggersEarlyInventoryFetch(t *testing.T) {
	w := learnedSimulation(t, "{}")
	r := lastRunning(t, w.play(3, host, sim.ReflectionFlood()))
	out := newSender(w.Detector, nil)
	out.recordVerdict(r, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED})
	// The channel withdrawn holds a pending request to fetch the inventory.
	if len(out.withdrawn) != 0 {
		t.Error("verdict MITIGATED triggered an inventory fetch, want none")
	}
	out.recordVerdict(r, &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_OBSERVED, Code: string(reason.Excepted)})
	if len(out.withdrawn) != 1 || w.inbox.verdictFor(r.ID).mitigated {
		t.Errorf("after an excepted verdict: %d inventory fetches pending, mitigated = %t; want 1, false", len(out.withdrawn), w.inbox.verdictFor(r.ID).mitigated)
	}
}
