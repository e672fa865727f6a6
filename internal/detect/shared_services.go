package detect

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// ZoneServices holds the services that a collector has learned for one zone, as returned by
// signature.DescribeServices.
type ZoneServices struct {
	Collector string // empty for the local collector
	Prefix    netip.Prefix
	Services  []flowspec.Match
}

// sharedServices holds the services that other collectors have learned. They share their services
// only if they receive flows that this collector does not.
type sharedServices struct {
	zones bart.Table[[]sharedZone] // modified only between analyses
	// roundCompletedAt holds, by collector, the last time at which a repeated zone showed that all
	// of its zones have been received.
	roundCompletedAt map[string]time.Time

	// mu guards the fields below, which hold input for the next tick.
	mu        sync.Mutex
	waiting   []ZoneServices
	untrusted func(collector string) bool
}

// sharedZone holds the services that one other collector has learned for a zone.
type sharedZone struct {
	collector string
	// services are stored as keys, which need a tenth of the memory of matches.
	services                    []flowspec.Key
	firstReceived, lastReceived time.Time
}

func keysOf(matches []flowspec.Match) []flowspec.Key {
	keys := make([]flowspec.Key, len(matches))
	for i, m := range matches {
		keys[i] = m.Key()
	}
	return keys
}

// Services returns one page of the services learned in this detector's zones. The argument from is
// the index of the first zone. It also returns the index for the next call, which is 0 after the
// last page. It is safe for concurrent use.
func (d *Detector) Services(from int) (page []ZoneServices, next int) {
	v := d.view.Load()
	if v == nil {
		return nil, 0
	}
	samples := 0
	services := 0
	for next = from; next < len(v.zones); next++ {
		if samples >= pageSamples || services >= pageServices {
			return page, next
		}
		z := &v.zones[next]
		described := signature.DescribeServices(z.baseline.sentTo([]netip.Prefix{z.prefix}))
		samples += len(z.baseline.Samples)
		services += len(described)
		if len(described) > 0 {
			page = append(page, ZoneServices{Prefix: z.prefix, Services: described})
		}
	}
	return page, 0
}

// Share queues the services that other collectors have learned. Rules that are derived from the
// next tick on spare these services. It is safe for concurrent use.
func (d *Detector) Share(zones []ZoneServices) {
	d.shared.mu.Lock()
	defer d.shared.mu.Unlock()
	if len(d.shared.waiting) < maxWaitingZones {
		d.shared.waiting = append(d.shared.waiting, zones...)
	}
}

// Distrust makes the next tick drop the shared services of the collectors for which untrusted
// returns true. It is safe for concurrent use.
func (d *Detector) Distrust(untrusted func(collector string) bool) {
	d.shared.mu.Lock()
	defer d.shared.mu.Unlock()
	d.shared.untrusted = untrusted
}

// applySharedServices applies the calls of Share and Distrust since the last tick.
func (d *Detector) applySharedServices() {
	d.shared.mu.Lock()
	waiting := d.shared.waiting
	d.shared.waiting = nil
	untrusted := d.shared.untrusted
	d.shared.untrusted = nil
	d.shared.mu.Unlock()

	maps.DeleteFunc(d.shared.roundCompletedAt, func(_ string, at time.Time) bool { return d.now.Sub(at) > sharingRoundTime })
	for _, z := range waiting {
		d.storeSharedServices(z)
	}
	if untrusted != nil {
		d.dropUntrustedServices(untrusted)
	}
}

// dropUntrustedServices deletes the services of untrusted collectors, and requests a new analysis
// of the attacks that have rules in the affected zones.
func (d *Detector) dropUntrustedServices(untrusted func(collector string) bool) {
	isUntrusted := func(z sharedZone) bool { return untrusted(z.collector) }
	remaining := map[netip.Prefix][]sharedZone{}
	for prefix, zones := range d.shared.zones.All() {
		if slices.ContainsFunc(zones, isUntrusted) {
			remaining[prefix] = slices.DeleteFunc(zones, isUntrusted)
		}
	}
	for prefix, zones := range remaining {
		if len(zones) == 0 {
			d.shared.zones.Delete(prefix)
		} else {
			d.shared.zones.Insert(prefix, zones)
		}
		for _, a := range d.attacksWithRulesIn(prefix) {
			a.needsAnalysis = true
		}
	}
}

// attacksWithRulesIn returns the attacks that request rules for targets in the given zone.
func (d *Detector) attacksWithRulesIn(zone netip.Prefix) []*attackState {
	owner, isOurs := d.allocations.Lookup(zone.Addr())
	if !isOurs {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(owner.attacks), func(a *attackState) bool {
		return !a.hasRules() || !slices.ContainsFunc(a.targets, zone.Overlaps)
	})
}

// storeSharedServices stores another collector's services for a zone. It ignores changes while an
// attack has rules in the zone, because the other collector may see only a harmless part of the
// flood and learn it as a service. However, until that collector has sent all of its zones once, a
// new zone is stored and causes a new analysis of the attacks.
func (d *Detector) storeSharedServices(z ZoneServices) {
	_, isOurs := d.allocations.Lookup(z.Prefix.Addr())
	known, stored := d.shared.zones.Get(z.Prefix)
	if !isOurs || (!stored && d.shared.zones.Size() >= d.maxZones) {
		return
	}
	attacks := d.attacksWithRulesIn(z.Prefix)
	_, complete := d.shared.roundCompletedAt[z.Collector]
	known = slices.DeleteFunc(known, d.isOutdated)
	i := slices.IndexFunc(known, func(k sharedZone) bool { return k.collector == z.Collector })
	switch {
	case i >= 0:
		known[i].lastReceived = d.now
		if len(attacks) == 0 {
			known[i].services = keysOf(z.Services)
		}
		if d.now.Sub(known[i].firstReceived) >= sharingRoundTime {
			d.shared.roundCompletedAt[z.Collector] = d.now
		}
	case len(attacks) == 0 || !complete:
		known = append(known, sharedZone{collector: z.Collector, services: keysOf(z.Services), firstReceived: d.now, lastReceived: d.now})
		for _, a := range attacks {
			a.needsAnalysis = true
		}
	}
	d.shared.zones.Insert(z.Prefix, known)
}

// isOutdated reports whether a shared zone has not been received for longer than baselineTime.
// Until then, its services stay in use even if its collector is down.
func (n *networkState) isOutdated(z sharedZone) bool {
	return n.now.Sub(z.lastReceived) > baselineTime*time.Second
}

// sharedServicesFor returns up to maxSharedServices services that other collectors have learned for
// the targets.
func (n *networkState) sharedServicesFor(targets []netip.Prefix) []flowspec.Match {
	var out []flowspec.Match
	seen := map[netip.Prefix]bool{}
	onTargets := func(m flowspec.Match) bool {
		hosts, _ := m.Destination()
		return slices.ContainsFunc(targets, hosts.Overlaps)
	}
	collect := func(prefix netip.Prefix, zones []sharedZone) bool {
		for _, z := range zones {
			if seen[prefix] || n.isOutdated(z) || len(out) >= maxSharedServices {
				continue
			}
			for _, key := range z.services {
				m, err := key.Match()
				if err == nil && onTargets(m) && len(out) < maxSharedServices {
					out = append(out, m)
				}
			}
		}
		seen[prefix] = true
		return true
	}
	for _, t := range targets {
		n.shared.zones.Supernets(t)(collect)
		n.shared.zones.Subnets(t)(collect)
	}
	return out
}

// savedServices is the form of a sharedZone in the state file. Without it, a collector that
// restarts while another is down could block the services that only the other collector knows.
type savedServices struct {
	Prefix    netip.Prefix
	Collector string
	Services  []flowspec.Key
	Heard     time.Time
}

func (s *sharedServices) snapshot() []savedServices {
	var out []savedServices
	for prefix, zones := range s.zones.All() {
		for _, z := range zones {
			out = append(out, savedServices{Prefix: prefix, Collector: z.collector, Services: z.services, Heard: z.lastReceived})
		}
	}
	return out
}

func (s *sharedServices) restore(saved []savedServices) {
	for _, z := range saved {
		known, _ := s.zones.Get(z.Prefix)
		s.zones.Insert(z.Prefix, append(known, sharedZone{collector: z.Collector, services: z.Services, firstReceived: z.Heard, lastReceived: z.Heard}))
	}
}
