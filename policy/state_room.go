package policy

import (
	"maps"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/table"
)

// A router that hears rules is not applied without a profile (Router.Validate). An old log may hold one: nothing is known
// of it, it is told of every rule within the safe subset, and no price is counted. The same holds for a profile that this
// version does not know, which a later one may have written.

// ProfileNamed returns a built-in profile, or that of a Profile document.
func (s *State) ProfileNamed(name string) (*profile.Profile, bool) { return s.inv.Profile(name) }

// Profile returns what is known of the router's model; nil if nothing is.
func (s *State) Profile(r *inventory.Router) *profile.Profile {
	p, known := s.ProfileNamed(r.Profile)
	if !known {
		return nil
	}
	return p.With(r.ExtraComponents()...)
}

// Room is how much a router may hold and how much it holds. A stop of 0 means that there is no limit to hold to.
type Room struct {
	Routes, RoutesStop   int
	Entries, EntriesStop int // of the router's table; counted only where there is a stop
}

// Room says how full a router is. The stop for routes is 80 % of its max-prefix, and never above what its vendor has
// validated; the stop for entries is 80 % of its table, as its document or else its profile states it.
func (s *State) Room(r *inventory.Router) Room {
	room := Room{RoutesStop: r.MaxRules(), Routes: perFamily(r, func(f flowspec.Family) int { return s.RouteCount(r.Kind(), f, r.Group) })}
	p := s.Profile(r)
	if p == nil || r.Kind() != wanted.FlowSpec {
		return room
	}
	empty := p.Empty(r.MaxPrefix, r.TableSize())
	room.RoutesStop, room.EntriesStop = empty.RulesStop, empty.EntriesStop
	if room.EntriesStop > 0 {
		room.Entries = perFamily(r, func(f flowspec.Family) int { return s.entriesOf(p.Name, f, r.Group) })
	}
	return room
}

// perFamily adds up what is counted of each family that the router takes.
func perFamily(r *inventory.Router, count func(flowspec.Family) int) int {
	n := 0
	for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		if r.Speaks(f) {
			n += count(f)
		}
	}
	return n
}

// routesStop returns how many routes the router may hear, and those behind it.
func (s *State) routesStop(r *inventory.Router) int {
	stop := r.MaxRules()
	if p := s.Profile(r); p != nil && r.Kind() == wanted.FlowSpec {
		stop = p.Empty(r.MaxPrefix, r.TableSize()).RulesStop
	}
	if behind := r.Weakest(); behind != nil {
		stop = min(stop, s.routesStop(behind))
	}
	return stop
}

// entryKey is the place of a count of entries: those of a family's rules that a group hears, or, without one, that all groups hear.
func entryKey(profile string, f flowspec.Family, group string, all bool) string {
	key := profile + "\x00" + string(rune(f))
	if all {
		return key
	}
	return key + "\x00" + group
}

func (s *State) entriesOf(profile string, f flowspec.Family, group string) int {
	own, _ := s.entries.Get([]byte(entryKey(profile, f, group, false)))
	all, _ := s.entries.Get([]byte(entryKey(profile, f, "", true)))
	return own + all
}

// countEntries adds the price of a route, d times, to what is counted.
func (s *State) countEntries(r *route, d int) {
	if r.kind() != wanted.FlowSpec {
		return
	}
	f := r.rule().Match.Family
	for _, p := range s.priced {
		n := d * p.Price(*r.rule()).Entries
		groups := r.groups()
		if len(groups) == 0 {
			count(&s.entries, entryKey(p.Name, f, "", true), n)
		}
		for _, g := range groups {
			count(&s.entries, entryKey(p.Name, f, g, false), n)
		}
	}
}

// reprice counts entries anew if other profiles are to be counted than before. Which they are follows from the routers.
func (s *State) reprice() {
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
	if slices.Equal(priced, s.priced) {
		return
	}
	for m := range s.active.Values() {
		s.addSourceEntries(m, -1)
	}
	s.priced, s.entries = priced, table.New[int]()
	for r := range s.routes.Values() {
		s.countEntries(r, 1)
	}
	for m := range s.active.Values() {
		s.addSourceEntries(m, 1)
	}
}

// EntriesOfRules returns what rules cost together.
func EntriesOfRules(prof *profile.Profile, rules []flowspec.Rule) int {
	n := 0
	for i := range rules {
		n += prof.Price(rules[i]).Entries
	}
	return n
}

// UnsupportedComponents returns the components of a family that some router cannot match. Signatures should avoid them.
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
