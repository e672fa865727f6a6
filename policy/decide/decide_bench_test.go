package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// largeWorld returns a network of the size for which the limits are designed: 2,000 customers with
// 5,000 links in 22 blocks. It has the given number of active mitigations, spread over the
// customers.
func largeWorld(t testing.TB, active int) *world {
	t.Helper()
	docs := []inventory.Document{
		router("edge-1", "edge", "127.0.0.11", 1_000_000, flowspec.IPv4, flowspec.IPv6),
		&inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}},
	}
	for i := range 22 {
		docs = append(docs, &inventory.ProtectedBlock{Name: fmt.Sprint("lb-", i), Kind: inventory.BlockLinks, Prefixes: pfxs(fmt.Sprintf("100.%d.0.0/20", 64+i))})
	}
	link := 0
	for i := range 2000 {
		docs = append(docs, largeWorldCustomer(i, &link))
	}
	w := newWorld(t, docs...)
	for i := range active {
		w.must(record.Mitigated, reason.Mitigated, signal(fmt.Sprint("n", i), 1, dns, []netip.Prefix{largeWorldTarget(i)}))
	}
	return w
}

// largeWorldCustomer returns customer i, which has a /22 and the next two or three links. It
// advances the link counter.
func largeWorldCustomer(i int, link *int) *inventory.Customer {
	c := &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", i)), Name: fmt.Sprint("Customer ", i), Official: pfxs(fmt.Sprintf("20.%d.%d.0/22", i/64, i%64*4))}
	for range 2 + i%2 {
		l := *link
		*link++
		block := l % 22
		at := l / 22 * 4
		c.Links = append(c.Links, inventory.Link{
			Prefix: pfx(fmt.Sprintf("100.%d.%d.%d/30", 64+block, at/256, at%256)), PE: fmt.Sprint("pe", l%50),
			Interface: fmt.Sprint("xe-", l), Block: fmt.Sprint("lb-", block), State: inventory.LinkInUse,
		})
	}
	return c
}

func largeWorldTarget(i int) netip.Prefix {
	return pfx(fmt.Sprintf("20.%d.%d.%d/32", i%2000/64, i%64*4, 1+i/2000))
}

// BenchmarkDecideNew measures the decision on a new attack that gets its own mitigation.
func BenchmarkDecideNew(b *testing.B) {
	w := largeWorld(b, 1000)
	e := policy.Entry{At: noon(), By: "leader/n1"}
	var took []time.Duration
	req := signal("x", 1, dns, pfxs("20.31.0.200/32"))
	for b.Loop() {
		begin := time.Now()
		d := decide.Decide(w.s, req, e)
		took = append(took, time.Since(begin))
		if d.Verdict.Kind != record.Mitigated {
			b.Fatalf("verdict = %+v, want Mitigated", d.Verdict)
		}
	}
	reportQuantiles(b, took)
}

// BenchmarkDecideOneCustomer measures the decisions on a new attack, a manual discard and a manual
// rate limit when all active mitigations belong to one customer.
func BenchmarkDecideOneCustomer(b *testing.B) {
	for _, n := range []int{0, 1000, 10_000} {
		w := newWorld(b,
			router("edge-1", "edge", "127.0.0.11", 1_000_000, flowspec.IPv4, flowspec.IPv6),
			&inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}},
			&inventory.Customer{ID: "one", Name: "One", Official: pfxs("20.0.0.0/16")},
			&inventory.Safeguards{
				Name: inventory.SafeguardsName, WidestIPv4: 20, WidestIPv6: 40, MaxPieces: 32, MaxMitigations: 20_000,
				DefaultLifetime: time.Hour, MaxLifetime: 24 * time.Hour, MaxRemovedLinksPercent: 2,
			})
		begin := time.Now()
		for i := range n {
			w.must(record.Mitigated, reason.Mitigated, signal(fmt.Sprint("n", i), 1, dns, pfxs(fmt.Sprintf("20.0.%d.%d/32", i/250, i%250))))
		}
		all := time.Since(begin)
		target := pfxs("20.0.200.7/32")
		for _, row := range []struct {
			name string
			req  decide.Request
		}{
			{"signal", signal("x", 1, dns, target)},
			{"order", &decide.StartRequest{Targets: target, Match: flowspec.Match{Family: flowspec.IPv4}, Action: attack.Action{Kind: attack.Discard}}},
			{"limit", &decide.StartRequest{Targets: target, Match: flowspec.Match{Family: flowspec.IPv4}, Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}}},
		} {
			b.Run(fmt.Sprintf("%s/active=%d", row.name, n), func(b *testing.B) {
				e := policy.Entry{At: noon(), By: "leader/n1"}
				var took []time.Duration
				for b.Loop() {
					begin := time.Now()
					d := decide.Decide(w.s, row.req, e)
					took = append(took, time.Since(begin))
					if d.Verdict.Kind != record.Mitigated {
						b.Fatalf("verdict = %+v, want Mitigated", d.Verdict)
					}
				}
				reportQuantiles(b, took)
				b.ReportMetric(all.Seconds(), "s-to-start-all")
			})
		}
	}
}

// BenchmarkDecideCarpet measures the decision on an attack on a /22 that contains a protected
// address.
func BenchmarkDecideCarpet(b *testing.B) {
	w := largeWorld(b, 1000)
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "ce", Kind: inventory.BlockCustomerEdge, Prefixes: pfxs("20.31.1.77/32")},
	}})
	e := policy.Entry{At: noon(), By: "leader/n1"}
	req := signal("x", 1, attack.VectorCarpetBombing, pfxs("20.31.0.0/22"))
	for b.Loop() {
		if d := decide.Decide(w.s, req, e); d.Verdict.Kind != record.Mitigated {
			b.Fatalf("verdict = %+v, want Mitigated", d.Verdict)
		}
	}
}

// BenchmarkDecideMerge measures the decision on an attack that an active mitigation covers.
func BenchmarkDecideMerge(b *testing.B) {
	w := largeWorld(b, 1000)
	e := policy.Entry{At: noon(), By: "leader/n1"}
	req := signal("x", 1, dns, []netip.Prefix{largeWorldTarget(5)})
	for b.Loop() {
		if d := decide.Decide(w.s, req, e); d.Verdict.Kind != record.Merged {
			b.Fatalf("verdict = %+v, want Merged", d.Verdict)
		}
	}
}

// manyPolicies returns 200 policies that do not select the benchmark's signals, although many are
// for their vector, followed by one of lower priority that does.
func manyPolicies() []inventory.Document {
	ladder := []inventory.Step{{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}}, {Action: attack.Action{Kind: attack.Discard}, After: 5 * time.Minute}}
	var docs []inventory.Document
	for i := range 200 {
		p := &inventory.Policy{
			Name: fmt.Sprintf("p%03d", i), Priority: 2 + i%50, Lifetime: time.Hour, Quiet: 5 * time.Minute, Ladder: ladder, Vectors: []attack.Vector{dns},
		}
		switch {
		case i < 3:
			p.MinRate = 1e12
		case i == 3:
			p.When = "signal.addresses > 256.0 && customer.active > 10"
		case i < 100:
			p.Customers = []inventory.CustomerID{inventory.CustomerID(fmt.Sprint("c", 1000+i))}
		case i < 110:
			p.Tags = []string{"gold"}
		default:
			p.Vectors = []attack.Vector{attack.VectorSYNFlood}
		}
		docs = append(docs, p)
	}
	return append(docs, &inventory.Policy{Name: "floods", Priority: 1, Lifetime: time.Hour, Quiet: 5 * time.Minute, Ladder: ladder, Vectors: []attack.Vector{dns}})
}

// BenchmarkDecideMergeManyPolicies measures the decision on a further attack on an address that an
// active mitigation covers, with 200 other policies present.
func BenchmarkDecideMergeManyPolicies(b *testing.B) {
	w := largeWorld(b, 0)
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: manyPolicies(), Prune: false})
	measured := func(s *attack.Signal) { s.BitsPerSecond, s.PacketsPerSecond, s.Confidence = 1e9, 1e5, 0.9 }
	for i := range 1000 {
		w.must(record.Mitigated, reason.Mitigated, signal(fmt.Sprint("n", i), 1, dns, []netip.Prefix{largeWorldTarget(i)}, measured))
	}
	e := policy.Entry{At: noon(), By: "leader/n1"}
	var took []time.Duration
	reqs := make([]*decide.SignalRequest, 4000)
	for i := range reqs {
		reqs[i] = signal(fmt.Sprint("x", i), 1, dns, []netip.Prefix{largeWorldTarget(i % 1000)}, measured)
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		req := reqs[i%len(reqs)]
		begin := time.Now()
		d := decide.Decide(w.s, req, e)
		took = append(took, time.Since(begin))
		if d.Verdict.Kind != record.Merged {
			b.Fatalf("verdict = %+v, want Merged", d.Verdict)
		}
	}
	reportQuantiles(b, took)
}

// BenchmarkDecideRepetition measures the decision on a repeated signal.
func BenchmarkDecideRepetition(b *testing.B) {
	w := largeWorld(b, 1000)
	e := policy.Entry{At: noon(), By: "leader/n1"}
	req := signal("n5", 1, dns, []netip.Prefix{largeWorldTarget(5)})
	for b.Loop() {
		if d := decide.Decide(w.s, req, e); d.Verdict.Reason.Code != reason.Repetition {
			b.Fatalf("verdict = %+v, want Repetition", d.Verdict)
		}
	}
}

// BenchmarkDecideApply measures an apply of 2,000 customers with 7,000 links. 2,000 of the links
// are new and lie inside official prefixes, so that all 1,000 active mitigations are recomputed.
func BenchmarkDecideApply(b *testing.B) {
	w := largeWorld(b, 0)
	for i := range 1000 {
		w.must(record.Mitigated, reason.Mitigated, signal(fmt.Sprint("w", i), 1, dns, pfxs(fmt.Sprintf("20.%d.%d.0/24", i/64, i%64*4))))
	}
	var docs []inventory.Document
	link := 0
	for i := range 2000 {
		c := largeWorldCustomer(i, &link)
		c.Links = append(c.Links, inventory.Link{Prefix: pfx(fmt.Sprintf("20.%d.%d.100/31", i/64, i%64*4)), PE: "pe1", Interface: fmt.Sprint("ae-", i), State: inventory.LinkInUse})
		docs = append(docs, c)
	}
	e := policy.Entry{At: noon(), By: "operator/alice"}
	for b.Loop() {
		if d := decide.Decide(w.s, &decide.ApplyRequest{Documents: docs}, e); d.Verdict.Kind != record.Mitigated || len(d.Plan.Narrowed) != 1000 {
			b.Fatalf("verdict = %+v, want Mitigated with 1000 mitigations narrowed", d.Verdict)
		}
	}
}

func reportQuantiles(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	b.ReportMetric(float64(took[len(took)/2].Nanoseconds()), "p50-ns")
	b.ReportMetric(float64(took[len(took)*99/100].Nanoseconds()), "p99-ns")
}

// TestDecideIsPure checks that Decide returns the same decision for the same input, and modifies
// neither the request nor the State.
func TestDecideIsPure(t *testing.T) {
	w := largeWorld(t, 200)
	moved := &inventory.Customer{ID: "c5", Name: "Customer 5", Official: pfxs("20.0.20.0/23")}
	requests := []func() decide.Request{
		func() decide.Request {
			return signal("x", 1, dns, pfxs("20.0.0.9/32", "20.0.0.7/32", "20.0.0.0/28"), func(s *attack.Signal) {
				s.Protocols, s.SourcePorts = []uint8{17, 6}, []flowspec.Range{{Lo: 60, Hi: 70}, {Lo: 1, Hi: 53}}
				s.SourcePrefixes = pfxs("9.9.9.0/24", "8.8.8.0/24")
			})
		},
		func() decide.Request { return signal("n5", 2, dns, pfxs("20.0.20.9/32")) },
		func() decide.Request { return end("n5", 2) },
		func() decide.Request {
			return &decide.StartRequest{Targets: pfxs("20.0.0.9/32", "20.0.0.7/32"), Groups: []string{"z", "edge"}, Action: attack.Action{Kind: attack.Discard}}
		},
		func() decide.Request { return &decide.WithdrawAllRequest{} },
		func() decide.Request { return &decide.ExtendRequest{ID: 3, Lifetime: time.Minute} },
		func() decide.Request { return &decide.RenewRequest{IDs: []record.MitigationID{5, 3}} },
		func() decide.Request { return &decide.ExpireRequest{} },
		func() decide.Request {
			return &decide.ApplyRequest{Documents: []inventory.Document{moved}, AllowRemovals: 3}
		},
	}
	for _, at := range []time.Time{noon(), noon().Add(50 * time.Minute), noon().Add(2 * time.Hour)} {
		for i, make := range requests {
			e := policy.Entry{At: at, By: "operator/alice", Reason: "r"}
			before := w.s.Digest()
			asked := make()
			first := decide.Decide(w.s, asked, e)
			second := decide.Decide(w.s, make(), e)
			expectEqual(t, fmt.Sprint("request ", i, " decision"), first, second)
			expectEqual(t, fmt.Sprint("request ", i, " itself"), asked, make())
			if w.s.Digest() != before {
				t.Fatalf("request %d: Decide changed the state digest, want it unchanged", i)
			}
		}
	}
}
