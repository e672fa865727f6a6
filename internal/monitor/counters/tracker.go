package counters

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/router/telemetry"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// absentAfter is how long complete polls must lack a rule before it counts as absent. The router
// needs time to install the rule and to refresh its table.
const absentAfter = 30 * time.Second

// tracker derives the state and the rates of each rule from the successive tables of one router.
type tracker struct {
	listed map[flowspec.Key]*ruleHistory
	// missing maps each rule to the time since which every poll has shown that the router lacks it.
	missing map[flowspec.Key]time.Duration
}

// ruleHistory is the counter series of a rule. It restarts when the rule's rate limit or its number
// of policers changes, because the counters are then no longer comparable.
type ruleHistory struct {
	series
	limit    float32
	policers int
}

// matchedTable is a router's table whose rows have been matched to tidegate's rules.
type matchedTable struct {
	// rows maps each rule to its row. The value is nil if several rules or rows match the same
	// packets.
	rows map[*indexedRule]*telemetry.Rule
	// foreign holds the names of the rows that match none of tidegate's rules, by destination. The
	// field unreadable is a row without a match or a destination. Either kind of row may be one of
	// tidegate's rules that the router shows in a distorted form.
	foreign    map[netip.Prefix]string
	unreadable *telemetry.Rule
}

// matchTable matches the rows of a router's table to the rules in the index.
func (x *ruleIndex) matchTable(t *telemetry.Table) matchedTable {
	l := matchedTable{rows: make(map[*indexedRule]*telemetry.Rule, len(t.Rules)), foreign: make(map[netip.Prefix]string)}
	for i := range t.Rules {
		row := &t.Rules[i]
		var found []*indexedRule
		if len(row.Match.Components) > 0 {
			found = x.find(row.Match)
		} else if !row.Destination.IsValid() {
			l.unreadable = row
		}
		if len(found) == 0 && row.Destination.IsValid() {
			l.foreign[row.Destination] = row.Name
		}
		for _, r := range found {
			if _, twice := l.rows[r]; twice || len(found) > 1 {
				l.rows[r] = nil
			} else {
				l.rows[r] = row
			}
		}
	}
	return l
}

// unlistedReason returns the reason why the router may have the rule with match m although it does
// not list it. It returns "" if the table shows that the router lacks the rule.
func (l matchedTable) unlistedReason(t *telemetry.Table, m flowspec.Match) string {
	dst, _ := m.Destination()
	switch name, similar := l.foreign[dst]; {
	case t.Incomplete != "":
		return t.Incomplete
	case similar:
		return fmt.Sprintf("the router lists %.130q, which may be this rule, truncated or rewritten", name)
	case l.unreadable != nil:
		return fmt.Sprintf("the router lists %.130q, which cannot be parsed and may be this rule", l.unreadable.Name)
	case t.Omits != nil:
		return t.Omits(m)
	}
	return ""
}

// update adds to r the evidence for each rule that the router should have, based on the polled
// table t. The argument start is the time at which the poll began, and r.at is the time at which it
// ended.
func (k *tracker) update(r *routerCounters, x *ruleIndex, router *inventory.Router, t *telemetry.Table, start time.Duration) {
	l := x.matchTable(t)
	next := tracker{make(map[flowspec.Key]*ruleHistory, len(k.listed)), make(map[flowspec.Key]time.Duration)}
	r.rules = make(map[flowspec.Key]*pb.RuleEvidence, len(l.rows))
	r.counts = make(map[flowspec.Key]incident.Count, len(l.rows))
	r.source.Problem = t.Incomplete
	for _, route := range x.routes {
		rule, heard := x.state.Heard(route.key, router.Group)
		if !heard || len(router.Families) > 0 && !slices.Contains(router.Families, route.match.Family) {
			continue
		}
		e := &pb.RuleEvidence{Key: route.hex, State: pb.EvidenceState_EVIDENCE_STATE_UNKNOWN}
		r.rules[route.key] = e
		switch row, listed := l.rows[route]; {
		case !listed:
			e.Detail = l.unlistedReason(t, route.match)
		case row == nil:
			e.Detail = "several rules match the same packets, so their counters cannot be distinguished"
		default:
			e.Detail = cmp.Or(row.Problem, policerMismatch(row, rule))
			if e.GetDetail() == "" {
				h := k.listed[route.key].add(row, rule, start+row.After)
				h.fillEvidence(e, row, r.at)
				next.listed[route.key] = h
				r.recordRates(route.key, &h.series, true)
				r.source.RulesListed++
				r.recordRefusal(e)
				continue
			}
		}
		if e.GetDetail() != "" {
			r.source.Problem = cmp.Or(r.source.GetProblem(), e.GetDetail())
			r.source.RulesUnknown++
			continue
		}
		since, missed := k.missing[route.key]
		if !missed {
			since = r.at
		}
		next.missing[route.key] = since
		if start-since >= absentAfter {
			e.State = pb.EvidenceState_EVIDENCE_STATE_ABSENT
			r.source.RulesAbsent++
		} else {
			e.Detail = "the router does not list the rule yet"
			r.source.RulesUnknown++
		}
	}
	*k = next
}

// rateLimitOf returns the rate limit of a rule, which is 0 for discard, or -1 if the rule has no
// limit.
func rateLimitOf(rule flowspec.Rule) float32 {
	for _, a := range rule.Actions {
		if a.Type == flowspec.TrafficRateBytes || a.Type == flowspec.TrafficRatePackets {
			return a.Rate
		}
	}
	return -1
}

// policerMismatch returns an explanation if the policers of a row do not agree with the rule's rate
// limit, so that the row does not show what the rule dropped. Otherwise it returns "".
func policerMismatch(row *telemetry.Rule, rule flowspec.Rule) string {
	switch limited := rateLimitOf(rule) > 0; {
	case limited && !row.HasDropped:
		return "the router lists no policer for the rule's rate limit"
	case !limited && row.Policers > 0:
		return "the router lists a policer for the rule, which has no rate limit"
	}
	return ""
}

// add adds a row's counters to the history and returns it. It returns a new history if h is nil or
// no longer comparable.
func (h *ruleHistory) add(row *telemetry.Rule, rule flowspec.Rule, at time.Duration) *ruleHistory {
	limit := rateLimitOf(rule)
	s := sample{at: at, packets: row.Matched.Packets, bytes: row.Matched.Bytes, droppedPackets: row.Dropped.Packets, droppedBytes: row.Dropped.Bytes}
	switch {
	case !row.HasDropped && limit == 0:
		s.droppedPackets, s.droppedBytes = s.packets, s.bytes
	case row.Policers > 0 && s.droppedBytes == 0:
		s.unsized = s.droppedPackets
	}
	// The matched total includes the policers' drops, which would hide a reset of the rule's own
	// counter, so the passed packets are compared as well.
	sameLimit := h != nil && h.limit == limit && h.policers == row.Policers
	if !sameLimit || row.Policers > 0 && s.packets-s.droppedPackets < h.last.packets-h.last.droppedPackets {
		h = &ruleHistory{limit: limit, policers: row.Policers}
	}
	h.addCachedSample(s)
	return h
}

// fillEvidence copies the counters into e and sets its state. A router may list a rule that its
// hardware refused, so only a counter above zero proves that the rule is installed.
func (h *ruleHistory) fillEvidence(e *pb.RuleEvidence, row *telemetry.Rule, now time.Duration) {
	e.Packets = h.last.packets
	e.Bytes = h.last.bytes
	e.DiscardedPackets = h.last.droppedPackets
	e.DiscardedBytes = h.last.droppedBytes
	e.Rates = h.rates
	if h.lastHit != nil {
		e.SinceHit = durationpb.New(max(0, now-*h.lastHit))
	}
	switch {
	case h.hasRecentlyIncreased():
		e.State = pb.EvidenceState_EVIDENCE_STATE_HITTING
	case row.Disabled != "":
		e.State, e.Detail = pb.EvidenceState_EVIDENCE_STATE_REFUSED, row.Disabled
	case e.GetPackets() > 0:
		e.State = pb.EvidenceState_EVIDENCE_STATE_INSTALLED
	default:
		e.State, e.Detail = pb.EvidenceState_EVIDENCE_STATE_ACCEPTED, "the router lists the rule, but has counted no packet yet"
	}
}
