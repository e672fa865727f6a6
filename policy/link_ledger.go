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

func (*NoteLinkDay) isChange()             {}
func (c *NoteLinkDay) auditObject() string { return "LinkDay/" + c.Change.Day.String() }

// PutLinks restores a part of the link ledger (links.Ledger) from a snapshot.
type PutLinks struct {
	Judged  []links.Span   `level:"3"`
	Records []links.Record `level:"3"`
	Note    string         `level:"3"`
	Strays  []links.Stray  `level:"3"`
}

func (*PutLinks) isChange() {}
func (*PutLinks) isRecord() {}

// applyLinkChange applies a change to the link ledger, or to the renumbering plans, link blocks and
// customer emails that are stored with it.
func (s *State) applyLinkChange(c Change) error {
	switch c := c.(type) {
	case *NoteLinkDay:
		if c == nil || c.Change.Day <= 0 {
			return fmt.Errorf("cannot record link usage without a day: %w", ErrBadChange)
		}
		s.ledger.Apply(&c.Change)
		return nil
	case *PutLinks:
		if c == nil {
			return fmt.Errorf("cannot store link records: %w", ErrBadChange)
		}
		s.ledger.Own()
		s.ledger.Restore(c.Judged, c.Note, c.Strays, c.Records)
		return nil
	case *PutLinkPlan:
		if c == nil || c.Plan.Customer == "" {
			return fmt.Errorf("cannot store a renumbering plan without a customer: %w", ErrBadChange)
		}
		s.putLinkPlan(c.Plan)
		return nil
	case *PutLinkBlock:
		if c == nil || c.Block.Name == "" {
			return fmt.Errorf("cannot store a link block without a name: %w", ErrBadChange)
		}
		b := c.Block
		s.linkBlocks.Set([]byte(b.Name), &b)
		return nil
	case *PutLetter:
		if c == nil || c.Letter.Customer == "" {
			return fmt.Errorf("cannot store an email without a customer: %w", ErrBadChange)
		}
		l := c.Letter
		s.putLetter(&l)
		return nil
	}
	return fmt.Errorf("change of type %T: %w", c, ErrUnknownChange)
}

// yieldLinkRecords yields the snapshot records of the link ledger, renumbering plans, link blocks
// and customer emails. It returns false if yield stopped the iteration.
func (s *State) yieldLinkRecords(yield func(Record) bool) bool {
	next := &PutLinks{Judged: s.ledger.Judged(), Note: s.ledger.Note(), Strays: s.ledger.Strays()}
	for r := range s.ledger.Records() {
		if len(next.Records) == record.LinksPerRecord {
			if !yield(next) {
				return false
			}
			next = &PutLinks{}
		}
		next.Records = append(next.Records, *r)
	}
	if (len(next.Judged) > 0 || len(next.Records) > 0) && !yield(next) {
		return false
	}
	for p := range s.linkPlans.Values() {
		if !yield(&PutLinkPlan{*p}) {
			return false
		}
	}
	for b := range s.linkBlocks.Values() {
		if !yield(&PutLinkBlock{*b}) {
			return false
		}
	}
	for l := range s.letters.Values() {
		if !yield(&PutLetter{*l}) {
			return false
		}
	}
	return true
}

// linkRecordCount returns the number of records that yieldLinkRecords yields.
func (s *State) linkRecordCount() int {
	n := (s.ledger.Len() + record.LinksPerRecord - 1) / record.LinksPerRecord
	if n == 0 && len(s.ledger.Judged()) > 0 {
		n = 1
	}
	return n + s.linkPlans.N + s.linkBlocks.N + s.letters.N
}

// PutLinkPlan stores the renumbering plan of a customer. An empty plan removes the stored one.
type PutLinkPlan struct {
	Plan links.Plan `level:"3"`
}

// PutLinkBlock stores the renumbering deadline and the edge filter status of a block of link
// addresses.
type PutLinkBlock struct {
	Block links.Block `level:"3"`
}

func (*PutLinkPlan) isChange()              {}
func (*PutLinkPlan) isRecord()              {}
func (c *PutLinkPlan) auditObject() string  { return "LinkPlan/" + c.Plan.Customer }
func (*PutLinkBlock) isChange()             {}
func (*PutLinkBlock) isRecord()             {}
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
