package enforcer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
)

// trackedRule holds the state and counters of a rule that a controller announces, or that was
// restored from the previous process.
type trackedRule struct {
	best          receiver.Route
	from          []netip.Addr
	refusal       string    // why the rule is refused, or ""
	inexact       string    // why enforcement is inexact, or ""
	affectedByGRO bool      // GRO causes the refusal or inexactness
	installed     time.Time // zero if not in the kernel
	matched       cumulativeCounter
	discarded     cumulativeCounter
	lastHit       time.Time
	// counterNames holds the kernel's names for the counters of matched and of discarded packets.
	counterNames [2]string

	// restoredUntil is the expiry time of a rule restored from the previous process. It is zero for
	// other rules.
	restoredUntil time.Time
}

// cumulativeCounter accumulates the readings of a kernel counter across resets of that counter.
type cumulativeCounter struct{ sum, last Counts }

// update records a reading of the kernel counter and reports whether it includes new packets.
func (t *cumulativeCounter) update(reading Counts) bool {
	if reading.Packets < t.last.Packets || reading.Bytes < t.last.Bytes {
		t.last = Counts{}
	}
	grown := reading.Packets > t.last.Packets
	t.sum.Packets += reading.Packets - t.last.Packets
	t.sum.Bytes += reading.Bytes - t.last.Bytes
	t.last = reading
	return grown
}

// blackholeCommunity is the well-known BLACKHOLE community (RFC 7999).
const blackholeCommunity = 65535<<16 | 666

// reconcile programs the kernel with the best routes of all sessions and with the restored rules,
// and records the resulting state of each rule.
func (e *Enforcer) reconcile(ctx context.Context) error {
	// Read the restored rules before the BGP table. An announcement moves a rule from the former to
	// the latter, so in this order the rule is in at least one of the two copies.
	restored := e.restored.snapshot()
	table := e.router.Table()
	if ctx.Err() != nil { // Sessions that close at shutdown must not withdraw rules.
		return nil
	}
	set, rtbh, same := e.updateTrackedRules(table, restored)
	if same {
		return nil
	}
	defer e.saveRules()
	plan, changed, err := e.programKernel(set, rtbh)
	e.mu.Lock()
	defer e.mu.Unlock()
	defer wake(e.reportDue)
	now := time.Now()
	if err != nil {
		e.tableError = err.Error()
		for _, h := range e.rules {
			h.installed = time.Time{} // The kernel's state is unknown.
		}
		return err
	}
	e.tableError = ""
	if changed {
		e.programmedAt = now
	}
	e.order = e.order[:0]
	for i := range plan.Rules {
		p := &plan.Rules[i]
		h := e.rules[p.Key]
		if h == nil {
			continue
		}
		e.order = append(e.order, p.Key)
		h.refusal, h.counterNames = p.Refused, [2]string{p.Matched, p.Discarded}
		h.inexact = p.Inexact
		h.affectedByGRO = p.AffectedByGRO
		if h.refusal != "" {
			h.installed = time.Time{}
		} else if h.installed.IsZero() {
			h.installed = now
		}
	}
	return nil
}

// redirectError indicates that the kernel refused the policy routing for a next hop.
type redirectError struct {
	hop netip.Addr
	err error
}

func (e *redirectError) Error() string { return fmt.Sprintf("cannot redirect to %s: %v", e.hop, e.err) }

// programKernel compiles the rules and programs the kernel. It refuses redirects that cannot be set
// up, so that the other rules are still enforced.
func (e *Enforcer) programKernel(set flowspec.RuleSet, rtbh []netip.Prefix) (TableSpec, bool, error) {
	logged := e.failedHops
	e.failedHops = map[netip.Addr]string{}
	for {
		plan := compile(set, rtbh, e.failedHops, e.compiledOffload)
		changed, err := e.kernel.Program(&plan)
		var failed *redirectError
		if !errors.As(err, &failed) {
			return plan, changed, err
		}
		if logged[failed.hop] == "" {
			e.log.Error("refusing the rules that redirect to a next hop", "error", err)
		}
		e.failedHops[failed.hop] = err.Error()
	}
}

// updateTrackedRules rebuilds e.rules from the BGP table and the restored rules. It returns the
// FlowSpec rules and RTBH prefixes to enforce. The result unchanged is true if the kernel does not
// need to be programmed again.
func (e *Enforcer) updateTrackedRules(table receiver.Table, restored map[flowspec.Key]restoredRoute) (set flowspec.RuleSet, rtbh []netip.Prefix, unchanged bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var rules []flowspec.Rule
	keys := table.Keys()
	for k := range restored {
		if !table.Has(k) {
			keys = append(keys, k)
		}
	}
	fullyProgrammed := !e.programmedAt.IsZero() && e.tableError == "" && len(e.failedHops) == 0
	unchanged = len(keys) == len(e.rules) && fullyProgrammed && e.compiledOffload == e.ingress.offload
	e.compiledOffload = e.ingress.offload
	next := make(map[flowspec.Key]*trackedRule, len(keys))
	for _, k := range keys {
		paths := table.Paths(k)
		best := restored[k]
		if len(paths) > 0 {
			best = restoredRoute{Route: paths[0]}
		}
		h := e.rules[k]
		if h == nil || h.actionsDiffer(&best.Route) {
			unchanged = false
			fresh := &trackedRule{}
			if h != nil { // The kernel keeps the match counter.
				fresh.matched, fresh.lastHit = h.matched, h.lastHit
			}
			if h != nil && h.counterNames[1] != "" { // It also keeps the counter of a rate limit.
				fresh.discarded = h.discarded
			}
			h = fresh
		}
		unchanged = unchanged && h.restoredUntil.Equal(best.until)
		h.restoredUntil = best.until
		h.best = best.Route
		h.from = h.from[:0]
		for _, p := range paths {
			h.from = append(h.from, p.From)
		}
		next[k] = h
		switch {
		case !h.best.Unicast:
			if err := h.best.Rule.Validate(); err != nil {
				h.refusal = err.Error()
				continue
			}
			rules = append(rules, h.best.Rule)
		case slices.Contains(h.best.Communities, blackholeCommunity):
			rtbh = append(rtbh, h.best.Prefix)
		default:
			h.refusal = "the route lacks the BLACKHOLE community, and this router accepts unicast routes only for RTBH"
		}
	}
	e.rules = next
	if unchanged {
		return set, nil, true
	}
	set, err := flowspec.NewRuleSet(rules)
	if err != nil { // unexpected: rules are valid and unique
		e.tableError = err.Error()
	}
	return set, rtbh, false
}

// actionsDiffer reports whether route has other actions than the rule's current best route. For a
// unicast route, the communities determine the action.
func (h *trackedRule) actionsDiffer(route *receiver.Route) bool {
	if !slices.Equal(h.best.Rule.Actions, route.Rule.Actions) {
		return true
	}
	return h.best.Unicast && !slices.Equal(h.best.Communities, route.Communities)
}

func (e *Enforcer) hasTableError() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tableError != ""
}

// pollCounters reads the kernel's counters and updates the rule statistics and metrics. It triggers
// a report when an idle rule starts to match packets.
func (e *Enforcer) pollCounters() {
	readings, err := e.kernel.Counters()
	if err != nil {
		e.log.Warn("cannot read the rule counters", "error", err)
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	at := time.Now()
	for _, h := range e.rules {
		if h.installed.IsZero() {
			continue
		}
		before := h.dropped()
		if h.matched.update(readings[h.counterNames[0]]) {
			if at.Sub(h.lastHit) >= HitWindow {
				wake(e.reportDue)
			}
			h.lastHit = at
		}
		if h.counterNames[1] != "" {
			h.discarded.update(readings[h.counterNames[1]])
		}
		e.metrics.discardedPackets.Add(float64(h.dropped().Packets - before.Packets))
		e.metrics.discardedBytes.Add(float64(h.dropped().Bytes - before.Bytes))
	}
}

// dropped returns the number of packets and bytes that the rule has discarded.
func (h *trackedRule) dropped() Counts {
	switch {
	case h.counterNames[1] != "":
		return h.discarded.sum
	case h.best.Unicast || slices.ContainsFunc(h.best.Rule.Actions, flowspec.Action.Discards):
		return h.matched.sum
	}
	return Counts{}
}

// Status returns the current state of the router's sessions and rules.
func (e *Enforcer) Status() Status {
	now := time.Now()
	s := Status{At: now, RouterID: e.cfg.RouterID.String(), Sessions: e.activeSessions(now)}
	e.mu.Lock()
	defer e.mu.Unlock()
	s.Programmed = e.programmedAt
	s.Trouble = cmp.Or(e.tableError, e.ingress.bypass)
	s.Firewall = e.ingress.firewall
	s.Doubt = e.ingress.possibleBypass
	s.Offload = e.ingress.offload.warning()
	s.Reported = e.reportedAt
	s.ReportTrouble = e.reportError
	seen := make(map[flowspec.Key]bool, len(e.rules))
	for _, k := range e.order {
		if h := e.rules[k]; h != nil && !seen[k] {
			seen[k] = true
			s.Rules = append(s.Rules, h.status(k, now))
		}
	}
	var rest []Rule // rules that are invalid or not yet programmed
	for k, h := range e.rules {
		if !seen[k] {
			rest = append(rest, h.status(k, now))
		}
	}
	slices.SortFunc(rest, func(a, b Rule) int { return strings.Compare(a.Key, b.Key) })
	s.Rules = append(s.Rules, rest...)
	return s
}

func (h *trackedRule) status(k flowspec.Key, now time.Time) Rule {
	r := Rule{
		Key: k.String(), Rule: h.best.Rule.String(), Kind: "flowspec", State: Accepted, Reason: h.refusal, From: slices.Clone(h.from), MED: h.best.MED,
		Heard: h.best.Since, Installed: h.installed, Packets: h.matched.sum.Packets, Bytes: h.matched.sum.Bytes, LastHit: h.lastHit,
	}
	if h.best.Unicast {
		r.Rule, r.Kind = "dst "+h.best.Prefix.String()+" => discard", "rtbh"
	}
	if h.inexact != "" {
		r.Reason = "inexact: " + h.inexact
	}
	r.DiscardedPackets = h.dropped().Packets
	r.DiscardedBytes = h.dropped().Bytes
	switch {
	case h.refusal != "":
		r.State = Refused
	case h.installed.IsZero():
	case !h.lastHit.IsZero() && now.Sub(h.lastHit) < HitWindow:
		r.State = Hitting
	default:
		r.State = Installed
	}
	return r
}

// activeSessions returns the sessions that are established, or whose routes are still retained by
// graceful restart.
func (e *Enforcer) activeSessions(now time.Time) []Session {
	if e.router == nil {
		return nil
	}
	var out []Session
	table, all := e.router.Table(), e.router.Sessions()
	count := map[receiver.SessionID]int{}
	for _, k := range table.Keys() {
		for _, p := range table.Paths(k) {
			count[p.Session]++
		}
	}
	for i := range all {
		s := &all[i]
		if !s.Down.IsZero() && !s.KeptUntil.After(now) {
			continue
		}
		one := Session{RouterID: s.RouterID, Remote: s.Remote.String(), ASN: s.ASN, Up: s.Up, Down: s.Down, Why: s.Why, Rules: count[s.ID]}
		if !s.KeptUntil.IsZero() {
			one.KeptUntil = s.KeptUntil
		}
		out = append(out, one)
	}
	return out
}
