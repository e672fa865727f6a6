package controller

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
)

// giveUp has a policy that blackholes what some attacks aim at, and customers that moved from the addresses of their links.
func (w *world) giveUp() {
	vectors := []attack.Vector{pick(w.r, attack.Vectors()...).Name, pick(w.r, attack.Vectors()...).Name, pick(w.r, attack.Vectors()...).Name}
	w.adopt(&inventory.Policy{Name: "holes", Priority: 99, Vectors: vectors, Action: attack.Action{Kind: attack.RTBH}, Lifetime: w.lifetime()})
	for _, c := range w.land.customers() {
		w.move(c)
	}
}

// move has an operator record where a customer sends from since it left the address of its link.
func (w *world) move(c *inventory.Customer) {
	plan := links.Plan{Customer: string(c.ID), Notes: "moves"}
	if len(c.Official) > 0 {
		plan.MovesTo = []netip.Prefix{narrower(w.r, pick(w.r, c.Official...), 0, 6)}
	}
	w.ask(operator, &decide.PlanLinksRequest{Plan: plan})
}

// reachable: no policy begins by itself to discard everything to where a customer moved.
func (sc *scene) reachable() error {
	for _, m := range sc.fresh() {
		old := sc.before[m.ID]
		if m.Origin != policy.FromPolicy || !m.TakesAll() || m.ApprovedBy != "" || old != nil && old.TakesAll() {
			continue
		}
		for _, at := range sc.book.moved[m.Customer] {
			if slices.ContainsFunc(m.Cut.Pieces, at.Overlaps) {
				return broken("customers that moved are not cut off", "M%d is a %s on %v, and customer %s sends from %s", m.ID, m.Action, m.Cut.Pieces, m.Customer, at)
			}
		}
	}
	return nil
}

// moves takes note of a plan.
func (k *book) moves(r *decide.PlanLinksRequest) {
	k.moved[inventory.CustomerID(r.Plan.Customer)] = r.Plan.MovesTo
}
