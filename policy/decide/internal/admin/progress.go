package admin

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Progress holds the records of commands that were exported together with the documents.
//
// An apply restores them only where the cluster has none. Files are often applied by a scheduled
// job, which must not take a customer live again after the person on call has ended live mode.
type Progress struct {
	Modes      []policy.PutDetectionMode
	LinkPlans  []links.Plan
	LinkBlocks []links.Block
}

// maxOverridden is the number of overridden records that a caution names.
const maxOverridden = 5

// AddTo returns d, the decision on the documents of an apply, with the changes that restore p.
func (p Progress) AddTo(d decision.Decision, s *policy.State, e policy.Entry) decision.Decision {
	if len(p.Modes)+len(p.LinkPlans)+len(p.LinkBlocks) == 0 || d.Plan == nil || d.Verdict.Kind == record.Refused {
		return d
	}
	ref := inventory.DocumentRef{Kind: inventory.KindProgress, Name: inventory.ProgressName}
	plan := *d.Plan // The original may be cached for another evaluation.
	d.Plan = &plan
	missing, overridden := p.compare(s)
	if vs := missing.validate(s, &plan); len(vs) > 0 {
		for i := range vs {
			vs[i].Document = ref.String()
		}
		return decision.RefuseMalformed(vs)
	}
	caution := func(text string) { plan.Cautions = append(slices.Clip(plan.Cautions), text) }
	if len(overridden) > 0 {
		caution(fmt.Sprintf("%s is outdated, and commands take precedence for %s: export it again with tidegate document list -o yaml",
			ref, format.ListAtMost(overridden, maxOverridden)))
	}
	changes := missing.changes(e)
	switch {
	case len(changes) == 0:
		plan.Unchanged = append(slices.Clip(plan.Unchanged), ref)
		return d
	case d.Verdict.Kind == record.AwaitsApproval:
		caution(fmt.Sprintf("%s is not part of the request for approval: apply the files again once it is approved", ref))
		return d
	}
	text := fmt.Sprintf("%s restores %s, %s and the records of %s", ref, format.Plural(len(missing.Modes), "detection mode"),
		format.Plural(len(missing.LinkPlans), "link plan"), format.Plural(len(missing.LinkBlocks), "link block"))
	if live := missing.liveNames(); len(live) > 0 {
		text += "; this takes live: " + format.ListAtMost(live, maxOverridden)
	}
	caution(text)
	plan.Added = append(slices.Clip(plan.Added), ref)
	if len(d.Changes) == 0 {
		d.Verdict = record.Verdict{Kind: record.Mitigated, Reason: reason.Applied.Textf("%s", text)}
	}
	d.Changes = slices.Concat(d.Changes, changes, []policy.Change{&policy.NoteDifferences{Lines: []string{text}}})
	return d
}

// liveNames names what the modes of p take live.
func (p Progress) liveNames() (names []string) {
	for _, m := range p.Modes {
		switch {
		case m.Mode != inventory.DetectionMitigate:
		case m.For == inventory.DocumentRef{}:
			names = append(names, "all customers without a mode of their own")
		default:
			names = append(names, m.For.String())
		}
	}
	return names
}

// compare returns the records of p that s lacks, and describes those for which s has another value.
// The detection modes count as one record, because a command for all customers removes the others.
func (p Progress) compare(s *policy.State) (missing Progress, overridden []string) {
	stored, stated := map[policy.PutDetectionMode]bool{}, map[policy.PutDetectionMode]bool{}
	for m := range s.StoredModes() {
		stored[*m] = true
	}
	for _, m := range p.Modes {
		stated[m] = true
	}
	// A document that states a mode may have ended the exported one. Any other mode that s lacks
	// proves that s never had them.
	neverStored := slices.ContainsFunc(p.Modes, func(m policy.PutDetectionMode) bool {
		document, _ := s.Document(m.For)
		return inventory.DetectionOf(document).Mode == ""
	})
	if len(stored) == 0 && neverStored {
		missing.Modes = p.Modes
	}
	if len(missing.Modes) < len(p.Modes) && !maps.Equal(stored, stated) {
		overridden = append(overridden, "the detection modes")
	}
	// A plan that is missing beside other exported ones was removed by a command.
	hasPlans := slices.ContainsFunc(p.LinkPlans, func(l links.Plan) bool { return !s.LinkPlan(inventory.CustomerID(l.Customer)).Empty() })
	for _, plan := range p.LinkPlans {
		plan.MovesTo = space.Outermost(plan.MovesTo)
		_, known := s.Customer(inventory.CustomerID(plan.Customer))
		switch old := s.LinkPlan(inventory.CustomerID(plan.Customer)); {
		case old.Empty() && !plan.Empty() && (!known || !hasPlans):
			missing.LinkPlans = append(missing.LinkPlans, plan)
		case plan.Owner != old.Owner || plan.Deadline != old.Deadline || plan.Notes != old.Notes || !slices.Equal(plan.MovesTo, old.MovesTo):
			overridden = append(overridden, "the link plan of "+plan.Customer)
		}
	}
	for _, b := range p.LinkBlocks {
		switch old := s.LinkBlock(b.Name); {
		case b.Due == old.Due && b.Filter == old.Filter:
		case old.Planned.At.IsZero() && old.Filtered.At.IsZero():
			missing.LinkBlocks = append(missing.LinkBlocks, b)
		default:
			overridden = append(overridden, "block "+b.Name)
		}
	}
	return missing, overridden
}

// validate checks the link plans against the customers that exist after the apply. Unlike a command,
// it accepts past dates, and prefixes that the customer has lost since, which an export may contain.
func (p Progress) validate(s *policy.State, plan *decision.ApplyPlan) (vs decision.Violations) {
	exists := map[inventory.DocumentRef]bool{}
	for _, ref := range plan.Added {
		exists[ref] = true
	}
	for _, l := range p.LinkPlans {
		ref := inventory.DocumentRef{Kind: inventory.KindCustomer, Name: l.Customer}
		if _, stored := s.Document(ref); !stored && !exists[ref] {
			vs.Add("link_plans", "remove its plan", "there is no customer %q", inventory.Clip(l.Customer))
		}
		checkText(&vs, "link_plans", l.Owner, maxOwnerLength, false)
		checkText(&vs, "link_plans", l.Notes, maxNotesLength, true)
		if len(l.MovesTo) > maxMovesTo {
			vs.Add("link_plans", fmt.Sprintf("list at most %d prefixes", maxMovesTo), "customer %s moves to %d prefixes", l.Customer, len(l.MovesTo))
		}
	}
	return vs
}

// changes returns the changes that store p.
func (p Progress) changes(e policy.Entry) (out []policy.Change) {
	stamp := links.Stamp{At: e.At, By: string(e.By), Why: e.Reason}
	for _, m := range p.Modes {
		out = append(out, &m)
	}
	for _, plan := range p.LinkPlans {
		plan.Set = stamp
		out = append(out, &policy.PutLinkPlan{Plan: plan})
	}
	for _, b := range p.LinkBlocks {
		if b.Due != 0 {
			b.Planned = stamp
		}
		if b.Filter != links.NoFilter {
			// The time stays, because a block may be closed only after days of counting.
			b.Filtered.By, b.Filtered.Why = stamp.By, stamp.Why
		}
		out = append(out, &policy.PutLinkBlock{Block: b})
	}
	return out
}
