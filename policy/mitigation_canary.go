package policy

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// Canary says that the rules of a mitigation are with one router only, to see whether it bears them. In 2013 a rule for a packet
// length that no packet has took down every edge router of a network at once.
type Canary struct {
	Router string        // its name; empty: the rules are with all routers that they are meant for
	For    time.Duration // how long that router must live with them; see Trial
	Until  time.Time     // when the next router tries them if nobody knows by then whether this one bears them
}

const (
	// missedAfter is the hold time that speakers propose, and a router can only shorten it (RFC 4271 section 4.2): a router that
	// died silently is missed no later.
	missedAfter = 30 * time.Second
	// canarySlack is how much longer than the trial there is for a verdict: the rules have to get to the router first.
	canarySlack = 30 * time.Second
)

// Trial is how long the first router must have had the rules, in a session that did not end, to have accepted them: one that dies of
// them at the end of For is still taken to live for the hold time.
func (c Canary) Trial() time.Duration { return c.For + missedAfter }

// canaryNote begins the note that tells of a canary while there is one.
const canaryNote = "first at "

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

// canary has m begin at one router if its match is unusual. AtOnce says why it does not all the same.
func (m *Mitigation) canary(s *State, match *flowspec.Match, atOnce string, e Entry) {
	what := unusual(match)
	if what == "" || m.Action.RouteKind() != wanted.FlowSpec {
		return
	}
	hear := s.hearers(m)
	alone := s.alone(hear)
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
	m.tryAt(s, first, len(hear)-1, e)
}

// haveMatches reports whether all routers have what m matches on already, of other mitigations that are not on trial. Another action is no trial: where two want
// one rule, all routers receive the stronger action.
func (s *State) haveMatches(m *Mitigation) bool {
	routers := s.hearers(m)
	for i := range m.Rules {
		r, ok := s.routes.Get([]byte(m.Action.Key(&m.Rules[i])))
		if !ok {
			return false
		}
		for _, name := range routers {
			to, known := s.inv.Router(name)
			if !known || !slices.ContainsFunc(r.owners, func(o owner) bool { return !o.onTrial() && o.mayGoTo(to) }) {
				return false
			}
		}
	}
	return true
}

// alone are those of the routers that can be a canary: behind a reflector many would try a rule at once, and its session does not show what
// becomes of them.
func (s *State) alone(routers []string) []string {
	return slices.DeleteFunc(slices.Clone(routers), func(name string) bool {
		r, ok := s.inv.Router(name)
		return ok && r.Clients > 0
	})
}

// tryAt has m, a copy that nobody else has seen yet, begin at a router, and says so in its notes.
func (m *Mitigation) tryAt(s *State, first string, rest int, e Entry) {
	c := Canary{Router: first, For: s.Safeguards().CanaryFor()}
	c.Until = e.At.Add(c.Trial() + canarySlack)
	m.Canary = c
	note := fmt.Sprintf("%s%s alone, the canary: it matches on %s, as no known vector does; %s when the canary has accepted it for %s, or at once with --at-once",
		canaryNote, first, unusual(firstUnusual(m.Variants)), others(rest), reason.Span(m.Canary.Trial()))
	if !m.Expires.After(e.At.Add(m.Canary.Trial())) {
		note += fmt.Sprintf("; caution: unless it is extended it ends before that, at %s", m.Expires.UTC().Format(time.RFC3339))
	}
	m.Notes = append(m.notesButCanary(), note)
}

// notesButCanary is a copy of the notes without the one that tells of the canary.
func (m *Mitigation) notesButCanary() []string {
	return slices.DeleteFunc(slices.Clone(m.Notes), func(n string) bool { return strings.HasPrefix(n, canaryNote) })
}

// hearers are the routers that m is meant for, by name, but for those that are known not to accept one of its rules.
func (s *State) hearers(m *Mitigation) []string {
	var out []string
	for r := range s.Routers() {
		if m.reaches(r) &&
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

// Canaries yields the mitigations whose rules are with one router only, by id, with the keys of the rules.
func (s *State) Canaries() iter.Seq2[*Mitigation, []flowspec.Key] {
	return func(yield func(*Mitigation, []flowspec.Key) bool) {
		for h := range s.canaries.Values() {
			if !yield(h.Mitigation, h.keys) {
				return
			}
		}
	}
}

// CanaryCount returns their number.
func (s *State) CanaryCount() int { return s.canaries.N }

// heldForCanary appends what the other routers must not hear yet. Of several mitigations with one rule the first on trial tells it.
func (s *State) heldForCanary(out []wanted.Withheld) []wanted.Withheld {
	for h := range s.canaries.Values() {
		why := fmt.Sprintf("not yet: M%d goes to the canary %s first, and here when that has accepted it for %s", h.ID, h.Canary.Router, reason.Span(h.Canary.Trial()))
		for _, k := range h.keys {
			r, ok := s.routes.Get([]byte(k))
			if !ok || r.trial() != h.ID {
				continue
			}
			for to := range s.Routers() {
				if to.Hears(r.kind(), r.groups(), r.rule().Match.Family) && !slices.ContainsFunc(r.owners, func(o owner) bool { return o.mayGoTo(to) }) {
					out = append(out, wanted.Withheld{Router: to.Name, Key: k, Code: wanted.RefusedCanary, Why: why})
				}
			}
		}
	}
	return out
}

// trial is the first mitigation that has the rule on trial; 0 for none.
func (r *route) trial() MitigationID {
	for _, o := range r.owners {
		if o.onTrial() {
			return o.m.ID
		}
	}
	return 0
}

func (o owner) onTrial() bool { return o.m.Canary.Router != "" }

// mayGoTo reports whether the owner has its rule at a router already: at its first one, or wherever it is meant for if it is not on trial.
func (o owner) mayGoTo(to *inventory.Router) bool {
	if o.onTrial() {
		return o.m.Canary.Router == to.Name
	}
	return o.m.reaches(to)
}

// CanaryRequest says what the first router made of a mitigation's rules. Nodes ask it, nobody else.
type CanaryRequest struct {
	ID       MitigationID
	Router   string // the one that had them: by now it may be another one's turn
	Accepted bool
	Said     string // why the session ended, if they were not borne
}

func (*CanaryRequest) isRequest() {}

func decideCanary(s *State, r *CanaryRequest, e Entry) Decision {
	m, ok := s.Mitigation(r.ID)
	if !ok || !m.Announced() || m.Canary.Router == "" || m.Canary.Router != r.Router {
		return observe(reason.NothingToDo, r.ID, "M%d is not tried at %q", r.ID, inventory.Clip(r.Router))
	}
	if !r.Accepted {
		var d Decision
		d.endFailedCanary(m, r.Said, e)
		return d
	}
	if m.lostPlace(s) {
		var d Decision
		d.endTrial(m, reason.Withdrawn, fmt.Sprintf("withdrawn: M%d, whose place it was to take, is over", m.Replaces), e)
		return d
	}
	_, found, refused := m.judge(s, m, true, m.Action)
	if refused.Code != "" { // what began meanwhile was judged as if this were not there
		var d Decision
		d.endTrial(m, refused.Code, fmt.Sprintf("withdrawn: the canary %s has accepted it, but it would not be started now: %s", r.Router, refused.Text), e)
		return d
	}
	cp := *m
	text := fmt.Sprintf("the canary %s has accepted it for %s: all routers receive it", r.Router, reason.Span(m.Canary.Trial()))
	cp.Canary = Canary{}
	cp.Notes = m.notesButCanary()
	cp.note(found.notes...)
	cp.addEvent(Event{At: e.At, What: EventAccepted, By: e.By, Code: reason.CanaryAccepted, Text: text})
	d := changedOne(reason.CanaryAccepted, &cp, fmt.Sprintf("M%d: %s", m.ID, text))
	d.takePlace(s, &cp, e)
	return d.superseding(s, &cp, cp.superseded(s), e)
}

// toAll has all routers hear m, which one alone has so far, since it is ordered again for all at once; atOnce says by whom.
func (m *Mitigation) toAll(s *State, atOnce string, e Entry) Decision {
	if _, _, r := m.judge(s, m, true, m.Action); r.Code != "" { // what began meanwhile was judged as if this were not there
		return refuse(r)
	}
	cp := *m
	cp.Canary = Canary{}
	cp.Notes = m.notesButCanary()
	cp.canary(s, &cp.Variants[0], atOnce, e)
	d := changedOne(reason.Started, &cp, fmt.Sprintf("M%d, which only the canary %s had, goes to all routers at once: %s", m.ID, m.Canary.Router, atOnce))
	d.takePlace(s, &cp, e)
	return d.superseding(s, &cp, cp.superseded(s), e)
}

// keepUntilCanaryEnds has what m is to take the place of stay as long as one router alone has the rules of m, since the others have nothing else
// against the attack. The budgets and the routers must have room for both until then.
func (f *surveyed) keepUntilCanaryEnds(s *State, p *plan, m *Mitigation) reason.Reason {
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
		reason.Text += fmt.Sprintf("; it takes the place of %s only when the canary %s has accepted it, or at once with --at-once", mitigationList(idsOf(weaker)), m.Canary.Router)
	}
	return reason
}

// endFailedCanary ends a mitigation whose first router ended its session while it had the rules.
func (d *Decision) endFailedCanary(m *Mitigation, said string, e Entry) {
	d.endTrial(m, reason.CanaryFailed, fmt.Sprintf("withdrawn: the session with the canary %s ended during the trial (%s)", m.Canary.Router, inventory.Clip(said)), e)
}

func (d *Decision) endTrial(m *Mitigation, code reason.Code, note string, e Entry) {
	d.Verdict = Verdict{Kind: Ended, Mitigation: m.ID, Reason: code.Textf("M%d is %s", m.ID, note)}
	d.end(m, EndWithdrawn, note, e)
}

// undecided reports whether m is with one router for so long that nobody will find out any more how that bears it.
func (m *Mitigation) undecided(at time.Time) bool {
	return m.Announced() && m.Canary.Router != "" && !m.Canary.Until.IsZero() && !m.Canary.Until.After(at)
}

// tryNext has the next router try the rules of m, or ends m if there is none. That the first one was down or had no room proves
// nothing about the rules, so the others never hear them untried.
func (d *Decision) tryNext(s *State, m *Mitigation, e Entry) {
	was := m.Canary.Router
	next, rest := m.nextCanary(s)
	if next == "" {
		d.end(m, EndWithdrawn, fmt.Sprintf("withdrawn: no canary gave a result, the last one was %s; see tidegate peers, "+
			"and start it again when the sessions are up, or with --at-once", was), e)
		return
	}
	cp := *m
	cp.tryAt(s, next, rest, e)
	cp.addEvent(Event{At: e.At, What: EventNextTries, By: e.By, Code: reason.CanaryMoved, Text: fmt.Sprintf("no result after %s from the canary %s: "+
		"it was down, had no room for the rule, or is gone; now %s tries it", reason.Span(m.Canary.Trial()+canarySlack), was, next)})
	d.Mitigations, d.Changes = append(d.Mitigations, &cp), append(d.Changes, &PutMitigation{&cp})
}

// nextCanary is the router whose turn it is after the present one, and how many others hear m: canary_router is the first, and
// the rest follow by name, so that each has one turn. Empty if all had theirs.
func (m *Mitigation) nextCanary(s *State) (next string, rest int) {
	was, named, hear := m.Canary.Router, s.Safeguards().CanaryRouter, s.hearers(m)
	for _, name := range s.alone(hear) {
		if name != was && name != named && (was == named || name > was) {
			return name, len(hear) - 1
		}
	}
	return "", 0
}
