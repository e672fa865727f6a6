package apply

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// approvalBypasses describes how the document changes would let a policy mitigate, without
// approval, signals that currently need approval under another policy. This can happen if a new
// policy is evaluated first, if a policy selects more than before, if a policy that requires
// approval selects less or is removed, or if a customer's new tags make another policy apply.
func approvalBypasses(s *policy.State, changes []policy.Change) []string {
	before := map[string]*inventory.Policy{}
	for p := range s.Policies() {
		before[p.Name] = p
	}
	after, customers, changed := policiesAfter(changes, before)
	was, now := sortedByPriority(before), sortedByPriority(after)
	// gained is true for each policy that newly selects a customer because the customer's tags
	// change.
	gained := map[string]bool{}
	for _, c := range customers {
		old, ok := s.Customer(c.ID)
		if !ok || slices.Equal(old.Tags, c.Tags) {
			continue
		}
		for _, p := range now {
			if p.SelectsTags(c) && !p.SelectsTags(old) {
				gained[p.Name] = true
			}
		}
	}
	var bypasses []string
	for _, gated := range was {
		if !gated.AsksSomewhere() {
			continue
		}
		if lost := customersNoLongerSelected(gated, s, after[gated.Name], customers); len(lost) > 0 {
			bypasses = append(bypasses, fmt.Sprintf("policy %s, which requires approval, would no longer apply to %s",
				gated.Name, reason.List(lost, func(id inventory.CustomerID) string { return "customer " + string(id) })))
		}
		guardedNow, guardedBefore := gated.Guards(now), gated.Guards(was)
		for i, p := range now {
			// Changes to the policy that requires approval are reported by Policy.LoosenedBy
			// instead.
			mayDiffer := changed || gained[p.Name]
			if p.Name == gated.Name || !mayDiffer || !gated.OpenTo(p) {
				continue
			}
			old := before[p.Name]
			noWider := old != nil && !gained[p.Name] && old.SelectsAll(p)
			same := noWider && gated.OpenTo(old)
			for _, v := range gated.SelectedVectors() {
				if !inventory.Selects(p.Vectors, v) || i > guardedNow(v) {
					continue
				}
				bypassedBefore := same && inventory.Selects(old.Vectors, v) && slices.Index(was, old) <= guardedBefore(v)
				if bypassedBefore {
					continue
				}
				bypasses = append(bypasses,
					fmt.Sprintf("policy %s would mitigate %s without the approval that policy %s requires", p.Name, v, gated.Name))
				break
			}
		}
	}
	return bypasses
}

// policiesAfter returns the policies as they are after the changes, the customer documents that the
// changes write, and whether any policy is written or deleted.
func policiesAfter(changes []policy.Change, before map[string]*inventory.Policy) (after map[string]*inventory.Policy, customers []*inventory.Customer, changed bool) {
	after = maps.Clone(before)
	for _, c := range changes {
		switch c := c.(type) {
		case *policy.PutDocument:
			switch d := c.Document.(type) {
			case *inventory.Policy:
				after[d.Name], changed = d, true
			case *inventory.Customer:
				customers = append(customers, d)
			}
		case *policy.DeleteDocument:
			if c.Ref.Kind == inventory.KindPolicy {
				delete(after, c.Ref.Name)
				changed = true
			}
		}
	}
	return after, customers, changed
}

// sortedByPriority returns the policies in evaluation order: by descending priority, then by name.
func sortedByPriority(all map[string]*inventory.Policy) []*inventory.Policy {
	return slices.SortedFunc(maps.Values(all), func(a, b *inventory.Policy) int {
		return cmp.Or(cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Name, b.Name))
	})
}

// customersNoLongerSelected returns the changed customers that the policy d selects now, but whose new tags its
// new version (the argument next) does not select. It returns nil if the policy is removed;
// approvalBypasses then examines the policies that apply instead.
func customersNoLongerSelected(d *inventory.Policy, s *policy.State, next *inventory.Policy, customers []*inventory.Customer) []inventory.CustomerID {
	var lost []inventory.CustomerID
	for _, c := range customers {
		old, ok := s.Customer(c.ID)
		if !ok || next == nil {
			continue
		}
		selectedBefore := inventory.Selects(d.Customers, c.ID) && d.SelectsTags(old)
		if selectedBefore && !next.SelectsTags(c) {
			lost = append(lost, c.ID)
		}
	}
	return lost
}

// weakenedApprovals describes each way in which the document changes weaken existing approval
// requirements. One person alone must not make such changes.
func weakenedApprovals(s *policy.State, changes []policy.Change) []string {
	weakenings := approvalBypasses(s, changes)
	for _, c := range changes {
		switch c := c.(type) {
		case *policy.PutDocument:
			switch d := c.Document.(type) {
			case *inventory.Safeguards:
				weakenings = append(weakenings, s.Safeguards().LoosenedBy(d)...)
			case *inventory.Policy:
				if old, ok := s.Policy(d.Name); ok {
					weakenings = append(weakenings, old.LoosenedBy(d)...)
				}
			case *inventory.Upstream, *inventory.Network:
				weakenings = append(weakenings, widenedAutomation(s, d)...)
			}
		case *policy.DeleteDocument:
			if c.Ref.Kind == inventory.KindSafeguards {
				weakenings = append(weakenings, s.Safeguards().LoosenedBy(inventory.DefaultSafeguards())...)
			}
		}
	}
	return weakenings
}

// widenedAutomation describes how the document doc lets automatic rules cover addresses that they
// cannot cover now. Like a longer break_glass_lifetime, this needs approval only if the safeguards
// set an approval threshold.
func widenedAutomation(s *policy.State, doc inventory.Document) []string {
	if !s.Safeguards().SetsApprovalThreshold() {
		return nil
	}
	switch d := doc.(type) {
	case *inventory.Upstream:
		old, exists := s.Upstream(d.Name)
		mergedBefore := exists && old.MergeRules
		if d.MergeRules && !mergedBefore {
			return []string{fmt.Sprintf("rules at upstream %s could cover customers that are not attacked (merge_rules)", d.Name)}
		}
	case *inventory.Network:
		var permitted []netip.Prefix
		for old := range s.Networks() {
			if old.MitigateUnassigned {
				permitted = append(permitted, old.Aggregates...)
			}
		}
		if added := space.Subtract(d.Aggregates, permitted); d.MitigateUnassigned && len(added) > 0 {
			return []string{fmt.Sprintf("rules could cover the unassigned addresses of %s (mitigate_unassigned)", space.List(added))}
		}
	}
	return nil
}

// ApprovalScope summarises the plan as the counts that an approval covers.
func ApprovalScope(p *decision.ApplyPlan) record.RequestScope {
	return record.RequestScope{
		Ended: len(p.Ended), Added: len(p.Added), Changed: len(p.Changed), Removed: len(p.Removed), Removals: len(p.LinksRemoved) + nonLinkRemovalCount(p),
	}
}

// nonLinkRemovalCount returns the part of RemovalsToAllow that is not links: protected prefixes
// that shrink, and router groups that lose their last router.
func nonLinkRemovalCount(p *decision.ApplyPlan) int {
	return max(p.RemovalsToAllow-len(p.LinksRemoved), 0)
}

// ObsoleteReason explains why the pending request o would no longer change anything. It returns ""
// if it still would.
func ObsoleteReason(o *record.PendingRequest, s *policy.State) string {
	if o.Kind == record.OrderApply {
		if a := newApplyOperation(s, &Request{Documents: o.Documents, Prune: o.Prune, Deletes: o.Deletes}); len(a.changes) > 0 {
			return ""
		}
		return "nothing is left to do: the documents already match the request"
	}
	if s.NothingToWithdraw(o) {
		return "nothing is left to do: all mitigations in the request have ended"
	}
	return ""
}

// WithObsoleteAppliesClosed adds changes to d that close the pending applies which would have no
// effect after the document changes in d, and returns the result. It skips the request whose ID is
// the argument except.
func WithObsoleteAppliesClosed(d decision.Decision, s *policy.State, precomputed *policy.Precomputed, except record.ApprovalID, e policy.Entry) decision.Decision {
	if s.OpenOrderCount() == 0 || d.Verdict.Kind != record.Mitigated || len(d.Changes) == 0 {
		return d
	}
	after, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason, Precomputed: precomputed}, d.Changes)
	if err != nil {
		return decision.Refusef(reason.Internal, "cannot evaluate the documents: %v", err)
	}
	for o := range s.OpenOrders() {
		if o.Kind != record.OrderApply || o.ID == except {
			continue
		}
		if why := ObsoleteReason(o, after); why != "" {
			d.Changes = append(d.Changes, lifecycle.CloseRequest(*o, record.OrderLapsed, why, e))
		}
	}
	return d
}
