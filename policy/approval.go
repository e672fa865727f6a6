package policy

import (
	"fmt"
	"iter"
	"slices"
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

// Pending yields the mitigations whose start awaits approval, in ID order.
func (s *State) Pending() iter.Seq[*Mitigation] { return unwrapMitigations(s.pending.Values()) }

// PendingOf yields the mitigations of a customer whose start awaits approval, in ID order.
func (s *State) PendingOf(c inventory.CustomerID) iter.Seq[*Mitigation] {
	return func(yield func(*Mitigation) bool) {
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
func (s *State) Awaiting() iter.Seq[*Mitigation] { return unwrapMitigations(s.awaiting.Values()) }

// Unapproved yields the mitigations that bypassed a required approval and have not ended, in ID
// order.
func (s *State) Unapproved() iter.Seq[*Mitigation] { return unwrapMitigations(s.unapproved.Values()) }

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
	mark(&s.partlyEnforced, h.Announced() && slices.ContainsFunc(h.Overlaps, Overlap.IsShortfall))
	mark(&s.diversions, h.Announced() && h.Diversion.Scrubber != "")
	mark(&s.offloaded, h.Announced() && len(h.Offloads) > 0)
	mark(&s.canaries, h.Canary.Router != "" && h.Announced())
}

// PassedSince returns the mitigations and requests that have bypassed a required approval
// (break-glass) in s but had not in the earlier State given as the argument. It skips the search if
// the relevant tables have not changed.
func (s *State) PassedSince(before *State) (ms []*Mitigation, orders []*PendingRequest) {
	if s.unapproved.Root != before.unapproved.Root {
		for m := range s.Unapproved() {
			if old, ok := before.Mitigation(m.ID); !ok || !old.BreakGlassUntil.Equal(m.BreakGlassUntil) {
				ms = append(ms, m)
			}
		}
	}
	if s.closedRequests.Root != before.closedRequests.Root {
		for o := range s.Orders() {
			if o.Status == OrderBreakGlass && o.Changed > before.index {
				orders = append(orders, o)
			}
		}
	}
	return ms, orders
}

// NeverAnnounced reports whether m has never been announced, because its start awaits approval or
// because it ended without that approval.
func (m *Mitigation) NeverAnnounced() bool {
	return m.Phase == Pending || m.Phase == Over && m.Awaits.Kind == AskStart
}
