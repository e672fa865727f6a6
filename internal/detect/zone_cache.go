package detect

import "encoding/binary"

const (
	// zoneCacheSlots is several times the number of busy networks of a large collector.
	zoneCacheSlots = 1 << 13
	// cachedBlockBits is the prefix length of the 32 blocks of a cachedZone.
	cachedBlockBits = 29
)

// zoneCache finds the zone of an IPv4 address with one memory access, instead of several in the
// table of allocations. It must be cleared whenever allocations change or zones are removed.
type zoneCache [zoneCacheSlots]cachedZone

// cachedZone holds a zone that is a whole /24.
type cachedZone struct {
	zone    *zone
	owner   *allocation // same as zone.owner
	network uint32      // first 24 bits of the address
	// mixed has one bit for each block of the network. The bit is set if the block overlaps another
	// allocation, such as a link.
	mixed uint32
}

// slotOf returns the slot and the network of an address, or nil if the address is IPv6.
func (c *zoneCache) slotOf(a *[16]byte) (slot *cachedZone, network uint32) {
	const mappedPrefix = 0xffff // RFC 4291 section 2.5.5.2
	if binary.BigEndian.Uint64(a[:]) != 0 || binary.BigEndian.Uint32(a[8:]) != mappedPrefix {
		return nil, 0
	}
	network = binary.BigEndian.Uint32(a[12:]) >> 8
	return &c[network%zoneCacheSlots], network
}

// find returns the entry for an address, or nil if the cache does not know its zone.
func (c *zoneCache) find(a *[16]byte) *cachedZone {
	slot, network := c.slotOf(a)
	if slot == nil || slot.zone == nil || slot.network != network || slot.mixed&(1<<(a[15]/8)) != 0 {
		return nil
	}
	return slot
}

// cacheZone adds a customer's zone to the cache if it is a whole /24. It never replaces another
// zone, because building an entry costs more than a lookup without the cache.
func (d *Detector) cacheZone(z *zone, a *[16]byte) {
	slot, network := d.zoneCache.slotOf(a)
	if slot == nil || slot.zone != nil || z.prefix.Bits() != zoneIPv4 || z.owner.ID == Unassigned {
		return
	}
	*slot = cachedZone{zone: z, owner: z.owner, network: network}
	for p := range d.allocations.Subnets(z.prefix) {
		if p != z.prefix {
			blocks := 1 << max(cachedBlockBits-p.Bits(), 0)
			slot.mixed |= (1<<blocks - 1) << (p.Addr().As4()[3] / 8)
		}
	}
}
