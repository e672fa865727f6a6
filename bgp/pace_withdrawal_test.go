package bgp_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// urgentHosts returns n host rules inside 203.0.113.0/24 that are more urgent than the other rules
// of these tests.
func urgentHosts(t *testing.T, n int) []*wanted.Route {
	t.Helper()
	var out []*wanted.Route
	for i := range n {
		r := discard(t, fmt.Sprintf("203.0.113.%d/32", i))
		r.Urgency = 9
		out = append(out, r)
	}
	return out
}

// withSupersededWait returns an option that makes a withdrawal wait at most d for the rule's
// replacements.
func withSupersededWait(d time.Duration) func(*bgp.Config, *bgp.Deps) {
	return func(c *bgp.Config, _ *bgp.Deps) { c.SupersededWait(d) }
}

// testPacedRuleEnds announces a wide discard rule to a router that is limited to one rule per
// second. The argument life is the rule's lifetime, or 0 for no expiry, and the argument waits is
// the longest time that a withdrawal waits for replacements.
//
// The next Set has the routes returned by the callback then, plus 200 urgent rules that overlap the
// wide one, and the clock advances by the lifetime. The condition returned by the callback done
// must be met within waitTimeout, long before all 200 rules have been sent.
func testPacedRuleEnds(t *testing.T, life, waits time.Duration, then func(first *wanted.Route) []*wanted.Route, done func(flowspec.Key) func(receiver.Table) bool) {
	t.Helper()
	r := startRouter(t)
	b := startParallelSpeaker(t, withSupersededWait(waits))
	to := routerConfig("r1", r, func(w *wanted.Router) { w.RulesPerSecond = 1 })
	before := discard(t, "198.51.100.0/24")
	w := baseSet(1, to)
	w.Routes = []*wanted.Route{before}
	b.set(w)
	waitRoutes(t, r, "a session", has(before.Key)) // establishing the session takes some time
	first := discard(t, "203.0.113.0/24")
	if life > 0 {
		first.NotAfter = b.clock.in(life)
	}
	w = baseSet(2, to)
	w.Routes = []*wanted.Route{first}
	b.set(w)
	waitRoutes(t, r, "the wide rule", has(first.Key))
	w = baseSet(3, to)
	again := *first // a route must not be modified once it is in a Set
	w.Routes = append(then(&again), urgentHosts(t, 200)...)
	b.set(w)
	b.clock.advance(life)
	waitRoutes(t, r, "the end of the wide rule", done(first.Key))
}

func gone(k flowspec.Key) func(receiver.Table) bool {
	return func(t receiver.Table) bool { return !t.Has(k) }
}

func noReplacement(*wanted.Route) []*wanted.Route { return nil }

// TestPacingDoesNotKeepRulePastNotAfter checks that a rule that was removed from the Set is
// withdrawn at its NotAfter, even if its paced replacements have not been sent.
func TestPacingDoesNotKeepRulePastNotAfter(t *testing.T) {
	// The rule's lifetime and the limit on waiting for replacements are both an hour. The helper
	// advances the clock to the end of the lifetime.
	testPacedRuleEnds(t, time.Hour, time.Hour, noReplacement, gone)
}

// TestPacingDoesNotKeepOldActionPastNotAfter checks that an expired action is removed from the
// router, even if the rule's new action is queued behind other paced rules.
func TestPacingDoesNotKeepOldActionPastNotAfter(t *testing.T) {
	// The rule discards and expires after an hour; its new action is a rate limit. The test passes
	// once the router has stopped discarding.
	testPacedRuleEnds(t, time.Hour, time.Hour,
		func(first *wanted.Route) []*wanted.Route {
			return []*wanted.Route{route(first.Rule.Match.Components[0].Prefix, flowspec.RateLimit(1e6))}
		},
		func(k flowspec.Key) func(receiver.Table) bool {
			return func(t receiver.Table) bool {
				best, ok := t.Best(k)
				return !ok || !best.Rule.Actions[0].Discards()
			}
		})
}

// TestPacingDelaysWithdrawalOnlyUpToLimit checks that a withdrawal waits for paced replacements
// only for the configured time.
func TestPacingDelaysWithdrawalOnlyUpToLimit(t *testing.T) {
	// The rule never expires, and its withdrawal may wait 5 s for replacements that take 200 s.
	testPacedRuleEnds(t, 0, 5*time.Second, noReplacement, gone)
}

// TestRefusedRuleIsWithdrawnDespitePacing checks that an announced rule that is now refused is
// withdrawn without waiting for paced replacements.
func TestRefusedRuleIsWithdrawnDespitePacing(t *testing.T) {
	// The rule never expires, and an ordinary withdrawal could wait an hour. The next Set has the
	// rule without an action, for which it is refused.
	testPacedRuleEnds(t, 0, time.Hour, func(first *wanted.Route) []*wanted.Route {
		first.Rule.Actions = nil
		return []*wanted.Route{first}
	}, gone)
}

// TestUnrelatedAnnouncementsDoNotDelayWithdrawal checks that a withdrawal from a paced router does
// not wait for queued rules that do not overlap the withdrawn rule.
func TestUnrelatedAnnouncementsDoNotDelayWithdrawal(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t, withSupersededWait(time.Hour))
	to := routerConfig("r1", r, func(w *wanted.Router) { w.RulesPerSecond = 1 })
	first := discard(t, "198.51.100.0/24")
	w := baseSet(1, to)
	w.Routes = []*wanted.Route{first}
	b.set(w)
	waitRoutes(t, r, "the rule", has(first.Key))
	w = baseSet(2, to)
	w.Routes = urgentHosts(t, 200)
	b.set(w)
	waitRoutes(t, r, "the withdrawal", func(t receiver.Table) bool { return !t.Has(first.Key) })
}
