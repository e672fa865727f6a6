package inventory

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// sessionGroup returns the router's group as the speaker sees it. A provider's router gets a
// private group that no document can name, so that rules addressed to all groups do not reach it.
func (d *Router) sessionGroup() string {
	if d.Provider {
		return "provider/" + d.Name
	}
	return d.Group
}

// FiltersOnly reports whether the provider accepts FlowSpec rules but no blackhole routes.
func (d *Upstream) FiltersOnly() bool {
	return len(d.FlowSpec) > 0 && !d.TakesBlackholes()
}

// TakesBlackholes reports whether the provider accepts blackhole routes.
func (d *Upstream) TakesBlackholes() bool {
	return !d.Scrubs() && (d.Tag != "" || len(d.Communities) > 0 || len(d.Classes) > 0)
}

// acceptsRoutes reports whether edge routers pass blackhole or diversion routes to the provider.
func (d *Upstream) acceptsRoutes() bool { return d.TakesBlackholes() || d.Scrubs() }

// MonitoredOnly reports whether the provider accepts neither FlowSpec rules nor routes, so that
// only the load of its circuits is monitored.
func (d *Upstream) MonitoredOnly() bool { return len(d.FlowSpec) == 0 && !d.acceptsRoutes() }

// validateProviderPeer checks the extra constraints on a Router document for a provider's FlowSpec
// peer.
func (c *documentValidator) validateProviderPeer(d *Router) {
	if !d.Provider {
		return
	}
	if d.Kind() != wanted.FlowSpec {
		c.addViolation("carries", "a session with a provider carries only FlowSpec rules", "omit carries; blackhole routes go through your own edge router")
	}
	if d.Clients > 0 {
		c.addViolation("clients", "the routers behind a provider's peer are not counted",
			"omit clients, and name a profile that matches the rules the provider accepts")
	}
	if d.Validation == ValidationIBGP9117 {
		c.addViolation("validation", "RFC 9117 relaxes validation only within one AS, so a provider would reject every rule",
			"ask the provider to validate by your prefix list, and write disabled-by-import-policy")
	}
}

// validateProviderRouters checks that each FlowSpec peer of the upstream d exists and is marked as
// a provider's router.
func (c *crossValidator) validateProviderRouters(d *Upstream) {
	for i, name := range d.FlowSpec {
		r, known := c.inv.Router(name)
		switch {
		case !known:
			c.addViolation(d.Ref(), indexedField("flowspec", i), fmt.Sprintf("there is no router %q", Clip(name)), "add a Router document with provider: true for the provider's peer")
		case !r.Provider:
			c.addViolation(d.Ref(), indexedField("flowspec", i), name+" is one of your own routers", "name the provider's peer, whose document has provider: true")
		}
	}
}

// isUnusedProvider reports whether r is a provider's router that no upstream names.
func (inv *Inventory) isUnusedProvider(r *Router) bool {
	for u := range inv.Upstreams() {
		if slices.Contains(u.FlowSpec, r.Name) {
			return false
		}
	}
	return r.Provider
}
