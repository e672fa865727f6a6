package decide_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// docsWithSYNPolicy returns baseDocs plus the policy "syn", which discards SYN floods and is
// modified by change. Customer uni-a gets the tags gold and research.
func docsWithSYNPolicy(change func(*inventory.Policy)) []inventory.Document {
	pol := &inventory.Policy{
		Name: "syn", Priority: 20, Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"},
	}
	change(pol)
	docs := append(baseDocs(), pol)
	for _, d := range docs {
		if c, ok := d.(*inventory.Customer); ok && c.ID == "uni-a" {
			c.Tags = []string{"gold", "research"}
		}
	}
	return docs
}

// TestPolicySelectorsMatchAtTheirThresholds checks each selector of a policy at and beyond its
// threshold. If exactly one selector other than the vector fails, the verdict must explain it.
func TestPolicySelectorsMatchAtTheirThresholds(t *testing.T) {
	// The signal is from fnm-1 and for uni-a, which has the tag gold. MinRate is in bytes per
	// second, so 1e9 equals the signal's 8 Gbps.
	sig := func(s *attack.Signal) {
		s.BitsPerSecond, s.PacketsPerSecond, s.Confidence, s.Protocols = 8e9, 1e6, 0.8, []uint8{6}
	}
	for _, c := range []struct {
		name   string
		change func(*inventory.Policy)
		taken  bool
		why    string // substring of the verdict if the policy does not select the signal
	}{
		{"no selectors", func(*inventory.Policy) {}, true, ""},
		{"another vector", func(p *inventory.Policy) { p.Vectors = []attack.Vector{attack.VectorGREFlood} }, false, ""},
		{"another customer", func(p *inventory.Policy) { p.Customers = []inventory.CustomerID{"solo-c"} }, false, "it is for customer solo-c, not for uni-a"},
		{"this customer", func(p *inventory.Policy) { p.Customers = []inventory.CustomerID{"solo-c", "uni-a"} }, true, ""},
		{"another detector", func(p *inventory.Policy) { p.Sources = []string{"other"} }, false, "it listens to other, not to fnm-1"},
		{"one of the tags", func(p *inventory.Policy) { p.Tags = []string{"silver", "gold"} }, true, ""},
		{"none of the tags", func(p *inventory.Policy) { p.Tags = []string{"silver"} }, false, "customer uni-a has none of the tags silver"},
		{"rate at the edge", func(p *inventory.Policy) { p.MinRate = 1e9 }, true, ""},
		{"rate beyond", func(p *inventory.Policy) { p.MinRate = 1.1e9 }, false, "the signal says 8Gbps, it asks for 8.8Gbps"},
		{"packets at the edge", func(p *inventory.Policy) { p.MinPackets = 1e6 }, true, ""},
		{"packets beyond", func(p *inventory.Policy) { p.MinPackets = 2e6 }, false, "the signal says 1Mpps, it asks for 2Mpps"},
		{"confidence at the edge", func(p *inventory.Policy) { p.MinConfidence = 0.8 }, true, ""},
		{"confidence beyond", func(p *inventory.Policy) { p.MinConfidence = 0.9 }, false, "the signal's confidence is 0.8, it asks for 0.9"},
		{"condition that holds", func(p *inventory.Policy) {
			p.When = `signal.bps >= 8e9 && signal.family == 4 && 6 in signal.protocols && signal.kind == "start" && signal.addresses == 1.0 &&
				customer.tags.exists(t, t.startsWith("go")) && customer.active == 0 && customer.name == "University A" &&
				signal.targets == ["198.51.100.7/32"] && signal.source == "fnm-1" && signal.vector == "syn_flood" && customer.within == "" &&
				customer.id == "uni-a" && signal.pps > 1 && signal.confidence < 1`
		}, true, ""},
		{"condition that does not", func(p *inventory.Policy) { p.When = "signal.bps > 8e9" }, false, `its condition "signal.bps > 8e9" does not hold`},
		{"condition that fails to evaluate", func(p *inventory.Policy) { p.When = `signal.targets[3] == "x"` }, false, "has no answer"},
		{"two selectors fail", func(p *inventory.Policy) { p.MinConfidence, p.MinPackets = 0.9, 2e6 }, false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := newWorld(t, docsWithSYNPolicy(c.change)...)
			d := w.decide(signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32"), sig))
			if got := d.Verdict.Kind == record.Mitigated; got != c.taken {
				t.Fatalf("mitigated = %t, want %t: %s", got, c.taken, d.Verdict.Reason.Text)
			}
			if !c.taken {
				expectText(t, d.Verdict.Reason, "no policy takes vector syn_flood", c.why)
			}
			if c.why == "" && strings.Contains(d.Verdict.Reason.Text, "nearest") {
				t.Errorf("reason = %q, want no mention of a nearest policy", d.Verdict.Reason.Text)
			}
		})
	}
}

// TestMitigationRecordsNearlyMatchingPolicies checks that a mitigation records the policies that
// nearly selected its signal, each with the reason.
func TestMitigationRecordsNearlyMatchingPolicies(t *testing.T) {
	// The policies are, by falling priority, "sure", "unsure" and "later". The second one is
	// chosen.
	docs := docsWithSYNPolicy(func(p *inventory.Policy) { p.Name, p.MinConfidence = "sure", 0.9 })
	second := *docs[len(docs)-1].(*inventory.Policy)
	second.Name, second.MinConfidence, second.Priority = "unsure", 0, 10
	third := second
	third.Name, third.Priority = "later", 1
	w := newWorld(t, append(docs, &second, &third)...)
	d := w.decide(signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32"), func(s *attack.Signal) { s.Confidence = 0.5 }))
	want := []record.NearMiss{
		{Policy: "sure", Why: "the signal's confidence is 0.5, it asks for 0.9"},
		{Policy: "later", Why: "it also matches, but comes later in the order of policies"},
	}
	if d := cmp.Diff(want, d.Mitigations[0].NearMisses); d != "" {
		t.Errorf("near misses (-want +got):\n%s", d)
	}
}

// TestObserveModePolicyChangesNothing checks that a policy in observe mode reports what it would
// have done, and makes no changes.
func TestObserveModePolicyChangesNothing(t *testing.T) {
	w := newWorld(t, docsWithSYNPolicy(func(p *inventory.Policy) { p.Mode = inventory.ModeObserve })...)
	for seq := range uint64(3) {
		d := w.must(record.Observed, reason.PolicyObserves, signal("a", 1+seq, attack.VectorSYNFlood, pfxs("198.51.100.7/32")))
		expectText(t, d.Verdict.Reason, "policy syn only observes: would have been mitigated with 1 rule")
		if len(d.Changes) > 0 || len(d.Mitigations) > 0 {
			t.Errorf("signal %d in observe mode: %d changes and %d mitigations, want none", 1+seq, len(d.Changes), len(d.Mitigations))
		}
	}
	d := w.must(record.Observed, reason.Drill, signal("b", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32"), func(s *attack.Signal) { s.Drill = true }))
	expectText(t, d.Verdict.Reason, "drill: would not have been mitigated: policy syn only observes")
}

// TestMatchUsesOnlySignalFieldsNamedByPolicy checks that a policy's match uses only the signal
// fields that match_on names, and that max_matches is enforced.
func TestMatchUsesOnlySignalFieldsNamedByPolicy(t *testing.T) {
	sig := func(s *attack.Signal) {
		s.Protocols, s.SourcePorts, s.DestinationPorts = []uint8{17}, ranges(53), ranges(80)
		s.PacketLengths, s.SourcePrefixes = ranges(1000), pfxs("100.64.0.0/10")
	}
	for _, c := range []struct {
		on   []inventory.Hint
		want string
	}{
		{nil, "src 100.64.0.0/10 proto udp dport 80 sport 53 len 1000"},
		{[]inventory.Hint{inventory.HintProtocols}, "proto udp"},
		{[]inventory.Hint{inventory.HintProtocols, inventory.HintSourcePorts}, "proto udp sport 53"},
		{[]inventory.Hint{inventory.HintDestinationPorts, inventory.HintProtocols}, "proto udp dport 80"},
		{[]inventory.Hint{inventory.HintLengths, inventory.HintProtocols}, "proto udp len 1000"},
		{[]inventory.Hint{inventory.HintSources, inventory.HintProtocols}, "src 100.64.0.0/10 proto udp"},
	} {
		t.Run(fmt.Sprint(c.on), func(t *testing.T) {
			w := newWorld(t, docsWithSYNPolicy(func(p *inventory.Policy) { p.Vectors, p.MatchOn = []attack.Vector{attack.VectorUnknown}, c.on })...)
			d := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorUnknown, pfxs("198.51.100.7/32"), sig))
			if got := strings.TrimPrefix(d.Mitigations[0].Variants[0].String(), "ipv4 "); got != c.want {
				t.Errorf("match %q, want %q", got, c.want)
			}
		})
	}
	// Six ports are too many for one match, and are split into two.
	w := newWorld(t, docsWithSYNPolicy(func(p *inventory.Policy) { p.MaxMatches = 1 })...)
	d := w.must(record.Refused, reason.TooManyVariants, signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32"), func(s *attack.Signal) {
		s.DestinationPorts = ranges(1, 3, 5, 7, 9, 11)
	}))
	expectText(t, d.Verdict.Reason, "policy syn would need 2 matches", "its max_matches is 1")
}

// TestPropertyFirstMatchingPolicyIsChosen checks for random policies and signals that Decide
// chooses the first matching policy by priority and name.
func TestPropertyFirstMatchingPolicyIsChosen(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	vectors := []attack.Vector{attack.VectorSYNFlood, attack.VectorUDPFlood, attack.VectorGREFlood}
	some := func(n int) bool { return r.IntN(n) == 0 }
	for range 300 {
		docs := baseDocsWithout([]string{"amplification", "floods"})
		var pols []*inventory.Policy
		for i := range 1 + r.IntN(12) {
			p := &inventory.Policy{Name: fmt.Sprintf("p%02d", i), Priority: r.IntN(4), Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"}}
			for _, v := range vectors {
				if some(2) {
					p.Vectors = append(p.Vectors, v)
				}
			}
			for _, id := range []inventory.CustomerID{"uni-a", "solo-c"} {
				if some(3) {
					p.Customers = append(p.Customers, id)
				}
			}
			if some(3) {
				p.MinConfidence = float64(r.IntN(10)) / 10
			}
			if some(4) {
				p.When = fmt.Sprintf("signal.bps >= %d.0", r.IntN(4))
			}
			docs, pols = append(docs, p), append(pols, p)
		}
		slices.SortStableFunc(pols, func(a, b *inventory.Policy) int { return b.Priority - a.Priority })
		w := newWorld(t, docs...)
		for range 10 {
			v, conf, bps := vectors[r.IntN(3)], float64(r.IntN(10))/10, float64(r.IntN(4))
			target, owner := "198.51.100.7/32", inventory.CustomerID("uni-a")
			if some(2) {
				target, owner = "192.0.2.7/32", "solo-c"
			}
			// The expected policy is the first that matches. The threshold of a condition is the
			// digit before its final ".0".
			want := ""
			for _, p := range pols {
				if (len(p.Vectors) == 0 || slices.Contains(p.Vectors, v)) && (len(p.Customers) == 0 || slices.Contains(p.Customers, owner)) &&
					conf >= p.MinConfidence && (p.When == "" || bps >= float64(p.When[len(p.When)-3]-'0')) {
					want = p.Name
					break
				}
			}
			d := decide.Decide(w.s, signal("a", 1, v, pfxs(target), func(s *attack.Signal) { s.Confidence, s.BitsPerSecond = conf, bps }),
				policy.Entry{Index: w.s.Index() + 1, At: w.now, By: "detector/fnm-1"})
			got := ""
			if len(d.Mitigations) > 0 {
				got = d.Mitigations[0].Policy
			}
			if got != want {
				t.Fatalf("chosen policy = %q, want %q: %s", got, want, d.Verdict.Reason.Text)
			}
		}
	}
}

// TestInvalidPolicyConditionsAreReported checks the violations that Policy.Validate reports for
// invalid when conditions.
func TestInvalidPolicyConditionsAreReported(t *testing.T) {
	for _, c := range []struct{ name, when, want string }{
		{"syntax", "signal.bps >", "line 1, column 13"},
		{"unknown name", "signal.bits > 1.0", "undeclared reference to 'signal.bits' (did you mean 'signal.bps'?)"},
		{"not boolean", "signal.bps * 2.0", "the result has type double"},
		{"wrong types", `signal.source > 3`, "> cannot be applied to (string, int)"},
		{"too long", strings.Repeat(" ", 1001), "1001 bytes, but the maximum is 1000"},
		{"too expensive", `signal.targets.all(a, signal.targets.all(b, signal.targets.all(c, a == b || b == c)))`, "may cost"},
	} {
		t.Run(c.name, func(t *testing.T) {
			vs := (&inventory.Policy{Name: "p", Action: attack.Action{Kind: attack.Discard}, When: c.when}).Validate()
			if len(vs) != 1 || vs[0].Field != "when" || !strings.Contains(vs[0].Problem, c.want) {
				t.Errorf("Validate() = %+v, want one violation of when with %q", vs, c.want)
			}
		})
	}
}

// FuzzCondition checks that every condition that passes validation can be evaluated, and gives the
// same verdict each time.
func FuzzCondition(f *testing.F) {
	for _, s := range []string{"true", "signal.bps > 1e9", `"gold" in customer.tags`, "signal.targets.size() > 3", `signal.targets[0].matches("^1")`, "1/0 == 1"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, when string) {
		p := &inventory.Policy{
			Name: "p", Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"}, When: when,
		}
		if len(p.Validate()) > 0 {
			return
		}
		w := newWorld(t, append(baseDocs(), p)...)
		req := signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32"))
		e := policy.Entry{Index: w.s.Index() + 1, At: w.now, By: "detector/fnm-1"}
		first, second := decide.Decide(w.s, req, e), decide.Decide(w.s, req, e)
		if d := cmp.Diff(first.Verdict, second.Verdict); d != "" {
			t.Errorf("verdict of the second Decide (-want +got):\n%s", d)
		}
	})
}

// ranges returns a single-value range for each value.
func ranges(values ...uint64) []flowspec.Range {
	var out []flowspec.Range
	for _, v := range values {
		out = append(out, flowspec.One(v))
	}
	return out
}
