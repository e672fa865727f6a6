package policy

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// NoteLinkDay applies the result of one day's link usage report to the link ledger, which records
// when customers sent traffic from their link addresses.
type NoteLinkDay struct {
	Change links.Change `level:"3"`
}

func (c *NoteLinkDay) applyTo(s *State, _ Entry) error {
	if c.Change.Day <= 0 {
		return fmt.Errorf("cannot record link usage without a day: %w", ErrBadChange)
	}
	s.ledger.Apply(&c.Change)
	return nil
}

func (c *NoteLinkDay) auditObject() string { return "LinkDay/" + c.Change.Day.String() }

// PutLinks restores a part of the link ledger (links.Ledger) from a snapshot.
type PutLinks struct {
	Judged  []links.Span   `level:"3"`
	Records []links.Record `level:"3"`
	Note    string         `level:"3"`
	Strays  []links.Stray  `level:"3"`
}

func (c *PutLinks) applyTo(s *State, _ Entry) error {
	s.ledger.Own()
	s.ledger.Restore(c.Judged, c.Note, c.Strays, c.Records)
	return nil
}

func (c *PutLinks) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

// PutLinkPlan stores the renumbering plan of a customer. An empty plan removes the stored one.
type PutLinkPlan struct {
	Plan links.Plan `level:"3"`
}

// PutLinkBlock stores the renumbering deadline and the edge filter status of a block of link
// addresses.
type PutLinkBlock struct {
	Block links.Block `level:"3"`
}

func (c *PutLinkPlan) applyTo(s *State, _ Entry) error {
	if c.Plan.Customer == "" {
		return fmt.Errorf("cannot store a renumbering plan without a customer: %w", ErrBadChange)
	}
	s.putLinkPlan(c.Plan)
	return nil
}

func (c *PutLinkPlan) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutLinkPlan) auditObject() string { return "LinkPlan/" + c.Plan.Customer }

func (c *PutLinkBlock) applyTo(s *State, _ Entry) error {
	if c.Block.Name == "" {
		return fmt.Errorf("cannot store a link block without a name: %w", ErrBadChange)
	}
	b := c.Block
	s.linkBlocks.Set([]byte(b.Name), &b)
	return nil
}

func (c *PutLinkBlock) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutLinkBlock) auditObject() string { return "LinkBlock/" + c.Block.Name }

func (s *State) putLinkPlan(p links.Plan) {
	if p.Empty() {
		s.linkPlans.Remove([]byte(p.Customer))
		return
	}
	s.linkPlans.Set([]byte(p.Customer), &p)
}

// MovedPrefixes returns the parts of ps to which a customer has moved, or plans to move, from its
// link addresses. The result is a minimal list of CIDRs.
func (s *State) MovedPrefixes(id inventory.CustomerID, ps []netip.Prefix) []netip.Prefix {
	return space.Intersect(space.Fewest(ps), space.Fewest(s.LinkPlan(id).MovesTo))
}

// ledgerRecords yields the snapshot records of the link ledger.
func (s *State) ledgerRecords(yield func(Record) bool) {
	next := &PutLinks{Judged: s.ledger.Judged(), Note: s.ledger.Note(), Strays: s.ledger.Strays()}
	for r := range s.ledger.Records() {
		if len(next.Records) == record.LinksPerRecord {
			if !yield(next) {
				return
			}
			next = &PutLinks{}
		}
		next.Records = append(next.Records, *r)
	}
	if len(next.Judged) > 0 || len(next.Records) > 0 {
		yield(next)
	}
}

// ledgerRecordCount returns the number of records that ledgerRecords yields.
func (s *State) ledgerRecordCount() int {
	n := (s.ledger.Len() + record.LinksPerRecord - 1) / record.LinksPerRecord
	if n == 0 && len(s.ledger.Judged()) > 0 {
		n = 1
	}
	return n
}
