package decide

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// affectsUpstream reports whether the apply changes the document of an upstream to which m sends
// blackhole routes.
func (a *applyOperation) affectsUpstream(m *policy.Mitigation) bool {
	return slices.ContainsFunc(m.Action.Upstream(), func(name string) bool { return a.changedUpstreams[policy.ProviderOf(name)] })
}

// revalidateUpstreams updates the upstreams and edge routers of m to match the new documents. If no
// usable upstream remains, it reverts m to an earlier escalation step or ends it, and returns
// false.
func (r *recomputation) revalidateUpstreams(m *policy.Mitigation, b *routerBudget) bool {
	asked := m.Action.Upstream()
	var left, edges, gone, problems []string
	for _, name := range asked {
		reach, why := revalidateUpstream(m, r.after, name, asked)
		if why != nil {
			gone = append(gone, name)
			problems = append(problems, why.problem)
			continue
		}
		left, edges = append(left, name), append(edges, reach...)
	}
	if len(left) == 0 {
		if why := strings.Join(problems, "; "); !r.revertToEarlierStep(m, b, why) {
			r.endMitigation(m, b, policy.EndNothingLeft, why)
		}
		return false
	}
	if len(gone) > 0 {
		o := r.resultFor(m)
		o.updated.Action = attack.AskUpstream(left...)
		o.weakenings = append(o.weakenings, fmt.Sprintf("does not ask %s any more, and what comes from there arrives again: %s", nameList(gone), strings.Join(problems, "; ")))
	}
	edges = space.SortedSet(edges, strings.Compare)
	if len(gone) > 0 || !slices.Equal(edges, m.Edges) {
		r.moveToEdgeRouters(m, edges, b)
	}
	return true
}

// moveToEdgeRouters makes the given edge routers pass on the routes of m, and describes the change.
func (r *recomputation) moveToEdgeRouters(m *policy.Mitigation, edges []string, b *routerBudget) {
	o := r.resultFor(m)
	o.updated.Edges = edges
	without := func(a, b []string) []string {
		return slices.DeleteFunc(slices.Clone(a), func(name string) bool { return slices.Contains(b, name) })
	}
	does, did := "passes the routes on", "passes it on no more"
	if m.Action.GivesUp() {
		does, did = "passes the routes on, and discards everything to these addresses as well", "discards nothing to these addresses any more"
	}
	if names := without(edges, m.Edges); len(names) > 0 {
		o.widenings = append(o.widenings, fmt.Sprintf("is now also sent to %s: each router %s", nameList(names), does))
	}
	if names := without(m.Edges, edges); len(names) > 0 {
		o.weakenings = append(o.weakenings, fmt.Sprintf("does not go to %s any more: each %s", nameList(names), did))
	}
	b.replaceUsage(m, o.updated)
}

// checkUpstreamLimits returns a refusal if the active blackhole routes exceed the max_routes of a
// changed upstream.
func (r *recomputation) checkUpstreamLimits() reason.Reason {
	for _, name := range slices.Sorted(maps.Keys(r.changedUpstreams)) {
		d, ok := r.after.Upstream(name)
		if !ok || d.MaxRoutes == 0 {
			continue
		}
		routes := map[netip.Prefix]bool{}
		for m := range r.base.Active() {
			if now := r.currentVersion(m); now.AsksUpstream(name) && (r.byID[m.ID] == nil || r.byID[m.ID].endCause == "") {
				for i := range now.Rules {
					at, _ := now.Rules[i].Match.Destination()
					routes[at] = true
				}
			}
		}
		if len(routes) > d.MaxRoutes {
			return reason.UpstreamRoutes.Textf("upstream %s would have %s, above its limit of %d (max_routes): "+
				"withdraw mitigations first, or raise max_routes",
				name, format.Plural(len(routes), "route"), d.MaxRoutes)
		}
	}
	return reason.Reason{}
}
