package decide_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// reflector returns an FRR route reflector with 20 IOS XR clients, the weakest of which has the
// given table size.
func reflector(table int) *inventory.Router {
	r := xrRouter(table)
	r.Name, r.Profile, r.Clients, r.ClientProfile = "rr1", "frr-reflector", 20, r.Profile
	return r
}

// TestReflectorAndClientsHaveSeparateLimits checks that capacity is tracked separately for a route
// reflector and its clients, and that rules that exceed the clients' table are refused.
func TestReflectorAndClientsHaveSeparateLimits(t *testing.T) {
	// The clients may use 80 % of their 20 table entries, and each rule from dear takes 15. Their
	// limits are listed under the name "behind rr1".
	rr := reflector(20)
	rr.MaxPrefix = 100_000
	w := finalizedWorld(t, baseDocsWithout(nil, rr)...)
	dear := func(target string) *decide.StartRequest {
		return withMatch(t, discard(target), "ipv4 proto udp len >=257")
	}
	w.must(record.Mitigated, reason.Started, dear("198.51.100.7/32"))
	got := map[string]policy.Room{}
	for r := range w.s.RuleTables() {
		if r.Group == rr.Group && r.Address == rr.Address {
			got[r.Name] = w.s.Room(r)
		}
	}
	want := map[string]policy.Room{
		// A reflector's entries are octets of one UPDATE.
		"rr1":        {Routes: 1, RoutesStop: 80_000, Entries: 15, EntriesStop: 3276},
		"behind rr1": {Routes: 1, RoutesStop: 3000, Entries: 15, EntriesStop: 16},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Room by router (-want +got):\n%s", diff)
	}
	for _, n := range w.s.Wanted(policy.WantedInput{}).Set.Routers {
		if n.Name == rr.Name && n.MaxRoutes != 3000 {
			t.Errorf("MaxRoutes of the reflector = %d, want its clients' limit of 3000", n.MaxRoutes)
		}
	}
	d := w.must(record.Refused, reason.RouterEntries, dear("198.51.100.9/32"))
	expectText(t, d.Verdict.Reason, "router behind rr1 (group edge, profile iosxr-ncs5500) holds 15 table entries and may hold 16")
	d = w.must(record.Refused, reason.RouterEntries, &decide.ApplyRequest{Documents: []inventory.Document{reflector(10)}})
	expectText(t, d.Verdict.Reason, "router behind rr1", "would hold 15 table entries, above its limit of 8")
}

// TestOnlyReflectorClientsMustSupportRule checks that a rule must be supported by the profile of a
// route reflector's clients, but not by that of the reflector itself.
func TestOnlyReflectorClientsMustSupportRule(t *testing.T) {
	order := withMatch(t, discard("198.51.100.7/32"), "ipv4 proto udp dport 53")
	order.Action.Sample = true // supported by neither FRR nor IOS XR
	// The clients with the profile linux-edge support sampling, so the rule starts. The default IOS
	// XR clients can then not take their place.
	able := reflector(0)
	able.ClientProfile = "linux-edge"
	w := finalizedWorld(t, baseDocsWithout(nil, able)...)
	w.must(record.Mitigated, reason.Started, order)
	d := w.must(record.Refused, reason.RouterProfile, &decide.ApplyRequest{Documents: []inventory.Document{reflector(0)}})
	expectText(t, d.Verdict.Reason, "M1 is active", "router behind rr1 (group edge, profile iosxr-ncs5500) cannot carry out")
	// With IOS XR clients from the beginning, the start is refused.
	w = finalizedWorld(t, baseDocsWithout(nil, reflector(0))...)
	d = w.must(record.Refused, reason.RouterProfile, order)
	expectText(t, d.Verdict.Reason, "router behind rr1")
}

func TestOrdinaryRouterHasNoClients(t *testing.T) {
	if r := router("edge1", "edge", "127.0.0.1", 100, flowspec.IPv4); r.Weakest() != nil {
		t.Errorf("%s: Weakest() = %+v, want nil", r.Name, r.Weakest())
	}
}

// TestRouteReflectorIsNeverTheCanary checks that a route reflector is never the canary, because all
// its clients would get the untested rule. If it is the only receiver, the trial is skipped with a
// note.
func TestRouteReflectorIsNeverTheCanary(t *testing.T) {
	rr := reflector(0)
	rr.Name, rr.ClientProfile = "a-rr", "linux-edge" // sorts first by name
	order := withMatch(t, discard("198.51.100.7/32"), "ipv4 proto udp len 1000-1500")
	w := finalizedWorld(t, baseDocsWithout(nil, rr)...)
	if m := w.must(record.Mitigated, reason.Started, order).Mitigations[0]; m.Canary.Router == "" || m.Canary.Router == rr.Name {
		t.Errorf("canary = %q, want a router other than the reflector", m.Canary.Router)
	}
	// The safeguards cannot name the reflector as the canary either.
	named := inventory.DefaultSafeguards()
	named.CanaryRouter = rr.Name
	d := w.must(record.Refused, reason.Malformed, &decide.ApplyRequest{Documents: []inventory.Document{named}})
	expectText(t, d.Verdict.Reason, "canary_router", "a-rr is a route reflector", "that is not a route reflector")
	// The reflector is now the only router that receives the rule.
	rr.Group = "far"
	order.Groups = []string{"far"}
	w = finalizedWorld(t, baseDocsWithout(nil, rr)...)
	m := w.must(record.Mitigated, reason.Started, order).Mitigations[0]
	if notes := strings.Join(m.Notes, "\n"); m.Canary.Router != "" || !strings.Contains(notes, "went to all clients of a-rr at once") {
		t.Errorf("canary = %q, notes = %q, want no canary and \"went to all clients of a-rr at once\"", m.Canary.Router, notes)
	}
}
