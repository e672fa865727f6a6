package detect

import (
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Infrastructure is the pseudo-customer ID under which the network's own addresses are monitored.
// It is not a valid customer ID.
const Infrastructure = "(infrastructure)"

// Customer holds the inventory data that detection needs for one customer. Capacities are 0 if they
// are not stated.
type Customer struct {
	ID string
	// Prefixes lists the official prefixes and the links. Each is monitored separately.
	Prefixes []netip.Prefix
	// Links is the subset of Prefixes that gets no rule.
	Links    []netip.Prefix
	Capacity float64 // bits per second

	PacketCapacity     float64
	ConnectionCapacity float64 // new flows per second
	Circuit            string  // name of a shared circuit, if any
	CircuitCapacity    float64 // bits per second
	Services           []flowspec.Match

	// Own holds the settings for this customer, and Network the settings for all customers.
	Own, Network DocumentSettings
	Exceptions   []Exception
}

// allocation is one prefix of a customer: an official prefix or a link.
type allocation struct {
	*customerState
	prefix netip.Prefix
	link   bool
	// lastZone is the zone that was added last. Most allocations have only one zone, so it saves a
	// map lookup.
	lastZone *zone
	// since is the value of Detector.observedSeconds when monitoring of these addresses began.
	since float64
}

// SetInventory replaces the customers and the routers' limits with those in the cluster's response.
// It ignores a response without customers. Run calls it automatically.
func (d *Detector) SetInventory(inventory *pb.ListTargetsResponse) {
	if len(inventory.GetTargets()) == 0 {
		// A node that is still joining also returns an empty list, which must not delete the
		// baselines.
		d.log.Warn("the cluster lists no customers; import them to detect attacks")
		return
	}
	var customers []Customer
	if own := parsePrefixes(inventory.GetInfrastructure()); len(own) > 0 {
		customers = append(customers, Customer{ID: Infrastructure, Prefixes: own, Links: own})
	}
	for _, t := range inventory.GetTargets() {
		customers = append(customers, customerFromProto(t))
	}
	first := d.cluster.protected == nil
	d.cluster = newClusterLimits(inventory, customers)
	unassigned := d.updateUnassigned(parsePrefixes(inventory.GetAggregates()), customers)
	network := documentSettingsFromProto(inventory.GetDetection())
	for _, list := range [...][]Customer{customers, unassigned} {
		for i := range list {
			list[i].Network = network
		}
	}
	customers = append(d.partitionCustomers(customers), unassigned...)
	if reflect.DeepEqual(customers, d.customers) && !first {
		d.publishSingleCustomerNetworks() // The customers of other shards may have changed.
		return
	}
	d.SetCustomers(customers)
	watched := len(customers) - len(unassigned)
	if watched > 0 && customers[0].ID == Infrastructure {
		watched--
	}
	d.log.Info("monitoring customers", "customers", watched, "learning_time", d.settings.Learn)
	for _, o := range d.settings.Customers {
		if !slices.ContainsFunc(inventory.GetTargets(), func(t *pb.DetectionTarget) bool { return t.GetCustomer() == o.ID }) {
			d.log.Warn("the detection config refers to an unknown customer", "customer", o.ID)
		}
	}
}

func customerFromProto(t *pb.DetectionTarget) Customer {
	c := Customer{
		ID:                 t.GetCustomer(),
		Links:              parsePrefixes(t.GetLinks()),
		Capacity:           t.GetCapacityBitsPerSecond(),
		PacketCapacity:     t.GetCapacityPacketsPerSecond(),
		ConnectionCapacity: t.GetCapacityNewFlowsPerSecond(),
		Circuit:            t.GetCircuit(),
		CircuitCapacity:    t.GetCircuitBitsPerSecond(),
		Own:                documentSettingsFromProto(t.GetDetection()),
	}
	for _, x := range t.GetExceptions() {
		c.Exceptions = append(c.Exceptions, exceptionFromProto(x))
	}
	c.Prefixes = slices.Concat(parsePrefixes(t.GetPrefixes()), c.Links)
	for _, text := range t.GetServices() {
		for _, family := range []string{"ipv4 ", "ipv6 "} {
			m, err := flowspec.ParseMatch(family + text)
			if err == nil {
				c.Services = append(c.Services, m)
			}
		}
	}
	return c
}

// parsePrefixes parses and masks the given prefixes, skipping invalid ones.
func parsePrefixes(texts []string) (out []netip.Prefix) {
	for _, text := range texts {
		p, err := netip.ParsePrefix(text)
		if err == nil {
			out = append(out, p.Masked())
		}
	}
	return out
}

// SetCustomers replaces the monitored customers. Baselines and attacks move to the customers that
// now own their addresses. New addresses start with a learning period.
func (d *Detector) SetCustomers(customers []Customer) {
	before := map[string]*customerState{}
	exceptions := map[*customerState][]Exception{}
	defaultedKeys := map[string]string{}
	var attacks []*attackState
	for _, s := range d.customerStates {
		defaultedKeys[s.ID] = s.defaultedKey
		exceptions[s] = s.Exceptions
		before[s.ID] = s
		attacks = append(attacks, s.attacks...)
	}
	table := &bart.Table[*allocation]{}
	d.customerStates = nil
	var unassigned *customerState
	for _, c := range customers {
		s := before[c.ID]
		if s == nil {
			s = &customerState{random: rand.New(rand.NewPCG(d.seed, 0))}
		}
		s.setConfig(d.settings.configFor(c))
		s.zones = nil
		s.attacks = nil
		d.customerStates = append(d.customerStates, s)
		if c.ID == Unassigned {
			unassigned = s
			continue
		}
		for _, prefix := range c.Prefixes {
			table.Insert(prefix, &allocation{customerState: s, prefix: prefix, link: slices.Contains(c.Links, prefix), since: d.watchedSince(prefix)})
		}
	}
	d.warnOfSingleThresholds(defaultedKeys)
	d.customers = customers
	d.allocations = table
	d.insertAggregates(unassigned)
	d.networkCampaign.members = nil
	d.publishSingleCustomerNetworks()
	d.groupByCircuit()
	d.reassignZones()
	for _, a := range attacks {
		d.reassignAttack(a)
	}
	for _, s := range d.customerStates {
		d.syncExceptions(s, exceptions[s])
		s.applyNewExceptions(exceptions[s], d.now)
	}
}

// setConfig replaces a customer's configuration. If its capacities or the trusted sources in the
// documents have changed, it requests a new analysis of the customer's attacks.
func (s *customerState) setConfig(p *customerConfig) {
	old := s.customerConfig
	s.customerConfig = p
	if old != nil && old.Capacity != p.Capacity {
		// The line may have been replaced, so earlier measurements no longer apply.
		s.measuredCapacity = congestion.Capacity{}
		s.peak = congestion.Peak{}
	}
	if old == nil || s.anomaly == nil {
		return
	}
	sameLine := old.Capacity == p.Capacity && old.PacketCapacity == p.PacketCapacity && old.CircuitCapacity == p.CircuitCapacity
	sameTrust := slices.Equal(old.Own.Trusted, p.Own.Trusted) && slices.Equal(old.Network.Trusted, p.Network.Trusted)
	if sameLine && sameTrust && old.ConnectionCapacity == p.ConnectionCapacity {
		return
	}
	if !sameLine {
		s.anomaly.dropCapacityEstimate()
	}
	for _, b := range s.anomaly.batches {
		for i := range b.inbound {
			x := &b.inbound[i]
			x.exempt = x.exempt || p.trusts(x.source())
		}
	}
	for _, a := range s.attacks {
		a.settingsChanged = true
		a.needsAnalysis = true
	}
}

// watchedSince returns the value of d.observedSeconds since which all addresses of prefix have been
// monitored, under any prefixes. It returns the current value if some of the addresses are new.
func (d *Detector) watchedSince(prefix netip.Prefix) float64 {
	if outer, ok := d.allocations.LookupPrefix(prefix); ok {
		return outer.since
	}
	var parts []netip.Prefix
	since := 0.0
	for p, a := range d.allocations.Subnets(prefix) {
		parts = append(parts, p)
		since = max(since, a.since)
	}
	if !space.Covered([]netip.Prefix{prefix}, space.Fewest(parts)) {
		return d.observedSeconds
	}
	return since
}

// reassignZones assigns each zone to its new allocation after a change of the inventory. If a
// zone's addresses are now divided differently, its baseline is redistributed to the new zones.
func (d *Detector) reassignZones() {
	old := d.zones
	d.zones = nil
	clear(d.zoneCache[:])
	d.zonesByPrefix = make(map[netip.Prefix]*zone, len(old))
	var divided []*zone
	for _, z := range old {
		if z.owner.ID == Unassigned {
			if owner, monitored := d.aggregates.Get(z.prefix); monitored {
				z.owner = owner
				d.addZone(z)
			}
			continue
		}
		owner, ok := d.allocations.LookupPrefix(z.prefix)
		same := ok && zonePrefix(owner.prefix, z.prefix.Addr()) == z.prefix
		strayed := func(s sample) bool {
			now, _ := d.allocations.Lookup(s.destination())
			return now != owner
		}
		if same && (!d.hasSubnets(z.prefix) || !slices.ContainsFunc(z.baseline.Samples, strayed)) {
			z.owner = owner
			d.addZone(z)
		} else {
			divided = append(divided, z)
		}
	}
	for _, z := range divided {
		d.redistributeBaseline(z)
	}
}

// hasSubnets reports whether some allocation lies strictly inside a prefix.
func (d *Detector) hasSubnets(prefix netip.Prefix) bool {
	for p := range d.allocations.Subnets(prefix) {
		if p != prefix {
			return true
		}
	}
	return false
}

// redistributeBaseline copies the baseline samples of a former zone to the zones that now contain
// their destinations.
func (d *Detector) redistributeBaseline(from *zone) {
	samplesByZone := map[*zone][]sample{}
	var order []*zone
	for _, s := range from.baseline.Samples {
		owner, ok := d.allocations.Lookup(s.destination())
		if !ok {
			continue
		}
		z := d.findOrCreateZone(owner, s.destination())
		if z == nil {
			continue
		}
		if len(z.baseline.Samples) == 0 && samplesByZone[z] == nil {
			z.age = from.age
			z.baseline.Seconds = from.baseline.Seconds
		}
		if samplesByZone[z] == nil {
			order = append(order, z)
		}
		meter := &z.meters[s.class]
		meter.usual = meter.usual.Plus(s.volume().Times(1 / from.baseline.Seconds))
		s.Weight *= float32(z.baseline.Seconds / from.baseline.Seconds)
		samplesByZone[z] = append(samplesByZone[z], s)
	}
	for _, z := range order {
		z.setBaseline(sampleWindow{slices.Concat(z.baseline.Samples, samplesByZone[z]), z.baseline.Seconds})
	}
}

// reassignAttack assigns an attack to the customer that owns most of its targets, limits it to
// those targets, and returns that customer. If no customer owns any target and none is unassigned,
// it ends the attack and returns nil.
func (d *Detector) reassignAttack(a *attackState) (owner *customerState) {
	var owned []netip.Prefix
	for _, target := range a.targets {
		for _, candidate := range d.allocationsIn(target) {
			part := space.Intersect(space.Fewest(candidate.Prefixes), a.targets)
			if space.SizeOf(part) > space.SizeOf(owned) {
				owner = candidate.customerState
				owned = part
			}
		}
	}
	if owner == nil && len(a.targets) > 0 {
		if aggregate, ok := d.aggregates.Lookup(a.targets[0].Addr()); ok && !a.link {
			owner = aggregate.customerState
			owned = d.unassignedPart(space.Intersect(space.Fewest(aggregate.Prefixes), a.targets))
		}
	}
	if len(owned) == 0 {
		d.orphanedEnds = append(d.orphanedEnds, a.endAll()...)
		return nil
	}
	a.retarget(space.Fewest(owned))
	owner.attacks = append(owner.attacks, a)
	d.openAnomaly(owner)
	return owner
}

// allocationsIn returns the most specific allocation that contains prefix. If there is none, it
// returns the allocations inside prefix.
func (n *networkState) allocationsIn(prefix netip.Prefix) (out []*allocation) {
	if outer, ok := n.allocations.LookupPrefix(prefix); ok {
		return []*allocation{outer}
	}
	for _, a := range n.allocations.Subnets(prefix) {
		out = append(out, a)
	}
	return out
}
