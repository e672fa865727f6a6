package decide_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// carpetDocs returns baseDocs plus the customer net-d, which owns 100.64.0.0/22.
func carpetDocs() []inventory.Document {
	return append(baseDocs(), &inventory.Customer{ID: "net-d", Name: "Network D", Official: pfxs("100.64.0.0/22")})
}

// randomHosts returns n distinct addresses of the /22 that starts at base, in random order.
func randomHosts(r *rand.Rand, base string, n int) []netip.Prefix {
	a := netip.MustParseAddr(base).As4()
	var out []netip.Prefix
	for _, i := range r.Perm(1024)[:n] {
		out = append(out, netip.PrefixFrom(netip.AddrFrom4([4]byte{a[0], a[1], a[2] + byte(i>>8), byte(i)}), 32))
	}
	return out
}

// TestCarpetBombingIsAggregated checks that a signal with hundreds of targets in one /22 produces
// at most four rules, and that the verdict reports the unattacked addresses that they cover.
func TestCarpetBombingIsAggregated(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{1000, 1024, 300} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			w := newWorld(t, carpetDocs()...)
			d := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorCarpetBombing, randomHosts(r, "100.64.0.0", n)))
			m := d.Mitigations[0]
			if len(m.Rules) > 4 {
				t.Errorf("attack on %d hosts: the mitigation has %d rules, want at most 4", n, len(m.Rules))
			}
			expectEqual(t, "pieces", pfxs("100.64.0.0/22"), m.Cut.Pieces)
			if addresses, share := m.Collateral(); n < 1024 && (addresses != float64(1024-n) || share != addresses/1024) {
				t.Errorf("Collateral() = %v, %v, want %d, %v", addresses, share, 1024-n, float64(1024-n)/1024)
			}
			if n < 1024 {
				expectText(t, d.Verdict.Reason, fmt.Sprintf("aggregated: %d reported addresses became 100.64.0.0/22; %d official addresses", n, 1024-n))
			}
		})
	}
}

// TestSeparateHostAttacksAreAggregated checks that 1,000 attacks on single hosts of a /22 are
// aggregated into at most four rules, which keep all attacks as causes and end with them.
func TestSeparateHostAttacksAreAggregated(t *testing.T) {
	w := newWorld(t, carpetDocs()...)
	hosts := randomHosts(rand.New(rand.NewPCG(2, 2)), "100.64.0.0", 1000)
	for i, h := range hosts {
		d := w.decide(signal(fmt.Sprint("h", i), 1, attack.VectorCarpetBombing, []netip.Prefix{h}))
		if d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged {
			t.Fatalf("host %d: reason = %v, want verdict Mitigated or Merged", i, d.Verdict.Reason)
		}
	}
	rules, causes := 0, 0
	for m := range w.s.Active() {
		rules += len(m.Rules)
		causes += len(m.Causes) + m.MoreCauses
		for _, p := range m.Cut.Pieces {
			if !pfx("100.64.0.0/22").Contains(p.Addr()) || p.Bits() < 22 {
				t.Errorf("M%d has destination %s, want one inside 100.64.0.0/22", m.ID, p)
			}
		}
	}
	if rules > 4 || causes != len(hosts) {
		t.Errorf("%d rules for %d causes, want at most 4 for %d", rules, causes, len(hosts))
	}
	for i := range hosts {
		w.must(record.Ended, reason.AttackOver, end(fmt.Sprint("h", i), 2))
	}
	if n := w.s.ActiveCount(); n != 0 {
		t.Errorf("after all attacks ended: %d active mitigations, want 0", n)
	}
}

// TestAggregationStopsBelowApprovalThreshold checks that hosts that can be mitigated immediately
// are not aggregated into a prefix that would need approval.
func TestAggregationStopsBelowApprovalThreshold(t *testing.T) {
	// A mitigation needs approval if its addresses, weighted by its action, exceed 200.
	few := inventory.DefaultSafeguards()
	few.ApprovalAddresses = 200
	w := newWorld(t, append(baseDocsWithout(nil, few), &inventory.Customer{ID: "net-d", Name: "Network D", Official: pfxs("100.64.0.0/22")})...)
	hosts := randomHosts(rand.New(rand.NewPCG(2, 2)), "100.64.0.0", 400)
	for i, h := range hosts {
		d := w.decide(signal(fmt.Sprint("h", i), 1, attack.VectorCarpetBombing, []netip.Prefix{h}))
		if d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged {
			t.Fatalf("host %d: reason = %v, want verdict Mitigated or Merged", i, d.Verdict.Reason)
		}
	}
	for m := range w.s.Active() {
		for _, p := range m.Cut.Pieces {
			if p.Bits() < 25 { // a /24 exceeds the threshold of 200 even with an action of weight 1
				t.Errorf("M%d has destination %s without approval, want /25 or longer", m.ID, p)
			}
		}
	}
	if n := w.s.PendingCount(); n != 0 {
		t.Errorf("PendingCount() = %d, want 0", n)
	}
}

// TestCarpetBombingMitigationNarrowsToFewerTargets checks that a report with fewer targets narrows
// the mitigation, but only after a minute and only if it covers less than half of the addresses.
func TestCarpetBombingMitigationNarrowsToFewerTargets(t *testing.T) {
	w := newWorld(t, carpetDocs()...)
	hosts := randomHosts(rand.New(rand.NewPCG(3, 3)), "100.64.0.0", 1000)
	in := func(p string) []netip.Prefix {
		return slices.DeleteFunc(slices.Clone(hosts), func(h netip.Prefix) bool { return !pfx(p).Contains(h.Addr()) })
	}
	bomb := func(seq uint64, targets []netip.Prefix) *decide.SignalRequest {
		return signal("a", seq, attack.VectorCarpetBombing, targets)
	}
	w.must(record.Mitigated, reason.Mitigated, bomb(1, hosts))
	w.must(record.Merged, reason.Repetition, bomb(2, in("100.64.1.0/24"))) // too early
	w.now = w.now.Add(time.Minute)
	// This report still covers half of the addresses, so the mitigation does not narrow.
	w.must(record.Merged, reason.Repetition, bomb(3, in("100.64.2.0/23")))
	d := w.must(record.Mitigated, reason.Mitigated, bomb(4, slices.Concat(in("100.64.1.0/25"), in("100.64.3.0/25"))))
	expectEqual(t, "pieces", pfxs("100.64.1.0/25", "100.64.3.0/25"), d.Mitigations[0].Cut.Pieces)
	if m := w.mitigation(1); m.Phase != record.Over || m.End != record.EndSuperseded {
		t.Errorf("M1: phase = %s, End = %v, want Over and EndSuperseded", phaseName(m.Phase), m.End)
	}
}

// TestCollateralIsCountedInAddressesNotPrefixes checks that the verdict counts the reported targets
// in addresses, even if a few prefixes could express them.
func TestCollateralIsCountedInAddressesNotPrefixes(t *testing.T) {
	w := newWorld(t, carpetDocs()...)
	var hosts []netip.Prefix
	for i := range 48 {
		hosts = append(hosts, netip.PrefixFrom(netip.AddrFrom4([4]byte{100, 64, 0, byte(i)}), 32))
	}
	d := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorCarpetBombing, hosts))
	expectText(t, d.Verdict.Reason, "aggregated: 48 reported addresses became 100.64.0.0/26; 16 official addresses that were not reported are acted on as well (25.0 %)")
	if a, share := d.Mitigations[0].Collateral(); a != 16 || share != 0.25 {
		t.Errorf("Collateral() = %g, %g, want 16, 0.25", a, share)
	}
}

// TestTargetsAreAggregatedToFitLimits checks that nearby targets are aggregated if they would
// exceed the limit on destinations or a router's limit on rules.
func TestTargetsAreAggregatedToFitLimits(t *testing.T) {
	// Sixty hosts exceed the default limit of 32 destinations per mitigation.
	w := newWorld(t, carpetDocs()...)
	d := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorUDPFlood, randomHosts(rand.New(rand.NewPCG(4, 4)), "100.64.0.0", 60)))
	m := d.Mitigations[0]
	if n := len(m.Cut.Pieces); n > 32 || n < 8 || m.Cut.Rounded {
		t.Errorf("got %d destinations with Rounded = %v, want 8 to 32 and false", n, m.Cut.Rounded)
	}
	expectText(t, d.Verdict.Reason, "aggregated: 60 reported addresses became")

	// Twenty hosts exceed the routers' limit, which is 80 % of MaxPrefix, or 8 rules.
	docs := carpetDocs()
	for _, doc := range docs {
		if r, ok := doc.(*inventory.Router); ok && r.Group == "edge" {
			r.MaxPrefix = 10
		}
	}
	w = newWorld(t, docs...)
	d = w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorUDPFlood, randomHosts(rand.New(rand.NewPCG(5, 5)), "100.64.0.0", 20)))
	if n := len(d.Mitigations[0].Rules); n > 8 {
		t.Errorf("attack on 20 hosts: the mitigation has %d rules, want at most the routers' limit of 8", n)
	}
}

// TestPropertyAggregatesStayInCustomerSpace checks that aggregates of random targets stay inside
// the customer's official prefixes, exclude protected space and nested customers, are no wider than
// the policy permits, and cover every reported address that may be mitigated.
func TestPropertyAggregatesStayInCustomerSpace(t *testing.T) {
	r := rand.New(rand.NewPCG(6, 6))
	aggregated := 0
	for range 300 {
		docs := baseDocs()
		// inForce is the shortest permitted prefix length: /22 unless the policy sets another.
		widest, inForce := 22+r.IntN(4), 22
		for _, d := range docs {
			if p, ok := d.(*inventory.Policy); ok && p.Name == "floods" && r.IntN(3) > 0 {
				inForce = widest
				p.Aggregate = inventory.Aggregate{MinTargets: 2 + r.IntN(8), MinShare: float64(1 + r.IntN(60)), WidestIPv4: uint8(widest), WidestIPv6: 48}
			}
		}
		w := newWorld(t, docs...)
		// The /22 belongs to uni-a. It contains the nested customer's 203.0.114.0/24 and the
		// protected block 203.0.113.0/28.
		targets := slices.DeleteFunc(randomHosts(r, "203.0.112.0", 1+r.IntN(400)), func(h netip.Prefix) bool { return pfx("203.0.114.0/24").Contains(h.Addr()) })
		if len(targets) == 0 {
			continue
		}
		v := []attack.Vector{attack.VectorCarpetBombing, attack.VectorUDPFlood}[r.IntN(2)]
		d := w.decide(signal("a", 1, v, targets))
		if d.Verdict.Kind != record.Mitigated {
			if c := d.Verdict.Reason.Code; c != reason.TargetProtected && c != reason.TooManyPieces && c != reason.NothingLeft {
				t.Fatalf("reason = %v, want a mitigation, TargetProtected, TooManyPieces or NothingLeft", d.Verdict.Reason)
			}
			continue
		}
		m := d.Mitigations[0]
		aggregated += boolToInt(len(m.Reported) > 0)
		for _, p := range m.Cut.Pieces {
			if !pfx("203.0.112.0/22").Contains(p.Addr()) || p.Bits() < 22 || p.Overlaps(pfx("203.0.114.0/24")) || p.Overlaps(pfx("203.0.113.0/28")) {
				t.Fatalf("got destination %s for targets %v, want it inside 203.0.112.0/22 and outside the nested customer and the protected block", p, m.Targets)
			}
		}
		for _, p := range m.Targets {
			// The targets are checked rather than the destinations, in which adjacent targets are
			// merged.
			if p.Bits() < inForce {
				t.Fatalf("aggregated targets %v include %s, want none wider than /%d", m.Targets, p, inForce)
			}
		}
		for _, h := range targets {
			acted := slices.ContainsFunc(m.Cut.Pieces, func(p netip.Prefix) bool { return p.Contains(h.Addr()) })
			if !acted && !pfx("203.0.113.0/28").Contains(h.Addr()) && !m.Cut.Rounded {
				t.Fatalf("reported target %s is not in the destinations %v, want it covered", h, m.Cut.Pieces)
			}
		}
		if len(m.Reported) > 0 && !strings.Contains(m.Reason.Text, "aggregated:") {
			t.Fatalf("reason = %q, want substring \"aggregated:\"", m.Reason.Text)
		}
	}
	if aggregated < 50 {
		t.Errorf("%d signals were aggregated, want at least 50 for adequate coverage", aggregated)
	}
}

// TestOutOfRangeAggregateSettingsAreReported checks that Policy.Validate reports each out-of-range
// aggregation setting.
func TestOutOfRangeAggregateSettingsAreReported(t *testing.T) {
	p := &inventory.Policy{Name: "x", Action: attack.Action{Kind: attack.Discard}, Aggregate: inventory.Aggregate{MinTargets: 1, MinShare: 101, WidestIPv4: 33, WidestIPv6: 8}}
	var fields []string
	for _, v := range p.Validate() {
		fields = append(fields, v.Field)
	}
	expectEqual(t, "violations", []string{"aggregate.min_targets", "aggregate.min_share", "aggregate.widest_ipv4", "aggregate.widest_ipv6"}, fields)
}

// BenchmarkCarpetBombing measures one decision on 1,000 targets in one /22.
func BenchmarkCarpetBombing(b *testing.B) {
	w := newWorld(b, carpetDocs()...)
	sig := signal("a", 1, attack.VectorCarpetBombing, randomHosts(rand.New(rand.NewPCG(1, 1)), "100.64.0.0", 1000))
	e := policy.Entry{Index: w.index + 1, At: w.now, By: "detector/fnm-1"}
	for b.Loop() {
		if d := decide.Decide(w.s, sig, e); d.Verdict.Kind != record.Mitigated || len(d.Mitigations[0].Rules) > 4 {
			b.Fatalf("verdict = %+v, want Mitigated with at most 4 rules", d.Verdict)
		}
	}
}

// TestIPv6CarpetBombingKeepsStateBounded checks that attacks on many hosts of one /64 share one
// mitigation, which stores at most MaxTargets reported addresses. A /64 has practically unlimited
// hosts, so neither the state nor the work per report may grow with each host.
func TestIPv6CarpetBombingKeepsStateBounded(t *testing.T) {
	w := newWorld(t, append(baseDocs(), &inventory.Customer{ID: "net-d", Name: "Network D", Official: pfxs("2001:db8:d::/48")})...)
	r := rand.New(rand.NewPCG(4, 4))
	var hosts [][]netip.Prefix
	for i := range inventory.MaxTargets + 100 {
		a := netip.MustParseAddr("2001:db8:d:1::").As16()
		binary.BigEndian.PutUint64(a[8:], r.Uint64())
		hosts = append(hosts, []netip.Prefix{netip.PrefixFrom(netip.AddrFrom16(a), 128)})
		w.decide(signal(fmt.Sprint("h", i), 1, attack.VectorCarpetBombing, hosts[i]))
	}
	var all []*record.Mitigation
	for m := range w.s.Active() {
		all = append(all, m)
	}
	if len(all) != 1 || len(all[0].Reported) != inventory.MaxTargets || len(all[0].Causes)+all[0].MoreCauses != len(hosts) {
		t.Fatalf("got %d mitigations, the first with %d causes and %d reported prefixes, want 1, %d and %d",
			len(all), len(all[0].Causes)+all[0].MoreCauses, len(all[0].Reported), len(hosts), inventory.MaxTargets)
	}
	w.now = w.now.Add(2 * time.Minute)
	w.must(record.Merged, reason.Repetition, signal("h0", 2, attack.VectorCarpetBombing, hosts[0]))
	for i := range hosts {
		w.must(record.Ended, reason.AttackOver, end(fmt.Sprint("h", i), 3))
	}
	if n := w.s.ActiveCount(); n != 0 {
		t.Errorf("after all attacks ended: %d active mitigations, want 0", n)
	}
}
