package detect

import (
	"bytes"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// aggregateInventory returns an inventory with two aggregates, a protected block, the customer
// "office" and the given further customers.
func aggregateInventory(more ...*pb.DetectionTarget) *pb.ListTargetsResponse {
	return &pb.ListTargetsResponse{
		Aggregates: []string{"10.0.0.0/15", "2001:db8::/32"},
		Protected:  []string{"10.0.200.0/24"},
		Targets:    append([]*pb.DetectionTarget{{Customer: "office", Prefixes: []string{"10.1.0.0/20"}}}, more...),
	}
}

// aggregateSimulation returns a simulation that has learned aggregateInventory for two minutes.
func aggregateSimulation(t *testing.T) *simulation {
	t.Helper()
	w := newSimulation(t, "{}")
	w.SetInventory(aggregateInventory())
	wantNoReports(t, w.play(120, host))
	return w
}

// sweep sends a stream to random addresses of the whole target for the given number of seconds, and
// returns the detector's reports.
func (w *simulation) sweep(seconds int, target netip.Prefix, stream sim.Stream) (reports []AttackUpdate) {
	for range seconds {
		for _, r := range sim.Sample(w.random, target, 2000, 1, stream) {
			address := target.Addr().AsSlice()
			for bit := target.Bits(); bit < 8*len(address); bit++ {
				address[bit/8] |= byte(w.random.UintN(2)) << (7 - bit%8)
			}
			r.Destination, _ = netip.AddrFromSlice(address)
			w.Add(w.clock, flowOf(r))
		}
		reports = append(reports, w.play(1, host)...)
	}
	return reports
}

// wantUnassignedAttack checks that all reports on unassigned space describe one attack, and that the
// last one is running and has the given targets.
func wantUnassignedAttack(t *testing.T, reports []AttackUpdate, want ...netip.Prefix) {
	t.Helper()
	reports = slices.DeleteFunc(reports, func(r AttackUpdate) bool { return r.Customer != Unassigned })
	if len(reports) == 0 {
		t.Fatalf("got no report on unassigned space, want an attack on %v", want)
	}
	last := reports[len(reports)-1]
	if last.Ended || !slices.Equal(last.Targets, want) {
		t.Errorf("the last report has the targets %v and Ended = %t, want a running attack on %v", last.Targets, last.Ended, want)
	}
	if i := slices.IndexFunc(reports, func(r AttackUpdate) bool { return r.ID != last.ID }); i >= 0 {
		t.Errorf("got the attacks %s and %s, want one", reports[i].ID, last.ID)
	}
}

// TestFloodOnUnassignedSpaceIsOneAttack checks that floods on a host and carpets in both address
// families are each reported as one attack, and that an aggregate needs only one zone.
func TestFloodOnUnassignedSpaceIsOneAttack(t *testing.T) {
	spoofedSYNs := sim.Stream{PPS: 5e6, Protocol: 6, To: sim.Values{{80}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}}
	for _, row := range []struct {
		name, target string
		flood        sim.Stream
	}{
		{"host", "10.0.9.9/32", sim.ReflectionFlood()},
		{"IPv4 carpet", "10.0.4.0/22", sim.ReflectionFlood()},
		{"IPv6 carpet", "2001:db8:8000::/36", sim.ReflectionFlood()},
		{"carpet of spoofed SYNs", "10.0.4.0/22", spoofedSYNs},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := aggregateSimulation(t)
			zones := len(w.zones)
			wantUnassignedAttack(t, w.sweep(8, prefix(row.target), row.flood), prefix(row.target))
			if len(w.zones) != zones+1 {
				t.Errorf("the flood added %d zones, want 1", len(w.zones)-zones)
			}
		})
	}
}

// TestScansOfUnassignedSpaceAreNotReported checks that fast scans and backscatter raise nothing, even
// while other traffic fills a transit circuit.
func TestScansOfUnassignedSpaceAreNotReported(t *testing.T) {
	for name, stream := range map[string]sim.Stream{
		"fast SYN scan":    {PPS: 3e6, Protocol: 6, To: sim.Values{{22}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}, Sources: 1},
		"distributed scan": {PPS: 500e3, Protocol: 6, To: sim.Values{{23}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}},
		"large UDP probes": {PPS: 200e3, Protocol: 17, To: sim.Values{{5060}}, Size: sim.Values{{440}}, Sources: 3},
		"backscatter":      {PPS: 300e3, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{44}}, Flags: sim.Values{{18}}, Sources: 40},
	} {
		for _, target := range []string{"10.0.0.0/17", "2001:db8::/32"} {
			t.Run(name+" of "+target, func(t *testing.T) {
				w := aggregateSimulation(t)
				w.SetTransits([]*pb.TransitLoad{{Upstream: "transit", CapacityBitsPerSecond: 100e9, BitsPerSecond: 100e9, Full: true}})
				wantNoReports(t, w.sweep(12, prefix(target), stream))
			})
		}
	}
}

// TestSmallPacketsThatFillTransitAreAFlood checks that a carpet of small packets from recurring
// sources, which looks like a scan, is reported if it fills a transit circuit.
func TestSmallPacketsThatFillTransitAreAFlood(t *testing.T) {
	w := aggregateSimulation(t)
	w.SetTransits([]*pb.TransitLoad{{Upstream: "transit", CapacityBitsPerSecond: 1e9, BitsPerSecond: 1e9, Full: true}})
	bots := sim.Stream{PPS: 1.4e6, Protocol: 6, To: sim.Values{{80}}, Size: sim.Values{{40}}, Flags: sim.Values{{2}}, Sources: 100}
	wantUnassignedAttack(t, w.sweep(8, prefix("10.0.4.0/22"), bots), prefix("10.0.4.0/22"))
}

// TestUnassignedTargetsExcludeAssignedAddresses checks that a carpet's targets leave out protected
// blocks, and a customer as soon as it is added, and that this customer starts with learning.
func TestUnassignedTargetsExcludeAssignedAddresses(t *testing.T) {
	w := aggregateSimulation(t)
	carpet := prefix("10.0.200.0/22")
	// The first /24 of the carpet is the protected block.
	wantUnassignedAttack(t, w.sweep(8, carpet, sim.ReflectionFlood()), prefix("10.0.201.0/24"), prefix("10.0.202.0/23"))

	// A new customer takes over the last two /24s.
	w.SetInventory(aggregateInventory(&pb.DetectionTarget{Customer: "new", Prefixes: []string{"10.0.202.0/23"}}))
	wantUnassignedAttack(t, w.play(1, host), prefix("10.0.201.0/24"))
	if owner, _ := w.allocations.Lookup(netip.MustParseAddr("10.0.202.1")); w.isLearned(owner) || len(owner.attacks) > 0 {
		t.Errorf("the new customer is learned or has %d attacks, want it to inherit nothing", len(owner.attacks))
	}

	// The customer's prefix grows to the whole carpet, so no unassigned target is left.
	w.SetInventory(aggregateInventory(&pb.DetectionTarget{Customer: "new", Prefixes: []string{"10.0.200.0/22"}}))
	if reports := w.play(1, host); !anyEnded(reports) {
		t.Errorf("reports after all targets were assigned = %+v, want the end of the attack", reports)
	}
}

// TestOnlyFirstShardWatchesUnassignedSpace checks that one of three shards reports a flood on
// unassigned space, and that none mistakes another shard's customer for such space.
func TestOnlyFirstShardWatchesUnassignedSpace(t *testing.T) {
	var inventory []*pb.DetectionTarget
	for i, id := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
		official := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(8 + i)}), 24)
		inventory = append(inventory, &pb.DetectionTarget{Customer: id, Prefixes: []string{official.String()}})
	}
	for _, one := range []shard.Shard{{Index: 1, Count: 3}, {Index: 2, Count: 3}, {Index: 3, Count: 3}} {
		w := newSimulation(t, "{}")
		w.shard = one
		w.SetInventory(aggregateInventory(inventory...))
		w.play(120, host)
		// The customers hold the upper half of the flooded /20, which leaves 10.0.0.0/21
		// unassigned.
		reports := w.sweep(8, prefix("10.0.0.0/20"), sim.ReflectionFlood())
		if one.Index == 1 {
			wantUnassignedAttack(t, reports, prefix("10.0.0.0/21"))
		} else if slices.ContainsFunc(reports, func(r AttackUpdate) bool { return r.Customer == Unassigned }) {
			t.Errorf("shard %d reports an attack on unassigned space, want only shard 1 to", one.Index)
		}
	}
}

// TestAttackOnUnassignedSpaceSurvivesRestart checks that a restored detector continues an attack on
// unassigned space under the same ID.
func TestAttackOnUnassignedSpaceSurvivesRestart(t *testing.T) {
	w := aggregateSimulation(t)
	carpet := prefix("10.0.4.0/22")
	reports := w.sweep(8, carpet, sim.ReflectionFlood())
	var file bytes.Buffer
	if err := w.snapshot().write(&file); err != nil {
		t.Fatal(err)
	}
	saved, err := readState(&file)
	if err != nil {
		t.Fatal(err)
	}
	restarted := newSimulation(t, "{}")
	restarted.clock = w.clock.Add(time.Second)
	restarted.restore(saved)
	restarted.SetInventory(aggregateInventory())
	after := restarted.sweep(20, carpet, sim.ReflectionFlood())
	if len(after) == 0 {
		t.Fatal("got no report after the restart, want the attack to continue")
	}
	wantUnassignedAttack(t, append(reports, after...), carpet)
}
