package apply

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// affectsUpstream reports whether the apply changes the document of an upstream to which m sends
// blackhole routes.
func (a *applyOperation) affectsUpstream(m *record.Mitigation) bool {
	return slices.ContainsFunc(m.Action.Upstream(), func(name string) bool { return a.changedUpstreams[record.ProviderOf(name)] })
}

// revalidateUpstreams updates the upstreams and edge routers of m to match the new documents. If no
// usable upstream remains, it reverts m to an earlier escalation step or ends it, and returns
// false.
func (r *recomputation) revalidateUpstreams(m *record.Mitigation, b *lifecycle.RouterBudget) bool {
	asked := m.Action.Upstream()
	var left, edges, gone, problems []string
	for _, name := range asked {
		reach, why := draft.RevalidateUpstream(m, r.after, name, asked)
		if why != nil {
			gone = append(gone, name)
			problems = append(problems, why.Problem)
			continue
		}
		left, edges = append(left, name), append(edges, reach...)
	}
	if len(left) == 0 {
		if why := strings.Join(problems, "; "); !r.revertToEarlierStep(m, b, why) {
			r.endMitigation(m, b, record.EndNothingLeft, why)
		}
		return false
	}
	if len(gone) > 0 {
		o := r.resultFor(m)
		o.updated.Action = attack.AskUpstream(left...)
		o.weakenings = append(o.weakenings, fmt.Sprintf("does not ask %s any more, and what comes from there arrives again: %s", draft.NameList(gone), strings.Join(problems, "; ")))
	}
	edges = space.SortedSet(edges, strings.Compare)
	if len(gone) > 0 || !slices.Equal(edges, m.Edges) {
		r.moveToEdgeRouters(m, edges, b)
	}
	return true
}

// moveToEdgeRouters makes the given edge routers pass on the routes of m, and describes the change.
func (r *recomputation) moveToEdgeRouters(m *record.Mitigation, edges []string, b *lifecycle.RouterBudget) {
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
		o.widenings = append(o.widenings, fmt.Sprintf("is now also sent to %s: each router %s", draft.NameList(names), does))
	}
	if names := without(m.Edges, edges); len(names) > 0 {
		o.weakenings = append(o.weakenings, fmt.Sprintf("does not go to %s any more: each %s", draft.NameList(names), did))
	}
	b.ReplaceUsage(m, o.updated)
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

// revalidateDiversion ends the diversion m unless the new documents still permit all of it, because
// its routes cannot be narrowed. Otherwise it updates the edge routers of m. A session that the
// documents omit ends nothing, because the router may have it all the same.
func (r *recomputation) revalidateDiversion(m *record.Mitigation, b *lifecycle.RouterBudget) {
	prefixes, edges, refusal := draft.DivertedRoutes(r.after, m.Action, m.Targets)
	changesOwner := slices.ContainsFunc(m.Targets, func(p netip.Prefix) bool {
		_, owner, ok := r.after.Owner(p)
		return !ok || owner.ID != m.Customer
	})
	switch {
	case refusal != nil:
		r.endMitigation(m, b, record.EndNothingLeft, refusal.Problem)
	case changesOwner:
		r.endMitigation(m, b, record.EndNothingLeft, fmt.Sprintf("%s no longer belongs to customer %s", space.List(m.Targets), m.Customer))
	case !slices.Equal(prefixes, m.Targets):
		r.endMitigation(m, b, record.EndNothingLeft, fmt.Sprintf("upstream %s no longer lists %s", m.Action.Upstreams, space.List(m.Targets)))
	case !slices.Equal(edges, m.Edges):
		r.moveToEdgeRouters(m, edges, b)
	}
}

// reconcileScrubbers adds to an apply's decision and plan the effects of its documents on diverted
// mitigations.
func (a *applyOperation) reconcileScrubbers(d *decision.Decision, precomputed *policy.Precomputed, e policy.Entry) error {
	if a.base.DiversionCount() == 0 {
		return nil
	}
	after, err := a.base.Apply(policy.Entry{Index: a.base.Index() + 1, At: e.At, By: e.By, Precomputed: precomputed}, d.Changes)
	if err != nil {
		return err
	}
	x := lifecycle.ScrubberPass{S: after, E: e}
	x.ReconcileDiversions(nil)
	for _, m := range x.D.Mitigations {
		if m.Phase == record.Over {
			a.plan.Ended = append(a.plan.Ended, m.ID)
		}
	}
	a.plan.GivesUp = slices.Concat(a.plan.GivesUp, x.Weakenings)
	a.plan.Cautions = slices.Concat(a.plan.Cautions, slices.DeleteFunc(x.Messages, func(text string) bool { return slices.Contains(x.Weakenings, text) }))
	lifecycle.UpdateMitigations(d, x.D.Mitigations)
	d.Changes = append(d.Changes, x.D.Changes...)
	return x.Err
}
