package record

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/table"
)

// AskKind identifies the operation on a mitigation that awaits approval.
type AskKind string

// The kinds of PendingApproval.
const (
	AskStart  AskKind = "start"  // the mitigation is Pending
	AskStep   AskKind = "step"   // the next escalation step
	AskRelax  AskKind = "relax"  // de-escalation by one step, in phase Ending
	AskExtend AskKind = "extend" // a longer lifetime
)

// PendingApproval describes one operation on a mitigation that awaits approval. No part of the
// operation is applied until it is approved.
type PendingApproval struct {
	Kind AskKind // empty if nothing awaits approval
	// Step is the index of the requested step in Mitigation.Ladder. It applies to AskStep and
	// AskRelax.
	Step int
	// Lifetime is the requested lifetime, counted from the approval. It is set for AskExtend, and
	// for a change that specifies a lifetime.
	Lifetime time.Duration
	Why      reason.Reason
	By       Principal // the requester
	At       time.Time
	Until    time.Time // expiry time of the request
}

// DescribeApproval returns a short description of the operation on m that the approval request a
// asks for.
func (m *Mitigation) DescribeApproval(a PendingApproval) string {
	switch a.Kind {
	case AskStart:
		return fmt.Sprintf("the start with %s", format.Plural(len(m.Rules), m.Action.RouteWord()))
	case AskStep, AskRelax:
		if a.Step >= 0 && a.Step < len(m.Ladder) {
			return fmt.Sprintf("step %d of %d, %s", a.Step+1, len(m.Ladder), m.Ladder[a.Step].Action)
		}
	case AskExtend:
		return fmt.Sprintf("a lifetime of %s from the approval on", reason.Span(a.Lifetime))
	}
	return "nothing"
}

// Asked returns a short description of the operation on m that awaits approval.
func (m *Mitigation) Asked() string { return m.DescribeApproval(m.Awaits) }

// CapByBreakGlass returns t, or m.BreakGlassUntil if that is set and earlier than t.
func (m *Mitigation) CapByBreakGlass(t time.Time) time.Time {
	if !m.BreakGlassUntil.IsZero() && t.After(m.BreakGlassUntil) {
		return m.BreakGlassUntil
	}
	return t
}

// BreakGlass reports whether a required approval was bypassed for m.
func (m *Mitigation) BreakGlass() bool { return !m.BreakGlassUntil.IsZero() }

// NeverAnnounced reports whether m has never been announced, because its start awaits approval or
// because it ended without that approval.
func (m *Mitigation) NeverAnnounced() bool {
	return m.Phase == Pending || m.Phase == Over && m.Awaits.Kind == AskStart
}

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

// ClosedKey returns the key of o in State.closedRequests.
func (o *PendingRequest) ClosedKey() []byte {
	return binary.BigEndian.AppendUint64(table.NumberKey(uint64(o.Changed)), uint64(o.ID))
}
