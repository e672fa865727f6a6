package policy

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// Pending yields the mitigations whose start awaits approval, in ID order.
func (s *State) Pending() iter.Seq[*record.Mitigation] { return unwrapMitigations(s.pending.Values()) }

// PendingOf yields the mitigations of a customer whose start awaits approval, in ID order.
func (s *State) PendingOf(c inventory.CustomerID) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for m := range s.Pending() {
			if m.Customer == c && !yield(m) {
				return
			}
		}
	}
}

// PendingCount returns the number of mitigations whose start awaits approval.
func (s *State) PendingCount() int { return s.pending.N }

// AwaitingCount returns the number of operations that await approval: starts, escalations,
// de-escalations and extensions of mitigations, and open PendingRequests.
func (s *State) AwaitingCount() int { return s.awaiting.N + s.openRequests.N }

// Awaiting yields the mitigations that have an operation awaiting approval, in ID order.
func (s *State) Awaiting() iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.awaiting.Values())
}

// Unapproved yields the mitigations that bypassed a required approval and have not ended, in ID
// order.
func (s *State) Unapproved() iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.unapproved.Values())
}

// UnapprovedCount returns the number of mitigations that bypassed a required approval and have not
// ended.
func (s *State) UnapprovedCount() int { return s.unapproved.N }

// updateSecondaryIndexes adds a mitigation that has not ended to the indexes that apply to it, or
// removes it from them if the argument add is false. The indexes cover pending and bypassed
// approvals, partial enforcement, diversions to scrubbers, offloads to providers and canary trials.
func (s *State) updateSecondaryIndexes(h *keyedMitigation, add bool) {
	id := table.NumberKey(uint64(h.ID))
	mark := func(t *table.Table[*keyedMitigation], yes bool) {
		switch {
		case yes && add:
			t.Set(id, h)
		case yes:
			t.Remove(id)
		}
	}
	mark(&s.awaiting, h.Awaits.Kind != "")
	mark(&s.unapproved, h.BreakGlass())
	mark(&s.partlyEnforced, h.Announced() && slices.ContainsFunc(h.Overlaps, record.Overlap.IsShortfall))
	mark(&s.diversions, h.Announced() && h.Diversion.Scrubber != "")
	mark(&s.offloaded, h.Announced() && len(h.Offloads) > 0)
	mark(&s.canaries, h.Canary.Router != "" && h.Announced())
}

// PassedSince returns the mitigations and requests that have bypassed a required approval
// (break-glass) in s but had not in the earlier State given as the argument. It skips the search if
// the relevant tables have not changed.
func (s *State) PassedSince(before *State) (ms []*record.Mitigation, orders []*record.PendingRequest) {
	if s.unapproved.Root != before.unapproved.Root {
		for m := range s.Unapproved() {
			if old, ok := before.Mitigation(m.ID); !ok || !old.BreakGlassUntil.Equal(m.BreakGlassUntil) {
				ms = append(ms, m)
			}
		}
	}
	if s.closedRequests.Root != before.closedRequests.Root {
		for o := range s.Orders() {
			if o.Status == record.OrderBreakGlass && o.Changed > before.index {
				orders = append(orders, o)
			}
		}
	}
	return ms, orders
}

// PutOrder adds or replaces a PendingRequest.
type PutOrder struct{ Order record.PendingRequest }

func (c *PutOrder) applyTo(s *State, _ Entry) error {
	o := c.Order
	o.Changed = s.index
	return s.putRequest(&o)
}

func (c *PutOrder) restoreTo(b *restorer) error {
	o := c.Order
	return b.s.putRequest(&o)
}

func (c *PutOrder) auditObject() string { return fmt.Sprintf("Approval/A%d", c.Order.ID) }

// NothingToWithdraw reports whether all mitigations that the withdrawal request o covers have ended.
func (s *State) NothingToWithdraw(o *record.PendingRequest) bool {
	active, pending := s.Active(), s.Pending()
	if o.Customer != "" {
		active, pending = s.ActiveOf(o.Customer), s.PendingOf(o.Customer)
	}
	for _, list := range [...]iter.Seq[*record.Mitigation]{active, pending} {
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
		if o.Kind == record.OrderWithdrawAll && s.NothingToWithdraw(o) {
			return true
		}
	}
	return false
}

// putRequest adds or replaces a PendingRequest and updates its indexes.
func (s *State) putRequest(o *record.PendingRequest) error {
	if o.ID == 0 || o.ID == math.MaxUint64 || o.Status == "" {
		return fmt.Errorf("cannot store approval request %d with status %q: %w", o.ID, o.Status, ErrBadChange)
	}
	k := table.NumberKey(uint64(o.ID))
	if old, ok := s.requests.Get(k); ok {
		s.removeRequest(old)
	}
	s.requests.Set(k, o)
	if o.Status == record.OrderPending {
		s.openRequests.Set(append(table.AppendTime(nil, o.Until), k...), o)
	} else {
		s.closedRequests.Set(o.ClosedKey(), o)
	}
	s.nextApprovalID = max(s.nextApprovalID, o.ID+1)
	return nil
}

func (s *State) removeRequest(o *record.PendingRequest) {
	k := table.NumberKey(uint64(o.ID))
	s.requests.Remove(k)
	s.openRequests.Remove(append(table.AppendTime(nil, o.Until), k...))
	s.closedRequests.Remove(o.ClosedKey())
}

// pruneRequests removes the earliest decided requests until at most MaxClosedOrders remain.
func (s *State) pruneRequests() {
	for s.closedRequests.N > record.MaxClosedOrders {
		_, o, _ := s.closedRequests.Min()
		s.removeRequest(o)
	}
}

// Order returns the PendingRequest with the given ID.
func (s *State) Order(id record.ApprovalID) (*record.PendingRequest, bool) {
	return s.requests.Get(table.NumberKey(uint64(id)))
}

// Orders yields the stored PendingRequests, both open and decided, in ID order.
func (s *State) Orders() iter.Seq[*record.PendingRequest] { return s.requests.Values() }

// OpenOrders yields the requests that await approval, in order of expiry.
func (s *State) OpenOrders() iter.Seq[*record.PendingRequest] { return s.openRequests.Values() }

// OpenOrderCount returns the number of PendingRequests that await approval.
func (s *State) OpenOrderCount() int { return s.openRequests.N }

// NextApprovalID returns the ID for the next PendingRequest. IDs are never reused.
func (s *State) NextApprovalID() record.ApprovalID { return s.nextApprovalID }
