package detect

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"

	"github.com/gaissmai/bart"
)

// Merge takes over baselines and running attacks from the file of a retired shard, and returns the number of their customers.
// It takes those of this shard that the other has watched for longer, so repeating it changes nothing. Call it between Load and Run.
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
		if d.watches(&c) && other.watchedFor(&c) > own.watchedFor(&c)+mergeMargin {
			taken[c.ID] = true
		}
	}
	// After a late merge, this shard already defends some of them, and must go on renewing and verifying those rules.
	running := slices.DeleteFunc(slices.Clone(own.Attacks), func(a savedAttack) bool { return !own.mitigates(a) })
	own.deleteCustomers(func(id string) bool { return taken[id] })
	own.Attacks = append(slices.DeleteFunc(own.Attacks, own.mitigates), running...)
	own.Transits = d.savedTransits()
	other.deleteCustomers(func(id string) bool { return !taken[id] })
	other.Attacks = slices.DeleteFunc(other.Attacks, func(a savedAttack) bool { return slices.ContainsFunc(running, a.overlaps) })
	own.advanceTo(other.Observed)
	other.advanceTo(own.Observed)
	own.add(other)

	own.Shared = nil // the detector still has them
	d.sites = nil
	d.zones = nil
	d.transits = nil
	d.restore(own)
	d.handover.deferred = slices.DeleteFunc(d.handover.deferred, func(id string) bool { return taken[id] })
	d.view.Store(nil)
	d.publish() // for the first report to the nodes
	delete(taken, Infrastructure)
	return len(taken), nil
}

func (s *state) mitigates(a savedAttack) bool {
	return slices.ContainsFunc(a.Parts, func(part AttackUpdate) bool { return s.Mitigated[part.ID] })
}

func (a savedAttack) overlaps(other savedAttack) bool {
	return slices.ContainsFunc(a.Targets, func(p netip.Prefix) bool { return slices.ContainsFunc(other.Targets, p.Overlaps) })
}

// mergeMargin keeps rounding errors from counting as a longer baseline, in seconds.
const mergeMargin = 0.5

// watchedFor returns for how many seconds any prefix of a customer has been watched, or -1 if none is known.
func (s *state) watchedFor(c *Customer) float64 {
	seconds := -1.0
	for _, prefix := range c.Prefixes {
		if since, known := s.Since[prefix]; known {
			seconds = max(seconds, s.Observed-since)
		}
	}
	return seconds
}

// deleteCustomers removes some customers with their baselines and attacks.
func (s *state) deleteCustomers(deleted func(id string) bool) {
	var owners bart.Table[string]
	for _, c := range s.Customers {
		for _, prefix := range c.Prefixes {
			owners.Insert(prefix, c.ID)
		}
	}
	theirs := func(prefix netip.Prefix) bool {
		for _, id := range owners.Supernets(prefix) { // the longest comes first
			return deleted(id)
		}
		for _, id := range owners.Subnets(prefix) { // a target may span adjacent prefixes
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

// advanceTo moves Observed forward, and keeps all ages. Each collector counts it from its own first flow.
func (s *state) advanceTo(observed float64) {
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

// add appends the customers of another state. It numbers its exporters differently.
func (s *state) add(other *state) {
	s.Customers = append(s.Customers, other.Customers...)
	maps.Copy(s.Since, other.Since)
	for _, c := range other.Customers {
		s.LastSeen[c.ID] = other.LastSeen[c.ID]
	}
	for _, z := range other.zones {
		z.FedBy = 0 // the next flows show them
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
				a.Exporters = append(a.Exporters, s.indexOf(e))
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

// indexOf returns the number of an exporter, which it adds if it is new.
func (s *state) indexOf(e exporter) uint16 {
	i := slices.IndexFunc(s.Exporters, func(known exporter) bool { return known.Address == e.Address })
	if i < 0 {
		i = len(s.Exporters)
		s.Exporters = append(s.Exporters, e)
	}
	return uint16(i)
}
