package decide_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// xrRouter returns an IOS XR router, whose profile supports fewer matches and actions than BIRD's.
// table is its number of table entries, of which 80 % may be used; 0 selects the profile's size.
func xrRouter(table int) *inventory.Router {
	r := router("xr-1", "edge", "127.0.0.31", 3000, flowspec.IPv4, flowspec.IPv6)
	r.Profile, r.AcceptUntested, r.MaxEntries = "iosxr-ncs5500", true, table
	return r
}

// withMatch sets the match of r from its text form, and returns r.
func withMatch(t testing.TB, r *decide.StartRequest, text string) *decide.StartRequest {
	t.Helper()
	r.Match = match(t, text)
	return r
}

// TestPortMatchIsSplitForLimitedRouter checks that a match on either port is split into source and
// destination port rules if one receiving router lacks that component. The split rules must match
// the same packets and share the rate.
func TestPortMatchIsSplitForLimitedRouter(t *testing.T) {
	w := newWorld(t, baseDocsWithout(nil, xrRouter(0))...)
	// The limit of 1,000,000 bytes/s (8Mbps) is shared by four rules of 2Mbps each.
	order := withMatch(t, limit(1_000_000, "198.51.100.7/32", "198.51.100.9/32"), "ipv4 proto udp port 53|123")
	m := w.must(record.Mitigated, reason.Started, order).Mitigations[0]
	want := []string{
		"dst 198.51.100.7/32 proto udp dport 53|123 => rate 2Mbps", "dst 198.51.100.7/32 proto udp sport 53|123 => rate 2Mbps",
		"dst 198.51.100.9/32 proto udp dport 53|123 => rate 2Mbps", "dst 198.51.100.9/32 proto udp sport 53|123 => rate 2Mbps",
	}
	if diff := cmp.Diff(want, ruleStrings(m.Rules)); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
	if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, "split for router xr-1 (profile iosxr-ncs5500): 2 matches for each destination in place of 1") {
		t.Errorf("notes = %q, want one about the split for router xr-1", notes)
	}
	// The split rules must match a random packet exactly if the requested match does.
	asked, err := order.Match.WithDestination(pfx("198.51.100.7/32"))
	if err != nil {
		t.Fatal(err)
	}
	r := rand.New(rand.NewPCG(20260504, 7))
	hit := 0
	for range 10_000 {
		p := &flowspec.Packet{
			Dst: netip.MustParseAddr("198.51.100.7"), Src: netip.MustParseAddr("192.0.2.1"), Protocol: []uint8{6, 17}[r.IntN(2)], HasPorts: r.IntN(4) > 0,
			SrcPort: []uint16{53, 123, 80}[r.IntN(3)], DstPort: []uint16{53, 123, 80}[r.IntN(3)], Length: 100,
		}
		got := slices.ContainsFunc(m.Rules, func(rule flowspec.Rule) bool { return rule.Match.Matches(p) })
		if got != asked.Matches(p) {
			t.Fatalf("packet %+v: matched by the split rules = %v, want %v", p, got, !got)
		}
		if got {
			hit++
		}
	}
	if hit < 1000 {
		t.Errorf("%d packets matched, want at least 1000 for adequate coverage", hit)
	}
	w.must(record.Merged, reason.AlreadyActive, order)
	// The match is not split for a group that does not contain xr-1.
	w.must(record.Mitigated, reason.Started, &decide.StartRequest{
		Targets: pfxs("203.0.112.1/32"), Match: order.Match, Action: attack.Action{Kind: attack.Discard}, Groups: []string{"transit"},
	})
	if n := len(w.mitigation(2).Rules); n != 1 {
		t.Errorf("got %d rules for the group without xr-1, want 1", n)
	}
}

// TestVectorRulesAdaptToRouterProfile checks vectors against the IOS XR profile. An IPv4 fragment
// flood is matched on non-initial fragments only, with a note, and an IPv6 one is refused. The ACK,
// RST, TCP amplification and ESP vectors are supported.
func TestVectorRulesAdaptToRouterProfile(t *testing.T) {
	host := "198.51.100.7/32"
	w := newWorld(t, baseDocsWithout([]string{"amplification", "floods"}, xrRouter(0), &inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}})...)
	m := w.must(record.Mitigated, reason.Mitigated, signal("f", 1, attack.VectorFragmentFlood, pfxs(host))).Mitigations[0]
	if diff := cmp.Diff([]string{"dst 198.51.100.7/32 frag any:is-fragment => discard"}, ruleStrings(m.Rules)); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
	if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, "initial fragments pass unfiltered: router xr-1") {
		t.Errorf("notes = %q, want substring \"initial fragments pass unfiltered: router xr-1\"", notes)
	}
	w.must(record.Merged, reason.Merged, signal("g", 1, attack.VectorFragmentFlood, pfxs(host)))
	w.must(record.Refused, reason.RouterProfile, signal("h", 1, attack.VectorFragmentFlood, pfxs("2001:db8:100::1/128")))
	for _, v := range []attack.Vector{attack.VectorACKFlood, attack.VectorRSTFlood, attack.VectorTCPAmplification, attack.VectorESPFlood} {
		w.must(record.Mitigated, reason.Mitigated, signal(string(v), 1, v, pfxs(host)))
	}
}

// TestFragmentFloodWithUnsupportedActionIsRefused checks that the fallback to non-initial fragments
// does not hide that the router lacks the action.
func TestFragmentFloodWithUnsupportedActionIsRefused(t *testing.T) {
	mx := router("mx-1", "edge", "127.0.0.31", 3000, flowspec.IPv4, flowspec.IPv6)
	mx.Profile, mx.AcceptUntested = "junos-mx", true
	w := newWorld(t, baseDocsWithout([]string{"amplification", "floods"}, mx, &inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.RateLimitPackets, Packets: 20_000}})...)
	d := w.must(record.Refused, reason.RouterProfile, signal("f", 1, attack.VectorFragmentFlood, pfxs("198.51.100.7/32")))
	expectText(t, d.Verdict.Reason, "rate-limit in bits per second only")
}

// TestRulesUnsupportedByProfileAreRefused checks that a rule that a router would ignore or
// approximate is refused, with a reason that names the unsupported feature.
func TestRulesUnsupportedByProfileAreRefused(t *testing.T) {
	host := "198.51.100.7/32"
	sampled := attack.Action{Kind: attack.Discard, Sample: true}
	for _, row := range []struct {
		name string
		req  decide.Request
		text []string
	}{
		{"an action", startRequest(sampled, host), []string{"router xr-1 (group edge, profile iosxr-ncs5500)", "traffic-action sample", "choose another action"}},
		{"packets", startRequest(attack.Action{Kind: attack.RateLimitPackets, Packets: 1000}, host), []string{"traffic-rate-packets"}},
		{"a component", withMatch(t, discard("2001:db8:100::1/128"), "ipv6 label 7"), []string{"label 7", "leave the condition out"}},
		{"a list that needs too many rules", withMatch(t, discard(host), "ipv4 proto icmp icmp-type 0-200"), []string{"icmp-type <=200", "more than 64 rules"}},
		{"a signal", signal("a", 1, attack.VectorICMPFlood, pfxs(host)), []string{"icmp-type"}},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, baseDocsWithout(nil, xrRouter(0))...)
			d := w.must(record.Refused, reason.RouterProfile, row.req)
			expectText(t, d.Verdict.Reason, row.text...)
		})
	}
	// A vector's rule for fragments is optional, and is omitted with a note.
	w := newWorld(t, baseDocsWithout(nil, xrRouter(0))...)
	m := w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("2001:db8:100::1/128"))).Mitigations[0]
	if diff := cmp.Diff([]string{"dst 2001:db8:100::1/128 proto udp sport 53 => discard"}, ruleStrings(m.Rules)); diff != "" {
		t.Errorf("rules (-want +got):\n%s", diff)
	}
	if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, "non-initial fragments pass unfiltered: router xr-1") {
		t.Errorf("notes = %q, want substring \"non-initial fragments pass unfiltered: router xr-1\"", notes)
	}
	w.must(record.Merged, reason.Merged, signal("b", 1, dns, pfxs("2001:db8:100::1/128")))
	// A new router must support the active rules that it would receive. It does not restrict rules
	// for other groups.
	w = newWorld(t)
	w.must(record.Mitigated, reason.Started, startRequest(sampled, host))
	d := w.must(record.Refused, reason.RouterProfile, &decide.ApplyRequest{Documents: []inventory.Document{xrRouter(0)}})
	expectText(t, d.Verdict.Reason, "M1 is active", "router xr-1", "withdraw M1 first")
	elsewhere := xrRouter(0)
	elsewhere.Group = "core"
	d = w.must(record.Refused, reason.RouterProfile, &decide.ApplyRequest{Documents: []inventory.Document{elsewhere}})
	expectText(t, d.Verdict.Reason, "group core") // M1 is for all groups
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{elsewhere}})
	edge := startRequest(sampled, host)
	edge.Groups = []string{"edge"}
	w.must(record.Mitigated, reason.Started, edge)
}

// TestRouterTableIsFilledToAtMost80Percent checks that starts, router changes and recomputed
// mitigations never use more than 80 % of a router's table entries.
func TestRouterTableIsFilledToAtMost80Percent(t *testing.T) {
	w := finalizedWorld(t, baseDocsWithout(nil, xrRouter(20))...) // 16 entries may be used
	// The function dear returns a discard whose length range costs 15 table entries. A plain
	// discard costs one. RoutesStop is 80 % of the router's max_prefix of 3000.
	dear := func(target string) *decide.StartRequest {
		return withMatch(t, discard(target), "ipv4 proto udp len >=257")
	}
	room := func() policy.Room {
		t.Helper()
		for r := range w.s.Routers() {
			if r.Name == "xr-1" {
				return w.s.Room(r)
			}
		}
		return policy.Room{}
	}
	m := w.must(record.Mitigated, reason.Started, dear("198.51.100.7/32")).Mitigations[0]
	if notes := strings.Join(m.Notes, "\n"); !strings.Contains(notes, "cheaper on iosxr-ncs5500: len >=256 costs 8 TCAM entries instead of 15") {
		t.Errorf("notes = %q, want one that suggests the cheaper len >=256", notes)
	}
	if got, want := room(), (policy.Room{Routes: 1, RoutesStop: 2400, Entries: 15, EntriesStop: 16}); got != want {
		t.Errorf("Room(xr-1) = %+v, want %+v", got, want)
	}
	d := w.must(record.Refused, reason.RouterEntries, dear("198.51.100.9/32"))
	expectText(t, d.Verdict.Reason, "router xr-1", "holds 15 table entries and may hold 16", "15 more")
	w.must(record.Mitigated, reason.Started, discard("198.51.100.9/32"))
	w.must(record.Refused, reason.RouterEntries, discard("198.51.100.11/32"))
	// A smaller table is refused while the active rules exceed it, and accepted afterwards.
	small := xrRouter(18)
	d = w.must(record.Refused, reason.RouterEntries, &decide.ApplyRequest{Documents: []inventory.Document{small}})
	expectText(t, d.Verdict.Reason, "would hold 16 table entries, above its limit of 14", "raise max_entries")
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{small}})
	if got, want := room(), (policy.Room{Routes: 1, RoutesStop: 2400, Entries: 1, EntriesStop: 14}); got != want {
		t.Errorf("after shrinking the table: Room(xr-1) = %+v, want %+v", got, want)
	}
	// A protected block that splits a mitigation does not overfill the table either. Only the
	// largest destinations are kept.
	w = newWorld(t, baseDocsWithout(nil, xrRouter(5))...) // 4 entries may be used
	w.must(record.Mitigated, reason.Started, discard("198.51.100.0/25"))
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "one", Kind: inventory.BlockCustomerEdge, Prefixes: pfxs("198.51.100.77/32")},
	}})
	if got := room(); got.Entries != 4 || len(w.mitigation(1).Cut.Pieces) != 4 || !w.mitigation(1).Cut.Rounded {
		t.Errorf("Room(xr-1) = %+v, M1.Cut = %+v, want 4 entries and Rounded with 4 pieces", got, w.mitigation(1).Cut)
	}
}

// TestRouterCapacityCountsOnlyItsFamilies checks that IPv6 rules use no capacity on a router that
// receives only IPv4.
func TestRouterCapacityCountsOnlyItsFamilies(t *testing.T) {
	r := xrRouter(20) // 16 entries and 16 rules may be used
	r.Families, r.MaxPrefix = []flowspec.Family{flowspec.IPv4}, 20
	w := finalizedWorld(t, baseDocsWithout([]string{"transit-1"}, r)...)
	// The function room checks how many routes and table entries xr-1 has in use.
	room := func(want policy.Room) {
		t.Helper()
		want.RoutesStop, want.EntriesStop = 16, 16
		if got := w.s.Room(r); got != want {
			t.Errorf("Room(xr-1) = %+v, want %+v", got, want)
		}
	}
	w.must(record.Mitigated, reason.Started, discard("2001:db8:100::/121"))
	w.must(record.Mitigated, reason.Started, discard("2001:db8:100::100/128", "2001:db8:100::102/128", "2001:db8:100::104/128", "2001:db8:100::106/128",
		"2001:db8:100::108/128", "2001:db8:100::10a/128", "2001:db8:100::10c/128", "2001:db8:100::10e/128", "2001:db8:100::110/128", "2001:db8:100::112/128",
		"2001:db8:100::114/128", "2001:db8:100::116/128", "2001:db8:100::118/128", "2001:db8:100::11a/128", "2001:db8:100::11c/128", "2001:db8:100::11e/128"))
	room(policy.Room{})
	w.must(record.Mitigated, reason.Started, discard("198.51.100.0/25"))
	room(policy.Room{Routes: 1, Entries: 1})
	// A mitigation that is split needs capacity only on the routers that receive it.
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.ProtectedBlock{Name: "one", Kind: inventory.BlockCustomerEdge, Prefixes: pfxs("198.51.100.77/32", "2001:db8:100::d/128")},
	}})
	// Removing one address splits the /121 of M1 and the /25 of M3 into 7 prefixes each. With the
	// 16 hosts of M2, that makes 30 rules, of which xr-1 receives the 7 for IPv4.
	room(policy.Room{Routes: 7, Entries: 7})
	for id, want := range map[record.MitigationID]int{1: 7, 3: 7} {
		if got := len(w.mitigation(id).Cut.Pieces); got != want {
			t.Errorf("M%d has %d destinations, want %d", id, got, want)
		}
	}
	// A router that enables IPv6 must have capacity for the active IPv6 rules.
	both := *r
	both.Families = nil
	d := w.must(record.Refused, reason.RouterBudget, &decide.ApplyRequest{Documents: []inventory.Document{&both}})
	expectText(t, d.Verdict.Reason, "router xr-1 (group edge) would have 30 active rules, above its limit of 16")
	// IPv6 rules do not count toward the detector's share of that router either.
	w = finalizedWorld(t, withoutAggregation(baseDocsWithout(nil, r))...)
	for i := range 5 {
		w.must(record.Mitigated, reason.Mitigated, signal(fmt.Sprint("six", i), 1, dns, pfxs(fmt.Sprintf("2001:db8:100::%d/128", i))))
	}
	m := w.must(record.Mitigated, reason.Mitigated, signal("four", 1, dns, pfxs("198.51.100.7/32"))).Mitigations[0]
	if notes := strings.Join(m.Notes, "\n"); strings.Contains(notes, "source_share") {
		t.Errorf("notes = %q, want no mention of source_share", notes)
	}
}

// TestRouteLimitIsCappedByVendorValidation checks that a router's route limit is the number of
// rules that its vendor has validated, even if max_prefix is higher.
func TestRouteLimitIsCappedByVendorValidation(t *testing.T) {
	// The profile of xr-1 is validated for 3000 rules.
	r := xrRouter(0)
	r.MaxPrefix = 100_000
	w := newWorld(t, baseDocsWithout(nil, r)...)
	if got := w.s.Room(r); got.RoutesStop != 3000 || got.EntriesStop == 0 {
		t.Errorf("Room(xr-1) = %+v, want RoutesStop 3000 and a non-zero EntriesStop", got)
	}
	// The speaker gets the same limit for xr-1, and 80 % of max_prefix for the other routers.
	got := map[string]int{}
	for _, n := range w.s.Wanted(policy.WantedInput{}).Set.Routers {
		got[n.Name] = n.MaxRoutes
	}
	want := map[string]int{"xr-1": 3000, "edge-1": 2400, "edge-2": 3200, "transit-1": 16}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("MaxRoutes by router (-want +got):\n%s", diff)
	}
}

// BenchmarkDecideProfile measures the decision on a new attack with 21 routers for which rules must
// be checked against a profile and counted in table entries.
func BenchmarkDecideProfile(b *testing.B) {
	docs := baseDocsWithout(nil, xrRouter(0))
	for i := range 20 {
		r := xrRouter(0)
		r.Name, r.Address = fmt.Sprint("xr-", i+2), netip.AddrFrom4([4]byte{127, 0, 1, byte(i)})
		docs = append(docs, r)
	}
	w := newWorld(b, docs...)
	req := signal("a", 1, dns, pfxs("198.51.100.7/32"))
	for b.Loop() {
		if d := decide.Decide(w.s, req, policy.Entry{At: noon(), By: "detector/fnm-1"}); d.Verdict.Kind != record.Mitigated {
			b.Fatalf("verdict = %+v, want Mitigated", d.Verdict)
		}
	}
}

// TestEscalationStepIsCheckedAgainstRouter checks that an escalation step is blocked if a router
// does not support it, and that the router's table need not hold the old and new rules together.
func TestEscalationStepIsCheckedAgainstRouter(t *testing.T) {
	// The fields are the router's table size, the action of the second step, and the expected Step
	// and Blocked.Code of M1 once that step is due.
	for _, row := range []struct {
		name    string
		table   int
		second  attack.Action
		step    int
		blocked reason.Code
	}{
		// 3 of 4 usable entries are in use.
		{"a step that replaces the previous rules", 5, attack.Action{Kind: attack.Discard}, 1, ""},
		{"a step that the router does not support", 0, attack.Action{Kind: attack.Discard, Sample: true}, 0, reason.RouterProfile},
	} {
		t.Run(row.name, func(t *testing.T) {
			steps := ladderPolicy()
			steps.Ladder = steps.Ladder[:2]
			steps.Ladder[1].Action = row.second
			w := newWorld(t, baseDocsWithout(nil, steps, xrRouter(row.table), safeguardsWith(func(d *inventory.Safeguards) { d.SourceShare = 0 }))...)
			w.must(record.Mitigated, reason.Mitigated, signal("a", 1, dns, pfxs("198.51.100.7/32"), withConfidence(0.9)))
			w.now = w.now.Add(3 * time.Minute)
			w.decide(w.escalateM1(time.Minute, 0.9))
			if m := w.mitigation(1); m.Step != row.step || m.Blocked.Code != row.blocked {
				t.Errorf("step %d, blocked %+v, want step %d and %q", m.Step, m.Blocked, row.step, row.blocked)
			}
		})
	}
}
