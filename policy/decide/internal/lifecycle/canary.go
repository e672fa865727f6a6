package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// canarySlack is added to the trial duration to form the deadline for a canary's result, because
// the rules must first reach the router.
const canarySlack = 30 * time.Second

// UnusualComponents names the components of a manually written match that no rule for a known
// attack vector uses, and that routers may therefore not accept. It returns "" if there are none.
// The default policies use destinations, sources, protocols, ports, ICMP types, TCP flags and
// fragments. Rules from policies are not checked, because an authorised user applied the policy.
func UnusualComponents(m *flowspec.Match) string {
	var out []string
	for _, c := range m.Components {
		switch c.Type {
		case flowspec.DestinationPrefix, flowspec.SourcePrefix, flowspec.IPProtocol, flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort,
			flowspec.ICMPType, flowspec.ICMPCode, flowspec.TCPFlags, flowspec.Fragment:
		case flowspec.PacketLength:
			out = append(out, "the packet length")
		case flowspec.DSCP:
			out = append(out, "the DSCP")
		case flowspec.FlowLabel:
			out = append(out, "the flow label")
		default:
			out = append(out, c.Type.String())
		}
	}
	return strings.Join(out, " and ")
}

// Unusual reports whether a manual mitigation with this match and action calls for a canary trial,
// in which one router receives the rules first.
func Unusual(match *flowspec.Match, a attack.Action) bool {
	return UnusualComponents(match) != "" && a.RouteKind() == wanted.FlowSpec
}

// StartCanary starts a canary trial, in which one router receives the rules of m first, if the
// match has unusual components. It skips the trial if at most one router would receive m. If the
// argument AtOnce gives a reason to skip the trial, or only route reflectors receive m, it adds a
// note to m instead.
func StartCanary(m *record.Mitigation, s *policy.State, match *flowspec.Match, atOnce string, e policy.Entry) {
	components := UnusualComponents(match)
	if components == "" || m.Action.RouteKind() != wanted.FlowSpec {
		return
	}
	recipients := RecipientRouters(s, m)
	eligible := possibleCanaries(s, recipients)
	if len(recipients) < 2 && len(eligible) == len(recipients) {
		return
	}
	if len(eligible) == 0 {
		m.Notes = append(slices.Clip(m.Notes), fmt.Sprintf("it matches on %s, as no known vector does, and went to all clients of %s at once: no router with a session of its own could try it",
			components, reason.List(recipients, func(s string) string { return s })))
		return
	}
	if atOnce != "" {
		m.Notes = append(slices.Clip(m.Notes), fmt.Sprintf("it matches on %s, as no known vector does, and went to all %d routers at once: %s", components, len(recipients), atOnce))
		return
	}
	first := eligible[0]
	if named := s.Safeguards().CanaryRouter; slices.Contains(eligible, named) {
		first = named
	}
	startCanaryTrialAt(m, s, first, len(recipients)-1, e)
}

// RoutersHaveMatches reports whether every router that would receive m already has each of its
// matches from a mitigation that is not on canary trial. Actions are not compared: when two
// mitigations share a match, all routers receive the stronger action, so it cannot be tried at one
// router.
func RoutersHaveMatches(s *policy.State, m *record.Mitigation) bool {
	routers := RecipientRouters(s, m)
	for i := range m.Rules {
		claims := s.Claims(m.Action.Key(&m.Rules[i]))
		if len(claims) == 0 {
			return false
		}
		for _, name := range routers {
			to, known := s.Router(name)
			if !known || !slices.ContainsFunc(claims, func(o record.Claim) bool { return !o.OnTrial() && o.AtRouter(to) }) {
				return false
			}
		}
	}
	return true
}

// possibleCanaries returns the routers that can act as a canary. Route reflectors cannot: many
// clients would try the rule at once, and the reflector's session does not show how they react.
func possibleCanaries(s *policy.State, routers []string) []string {
	return slices.DeleteFunc(slices.Clone(routers), func(name string) bool {
		r, ok := s.Router(name)
		return ok && r.Clients > 0
	})
}

// startCanaryTrialAt makes router the canary of m, and adds a note about the trial. It modifies m,
// which must be an unshared copy.
func startCanaryTrialAt(m *record.Mitigation, s *policy.State, router string, otherRouters int, e policy.Entry) {
	c := record.Canary{Router: router, For: s.Safeguards().CanaryFor()}
	c.Until = e.At.Add(c.Trial() + canarySlack)
	m.Canary = c
	note := fmt.Sprintf("%s%s alone, the canary: it matches on %s, as no known vector does; %s when the canary has accepted it for %s, or at once with --at-once",
		decision.CanaryNotePrefix, router, UnusualComponents(CanaryMatch(m.Variants)), otherRoutersText(otherRouters), reason.Span(m.Canary.Trial()))
	if !m.Expires.After(e.At.Add(m.Canary.Trial())) {
		note += fmt.Sprintf("; caution: unless it is extended it ends before that, at %s", m.Expires.UTC().Format(time.RFC3339))
	}
	m.Notes = append(NotesWithoutCanary(m), note)
}

// NotesWithoutCanary returns a copy of the notes of m without the note about the canary trial.
func NotesWithoutCanary(m *record.Mitigation) []string {
	return slices.DeleteFunc(slices.Clone(m.Notes), decision.IsCanaryNote)
}

// RecipientRouters returns the names of the routers that m is meant for, except those at which one
// of its rules is quarantined.
func RecipientRouters(s *policy.State, m *record.Mitigation) []string {
	var out []string
	for r := range s.Routers() {
		if m.Reaches(r) &&
			!slices.ContainsFunc(m.Rules, func(rule flowspec.Rule) bool { return s.IsQuarantined(r.Name, m.Action.Key(&rule)) }) {
			out = append(out, r.Name)
		}
	}
	return out
}

func otherRoutersText(n int) string {
	switch n {
	case 0:
		return "a router that is added receives it"
	case 1:
		return "the other router receives it"
	}
	return fmt.Sprintf("the other %d routers receive it", n)
}

// CanaryRequest reports the result of a mitigation's canary trial. Only cluster nodes submit it.
type CanaryRequest struct {
	ID record.MitigationID
	// Router is the router that tried the rules. The trial may have moved to another router since.
	Router   string
	Accepted bool
	// Said is the reason why the BGP session ended, if the router did not accept the rules.
	Said string
}

// IsRequest marks the type as a request.
func (*CanaryRequest) IsRequest() {}

// DecideCanary evaluates a CanaryRequest.
func DecideCanary(s *policy.State, r *CanaryRequest, e policy.Entry) decision.Decision {
	m, ok := s.Mitigation(r.ID)
	onTrial := ok && m.Announced() && m.Canary.Router != ""
	if !onTrial || m.Canary.Router != r.Router {
		return decision.Observef(reason.NothingToDo, r.ID, "M%d is not on canary trial at %q", r.ID, inventory.Clip(r.Router))
	}
	if !r.Accepted {
		var d decision.Decision
		EndFailedCanary(&d, m, r.Said, e)
		return d
	}
	if ReplacedHasEnded(m, s) {
		var d decision.Decision
		withdrawDuringCanaryTrial(&d, m, reason.Withdrawn, fmt.Sprintf("withdrawn: M%d, which it was to replace, has ended", m.Replaces), e)
		return d
	}
	_, related, refused := ReevaluateMitigation(m, s, m, true, m.Action)
	if refused.Code != "" {
		// Check m again, because mitigations that started during its canary trial did not take it
		// into account.
		var d decision.Decision
		withdrawDuringCanaryTrial(&d, m, refused.Code, fmt.Sprintf("withdrawn: the canary %s has accepted it, but a start would now be refused: %s", r.Router, refused.Text), e)
		return d
	}
	cp := *m
	text := fmt.Sprintf("the canary %s has accepted it for %s: all routers receive it", r.Router, reason.Span(m.Canary.Trial()))
	cp.Canary = record.Canary{}
	cp.Notes = NotesWithoutCanary(m)
	AddNotes(&cp, related.Notes...)
	cp.AddEvent(record.Event{At: e.At, What: record.EventAccepted, By: e.By, Code: reason.CanaryAccepted, Text: text})
	d := decision.MitigationUpdateDecision(reason.CanaryAccepted, &cp, fmt.Sprintf("M%d: %s", m.ID, text))
	EndReplacedMitigation(&d, s, &cp, e)
	return d
}

// PromoteToAllRouters ends the canary trial of m and sends its rules to all routers, because the
// request was repeated with AtOnce. AtOnce is the reason given.
func PromoteToAllRouters(m *record.Mitigation, s *policy.State, atOnce string, e policy.Entry) decision.Decision {
	if _, _, r := ReevaluateMitigation(m, s, m, true, m.Action); r.Code != "" {
		// Check m again, because mitigations that started during its canary trial did not take it
		// into account.
		return decision.Refuse(r)
	}
	cp := *m
	cp.Canary = record.Canary{}
	cp.Notes = NotesWithoutCanary(m)
	StartCanary(&cp, s, CanaryMatch(cp.Variants), atOnce, e)
	d := decision.MitigationUpdateDecision(reason.Started, &cp,
		fmt.Sprintf("M%d, which was on trial at the canary %s, goes to all routers at once: %s", m.ID, m.Canary.Router, atOnce))
	EndReplacedMitigation(&d, s, &cp, e)
	return d
}

// KeepReplacedDuringTrial lets the mitigations that m replaces stay active while m is on canary
// trial, because the other routers have no other defence against the attack. It returns a refusal
// if the budgets or the routers lack capacity for both.
func KeepReplacedDuringTrial(f *draft.RelatedMitigations, s *policy.State, p *draft.Draft, m *record.Mitigation) reason.Reason {
	weaker := slices.Concat(p.Replaced, f.Weaker)
	if m.Canary.Router == "" || len(weaker) == 0 {
		return reason.Reason{}
	}
	f.RemainingActive += len(p.Replaced)
	f.Weaker, p.Replaced = nil, nil
	// A rule that both mitigations have needs only one route.
	p.ReplacedRules = slices.DeleteFunc(p.ReplacedRules, func(had flowspec.Rule) bool {
		return !slices.ContainsFunc(m.Rules, func(r flowspec.Rule) bool { return r.Match.Equal(had.Match) })
	})
	reason := f.CheckBudgets(s, p)
	if reason.Code == "" {
		reason = p.CheckRouterCapacity(s)
	}
	if reason.Code != "" {
		reason.Text += fmt.Sprintf("; it replaces %s only when the canary %s has accepted it, or at once with --at-once",
			record.MitigationList(IDsOf(weaker)), m.Canary.Router)
	}
	return reason
}

// EndFailedCanary ends m because the BGP session with its canary router ended during the trial.
func EndFailedCanary(d *decision.Decision, m *record.Mitigation, sessionError string, e policy.Entry) {
	withdrawDuringCanaryTrial(d, m, reason.CanaryFailed, fmt.Sprintf("withdrawn: the session with the canary %s ended during the trial (%s)", m.Canary.Router, inventory.Clip(sessionError)), e)
}

func withdrawDuringCanaryTrial(d *decision.Decision, m *record.Mitigation, code reason.Code, note string, e policy.Entry) {
	d.Verdict = record.Verdict{Kind: record.Ended, Mitigation: m.ID, Reason: code.Textf("M%d is %s", m.ID, note)}
	d.EndMitigation(m, record.EndWithdrawn, note, e)
}

// MoveToNextCanary moves the canary trial of m to the next router, or ends m if every router has
// had its turn. A canary router that was down or full proves nothing about the rules, so they are
// not sent untested to the other routers.
func MoveToNextCanary(d *decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) {
	was := m.Canary.Router
	next, rest := nextCanary(m, s)
	if next == "" {
		d.EndMitigation(m, record.EndWithdrawn, fmt.Sprintf("withdrawn: no canary gave a result, the last one was %s; see tidegate peers, "+
			"and start it again when the sessions are up, or with --at-once", was), e)
		return
	}
	cp := *m
	startCanaryTrialAt(&cp, s, next, rest, e)
	cp.AddEvent(record.Event{At: e.At, What: record.EventNextTries, By: e.By, Code: reason.CanaryMoved, Text: fmt.Sprintf("no result after %s from the canary %s: "+
		"it was down, had no capacity for the rule, or was removed; the next canary is %s", reason.Span(m.Canary.Trial()+canarySlack), was, next)})
	d.Mitigations, d.Changes = append(d.Mitigations, &cp), append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
}

// nextCanary returns the next canary router for m, and the number of other routers that m is meant
// for. The configured canary_router goes first and the rest follow in name order, so that each has
// one turn. It returns "" if all have had their turn.
func nextCanary(m *record.Mitigation, s *policy.State) (next string, otherRouters int) {
	was, named := m.Canary.Router, s.Safeguards().CanaryRouter
	recipients := RecipientRouters(s, m)
	for _, name := range possibleCanaries(s, recipients) {
		comesLater := was == named || name > was
		if name != was && name != named && comesLater {
			return name, len(recipients) - 1
		}
	}
	return "", 0
}

// EndReplacedMitigation ends the mitigation that m replaces, unless m is still on canary trial. It
// modifies m, which must be an unshared copy.
func EndReplacedMitigation(d *decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) {
	old := MitigationReplacedBy(m, s)
	if m.Canary.Router != "" {
		return
	}
	m.Replaces = 0
	if old == nil {
		return
	}
	cause := record.EndSuperseded
	if old.Origin == record.FromPolicy {
		// Ending it as withdrawn keeps the next report of its attacks from starting it again.
		cause = record.EndWithdrawn
	}
	d.EndMitigation(old, cause, fmt.Sprintf("%sM%d takes its place", decision.ChangedNotePrefix, m.ID), e)
	draft.RecordReplacement(m, []*record.Mitigation{old}, "", e)
	d.Verdict.Reason.Text += fmt.Sprintf("; it replaces M%d, whose rules are withdrawn once the routers have the new ones", old.ID)
	if old.Origin == record.FromPolicy {
		d.Verdict.Reason.Text += fmt.Sprintf("; reports of the attack do not renew it: it ends at %s unless it is extended", m.Expires.UTC().Format(time.RFC3339))
	}
}

// ReplacedHasEnded reports whether m was meant to replace a mitigation that has ended since. m must
// then not start, because it was requested only as a replacement.
func ReplacedHasEnded(m *record.Mitigation, s *policy.State) bool {
	return m.Replaces != 0 && MitigationReplacedBy(m, s) == nil
}

// MitigationReplacedBy returns the announced mitigation that m is to replace, or nil if there is
// none or it has ended.
func MitigationReplacedBy(m *record.Mitigation, s *policy.State) *record.Mitigation {
	if old, ok := s.Mitigation(m.Replaces); ok && old.Announced() {
		return old
	}
	return nil
}
