package detect

import (
	"math"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Every shard receives all flows. For the customers of other shards (foreign customers) it keeps
// only the unwanted traffic, so that it sees the same network-wide campaign as a single collector
// would. A foreign customer has one zone and no baseline, and is never analyzed.

// partitionCustomers returns the customers that this shard monitors, including those that it is
// still handing over. It records all other customers as foreign.
func (d *Detector) partitionCustomers(all []Customer) []Customer {
	d.handover.leaving = d.leavingCustomers(all)
	if d.shard.HasAllCustomers() {
		return all
	}
	before := map[string]*customerState{}
	for _, s := range d.foreignCustomers {
		before[s.ID] = s
	}
	var own []Customer
	d.foreignCustomers = nil
	d.foreignByPrefix = &bart.Table[*allocation]{}
	for _, c := range all {
		if _, leaving := d.handover.leaving[c.ID]; leaving || d.isInShard(&c) {
			own = append(own, c)
			for _, prefix := range c.Prefixes {
				// The prefix may lie inside a foreign prefix, and must override it.
				d.foreignByPrefix.Insert(prefix, nil)
			}
			continue
		}
		s := before[c.ID]
		if s == nil {
			s = &customerState{}
			// The infinite start time keeps the allocation from ever counting as learned.
			s.zones = []*zone{{owner: &allocation{customerState: s, since: math.Inf(1)}}}
		}
		s.customerConfig = d.settings.configFor(c)
		d.foreignCustomers = append(d.foreignCustomers, s)
		for _, prefix := range c.Prefixes {
			d.foreignByPrefix.Insert(prefix, &allocation{customerState: s, prefix: prefix, link: slices.Contains(c.Links, prefix)})
		}
	}
	networks := foreignNetworks(d.foreignByPrefix)
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.inbox.foreignByPrefix = d.foreignByPrefix
	d.inbox.foreignNetworks = networks
	return own
}

// networkSet is a bit set with one bit for each IPv4 /24. Unlike a trie, the part that is in use
// stays in the processor's cache.
type networkSet [1 << 24 / 8]byte

func slash24Index(a netip.Addr) int {
	octets := a.As4()
	return int(octets[0])<<16 | int(octets[1])<<8 | int(octets[2])
}

func (s *networkSet) has(a netip.Addr) bool {
	if !a.Is4() {
		return false
	}
	n := slash24Index(a)
	return s[n/8]&(1<<(n%8)) != 0
}

// foreignNetworks returns the set of IPv4 /24 networks that belong entirely to other shards.
func foreignNetworks(owners *bart.Table[*allocation]) *networkSet {
	set := &networkSet{}
	for prefix, owner := range owners.AllSorted4() {
		// The sort order puts a prefix before the prefixes inside it.
		first := slash24Index(prefix.Addr())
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

func (d *Detector) isInShard(c *Customer) bool {
	if c.ID == Infrastructure {
		return d.shard.HasInfrastructure()
	}
	return d.shard.Has(c.ID, c.Circuit)
}

// isForOtherShard reports whether a flow matters only to another shard, and whether it goes to a
// customer. The flow matters to the shards of its destination and of its source. Unwanted traffic
// to a foreign customer matters to every shard. The caller must hold in.mu.
func (in *inbox) isForOtherShard(f *decode.Flow) (is, inbound bool) {
	if in.foreignByPrefix == nil {
		return false, false
	}
	if !in.foreignNetworks.has(f.Destination) {
		owner, known := in.foreignByPrefix.Lookup(f.Destination)
		if !known {
			sender, _ := in.foreignByPrefix.Lookup(f.Source)
			return sender != nil, false
		}
		if owner == nil {
			return false, true
		}
	}
	if sender, known := in.foreignByPrefix.Lookup(f.Source); known && sender == nil {
		return false, true
	}
	if isEstablished(f.Protocol, f.TCPFlags) {
		return true, true
	}
	var s sample
	s.setFromFlow(f)
	s.classify(nil)
	return s.class != classUnwanted, true
}

// foreignOwner returns the allocation that contains the sample's destination if it belongs to
// another shard, and nil otherwise.
func (d *Detector) foreignOwner(s *sample) *allocation {
	if d.foreignByPrefix == nil {
		return nil
	}
	owner, _ := d.foreignByPrefix.Lookup(s.destination())
	return owner
}

// updateForeignMeters updates the meters of the other shards' customers.
func (d *Detector) updateForeignMeters(elapsed float64) {
	for _, s := range d.foreignCustomers {
		z := s.zones[0]
		z.classifyFreshSamples()
		d.applyExceptions(s, elapsed)
		z.updateMeters(elapsed)
		s.unwanted = z.meters[classUnwanted]
	}
}

// recordForeignSamples stores about limit fresh samples for each foreign customer that has an anomaly, and
// closes the anomalies that have ended. It returns the number of foreign customers that had an
// anomaly.
func (d *Detector) recordForeignSamples(limit int, elapsed float64) (episodes int) {
	for _, s := range d.foreignCustomers {
		z := s.zones[0]
		if e := s.anomaly; e != nil {
			episodes++
			e.recordTick(z.fresh, nil, limit, elapsed)
			if e.age-e.triggeredAt > anomalyEndAfter {
				s.anomaly = nil
			}
		}
		z.fresh = nil
		s.canDownsample.Store(s.anomaly == nil)
	}
	return episodes
}
