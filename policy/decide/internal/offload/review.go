package offload

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/manual"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// ReviewMergedRules adds to d the changes that keep the merged rules within what is permitted after
// d, so that a new link, an opt-out or a withdrawal takes effect in the same log entry. A review
// never widens a rule.
func ReviewMergedRules(d *decision.Decision, s *policy.State, request decision.Request, e policy.Entry) {
	var withdrawnFor inventory.CustomerID
	if r, ok := request.(*manual.WithdrawAllRequest); ok && (d.Verdict.Kind == record.Ended || d.Verdict.Kind == record.Observed) {
		withdrawnFor = r.Customer
	}
	if s.OffloadedCount() == 0 || (withdrawnFor == "" && !mayAffectMergedRules(s, d.Changes)) {
		return
	}
	var review *mergedRuleReview
	for holder, r := range s.MergedRules() {
		if review == nil {
			after, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By}, d.Changes)
			if err != nil {
				*d = decision.Refusef(reason.Internal, "cannot review the merged rules: %v", err)
				return
			}
			review = &mergedRuleReview{after: after, ended: d.Mitigations, withdrawnFor: withdrawnFor, e: e}
		}
		review.reviewRule(holder.ID, r)
	}
	if review == nil {
		return
	}
	for _, m := range review.changed {
		d.Changes = append(slices.Clip(d.Changes), &policy.PutMitigation{Mitigation: m})
		if i := slices.Index(lifecycle.IDsOf(d.Mitigations), m.ID); i >= 0 {
			d.Mitigations[i] = m
		}
		if d.Plan != nil && !slices.Contains(d.Plan.Narrowed, m.ID) {
			d.Plan.Narrowed = append(slices.Clip(d.Plan.Narrowed), m.ID)
		}
	}
	if d.Verdict.Kind == record.Observed && withdrawnFor != "" && len(review.changed) > 0 {
		d.Verdict = record.Verdict{Kind: record.Ended, Reason: reason.Withdrawn.Textf("merged rules at providers no longer cover customer %s", withdrawnFor)}
	}
}

// mayAffectMergedRules reports whether the changes concern the inventory, the exceptions, the
// detection modes, a withdrawal or an offloaded mitigation.
func mayAffectMergedRules(s *policy.State, changes []policy.Change) bool {
	isOffloaded := func(id record.MitigationID) bool {
		m, ok := s.Mitigation(id)
		return ok && len(m.Offloads) > 0
	}
	return slices.ContainsFunc(changes, func(change policy.Change) bool {
		switch c := change.(type) {
		case *policy.PutDocument, *policy.DeleteDocument, *policy.PutException, *policy.PutDetectionMode:
			return true
		case *policy.PutMitigation:
			return isOffloaded(c.Mitigation.ID)
		case *policy.EndMitigation:
			return c.Cause == record.EndWithdrawn || isOffloaded(c.ID)
		}
		return false
	})
}

// mergedRuleReview holds the state of Decision.ReviewMergedRules.
type mergedRuleReview struct {
	after *policy.State        // the state with the decision's changes
	ended []*record.Mitigation // includes the mitigations that the decision withdraws
	// withdrawnFor is the customer for which the decision withdraws everything, if any.
	withdrawnFor inventory.CustomerID
	e            policy.Entry
	changed      []*record.Mitigation // unshared copies of the holders that the review changes
}

// mutableCopy returns an unshared copy of m that the review will store.
func (v *mergedRuleReview) mutableCopy(m *record.Mitigation) *record.Mitigation {
	if !slices.Contains(lifecycle.IDsOf(v.changed), m.ID) {
		v.changed = append(v.changed, new(*m))
	}
	return latestVersion(v.changed, m)
}

// reviewRule narrows a merged rule that the mitigation with the given ID held before the decision.
// If that mitigation has ended or is no longer offloaded, the victim with the longest hold takes
// the rule over. If there is no such victim, or nothing may be covered, the rule is suspended.
func (v *mergedRuleReview) reviewRule(id record.MitigationID, before *record.MergedRule) {
	holder, known := v.after.Mitigation(id)
	if !known {
		return
	}
	i := slices.IndexFunc(holder.Merged, func(r record.MergedRule) bool { return r.Upstream == before.Upstream && r.Match.Equal(before.Match) })
	if i < 0 {
		return // The decision has replaced the rule.
	}
	old := holder.Merged[i]
	r := old
	r.Excluded = v.excludedCustomers(&old)
	victims, _ := splitVictims(offloadableVictims(v.after, r.Upstream), r.Match)
	heir := nextMergedRuleHolder(victims, r.Upstream, id)
	if heir != nil {
		r = restrictMergedRule(v.after, r, victims, v.e.At)
		largestFirst := slices.SortedStableFunc(slices.Values(r.Destinations), func(a, b netip.Prefix) int { return cmp.Compare(a.Bits(), b.Bits()) })
		r = withDestinations(r, truncateToSafeguards(v.after.Safeguards(), largestFirst))
	}
	switch {
	case heir == nil || len(r.Destinations) == 0:
		old.Suspended = true
		old.Excluded = r.Excluded
		if holder.Announced() {
			putMergedRule(v.mutableCopy(holder), old, fmt.Sprintf("the merged rule %q is withdrawn from %s", r.Match.String(), r.Upstream), v.e)
		}
	case heir.ID != id:
		if holder.Announced() {
			removeMergedRule(v.mutableCopy(holder), &old)
		}
		putMergedRule(v.mutableCopy(heir), r, fmt.Sprintf("taken over from M%d: %s", id, &r), v.e)
	case !reflect.DeepEqual(r, old):
		putMergedRule(v.mutableCopy(holder), r, "after a change, "+r.String(), v.e)
	}
}

// excludedCustomers returns r.Excluded together with the covered customers for which the decision
// withdraws a mitigation of the same traffic, or withdraws everything.
func (v *mergedRuleReview) excludedCustomers(r *record.MergedRule) []inventory.CustomerID {
	excluded := slices.Clip(r.Excluded)
	for _, c := range r.Customers {
		withdrawn := func(m *record.Mitigation) bool { return m.Customer == c.Customer && wasWithdrawnForMatch(m, r.Match) }
		if c.Customer == v.withdrawnFor || slices.ContainsFunc(v.ended, withdrawn) {
			excluded = append(excluded, c.Customer)
		}
	}
	return excluded
}

// nextMergedRuleHolder returns the mitigation that should store the merged rule for the victims. That is the
// present holder if it is still offloaded to the upstream, and otherwise the offloaded victim whose
// hold ends last. It returns nil if no victim is offloaded.
func nextMergedRuleHolder(victims []victim, upstream string, holder record.MitigationID) *record.Mitigation {
	var best *record.Mitigation
	var bestHold record.Hold
	for _, v := range victims {
		o, offloaded := v.mitigation.OffloadTo(upstream)
		switch {
		case !offloaded || o.Lifted:
		case v.mitigation.ID == holder:
			return v.mitigation
		case o.Hold.Until.After(bestHold.Until):
			best = v.mitigation
			bestHold = o.Hold
		}
	}
	return best
}
