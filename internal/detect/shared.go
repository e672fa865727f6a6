package detect

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

const (
	// pageSamples and pageServices bound one call of Services, to a tenth of a second and 300 kB.
	pageSamples  = 100_000
	pageServices = 4000
	// maxShared bounds the shared services in one derivation. Only a carpet on hundreds of zones has more.
	maxShared = 1000
	// maxWaiting bounds the zones that wait for a tick: several pages of each collector.
	maxWaiting = 1 << 16
	// roundTime is after how long a zone that is described again shows that its collector has been through all its zones. The nodes repeat
	// one page for up to 30 s.
	roundTime = 40 * time.Second
)

// ZoneServices are the services that a collector has learned for one zone, as signature.Describe gives them.
type ZoneServices struct {
	Collector string // empty for this one
	Prefix    netip.Prefix
	Services  []flowspec.Match
}

// sharedServices is what other collectors know. They tell it only if they get flows that this one does not.
type sharedServices struct {
	zones    bart.Table[[]sharedZone] // changed only between analyses
	complete map[string]time.Time     // by collector: when it last showed that all its zones are known here

	mu        sync.Mutex // guards the fields below, which wait for the next tick
	waiting   []ZoneServices
	untrusted func(collector string) bool
}

type sharedZone struct {
	collector    string
	services     []flowspec.Key // a tenth of the memory of their matches
	first, heard time.Time
}

func keysOf(matches []flowspec.Match) []flowspec.Key {
	keys := make([]flowspec.Key, len(matches))
	for i, m := range matches {
		keys[i] = m.Key()
	}
	return keys
}

// Services describes some zones, beginning at a position, and returns the position for the next call. It is safe for concurrent use.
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
		described := signature.Describe(z.baseline.window([]netip.Prefix{z.prefix}))
		samples += len(z.baseline.Samples)
		services += len(described)
		if len(described) > 0 {
			page = append(page, ZoneServices{Prefix: z.prefix, Services: described})
		}
	}
	return page, 0
}

// Share takes the services of other collectors, which rules spare from the next tick on. It is safe for concurrent use.
func (d *Detector) Share(zones []ZoneServices) {
	d.shared.mu.Lock()
	defer d.shared.mu.Unlock()
	if len(d.shared.waiting) < maxWaiting {
		d.shared.waiting = append(d.shared.waiting, zones...)
	}
}

// Distrust drops the services that some collectors have shared, at the next tick. It is safe for concurrent use.
func (d *Detector) Distrust(untrusted func(collector string) bool) {
	d.shared.mu.Lock()
	defer d.shared.mu.Unlock()
	d.shared.untrusted = untrusted
}

// takeShared stores the waiting services, and has the attacks on newly described zones analyzed again.
func (d *Detector) takeShared() {
	d.shared.mu.Lock()
	waiting := d.shared.waiting
	d.shared.waiting = nil
	untrusted := d.shared.untrusted
	d.shared.untrusted = nil
	d.shared.mu.Unlock()

	maps.DeleteFunc(d.shared.complete, func(_ string, at time.Time) bool { return d.now.Sub(at) > roundTime })
	for _, z := range waiting {
		d.storeShared(z)
	}
	if untrusted != nil {
		d.dropShared(untrusted)
	}
}

// dropShared forgets the services of untrusted collectors, and has the attacks whose rules spared them analyzed again.
func (d *Detector) dropShared(untrusted func(collector string) bool) {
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
		for _, a := range d.actingOn(prefix) {
			a.reconsider = true
		}
	}
}

// actingOn returns the attacks that ask for rules in a zone.
func (d *Detector) actingOn(zone netip.Prefix) []*incident {
	owner, isOurs := d.allocations.Lookup(zone.Addr())
	if !isOurs {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(owner.attacks), func(a *incident) bool {
		return !a.acts() || !slices.ContainsFunc(a.targets, zone.Overlaps)
	})
}

// storeShared takes no changes to a zone under attack: the other collector may get a harmless part of the flood, and learn it. Only the
// first round of its descriptions counts even then.
func (d *Detector) storeShared(z ZoneServices) {
	_, isOurs := d.allocations.Lookup(z.Prefix.Addr())
	known, stored := d.shared.zones.Get(z.Prefix)
	if !isOurs || (!stored && d.shared.zones.Size() >= d.maxZones) {
		return
	}
	attacks := d.actingOn(z.Prefix)
	_, complete := d.shared.complete[z.Collector]
	known = slices.DeleteFunc(known, d.outdated)
	i := slices.IndexFunc(known, func(k sharedZone) bool { return k.collector == z.Collector })
	switch {
	case i >= 0:
		known[i].heard = d.now
		if len(attacks) == 0 {
			known[i].services = keysOf(z.Services)
		}
		if d.now.Sub(known[i].first) >= roundTime {
			d.shared.complete[z.Collector] = d.now
		}
	case len(attacks) == 0 || !complete:
		known = append(known, sharedZone{collector: z.Collector, services: keysOf(z.Services), first: d.now, heard: d.now})
		for _, a := range attacks {
			a.reconsider = true
		}
	}
	d.shared.zones.Insert(z.Prefix, known)
}

// outdated lets the services of a collector outlive it for as long as a baseline looks back.
func (d *Detector) outdated(z sharedZone) bool { return d.now.Sub(z.heard) > baselineTime*time.Second }

// sharedFor returns the services that other collectors know on the targets.
func (d *Detector) sharedFor(targets []netip.Prefix) []flowspec.Match {
	var out []flowspec.Match
	seen := map[netip.Prefix]bool{}
	onTargets := func(m flowspec.Match) bool {
		hosts, _ := m.Destination()
		return slices.ContainsFunc(targets, hosts.Overlaps)
	}
	collect := func(prefix netip.Prefix, zones []sharedZone) bool {
		for _, z := range zones {
			if seen[prefix] || d.outdated(z) || len(out) >= maxShared {
				continue
			}
			for _, key := range z.services {
				m, err := key.Match()
				if err == nil && onTargets(m) && len(out) < maxShared {
					out = append(out, m)
				}
			}
		}
		seen[prefix] = true
		return true
	}
	for _, t := range targets {
		d.shared.zones.Supernets(t)(collect)
		d.shared.zones.Subnets(t)(collect)
	}
	return out
}

// savedServices is a sharedZone in the file of baselines. Without it, a collector that restarts while another is down would cut the
// services that only the other knows.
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
			out = append(out, savedServices{Prefix: prefix, Collector: z.collector, Services: z.services, Heard: z.heard})
		}
	}
	return out
}

func (s *sharedServices) restore(saved []savedServices) {
	for _, z := range saved {
		known, _ := s.zones.Get(z.Prefix)
		s.zones.Insert(z.Prefix, append(known, sharedZone{collector: z.Collector, services: z.Services, first: z.Heard, heard: z.Heard}))
	}
}
