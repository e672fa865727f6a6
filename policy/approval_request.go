package policy

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// ApprovalID identifies a PendingRequest. IDs start at 1, and their text form is "A1".
type ApprovalID uint64

// OrderKind is the type of operation that a PendingRequest performs.
type OrderKind string

// The kinds of PendingRequest.
const (
	OrderWithdrawAll OrderKind = "withdraw-all"
	OrderApply       OrderKind = "apply"
)

// OrderStatus is the approval status of a PendingRequest.
type OrderStatus string

// The states of a PendingRequest.
const (
	OrderPending    OrderStatus = "pending"
	OrderApproved   OrderStatus = "approved"
	OrderRejected   OrderStatus = "rejected"
	OrderLapsed     OrderStatus = "lapsed"      // timed out, or nothing left to do
	OrderBreakGlass OrderStatus = "break-glass" // executed without approval
)

// PendingRequest is a request that requires approval: either a bulk withdrawal of mitigations or an
// apply of configuration documents. It is evaluated when it is submitted and again when it is
// approved, and it never does more than was originally requested. The last MaxClosedOrders decided
// requests are kept.
type PendingRequest struct {
	ID   ApprovalID
	Kind OrderKind
	// Customer restricts a withdrawal to the mitigations of one customer, and is empty for all
	// customers. UpTo is the highest mitigation ID at the time of the request.
	Customer inventory.CustomerID
	UpTo     MitigationID
	// Documents and Prune are the arguments of an apply request. They are kept until the request is
	// decided.
	Documents []inventory.Document
	Prune     bool
	Effect    RequestScope
	By        Principal
	Reason    string
	At, Until time.Time // submission and expiry times
	Why       reason.Reason
	Status    OrderStatus
	DecidedBy Principal // empty while the request is pending
	DecidedAt time.Time
	Note      string
	// Changed is the index of the last entry that changed the request. State.Apply sets it.
	Changed Index
	// Deletes lists the documents that an apply request deletes. Like the field Documents, it is
	// kept until the request is decided.
	Deletes []inventory.DocumentRef `level:"3"`
}

// RequestScope counts the changes that a PendingRequest would make. On approval, the request may
// change less than this, but not more.
type RequestScope struct {
	Ended                   int // number of mitigations
	Added, Changed, Removed int // numbers of documents
	// Removals is the number of links and protected-block prefixes that are removed, as counted by
	// the safeguard against mass removals.
	Removals int
}

// These constants limit the numbers of stored approval requests that are open and that are decided.
// Decided requests are removed in the order in which they were decided.
const (
	MaxOpenOrders   = 16
	MaxClosedOrders = 256
)

// PutOrder adds or replaces a PendingRequest.
type PutOrder struct{ Order PendingRequest }

func (*PutOrder) isChange() {}
func (*PutOrder) isRecord() {}

func (c *PutOrder) auditObject() string { return fmt.Sprintf("Approval/A%d", c.Order.ID) }

// What returns a short description of the changes that the request would make.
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

// NothingToWithdraw reports whether all mitigations that the withdrawal request covers have ended.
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
			break // The list is in ID order, so the remaining IDs are higher still.
		}
	}
	return true
}

// hasObsoleteWithdrawal reports whether a withdrawal awaits approval although all its mitigations
// have ended. Obsolete apply requests are detected when documents change.
func (s *State) hasObsoleteWithdrawal() bool {
	for o := range s.OpenOrders() {
		if o.Kind == OrderWithdrawAll && o.NothingToWithdraw(s) {
			return true
		}
	}
	return false
}

// putRequest adds or replaces a PendingRequest and updates its indexes.
func (s *State) putRequest(o *PendingRequest) error {
	if o.ID == 0 || o.ID == math.MaxUint64 || o.Status == "" {
		return fmt.Errorf("cannot store approval request %d with status %q: %w", o.ID, o.Status, ErrBadChange)
	}
	k := table.NumberKey(uint64(o.ID))
	if old, ok := s.requests.Get(k); ok {
		s.removeRequest(old)
	}
	s.requests.Set(k, o)
	if o.Status == OrderPending {
		s.openRequests.Set(append(table.AppendTime(nil, o.Until), k...), o)
	} else {
		s.closedRequests.Set(o.closedKey(), o)
	}
	s.nextApprovalID = max(s.nextApprovalID, o.ID+1)
	return nil
}

// closedKey returns the key of o in State.closedRequests.
func (o *PendingRequest) closedKey() []byte {
	return binary.BigEndian.AppendUint64(table.NumberKey(uint64(o.Changed)), uint64(o.ID))
}

func (s *State) removeRequest(o *PendingRequest) {
	k := table.NumberKey(uint64(o.ID))
	s.requests.Remove(k)
	s.openRequests.Remove(append(table.AppendTime(nil, o.Until), k...))
	s.closedRequests.Remove(o.closedKey())
}

// pruneRequests removes the earliest decided requests until at most MaxClosedOrders remain.
func (s *State) pruneRequests() {
	for s.closedRequests.N > MaxClosedOrders {
		_, o, _ := s.closedRequests.Min()
		s.removeRequest(o)
	}
}

// Order returns the PendingRequest with the given ID.
func (s *State) Order(id ApprovalID) (*PendingRequest, bool) {
	return s.requests.Get(table.NumberKey(uint64(id)))
}

// Orders yields the stored PendingRequests, both open and decided, in ID order.
func (s *State) Orders() iter.Seq[*PendingRequest] { return s.requests.Values() }

// OpenOrders yields the requests that await approval, in order of expiry.
func (s *State) OpenOrders() iter.Seq[*PendingRequest] { return s.openRequests.Values() }

// OpenOrderCount returns the number of PendingRequests that await approval.
func (s *State) OpenOrderCount() int { return s.openRequests.N }

// NextApprovalID returns the ID for the next PendingRequest. IDs are never reused.
func (s *State) NextApprovalID() ApprovalID { return s.nextApprovalID }
