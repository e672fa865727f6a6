package policy

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// A router that hears rules is not applied without a profile (Router.Validate). An old log may hold one: nothing is known
// of it, it is told of every rule within the safe subset, and no price is counted. The same holds for a profile that this
// version does not know, which a later one may have written.

// knownProfiles returns the profiles by name. They are made once for an inventory, because making them is not cheap.
func knownProfiles() map[string]*profile.Profile {
	all := map[string]*profile.Profile{}
	for _, p := range profile.All() {
		all[p.Name] = p
	}
	return all
}

// Profile returns what is known of the router's model; nil if nothing is.
func (s *State) Profile(r *inventory.Router) *profile.Profile {
	p := s.profiles[r.Profile]
	if p == nil {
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
	for _, name := range s.priced {
		n := d * s.profiles[name].Price(*r.rule()).Entries
		groups := r.groups()
		if len(groups) == 0 {
			count(&s.entries, entryKey(name, f, "", true), n)
		}
		for _, g := range groups {
			count(&s.entries, entryKey(name, f, g, false), n)
		}
	}
}

// reprice counts entries anew if other profiles are to be counted than before. Which they are follows from the routers.
func (s *State) reprice() {
	names := map[string]bool{}
	for r := range s.Holders() {
		if p := s.Profile(r); p != nil && r.Kind() == wanted.FlowSpec && p.Empty(r.MaxPrefix, r.TableSize()).EntriesStop > 0 {
			names[p.Name] = true
		}
	}
	priced := slices.Sorted(maps.Keys(names))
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

// fit makes the plan one that every router that hears it carries out exactly: destinations of blackholes become single
// routes, and matches that a router would ignore or approximate are split, for all routers that hear the plan. What
// cannot be split is refused. A split match takes exactly the packets of the one that it replaces.
func (p *plan) fit(s *State) reason.Reason {
	var why reason.Reason
	if p.action, why = s.resolve(p.action, space.FamilyOf(p.targets[0])); why.Code != "" {
		return why
	}
	if r := p.tooWideForAction(s.Safeguards()); r.Code != "" {
		return r
	}
	if r := p.leaveMoved(s); r.Code != "" {
		return r
	}
	if p.action.RouteKind() != wanted.FlowSpec {
		if r := p.askUpstreams(s); r.Code != "" {
			return r
		}
		if r := p.spare(s); r.Code != "" {
			return r
		}
		return p.blackholes(s.Safeguards())
	}
	if r := p.fitRouters(s); r.Code != "" {
		return r
	}
	if r := p.spare(s); r.Code != "" {
		return r
	}
	for i := range p.parts { // leaving a service out may have made what a router does not take
		trial := *p
		trial.variants, trial.cut.Pieces = p.parts[i].Matches, p.parts[i].Pieces
		if r := trial.fitRouters(s); r.Code != "" {
			return r
		}
		p.parts[i].Matches = trial.variants
	}
	return reason.Reason{}
}

// fitRouters is fit for the plan's matches.
func (p *plan) fitRouters(s *State) reason.Reason {
	var seen []*inventory.Router
	for r := range s.Holders() {
		prof := s.Profile(r)
		if prof == nil || r.Clients > 0 || slices.ContainsFunc(seen, r.MatchesLike) || !r.Hears(wanted.FlowSpec, p.groups, space.FamilyOf(p.targets[0])) {
			continue
		}
		seen = append(seen, r)
		if reason := p.fitRouter(r, prof); reason.Code != "" {
			return reason
		}
	}
	return reason.Reason{}
}

// fitRouter is fit for the first router of a profile.
func (p *plan) fitRouter(r *inventory.Router, prof *profile.Profile) reason.Reason {
	actions, _ := p.action.Wire(1) // what a rule may not pass is judged when the rate is shared
	var out []flowspec.Match
	changed := false
	for _, v := range p.variants {
		rule := flowspec.Rule{Actions: actions}
		var err error
		if rule.Match, err = v.WithDestination(p.cut.Pieces[0]); err != nil {
			return reason.UnsafeMatch.Textf("the rule for %s cannot be announced safely: %v", p.cut.Pieces[0], err)
		}
		findings := prof.Check(rule)
		if len(findings) == 0 {
			out = append(out, v)
			continue
		}
		changed = true
		pieces, err := prof.Split(rule)
		switch {
		case err == nil:
			for _, piece := range pieces {
				out = append(out, withoutDestination(piece.Match))
			}
		case p.origin == FromPolicy && len(p.variants) > 1 && onlyLaterFragments(&v):
			// What else is said of the attack still holds, and no detector can ask again in other words.
			p.notes = append(p.notes, fmt.Sprintf("non-initial fragments pass unfiltered: %s", unfit(r, &rule, err)))
		case p.origin == FromPolicy && onlyLaterLeft(&v, actions, prof):
			out = append(out, laterFragments(v))
			p.notes = append(p.notes, fmt.Sprintf("initial fragments pass unfiltered: %s", unfit(r, &rule, err)))
		default:
			return reason.Reason{Code: reason.RouterProfile, Text: unfit(r, &rule, err)}
		}
	}
	if !changed {
		return reason.Reason{}
	}
	slices.SortFunc(out, flowspec.Compare)
	out = slices.CompactFunc(out, flowspec.Match.Equal)
	switch before := len(p.variants); {
	case len(out) > attack.MatchLimit(p.variants):
		return reason.TooManyVariants.Textf("router %s (profile %s) needs %d matches for each destination in place of %d, at most %d are permitted: "+
			"name fewer values", r.Name, prof.Name, len(out), before, attack.MatchLimit(p.variants))
	case len(out) > before:
		p.notes = append(p.notes, fmt.Sprintf("split for router %s (profile %s): %d matches for each destination in place of %d, which take the same packets",
			r.Name, prof.Name, len(out), before))
	}
	p.variants = out
	return reason.Reason{}
}

// onlyLaterFragments reports whether m takes only fragments after the first, in which there is no transport header: what
// a vector has besides its ports.
func onlyLaterFragments(m *flowspec.Match) bool {
	c, ok := m.Component(flowspec.Fragment)
	return ok && len(c.Ops) == 1 && c.Ops[0].Flags&flowspec.Not == 0 && c.Ops[0].Value == flowspec.IsFragment
}

// onlyLaterLeft reports whether m takes all fragments of something, and the router could do the
// same to those after the first.
func onlyLaterLeft(m *flowspec.Match, actions []flowspec.Action, prof *profile.Profile) bool {
	c, ok := m.Component(flowspec.Fragment)
	if all := attack.AnyFragment(); !ok || len(c.Ops) != 1 || c.Ops[0] != all.Ops[0] {
		return false
	}
	return len(prof.Check(flowspec.Rule{Match: laterFragments(*m), Actions: actions})) == 0
}

// laterFragments is m with the fragments after the first in place of all.
func laterFragments(m flowspec.Match) flowspec.Match {
	out := flowspec.Match{Family: m.Family, Components: slices.Clone(m.Components)}
	for i := range out.Components {
		if out.Components[i].Type == flowspec.Fragment {
			out.Components[i] = flowspec.Fragments(flowspec.IsFragment)
		}
	}
	return out
}

// unfit says why a router cannot carry out a rule, and how to mend it, which the finding says that err is.
func unfit(r *inventory.Router, rule *flowspec.Rule, err error) string {
	return fmt.Sprintf("router %s (group %s, profile %s) cannot carry out %q: %v", r.Name, r.Group, r.Profile, rule.String(), err)
}

// withoutDestination is the match but for its destination, which need not be one by itself.
func withoutDestination(m flowspec.Match) flowspec.Match {
	out := flowspec.Match{Family: m.Family}
	for _, c := range m.Components {
		if c.Type != flowspec.DestinationPrefix {
			out.Components = append(out.Components, c)
		}
	}
	return out
}

// maxSuggestions bounds the cheaper cuts that a decision names.
const maxSuggestions = 3

// suggestions names cheaper cuts of the plan's matches, for an engineer who may choose another one.
func (p *plan) suggestions(s *State) []string {
	var out []string
	var seen []*inventory.Router
	for r := range s.Holders() {
		prof := s.Profile(r)
		if prof == nil || r.Clients > 0 || slices.ContainsFunc(seen, r.MatchesLike) || !r.Hears(p.action.RouteKind(), p.groups, space.FamilyOf(p.targets[0])) {
			continue
		}
		seen = append(seen, r)
		for _, v := range p.variants {
			m, err := v.WithDestination(p.cut.Pieces[0])
			if err != nil {
				continue
			}
			for _, cheaper := range prof.Suggest(flowspec.Rule{Match: m}) {
				if text := fmt.Sprintf("cheaper on %s: %s", prof.Name, cheaper.Text); len(out) < maxSuggestions && !slices.Contains(out, text) {
					out = append(out, text)
				}
			}
		}
	}
	return out
}

// entriesPerPiece returns what the matches cost for one destination.
func entriesPerPiece(prof *profile.Profile, variants []flowspec.Match) int {
	n := 0
	for _, m := range variants {
		host := netip.PrefixFrom(netip.IPv4Unspecified(), 32)
		if m.Family == flowspec.IPv6 {
			host = netip.PrefixFrom(netip.IPv6Unspecified(), 128)
		}
		if to, err := m.WithDestination(host); err == nil { // the longest that a destination gets
			m = to
		}
		n += prof.Price(flowspec.Rule{Match: m}).Entries
	}
	return n
}

// entriesOfRules returns what rules cost together.
func entriesOfRules(prof *profile.Profile, rules []flowspec.Rule) int {
	n := 0
	for i := range rules {
		n += prof.Price(rules[i]).Entries
	}
	return n
}

// unfitFor names an active mitigation that a changed router, as it is in s, would hear and not carry out exactly. A rule is looked at
// once for each profile, however many routers have it.
func unfitFor(s *State, changed map[string]bool) reason.Reason {
	var routers []*inventory.Router // one of those that hear the same and have one profile
	for r := range s.Holders() {
		if !changed[r.Name] || s.Profile(r) == nil || r.Clients > 0 || r.Kind() != wanted.FlowSpec || slices.ContainsFunc(routers, func(o *inventory.Router) bool {
			return o.MatchesLike(r) && o.Group == r.Group && slices.Equal(o.Families, r.Families)
		}) {
			continue
		}
		routers = append(routers, r)
	}
	for i, r := range routers {
		prof := s.Profile(r)
		for m := range s.stepsInForce {
			hears := func(r *inventory.Router) bool {
				return r.Hears(m.Action.RouteKind(), m.Groups, space.FamilyOf(m.Targets[0]))
			}
			if !hears(r) || slices.ContainsFunc(routers[:i], func(o *inventory.Router) bool { return o.MatchesLike(r) && hears(o) }) {
				continue
			}
			for j := range m.Rules {
				if findings := prof.Check(m.Rules[j]); len(findings) > 0 {
					return reason.RouterProfile.Textf("M%d is active: %s; or withdraw M%d first", m.ID, unfit(r, &m.Rules[j], findings[0]), m.ID)
				}
			}
		}
	}
	return reason.Reason{}
}
