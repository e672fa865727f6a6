package output

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/policycheck"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

var update = flag.Bool("update", false, "rewrite the golden files")

var now = time.Date(2026, 11, 23, 3, 4, 5, 0, time.UTC)

func stamp(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }

func sampleMitigation() *pb.Mitigation {
	return &pb.Mitigation{
		Id: "M17", Customer: "uni-a", Origin: "operator", Targets: []string{"203.0.113.0/24"}, Action: &pb.Action{Rate: "60Mbps"},
		Rules:       []string{"dst 203.0.113.0/30 proto udp sport 53 => rate 10Mbps", "dst 203.0.113.8/29 proto udp sport 53 => rate 10Mbps"},
		RateShares:  []*pb.RateShare{{Match: "dst 203.0.113.0/30 proto udp sport 53", Rate: "10Mbps"}, {Match: "dst 203.0.113.8/29 proto udp sport 53", Rate: "10Mbps"}},
		Pieces:      []string{"203.0.113.0/30", "203.0.113.8/29"},
		Exempt:      []*pb.Exemption{{Prefix: "203.0.113.4/30", Kind: "link", Name: "uni-a"}, {Prefix: "224.0.0.0/4", Kind: "built-in"}},
		Unprotected: []string{"203.0.113.128/25"}, Rounded: true,
		Notes:    []string{"fragments after the first carry no ports: this leaks them, and that is worth a longer line than fits on most of the terminals"},
		Lifetime: durationpb.New(10 * time.Minute), Created: stamp(-2 * time.Minute), Expires: stamp(8 * time.Minute),
		By: "operator/alice", ReasonCode: "started", Reason: "DNS flood, ticket 4711", Phase: "active", Changed: 21,
		Routers: []string{"edge1", "edge2"}, RatePerRule: "10Mbps", RateTotal: "40Mbps",
		Causes: []*pb.Cause{{Source: "flowmon", AttackId: "a-1", Since: stamp(-time.Minute)}},
		Prices: []*pb.Price{
			{
				Profile: "iosxr-ncs5500", Unit: "TCAM entries", RuleEntries: []uint32{1, 8}, Entries: 9,
				Routers: []*pb.RouterRoom{{Router: "edge1", Rules: 12, RulesStop: 2400, Entries: 90, EntriesStop: 3276}},
			},
			{Routers: []*pb.RouterRoom{{Router: "edge2", Rules: 12, RulesStop: 800}}},
		},
	}
}

// sampleSpeaker returns the speaker of node n1 with two sessions. If out is set, the node is
// drained.
func sampleSpeaker(out bool) *speakerv1.Speaker {
	s := &speakerv1.Speaker{
		Node: "n1", Revision: 7, LeaseRemaining: durationpb.New(58 * time.Minute),
		Sessions: []*speakerv1.Session{
			{Router: "edge1", Address: "192.0.2.1", Carries: "flowspec", State: "established", Announced: 12, Wanted: 12},
			{Router: "edge2", Address: "192.0.2.2", Carries: "rtbh", State: "connecting", Wanted: 1, Detail: "the session is down, so the router drops the routes of this node"},
		},
		Others: []*speakerv1.Other{
			{Node: "n2", ApiAddress: "192.0.2.12:7400", Command: "tidegate speaker withdraw-all --reason 'wrong rule, see ticket 4711; nobody knows yet where it comes from'"},
			{Node: "n3", ApiAddress: "192.0.2.13:7400"},
		},
	}
	if out {
		s.Out = &speakerv1.Out{Since: stamp(-4 * time.Minute), By: "root (alice by sudo)", Reason: "wrong rule"}
		s.Sessions[0].Announced = 0
	}
	return s
}

func withdrawnMitigation() *pb.Mitigation {
	m := sampleMitigation()
	m.Id, m.Phase, m.End, m.EndedAt, m.EndedBy, m.EndNote = "M16", "over", "withdrawn", stamp(-time.Hour), "operator/bob", "false alarm"
	m.Policy, m.Vector, m.Action = "reflected", "dns_amplification", &pb.Action{Discard: true}
	m.RateShares = nil
	return m
}

// escalatedMitigation returns a mitigation at the second of its three escalation steps.
func escalatedMitigation() *pb.Mitigation {
	m := sampleMitigation()
	m.Origin, m.Policy, m.Vector, m.By, m.Reason, m.ReasonCode = "policy", "reflected", "dns_amplification", "detector/flowmon", "policy reflected: flowmon reports dns_amplification", "mitigated"
	m.Action, m.Rules = &pb.Action{Discard: true}, m.GetRules()[:1]
	m.RateShares = nil
	m.Ladder = []*pb.Step{
		{Action: &pb.Action{Rate: "60Mbps"}},
		{Action: &pb.Action{Discard: true}, After: durationpb.New(time.Minute)},
		{Action: &pb.Action{Rtbh: true}, After: durationpb.New(5 * time.Minute), MinConfidence: 0.8},
	}
	m.Step, m.StepSince, m.NextStep, m.Next = 2, stamp(-time.Minute), stamp(3*time.Minute), 3
	m.BlockedCode, m.Blocked = "no_router", "step 3 (rtbh): no router takes IPv4 blackhole routes"
	m.NearMisses = []*pb.NearMiss{{Policy: "gold", Why: "customer uni-a has none of the tags gold"}}
	m.History = []*pb.Event{
		{At: stamp(-2 * time.Minute), What: "started", By: "detector/flowmon", Code: "mitigated", Text: "step 1 of 3, rate 60Mbps"},
		{At: stamp(-time.Minute), Index: 21, What: "escalated", By: "member/n1", Code: "escalated", Text: "step 2 of 3, discard instead of rate 60Mbps: the attack is still reported 1m after the step before began (confidence 0.7)"},
		{At: stamp(-time.Second), Index: 22, What: "step-refused", By: "member/n1", Code: "no_router", Text: m.GetBlocked()},
	}
	return m
}

// probingMitigation returns a mitigation whose third step is lifted to test whether the transit
// circuit fills again.
func probingMitigation() *pb.Mitigation {
	m := escalatedMitigation()
	m.Ladder = []*pb.Step{
		{Action: &pb.Action{Discard: true}},
		{Action: &pb.Action{Upstream: "transit-a/ntp"}, After: durationpb.New(time.Minute)},
		{Action: &pb.Action{Upstream: "transit-a,transit-b"}, After: durationpb.New(2 * time.Minute), MinConfidence: 0.8},
	}
	m.Step, m.NextStep, m.Next, m.BlockedCode, m.Blocked, m.History = 1, m.GetStepSince(), 3, "", "", nil
	return m
}

// heldMitigation returns a mitigation that is held although its detector reports the end of the
// attack, because a provider discards the attack traffic.
func heldMitigation() *pb.Mitigation {
	m := probingMitigation()
	m.Rules = []string{"dst 203.0.113.9/32 => upstream transit-a"}
	m.Offline = []string{"203.0.113.9/32"}
	m.Action, m.Phase, m.Step, m.NextStep, m.Next = m.GetLadder()[2].GetAction(), "ending", 3, nil, 0
	m.HeldUntil, m.EndsAt, m.Expires = stamp(29*time.Minute), stamp(29*time.Minute), stamp(89*time.Minute)
	return m
}

// liftedMitigation returns a mitigation whose only step is lifted, so that it has no rules.
func liftedMitigation() *pb.Mitigation {
	m := heldMitigation()
	m.Ladder, m.Rules, m.Step, m.HeldUntil = []*pb.Step{{Action: m.GetAction()}}, nil, 0, stamp(4*time.Minute)
	m.Phase, m.EndsAt, m.NextStep, m.Next = "active", nil, m.GetStepSince(), 1
	return m
}

// endingMitigation returns a mitigation whose attack has stopped for the third time.
func endingMitigation() *pb.Mitigation {
	m := escalatedMitigation()
	m.Phase, m.EndsAt, m.Pulses, m.QuietTime, m.NextStep, m.Next = "ending", stamp(4*time.Minute), 2, durationpb.New(20*time.Minute), nil, 0
	return m
}

// endedMitigation returns a mitigation that started on the previous day and ended three hours ago.
func endedMitigation() *pb.Mitigation {
	m := escalatedMitigation()
	m.Phase, m.End, m.Created, m.EndedAt, m.NextStep, m.Next, m.BlockedCode, m.Blocked = "over", "attack-over", stamp(-5*time.Hour), stamp(-3*time.Hour), nil, 0, "", ""
	m.Notes = append(m.Notes, "extended by operator/alice at 2026-11-23T03:04:05Z to end in 1h: to be sure")
	m.History = []*pb.Event{
		{At: stamp(-5 * time.Hour), What: "started", By: "detector/flowmon", Code: "mitigated", Text: "step 1 of 3, rate 60Mbps: policy reflected: flowmon reports dns_amplification on 203.0.113.0/24 of customer uni-a (4Gbps, 400kpps, confidence 0.7)"},
		{At: stamp(-4 * time.Hour), Index: 22, What: "extended", By: "operator/alice", Code: "extended", Text: "to end in 1h: to be sure"},
		{At: stamp(-3 * time.Hour), Index: 30, What: "ended", By: "member/n2", Code: "attack-over", Text: "quiet for 5m after the attack"},
	}
	return m
}

// goldenCases returns calls of the Printer's methods with sample responses, keyed by the base name
// of their golden files.
func goldenCases() map[string]func(p *Printer) error {
	read := &pb.ReadInfo{Index: 21, Age: durationpb.New(0), Node: "n1"}
	old := &pb.ReadInfo{Index: 21, Age: durationpb.New(90 * time.Second), Node: "n3"}
	verdict := &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MITIGATED, Code: "started", Text: "M17: 2 rules for customer uni-a", Mitigation: "M17"}
	refused := &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_REFUSED, Code: "target_protected", Text: "203.0.113.5 is a link address of customer uni-a"}
	customer := &pb.Customer{
		Id: "uni-a", Name: "University A", Official: []string{"203.0.113.0/24", "2001:db8:a::/48"}, Contacts: []string{"noc@uni-a.example"}, MaxMitigations: 5,
		Links: []*pb.Link{{Prefix: "203.0.113.4/30", Pe: "pe1", Interface: "xe-0/0/1", Block: "links-1", State: "in-use"}, {Prefix: "198.51.100.0/31"}},
	}
	document := &pb.Document{Document: &pb.Document_Customer{Customer: customer}}
	documents := []*pb.Document{
		document,
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "links-1", Purpose: "link-block", Prefixes: []string{"198.51.100.0/24"}}}},
		{Document: &pb.Document_Router{Router: &pb.Router{Name: "edge1", Address: "192.0.2.1", Asn: 65010, Group: "edge"}}},
		{Document: &pb.Document_Router{Router: &pb.Router{Name: "edge1-upstream", Address: "192.0.2.31", Asn: 65010, Carries: "upstream"}}},
		{Document: &pb.Document_Upstream{Upstream: &pb.Upstream{Name: "transit-a", Asn: 64510, Capacity: "100Gbps", Routers: []*pb.UpstreamRouter{{Router: "edge1-upstream"}}}}},
		{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "reflected", Priority: 20, Vectors: []string{"dns_amplification"}, Action: &pb.Action{Discard: true}}}},
		{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "stepwise", Ladder: escalatedMitigation().GetLadder()}}},
		{Document: &pb.Document_Safeguards{Safeguards: &pb.Safeguards{Name: "default"}}},
	}
	plan := &pb.Plan{
		Added: []*pb.DocumentRef{{Kind: "Customer", Name: "lab-c"}}, Changed: []*pb.DocumentRef{{Kind: "Router", Name: "edge1"}},
		Removed: []*pb.DocumentRef{{Kind: "Customer", Name: "school-b"}}, Unchanged: 3, LinksBefore: 5, LinksAfter: 4,
		LinksRemoved: []string{"198.51.100.2/31"}, RemovalsToAllow: 1, Narrowed: []string{"M17"}, Ended: []string{"M12"}, Unenforced: []string{"M9"},
	}
	session := func(node, router string, state pb.RuleState, detail string) *pb.RuleOnSession {
		return &pb.RuleOnSession{Node: node, Router: router, State: state, Detail: detail}
	}
	rules := &pb.ListRulesResponse{Read: read, Silent: []*pb.SilentNode{{Node: "n3", Since: stamp(-time.Minute), Detail: "connection refused"}}, Rules: []*pb.Rule{
		{
			Rule: "dst 203.0.113.8/29 proto udp sport 53 => rate 10Mbps", Match: "dst 203.0.113.8/29 proto udp sport 53", Mitigations: []string{"M17", "M18"}, Customer: "uni-a", Med: 4294967274, Expires: stamp(8 * time.Minute),
			Kind: "flowspec", Actions: []string{"rate 10Mbps"}, RouterEvidence: "unknown", Sessions: []*pb.RuleOnSession{
				session("n1", "edge1", pb.RuleState_RULE_STATE_SENT, ""), session("n2", "edge1", pb.RuleState_RULE_STATE_SENT, ""),
				session("n3", "edge1", pb.RuleState_RULE_STATE_UNKNOWN, ""), session("n1", "edge2", pb.RuleState_RULE_STATE_OVER_BUDGET, "2400 of 2400 rules used"),
			},
		},
		{
			Rule: "dst 203.0.113.0/30 proto udp sport 53 => rate 10Mbps", Match: "dst 203.0.113.0/30 proto udp sport 53", Mitigations: []string{"M17"}, Customer: "uni-a", Med: 4294967274, Expires: stamp(8 * time.Minute),
			RouterEvidence: "unknown", Kind: "flowspec", Actions: []string{"rate 10Mbps"},
		},
		{
			Rule: "dst 203.0.113.77/32 => rtbh", Match: "dst 203.0.113.77/32", Mitigations: []string{"M19"}, Customer: "uni-a", Med: 4294967270, Expires: stamp(8 * time.Minute),
			RouterEvidence: "unknown", Kind: "rtbh", Actions: []string{"rtbh"}, Sessions: []*pb.RuleOnSession{session("n1", "edge1-bh", pb.RuleState_RULE_STATE_SENT, "")},
		},
	}}
	reflected := sampleMitigation()
	reflected.Routers, reflected.RouterCount, reflected.RateTotal = []string{"edge1", "rr1"}, 21, "420Mbps"
	reflected.Prices = []*pb.Price{{Profile: "iosxr-ncs5500", Unit: "TCAM entries", RuleEntries: []uint32{1, 8}, Entries: 9, Routers: []*pb.RouterRoom{
		{Router: "edge1", Rules: 12, RulesStop: 2400, Entries: 90, EntriesStop: 3276}, {Router: "rr1", Clients: 20, Rules: 12, RulesStop: 2400, Entries: 90, EntriesStop: 3276},
	}}}
	peers := &pb.ListPeersResponse{Read: read, Peers: []*pb.Peer{
		{Node: "n1", Router: "edge1", Address: "192.0.2.1", Asn: 65010, State: "established", Since: stamp(-36 * time.Hour), Carries: "flowspec", Families: []string{"ipv4", "ipv6"}, RulesSent: 2, RulesWanted: 3, OverBudget: 1},
		{Node: "n2", Router: "edge1", Address: "192.0.2.1", Asn: 65010, State: "connecting", Carries: "rtbh", LastError: "the router closed the session: wrong AS", RulesWanted: 3, Refused: 1},
	}}
	cluster := &pb.StatusResponse{
		Cluster: "demo", Leader: "n1", Term: 4, ActiveMitigations: 1, Rules: 2, Customers: 3, Links: 5, Read: read,
		Nodes: []*pb.Node{
			{Id: "n1", ApiAddress: "192.0.2.11:7400", Leader: true, Voter: true, Answered: true, AppliedIndex: 21, CommitIndex: 21, LeaseRemaining: durationpb.New(59*time.Minute + 58*time.Second), Version: "v0.1.0", Serving: true, SessionsEstablished: 2, SessionsWanted: 2, Started: stamp(-time.Hour)},
			{Id: "n2", ApiAddress: "192.0.2.12:7400", Voter: true, Answered: true, Detail: "entry 19 is of a type that this version does not know", AppliedIndex: 18, CommitIndex: 21, Version: "v0.0.9", SessionsWanted: 2, Started: stamp(-2 * time.Hour)},
			{Id: "n3", ApiAddress: "192.0.2.13:7400", Voter: true, Detail: "connection refused"},
		},
	}
	freeze := &pb.Freeze{By: "operator/alice", Reason: "policies under review, ticket 4711", Since: stamp(-time.Hour), Until: stamp(time.Hour)}
	quarantine := &pb.Quarantine{Detector: "flowmon", By: "member/n1", Automatic: true, Since: stamp(-time.Minute), Until: stamp(59 * time.Minute), Reason: "100 signals within ten minutes had the sequence number of another one (threshold 100)"}
	return map[string]func(p *Printer) error{
		"mitigations": func(p *Printer) error {
			return p.Mitigations(singlePage(&pb.ListResponse{Mitigations: []*pb.Mitigation{sampleMitigation(), withdrawnMitigation()}, Read: old}))
		},
		"mitigations-held": func(p *Printer) error {
			return p.Mitigations(singlePage(&pb.ListResponse{Mitigations: []*pb.Mitigation{heldMitigation(), liftedMitigation(), endingMitigation()}, Read: read}))
		},
		"mitigations-none": func(p *Printer) error { return p.Mitigations(singlePage(&pb.ListResponse{Read: read})) },
		"mitigation": func(p *Printer) error {
			return p.Mitigation(&pb.GetResponse{Mitigation: withdrawnMitigation(), Read: read})
		},
		"ending": func(p *Printer) error {
			return p.Mitigation(&pb.GetResponse{Mitigation: endingMitigation(), Read: read})
		},
		"climbing": func(p *Printer) error {
			return p.Mitigation(&pb.GetResponse{Mitigation: escalatedMitigation(), Read: read})
		},
		"probing": func(p *Printer) error {
			return p.Mitigation(&pb.GetResponse{Mitigation: probingMitigation(), Read: read})
		},
		"holding": func(p *Printer) error { return p.Mitigation(&pb.GetResponse{Mitigation: heldMitigation(), Read: read}) },
		"lifted": func(p *Printer) error {
			return p.Mitigation(&pb.GetResponse{Mitigation: liftedMitigation(), Read: read})
		},
		"why-over": func(p *Printer) error {
			return p.MitigationHistory(&pb.GetResponse{Mitigation: endedMitigation(), Read: read})
		},
		"why": func(p *Printer) error {
			return p.MitigationHistory(&pb.GetResponse{Mitigation: escalatedMitigation(), Read: read})
		},
		"started": func(p *Printer) error {
			return p.Started(&pb.StartResponse{Verdict: verdict, Mitigation: sampleMitigation(), Write: &pb.WriteInfo{Index: 21}})
		},
		"previewed": func(p *Printer) error {
			m := sampleMitigation()
			m.Id = ""
			return p.Previewed(&pb.PreviewResponse{Verdict: verdict, Mitigation: m, Read: read})
		},
		"previewed-impact": func(p *Printer) error {
			m := sampleMitigation()
			m.Id = ""
			return p.Previewed(&pb.PreviewResponse{Verdict: verdict, Mitigation: m, Read: read, Impact: &pb.Impact{
				From: stamp(-10 * time.Minute), To: stamp(0), Arriving: 42e9, Taken: &pb.Interval{Low: 41.2e9, High: 41.3e9}, AttackPercent: &pb.Interval{Low: 98.2, High: 99.6},
				CustomerName: "University A", WantedFrom: stamp(-21 * time.Minute), WantedTo: stamp(-11 * time.Minute),
				Wanted: &pb.Interval{Low: 2e6, High: 8e6}, WantedPercent: &pb.Interval{Low: 0.11, High: 0.38},
				Most: []*pb.TakenService{{Destination: "203.0.113.9", Service: "tcp/443", BitsPerSecond: 4e6}, {Destination: "203.0.113.9", Service: "udp/53", Answers: true, BitsPerSecond: 1e6}},
			}})
		},
		"previewed-refused": func(p *Printer) error { return p.Previewed(&pb.PreviewResponse{Verdict: refused, Read: read}) },
		"extended": func(p *Printer) error {
			return p.Extended(&pb.ExtendResponse{Mitigation: sampleMitigation(), Write: &pb.WriteInfo{Index: 22, RepeatedRequest: true}})
		},
		"withdrawn": func(p *Printer) error {
			return p.Withdrawn(&pb.WithdrawResponse{Mitigation: withdrawnMitigation(), Write: &pb.WriteInfo{Index: 23}, GoneAtLatest: stamp(8 * time.Minute)})
		},
		"withdrawn-cut-off": func(p *Printer) error {
			return p.Withdrawn(&pb.WithdrawResponse{Mitigation: withdrawnMitigation(), Write: &pb.WriteInfo{Index: 23}, GoneAtLatest: stamp(8 * time.Minute), StillCarried: []*pb.Carrier{
				{Node: "n3", Routers: []string{"edge1", "edge2"}, Detail: "does not answer (no answer in time); it last answered at 2026-11-24T02:58:00Z", Until: stamp(8 * time.Minute)},
			}})
		},
		"withdrawn-all": func(p *Printer) error {
			return p.WithdrawnAll(&pb.WithdrawAllResponse{Ids: []string{"M17", "M18"}, Write: &pb.WriteInfo{Index: 24}, GoneAtLatest: stamp(time.Hour)})
		},
		"withdrawn-qualification": func(p *Printer) error {
			return p.WithdrawnAll(&pb.WithdrawAllResponse{CancelledQualification: "edge1"})
		},
		"withdrawn-none": func(p *Printer) error { return p.WithdrawnAll(&pb.WithdrawAllResponse{}) },
		"planned":        func(p *Printer) error { return p.Planned(&pb.PlanResponse{Plan: plan, Read: read}) },
		"planned-refused": func(p *Printer) error {
			return p.Planned(&pb.PlanResponse{Plan: plan, Verdict: &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_REFUSED, Code: "removals_need_number", Text: "this removes 1 of 5 links"}})
		},
		"applied": func(p *Printer) error {
			return p.Applied(&pb.ApplyResponse{Plan: plan, Write: &pb.WriteInfo{Index: 25}})
		},
		"customers": func(p *Printer) error {
			return p.Customers(singlePage(&pb.ListDocumentsResponse{Documents: documents, Read: read}))
		},
		"customer": func(p *Printer) error {
			links := []*pb.LinkRecord{{Prefix: "203.0.113.4/30", Pe: "pe1", Interface: "xe-0/0/1", Block: "links-1", Use: pb.LinkUse_LINK_USE_SENDING}}
			return p.Customer(&pb.GetDocumentResponse{Document: document, Read: read}, links)
		},
		"documents": func(p *Printer) error {
			return p.Documents(&pb.ListDocumentsResponse{Documents: documents, Read: read})
		},
		"document": func(p *Printer) error { return p.Document(&pb.GetDocumentResponse{Document: document, Read: read}) },
		"lookup": func(p *Printer) error {
			return p.Lookup(&pb.LookupResponse{Customer: "uni-a", Text: "No rule ever acts on packets to 203.0.113.5: it lies in link 203.0.113.4/30 of customer uni-a.", Read: read})
		},
		"rules": func(p *Printer) error { return p.Rules(rules) },
		"rules-wide": func(p *Printer) error {
			p.Wide = true
			return p.Rules(rules)
		},
		"mitigation-reflected": func(p *Printer) error {
			return p.Started(&pb.StartResponse{Verdict: verdict, Mitigation: reflected, Write: &pb.WriteInfo{Index: 21}})
		},
		"rules-reflected": func(p *Printer) error {
			return p.Rules(&pb.ListRulesResponse{Read: read, Reflectors: []*pb.Reflector{{Router: "rr1", Clients: 20}}, Rules: []*pb.Rule{{
				Rule: "dst 203.0.113.7/32 => discard", Match: "dst 203.0.113.7/32", Actions: []string{"discard"}, Kind: "flowspec", Mitigations: []string{"M1"}, Customer: "uni-a", Sessions: []*pb.RuleOnSession{
					session("n1", "edge1", pb.RuleState_RULE_STATE_SENT, ""), session("n1", "rr1", pb.RuleState_RULE_STATE_SENT, ""), session("n2", "rr1", pb.RuleState_RULE_STATE_SENT, ""),
				},
			}}})
		},
		"rules-none": func(p *Printer) error { return p.Rules(&pb.ListRulesResponse{Read: read}) },
		"rules-behind": func(p *Printer) error {
			return p.Rules(&pb.ListRulesResponse{Read: &pb.ReadInfo{Node: "n1", Age: durationpb.New(4 * time.Second), NoLeaderSinceStart: true}})
		},
		"peers":   func(p *Printer) error { return p.Peers(peers) },
		"cluster": func(p *Printer) error { return p.Cluster(cluster) },
		"qualify": func(p *Printer) error {
			const lost = "control packets from 2001:db8:1::10 to 2001:db8:ffff::1 do not arrive"
			fragments := []string{"dst 203.0.113.244/32 proto udp frag any:is-fragment => discard"}
			measured := &pb.Profile{Name: "edge1-measured", Base: "generic", WithoutIpv4: []string{"fragment"}}
			return p.QualifyReport(&QualifyReport{
				Qualification: &pb.Qualification{Router: "edge1", Profile: "generic", State: "failed", Differences: 2, Measured: freeze.GetSince(), By: "operator/noc"},
				Checks: []*pb.QualificationCheck{
					{Name: "destination", Family: "ipv4", Outcome: "exact", Permitted: true},
					{Name: "non-initial fragments", Family: "ipv4", Outcome: "drops-too-much", Detail: "dropped proto udp", Rules: fragments, Permitted: true},
					{Name: "either port", Family: "ipv4", Outcome: "not-measured", Detail: "not tried, since the profile excludes it"},
					{Name: "destination", Family: "ipv6", Outcome: "not-measured", Detail: lost, Permitted: true},
					{Name: "non-initial fragments", Family: "ipv6", Outcome: "not-measured", Detail: lost, Permitted: true},
				},
				Documents: []*pb.Document{{Document: &pb.Document_Profile{Profile: measured}}},
			})
		},
		"cluster-frozen": func(p *Printer) error {
			return p.Cluster(&pb.StatusResponse{
				Cluster: "demo", Leader: "n1", Term: 5, Read: read, Freeze: freeze, Quarantines: []*pb.Quarantine{quarantine},
			})
		},
		"mitigations-frozen": func(p *Printer) error {
			return p.Mitigations(singlePage(&pb.ListResponse{Mitigations: []*pb.Mitigation{sampleMitigation()}, Read: read, Freeze: freeze}))
		},
		"frozen": func(p *Printer) error {
			return p.ClusterFrozen(&pb.FreezeResponse{Freeze: &pb.Freeze{By: "admin/eve", Since: stamp(0)}, Write: &pb.WriteInfo{Index: 30}, Text: "the cluster is frozen"})
		},
		"withdrawn-all-frozen": func(p *Printer) error {
			return p.WithdrawnAll(&pb.WithdrawAllResponse{Freeze: freeze, Write: &pb.WriteInfo{Index: 24}})
		},
		"unfrozen": func(p *Printer) error {
			return p.ClusterUnfrozen(&pb.UnfreezeResponse{Write: &pb.WriteInfo{Index: 31}, Text: "the freeze by operator/alice since 2026-03-01T12:00:00Z is over: policies start mitigations again"})
		},
		"quarantined": func(p *Printer) error {
			return p.DetectorQuarantined(&pb.QuarantineDetectorResponse{Write: &pb.WriteInfo{Index: 32}, Text: "flowmon is in quarantine until it is released"})
		},
		"released": func(p *Printer) error {
			return p.DetectorReleased(&pb.ReleaseDetectorResponse{Text: "\"flowmon\" is in no quarantine", Write: &pb.WriteInfo{}})
		},
		"approvals-decided": func(p *Printer) error {
			return p.Approvals(&pb.ListApprovalsResponse{Read: read, Approvals: []*pb.Approval{
				{Id: "M17", Kind: "start", Status: "pending", Customer: "uni-a", What: "discard", Why: "it reaches 256 addresses", By: "operator/alice", At: stamp(0), Until: stamp(15 * time.Minute)},
				{Id: "A3", Kind: "withdraw-all", Status: "rejected", What: "withdraw 12 mitigations", Why: "more than 10", By: "operator/bo", At: stamp(-time.Hour), DecidedBy: "admin/eve", DecidedAt: stamp(-50 * time.Minute)},
			}})
		},
		"attacks": func(p *Printer) error {
			return p.Attacks(&pb.ListAttacksResponse{Read: read, AsOf: stamp(0), Total: 6, TotalOpen: 3, Attacks: []*pb.Attack{
				{
					Source: "fnm", AttackId: "1", Customer: "uni-a", Vector: "gre_flood", Targets: []string{"203.0.113.9/32"}, BitsPerSecond: 1.234e9, ThroughBitsPerSecond: new(1.234e9),
					FirstReported: stamp(-time.Minute), State: pb.AttackState_ATTACK_STATE_OPEN, Status: "needs_you", WhyCode: "no_policy", Why: "no policy takes vector gre_flood",
				},
				{
					Customer: "uni-a", Vector: "udp_flood", Targets: []string{"203.0.113.10/32", "203.0.113.11/32"}, BitsPerSecond: 42e9, ThroughBitsPerSecond: new(4.2e9),
					FirstReported: stamp(-time.Hour), State: pb.AttackState_ATTACK_STATE_OPEN, Status: "needs_you", Mitigation: "M7", WhyCode: "gets_through", Why: "M7 lets 10 % through",
				},
				{Customer: "uni-b", Link: "100.64.0.0/30", Targets: []string{"100.64.0.2/32"}, State: pb.AttackState_ATTACK_STATE_OPEN, Status: "needs_you", Why: "100.64.0.2/32 lies in a link"},
				{Customer: "uni-b", Vector: "dns_amplification", Targets: []string{"198.51.100.0/28"}, BitsPerSecond: 2e6, State: pb.AttackState_ATTACK_STATE_AWAITING, Status: "needs_you", Mitigation: "M9"},
				{Customer: "uni-b", Vector: "dns_amplification", Targets: []string{"198.51.100.9/32"}, BitsPerSecond: 2e6, ThroughBitsPerSecond: new(2e3), State: pb.AttackState_ATTACK_STATE_HELD, Status: "checking", Mitigation: "M8"},
			}})
		},
		"attacks-estimated": estimatedAttacks,
		"attacks-none":      func(p *Printer) error { return p.Attacks(&pb.ListAttacksResponse{Read: read, AsOf: stamp(0)}) },
		"attacks-old": func(p *Printer) error {
			return p.Attacks(&pb.ListAttacksResponse{Read: read, AsOf: stamp(-time.Minute)})
		},
		"attacks-unheard": func(p *Printer) error { return p.Attacks(&pb.ListAttacksResponse{Read: read}) },
		"attacks-upstream": func(p *Printer) error {
			return p.Attacks(&pb.ListAttacksResponse{Read: read, AsOf: stamp(0), Total: 1, Attacks: []*pb.Attack{{
				Customer: "uni-a", Vector: "udp_flood", Targets: []string{"203.0.113.9/32"}, FirstReported: stamp(-time.Minute),
				State: pb.AttackState_ATTACK_STATE_UNPROVEN, Status: "checking", Mitigation: "M7", WhyCode: "part", Why: "M7 asks ix to discard it, and ix discards a part only",
			}}})
		},
		"upstreams": func(p *Printer) error {
			return p.Upstreams(&pb.ListUpstreamsResponse{Read: read, Upstreams: []*pb.UpstreamStatus{
				{
					Name: "transit-a", Asn: 64510, CapacityBitsPerSecond: 100e9, BitsPerSecond: new(97.1e9), Source: "detector/flowmon", Reported: stamp(-4 * time.Second), Full: true,
					Routes: 2, MaxRoutes: 50, Effect: "full", Sessions: []*pb.UpstreamSession{{Router: "edge1-transit", Nodes: []string{"n1", "n2"}}}, Asked: []*pb.UpstreamRoute{
						{Prefix: "203.0.113.9/32", Customer: "uni-a", Mitigations: []string{"M17", "M18"}, Until: stamp(8 * time.Minute)},
						{Prefix: "203.0.113.10/32", Customer: "uni-a", Mitigations: []string{"M18"}, Until: stamp(8 * time.Minute), Classes: []string{"ntp"}},
					},
				},
				{Name: "transit-b", Asn: 64511, CapacityBitsPerSecond: 40e9, BitsPerSecond: new(0.0), Source: "flows", Reported: stamp(-time.Minute), Effect: "full"},
				{Name: "transit-c", Asn: 64513, BitsPerSecond: new(97e9), Source: "flows", Reported: stamp(-time.Minute), Effect: "full"},
				{Name: "ix", Asn: 64512, CapacityBitsPerSecond: 10e9, Effect: "partial", Caution: "the load of its links is not reported, so no policy asks it"},
			}})
		},
		"upstreams-none": func(p *Printer) error { return p.Upstreams(&pb.ListUpstreamsResponse{Read: read}) },
		"load-reported": func(p *Printer) error {
			return p.LoadReported(&pb.ReportLoadResponse{Text: "the links to transit-a are full: 97Gbps arrives, and they carry 100Gbps"})
		},
		"detectors": func(p *Printer) error {
			return p.Detectors(&pb.ListDetectorsResponse{Read: read, Detectors: []*pb.DetectorStatus{
				{Name: "fnm", Mitigations: 3, Rules: 7, Most: 4000}, {Name: "flowmon", Mitigations: 1, Rules: 2, Quarantine: quarantine},
			}})
		},
		"customer-manual": func(p *Printer) error {
			return p.Customer(&pb.GetDocumentResponse{Read: read, Document: &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{
				Id: "uni-a", Official: []string{"203.0.113.0/24"}, MaxRules: 40, Mitigation: "manual", ManualVectors: []string{"syn_flood"},
			}}}}, nil)
		},
		"cluster-leaderless": func(p *Printer) error {
			return p.Cluster(&pb.StatusResponse{Cluster: "demo", Term: 5, Read: old})
		},
		"cluster-behind": func(p *Printer) error {
			const why = "no leader is known; not caught up with a leader since the start"
			return p.Cluster(&pb.StatusResponse{Cluster: "demo", Term: 5, Nodes: []*pb.Node{
				{Id: "n1", ApiAddress: "192.0.2.11:7400", Voter: true, Answered: true, Serving: true, Unready: why, SessionsWanted: 0, Started: stamp(-4 * time.Second)},
				{Id: "n2", ApiAddress: "192.0.2.12:7400", Voter: true, Answered: true, Serving: true, Detail: "the configured members differ from those stored", Started: stamp(-time.Hour)},
				{Id: "n3", ApiAddress: "192.0.2.13:7400", Voter: true, Detail: "does not answer (the connection was refused), and has not answered since this node started"},
			}, Read: &pb.ReadInfo{Node: "n1", Age: durationpb.New(4 * time.Second), NoLeaderSinceStart: true}})
		},
		"peers-behind": func(p *Printer) error {
			return p.Peers(&pb.ListPeersResponse{Peers: []*pb.Peer{
				{Node: "n1", Router: "edge1", Address: "192.0.2.1", Asn: 65010, State: "waiting for a leader", LastError: "no leader is known"},
			}, Silent: []*pb.SilentNode{{Node: "n2", Detail: "no answer in time"}}, Read: read})
		},
		"cluster-out": func(p *Printer) error {
			return p.Cluster(&pb.StatusResponse{Cluster: "demo", Leader: "n1", Term: 5, Read: read, Nodes: []*pb.Node{
				{
					Id: "n1", ApiAddress: "192.0.2.11:7400", Leader: true, Voter: true, Answered: true, Serving: true, Unready: "out: everything is withdrawn", Started: stamp(-time.Hour),
					Out: &pb.SpeakerOut{Node: "n1", Since: stamp(-4 * time.Minute), By: "root (alice by sudo)", Reason: "wrong rule"},
				},
				{
					Id: "n2", ApiAddress: "192.0.2.12:7400", Voter: true, Answered: true, Serving: true, Unready: "out: everything is withdrawn", Started: stamp(-time.Hour),
					Out: &pb.SpeakerOut{Node: "n2", Trouble: "cannot read the request to stay out in \"/var/lib/tidegate/speaker-out.json\", so this node stays out: it is damaged"},
				},
			}})
		},
		"peers-out": func(p *Printer) error {
			return p.Peers(&pb.ListPeersResponse{Read: read, Peers: []*pb.Peer{
				{Node: "n1", Router: "edge1", Address: "192.0.2.1", Asn: 65010, State: "established", Since: stamp(-time.Hour), Carries: "flowspec", Families: []string{"ipv4"}, RulesWanted: 12, Out: true},
				{Node: "n2", Router: "edge1", Address: "192.0.2.1", Asn: 65010, State: "established", Since: stamp(-time.Hour), Carries: "flowspec", Families: []string{"ipv4"}, RulesSent: 12, RulesWanted: 12},
			}, Out: []*pb.SpeakerOut{{Node: "n1", Since: stamp(-4 * time.Minute), By: "root (alice by sudo)", Reason: "wrong rule"}}})
		},
		"speaker-withdrawn": func(p *Printer) error {
			s := sampleSpeaker(true)
			// The drain took effect after the command began.
			s.Out.Since = stamp(12 * time.Millisecond)
			return p.SpeakerWithdrawn(&speakerv1.WithdrawAllResponse{Speaker: s, Complete: true, Withdrawn: []string{"dst 203.0.113.0/25", "dst 203.0.113.7/32 (blackhole)"}})
		},
		"speaker-withdrawing": func(p *Printer) error {
			s := sampleSpeaker(true)
			s.Sessions[1].Announced = 3
			s.Out.Trouble = "the request will be lost at a restart: no space left on device"
			var many []string
			for i := range 12 {
				many = append(many, fmt.Sprintf("dst 203.0.113.%d/32", i))
			}
			return p.SpeakerWithdrawn(&speakerv1.WithdrawAllResponse{Speaker: s, Already: true, Withdrawn: many})
		},
		"speaker-withdrawn-nothing": func(p *Printer) error {
			return p.SpeakerWithdrawn(&speakerv1.WithdrawAllResponse{Speaker: &speakerv1.Speaker{Node: "n1", Out: sampleSpeaker(true).GetOut()}, Complete: true})
		},
		"speaker-resumed": func(p *Printer) error {
			return p.SpeakerResumed(&speakerv1.ResumeResponse{Speaker: sampleSpeaker(false), Ended: sampleSpeaker(true).GetOut()})
		},
		"speaker-resumed-nothing": func(p *Printer) error {
			return p.SpeakerResumed(&speakerv1.ResumeResponse{Speaker: &speakerv1.Speaker{Node: "n1"}})
		},
		"speaker-status": func(p *Printer) error {
			return p.SpeakerStatus(&speakerv1.StatusResponse{Speaker: sampleSpeaker(false)})
		},
		"speaker-status-out": func(p *Printer) error {
			return p.SpeakerStatus(&speakerv1.StatusResponse{Speaker: sampleSpeaker(true)})
		},
		"speaker-status-lease": func(p *Printer) error {
			s := sampleSpeaker(false)
			s.LeaseRemaining = durationpb.New(0)
			return p.SpeakerStatus(&speakerv1.StatusResponse{Speaker: s})
		},
		"merged": func(p *Printer) error {
			return p.Started(&pb.StartResponse{
				Verdict:    &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_MERGED, Code: "already_active", Text: "M17 does this already", Mitigation: "M17"},
				Mitigation: &pb.Mitigation{Id: "M17", Customer: "uni-a", Phase: "active", Expires: stamp(8 * time.Minute)}, Write: &pb.WriteInfo{},
			})
		},
		"applied-unchanged": func(p *Printer) error {
			return p.Applied(&pb.ApplyResponse{Plan: &pb.Plan{Unchanged: 8, LinksBefore: 5, LinksAfter: 5}, Write: &pb.WriteInfo{}})
		},
		"overridden": func(p *Printer) error {
			m := sampleMitigation()
			m.Overridden = []*pb.Override{{Rule: m.GetRules()[1], By: "M18"}}
			return p.Mitigation(&pb.GetResponse{Mitigation: m, Read: read})
		},
		"over-rate": func(p *Printer) error {
			m := withdrawnMitigation()
			m.Action, m.Routers, m.RateTotal = &pb.Action{Rate: "20Mbps"}, nil, ""
			m.RateShares = sampleMitigation().GetRateShares()
			return p.Mitigation(&pb.GetResponse{Mitigation: m, Read: read})
		},
		"reported": func(p *Printer) error {
			return p.SignalVerdicts(&pb.ReportResponse{Verdicts: []*pb.Verdict{verdict, refused, {
				Kind: pb.VerdictKind_VERDICT_KIND_RETRY, Code: "overloaded", Text: "too many signals wait", RetryAfter: durationpb.New(500 * time.Millisecond),
			}}})
		},
		"signal-previewed": func(p *Printer) error {
			return p.SignalPreviewed(&pb.SignalServicePreviewResponse{Verdict: verdict, Mitigations: []*pb.Mitigation{sampleMitigation()}, Read: read})
		},
		"vectors": func(p *Printer) error {
			return p.Vectors([]Vector{{"dns_amplification", "ipv4,ipv6", "UDP from source port 53"}, {"unknown", "", "whatever"}})
		},
		"policies": func(p *Printer) error {
			return p.Policies(&pb.ListDocumentsResponse{Documents: []*pb.Document{
				{Document: &pb.Document_Policy{Policy: &pb.Policy{Name: "rest", Ladder: []*pb.Step{{Action: &pb.Action{Rate: "10Mbps"}}, {Action: &pb.Action{Discard: true}, After: durationpb.New(time.Minute)}}}}},
				{Document: &pb.Document_Policy{Policy: &pb.Policy{
					Name: "reflected", Priority: 20, Vectors: []string{"dns_amplification", "ntp_amplification"}, Customers: []string{"uni-a"}, Tags: []string{"gold"},
					Sources: []string{"flowmon"}, MinRate: "1Gbps", MinPackets: "1Mpps", MinConfidence: 0.8, When: "signal.family == 4", Mode: "observe", Action: &pb.Action{Discard: true},
				}}},
			}, Read: read})
		},
		"condition-variables": func(p *Printer) error { return p.ConditionVariables() },
		"rehearsed": func(p *Printer) error {
			return p.PolicyTestResults([]policycheck.Result{
				{Name: "as expected", Place: "cases.yaml:1:3", Verdict: "mitigated", Code: "mitigated", Policy: "reflected", Rules: []string{"dst 203.0.113.9/32 => discard"}},
				{Name: "otherwise", Place: "cases.yaml:7:3", Verdict: "observed", Code: "no_policy", Text: "there is no policy at all, so that nothing is done about any signal: tidegate policy defaults prints some", Differences: []string{`verdict: expected "mitigated", got "observed"`}},
				{Name: "with its story", Place: "cases.yaml:13:3", Verdict: "ended", Code: "attack_over", Mitigation: endedMitigation(), Now: stamp(0).AsTime()},
			}, true)
		},
		"version": func(p *Printer) error { return p.Version(Version{"v0.1.0", "go1.26", "linux/amd64"}) },
		"findings": func(p *Printer) error {
			return p.Findings([]Finding{{Grade: "ok", What: "tls", Text: "member/n1, good until 2028-01-01"}, {Grade: "bad", What: "data_dir", Text: strings.Repeat("is a file, and not a directory; ", 4)}})
		},
	}
}

func allGoldenCases() map[string]func(p *Printer) error {
	all := goldenCases()
	maps.Copy(all, linkGoldenCases())
	maps.Copy(all, cardGoldenCases())
	return all
}

// TestGolden prints every sample response as a table, as JSON and as YAML, and compares the output
// with testdata/NAME.FORMAT.
func TestGolden(t *testing.T) {
	for name, print := range allGoldenCases() {
		for _, f := range []Format{Table, JSON, YAML} {
			file := filepath.Join("testdata", name+"."+string(f))
			t.Run(name+"/"+string(f), func(t *testing.T) {
				var b bytes.Buffer
				if err := print(&Printer{W: &b, Format: f, Width: 100, Now: now}); err != nil {
					t.Fatal(err)
				}
				if *update {
					if err := os.WriteFile(file, b.Bytes(), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				want, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(string(want), b.String()); diff != "" {
					t.Errorf("%s (-want +got):\n%s", file, diff)
				}
			})
		}
	}
}

// TestTablesFit100ColumnsAndColourChangesNoText checks that the table format of every golden case
// fits into 100 columns, has no trailing spaces, and has the same text with and without colour.
func TestTablesFit100ColumnsAndColourChangesNoText(t *testing.T) {
	for name, print := range allGoldenCases() {
		t.Run(name, func(t *testing.T) {
			var plain, coloured bytes.Buffer
			if err := print(&Printer{W: &plain, Format: Table, Width: 100, Now: now}); err != nil {
				t.Fatal(err)
			}
			if err := print(&Printer{W: &coloured, Format: Table, Width: 100, Now: now, Colour: true}); err != nil {
				t.Fatal(err)
			}
			for l := range strings.SplitSeq(plain.String(), "\n") {
				if n := utf8.RuneCountInString(l); n > 100 && !strings.HasPrefix(l, "    tidegate ") {
					// Commands are not wrapped, so that they can be copied.
					t.Errorf("line has %d columns, want at most 100: %q", n, l)
				}
				if strings.TrimRight(l, " ") != l {
					t.Errorf("line %q has trailing spaces, want none", l)
				}
			}
			if diff := cmp.Diff(plain.String(), uncolour(coloured.String())); diff != "" {
				t.Errorf("text without colour (-plain +coloured):\n%s", diff)
			}
		})
	}
}

func uncolour(s string) string {
	for _, code := range []cellStyle{bold, dim, red, green, yellow, "0"} {
		s = strings.ReplaceAll(s, "\x1b["+string(code)+"m", "")
	}
	return s
}

// TestDetectTerminalReportsNoColourForFile checks that DetectTerminal reports no colour and a width
// of zero for a regular file.
func TestDetectTerminalReportsNoColourForFile(t *testing.T) {
	f, err := os.CreateTemp(t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if colour, width := DetectTerminal(f, func(string) string { return "" }); colour || width != 0 {
		t.Errorf("DetectTerminal(regular file) = %v, %d; want false, 0", colour, width)
	}
}

// TestFormatDuration checks that durations from milliseconds to a year are rounded and formatted
// with at most two units.
func TestFormatDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0: "0s", 350 * time.Millisecond: "350ms", 2345 * time.Millisecond: "2.3s", 10 * time.Minute: "10m", 9*time.Minute + 58*time.Second: "9m58s",
		time.Hour: "1h", 25*time.Hour + 2*time.Minute + 3*time.Second: "25h2m", -time.Minute: "-1m",
		365*24*time.Hour - time.Second: "365d", 58 * time.Hour: "2d10h",
	} {
		if got := FormatDuration(d); got != want {
			t.Errorf("FormatDuration(%v) = %q, want %q", d, got, want)
		}
	}
}

// TestUndeliveredRulesWarning checks the warning for each reason why routers do not receive a
// mitigation's rules. There must be no warning if every router has a working session, or if the
// mitigation has not started.
func TestUndeliveredRulesWarning(t *testing.T) {
	m := &pb.Mitigation{Id: "M17", Rules: []string{"r"}, Pieces: []string{"203.0.113.0/24"}, Routers: []string{"edge1"}}
	six := &pb.Mitigation{Id: "M18", Rules: []string{"r"}, Pieces: []string{"2001:db8::/48"}, Routers: []string{"edge1"}}
	peer := func(router, state string) *pb.Peer {
		return &pb.Peer{Node: "n1", Router: router, State: state, Families: []string{"ipv4"}}
	}
	rows := []struct {
		name  string
		m     *pb.Mitigation
		peers []*pb.Peer
		want  string
	}{
		{"one session is established", m, []*pb.Peer{peer("edge1", "connecting"), peer("edge1", "established")}, ""},
		{"only another router is up", m, []*pb.Peer{peer("edge1", "connecting"), peer("edge2", "established")}, "M17 is committed, but no router receives it yet: 0 of 1 session with edge1 is established; see tidegate peers."},
		{
			"established, but the node is drained", m,
			[]*pb.Peer{{Node: "n1", Router: "edge1", State: "established", Out: true}},
			"M17 is committed, but no router receives it: every node that has a session with edge1 is OUT (drained); see tidegate peers.",
		},
		{"established without the family", six, []*pb.Peer{peer("edge1", "established")}, "M18 is committed, but no router receives it: no session with edge1 carries ipv6 rules; see tidegate peers."},
		{
			"one of two routers is established", &pb.Mitigation{Id: "M17", Rules: []string{"r"}, Pieces: []string{"203.0.113.0/24"}, Routers: []string{"edge1", "edge2"}},
			[]*pb.Peer{peer("edge1", "established"), peer("edge2", "connecting")},
			"M17 does not reach edge2: no BGP session carries ipv4 rules there; see tidegate peers.",
		},
		{"no router", &pb.Mitigation{Id: "M17", Rules: []string{"r"}, Pieces: []string{"203.0.113.0/24"}}, nil, "M17 is committed, but there is no router to receive it."},
		{"not started", &pb.Mitigation{Rules: []string{"r"}}, nil, ""},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if diff := cmp.Diff(r.want, UndeliveredRulesWarning(r.m, r.peers)); diff != "" {
				t.Errorf("UndeliveredRulesWarning() (-want +got):\n%s", diff)
			}
		})
	}
}

// TestMitigationHistoryPrintsAllTimesInLocalZone checks that MitigationHistory converts the
// timestamps inside the cluster's notes and event texts to the printer's time zone.
func TestMitigationHistoryPrintsAllTimesInLocalZone(t *testing.T) {
	var b bytes.Buffer
	p := &Printer{W: &b, Format: Table, Now: stamp(0).AsTime(), Location: time.FixedZone("CET", 3600)}
	at := stamp(0).AsTime().Format(time.RFC3339)
	m := &pb.Mitigation{Id: "M1", Created: stamp(0), Notes: []string{"frozen since " + at}, History: []*pb.Event{{At: stamp(0), What: "asked", Text: "awaits approval until " + at + ": x"}}}
	if err := p.MitigationHistory(&pb.GetResponse{Mitigation: m}); err != nil {
		t.Fatal(err)
	}
	local := stamp(0).AsTime().In(p.Location).Format("15:04:05 MST")
	for _, want := range []string{"frozen since " + local, "until " + local + ": x"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("output does not contain %q:\n%s", want, b.String())
		}
	}
}
