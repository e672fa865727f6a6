package lifecycle

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// QuarantineUntilText says when q ends, as a phrase that begins with "until".
func QuarantineUntilText(q *record.Quarantine) string {
	if q.Until.IsZero() {
		return "until it is released"
	}
	return "until " + q.Until.UTC().Format(time.RFC3339)
}

// ObserveIfQuarantined returns an Observed decision and true if the signal's detector is
// quarantined. End signals are handled before this check, so they still take effect.
func ObserveIfQuarantined(s *policy.State, sig *attack.Signal, att record.Attack, e policy.Entry) (d decision.Decision, quarantined bool) {
	q, quarantined := s.Quarantined(sig.Source, e.At)
	if !quarantined {
		return decision.Decision{}, false
	}
	stays := ""
	id := record.MitigationID(0)
	if m, ok := s.Mitigation(att.Mitigation); ok && m.Phase == record.Active {
		id, stays = m.ID, fmt.Sprintf("; M%d stays while the attack is reported", m.ID)
	}
	return decision.Observef(reason.SourceQuarantined, id, "%s is in quarantine by %s, %s (%s): its signals start nothing new%s",
		sig.Source, q.By, QuarantineUntilText(&q), cmp.Or(q.Reason, "no reason is given"), stays), true
}

// HasUnquarantinedSource reports whether an attack of m comes from a detector that is not
// quarantined at time t. It also returns true if m has no causes, or has more than it lists
// (MoreCauses).
func HasUnquarantinedSource(m *record.Mitigation, s *policy.State, t time.Time) bool {
	if s.QuarantineCount() == 0 || m.MoreCauses > 0 || len(m.Causes) == 0 {
		return true
	}
	for i := range m.Causes {
		if _, quarantined := s.Quarantined(m.Causes[i].Source, t); !quarantined {
			return true
		}
	}
	return false
}

// CheckStartRate returns a refusal if the draft, which has n rules, would exceed a limit on starts
// or rules per minute or per hour. It also returns the time, from one second to one minute, after
// which the signal may be sent again.
func CheckStartRate(p *draft.Draft, s *policy.State, n int, e policy.Entry) (reason.Reason, time.Duration) {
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
		{time.Minute, policy.PaceOfSource(p.Source), 1, sg.MaxStartsPerMinutePerSource, "signals of " + p.Source, "mitigation", "max_starts_per_minute_per_source"},
		{time.Minute, policy.PaceRules, n, sg.MaxRulesPerMinute, "policies", "rule", "max_rules_per_minute"},
		{time.Hour, policy.PaceOfPolicy(p.PolicyName), 1, p.MaxPerHour, "policy " + p.PolicyName, "mitigation", "max_per_hour of the policy"},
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
func checkStepAllowed(m *record.Mitigation, s *policy.State, to int, confidence float64, e policy.Entry) reason.Reason {
	if r := decision.CheckFreeze(s, e); r.Code != "" {
		return r
	}
	if !HasUnquarantinedSource(m, s, e.At) {
		return reason.SourceQuarantined.Textf("every detector that reports the attack is in quarantine")
	}
	if r := CheckOptOut(m, s); r.Code != "" {
		return r
	}
	return s.Safeguards().FloorFor(m.Ladder[to].Action, confidence)
}

// CheckOptOut returns a refusal if the customer of m has opted out of automatic mitigation for its
// vector, so that policies may do nothing further for the attack.
func CheckOptOut(m *record.Mitigation, s *policy.State) reason.Reason {
	if c, ok := s.Customer(m.Customer); ok {
		return c.OptedOut(m.Vector)
	}
	return reason.Reason{}
}

// checkStepRate is like CheckStartRate for an escalation step of m that has n rules.
func checkStepRate(m *record.Mitigation, s *policy.State, n int, e policy.Entry) reason.Reason {
	p := draft.Draft{Source: m.Source, PolicyName: m.Policy}
	r, _ := CheckStartRate(&p, s, n, e)
	return r
}
