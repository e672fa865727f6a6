package policy

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Links yields the links of a customer in inventory order. If customer is empty, it yields the
// links of all customers.
func (s *State) Links(customer inventory.CustomerID) iter.Seq[*record.Link] {
	return func(yield func(*record.Link) bool) {
		if customer != "" {
			if c, ok := s.Customer(customer); ok {
				s.yieldCustomerLinks(c, yield)
			}
			return
		}
		for c := range s.Customers() {
			if !s.yieldCustomerLinks(c, yield) {
				return
			}
		}
	}
}

// Link returns the link that contains p. For a link that is in the ledger but no longer in the
// inventory, Customer and Document point to empty values.
func (s *State) Link(p netip.Prefix) (*record.Link, bool) {
	p, ok := space.Canonical(p)
	if !ok {
		return nil, false
	}
	for _, ex := range s.ProtectedOverlapping(p) {
		if ex.Kind != space.ExemptLink || !space.Inside(p, ex.Prefix) {
			continue
		}
		for l := range s.Links(inventory.CustomerID(ex.Name)) {
			if l.Prefix == ex.Prefix {
				return l, true
			}
		}
	}
	r, ok := s.ledger.Around(p)
	if !ok {
		return nil, false
	}
	f := s.ledger.Find(r)
	return &record.Link{Customer: &inventory.Customer{}, Document: &inventory.Link{}, Prefix: r.Prefix, Record: r, Finding: f, Plan: &links.Plan{}, Stage: f.Stage, Since: f.Since}, true
}

// yieldCustomerLinks yields the links of c with their current stages. It returns false if yield
// stopped the iteration.
func (s *State) yieldCustomerLinks(c *inventory.Customer, yield func(*record.Link) bool) bool {
	plan, today := s.LinkPlan(c.ID), links.DayOf(s.at)
	for i := range c.Links {
		l := &record.Link{Customer: c, Document: &c.Links[i], Plan: plan}
		var ok bool
		if l.Prefix, ok = space.Canonical(l.Document.Prefix); !ok {
			continue
		}
		l.Finding.Stage = links.StageUnknown
		if l.Record, ok = s.ledger.Record(l.Prefix); ok {
			l.Finding = s.ledger.Find(l.Record)
		}
		l.Stage, l.Since = l.Finding.Stage, l.Finding.Since
		l.Block = s.linkBlockOf(l.Prefix)
		if b, ok := s.FilteredUpstream(l.Prefix); ok {
			l.Stage, l.Since = links.StageFiltered, links.DayOf(b.Filtered.At)
		} else if l.Stage == links.StageSending && plan.Deadline >= today {
			l.Stage = links.StageAgreed
		}
		if !yield(l) {
			return false
		}
	}
	return true
}

// linkBlockOf returns the name of the most specific link block that contains p, or "" if there is
// none. It ignores the block named in the link's document, because a block's filter is built from
// the block's prefixes.
func (s *State) linkBlockOf(p netip.Prefix) string {
	for _, ex := range slices.Backward(s.ProtectedOverlapping(p)) {
		// Visit the most specific prefix first.
		if ex.Kind != space.ExemptBlock || !space.Inside(p, ex.Prefix) {
			continue
		}
		if b, ok := s.Block(ex.Name); ok && b.Kind == inventory.BlockLinks {
			return ex.Name
		}
	}
	return ""
}

// LinkPlan returns the renumbering plan agreed with a customer, or an empty plan if there is none.
func (s *State) LinkPlan(id inventory.CustomerID) *links.Plan {
	if p, ok := s.linkPlans.Get([]byte(id)); ok {
		return p
	}
	return &links.Plan{Customer: string(id)}
}

// LinkBlock returns the data that operators have recorded for a block of link addresses. If there
// is none, only the Name of the result is set.
func (s *State) LinkBlock(name string) *links.Block {
	if b, ok := s.linkBlocks.Get([]byte(name)); ok {
		return b
	}
	return &links.Block{Name: name}
}

// LinkBlocks yields the data that operators have recorded for blocks of link addresses, by name.
func (s *State) LinkBlocks() iter.Seq[*links.Block] { return s.linkBlocks.Values() }

// Ledger returns the link ledger. The caller must not modify it.
func (s *State) Ledger() *links.Ledger { return &s.ledger }

// FilteredUpstream returns a link block whose edge filter discards all traffic to p. It returns
// false if there is no such block.
func (s *State) FilteredUpstream(p netip.Prefix) (*links.Block, bool) {
	for b := range s.linkBlocks.Values() {
		if b.Filter == links.Denying && slices.ContainsFunc(b.Prefixes, func(at netip.Prefix) bool { return space.Inside(p, at) }) {
			return b, true
		}
	}
	return nil, false
}
