package policy

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

func (s *State) putMitigation(m *record.Mitigation) error {
	if m.ID == 0 || m.ID == math.MaxUint64 {
		return fmt.Errorf("cannot store mitigation with id %d: %w", m.ID, ErrBadChange)
	}
	if !m.Announced() && m.Phase != record.Over && m.Phase != record.Pending {
		return fmt.Errorf("cannot store mitigation %d in phase %d: %w", m.ID, m.Phase, ErrBadChange)
	}
	next := &keyedMitigation{Mitigation: m, keys: m.ClaimKeys()}
	old, _ := s.mitigations.Get(table.NumberKey(uint64(m.ID)))
	s.nextID = max(s.nextID, m.ID+1)
	s.replaceMitigation(old, next)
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
	case next.Phase == record.Over:
		s.neededAttacks.invalidateForMitigation(next.ID)
		s.ended.Set(endedKey(next.Mitigation), next)
		if len(next.Notices) == 0 {
			s.endedWithoutNotices.Set(endedKey(next.Mitigation), next)
		}
	case next.Phase == record.Pending:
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
	if h.Phase == record.Over {
		s.ended.Remove(endedKey(h.Mitigation))
		s.endedWithoutNotices.Remove(endedKey(h.Mitigation))
		return
	}
	s.updateSecondaryIndexes(h, false)
	if h.Phase == record.Pending {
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

func endedKey(m *record.Mitigation) []byte {
	return binary.BigEndian.AppendUint64(table.NumberKey(uint64(m.Changed)), uint64(m.ID))
}

func customerKey(m *record.Mitigation) []byte {
	return binary.BigEndian.AppendUint64(table.AppendText(nil, string(m.Customer)), uint64(m.ID))
}

func expiryKey(m *record.Mitigation) []byte {
	return binary.BigEndian.AppendUint64(table.AppendTime(nil, m.Due()), uint64(m.ID))
}

// addPolicyCount adds d to the number of active mitigations of the policy that started m. It does
// nothing if m has no policy.
func (s *State) addPolicyCount(m *record.Mitigation, d int) {
	if m.Policy != "" {
		addCount(&s.activeCountByPolicy, m.Policy, d)
	}
}

// Canaries yields the mitigations that are in a canary trial, in ID order, each with the keys of
// its rules.
func (s *State) Canaries() iter.Seq2[*record.Mitigation, []flowspec.Key] {
	return func(yield func(*record.Mitigation, []flowspec.Key) bool) {
		for h := range s.canaries.Values() {
			if !yield(h.Mitigation, h.keys) {
				return
			}
		}
	}
}

// CanaryCount returns the number of mitigations that are in a canary trial.
func (s *State) CanaryCount() int { return s.canaries.N }

// appendCanaryWithheld appends an entry for each router that must not yet receive a rule, because
// the rule is in a canary trial at another router. If several mitigations in a trial share a rule,
// the message in the entry names the one with the highest precedence.
func (s *State) appendCanaryWithheld(out []wanted.Withheld) []wanted.Withheld {
	for h := range s.canaries.Values() {
		why := fmt.Sprintf("not yet: M%d is on trial at the canary %s, and is sent to this router once the canary has accepted it for %s",
			h.ID, h.Canary.Router, reason.Span(h.Canary.Trial()))
		for _, k := range h.keys {
			r, ok := s.routes.Get([]byte(k))
			if !ok || r.canaryMitigationID() != h.ID {
				continue
			}
			for to := range s.Routers() {
				if to.Hears(r.kind(), r.groups(), r.rule().Match.Family) && !slices.ContainsFunc(r.owners, func(o record.Claim) bool { return o.AtRouter(to) }) {
					out = append(out, wanted.Withheld{Router: to.Name, Key: k, Code: wanted.RefusedCanary, Why: why})
				}
			}
		}
	}
	return out
}

// canaryMitigationID returns the ID of the first mitigation that claims route r and is in a canary
// trial, or 0 if there is none.
func (r *route) canaryMitigationID() record.MitigationID {
	for _, o := range r.owners {
		if o.OnTrial() {
			return o.Mitigation.ID
		}
	}
	return 0
}

// CutsOff returns a warning if m blocks legitimate traffic in a way that its targets do not reveal,
// or "" if it does not. There are two such cases: m discards all new TCP connections (see
// Mitigation.CutsOff), or m discards all traffic to prefixes to which the customer is renumbering
// from its link addresses. A diversion gets a warning too, because it reroutes a whole prefix.
func (s *State) CutsOff(m *record.Mitigation) string {
	if m.Action.Divert {
		return fmt.Sprintf("this diverts all traffic to %s through %s, declared services included; it takes minutes to start and to end; %s",
			space.List(m.Cut.Pieces), m.Action.Upstreams, record.DiversionROACaution)
	}
	if text := m.CutsOff(); text != "" || !m.TakesAll() {
		return text
	}
	if at := s.MovedPrefixes(m.Customer, m.Cut.Pieces); len(at) > 0 {
		return record.CutsOffMovedText(at, string(m.Customer))
	}
	return ""
}

// PartlyEnforced yields the active mitigations that have a Shortfall, in ID order.
func (s *State) PartlyEnforced() iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.partlyEnforced.Values())
}

// PartlyEnforcedCount returns the number of active mitigations that have a Shortfall.
func (s *State) PartlyEnforcedCount() int { return s.partlyEnforced.N }

// ProposedActionFor returns the action that sig proposes for the given router groups: a discard or
// a rate limit. A limit is divided among the enforcing routers, because each router polices
// independently.
func ProposedActionFor(s *State, sig *attack.Signal, groups []string) attack.Action {
	p := sig.Proposal
	if p.LimitBitsPerSecond == 0 {
		return attack.Action{Kind: attack.Discard}
	}
	routers, clients := s.Enforcing(s.Receivers(&record.Mitigation{Targets: sig.Targets, Groups: groups}))
	policers := max(routers+clients, 1)
	if p.IngressRouters > 0 {
		policers = min(policers, p.IngressRouters)
	}
	return attack.Action{Kind: attack.RateLimit, Rate: record.RoundLimit(min(p.LimitBitsPerSecond, record.MaxProposedLimit) / float64(policers))}
}

// ProposedAction returns the action that sig proposes when it is applied to all router groups.
func (s *State) ProposedAction(sig *attack.Signal) attack.Action {
	return ProposedActionFor(s, sig, nil)
}
