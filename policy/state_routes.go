package policy

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// RouteState is what is announced for one key on the wire, and on whose behalf.
type RouteState struct {
	Kind wanted.Kind
	// Rule of a blackhole route has a destination and no actions.
	Rule flowspec.Rule
	// Owners in order of precedence: Rule is the rule of the first. A router group hears the first of those that
	// name it, so that nobody's more severe action reaches a group that it was not meant for.
	Owners []MitigationID
	// Changed is the index of the entry of the key's last change that a router can see: its appearance, other
	// actions, other groups, or a router's move while groups hear different actions.
	Changed Index
	// Groups names the router groups that hear the rule: those of all owners together, sorted. Empty: all groups. Of a route for upstreams
	// they are edge routers.
	Groups []string
	// Urgency orders pacing: higher is announced first.
	Urgency uint32
	Expires time.Time // when the last of the owners ends, if nothing else happens
}

// route is an entry of the route table. It is not changed after it was made. There may be very many, so it has only what does
// not follow from its owners.
type route struct {
	key     flowspec.Key
	owners  []Claim // in order of precedence
	changed Index
}

// reroute moves the routes from what a mitigation announced before to what it announces now. Either may be nil.
func (s *State) reroute(before, now *keyedMitigation) {
	var mine map[flowspec.Key]bool
	if now != nil {
		mine = make(map[flowspec.Key]bool, len(now.keys))
		i := 0
		for o := range now.claims {
			k := now.keys[i]
			if i++; !mine[k] { // of two rules with one key the first counts
				mine[k] = true
				s.claim(k, now.ID, &o)
			}
		}
	}
	if before == nil {
		return
	}
	for _, k := range before.keys {
		if !mine[k] {
			s.claim(k, before.ID, nil)
		}
	}
}

// claim replaces the claim of mitigation id to the key k; nil ends it.
func (s *State) claim(k flowspec.Key, id MitigationID, claim *Claim) {
	key := []byte(k)
	s.rerouted.note(k)
	old, known := s.routes.Get(key)
	var owners []Claim
	if known {
		owners = old.others(id, claim != nil)
	}
	if claim != nil {
		owners = append(owners, *claim)
	}
	if len(owners) == 0 {
		if known {
			s.routes.Remove(key)
			s.countRoute(old, -1)
		}
		return
	}
	s.sortOwners(owners)
	next := &route{key: k, owners: owners, changed: s.index}
	if known && sameWire(old.owners, next.owners) {
		next.changed = old.changed
	}
	s.routes.Set(key, next)
	// One key has one kind and one match: for the same groups it counts as before.
	if !known {
		s.countRoute(next, 1)
	} else if !slices.Equal(old.groups(), next.groups()) {
		s.countRoute(old, -1)
		s.countRoute(next, 1)
	}
}

// reorderOwners sorts the owners of every route again, after the order of precedence has changed.
func (s *State) reorderOwners() {
	for _, r := range slices.Collect(s.routes.Values()) {
		if first := r.owners[0]; len(r.owners) > 1 {
			s.claim(r.key, first.Mitigation.ID, &first)
		}
	}
}

// others returns the owners but for the mitigation id, with room for one more; nil if there is none and none follows.
func (r *route) others(id MitigationID, follows bool) []Claim {
	if len(r.owners) == 1 && r.owners[0].Mitigation.ID == id && !follows {
		return nil
	}
	owners := make([]Claim, 0, len(r.owners)+1)
	for _, o := range r.owners {
		if o.Mitigation.ID != id {
			owners = append(owners, o)
		}
	}
	return owners
}

func (r *route) kind() wanted.Kind { return r.owners[0].Mitigation.Action.RouteKind() }

func (r *route) rule() *flowspec.Rule { return r.owners[0].Rule }

func (r *route) groups() []string { return groupsOf(r.owners) }

func (r *route) state() *RouteState {
	first := r.owners[0].Mitigation
	out := &RouteState{
		Kind: r.kind(), Rule: *r.rule(), Owners: make([]MitigationID, len(r.owners)), Changed: r.changed, Groups: r.groups(),
		Urgency: r.owners[0].urgency(), Expires: first.Expires,
	}
	for i, o := range r.owners {
		out.Owners[i] = o.Mitigation.ID
		if o.Mitigation.Expires.After(out.Expires) {
			out.Expires = o.Mitigation.Expires
		}
	}
	return out
}

// wire is what a speaker is told of the owner's claim, but for NotAfter and Groups.
func (r *route) wire(o Claim) *wanted.Route {
	return &wanted.Route{Kind: r.kind(), Rule: *o.Rule, Key: r.key, MED: med(r.changed), Urgency: o.urgency()}
}

// sameWire reports whether routers see no difference between the claims of a and of b: every group hears the same
// actions. Which groups there are, beyond those that are named, makes no difference to that. Upstreams see what all owners together ask for.
func sameWire(a, b []Claim) bool {
	if a[0].Mitigation.Action.RouteKind() == wanted.Upstream {
		return slices.Equal(servicesAsked(a), servicesAsked(b))
	}
	if len(a) == 1 && len(b) == 1 {
		return slices.Equal(a[0].Rule.Actions, b[0].Rule.Actions) && slices.Equal(groupsOf(a), groupsOf(b))
	}
	named := []string{""} // the empty name stands for a group that nobody names
	for _, o := range slices.Concat(a, b) {
		named = append(named, o.Mitigation.Groups...)
	}
	for _, g := range named {
		x, y := firstFor(a, g), firstFor(b, g)
		if (x == nil) != (y == nil) || x != nil && !slices.Equal(x.Rule.Actions, y.Rule.Actions) {
			return false
		}
	}
	return true
}

// firstFor returns the first of the owners whose rule group hears, or nil.
func firstFor(owners []Claim, group string) *Claim {
	for i := range owners {
		if owners[i].ForGroup(group) {
			return &owners[i]
		}
	}
	return nil
}

// groupsOf returns the groups of all owners together, sorted; nil means all groups.
func groupsOf(owners []Claim) []string {
	if g := owners[0].Mitigation.Reach(); len(owners) == 1 && ascending(g) {
		if len(g) == 0 {
			return nil
		}
		return g
	}
	var all []string
	for _, o := range owners {
		if o.ForGroup("") { // by all groups, then
			return nil
		}
		all = append(all, o.Mitigation.Reach()...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ascending reports whether a list is sorted and names nothing twice.
func ascending(list []string) bool {
	for i := 1; i < len(list); i++ {
		if list[i-1] >= list[i] {
			return false
		}
	}
	return true
}

// med is the MULTI_EXIT_DISC of a route (RFC 4271 section 5.1.4): the newest change has the lowest one and so wins
// best path against what a stale node still announces.
func med(changed Index) uint32 {
	if changed >= math.MaxUint32 {
		return 0
	}
	return math.MaxUint32 - uint32(changed)
}

func (s *State) countRoute(r *route, d int) {
	s.countEntries(r, d)
	groups, f := r.groups(), r.rule().Match.Family
	if len(groups) == 0 && r.kind() != wanted.Upstream {
		s.allRoutes[r.kind()][f] += d
		return
	}
	for _, g := range groups {
		count(&s.groupRoutes, groupKey(r.kind(), f, g), d)
	}
}

// groupKey is a router group as far as it hears routes of a kind and family.
func groupKey(k wanted.Kind, f flowspec.Family, group string) string {
	return string(rune(k)) + string(rune(f)) + group
}

// RouteCount returns how many routes of a kind and family are for a router group.
func (s *State) RouteCount(k wanted.Kind, f flowspec.Family, group string) int {
	if int(k) >= len(s.allRoutes) {
		return 0
	}
	n, _ := s.groupRoutes.Get([]byte(groupKey(k, f, group)))
	return n + s.allRoutes[k][f]
}

// Routes yields what is announced, one route per key on the wire, in the order of the keys.
func (s *State) Routes() iter.Seq2[flowspec.Key, *RouteState] { return s.RoutesAfter("") }

// RoutesAfter is Routes without those up to k.
func (s *State) RoutesAfter(k flowspec.Key) iter.Seq2[flowspec.Key, *RouteState] {
	return func(yield func(flowspec.Key, *RouteState) bool) {
		for _, r := range s.routes.From([]byte(k)) {
			if r.key != k && !yield(r.key, r.state()) {
				return
			}
		}
	}
}

// RuleCount returns how many keys Routes yields.
func (s *State) RuleCount() int { return s.routes.N }

// Route returns what is announced for a key.
func (s *State) Route(k flowspec.Key) (*RouteState, bool) {
	r, ok := s.routes.Get([]byte(k))
	if !ok {
		return nil, false
	}
	return r.state(), true
}

// Heard returns the rule that a router group hears for a key: that of the first owner that is meant for the group.
func (s *State) Heard(k flowspec.Key, group string) (flowspec.Rule, bool) {
	r, ok := s.routes.Get([]byte(k))
	if !ok {
		return flowspec.Rule{}, false
	}
	o := firstFor(r.owners, group)
	if o == nil {
		return flowspec.Rule{}, false
	}
	return *o.Rule, true
}

// WantedInput is what a node adds to the State to tell its own speaker what to announce.
type WantedInput struct {
	// Deadline says when a mitigation ends by this node's elapsed clock; without it nothing may be announced for long.
	Deadline   func(*Mitigation) wanted.Instant
	Now        wanted.Instant // of the same clock
	LeaseUntil wanted.Instant
	// Secret returns a TCP-MD5 secret of this node's own file by its name, and whether there is one. A router whose secret
	// is not there, or is empty, is Unusable: it must not be dialled without. Nil means that there are no secrets.
	Secret func(name string) (string, bool)
	// Last is what Wanted said before, if that is at hand; nil if not. It makes Wanted quicker and changes nothing, as long as
	// Deadline says of a mitigation that has not changed what it said then.
	Last *Wanted
}

// Wanted is what State.Wanted said of a State. It keeps nothing of that State.
type Wanted struct {
	Set wanted.Set
	// Next is when the same State means another Set, 0 for never: see State.Wanted.
	Next wanted.Instant

	state  *table.Stamp
	border *border
	own    []*wanted.Route // Set.Routes without those for providers
}

// Wanted says everything that a speaker must announce, in the order of the keys. A key stands more than once when
// groups hear different owners of it; the groups are then disjoint. The slices Protected and Official are the same
// ones until a document changes; Routers are also, unless a router has a secret.
//
// An owner whose deadline is not after in.Now has no say: the key passes to the next one, or is left out. Next is the
// earliest deadline at which that may happen to a key of several owners or a route for upstreams, 0 for never: asked again then, Wanted gives
// another Set although the State is the same. It lets a node that is cut off end one owner's action and go on with
// the other's.
func (s *State) Wanted(in WantedInput) *Wanted {
	w := s.wantedByOwnRouters(in)
	w.own = w.Set.Routes
	w.Set.Routes = s.withProviderRoutes(w.own, &in)
	return w
}

// wantedByOwnRouters is Wanted without the routes for providers.
func (s *State) wantedByOwnRouters(in WantedInput) *Wanted {
	b := s.border
	b.once.Do(func() { b.fill(s) })
	w := &Wanted{state: s.rerouted.state, border: b, Set: wanted.Set{
		Revision:     uint64(s.index),
		Protected:    b.protected,
		Official:     b.official,
		Routers:      b.withSecrets(in.Secret),
		ShortestRTBH: b.shortest,
		LeaseUntil:   in.LeaseUntil,
		Withheld:     s.withheld(),
		Upstreams:    b.upstreams,
	}}
	if last := in.Last; last != nil && last.isReusable(b, in.Now) && s.qualifying == nil {
		if keys, known := s.rerouted.since(last.state); known {
			s.amend(w, &in, keys)
			return w
		}
	}
	w.Set.Routes = make([]*wanted.Route, 0, s.routes.N)
	for r := range s.routes.Values() {
		w.Set.Routes = r.appendWanted(w.Set.Routes, b, &in, &w.Next)
	}
	if s.qualifying != nil {
		s.qualifying.addTestRules(&w.Set, &in)
		w.border = nil // so that no later Set is amended from this one, and keeps its test rules
	}
	return w
}

// isReusable reports whether w was computed for the same documents as b, and no owner's deadline
// has changed its routes by now.
func (w *Wanted) isReusable(b *border, now wanted.Instant) bool {
	return w.border == b && (w.Next == 0 || now < w.Next)
}

// amend fills in the routes of w by the keys that changed since in.Last.
func (s *State) amend(w *Wanted, in *WantedInput, keys []flowspec.Key) {
	last := in.Last
	w.Next = last.Next // the key that it is about may be gone: then the Set made at that time is the same again
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	if len(keys) == 0 {
		w.Set.Routes = last.own
		return
	}
	rest := last.own
	routes := make([]*wanted.Route, 0, max(len(rest), s.routes.N)+len(keys))
	for _, k := range keys {
		i, _ := slices.BinarySearchFunc(rest, k, func(r *wanted.Route, k flowspec.Key) int { return cmp.Compare(r.Key, k) })
		routes, rest = append(routes, rest[:i]...), rest[i:]
		for len(rest) > 0 && rest[0].Key == k {
			rest = rest[1:]
		}
		if r, ok := s.routes.Get([]byte(k)); ok {
			routes = r.appendWanted(routes, w.border, in, &w.Next)
		}
	}
	w.Set.Routes = append(routes, rest...)
}

// appendWanted appends what is to be announced for the key of r.
func (r *route) appendWanted(routes []*wanted.Route, b *border, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	switch {
	case r.kind() == wanted.Upstream:
		return r.ask(routes, b.upstreams, in, next)
	case len(r.owners) > 1:
		return r.divide(routes, b.groups, in, next)
	}
	w := r.wire(r.owners[0])
	if w.Groups = r.groups(); len(w.Groups) == 0 {
		w.Groups = b.groups
	}
	if in.Deadline != nil {
		w.NotAfter = in.Deadline(r.owners[0].Mitigation)
	}
	return append(routes, w)
}

// divide appends what each group hears of a key with several owners: the first owner that is meant for the group and
// whose deadline has not come.
func (r *route) divide(routes []*wanted.Route, groups []string, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	deadlines := r.deadlines(in, next)
	claimed := make(map[string]bool, len(groups))
	for i, o := range r.owners {
		if deadlines[i] <= in.Now && in.Deadline != nil {
			continue
		}
		w := r.wire(o)
		w.NotAfter = deadlines[i]
		for _, g := range groups {
			if !claimed[g] && o.ForGroup(g) {
				claimed[g] = true
				w.Groups = append(w.Groups, g)
			}
		}
		if len(w.Groups) == 0 {
			continue
		}
		// Another owner of the same action, meant for all of these groups, keeps it announced for longer.
		for j, other := range r.owners {
			if slices.Equal(other.Rule.Actions, o.Rule.Actions) && !slices.ContainsFunc(w.Groups, func(g string) bool { return !other.ForGroup(g) }) {
				w.NotAfter = max(w.NotAfter, deadlines[j])
			}
		}
		routes = append(routes, w)
	}
	return routes
}

// deadlines returns those of the owners, all 0 if none are known, and moves next to the earliest that is still to come.
func (r *route) deadlines(in *WantedInput, next *wanted.Instant) []wanted.Instant {
	out := make([]wanted.Instant, len(r.owners))
	if in.Deadline == nil {
		return out
	}
	for i, o := range r.owners {
		out[i] = in.Deadline(o.Mitigation)
		if d := out[i]; d > in.Now && (*next == 0 || d < *next) {
			*next = d
		}
	}
	return out
}

// border is the part of a wanted.Set that comes from documents.
type border struct {
	once      sync.Once
	protected []netip.Prefix
	official  []netip.Prefix
	routers   []wanted.Router
	shortest  wanted.Lengths // of a blackhole route
	secrets   []string       // names, beside routers; nil if no router has one
	groups    []string       // all groups, sorted
	upstreams []wanted.Service
}

func (b *border) fill(s *State) {
	sg := s.Safeguards()
	b.protected = s.inv.Protected()
	b.official = space.Fewest(s.inv.Official()) // a destination may reach over several that lie side by side
	b.shortest = wanted.Lengths{IPv4: sg.ShortestRTBH(flowspec.IPv4), IPv6: sg.ShortestRTBH(flowspec.IPv6)}
	var secrets []string
	for r := range s.Routers() {
		session := r.Session()
		session.MaxRoutes = s.routesStop(r)
		b.routers = append(b.routers, session)
		if r.Kind() != wanted.Upstream && !r.Provider { // what is for all groups is not for these
			b.groups = append(b.groups, r.Group)
		}
		secrets = append(secrets, r.PasswordSecret)
	}
	if slices.ContainsFunc(secrets, func(name string) bool { return name != "" }) {
		b.secrets = secrets
	}
	slices.Sort(b.groups)
	b.groups = slices.Compact(b.groups)
	b.upstreams = s.services()
}

// withSecrets returns the routers with their passwords. Secrets belong to the node and are never kept in a State.
func (b *border) withSecrets(secret func(string) (string, bool)) []wanted.Router {
	if b.secrets == nil {
		return b.routers
	}
	routers := slices.Clone(b.routers)
	for i, name := range b.secrets {
		if name == "" {
			continue
		}
		var password string
		known := false
		if secret != nil {
			password, known = secret(name)
		}
		if !known || password == "" {
			routers[i].Unusable = fmt.Sprintf("secret %q is not in this node's config file; add it under secrets", name)
			continue
		}
		routers[i].Password = password
	}
	return routers
}
