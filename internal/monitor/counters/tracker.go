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

// absentAfter is how long complete polls must lack a rule before it is absent: the router has to install it, and to refresh its table.
const absentAfter = 30 * time.Second

// tracker turns the successive tables of one router into evidence.
type tracker struct {
	listed  map[flowspec.Key]*tracked
	missing map[flowspec.Key]time.Duration // since when every poll has provably lacked the rule
}

// tracked is the history of a rule while its counters mean the same.
type tracked struct {
	series
	limit    float32
	policers int
}

// listing is a table, sorted by our rules.
type listing struct {
	rows map[*route]*telemetry.Rule // nil: several rules and rows mean the same
	// foreign has the name of a row that is none of our rules, by destination; unreadable that of a row without one. Either may be ours, distorted.
	foreign    map[netip.Prefix]string
	unreadable *telemetry.Rule
}

func (x *index) list(t *telemetry.Table) listing {
	l := listing{rows: make(map[*route]*telemetry.Rule, len(t.Rules)), foreign: make(map[netip.Prefix]string)}
	for i := range t.Rules {
		row := &t.Rules[i]
		var found []*route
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

// doubt says why the router may have a rule that it does not list; empty: it has not.
func (l listing) doubt(t *telemetry.Table, m flowspec.Match) string {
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

// update adds to r the evidence for each rule that the router should have. The poll began at start and ended at r.at.
func (k *tracker) update(r *report, x *index, router *inventory.Router, t *telemetry.Table, start time.Duration) {
	l := x.list(t)
	next := tracker{make(map[flowspec.Key]*tracked, len(k.listed)), make(map[flowspec.Key]time.Duration)}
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
			e.Detail = l.doubt(t, route.match)
		case row == nil:
			e.Detail = "several rules match the same packets, so their counters cannot be told apart"
		default:
			e.Detail = cmp.Or(row.Problem, mismatch(row, rule))
			if e.GetDetail() == "" {
				h := k.listed[route.key].add(row, rule, start+row.After)
				h.describe(e, row, r.at)
				next.listed[route.key] = h
				r.count(route.key, &h.series, true)
				r.source.RulesListed++
				r.noteRefusal(e)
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
		if next.missing[route.key] = since; start-since >= absentAfter {
			e.State = pb.EvidenceState_EVIDENCE_STATE_ABSENT
			r.source.RulesAbsent++
		} else {
			e.Detail = "the router does not list the rule yet"
			r.source.RulesUnknown++
		}
	}
	*k = next
}

// limitOf returns the rate that a rule lets pass; -1: all.
func limitOf(rule flowspec.Rule) float32 {
	for _, a := range rule.Actions {
		if a.Type == flowspec.TrafficRateBytes || a.Type == flowspec.TrafficRatePackets {
			return a.Rate
		}
	}
	return -1
}

// mismatch says why a row does not tell what the rule dropped; empty: it does.
func mismatch(row *telemetry.Rule, rule flowspec.Rule) string {
	switch limited := limitOf(rule) > 0; {
	case limited && !row.HasDropped:
		return "the router lists no policer for the rule's rate limit"
	case !limited && row.Policers > 0:
		return "the router lists a policer for the rule, which has no rate limit"
	}
	return ""
}

// add returns the history with a row's counters. h may be nil.
func (h *tracked) add(row *telemetry.Rule, rule flowspec.Rule, at time.Duration) *tracked {
	limit := limitOf(rule)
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
		h = &tracked{limit: limit, policers: row.Policers}
	}
	h.addCached(s)
	return h
}

// describe fills in the evidence. A router may list a rule that its hardware refused, so only a counter above zero proves that it is installed.
func (h *tracked) describe(e *pb.RuleEvidence, row *telemetry.Rule, now time.Duration) {
	e.Packets = h.last.packets
	e.Bytes = h.last.bytes
	e.DiscardedPackets = h.last.droppedPackets
	e.DiscardedBytes = h.last.droppedBytes
	e.Rates = h.rates
	if h.hit != nil {
		e.SinceHit = durationpb.New(max(0, now-*h.hit))
	}
	switch {
	case h.hitting():
		e.State = pb.EvidenceState_EVIDENCE_STATE_HITTING
	case row.Disabled != "":
		e.State, e.Detail = pb.EvidenceState_EVIDENCE_STATE_REFUSED, row.Disabled
	case e.GetPackets() > 0:
		e.State = pb.EvidenceState_EVIDENCE_STATE_INSTALLED
	default:
		e.State, e.Detail = pb.EvidenceState_EVIDENCE_STATE_ACCEPTED, "listed, but no packet is counted yet"
	}
}
