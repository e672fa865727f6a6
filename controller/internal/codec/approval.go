package codec

import (
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// askKinds returns the kinds of pending approval, indexed by their numbers in raftv1.AskKind.
func askKinds() []policy.AskKind {
	return []policy.AskKind{"", policy.AskStart, policy.AskStep, policy.AskRelax, policy.AskExtend}
}

// orderKinds returns the kinds of pending request, indexed by their numbers in raftv1.OrderKind.
func orderKinds() []policy.OrderKind {
	return []policy.OrderKind{"", policy.OrderWithdrawAll, policy.OrderApply}
}

// orderStates returns the statuses of a pending request, indexed by their numbers in
// raftv1.OrderStatus.
func orderStates() []policy.OrderStatus {
	return []policy.OrderStatus{
		"", policy.OrderPending, policy.OrderApproved, policy.OrderRejected, policy.OrderLapsed, policy.OrderBreakGlass,
	}
}

// packPendingApproval converts a pending approval to its protobuf form. It returns nil for the zero
// value.
func (c *codec) packAsk(a policy.PendingApproval) *raftv1.Ask {
	if a == (policy.PendingApproval{}) {
		return nil
	}
	return &raftv1.Ask{
		Kind:     wordToEnum[raftv1.AskKind](c, a.Kind, askKinds(), "question"),
		Step:     int64(a.Step),
		Lifetime: span(a.Lifetime),
		Why:      packReasonOf(a.Why),
		By:       string(a.By),
		At:       stamp(a.At),
		Until:    stamp(a.Until),
	}
}

func (c *codec) ask(a *raftv1.Ask) policy.PendingApproval {
	return policy.PendingApproval{
		Kind:     enumToWord(c, a.GetKind(), askKinds(), "question"),
		Step:     number[int](c, a.GetStep()),
		Lifetime: c.duration(a.GetLifetime()),
		Why:      toReason(a.GetWhy()),
		By:       policy.Principal(a.GetBy()),
		At:       c.time(a.GetAt()),
		Until:    c.time(a.GetUntil()),
	}
}

func (c *codec) packOrder(o policy.PendingRequest) *raftv1.Order {
	return &raftv1.Order{
		Id:        uint64(o.ID),
		Kind:      wordToEnum[raftv1.OrderKind](c, o.Kind, orderKinds(), "order"),
		Customer:  string(o.Customer),
		UpTo:      uint64(o.UpTo),
		Documents: list(o.Documents, c.packDocument),
		Prune:     o.Prune,
		Effect: &raftv1.Effect{
			Ended: int64(o.Effect.Ended), Added: int64(o.Effect.Added), Changed: int64(o.Effect.Changed),
			Removed: int64(o.Effect.Removed), Removals: int64(o.Effect.Removals),
		},
		By:        string(o.By),
		Reason:    o.Reason,
		At:        stamp(o.At),
		Until:     stamp(o.Until),
		Why:       packReasonOf(o.Why),
		Status:    wordToEnum[raftv1.OrderStatus](c, o.Status, orderStates(), "status of an order"),
		DecidedBy: string(o.DecidedBy),
		DecidedAt: stamp(o.DecidedAt),
		Note:      o.Note,
		Changed:   uint64(o.Changed),
		Deletes: list(o.Deletes, func(ref inventory.DocumentRef) *raftv1.DocumentRef {
			return &raftv1.DocumentRef{Kind: wordToEnum[raftv1.DocumentKind](c, ref.Kind, DocumentKinds(), "document kind"), Name: ref.Name}
		}),
	}
}

func (c *codec) order(o *raftv1.Order) policy.PendingRequest {
	x := o.GetEffect()
	return policy.PendingRequest{
		ID:        policy.ApprovalID(o.GetId()),
		Kind:      enumToWord(c, o.GetKind(), orderKinds(), "order"),
		Customer:  inventory.CustomerID(o.GetCustomer()),
		UpTo:      policy.MitigationID(o.GetUpTo()),
		Documents: list(o.GetDocuments(), c.document),
		Prune:     o.GetPrune(),
		Effect: policy.RequestScope{
			Ended: number[int](c, x.GetEnded()), Added: number[int](c, x.GetAdded()), Changed: number[int](c, x.GetChanged()),
			Removed: number[int](c, x.GetRemoved()), Removals: number[int](c, x.GetRemovals()),
		},
		By:        policy.Principal(o.GetBy()),
		Reason:    o.GetReason(),
		At:        c.time(o.GetAt()),
		Until:     c.time(o.GetUntil()),
		Why:       toReason(o.GetWhy()),
		Status:    enumToWord(c, o.GetStatus(), orderStates(), "status of an order"),
		DecidedBy: policy.Principal(o.GetDecidedBy()),
		DecidedAt: c.time(o.GetDecidedAt()),
		Note:      o.GetNote(),
		Changed:   policy.Index(o.GetChanged()),
		Deletes: list(o.GetDeletes(), func(ref *raftv1.DocumentRef) inventory.DocumentRef {
			return inventory.DocumentRef{Kind: enumToWord(c, ref.GetKind(), DocumentKinds(), "document kind"), Name: ref.GetName()}
		}),
	}
}
