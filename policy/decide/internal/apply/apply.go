// Package apply evaluates a change of documents. It validates them, guards removals, and recomputes
// the affected mitigations in the same decision.
package apply

import (
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Decide evaluates a request to change documents. It validates each document, validates the
// documents against each other in the resulting state, and checks that large removals are confirmed
// by AllowRemovals. The same decision recomputes the active mitigations that the change affects. A
// change that needs approval becomes a pending request, unless BreakGlass is set.
func Decide(s *policy.State, r *Request, e policy.Entry) decision.Decision {
	if vs := lifecycle.ValidateBreakGlassReason(r.BreakGlass, e); len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	validated := r.validated
	if validated == nil || validated.DocumentsVersion != s.DocumentsVersion() {
		validated = ValidateApply(s, r)
	}
	d := validated.Decide(s, r, e)
	if d.Verdict.Kind != record.Mitigated {
		return d
	}
	weakenings := validated.WeakenedApprovals()
	approvalReasons := slices.Clone(weakenings)
	if r.BreakGlass && len(approvalReasons) > 0 {
		return RefuseWeakenedApprovals(d.Plan, approvalReasons)
	}
	if need := s.Safeguards().Bulk(countWithdrawals(&d, s)); need.Code != "" {
		approvalReasons = append(approvalReasons, need.Text)
	}
	if need := s.Safeguards().Sweeping(d.Plan.RemovalsToAllow); need.Code != "" {
		approvalReasons = append(approvalReasons, need.Text)
	}
	need := inventory.Needed(approvalReasons)
	if need.Code == "" {
		return WithObsoleteAppliesClosed(d, s, validated.Precomputed, 0, e)
	}
	o := record.PendingRequest{Kind: record.OrderApply, Documents: r.Documents, Prune: r.Prune, Deletes: r.Deletes, Effect: ApprovalScope(d.Plan)}
	if !r.BreakGlass {
		hint := lifecycle.BreakGlassHint(&o)
		if len(weakenings) > 0 {
			hint = "" // --break-glass cannot weaken approvals
		}
		pending := lifecycle.MakeRequestPending(o, s, need, hint, e)
		pending.Plan = d.Plan
		return pending
	}
	d.Changes = append(d.Changes, lifecycle.RecordBreakGlass(o, s, need, e))
	d.Verdict.Reason = reason.BreakGlass.Textf("%s; approval was bypassed: %s", d.Verdict.Reason.Text, need.Text)
	return d
}

// RefuseWeakenedApprovals refuses a break-glass apply that would weaken approval requirements.
func RefuseWeakenedApprovals(plan *decision.ApplyPlan, weakenings []string) decision.Decision {
	d := decision.Refusef(reason.BreakGlassRefused, "this weakens approval requirements, which needs approval even with --break-glass: %s; "+
		"apply it without --break-glass, and have it approved",
		strings.Join(weakenings, "; "))
	d.Plan = plan
	return d
}

// countWithdrawals returns the number of announced mitigations that an apply ends for a reason
// other than newly protected space: the customer opted out, was removed or lost official prefixes,
// or one of the mitigation's upstreams changed.
func countWithdrawals(d *decision.Decision, s *policy.State) int {
	after := map[inventory.CustomerID]*inventory.Customer{}
	for _, c := range d.Changes {
		if put, ok := c.(*policy.PutDocument); ok {
			if customer, ok := put.Document.(*inventory.Customer); ok {
				after[customer.ID] = customer
			}
		}
	}
	n := 0
	for _, id := range d.Plan.Ended {
		m, _ := s.Mitigation(id)
		customer := after[m.Customer]
		removed := slices.Contains(d.Plan.Removed, inventory.DocumentRef{Kind: inventory.KindCustomer, Name: string(m.Customer)})
		upstreamChanged := slices.ContainsFunc(m.Action.Upstream(), func(name string) bool {
			ref := inventory.DocumentRef{Kind: inventory.KindUpstream, Name: record.ProviderOf(name)}
			return slices.Contains(d.Plan.Removed, ref) || slices.Contains(d.Plan.Changed, ref)
		})
		optedOut := customer != nil && customer.Mitigation == inventory.ConsentNone
		lostPrefixes := customer != nil && !space.Covered(space.Fewest(m.Cut.Pieces), space.Fewest(customer.Official))
		customerChanged := removed || optedOut || lostPrefixes
		if m.Phase != record.Pending && (customerChanged || upstreamChanged) {
			n++
		}
	}
	return n
}

func unchangedText(n int) string {
	if n == 1 {
		return "the document is up to date: nothing to change"
	}
	return fmt.Sprintf("all %d documents are up to date: nothing to change", n)
}

// verdictSummary returns the verdict text that describes the effects of the apply.
func (a *applyOperation) verdictSummary() string {
	p := &a.plan
	text := fmt.Sprintf("%s added, %d changed, %d removed, %d unchanged; %s before, %d after; %s recomputed, %d ended",
		format.Plural(len(p.Added), "document"), len(p.Changed), len(p.Removed), len(p.Unchanged), format.Plural(p.LinksBefore, "link"), p.LinksAfter,
		format.Plural(len(p.Narrowed), "mitigation"), len(p.Ended))
	if n := len(p.GivesUp); n > 0 {
		text += fmt.Sprintf("; more traffic passes than before: %s", reason.List(p.GivesUp, strings.Clone))
	}
	if n := len(p.Unenforced); n > 0 {
		text += fmt.Sprintf("; %s %s left without any router: nothing enforces %s", record.MitigationList(p.Unenforced), reason.Choose(n, "is", "are"),
			reason.Choose(n, "it", "them"))
	}
	if len(p.Resets) > 0 {
		text += fmt.Sprintf("; the BGP sessions with %s are reset: until they are re-established, the %s no tidegate rules",
			reason.List(p.Resets, decision.Reset.Text),
			reason.Choose(len(p.Resets), "router holds", "routers hold"))
	}
	return text
}

// validateDocuments validates each document in isolation, and reports duplicates.
func validateDocuments(docs []inventory.Document) []reason.Violation {
	var vs []reason.Violation
	seen := make(map[inventory.DocumentRef]bool, len(docs))
	for _, doc := range docs {
		if doc == nil || reflect.ValueOf(doc).IsNil() {
			vs = append(vs, reason.Violation{Field: "documents", Problem: "a document is empty"})
			continue
		}
		vs = append(vs, doc.Validate()...)
		ref := doc.Ref()
		if seen[ref] {
			vs = append(vs, reason.Violation{
				Document: ref.String(), Field: "name", Problem: fmt.Sprintf("%s %q is defined twice", ref.Kind, ref.Name),
				Fix: "remove one of the two documents",
			})
		}
		seen[ref] = true
	}
	return vs
}

// applyOperation holds the state of an Request while it is evaluated.
type applyOperation struct {
	base    *policy.State
	plan    decision.ApplyPlan
	changes []policy.Change
	touched []inventory.DocumentRef

	// oldDocuments holds the documents that are replaced or removed. newDocuments holds the added
	// documents and the replacements.
	oldDocuments, newDocuments []inventory.Document
	// changedRouters holds the names of the routers whose document or profile changes.
	changedRouters map[string]bool
	// changedSpace holds the prefixes whose owner or protection may change. newProtection holds the
	// prefixes of the links and protected blocks in the new documents, some of which may be newly
	// protected.
	changedSpace, newProtection *bart.Lite
	removedCustomers            map[inventory.CustomerID]bool
	// optedOut is true for each changed customer whose new document forbids all mitigation.
	optedOut map[inventory.CustomerID]bool
	// changedUpstreams holds the names of the upstreams that are added, changed or removed.
	changedUpstreams map[string]bool
}

// newApplyOperation compares the request with the documents in s, and returns an operation that
// holds the resulting changes and differences.
func newApplyOperation(s *policy.State, r *Request) *applyOperation {
	a := &applyOperation{base: s, changedRouters: map[string]bool{}, changedSpace: new(bart.Lite), newProtection: new(bart.Lite), removedCustomers: map[inventory.CustomerID]bool{}, optedOut: map[inventory.CustomerID]bool{}, changedUpstreams: map[string]bool{}}
	stated := make(map[inventory.DocumentRef]bool, len(r.Documents))
	for _, doc := range r.Documents {
		ref := doc.Ref()
		stated[ref] = true
		old, exists := s.Document(ref)
		switch {
		case !exists:
			a.plan.Added = append(a.plan.Added, ref)
		case inventory.SameDocument(old, doc):
			a.plan.Unchanged = append(a.plan.Unchanged, ref)
			continue
		default:
			a.plan.Changed = append(a.plan.Changed, ref)
			a.oldDocuments = append(a.oldDocuments, old)
		}
		a.newDocuments = append(a.newDocuments, doc)
		a.touched = append(a.touched, ref)
		a.changes = append(a.changes, &policy.PutDocument{Document: doc})
	}
	if r.Prune || len(r.Deletes) > 0 {
		a.removeDocuments(s, func(ref inventory.DocumentRef) bool {
			return r.Prune && !stated[ref] || slices.Contains(r.Deletes, ref)
		})
	}
	for _, refs := range [...]*[]inventory.DocumentRef{&a.plan.Added, &a.plan.Changed, &a.plan.Removed, &a.plan.Unchanged} {
		slices.SortFunc(*refs, inventory.CompareRefs)
	}
	a.indexChanges()
	a.plan.Differences = documentDifferences(s, a.changes)
	return a
}

// validateDeletes returns a violation for each deletion that names an unknown document or one that
// the request also applies, and for combining Deletes with Prune.
func validateDeletes(s *policy.State, r *Request) []reason.Violation {
	var vs decision.Violations
	if r.Prune && len(r.Deletes) > 0 {
		vs.Add("deletes", "use either deletes or prune",
			"deletes cannot be combined with prune, which removes all documents that are not in the request")
	}
	for i, ref := range r.Deletes {
		at := fmt.Sprintf("deletes[%d]", i)
		if _, exists := s.Document(ref); !exists {
			vs.Add(at, "see tidegate document list", "there is no document %s", inventory.Clip(ref.String()))
		}
		if slices.ContainsFunc(r.Documents, func(d inventory.Document) bool { return d != nil && inventory.RefOf(d) == ref }) {
			vs.Add(at, "either delete or apply the document", "%s is both deleted and applied", ref)
		}
	}
	return vs
}

// removeDocuments adds a deletion for each document in s for which shouldRemove returns true.
func (a *applyOperation) removeDocuments(s *policy.State, shouldRemove func(inventory.DocumentRef) bool) {
	for _, k := range inventory.AllDocumentKinds() {
		for doc := range s.Documents(k) {
			ref := doc.Ref()
			if !shouldRemove(ref) {
				continue
			}
			a.plan.Removed = append(a.plan.Removed, ref)
			a.oldDocuments = append(a.oldDocuments, doc)
			a.touched = append(a.touched, ref)
			a.changes = append(a.changes, &policy.DeleteDocument{Ref: ref})
		}
	}
}

// indexChanges records the prefixes, routers, customers and upstreams that the changed documents
// affect.
func (a *applyOperation) indexChanges() {
	for i, docs := range [...][]inventory.Document{a.oldDocuments, a.newDocuments} {
		for _, doc := range docs {
			switch doc := doc.(type) {
			case *inventory.Customer:
				a.optedOut[doc.ID] = i == 1 && doc.Mitigation == inventory.ConsentNone
				for _, p := range doc.Official {
					a.changedSpace.Insert(p)
				}
				for j := range doc.Links {
					a.changedSpace.Insert(doc.Links[j].Prefix)
					if i == 1 {
						a.newProtection.Insert(doc.Links[j].Prefix)
					}
				}
			case *inventory.ProtectedBlock:
				for _, p := range doc.Prefixes {
					a.changedSpace.Insert(p)
					if i == 1 {
						a.newProtection.Insert(p)
					}
				}
			case *inventory.Router:
				a.changedRouters[doc.Name] = true
				if behind := doc.Weakest(); behind != nil {
					a.changedRouters[behind.Name] = true
				}
			case *inventory.Profile:
				for r := range a.base.RuleTables() {
					if r.Profile == doc.Name {
						a.changedRouters[r.Name] = true
					}
				}
			case *inventory.Upstream:
				a.changedUpstreams[doc.Name] = true
			case *inventory.Network:
				for _, p := range doc.Aggregates {
					a.changedSpace.Insert(p)
				}
			case *inventory.Policy, *inventory.Safeguards, *inventory.Detector, *inventory.Scrubber:
				// These documents do not alter decisions that are already recorded.
			}
		}
	}
	for _, ref := range a.plan.Removed {
		if ref.Kind == inventory.KindCustomer {
			a.removedCustomers[inventory.CustomerID(ref.Name)] = true
		}
	}
}

// affectsMitigation reports whether m must be recomputed, because the document changes may narrow
// it or change the owner or protection of its targets.
func (a *applyOperation) affectsMitigation(m *record.Mitigation) bool {
	if a.removedCustomers[m.Customer] || a.optedOut[m.Customer] || slices.ContainsFunc(m.Targets, a.changedSpace.OverlapsPrefix) {
		return true
	}
	if to := m.Action; to.Kind == attack.RedirectIP && a.newProtection.OverlapsPrefix(netip.PrefixFrom(to.Address, to.Address.BitLen())) {
		return true
	}
	return slices.ContainsFunc(m.Variants, a.affectsSourcePrefix) || a.affectsUpstream(m)
}

func (a *applyOperation) affectsSourcePrefix(v flowspec.Match) bool {
	src, ok := v.Component(flowspec.SourcePrefix)
	return ok && a.newProtection.OverlapsPrefix(src.Prefix)
}

// Request changes documents atomically, and recomputes the affected mitigations in the same
// log entry.
type Request struct {
	Documents []inventory.Document
	// Prune removes every stored document that is not in Documents.
	Prune bool
	// AllowRemovals confirms the number of links, protected prefixes and router groups that the
	// request removes. It must equal ApplyPlan.RemovalsToAllow whenever that is not zero.
	AllowRemovals int
	// BreakGlass bypasses a required approval, unless the change weakens approval requirements.
	BreakGlass bool
	// Deletes lists documents to remove. It cannot be combined with Prune.
	Deletes []inventory.DocumentRef `level:"3"`
	// Modes, LinkPlans and LinkBlocks hold the content of a Progress document, which package admin
	// evaluates.
	Modes      []policy.PutDetectionMode `level:"9"`
	LinkPlans  []links.Plan              `level:"9"`
	LinkBlocks []links.Block             `level:"9"`

	validated *ValidatedApply // cache set by Validated
}

// IsRequest marks the type as a request.
func (*Request) IsRequest() {}
