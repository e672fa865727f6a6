package policy

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/table"
)

func (s *State) putMitigation(m *Mitigation) error {
	if m.ID == 0 || m.ID == math.MaxUint64 {
		return fmt.Errorf("cannot put mitigation with id %d: %w", m.ID, ErrBadChange)
	}
	if !m.Announced() && m.Phase != Over && m.Phase != Pending {
		return fmt.Errorf("cannot put mitigation %d in phase %d: %w", m.ID, m.Phase, ErrBadChange)
	}
	next := &keyedMitigation{Mitigation: m, keys: m.ownKeys()}
	old, _ := s.mitigations.Get(table.NumberKey(uint64(m.ID)))
	s.nextID = max(s.nextID, m.ID+1)
	s.replace(old, next)
	return nil
}

// endMitigation replaces the stored mitigation with a copy in phase Over, and queues a notice to
// the customer if one is needed.
func (s *State) endMitigation(c *EndMitigation, e Entry) error {
	if c == nil {
		return fmt.Errorf("cannot end mitigation: %w", ErrBadChange)
	}
	old, ok := s.mitigations.Get(table.NumberKey(uint64(c.ID)))
	if !ok || old.Phase == Over {
		return fmt.Errorf("cannot end mitigation %d, which is not active: %w", c.ID, ErrBadChange)
	}
	if c.Cause == "" {
		return fmt.Errorf("cannot end mitigation %d without a cause: %w", c.ID, ErrBadChange)
	}
	m := *old.Mitigation
	m.Finish(c.Cause, cmp.Or(c.Note, e.Reason), Entry{At: s.at, By: cmp.Or(c.By, e.By)})
	m.Changed = s.index
	s.queueNotice(old.Mitigation, &m)
	s.replace(old, &keyedMitigation{Mitigation: &m, keys: old.keys})
	return nil
}

// replaceMitigation stores next in place of old, and updates the indexes, counters and routes. For
// a new mitigation, old is nil.
func (s *State) replace(old, next *keyedMitigation) {
	id := table.NumberKey(uint64(next.ID))
	var before, now *keyedMitigation // old and next, or nil if not announced
	if old != nil {
		s.unindex(old)
		s.indexNotices(old, false)
		if old.Announced() {
			before = old
		}
	}
	s.mitigations.Set(id, next)
	s.indexNotices(next, true)
	switch {
	case next.Phase == Over:
		s.neededAttacks.mitigationChanged(next.ID)
		s.over.Set(overKey(next.Mitigation), next)
		if len(next.Notices) == 0 {
			s.overTold.Set(overKey(next.Mitigation), next)
		}
	case next.Phase == Pending:
		s.pending.Set(id, next)
		s.byExpiry.Set(expiryKey(next.Mitigation), next)
		s.indexAsks(next, true)
	default:
		now = next
		s.indexAsks(next, true)
		s.active.Set(id, next)
		s.byCustomer.Set(customerKey(next.Mitigation), next)
		s.byExpiry.Set(expiryKey(next.Mitigation), next)
		count(&s.ofCustomer, string(next.Customer), 1)
		s.countOfPolicy(next.Mitigation, 1)
	}
	if !samePace(old, next) {
		s.pace.change(old, -1, s.at)
		s.pace.change(next, 1, s.at)
	}
	s.usage.move(before, now)
	s.countSourceEntries(before, now)
	s.pieces.move(next.ID, before.pieces(), now.pieces())
	s.reroute(before, now)
}

// destinations returns the destination prefixes of the current step and the kept steps. It returns
// nil if h is nil.
func (h *keyedMitigation) pieces() []netip.Prefix {
	if h == nil {
		return nil
	}
	pieces := h.Cut.Pieces
	for _, k := range h.Kept {
		pieces = slices.Concat(pieces, k.Pieces)
	}
	return pieces
}

// addCount adds d to the counter with the given name, and removes the counter when it reaches zero.
func count(t *table.Table[int], name string, d int) {
	n, _ := t.Get([]byte(name))
	if n += d; n == 0 {
		t.Remove([]byte(name))
		return
	}
	t.Set([]byte(name), n)
}

// unindexMitigation removes h from the indexes and counters for its phase. It leaves s.mitigations,
// the notices and the routes unchanged.
func (s *State) unindex(h *keyedMitigation) {
	if h.Phase == Over {
		s.over.Remove(overKey(h.Mitigation))
		s.overTold.Remove(overKey(h.Mitigation))
		return
	}
	s.indexAsks(h, false)
	if h.Phase == Pending {
		s.pending.Remove(table.NumberKey(uint64(h.ID)))
		s.byExpiry.Remove(expiryKey(h.Mitigation))
		return
	}
	s.active.Remove(table.NumberKey(uint64(h.ID)))
	s.byCustomer.Remove(customerKey(h.Mitigation))
	s.byExpiry.Remove(expiryKey(h.Mitigation))
	count(&s.ofCustomer, string(h.Customer), -1)
	s.countOfPolicy(h.Mitigation, -1)
}

func overKey(m *Mitigation) []byte {
	return binary.BigEndian.AppendUint64(table.NumberKey(uint64(m.Changed)), uint64(m.ID))
}

func customerKey(m *Mitigation) []byte {
	return binary.BigEndian.AppendUint64(table.AppendText(nil, string(m.Customer)), uint64(m.ID))
}

func expiryKey(m *Mitigation) []byte {
	return binary.BigEndian.AppendUint64(table.AppendTime(nil, m.Due()), uint64(m.ID))
}

// addPolicyCount adds d to the number of active mitigations of the policy that started m. It does
// nothing if m has no policy.
func (s *State) countOfPolicy(m *Mitigation, d int) {
	if m.Policy != "" {
		count(&s.ofPolicy, m.Policy, d)
	}
}
