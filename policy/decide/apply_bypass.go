package decide

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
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
