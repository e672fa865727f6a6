package manual

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// MaxTestRules limits the rules that a router qualification announces at once. A qualification
	// does not try to fill the router's table.
	MaxTestRules = 128
	// MaxCheckedRules limits the total number of rules in the check results of a router
	// qualification run, because every snapshot contains them. The same limit applies separately to
	// the results kept from earlier runs.
	MaxCheckedRules = 1024
)

// TestRulesRequest replaces the test rules of a router qualification run, and renews their
// lifetime.
type TestRulesRequest struct {
	Router string `level:"6"`
	Run    string `level:"6"`
	// Start, if true, permits starting a new run. Otherwise the run must be in progress, so that a
	// client notices an interruption.
	Start bool            `level:"6"`
	Rules []flowspec.Rule `level:"6"`
}

// FinishQualificationRequest withdraws the test rules, and stores the results if any check was
// measured.
type FinishQualificationRequest struct {
	Router      string               `level:"6"`
	Run         string               `level:"6"`
	InstallTime time.Duration        `level:"6"`
	Checks      []record.CheckResult `level:"6"`
}

// IsRequest marks the type as a request.
func (*TestRulesRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*FinishQualificationRequest) IsRequest() {}

// DecideTestRules evaluates a TestRulesRequest.
func DecideTestRules(s *policy.State, r *TestRulesRequest, e policy.Entry) decision.Decision {
	router, refusal := routerUnderTest(s, r.Router, r.Run, r.Start, e)
	if router == nil {
		return refusal
	}
	if r.Start {
		if why := checkTestPrefixes(s, router); why.Code != "" {
			return decision.Refuse(why)
		}
	}
	room := TestRuleRoom(s, router)
	if len(r.Rules) > room {
		return decision.Refusef(reason.RouterBudget, "router %s has capacity for %s, but the request has %d", router.Name, format.Plural(room, "test rule"), len(r.Rules))
	}
	for i, rule := range r.Rules {
		if why := checkTestRule(s, router, rule); why.Code != "" {
			return decision.Refuse(why)
		}
		if slices.ContainsFunc(r.Rules[:i], func(other flowspec.Rule) bool { return other.Match.Equal(rule.Match) }) {
			return decision.Refusef(reason.Contradiction, "two test rules have the match %q: remove one of the rules", rule.Match)
		}
	}
	entries := s.Room(router).EntriesStop
	if entries > 0 && policy.EntriesOfRules(s.Profile(router), r.Rules) > entries {
		return decision.Refusef(reason.RouterEntries, "the test rules need more than the %d table entries that router %s may hold", entries, router.Name)
	}
	run := record.QualificationRun{
		ID:      r.Run,
		Router:  router.Name,
		By:      e.By,
		Rules:   slices.Clone(r.Rules),
		Expires: e.At.Add(min(record.TestRuleLifetime, s.Safeguards().MaxLifetime)),
		Changed: s.Index(),
	}
	if running, ok := s.QualificationRun(e.At); ok && !changesRuleAction(running.Rules, run.Rules) {
		// A new value would change the routes' MED, and make the router install every rule again.
		run.Changed = running.Changed
	}
	why := reason.Started.Textf("router %s has %s until %s", router.Name, format.Plural(len(run.Rules), "test rule"), run.Expires.UTC().Format(time.RFC3339))
	return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Reason: why}, Changes: []policy.Change{&policy.PutQualificationRun{Run: run}}}
}

// changesRuleAction reports whether a match occurs in both lists with different actions.
func changesRuleAction(before, after []flowspec.Rule) bool {
	return slices.ContainsFunc(after, func(a flowspec.Rule) bool {
		return slices.ContainsFunc(before, func(b flowspec.Rule) bool { return a.Match.Equal(b.Match) && !a.Equal(b) })
	})
}

// TestRuleRoom returns how many test rules a router may hold at once.
func TestRuleRoom(s *policy.State, r *inventory.Router) int {
	room := min(s.Room(r).RoutesStop, MaxTestRules)
	if most := s.Safeguards().MaxRules; most > 0 {
		room = min(room, max(most-s.RuleCount(), 0))
	}
	return room
}

// routerUnderTest returns the router if the run may start or continue, and otherwise nil and the
// refusal.
func routerUnderTest(s *policy.State, name, id string, start bool, e policy.Entry) (*inventory.Router, decision.Decision) {
	var vs decision.Violations
	router, known := s.Router(name)
	if !known {
		vs.Add("router", "name a router of the inventory", "there is no router %q", inventory.Clip(name))
	}
	if !inventory.IsName(id) {
		vs.Add("run", "write letters and digits", "%q is not a valid run ID", inventory.Clip(id))
	}
	if len(vs) > 0 {
		return nil, decision.RefuseMalformed(vs)
	}
	run, running := s.QualificationRun(e.At)
	own := running && run.ID == id && run.Router == name && run.By == e.By
	switch routes := s.Room(router).Routes; {
	case len(router.TestPrefixes) == 0:
		return nil, decision.Refusef(reason.CannotQualify, "router %s has no test prefix: add test_prefixes to its document", name)
	case routes > 0:
		return nil, decision.Refusef(reason.CannotQualify, "router %s carries mitigations (%s), and a test rule may reset its session: "+
			"qualify it when they have ended", name, format.Plural(routes, "rule"))
	case !own && !start:
		return nil, decision.Refusef(reason.CannotQualify, "the qualification of %s has ended, because it expired, was withdrawn, "+
			"or was interrupted by a mitigation or a changed document: start it again", name)
	case !own && running:
		return nil, decision.Refusef(reason.CannotQualify, "%s is qualifying router %s: wait for that run; if it was killed, it expires at %s",
			run.By, run.Router, run.Expires.UTC().Format(time.RFC3339))
	}
	return router, decision.Decision{}
}

// checkTestPrefixes validates all of the router's test addresses. It runs at the start of a run,
// because probes are sent before the first rule is announced.
func checkTestPrefixes(s *policy.State, router *inventory.Router) reason.Reason {
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		addresses, declared := router.TestAddresses(f)
		if !declared || !router.Speaks(f) {
			continue
		}
		if _, refusal := testAddressOwner(s, addresses); refusal.Code != "" {
			return refusal
		}
	}
	return reason.Reason{}
}

// checkTestRule applies the safeguards for manual mitigations to a test rule. It refuses a rule
// that would have to be narrowed or approved if it were a manual mitigation.
func checkTestRule(s *policy.State, router *inventory.Router, rule flowspec.Rule) reason.Reason {
	err := rule.Validate()
	if err == nil {
		err = flowspec.CheckSafe(rule.Match)
	}
	if err != nil {
		return reason.UnsafeMatch.Textf("the test rule cannot be announced safely: %v", err)
	}
	dst, hasDestination := rule.Match.Destination()
	addresses, declared := router.TestAddresses(rule.Match.Family)
	inTestPrefix := hasDestination && declared && space.Inside(dst, addresses)
	if !inTestPrefix || !router.Speaks(rule.Match.Family) {
		return reason.CannotQualify.Textf("%q is not within the first 16 addresses of a test prefix of router %s", rule, router.Name)
	}
	action, ok := testRuleAction(rule.Actions)
	if !ok {
		return reason.CannotQualify.Textf("%q: a test rule must have exactly one action: discard, rate limit or mark", rule)
	}
	p := &draft.Draft{Origin: record.FromOperator, Targets: []netip.Prefix{dst}, Variants: []flowspec.Match{draft.WithoutDestination(rule.Match)}, Action: action}
	p.Cut.Pieces = p.Targets
	var refusal reason.Reason
	p.Customer, refusal = testAddressOwner(s, addresses)
	if refusal.Code != "" {
		return refusal
	}
	for _, refusal := range []reason.Reason{draft.CheckSources(s, p.Variants), p.CheckWidthForAction(s.Safeguards()), p.ApprovalReason(s)} {
		if refusal.Code != "" {
			return refusal
		}
	}
	return reason.Reason{}
}

// testAddressOwner returns the customer that owns the test addresses, or a refusal if test rules
// must not act on them.
func testAddressOwner(s *policy.State, addresses netip.Prefix) (*inventory.Customer, reason.Reason) {
	unusable := func(text string) (*inventory.Customer, reason.Reason) {
		return nil, reason.CannotQualify.Textf("cannot use the test prefix %s: %s", addresses, text)
	}
	targets := []netip.Prefix{addresses}
	_, customer, owned := s.Owner(addresses)
	if !owned {
		return unusable("it is not within a customer's official prefixes; add a Customer document for it")
	}
	if refusal := customer.RefusesAll(); refusal.Code != "" {
		return unusable(refusal.Text)
	}
	if cut := draft.ExcludeProtectedSpace(s, customer.ID, targets); len(cut.Exempt) > 0 {
		return unusable("it overlaps " + space.ExemptList(cut.Exempt) + "; choose unused addresses")
	}
	if len(policy.ServicesOn(customer, targets)) > 0 {
		return unusable(fmt.Sprintf("customer %s has declared services there; choose unused addresses", customer.ID))
	}
	if ids := s.Overlapping(targets); len(ids) > 0 {
		// Such mitigations are on other routers, which the probes may cross.
		return unusable("it overlaps " + record.MitigationList(ids) + "; wait until that has ended")
	}
	return customer, reason.Reason{}
}

// testRuleAction converts the single action of a test rule, and returns false unless it is a
// discard, rate limit or marking. A redirect would send the probes outside the test prefix.
func testRuleAction(actions []flowspec.Action) (attack.Action, bool) {
	if len(actions) != 1 {
		return attack.Action{}, false
	}
	switch a := actions[0]; {
	case a.Discards():
		return attack.Action{Kind: attack.Discard}, true
	case a.Type == flowspec.TrafficRateBytes:
		return attack.Action{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(a.Rate)}, true
	case a.Type == flowspec.TrafficRatePackets:
		return attack.Action{Kind: attack.RateLimitPackets, Packets: flowspec.PacketsPerSecond(a.Rate)}, true
	case a.Type == flowspec.TrafficMarking:
		return attack.Action{Kind: attack.Mark, DSCP: a.DSCP}, true
	}
	return attack.Action{}, false
}

// DecideFinishQualification evaluates a FinishQualificationRequest.
func DecideFinishQualification(s *policy.State, r *FinishQualificationRequest, e policy.Entry) decision.Decision {
	if vs := r.validate(); len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	router, refusal := routerUnderTest(s, r.Router, r.Run, false, e)
	if router == nil {
		return refusal
	}
	d := decision.Decision{Verdict: record.Verdict{Kind: record.Ended, Reason: reason.Withdrawn.Textf("the test rules of router %s are withdrawn", router.Name)}}
	d.Changes = []policy.Change{endRunChange(router.Name)}
	// A run that measured nothing gives no information about the router, so the earlier result
	// stays.
	if slices.ContainsFunc(r.Checks, func(c record.CheckResult) bool { return c.Outcome != record.CheckNotMeasured }) {
		d.Changes = append(d.Changes, &policy.PutQualification{Qualification: record.Qualification{
			Router:      router.Name,
			Address:     router.Address,
			At:          e.At,
			By:          e.By,
			InstallTime: r.InstallTime,
			Checks:      withEarlierDeviations(r.Checks, s.QualificationStatus(router).Last),
		}})
	}
	return d
}

// withEarlierDeviations returns the new check results, plus the deviations that the last run found
// and this run did not measure again.
func withEarlierDeviations(checks []record.CheckResult, last *record.Qualification) []record.CheckResult {
	out := slices.Clone(checks)
	if last == nil {
		return out
	}
	room := MaxCheckedRules
	for _, old := range last.Checks {
		sameCheck := func(c record.CheckResult) bool { return c.Name == old.Name && c.Family == old.Family }
		supersedes := func(c record.CheckResult) bool {
			exactInFamily := c.Family == old.Family && c.Outcome == record.CheckExact
			lengthWorks := old.TooLong && exactInFamily && c.Octets() >= old.Octets()
			return lengthWorks || sameCheck(c) && c.Outcome != record.CheckNotMeasured
		}
		deviates := old.Outcome.Differs() && !old.Caveat
		if !deviates || len(old.Rules) > room || slices.ContainsFunc(checks, supersedes) {
			continue
		}
		room -= len(old.Rules)
		if !decision.IsFromEarlierRun(old.Detail) {
			old.Detail = decision.EarlierRunPrefix + last.At.UTC().Format(time.DateOnly) + ": " + old.Detail
		}
		if i := slices.IndexFunc(out, sameCheck); i >= 0 {
			out[i] = old
		} else {
			out = append(out, old)
		}
	}
	return out
}

func (r *FinishQualificationRequest) validate() decision.Violations {
	var vs decision.Violations
	rules := 0
	for i, c := range r.Checks {
		field := fmt.Sprintf("checks[%d]", i)
		vs.CheckSingleLine(field+".name", c.Name)
		vs.CheckSingleLine(field+".detail", c.Detail)
		if !slices.Contains(record.CheckOutcomes(), c.Outcome) {
			vs.Add(field+".outcome", fmt.Sprintf("write one of %v", record.CheckOutcomes()), "%q is not a valid outcome",
				inventory.Clip(string(c.Outcome)))
		}
		invalid := func(rule flowspec.Rule) bool { return rule.Match.Family != c.Family || rule.Validate() != nil }
		if len(c.Rules) == 0 || slices.ContainsFunc(c.Rules, invalid) {
			vs.Add(field+".rules", "list the rules that were checked", "a check needs valid rules of its family")
		}
		rules += len(c.Rules)
	}
	if rules > MaxCheckedRules {
		vs.Add("checks", fmt.Sprintf("send at most %d rules", MaxCheckedRules), "the checks have %d rules in total", rules)
	}
	return vs
}

func endRunChange(router string) policy.Change {
	return &policy.PutQualificationRun{Run: record.QualificationRun{Router: router}}
}

// WithQualificationCancelled adds to d the end of the running router qualification if r withdraws
// the mitigations of all customers, and returns the result. Withdrawing test rules needs no
// approval.
func WithQualificationCancelled(d decision.Decision, s *policy.State, r *WithdrawAllRequest, e policy.Entry) decision.Decision {
	run, running := s.QualificationRun(e.At)
	if running && r.Customer == "" && d.Verdict.Kind != record.Refused {
		d.Changes = append(d.Changes, endRunChange(run.Router))
		d.Verdict.Reason.Text += fmt.Sprintf("; the qualification of router %s is cancelled", run.Router)
	}
	return d
}
