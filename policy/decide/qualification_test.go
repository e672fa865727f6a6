package decide_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const fragmentTestRule = "dst 203.0.112.4/32 proto udp frag any:is-fragment => discard"

// testRules returns a request that sets the rules of the qualification run "run1" on edge-1. start
// specifies whether the request starts the run.
func (w *world) testRules(start bool, texts ...string) *decide.TestRulesRequest {
	r := &decide.TestRulesRequest{Router: "edge-1", Run: "run1", Start: start}
	for _, text := range texts {
		rule, err := flowspec.ParseRule(text)
		if err != nil {
			w.t.Fatal(err)
		}
		r.Rules = append(r.Rules, rule)
	}
	return r
}

// routersOfTestRule returns the names of the routers to which a speaker sends fragmentTestRule.
func routersOfTestRule(set *wanted.Set) (names []string) {
	for _, route := range set.Routes {
		for _, r := range set.Routers {
			if route.Rule.String() == fragmentTestRule && slices.Contains(route.Groups, r.Group) {
				names = append(names, r.Name)
			}
		}
	}
	return names
}

// TestQualificationRulesAreWithdrawn checks that the test rules of a qualification run go only to
// the tested router, and that each of several events ends the run and withdraws them.
func TestQualificationRulesAreWithdrawn(t *testing.T) {
	moved := restrictedRouter()
	moved.Address = moved.Address.Prev()
	for name, request := range map[string]decide.Request{
		"finished":            &decide.FinishQualificationRequest{Router: "edge-1", Run: "run1"},
		"an attack":           signal("a", 1, attack.VectorDNSAmplification, pfxs("198.51.100.7/32")),
		"withdraw all":        &decide.WithdrawAllRequest{},
		"another router":      applyOf(moved),
		"protection is added": applyOf(&inventory.ProtectedBlock{Name: "new", Kind: inventory.BlockResolver, Prefixes: pfxs("203.0.112.4/32")}),
		"expired":             &decide.LeaseRequest{},
	} {
		t.Run(name, func(t *testing.T) {
			w := restrictedWorld(t, "fragment")
			// The speaker's routes are computed after each change, with in.Last as the previous
			// result.
			in := policy.WantedInput{Deadline: func(m *record.Mitigation) wanted.Instant { return wanted.Instant(m.Left(w.now)) }}
			in.Last = w.s.Wanted(in)
			w.must(record.Merged, reason.Started, w.testRules(true, fragmentTestRule))
			in.Last = w.s.Wanted(in)
			expectEqual(t, "routers", []string{"edge-1"}, routersOfTestRule(&in.Last.Set))
			expectEqual(t, "marked as a test rule", true, in.Last.Set.Routes[0].IsTest())
			expectEqual(t, "lifetime", wanted.Instant(time.Minute), in.Last.Set.Routes[0].NotAfter)
			if name == "expired" {
				w.now = w.now.Add(time.Minute)
			}
			w.decide(request)
			// Only the rules of mitigations remain, edge-1 is in its usual group, and the run
			// cannot be continued.
			set := w.s.Wanted(in).Set
			expectEqual(t, "routes", w.s.RuleCount(), len(set.Routes))
			expectEqual(t, "group", "edge", set.Routers[0].Group)
			w.must(record.Refused, reason.CannotQualify, w.testRules(false))
		})
	}
}

// TestUnsafeQualificationRulesAreRefused checks that the test rules of a router qualification are
// refused if they leave the test prefix, have an unsafe match or action, or are too many. They are
// also refused if the test prefix is unusable, someone else is qualifying the router, or the router
// carries mitigations.
func TestUnsafeQualificationRulesAreRefused(t *testing.T) {
	w := restrictedWorld(t)
	// The IPv4 test prefix of edge-1 is 203.0.112.0/24, and 198.51.100.252 is a link address.
	for rule, code := range map[string]reason.Code{
		"dst 198.51.100.7/32 => discard":                      reason.CannotQualify,
		"dst 203.0.112.0/27 => discard":                       reason.CannotQualify,
		"ipv4 proto udp => discard":                           reason.CannotQualify,
		"dst 203.0.112.4/32 => accept":                        reason.CannotQualify,
		"dst 203.0.112.4/32 => redirect 65001:666":            reason.CannotQualify,
		"dst 203.0.112.4/32 sport !=53 => discard":            reason.UnsafeMatch,
		"dst 203.0.112.4/32 src 198.51.100.252/32 => discard": reason.SourceProtected,
	} {
		w.must(record.Refused, code, w.testRules(true, rule))
	}
	w.must(record.Refused, reason.RouterBudget, w.testRules(true, slices.Repeat([]string{fragmentTestRule}, decide.MaxTestRules+1)...))
	// The first test prefix contains a link, and the others belong to no customer.
	for prefix, text := range map[string]string{"198.51.100.240/28": "198.51.100.252/31", "198.18.0.0/28": "official", "3fff::/64": "official"} {
		r := restrictedRouter()
		r.TestPrefixes = pfxs(prefix)
		w.must(record.Mitigated, reason.Applied, applyOf(r))
		d := w.must(record.Refused, reason.CannotQualify, w.testRules(true))
		expectText(t, d.Verdict.Reason, text)
	}

	// Alice starts a run, and Bob tries to start another.
	w = restrictedWorld(t)
	w.must(record.Merged, reason.Started, w.testRules(true))
	w.by = "operator/bob"
	expectText(t, w.must(record.Refused, reason.CannotQualify, w.testRules(true)).Verdict.Reason, "operator/alice is qualifying")
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp", 0))
	expectText(t, w.must(record.Refused, reason.CannotQualify, w.testRules(true)).Verdict.Reason, "carries mitigations")
}

// TestQualificationStateFollowsRouterDocument checks that a router's qualification state follows
// its check results, profile and address families, and is reset when its address changes or it is
// deleted.
func TestQualificationStateFollowsRouterDocument(t *testing.T) {
	w := restrictedWorld(t)
	// The function expect checks the state of edge-1 after a snapshot and restore.
	expect := func(want record.QualificationState) {
		t.Helper()
		restored, err := policy.Restore(func(yield func(policy.Record, error) bool) {
			w.s.Records()(func(r policy.Record) bool { return yield(r, nil) })
		})
		if err != nil || restored.Digest() != w.s.Digest() {
			t.Fatalf("Restore error = %v, want nil and an unchanged digest", err)
		}
		r, _ := restored.Router("edge-1")
		expectEqual(t, "state", want, restored.QualificationStatus(r).State)
	}
	// The function finish completes a run whose only check, on IPv4 fragments, has the outcome.
	finish := func(outcome record.CheckOutcome) {
		check := record.CheckResult{Name: "fragments", Family: flowspec.IPv4, Rules: w.testRules(false, fragmentTestRule).Rules, Outcome: outcome}
		w.must(record.Merged, reason.Started, w.testRules(true))
		w.must(record.Ended, reason.Withdrawn, &decide.FinishQualificationRequest{Router: "edge-1", Run: "run1", Checks: []record.CheckResult{check}})
	}
	w.must(record.Merged, reason.Started, w.testRules(true, fragmentTestRule))
	expect(record.NotQualified)
	finish(record.CheckTooMuch)
	expect(record.QualificationFailed)
	finish(record.CheckNotMeasured)
	expect(record.QualificationFailed)
	// The failure no longer counts once the profile excludes fragments.
	w.must(record.Mitigated, reason.Applied, applyOf(ownProfile("fragment")))
	expect(record.QualificationIncomplete) // IPv6 was not measured

	ipv4Only := restrictedRouter()
	ipv4Only.Families = []flowspec.Family{flowspec.IPv4}
	w.must(record.Mitigated, reason.Applied, applyOf(ipv4Only))
	expect(record.Qualified)
	moved := *ipv4Only
	moved.Address = moved.Address.Prev()
	w.must(record.Mitigated, reason.Applied, applyOf(&moved))
	expect(record.NotQualified)
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Deletes: []inventory.DocumentRef{moved.Ref()}})
	w.must(record.Mitigated, reason.Applied, applyOf(ipv4Only))
	expect(record.NotQualified)
}

// TestFailedCheckPersistsUntilRetested checks that a difference found in one qualification run
// stays recorded if later runs omit or cannot measure that check, and is cleared by an exact
// result.
func TestFailedCheckPersistsUntilRetested(t *testing.T) {
	w := restrictedWorld(t, "lists")
	check := func(name, rule string, outcome record.CheckOutcome) record.CheckResult {
		return record.CheckResult{Name: name, Family: flowspec.IPv4, Rules: w.testRules(false, rule).Rules, Outcome: outcome, Detail: "seen"}
	}
	// The function finish completes a run with the given checks and one that passes, and returns
	// the router's status.
	finish := func(checks ...record.CheckResult) record.QualificationStatus {
		checks = append(checks, check("destination", "dst 203.0.112.4/32 => discard", record.CheckExact))
		w.must(record.Merged, reason.Started, w.testRules(true))
		w.must(record.Ended, reason.Withdrawn, &decide.FinishQualificationRequest{Router: "edge-1", Run: "run1", Checks: checks})
		return w.s.QualificationStatus(restrictedRouter())
	}
	finish(check("fragments", fragmentTestRule, record.CheckTooMuch))
	expectEqual(t, "differences without the check", 1, finish().Differences)
	status := finish(check("fragments", fragmentTestRule, record.CheckNotMeasured))
	expectEqual(t, "state", record.QualificationFailed, status.State)
	expectEqual(t, "detail", "from the run of "+w.now.Format(time.DateOnly)+": seen", status.Last.Checks[0].Detail)
	expectEqual(t, "differences after an exact result", 0, finish(check("fragments", fragmentTestRule, record.CheckExact)).Differences)

	// A rule that failed because of its length counts, although the profile excludes its lists,
	// until another rule of that length works.
	long := check("long", "dst 203.0.112.4/32 proto udp sport 1000|2000 => discard", record.CheckResets)
	long.TooLong = true
	expectEqual(t, "differences with a long rule", 1, finish(long).Differences)
	expectEqual(t, "differences after shorter rules", 1, finish().Differences)
	asLong := check("ranges", "dst 203.0.112.4/32 proto udp sport 1000-2000 => discard", record.CheckExact)
	expectEqual(t, "differences after that length worked", 0, finish(asLong).Differences)
}
