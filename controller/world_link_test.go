package controller

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
)

// addBlackholePolicyAndMoves adds a policy that blackholes the targets of some vectors, and records
// that every customer has moved away from its link addresses.
func (w *world) addBlackholePolicyAndMoves() {
	vectors := []attack.Vector{pick(w.r, attack.Vectors()...).Name, pick(w.r, attack.Vectors()...).Name, pick(w.r, attack.Vectors()...).Name}
	w.applyDocuments(&inventory.Policy{Name: "holes", Priority: 99, Vectors: vectors, Action: attack.Action{Kind: attack.RTBH}, Lifetime: w.lifetime()})
	for _, c := range w.model.customers() {
		w.move(c)
	}
}

// move submits a link plan that records which official prefix a customer now uses instead of its
// link address.
func (w *world) move(c *inventory.Customer) {
	plan := links.Plan{Customer: string(c.ID), Notes: "moves"}
	if len(c.Official) > 0 {
		plan.MovesTo = []netip.Prefix{narrower(w.r, pick(w.r, c.Official...), 0, 6)}
	}
	w.submit(operator, &decide.PlanLinksRequest{Plan: plan})
}

// checkMovedCustomersReachable checks that no policy blocks all traffic to a prefix that a customer
// has moved to, unless this was approved.
func (sc *scene) checkMovedCustomersReachable() error {
	for _, m := range sc.unchecked() {
		old := sc.before[m.ID]
		if m.Origin != record.FromPolicy || !m.TakesAll() || m.ApprovedBy != "" || old != nil && old.TakesAll() {
			continue
		}
		for _, at := range sc.oracle.moved[m.Customer] {
			if slices.ContainsFunc(m.Cut.Pieces, at.Overlaps) {
				return broken("customers that moved are not cut off", "M%d is a %s on %v, and customer %s sends from %s", m.ID, m.Action, m.Cut.Pieces, m.Customer, at)
			}
		}
	}
	return nil
}

// recordMove records the prefixes that a link plan moves a customer to.
func (k *oracle) recordMove(r *decide.PlanLinksRequest) {
	k.moved[inventory.CustomerID(r.Plan.Customer)] = r.Plan.MovesTo
}
