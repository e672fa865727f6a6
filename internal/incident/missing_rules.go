package incident

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// Lacking maps each mitigation to the routers that lack its rules, and to the time since which they
// have lacked them. The time is zero if unknown.
type Lacking map[record.MitigationID]map[string]time.Time

// AnyMitigation is a special key in a Lacking map. While no router has a BGP session, the entry for
// this key lists all routers.
const AnyMitigation record.MitigationID = 0

// NoSession is a special key in a Lacking map. Its entry lists the routers that have a BGP session
// with no node.
const NoSession record.MitigationID = math.MaxUint64

// Add records that a router has lacked the rules of a mitigation since the given time.
func (l Lacking) Add(id record.MitigationID, router string, since time.Time) {
	if l[id] == nil {
		l[id] = map[string]time.Time{}
	}
	l[id][router] = since
}

// missingRulesSnapshot holds the routers that lacked rules at the time of one check. It is
// immutable.
type missingRulesSnapshot struct {
	Lacking
	at time.Time
}

// SetMissingRules stores which routers lack which rules, and takes ownership of the given map. A
// router that already lacked the rules at the previous call keeps its earlier start time. The
// leader calls SetMissingRules once per step.
func (store *Store) SetMissingRules(found Lacking, now time.Time) {
	defer store.edits.Add(1)
	before := store.missingRules.Load().Lacking
	for id, routers := range found {
		for name, since := range routers {
			routers[name] = skew.Rebase(cmp.Or(before[id][name], since, now), now)
		}
	}
	store.missingRules.Store(&missingRulesSnapshot{found, now})
}

// RoutersLackingRules returns the sorted names of the routers that have lacked a mitigation's rules for
// longer than a BGP session needs to reconnect.
func (store *Store) RoutersLackingRules(id record.MitigationID) (names []string) {
	last := store.missingRules.Load()
	for name, since := range last.Lacking[id] {
		if last.at.Sub(since) >= reconnectGrace {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// RouterOutage describes a router that had a BGP session with no node at the last check.
type RouterOutage struct {
	Router string
	Lasted time.Duration
}

// RouterOutages returns the routers without a session, sorted by name.
func (store *Store) RouterOutages() (out []RouterOutage) {
	last := store.missingRules.Load()
	for _, name := range slices.Sorted(maps.Keys(last.Lacking[NoSession])) {
		out = append(out, RouterOutage{Router: name, Lasted: last.at.Sub(last.Lacking[NoSession][name])})
	}
	return out
}

// formatRoutersLackingRules lists the routers that lack the rules of m. It includes those outside the
// scope of m only if the estimate e shows that the attack enters, or may enter, at such a router.
func (store *Store) formatRoutersLackingRules(s *policy.State, m *record.Mitigation, e *Effect) string {
	names := store.RoutersLackingRules(m.ID)
	if e.Bypassed || e.IngressUnknown {
		for _, router := range RoutersOutsideScope(s, m) {
			names = appendUnique(names, router.Name)
		}
	}
	if len(names) > 0 {
		return reason.List(names, strings.Clone)
	}
	return ""
}

// RoutersOutsideScope returns the network's routers to which the rules of m are not sent, such as
// those of another group or address family.
func RoutersOutsideScope(s *policy.State, m *record.Mitigation) (outside []*inventory.Router) {
	if m.Action.Upstreams != "" {
		return nil // The provider discards the traffic before it reaches any router.
	}
	receivers := s.Receivers(m)
	for router := range s.Routers() {
		// A document of another kind may describe a second session of a router that has the rules.
		relevant := !router.Provider && router.Kind() == m.Action.RouteKind()
		if relevant && !slices.Contains(receivers, router.Name) {
			outside = append(outside, router)
		}
	}
	return outside
}
