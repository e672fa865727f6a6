package upstream

import (
	"slices"
	"strconv"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// SelectInterfaces returns the sampled interfaces through which the upstream's traffic enters. It
// returns false unless the document names an interface for each of its routers, and all of them are
// among the sampled ones. The argument indexOf is Watcher.InterfaceIndex, or nil. It identifies the
// interfaces that the document names but the samples only number.
func SelectInterfaces(st *policy.State, u *inventory.Upstream, sampled []flow.Interface, indexOf func(inventory.UpstreamRouter) string) (selected []flow.Interface, complete bool) {
	for _, r := range u.Routers {
		wanted := candidateInterfaces(r)
		if indexOf != nil && indexOf(r) != "" {
			wanted = append(wanted, placesOfIndex(st, r, indexOf(r))...)
		}
		i := slices.IndexFunc(sampled, func(in flow.Interface) bool {
			return slices.ContainsFunc(placesOf(st, in), func(at flow.Place) bool { return slices.Contains(wanted, at) })
		})
		if r.Interface == "" || i < 0 {
			return nil, false
		}
		selected = append(selected, sampled[i])
	}
	return selected, len(selected) > 0
}

// placesOfIndex returns the names under which samples may refer to the interface of r by its ifIndex.
func placesOfIndex(st *policy.State, r inventory.UpstreamRouter, index string) []flow.Place {
	var out []flow.Place
	for _, at := range candidateInterfaces(r) {
		out = append(out, flow.PlaceOf(at.Router, index))
	}
	if router, known := st.Router(r.Router); known {
		out = append(out, flow.PlaceOf(r.Agent(router.Address).Addr().String(), index))
	}
	return out
}

// placesOf returns the names by which a document may refer to a sampled interface. The router may
// be given by its name or its address, and the interface by its name or its index.
func placesOf(st *policy.State, in flow.Interface) []flow.Place {
	routers := []string{in.Exporter.String()}
	if in.Router != "" {
		routers = append(routers, in.Router)
	}
	for r := range st.Routers() {
		if r.Address == in.Exporter {
			routers = append(routers, r.Name)
		}
	}
	var out []flow.Place
	for _, router := range routers {
		out = append(out, flow.PlaceOf(router, in.Name), flow.PlaceOf(router, strconv.FormatUint(uint64(in.Index), 10)))
	}
	return out
}
