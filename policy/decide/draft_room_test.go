package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// withoutAggregation returns a copy of docs in which no policy aggregates targets.
func withoutAggregation(docs []inventory.Document) []inventory.Document {
	out := slices.Clone(docs)
	for i, d := range out {
		if p, ok := d.(*inventory.Policy); ok {
			cp := *p
			cp.Aggregate = inventory.Aggregate{MinTargets: 2, MinShare: 100, WidestIPv4: 32, WidestIPv6: 128}
			out[i] = &cp
		}
	}
	return out
}

// singleDetectorDocs returns docsWithSoloC without aggregation, and with safeguards that let one
// detector use a whole budget.
func singleDetectorDocs(change func(*inventory.Customer)) []inventory.Document {
	return append(withoutAggregation(docsWithSoloC(change)), safeguardsWith(func(d *inventory.Safeguards) { d.SourceShare = 100 }))
}

// soloCSignals returns the signals of n attacks on 192.0.2.1, 192.0.2.2 and so on, which belong to
// solo-c.
func soloCSignals(n int) []decide.Request {
	var out []decide.Request
	for i := range n {
		out = append(out, signal(fmt.Sprint("h", i), 1, attack.VectorDNSAmplification, pfxs(fmt.Sprintf("192.0.2.%d/32", i+1))))
	}
	return out
}

// TestMitigationsAreMergedWhenQuotaIsFull checks that similar mitigations on nearby addresses are
// merged when a limit on mitigations or rules is reached. Their targets are combined first, and
// widened to a common prefix only if rules are short. The reason or notes must explain the merge,
// and the merged mitigations must end with their attacks.
func TestMitigationsAreMergedWhenQuotaIsFull(t *testing.T) {
	// The function all lets one detector use a whole budget, with no reserve for operators.
	all := func(d *inventory.Safeguards) { d.OperatorShare, d.SourceShare = 0, 100 }
	amplification := func(change func(*inventory.Policy)) func(docs []inventory.Document) []inventory.Document {
		return func(docs []inventory.Document) []inventory.Document {
			for _, d := range docs {
				if p, ok := d.(*inventory.Policy); ok && p.Name == "amplification" {
					change(p)
				}
			}
			return docs
		}
	}
	same := func(docs []inventory.Document) []inventory.Document { return docs }
	// Each case sets one limit that is too low for four separate attacks on 192.0.2.1 to 192.0.2.4,
	// each of which needs two rules. The field collateral is the expected number of covered
	// addresses that are not attacked.
	for _, row := range []struct {
		name       string
		change     func(*inventory.Customer)
		guard      func(*inventory.Safeguards)
		docs       func([]inventory.Document) []inventory.Document
		targets    []string // targets of each mitigation that is active at the end
		collateral float64
		text       []string
	}{
		{
			"quota of mitigations", func(c *inventory.Customer) { c.MaxMitigations = 2 }, all, same,
			[]string{"192.0.2.1/32,192.0.2.4/32", "192.0.2.2/32,192.0.2.3/32"},
			0,
			[]string{"put together with what is near, for want of room (customer_quota)", "2 active mitigations of at most 2", "takes the place of M"},
		},
		{
			"quota of rules", func(c *inventory.Customer) { c.MaxRules = 4 }, all, same,
			[]string{"192.0.2.0/29", "192.0.2.2/32,192.0.2.3/32"},
			6,
			[]string{"max_rules of the customer", "aggregated:", "that were not reported are acted on as well"},
		},
		{"limit of the policy", func(*inventory.Customer) {}, all, amplification(func(p *inventory.Policy) { p.MaxMitigations = 1 }), []string{"192.0.2.1/32,192.0.2.2/32,192.0.2.3/32,192.0.2.4/32"}, 0, []string{"policy_limit"}},
		{
			"limit of all mitigations", func(*inventory.Customer) {}, func(d *inventory.Safeguards) { all(d); d.MaxMitigations = 1 }, same,
			[]string{"192.0.2.1/32,192.0.2.2/32,192.0.2.3/32,192.0.2.4/32"},
			0,
			[]string{"mitigation_limit"},
		},
		{
			"share reserved for operators", func(*inventory.Customer) {}, func(d *inventory.Safeguards) { d.SourceShare = 100; d.MaxMitigations, d.OperatorShare = 2, 50 }, same,
			[]string{"192.0.2.1/32,192.0.2.2/32,192.0.2.3/32,192.0.2.4/32"},
			0,
			[]string{"operator_share"},
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			sg := inventory.DefaultSafeguards()
			row.guard(sg)
			w := newWorld(t, row.docs(append(docsWithSoloC(row.change), sg))...)
			for _, r := range soloCSignals(4) {
				w.must(record.Mitigated, reason.Mitigated, r)
			}
			var got []string
			var said string
			collateral := 0.0
			for m := range w.s.Active() {
				var targets []string
				for _, p := range m.Targets {
					targets = append(targets, p.String())
				}
				got = append(got, strings.Join(targets, ","))
				said += m.Reason.Text + "\n" + strings.Join(m.Notes, "\n") + "\n"
				n, _ := m.Collateral()
				collateral += n
			}
			slices.Sort(got)
			if !slices.Equal(got, row.targets) || collateral != row.collateral {
				t.Errorf("active targets = %q with %v collateral addresses, want %q and %v", got, collateral, row.targets, row.collateral)
			}
			for _, text := range row.text {
				if !strings.Contains(said, text) {
					t.Errorf("reasons and notes lack the expected substring %q:\n%s", text, said)
				}
			}
			for i := range 4 {
				w.must(record.Ended, reason.AttackOver, end(fmt.Sprint("h", i), 2))
			}
			if n := w.s.ActiveCount(); n != 0 {
				t.Errorf("after all attacks ended: %d active mitigations, want 0", n)
			}
		})
	}
}

// TestMitigationsAreMergedWhenDetectorBudgetIsFull checks that a detector's mitigations are merged
// when it has used its share of a budget. Unattacked addresses are included only if the budget is
// one of rules.
func TestMitigationsAreMergedWhenDetectorBudgetIsFull(t *testing.T) {
	// Each case reports attacks on six hosts, with two rules each. The fields active and collateral
	// are the expected numbers of mitigations and of covered but unattacked addresses.
	for _, row := range []struct {
		name       string
		docs       []inventory.Document
		active     int
		collateral float64
	}{
		{"mitigations", append(docsWithSoloC(func(*inventory.Customer) {}), safeguardsWith(func(d *inventory.Safeguards) { d.MaxMitigations, d.OperatorShare = 4, 0 })), 2, 0},
		{"rules", docsWithSoloC(func(c *inventory.Customer) { c.MaxRules = 12 }), 4, 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, row.docs...)
			for _, r := range soloCSignals(6) {
				if d := w.decide(r); d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged {
					t.Fatalf("verdict = %+v, want Mitigated or Merged", d.Verdict)
				}
			}
			collateral := 0.0
			for m := range w.s.Active() {
				n, _ := m.Collateral()
				collateral += n
			}
			if n, _ := w.s.StartedBy("fnm-1"); n != row.active || collateral != row.collateral {
				t.Errorf("got %d active mitigations with %v collateral addresses, want %d and %v", n, collateral, row.active, row.collateral)
			}
		})
	}
}

// TestAggregationLeavesBudgetForOtherAttacks checks that attacks on 40 hosts of one customer are
// aggregated before they exhaust a limit of 20 mitigations, so that another customer's attack is
// still mitigated.
func TestAggregationLeavesBudgetForOtherAttacks(t *testing.T) {
	sg := safeguardsWith(func(d *inventory.Safeguards) { d.MaxMitigations, d.OperatorShare, d.SourceShare = 20, 0, 100 })
	w := newWorld(t, append(docsWithSoloC(func(*inventory.Customer) {}), sg)...)
	for i, r := range soloCSignals(40) {
		if d := w.decide(r); d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged {
			t.Fatalf("host %d: reason = %v, want verdict Mitigated or Merged", i, d.Verdict.Reason)
		}
	}
	w.must(record.Mitigated, reason.Mitigated, signal("x", 1, attack.VectorDNSAmplification, pfxs("198.51.100.1/32")))
}

// TestOnlyLowRiskRulesMayExceedDetectorBudget checks that a detector that has used its share of a
// router's table cannot add a harmful rule, such as a SYN discard. It may still add a low-risk
// rule, such as a discard of DNS responses to one address.
func TestOnlyLowRiskRulesMayExceedDetectorBudget(t *testing.T) {
	syn := &inventory.Policy{Name: "syn", Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"}}
	w := newWorld(t, withoutAggregation(append(baseDocsWithout([]string{"edge-1", "edge-2"}, xrRouter(20)), syn))...)
	// Of the 20 table entries, 16 may be used and 1 of those is reserved for operators. One
	// detector gets half of the other 15, rounded down to 7. Each SYN discard takes one entry.
	attacks := synSignals(8)
	for _, r := range attacks[:7] {
		w.must(record.Mitigated, reason.Mitigated, r)
	}
	next := attacks[7]
	expectText(t, w.must(record.Refused, reason.SourceShare, next).Verdict.Reason, "7 table entries of router xr-1", "may have 7")
	// The refused target is mitigated if the attack is DNS amplification instead.
	little := *next.(*decide.SignalRequest)
	little.Signal.AttackID, little.Signal.Vector = "dns", attack.VectorDNSAmplification
	d := w.must(record.Mitigated, reason.Mitigated, &little)
	if notes := strings.Join(d.Mitigations[0].Notes, "; "); !strings.Contains(notes, "fills more than its share") {
		t.Errorf("notes = %q, want substring \"fills more than its share\"", notes)
	}
	w.must(record.Ended, reason.AttackOver, end("dns", 2))
	w.must(record.Ended, reason.AttackOver, end("h0", 2)) // frees its table entry
	w.must(record.Mitigated, reason.Mitigated, next)
}

// TestDetectorLeavesCustomerQuotaForOthers checks that one detector may use most of a customer's
// quota, even for harmful rules, but must leave enough for an attack that another detector reports.
func TestDetectorLeavesCustomerQuotaForOthers(t *testing.T) {
	syn := &inventory.Policy{Name: "syn", Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"edge"}}
	// Operators keep 10 % of a quota, rounded down, and other detectors keep 1 mitigation or 2
	// rules. That leaves 12-1-1 mitigations, 12-1-2 rules, and 4-0-1 mitigations of the small
	// quota. Each SYN flood needs one rule.
	for _, row := range []struct {
		name   string
		change func(*inventory.Customer)
		most   int // number of attacks of one detector that are admitted
		text   string
	}{
		{"mitigations", func(c *inventory.Customer) { c.MaxMitigations = 12 }, 10, "10 active mitigations of customer solo-c, and this is 1 more, and one detector may have 10"},
		{"rules", func(c *inventory.Customer) { c.MaxRules = 12 }, 9, "9 rules of customer solo-c, and this is 1 more, and one detector may have 9"},
		{"a small quota", func(c *inventory.Customer) { c.MaxMitigations, c.MaxRules = 4, 5 }, 3, "3 active mitigations of customer solo-c, and this is 1 more, and one detector may have 3"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, withoutAggregation(append(docsWithSoloC(row.change), syn))...)
			attacks := asSYNFloods(soloCSignals(row.most + 1))
			for _, r := range attacks[:row.most] {
				w.must(record.Mitigated, reason.Mitigated, r)
			}
			next := attacks[row.most]
			expectText(t, w.must(record.Refused, reason.SourceShare, next).Verdict.Reason, row.text, "is for others", "of the customer")
			w.must(record.Mitigated, reason.Mitigated, signal("x", 1, attack.VectorDNSAmplification, pfxs("192.0.2.99/32"), func(s *attack.Signal) { s.Source = "fnm-2" }))
			w.must(record.Ended, reason.AttackOver, end("h0", 2)) // frees its part of the quota
			w.must(record.Mitigated, reason.Mitigated, next)
		})
	}
}

// TestSmallQuotaAdmitsFirstAttack checks that an unused rule quota admits an attack that fits into
// it, however small the quota is.
func TestSmallQuotaAdmitsFirstAttack(t *testing.T) {
	// A DNS amplification attack on one host needs two rules.
	for _, rules := range []int{2, 3, 4} {
		w := newWorld(t, withoutAggregation(docsWithSoloC(func(c *inventory.Customer) { c.MaxRules = rules }))...)
		w.must(record.Mitigated, reason.Mitigated, signal("x", 1, attack.VectorDNSAmplification, pfxs("192.0.2.99/32")))
	}
}

// TestSharedMitigationNarrowsToUnionOfLatestTargets checks that a mitigation with several causes
// narrows to the union of their latest targets. It does so at most once a minute, and only if the
// union is less than half of its addresses.
func TestSharedMitigationNarrowsToUnionOfLatestTargets(t *testing.T) {
	w := newWorld(t, carpetDocs()...)
	bomb := func(id string, seq uint64, targets ...string) *decide.SignalRequest {
		return signal(id, seq, attack.VectorCarpetBombing, pfxs(targets...))
	}
	w.must(record.Mitigated, reason.Mitigated, bomb("a", 1, "100.64.0.0/24"))
	w.must(record.Merged, reason.Merged, bomb("b", 1, "100.64.0.0/25"))
	w.must(record.Merged, reason.Merged, bomb("c", 1, "100.64.0.128/26"))
	w.now = w.now.Add(time.Minute)
	// Attack b still reports half of the /24.
	w.must(record.Merged, reason.Repetition, bomb("a", 2, "100.64.0.0/27"))
	// Together with the quarter that attack c reports, the targets still make up half.
	w.must(record.Merged, reason.Repetition, bomb("b", 2, "100.64.0.32/27"))
	d := w.must(record.Merged, reason.Narrowed, bomb("c", 2, "100.64.0.128/28"))
	expectText(t, d.Verdict.Reason, "M1 narrows from 100.64.0.0/24 to 100.64.0.0/27, 100.64.0.32/27, 100.64.0.128/28", "3 attacks")
	m := w.mitigation(1)
	expectEqual(t, "pieces", pfxs("100.64.0.0/26", "100.64.0.128/28"), m.Cut.Pieces)
	if len(m.Causes) != 3 || m.Phase != record.Active || m.Step != 0 {
		t.Errorf("M1: %d causes, phase %s, step %d, want 3 causes, Active and step 0", len(m.Causes), phaseName(m.Phase), m.Step)
	}
	w.must(record.Ended, reason.AttackOver, end("b", 3))
	// Too soon after the last narrowing.
	w.must(record.Merged, reason.Repetition, bomb("a", 3, "100.64.0.1/32"))
	w.now = w.now.Add(time.Minute)
	w.must(record.Merged, reason.Narrowed, bomb("a", 4, "100.64.0.1/32"))
	expectEqual(t, "pieces", pfxs("100.64.0.1/32", "100.64.0.128/28"), w.mitigation(1).Cut.Pieces)
	// Widening again starts a new mitigation.
	d = w.must(record.Mitigated, reason.Mitigated, bomb("a", 5, "100.64.0.0/24"))
	if n := len(w.mitigation(1).Causes); n != 1 || d.Verdict.Mitigation == 1 {
		t.Errorf("M1 has %d causes and the verdict names M%d, want 1 cause and a new mitigation", n, d.Verdict.Mitigation)
	}
}

// TestAggregateNarrowsToRemainingHosts checks that an aggregate of 32 attacked hosts narrows to the
// two whose attacks continue, even though it has more attacks than its field Causes can list.
func TestAggregateNarrowsToRemainingHosts(t *testing.T) {
	w := newWorld(t, carpetDocs()...)
	host := func(i int, seq uint64) *decide.SignalRequest {
		return signal(fmt.Sprint("h", i), seq, attack.VectorCarpetBombing, pfxs(fmt.Sprintf("100.64.0.%d/32", 64+i)))
	}
	for i := range 32 {
		if d := w.decide(host(i, 1)); d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged {
			t.Fatalf("host %d: verdict = %+v, want Mitigated or Merged", i, d.Verdict)
		}
	}
	w.now = w.now.Add(2 * time.Minute)
	for i := range 32 {
		if i != 3 && i != 30 {
			w.must(record.Ended, reason.AttackOver, end(fmt.Sprint("h", i), 2))
		}
	}
	// Only the attacks on hosts 3 and 30 (100.64.0.67 and 100.64.0.94) continue. The next report
	// narrows the mitigation.
	d := w.decide(host(30, 2))
	if d.Verdict.Reason.Code != reason.Narrowed {
		t.Fatalf("reason = %s (%s), want Narrowed", d.Verdict.Reason.Code, d.Verdict.Reason.Text)
	}
	m := d.Mitigations[0]
	expectEqual(t, "pieces", pfxs("100.64.0.67/32", "100.64.0.94/32"), m.Cut.Pieces)
	if n, _ := m.Collateral(); n != 0 || len(m.Reported) != 0 {
		t.Errorf("got %v collateral addresses and Reported = %v, want 0 and none", n, m.Reported)
	}
}

// TestAggregateIsNotBlackholed checks that a mitigation with aggregated targets does not escalate
// to a blackhole, and that a policy that starts with a blackhole does not aggregate.
func TestAggregateIsNotBlackholed(t *testing.T) {
	// The policy rate-limits the three hosts as one /30, and would blackhole after a minute.
	steps := ladderPolicy()
	steps.Vectors = []attack.Vector{attack.VectorCarpetBombing}
	steps.Aggregate = inventory.Aggregate{MinTargets: 2, MinShare: 20, WidestIPv4: 24, WidestIPv6: 48}
	steps.Ladder = []inventory.Step{steps.Ladder[0], {Action: attack.Action{Kind: attack.RTBH}, After: time.Minute}}
	docs := append(baseDocsWithout(nil, steps), rtbhRouter("bh-1", "127.0.0.14", 100, flowspec.IPv4))
	w := newWorld(t, docs...)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorCarpetBombing, pfxs("198.51.100.8/32", "198.51.100.9/32", "198.51.100.11/32"), withConfidence(0.9)))
	w.now = w.now.Add(3 * time.Minute)
	w.decide(w.escalateM1(time.Minute, 0.9))
	m := w.mitigation(1)
	if m.Step != 0 || m.Blocked.Code != reason.RTBHTooWide || len(m.Reported) == 0 {
		t.Fatalf("step = %d, Blocked = %+v, want an aggregate at step 0, blocked by RTBHTooWide", m.Step, m.Blocked)
	}
	expectText(t, m.Blocked, "3 addresses under attack are answered by 198.51.100.8/30", "that nobody attacks")

	// The same policy, which docs points to, now starts with the blackhole.
	steps.Ladder, steps.Action = nil, attack.Action{Kind: attack.RTBH}
	w = newWorld(t, docs...)
	d := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorCarpetBombing, pfxs("198.51.100.8/32", "198.51.100.9/32", "198.51.100.11/32"), withConfidence(0.9)))
	expectEqual(t, "pieces", pfxs("198.51.100.8/32", "198.51.100.9/32", "198.51.100.11/32"), d.Mitigations[0].Cut.Pieces)
}

// TestPendingAggregateReportsCollateral checks that the verdict on an aggregate that awaits
// approval states how many unattacked addresses it would affect.
func TestPendingAggregateReportsCollateral(t *testing.T) {
	p := approvalPolicy()
	p.Vectors, p.Aggregate = []attack.Vector{attack.VectorCarpetBombing}, inventory.Aggregate{MinTargets: 2, MinShare: 20, WidestIPv4: 24, WidestIPv6: 48}
	w := approvalWorld(t, p)
	// The two hosts are aggregated into 198.51.100.8/30, which adds .9 and .10.
	d := w.must(record.AwaitsApproval, reason.AwaitsApproval, signal("a", 1, attack.VectorCarpetBombing, pfxs("198.51.100.8/32", "198.51.100.11/32"), withConfidence(0.9)))
	expectText(t, d.Verdict.Reason, "2 official addresses that were not reported are acted on as well")
}
