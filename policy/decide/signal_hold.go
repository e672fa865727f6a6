package decide

import (
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// mayStart says why a policy's draft that would start something, or take what is about to end up again, does not.
func (p *draft) mayStart(s *policy.State, e policy.Entry) reason.Reason {
	if r := frozen(s, e); r.Code != "" {
		return r
	}
	return s.Safeguards().FloorFor(p.action, p.confidence)
}

// tooFast answers that policies do too much within too little time, with the numbers; the same signal may be sent again
// when the oldest of what counts is a minute ago. The draft has n rules.
func (p *draft) tooFast(s *policy.State, n int, e policy.Entry) (reason.Reason, time.Duration) {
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
		{time.Hour, policy.PaceOfPolicy(p.policy), 1, p.perHour, "policy " + p.policy, "mitigation", "max_per_hour of the policy"},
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

// holdStep says why a mitigation does not take the next step of its ladder, whatever its attack does.
func holdStep(m *policy.Mitigation, s *policy.State, to int, confidence float64, e policy.Entry) reason.Reason {
	if r := frozen(s, e); r.Code != "" {
		return r
	}
	if !believed(m, s, e.At) {
		return reason.SourceQuarantined.Textf("who reports the attack is in quarantine")
	}
	if r := byHandOnly(m, s); r.Code != "" {
		return r
	}
	return s.Safeguards().FloorFor(m.Ladder[to].Action, confidence)
}

// byHandOnly says why no policy does more for the attack of m than it does already: its customer has opted out since. Zero if
// the customer has not.
func byHandOnly(m *policy.Mitigation, s *policy.State) reason.Reason {
	if c, ok := s.Customer(m.Customer); ok {
		return c.OptedOut(m.Vector)
	}
	return reason.Reason{}
}

// tooFastFor is tooFast for the next step of a mitigation that would have n rules.
func tooFastFor(m *policy.Mitigation, s *policy.State, n int, e policy.Entry) reason.Reason {
	p := draft{source: m.Source, policy: m.Policy}
	r, _ := p.tooFast(s, n, e)
	return r
}

// observed answers a signal whose plan is held back.
func observed(r reason.Reason) Decision {
	return Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: r}}
}
