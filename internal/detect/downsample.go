package detect

import (
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/flow"
)

// CanDownsample reports whether the caller may downsample the flows to a /24 or /48 network. That
// is the case if the network belongs to a single customer that has no anomaly and either has been
// learned or belongs to another shard. It is safe for concurrent use.
func (d *Detector) CanDownsample(network netip.Prefix) bool {
	owners := d.soleOwners.Load()
	if owners == nil {
		return false
	}
	s, _ := owners.LookupPrefix(network)
	return s != nil && s.canDownsample.Load()
}

// publishSingleCustomerNetworks rebuilds the table that CanDownsample reads. A network that several customers
// share gets no owner, because a small customer needs all of its samples.
func (d *Detector) publishSingleCustomerNetworks() {
	owners := &bart.Table[*customerState]{}
	customers := slices.Concat(d.customerStates, d.foreignCustomers)
	customers = slices.DeleteFunc(customers, func(s *customerState) bool { return s.ID == Unassigned })
	for _, s := range customers {
		for _, prefix := range s.Prefixes {
			if prefix.Bits() <= flow.Network(prefix.Addr()).Bits() {
				owners.Insert(prefix, s)
			}
		}
	}
	for _, s := range customers {
		for _, prefix := range s.Prefixes {
			network := flow.Network(prefix.Addr())
			if owner, _ := owners.LookupPrefix(network); prefix.Bits() > network.Bits() && owner != s {
				owners.Insert(network, nil)
			}
		}
	}
	d.soleOwners.Store(owners)
}
