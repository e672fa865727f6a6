package inventory

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// validateUpstreams checks the upstreams against the routers and against each other. It does
// nothing unless an Upstream or a Router document changed.
func (c *crossValidator) validateUpstreams() {
	if !c.isKindTouched(KindUpstream) && !c.isKindTouched(KindRouter) {
		return
	}
	sessions := map[UpstreamRouter]upstreamField{}
	tags := map[community.Community]upstreamField{}
	for d := range c.inv.Upstreams() {
		c.validateProviderRouters(d)
		c.validateDiversions(d)
		isTouched := func(e UpstreamRouter) bool { return c.touched[DocumentRef{KindRouter, e.Router}] }
		if c.touched[d.Ref()] || slices.ContainsFunc(d.Routers, isTouched) {
			c.violations = append(c.violations, c.inv.CheckTags(d)...)
		}
		for i, e := range d.Routers {
			if c.touched[d.Ref()] || c.touched[DocumentRef{KindRouter, e.Router}] {
				c.validateEdgeRouter(d, i)
			}
			if e.Neighbour == "" {
				continue
			}
			session, here := UpstreamRouter{Router: e.Router, Neighbour: e.Neighbour}, upstreamField{d, indexedField("routers", i) + ".neighbour"}
			c.reportSharedValue(e.Neighbour, here, sessions[session],
				"correct one of the two neighbour addresses: a BGP neighbour belongs to only one provider")
			sessions[session] = here
		}
		for _, m := range d.blackholeServices() {
			if tag, err := community.Parse(m.tag); err == nil {
				here := upstreamField{d, m.fieldPath("tag")}
				c.reportSharedValue(tag.String(), here, tags[tag],
					"give each upstream its own tag, so that edge routers can distinguish them")
				tags[tag] = here
			}
		}
	}
	for d := range c.inv.Upstreams() {
		fix := "correct the community, or give the other upstream another tag: a tag never leaves the network"
		if !c.touched[d.Ref()] { // The violation is then reported at the other upstream's tag.
			fix = "write another tag: a tag never leaves the network"
		}
		for _, m := range d.blackholeServices() {
			for i, text := range m.communities {
				if one, err := community.Parse(text); err == nil {
					c.reportSharedValue(one.String(), upstreamField{d, indexedField(m.fieldPath("communities"), i)}, tags[one], fix)
				}
			}
		}
	}
}

// upstreamField identifies one field of an Upstream document by its path.
type upstreamField struct {
	upstream *Upstream
	field    string
}

// reportSharedValue adds a violation if the fields a and b, which hold the same value, belong to
// two different upstreams. The violation is attributed to the changed upstream. It does nothing if
// b is zero or if neither upstream changed.
func (c *crossValidator) reportSharedValue(value string, a, b upstreamField, fix string) {
	if b.upstream == nil || a.upstream == b.upstream {
		return
	}
	if !c.touched[a.upstream.Ref()] {
		a, b = b, a
	}
	if c.touched[a.upstream.Ref()] {
		c.addViolation(a.upstream.Ref(), a.field, fmt.Sprintf("%s is also %s of upstream %q", value, b.field, b.upstream.Name), fix)
	}
}

// validateEdgeRouter checks that the i-th router of the upstream d exists and can pass blackhole
// routes to the provider.
func (c *crossValidator) validateEdgeRouter(d *Upstream, i int) {
	name, at := d.Routers[i].Router, indexedField("routers", i)+".router"
	const another = "a separate Router document for the edge router, with another of its addresses and carries: upstream"
	switch r, ok := c.inv.Router(name); {
	case !ok:
		c.addViolation(d.Ref(), at, fmt.Sprintf("there is no router %q", Clip(name)), "correct the name, or add "+another)
	case !d.acceptsRoutes() && !r.Provider: // The router is only polled for the circuit's load.
	case r.Clients > 0:
		c.addViolation(d.Ref(), at, fmt.Sprintf("%s is a route reflector, and blackholes for a provider go directly to the edge router", name), "name "+another)
	case r.Kind() != wanted.Upstream:
		c.addViolation(d.Ref(), at, fmt.Sprintf("the session with %s does not carry upstream routes", name), "name "+another)
	}
}

// validateUpstreamReferences checks that each upstream or upstream class named in the steps of d
// exists and accepts blackhole routes, unless the step is a valid diversion.
func (c *crossValidator) validateUpstreamReferences(d *Policy) {
	for i, step := range d.steps() {
		field := "action.upstream"
		if len(d.Ladder) > 0 {
			field = indexedField("ladder", i) + ".action.upstream"
		}
		if c.inv.ResolveDiversion(step.Action).Divert {
			c.validateDiversionStep(d, i, field)
			continue
		}
		for _, name := range step.Action.Upstream() {
			if problem, fix := c.inv.CheckAsked(name); problem != "" {
				c.addViolation(d.Ref(), field, problem, fix)
			}
		}
	}
}
