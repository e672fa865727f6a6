package detect

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"

	"github.com/gaissmai/bart"
)

// Merge imports baselines and running attacks from the state file of a retired shard, and returns
// the number of customers imported. It imports only the customers of this shard that the retired
// shard has monitored for longer, so repeating the call changes nothing. Call it between Load and
// Run.
func (d *Detector) Merge(file string) (customers int, err error) {
	f, err := os.Open(file)
	if err != nil {
		return 0, err
	}
	other, err := readState(f)
	err = errors.Join(err, f.Close())
	if err != nil {
		return 0, fmt.Errorf("cannot read %q: %w", file, err)
	}
	own := d.snapshot()
	taken := map[string]bool{}
	for _, c := range other.Customers {
		if d.isInShard(&c) && other.monitoredSeconds(&c) > own.monitoredSeconds(&c)+mergeMargin {
			taken[c.ID] = true
		}
	}
	// If the merge comes late, this shard already mitigates attacks on some imported customers, and
	// must continue to renew and verify those rules.
	running := slices.DeleteFunc(slices.Clone(own.Attacks), func(a savedAttack) bool { return !own.isMitigated(a) })
	own.deleteCustomers(func(id string) bool { return taken[id] })
	own.Attacks = append(slices.DeleteFunc(own.Attacks, own.isMitigated), running...)
	own.Transits = d.savedTransits()
	other.deleteCustomers(func(id string) bool { return !taken[id] })
	other.Attacks = slices.DeleteFunc(other.Attacks, func(a savedAttack) bool { return slices.ContainsFunc(running, a.overlaps) })
	own.advanceTo(other.Observed)
	other.advanceTo(own.Observed)
	own.merge(other)

	// The detector still holds the shared services, so they must not be restored again.
	own.Shared = nil
	d.customerStates = nil
	d.zones = nil
	clear(d.zoneCache[:])
	d.transits = nil
	d.restore(own)
	d.handover.deferred = slices.DeleteFunc(d.handover.deferred, func(id string) bool { return taken[id] })
	d.view.Store(nil)
	d.publishView() // The first status report to the cluster needs a published view.
	delete(taken, Infrastructure)
	delete(taken, Unassigned)
	return len(taken), nil
}

// isMitigated reports whether the cluster had a mitigation for any signal of the saved attack.
func (s *savedState) isMitigated(a savedAttack) bool {
	return slices.ContainsFunc(a.Parts, func(part AttackUpdate) bool { return s.Mitigated[part.ID] })
}

func (a savedAttack) overlaps(other savedAttack) bool {
	return slices.ContainsFunc(a.Targets, func(p netip.Prefix) bool { return slices.ContainsFunc(other.Targets, p.Overlaps) })
}

// monitoredSeconds returns the longest time, in seconds, for which any of the customer's prefixes has
// been monitored. It returns -1 if none of the prefixes is known.
func (s *savedState) monitoredSeconds(c *Customer) float64 {
	seconds := -1.0
	for _, prefix := range c.Prefixes {
		if since, known := s.Since[prefix]; known {
			seconds = max(seconds, s.Observed-since)
		}
	}
	return seconds
}

// deleteCustomers removes the customers for which the function deleted returns true, with their
// baselines and attacks. It also removes baselines and attacks that belong to no customer.
func (s *savedState) deleteCustomers(deleted func(id string) bool) {
	var owners bart.Table[string]
	for _, c := range s.Customers {
		for _, prefix := range c.Prefixes {
			owners.Insert(prefix, c.ID)
		}
	}
	theirs := func(prefix netip.Prefix) bool {
		for _, id := range owners.Supernets(prefix) { // The longest prefix comes first.
			return deleted(id)
		}
		for _, id := range owners.Subnets(prefix) { // A target may span several adjacent prefixes.
			return deleted(id)
		}
		return true
	}
	s.Customers = slices.DeleteFunc(s.Customers, func(c Customer) bool { return deleted(c.ID) })
	s.zones = slices.DeleteFunc(s.zones, func(z savedZone) bool { return theirs(z.Prefix) })
	s.Attacks = slices.DeleteFunc(s.Attacks, func(a savedAttack) bool { return slices.ContainsFunc(a.Targets, theirs) })
	maps.DeleteFunc(s.Since, func(prefix netip.Prefix, _ float64) bool { return theirs(prefix) })
	for _, t := range s.Transits {
		maps.DeleteFunc(t.Victims, func(id string, _ float64) bool { return deleted(id) })
	}
}

// advanceTo moves the field Observed forward to the given value, and shifts the stored times so
// that their ages stay the same. This aligns the clocks of two collectors, each of which counts
// from its own first flow.
func (s *savedState) advanceTo(observed float64) {
	step := max(observed-s.Observed, 0)
	s.Observed += step
	for prefix := range s.Since {
		s.Since[prefix] += step
	}
	for id := range s.Leaving {
		s.Leaving[id] += step
	}
	for _, z := range s.zones {
		for i := range z.Baseline.Samples {
			if x := &z.Baseline.Samples[i]; x.Learned > 0 {
				x.Learned += uint32(step)
			}
		}
	}
}

// merge adds the customers of other to s, with their zones, attacks and measurements of their
// lines. If both have measured a capacity, it keeps that of s, which is newer. It translates the
// exporter numbers, which differ between the two states.
func (s *savedState) merge(other *savedState) {
	s.Customers = append(s.Customers, other.Customers...)
	maps.Copy(s.Since, other.Since)
	for _, c := range other.Customers {
		s.LastSeen[c.ID] = other.LastSeen[c.ID]
		own, theirs := s.Lines[c.ID], other.Lines[c.ID]
		s.Lines[c.ID] = savedLine{cmp.Or(theirs.Peak, own.Peak), cmp.Or(own.Measured, theirs.Measured)}
	}
	for _, z := range other.zones {
		z.setExporters(nil) // The exporter numbers differ, and the next flows will set them again.
		s.zones = append(s.zones, z)
	}
	for _, t := range other.Transits {
		i := slices.IndexFunc(s.Transits, func(own savedTransit) bool { return own.Name == t.Name })
		if i < 0 {
			s.Transits = append(s.Transits, t)
		} else if len(t.Victims) > 0 {
			maps.Copy(t.Victims, s.Transits[i].Victims)
			s.Transits[i].Victims = t.Victims
		}
	}
	for _, a := range other.Attacks {
		seenBy := a.Exporters
		a.Exporters = nil
		for i, e := range other.Exporters {
			if slices.Contains(seenBy, uint16(i)) {
				a.Exporters = append(a.Exporters, s.exporterIndex(e))
			}
		}
		s.Attacks = append(s.Attacks, a)
		for _, part := range a.Parts {
			if mitigated, answered := other.Mitigated[part.ID]; answered {
				s.Mitigated[part.ID] = mitigated
			}
		}
	}
}

// exporterIndex returns the number of exporter e in s, and adds e if it is new.
func (s *savedState) exporterIndex(e exporter) uint16 {
	i := slices.IndexFunc(s.Exporters, func(known exporter) bool { return known.Address == e.Address })
	if i < 0 {
		i = len(s.Exporters)
		s.Exporters = append(s.Exporters, e)
	}
	return uint16(i)
}
