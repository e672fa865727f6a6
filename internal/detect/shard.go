package detect

import (
	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// ownCustomers returns those of the detector's shard. From now on Add leaves out the flows of the others.
func (d *Detector) ownCustomers(all []Customer) []Customer {
	if d.shard.Whole() {
		return all
	}
	var own []Customer
	ours := &bart.Table[bool]{}
	for _, c := range all {
		has := d.shard.Has(c.ID, c.Circuit)
		if c.ID == Infrastructure {
			has = d.shard.HasInfrastructure()
		}
		if has {
			own = append(own, c)
		}
		for _, prefix := range c.Prefixes {
			ours.Insert(prefix, has)
		}
	}
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.inbox.ours = ours
	return own
}

// elsewhere reports whether a flow belongs to another shard: by its destination, or else by its source. mu is held.
func (in *inbox) elsewhere(f *decode.Flow) (is, inbound bool) {
	if in.ours == nil {
		return false, false
	}
	ours, known := in.ours.Lookup(f.Destination)
	if known {
		return !ours, true
	}
	ours, known = in.ours.Lookup(f.Source)
	return known && !ours, false
}

// campaignFloor returns how many of this shard's customers, and how much unwanted traffic to them, make a campaign. A shard has a
// random part of the customers, and so about that part of a campaign.
func (d *Detector) campaignFloor() (sites int, unwanted signature.Rate) {
	const leastPooled = 2
	shards := max(int(d.shard.Count), 1)
	return max(campaignSites/shards, leastPooled), campaignThreshold().Times(1 / float64(shards))
}
