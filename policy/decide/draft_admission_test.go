package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// applyLink returns an apply that gives the customer of edgeDocs the link.
func applyLink(link string) *decide.ApplyRequest {
	return &decide.ApplyRequest{Documents: edgeDocs(1000, func(c *inventory.Customer) { c.Links = []inventory.Link{{Prefix: pfx(link)}} })[:1]}
}

// TestRedirectToProtectedNextHopRevertsStep checks that a policy's redirect returns to the previous
// escalation step when its next hop becomes protected, and does not escalate again. The mitigation
// ends if that step only marks packets.
func TestRedirectToProtectedNextHopRevertsStep(t *testing.T) {
	scrub := attack.Action{Kind: attack.RedirectIP, Address: pfx("192.0.2.1/32").Addr()}
	for _, row := range []struct {
		name  string
		first attack.Action
		// goes reports whether M1 stays announced after the apply.
		goes  bool
		gives int // expected number of entries in Plan.GivesUp
	}{
		{"a discard", attack.Action{Kind: attack.Discard}, true, 0},
		{"a limit", attack.Action{Kind: attack.RateLimit, Rate: 1e6}, true, 1},
		{"a mark, which filters nothing", attack.Action{Kind: attack.Mark, DSCP: 8}, false, 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, append(edgeDocs(1000), &inventory.Policy{Name: "p", Vectors: []attack.Vector{dns}, Ladder: []inventory.Step{
				{Action: row.first}, {Action: scrub, After: 2 * time.Minute},
			}})...)
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("203.0.113.7/32")))
			w.now = w.now.Add(2 * time.Minute)
			w.must(record.Mitigated, reason.Escalated, w.escalateM1(0, 1))
			// The new link protects the next hop, 192.0.2.1.
			d := w.must(record.Mitigated, reason.Applied, applyLink("192.0.2.0/30"))
			m := w.mitigation(1)
			if len(d.Plan.GivesUp) != row.gives || m.Announced() != row.goes {
				t.Fatalf("M1 announced = %t, Plan.GivesUp = %q, want %t and %d entries", m.Announced(), d.Plan.GivesUp, row.goes, row.gives)
			}
			if !row.goes {
				return
			}
			if m.Action != row.first || m.Step != 0 {
				t.Errorf("after the apply: step %d with %s, want step 0 with %s", m.Step, m.Action, row.first)
			}
			w.now = w.now.Add(2 * time.Minute)
			w.decide(w.escalateM1(0, 1))
			if m := w.mitigation(1); m.Step != 0 || m.Blocked.Code != reason.RedirectTarget {
				t.Errorf("after the next escalation: step %d, blocked by %q, want step 0 and RedirectTarget", m.Step, m.Blocked.Code)
			}
		})
	}
}

// TestPlanReportsPassingRateWhenRedirectEnds checks that when an apply ends a redirect, the plan
// states at which rate traffic now reaches its destinations.
func TestPlanReportsPassingRateWhenRedirectEnds(t *testing.T) {
	// row.other starts M1, a limit of 1e6 bytes/s (8Mbps) beside or around the redirect.
	for _, row := range []struct {
		name  string
		other decide.Request
		want  string
	}{
		{"nothing else", limit(1e6, "203.0.112.0/24"), "passes at any rate"},
		{"a limit around it", limit(1e6, "203.0.113.0/24"), "passes at up to 8Mbps, which M1 permits"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, edgeDocs(1000)...)
			w.must(record.Mitigated, reason.Started, row.other)
			w.must(record.Mitigated, reason.Started, divertToScrubber("192.0.2.1", "203.0.113.8/30"))
			// The new link protects the redirect's next hop, which ends the redirect.
			text := strings.Join(w.must(record.Mitigated, reason.Applied, applyLink("192.0.2.0/30")).Plan.GivesUp, "\n")
			if !strings.Contains(text, "4 addresses (100 %) without protection, 203.0.113.8/30: what it kept back there "+row.want) {
				t.Errorf("Plan.GivesUp = %q, want it to report 4 unprotected addresses where traffic %q", text, row.want)
			}
		})
	}
}

// TestExtendChecksOverlapsLikeStart checks that an extension leaves a stronger mitigation in
// force, and gets the same notes on overlaps as a start.
func TestExtendChecksOverlapsLikeStart(t *testing.T) {
	w := newWorld(t, edgeDocs(1000)...)
	// The limit M1 lies inside the discard M3. The 8Mbps limit M4 lies inside the 80Mbps limit M2,
	// and routers police the two separately, so 88Mbps may pass.
	w.must(record.Mitigated, reason.Started, limit(1e6, "203.0.113.8/32"))
	w.must(record.Mitigated, reason.Started, limit(1e7, "203.0.112.0/25"))
	w.must(record.Mitigated, reason.Started, discard("203.0.113.0/24"))
	w.must(record.Mitigated, reason.Started, limit(1e6, "203.0.112.0/26"))
	longer := func(id record.MitigationID) *decide.ExtendRequest {
		return &decide.ExtendRequest{ID: id, Lifetime: 5 * time.Hour}
	}
	w.must(record.Mitigated, reason.Extended, longer(1))
	expectEqual(t, "treatment", "discard", w.treatmentOf("203.0.113.8"))
	w.must(record.Mitigated, reason.Extended, longer(2))
	if notes := strings.Join(w.mitigation(2).Notes, "\n"); !strings.Contains(notes, "up to 88Mbps may pass in sum") {
		t.Errorf("notes of M2 = %q, want substring \"up to 88Mbps may pass in sum\"", notes)
	}
}

// TestAttackOnPrefixMergesWithItsTwoHalves checks that an attack on a /24 joins the mitigation that
// already targets both of its /25 halves.
func TestAttackOnPrefixMergesWithItsTwoHalves(t *testing.T) {
	w := newWorld(t)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.0/25", "198.51.100.128/25")))
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.0/24")))
}
