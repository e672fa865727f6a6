package detect

import (
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestFormerShardKeepsDefendingMovedCustomer checks that a shard keeps a customer that has moved to
// another shard until a day has passed and the customer's attacks have ended.
func TestFormerShardKeepsDefendingMovedCustomer(t *testing.T) {
	before := learnedSimulation(t, "{}")
	attack := wantDefended(t, before.play(3, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	w := newSimulation(t, "{}")
	w.clock = before.clock
	// The state is restored into the one of two shards to which the office does not belong.
	w.shard = shard.Shard{Index: 3 - shard.Of("office", "", 2).Index, Count: 2}
	w.restore(before.snapshot())
	// watches applies the inventory again, and reports whether the shard still monitors the office.
	watches := func() bool {
		w.SetCustomers(w.partitionCustomers(customers))
		return len(w.customerStates) > 0
	}
	if !watches() || wantDefended(t, w.play(12, host, sim.ReflectionFlood()), host, sim.ReflectionFlood()).ID != attack.ID {
		t.Fatal("the former shard dropped the customer or changed the attack ID, want both kept")
	}
	// A day passes while the attack continues.
	w.observedSeconds += baselineTime
	if !watches() {
		t.Error("the former shard dropped the customer during its attack, want it kept")
	}
	w.customerStates[0].attacks = nil
	if watches() {
		t.Error("the former shard still monitors the customer after a day without a running attack, want it dropped")
	}
}

// TestMergeImportsStateOfRetiredShardOnce checks that Merge imports the baselines, attacks and
// transit victims of this shard's customers, and that a second call imports nothing.
func TestMergeImportsStateOfRetiredShardOnce(t *testing.T) {
	retired := learnedSimulation(t, "{}")
	attack := wantDefended(t, retired.play(3, host, sim.ReflectionFlood()), host, sim.ReflectionFlood())
	retired.transits = []*transit{{name: "north", victims: map[string]float64{"office": 1e9}}}
	file := filepath.Join(t.TempDir(), "baselines")
	if err := retired.Save(file); err != nil {
		t.Fatal(err)
	}
	// The receiving detector has learned other customers, among them the owner of this address.
	other := prefix("10.2.0.0/32")
	w, _ := playShard(t, shard.Shard{}, nil, 0)
	// merge imports the file as the given shard, and checks the number of imported customers.
	merge := func(as shard.Shard, want int) {
		t.Helper()
		w.shard = as
		if got, err := w.Merge(file); got != want || err != nil {
			t.Fatalf("Merge as shard %s = %d, %v; want %d, nil", as, got, err, want)
		}
	}
	// The office is imported neither by a shard to which it does not belong, nor a second time.
	merge(shard.Shard{Index: 3 - shard.Of("office", "", 2).Index, Count: 2}, 0)
	merge(shard.Shard{}, 1)
	merge(shard.Shard{}, 0)
	if got := w.savedTransits(); len(got) != 1 || got[0].Victims["office"] != 1e9 {
		t.Errorf("transits after the merge = %+v, want one with 1e9 for the victim \"office\"", got)
	}
	w.clock = retired.clock
	w.usual = sim.OfficeTraffic()
	if wantDefended(t, w.play(12, host, sim.ReflectionFlood()), host, sim.ReflectionFlood()).ID != attack.ID {
		t.Error("the attack has a new ID after the merge, want the retired shard's ID")
	}
	for target, seconds := range map[netip.Prefix]float64{host: 90, other: 45} {
		if got := w.Baseline([]netip.Prefix{target}); got.Seconds < seconds || len(got.Samples) == 0 {
			t.Errorf("the baseline of %s has %d samples over %.0f s, want some over at least %.0f s", target, len(got.Samples), got.Seconds, seconds)
		}
	}
}

// TestMergePrefersOwnAttackOverRetiredShardsAttack checks that Merge keeps an attack that this
// shard already mitigates, instead of the retired shard's attack on the same target.
func TestMergePrefersOwnAttackOverRetiredShardsAttack(t *testing.T) {
	retired := learnedSimulation(t, "{}")
	retired.play(3, host, sim.ReflectionFlood())
	file := filepath.Join(t.TempDir(), "baselines")
	if err := retired.Save(file); err != nil {
		t.Fatal(err)
	}
	w := newSimulation(t, "{}")
	own := lastRunning(t, w.play(15, host, sim.ReflectionFlood()))
	if taken, err := w.Merge(file); taken == 0 || err != nil {
		t.Fatalf("Merge() = %d, %v; want at least one customer and no error", taken, err)
	}
	if attacks := w.snapshot().Attacks; len(attacks) != 1 || !strings.HasPrefix(own.ID, attacks[0].ID) {
		t.Errorf("want only the own attack %s after the merge, got %+v", own.ID, attacks)
	}
}

// TestSuppressNewAttacksWithholdsReportsUntilExpiry checks that attacks on a deferred customer are
// not reported, even after a restart, until the deferral expires.
// A deferral lasts 20 seconds.
func TestSuppressNewAttacksWithholdsReportsUntilExpiry(t *testing.T) {
	w := newSimulation(t, "{}")
	w.SuppressNewAttacks([]string{"office"})
	wantNoReports(t, w.play(15, host, sim.ReflectionFlood()))
	saved := w.snapshot()
	w = newSimulation(t, "{}")
	w.restore(saved)
	wantNoReports(t, w.play(15, host, sim.ReflectionFlood())) // The deferral survives a restart.
	if reports := w.play(20, host, sim.ReflectionFlood()); !slices.ContainsFunc(reports, func(r AttackUpdate) bool { return !r.Ended }) {
		t.Error("got no running attack after the deferral expired, want one")
	}
}

// TestAcceptInventoryRejectsOlderStaleResponse checks that an inventory with a lower index is
// rejected if it is stale and accepted otherwise, also across restarts.
func TestAcceptInventoryRejectsOlderStaleResponse(t *testing.T) {
	w := newSimulation(t, "{}")
	for _, step := range []struct {
		index           uint64
		stale, accepted bool
	}{{9, true, true}, {8, true, false}, {3, false, true}} {
		saved := w.snapshot()
		w = newSimulation(t, "{}")
		w.restore(saved)
		accepted := w.acceptInventory(&pb.ListTargetsResponse{Index: step.index, Stale: step.stale})
		if got := w.Status().Inventory; accepted != step.accepted || (got.Index == step.index) != accepted || got.Confirmed.IsZero() != step.stale {
			t.Errorf("step %+v: accepted = %t, inventory = %+v; want the index only if accepted, and Confirmed only if not stale", step, accepted, got)
		}
	}
}
