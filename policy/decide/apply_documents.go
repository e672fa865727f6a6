package decide

import (
	"slices"
	"sync"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// validatedApply holds the part of an ApplyRequest's evaluation that depends only on documents,
// which is most of the work. It remains valid until a document changes, regardless of changes to
// mitigations.
type validatedApply struct {
	// documentsVersion identifies the documents against which the request was validated.
	documentsVersion policy.DocumentsVersion
	applyOperation   // holds no effects on mitigations yet
	// earlyDecision is the final decision if the request is invalid or changes nothing. Otherwise
	// it is nil.
	earlyDecision *Decision
	linkLosses    []linkLoss
	// weakenedApprovals calls the package-level function weakenedApprovals once, and caches its
	// result.
	weakenedApprovals func() []string
	precomputed       *policy.Precomputed
}

// Validated returns a copy of r that caches the validation of its documents against s. Decide
// reuses the result for a later State, unless the documents have changed in between.
func (r *ApplyRequest) Validated(s *policy.State) *ApplyRequest {
	cp := *r
	cp.validated = validateApply(s, r)
	if cp.validated.earlyDecision == nil {
		cp.validated.weakenedApprovals()
	}
	return &cp
}

// Changes returns the changes that store the new and modified documents of r in s. It does not
// validate the documents.
func (r *ApplyRequest) Changes(s *policy.State) []policy.Change {
	var out []policy.Change
	for _, doc := range r.Documents {
		ref := inventory.RefOf(doc)
		if old, exists := s.Document(ref); ref.Name != "" && (!exists || !inventory.SameDocument(old, doc)) {
			out = append(out, &policy.PutDocument{Document: doc})
		}
	}
	return out
}

// validateApply validates the documents of r against s, and computes the parts of the plan that do
// not depend on mitigations.
func validateApply(s *policy.State, r *ApplyRequest) *validatedApply {
	j := &validatedApply{documentsVersion: s.DocumentsVersion()}
	refuse := func(d Decision) *validatedApply {
		j.earlyDecision = &d
		return j
	}
	if vs := append(validateDocuments(r.Documents), validateDeletes(s, r)...); len(vs) > 0 {
		return refuse(refuseMalformed(vs))
	}
	j.applyOperation = *newApplyOperation(s, r)
	j.plan.LinksBefore, j.plan.LinksAfter = s.LinkCount(), s.LinkCount()
	about := slices.Concat(j.plan.Added, j.plan.Changed, j.plan.Unchanged, j.plan.Removed)
	if len(j.changes) == 0 {
		j.plan.Cautions = s.Cautions(about)
		return refuse(Decision{Plan: &j.plan, Verdict: policy.Verdict{Kind: policy.Merged, Reason: reason.Unchanged.Textf("%s", unchangedText(len(j.plan.Unchanged)))}})
	}
	// Every decision that reuses this validation appends its own changes, so the slice must have no
	// spare capacity.
	j.changes = slices.Clip(j.changes)
	var err error
	if j.precomputed, err = s.Precompute(j.changes); err != nil {
		return refuse(refusef(reason.Internal, "cannot evaluate the documents: %v", err))
	}
	after := j.precomputed.State()
	j.plan.LinksAfter = after.LinkCount()
	if vs := after.CheckDocuments(j.touched); len(vs) > 0 {
		d := refuseMalformed(vs)
		d.Plan = &j.plan
		return refuse(d)
	}
	j.plan.Cautions = after.Cautions(about)
	j.findSessionResets(after)
	j.linkLosses = j.countRemovals(s, after)
	j.weakenedApprovals = sync.OnceValue(func() []string { return weakenedApprovals(s, j.changes) })
	return j
}

// decide completes the evaluation with the effects on the mitigations in s. The documents in s must
// be those against which j was validated.
func (j *validatedApply) decide(s *policy.State, r *ApplyRequest, e policy.Entry) Decision {
	if j.earlyDecision != nil {
		return *j.earlyDecision
	}
	a := j.applyOperation // Work on a copy, because the plan is extended below.
	a.base = s
	if need := a.plan.RemovalsToAllow; need > 0 && r.AllowRemovals != need {
		d := refuse(reason.Reason{Code: reason.RemovalsNeedNumber, Text: a.removalRefusalText(s, j.linkLosses, r.AllowRemovals)})
		d.Plan = &a.plan
		return d
	}
	after, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: s.At(), Precomputed: j.precomputed}, a.changes)
	if err != nil {
		return refusef(reason.Internal, "cannot evaluate the documents: %v", err)
	}
	recomputed := a.recomputeMitigations(after, e)
	budget := recomputed.budget
	d := Decision{Plan: &a.plan, Changes: a.changes}
	recomputed.addToDecision(&d)
	if err := a.reconcileScrubbers(&d, j.precomputed, e); err != nil {
		return refusef(reason.Internal, "cannot move mitigations off scrubbers: %v", err)
	}
	if m, p, short := findTooWideBlackhole(after); short && s.Safeguards() != after.Safeguards() {
		return Decision{Plan: &a.plan, Verdict: policy.Verdict{Kind: policy.Refused, Reason: reason.RTBHTooWide.Textf(
			"M%d blackholes %s, which is wider than the new safeguards permit: withdraw it first, or leave shortest_rtbh unchanged", m.ID, p)}}
	}
	refusal := budget.checkChangedRouters(a.changedRouters)
	if refusal.Code == "" {
		refusal = checkActiveRulesSupported(after, a.changedRouters)
	}
	if refusal.Code == "" {
		refusal = recomputed.checkUpstreamLimits()
	}
	if refusal.Code != "" {
		return Decision{Plan: &a.plan, Verdict: policy.Verdict{Kind: policy.Refused, Reason: refusal}}
	}
	a.findUnenforced(s, after)
	d.Changes = append(d.Changes, auditDifferences(&a.plan))
	d.Verdict = policy.Verdict{Kind: policy.Mitigated, Reason: reason.Applied.Textf("%s", a.verdictSummary())}
	if replaced := a.forecastReplacements(after, e); len(replaced) > 0 {
		a.plan.Cautions = slices.Concat(a.plan.Cautions, replaced)
		d.Verdict.Reason.Text += "; " + reason.List(replaced, func(s string) string { return s })
	}
	return d
}
