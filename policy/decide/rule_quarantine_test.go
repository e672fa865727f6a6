package decide_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// keyOf returns the key of the first rule of a mitigation.
func (w *world) keyOf(id record.MitigationID) flowspec.Key {
	w.t.Helper()
	return w.mitigation(id).Rules[0].Match.Key()
}

// asNode runs f with the cluster node n2 as the principal.
func (w *world) asNode(f func()) {
	by := w.by
	w.by = "member/n2"
	defer func() { w.by = by }()
	f()
}

// TestQuarantinedRuleIsWithheldUntilReleased checks that a rule that one node reports as rejected
// by a router is withheld from that router, and that the history records this. The quarantine ends
// on release, after a day, with the mitigation, or with the router.
func TestQuarantinedRuleIsWithheldUntilReleased(t *testing.T) {
	// The function begin starts M1, quarantines its rule at edge-1, and checks that the rule is
	// withheld and the event recorded.
	begin := func(t *testing.T) (*world, flowspec.Key) {
		w := finalizedWorld(t)
		id := w.must(record.Mitigated, reason.Started, discard("192.0.2.3/32")).Verdict.Mitigation
		key := w.keyOf(id)
		w.asNode(func() {
			d := w.must(record.Mitigated, reason.RuleQuarantined, &decide.QuarantineRuleRequest{Router: "edge-1", Key: key, Said: "code 3(update message error)"})
			expectText(t, d.Verdict.Reason, "edge-1", "192.0.2.3/32", "code 3(", "2026-05-05T12:00:00Z", "tidegate rules release edge-1")
			w.must(record.Observed, reason.NothingToDo, &decide.QuarantineRuleRequest{Router: "edge-1", Key: key})
		})
		got := w.s.Wanted(policy.WantedInput{LeaseUntil: 1}).Set.Withheld
		expectEqual(t, "withheld routes", []wanted.Withheld{{Router: "edge-1", Key: key, Code: wanted.RefusedQuarantined, Why: "code 3(update message error)"}}, got)
		h := w.mitigation(id).History
		if last := h[len(h)-1]; last.What != record.EventKeptOff || last.By != "member/n2" || !strings.Contains(last.Text, "edge-1") {
			t.Errorf("last event = %+v, want EventKeptOff by member/n2 that names edge-1", last)
		}
		return w, key
	}
	for _, row := range []struct {
		name string
		end  func(*world)
	}{
		{"released", func(w *world) {
			w.must(record.Ended, reason.RuleReleased, &decide.ReleaseRulesRequest{Router: "edge-1"})
			h := w.mitigation(1).History
			if last := h[len(h)-1]; last.What != record.EventLetIn || last.By != "operator/alice" {
				w.t.Errorf("last event = %+v, want EventLetIn by operator/alice", last)
			}
		}},
		{"released by key", func(w *world) {
			w.must(record.Observed, reason.NothingToDo, &decide.ReleaseRulesRequest{Router: "edge-1", Key: "x"})
			w.must(record.Ended, reason.RuleReleased, &decide.ReleaseRulesRequest{Router: "edge-1", Key: w.keyOf(1)})
		}},
		{"after a day", func(w *world) {
			w.now = w.now.Add(24*time.Hour - time.Second)
			w.decide(&decide.LeaseRequest{})
			if w.s.QuarantinedRuleCount() != 1 {
				w.t.Errorf("one second before the end: QuarantinedRuleCount() = %d, want 1", w.s.QuarantinedRuleCount())
			}
			w.now = w.now.Add(time.Second)
			w.decide(&decide.LeaseRequest{})
		}},
		{"the mitigation is withdrawn", func(w *world) { w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1}) }},
		{"the router is gone", func(w *world) {
			w.decide(&decide.ApplyRequest{Documents: baseDocsWithout([]string{"edge-1"}), Prune: true})
		}},
	} {
		t.Run(row.name, func(t *testing.T) {
			w, _ := begin(t)
			row.end(w)
			if n := w.s.QuarantinedRuleCount(); n != 0 {
				t.Errorf("QuarantinedRuleCount() = %d, want 0", n)
			}
			if got := w.s.Wanted(policy.WantedInput{LeaseUntil: 1}).Set.Withheld; len(got) != 0 {
				t.Errorf("withheld routes = %v, want none", got)
			}
		})
	}
	// Requests for an unknown rule or router change nothing, and the quarantine survives a
	// snapshot.
	w, key := begin(t)
	w.must(record.Observed, reason.NothingToDo, &decide.QuarantineRuleRequest{Router: "edge-2", Key: "x"})
	w.must(record.Refused, reason.Malformed, &decide.QuarantineRuleRequest{Router: "nobody", Key: key})
	w.must(record.Refused, reason.Malformed, &decide.ReleaseRulesRequest{Router: "nobody"})
	again, err := policy.Restore(func(yield func(policy.Record, error) bool) {
		for r := range w.s.Records() {
			if !yield(r, nil) {
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	if !again.IsQuarantined("edge-1", key) || again.Digest() != w.s.Digest() {
		t.Errorf("restored state: rule quarantined on edge-1 = %t, same digest = %t, want both true",
			again.IsQuarantined("edge-1", key), again.Digest() == w.s.Digest())
	}
}

// TestRuleQuarantineIsPerRouter checks that rules are quarantined for each router separately, and
// that a release affects only the router and rule that it names.
func TestRuleQuarantineIsPerRouter(t *testing.T) {
	w := finalizedWorld(t)
	w.must(record.Mitigated, reason.Started, discard("192.0.2.3/32"))
	w.must(record.Mitigated, reason.Started, discard("192.0.2.9/32"))
	one, two := w.keyOf(1), w.keyOf(2)
	w.asNode(func() {
		for _, r := range []decide.QuarantineRuleRequest{{Router: "edge-1", Key: one}, {Router: "edge-1", Key: two}, {Router: "edge-2", Key: one}} {
			w.must(record.Mitigated, reason.RuleQuarantined, &r)
		}
	})
	expect := func(want ...string) {
		t.Helper()
		var got []string
		for u := range w.s.QuarantinedRules() {
			got = append(got, u.Router+" "+map[flowspec.Key]string{one: "one", two: "two"}[u.Key])
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("quarantined rules (-want +got):\n%s", diff)
		}
	}
	expect("edge-1 one", "edge-1 two", "edge-2 one")
	w.must(record.Ended, reason.RuleReleased, &decide.ReleaseRulesRequest{Router: "edge-1", Key: one})
	expect("edge-1 two", "edge-2 one")
	w.must(record.Ended, reason.RuleReleased, &decide.ReleaseRulesRequest{Router: "edge-1"})
	expect("edge-2 one")
}

// TestQuarantinedRulesAreBounded checks that the cluster stores at most MaxQuarantinedRules. Beyond
// that, each node withholds a rejected rule on its own.
func TestQuarantinedRulesAreBounded(t *testing.T) {
	w := finalizedWorld(t)
	// Each rule is quarantined at two routers, so the last rule exceeds the limit.
	for i := range decide.MaxQuarantinedRules/2 + 1 {
		w.now = w.now.Add(time.Minute)
		r := discard(fmt.Sprintf("198.51.100.%d/32", i))
		r.Groups, r.Lifetime = []string{"edge"}, 12*time.Hour
		id := w.must(record.Mitigated, reason.Started, r).Verdict.Mitigation
		w.asNode(func() {
			for _, router := range []string{"edge-1", "edge-2"} {
				if full := w.s.QuarantinedRuleCount() == decide.MaxQuarantinedRules; full {
					w.must(record.Refused, reason.MitigationLimit, &decide.QuarantineRuleRequest{Router: router, Key: w.keyOf(id)})
					continue
				}
				w.must(record.Mitigated, reason.RuleQuarantined, &decide.QuarantineRuleRequest{Router: router, Key: w.keyOf(id)})
			}
		})
	}
	if n := w.s.QuarantinedRuleCount(); n != decide.MaxQuarantinedRules {
		t.Errorf("QuarantinedRuleCount() = %d, want %d", n, decide.MaxQuarantinedRules)
	}
}

// TestCeaseNotificationQuarantinesNoRule checks that a header or UPDATE error quarantines a rule,
// but a Cease or an expired hold timer does not. Such a quarantine that an earlier version stored
// is ignored.
func TestCeaseNotificationQuarantinesNoRule(t *testing.T) {
	for said, blames := range map[string]bool{
		"code 1(message header error) subcode 2(bad message length)": true,
		"code 3(update message error) subcode 10(invalid network)":   true,
		"code 4(hold timer expired) subcode 0(undefined)":            false,
		"code 6(cease) subcode 1(maximum number of prefixes)":        false,
		"code 6(cease) subcode 3(peer deconfigured)":                 false,
	} {
		t.Run(said, func(t *testing.T) {
			w := finalizedWorld(t)
			key := w.keyOf(w.must(record.Mitigated, reason.Started, discard("192.0.2.3/32")).Verdict.Mitigation)
			w.asNode(func() {
				d := w.decide(&decide.QuarantineRuleRequest{Router: "edge-1", Key: key, Said: said})
				if blamed := d.Verdict.Reason.Code == reason.RuleQuarantined; blamed != blames {
					t.Errorf("rule quarantined = %t, want %t: %s", blamed, blames, d.Verdict.Reason.Text)
				}
			})
			// The quarantine is now stored directly, as an earlier version would have done.
			w.index++
			stored := &policy.PutQuarantinedRule{Rule: policy.QuarantinedRule{Router: "edge-1", Key: key, Said: said, Until: w.now.Add(24 * time.Hour)}}
			next, err := w.s.Apply(policy.Entry{Index: w.index, At: w.now}, []policy.Change{stored})
			if err != nil {
				t.Fatal(err)
			}
			listed := false
			for range next.QuarantinedRules() {
				listed = true
			}
			told := len(next.Wanted(policy.WantedInput{LeaseUntil: 1}).Set.Withheld) == 1
			expectEqual(t, "quarantined, listed, withheld", [3]bool{blames, blames, blames}, [3]bool{next.IsQuarantined("edge-1", key), listed, told})
		})
	}
}
