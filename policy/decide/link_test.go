package decide_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// today returns the day that contains noon.
func today() links.Day { return links.DayOf(noon()) }

// linkReport returns the report for a completed day on which only the given links sent traffic.
func linkReport(day links.Day, prefixes ...string) *decide.ReportLinksRequest {
	r := links.Report{Day: day, Over: true}
	for _, p := range pfxs(prefixes...) {
		r.Sending = append(r.Sending, links.Use{Prefix: p, Bytes: 1e9, Services: []string{"tcp/443"}})
	}
	return &decide.ReportLinksRequest{Report: r}
}

// linkStages formats each link of s with its stage, the date of that stage and its block.
func linkStages(s *policy.State) []string {
	var out []string
	for l := range s.Links("") {
		out = append(out, strings.TrimSpace(fmt.Sprintf("%s %s %s %s", l.Prefix, l.Stage, l.Since, l.Block)))
	}
	return out
}

// TestLinkStageFollowsUsagePlansAndFilters checks how usage reports, renumbering plans and edge
// filters change the stage of each link, also after a snapshot. It also checks which prefixes count
// as covered by an edge filter.
func TestLinkStageFollowsUsagePlansAndFilters(t *testing.T) {
	// linkA belongs to uni-a and lies in block lb-7, and linkC belongs to solo-c. Both send for ten
	// days from 2026-04-24, while the other two links of uni-a are idle. Today is 2026-05-04.
	const linkA, linkC = "203.0.113.4/30", "192.0.2.200/30"
	w := finalizedWorld(t)
	for d := today() - 10; d < today(); d++ {
		w.must(record.Merged, reason.LinksReported, linkReport(d, linkA, linkC, "192.0.2.0/30"))
	}
	// A repeated report and one that is too old change nothing.
	w.must(record.Observed, reason.NothingToDo, linkReport(today()-1, linkA, linkC))
	w.must(record.Observed, reason.NothingToDo, linkReport(today()-links.Kept, linkA))
	clean, cleanV6 := "198.51.100.252/31 clean 2026-04-24", "2001:db8:100:ffff::/64 clean 2026-04-24"
	steps := []struct {
		name string
		do   decide.Request
		want []string
	}{
		{"reported", nil, []string{linkC + " sending 2026-04-24", linkA + " sending 2026-04-24 lb-7", clean, cleanV6}},
		{
			"a date is agreed on", &decide.PlanLinksRequest{Plan: links.Plan{Customer: "uni-a", Deadline: today() + 30}},
			[]string{linkC + " sending 2026-04-24", linkA + " agreed 2026-04-24 lb-7", clean, cleanV6},
		},
		{
			"a filter counts", &decide.FilterLinksRequest{Block: "lb-7", Filter: links.Counting},
			[]string{linkC + " sending 2026-04-24", linkA + " agreed 2026-04-24 lb-7", clean, cleanV6},
		},
		{
			"a filter denies", &decide.FilterLinksRequest{Block: "lb-7", Filter: links.Denying},
			[]string{linkC + " sending 2026-04-24", linkA + " filtered 2026-05-04 lb-7", clean, cleanV6},
		},
		{
			"an apply keeps the stages", &decide.ApplyRequest{Documents: baseDocs(), Prune: true},
			[]string{linkC + " sending 2026-04-24", linkA + " filtered 2026-05-04 lb-7", clean, cleanV6},
		},
	}
	for _, step := range steps {
		if step.do != nil {
			if d := w.decide(step.do); d.Verdict.Kind == record.Refused {
				t.Fatalf("%s: refused with %v, want success", step.name, d.Verdict.Reason)
			}
		}
		for _, s := range []*policy.State{w.s, restored(t, w.s)} {
			if diff := cmp.Diff(step.want, linkStages(s)); diff != "" {
				t.Errorf("%s: link stages (-want +got):\n%s", step.name, diff)
			}
		}
	}
	// A prefix that is added to a block later is not covered by its recorded filter. The prefixes
	// of a nested block are covered by the outer block's filter.
	more := &inventory.ProtectedBlock{Name: "lb-7", Kind: inventory.BlockLinks, Prefixes: pfxs("203.0.113.0/28", "198.51.100.252/30")}
	inner := &inventory.ProtectedBlock{Name: "lb-8", Kind: inventory.BlockLinks, Prefixes: pfxs("203.0.113.4/30")}
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{more, inner}})
	for p, want := range map[string]bool{linkA: true, "203.0.113.5/32": true, "198.51.100.252/31": false, "203.0.113.0/24": false} {
		if b, ok := w.s.FilteredUpstream(pfx(p)); ok != want || ok && b.Name != "lb-7" {
			t.Errorf("FilteredUpstream(%s) = %v, %v, want %v (block lb-7 if true)", p, b, ok, want)
		}
	}
	w.must(record.Merged, reason.LinksPlanned, &decide.FilterLinksRequest{Block: "lb-7", Filter: links.Denying})
	if _, ok := w.s.FilteredUpstream(pfx("198.51.100.252/31")); !ok {
		t.Error("after recording the filter again: FilteredUpstream(198.51.100.252/31) = false, want true")
	}
	// The filter's record outlives the block's document, until a request without a filter removes
	// it.
	gone := []policy.Change{&policy.DeleteDocument{Ref: more.Ref()}}
	var err error
	if w.s, err = w.s.Apply(policy.Entry{Index: w.index, At: w.now}, gone); err != nil {
		t.Fatal(err)
	}
	if _, ok := w.s.FilteredUpstream(pfx(linkA)); !ok {
		t.Errorf("after deleting the block: FilteredUpstream(%s) = false, want true", linkA)
	}
	w.must(record.Merged, reason.LinksPlanned, &decide.FilterLinksRequest{Block: "lb-7"})
	w.must(record.Refused, reason.UnknownBlock, &decide.FilterLinksRequest{Block: "lb-7"})
}

// TestLinkPlansFiltersAndReportsAreValidated checks the reason code and text for valid and invalid
// link plans, filters and reports.
func TestLinkPlansFiltersAndReportsAreValidated(t *testing.T) {
	plan := func(change func(*links.Plan)) *decide.PlanLinksRequest {
		p := links.Plan{Customer: "uni-a", Owner: "Kim", Deadline: today() + 30, Notes: "called\ntwice", MovesTo: pfxs("198.51.100.10/32")}
		if change != nil {
			change(&p)
		}
		return &decide.PlanLinksRequest{Plan: p}
	}
	movesTo := func(p string) func(*links.Plan) { return func(pl *links.Plan) { pl.MovesTo = pfxs(p) } }
	for _, row := range []struct {
		name string
		do   decide.Request
		code reason.Code
		says string
	}{
		{"a plan", plan(nil), reason.LinksPlanned, "customer uni-a: done by 2026-06-03, moves to 198.51.100.10, owner Kim, with notes"},
		{"the same again", plan(nil), reason.Unchanged, ""},
		{"another date", plan(func(p *links.Plan) { p.Deadline += 7 }), reason.LinksPlanned, "2026-06-10"},
		{"a past date", plan(func(p *links.Plan) { p.Deadline = today() - 1 }), reason.Malformed, "2026-05-03 is in the past"},
		{"another customer's address", plan(movesTo("192.0.2.1/32")), reason.Malformed, "192.0.2.1 is not in an official prefix of customer uni-a"},
		{"a link address", plan(movesTo("203.0.113.5/32")), reason.Malformed, "203.0.113.5 is protected: 203.0.113.4/30 (link of uni-a)"},
		{"control characters", plan(func(p *links.Plan) { p.Owner = "a\nb" }), reason.Malformed, "plan.owner"},
		{"a customer that does not exist", plan(func(p *links.Plan) { p.Customer = "nobody" }), reason.UnknownCustomer, `"nobody"`},
		{"no customer and no block", &decide.PlanLinksRequest{}, reason.Malformed, "plan.customer"},
		{"both", &decide.PlanLinksRequest{Block: "lb-7", Plan: links.Plan{Customer: "uni-a"}}, reason.Malformed, "plan.customer"},
		{"an empty plan", &decide.PlanLinksRequest{Plan: links.Plan{Customer: "uni-a"}}, reason.LinksPlanned, "plan removed"},
		{"a block", &decide.PlanLinksRequest{Block: "lb-7", Due: today() + 60}, reason.LinksPlanned, "block lb-7 has to be free by 2026-07-03"},
		{"a block of resolvers", &decide.PlanLinksRequest{Block: "resolvers", Due: today() + 60}, reason.UnknownBlock, "resolver"},
		{"a block that does not exist", &decide.FilterLinksRequest{Block: "lb-8", Filter: links.Denying}, reason.UnknownBlock, `"lb-8"`},
		{"an unknown filter value", &decide.FilterLinksRequest{Block: "lb-7", Filter: "open"}, reason.Malformed, `"open"`},
		{"a filter while a link sends", &decide.FilterLinksRequest{Block: "lb-7", Filter: links.Denying}, reason.LinksPlanned, "1 link in the block still sends"},
		{"a filter that is gone", &decide.FilterLinksRequest{Block: "lb-7"}, reason.LinksPlanned, "block lb-7 no longer has an edge filter"},
		{"a day that has not ended", linkReport(today()), reason.Malformed, "2026-05-04"},
		{"a future day", &decide.ReportLinksRequest{Report: links.Report{Day: today() + 1}}, reason.Malformed, "2026-05-05"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := finalizedWorld(t)
			w.decide(linkReport(today()-1, "203.0.113.4/30"))
			// The cases that repeat or remove a plan or filter need one to exist.
			if row.code == reason.Unchanged || strings.Contains(row.says, "removed") || strings.Contains(row.says, "no longer") {
				w.decide(plan(nil))
				w.decide(&decide.FilterLinksRequest{Block: "lb-7", Filter: links.Counting})
			}
			d := w.decide(row.do)
			if d.Verdict.Reason.Code != row.code {
				t.Errorf("reason = %v, want %s", d.Verdict.Reason, row.code)
			}
			expectText(t, d.Verdict.Reason, row.says)
		})
	}
}

// TestRemovedCustomersPlanDoesNotAffectOthers checks that the renumbering plan of a removed
// customer does not restrict the next owner of its addresses, also after a snapshot, and that it
// can still be deleted.
func TestRemovedCustomersPlanDoesNotAffectOthers(t *testing.T) {
	holes := &inventory.Policy{Name: "rtbh", Priority: 99, Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.RTBH}}
	space := pfxs("100.64.0.0/24")
	zeta, alpha := &inventory.Customer{ID: "zeta", Official: space}, &inventory.Customer{ID: "alpha", Official: space}
	w := finalizedWorld(t, append(baseDocs(), holes, rtbhRouter("rtbh-1", "127.0.0.21", 1000, flowspec.IPv4), zeta)...)
	plan := func(customer string, to ...string) *decide.PlanLinksRequest {
		return &decide.PlanLinksRequest{Plan: links.Plan{Customer: customer, MovesTo: pfxs(to...)}}
	}
	attacked := signal("a", 1, attack.VectorSYNFlood, pfxs("100.64.0.7/32"))
	// No policy may blackhole an address to which a plan moves its customer.
	w.must(record.Merged, reason.LinksPlanned, plan("zeta", "100.64.0.7/32"))
	w.must(record.Refused, reason.MovesTo, attacked)
	// The customer alpha takes over the prefix from zeta, and makes the same plan.
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{alpha}, Deletes: []inventory.DocumentRef{zeta.Ref()}})
	w.must(record.Merged, reason.LinksPlanned, plan("alpha", "100.64.0.7/32"))
	w.must(record.Refused, reason.MovesTo, attacked)
	w.s = restored(t, w.s)
	w.must(record.Refused, reason.MovesTo, attacked)
	// A plan without addresses deletes the plan. Only that of zeta is then left.
	w.must(record.Merged, reason.LinksPlanned, plan("alpha"))
	w.must(record.Refused, reason.UnknownCustomer, plan("zeta", "100.64.0.8/32"))
	for _, s := range []*policy.State{w.s, restored(t, w.s)} {
		if d := decide.Decide(s, attacked, policy.Entry{Index: w.index + 1, At: w.now, By: "detector/fnm-1"}); d.Verdict.Kind != record.Mitigated {
			t.Errorf("signal for the new owner: reason = %v, want verdict Mitigated despite the removed customer's plan", d.Verdict.Reason)
		}
	}
	// The plan of the removed customer can be deleted, once.
	w.must(record.Merged, reason.LinksPlanned, plan("zeta"))
	w.must(record.Refused, reason.UnknownCustomer, plan("zeta"))
}

// TestPolicyDoesNotBlackholeRenumberedAddress checks that no policy blackholes the address to which
// a customer moves from its link address. An operator may do so, and gets a warning.
func TestPolicyDoesNotBlackholeRenumberedAddress(t *testing.T) {
	ladder := &inventory.Policy{
		Name: "rtbh", Priority: 99, Vectors: []attack.Vector{attack.VectorSYNFlood}, Action: attack.Action{Kind: attack.RTBH},
	}
	steps := &inventory.Policy{
		Name: "steps", Priority: 98, Vectors: []attack.Vector{attack.VectorUDPFlood},
		Ladder: []inventory.Step{
			{Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
			{Action: attack.Action{Kind: attack.RTBH}, After: time.Minute},
		},
	}
	marks := &inventory.Policy{
		Name: "marks", Priority: 97, Vectors: []attack.Vector{attack.VectorICMPFlood},
		Ladder: []inventory.Step{{Action: attack.Action{Kind: attack.Mark, DSCP: 8}}, {Action: attack.Action{Kind: attack.RTBH}, After: time.Minute}},
	}
	w := finalizedWorld(t, append(baseDocs(), ladder, steps, marks, rtbhRouter("rtbh-1", "127.0.0.21", 1000, flowspec.IPv4))...)
	w.decide(&decide.PlanLinksRequest{Plan: links.Plan{Customer: "uni-a", MovesTo: pfxs("198.51.100.10/32")}})

	// A policy that starts with a blackhole is refused, or leaves the address out.
	d := w.must(record.Refused, reason.MovesTo, signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.10/32")))
	expectText(t, d.Verdict.Reason, "customer uni-a moves from the addresses of its links to 198.51.100.10", "start it manually")
	d = w.must(record.Mitigated, reason.Mitigated, signal("b", 1, attack.VectorSYNFlood, pfxs("198.51.100.10/32", "198.51.100.20/32")))
	if diff := cmp.Diff(pfxs("198.51.100.20/32"), d.Mitigations[0].Cut.Pieces, cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" {
		t.Errorf("blackholed destinations (-want +got):\n%s", diff)
	}

	// A rate limit on the address does not escalate to a blackhole.
	d = w.must(record.Mitigated, reason.Mitigated, signal("c", 1, attack.VectorUDPFlood, pfxs("198.51.100.10/32")))
	id := d.Verdict.Mitigation
	w.now = w.now.Add(2 * time.Minute)
	w.decide(&decide.EscalateRequest{Reports: []record.AttackReport{{ID: id, At: w.now}}})
	if m := w.mitigation(id); m.Step != 0 || m.Blocked.Code != reason.MovesTo {
		t.Errorf("M%d is at step %d, blocked by %v, want step 0 and MovesTo", id, m.Step, m.Blocked)
	}

	// A mark filters nothing, so the mitigation can drop that address and escalate for the other
	// target.
	d = w.must(record.Mitigated, reason.Mitigated, signal("d", 1, attack.VectorICMPFlood, pfxs("198.51.100.10/32", "198.51.100.30/32")))
	id = d.Verdict.Mitigation
	w.now = w.now.Add(2 * time.Minute)
	w.decide(&decide.EscalateRequest{Reports: []record.AttackReport{{ID: id, At: w.now}}})
	if m := w.mitigation(id); m.Step != 1 || !slices.Equal(m.Cut.Pieces, pfxs("198.51.100.30/32")) {
		t.Errorf("M%d is at step %d for %v, blocked by %v, want step 1 for 198.51.100.30/32", id, m.Step, m.Cut.Pieces, m.Blocked)
	}

	// An operator's blackhole starts, and both it and a later plan carry a warning.
	byHand := &decide.StartRequest{Targets: pfxs("198.51.100.10/32"), Action: attack.Action{Kind: attack.RTBH}}
	d = w.must(record.Mitigated, reason.Started, byHand)
	m := w.mitigation(d.Verdict.Mitigation)
	if text := w.s.CutsOff(m); !strings.Contains(text, "customer uni-a moves from the addresses of its links to 198.51.100.10") || !slices.Contains(m.Notes, text) {
		t.Errorf("CutsOff() = %q, notes = %q, want a warning about the move to 198.51.100.10 in both", text, m.Notes)
	}
	d = w.decide(&decide.PlanLinksRequest{Plan: links.Plan{Customer: "uni-a", Notes: "x", MovesTo: pfxs("198.51.100.10/32")}})
	expectText(t, d.Verdict.Reason, fmt.Sprintf("M%d currently discards all traffic to 198.51.100.10", m.ID))
}
