package decide

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// helpsFrom is the part of what arrives that all attacks together make up at least for an address to be given up, if the link stays full
	// without them.
	helpsFrom = 0.05
	// loadSettles is how long a blackhole takes to reach the provider and to show in what arrives. What was measured before does not say
	// whether one more address has to go.
	loadSettles = 5 * time.Second
)

// fullLink is the links to an upstream while they are full.
type fullLink struct {
	policy.LinkLoad
	to       *inventory.Upstream
	left     flowspec.BytesPerSecond // of Rate, without the attacks for which a step was just taken
	ordinary reason.Reason           // why no address is given up for them: they are full of ordinary traffic
	futile   reason.Reason           // why no further address is: those so far did not relieve them
}

// fullLinks returns the full links by upstream. Of several who measure, the greatest load counts: each may miss a part. All attacks together
// bring at most so much; 0: that is not known.
func fullLinks(s *policy.State, loads []policy.LinkLoad, attacks flowspec.BytesPerSecond, now time.Time) map[string]*fullLink {
	full := map[string]*fullLink{}
	for _, l := range loads {
		was := full[l.Upstream]
		u, _ := s.Upstream(l.Upstream)
		if now.Sub(l.At) > policy.LoadFreshness || !s.Fills(l) {
			continue
		}
		hasHigherLoad := was != nil && was.Rate >= l.Rate
		if u.RPKI == inventory.RPKIOrigin || hasHigherLoad || doubtsLoad(s, l, now) {
			continue
		}
		if l.At.Add(-l.Over).Before(s.LastAsked(l.Upstream).Add(loadSettles)) {
			continue
		}
		link := &fullLink{LinkLoad: l, to: u, left: l.Rate - awaitedRelief(s, l), futile: s.Unrelieved(l)}
		if 0 < attacks && attacks < helpsFrom*l.Rate && l.Rate-attacks >= policy.FullShare*u.Capacity {
			link.ordinary = reason.LinkNotFull.Textf("at %s the attacks were at most %s of the %s that arrived from %s: without them the circuit would have stayed full; "+
				"start a manual mitigation if it helps", now.UTC().Format(time.RFC3339), policy.RoundMeasured(attacks), policy.RoundMeasured(l.Rate), l.Upstream)
		}
		full[l.Upstream] = link
	}
	return full
}

// doubtsLoad reports whether a load does not count, since who measured it is in quarantine.
func doubtsLoad(s *policy.State, l policy.LinkLoad, now time.Time) bool {
	_, quarantined := s.Quarantined(strings.TrimPrefix(l.Source, "detector/"), now)
	return quarantined
}

// notAsked returns those of the links whose upstream does not discard yet what m asks for.
func notAsked(s *policy.State, links []*fullLink, m *policy.Mitigation) []*fullLink {
	return slices.DeleteFunc(slices.Clone(links), func(l *fullLink) bool {
		return !slices.ContainsFunc(m.Rules, func(rule flowspec.Rule) bool {
			at, _ := rule.Match.Destination()
			return !slices.ContainsFunc(s.Claims(wanted.UpstreamKey(at)), func(o policy.Claim) bool { return o.Mitigation.AsksAllOf(m, l.Upstream) })
		})
	})
}

// FullUpstreams returns the upstreams whose links are full by the loads, so that steps may ask them by themselves now.
func FullUpstreams(s *policy.State, loads []policy.LinkLoad, now time.Time) []string {
	return slices.Sorted(maps.Keys(fullLinks(s, loads, 0, now)))
}

// nextAsked returns those of NextAsks that can still be asked: a full link to another one is no reason to ask these.
func nextAsked(m *policy.Mitigation, s *policy.State) []string {
	if len(m.NextAsks()) == 0 {
		return nil
	}
	return policy.ProvidersOf(stillPossible(m, s, m.Ladder[m.NextStepIndex()].Action))
}

// LargestFirst orders reports by the size of the attack.
func LargestFirst(a, b policy.AttackReport) int {
	return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.ID, b.ID))
}

// stillFull returns those of the links to the upstreams that are full even without the attacks for which a step was just taken, and why
// others do not count. Adds says that the step would blackhole a further address.
func stillFull(links map[string]*fullLink, upstreams []string, adds bool) (out []*fullLink, ordinary reason.Reason) {
	for _, name := range upstreams {
		switch l := links[name]; {
		case l == nil:
		case l.ordinary.Code != "":
			ordinary = l.ordinary
		case adds && l.futile.Code != "":
			ordinary = l.futile
		case l.left >= policy.FullShare*l.to.Capacity:
			out = append(out, l)
		}
	}
	return out, ordinary
}

// linksToBlackhole returns the full links for whose sake m may ask upstreams now, or why it may not. A provider's filter gets its chance
// first. Traffic that may be legitimate is blackholed only by a step that a person approves.
func linksToBlackhole(links map[string]*fullLink, upstreams []string, m *policy.Mitigation, r policy.AttackReport, now time.Time) ([]*fullLink, reason.Reason) {
	full, why := stillFull(links, upstreams, m.Ladder[m.NextStepIndex()].Action.GivesUp() && !inProbe(m, now))
	full = slices.DeleteFunc(full, func(l *fullLink) bool { return awaitsFilter(m, l.LinkLoad) })
	automatic := m.Ladder[m.NextStepIndex()].Mode != inventory.ModeApprove
	if len(full) > 0 && r.MayBeLegitimate && automatic {
		return nil, reason.LowConfidence.Textf("the traffic may be a legitimate crowd or transfer, so no policy has it blackholed: " +
			"ask the provider for a rate limit, or blackhole manually")
	}
	return full, why
}

// relieve takes an attack off the links. If nobody says how large it is, the next look will tell what is left.
func relieve(links []*fullLink, attack flowspec.BytesPerSecond) {
	for _, l := range links {
		if l.left -= attack; attack == 0 {
			l.left = 0
		}
	}
}

// String says how full the links are, and who says so.
func (l *fullLink) String() string {
	return fmt.Sprintf("%s of %s (%.0f %%) arrive from %s, as %s says", policy.RoundMeasured(l.Rate), l.to.Capacity, 100*l.Rate/l.to.Capacity, l.Upstream, l.Source)
}

// whyAsked says why m asks upstreams from now on, what is given up by that, and whom it saves.
func whyAsked(m *policy.Mitigation, s *policy.State, full []*fullLink) string {
	saved := fmt.Sprintf("the other addresses of customer %s", m.Customer)
	if n := s.CustomerCount() - 1; n > 0 {
		saved = "up to " + format.Plural(n, "other customer")
	}
	what := "a part of what"
	if slices.ContainsFunc(full, func(l *fullLink) bool {
		return l.to.Effect == inventory.EffectFull && slices.Contains(m.Action.Upstream(), l.Upstream)
	}) {
		what = "what"
	}
	return fmt.Sprintf("%s; %s is sent to %s of customer %s is discarded there, to save %s",
		reason.List(full, (*fullLink).String), what, space.List(m.Cut.Pieces), m.Customer, saved)
}

// waitsForLink says that the next step of m waits until links are full; zero if it asks no upstream.
func waitsForLink(m *policy.Mitigation, s *policy.State) reason.Reason {
	var full []string
	for _, name := range nextAsked(m, s) {
		switch u, ok := s.Upstream(name); {
		case !ok:
			full = append(full, fmt.Sprintf("never for %s, which has no Upstream document any more", name))
		case u.RPKI == inventory.RPKIOrigin:
			full = append(full, fmt.Sprintf("never for %s, which drops blackhole routes that are invalid by RPKI", name))
		case u.Capacity <= 0:
			full = append(full, fmt.Sprintf("never for %s, whose document states no capacity", name))
		default:
			full = append(full, fmt.Sprintf("%s or more from %s", policy.RoundMeasured(policy.FullShare*u.Capacity), name))
		}
	}
	if len(full) == 0 {
		return reason.Reason{}
	}
	to := m.NextStepIndex()
	return reason.LinkNotFull.Textf("step %d (%s) waits until the circuit is full: %s", to+1, m.Ladder[to].Action, strings.Join(full, ", or "))
}
