package detect

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/policy/space"
)

// Unassigned is the pseudo-customer ID under which the unassigned addresses of the network's
// aggregates are monitored. It is not a valid customer ID.
//
// The prefixes of this pseudo-customer are the whole aggregates, each with a single zone, so its
// memory use depends neither on their size nor on the number of customers in them. They have a table
// of their own, so that no customer inherits a baseline or a learning time from them.
const Unassigned = "(unassigned)"

// maxUnassignedTargets limits the targets of an attack on unassigned space, which customers and
// links may split into very many prefixes. Each target needs its own rules.
const maxUnassignedTargets = 64

// isPseudoCustomer reports whether an ID stands for addresses of the network itself.
func isPseudoCustomer(id string) bool { return id == Infrastructure || id == Unassigned }

// updateUnassigned records which addresses are assigned, and removes them from the running attacks
// on unassigned space. The argument all lists the customers of all shards. It returns the
// pseudo-customer for the aggregates, or nil if this shard has no unassigned space to monitor.
func (d *Detector) updateUnassigned(aggregates []netip.Prefix, all []Customer) []Customer {
	d.assigned = d.cluster.protected.Clone()
	for i := range all {
		for _, prefix := range all[i].Prefixes {
			d.assigned.Insert(prefix)
		}
	}
	for _, s := range d.customerStates {
		if s.ID != Unassigned {
			continue
		}
		s.attacks = slices.DeleteFunc(s.attacks, func(a *attackState) bool {
			targets := d.unassignedPart(a.targets)
			if len(targets) == 0 {
				d.orphanedEnds = append(d.orphanedEnds, a.endAll()...)
				return true
			}
			a.retarget(targets)
			return false
		})
	}
	aggregates = slices.DeleteFunc(aggregates, d.assigned.LookupPrefix)
	if len(aggregates) == 0 || !d.shard.HasInfrastructure() {
		return nil
	}
	return []Customer{{ID: Unassigned, Prefixes: aggregates}}
}

// unassignedPart returns the targets without their assigned addresses. If that leaves more than
// maxUnassignedTargets prefixes, it returns the largest ones.
func (n *networkState) unassignedPart(targets []netip.Prefix) []netip.Prefix {
	if n.assigned == nil {
		return targets
	}
	var assigned []netip.Prefix
	for _, t := range targets {
		if n.assigned.LookupPrefix(t) {
			assigned = append(assigned, t)
		} else {
			assigned = slices.AppendSeq(assigned, n.assigned.Subnets(t))
		}
	}
	rest := space.Subtract(targets, assigned)
	slices.SortStableFunc(rest, func(a, b netip.Prefix) int { return cmp.Compare(a.Bits(), b.Bits()) })
	return space.Fewest(rest[:min(len(rest), maxUnassignedTargets)])
}

// unassignedOwner returns the allocation of the aggregate in which a is an unassigned address, or
// nil. It always returns nil before the first inventory, because the state file does not list the
// addresses of other shards.
func (n *networkState) unassignedOwner(a netip.Addr) *allocation {
	owner, ok := n.aggregates.Lookup(a)
	if !ok || n.assigned == nil || n.assigned.Contains(a) {
		return nil
	}
	return owner
}

// insertAggregates replaces the table of aggregates with the prefixes of the pseudo-customer s, which
// may be nil. Aggregates that were already monitored keep their learning time.
func (d *Detector) insertAggregates(s *customerState) {
	before := d.aggregates
	d.aggregates = &bart.Table[*allocation]{}
	if s == nil {
		return
	}
	for _, prefix := range s.Prefixes {
		owner := &allocation{customerState: s, prefix: prefix, since: d.observedSeconds}
		if old, known := before.Get(prefix); known {
			owner.since = old.since
		}
		d.aggregates.Insert(prefix, owner)
	}
}

// allocationsOf returns the table that holds the allocations of s.
func (n *networkState) allocationsOf(s *customerState) *bart.Table[*allocation] {
	if s.ID == Unassigned {
		return n.aggregates
	}
	return n.allocations
}

// zonePrefix returns the prefix of the zone that contains an address of the allocation.
func (o *allocation) zonePrefix(a netip.Addr) netip.Prefix {
	if o.ID == Unassigned {
		return o.prefix
	}
	return zonePrefix(o.prefix, a)
}
