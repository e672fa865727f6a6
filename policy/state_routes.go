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
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// RouteState describes the route that is announced for one key, and the mitigations that claim it.
type RouteState struct {
	Kind wanted.Kind
	// Rule is the announced rule. For a blackhole route, it has a destination and no actions.
	Rule flowspec.Rule
	// Owners lists the mitigations that claim the route, in order of precedence. The field Rule
	// belongs to the first. Each router group receives the rule of the first mitigation that is
	// addressed to it, so that a more severe action does not reach other groups.
	Owners []record.MitigationID
	// Changed is the index of the last entry that changed the route in a way that routers can see:
	// its creation, a change of actions or groups, or the move of a router while the actions differ
	// between groups.
	Changed record.Index
	// Groups is the sorted union of the owners' router groups. It is empty if the route goes to all
	// groups. For an upstream route, it lists the edge routers.
	Groups []string
	// Urgency is the priority of the route for routers with an announcement rate limit. Higher
	// values are announced first.
	Urgency uint32
	Expires time.Time // latest expiry time among the owners
}

// route is an immutable entry of the route table. There may be very many routes, so it stores only
// the data that cannot be derived from the mitigations that claim it.
type route struct {
	key     flowspec.Key
	owners  []record.Claim // in order of precedence
	changed record.Index
}

// updateRoutes updates the route table when a mitigation changes. It replaces the claims of the old
// version (before) with those of the new version (now). Either may be nil.
func (s *State) updateRoutes(before, now *keyedMitigation) {
	var claimed map[flowspec.Key]bool
	if now != nil {
		claimed = make(map[flowspec.Key]bool, len(now.keys))
		i := 0
		for o := range now.Claims {
			k := now.keys[i]
			i++
			if !claimed[k] { // If two rules have the same key, the first one wins.
				claimed[k] = true
				s.setClaim(k, now.ID, &o)
			}
		}
	}
	if before == nil {
		return
	}
	for _, k := range before.keys {
		if !claimed[k] {
			s.setClaim(k, before.ID, nil)
		}
	}
}

// setClaim sets the claim of mitigation id to the route with key k, or removes it if claim is nil.
// It creates or deletes the route as needed, and updates the counters.
func (s *State) setClaim(k flowspec.Key, id record.MitigationID, claim *record.Claim) {
	key := []byte(k)
	s.routeChanges.recordChangedKey(k)
	old, known := s.routes.Get(key)
	var owners []record.Claim
	if known {
		owners = old.claimsWithout(id, claim != nil)
	}
	if claim != nil {
		owners = append(owners, *claim)
	}
	if len(owners) == 0 {
		if known {
			s.routes.Remove(key)
			s.updateRouteCounts(old, -1)
		}
		return
	}
	s.sortClaims(owners)
	next := &route{key: k, owners: owners, changed: s.index}
	if known && sameAdvertisement(old.owners, next.owners) {
		next.changed = old.changed
	}
	s.routes.Set(key, next)
	// The key determines the kind and the match, so the counters change only if the groups do.
	if !known {
		s.updateRouteCounts(next, 1)
	} else if !slices.Equal(old.groups(), next.groups()) {
		s.updateRouteCounts(old, -1)
		s.updateRouteCounts(next, 1)
	}
}

// resortAllClaims sorts the claims to every route again after the order of precedence has changed.
func (s *State) resortAllClaims() {
	for _, r := range slices.Collect(s.routes.Values()) {
		if first := r.owners[0]; len(r.owners) > 1 {
			s.setClaim(r.key, first.Mitigation.ID, &first)
		}
	}
}

// claimsWithout returns a copy of the claims to r without that of mitigation id, with capacity for
// one more. It returns nil if no claim remains and willAppend is false.
func (r *route) claimsWithout(id record.MitigationID, willAppend bool) []record.Claim {
	if len(r.owners) == 1 && r.owners[0].Mitigation.ID == id && !willAppend {
		return nil
	}
	owners := make([]record.Claim, 0, len(r.owners)+1)
	for _, o := range r.owners {
		if o.Mitigation.ID != id {
			owners = append(owners, o)
		}
	}
	return owners
}

func (r *route) kind() wanted.Kind { return r.owners[0].Mitigation.Action.RouteKind() }

func (r *route) rule() *flowspec.Rule { return r.owners[0].Rule }

func (r *route) groups() []string { return groupsOfClaims(r.owners) }

func (r *route) state() *RouteState {
	first := r.owners[0].Mitigation
	out := &RouteState{
		Kind: r.kind(), Rule: *r.rule(), Owners: make([]record.MitigationID, len(r.owners)), Changed: r.changed, Groups: r.groups(),
		Urgency: r.owners[0].Urgency(), Expires: first.Expires,
	}
	for i, o := range r.owners {
		out.Owners[i] = o.Mitigation.ID
		if o.Mitigation.Expires.After(out.Expires) {
			out.Expires = o.Mitigation.Expires
		}
	}
	return out
}

// speakerRoute returns the wanted.Route for the claim o. The caller must set NotAfter and Groups.
func (r *route) speakerRoute(o record.Claim) *wanted.Route {
	return &wanted.Route{Kind: r.kind(), Rule: *o.Rule, Key: r.key, MED: medForIndex(r.changed), Urgency: o.Urgency()}
}

// sameAdvertisement reports whether two lists of claims to one route result in the same actions for
// every router group. The result does not depend on which groups exist besides those that the
// claims name. For upstream routes, it compares the blackhole services that each list requests as a
// whole.
func sameAdvertisement(a, b []record.Claim) bool {
	if a[0].Mitigation.Action.RouteKind() == wanted.Upstream {
		return slices.Equal(requestedBlackholeServices(a), requestedBlackholeServices(b))
	}
	if len(a) == 1 && len(b) == 1 {
		return slices.Equal(a[0].Rule.Actions, b[0].Rule.Actions) && slices.Equal(groupsOfClaims(a), groupsOfClaims(b))
	}
	named := []string{""} // The empty name represents the groups that no owner names.
	for _, o := range slices.Concat(a, b) {
		named = append(named, o.Mitigation.Groups...)
	}
	for _, g := range named {
		x, y := firstClaimForGroup(a, g), firstClaimForGroup(b, g)
		if (x == nil) != (y == nil) || x != nil && !slices.Equal(x.Rule.Actions, y.Rule.Actions) {
			return false
		}
	}
	return true
}

// firstClaimForGroup returns the first of the claims whose mitigation is addressed to the given
// router group, or nil if there is none.
func firstClaimForGroup(owners []record.Claim, group string) *record.Claim {
	for i := range owners {
		if owners[i].ForGroup(group) {
			return &owners[i]
		}
	}
	return nil
}

// groupsOfClaims returns the sorted union of the router groups to which the claims are addressed. A
// nil result means all groups.
func groupsOfClaims(owners []record.Claim) []string {
	if g := owners[0].Mitigation.Reach(); len(owners) == 1 && isStrictlyAscending(g) {
		if len(g) == 0 {
			return nil
		}
		return g
	}
	var all []string
	for _, o := range owners {
		if o.ForGroup("") { // This owner is meant for all groups.
			return nil
		}
		all = append(all, o.Mitigation.Reach()...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// isStrictlyAscending reports whether list is sorted and has no duplicates.
func isStrictlyAscending(list []string) bool {
	for i := 1; i < len(list); i++ {
		if list[i-1] >= list[i] {
			return false
		}
	}
	return true
}

// medForIndex returns the MULTI_EXIT_DISC (RFC 4271 section 5.1.4) of a route that last changed at
// the given log index. Newer changes get lower values, so they win best-path selection against the
// announcements of a stale node.
func medForIndex(changed record.Index) uint32 {
	if changed >= math.MaxUint32 {
		return 0
	}
	return math.MaxUint32 - uint32(changed)
}

func (s *State) updateRouteCounts(r *route, d int) {
	s.updateEntryCounts(r, d)
	groups, f := r.groups(), r.rule().Match.Family
	if len(groups) == 0 && r.kind() != wanted.Upstream {
		s.allRoutes[r.kind()][f] += d
		return
	}
	for _, g := range groups {
		addCount(&s.groupRoutes, groupKey(r.kind(), f, g), d)
	}
}

// groupKey returns the key of the route counter for a route kind, family and router group.
func groupKey(k wanted.Kind, f flowspec.Family, group string) string {
	return string(rune(k)) + string(rune(f)) + group
}

// RouteCount returns the number of routes of a kind and family that a router group receives,
// including the routes for all groups.
func (s *State) RouteCount(k wanted.Kind, f flowspec.Family, group string) int {
	if int(k) >= len(s.allRoutes) {
		return 0
	}
	n, _ := s.groupRoutes.Get([]byte(groupKey(k, f, group)))
	return n + s.allRoutes[k][f]
}

// Routes yields the announced routes, one per key, in key order.
func (s *State) Routes() iter.Seq2[flowspec.Key, *RouteState] { return s.RoutesAfter("") }

// RoutesAfter is like Routes, but yields only the routes whose key is greater than k.
func (s *State) RoutesAfter(k flowspec.Key) iter.Seq2[flowspec.Key, *RouteState] {
	return func(yield func(flowspec.Key, *RouteState) bool) {
		for _, r := range s.routes.From([]byte(k)) {
			if r.key != k && !yield(r.key, r.state()) {
				return
			}
		}
	}
}

// RuleCount returns the number of routes that Routes yields.
func (s *State) RuleCount() int { return s.routes.N }

// Route returns the announced route with key k.
func (s *State) Route(k flowspec.Key) (*RouteState, bool) {
	r, ok := s.routes.Get([]byte(k))
	if !ok {
		return nil, false
	}
	return r.state(), true
}

// Heard returns the rule that a router group receives for key k. This is the rule of the mitigation
// with the highest precedence among those that claim the key and are addressed to the group.
func (s *State) Heard(k flowspec.Key, group string) (flowspec.Rule, bool) {
	r, ok := s.routes.Get([]byte(k))
	if !ok {
		return flowspec.Rule{}, false
	}
	o := firstClaimForGroup(r.owners, group)
	if o == nil {
		return flowspec.Rule{}, false
	}
	return *o.Rule, true
}

// WantedInput holds the node-local data that State.Wanted needs to compute the desired state of the
// node's speaker.
type WantedInput struct {
	// Deadline returns the time at which a mitigation ends, on this node's boot-time monotonic
	// clock. If it is nil, the routes have a zero NotAfter.
	Deadline   func(*record.Mitigation) wanted.Instant
	Now        wanted.Instant // current time on the clock of Deadline
	LeaseUntil wanted.Instant
	// Secret looks up a TCP-MD5 secret by name in this node's configuration. A router whose secret
	// is missing or empty is marked Unusable, because it must not be dialled without it. A nil
	// function means that there are no secrets.
	Secret func(name string) (string, bool)
	// Last optionally holds the previous result of State.Wanted. It speeds up the call without
	// affecting the result, provided that Deadline still returns the same value for each unchanged
	// mitigation.
	Last *Wanted
}

// Wanted is the result of State.Wanted: the routes and sessions that the BGP speaker must have. It
// holds no reference to the State.
type Wanted struct {
	Set wanted.Set
	// Next is the time at which State.Wanted may return a different Set for the same State, because
	// a mitigation's deadline passes. It is 0 if there is no such time.
	Next wanted.Instant

	state            *table.Stamp
	speakerInventory *speakerInventory
	ownRoutes        []*wanted.Route // Set.Routes without provider routes
}

// Wanted returns the routes that a speaker must announce, in key order, together with its routers
// and prefix lists. A key appears more than once if different router groups receive the rules of
// different mitigations; those groups are then disjoint. The slices Protected and Official are
// reused until a document changes, and so is Routers unless a router has a secret.
//
// If several mitigations claim a route, or the route is for upstreams, mitigations whose deadline
// is not after in.Now are ignored: the key passes to the next mitigation, or is omitted. The field
// Next of the result is the earliest future deadline of such a mitigation, or 0 if there is none.
// Calling Wanted again at that time gives a different Set for the same State. This lets a node in a
// network partition end one mitigation's action and continue with that of the next.
func (s *State) Wanted(in WantedInput) *Wanted {
	w := s.wantedForOwnRouters(in)
	w.ownRoutes = w.Set.Routes
	w.Set.Routes = s.withProviderRoutes(w.ownRoutes, &in)
	return w
}

// wantedForOwnRouters is like State.Wanted, but omits the FlowSpec rules that are offloaded to
// providers.
func (s *State) wantedForOwnRouters(in WantedInput) *Wanted {
	b := s.speakerInventory
	b.once.Do(func() { b.build(s) })
	w := &Wanted{state: s.routeChanges.state, speakerInventory: b, Set: wanted.Set{
		Revision:     uint64(s.index),
		Protected:    b.protected,
		Official:     b.official,
		Unassigned:   b.unassigned,
		Routers:      b.routersWithSecrets(in.Secret),
		ShortestRTBH: b.shortestRTBH,
		LeaseUntil:   in.LeaseUntil,
		Withheld:     s.withheldRoutes(),
		Upstreams:    b.upstreams,
	}}
	if last := in.Last; last != nil && last.isReusable(b, in.Now) && s.qualificationRun == nil {
		if keys, known := s.routeChanges.changedSince(last.state); known {
			s.updateWantedRoutes(w, &in, keys)
			return w
		}
	}
	w.Set.Routes = make([]*wanted.Route, 0, s.routes.N)
	for r := range s.routes.Values() {
		w.Set.Routes = r.appendRoutesToAnnounce(w.Set.Routes, b, &in, &w.Next)
	}
	if s.qualificationRun != nil {
		addTestRules(s.qualificationRun, &w.Set, &in)
		// This prevents a later Set from being derived from this one and inheriting its test rules.
		w.speakerInventory = nil
	}
	return w
}

// isReusable reports whether the earlier result w can be updated incrementally. It must have been
// computed from the same documents as b, and the time w.Next must not have been reached.
func (w *Wanted) isReusable(b *speakerInventory, now wanted.Instant) bool {
	return w.speakerInventory == b && (w.Next == 0 || now < w.Next)
}

// updateWantedRoutes sets the routes of w to those of in.Last, recomputing only the given changed
// keys.
func (s *State) updateWantedRoutes(w *Wanted, in *WantedInput, keys []flowspec.Key) {
	last := in.Last
	// The route whose deadline set Next may have been removed since. That is harmless: the Set is
	// then recomputed once without change.
	w.Next = last.Next
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	if len(keys) == 0 {
		w.Set.Routes = last.ownRoutes
		return
	}
	rest := last.ownRoutes
	routes := make([]*wanted.Route, 0, max(len(rest), s.routes.N)+len(keys))
	for _, k := range keys {
		i, _ := slices.BinarySearchFunc(rest, k, func(r *wanted.Route, k flowspec.Key) int { return cmp.Compare(r.Key, k) })
		routes, rest = append(routes, rest[:i]...), rest[i:]
		for len(rest) > 0 && rest[0].Key == k {
			rest = rest[1:]
		}
		if r, ok := s.routes.Get([]byte(k)); ok {
			routes = r.appendRoutesToAnnounce(routes, w.speakerInventory, in, &w.Next)
		}
	}
	w.Set.Routes = append(routes, rest...)
}

// appendRoutesToAnnounce appends the routes to announce for the key of r. It lowers *next to the
// earliest future deadline that changes them.
func (r *route) appendRoutesToAnnounce(routes []*wanted.Route, b *speakerInventory, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	switch {
	case r.kind() == wanted.Upstream:
		return r.appendUpstreamRoutes(routes, b.upstreams, in, next)
	case len(r.owners) > 1:
		return r.appendPerGroupRoutes(routes, b.groups, in, next)
	}
	w := r.speakerRoute(r.owners[0])
	w.Groups = r.groups()
	if len(w.Groups) == 0 {
		w.Groups = b.groups
	}
	if in.Deadline != nil {
		w.NotAfter = in.Deadline(r.owners[0].Mitigation)
	}
	return append(routes, w)
}

// appendPerGroupRoutes appends the routes for a key that several mitigations claim. Each router
// group receives the rule of the first mitigation that is addressed to it and whose deadline has
// not passed.
func (r *route) appendPerGroupRoutes(routes []*wanted.Route, groups []string, in *WantedInput, next *wanted.Instant) []*wanted.Route {
	deadlines := r.ownerDeadlines(in, next)
	claimed := make(map[string]bool, len(groups))
	for i, o := range r.owners {
		if deadlines[i] <= in.Now && in.Deadline != nil {
			continue
		}
		w := r.speakerRoute(o)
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
		// The route lasts longer if another mitigation has the same action for all of these groups
		// and a later deadline.
		for j, other := range r.owners {
			if slices.Equal(other.Rule.Actions, o.Rule.Actions) && !slices.ContainsFunc(w.Groups, func(g string) bool { return !other.ForGroup(g) }) {
				w.NotAfter = max(w.NotAfter, deadlines[j])
			}
		}
		routes = append(routes, w)
	}
	return routes
}

// ownerDeadlines returns the deadline of each mitigation that claims r, or zeros if in.Deadline is
// nil. It lowers *next to the earliest deadline that is still in the future.
func (r *route) ownerDeadlines(in *WantedInput, next *wanted.Instant) []wanted.Instant {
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

// speakerInventory holds the parts of a wanted.Set that are derived from documents. It is built on
// first use and replaced whenever a document changes, so its address also serves as the version of
// the documents.
type speakerInventory struct {
	once         sync.Once
	protected    []netip.Prefix
	official     []netip.Prefix
	unassigned   []netip.Prefix
	routers      []wanted.Router
	shortestRTBH wanted.Lengths // minimum prefix lengths of blackholes
	// secrets holds the name of the TCP MD5 secret for each element of the field routers. It is nil
	// if no router has a secret.
	secrets   []string
	groups    []string // all groups, sorted
	upstreams []wanted.Service
}

func (b *speakerInventory) build(s *State) {
	sg := s.Safeguards()
	b.protected = s.inv.Protected()
	// Merge adjacent prefixes, because a destination may span several.
	b.official = space.Fewest(s.inv.Official())
	b.unassigned = s.MitigableUnassigned()
	b.shortestRTBH = wanted.Lengths{IPv4: sg.ShortestRTBH(flowspec.IPv4), IPv6: sg.ShortestRTBH(flowspec.IPv6)}
	var secrets []string
	for r := range s.Routers() {
		session := r.Session()
		session.MaxRoutes = s.routeLimit(r)
		b.routers = append(b.routers, session)
		if r.Kind() != wanted.Upstream && !r.Provider {
			// Routes for all groups do not go to upstream or provider sessions.
			b.groups = append(b.groups, r.Group)
		}
		secrets = append(secrets, r.PasswordSecret)
	}
	if slices.ContainsFunc(secrets, func(name string) bool { return name != "" }) {
		b.secrets = secrets
	}
	slices.Sort(b.groups)
	b.groups = slices.Compact(b.groups)
	b.upstreams = s.upstreamServices()
}

// routersWithSecrets returns the routers with their passwords filled in, and marks a router as
// Unusable if its secret is missing. Secrets are local to the node and are never stored in a State.
func (b *speakerInventory) routersWithSecrets(secret func(string) (string, bool)) []wanted.Router {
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
