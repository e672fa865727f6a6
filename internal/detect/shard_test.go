package detect

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/detect/shard"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

func TestShardsShareACampaign(t *testing.T) {
	const shards = 3
	var all []Customer
	for i := range 45 {
		own := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 2, byte(i)}), 24)
		all = append(all, Customer{ID: fmt.Sprint(i), Prefixes: []netip.Prefix{own}, Capacity: 3e8})
	}
	weak := sim.Reflection()
	weak.PPS = 3000 // 22 Mbps: no attack at one customer, and no campaign at a third of them
	defendedBy := map[string]int{}
	for index := range uint32(shards) {
		w := newWorld(t, "learn: 20s")
		w.usual = nil
		w.shard = shard.Shard{Index: index + 1, Count: shards}
		w.SetCustomers(w.ownCustomers(all))
		defended := map[string]bool{}
		for second := range 60 {
			streams := sim.Office()[:1]
			if second >= 30 {
				streams = append(streams, weak)
			}
			for _, c := range all {
				w.send(netip.PrefixFrom(c.Prefixes[0].Addr(), 32), streams...)
			}
			for _, r := range w.play(1, host) {
				defended[r.Customer] = r.Result.Verdict == signature.Separable
			}
		}
		for id, is := range defended {
			if is {
				defendedBy[id]++
			}
		}
		if e := w.Status().Exporters[0]; e.ForCustomers != e.Samples || e.Inbound != e.Samples {
			t.Errorf("shard %s does not count all samples as inbound to customers: %+v", w.shard, e)
		}
	}
	for _, c := range all {
		if n := defendedBy[c.ID]; n != 1 {
			t.Errorf("customer %s is defended by %d shards", c.ID, n)
		}
	}
}
