package detect

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// manyCustomers returns 45 customers, each with a /24 in 10.2.0.0/16 and a line of 300 Mbps.
func manyCustomers() (all []Customer) {
	for i := range 45 {
		own := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 2, byte(i)}), 24)
		all = append(all, Customer{ID: fmt.Sprint(i), Prefixes: []netip.Prefix{own}, Capacity: 3e8})
	}
	return all
}

// playShard lets shard s learn its share of manyCustomers for 30 s. It then sends each victim a
// reflection attack of pps packets a second for 25 s.
func playShard(t *testing.T, s shard.Shard, victims []Customer, pps float64) (w *simulation, reports []AttackUpdate) {
	t.Helper()
	all := manyCustomers()
	w = newSimulation(t, "learn: 20s")
	w.usual = nil
	w.shard = s
	w.SetCustomers(w.partitionCustomers(all))
	flood := sim.ReflectionFlood()
	flood.PPS = pps
	for second := range 55 {
		for _, c := range all {
			w.send(netip.PrefixFrom(c.Prefixes[0].Addr(), 32), sim.OfficeTraffic()[0])
		}
		for _, c := range victims {
			if second >= 30 {
				w.send(netip.PrefixFrom(c.Prefixes[0].Addr(), 32), flood)
			}
		}
		reports = append(reports, w.play(1, host)...)
	}
	return w, reports
}

// TestShardsDefendTheSameCustomers checks that three shards together give signatures to the same
// victims of a campaign as a single collector does.
func TestShardsDefendTheSameCustomers(t *testing.T) {
	const shards = 3
	all := manyCustomers()
	ofFirst := slices.DeleteFunc(slices.Clone(all), func(c Customer) bool { return shard.Of(c.ID, "", shards).Index != 1 })
	ofOthers := slices.DeleteFunc(slices.Clone(all), func(c Customer) bool { return shard.Of(c.ID, "", shards).Index == 1 })
	for name, row := range map[string]struct {
		victims  []Customer
		pps      float64 // below the threshold of one customer
		defended bool
	}{
		"a campaign on all":                     {all, 3000, true},
		"a campaign with one victim in shard 1": {append(ofOthers, ofFirst[0]), 4000, true},
		"too little, all of it in shard 1":      {ofFirst[:8], 5000, false},
	} {
		want := map[string]int{}
		for _, c := range row.victims {
			if row.defended {
				want[c.ID] = 1
			}
		}
		for _, count := range []uint32{1, shards} {
			// got counts the shards that give signatures to each customer, which must be at most
			// one.
			got := map[string]int{}
			for index := range count {
				w, reports := playShard(t, shard.Shard{Index: index + 1, Count: count}, row.victims, row.pps)
				defended := map[string]bool{}
				for _, r := range reports {
					defended[r.Customer] = r.Result.Verdict == signature.Separable
				}
				for id, is := range defended {
					if is {
						got[id]++
					}
				}
				if e := w.Status().Exporters[0]; e.ForCustomers != e.Samples || e.Inbound != e.Samples {
					t.Errorf("%s: shard %s: exporter = %+v, want ForCustomers and Inbound equal to Samples", name, w.shard, e)
				}
			}
			if !maps.Equal(got, want) {
				t.Errorf("%s: %d shards defend %v, want %v", name, count, got, want)
			}
		}
	}
}

// TestParallelWorkersDoNotChangeResults checks that reports and baselines are the same with one
// processor and with four.
func TestParallelWorkersDoNotChangeResults(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	play := func(processors int) (*savedState, []AttackUpdate) {
		runtime.GOMAXPROCS(processors)
		all := manyCustomers()
		w := newSimulation(t, "learn: 20s")
		w.maxSamples = 100_000 // This forces the baselines to be downsampled.
		w.usual = nil
		w.SetCustomers(all)
		busy := sim.OfficeTraffic()[0]
		busy.PPS = 2000 * 2 * samplesPerJob / float64(len(all))
		busy.Size = sim.Values{{60}}
		var reports []AttackUpdate
		for second := range 32 {
			for i, c := range all {
				target := netip.PrefixFrom(c.Prefixes[0].Addr(), 32)
				w.send(target, busy)
				if second >= 28 && i%9 == 0 {
					w.send(target, sim.ReflectionFlood())
				}
			}
			reports = append(reports, w.play(1, host)...)
		}
		return w.snapshot(), reports
	}
	wantState, wantReports := play(1)
	gotState, gotReports := play(4)
	if len(wantReports) < 5 || !reflect.DeepEqual(gotReports, wantReports) {
		t.Errorf("reports with one processor: %+v\nwith four: %+v\nwant the same, and at least 5", wantReports, gotReports)
	}
	if !reflect.DeepEqual(gotState.zones, wantState.zones) {
		t.Error("the baselines with one and four processors differ, want them equal")
	}
}

// TestTrafficResumingAfterExportGapIsNotAnAttack checks that the customers' usual unwanted traffic
// does not start a campaign when its flows resume after ten minutes without any.
func TestTrafficResumingAfterExportGapIsNotAnAttack(t *testing.T) {
	all := manyCustomers()
	usual := sim.ReflectionFlood()
	usual.PPS = 4000
	for _, s := range []shard.Shard{{}, {Index: 1, Count: 3}} {
		w := newSimulation(t, "learn: 20s")
		w.usual = nil
		w.shard = s
		w.SetCustomers(w.partitionCustomers(all))
		flows := func(seconds int) {
			for range seconds {
				for _, c := range all {
					w.send(netip.PrefixFrom(c.Prefixes[0].Addr(), 32), usual)
				}
				w.play(1, host)
			}
		}
		flows(60)
		w.play(600, host)
		flows(15)
		if w.networkCampaign.secondsLeft > 0 {
			t.Errorf("shard %s detects a campaign after the gap, want none", s)
		}
	}
}

// TestForeignNetworksExcludeOwnAddresses checks that foreignNetworks omits every /24 that contains
// addresses of this shard, which have a nil owner.
func TestForeignNetworksExcludeOwnAddresses(t *testing.T) {
	var owners bart.Table[*allocation]
	// An owner that is not nil stands for a customer of another shard.
	for text, owner := range map[string]*allocation{"10.0.0.0/16": {}, "10.0.0.0/31": nil, "10.0.4.0/22": nil, "10.0.5.0/24": {}, "10.0.6.0/25": {}} {
		owners.Insert(prefix(text), owner)
	}
	set := foreignNetworks(&owners)
	for text, want := range map[string]bool{
		"10.0.0.1": false, "10.0.1.1": true, "10.0.5.1": true, "10.0.6.200": false, "10.0.7.1": false, "10.0.255.1": true, "10.1.0.1": false, "::1": false,
	} {
		if got := set.has(netip.MustParseAddr(text)); got != want {
			t.Errorf("has(%s) = %t, want %t", text, got, want)
		}
	}
}
