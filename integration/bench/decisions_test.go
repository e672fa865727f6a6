package bench_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// policies is how many policies decisions are measured with, and few how many mitigations are active then.
const (
	policies = 200
	few      = 1000
)

// manyPolicies are policies as a large operator has them: for other vectors, for single customers, for customers with a tag,
// and some for the measured vector that come first: three that want a greater attack, two with a condition that says no. The one
// that takes the signal comes last.
func manyPolicies() []inventory.Document {
	var docs []inventory.Document
	others := []attack.Vector{attack.VectorDNSAmplification, attack.VectorNTPAmplification, attack.VectorSYNFlood, attack.VectorICMPFlood}
	for i := range policies - 1 {
		p := &inventory.Policy{
			Name: fmt.Sprintf("p%03d", i), Priority: 1 + i%50, Lifetime: time.Hour, Quiet: 5 * time.Minute,
			Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}}, {Action: attack.Action{Kind: attack.Discard}, After: 5 * time.Minute}},
		}
		switch {
		case i < 3:
			p.Vectors, p.Priority, p.MinRate = []attack.Vector{benchVector}, 100+i, 1e12
		case i == 3:
			p.Vectors, p.Priority, p.When = []attack.Vector{benchVector}, 110, "signal.addresses > 256.0 && customer.active > 10"
		case i == 4:
			p.Vectors, p.Priority, p.When = []attack.Vector{benchVector}, 111, `"gold" in customer.tags`
		case i < 100:
			p.Vectors, p.Customers = []attack.Vector{benchVector, others[i%4]}, []inventory.CustomerID{inventory.CustomerID(fmt.Sprintf("c%05d", i))}
		case i < 110:
			p.Vectors, p.Tags = []attack.Vector{benchVector}, []string{"gold"}
		default:
			p.Vectors = []attack.Vector{others[i%4]}
		}
		docs = append(docs, p)
	}
	return docs
}

// measureDecisions takes what a signal costs that is merged, and one that starts a mitigation, each in turns with what no
// design can avoid for it.
func measureDecisions(b *testing.B, s *suite) {
	w := newWorld(b)
	w.must(&policy.ApplyRequest{Documents: manyPolicies()})
	w.must(&policy.ApplyRequest{Documents: []inventory.Document{&inventory.Policy{
		Name: "floods", Vectors: []attack.Vector{benchVector}, Priority: 1, Lifetime: time.Hour, Quiet: 5 * time.Minute,
		Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}}, {Action: attack.Action{Kind: attack.Discard}, After: 5 * time.Minute}},
	}}})
	const first = 200 // the customers before have policies of their own
	for i := range few {
		w.must(&policy.SignalRequest{Signal: flood(fmt.Sprint("a", i), target(first+i, 0))})
	}
	// As much as a node holds: with a small heap the collector would run a third of the time.
	rest := make([]byte, 100<<20)
	defer runtime.KeepAlive(rest)
	runtime.GC()
	const chapter = "Decisions, 2,000 customers, 5,000 links, 200 policies, 1,000 active mitigations"
	const window = 2 * time.Second
	for _, row := range []struct {
		name string
		kind policy.VerdictKind
		most float64
		sig  func(i int) attack.Signal
		bare func(sig *attack.Signal)
		def  string
	}{
		{
			"a merge of what is reported again", policy.Merged, 2,
			func(i int) attack.Signal { return flood(fmt.Sprint("a", i%few), target(first+i%few, 0)) },
			func(sig *attack.Signal) { w.bareRepetition(sig) },
			"Decide on a signal of an attack that has its mitigation: by far the most frequent one",
		},
		{
			"a merge of a further attack", policy.Merged, 20,
			func(i int) attack.Signal { return flood(fmt.Sprint("x", i), target(first+i%few, 0)) },
			func(sig *attack.Signal) { w.bareMerge(sig) },
			"Decide on a new attack on an address that an active mitigation covers: it is judged, and becomes a further cause",
		},
		{
			"a new decision", policy.Mitigated, 50,
			func(i int) attack.Signal { return flood(fmt.Sprint("x", i), target(first+i%few, 7)) },
			func(sig *attack.Signal) { w.bareNew(sig) },
			"Decide on a new attack on an address that nothing covers: it gets a mitigation of its own",
		},
	} {
		var all []turn
		e := w.entry()
		for begin := time.Now(); time.Since(begin) < window; {
			from := len(all) * few
			all = append(all, w.turn(row.kind, e, func(i int) attack.Signal { return row.sig(from + i) }, row.bare))
		}
		s.report.add(figure{
			Chapter: chapter, Name: row.name + ", p50", Value: micro(median(all, func(t turn) time.Duration { return t.mid })), Unit: "us", AtMost: row.most,
			Definition: row.def + fmt.Sprintf("; the median of %d turns, each with one for every mitigation", len(all)),
		})
		s.report.add(figure{
			Chapter: chapter, Name: row.name + ", p99", Value: micro(median(all, func(t turn) time.Duration { return t.slow })), Unit: "us",
			Definition: "the slowest of a hundred, the median of the turns",
		})
		s.report.add(figure{
			Chapter: chapter, Name: row.name + ", bare, p50", Value: micro(median(all, func(t turn) time.Duration { return t.bare })), Unit: "us",
			Definition: "in the same turns: a lookup of the attack and of its mitigation, and the signal's digest; for a further attack also whose the address is, " +
				"and a copy of the record with one cause more; for a new decision also a rule, checked against the safe subset",
		})
		s.report.add(figure{
			Chapter: chapter, Name: row.name + ", ratio to bare", Unit: "", Value: median(all, func(t turn) float64 { return float64(t.mid) / float64(t.bare) }),
			Definition: "the median of the turns",
		})
	}
	measureCarpet(b, s, w)
}

// turn is what as many decisions took as there are mitigations: the median, the slowest of a hundred, and the median of the bare part.
type turn struct{ mid, slow, bare time.Duration }

func median[T cmp.Ordered](turns []turn, of func(turn) T) T {
	values := make([]T, 0, len(turns))
	for _, t := range turns {
		values = append(values, of(t))
	}
	slices.Sort(values)
	return values[len(values)/2]
}

// turn decides on signals in hundreds, as detectors send them, and does the bare part of each hundred after it.
func (w *world) turn(kind policy.VerdictKind, e policy.Entry, sig func(i int) attack.Signal, bare func(*attack.Signal)) turn {
	var whole, under []time.Duration
	for from := 0; from < few; from += 100 {
		requests := make([]policy.SignalRequest, 100)
		for i := range requests {
			requests[i].Signal = sig(from + i)
		}
		for i := range requests {
			begin := time.Now()
			d := policy.Decide(w.state, &requests[i], e)
			whole = append(whole, time.Since(begin))
			if d.Verdict.Kind != kind {
				w.b.Fatalf("verdict %d: %s", d.Verdict.Kind, d.Verdict.Reason.Text)
			}
		}
		for i := range requests {
			begin := time.Now()
			bare(&requests[i].Signal)
			under = append(under, time.Since(begin))
		}
	}
	return turn{quantile(whole, 0.5), quantile(whole, 0.99), quantile(under, 0.5)}
}

// measureCarpet takes one decision about a thousand targets in one /22.
func measureCarpet(b *testing.B, s *suite, w *world) {
	w.must(&policy.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{ID: "bombed", Name: "Bombed", Official: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/22")}},
		&inventory.Policy{Name: "carpets", Vectors: []attack.Vector{attack.VectorCarpetBombing}, Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
	}})
	sig := flood("carpet", netip.Prefix{})
	sig.Vector, sig.Targets = attack.VectorCarpetBombing, nil
	for i := range 1000 {
		sig.Targets = append(sig.Targets, netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}), 32))
	}
	request, e := &policy.SignalRequest{Signal: sig}, w.entry()
	var took []time.Duration
	var d policy.Decision
	for range 50 {
		t0 := time.Now()
		d = policy.Decide(w.state, request, e)
		took = append(took, time.Since(t0))
	}
	if d.Verdict.Kind != policy.Mitigated {
		b.Fatalf("verdict %d: %s", d.Verdict.Kind, d.Verdict.Reason.Text)
	}
	rules := float64(len(d.Mitigations[0].Rules))
	const chapter = "Carpet bombing, 1,000 targets in one /22"
	s.report.add(figure{Chapter: chapter, Name: "rules", Value: rules, Unit: "", AtMost: 4, Definition: "of the mitigation that one Decide on one signal with all targets starts"})
	s.report.add(figure{Chapter: chapter, Name: "that decision, p50", Value: micro(quantile(took, 0.5)), Unit: "us", Definition: "50 samples, in the inventory above"})
}

// bareRepetition is what an answer to a repetition cannot do without: the identity of what it says, what was known of the
// attack, and its mitigation.
func (w *world) bareRepetition(sig *attack.Signal) *policy.Mitigation {
	att, known := w.state.Attack(sig.Source, sig.AttackID)
	m, ok := w.state.Mitigation(att.Mitigation)
	if !known || !ok || attack.SignalDigest(*sig) != att.Digest {
		w.b.Fatal("the bare part found nothing")
	}
	return m
}

// bareMerge is what a merge cannot do without: what was known of the attack, the identity of what it says, whose the address
// is, and a copy of the record that gets one cause more.
func (w *world) bareMerge(sig *attack.Signal) *policy.Mitigation {
	_, known := w.state.Attack(sig.Source, sig.AttackID)
	digest := attack.SignalDigest(*sig)
	l := w.state.Lookup(sig.Targets[0].Addr())
	m, ok := w.state.Mitigation(policy.MitigationID(1 + int(digest[0])))
	if known || l.Customer == nil || !ok {
		w.b.Fatal("the bare part found nothing")
	}
	cp := *m
	cp.Causes = append(cp.Causes[:len(cp.Causes):len(cp.Causes)], policy.Cause{Source: sig.Source, AttackID: sig.AttackID, Since: w.now})
	return &cp
}

// bareNew is what a new mitigation cannot do without: the same, and a rule of which it is known that routers survive it.
func (w *world) bareNew(sig *attack.Signal) *policy.Mitigation {
	m := w.bareMerge(sig)
	match, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(sig.Targets[0]), flowspec.Proto(17))
	if err == nil {
		err = flowspec.CheckSafe(match)
	}
	if err != nil {
		w.b.Fatal(err)
	}
	m.Rules = []flowspec.Rule{{Match: match, Actions: []flowspec.Action{flowspec.RateLimit(1e6)}}}
	return m
}
