package policy

import (
	"maps"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// Router.Validate requires a profile for a router that receives rules, but an old log may contain a
// router without one. Such a router is sent every rule within the safe subset of FlowSpec (see
// flowspec.CheckSafe), and its table entries are not counted. The same applies to a router whose
// profile was written by a later version and is unknown to this one.

// ProfileNamed returns the built-in profile with the given name, or the profile that a Profile
// document of that name defines.
func (s *State) ProfileNamed(name string) (*profile.Profile, bool) { return s.inv.Profile(name) }

// Profile returns the capability profile of router r, including its extra match components. It
// returns nil if the profile is unknown.
func (s *State) Profile(r *inventory.Router) *profile.Profile {
	p, known := s.ProfileNamed(r.Profile)
	if !known {
		return nil
	}
	return p.With(r.ExtraComponents()...)
}

// Room holds the current usage and the limits of a router. The fields ending in Stop are the
// limits, where 0 means unlimited.
type Room struct {
	Routes, RoutesStop int
	// Entries and EntriesStop refer to the router's rule table. Entries is counted only if
	// EntriesStop is set.
	Entries, EntriesStop int
}

// Room returns the usage and the limits of router r. The route limit is 80 % of its max-prefix, and
// never more than its vendor has validated. The entry limit is 80 % of its table size, taken from
// its document or else from its profile.
func (s *State) Room(r *inventory.Router) Room {
	room := Room{RoutesStop: r.MaxRules(), Routes: sumOverFamilies(r, func(f flowspec.Family) int { return s.RouteCount(r.Kind(), f, r.Group) })}
	p := s.Profile(r)
	if p == nil || r.Kind() != wanted.FlowSpec {
		return room
	}
	empty := p.Empty(r.MaxPrefix, r.TableSize())
	room.RoutesStop, room.EntriesStop = empty.RulesStop, empty.EntriesStop
	if room.EntriesStop > 0 {
		room.Entries = sumOverFamilies(r, func(f flowspec.Family) int { return s.tableEntryCount(p.Name, f, r.Group) })
	}
	return room
}

// sumOverFamilies returns the sum of count over the address families that router r supports.
func sumOverFamilies(r *inventory.Router, count func(flowspec.Family) int) int {
	n := 0
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if r.Speaks(f) {
			n += count(f)
		}
	}
	return n
}

// routeLimit returns the maximum number of routes that r may receive. For a route reflector, it
// also respects the limit of the clients.
func (s *State) routeLimit(r *inventory.Router) int {
	stop := r.MaxRules()
	if p := s.Profile(r); p != nil && r.Kind() == wanted.FlowSpec {
		stop = p.Empty(r.MaxPrefix, r.TableSize()).RulesStop
	}
	if behind := r.Weakest(); behind != nil {
		stop = min(stop, s.routeLimit(behind))
	}
	return stop
}

// entryKey returns the key of the table-entry counter for a profile, family and router group. If
// the argument all is true, it returns the key for the rules that go to all groups.
func entryKey(profile string, f flowspec.Family, group string, all bool) string {
	key := profile + "\x00" + string(rune(f))
	if all {
		return key
	}
	return key + "\x00" + group
}

func (s *State) tableEntryCount(profile string, f flowspec.Family, group string) int {
	own, _ := s.entries.Get([]byte(entryKey(profile, f, group, false)))
	all, _ := s.entries.Get([]byte(entryKey(profile, f, "", true)))
	return own + all
}

// updateEntryCounts adds the router table entries that route r needs to the counter of each profile
// in s.pricedProfiles. The factor d is 1 to add the route and -1 to remove it.
func (s *State) updateEntryCounts(r *route, d int) {
	if r.kind() != wanted.FlowSpec {
		return
	}
	f := r.rule().Match.Family
	for _, p := range s.pricedProfiles {
		n := d * p.Price(*r.rule()).Entries
		groups := r.groups()
		if len(groups) == 0 {
			addCount(&s.entries, entryKey(p.Name, f, "", true), n)
		}
		for _, g := range groups {
			addCount(&s.entries, entryKey(p.Name, f, g, false), n)
		}
	}
}

// recountTableEntries determines which profiles belong to routers with a table limit. If these
// differ from s.pricedProfiles, it rebuilds the table-entry counters.
func (s *State) recountTableEntries() {
	names := map[string]bool{}
	for r := range s.RuleTables() {
		if p := s.Profile(r); p != nil && r.Kind() == wanted.FlowSpec && p.Empty(r.MaxPrefix, r.TableSize()).EntriesStop > 0 {
			names[p.Name] = true
		}
	}
	var priced []*profile.Profile
	for _, name := range slices.Sorted(maps.Keys(names)) {
		p, _ := s.ProfileNamed(name)
		priced = append(priced, p)
	}
	if slices.Equal(priced, s.pricedProfiles) {
		return
	}
	for m := range s.active.Values() {
		s.addSourceEntries(m, -1)
	}
	s.pricedProfiles = priced
	s.entries = table.Table[int]{}
	for r := range s.routes.Values() {
		s.updateEntryCounts(r, 1)
	}
	for m := range s.active.Values() {
		s.addSourceEntries(m, 1)
	}
}

// EntriesOfRules returns the total number of table entries that rules need on a router with the
// given profile.
func EntriesOfRules(prof *profile.Profile, rules []flowspec.Rule) int {
	n := 0
	for i := range rules {
		n += prof.Price(rules[i]).Entries
	}
	return n
}

// UnsupportedComponents returns the FlowSpec component types of family f that at least one
// enforcing router cannot match. Detectors should avoid them in their signatures.
func (s *State) UnsupportedComponents(f flowspec.Family) []flowspec.ComponentType {
	var out []flowspec.ComponentType
	for t := flowspec.SourcePrefix; t <= flowspec.FlowLabel; t++ {
		for r := range s.RuleTables() {
			prof := s.Profile(r)
			enforcesFlowSpec := r.Clients == 0 && r.Hears(wanted.FlowSpec, nil, f)
			if prof == nil || !enforcesFlowSpec {
				continue
			}
			if t.In(f) && !prof.Component(f, t).OK {
				out = append(out, t)
				break
			}
		}
	}
	return out
}

// Receivers returns the names of the routers that receive the rules of m. During a canary trial,
// this is only the canary router.
func (s *State) Receivers(m *record.Mitigation) []string {
	var out []string
	for r := range s.Routers() {
		if r.Hears(m.Action.RouteKind(), m.Reach(), m.Family()) && (m.Canary.Router == "" || m.Canary.Router == r.Name) {
			out = append(out, r.Name)
		}
	}
	return out
}

// Enforcing counts the devices that enforce the rules sent to the named routers. It returns the
// number of those routers that are not route reflectors, and the number of clients behind the route
// reflectors. The reflectors of one group have the same clients, so those are counted once.
func (s *State) Enforcing(names []string) (routers, clients int) {
	behind := map[string]int{}
	for r := range s.Routers() {
		switch {
		case !slices.Contains(names, r.Name):
		case r.Clients == 0:
			routers++
		case r.Clients > behind[r.Group]:
			clients += r.Clients - behind[r.Group]
			behind[r.Group] = r.Clients
		}
	}
	return routers, clients
}
