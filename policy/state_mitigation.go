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
		return fmt.Errorf("cannot store mitigation with id %d: %w", m.ID, ErrBadChange)
	}
	if !m.Announced() && m.Phase != Over && m.Phase != Pending {
		return fmt.Errorf("cannot store mitigation %d in phase %d: %w", m.ID, m.Phase, ErrBadChange)
	}
	next := &keyedMitigation{Mitigation: m, keys: m.claimKeys()}
	old, _ := s.mitigations.Get(table.NumberKey(uint64(m.ID)))
	s.nextID = max(s.nextID, m.ID+1)
	s.replaceMitigation(old, next)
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
	s.replaceMitigation(old, &keyedMitigation{Mitigation: &m, keys: old.keys})
	return nil
}

// replaceMitigation stores the mitigation record next in place of the record old, and updates the
// indexes, counters and routes. For a new mitigation, old is nil.
func (s *State) replaceMitigation(old, next *keyedMitigation) {
	id := table.NumberKey(uint64(next.ID))
	var before, now *keyedMitigation // old and next, each nil unless announced
	if old != nil {
		s.unindexMitigation(old)
		s.indexNotices(old, false)
		if old.Announced() {
			before = old
		}
	}
	s.mitigations.Set(id, next)
	s.indexNotices(next, true)
	switch {
	case next.Phase == Over:
		s.neededAttacks.invalidateForMitigation(next.ID)
		s.ended.Set(endedKey(next.Mitigation), next)
		if len(next.Notices) == 0 {
			s.endedWithoutNotices.Set(endedKey(next.Mitigation), next)
		}
	case next.Phase == Pending:
		s.pending.Set(id, next)
		s.byExpiry.Set(expiryKey(next.Mitigation), next)
		s.updateSecondaryIndexes(next, true)
	default:
		now = next
		s.updateSecondaryIndexes(next, true)
		s.active.Set(id, next)
		s.byCustomer.Set(customerKey(next.Mitigation), next)
		s.byExpiry.Set(expiryKey(next.Mitigation), next)
		addCount(&s.activeCountByCustomer, string(next.Customer), 1)
		s.addPolicyCount(next.Mitigation, 1)
	}
	if !sameStartCounts(old, next) {
		s.startRates.update(old, -1, s.at)
		s.startRates.update(next, 1, s.at)
	}
	s.usage.replace(before, now)
	s.updateSourceEntryCounts(before, now)
	s.byDestination.replace(next.ID, before.destinations(), now.destinations())
	s.updateRoutes(before, now)
}

// destinations returns the destination prefixes of the current step and the kept steps. It returns
// nil if h is nil.
func (h *keyedMitigation) destinations() []netip.Prefix {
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
func addCount(t *table.Table[int], name string, d int) {
	n, _ := t.Get([]byte(name))
	n += d
	if n == 0 {
		t.Remove([]byte(name))
		return
	}
	t.Set([]byte(name), n)
}

// unindexMitigation removes h from the indexes and counters for its phase. It leaves s.mitigations,
// the notices and the routes unchanged.
func (s *State) unindexMitigation(h *keyedMitigation) {
	if h.Phase == Over {
		s.ended.Remove(endedKey(h.Mitigation))
		s.endedWithoutNotices.Remove(endedKey(h.Mitigation))
		return
	}
	s.updateSecondaryIndexes(h, false)
	if h.Phase == Pending {
		s.pending.Remove(table.NumberKey(uint64(h.ID)))
		s.byExpiry.Remove(expiryKey(h.Mitigation))
		return
	}
	s.active.Remove(table.NumberKey(uint64(h.ID)))
	s.byCustomer.Remove(customerKey(h.Mitigation))
	s.byExpiry.Remove(expiryKey(h.Mitigation))
	addCount(&s.activeCountByCustomer, string(h.Customer), -1)
	s.addPolicyCount(h.Mitigation, -1)
}

func endedKey(m *Mitigation) []byte {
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
func (s *State) addPolicyCount(m *Mitigation, d int) {
	if m.Policy != "" {
		addCount(&s.activeCountByPolicy, m.Policy, d)
	}
}
