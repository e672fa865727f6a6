package inventory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Cautions returns warnings about upstream configuration that is valid but will not work as
// expected. It covers the upstreams and routers that the given documents affect, which may include
// removed documents. Each warning is a sentence without a final period.
func (inv *Inventory) Cautions(refs []DocumentRef) []string {
	affected, upstreamChanged := map[DocumentRef]bool{}, false
	for _, ref := range refs {
		switch ref.Kind {
		case KindUpstream:
			affected[ref] = true
			upstreamChanged = true
		case KindRouter:
			affected[ref] = true
		case KindPolicy:
			if d, ok := inv.Policy(ref.Name); ok {
				for _, step := range d.steps() {
					for _, name := range step.Action.Upstream() {
						upstream, _, _ := strings.Cut(name, "/")
						affected[DocumentRef{KindUpstream, upstream}] = true
					}
				}
			}
		case KindCustomer, KindProtectedBlock, KindSafeguards, KindDetector, KindScrubber, KindProfile, KindNetwork:
		}
	}
	out := inv.diversionWarnings(refs)
	if len(affected) == 0 {
		return out
	}
	named := map[string]bool{}
	for d := range inv.Upstreams() {
		concerned := affected[d.Ref()]
		for _, e := range d.Routers {
			named[e.Router] = true
			concerned = concerned || affected[DocumentRef{KindRouter, e.Router}]
		}
		if concerned {
			out = append(out, inv.upstreamWarnings(d)...)
		}
	}
	for r := range inv.Routers() {
		if !upstreamChanged && !affected[r.Ref()] {
			continue
		}
		if inv.isUnusedProvider(r) {
			out = append(out, fmt.Sprintf("router %s belongs to a provider and receives nothing: add it to flowspec in an Upstream document", r.Name))
		}
		if r.Kind() == wanted.Upstream && !named[r.Name] {
			out = append(out, fmt.Sprintf("router %s has carries: upstream but receives no routes, "+
				"because no Upstream document lists it: add it to routers in an Upstream document", r.Name))
		}
	}
	return out
}

func (inv *Inventory) upstreamWarnings(d *Upstream) []string {
	var out []string
	add := func(format string, args ...any) {
		out = append(out, fmt.Sprintf("upstream %s ", d.Name)+fmt.Sprintf(format, args...))
	}
	if !d.TakesBlackholes() {
		return out
	}
	if d.RPKI == RPKIOrigin {
		add("drops blackhole routes that are RPKI-invalid, as host routes nearly always are, so no policy uses it: " +
			"ask the provider to exempt routes with its blackhole communities from " +
			"validation. Never create a ROA or a maxLength for them: others could then hijack the addresses (RFC 9319 section 6)")
	}
	var edges []*Router
	for _, e := range d.Routers {
		if r, ok := inv.Router(e.Router); ok {
			edges = append(edges, r)
		}
	}
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		switch {
		case f == flowspec.IPv6 && !d.TakesHosts(f):
			add("does not help against attacks on %s: it accepts no prefix longer than /%d, "+
				"but tidegate announces only single addresses; ask the provider to accept a /128", f, d.LongestIPv6)
		case !slices.ContainsFunc(edges, func(r *Router) bool { return r.Speaks(f) }):
			add("does not help against attacks on %s: none of its routers accepts such routes; "+
				"set %s in their documents, and add the family if they list families", f, discardFieldName(f))
		}
	}
	return out
}
