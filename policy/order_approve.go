package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// ApproveRequest lets something happen that awaits a second person. Exactly one of Mitigation and Order is set.
type ApproveRequest struct {
	Mitigation MitigationID
	Order      ApprovalID
	// BreakGlass does not ask for a second person. What it starts is time-boxed.
	BreakGlass bool
	// Report is what the leader heard last, in its own term, of the attack that a step is for: an empty one if nothing. The
	// leader fills it in; nil does not ask for it.
	Report *AttackReport
	// Loads are the last ones of the links to upstreams, filled in together with Report: a step that asks upstreams is not taken once they are free.
	Loads []LinkLoad `level:"3"`

	judged *judgedDocuments // see Judged
}

// Judged returns r with the judgement of the documents that it approves, if any: see ApplyRequest.Judged.
func (r *ApproveRequest) Judged(s *State) *ApproveRequest {
	o, ok := s.Order(r.Order)
	if !ok || o.Kind != OrderApply || o.Status != OrderPending {
		return r
	}
	cp := *r
	cp.judged = judgeDocuments(s, o.applyRequest())
	return &cp
}

// RejectRequest ends the waiting of something that awaits a second person, with a no.
type RejectRequest struct {
	Mitigation MitigationID
	Order      ApprovalID
}

func (*ApproveRequest) isRequest() {}
func (*RejectRequest) isRequest()  {}

// decideApprove judges what awaits a second person anew, on the state as it is, and lets it happen. Nothing of it becomes
// more by that than what was asked.
func decideApprove(s *State, r *ApproveRequest, e Entry) Decision {
	if vs := unreasoned(r.BreakGlass, e); len(vs) > 0 {
		return malformed(vs)
	}
	if r.Order != 0 {
		return approveOrder(s, r, e)
	}
	m, refusal := awaitingMitigation(s, r.Mitigation, e)
	if m == nil {
		return refusal
	}
	if !r.BreakGlass && s.mayBeSamePerson(m.Awaits.By, e.By) {
		return refuseSamePerson(s, fmt.Sprintf("M%d", m.ID), m.Awaits.By, e)
	}
	switch m.Awaits.Kind {
	case AskStart:
		return approveStart(s, m, r.BreakGlass, e)
	case AskStep:
		return approveStep(s, m, r, e)
	case AskRelax:
		return approveRelax(s, m, r.BreakGlass, e)
	case AskExtend:
		return approveExtend(s, m, r.BreakGlass, e)
	}
	return refusef(reason.Internal, "M%d awaits %q, which this version does not know", m.ID, m.Awaits.Kind)
}

// awaitingMitigation returns a mitigation of which something awaits a second person, or nil and why there is none.
func awaitingMitigation(s *State, id MitigationID, e Entry) (*Mitigation, Decision) {
	m, ok := s.Mitigation(id)
	var d Decision
	switch {
	case !ok:
		return nil, refusef(reason.UnknownApproval, "there is no mitigation M%d", id)
	case m.Phase == Over:
		d = refusef(reason.ApprovalOver, "nothing of M%d awaits approval: it is over since %s (%s)", id, m.EndedAt.UTC().Format(time.RFC3339), m.End)
	case m.Awaits.Kind == "" && m.lastAnswer().What == EventApproved:
		d = refusef(reason.ApprovalOver, "nothing of M%d awaits approval: %s approved it at %s", id, m.ApprovedBy, m.ApprovedAt.UTC().Format(time.RFC3339))
	case m.Awaits.Kind == "" && m.lastAnswer().What != "":
		ev := m.lastAnswer()
		d = refusef(reason.ApprovalOver, "nothing of M%d awaits approval: %s at %s by %s: %s", id, ev.What, ev.At.UTC().Format(time.RFC3339), ev.By, ev.Text)
	case m.Awaits.Kind == "":
		d = refusef(reason.ApprovalOver, "nothing of M%d awaits approval", id)
	case !m.Awaits.Until.After(e.At):
		d = refusef(reason.ApprovalOver, "%s of M%d lapsed at %s", m.Asked(), id, m.Awaits.Until.UTC().Format(time.RFC3339))
	default:
		return m, Decision{}
	}
	d.Verdict.Mitigation = id
	return nil, d
}

// lastAnswer returns the last answer to what m asked a second person for; an empty event if there was none.
func (m *Mitigation) lastAnswer() Event {
	for _, ev := range slices.Backward(m.History) {
		if slices.Contains([]EventKind{EventApproved, EventRejected, EventLapsed, EventBreakGlass}, ev.What) {
			return ev
		}
	}
	return Event{}
}

// refuseSamePerson refuses an approval by somebody who may be who asked, and says why that is so.
func refuseSamePerson(s *State, what string, asked Principal, e Entry) Decision {
	var why []string
	switch {
	case asked == e.By:
	case samePerson(asked, e.By) && asked.Account() != "" && strings.EqualFold(asked.Account(), e.By.Account()):
		why = append(why, "both are one account at the provider")
	case samePerson(asked, e.By):
		why = append(why, "the same name is the same person, whatever the role")
	default:
		for _, p := range []Principal{asked, e.By} {
			if maker, known := s.behind(p); !known {
				why = append(why, fmt.Sprintf("nobody knows any more who made token %s", p.Token()))
			} else if p.Token() != "" {
				why = append(why, fmt.Sprintf("%s made token %s", maker, p.Token()))
				if t, _ := s.Token(p.Token()); t.Person != "" {
					why = append(why, fmt.Sprintf("%s uses it", t.Person))
				}
			}
		}
	}
	because := ""
	if len(why) > 0 {
		because = ": " + strings.Join(why, ", ")
	}
	return refusef(reason.SecondPerson, "%s cannot approve %s, for which %s asked%s; it takes somebody of another name, of role approver or admin", e.By, what, asked, because)
}

// samePerson reports whether both are one human: the same principal, or the same name in two of the roles that people of
// the operator have. Upper and lower case do not tell people apart, and neither does the token that one of them uses.
// A detector, a node or somebody of a customer is nobody of these. Of two accounts at the provider the names do not count: one
// account may be renamed, and two may have one name. But an account is SUBJECT.CLIENT, and a provider may give one person another
// subject for each OIDC client, so across clients the names count too.
func samePerson(p, q Principal) bool {
	if strings.EqualFold(string(p), string(q)) {
		return true
	}
	mine, ok := personOf(p)
	other, also := personOf(q)
	if a, b := p.Account(), q.Account(); ok && also && a != "" && b != "" {
		subjectA, clientA, _ := strings.Cut(strings.ToLower(a), ".")
		subjectB, clientB, _ := strings.Cut(strings.ToLower(b), ".")
		return subjectA == subjectB || clientA != clientB && mine == other
	}
	return ok && also && mine == other
}

// personOf returns the name of an operator, an approver or an admin; false for everybody else.
func personOf(p Principal) (name string, ok bool) {
	role, name, _ := strings.Cut(strings.ToLower(p.Who()), "/")
	return name, name != "" && slices.Contains([]string{"operator", "approver", "admin"}, role)
}

// approved notes on m, a copy that nobody else has seen yet, that what it awaits may happen.
func (m *Mitigation) approved(breakGlass bool, sg *inventory.Safeguards, changed string, e Entry) {
	asked, what := m.Awaits, m.Asked()
	m.Awaits = Ask{}
	if breakGlass {
		m.breakGlass(sg, asked.Why, e)
		return
	}
	m.ApprovedBy, m.ApprovedAt = e.By, e.At
	text := fmt.Sprintf("%s, asked for by %s at %s; %s", what, asked.By, asked.At.UTC().Format(time.RFC3339), changed)
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	m.addEvent(Event{At: e.At, What: EventApproved, By: e.By, Code: reason.Approved, Text: text})
}

// since says what became of a mitigation between the question and the approval.
func since(was, now *Mitigation) string {
	for _, ev := range was.History {
		if ev.What == EventNarrowed && !ev.At.Before(was.Awaits.At) {
			return "changed since the request: " + ev.Text
		}
	}
	if slices.Equal(was.Cut.Pieces, now.Cut.Pieces) && len(was.Rules) == len(now.Rules) {
		return "re-checked, unchanged since the request"
	}
	return fmt.Sprintf("changed since the request: %s instead of %d; exempt: %s", format.Plural(len(now.Cut.Pieces), "destination"),
		len(was.Cut.Pieces), space.ExemptList(now.Cut.Exempt))
}

// changedOne is a decision that changes one mitigation.
func changedOne(code reason.Code, m *Mitigation, text string) Decision {
	return Decision{
		Verdict:     Verdict{Kind: Mitigated, Mitigation: m.ID, Reason: reason.Reason{Code: code, Text: text}},
		Mitigations: []*Mitigation{m},
		Changes:     []Change{&PutMitigation{m}},
	}
}

func approvedCode(breakGlass bool) reason.Code {
	if breakGlass {
		return reason.BreakGlass
	}
	return reason.Approved
}

// approveStart starts a pending mitigation. Its causes leave what they keep alive so far.
func approveStart(s *State, m *Mitigation, breakGlass bool, e Entry) Decision {
	sg := s.Safeguards()
	if m.lostPlace(s) {
		return refusef(reason.ApprovalChanged, "M%d, whose place M%d would take, is over: reject this, and start another one if it is still needed", m.Replaces, m.ID)
	}
	before, alone := s.before(m, e)
	p, found, why := m.judge(s, before, alone, m.Action)
	if why.Code != "" {
		return refuse(why)
	}
	if why = p.admitted(s, cmp.Or(m.replaced(s), before), e); why.Code != "" {
		return refuse(why)
	}
	if r := checkSources(s, p.variants); breakGlass && r.Code != "" {
		return refuse(reason.Reason{Code: r.Code, Text: r.Text + ": that needs approval, also with --break-glass"})
	}
	rules, why := makeRules(p.shaped(), p.action)
	if why.Code != "" {
		return refuse(why)
	}
	cp := *m
	cp.Phase, cp.Cut, cp.Rules = Active, p.cut, rules
	cp.Action, cp.Services, cp.Edges = p.action, p.services, p.edges
	if old := m.replaced(s); old != nil && m.Awaits.Lifetime == 0 { // the change left its end as it is
		cp.Lifetime = old.left(e)
	}
	cp.Lifetime = min(cp.Lifetime, maxLifetime(sg, m.byOperator()))
	cp.Expires = e.At.Add(cp.Lifetime)
	if len(cp.Ladder) > 0 {
		cp.StepSince = e.At
	}
	cp.hold(m, sg, e)
	cp.note(found.notes...)
	if m.Canary.Router != "" { // the trial begins now, with the routers that there are now
		cp.Canary = Canary{}
		cp.Notes = cp.notesButCanary()
		if !s.haveMatches(&cp) {
			cp.canary(s, &cp.Variants[0], "", e)
		}
		if reason := found.keepUntilCanaryEnds(s, p, &cp); reason.Code != "" {
			return refuse(reason)
		}
	}
	changed := since(m, &cp)
	cp.approved(breakGlass, sg, changed, e)
	text := fmt.Sprintf("M%d is active: %s for customer %s; %s", m.ID, format.Plural(len(rules), routeWord(m.Action.RouteKind())), m.Customer, changed)
	if breakGlass {
		text += fmt.Sprintf("; without approval it ends at %s at the latest", cp.Expires.UTC().Format(time.RFC3339))
	}
	d := changedOne(approvedCode(breakGlass), &cp, text).takeOver(s, &cp, e)
	d.takePlace(s, &cp, e)
	return d.superseding(s, &cp, found.weaker, e)
}

// before returns what the causes of a pending mitigation keep alive so far, if that is one mitigation, and whether it ends
// when they leave it.
func (s *State) before(m *Mitigation, e Entry) (current *Mitigation, alone bool) {
	leaving := 0
	for _, c := range m.Causes {
		att, ok := s.Attack(c.Source, c.AttackID)
		if !ok || att.Mitigation == m.ID {
			continue
		}
		now, ok := s.Mitigation(att.Mitigation)
		if !ok || now.Phase != Active || current != nil && now.ID != current.ID {
			continue
		}
		current = now
		leaving++
	}
	return current, current != nil && current.MoreCauses == 0 && leaving == len(current.Causes) && !current.Hold.Until.After(e.At)
}

// takeOver makes m, which is about to be active, the mitigation of its causes: each leaves the one that it kept alive.
func (d Decision) takeOver(s *State, m *Mitigation, e Entry) Decision {
	trial := s
	for _, c := range m.Causes {
		att, ok := trial.Attack(c.Source, c.AttackID)
		if !ok || att.Ended || att.Mitigation == m.ID {
			continue
		}
		var part Decision
		attack := &PutAttack{att}
		if now, ok := trial.Mitigation(att.Mitigation); ok && now.Phase == Active {
			part.removeCause(now, attack, EndSuperseded, fmt.Sprintf("the attack moved to M%d", m.ID), e)
		}
		attack.Attack.Mitigation, attack.Attack.At = m.ID, e.At
		part.Changes = append(part.Changes, attack)
		next, err := trial.Apply(Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, part.Changes)
		if err != nil {
			return refusef(reason.Internal, "the approval of M%d could not be tried: %v", m.ID, err)
		}
		trial = next
		d.amend(part.Mitigations)
		d.Changes = append(d.Changes, part.Changes...)
	}
	return d
}

// goesOn says when the attack of m was last reported, or why that is too long ago for a step: the bound is that of a step which
// the leader takes by itself.
func (m *Mitigation) goesOn(r *AttackReport, e Entry) (text string, why reason.Reason) {
	const fix = "wait for its next report, reject the step, or let it lapse"
	switch {
	case r == nil:
		return "", reason.Reason{}
	case r.At.IsZero():
		return "", reason.NotReported.Textf("the attack of M%d was not reported to this leader yet, and a step is taken only for one that goes on: %s", m.ID, fix)
	}
	age := reason.Span(max(e.At.Sub(r.At), 0).Truncate(time.Second))
	if e.At.Sub(r.At) > EscalationFreshness {
		return "", reason.NotReported.Textf("the attack of M%d was last reported %s ago, at %s, and a step is taken only within %s of a report: %s",
			m.ID, age, r.At.UTC().Format(time.RFC3339), reason.Span(EscalationFreshness), fix)
	}
	return fmt.Sprintf("; the attack was last reported %s ago", age), reason.Reason{}
}

// approveStep takes the next step of a ladder.
func approveStep(s *State, m *Mitigation, r *ApproveRequest, e Entry) Decision {
	heard, why := m.goesOn(r.Report, e)
	if why.Code != "" {
		return refuse(why)
	}
	next, why := m.atStepFor(s, m.Awaits.Step, cmp.Or(r.Report, &AttackReport{}).Rate, e)
	if why.Code != "" {
		return refuse(why)
	}
	if why = next.linkFree(s, r, e); why.Code != "" {
		return refuse(why)
	}
	next.approved(r.BreakGlass, s.Safeguards(), "re-checked"+heard, e)
	text := fmt.Sprintf("step %d of %d, %s instead of %s", next.Step+1, len(m.Ladder), next.Action, m.Action)
	if why := next.FallbackText(); why != "" {
		heard += "; " + why
	}
	if next.held() {
		text += "; " + next.holdText()
	}
	next.addEvent(Event{At: e.At, What: EventEscalated, By: e.By, Code: reason.Escalated, Text: text})
	d := changedOne(approvedCode(r.BreakGlass), next, fmt.Sprintf("M%d takes step %d of %d, %s instead of %s: %s%s", m.ID, next.Step+1, len(m.Ladder),
		next.Action, m.Action, format.Plural(len(next.Rules), routeWord(next.Action.RouteKind())), heard))
	return d.superseding(s, next, next.superseded(s), e)
}

// linkFree says why a second person cannot have m take its step, which asks upstreams: their links are not full any more, so that an address would
// be given up for nobody.
func (m *Mitigation) linkFree(s *State, r *ApproveRequest, e Entry) reason.Reason {
	asks := providersOf(m.Action)
	measured := slices.DeleteFunc(slices.Clone(r.Loads), func(l LinkLoad) bool { return !slices.Contains(asks, l.Upstream) || s.doubts(l, e.At) })
	if len(measured) == 0 || slices.ContainsFunc(measured, s.Fills) {
		return reason.Reason{}
	}
	return reason.LinkNotFull.Textf("the link to %s is not full any more: approve the step if it fills again, or start a manual mitigation", nameList(asks))
}

// approveRelax takes the step before, for another quiet time.
func approveRelax(s *State, m *Mitigation, breakGlass bool, e Entry) Decision {
	if breakGlass {
		return refusef(reason.BreakGlassRefused, "relaxing M%d needs approval, also with --break-glass; without approval it ends at %s",
			m.ID, m.due().UTC().Format(time.RFC3339))
	}
	next, why := m.relaxed(s, m.Awaits.Step, e)
	if why.Code != "" {
		return refuse(why)
	}
	asks := next.Awaits
	next.Awaits = m.Awaits
	next.approved(false, s.Safeguards(), "re-checked", e)
	next.Awaits = asks
	return changedOne(reason.Approved, next, fmt.Sprintf("M%d goes down to step %d of %d, %s instead of %s, until %s", m.ID, next.Step+1, len(m.Ladder),
		next.Action, m.Action, next.EndsAt.UTC().Format(time.RFC3339)))
}

// approveExtend gives a mitigation that nobody waited for a second person for the lifetime that was asked, and the
// approval that it lacked.
func approveExtend(s *State, m *Mitigation, breakGlass bool, e Entry) Decision {
	if breakGlass {
		return refusef(reason.BreakGlassRefused, "M%d ends at %s, and a longer lifetime needs approval: have it approved, or start it again then with --break-glass", m.ID,
			m.Expires.UTC().Format(time.RFC3339))
	}
	lifetime := m.Awaits.Lifetime
	notes, refused, _ := m.mayGoOn(s, e.At.Add(lifetime))
	if refused.Code != "" {
		return refuse(refused)
	}
	if reason := lifetimeTooLong(lifetime, s.Safeguards(), m.byOperator()); reason.Code != "" {
		return refuse(reason)
	}
	cp := *m
	cp.Lifetime, cp.Expires = lifetime, e.At.Add(lifetime)
	if cp.Expires.Before(m.Expires) { // it was asked for as a longer life
		cp.Expires = m.Expires
	}
	cp.BreakGlassUntil = time.Time{}
	cp.note(notes...)
	cp.approved(false, s.Safeguards(), "the break-glass time limit no longer applies", e)
	return changedOne(reason.Approved, &cp, fmt.Sprintf("M%d now ends in %s, at %s", m.ID, reason.Span(lifetime), cp.Expires.UTC().Format(time.RFC3339)))
}

// approveOrder carries out an order that awaits a second person.
func approveOrder(s *State, r *ApproveRequest, e Entry) Decision {
	o, refusal := openOrder(s, r.Order, e)
	if o == nil {
		return refusal
	}
	status := OrderApproved
	switch {
	case r.BreakGlass:
		status = OrderBreakGlass
	case s.mayBeSamePerson(o.By, e.By):
		return refuseSamePerson(s, fmt.Sprintf("A%d", o.ID), o.By, e)
	}
	var d Decision
	if o.Kind == OrderWithdrawAll {
		d = o.withdraw(s, e)
	} else {
		d = o.apply(s, r, e)
	}
	if d.Verdict.Kind == Refused {
		return d
	}
	d.Changes = append(d.Changes, o.decided(status, e.Reason, e))
	d.Verdict.Approval = o.ID
	d.Verdict.Reason = approvedCode(r.BreakGlass).Textf("A%d, asked for by %s, is carried out: %s", o.ID, o.By, d.Verdict.Reason.Text)
	return d
}

// openOrder returns an order that awaits a second person, or nil and why there is none.
func openOrder(s *State, id ApprovalID, e Entry) (*Order, Decision) {
	o, ok := s.Order(id)
	var d Decision
	switch {
	case !ok:
		d = refusef(reason.UnknownApproval, "there is no request A%d, or it was decided long ago", id)
	case o.Status != OrderPending:
		d = refusef(reason.ApprovalOver, "A%d does not await approval any more: %s by %s at %s", id, o.Status, o.DecidedBy, o.DecidedAt.UTC().Format(time.RFC3339))
	case !o.Until.After(e.At):
		d = refusef(reason.ApprovalOver, "A%d lapsed at %s", id, o.Until.UTC().Format(time.RFC3339))
	default:
		return o, Decision{}
	}
	return nil, d
}

// withdraw ends what there was when the order was asked for, and no other mitigation.
func (o *Order) withdraw(s *State, e Entry) Decision {
	d := withdrawAll(s, o.Customer, o.UpTo, fmt.Sprintf("A%d of %s: %s", o.ID, o.By, o.Reason), e)
	if d.Verdict.Kind == Observed {
		d.Verdict.Kind = Ended
	}
	return d
}

// applyRequest is what the order asks for.
func (o *Order) applyRequest() *ApplyRequest {
	return &ApplyRequest{Documents: o.Documents, Prune: o.Prune, Deletes: o.Deletes, AllowRemovals: o.Effect.Removals}
}

// apply changes the documents as the order states, unless that would do more than what was asked. They may have been judged before.
func (o *Order) apply(s *State, approval *ApproveRequest, e Entry) Decision {
	r, j := o.applyRequest(), approval.judged
	if j == nil || j.documents != s.border {
		j = judgeDocuments(s, r)
	}
	d := j.decide(s, r, e)
	if d.Plan == nil {
		return d
	}
	if need := d.Plan.RemovalsToAllow; need > 0 && need < o.Effect.Removals {
		r.AllowRemovals = need
		d = j.decide(s, r, e)
	}
	if more := d.Plan.effect().beyond(o.Effect); more != "" {
		return Decision{Plan: d.Plan, Verdict: Verdict{Kind: Refused, Reason: reason.ApprovalChanged.Textf("A%d would do more now than what %s asked for: %s; reject it, and apply again", o.ID, o.By, more)}}
	}
	if approval.BreakGlass && d.Verdict.Kind == Mitigated {
		if why := j.loosened(); len(why) > 0 {
			return notAlone(d.Plan, why)
		}
	}
	return d.closeMoot(s, j.tried, o.ID, e)
}

// effect sums up a plan.
func (p *Plan) effect() Effect {
	return Effect{
		Ended: len(p.Ended), Added: len(p.Added), Changed: len(p.Changed), Removed: len(p.Removed), Removals: len(p.LinksRemoved) + p.shrunk(),
	}
}

// shrunk is how many prefixes of blocks are not wholly kept, as far as the brake counts them.
func (p *Plan) shrunk() int { return max(p.RemovalsToAllow-len(p.LinksRemoved), 0) }

// beyond says in what an effect is more than the one that was asked for; empty if in nothing.
func (x Effect) beyond(asked Effect) string {
	var more []string
	for _, n := range [...]struct {
		what       string
		now, asked int
	}{
		{"documents changed", x.Changed + x.Added, asked.Changed + asked.Added},
		{"documents removed", x.Removed, asked.Removed},
		{"links and protected prefixes removed", x.Removals, asked.Removals},
		{"mitigations ended", x.Ended, asked.Ended},
	} {
		if n.now > n.asked {
			more = append(more, fmt.Sprintf("%d %s, asked were %d", n.now, n.what, n.asked))
		}
	}
	return strings.Join(more, "; ")
}

// decideReject ends the waiting of something with a no.
func decideReject(s *State, r *RejectRequest, e Entry) Decision {
	if strings.TrimSpace(e.Reason) == "" {
		var vs violations
		vs.add("reason", "say why not", "a rejection needs a reason")
		return malformed(vs)
	}
	if r.Order != 0 {
		o, refusal := openOrder(s, r.Order, e)
		if o == nil {
			return refusal
		}
		return Decision{
			Verdict: Verdict{Kind: Ended, Approval: o.ID, Reason: reason.Rejected.Textf("A%d of %s is rejected, and nothing was changed", o.ID, o.By)},
			Changes: []Change{o.decided(OrderRejected, e.Reason, e)},
		}
	}
	m, refusal := awaitingMitigation(s, r.Mitigation, e)
	if m == nil {
		return refusal
	}
	if m.Phase == Pending {
		d := Decision{Verdict: Verdict{Kind: Ended, Mitigation: m.ID, Reason: reason.Rejected.Textf("M%d is rejected and never was announced", m.ID)}}
		d.end(m, EndRejected, e.Reason, e)
		return d.cap(s, m, e)
	}
	cp := *m
	text := fmt.Sprintf("%s: %s", m.Asked(), e.Reason)
	cp.decline(Event{At: e.At, What: EventRejected, By: e.By, Code: reason.Rejected, Text: text})
	d := changedOne(reason.Rejected, &cp, fmt.Sprintf("%s of M%d is rejected: it stays as it is", m.Asked(), m.ID))
	d.Verdict.Kind = Ended
	return d
}

// cap notes on what the causes of m, which is rejected, keep alive that no more is asked for them.
func (d Decision) cap(s *State, m *Mitigation, e Entry) Decision {
	seen := map[MitigationID]bool{m.ID: true}
	for _, c := range m.Causes {
		att, ok := s.Attack(c.Source, c.AttackID)
		if !ok || seen[att.Mitigation] {
			continue
		}
		seen[att.Mitigation] = true
		now, ok := s.Mitigation(att.Mitigation)
		if !ok || !now.Announced() {
			continue
		}
		cp := *now
		cp.Capped = reason.NotApproved.Textf("M%d, which would have done more, was rejected by %s: M%d stays as it is", m.ID, e.By, now.ID)
		cp.addEvent(Event{At: e.At, What: EventRejected, By: e.By, Code: reason.Rejected, Text: fmt.Sprintf("M%d, which would have done more: %s", m.ID, e.Reason)})
		d.Mitigations = append(d.Mitigations, &cp)
		d.Changes = append(d.Changes, &PutMitigation{&cp})
	}
	return d
}

// mayBeSamePerson reports whether who approves may be who asked: the same person in any role, who made the token that asked or
// approves, or who uses it. What is not known any more counts against it.
func (s *State) mayBeSamePerson(asked, approves Principal) bool {
	if samePerson(asked, approves) || s.uses(asked.Token(), approves) || s.uses(approves.Token(), asked) {
		return true
	}
	asker, ok := s.behind(asked)
	other, also := s.behind(approves)
	return !ok || !also || samePerson(asker, other)
}
