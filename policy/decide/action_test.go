package decide_test

import (
	"fmt"
	"math"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func scrubberRouteTarget() flowspec.RouteTarget {
	return flowspec.RouteTarget{Form: flowspec.RTFormAS2, ASN: 65001, Local: 666}
}

// startRequest returns a manual request to apply action a to the targets.
func startRequest(a attack.Action, targets ...string) *decide.StartRequest {
	return &decide.StartRequest{Targets: pfxs(targets...), Action: a}
}

// TestActionsBecomeFlowSpecActions checks the FlowSpec actions that each kind of action produces. A
// rate limit is divided between the two destinations.
func TestActionsBecomeFlowSpecActions(t *testing.T) {
	v4, v6 := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")
	also := flowspec.Action{Type: flowspec.TrafficAction, Sample: true, Continue: true}
	rows := []struct {
		name    string
		action  attack.Action
		targets []string
		want    []flowspec.Action
	}{
		{"discard", attack.Action{Kind: attack.Discard}, nil, []flowspec.Action{{Type: flowspec.TrafficRateBytes}}},
		{"bytes", attack.Action{Kind: attack.RateLimit, Rate: 1001}, nil, []flowspec.Action{{Type: flowspec.TrafficRateBytes, Rate: 500.5}}},
		{"packets", attack.Action{Kind: attack.RateLimitPackets, Packets: 5000}, nil, []flowspec.Action{{Type: flowspec.TrafficRatePackets, Rate: 2500}}},
		{"VRF", attack.Action{Kind: attack.Redirect, Target: scrubberRouteTarget()}, nil, []flowspec.Action{{Type: flowspec.RTRedirect, Target: scrubberRouteTarget()}}},
		{"address", attack.Action{Kind: attack.RedirectIP, Address: v4}, nil, []flowspec.Action{{Type: flowspec.RedirectToIP, Address: v4}}},
		{
			"IPv6 address",
			attack.Action{Kind: attack.RedirectIP, Address: v6, Copy: true},
			[]string{"2001:db8:100::1/128", "2001:db8:100::3/128"},
			[]flowspec.Action{{Type: flowspec.RedirectToIP, Address: v6, Copy: true}},
		},
		{"mark", attack.Action{Kind: attack.Mark, DSCP: 46}, nil, []flowspec.Action{{Type: flowspec.TrafficMarking, DSCP: 46}}},
		{"best effort", attack.Action{Kind: attack.Mark}, nil, []flowspec.Action{{Type: flowspec.TrafficMarking}}},
		{
			"rate, sample, continue",
			attack.Action{Kind: attack.RateLimit, Rate: 1000, Sample: true, Continue: true},
			nil,
			[]flowspec.Action{{Type: flowspec.TrafficRateBytes, Rate: 500}, also},
		},
		{
			"mark, sample, continue",
			attack.Action{Kind: attack.Mark, DSCP: 8, Sample: true, Continue: true},
			nil,
			[]flowspec.Action{also, {Type: flowspec.TrafficMarking, DSCP: 8}},
		},
		{
			"discard, sample",
			attack.Action{Kind: attack.Discard, Sample: true},
			nil,
			[]flowspec.Action{{Type: flowspec.TrafficRateBytes}, {Type: flowspec.TrafficAction, Sample: true}},
		},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			targets := row.targets
			if targets == nil {
				targets = []string{"198.51.100.1/32", "198.51.100.3/32"}
			}
			w := newWorld(t)
			m := w.must(record.Mitigated, reason.Started, startRequest(row.action, targets...)).Mitigations[0]
			if len(m.Rules) != 2 || m.Action != row.action {
				t.Fatalf("the started mitigation has %d rules with action %+v, want 2 with %+v", len(m.Rules), m.Action, row.action)
			}
			for _, rule := range m.Rules {
				if diff := cmp.Diff(row.want, rule.Actions, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
					t.Errorf("actions (-want +got):\n%s", diff)
				}
				if err := rule.Validate(); err != nil {
					t.Errorf("rule.Validate() = %v, want nil", err)
				}
			}
			for _, r := range w.s.Wanted(policy.WantedInput{}).Set.Routes {
				if r.Kind != wanted.FlowSpec {
					t.Errorf("%s is announced as kind %d, want FlowSpec (%d)", r.Rule, r.Kind, wanted.FlowSpec)
				}
			}
		})
	}
}

// TestInvalidActionsAreRefused checks that an invalid action yields the same violation, with a
// suggested fix, in a manual request and in a policy.
func TestInvalidActionsAreRefused(t *testing.T) {
	v4 := netip.MustParseAddr("192.0.2.1")
	rows := []struct {
		name   string
		action attack.Action
		want   string // prefix of the first violation
	}{
		{"nothing", attack.Action{}, "action: the action is missing"},
		{"unknown", attack.Action{Kind: 99}, "action: the action is missing"},
		{"sampling alone", attack.Action{Sample: true}, "action: the action is missing"},
		{"rate of 0.1 bps", attack.Action{Kind: attack.RateLimit, Rate: 0.0125}, "action.rate: 0.0125 bytes/s is below 1 byte/s"},
		{"half a packet", attack.Action{Kind: attack.RateLimitPackets, Packets: 0.5}, "action.rate: 0.5 packets/s is below 1 packet/s"},
		{"infinite packet rate", attack.Action{Kind: attack.RateLimitPackets, Packets: flowspec.PacketsPerSecond(math.Inf(1))}, "action.rate: the rate is not a finite number"},
		{"two rates", attack.Action{Kind: attack.RateLimit, Rate: 1000, Packets: 1000}, "action.rate: action rate limit cannot be combined with rate"},
		{"discard and rate", attack.Action{Kind: attack.Discard, Rate: 1000}, "action.rate: action discard cannot be combined with rate"},
		{"discard and redirect", attack.Action{Kind: attack.Discard, Target: scrubberRouteTarget()}, "action.redirect: action discard cannot be combined with redirect"},
		{"blackhole and mark", attack.Action{Kind: attack.RTBH, DSCP: 1}, "action.mark: action blackhole cannot be combined with mark"},
		{"mark and address", attack.Action{Kind: attack.Mark, Address: v4}, "action.redirect_ip: action mark cannot be combined with redirect_ip"},
		{"mark and copy", attack.Action{Kind: attack.Mark, Copy: true}, "action.copy: action mark cannot be combined with copy"},
		{"DSCP 64", attack.Action{Kind: attack.Mark, DSCP: 64}, "action.mark: DSCP 64 is above 63"},
		{"redirect to nowhere", attack.Action{Kind: attack.Redirect}, "action.redirect: the route target cannot be encoded"},
		{"redirect to no address", attack.Action{Kind: attack.RedirectIP}, "action.redirect_ip: "},
		{"redirect to a multicast address", attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr("224.0.0.1")}, "action.redirect_ip: "},
		{"sampled blackhole", attack.Action{Kind: attack.RTBH, Sample: true}, "action.sample: a blackhole route discards by destination alone"},
		{"blackhole and later rules", attack.Action{Kind: attack.RTBH, Continue: true}, "action.continue: a blackhole route discards everything"},
		{"discard and later rules", attack.Action{Kind: attack.Discard, Continue: true}, "action.continue: nothing is left for later rules"},
		{"redirect and later rules", attack.Action{Kind: attack.RedirectIP, Address: v4, Continue: true}, "action.continue: nothing is left for later rules"},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			d := w.must(record.Refused, reason.Malformed, startRequest(row.action, "198.51.100.7/32"))
			doc := &inventory.Policy{Name: "p", Action: row.action}
			for who, v := range map[string][]reason.Violation{"order": d.Violations, "policy": doc.Validate()} {
				if len(v) == 0 {
					t.Fatalf("%s: got no violation, want %q", who, row.want)
				}
				if got := v[0].Field + ": " + v[0].Problem; !strings.HasPrefix(got, row.want) || v[0].Fix == "" {
					t.Errorf("%s: violation = %q with fix %q, want prefix %q and a fix", who, got, v[0].Fix, row.want)
				}
			}
		})
	}
}

// TestStrongerActionWinsSharedRoute checks that when two mitigations have the same FlowSpec match,
// the stronger action is announced, whichever mitigation was stored first.
func TestStrongerActionWinsSharedRoute(t *testing.T) {
	mild := []attack.Action{ // ordered from weakest to strongest
		{Kind: attack.RedirectIP, Address: netip.MustParseAddr("192.0.2.1"), Copy: true},
		{Kind: attack.Mark, DSCP: 8},
		{Kind: attack.RateLimit, Rate: 1e9},
		{Kind: attack.RateLimitPackets, Packets: 1},
		{Kind: attack.Discard},
		{Kind: attack.RedirectIP, Address: netip.MustParseAddr("192.0.2.1")},
		{Kind: attack.Redirect, Target: scrubberRouteTarget()},
	}
	for i, a := range mild {
		for _, b := range mild[i+1:] {
			for name, pair := range map[string][2]attack.Action{"milder first": {a, b}, "milder last": {b, a}} {
				s := newWorld(t).s
				for j, act := range pair {
					d := decide.Decide(newWorld(t).s, startRequest(act, "198.51.100.7/32"), policy.Entry{At: noon(), By: "operator/alice"})
					m := *d.Mitigations[0]
					m.ID = record.MitigationID(j + 1)
					var err error
					if s, err = s.Apply(policy.Entry{Index: s.Index() + 1, At: noon()}, []policy.Change{&policy.PutMitigation{Mitigation: &m}}); err != nil {
						t.Fatal(err)
					}
				}
				n := 0
				for _, r := range s.Routes() {
					n++
					first, _ := s.Mitigation(r.Owners[0])
					if len(r.Owners) != 2 || first.Action != b {
						t.Errorf("%s: %+v and %+v: owners = %v, announced action = %+v, want 2 owners and the second action", name, a, b, r.Owners, first.Action)
					}
				}
				if n != 1 {
					t.Errorf("%s: %+v and %+v: got %d routes, want 1", name, a, b, n)
				}
			}
		}
	}
}

// TestWeakerActionDoesNotShadowStronger checks that packets get the stronger action where two
// mitigations overlap, whichever is more specific and whichever started first.
func TestWeakerActionDoesNotShadowStronger(t *testing.T) {
	const wide, host = "198.51.100.0/25", "198.51.100.7/32"
	packets := attack.Action{Kind: attack.RateLimitPackets, Packets: 1000}
	mark := attack.Action{Kind: attack.Mark, DSCP: 8}
	onward := mark
	onward.Continue = true
	redirect := attack.Action{Kind: attack.Redirect, Target: scrubberRouteTarget()}
	discards := attack.Action{Kind: attack.Discard}
	mirror := attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr("192.0.2.1"), Copy: true}
	// M1 applies the action first to the prefix at. The second request applies then to thenAt.
	rows := []struct {
		name        string
		first, then attack.Action
		at, thenAt  string
		want        string // what routers do to a packet to host
	}{
		{"mark inside a discard", discards, mark, wide, host, "discard"},
		{"mark inside a rate", packets, mark, wide, host, "rate 1kpps"},
		{"copy inside a redirect", redirect, mirror, wide, host, "redirect " + redirect.Target.String()},
		{"rate inside a redirect", redirect, packets, wide, host, "redirect " + redirect.Target.String()},
		{"mark with continue", discards, onward, wide, host, "discard"},
		{"a discard around a mark", mark, discards, host, wide, "discard"},
		{"a discard around a mark with continue", onward, discards, host, wide, "discard"},
		{"a rate around a copy", mirror, packets, host, wide, "rate 1kpps"},
		{"a mark in place of a rate", packets, mark, host, host, "rate 1kpps"},
		{"a mark with continue in place of a rate", packets, onward, host, host, "rate 1kpps"},
		// Neither of these is weaker than the other, so the more specific one applies.
		{"discard inside a redirect", redirect, discards, wide, host, "discard"},
		{"redirect inside a discard", discards, redirect, wide, host, "redirect " + redirect.Target.String()},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t)
			w.must(record.Mitigated, reason.Started, startRequest(row.first, row.at))
			w.must(record.Mitigated, reason.Started, startRequest(row.then, row.thenAt))
			expectEqual(t, "treatment", row.want, w.treatmentOf("198.51.100.7"))
		})
	}
}

// treatmentOf returns the actions that the edge routers apply to a DNS response to the address.
func (w *world) treatmentOf(address string) string {
	packet := flowspec.Packet{
		Src: netip.MustParseAddr("192.0.2.1"), Dst: netip.MustParseAddr(address), Protocol: 17, HasPorts: true, SrcPort: 53, DstPort: 40000, Length: 500,
	}
	var texts []string
	for _, a := range w.advertisedTo("edge").Evaluate(&packet).Actions {
		texts = append(texts, a.Action.String())
	}
	return strings.Join(texts, ", ")
}

// TestManualBlackholeRoutesExcludeProtectedPrefixes checks the RTBH routes of a manual blackhole:
// their destinations, the excluded protected prefixes, the routers that carry them, and the effect
// of later applies.
func TestManualBlackholeRoutesExcludeProtectedPrefixes(t *testing.T) {
	w := newWorld(t, baseDocsWithout(nil, rtbhRouter("bh-1", "127.0.0.21", 100, flowspec.IPv4))...)
	m := w.must(record.Mitigated, reason.Started, blackhole("203.0.113.0/28", "203.0.113.16/30", "198.51.100.252/30")).Mitigations[0]
	// 203.0.113.0/28 is a protected block, and 198.51.100.252/31 is a link.
	want := []string{"198.51.100.254/32", "198.51.100.255/32", "203.0.113.16/32", "203.0.113.17/32", "203.0.113.18/32", "203.0.113.19/32"}
	var got []string
	set := w.s.Wanted(policy.WantedInput{}).Set
	for _, r := range set.Routes {
		p, _ := r.Rule.Match.Destination()
		got = append(got, p.String())
		if r.Kind != wanted.RTBH || r.Key != wanted.RTBHKey(p) || len(r.Rule.Match.Components) != 1 || len(r.Rule.Actions) != 0 {
			t.Errorf("route = %+v, want an RTBH route with an RTBH key, only a destination and no actions", r)
		}
		if route, ok := w.s.Route(r.Key); !ok || route.Kind != wanted.RTBH {
			t.Errorf("Route(%q) = %+v, want an RTBH route", r.Key, route)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("routes (-want +got):\n%s", diff)
	}
	if len(m.Cut.Exempt) != 2 || !strings.Contains(strings.Join(m.Notes, "\n"), "discards everything") {
		t.Errorf("exempt prefixes = %v, notes = %q, want 2 prefixes and a note with \"discards everything\"", m.Cut.Exempt, m.Notes)
	}
	if n, of := w.s.RouteCount(wanted.RTBH, flowspec.IPv4, "edge"), w.s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "edge"); n != 6 || of != 0 {
		t.Errorf("got %d RTBH routes and %d FlowSpec rules, want 6 and 0", n, of)
	}
	for _, r := range set.Routers {
		if carries := map[bool]wanted.Kind{true: wanted.RTBH, false: wanted.FlowSpec}[r.Name == "bh-1"]; r.Carries != carries || (r.DiscardIPv4 == netip.MustParseAddr("192.0.2.1")) != (r.Name == "bh-1") || r.Name == "bh-1" && r.IPv6 {
			t.Errorf("router = %+v, want bh-1 to carry IPv4 RTBH with next hop 192.0.2.1, and all others FlowSpec", r)
		}
	}
	// A FlowSpec rule for the same address is a separate route, and neither shadows the other.
	w.must(record.Mitigated, reason.Started, limit(1e6, "203.0.113.16/32"))
	if n := w.s.RouteCount(wanted.FlowSpec, flowspec.IPv4, "edge"); n != 1 {
		t.Errorf("after starting a rate limit: got %d FlowSpec rules, want 1", n)
	}
	// A new protected block narrows the blackhole in the same log entry.
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "new", Kind: inventory.BlockCustomerEdge, Prefixes: pfxs("203.0.113.18/31")},
	}})
	if fmt.Sprint(d.Plan.Narrowed) != "[1]" || len(w.mitigation(1).Rules) != 4 || w.s.RouteCount(wanted.RTBH, flowspec.IPv4, "edge") != 4 {
		t.Errorf("after adding a protected block: plan = %+v, rules = %v, want M1 narrowed to 4 RTBH routes", d.Plan, w.mitigation(1).Rules)
	}
	w.must(record.Merged, reason.AlreadyActive, blackhole("203.0.113.0/28", "203.0.113.16/30", "198.51.100.252/30"))
	// Stricter safeguards are refused while an active route is shorter than they permit.
	sg := inventory.DefaultSafeguards()
	sg.ShortestRTBHIPv4 = 30
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{sg}})
	w.must(record.Mitigated, reason.Started, blackhole("203.0.113.32/30"))
	if _, ok := w.s.Route(wanted.RTBHKey(pfx("203.0.113.32/30"))); !ok {
		t.Error("got no RTBH route for 203.0.113.32/30, want one")
	}
	refused := w.must(record.Refused, reason.RTBHTooWide, &decide.ApplyRequest{Documents: []inventory.Document{inventory.DefaultSafeguards()}})
	expectText(t, refused.Verdict.Reason, "M3", "203.0.113.32/30", "withdraw it first")
}

// TestPolicyBlackholesSignalTargets checks that an RTBH policy blackholes a signal's targets by
// destination alone, ignoring the ports of the vector.
func TestPolicyBlackholesSignalTargets(t *testing.T) {
	bh := &inventory.Policy{Name: "last-resort", Priority: 99, Vectors: []attack.Vector{dns}, Action: attack.Action{Kind: attack.RTBH}}
	w := newWorld(t, baseDocsWithout(nil, rtbhRouter("bh-1", "127.0.0.21", 100, flowspec.IPv4), bh)...)
	m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.8/31"))).Mitigations[0]
	if len(m.Rules) != 2 || len(m.Variants) != 1 || len(m.Variants[0].Components) != 0 || len(m.Notes) != 1 {
		t.Errorf("rules = %v, variants = %v, notes = %q, want 2 rules, 1 empty variant and 1 note", m.Rules, m.Variants, m.Notes)
	}
	// M1 covers a second attack on one of its addresses, and a repeated report of the first.
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("198.51.100.9/32")))
	w.must(record.Merged, reason.Repetition, signal("a", 2, dns, pfxs("198.51.100.8/31")))
	// An attack with a target that M1 does not cover gets its own mitigation.
	w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.8/31", "198.51.100.12/32")))
	// By default, a mitigation may blackhole at most eight addresses.
	w.must(record.Refused, reason.RTBHTooWide, signal("d", 1, dns, pfxs("198.51.100.0/27")))
	// An RTBH policy is refused as a mistake if no router carries RTBH routes.
	d := newWorld(t).decide(&decide.ApplyRequest{Documents: []inventory.Document{bh}})
	if d.Verdict.Reason.Code != reason.Malformed || !strings.Contains(d.Verdict.Reason.Text, "carries: rtbh") {
		t.Errorf("verdict = %+v, want Malformed with \"carries: rtbh\"", d.Verdict)
	}
}
