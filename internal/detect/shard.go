package detect

import (
	"math"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Every shard receives all flows. Of the other shards' customers it keeps only the unwanted traffic, so that it sees the same
// network-wide campaign as a single collector would. Such a foreign site has one zone and no baseline, and is never analyzed.

// ownCustomers returns those of the detector's shard, and makes foreign sites of the others.
func (d *Detector) ownCustomers(all []Customer) []Customer {
	d.handover.leaving = d.stillLeaving(all)
	if d.shard.Whole() {
		return all
	}
	before := map[string]*site{}
	for _, s := range d.foreign {
		before[s.ID] = s
	}
	var own []Customer
	d.foreign = nil
	d.foreignByPrefix = &bart.Table[*allocation]{}
	for _, c := range all {
		if _, leaving := d.handover.leaving[c.ID]; leaving || d.watches(&c) {
			own = append(own, c)
			for _, prefix := range c.Prefixes {
				d.foreignByPrefix.Insert(prefix, nil) // it may lie inside a foreign one
			}
			continue
		}
		s := before[c.ID]
		if s == nil {
			s = &site{}
			s.zones = []*zone{{owner: &allocation{site: s, since: math.Inf(1)}}} // never ready
		}
		s.profile = d.settings.profile(c)
		d.foreign = append(d.foreign, s)
		for _, prefix := range c.Prefixes {
			d.foreignByPrefix.Insert(prefix, &allocation{site: s, prefix: prefix, link: slices.Contains(c.Links, prefix)})
		}
	}
	networks := foreignNetworks(d.foreignByPrefix)
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.inbox.foreign = d.foreignByPrefix
	d.inbox.foreignNetworks = networks
	return own
}

// networkSet has a bit for each IPv4 /24. The part that is in use stays in the processor's cache, unlike a trie.
type networkSet [1 << 24 / 8]byte

func networkNumber(a netip.Addr) int {
	octets := a.As4()
	return int(octets[0])<<16 | int(octets[1])<<8 | int(octets[2])
}

func (s *networkSet) has(a netip.Addr) bool {
	if !a.Is4() {
		return false
	}
	n := networkNumber(a)
	return s[n/8]&(1<<(n%8)) != 0
}

// foreignNetworks returns those that belong wholly to other shards.
func foreignNetworks(owners *bart.Table[*allocation]) *networkSet {
	set := &networkSet{}
	for prefix, owner := range owners.AllSorted4() { // a prefix comes before those inside it
		first := networkNumber(prefix.Addr())
		count := 1 << max(24-prefix.Bits(), 0)
		for n := first; n < first+count; n++ {
			if owner == nil {
				set[n/8] &^= 1 << (n % 8)
			} else if prefix.Bits() <= 24 {
				set[n/8] |= 1 << (n % 8)
			}
		}
	}
	return set
}

func (d *Detector) watches(c *Customer) bool {
	if c.ID == Infrastructure {
		return d.shard.HasInfrastructure()
	}
	return d.shard.Has(c.ID, c.Circuit)
}

// elsewhere reports whether a flow matters only to another shard: by its destination, or else by its source. mu is held.
func (in *inbox) elsewhere(f *decode.Flow) (is, inbound bool) {
	if in.foreign == nil {
		return false, false
	}
	if !in.foreignNetworks.has(f.Destination) {
		owner, known := in.foreign.Lookup(f.Destination)
		if !known {
			sender, _ := in.foreign.Lookup(f.Source)
			return sender != nil, false
		}
		if owner == nil {
			return false, true
		}
	}
	if established(f.Protocol, f.TCPFlags) {
		return true, true
	}
	var s sample
	s.set(f)
	s.classify(nil)
	return s.class != classUnwanted, true
}

// foreignOwner returns the allocation of another shard that a sample goes to, or nil.
func (d *Detector) foreignOwner(s *sample) *allocation {
	if d.foreignByPrefix == nil {
		return nil
	}
	owner, _ := d.foreignByPrefix.Lookup(s.destination())
	return owner
}

// measureForeign updates the meters of the foreign sites.
func (d *Detector) measureForeign(elapsed float64) {
	for _, s := range d.foreign {
		z := s.zones[0]
		z.prepare()
		d.applyExceptions(s, elapsed)
		z.measure(elapsed)
		s.unwanted = z.meters[classUnwanted]
	}
}

// recordForeign keeps about so many samples of each foreign site that takes part in a campaign, and returns their number.
func (d *Detector) recordForeign(limit int, elapsed float64) (episodes int) {
	for _, s := range d.foreign {
		z := s.zones[0]
		if e := s.episode; e != nil {
			episodes++
			e.record(z.fresh, nil, limit, elapsed)
			if e.age-e.triggered > reportInterval {
				s.episode = nil
			}
		}
		z.fresh = nil
		s.calm.Store(s.episode == nil)
	}
	return episodes
}
