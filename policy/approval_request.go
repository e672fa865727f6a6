package policy

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// ApprovalID numbers the orders that await a second person, from 1. Its text form is "A1".
type ApprovalID uint64

// OrderKind says what a PendingRequest is.
type OrderKind string

// The kinds of PendingRequest.
const (
	OrderWithdrawAll OrderKind = "withdraw-all"
	OrderApply       OrderKind = "apply"
)

// OrderStatus says what became of a PendingRequest.
type OrderStatus string

// The states of a PendingRequest.
const (
	OrderPending    OrderStatus = "pending"
	OrderApproved   OrderStatus = "approved"
	OrderRejected   OrderStatus = "rejected"
	OrderLapsed     OrderStatus = "lapsed"      // nobody answered in time, or nothing is left to do
	OrderBreakGlass OrderStatus = "break-glass" // done without waiting for a second person
)

// PendingRequest is a withdrawal of many mitigations, or an apply, that awaits approval or did. It is judged when it is
// made and again when it is approved; it never does more than was asked.
type PendingRequest struct {
	ID   ApprovalID
	Kind OrderKind
	// Customer is whose mitigations are withdrawn, empty for all; UpTo is the last one that there was when it was asked.
	Customer inventory.CustomerID
	UpTo     MitigationID
	// Documents and Prune are those of an apply, kept until it is decided.
	Documents []inventory.Document
	Prune     bool
	Effect    RequestScope
	By        Principal
	Reason    string
	At, Until time.Time // Until: when it lapses
	Why       reason.Reason
	Status    OrderStatus
	DecidedBy Principal // empty while it is pending
	DecidedAt time.Time
	Note      string
	Changed   Index // of the last entry that changed it; State.Apply sets it
	// Deletes are those of an apply, as Documents.
	Deletes []inventory.DocumentRef `level:"3"`
}

// RequestScope is what a PendingRequest would change, in numbers. Approved, it may do less and not more.
type RequestScope struct {
	Ended                   int // mitigations
	Added, Changed, Removed int // documents
	Removals                int // links, and prefixes of blocks: what the brake asks for
}

// The bounds of orders that are kept. Those that are decided go, the longest decided first.
const (
	MaxOpenOrders   = 16
	MaxClosedOrders = 256
)

// PutOrder adds or replaces a PendingRequest.
type PutOrder struct{ Order PendingRequest }

func (*PutOrder) isChange() {}
func (*PutOrder) isRecord() {}

func (c *PutOrder) auditObject() string { return fmt.Sprintf("Approval/A%d", c.Order.ID) }

// What says what the order would do, in a few words.
func (o *PendingRequest) What() string {
	if o.Kind == OrderWithdrawAll {
		whose := ""
		if o.Customer != "" {
			whose = fmt.Sprintf(" of customer %s", o.Customer)
		}
		return fmt.Sprintf("withdraw %s%s, up to M%d", format.Plural(o.Effect.Ended, "mitigation"), whose, o.UpTo)
	}
	return fmt.Sprintf("apply: %s added, %d changed, %d removed; %s of links and blocks; %s would end", format.Plural(o.Effect.Added, "document"),
		o.Effect.Changed, o.Effect.Removed, format.Plural(o.Effect.Removals, "removal"), format.Plural(o.Effect.Ended, "mitigation"))
}

// NothingToWithdraw reports whether every mitigation that a withdrawal was about is over.
func (o *PendingRequest) NothingToWithdraw(s *State) bool {
	active, pending := s.Active(), s.Pending()
	if o.Customer != "" {
		active, pending = s.ActiveOf(o.Customer), s.PendingOf(o.Customer)
	}
	for _, list := range [...]iter.Seq[*Mitigation]{active, pending} {
		for m := range list {
			if m.ID <= o.UpTo {
				return false
			}
			break // they come by id
		}
	}
	return true
}

// mootWithdrawal reports whether a withdrawal awaits a second person that has nothing left to end. Of an apply that is found
// out when documents change.
func (s *State) mootWithdrawal() bool {
	for o := range s.OpenOrders() {
		if o.Kind == OrderWithdrawAll && o.NothingToWithdraw(s) {
			return true
		}
	}
	return false
}

// putOrder adds or replaces an order.
func (s *State) putOrder(o *PendingRequest) error {
	if o.ID == 0 || o.ID == math.MaxUint64 || o.Status == "" {
		return fmt.Errorf("cannot put order %d with status %q: %w", o.ID, o.Status, ErrBadChange)
	}
	k := table.NumberKey(uint64(o.ID))
	if old, ok := s.orders.Get(k); ok {
		s.removeOrder(old)
	}
	s.orders.Set(k, o)
	if o.Status == OrderPending {
		s.openOrders.Set(append(table.AppendTime(nil, o.Until), k...), o)
	} else {
		s.closedOrders.Set(o.closedKey(), o)
	}
	s.nextOrder = max(s.nextOrder, o.ID+1)
	return nil
}

func (o *PendingRequest) closedKey() []byte {
	return binary.BigEndian.AppendUint64(table.NumberKey(uint64(o.Changed)), uint64(o.ID))
}

func (s *State) removeOrder(o *PendingRequest) {
	k := table.NumberKey(uint64(o.ID))
	s.orders.Remove(k)
	s.openOrders.Remove(append(table.AppendTime(nil, o.Until), k...))
	s.closedOrders.Remove(o.closedKey())
}

// pruneOrders forgets the longest decided orders beyond the bound.
func (s *State) pruneOrders() {
	for s.closedOrders.N > MaxClosedOrders {
		_, o, _ := s.closedOrders.Min()
		s.removeOrder(o)
	}
}

// Order returns an order by id.
func (s *State) Order(id ApprovalID) (*PendingRequest, bool) {
	return s.orders.Get(table.NumberKey(uint64(id)))
}

// Orders yields the orders that are remembered, by id.
func (s *State) Orders() iter.Seq[*PendingRequest] { return s.orders.Values() }

// OpenOrders yields the orders that await a second person, the first to lapse first.
func (s *State) OpenOrders() iter.Seq[*PendingRequest] { return s.openOrders.Values() }

// OpenOrderCount returns their number.
func (s *State) OpenOrderCount() int { return s.openOrders.N }

// NextApprovalID returns the id that the next request gets that awaits approval. Ids are never used again.
func (s *State) NextApprovalID() ApprovalID { return s.nextOrder }
