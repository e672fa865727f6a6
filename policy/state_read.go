package policy

import (
	"cmp"
	"encoding/binary"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// Index returns the index of the last applied entry, or 0 if there is none.
func (s *State) Index() record.Index { return s.index }

// At returns the time of the last entry.
func (s *State) At() time.Time { return s.at }

// LeaseAt returns the time of the last PutLease, or the zero time if there is none.
func (s *State) LeaseAt() time.Time { return s.leaseAt }

// Document returns a document by kind and name.
func (s *State) Document(ref inventory.DocumentRef) (inventory.Document, bool) {
	return s.inv.Document(ref)
}

// Documents yields the documents of a kind, by name.
func (s *State) Documents(k inventory.DocumentKind) iter.Seq[inventory.Document] {
	return s.inv.Documents(k)
}

// CheckDocuments returns the conflicts between the changed documents, which are listed in the
// argument touched, and the rest of the inventory.
func (s *State) CheckDocuments(touched []inventory.DocumentRef) []reason.Violation {
	return s.inv.Check(touched)
}

// Cautions returns warnings about the given documents that do not make them invalid.
func (s *State) Cautions(refs []inventory.DocumentRef) []string { return s.inv.Cautions(refs) }

// Customer returns a customer by id.
func (s *State) Customer(id inventory.CustomerID) (*inventory.Customer, bool) {
	return s.inv.Customer(id)
}

// Customers yields the customers, by id.
func (s *State) Customers() iter.Seq[*inventory.Customer] { return s.inv.Customers() }

// CustomerCount returns the number of customers.
func (s *State) CustomerCount() int { return s.inv.CustomerCount() }

// Block returns a protected block by name.
func (s *State) Block(name string) (*inventory.ProtectedBlock, bool) { return s.inv.Block(name) }

// Routers yields the routers, by name.
func (s *State) Routers() iter.Seq[*inventory.Router] { return s.inv.Routers() }

// Router returns a router by name.
func (s *State) Router(name string) (*inventory.Router, bool) { return s.inv.Router(name) }

// Upstreams yields the upstreams, by name.
func (s *State) Upstreams() iter.Seq[*inventory.Upstream] { return s.inv.Upstreams() }

// Upstream returns an upstream by name.
func (s *State) Upstream(name string) (*inventory.Upstream, bool) { return s.inv.Upstream(name) }

// Networks yields the Network documents in name order.
func (s *State) Networks() iter.Seq[*inventory.Network] { return s.inv.Networks() }

// Aggregates returns the network's own address space; see inventory.Inventory.Aggregates.
func (s *State) Aggregates() []netip.Prefix { return s.inv.Aggregates() }

// Unassigned returns the unassigned part of the aggregates; see inventory.Inventory.Unassigned.
func (s *State) Unassigned() []netip.Prefix { return s.inv.Unassigned() }

// UnassignedIn returns the unassigned addresses of p; see inventory.Inventory.UnassignedIn.
func (s *State) UnassignedIn(p netip.Prefix) []netip.Prefix { return s.inv.UnassignedIn(p) }

// NetworkOf returns the Network document and the aggregate that contain the address a.
func (s *State) NetworkOf(a netip.Addr) (*inventory.Network, netip.Prefix, bool) {
	return s.inv.NetworkOf(a)
}

// CheckAsked checks that name, which is "UPSTREAM" or "UPSTREAM/CLASS", refers to an upstream that
// accepts blackhole routes. If not, it returns the problem and a suggested fix. Otherwise both
// results are empty.
func (s *State) CheckAsked(name string) (problem, fix string) { return s.inv.CheckAsked(name) }

// ResolveDiversion returns the action a, with the field Divert set if a names a scrubbing centre.
func (s *State) ResolveDiversion(a attack.Action) attack.Action { return s.inv.ResolveDiversion(a) }

// DiversionObstacle returns the reason why the prefix p cannot be diverted to a scrubbing centre, or
// "" if it can.
func (s *State) DiversionObstacle(p netip.Prefix) string { return s.inv.DiversionObstacle(p) }

// RuleTables yields the routers whose capacity limits the rules that can be announced, in name
// order. After each route reflector, it yields a synthetic router that represents the reflector's
// clients. It omits the routers of providers.
func (s *State) RuleTables() iter.Seq[*inventory.Router] {
	return func(yield func(*inventory.Router) bool) {
		for r := range s.Routers() {
			if r.Provider { // A provider's profile and quota do not restrict our own rules.
				continue
			}
			if !yield(r) {
				return
			}
			if behind := r.Weakest(); behind != nil && !yield(behind) {
				return
			}
		}
	}
}

// Policies yields the policies in evaluation order: by descending priority, then by name.
func (s *State) Policies() iter.Seq[*inventory.Policy] { return s.inv.Policies() }

// HasPolicies reports whether any policy is stored. Without one, nothing is mitigated automatically.
func (s *State) HasPolicies() bool {
	for range s.Policies() {
		return true
	}
	return false
}

// Policy returns a policy by name.
func (s *State) Policy(name string) (*inventory.Policy, bool) { return s.inv.Policy(name) }

// Safeguards returns the Safeguards document, or the default safeguards if there is none.
func (s *State) Safeguards() *inventory.Safeguards { return s.inv.Safeguards() }

// LinkCount returns the total number of links of all customers.
func (s *State) LinkCount() int { return s.inv.LinkCount() }

// Lookup returns the owner and the protection status of address a.
func (s *State) Lookup(a netip.Addr) inventory.Lookup { return s.inv.Lookup(a) }

// Owner returns the most specific official prefix that contains all of p, and the customer that it
// belongs to.
func (s *State) Owner(p netip.Prefix) (netip.Prefix, *inventory.Customer, bool) {
	return s.inv.Owner(p)
}

// Owns reports whether a prefix lies in the official space of a customer.
func (s *State) Owns(c *inventory.Customer, p netip.Prefix) bool { return s.inv.Owns(c, p) }

// OwnersInside returns the customers that have an official prefix inside a prefix.
func (s *State) OwnersInside(p netip.Prefix) []*inventory.Customer { return s.inv.OwnersInside(p) }

// BeyondOfficial returns the parts of targets that lie outside the official prefixes of all
// customers.
func (s *State) BeyondOfficial(targets []netip.Prefix) []netip.Prefix {
	return s.inv.BeyondOfficial(targets)
}

// Covering returns a protected prefix that contains all of a prefix.
func (s *State) Covering(t netip.Prefix) (space.Exemption, bool) { return s.inv.Covering(t) }

// OfficialInside yields the official prefixes that are equal to p or inside it, in address order,
// each with its customer.
func (s *State) OfficialInside(p netip.Prefix) iter.Seq2[netip.Prefix, inventory.CustomerID] {
	return s.inv.OfficialInside(p)
}

// ProtectedOverlapping returns every protected prefix that overlaps p, with all reasons for which
// it is protected.
func (s *State) ProtectedOverlapping(p netip.Prefix) []space.Exemption {
	return s.inv.ProtectedOverlapping(p)
}

// Detector returns a detector document by the name in the detector's certificate.
func (s *State) Detector(name string) (*inventory.Detector, bool) { return s.inv.Detector(name) }

// Detectors yields the detector documents, by name.
func (s *State) Detectors() iter.Seq[*inventory.Detector] { return s.inv.Detectors() }

// Mitigation returns the mitigation with the given ID, in any phase.
func (s *State) Mitigation(id record.MitigationID) (*record.Mitigation, bool) {
	var key [8]byte
	binary.BigEndian.PutUint64(key[:], uint64(id))
	h, ok := s.mitigations.Get(key[:])
	if !ok {
		return nil, false
	}
	return h.Mitigation, true
}

// Mitigations yields all stored mitigations, including pending and ended ones, in ID order.
func (s *State) Mitigations() iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.mitigations.Values())
}

// Active yields the mitigations in phase Active or Ending, in ID order. Its cost does not depend on
// the number of ended mitigations.
func (s *State) Active() iter.Seq[*record.Mitigation] { return unwrapMitigations(s.active.Values()) }

// OverSince yields the ended mitigations whose last change has an index greater than i, in the
// order in which they ended.
func (s *State) OverSince(i record.Index) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for _, h := range s.ended.From(table.NumberKey(uint64(i) + 1)) {
			if !yield(h.Mitigation) {
				return
			}
		}
	}
}

// Newest returns one page of mitigations, newest first. The page holds the newest mitigations whose
// ID is less than the argument before, or the newest of all if that is 0. The argument most limits
// its length. Ended mitigations are included only if the argument over is true. The second result
// is the total number of mitigations in the selected phases.
func (s *State) Newest(before record.MitigationID, most int, over bool) (list []*record.Mitigation, all int) {
	var end []byte
	if before != 0 {
		end = table.NumberKey(uint64(before))
	}
	tables := []table.Table[*keyedMitigation]{s.active, s.pending}
	if over {
		tables = []table.Table[*keyedMitigation]{s.mitigations}
	}
	for _, t := range tables {
		all += t.N
		n := 0
		for _, m := range t.Before(end) {
			n++
			if n > most {
				break
			}
			list = append(list, m.Mitigation)
		}
	}
	slices.SortFunc(list, func(a, b *record.Mitigation) int { return cmp.Compare(b.ID, a.ID) })
	return list[:min(most, len(list))], all
}

// ActiveCount returns the number of active mitigations.
func (s *State) ActiveCount() int { return s.active.N }

// ActiveOf yields the active mitigations of a customer, by id.
func (s *State) ActiveOf(c inventory.CustomerID) iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.byCustomer.ValuesUnder(table.AppendText(nil, string(c))))
}

// ActiveCountOf returns the number of active mitigations of a customer.
func (s *State) ActiveCountOf(c inventory.CustomerID) int {
	n, _ := s.activeCountByCustomer.Get([]byte(c))
	return n
}

// ActiveCountOfPolicy returns the number of active mitigations that a policy started.
func (s *State) ActiveCountOfPolicy(name string) int {
	n, _ := s.activeCountByPolicy.Get([]byte(name))
	return n
}

// ActiveNear yields the active mitigations of a customer that have a destination containing or
// equal to one of the prefixes ps, in ID order. If the argument inner is true, it also yields those
// that have a destination inside one of the prefixes.
func (s *State) ActiveNear(c inventory.CustomerID, ps []netip.Prefix, inner bool) iter.Seq[*record.Mitigation] {
	return s.customerMitigationsByID(c, s.byDestination.mitigationIDsFor(ps, inner))
}

// Overlapping returns the sorted IDs of the active mitigations, of any customer, that have a
// destination overlapping one of ps.
func (s *State) Overlapping(ps []netip.Prefix) []record.MitigationID {
	return s.byDestination.mitigationIDsFor(ps, true)
}

func (s *State) customerMitigationsByID(c inventory.CustomerID, ids []record.MitigationID) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for _, id := range ids {
			if m, ok := s.Mitigation(id); ok && m.Customer == c && !yield(m) {
				return
			}
		}
	}
}

func unwrapMitigations(seq iter.Seq[*keyedMitigation]) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for h := range seq {
			if !yield(h.Mitigation) {
				return
			}
		}
	}
}

// NextID returns the ID for the next new mitigation. IDs are never reused.
func (s *State) NextID() record.MitigationID { return s.nextID }

// NextDue returns the earliest time at which a decide.ExpireRequest has work to do, or false if
// there is no such time. It considers the timers of mitigations (see Mitigation.Due), the expiry of
// the freeze, of quarantines and of approval requests, and pending withdrawals whose mitigations
// have all ended.
func (s *State) NextDue() (time.Time, bool) {
	due, limited := s.nextFreezeOrQuarantineEnd()
	_, h, ok := s.byExpiry.Min()
	if ok && (!limited || h.Due().Before(due)) {
		due, limited = h.Due(), true
	}
	_, o, waits := s.openRequests.Min()
	if waits && (!limited || o.Until.Before(due)) {
		due, limited = o.Until, true
	}
	if waits && s.at.Before(due) && s.hasObsoleteWithdrawal() {
		due = s.at
	}
	return due, limited
}

// DueBy yields the active and pending mitigations whose Due time is not after t, earliest first.
func (s *State) DueBy(t time.Time) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for h := range s.byExpiry.Values() {
			if h.Due().After(t) || !yield(h.Mitigation) {
				return
			}
		}
	}
}

// Attack returns the stored record of a detector's attack.
func (s *State) Attack(source, attackID string) (record.Attack, bool) {
	var stack [96]byte // Most keys fit, which avoids an allocation.
	a, ok := s.attacks.Get(appendAttackKey(stack[:0], source, attackID))
	if !ok {
		return record.Attack{}, false
	}
	return *a, true
}

// Result returns the stored response to the write with the given request ID.
func (s *State) Result(id RequestID) (Result, bool) {
	r, ok := s.results.Get([]byte(id))
	if !ok {
		return Result{}, false
	}
	return *r, true
}

// ServicesOn returns the allowed services of a customer that apply to any of the targets. Each
// returned service lists only those of its prefixes that overlap a target.
func ServicesOn(c *inventory.Customer, targets []netip.Prefix) []attack.Service {
	var out []attack.Service
	for _, v := range c.Services {
		if len(v.Prefixes) > 0 {
			var meet []netip.Prefix
			for _, p := range v.Prefixes {
				if slices.ContainsFunc(targets, p.Overlaps) {
					meet = append(meet, p)
				}
			}
			if len(meet) == 0 {
				continue
			}
			v.Prefixes = space.Outermost(meet)
		}
		v.Note = ""
		out = append(out, v)
	}
	return attack.WithServices(nil, out)
}

// ServicesAt returns the allowed services of a customer that apply to address a.
func ServicesAt(c *inventory.Customer, a netip.Addr) []attack.Service {
	return ServicesOn(c, []netip.Prefix{netip.PrefixFrom(a, a.BitLen())})
}
