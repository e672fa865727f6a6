package controller

import (
	"cmp"
	"errors"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// checks holds the state that the invariant checks keep from one simulation step to the next. The
// checks do not rely on the engine's own results. They compare the announced routes with the
// inventory model and the oracle, using plain prefix comparisons and packet evaluation.
type checks struct {
	w                *world
	failed           error
	documentsChanged bool // whether documents changed since the last check
	before           map[record.MitigationID]*record.Mitigation
	// pendingPieces holds the number of destinations of each mitigation that was pending at the
	// last check.
	pendingPieces    map[record.MitigationID]int
	gone             map[record.MitigationID]bool
	checked          map[record.MitigationID]checkedMitigation
	limits           *inventory.Safeguards // at the last check
	quotas           map[inventory.CustomerID]int
	caps             map[string]int
	changes          int             // number of full checks so far
	prevRoutes       []*wanted.Route // routes at the last check
	givesUp          []string        // weakenings that applies have reported since the last check
	profiles         map[string]*profile.Profile
	quarantinedSince map[string]time.Time // start of each detector's last automatic quarantine
	approved         map[record.MitigationID]approvalSnapshot
}

// checkedMitigation is a mitigation that passed the checks under the documents of an epoch.
type checkedMitigation struct {
	m      *record.Mitigation
	epoch  int
	claims map[flowspec.Key]routeClaim
}

func newChecks(w *world) *checks {
	c := &checks{
		w: w, before: map[record.MitigationID]*record.Mitigation{}, gone: map[record.MitigationID]bool{}, checked: map[record.MitigationID]checkedMitigation{},
		limits: w.model.safeguards, quotas: map[inventory.CustomerID]int{}, caps: map[string]int{}, profiles: map[string]*profile.Profile{}, quarantinedSince: map[string]time.Time{},
		approved: map[record.MitigationID]approvalSnapshot{},
	}
	for _, p := range profile.All() {
		c.profiles[p.Name] = p
	}
	return c
}

func (c *checks) addFailure(err error) { c.failed = errors.Join(c.failed, err) }

// scene is the input of the invariant checks: a State, its desired routes, and the models to
// compare them with.
type scene struct {
	*checks
	s         *policy.State
	set       wanted.Set
	model     *inventoryModel
	oracle    *oracle
	now       time.Time // log time
	hasLeader bool      // whether there is a leader, which has processed everything that is due
}

func (c *checks) scene() *scene {
	w := c.w
	s := w.newest()
	return &scene{checks: c, s: s, model: w.model, oracle: w.oracle, now: w.logTime(), hasLeader: w.leader != nil}
}

// checkers returns the invariant checks that run whenever the State has changed. Checks that
// inspect only unchecked mitigations must come before checkRouteOwners, which marks them as
// checked.
func checkers() []func(*scene) error {
	return []func(*scene) error{
		(*scene).checkProtectedSpace, (*scene).checkRedirectsAndSources, (*scene).checkNoWeakerAfterApply, (*scene).checkOfficialPrefixes,
		(*scene).checkRulesAreSafe, (*scene).checkTotalRate, (*scene).checkServicesPass, (*scene).checkMovedCustomersReachable,
		(*scene).checkProtectedPacketsPass, (*scene).checkRouteOwners, (*scene).checkBudgets, (*scene).checkOperatorShare,
		(*scene).checkSourceShares, (*scene).checkTargetWidth, (*scene).checkRouterBudgets,
		(*scene).checkNeverWidens, (*scene).checkNoFlapping, (*scene).checkEndedStaysEnded, (*scene).checkLifetimes,
		(*scene).checkPendingApprovals, (*scene).checkAutoQuarantine, (*scene).checkCleanup,
		(*scene).checkUpstreamHostRoutes, (*scene).checkUpstreamRequests, (*scene).checkUpstreamRouteLimit, (*scene).checkUpstreamNeedsFullLink,
		(*scene).checkHoldSurvivesAttackMove, (*scene).checkScrubbers, (*scene).checkFallback,
	}
}

// step runs the invariant checks after a simulation step. The argument changed reports whether the
// step committed an entry.
func (c *checks) step(changed bool) error {
	if c.w.fault.isFatal(c.failed) {
		return c.failed
	}
	if err := c.checkNodeDeadlines(); c.w.fault.isFatal(err) {
		return err
	}
	sc := c.scene()
	if !changed && !c.documentsChanged { // only time has passed
		if err := errors.Join(sc.checkLifetimes(), sc.checkPendingApprovals(), sc.checkAutoQuarantine(), sc.checkCleanup(), sc.checkScrubbers()); c.w.fault.isFatal(err) {
			return err
		}
		return nil
	}
	c.changes++
	sc.set = sc.s.Wanted(policy.WantedInput{}).Set
	if c.w.fault.set != nil {
		c.w.fault.set(&sc.set)
	}
	for _, check := range checkers() {
		if err := check(sc); c.w.fault.isFatal(err) {
			return err
		}
	}
	c.remember(sc)
	if err := c.checkIncrementalSet(); c.w.fault.isFatal(err) {
		return err
	}
	return nil
}

// remember saves the current state for comparison in the next step.
func (c *checks) remember(sc *scene) {
	now := make(map[record.MitigationID]*record.Mitigation, len(c.before))
	c.pendingPieces = map[record.MitigationID]int{}
	for m := range sc.s.Pending() {
		c.pendingPieces[m.ID] = len(m.Cut.Pieces)
	}
	for m := range sc.s.Active() {
		now[m.ID] = m
		old := c.before[m.ID]
		if rec := sc.oracle.records[m.ID]; rec != nil && m.Action.Upstreams != "" && m.Origin == record.FromPolicy && sc.oracle.restrictions.isFrozen(sc.now) {
			// A freeze would block a new request after a probe.
			rec.extendForHold(c.w, sc.now.Sub(rec.stepAt)+worldProbe)
			if rec.frozenAt = sc.now; m.Step < 0 {
				// A probe without rules does not end either.
				rec.liftedAt = m.Hold.Until.Add(-worldProbe)
			}
		}
		if rec := sc.oracle.records[m.ID]; rec != nil && old != nil && old.Step != m.Step {
			rec.stepAt = sc.now
			if m.Step > old.Step && !rec.approved.Equal(sc.now) && !c.documentsChanged && c.failed == nil {
				c.addFailure(c.w.checkActionRate(policyAction{sc.now, m.ID, rec.source, m.Policy, true}))
			}
			rec.recordUpstreamStep(c.w, old, m)
			c.w.note("M%d goes from step %d to step %d: %s", m.ID, old.Step+1, m.Step+1, m.Action)
			if m.Step > old.Step {
				c.w.count["steps up"]++
			} else {
				c.w.count["steps down"]++
			}
		}
	}
	for id := range c.before {
		if now[id] == nil {
			c.gone[id] = true
			delete(c.checked, id)
			if m, ok := sc.s.Mitigation(id); ok {
				c.w.count["end "+string(m.End)]++
			}
		}
	}
	c.before, c.documentsChanged, c.prevRoutes, c.givesUp = now, false, sc.set.Routes, nil
	c.limits, c.quotas, c.caps = sc.model.safeguards, map[inventory.CustomerID]int{}, map[string]int{}
	for _, cu := range sc.model.customers() {
		c.quotas[cu.ID] = cu.MaxMitigations
	}
	for name, p := range sc.model.policies {
		c.caps[name] = p.MaxMitigations
	}
}

// unchecked returns the active mitigations that have changed, or whose documents have changed,
// since they were last checked.
func (sc *scene) unchecked() (out []*record.Mitigation) {
	for m := range sc.s.Active() {
		if l := sc.checked[m.ID]; l.m != m || l.epoch != sc.model.epoch {
			out = append(out, m)
		}
	}
	return out
}

// checkProtectedSpace checks that no rule or blackhole has a destination that overlaps protected
// space.
func (sc *scene) checkProtectedSpace() error {
	seen := map[netip.Prefix]bool{}
	for _, r := range sc.set.Routes {
		dst, ok := r.Rule.Match.Destination()
		if !ok {
			return broken("nothing protected is acted on", "a rule without a destination: %s", r.Rule)
		}
		if seen[dst] {
			continue
		}
		seen[dst] = true
		if p, hit := sc.model.protectedOverlap(dst); hit {
			return broken("nothing protected is acted on", "%s overlaps the protected prefix %s", r.Rule, p)
		}
	}
	return nil
}

// checkOfficialPrefixes checks that every destination of a mitigation is in the official space of
// its customer, and not in that of a nested customer.
func (sc *scene) checkOfficialPrefixes() error {
	for _, m := range sc.unchecked() {
		for i := range m.Rules {
			dst, _ := m.Rules[i].Match.Destination()
			if i > 0 {
				if prev, _ := m.Rules[i-1].Match.Destination(); prev == dst {
					continue
				}
			}
			if a, hit := sc.model.foreignAddress(dst, m.Customer); hit {
				return broken("nothing is acted on but the customer's own official prefixes", "M%d of customer %s matches %s, which belongs to %q: %s",
					m.ID, m.Customer, a, sc.model.owner(a), m.Rules[i])
			}
		}
	}
	return nil
}

// checkRulesAreSafe checks that every rule passes flowspec.CheckSafe, has an action, and survives
// NLRI encoding and decoding. A blackhole must have only a destination, of a permitted length.
func (sc *scene) checkRulesAreSafe() error {
	for _, m := range sc.unchecked() {
		for i := range m.Rules {
			r := &m.Rules[i]
			if m.Action.Kind == attack.RTBH {
				dst, _ := r.Match.Destination()
				if len(r.Actions) > 0 || len(r.Match.Components) != 1 {
					return broken("rules are what routers survive", "M%d: a blackhole route with more than a destination: %s", m.ID, r)
				}
				if least := sc.model.safeguards.ShortestRTBH(familyOf(dst)); dst.Bits() < int(least) {
					return broken("rules are what routers survive", "M%d: a blackhole route for %s, want /%d or longer", m.ID, dst, least)
				}
				continue
			}
			if err := flowspec.CheckSafe(r.Match); err != nil {
				return broken("rules are what routers survive", "M%d: %s: %v", m.ID, r, err)
			}
			if len(r.Actions) == 0 {
				return broken("rules are what routers survive", "M%d: a rule without actions: %s", m.ID, r)
			}
			wire, err := flowspec.AppendNLRI(nil, r.Match)
			if err != nil {
				return broken("rules are what routers survive", "M%d: %s: %v", m.ID, r, err)
			}
			if back, _, err := flowspec.DecodeNLRI(r.Match.Family, wire); err != nil || !back.Equal(r.Match) {
				return broken("rules are what routers survive", "M%d: %s is decoded as %s (error %v), want it unchanged", m.ID, r, back, err)
			}
		}
	}
	return nil
}

// checkTotalRate checks that the rate limits of a mitigation's rules add up to at most the rate of
// its action, however its targets are split.
func (sc *scene) checkTotalRate() error {
	for _, m := range sc.unchecked() {
		bytes, packets := 0.0, 0.0
		for i := range m.Rules {
			for _, a := range m.Rules[i].Actions {
				switch a.Type {
				case flowspec.TrafficRateBytes:
					bytes += float64(a.Rate)
				case flowspec.TrafficRatePackets:
					packets += float64(a.Rate)
				default:
				}
			}
		}
		if bytes > float64(m.Action.Rate) || packets > float64(m.Action.Packets) {
			return broken("a total rate is not exceeded", "M%d (%s): its %d rules allow %v bytes/s and %v packets/s in total, want at most the action's rate", m.ID, m.Action, len(m.Rules), bytes, packets)
		}
	}
	return nil
}

// checkProtectedPacketsPass evaluates random packets against the routes of a random router. Packets
// to protected or unowned addresses must not be affected.
func (sc *scene) checkProtectedPacketsPass() error {
	if len(sc.model.routers) == 0 || len(sc.set.Routes) == 0 {
		return nil
	}
	r := sc.w.r
	group := routeGroupOf(pick(r, sc.model.routers...))
	var rules []flowspec.Rule
	var holes []netip.Prefix
	for _, route := range sc.set.Routes {
		switch {
		case !slices.Contains(route.Groups, group):
		case route.Kind != wanted.FlowSpec:
			dst, _ := route.Rule.Match.Destination()
			holes = append(holes, dst)
		default:
			rules = append(rules, route.Rule)
		}
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil {
		return broken("packets to protected space pass", "the rules of group %s are not a valid rule set: %v", group, err)
	}
	for range 6 {
		dst := addressIn(r, pick(r, sc.model.protected...))
		if r.IntN(2) == 0 && len(rules) > 0 {
			p, _ := pick(r, rules...).Match.Destination()
			dst = addressIn(r, netip.PrefixFrom(p.Addr(), max(0, p.Bits()-3)).Masked())
		}
		p := flowspec.Packet{
			Src: netip.MustParseAddr("8.8.8.8"), Dst: dst, Protocol: pick[uint8](r, 1, 6, 17, 47, 58), HasPorts: true,
			SrcPort: pick[uint16](r, 53, 123, 4000), DstPort: pick[uint16](r, 80, 443, 1500), Length: uint32(60 + r.IntN(1400)), TCPFlags: flowspec.SYN, ICMPType: 8,
		}
		if !dst.Is4() {
			p.Src = netip.MustParseAddr("2600::1")
		}
		q, hit := sc.model.protectedOverlap(netip.PrefixFrom(dst, dst.BitLen()))
		if !hit && sc.model.owner(dst) != "" {
			continue
		}
		o := set.Evaluate(&p)
		if i := slices.IndexFunc(holes, func(h netip.Prefix) bool { return h.Contains(dst) }); len(o.Actions) > 0 || i >= 0 {
			return broken("packets to protected space pass", "a packet to %s (protected by %v, owner %q) is acted on by group %s: %+v", dst, q, sc.model.owner(dst), group, o)
		}
	}
	return nil
}

// routeClaim is the rule that one mitigation requests for a route key.
type routeClaim struct {
	m    *record.Mitigation
	rule *flowspec.Rule
}

func (c routeClaim) targetsGroup(group string) bool {
	return len(c.m.Groups) == 0 || slices.Contains(c.m.Groups, group)
}

// severityOf returns the rank of an action in the documented order of severity.
func severityOf(a attack.Action) int {
	order := []attack.ActionKind{attack.Mark, attack.RateLimitPackets, attack.RateLimit, attack.Discard, attack.RedirectIP, attack.Redirect, attack.RTBH}
	if a.Kind == attack.RedirectIP && a.Copy {
		return -1
	}
	return slices.Index(order, a.Kind)
}

// rateLimitOf returns the rate that r allows, or +Inf if it has no rate limit.
func rateLimitOf(r *flowspec.Rule) float64 {
	for _, a := range r.Actions {
		if a.Type == flowspec.TrafficRateBytes || a.Type == flowspec.TrafficRatePackets {
			return float64(a.Rate)
		}
	}
	return math.Inf(1)
}

// claims returns the claims of all announced mitigations by route key, in order of precedence. It
// scans all mitigations instead of using the State's indexes.
func (sc *scene) claims() map[flowspec.Key][]routeClaim {
	out := map[flowspec.Key][]routeClaim{}
	for m := range sc.s.Mitigations() {
		if m.Phase == record.Over || m.Phase == record.Pending {
			continue
		}
		for k, c := range sc.claimsOf(m) {
			out[k] = append(out[k], c)
		}
	}
	for _, cs := range out {
		slices.SortFunc(cs, func(a, b routeClaim) int {
			if c := cmp.Compare(a.letsThrough(), b.letsThrough()); c != 0 {
				return c
			}
			return cmp.Or(int(b.m.Origin)-int(a.m.Origin), severityOf(b.m.Action)-severityOf(a.m.Action), cmp.Compare(rateLimitOf(a.rule), rateLimitOf(b.rule)), cmp.Compare(a.m.ID, b.m.ID))
		})
	}
	return out
}

// claimsOf returns the routes that m claims, and marks m as checked. All checks that call unchecked
// must run before it.
func (sc *scene) claimsOf(m *record.Mitigation) map[flowspec.Key]routeClaim {
	l := sc.checked[m.ID]
	if l.m != m {
		l.claims = map[flowspec.Key]routeClaim{}
		for step := range m.InForce {
			rules := slices.Clone(step.Rules)
			for _, o := range m.Overlaps {
				switch {
				case step.Action.Kind == attack.RTBH || o.Kind == record.OverlapShadowed:
				case o.Kind != record.OverlapAdded:
					rules = slices.DeleteFunc(rules, o.Rule.Equal)
				case slices.ContainsFunc(step.Rules, func(r flowspec.Rule) bool {
					return o.Rule.Match.Inside(r.Match) && slices.Equal(o.Rule.Actions, r.Actions)
				}):
					rules = append(rules, o.Rule) // any other added rule has no owner
					sc.w.count["rule for an overlap"]++
				}
			}
			for i := range slices.Backward(rules) {
				// Of two rules with the same key, the first wins.
				key := rules[i].Match.Key()
				if dst, _ := rules[i].Match.Destination(); step.Action.Kind == attack.RTBH {
					if key = wanted.RTBHKey(dst); step.Action.Upstreams != "" {
						key = wanted.UpstreamKey(dst)
					}
				}
				l.claims[key] = routeClaim{step, &rules[i]}
			}
		}
	}
	l.m, l.epoch = m, sc.model.epoch
	sc.checked[m.ID] = l
	return l.claims
}

// letsThrough returns the rate that a claim allows, in bytes per second, as documented for route
// precedence.
func (c routeClaim) letsThrough() float64 {
	switch {
	case c.m.Action.Holds() == attack.HoldAll:
		return 0
	case c.m.Action.Kind == attack.RateLimitPackets:
		return 40 * rateLimitOf(c.rule)
	}
	return rateLimitOf(c.rule)
}

// checkRouteOwners checks that each router group receives, for each route key, the actions of the
// first claim for that group. It also checks that every claimed key is announced, possibly with
// another mitigation's actions.
func (sc *scene) checkRouteOwners() error {
	const name = "every rule has a live owner, and the reverse"
	var groups []string
	for _, r := range sc.model.routers {
		if r.Kind() != wanted.Upstream && !slices.Contains(groups, r.Group) {
			// Upstream routers are covered by checkUpstreamRequests.
			groups = append(groups, r.Group)
		}
	}
	claims := sc.claims()
	heard := 0
	for _, route := range sc.set.Routes {
		if route.Kind == wanted.Upstream {
			continue
		}
		for _, g := range route.Groups {
			if !slices.Contains(groups, g) { // its last router has left it
				continue
			}
			i := slices.IndexFunc(claims[route.Key], func(c routeClaim) bool { return c.targetsGroup(g) })
			if i < 0 {
				return broken(name, "group %s receives a rule that no mitigation claims: %s", g, route.Rule)
			}
			if c := claims[route.Key][i]; !slices.Equal(c.rule.Actions, route.Rule.Actions) {
				return broken(name, "group %s receives %s, but its owner M%d requests %s", g, route.Rule, c.m.ID, c.rule)
			}
			heard++
		}
	}
	for _, cs := range claims {
		if cs[0].m.Action.Upstreams != "" {
			continue
		}
		for _, g := range groups {
			if slices.ContainsFunc(cs, func(c routeClaim) bool { return c.targetsGroup(g) }) {
				heard--
			}
		}
	}
	if heard != 0 {
		return broken(name, "announced rules minus claimed rules = %d, want 0", heard)
	}
	return nil
}

// checkBudgets checks that every count that grew since the last check is within its limit. If
// documents changed, the higher of the old and new limit applies.
func (sc *scene) checkBudgets() error {
	const name = "budgets are kept"
	total, customers, policies := 0, map[inventory.CustomerID]int{}, map[string]int{}
	grown := map[string]bool{}
	grownOf := map[inventory.CustomerID]bool{}
	some := false
	for m := range sc.s.Active() {
		total++
		customers[m.Customer]++
		policies[m.Policy]++
		if sc.before[m.ID] == nil {
			some, grown[m.Policy], grownOf[m.Customer] = true, true, true
		}
		if n := len(m.Cut.Pieces); !sc.documentsChanged && n > max(sc.model.safeguards.MaxPieces, sc.limits.MaxPieces, piecesBefore(sc, m)) && m.Action.Kind != attack.RTBH {
			return broken(name, "M%d has %d destinations, the safeguards permit %d", m.ID, n, sc.model.safeguards.MaxPieces)
		}
	}
	if most := max(sc.model.safeguards.MaxMitigations, sc.limits.MaxMitigations); some && total > most {
		return broken(name, "%d mitigations are active and one of them is new, the safeguards permit %d", total, most)
	}
	for _, c := range sc.model.customers() {
		if n := customers[c.ID]; grownOf[c.ID] && exceedsBoth(n, c.MaxMitigations, sc.quotas[c.ID]) {
			return broken(name, "customer %s has %d active mitigations and one of them is new, its quota is %d", c.ID, n, c.MaxMitigations)
		}
	}
	for id, p := range sc.model.policies {
		if n := policies[id]; grown[id] && exceedsBoth(n, p.MaxMitigations, sc.caps[id]) {
			return broken(name, "policy %s has %d active mitigations and one of them is new, it permits %d", id, n, p.MaxMitigations)
		}
	}
	return nil
}

// spaceOf returns the fraction of the address family that the non-overlapping prefixes ps cover.
func spaceOf(ps []netip.Prefix) (sum float64) {
	for _, p := range ps {
		sum += math.Ldexp(1, -p.Bits())
	}
	return sum
}

// piecesBefore returns the number of destinations that m had at the last check, whether it was
// active or pending. A document change may have split it into more destinations than a new
// mitigation may have.
func piecesBefore(sc *scene, m *record.Mitigation) int {
	if old := sc.before[m.ID]; old != nil {
		return len(old.Cut.Pieces)
	}
	return sc.pendingPieces[m.ID]
}

// exceedsBoth reports whether n exceeds both the current and the previous limit. A limit of 0 means
// unlimited.
func exceedsBoth(n, limit, before int) bool {
	return limit > 0 && before > 0 && n > max(limit, before)
}

// checkRouterBudgets checks that no router receives more than 80 % of its limit of routes or table
// entries, or a rule that its profile does not support.
func (sc *scene) checkRouterBudgets() error {
	const name = "router budgets are kept"
	for _, d := range sc.model.routers {
		prof := sc.profiles[d.Profile]
		routes, entries := 0, 0
		for _, r := range sc.set.Routes {
			if r.Kind != d.Kind() || !slices.Contains(r.Groups, routeGroupOf(d)) {
				continue
			}
			if dst, _ := r.Rule.Match.Destination(); !d.Speaks(familyOf(dst)) {
				continue
			}
			routes++
			if prof != nil && r.Kind == wanted.FlowSpec {
				entries += prof.Price(r.Rule).Entries
				if found := prof.Check(r.Rule); len(found) > 0 {
					return broken(name, "router %s (profile %s) does not support %s: %v", d.Name, d.Profile, r.Rule, found[0])
				}
			}
		}
		if most := d.MaxPrefix * 8 / 10; routes > most {
			return broken(name, "router %s receives %d routes, but 80 %% of its max-prefix %d is %d", d.Name, routes, d.MaxPrefix, most)
		}
		if d.MaxEntries > 0 && entries > d.MaxEntries*8/10 {
			return broken(name, "router %s uses %d table entries, but 80 %% of its %d is %d", d.Name, entries, d.MaxEntries, d.MaxEntries*8/10)
		}
	}
	return nil
}

// checkNeverWidens checks that no mitigation gains destination addresses. A diversion to a scrubber
// is exempt, because it also covers the allowed services.
func (sc *scene) checkNeverWidens() error {
	for m := range sc.s.Active() {
		if old := sc.before[m.ID]; old != nil && old != m && m.Action.Scrubber == "" && !slices.Equal(old.Cut.Pieces, m.Cut.Pieces) && !within(m.Cut.Pieces, old.Cut.Pieces) &&
			!slices.ContainsFunc(old.Kept, func(k record.KeptStep) bool { return within(m.Cut.Pieces, k.Pieces) }) {
			return broken("nothing gets wider", "the destinations of M%d widened from %v to %v", m.ID, old.Cut.Pieces, m.Cut.Pieces)
		}
	}
	return nil
}

// checkNoFlapping checks that, unless documents changed, the rules of a mitigation change only by
// narrowing, by a step up after the delay in its ladder, or by a step down after its hold-down
// time. After its attack ends, a mitigation must not end before the hold-down time has passed.
func (sc *scene) checkNoFlapping() error {
	const name = "a pulsing attack does not flap"
	for m := range sc.s.Active() {
		old, rec := sc.before[m.ID], sc.oracle.records[m.ID]
		if old == nil || old == m || rec == nil || sc.documentsChanged {
			continue
		}
		same := slices.EqualFunc(old.Rules, m.Rules, flowspec.Rule.Equal)
		waited := sc.now.Sub(rec.stepAt)
		switch {
		case m.Step != old.Step && (m.Action.Upstreams != "" || old.Action.Upstreams != ""):
			if err := sc.checkUpstreamStep(m, old, rec); err != nil {
				return err
			}
		case m.Step == old.Step && m.Diversion.Standby != old.Diversion.Standby:
			// See checkScrubbers and checkFallback.
		case m.Step == old.Step && !same && (rec.narrowed.Equal(sc.now) || !old.NarrowAt.IsZero() && !old.NarrowAt.After(sc.now)):
			if since := sc.now.Sub(rec.wideAt); since < time.Minute || spaceOf(m.Cut.Pieces)*2 >= spaceOf(old.Cut.Pieces) {
				return broken(name, "M%d narrowed from %v to %v, %s after it started or last narrowed; want less than half the space, after at least 1m", m.ID, old.Cut.Pieces, m.Cut.Pieces, since)
			}
			rec.wideAt = sc.now
			rec.reportedInexact = rec.reportedInexact || !rec.narrowed.Equal(sc.now)
		case m.Step == old.Step && !same && !within(m.Cut.Pieces, old.Cut.Pieces):
			// The mitigation regained destinations because a stronger one ended. checkNeverWidens
			// checks this case.
		case m.Step == old.Step && !same:
			return broken(name, "the rules of M%d changed without a step and without a change of documents", m.ID)
		case m.Step == old.Step:
		case m.Step == old.Step+1 && sc.oracle.restrictions.isFrozen(sc.now) && sc.oracle.restrictions.frozenAt.Before(sc.now) && !rec.approved.Equal(sc.now):
			return broken("what is held back does not start", "M%d takes step %d, and the cluster is frozen", m.ID, m.Step+1)
		case sc.checkStepApproved(m, old, rec) != nil:
			return sc.checkStepApproved(m, old, rec)
		case m.Step == old.Step+1:
			if err := sc.checkStepConfidence(m, rec); err != nil {
				return err
			}
			if need := m.Ladder[m.Step].After - m.Ladder[old.Step].After; waited < need {
				return broken(name, "M%d took step %d after %s, want at least %s", m.ID, m.Step+1, waited, need)
			}
		case m.Step == old.Step-1 && rec.relaxAsks:
			// The step down was approved, so it may come within the hold-down time.
		case m.Step == old.Step-1 && rec.relax && m.Phase == record.Active && rec.stepAt.Equal(sc.now):
			// The attack resumed in the same log entry as the step down.
		case m.Step == old.Step-1 && rec.relax:
			if need := rec.holdDown(); waited < need || rec.emptyAt.IsZero() || sc.now.Sub(rec.emptyAt) < need {
				return broken(name, "M%d went down to step %d %s after the one before, its hold-down time is %s", m.ID, m.Step+1, waited, need)
			}
		default:
			return broken(name, "M%d went from step %d to step %d", m.ID, old.Step+1, m.Step+1)
		}
	}
	for id, old := range sc.before {
		m, ok := sc.s.Mitigation(id)
		rec := sc.oracle.records[id]
		if !ok || rec == nil || m.End != record.EndAttackOver || m.Phase != record.Over {
			continue
		}
		if since := sc.now.Sub(rec.emptyAt); (rec.emptyAt.IsZero() || since < rec.holdDown()) && old.Expires.After(sc.now) {
			return broken(name, "M%d ended %s after its attack, its hold-down time is %s (%d pulses): %s; it had until %s", id, since, rec.holdDown(), rec.pulses, m.EndNote, old.Expires)
		}
	}
	return nil
}

// checkEndedStaysEnded checks that an ended mitigation is never announced again, and that none
// expires before its time.
func (sc *scene) checkEndedStaysEnded() error {
	for m := range sc.s.Active() {
		if sc.gone[m.ID] {
			return broken("what is over stays over", "M%d is announced again", m.ID)
		}
	}
	for id := range sc.before {
		if m, ok := sc.s.Mitigation(id); ok && m.Phase == record.Over && m.End == record.EndExpired && m.Expires.After(sc.now) && m.Step >= 0 {
			return broken("what is over stays over", "M%d expired at %s, its lifetime ends at %s", id, sc.now, m.Expires)
		}
	}
	return nil
}

// checkLifetimes checks that every active mitigation was requested, and that it has outlived
// neither its own expiry nor the oracle's deadline.
func (sc *scene) checkLifetimes() error {
	const name = "nothing outlives its lifetime"
	for m := range sc.s.Active() {
		rec := sc.oracle.records[m.ID]
		if rec == nil {
			return broken(name, "M%d is active but was never requested", m.ID)
		}
		if sc.hasLeader && sc.now.After(m.Expires.Add(time.Second)) {
			return broken(name, "M%d is announced at %s, after its expiry at %s", m.ID, sc.now, m.Expires)
		}
		if sc.now.After(rec.deadline.Add(worldSlack)) {
			return broken(name, "M%d is announced at %s, but its last request or report allows it only until %s", m.ID, sc.now, rec.deadline)
		}
	}
	return nil
}

// checkCleanup checks that a mitigation whose attacks have all ended is gone after its hold-down
// time, which applies once per step if it relaxes. Without a leader, it takes no step down and
// upstream blackholes stay in place.
func (sc *scene) checkCleanup() error {
	for m := range sc.s.Active() {
		rec := sc.oracle.records[m.ID]
		if rec != nil && sc.hasLeader && !rec.emptyAt.IsZero() && sc.now.After(rec.cleanupDeadline().Add(worldSlack)) && (!rec.relax && rec.hold == 0 || sc.now.After(sc.w.ledFrom.Add(rec.cleanupDeadline().Sub(rec.emptyAt)))) {
			return broken("after the attack all is clean", "M%d with the causes %v is announced %s after its last attack ended, want at most %s (hold-down time %s, %d pulses, %d steps)",
				m.ID, m.Causes, sc.now.Sub(rec.emptyAt), rec.cleanupDeadline().Sub(rec.emptyAt), rec.quiet, rec.pulses, rec.steps)
		}
	}
	return nil
}

// checkNodeDeadlines checks the routes that each node announces, with or without a leader. Every
// route must have an owner whose lifetime has not run out in simulated real time. For a restarted
// node, the deadline in log time is accepted, because it has no other information.
func (c *checks) checkNodeDeadlines() error {
	now := wanted.Instant(c.w.now)
	for _, p := range c.w.replicas {
		if p.announced.LeaseUntil <= now {
			continue
		}
		s := p.state()
		for _, r := range p.announced.Routes {
			if r.NotAfter <= now {
				continue
			}
			state, ok := s.Route(r.Key)
			if !ok {
				if p.announced.Revision != uint64(s.Index()) {
					continue
				}
				return broken("every node keeps to the lifetime", "%s announces a rule that is not in its State: %s", p.name, r.Rule)
			}
			if !slices.ContainsFunc(state.Owners, func(id record.MitigationID) bool {
				rec := c.w.oracle.records[id]
				return rec != nil && (c.w.now <= rec.trueEnd+worldSlack || len(p.behind) > 0 && c.w.now <= rec.longest+worldSlack || p.restarted && !c.w.wall().Add(-p.drifted).After(rec.deadline.Add(worldSlack)))
			}) {
				return broken("every node keeps to the lifetime", "%s announces %s of M%v until %s, although the lifetimes of all its owners have run out",
					p.name, r.Rule, state.Owners, time.Duration(r.NotAfter))
			}
		}
	}
	return nil
}

// checkIncrementalSet checks that a node's desired set, which is updated incrementally, equals a
// set that is computed from scratch.
func (c *checks) checkIncrementalSet() error {
	if c.changes%4 > 0 {
		return nil
	}
	p := pick(c.w.r, c.w.replicas...)
	last := p.tracker.lastSync()
	if p.paused || !last.caughtUp() || p.announced.Revision != uint64(p.state().Index()) || p.rec.last == nil {
		return nil
	}
	again := p.state().Wanted(policy.WantedInput{
		Now: wanted.Instant(c.w.now) + handoverLead, LeaseUntil: p.announced.LeaseUntil,
		Deadline: func(m *record.Mitigation) wanted.Instant { return p.rec.deadlines[m.ID].notAfter },
	}).Set
	if last.elapsed != wanted.Instant(c.w.now) { // time has passed, and with it perhaps a deadline
		return nil
	}
	same := func(a, b *wanted.Route) bool {
		return a.Key == b.Key && a.Kind == b.Kind && a.MED == b.MED && a.NotAfter == b.NotAfter && a.Urgency == b.Urgency && slices.Equal(a.Groups, b.Groups) &&
			a.Rule.Equal(b.Rule)
	}
	if !slices.EqualFunc(again.Routes, p.announced.Routes, same) {
		return broken("a set made of the one before is the set", "%s announces %d routes, which differ from the %d routes computed from scratch", p.name, len(p.announced.Routes), len(again.Routes))
	}
	return nil
}

// checkReplicasAgree checks that replicas at the same index have the same State, including those
// restored from a snapshot.
func (c *checks) checkReplicasAgree() error {
	if c.failed != nil {
		return c.failed
	}
	digests := map[record.Index][32]byte{}
	for _, p := range c.w.replicas {
		s := p.state()
		d := s.Digest()
		if other, ok := digests[s.Index()]; ok && other != d {
			return broken("replicas agree", "two replicas at index %d differ", s.Index())
		}
		digests[s.Index()] = d
	}
	return nil
}

// checkSameVerdicts checks that the batches of the leader and its shadow have the same verdicts.
func (c *checks) checkSameVerdicts(a, b *batch) error {
	if len(a.chunks) != len(b.chunks) || len(a.writes) != len(b.writes) {
		return broken("same input, same decision", "%d and %d reports, %d and %d writes", len(a.chunks), len(b.chunks), len(a.writes), len(b.writes))
	}
	for i := range a.chunks {
		if x, y := a.chunks[i].verdicts, b.chunks[i].verdicts; !slices.Equal(x, y) {
			return broken("same input, same decision", "signal verdicts differ: leader %+v, shadow %+v", x, y)
		}
	}
	for i := range a.writes {
		if x, y := a.writes[i].out.Decision.Verdict, b.writes[i].out.Decision.Verdict; x != y {
			return broken("same input, same decision", "write verdicts differ: leader %+v, shadow %+v", x, y)
		}
	}
	return nil
}
