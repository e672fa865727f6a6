package delivery

import (
	"cmp"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/monitor/counters"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// EvidenceIndex holds the newest report of each router across all nodes, indexed by router name and
// rule key.
type EvidenceIndex struct {
	now     time.Time
	reports map[string]routerReport
	// Clients maps each route reflector to the names of those of its clients whose counters are
	// polled.
	Clients map[string][]string
}

type routerReport struct {
	age             time.Duration
	incomplete, via string
	rules           map[string]*pb.RuleEvidence
}

// NewEvidenceIndex indexes the router reports from nodes, and skips expired ones. A router reports
// to one node at a time, so the report with the lowest age is its latest.
func NewEvidenceIndex(nodes []NodeStatus, now time.Time) *EvidenceIndex {
	p := &EvidenceIndex{now: now, reports: make(map[string]routerReport), Clients: make(map[string][]string)}
	for _, n := range nodes {
		for _, r := range n.Evidence {
			age, maxAge := r.GetAge().AsDuration(), cmp.Or(r.GetMaxAge().AsDuration(), counters.MaxAge)
			old, ok := p.reports[r.GetRouter()]
			superseded := ok && old.age <= age
			if superseded || age < 0 || age > maxAge {
				continue
			}
			rules := make(map[string]*pb.RuleEvidence, len(r.GetRules()))
			for _, rule := range r.GetRules() {
				rules[rule.GetKey()] = rule
			}
			p.reports[r.GetRouter()] = routerReport{age: age, incomplete: r.GetIncomplete(), via: r.GetVia(), rules: rules}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.reports)) {
		if via := p.reports[name].via; via != "" {
			p.Clients[via] = append(p.Clients[via], name)
		}
	}
	return p
}

// EvidenceForRule returns what a router has reported about the rule with the given key. The state
// is absent if the router's report is complete but lacks the rule. It is unknown if the router has
// not reported, or if its incomplete report lacks the rule.
func (p *EvidenceIndex) EvidenceForRule(router, key string) *pb.RouterEvidence {
	out := &pb.RouterEvidence{Router: router, State: pb.EvidenceState_EVIDENCE_STATE_UNKNOWN}
	r, ok := p.reports[router]
	if !ok {
		return out
	}
	reported := p.now.Add(-r.age)
	out.Reported = convert.TimeProto(reported)
	evidence := r.rules[key]
	if evidence == nil {
		out.Detail = r.incomplete
		if r.incomplete == "" {
			out.State = pb.EvidenceState_EVIDENCE_STATE_ABSENT
		}
		return out
	}
	out.State = evidence.GetState()
	out.Detail = evidence.GetDetail()
	out.Rates = evidence.GetRates()
	out.Packets = evidence.GetPackets()
	out.Bytes = evidence.GetBytes()
	out.DiscardedPackets = evidence.GetDiscardedPackets()
	out.DiscardedBytes = evidence.GetDiscardedBytes()
	if d := evidence.GetSinceHit(); d != nil {
		out.LastHit = convert.TimeProto(reported.Add(-d.AsDuration()))
	}
	return out
}

// RuleKeyHex returns k in the hexadecimal form that the API uses.
func RuleKeyHex(k flowspec.Key) string { return hex.EncodeToString([]byte(k)) }
