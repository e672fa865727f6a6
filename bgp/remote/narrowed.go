package remote

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// View is the cluster's desired state as of one entry of its raft log.
type View struct {
	Revision uint64
	// Routes holds the desired routes. Empty Groups means all groups, and NotAfter is 0 if it is
	// unknown.
	Routes []*wanted.Route
	// Withheld lists the routes that individual routers must not receive.
	Withheld []wanted.Withheld
}

// narrow returns the intersection of the controller's set w and the view v, with the revision of v.
// It returns w unchanged if w is at least as new as v.
//
// Routes of w that v no longer has are omitted. If v has split a rule into narrower ones, those are
// announced in its place, so that the traffic stays filtered until the controller sends them.
// Likewise, a rule stays if v has replaced it with a wider one.
//
// The result never affects packets that no rule of w matches, never extends a lifetime, never sends
// a rule to a router from which w or v withholds it, and never requests an upstream that w does not
// request. A rule that is not in w is announced only if v specifies its expiry.
func (v *View) narrow(w wanted.Set) wanted.Set {
	if v.Revision <= w.Revision {
		return w
	}
	n := newNarrower(&w, v)
	for _, r := range v.Routes {
		n.addViewRoute(r)
	}
	slices.SortStableFunc(n.routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
	w.Revision = v.Revision
	w.Routes = n.routes
	w.Withheld = n.withheld
	return w
}

// narrower holds the state of one call of View.narrow.
type narrower struct {
	base  *wanted.Set
	byKey map[flowspec.Key][]*wanted.Route // routes of base by key
	// byDst indexes the routes of base by destination. It is built on first use.
	byDst *bart.Table[[]*wanted.Route]
	// inView holds the pairs of route key and group that the view has. An empty group means all
	// groups.
	inView   map[groupKey]bool
	emitted  map[groupKey]bool
	routes   []*wanted.Route
	withheld []wanted.Withheld

	view *View
	// viewByDst indexes the routes of the view by destination. It is built on first use.
	viewByDst *bart.Table[[]*wanted.Route]

	// baseWithheld and viewWithheld index the Withheld entries of base and of the view by route
	// key.
	baseWithheld, viewWithheld map[flowspec.Key][]wanted.Withheld
}

// groupKey identifies a route key within one router group.
type groupKey struct {
	key   flowspec.Key
	group string
}

func newNarrower(base *wanted.Set, v *View) *narrower {
	n := &narrower{
		base: base, byKey: make(map[flowspec.Key][]*wanted.Route, len(base.Routes)), inView: make(map[groupKey]bool, len(v.Routes)),
		emitted: make(map[groupKey]bool, len(base.Routes)), routes: make([]*wanted.Route, 0, len(base.Routes)), withheld: slices.Clip(base.Withheld),
		view: v, baseWithheld: withheldByKey(base.Withheld), viewWithheld: withheldByKey(v.Withheld),
	}
	for _, r := range base.Routes {
		n.byKey[r.Key] = append(n.byKey[r.Key], r)
	}
	for _, r := range v.Routes {
		if len(r.Groups) == 0 {
			n.inView[groupKey{key: r.Key}] = true
		}
		for _, g := range r.Groups {
			n.inView[groupKey{r.Key, g}] = true
		}
	}
	return n
}

func withheldByKey(list []wanted.Withheld) map[flowspec.Key][]wanted.Withheld {
	out := make(map[flowspec.Key][]wanted.Withheld, len(list))
	for _, k := range list {
		out[k.Key] = append(out[k.Key], k)
	}
	return out
}

// addViewRoute adds to the result as much of the view's route r as the controller's set covers. A
// router group gets r itself if the controller's set has an equal or wider rule for that group.
// Otherwise the group keeps its narrower rules that lie inside r.
func (n *narrower) addViewRoute(r *wanted.Route) {
	for _, t := range n.byKey[r.Key] {
		n.emitCombinedRoute(t, t, r)
	}
	dst, ok := destinationOf(r)
	if !ok || !slices.ContainsFunc(r.Groups, func(g string) bool { return !n.emitted[groupKey{r.Key, g}] }) {
		return
	}
	if n.byDst == nil {
		n.byDst = indexByDestination(n.base.Routes)
	}
	for _, list := range n.byDst.Supernets(dst) {
		for _, t := range list {
			if t.Kind == r.Kind && r.Rule.Match.Inside(t.Rule.Match) {
				n.emitCombinedRoute(r, t, r)
			}
		}
	}
	for _, list := range n.byDst.Subnets(dst) {
		for _, t := range list {
			if t.Kind == r.Kind && t.Rule.Match.Inside(r.Rule.Match) && !n.wouldShadowOtherRule(t, r) {
				n.emitCombinedRoute(t, t, r)
			}
		}
	}
}

// emitCombinedRoute adds a route to the result that combines the controller's route t with the
// view's route r. The new route has the match of m, which is either t or r, and the actions of r.
// It expires with t, or with r if that is earlier and the rule has changed.
//
// It is sent to the groups that both t and r list. A group is skipped if it already has r, or if it
// has or will get another route with the key of m.
func (n *narrower) emitCombinedRoute(m, t, r *wanted.Route) {
	upstreams := slices.DeleteFunc(slices.Clone(t.Upstreams), func(name string) bool { return !slices.Contains(r.Upstreams, name) })
	sameActions := slices.Equal(t.Rule.Actions, r.Rule.Actions)
	same := m == t && sameActions && len(upstreams) == len(t.Upstreams)
	switch {
	case !same && r.NotAfter == 0:
		return // The rule has changed, and its new expiry is unknown.
	case t.Kind == wanted.Upstream && len(upstreams) == 0:
		return // The view requests none of the base route's upstreams.
	}
	groups := slices.DeleteFunc(slices.Clone(t.Groups), func(g string) bool {
		notInViewRoute := len(r.Groups) > 0 && !slices.Contains(r.Groups, g)
		if notInViewRoute || n.emitted[groupKey{r.Key, g}] {
			return true
		}
		if m.Key == r.Key {
			return false
		}
		return n.emitted[groupKey{m.Key, g}] || n.inView[groupKey{m.Key, g}] || n.inView[groupKey{key: m.Key}]
	})
	if len(groups) == 0 {
		return
	}
	for _, g := range groups {
		n.emitted[groupKey{m.Key, g}] = true
	}
	if m.Key != t.Key {
		n.copyWithheld(m.Key, n.baseWithheld[t.Key])
	}
	n.copyWithheld(m.Key, n.viewWithheld[r.Key])
	end := t.NotAfter
	if r.NotAfter != 0 && (!same || t.Key != r.Key) {
		// A rule that is unchanged in the view keeps its original expiry.
		end = min(end, r.NotAfter)
	}
	if same && len(groups) == len(t.Groups) && end == t.NotAfter {
		// Reuse the pointer, so that the speaker recognises the route as unchanged.
		n.routes = append(n.routes, t)
		return
	}
	out := *t
	out.Groups = groups
	out.NotAfter = end
	out.Upstreams = upstreams
	if !same {
		out.Key = m.Key
		out.Rule = flowspec.Rule{Match: m.Rule.Match, Actions: r.Rule.Actions}
		out.MED = r.MED
	}
	n.routes = append(n.routes, &out)
}

// copyWithheld adds the given Withheld entries to the result, with their key replaced by the given
// key. A route that substitutes for another one is thereby withheld from the same routers.
func (n *narrower) copyWithheld(key flowspec.Key, list []wanted.Withheld) {
	for _, w := range list {
		w.Key = key
		n.withheld = append(n.withheld, w)
	}
}

// wouldShadowOtherRule reports whether the match of the base route t, announced with the action of
// the wider rule r, would capture packets from another rule of the view. For example, "udp dport
// 80" in place of a rate limit on "udp" would shadow a discard of "udp sport 53", which is
// evaluated after it.
func (n *narrower) wouldShadowOtherRule(t, r *wanted.Route) bool {
	if n.viewByDst == nil {
		n.viewByDst = indexByDestination(n.view.Routes)
	}
	dst, _ := destinationOf(t)
	for _, list := range n.viewByDst.Supernets(dst) {
		// Rules for longer prefixes are evaluated before t, so t cannot shadow them.
		for _, other := range list {
			between := flowspec.Compare(t.Rule.Match, other.Rule.Match) < 0 && flowspec.Compare(other.Rule.Match, r.Rule.Match) < 0
			actsOtherwise := other.Kind == r.Kind && !slices.Equal(other.Rule.Actions, r.Rule.Actions)
			if between && actsOtherwise && !t.Rule.Match.Disjoint(other.Rule.Match) {
				return true
			}
		}
	}
	return false
}

func indexByDestination(routes []*wanted.Route) *bart.Table[[]*wanted.Route] {
	table := &bart.Table[[]*wanted.Route]{}
	for _, r := range routes {
		if dst, ok := destinationOf(r); ok {
			list, _ := table.Get(dst)
			table.Insert(dst, append(list, r))
		}
	}
	return table
}

func destinationOf(r *wanted.Route) (netip.Prefix, bool) {
	c, ok := r.Rule.Match.Component(flowspec.DestinationPrefix)
	return c.Prefix, ok && c.Prefix.IsValid()
}

// Narrowed is an Announcer that omits the routes that the cluster has withdrawn, even if the last
// set from its controller still has them. The controller may be down, or may not be applying the
// raft log. Narrowed never affects more traffic than the controller's set does.
type Narrowed struct {
	Announcer
	Elapsed func() wanted.Instant // clock in which NotAfter is expressed

	// mu guards the fields below, and serialises the calls of Announcer.Set.
	mu         sync.Mutex
	base       wanted.Set // last set from the controller
	view       View
	routeCount int // number of routes after narrowing
}

// Set announces w, minus the routes that the cluster has withdrawn since the revision of w.
func (n *Narrowed) Set(ctx context.Context, w wanted.Set) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	set := n.view.narrow(w)
	if err := n.Announcer.Set(ctx, set); err != nil {
		return err
	}
	n.base = w
	n.routeCount = len(set.Routes)
	return nil
}

// Follow narrows the controller's last set to the view v and announces the result. It does nothing
// if the controller has not sent a set yet, or if v is not newer than both that set and the
// previous view.
func (n *Narrowed) Follow(ctx context.Context, v View) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.base.Revision == 0 || v.Revision <= max(n.base.Revision, n.view.Revision) {
		return nil
	}
	set := v.narrow(n.base)
	if err := n.Announcer.Set(ctx, set); err != nil {
		return err
	}
	n.view = v
	n.routeCount = len(set.Routes)
	return nil
}

// Standing describes how far a Narrowed has followed the raft log.
type Standing struct {
	// Told is the revision of the last set that the controller sent, or 0 if it has not sent one
	// yet.
	Told uint64
	// Withdrawn is the raft log index up to which the speaker has applied the cluster's
	// withdrawals.
	Withdrawn uint64
	Routes    int // number of announced routes
}

// Standing returns the revisions that n has applied, and the number of announced routes.
func (n *Narrowed) Standing() Standing {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.base.Revision == 0 {
		return Standing{}
	}
	return Standing{Told: n.base.Revision, Withdrawn: max(n.base.Revision, n.view.Revision), Routes: n.routeCount}
}
