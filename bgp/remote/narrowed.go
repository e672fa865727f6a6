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

// View is what the cluster wants after an entry of its log.
type View struct {
	Revision uint64
	// Routes are those that are wanted. If an older node told of them, only the key and the groups are known, of each route or of those
	// that some router must not receive. No groups means all. NotAfter is 0 if it is not known.
	Routes []*wanted.Route
	// Withheld are those that one router must not receive.
	Withheld []wanted.Withheld
}

// narrow returns what both w and v want, with the revision of v. A set that is as new as v stays as it is.
//
// What w wants and v does not is left out. When a rule was cut into smaller ones, these are announced in its place, so that
// what they hold back does not pass until the controller tells of them. Likewise a rule stays whose place a wider one has
// taken. Nothing is announced for packets that no rule of w acts on, nor for longer, nor to a router that must not receive the rule by w
// or by v, and no upstream is asked that w does not ask. A rule that w does not have is announced only if v says what it does and when it ends.
func (v *View) narrow(w wanted.Set) wanted.Set {
	if v.Revision <= w.Revision {
		return w
	}
	n := newNarrowing(&w, v)
	for _, r := range v.Routes {
		n.add(r)
	}
	slices.SortStableFunc(n.routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
	w.Revision = v.Revision
	w.Routes = n.routes
	w.Withheld = n.withheld
	return w
}

// narrowing is the work of narrow.
type narrowing struct {
	told     *wanted.Set
	byKey    map[flowspec.Key][]*wanted.Route // of told
	byDst    *bart.Table[[]*wanted.Route]     // of told; made when it is first needed
	wanted   map[heardKey]bool                // without a group: in all of them
	taken    map[heardKey]bool
	routes   []*wanted.Route
	withheld []wanted.Withheld

	view        *View
	wantedByDst *bart.Table[[]*wanted.Route] // made when it is first needed

	// What one router must not receive, by key: as it was told, and as it is wanted.
	toldWithheld, wantedWithheld map[flowspec.Key][]wanted.Withheld
}

// heardKey is a key as one router group hears it.
type heardKey struct {
	key   flowspec.Key
	group string
}

func newNarrowing(told *wanted.Set, v *View) *narrowing {
	n := &narrowing{
		told: told, byKey: make(map[flowspec.Key][]*wanted.Route, len(told.Routes)), wanted: make(map[heardKey]bool, len(v.Routes)),
		taken: make(map[heardKey]bool, len(told.Routes)), routes: make([]*wanted.Route, 0, len(told.Routes)), withheld: slices.Clip(told.Withheld),
		view: v, toldWithheld: withheldByKey(told.Withheld), wantedWithheld: withheldByKey(v.Withheld),
	}
	for _, r := range told.Routes {
		n.byKey[r.Key] = append(n.byKey[r.Key], r)
	}
	for _, r := range v.Routes {
		if len(r.Groups) == 0 {
			n.wanted[heardKey{key: r.Key}] = true
		}
		for _, g := range r.Groups {
			n.wanted[heardKey{r.Key, g}] = true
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

// add takes up what there is of a wanted route in the set that was told. Each group gets the route itself, if one that was told to it
// is as wide, else the narrower ones that it has.
func (n *narrowing) add(r *wanted.Route) {
	for _, t := range n.byKey[r.Key] {
		n.announce(t, t, r)
	}
	dst, ok := destinationOf(r)
	if !ok || !slices.ContainsFunc(r.Groups, func(g string) bool { return !n.taken[heardKey{r.Key, g}] }) {
		return
	}
	if n.byDst == nil {
		n.byDst = byDestination(n.told.Routes)
	}
	for _, list := range n.byDst.Supernets(dst) {
		for _, t := range list {
			if t.Kind == r.Kind && r.Rule.Match.Inside(t.Rule.Match) {
				n.announce(r, t, r)
			}
		}
	}
	for _, list := range n.byDst.Subnets(dst) {
		for _, t := range list {
			if t.Kind == r.Kind && t.Rule.Match.Inside(r.Rule.Match) && !n.overrides(t, r) {
				n.announce(t, t, r)
			}
		}
	}
}

// announce adds a route with the match of m, which is t or r, and with what the wanted route r does. It ends with the route t that was
// told, or earlier with r. It goes to the groups that hear both and lack r, unless they have or get another route of that key.
func (n *narrowing) announce(m, t, r *wanted.Route) {
	upstreams := slices.DeleteFunc(slices.Clone(t.Upstreams), func(name string) bool { return !hasNoRule(r) && !slices.Contains(r.Upstreams, name) })
	sameActions := hasNoRule(r) || slices.Equal(t.Rule.Actions, r.Rule.Actions)
	same := m == t && sameActions && len(upstreams) == len(t.Upstreams)
	switch {
	case !same && r.NotAfter == 0:
		return // nobody knows when it ends
	case t.Kind == wanted.Upstream && len(upstreams) == 0:
		return // others are asked now
	}
	groups := slices.DeleteFunc(slices.Clone(t.Groups), func(g string) bool {
		notInViewRoute := len(r.Groups) > 0 && !slices.Contains(r.Groups, g)
		if notInViewRoute || n.taken[heardKey{r.Key, g}] {
			return true
		}
		if m.Key == r.Key {
			return false
		}
		return n.taken[heardKey{m.Key, g}] || n.wanted[heardKey{m.Key, g}] || n.wanted[heardKey{key: m.Key}]
	})
	if len(groups) == 0 {
		return
	}
	for _, g := range groups {
		n.taken[heardKey{m.Key, g}] = true
	}
	if m.Key != t.Key {
		n.withhold(m.Key, n.toldWithheld[t.Key])
	}
	n.withhold(m.Key, n.wantedWithheld[r.Key])
	end := t.NotAfter
	if r.NotAfter != 0 && (!same || t.Key != r.Key) { // a rule that is wanted as it was told keeps its end
		end = min(end, r.NotAfter)
	}
	if same && len(groups) == len(t.Groups) && end == t.NotAfter {
		n.routes = append(n.routes, t) // one value in memory is not looked at again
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

// withhold has the routers that must not receive one route not receive the one with that key, which stands for it.
func (n *narrowing) withhold(key flowspec.Key, list []wanted.Withheld) {
	for _, w := range list {
		w.Key = key
		n.withheld = append(n.withheld, w)
	}
}

// overrides reports whether the old match t, announced with the action of the wider rule r, would take packets from another wanted rule.
// For example, "udp dport 80" in place of a limit on "udp" would shield packets from a discard of "udp sport 53", which follows it.
func (n *narrowing) overrides(t, r *wanted.Route) bool {
	if n.wantedByDst == nil {
		n.wantedByDst = byDestination(n.view.Routes)
	}
	dst, _ := destinationOf(t)
	for _, list := range n.wantedByDst.Supernets(dst) { // rules for longer prefixes come before t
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

func byDestination(routes []*wanted.Route) *bart.Table[[]*wanted.Route] {
	table := &bart.Table[[]*wanted.Route]{}
	for _, r := range routes {
		if dst, ok := destinationOf(r); ok {
			list, _ := table.Get(dst)
			table.Insert(dst, append(list, r))
		}
	}
	return table
}

func hasNoRule(r *wanted.Route) bool { return len(r.Rule.Match.Components) == 0 }

func destinationOf(r *wanted.Route) (netip.Prefix, bool) {
	c, ok := r.Rule.Match.Component(flowspec.DestinationPrefix)
	return c.Prefix, ok && c.Prefix.IsValid()
}

// Narrowed is an Announcer that leaves out what the cluster has withdrawn, whatever its controller says: the controller may be
// dead, or may not apply the log. It never acts on more than the controller told it to.
type Narrowed struct {
	Announcer
	Elapsed func() wanted.Instant // the clock of the routes' ends

	mu   sync.Mutex // guards what follows, and the order of sets
	told wanted.Set // by the controller
	view View
	now  int // routes that are announced
}

// Set announces w without what the cluster has withdrawn since.
func (n *Narrowed) Set(ctx context.Context, w wanted.Set) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	set := n.view.narrow(w)
	if err := n.Announcer.Set(ctx, set); err != nil {
		return err
	}
	n.told = w
	n.now = len(set.Routes)
	return nil
}

// Follow goes over to v, as far as the controller told to. A view that is not newer than what is announced changes nothing.
func (n *Narrowed) Follow(ctx context.Context, v View) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.told.Revision == 0 || v.Revision <= max(n.told.Revision, n.view.Revision) {
		return nil
	}
	set := v.narrow(n.told)
	if err := n.Announcer.Set(ctx, set); err != nil {
		return err
	}
	n.view = v
	n.now = len(set.Routes)
	return nil
}

// Standing is how far a Narrowed has come.
type Standing struct {
	Told      uint64 // the entry up to which the controller has told what to announce; 0: it has told nothing yet
	Withdrawn uint64 // the entry up to which everything that is over is withdrawn
	Routes    int    // that are announced
}

// Standing returns how far n has come.
func (n *Narrowed) Standing() Standing {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.told.Revision == 0 {
		return Standing{}
	}
	return Standing{Told: n.told.Revision, Withdrawn: max(n.told.Revision, n.view.Revision), Routes: n.now}
}
