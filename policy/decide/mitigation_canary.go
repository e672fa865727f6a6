package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// canarySlack is how much longer than the trial there is for a verdict: the rules have to get to the router first.
const canarySlack = 30 * time.Second

// unusual names what a match by hand has that no rule of a known vector has, so that no router is known to accept it; empty if
// there is nothing. Destinations, sources, protocols, ports, ICMP types, TCP flags and fragments are in the rules of the default
// policies. What a policy makes was applied by somebody who may.
func unusual(m *flowspec.Match) string {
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

// Unusual reports whether an order with the match goes to one router first.
func Unusual(match *flowspec.Match, a attack.Action) bool {
	return unusual(match) != "" && a.RouteKind() == wanted.FlowSpec
}

// startCanary has m begin at one router if its match is unusual. AtOnce says why it does not all the same.
func startCanary(m *policy.Mitigation, s *policy.State, match *flowspec.Match, atOnce string, e policy.Entry) {
	what := unusual(match)
	if what == "" || m.Action.RouteKind() != wanted.FlowSpec {
		return
	}
	hear := willingRouters(s, m)
	alone := possibleCanaries(s, hear)
	if len(hear) < 2 && len(alone) == len(hear) {
		return
	}
	if len(alone) == 0 {
		m.Notes = append(slices.Clip(m.Notes), fmt.Sprintf("it matches on %s, as no known vector does, and went to all clients of %s at once: no router with a session of its own could try it",
			what, reason.List(hear, func(s string) string { return s })))
		return
	}
	if atOnce != "" {
		m.Notes = append(slices.Clip(m.Notes), fmt.Sprintf("it matches on %s, as no known vector does, and went to all %d routers at once: %s", what, len(hear), atOnce))
		return
	}
	first := alone[0]
	if named := s.Safeguards().CanaryRouter; slices.Contains(alone, named) {
		first = named
	}
	tryAtRouter(m, s, first, len(hear)-1, e)
}

// routersHaveMatches reports whether all routers have what m matches on already, of other mitigations that are not on trial. Another action is no trial: where two want
// one rule, all routers receive the stronger action.
func routersHaveMatches(s *policy.State, m *policy.Mitigation) bool {
	routers := willingRouters(s, m)
	for i := range m.Rules {
		claims := s.Claims(m.Action.Key(&m.Rules[i]))
		if len(claims) == 0 {
			return false
		}
		for _, name := range routers {
			to, known := s.Router(name)
			if !known || !slices.ContainsFunc(claims, func(o policy.Claim) bool { return !o.OnTrial() && o.AtRouter(to) }) {
				return false
			}
		}
	}
	return true
}

// possibleCanaries are those of the routers that can be a canary: behind a reflector many would try a rule at once, and its session does not show what
// becomes of them.
func possibleCanaries(s *policy.State, routers []string) []string {
	return slices.DeleteFunc(slices.Clone(routers), func(name string) bool {
		r, ok := s.Router(name)
		return ok && r.Clients > 0
	})
}

// tryAtRouter has m, a copy that nobody else has seen yet, begin at a router, and says so in its notes.
func tryAtRouter(m *policy.Mitigation, s *policy.State, first string, rest int, e policy.Entry) {
	c := policy.Canary{Router: first, For: s.Safeguards().CanaryFor()}
	c.Until = e.At.Add(c.Trial() + canarySlack)
	m.Canary = c
	note := fmt.Sprintf("%s%s alone, the canary: it matches on %s, as no known vector does; %s when the canary has accepted it for %s, or at once with --at-once",
		canaryNote, first, unusual(firstUnusual(m.Variants)), others(rest), reason.Span(m.Canary.Trial()))
	if !m.Expires.After(e.At.Add(m.Canary.Trial())) {
		note += fmt.Sprintf("; caution: unless it is extended it ends before that, at %s", m.Expires.UTC().Format(time.RFC3339))
	}
	m.Notes = append(notesButCanary(m), note)
}

// notesButCanary is a copy of the notes without the one that tells of the canary.
func notesButCanary(m *policy.Mitigation) []string {
	return slices.DeleteFunc(slices.Clone(m.Notes), isCanaryNote)
}

// willingRouters are the routers that m is meant for, by name, but for those that are known not to accept one of its rules.
func willingRouters(s *policy.State, m *policy.Mitigation) []string {
	var out []string
	for r := range s.Routers() {
		if m.Reaches(r) &&
			!slices.ContainsFunc(m.Rules, func(rule flowspec.Rule) bool { return s.IsQuarantined(r.Name, m.Action.Key(&rule)) }) {
			out = append(out, r.Name)
		}
	}
	return out
}

func others(n int) string {
	switch n {
	case 0:
		return "a router that is added receives it"
	case 1:
		return "the other router receives it"
	}
	return fmt.Sprintf("the other %d routers receive it", n)
}

// CanaryRequest says what the first router made of a mitigation's rules. Nodes ask it, nobody else.
type CanaryRequest struct {
	ID       policy.MitigationID
	Router   string // the one that had them: by now it may be another one's turn
	Accepted bool
	Said     string // why the session ended, if they were not borne
}

func (*CanaryRequest) isRequest() {}

func decideCanary(s *policy.State, r *CanaryRequest, e policy.Entry) Decision {
	m, ok := s.Mitigation(r.ID)
	onTrial := ok && m.Announced() && m.Canary.Router != ""
	if !onTrial || m.Canary.Router != r.Router {
		return observe(reason.NothingToDo, r.ID, "M%d is not tried at %q", r.ID, inventory.Clip(r.Router))
	}
	if !r.Accepted {
		var d Decision
		d.endFailedCanary(m, r.Said, e)
		return d
	}
	if lostPlace(m, s) {
		var d Decision
		d.endTrial(m, reason.Withdrawn, fmt.Sprintf("withdrawn: M%d, whose place it was to take, is over", m.Replaces), e)
		return d
	}
	_, found, refused := rejudge(m, s, m, true, m.Action)
	if refused.Code != "" { // what began meanwhile was judged as if this were not there
		var d Decision
		d.endTrial(m, refused.Code, fmt.Sprintf("withdrawn: the canary %s has accepted it, but it would not be started now: %s", r.Router, refused.Text), e)
		return d
	}
	cp := *m
	text := fmt.Sprintf("the canary %s has accepted it for %s: all routers receive it", r.Router, reason.Span(m.Canary.Trial()))
	cp.Canary = policy.Canary{}
	cp.Notes = notesButCanary(m)
	addNotes(&cp, found.notes...)
	cp.AddEvent(policy.Event{At: e.At, What: policy.EventAccepted, By: e.By, Code: reason.CanaryAccepted, Text: text})
	d := changedOne(reason.CanaryAccepted, &cp, fmt.Sprintf("M%d: %s", m.ID, text))
	d.takePlace(s, &cp, e)
	return d.superseding(s, &cp, supersededBy(&cp, s), e)
}

// sendToAll has all routers hear m, which one alone has so far, since it is ordered again for all at once; atOnceHint says by whom.
func sendToAll(m *policy.Mitigation, s *policy.State, atOnce string, e policy.Entry) Decision {
	if _, _, r := rejudge(m, s, m, true, m.Action); r.Code != "" { // what began meanwhile was judged as if this were not there
		return refuse(r)
	}
	cp := *m
	cp.Canary = policy.Canary{}
	cp.Notes = notesButCanary(m)
	startCanary(&cp, s, &cp.Variants[0], atOnce, e)
	d := changedOne(reason.Started, &cp, fmt.Sprintf("M%d, which only the canary %s had, goes to all routers at once: %s", m.ID, m.Canary.Router, atOnce))
	d.takePlace(s, &cp, e)
	return d.superseding(s, &cp, supersededBy(&cp, s), e)
}

// keepUntilCanaryEnds has what m is to take the place of stay as long as one router alone has the rules of m, since the others have nothing else
// against the attack. The budgets and the routers must have room for both until then.
func (f *surveyed) keepUntilCanaryEnds(s *policy.State, p *draft, m *policy.Mitigation) reason.Reason {
	weaker := slices.Concat(p.gathered, f.weaker)
	if m.Canary.Router == "" || len(weaker) == 0 {
		return reason.Reason{}
	}
	f.active += len(p.gathered)
	f.weaker, p.gathered = nil, nil
	p.has = slices.DeleteFunc(p.has, func(had flowspec.Rule) bool { // a rule of both is one route
		return !slices.ContainsFunc(m.Rules, func(r flowspec.Rule) bool { return r.Match.Equal(had.Match) })
	})
	reason := f.budgets(s, p)
	if reason.Code == "" {
		reason = p.checkRouters(s)
	}
	if reason.Code != "" {
		reason.Text += fmt.Sprintf("; it takes the place of %s only when the canary %s has accepted it, or at once with --at-once", policy.MitigationList(idsOf(weaker)), m.Canary.Router)
	}
	return reason
}

// endFailedCanary ends a mitigation whose first router ended its session while it had the rules.
func (d *Decision) endFailedCanary(m *policy.Mitigation, said string, e policy.Entry) {
	d.endTrial(m, reason.CanaryFailed, fmt.Sprintf("withdrawn: the session with the canary %s ended during the trial (%s)", m.Canary.Router, inventory.Clip(said)), e)
}

func (d *Decision) endTrial(m *policy.Mitigation, code reason.Code, note string, e policy.Entry) {
	d.Verdict = policy.Verdict{Kind: policy.Ended, Mitigation: m.ID, Reason: code.Textf("M%d is %s", m.ID, note)}
	d.end(m, policy.EndWithdrawn, note, e)
}

// tryNext has the next router try the rules of m, or ends m if there is none. That the first one was down or had no room proves
// nothing about the rules, so the others never hear them untried.
func (d *Decision) tryNext(s *policy.State, m *policy.Mitigation, e policy.Entry) {
	was := m.Canary.Router
	next, rest := nextCanary(m, s)
	if next == "" {
		d.end(m, policy.EndWithdrawn, fmt.Sprintf("withdrawn: no canary gave a result, the last one was %s; see tidegate peers, "+
			"and start it again when the sessions are up, or with --at-once", was), e)
		return
	}
	cp := *m
	tryAtRouter(&cp, s, next, rest, e)
	cp.AddEvent(policy.Event{At: e.At, What: policy.EventNextTries, By: e.By, Code: reason.CanaryMoved, Text: fmt.Sprintf("no result after %s from the canary %s: "+
		"it was down, had no room for the rule, or is gone; now %s tries it", reason.Span(m.Canary.Trial()+canarySlack), was, next)})
	d.Mitigations, d.Changes = append(d.Mitigations, &cp), append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
}

// nextCanary is the router whose turn it is after the present one, and how many others hear m: canary_router is the first, and
// the rest follow by name, so that each has one turn. Empty if all had theirs.
func nextCanary(m *policy.Mitigation, s *policy.State) (next string, rest int) {
	was, named := m.Canary.Router, s.Safeguards().CanaryRouter
	hear := willingRouters(s, m)
	for _, name := range possibleCanaries(s, hear) {
		comesLater := was == named || name > was
		if name != was && name != named && comesLater {
			return name, len(hear) - 1
		}
	}
	return "", 0
}
