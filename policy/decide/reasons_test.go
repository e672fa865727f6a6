package decide_test

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// udp returns a match on UDP, and on the source port unless it is 0.
func udp(t testing.TB, port uint64) flowspec.Match {
	t.Helper()
	comps := []flowspec.Component{flowspec.Proto(17)}
	if port != 0 {
		comps = append(comps, flowspec.Ports(flowspec.SourcePort, flowspec.One(port)))
	}
	m, err := flowspec.NewMatch(flowspec.IPv4, comps...)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// discard returns a manual request to discard all traffic to the targets.
func discard(targets ...string) *decide.StartRequest {
	return &decide.StartRequest{Targets: pfxs(targets...), Action: attack.Action{Kind: attack.Discard}}
}

// blackhole returns a manual request to blackhole the targets by RTBH.
func blackhole(targets ...string) *decide.StartRequest {
	return &decide.StartRequest{Targets: pfxs(targets...), Action: attack.Action{Kind: attack.RTBH}}
}

// divertToScrubber returns a manual request to redirect all traffic for the targets to the next hop
// to.
func divertToScrubber(to string, targets ...string) *decide.StartRequest {
	return &decide.StartRequest{Targets: pfxs(targets...), Action: attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr(to)}}
}

// limit returns a manual request to rate-limit all traffic to the targets.
func limit(rate flowspec.BytesPerSecond, targets ...string) *decide.StartRequest {
	return &decide.StartRequest{Targets: pfxs(targets...), Action: attack.Action{Kind: attack.RateLimit, Rate: rate}}
}

// baseDocsWithout returns baseDocs without the documents of the given names, and with added
// appended.
func baseDocsWithout(names []string, added ...inventory.Document) []inventory.Document {
	docs := slices.DeleteFunc(baseDocs(), func(d inventory.Document) bool { return slices.Contains(names, d.Ref().Name) })
	return append(docs, added...)
}

// reasonCase is a row of TestVerdictsCoverAllReasonCodes: a request and its expected verdict.
type reasonCase struct {
	name  string
	docs  []inventory.Document // nil selects baseDocs
	first []decide.Request     // decided before req
	req   decide.Request
	kind  record.VerdictKind
	code  reason.Code
	text  []string // substrings of the reason's text
}

func signalCases() []reasonCase {
	dns, host := attack.VectorDNSAmplification, pfxs("198.51.100.7/32")
	opened := []decide.Request{signal("a", 5, dns, host)}
	return []reasonCase{
		{
			name: "mitigated", req: signal("a", 1, dns, host), kind: record.Mitigated, code: reason.Mitigated,
			text: []string{"amplification", "fnm-1", "dns_amplification", "198.51.100.7", "uni-a"},
		},
		{
			name: "further cause", first: opened, req: signal("b", 1, dns, host), kind: record.Merged, code: reason.Merged,
			text: []string{"M1", "amplification", "cause 2"},
		},
		{name: "repetition", first: opened, req: signal("a", 5, dns, host), kind: record.Merged, code: reason.Repetition, text: []string{"M1"}},
		{name: "update without changes", first: opened, req: signal("a", 6, dns, host), kind: record.Merged, code: reason.Repetition},
		{name: "attack over", first: opened, req: end("a", 6), kind: record.Ended, code: reason.AttackOver, text: []string{`"a"`, "M1 ends"}},
		{
			name: "attack over, whatever its vector is called now", first: opened, kind: record.Ended, code: reason.AttackOver, text: []string{"M1 ends"},
			req: signal("a", 6, "teardrop", nil, func(s *attack.Signal) { s.Kind = attack.SignalEnd }),
		},
		{name: "end again", first: append(opened, end("a", 6)), req: end("a", 6), kind: record.Ended, code: reason.Repetition},
		{
			name: "end of a withdrawn mitigation", first: append(opened, &decide.WithdrawRequest{ID: 1}), req: end("a", 6), kind: record.Ended, code: reason.AttackOver,
			text: []string{"already over"},
		},
		{name: "end of an unknown attack", req: end("a", 6), kind: record.Observed, code: reason.UnknownAttack},
		{name: "stale", first: opened, req: signal("a", 4, dns, host), kind: record.Observed, code: reason.Stale, text: []string{"5", "4"}},
		{name: "stale end", first: opened, req: end("a", 4), kind: record.Observed, code: reason.Stale},
		{name: "start after the end with its number", first: append(opened, end("a", 6)), req: signal("a", 6, dns, host), kind: record.Refused, code: reason.SeqConflict},
		{
			name: "same number, other body", first: opened, req: signal("a", 5, dns, pfxs("198.51.100.8/32")), kind: record.Refused, code: reason.SeqConflict,
			text: []string{`"a"`, "fnm-1", "5"},
		},
		{name: "end with the number of the start", first: opened, req: end("a", 5), kind: record.Refused, code: reason.SeqConflict},
		{name: "drill", req: signal("a", 1, dns, host, asDrill), kind: record.Observed, code: reason.Drill, text: []string{"would have been mitigated with 2 rules"}},
		{
			name: "drill that is refused", req: signal("a", 1, dns, pfxs("8.8.8.8/32"), asDrill), kind: record.Observed, code: reason.Drill,
			text: []string{"target_not_official"},
		},
		{name: "no policy at all", docs: baseDocsWithout([]string{"amplification", "floods"}), req: signal("a", 1, attack.VectorSYNFlood, host), kind: record.Observed, code: reason.NoPolicy, text: []string{"there is no policy yet", "tidegate policy defaults"}},
		{name: "no policy", req: signal("a", 1, attack.VectorSYNFlood, host), kind: record.Observed, code: reason.NoPolicy, text: []string{"syn_flood", "uni-a"}},
		{
			name: "withdrawn by an operator", first: append(opened, &decide.WithdrawRequest{ID: 1}), req: signal("a", 6, dns, host), kind: record.Observed,
			code: reason.StaysWithdrawn, text: []string{"M1", "operator/alice"},
		},
		{
			name: "withdrawn by an operator, repeated", first: append(opened, &decide.WithdrawRequest{ID: 1}), req: signal("a", 5, dns, host), kind: record.Observed,
			code: reason.StaysWithdrawn,
		},
		{
			name: "withdrawn, then elsewhere", first: append(opened, &decide.WithdrawRequest{ID: 1}), req: signal("a", 6, dns, pfxs("198.51.100.9/32")), kind: record.Mitigated,
			code: reason.Mitigated,
		},
	}
}

func asDrill(s *attack.Signal) { s.Drill = true }

func targetCases() []reasonCase {
	dns := attack.VectorDNSAmplification
	try := func(name string, code reason.Code, targets []netip.Prefix, text ...string) reasonCase {
		return reasonCase{name: name, req: signal("a", 1, dns, targets), kind: record.Refused, code: code, text: text}
	}
	filtered := []decide.Request{&decide.FilterLinksRequest{Block: "lb-7", Filter: links.Denying}}
	return []reasonCase{
		try("unowned", reason.TargetNotOfficial, pfxs("100.64.0.1/32"), "100.64.0.1"),
		try("both are unowned", reason.TargetNotOfficial, pfxs("100.64.0.1/32", "100.64.0.7/32"), "100.64.0.1"),
		try("link inside official prefixes", reason.TargetProtected, pfxs("203.0.113.5/32"), "203.0.113.5 is a link address of customer uni-a",
			"link 203.0.113.4/30", "block lb-7", "at pe1 xe-0/0/1", "links are never acted on", "official prefixes of uni-a",
			"call the customer", "infrastructure ACL", "docs/guide/on-call.md#a-link-is-attacked"),
		try("link outside official prefixes", reason.TargetProtected, pfxs("192.0.2.201/32"), "192.0.2.201", "solo-c", "192.0.2.200/30", "192.0.2.0/25"),
		try("a whole link", reason.TargetProtected, pfxs("198.51.100.252/31"), "is link space", "198.51.100.252/31"),
		try("block", reason.TargetProtected, pfxs("203.0.113.8/29"), "lb-7", "203.0.113.0/28", "link-block"),
		try("resolver", reason.TargetProtected, pfxs("192.0.2.53/32"), "resolvers", "resolver", "solo-c"),
		try("two links", reason.TargetProtected, pfxs("203.0.113.5/32", "198.51.100.252/32"), "198.51.100.252"),
		{
			name: "link behind a filter", first: filtered, req: signal("a", 1, dns, pfxs("203.0.113.5/32")), kind: record.Refused, code: reason.TargetProtected,
			text: []string{"links are never acted on", "filtered upstream", "block lb-7 (recorded on ", "ICMP, traceroute", "upstream provider"},
		},
		{
			name: "block behind a filter", first: filtered, req: signal("a", 1, dns, pfxs("203.0.113.8/29")), kind: record.Refused, code: reason.TargetProtected,
			text: []string{"protected block lb-7", "filtered upstream"},
		},
		{
			name: "link without a filter", first: filtered, req: signal("a", 1, dns, pfxs("198.51.100.253/32")), kind: record.Refused, code: reason.TargetProtected,
			text: []string{"use an infrastructure ACL and call the customer:"},
		},
		{
			name: "link with a plan owner", first: []decide.Request{&decide.PlanLinksRequest{Plan: links.Plan{Customer: "uni-a", Owner: "ann"}}},
			req: signal("a", 1, dns, pfxs("203.0.113.5/32")), kind: record.Refused, code: reason.TargetProtected, text: []string{"call the customer and ann"},
		},
		try("multicast", reason.TargetBuiltIn, pfxs("224.0.0.5/32"), "224.0.0.5", "multicast"),
		try("loopback", reason.TargetBuiltIn, pfxs("127.0.0.1/32"), "loopback"),
		try("link-local", reason.TargetBuiltIn, pfxs("fe80::/64"), "link-local"),
		try("default route", reason.TargetEverything, pfxs("0.0.0.0/0"), "every IPv4 address"),
		try("IPv6 default route", reason.TargetEverything, pfxs("::/0"), "every IPv6 address"),
		try("two customers", reason.TargetsSpanCustomers, pfxs("192.0.2.1/32", "198.51.100.7/32"), "solo-c", "uni-a"),
		try("parent and nested customer", reason.TargetsSpanCustomers, pfxs("203.0.112.1/32", "203.0.114.1/32"), "lab-b"),
		try("too wide", reason.TooWide, pfxs("203.0.0.0/16"), "203.0.0.0/16", "/20"),
		try("too wide in IPv6", reason.TooWide, pfxs("2001:db8::/32"), "/40"),
		{
			name: "nothing left", docs: baseDocsWithout([]string{"solo-c"}, &inventory.ProtectedBlock{Name: "b1", Kind: inventory.BlockLinks, Prefixes: pfxs("203.0.112.0/25")},
				&inventory.ProtectedBlock{Name: "b2", Kind: inventory.BlockLinks, Prefixes: pfxs("203.0.112.128/25")}),
			req: signal("a", 1, dns, pfxs("203.0.112.0/24")), kind: record.Refused, code: reason.NothingLeft, text: []string{"uni-a", "203.0.112.0/25 (protected block b1)", "b2"},
		},
		{
			name: "too many pieces", docs: baseDocsWithout(nil, scatteredBlock("198.51.100.", 2, 120)), req: signal("a", 1, dns, pfxs("198.51.100.0/24")),
			kind: record.Refused, code: reason.TooManyPieces, text: []string{"at most 32", "narrower"},
		},
	}
}

// scatteredBlock returns a protected block of n single addresses that are step apart.
func scatteredBlock(base string, step, n int) *inventory.ProtectedBlock {
	b := &inventory.ProtectedBlock{Name: "scattered", Kind: inventory.BlockCustomerEdge}
	for i := range n {
		b.Prefixes = append(b.Prefixes, pfx(fmt.Sprintf("%s%d/32", base, i*step)))
	}
	return b
}

func matchCases() []reasonCase {
	host := pfxs("198.51.100.7/32")
	try := func(name string, code reason.Code, v attack.Vector, change func(*attack.Signal), text ...string) reasonCase {
		return reasonCase{name: name, req: signal("a", 1, v, host, change), kind: record.Refused, code: code, text: text}
	}
	return []reasonCase{
		try("vague", reason.TooVague, attack.VectorUnknown, func(*attack.Signal) {}, "protocol"),
		try("other protocol", reason.Contradiction, attack.VectorDNSAmplification, func(s *attack.Signal) { s.Protocols = []uint8{6} }, "17 (udp)", "6 (tcp)"),
		try("other source port", reason.Contradiction, attack.VectorDNSAmplification, func(s *attack.Signal) { s.SourcePorts = []flowspec.Range{{Lo: 100, Hi: 200}} }, "53", "100-200"),
		{name: "ports of GRE", kind: record.Mitigated, code: reason.Mitigated, text: []string{"ignored", "47 (gre)"}, req: signal("a", 1, attack.VectorUnknown, host, func(s *attack.Signal) {
			s.Protocols, s.DestinationPorts = []uint8{47}, []flowspec.Range{flowspec.One(80)}
		})},
		{name: "surge", kind: record.Observed, code: reason.LegitimateSurge, req: signal("a", 1, attack.VectorUnknown, host, func(s *attack.Signal) { s.Surge = true })},
		{name: "inseparable", kind: record.Observed, code: reason.NoSafeRule, req: signal("a", 1, attack.VectorUnknown, host, func(s *attack.Signal) { s.Inseparable = true })},
		try("too many matches", reason.TooManyVariants, attack.VectorUDPFlood, func(s *attack.Signal) {
			for i := range uint64(60) {
				s.SourcePorts = append(s.SourcePorts, flowspec.One(100+2*i))
				s.DestinationPorts = append(s.DestinationPorts, flowspec.One(100+2*i))
			}
		}, "144", "32"),
		try("source is protected", reason.SourceProtected, attack.VectorDNSAmplification, func(s *attack.Signal) { s.SourcePrefixes = pfxs("203.0.113.0/24") },
			"203.0.113.0/24", "lb-7", "203.0.113.4/30"),
		{
			name: "not safe with the destination", req: &decide.StartRequest{Targets: host, Action: attack.Action{Kind: attack.Discard}, Match: flowspec.Match{
				Family:     flowspec.IPv4,
				Components: []flowspec.Component{{Type: flowspec.SourcePort, Ops: []flowspec.Op{{Value: 53}}}},
			}},
			kind: record.Refused, code: reason.Malformed, text: []string{"match"},
		},
	}
}

func limitCases(t *testing.T) []reasonCase {
	dns := attack.VectorDNSAmplification
	active := []decide.Request{discard("192.0.2.1/32"), discard("192.0.2.2/32")}
	transit := discard("203.0.112.0/22")
	transit.Groups = []string{"transit"}
	hosts := discard("203.0.112.1/32", "203.0.112.3/32", "203.0.112.5/32", "203.0.112.7/32", "203.0.112.9/32", "203.0.112.11/32")
	hosts.Groups = []string{"transit"}
	long, elsewhere, nowhere := discard("198.51.100.7/32"), discard("2001:db8:100::1/128"), discard("198.51.100.7/32")
	long.Lifetime, elsewhere.Groups, nowhere.Groups = 48*time.Hour, []string{"transit"}, []string{"moon"}
	one := inventory.DefaultSafeguards()
	one.MaxMitigations = 1
	shield := limit(1e6, "198.51.100.7/32")
	return []reasonCase{
		{name: "quota", first: active, req: signal("a", 1, dns, pfxs("192.0.2.3/32")), kind: record.Refused, code: reason.CustomerQuota, text: []string{"solo-c", "2"}},
		{name: "quota by hand", first: active, req: discard("192.0.2.3/32"), kind: record.Refused, code: reason.CustomerQuota},
		{name: "limit", docs: baseDocsWithout(nil, one), first: active[:1], req: discard("192.0.2.3/32"), kind: record.Refused, code: reason.MitigationLimit, text: []string{"1"}},
		{
			name: "router budget", first: []decide.Request{transit, hosts}, req: &decide.StartRequest{Targets: pfxs("203.0.112.16/28", "203.0.112.33/32", "203.0.112.35/32", "203.0.112.37/32", "203.0.112.39/32"), Action: attack.Action{Kind: attack.Discard}, Groups: []string{"transit"}},
			kind: record.Refused, code: reason.RouterBudget, text: []string{"transit-1", "12", "16", "20", "5 more"},
		},
		{name: "no router for the family", req: elsewhere, kind: record.Refused, code: reason.NoRouter, text: []string{"transit", "IPv6", "edge"}},
		{
			name: "policy limit", docs: withoutAggregation(docsWithSYNPolicy(func(p *inventory.Policy) { p.MaxMitigations = 1 })), first: []decide.Request{signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.8/32"))},
			req: signal("b", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")), kind: record.Refused, code: reason.PolicyLimit, text: []string{"policy syn has 1 active mitigation of at most 1"},
		},
		{
			name: "policy observes", docs: docsWithSYNPolicy(func(p *inventory.Policy) { p.Mode = inventory.ModeObserve }), req: signal("a", 1, attack.VectorSYNFlood, pfxs("198.51.100.7/32")),
			kind: record.Observed, code: reason.PolicyObserves,
		},
		{name: "redirect to a link", req: divertToScrubber("198.51.100.253", "198.51.100.7/32"), kind: record.Refused, code: reason.RedirectTarget, text: []string{"198.51.100.253 is protected", "link"}},
		{name: "redirect to a resolver", req: divertToScrubber("192.0.2.53", "198.51.100.7/32"), kind: record.Refused, code: reason.RedirectTarget, text: []string{"resolvers"}},
		{name: "redirect to the target", req: divertToScrubber("198.51.100.9", "198.51.100.0/28"), kind: record.Refused, code: reason.RedirectTarget, text: []string{"198.51.100.9 is inside the target 198.51.100.0/28"}},
		{name: "redirect to a scrubber", req: divertToScrubber("100.64.0.1", "198.51.100.0/28"), kind: record.Mitigated, code: reason.Started},
		{name: "no such group", req: nowhere, kind: record.Refused, code: reason.NoRouter, text: []string{"moon", "edge, transit"}},
		{name: "no router at all", docs: baseDocsWithout([]string{"edge-1", "edge-2", "transit-1", "amplification", "floods"}), req: discard("198.51.100.7/32"), kind: record.Refused, code: reason.NoRouter},
		{name: "lifetime", req: long, kind: record.Refused, code: reason.LifetimeTooLong, text: []string{"48h", "24h"}},
		{
			name: "below one packet per second per rule", req: &decide.StartRequest{Targets: pfxs("203.0.112.0/22"), Action: attack.Action{Kind: attack.RateLimitPackets, Packets: 5}},
			kind: record.Refused, code: reason.RateTooLow, text: []string{"6 rules", "6 packets/s"},
		},
		{
			name: "not for this router", docs: baseDocsWithout(nil, xrRouter(0)), req: startRequest(attack.Action{Kind: attack.Discard, Sample: true}, "198.51.100.7/32"),
			kind: record.Refused, code: reason.RouterProfile, text: []string{"xr-1", "sample"},
		},
		{name: "full table", docs: baseDocsWithout(nil, xrRouter(2)), first: active[:1], req: discard("198.51.100.7/32"), kind: record.Refused, code: reason.RouterEntries, text: []string{"xr-1", "1"}},
		{
			name: "blackhole of a /24", docs: baseDocsWithout(nil, rtbhRouter("bh-1", "127.0.0.21", 100, flowspec.IPv4)),
			req: blackhole("203.0.112.0/24"), kind: record.Refused, code: reason.RTBHTooWide, text: []string{"256 blackhole routes of /32", "permit 8", "max_rtbh_routes"},
		},
		{
			name: "blackhole of a /64", docs: baseDocsWithout(nil, rtbhRouter("bh-1", "127.0.0.21", 100, flowspec.IPv6)),
			req: blackhole("2001:db8:100::/64"), kind: record.Refused, code: reason.RTBHTooWide, text: []string{"more than a million"},
		},
		{name: "no router for blackholes", req: blackhole("203.0.112.1/32"), kind: record.Refused, code: reason.NoRouter, text: []string{"carries: rtbh", "none"}},
		{
			name: "no router for blackholes of the family", docs: baseDocsWithout(nil, rtbhRouter("bh-1", "127.0.0.21", 100, flowspec.IPv6)),
			req: blackhole("203.0.112.1/32"), kind: record.Refused, code: reason.NoRouter, text: []string{"IPv4 blackhole", "edge"},
		},
		{
			name: "budget of blackholes", docs: baseDocsWithout(nil, rtbhRouter("bh-1", "127.0.0.21", 4, flowspec.IPv4)),
			req: blackhole("203.0.112.0/30"), kind: record.Refused, code: reason.RouterBudget, text: []string{"bh-1", "0 blackhole routes", "may have 3", "4 more"},
		},
		{
			name: "an address of the other family", docs: baseDocsWithout([]string{"amplification"}, &inventory.Policy{
				Name: "scrub", Action: attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr("2001:db8::1")},
			}),
			req: signal("a", 1, dns, pfxs("198.51.100.7/32")), kind: record.Refused, code: reason.ActionFamily, text: []string{"scrub", "2001:db8::1"},
		},
		{name: "below one byte per second per rule", req: limit(5, "203.0.112.0/22"), kind: record.Refused, code: reason.RateTooLow, text: []string{"6 rules", "6 bytes/s"}},
		{name: "inside a discard", first: []decide.Request{discard("198.51.100.0/25")}, req: shield, kind: record.Mitigated, code: reason.Started},
		{
			name: "beside a discard", first: []decide.Request{&decide.StartRequest{Targets: pfxs("198.51.100.0/25"), Match: udp(t, 53), Action: attack.Action{Kind: attack.Discard}}},
			req:  &decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Match: udp(t, 123), Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
			kind: record.Mitigated, code: reason.Started,
		},
		{
			name: "after a discard", first: []decide.Request{&decide.StartRequest{Targets: pfxs("198.51.100.7/32"), Match: udp(t, 53), Action: attack.Action{Kind: attack.Discard}}},
			req:  &decide.StartRequest{Targets: pfxs("198.51.100.0/25"), Match: udp(t, 0), Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6}},
			kind: record.Mitigated, code: reason.Started,
		},
	}
}

func lifecycleCases() []reasonCase {
	open := []decide.Request{discard("198.51.100.7/32")}
	over := append(open, &decide.WithdrawRequest{ID: 1})
	return []reasonCase{
		{name: "started", req: discard("198.51.100.7/32"), kind: record.Mitigated, code: reason.Started, text: []string{"M1", "uni-a"}},
		{name: "started twice", first: open, req: discard("198.51.100.7/32"), kind: record.Merged, code: reason.AlreadyActive, text: []string{"M1"}},
		{name: "extended", first: open, req: &decide.ExtendRequest{ID: 1, Lifetime: 2 * time.Hour}, kind: record.Mitigated, code: reason.Extended, text: []string{"M1", "2h"}},
		{name: "extended too long", first: open, req: &decide.ExtendRequest{ID: 1, Lifetime: 25 * time.Hour}, kind: record.Refused, code: reason.LifetimeTooLong, text: []string{"25h", "24h"}},
		{name: "extending an unknown mitigation", req: &decide.ExtendRequest{ID: 9, Lifetime: time.Hour}, kind: record.Refused, code: reason.UnknownMitigation, text: []string{"M9"}},
		{name: "extending an ended mitigation", first: over, req: &decide.ExtendRequest{ID: 1, Lifetime: time.Hour}, kind: record.Refused, code: reason.MitigationOver, text: []string{"M1", "withdrawn"}},
		{name: "withdrawn", first: open, req: &decide.WithdrawRequest{ID: 1}, kind: record.Ended, code: reason.Withdrawn, text: []string{"M1"}},
		{name: "withdrawn twice", first: over, req: &decide.WithdrawRequest{ID: 1}, kind: record.Refused, code: reason.MitigationOver},
		{name: "withdrawing an unknown mitigation", req: &decide.WithdrawRequest{ID: 7}, kind: record.Refused, code: reason.UnknownMitigation},
		{name: "all withdrawn", first: open, req: &decide.WithdrawAllRequest{}, kind: record.Ended, code: reason.Withdrawn, text: []string{"1 mitigation is withdrawn"}},
		{name: "all of one customer", first: open, req: &decide.WithdrawAllRequest{Customer: "uni-a"}, kind: record.Ended, code: reason.Withdrawn},
		{name: "all of a customer without any", first: open, req: &decide.WithdrawAllRequest{Customer: "lab-b"}, kind: record.Observed, code: reason.NothingToDo},
		{name: "all of an unknown customer", req: &decide.WithdrawAllRequest{Customer: "x"}, kind: record.Refused, code: reason.UnknownCustomer, text: []string{`"x"`}},
		{name: "nothing expires", first: open, req: &decide.ExpireRequest{}, kind: record.Observed, code: reason.NothingToDo},
		{name: "nothing to renew", first: open, req: &decide.RenewRequest{IDs: []record.MitigationID{1, 9}}, kind: record.Observed, code: reason.NothingToDo},
		{name: "lease", req: &decide.LeaseRequest{}, kind: record.Observed, code: reason.Lease},
		{name: "unchanged", req: &decide.ApplyRequest{Documents: baseDocs(), Prune: true}, kind: record.Merged, code: reason.Unchanged, text: []string{"10"}},
		{name: "applied", req: &decide.ApplyRequest{Documents: []inventory.Document{inventory.DefaultSafeguards()}}, kind: record.Mitigated, code: reason.Applied, text: []string{"1 document added"}},
		{
			name: "half an inventory", req: &decide.ApplyRequest{Documents: baseDocsWithout([]string{"solo-c"}), Prune: true}, kind: record.Refused, code: reason.RemovalsNeedNumber,
			text: []string{"1 of 4 links", "25.0 %", "2 %", "192.0.2.200/30", "exactly 1"},
		},
	}
}

func malformedCases() []reasonCase {
	dns, host := attack.VectorDNSAmplification, pfxs("198.51.100.7/32")
	sig := func(name string, change func(*attack.Signal), text ...string) reasonCase {
		return reasonCase{name: name, req: signal("a", 1, dns, host, change), kind: record.Refused, code: reason.Malformed, text: text}
	}
	start := func(name string, change func(*decide.StartRequest), text ...string) reasonCase {
		req := discard("198.51.100.7/32")
		change(req)
		return reasonCase{name: name, req: req, kind: record.Refused, code: reason.Malformed, text: text}
	}
	many := make([]netip.Prefix, inventory.MaxTargets+1)
	for i := range many {
		many[i] = host[0]
	}
	return []reasonCase{
		sig("unknown vector", func(s *attack.Signal) { s.Vector = "teardrop" }, `"teardrop"`, "dns_amplification", "unknown"),
		sig("host bits", func(s *attack.Signal) { s.Targets = []netip.Prefix{netip.MustParsePrefix("198.51.100.7/24")} }, "targets[0]", "198.51.100.7/24", "198.51.100.0/24"),
		sig("mixed families", func(s *attack.Signal) { s.Targets = pfxs("198.51.100.7/32", "2001:db8:100::1/128") }, "targets[1]", "IPv6", "IPv4"),
		sig("no target", func(s *attack.Signal) { s.Targets = nil }, "targets"),
		sig("no prefix", func(s *attack.Signal) { s.Targets = make([]netip.Prefix, 1) }, "targets[0]"),
		sig("too many targets", func(s *attack.Signal) { s.Targets = many }, "1025", "1024"),
		sig("IPv4 in IPv6 form", func(s *attack.Signal) { s.Targets = pfxs("::ffff:198.51.100.0/120") }, "198.51.100.0/24"),
		sig("port 70000", func(s *attack.Signal) { s.DestinationPorts = []flowspec.Range{flowspec.One(70000)} }, "destination_ports[0]", "70000", "65535"),
		sig("ports the wrong way round", func(s *attack.Signal) { s.SourcePorts = []flowspec.Range{{Lo: 9, Hi: 3}} }, "source_ports[0]", "3-9"),
		sig("length above 65535", func(s *attack.Signal) { s.PacketLengths = []flowspec.Range{{Lo: 99971, Hi: 99985}} }, "packet_lengths[0].low", "99971", "65535"),
		sig("too many ranges", func(s *attack.Signal) { s.SourcePorts = make([]flowspec.Range, decide.MaxRanges+1) }, "65", "64"),
		sig("too many protocols", func(s *attack.Signal) { s.Protocols = make([]uint8, attack.MaxProtocols+1) }, "65"),
		sig("too many sources", func(s *attack.Signal) { s.SourcePrefixes = make([]netip.Prefix, decide.MaxSourcePrefixes+1) }, "65"),
		sig("source of the other family", func(s *attack.Signal) { s.SourcePrefixes = pfxs("2001:db8::/32") }, "source_prefixes: ", "IPv6", "IPv4"),
		sig("confidence", func(s *attack.Signal) { s.Confidence = 1.5 }, "1.5"),
		sig("confidence NaN", func(s *attack.Signal) { s.Confidence = math.NaN() }, "NaN"),
		sig("negative rate", func(s *attack.Signal) { s.BitsPerSecond = -1 }, "bits_per_second", "-1"),
		sig("rate NaN", func(s *attack.Signal) { s.PacketsPerSecond = math.NaN() }, "packets_per_second"),
		sig("infinite rate", func(s *attack.Signal) { s.BitsPerSecond = math.Inf(1) }, "bits_per_second"),
		sig("no attack id", func(s *attack.Signal) { s.AttackID = "" }, "attack_id"),
		sig("long attack id", func(s *attack.Signal) { s.AttackID = strings.Repeat("x", 129) }, "129", "128"),
		sig("no source", func(s *attack.Signal) { s.Source = "" }, "source"),
		sig("no kind", func(s *attack.Signal) { s.Kind = 0 }, "kind"),
		sig("end with host bits", func(s *attack.Signal) {
			s.Kind, s.Targets = attack.SignalEnd, []netip.Prefix{netip.MustParsePrefix("198.51.100.7/24")}
		}, "targets[0]"),
		sig("drill", func(s *attack.Signal) { s.Drill, s.Targets = true, nil }, "targets"),
		start("no target", func(r *decide.StartRequest) { r.Targets = nil }, "targets"),
		start("no action", func(r *decide.StartRequest) { r.Action = attack.Action{} }, "action: the action is missing"),
		start("0.1 bps", func(r *decide.StartRequest) { r.Action = attack.Action{Kind: attack.RateLimit, Rate: 0.1 / 8} }, "action.rate", "1 byte/s"),
		start("no rate", func(r *decide.StartRequest) { r.Action = attack.Action{Kind: attack.RateLimit} }, "action.rate"),
		start("rate NaN", func(r *decide.StartRequest) {
			r.Action = attack.Action{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(math.NaN())}
		}, "action.rate"),
		start("rate too large to encode", func(r *decide.StartRequest) { r.Action = attack.Action{Kind: attack.RateLimit, Rate: 1e300} }, "action.rate"),
		start("discard with a rate", func(r *decide.StartRequest) { r.Action.Rate = 1000 }, "action.rate"),
		start("mark 64", func(r *decide.StartRequest) { r.Action = attack.Action{Kind: attack.Mark, DSCP: 64} }, "action.mark", "64 is above 63"),
		start("blackhole with a match", func(r *decide.StartRequest) {
			r.Action, r.Match = attack.Action{Kind: attack.RTBH}, flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}}
		}, "match", "every packet", "proto udp"),
		start("redirect to an address of the other family", func(r *decide.StartRequest) {
			r.Action = attack.Action{Kind: attack.RedirectIP, Address: netip.MustParseAddr("2001:db8::1")}
		}, "action.redirect_ip", "IPv4 packets", "2001:db8::1"),
		start("negative lifetime", func(r *decide.StartRequest) { r.Lifetime = -time.Second }, "lifetime", "negative"),
		start("IPv6 match for an IPv4 target", func(r *decide.StartRequest) {
			r.Match = flowspec.Match{Family: flowspec.IPv6, Components: []flowspec.Component{flowspec.Proto(17)}}
		}, "match", "IPv6", "IPv4"),
		start("destination in the match", func(r *decide.StartRequest) {
			r.Match = flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Destination(pfx("198.51.100.7/32"))}}
		}, "match", "destination"),
		{name: "lifetime of zero", req: &decide.ExtendRequest{ID: 1}, kind: record.Refused, code: reason.Malformed, text: []string{"lifetime"}},
		{name: "document twice", req: &decide.ApplyRequest{Documents: append(baseDocs(), baseDocs()[0])}, kind: record.Refused, code: reason.Malformed, text: []string{"uni-a", "twice"}},
		{name: "no document", req: &decide.ApplyRequest{Documents: make([]inventory.Document, 1)}, kind: record.Refused, code: reason.Malformed},
		{
			name: "overlapping customers", req: &decide.ApplyRequest{Documents: []inventory.Document{&inventory.Customer{ID: "thief", Name: "T", Official: pfxs("198.51.100.0/25")}}},
			kind: record.Refused, code: reason.Malformed, text: []string{"198.51.100.0/25"},
		},
		{name: "unknown request", req: nil, kind: record.Refused, code: reason.UnknownRequest},
	}
}

// TestVerdictsCoverAllReasonCodes checks the verdict of each reasonCase. It also checks that every
// code in reason.All has a case or is listed here as covered elsewhere.
func TestVerdictsCoverAllReasonCodes(t *testing.T) {
	rows := slices.Concat(signalCases(), targetCases(), matchCases(), limitCases(t), lifecycleCases(), stepCases(), malformedCases(), serviceCases(), permissionCases(), quorumCases())
	seen := map[reason.Code]bool{}
	for _, row := range rows {
		t.Run(string(row.code)+"/"+row.name, func(t *testing.T) {
			w := newWorld(t, row.docs...)
			for _, r := range row.first {
				if d := w.decide(r); d.Verdict.Kind == record.Refused {
					t.Fatalf("earlier %T: verdict = %+v, want no refusal", r, d.Verdict)
				}
			}
			before := w.s.Digest()
			d := w.must(row.kind, row.code, row.req)
			seen[row.code] = true
			expectText(t, d.Verdict.Reason, row.text...)
			if row.kind == record.Refused && w.s.Digest() != before {
				t.Error("the refusal changed the state digest, want it unchanged")
			}
			if (len(d.Violations) > 0) != (row.code == reason.Malformed) {
				t.Errorf("Decide(%T) has violations %+v with code %s, want violations exactly for Malformed", row.req, d.Violations, row.code)
			}
			if row.code == reason.Drill && len(d.Changes) > 0 {
				t.Errorf("the drill made %d changes, want 0", len(d.Changes))
			}
		})
	}
	// Other tests cover these codes, most of which need time to pass. Internal indicates a bug and
	// has no test.
	for _, code := range []reason.Code{reason.Expired, reason.Renewed, reason.Escalated, reason.ServiceLimited, reason.Revived, reason.Narrowed, reason.UnsafeMatch, reason.Internal} {
		seen[code] = true
	}
	// Covered in order_approval_test.go and apply_loosen_test.go, which use several principals.
	for _, code := range []reason.Code{
		reason.AwaitsApproval, reason.Approved, reason.Rejected, reason.NotApproved, reason.SecondPerson, reason.PendingLimit,
		reason.MitigationPending, reason.ApprovalOver, reason.ApprovalChanged, reason.BreakGlass, reason.BreakGlassRefused, reason.NotReported,
	} {
		seen[code] = true
	}
	// Covered in order_customer_test.go.
	seen[reason.NotYours], seen[reason.SelfService] = true, true
	// Covered in unassigned_test.go.
	seen[reason.TargetUnassigned] = true
	// Covered in token_test.go.
	for _, code := range []reason.Code{reason.TokenMade, reason.TokenRevoked, reason.TokenExists, reason.TokenLimit, reason.UnknownToken} {
		seen[code] = true
	}
	// Covered in certificate_test.go.
	seen[reason.CertificateRevoked] = true
	// Covered in sign_in_test.go.
	seen[reason.SignInsRevoked], seen[reason.SignInLimit] = true, true
	// Covered in member_test.go.
	for _, code := range []reason.Code{
		reason.Level, reason.Finalized, reason.MemberJoins, reason.MemberExists, reason.MemberLimit, reason.MemberRemoved,
		reason.UnknownMember, reason.QuorumLost, reason.LeaderMoves, reason.NoSuccessor,
	} {
		seen[code] = true
	}
	// Covered in rule_quarantine_test.go.
	seen[reason.RuleQuarantined], seen[reason.RuleReleased] = true, true
	// Covered in provider_request_test.go.
	seen[reason.ProviderAsked] = true
	seen[reason.CannotAskProvider] = true
	// Covered in notice_test.go.
	seen[reason.Mailed] = true
	// Covered in link_test.go and link_letter_test.go.
	for _, code := range []reason.Code{
		reason.LinksReported, reason.LinksPlanned, reason.LettersQueued, reason.UnknownBlock, reason.MovesTo,
	} {
		seen[code] = true
	}
	// Covered in draft_upstream_test.go.
	for _, code := range []reason.Code{reason.UnknownUpstream, reason.UpstreamUnfit, reason.UpstreamRoutes, reason.LastAddress} {
		seen[code] = true
	}
	// Covered in mitigation_upstream_test.go and mitigation_hold_test.go.
	seen[reason.LinkNotFull], seen[reason.Probe] = true, true
	// Covered in compose_test.go and mitigation_kept_test.go.
	seen[reason.PartlyEnforced], seen[reason.NoRelief], seen[reason.ShieldsStronger] = true, true, true
	// Covered in scrubber_test.go.
	seen[reason.UnknownScrubber], seen[reason.ScrubberUnavailable], seen[reason.ScrubberFull], seen[reason.Scrubbers] = true, true, true, true
	// Covered in signal_proposal_test.go and exception_test.go.
	for _, code := range []reason.Code{reason.Doubtful, reason.Infrastructure, reason.NothingToRenew, reason.UnknownException, reason.Excepted} {
		seen[code] = true
	}
	// Covered in qualification_test.go.
	seen[reason.CannotQualify] = true
	// Covered in detection_mode_test.go.
	seen[reason.ModeSet] = true
	// Covered in mitigation_canary_test.go.
	seen[reason.CanaryAccepted], seen[reason.CanaryFailed], seen[reason.CanaryMoved] = true, true, true
	// The controller returns these codes, and its tests cover them.
	for _, code := range []reason.Code{reason.RequestIDReused, reason.TooLarge, reason.Overload, reason.LeaderLost} {
		seen[code] = true
	}
	for _, info := range reason.All() {
		if !seen[info.Code] {
			t.Errorf("reason code %s has no case, want a row or an entry in the lists above", info.Code)
		}
		delete(seen, info.Code)
	}
	if diff := cmp.Diff(map[reason.Code]bool{}, seen); diff != "" {
		t.Errorf("codes that are missing from reason.All (-want +got):\n%s", diff)
	}
}
