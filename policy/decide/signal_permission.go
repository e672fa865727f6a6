package decide

import (
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// checkStartAllowed returns a refusal if a policy's draft may not start or revive a mitigation,
// because the cluster is frozen or the confidence is below the safeguards' minimum for the action.
func (p *draft) checkStartAllowed(s *policy.State, e policy.Entry) reason.Reason {
	if r := checkFreeze(s, e); r.Code != "" {
		return r
	}
	return s.Safeguards().FloorFor(p.action, p.confidence)
}

// checkStartRate returns a refusal if the draft, which has n rules, would exceed a limit on starts
// or rules per minute or per hour. It also returns the time, from one second to one minute, after
// which the signal may be sent again.
func (p *draft) checkStartRate(s *policy.State, n int, e policy.Entry) (reason.Reason, time.Duration) {
	sg := s.Safeguards()
	text := "%s started %s within the last %s, at most %d are permitted, and this is %d more: send the signal again in %s, start it manually, or raise %s"
	for _, b := range [...]struct {
		span        time.Duration
		scope       policy.PaceScope
		adds, limit int
		who, what   string
		field       string
	}{
		{time.Minute, policy.PaceAll, 1, sg.MaxStartsPerMinute, "policies", "mitigation", "max_starts_per_minute"},
		{time.Minute, policy.PaceOfSource(p.source), 1, sg.MaxStartsPerMinutePerSource, "signals of " + p.source, "mitigation", "max_starts_per_minute_per_source"},
		{time.Minute, policy.PaceRules, n, sg.MaxRulesPerMinute, "policies", "rule", "max_rules_per_minute"},
		{time.Hour, policy.PaceOfPolicy(p.policyName), 1, p.maxPerHour, "policy " + p.policyName, "mitigation", "max_per_hour of the policy"},
	} {
		used, until, beyond := s.BeyondPace(b.span, b.scope, b.adds, b.limit, e.At)
		if !beyond {
			continue
		}
		until = min(max(until, time.Second), time.Minute)
		return reason.StartRate.Textf(text, b.who, format.Plural(used, b.what), b.span, b.limit, b.adds, until.Round(time.Second), b.field), until
	}
	return reason.Reason{}, 0
}

// checkStepAllowed returns a refusal if m may not escalate to the step with the given index: the
// cluster is frozen, the detectors of m are quarantined, the customer has opted out, or the
// confidence is below the safeguards' minimum.
func checkStepAllowed(m *policy.Mitigation, s *policy.State, to int, confidence float64, e policy.Entry) reason.Reason {
	if r := checkFreeze(s, e); r.Code != "" {
		return r
	}
	if !hasUnquarantinedSource(m, s, e.At) {
		return reason.SourceQuarantined.Textf("every detector that reports the attack is in quarantine")
	}
	if r := checkOptOut(m, s); r.Code != "" {
		return r
	}
	return s.Safeguards().FloorFor(m.Ladder[to].Action, confidence)
}

// checkOptOut returns a refusal if the customer of m has opted out of automatic mitigation for its
// vector, so that policies may do nothing further for the attack.
func checkOptOut(m *policy.Mitigation, s *policy.State) reason.Reason {
	if c, ok := s.Customer(m.Customer); ok {
		return c.OptedOut(m.Vector)
	}
	return reason.Reason{}
}

// checkStepRate is like checkStartRate for an escalation step of m that has n rules.
func checkStepRate(m *policy.Mitigation, s *policy.State, n int, e policy.Entry) reason.Reason {
	p := draft{source: m.Source, policyName: m.Policy}
	r, _ := p.checkStartRate(s, n, e)
	return r
}

// observeDecision returns a decision with the verdict Observed, the reason r and no changes.
func observeDecision(r reason.Reason) Decision {
	return Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: r}}
}
