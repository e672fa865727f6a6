package apply

import (
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// ValidatedApply holds the part of an Request's evaluation that depends only on documents,
// which is most of the work. It remains valid until a document changes, regardless of changes to
// mitigations.
type ValidatedApply struct {
	// DocumentsVersion identifies the documents against which the request was validated.
	DocumentsVersion policy.DocumentsVersion
	applyOperation   // holds no effects on mitigations yet
	// earlyDecision is the final decision if the request is invalid or changes nothing. Otherwise
	// it is nil.
	earlyDecision *decision.Decision
	linkLosses    []linkLoss
	// WeakenedApprovals calls the package-level function weakenedApprovals once, and caches its
	// result.
	WeakenedApprovals func() []string
	Precomputed       *policy.Precomputed
}

// Validated returns a copy of r that caches the validation of its documents against s. Decide
// reuses the result for a later State, unless the documents have changed in between.
func (r *Request) Validated(s *policy.State) *Request {
	cp := *r
	cp.validated = ValidateApply(s, r)
	if cp.validated.earlyDecision == nil {
		cp.validated.WeakenedApprovals()
	}
	return &cp
}

// Changes returns the changes that store the new and modified documents of r in s. It does not
// validate the documents.
func (r *Request) Changes(s *policy.State) []policy.Change {
	var out []policy.Change
	for _, doc := range r.Documents {
		ref := inventory.RefOf(doc)
		if old, exists := s.Document(ref); ref.Name != "" && (!exists || !inventory.SameDocument(old, doc)) {
			out = append(out, &policy.PutDocument{Document: doc})
		}
	}
	return out
}

// ValidateApply validates the documents of r against s, and computes the parts of the plan that do
// not depend on mitigations.
func ValidateApply(s *policy.State, r *Request) *ValidatedApply {
	j := &ValidatedApply{DocumentsVersion: s.DocumentsVersion()}
	refuse := func(d decision.Decision) *ValidatedApply {
		j.earlyDecision = &d
		return j
	}
	if vs := append(validateDocuments(r.Documents), validateDeletes(s, r)...); len(vs) > 0 {
		return refuse(decision.RefuseMalformed(vs))
	}
	j.applyOperation = *newApplyOperation(s, r)
	j.plan.LinksBefore, j.plan.LinksAfter = s.LinkCount(), s.LinkCount()
	about := slices.Concat(j.plan.Added, j.plan.Changed, j.plan.Unchanged, j.plan.Removed)
	if len(j.changes) == 0 {
		j.plan.Cautions = s.Cautions(about)
		return refuse(decision.Decision{Plan: &j.plan, Verdict: record.Verdict{Kind: record.Merged, Reason: reason.Unchanged.Textf("%s", unchangedText(len(j.plan.Unchanged)))}})
	}
	// Every decision that reuses this validation appends its own changes, so the slice must have no
	// spare capacity.
	j.changes = slices.Clip(j.changes)
	var err error
	if j.Precomputed, err = s.Precompute(j.changes); err != nil {
		return refuse(decision.Refusef(reason.Internal, "cannot evaluate the documents: %v", err))
	}
	after := j.Precomputed.State()
	j.plan.LinksAfter = after.LinkCount()
	if vs := after.CheckDocuments(j.touched); len(vs) > 0 {
		d := decision.RefuseMalformed(vs)
		d.Plan = &j.plan
		return refuse(d)
	}
	j.plan.Cautions = after.Cautions(about)
	j.findSessionResets(after)
	j.linkLosses = j.countRemovals(s, after)
	j.WeakenedApprovals = sync.OnceValue(func() []string { return weakenedApprovals(s, j.changes) })
	return j
}

// Decide completes the evaluation with the effects on the mitigations in s. The documents in s must
// be those against which j was validated.
func (j *ValidatedApply) Decide(s *policy.State, r *Request, e policy.Entry) decision.Decision {
	if j.earlyDecision != nil {
		return *j.earlyDecision
	}
	a := j.applyOperation // Work on a copy, because the plan is extended below.
	a.base = s
	if need := a.plan.RemovalsToAllow; need > 0 && r.AllowRemovals != need {
		d := decision.Refuse(reason.Reason{Code: reason.RemovalsNeedNumber, Text: a.removalRefusalText(s, j.linkLosses, r.AllowRemovals)})
		d.Plan = &a.plan
		return d
	}
	after, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: s.At(), Precomputed: j.Precomputed}, a.changes)
	if err != nil {
		return decision.Refusef(reason.Internal, "cannot evaluate the documents: %v", err)
	}
	recomputed := a.recomputeMitigations(after, e)
	budget := recomputed.budget
	d := decision.Decision{Plan: &a.plan, Changes: a.changes}
	recomputed.addToDecision(&d)
	if err := a.reconcileScrubbers(&d, j.Precomputed, e); err != nil {
		return decision.Refusef(reason.Internal, "cannot move mitigations off scrubbers: %v", err)
	}
	if m, p, short := draft.FindTooWideBlackhole(after); short && s.Safeguards() != after.Safeguards() {
		return decision.Decision{Plan: &a.plan, Verdict: record.Verdict{Kind: record.Refused, Reason: reason.RTBHTooWide.Textf(
			"M%d blackholes %s, which is wider than the new safeguards permit: withdraw it first, or leave shortest_rtbh unchanged", m.ID, p)}}
	}
	refusal := checkChangedRouters(budget, a.changedRouters)
	if refusal.Code == "" {
		refusal = draft.CheckActiveRulesSupported(after, a.changedRouters)
	}
	if refusal.Code == "" {
		refusal = recomputed.checkUpstreamLimits()
	}
	if refusal.Code != "" {
		return decision.Decision{Plan: &a.plan, Verdict: record.Verdict{Kind: record.Refused, Reason: refusal}}
	}
	a.findUnenforced(s, after)
	d.Changes = append(d.Changes, auditDifferences(&a.plan))
	d.Verdict = record.Verdict{Kind: record.Mitigated, Reason: reason.Applied.Textf("%s", a.verdictSummary())}
	if replaced := a.forecastReplacements(after, e); len(replaced) > 0 {
		a.plan.Cautions = slices.Concat(a.plan.Cautions, replaced)
		d.Verdict.Reason.Text += "; " + reason.List(replaced, func(s string) string { return s })
	}
	return d
}

// findSessionResets records in the plan the BGP sessions that the apply resets, and the router
// groups whose last router it removes.
func (a *applyOperation) findSessionResets(after *policy.State) {
	now := map[inventory.DocumentRef]*inventory.Router{}
	byAddress := map[netip.Addr]*inventory.Router{}
	for _, doc := range a.newDocuments {
		if r, ok := doc.(*inventory.Router); ok {
			now[r.Ref()], byAddress[r.Address] = r, r
		}
	}
	groups := map[string]bool{}
	for r := range after.Routers() {
		groups[r.Group] = groups[r.Group] || !r.Provider
	}
	for _, doc := range a.oldDocuments {
		old, ok := doc.(*inventory.Router)
		if !ok {
			continue
		}
		if next := now[old.Ref()]; next != nil {
			if change := old.NewSession(next); change != "" {
				a.plan.Resets = append(a.plan.Resets, decision.Reset{Router: old.Name, Why: change})
			}
			continue
		}
		if next := byAddress[old.Address]; next != nil {
			a.plan.Resets = append(a.plan.Resets, decision.Reset{Router: old.Name, Why: "renamed to " + next.Name})
		}
		servesGroup := old.Kind() != wanted.Upstream && !old.Provider
		if servesGroup && !groups[old.Group] && !slices.Contains(a.plan.GroupsGone, old.Group) {
			a.plan.GroupsGone = append(a.plan.GroupsGone, old.Group)
		}
	}
	slices.SortFunc(a.plan.Resets, func(x, y decision.Reset) int { return strings.Compare(x.Router, y.Router) })
	slices.Sort(a.plan.GroupsGone)
}
