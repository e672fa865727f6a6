package manual

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// ChangeRequest replaces a running mitigation with a new one. Both changes are in one log entry, so
// routers receive the new rules before the old ones are withdrawn. Fields that are not set keep
// their current values.
type ChangeRequest struct {
	ID      record.MitigationID
	Targets []netip.Prefix
	Vector  attack.Vector // as in StartRequest
	// Match, if not nil, is the new match. A match without components selects every packet to the
	// targets.
	Match    *flowspec.Match
	Action   attack.Action
	Lifetime time.Duration // counted from now
	// BreakGlass and AtOnce have the same meaning as in StartRequest.
	BreakGlass bool
	AtOnce     string
}

// IsRequest marks the type as a request.
func (*ChangeRequest) IsRequest() {}

// DecideChange evaluates the changed mitigation as if it were started now and the old one did not
// exist.
func DecideChange(s *policy.State, r *ChangeRequest, e policy.Entry) decision.Decision {
	m, refusal := unendedMitigation(s, r.ID)
	switch {
	case m == nil:
		return refusal
	case m.Phase == record.Pending:
		return refusePending(m)
	}
	if r.changesOnlyLifetime() && r.Lifetime != 0 {
		return DecideExtend(s, &ExtendRequest{ID: r.ID, Lifetime: r.Lifetime}, e)
	}
	start, ownMatch := r.startRequest(m)
	start.Action = s.ResolveDiversion(start.Action)
	match, vs := lifecycle.ValidateStart(&start)
	vs = append(vs, lifecycle.ValidateBreakGlassReason(r.BreakGlass, e)...)
	variants := []flowspec.Match{match}
	if !ownMatch {
		variants = m.AttackMatches()
		if start.Action.Scrubber != "" {
			variants = m.ScrubMatches()
		}
	}
	switch {
	case len(vs) > 0:
	case r.changesOnlyLifetime():
		vs = append(vs, reason.Violation{
			Field: "action", Problem: "the request changes nothing", Fix: "name another action, match, target or lifetime",
		})
	case m.Origin == record.FromPolicy && !space.Covered(m.Targets, start.Targets):
		vs = append(vs, reason.Violation{
			Field: "targets", Problem: fmt.Sprintf("M%d also mitigates reported attacks on %s, which would be left unmitigated",
				m.ID, space.List(space.Subtract(m.Targets, start.Targets))),
			Fix: "keep its targets, or start an additional mitigation",
		})
	case variants[0].Family != match.Family:
		vs = append(vs, reason.Violation{Field: "match", Problem: fmt.Sprintf("the match of M%d is %s, but the targets are %s",
			m.ID, variants[0].Family, match.Family), Fix: "specify a match for the new address family"})
	}
	if len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	p, why := lifecycle.DraftFromRequest(s, &start, variants, m, e)
	if why.Code != "" {
		return decision.Refuse(why)
	}
	// A new diversion keeps its own default lifetime, because it takes minutes to start and to end.
	startsDiversion := p.Action.Divert && !m.Action.Divert
	if r.Lifetime == 0 && !startsDiversion {
		p.Lifetime, p.InheritsLifetime = RemainingLifetime(m, e), true
	}
	if lifecycle.IdenticalTo(p, m) && r.Lifetime == 0 {
		return decision.Decision{
			Verdict: record.Verdict{Kind: record.Merged, Mitigation: m.ID, Reason: reason.AlreadyActive.Textf(
				"M%d already does exactly this: nothing to change", m.ID)},
			Mitigations: []*record.Mitigation{m},
		}
	}
	p.AtOnce = r.AtOnce
	trial := replacementOnTrial(s, m)
	switch {
	case trial == nil:
	case lifecycle.IdenticalTo(p, trial) && r.AtOnce != "":
		return lifecycle.PromoteToAllRouters(trial, s, r.AtOnce, e)
	case lifecycle.IdenticalTo(p, trial):
		return decision.Decision{
			Verdict: record.Verdict{Kind: record.Merged, Mitigation: trial.ID, Reason: reason.AlreadyActive.Textf(
				"M%d already does exactly this, and replaces M%d when the canary %s has accepted it, or at once with --at-once",
				trial.ID, m.ID, trial.Canary.Router)},
			Mitigations: []*record.Mitigation{trial},
		}
	}
	d := startUnlessPending(p, s, r.BreakGlass, e)
	if trial != nil && d.Verdict.Kind == record.Mitigated {
		d.EndMitigation(trial, record.EndSuperseded, fmt.Sprintf("%sM%d was changed again", decision.ChangedNotePrefix, m.ID), e)
	}
	return d
}

// RemainingLifetime returns the default lifetime of a mitigation that replaces m: the time until m
// expires, and at least the full lifetime of m if it belongs to a policy.
func RemainingLifetime(m *record.Mitigation, e policy.Entry) time.Duration {
	left := m.Expires.Sub(e.At)
	if m.Origin == record.FromPolicy {
		// Reports renew a policy's mitigation, but will not renew its manual replacement.
		left = max(left, m.Lifetime)
	}
	return left
}

// replacementOnTrial returns the mitigation that is on canary trial to replace m, or nil.
func replacementOnTrial(s *policy.State, m *record.Mitigation) *record.Mitigation {
	for trial := range s.Canaries() {
		if trial.Replaces == m.ID {
			return trial
		}
	}
	return nil
}

func (r *ChangeRequest) changesOnlyLifetime() bool {
	return len(r.Targets) == 0 && r.Vector == "" && r.Match == nil && r.Action == (attack.Action{})
}

// targets returns the targets of the mitigation that replaces m. Those of a diversion default to the
// addresses that it was started for, so that another action does not hit the whole diverted prefix.
func (r *ChangeRequest) targets(m *record.Mitigation) []netip.Prefix {
	if len(r.Targets) > 0 {
		return r.Targets
	}
	if m.Action.Divert && len(m.Reported) > 0 {
		return m.Reported
	}
	return m.Targets
}

// startRequest returns the StartRequest that describes m after the change. ownMatch is true if that
// request determines the matches, and false if those of m are kept.
func (r *ChangeRequest) startRequest(m *record.Mitigation) (out lifecycle.StartRequest, ownMatch bool) {
	out = lifecycle.StartRequest{Targets: r.targets(m), Vector: r.Vector, Action: r.Action, Lifetime: r.Lifetime, Groups: m.Groups, BreakGlass: r.BreakGlass, AtOnce: r.AtOnce}
	if r.Match != nil {
		out.Match = *r.Match
	}
	if r.Action == (attack.Action{}) && r.Vector == "" {
		out.Action = m.Action
		if m.Diversion.Scrubber != "" && m.Action.RouteKind() == wanted.FlowSpec {
			out.Action = lifecycle.ScrubberAction(m)
		}
	}
	if out.Action.RouteKind() == wanted.Upstream {
		out.Groups = nil
	}
	return out, r.Match != nil || r.Vector != "" || out.Action.Kind == attack.RTBH
}

// lostRouterNotes returns a warning that names the routers which receive the rules of the old
// mitigation but not those of its replacement m. It returns nil if there are none.
func lostRouterNotes(s *policy.State, old, m *record.Mitigation) []string {
	recipients := lifecycle.RecipientRouters(s, m)
	var had []string
	for step := range old.InForce {
		had = append(had, lifecycle.RecipientRouters(s, step)...)
	}
	lost := slices.DeleteFunc(had, func(r string) bool { return slices.Contains(recipients, r) })
	if len(lost) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("caution: without M%d nothing acts on the attack at %s, which does not take these rules", old.ID, strings.Join(lost, ", "))}
}
