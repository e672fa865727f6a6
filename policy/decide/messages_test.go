package decide_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func match(t testing.TB, text string) flowspec.Match {
	t.Helper()
	m, err := flowspec.ParseMatch(text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// TestOverlapNoteMatchesAnnouncedRoute checks the note of a mitigation that overlaps another, and
// that routers apply the stronger action, as the note says.
func TestOverlapNoteMatchesAnnouncedRoute(t *testing.T) {
	const host = "203.0.113.40/32"
	flood := signal("flood", 1, attack.VectorUDPFlood, pfxs(host)) // a policy's rate limit
	drop := signal("dns", 1, dns, pfxs(host))                      // a policy's discard
	matching := func(r *decide.StartRequest, text string) *decide.StartRequest {
		r.Match = match(t, text)
		return r
	}
	const exactly = "ipv4 proto udp" // the policy's match for the flood
	rows := []struct {
		name        string
		first, then decide.Request
	}{
		{"discard by the same rule", limit(1e6, host), discard(host, "203.0.113.50/32")},
		{"an operator's discard over a policy's limit", flood, matching(discard(host), exactly)},
		{"a policy's discard under an operator's limit", matching(limit(1e6, host), "ipv4 proto udp sport 53"), drop},
		{"a discard around it", limit(1e6, host), discard("203.0.113.32/27")},
		{"a limit under the same rule", discard(host), limit(1e6, host)},
		{"an operator's limit in place of a policy's discard", drop, matching(limit(1e6, host), "ipv4 proto udp sport 53")},
		{"a limit inside", discard("203.0.113.32/27"), limit(1e6, host)},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			w.decide(row.first)
			if d := w.decide(row.then); d.Verdict.Kind != record.Mitigated {
				t.Fatalf("verdict = %s (%s), want Mitigated", verdictName(d.Verdict.Kind), d.Verdict.Reason.Text)
			}
			notes := reason.Reason{Text: strings.Join(w.mitigation(2).Notes, "\n")}
			expectText(t, notes, "overlaps M1", "at 203.0.113.40: while both are active, the stronger action applies")
			expectEqual(t, "treatment", "discard", w.treatmentOf("203.0.113.40"))
		})
	}
}

// TestLosingHalfOfCustomerLinksNeedsConfirmation checks that an apply must state its number of
// removals if a customer loses at least half of its links, even if they are a tiny share of all
// links.
func TestLosingHalfOfCustomerLinksNeedsConfirmation(t *testing.T) {
	// The function own returns a customer with n links.
	own := func(id inventory.CustomerID, n int) *inventory.Customer {
		c := &inventory.Customer{ID: id, Name: "Few links"}
		for i := range n {
			c.Links = append(c.Links, inventory.Link{Prefix: pfx(fmt.Sprintf("100.70.%d.%d/30", len(id), i*4))})
		}
		return c
	}
	base := baseDocsWithout([]string{"uni-a", "lab-b", "solo-c"}, customerWithLinks(500), own("a", 1), own("bb", 2), own("ccc", 3))
	// There are 506 links at first: 500 of "many", 1 of a, 2 of bb and 3 of ccc. The field need is
	// the number of removals that the apply must confirm, and row.says is part of its refusal.
	rows := []struct {
		name string
		docs []inventory.Document
		need int
		says string
	}{
		{"one of three", []inventory.Document{own("ccc", 2)}, 0, ""},
		{"one of two", []inventory.Document{own("bb", 1)}, 1, "these customers would lose at least half of their links: bb (1 of 2). "},
		{"the only one", []inventory.Document{own("a", 0)}, 1, "these customers would lose at least half of their links: a (1 of 1). "},
		{"two of three", []inventory.Document{own("ccc", 1)}, 2, "these customers would lose at least half of their links: ccc (2 of 3). "},
		{
			"one of two, and some of many",
			[]inventory.Document{own("bb", 1), customerWithLinks(497)},
			4,
			"this removes 4 of 506 links (0.8 %, the limit without confirmation is 2 %)",
		},
		{"some of many", []inventory.Document{customerWithLinks(497)}, 0, ""},
		{"with a block", []inventory.Document{own("a", 0), &inventory.ProtectedBlock{Name: "lb-7", Kind: inventory.BlockLinks, Prefixes: pfxs("203.0.113.0/29")}}, 2, "allow exactly 2 removals"},
		{"moved to another customer", []inventory.Document{own("a", 0), &inventory.Customer{ID: "new", Name: "New", Links: own("a", 1).Links}}, 0, ""},
		{"one added", []inventory.Document{own("a", 2)}, 0, ""},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, base...)
			req := &decide.ApplyRequest{Documents: row.docs}
			if row.need > 0 {
				d := w.must(record.Refused, reason.RemovalsNeedNumber, req)
				expectText(t, d.Verdict.Reason, row.says)
				req.AllowRemovals = row.need
			}
			if d := w.must(record.Mitigated, reason.Applied, req); d.Plan.RemovalsToAllow != row.need {
				t.Errorf("Plan.RemovalsToAllow = %d, want %d", d.Plan.RemovalsToAllow, row.need)
			}
		})
	}
}

// TestPlanOfNoOpApplyReportsExistingLinkCount checks that the plan of an apply that changes nothing
// reports the existing number of links.
func TestPlanOfNoOpApplyReportsExistingLinkCount(t *testing.T) {
	// The world already holds baseDocs: 10 documents with 4 links.
	w := newWorld(t)
	d := w.must(record.Merged, reason.Unchanged, &decide.ApplyRequest{Documents: baseDocs(), Prune: true})
	if d.Plan.LinksBefore != 4 || d.Plan.LinksAfter != 4 || len(d.Changes) != 0 {
		t.Errorf("links %d -> %d with %d changes, want 4 -> 4 with 0", d.Plan.LinksBefore, d.Plan.LinksAfter, len(d.Changes))
	}
	expectText(t, d.Verdict.Reason, "all 10 documents are up to date: nothing to change")
	d = w.must(record.Merged, reason.Unchanged, &decide.ApplyRequest{Documents: baseDocs()[:1]})
	expectText(t, d.Verdict.Reason, "the document is up to date: nothing to change")
}

// TestPlanListsRemovedProtectedSpace checks that the plan lists exactly the addresses that lose
// protection, while the removals to confirm are counted in the block's old prefixes.
func TestPlanListsRemovedProtectedSpace(t *testing.T) {
	// The prefixes of a block change from row.before to row.now. The field gone lists the space
	// that loses protection, and allow is the number of removals that the apply must confirm.
	rows := []struct {
		name         string
		before, now  []string
		gone         []string
		allow        int
		otherwiseToo bool // whether another block protects the first half
	}{
		{"half of it", []string{"198.18.100.0/24"}, []string{"198.18.100.0/25"}, []string{"198.18.100.128/25"}, 1, false},
		{"a hole", []string{"198.18.100.0/24"}, []string{"198.18.100.0/26", "198.18.100.128/25"}, []string{"198.18.100.64/26"}, 1, false},
		{"two adjacent prefixes", []string{"198.18.100.0/25", "198.18.100.128/25"}, []string{"198.18.1.0/24"}, []string{"198.18.100.0/24"}, 2, false},
		{"partly covered by another block", []string{"198.18.100.0/24"}, []string{"198.18.1.0/24"}, []string{"198.18.100.128/25"}, 1, true},
		{
			"both families",
			[]string{"198.18.100.0/24", "2001:db8:100:54::/64"},
			[]string{"2001:db8:100:54::/65"},
			[]string{"198.18.100.0/24", "2001:db8:100:54:8000::/65"},
			2, false,
		},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			block := func(name string, ps ...string) inventory.Document {
				return &inventory.ProtectedBlock{Name: name, Kind: inventory.BlockInfrastructure, Prefixes: pfxs(ps...)}
			}
			docs := baseDocsWithout(nil, block("b", row.before...))
			if row.otherwiseToo {
				docs = append(docs, block("other", "198.18.100.0/25"))
			}
			w := newWorld(t, docs...)
			req := &decide.ApplyRequest{Documents: []inventory.Document{block("b", row.now...)}}
			d := w.must(record.Refused, reason.RemovalsNeedNumber, req)
			if diff := cmp.Diff(pfxs(row.gone...), d.Plan.ProtectedRemoved, comparePrefixes()); diff != "" {
				t.Errorf("Plan.ProtectedRemoved (-want +got):\n%s", diff)
			}
			expectText(t, d.Verdict.Reason, "of protected blocks: "+strings.Join(row.gone, ", ")+" would be unprotected")
			req.AllowRemovals = row.allow
			w.must(record.Mitigated, reason.Applied, req)
		})
	}
}

// TestPlanListsMitigationsLeftWithoutRouter checks that an apply reports the mitigations that lose
// their last router, and that later applies do not repeat this.
func TestPlanListsMitigationsLeftWithoutRouter(t *testing.T) {
	// M1 is only for the group transit, whose one router, transit-1, takes only IPv4. M2 (IPv4) and
	// M3 (IPv6) are for all routers. Each case applies docs and prunes all other documents.
	transit := discard("198.51.100.7/32")
	transit.Groups = []string{"transit"}
	rows := []struct {
		name string
		docs []inventory.Document
		gone int // number of groups that lose their last router, which the apply must confirm
		want []record.MitigationID
		says string
	}{
		{"its only router", baseDocsWithout([]string{"transit-1"}), 1, []record.MitigationID{1}, "M1 is left without any router: nothing enforces it"},
		{"all routers of one family", baseDocsWithout([]string{"edge-1", "edge-2", "amplification", "floods"}), 1, []record.MitigationID{3}, "M3 is left without any router"},
		{"all routers", baseDocsWithout([]string{"edge-1", "edge-2", "transit-1", "amplification", "floods"}), 2, []record.MitigationID{1, 2, 3}, "M1, M2, M3 are left without any router: nothing enforces them"},
		{"one of several", baseDocsWithout([]string{"edge-2"}), 0, nil, ""},
		{"another group", append(baseDocsWithout([]string{"transit-1"}), router("transit-1", "edge", "127.0.0.13", 20, flowspec.IPv4)), 0, []record.MitigationID{1}, "M1 is left"},
		{"another router in its place", append(baseDocsWithout([]string{"transit-1"}), router("transit-2", "transit", "127.0.0.13", 20, flowspec.IPv4)), 0, nil, ""},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			w.must(record.Mitigated, reason.Started, transit)
			w.must(record.Mitigated, reason.Started, discard("198.51.100.8/32"))
			w.must(record.Mitigated, reason.Started, discard("2001:db8:100::8/128"))
			d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: row.docs, Prune: true, AllowRemovals: row.gone})
			if diff := cmp.Diff(row.want, d.Plan.Unenforced); diff != "" {
				t.Errorf("Plan.Unenforced (-want +got):\n%s", diff)
			}
			expectText(t, d.Verdict.Reason, row.says)
			if row.says == "" && strings.Contains(d.Verdict.Reason.Text, "without any router") {
				t.Errorf("reason = %q, want no \"without any router\"", d.Verdict.Reason.Text)
			}
			more := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{inventory.DefaultSafeguards()}})
			if len(more.Plan.Unenforced) > 0 {
				t.Errorf("later unrelated apply: Plan.Unenforced = %v, want none", more.Plan.Unenforced)
			}
		})
	}
}

// TestVerdictReportsOldMitigationWhenAttackMoves checks that when an attack moves to another
// target, the verdict states whether its old mitigation ends or stays for other causes.
func TestVerdictReportsOldMitigationWhenAttackMoves(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32")))
	d := w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, pfxs("198.51.100.8/32")))
	expectText(t, d.Verdict.Reason, "; M1 is superseded and ends")
	if m := w.mitigation(2); strings.Contains(m.Reason.Text, "superseded") || w.mitigation(1).End != record.EndSuperseded {
		t.Errorf("M2.Reason = %q, M1.End = %q, want no \"superseded\" in the reason and EndSuperseded", m.Reason.Text, w.mitigation(1).End)
	}
	// Attack b joins M2 and moves on to M3, while attack a keeps M2 active. Then b moves back.
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.8/32")))
	d = w.must(record.Mitigated, reason.Mitigated, signal("b", 2, dns, pfxs("198.51.100.9/32")))
	expectText(t, d.Verdict.Reason, "; M2 stays for 1 other cause")
	d = w.must(record.Merged, reason.Merged, signal("b", 3, dns, pfxs("198.51.100.8/32")))
	expectText(t, d.Verdict.Reason, "; M3 is superseded and ends")
}

// TestStaleEndSignalReportsThatNothingEnded checks that the verdict on an end signal whose sequence
// number is too low states that nothing ended.
func TestStaleEndSignalReportsThatNothingEnded(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 5, dns, pfxs("198.51.100.7/32")))
	// The attack was last reported with sequence number 5, so an end needs a higher one.
	stays := "nothing ended: M1 stays active until an end with a number above 5 comes"
	expectText(t, w.must(record.Observed, reason.Stale, end("a", 4)).Verdict.Reason, stays)
	expectText(t, w.must(record.Refused, reason.SeqConflict, end("a", 5)).Verdict.Reason, stays)
	if d := w.must(record.Observed, reason.Stale, signal("a", 4, dns, pfxs("198.51.100.7/32"))); strings.Contains(d.Verdict.Reason.Text, "ended") {
		t.Errorf("verdict on a stale update = %q, want no mention of \"ended\"", d.Verdict.Reason.Text)
	}
	// The text changes once M1 is withdrawn, and again once the end is recorded.
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	expectText(t, w.must(record.Observed, reason.Stale, end("a", 4)).Verdict.Reason, "nothing ended: send the end with a number above 5")
	w.must(record.Ended, reason.AttackOver, end("a", 6))
	expectText(t, w.must(record.Observed, reason.Stale, end("a", 4)).Verdict.Reason, "nothing ended now: the end of the attack was recorded before")
}

// TestStartWithImpossibleMatchIsRefused checks that a manual request is refused if its match can
// match no packet, names a destination, or has too long a list.
func TestStartWithImpossibleMatchIsRefused(t *testing.T) {
	w := newWorld(t)
	for _, text := range []string{"ipv4 proto icmp sport 53", "ipv4 proto udp dport 80 tcp-flags syn", "ipv4 dport >100&<50", "ipv4 proto udp sport 53 frag is-fragment"} {
		t.Run(text, func(t *testing.T) {
			req := discard("198.51.100.7/32")
			req.Match = match(t, text)
			d := w.must(record.Refused, reason.Contradiction, req)
			if d.Verdict.Reason.Text != req.Match.Canonical().Conflict() {
				t.Errorf("reason = %q, want %q", d.Verdict.Reason.Text, req.Match.Canonical().Conflict())
			}
		})
	}
	req := discard("198.51.100.7/32")
	req.Match = match(t, "dst 198.51.100.7/32 proto udp")
	d := w.must(record.Refused, reason.Malformed, req)
	expectText(t, d.Verdict.Reason, `match: the match must not contain a destination, but has "dst 198.51.100.7/32"; move the destination to the targets`)
	// The list is too long. A semicolon introduces each suggested fix.
	req.Match = match(t, "ipv4 dport 1|3|5|7|9|11")
	d = w.must(record.Refused, reason.Malformed, req)
	if n := strings.Count(d.Verdict.Reason.Text, ";"); n != 1 {
		t.Errorf("got %d suggested fixes in %q, want 1", n, d.Verdict.Reason.Text)
	}
}

// TestLifetimeBelowOneSecondIsRefused checks that starts and extensions refuse a lifetime that
// would end before the rule is announced.
func TestLifetimeBelowOneSecondIsRefused(t *testing.T) {
	w := newWorld(t)
	req := discard("198.51.100.7/32")
	req.Lifetime = time.Millisecond
	d := w.must(record.Refused, reason.Malformed, req)
	want := []reason.Violation{{Field: "lifetime", Problem: "the lifetime 1ms is shorter than 1s", Fix: "send at least 1s"}}
	if diff := cmp.Diff(want, d.Violations); diff != "" {
		t.Errorf("violations of the start (-want +got):\n%s", diff)
	}
	req.Lifetime = time.Second
	w.must(record.Mitigated, reason.Started, req)
	d = w.must(record.Refused, reason.Malformed, &decide.ExtendRequest{ID: 1, Lifetime: time.Second - 1})
	expectText(t, d.Verdict.Reason, "lifetime: the lifetime 999.999999ms is shorter than 1s; send at least 1s")
}

// TestNotesRecordLatestExtensions checks that the notes record the last MaxExtensions extensions
// with their principal, time and reason, and that other notes are kept.
func TestNotesRecordLatestExtensions(t *testing.T) {
	w := newWorld(t)
	before := slices.Clone(w.must(record.Mitigated, reason.Started, discard("198.51.100.7/32")).Mitigations[0].Notes)
	if len(before) == 0 {
		t.Fatal("the new mitigation has no notes, want at least one for this test")
	}
	w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, Lifetime: time.Hour})
	first := "extended by operator/alice at 2026-05-04T12:00:00Z to end in 1h: ticket 4711"
	if diff := cmp.Diff(append(slices.Clone(before), first), w.mitigation(1).Notes); diff != "" {
		t.Errorf("notes after one extension (-want +got):\n%s", diff)
	}
	// Sixteen further extensions, of 1m to 16m, push the first one out of the notes.
	for i := range decide.MaxExtensions {
		old := w.mitigation(1)
		kept := slices.Clone(old.Notes)
		w.must(record.Mitigated, reason.Extended, &decide.ExtendRequest{ID: 1, Lifetime: time.Duration(i+1) * time.Minute})
		if !slices.Equal(kept, old.Notes) {
			t.Fatalf("notes of the earlier record = %q, want them unchanged as %q", old.Notes, kept)
		}
	}
	notes := w.mitigation(1).Notes
	if len(notes) != len(before)+decide.MaxExtensions || !slices.Equal(notes[:len(before)], before) || slices.Contains(notes, first) ||
		!strings.Contains(notes[len(notes)-1], "to end in 16m") {
		t.Errorf("notes =\n%s\nwant the %d original notes and the last %d extensions", strings.Join(notes, "\n"), len(before), decide.MaxExtensions)
	}
}

// TestVerdictsUseSingularAndPlural checks the grammar of verdicts that count one or several things.
func TestVerdictsUseSingularAndPlural(t *testing.T) {
	w := newWorld(t)
	say := func(d decide.Decision, want string) {
		t.Helper()
		expectText(t, d.Verdict.Reason, want)
	}
	say(w.decide(discard("198.51.100.7/32")), "M1: 1 rule (1 destination × 1 match) for customer uni-a")
	say(w.decide(discard("198.51.100.8/32", "198.51.100.12/32")), "M2: 2 rules (2 destinations × 1 match) for customer uni-a")
	say(w.decide(&decide.WithdrawRequest{ID: 1}), "M1 is withdrawn: 1 rule")
	say(w.decide(&decide.WithdrawAllRequest{Customer: "uni-a"}), "1 mitigation of customer uni-a is withdrawn")
	w.decide(discard("198.51.100.7/32"))
	w.now = noon().Add(24 * time.Hour)
	say(w.decide(&decide.ExpireRequest{}), "1 mitigation expired")
	solo := &inventory.Customer{ID: "solo-c", Name: "Solo C", Official: pfxs("192.0.2.0/25")}
	say(w.decide(&decide.ApplyRequest{Documents: []inventory.Document{solo}}), "allow exactly 1 removal")
	say(w.decide(&decide.ApplyRequest{Documents: []inventory.Document{solo}, AllowRemovals: 2}), "allow exactly 1 removal (the request allowed 2)")
	say(w.decide(&decide.ApplyRequest{Documents: []inventory.Document{solo}, AllowRemovals: 1}), "0 documents added, 1 changed")
}

// TestRequestsForUnknownMitigationAreRefused checks that a withdrawal and an extension of an
// unknown mitigation get the same refusal.
func TestRequestsForUnknownMitigationAreRefused(t *testing.T) {
	w := newWorld(t)
	for _, req := range []decide.Request{&decide.WithdrawRequest{ID: 9}, &decide.ExtendRequest{ID: 9, Lifetime: time.Hour}} {
		expectText(t, w.must(record.Refused, reason.UnknownMitigation, req).Verdict.Reason, "there is no mitigation M9")
	}
}
