package decide_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// customerWithLinks returns the customer "many" with n links.
func customerWithLinks(n int) *inventory.Customer {
	c := &inventory.Customer{ID: "many", Name: "Many links", Official: pfxs("100.64.0.0/16")}
	for i := range n {
		c.Links = append(c.Links, inventory.Link{Prefix: pfx(fmt.Sprintf("100.65.%d.%d/30", i/64, i%64*4)), PE: "pe1", Interface: fmt.Sprint("xe-", i), State: inventory.LinkClean})
	}
	return c
}

// TestBulkRemovalMustBeConfirmedWithExactCount checks that an apply must state the exact number of
// removals if it removes more than 2 % of all links, or any address space of a protected block.
func TestBulkRemovalMustBeConfirmedWithExactCount(t *testing.T) {
	base := baseDocsWithout([]string{"uni-a", "lab-b", "solo-c", "lb-7"}, customerWithLinks(100),
		&inventory.ProtectedBlock{Name: "b1", Kind: inventory.BlockLinks, Prefixes: pfxs("100.65.0.0/16")},
		&inventory.ProtectedBlock{Name: "b2", Kind: inventory.BlockIXPLAN, Prefixes: pfxs("100.66.0.0/24", "100.67.0.0/24")})
	block := func(name string, ps ...string) inventory.Document {
		return &inventory.ProtectedBlock{Name: name, Kind: inventory.BlockLinks, Prefixes: pfxs(ps...)}
	}
	moved := customerWithLinks(100)
	moved.Links = moved.Links[:50]
	other := &inventory.Customer{ID: "other", Name: "Other", Links: customerWithLinks(100).Links[50:]}
	rows := []struct {
		name  string
		docs  []inventory.Document
		prune bool
		need  int
	}{
		{"two of a hundred", []inventory.Document{customerWithLinks(98)}, false, 0},
		{"three of a hundred", []inventory.Document{customerWithLinks(97)}, false, 3},
		{"half of them", []inventory.Document{customerWithLinks(50)}, false, 50},
		{"moved to another customer", []inventory.Document{moved, other}, false, 0},
		{"a block becomes narrower", []inventory.Document{block("b1", "100.65.0.0/17")}, false, 1},
		{"a block becomes wider", []inventory.Document{block("b1", "100.64.0.0/15")}, false, 0},
		{"a block in two halves", []inventory.Document{block("b1", "100.65.0.0/17", "100.65.128.0/17")}, false, 0},
		{"a block loses one of two", []inventory.Document{block("b2", "100.66.0.0/24")}, false, 1},
		{"a block is replaced by other prefixes", []inventory.Document{block("b2", "100.68.0.0/24")}, false, 2},
		{"space moves to another block", []inventory.Document{block("b2", "100.66.0.0/24"), block("b3", "100.67.0.0/24")}, false, 0},
		{"links and block", []inventory.Document{customerWithLinks(99), block("b2", "100.66.0.0/24")}, false, 2},
		{"customer is gone", slices.DeleteFunc(slices.Clone(base), func(d inventory.Document) bool { return d.Ref().Name == "many" }), true, 100},
		{"blocks are gone", slices.DeleteFunc(slices.Clone(base), func(d inventory.Document) bool { return d.Ref().Name == "b2" }), true, 2},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			// Confirm one removal too few, the exact number (row.need), and one too many.
			for stated := -1; stated <= 1; stated++ {
				w := newWorld(t, base...)
				req := &decide.ApplyRequest{Documents: row.docs, Prune: row.prune, AllowRemovals: row.need + stated}
				if row.need == 0 || stated == 0 {
					d := w.must(record.Mitigated, reason.Applied, req)
					if d.Plan.RemovalsToAllow != row.need {
						t.Errorf("Plan.RemovalsToAllow = %d, want %d", d.Plan.RemovalsToAllow, row.need)
					}
					continue
				}
				before := w.s.Digest()
				d := w.must(record.Refused, reason.RemovalsNeedNumber, req)
				expectText(t, d.Verdict.Reason, fmt.Sprintf("exactly %d", row.need))
				if d.Plan == nil || d.Plan.RemovalsToAllow != row.need || len(d.Plan.LinksRemoved)+len(d.Plan.ProtectedRemoved) != row.need {
					t.Errorf("plan = %+v, want %d removals listed and to be allowed", d.Plan, row.need)
				}
				if w.s.Digest() != before {
					t.Error("the refused apply changed the state digest, want it unchanged")
				}
			}
		})
	}
}

// TestApplyCannotRaiseItsOwnRemovalLimit checks that link removals are checked against the
// safeguards that were in force before the apply, not those that it contains.
func TestApplyCannotRaiseItsOwnRemovalLimit(t *testing.T) {
	w := newWorld(t)
	loose := inventory.DefaultSafeguards()
	loose.MaxRemovedLinksPercent = 100
	uni := *baseDocs()[0].(*inventory.Customer)
	uni.Links = uni.Links[:2] // removes one of its three links
	w.must(record.Refused, reason.RemovalsNeedNumber, &decide.ApplyRequest{Documents: []inventory.Document{loose, &uni}})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{loose}})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&uni}})
}

// withoutDifferences ignores ApplyPlan.Differences, which TestCompareDocumentsListsChangedFields
// covers.
func withoutDifferences() cmp.Option { return cmpopts.IgnoreFields(decide.ApplyPlan{}, "Differences") }

// TestApplyPlanListsDocumentChanges checks that the plan lists each document as added, changed,
// removed or unchanged.
func TestApplyPlanListsDocumentChanges(t *testing.T) {
	w := newWorld(t)
	docs := baseDocsWithout([]string{"floods", "lab-b"}, &inventory.Customer{ID: "new", Name: "New", Official: pfxs("100.64.0.0/16")},
		&inventory.Customer{ID: "lab-b", Name: "Lab B", Official: pfxs("203.0.114.0/24"), Within: "uni-a"})
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: docs, Prune: true})
	want := &decide.ApplyPlan{
		Added:   []inventory.DocumentRef{{Kind: inventory.KindCustomer, Name: "new"}},
		Changed: []inventory.DocumentRef{{Kind: inventory.KindCustomer, Name: "lab-b"}},
		Removed: []inventory.DocumentRef{{Kind: inventory.KindPolicy, Name: "floods"}},
		Unchanged: []inventory.DocumentRef{
			{Kind: inventory.KindCustomer, Name: "solo-c"},
			{Kind: inventory.KindCustomer, Name: "uni-a"},
			{Kind: inventory.KindProtectedBlock, Name: "lb-7"},
			{Kind: inventory.KindProtectedBlock, Name: "resolvers"},
			{Kind: inventory.KindRouter, Name: "edge-1"},
			{Kind: inventory.KindRouter, Name: "edge-2"},
			{Kind: inventory.KindRouter, Name: "transit-1"},
			{Kind: inventory.KindPolicy, Name: "amplification"},
		},
		LinksBefore: 4, LinksAfter: 4,
	}
	if diff := cmp.Diff(want, d.Plan, comparePrefixes(), withoutDifferences()); diff != "" {
		t.Errorf("plan (-want +got):\n%s", diff)
	}
	if _, found := w.s.Document(inventory.DocumentRef{Kind: inventory.KindPolicy, Name: "floods"}); found {
		t.Error("policy floods still exists after pruning, want it removed")
	}
	w.must(record.Merged, reason.Unchanged, &decide.ApplyRequest{Documents: docs, Prune: true})
}

// TestApplyRecomputesDestinations checks the destinations of an active mitigation after an apply
// changes protected blocks, customers or links. They may shrink but never grow.
func TestApplyRecomputesDestinations(t *testing.T) {
	block := func(ps ...string) inventory.Document {
		return &inventory.ProtectedBlock{Name: "late", Kind: inventory.BlockInfrastructure, Prefixes: pfxs(ps...)}
	}
	// The mitigation targets 198.51.100.0/24 of uni-a. It starts with seven destinations, because
	// it leaves out the link 198.51.100.252/31.
	rows := []struct {
		name        string
		docs        []inventory.Document
		pieces      []string // nil if the mitigation ends
		unprotected []string
		narrowed    bool
	}{
		{"block added", []inventory.Document{block("198.51.100.0/25")}, []string{
			"198.51.100.128/26", "198.51.100.192/27", "198.51.100.224/28",
			"198.51.100.240/29", "198.51.100.248/30", "198.51.100.254/31",
		}, nil, true},
		{"block elsewhere", []inventory.Document{block("203.0.112.0/25")}, []string{
			"198.51.100.0/25", "198.51.100.128/26", "198.51.100.192/27", "198.51.100.224/28",
			"198.51.100.240/29", "198.51.100.248/30", "198.51.100.254/31",
		}, nil, false},
		{"all protected", []inventory.Document{block("198.51.100.0/24")}, nil, nil, false},
		{
			"nested customer added",
			[]inventory.Document{&inventory.Customer{ID: "late", Name: "Late", Within: "uni-a", Official: pfxs("198.51.100.128/25")}},
			[]string{"198.51.100.0/25"},
			nil, true,
		},
		{
			"link removed",
			[]inventory.Document{&inventory.Customer{ID: "uni-a", Name: "University A", Official: pfxs("198.51.100.0/24", "203.0.112.0/22", "2001:db8:100::/40"), Links: []inventory.Link{
				{Prefix: pfx("203.0.113.4/30"), PE: "pe1", Interface: "xe-0/0/1", Block: "lb-7", State: inventory.LinkInUse},
				{Prefix: pfx("2001:db8:100:ffff::/64"), PE: "pe2", Interface: "xe-0/0/2", State: inventory.LinkClean},
			}}},
			[]string{"198.51.100.0/25", "198.51.100.128/26", "198.51.100.192/27", "198.51.100.224/28", "198.51.100.240/29", "198.51.100.248/30", "198.51.100.254/31"},
			[]string{"198.51.100.252/31"},
			false,
		},
		{"official prefixes removed", []inventory.Document{&inventory.Customer{
			ID: "uni-a", Name: "University A", Official: pfxs("198.51.100.0/26", "203.0.112.0/22", "2001:db8:100::/40"),
			Links: baseDocs()[0].(*inventory.Customer).Links,
		}}, []string{"198.51.100.0/26"}, nil, true},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			old := w.must(record.Mitigated, reason.Started, limit(1e6, "198.51.100.0/24")).Mitigations[0]
			req := &decide.ApplyRequest{Documents: row.docs}
			d := decide.Decide(w.s, req, policy.Entry{At: noon()})
			req.AllowRemovals = d.Plan.RemovalsToAllow
			d = w.must(record.Mitigated, reason.Applied, req)
			m := w.mitigation(1)
			if row.pieces == nil {
				if m.Phase != record.Over || m.End != record.EndNothingLeft || !slices.Equal(d.Plan.Ended, []record.MitigationID{1}) {
					t.Fatalf("M1: phase = %s, End = %q, Plan.Ended = %v, want Over, EndNothingLeft and [1]", phaseName(m.Phase), m.End, d.Plan.Ended)
				}
				return
			}
			if diff := cmp.Diff(pfxs(row.pieces...), m.Cut.Pieces, comparePrefixes()); diff != "" {
				t.Errorf("destinations (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(pfxs(row.unprotected...), m.Cut.Unprotected, comparePrefixes()); diff != "" {
				t.Errorf("unprotected prefixes (-want +got):\n%s", diff)
			}
			if (len(d.Plan.Narrowed) > 0) != row.narrowed || len(m.Rules) != len(row.pieces) {
				t.Errorf("Plan.Narrowed = %v with %d rules, want narrowed = %t with %d rules", d.Plan.Narrowed, len(m.Rules), row.narrowed, len(row.pieces))
			}
			if !m.Expires.Equal(old.Expires) || !m.Created.Equal(old.Created) || len(m.Variants) != len(old.Variants) {
				t.Errorf("after the apply: M1 = %+v, want Created, Expires and the number of variants as in %+v", m, old)
			}
		})
	}
}

// TestRemovingCustomerEndsItsMitigations checks that an apply that prunes a customer ends that
// customer's mitigation, and leaves another customer's active.
func TestRemovingCustomerEndsItsMitigations(t *testing.T) {
	w := newWorld(t)
	// M1 is for lab-b, and M2 for uni-a.
	w.decide(discard("203.0.114.7/32"))
	w.decide(discard("198.51.100.7/32"))
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: baseDocsWithout([]string{"lab-b"}), Prune: true})
	if diff := cmp.Diff([]record.MitigationID{1}, d.Plan.Ended); diff != "" {
		t.Errorf("mitigations that the apply ends (-want +got):\n%s", diff)
	}
	if w.mitigation(1).End != record.EndNothingLeft || w.mitigation(2).Phase != record.Active {
		t.Errorf("M1.End = %q, M2.Phase = %s, want EndNothingLeft and Active", w.mitigation(1).End, phaseName(w.mitigation(2).Phase))
	}
}

// TestApplyDropsMatchesOnProtectedSources checks that an apply removes the matches whose source
// prefix overlaps newly protected space, and ends a mitigation that has no other match.
func TestApplyDropsMatchesOnProtectedSources(t *testing.T) {
	sources := func(ps ...string) func(*attack.Signal) {
		return func(s *attack.Signal) { s.SourcePrefixes = pfxs(ps...) }
	}
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), sources("8.8.8.0/24", "9.9.9.0/24")))
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.8/32"), sources("8.8.8.0/24")))
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "late", Kind: inventory.BlockResolver, Prefixes: pfxs("8.8.8.8/32")},
	}})
	if diff := cmp.Diff(&decide.ApplyPlan{Added: d.Plan.Added, LinksBefore: 4, LinksAfter: 4, Narrowed: []record.MitigationID{1}, Ended: []record.MitigationID{2}, GivesUp: []string{
		"M1 leaves out 2 matches by source, since the source overlaps protected space now: what comes from there passes",
		"M2 ends (every source prefix now overlaps protected space) and leaves 1 address (100 %) without protection, 198.51.100.8: what it kept back there passes at any rate",
	}}, d.Plan, comparePrefixes(), withoutDifferences()); diff != "" {
		t.Errorf("plan (-want +got):\n%s", diff)
	}
	for _, r := range w.mitigation(1).Rules {
		if src, ok := r.Match.Source(); !ok || src != pfx("9.9.9.0/24") {
			t.Errorf("M1 still has rule %s, want only rules with source 9.9.9.0/24", r)
		}
	}
}

// TestRecomputedRulesStayWithinRouterLimit checks that a mitigation keeps only as many destinations
// as the router can hold when a new protected block splits it.
func TestRecomputedRulesStayWithinRouterLimit(t *testing.T) {
	// The only router of the group "transit" has max_prefix 20, of which 80 % may be used.
	w := newWorld(t)
	req := discard("203.0.112.0/24")
	req.Groups = []string{"transit"}
	w.must(record.Mitigated, reason.Started, req)
	other := discard("198.51.100.128/25")
	other.Groups = []string{"transit"}
	w.must(record.Mitigated, reason.Started, other) // 6 rules, so 7 of 16 are in use
	if got := w.s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "transit"); got != 7 {
		t.Fatalf("before the apply: got %d rules, want 7", got)
	}
	// Two protected addresses split the /24 of M1 into 14 prefixes, but only 10 fit.
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "late", Kind: inventory.BlockCustomerEdge, Prefixes: pfxs("203.0.112.1/32", "203.0.112.129/32")},
	}})
	if got := w.s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "transit"); got != 16 {
		t.Errorf("after the apply: got %d rules, want the router's limit of 16", got)
	}
	m := w.mitigation(1)
	if len(m.Cut.Pieces) != 10 || !m.Cut.Rounded || len(m.Cut.Unprotected) != 4 {
		t.Errorf("M1.Cut = %+v, want Rounded with 10 pieces and 4 unprotected prefixes", m.Cut)
	}
}

// TestRouterLimitBelowActiveRulesIsRefused checks that an apply cannot lower a router's max_prefix
// so far that the active rules no longer fit.
func TestRouterLimitBelowActiveRulesIsRefused(t *testing.T) {
	w := newWorld(t)
	req := discard("203.0.112.0/22")
	req.Groups = []string{"transit"}
	w.must(record.Mitigated, reason.Started, req)
	// Without the protected block and lab-b, the /22 takes 6 rules. A max_prefix of 7 permits 5.
	small := router("transit-1", "transit", "127.0.0.13", 7, flowspec.IPv4)
	d := w.must(record.Refused, reason.RouterBudget, &decide.ApplyRequest{Documents: []inventory.Document{small}})
	expectText(t, d.Verdict.Reason, "router transit-1 ", "would have 6 active rules", "its limit of 5 (80 % of its max-prefix 7)")
	w.decide(&decide.WithdrawAllRequest{})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{small}})
}

// TestEachLifecycleOperationUpdatesStoredMitigation checks that renewing and extending a mitigation
// set its expiry relative to the current time, and that expiry and withdrawal end it and record the
// cause.
func TestEachLifecycleOperationUpdatesStoredMitigation(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
	w.must(record.Mitigated, reason.Started, discard("198.51.100.9/32"))
	expires := func(id record.MitigationID, want time.Duration) {
		t.Helper()
		if got := w.mitigation(id).Expires.Sub(noon()); got != want {
			t.Errorf("M%d expires after %s, want %s", id, got, want)
		}
	}
	// M1 has the lifetime of the policy "amplification", and the manual M2 has the default.
	expires(1, 30*time.Minute)
	expires(2, time.Hour)
	// M1 is renewed only after more than half of its lifetime. The repeated ID, the manual M2 and
	// the unknown M77 cause no further change.
	w.now = noon().Add(15 * time.Minute)
	w.must(record.Observed, reason.NothingToDo, &decide.RenewRequest{IDs: []record.MitigationID{1}})
	w.now = noon().Add(16 * time.Minute)
	d := w.must(record.Mitigated, reason.Renewed, &decide.RenewRequest{IDs: []record.MitigationID{1, 1, 2, 77}})
	if len(d.Changes) != 1 {
		t.Errorf("renewal made %d changes, want 1", len(d.Changes))
	}
	expires(1, 46*time.Minute)
	// An extension counts from now, so it can also shorten a mitigation.
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 2, Lifetime: 24 * time.Hour})
	expires(2, 24*time.Hour+16*time.Minute)
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 2, Lifetime: time.Minute})
	expires(2, 17*time.Minute)
	w.now = noon().Add(17 * time.Minute)
	d = w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	if m := w.mitigation(2); len(d.Changes) != 1 || m.End != record.EndExpired || !m.EndedAt.Equal(w.now) || m.Phase != record.Over {
		t.Errorf("expiry made %d changes, M2 = %+v, want 1 change and M2 ended now with EndExpired", len(d.Changes), m)
	}
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	if m := w.mitigation(1); m.End != record.EndWithdrawn || m.EndedBy != "operator/alice" || m.EndNote != "ticket 4711" {
		t.Errorf("M1 = %+v, want withdrawn by operator/alice with note \"ticket 4711\"", m)
	}
	if n := len(slices.Collect(w.s.Active())); n != 0 {
		t.Errorf("after expiry and withdrawal: %d active mitigations, want 0", n)
	}
}
