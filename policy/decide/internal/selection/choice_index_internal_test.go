package selection

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// randomPolicies returns n policies like those of a large operator, which select by vector,
// customer, tag, detector and rate.
func randomPolicies(r *rand.Rand, n int) []policy.Change {
	pick := func(of string, most int) []string {
		var out []string
		for range r.IntN(3) {
			if name := fmt.Sprint(of, r.IntN(most)); !slices.Contains(out, name) {
				out = append(out, name)
			}
		}
		return out
	}
	var out []policy.Change
	for i := range n {
		p := &inventory.Policy{Name: fmt.Sprintf("p%04d", i), Priority: r.IntN(50), Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour}
		if r.IntN(8) > 0 {
			p.Vectors = []attack.Vector{someVectors()[r.IntN(len(someVectors()))]}
		}
		switch r.IntN(10) {
		case 0, 1, 2, 3:
			for _, c := range pick("c", n/4) {
				p.Customers = append(p.Customers, inventory.CustomerID(c))
			}
		case 4, 5, 6:
			p.Tags = pick("t", n/10)
		case 7, 8:
			p.Sources = pick("d", n/10)
		}
		if len(p.Customers)+len(p.Tags)+len(p.Sources) == 0 || r.IntN(4) == 0 {
			p.MinRate = flowspec.BytesPerSecond(math.Ldexp(1+r.Float64(), 20+r.IntN(18)))
		}
		if r.IntN(20) == 0 {
			p.MinPackets, p.MinConfidence = 1e5, 0.5
		}
		out = append(out, &policy.PutDocument{Document: p})
	}
	return out
}

func randomSignal(r *rand.Rand, n int) (*ReportedAttack, *inventory.Customer) {
	sig := &attack.Signal{
		Source: fmt.Sprint("d", r.IntN(max(n/10, 1))), Kind: attack.SignalStart, Vector: someVectors()[r.IntN(len(someVectors()))],
		Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.7/32")}, BitsPerSecond: math.Ldexp(1+r.Float64(), 20+r.IntN(20)), PacketsPerSecond: 2e5 * r.Float64(),
	}
	if r.IntN(10) == 0 {
		sig.BitsPerSecond = 0
	}
	c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", r.IntN(max(n/4, 1))))}
	for i := range r.IntN(4) {
		c.Tags = append(c.Tags, fmt.Sprint("t", (i*7+r.IntN(5))%max(n/10, 1)))
	}
	return &ReportedAttack{Signal: sig, JointConfidence: r.Float64()}, c
}

// TestPropertyPolicyIndexMatchesFullScan checks that the policy index finds the same policy and
// near misses for random signals as a scan of all policies in order.
func TestPropertyPolicyIndexMatchesFullScan(t *testing.T) {
	taken := 0
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 7))
		n := []int{20, 200}[seed%2]
		s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: start()}, randomPolicies(r, n))
		if err != nil {
			t.Fatal(err)
		}
		for range 500 {
			sig, c := randomSignal(r, n)
			var want *inventory.Policy
			var near []record.NearMiss
			for _, cand := range CompiledPoliciesOf(s).All {
				if !inventory.Selects(cand.Vectors, sig.Vector) {
					continue
				}
				if want == nil && inventory.Selects(cand.Customers, c.ID) && cand.SelectsSignal(s, sig, c) {
					want = cand.Policy
				} else if why, one := cand.NearMissReason(s, sig, c); one && len(near) < maxNearMisses {
					near = append(near, record.NearMiss{Policy: cand.Name, Why: why})
				}
			}
			got := PolicyFor(s, sig, c)
			if got != want {
				t.Fatalf("seed %d: policyFor(%+v) = %v, want %v", seed, sig.Signal, got, want)
			}
			if got := NearMisses(s, sig, c, want); !slices.Equal(got, near) {
				t.Fatalf("seed %d: nearMisses(%+v) = %v, want %v", seed, sig.Signal, got, near)
			}
			if got != nil {
				taken++
			}
		}
	}
	if taken < 5000 {
		t.Errorf("a policy selected %d signals, want at least 5000 for adequate coverage", taken)
	}
}

// BenchmarkPolicyFor measures finding the policy and the near misses for a signal, and reports how
// many policies are evaluated per signal.
func BenchmarkPolicyFor(b *testing.B) {
	for _, n := range []int{200, 2000} {
		b.Run(fmt.Sprintf("policies=%d", n), func(b *testing.B) {
			r := rand.New(rand.NewPCG(1, 7))
			s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: start()}, randomPolicies(r, n))
			if err != nil {
				b.Fatal(err)
			}
			asked, signals := 0, 0
			for range 1000 {
				sig, c := randomSignal(r, n)
				signals++
				for cand := range CompiledPoliciesOf(s).ByVector[sig.Vector].CandidatesFor(sig, c) {
					asked++
					if cand.SelectsSignal(s, sig, c) {
						break
					}
				}
			}
			sig, c := randomSignal(r, n)
			for b.Loop() {
				NearMisses(s, sig, c, PolicyFor(s, sig, c))
			}
			b.ReportMetric(float64(asked)/float64(signals), "asked/signal")
		})
	}
}

// BenchmarkPolicyForAlike measures finding the policy and the near misses among 2,000 policies that
// differ in only one selector.
func BenchmarkPolicyForAlike(b *testing.B) {
	for name, differ := range map[string]func(*inventory.Policy, int){
		"tag":      func(p *inventory.Policy, i int) { p.Tags = []string{fmt.Sprint("t", i)} },
		"detector": func(p *inventory.Policy, i int) { p.Sources = []string{fmt.Sprint("d", i)} },
	} {
		b.Run(name, func(b *testing.B) {
			var all []policy.Change
			for i := range 2000 {
				p := &inventory.Policy{Name: fmt.Sprintf("p%04d", i), Vectors: []attack.Vector{"udp_flood"}, Action: attack.Action{Kind: attack.Discard}, Lifetime: time.Hour}
				differ(p, i)
				all = append(all, &policy.PutDocument{Document: p})
			}
			s, err := policy.NewState().Apply(policy.Entry{Index: 1, At: start()}, all)
			if err != nil {
				b.Fatal(err)
			}
			sig := &ReportedAttack{Signal: &attack.Signal{Source: "d1999", Vector: "udp_flood"}}
			c := &inventory.Customer{ID: "c", Tags: []string{"t1999"}}
			for b.Loop() {
				pol := PolicyFor(s, sig, c)
				if pol == nil || pol.Name != "p1999" {
					b.Fatalf("policyFor() = %v, want p1999", pol)
				}
				NearMisses(s, sig, c, pol)
			}
		})
	}
}

func someVectors() []attack.Vector {
	return []attack.Vector{attack.VectorDNSAmplification, attack.VectorNTPAmplification, attack.VectorSYNFlood, attack.VectorICMPFlood, attack.VectorUDPFlood}
}
