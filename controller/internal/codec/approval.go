package codec

import (
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// approvalKinds returns the kinds of pending approval, indexed by their numbers in raftv1.AskKind.
func approvalKinds() []record.AskKind {
	return []record.AskKind{"", record.AskStart, record.AskStep, record.AskRelax, record.AskExtend}
}

// pendingRequestKinds returns the kinds of pending request, indexed by their numbers in raftv1.OrderKind.
func pendingRequestKinds() []record.OrderKind {
	return []record.OrderKind{"", record.OrderWithdrawAll, record.OrderApply}
}

// pendingRequestStatuses returns the statuses of a pending request, indexed by their numbers in
// raftv1.OrderStatus.
func pendingRequestStatuses() []record.OrderStatus {
	return []record.OrderStatus{
		"", record.OrderPending, record.OrderApproved, record.OrderRejected, record.OrderLapsed, record.OrderBreakGlass,
	}
}

// packPendingApproval converts a pending approval to its protobuf form. It returns nil for the zero
// value.
func (c *codec) packPendingApproval(a record.PendingApproval) *raftv1.Ask {
	if a == (record.PendingApproval{}) {
		return nil
	}
	return &raftv1.Ask{
		Kind:     stringToEnum[raftv1.AskKind](c, a.Kind, approvalKinds(), "question"),
		Step:     int64(a.Step),
		Lifetime: packDuration(a.Lifetime),
		Why:      packOptionalReason(a.Why),
		By:       string(a.By),
		At:       packTime(a.At),
		Until:    packTime(a.Until),
	}
}

func (c *codec) unpackPendingApproval(a *raftv1.Ask) record.PendingApproval {
	return record.PendingApproval{
		Kind:     enumToString(c, a.GetKind(), approvalKinds(), "question"),
		Step:     convertInt[int](c, a.GetStep()),
		Lifetime: c.unpackDuration(a.GetLifetime()),
		Why:      unpackReason(a.GetWhy()),
		By:       record.Principal(a.GetBy()),
		At:       c.unpackTime(a.GetAt()),
		Until:    c.unpackTime(a.GetUntil()),
	}
}

func (c *codec) packPendingRequest(o record.PendingRequest) *raftv1.Order {
	return &raftv1.Order{
		Id:        uint64(o.ID),
		Kind:      stringToEnum[raftv1.OrderKind](c, o.Kind, pendingRequestKinds(), "order"),
		Customer:  string(o.Customer),
		UpTo:      uint64(o.UpTo),
		Documents: mapSlice(o.Documents, c.packDocument),
		Prune:     o.Prune,
		Effect: &raftv1.Effect{
			Ended: int64(o.Effect.Ended), Added: int64(o.Effect.Added), Changed: int64(o.Effect.Changed),
			Removed: int64(o.Effect.Removed), Removals: int64(o.Effect.Removals),
		},
		By:        string(o.By),
		Reason:    o.Reason,
		At:        packTime(o.At),
		Until:     packTime(o.Until),
		Why:       packOptionalReason(o.Why),
		Status:    stringToEnum[raftv1.OrderStatus](c, o.Status, pendingRequestStatuses(), "status of a pending request"),
		DecidedBy: string(o.DecidedBy),
		DecidedAt: packTime(o.DecidedAt),
		Note:      o.Note,
		Changed:   uint64(o.Changed),
		Deletes: mapSlice(o.Deletes, func(ref inventory.DocumentRef) *raftv1.DocumentRef {
			return &raftv1.DocumentRef{Kind: stringToEnum[raftv1.DocumentKind](c, ref.Kind, DocumentKinds(), "document kind"), Name: ref.Name}
		}),
	}
}

func (c *codec) unpackPendingRequest(o *raftv1.Order) record.PendingRequest {
	x := o.GetEffect()
	return record.PendingRequest{
		ID:        record.ApprovalID(o.GetId()),
		Kind:      enumToString(c, o.GetKind(), pendingRequestKinds(), "order"),
		Customer:  inventory.CustomerID(o.GetCustomer()),
		UpTo:      record.MitigationID(o.GetUpTo()),
		Documents: mapSlice(o.GetDocuments(), c.unpackDocument),
		Prune:     o.GetPrune(),
		Effect: record.RequestScope{
			Ended: convertInt[int](c, x.GetEnded()), Added: convertInt[int](c, x.GetAdded()), Changed: convertInt[int](c, x.GetChanged()),
			Removed: convertInt[int](c, x.GetRemoved()), Removals: convertInt[int](c, x.GetRemovals()),
		},
		By:        record.Principal(o.GetBy()),
		Reason:    o.GetReason(),
		At:        c.unpackTime(o.GetAt()),
		Until:     c.unpackTime(o.GetUntil()),
		Why:       unpackReason(o.GetWhy()),
		Status:    enumToString(c, o.GetStatus(), pendingRequestStatuses(), "status of a pending request"),
		DecidedBy: record.Principal(o.GetDecidedBy()),
		DecidedAt: c.unpackTime(o.GetDecidedAt()),
		Note:      o.GetNote(),
		Changed:   record.Index(o.GetChanged()),
		Deletes: mapSlice(o.GetDeletes(), func(ref *raftv1.DocumentRef) inventory.DocumentRef {
			return inventory.DocumentRef{Kind: enumToString(c, ref.GetKind(), DocumentKinds(), "document kind"), Name: ref.GetName()}
		}),
	}
}
