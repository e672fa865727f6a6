package policy

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// customer returns a customer with the given official prefixes. If within is not empty, the
// customer is declared as nested in that customer.
func customer(id inventory.CustomerID, within inventory.CustomerID, official ...string) *inventory.Customer {
	return &inventory.Customer{ID: id, Within: within, Official: mustPrefixes(official...)}
}

// withLinks adds links to c that name the given protected block, or none if block is empty.
func withLinks(c *inventory.Customer, block string, links ...string) *inventory.Customer {
	for _, p := range mustPrefixes(links...) {
		c.Links = append(c.Links, inventory.Link{Prefix: p, Block: block})
	}
	return c
}

func block(name string, prefixes ...string) *inventory.ProtectedBlock {
	return &inventory.ProtectedBlock{Name: name, Kind: inventory.BlockLinks, Prefixes: mustPrefixes(prefixes...)}
}

func router(name, address, group string) *inventory.Router {
	d := goodRouter()
	d.Name, d.Address, d.Group = name, netip.MustParseAddr(address), group
	return d
}

func policyFor(customers []inventory.CustomerID, groups []string, life time.Duration) *inventory.Policy {
	return &inventory.Policy{Name: "p", Action: attack.Action{Kind: attack.Discard}, Customers: customers, Groups: groups, Lifetime: life}
}

// wantViolation is an expected violation: its location as "Kind name field", a substring of the
// problem, and a substring of the fix.
type wantViolation struct{ where, problem, fix string }

// TestInventoryCheckFindsCrossDocumentErrors checks that Inventory.Check reports the conflicts and
// dangling references between documents that a change causes, each with its location and a fix.
func TestInventoryCheckFindsCrossDocumentErrors(t *testing.T) {
	t.Parallel()
	short := inventory.DefaultSafeguards()
	short.MaxLifetime = time.Hour
	first := inventory.DefaultSafeguards()
	first.CanaryRouter = "lab"
	gone := func(k inventory.DocumentKind, name string) *DeleteDocument {
		return &DeleteDocument{inventory.DocumentRef{Kind: k, Name: name}}
	}
	for _, row := range []struct {
		name   string
		before []inventory.Document // existing documents
		then   []Change             // the changes to check
		want   []wantViolation
	}{
		{"nothing touched", nil, nil, nil},
		{"two customers apart", nil, []Change{put(customer("a", "", "203.0.113.0/25")), put(customer("b", "", "203.0.113.128/25"))}, nil},
		{"declared nesting", []inventory.Document{customer("a", "", "203.0.113.0/24")}, []Change{put(customer("b", "a", "203.0.113.0/25"))}, nil},
		{"nesting over two steps", []inventory.Document{customer("a", "", "20.0.0.0/16"), customer("b", "a", "20.0.0.0/20")}, []Change{put(customer("c", "b", "20.0.0.0/24"))}, nil},
		{"nesting within one of two prefixes", nil, []Change{put(customer("a", "", "20.0.0.0/16", "21.0.0.0/16")), put(customer("b", "a", "21.0.5.0/24"))}, nil},
		{"one customer's own prefixes overlap", nil, []Change{put(customer("a", "", "20.0.0.0/16", "20.0.1.0/24"))}, nil},
		{
			"undeclared nesting, inner customer added",
			[]inventory.Document{customer("a", "", "203.0.113.0/24")},
			[]Change{put(customer("b", "", "203.0.113.0/25"))},
			[]wantViolation{{"Customer b official[0]", `203.0.113.0/25 lies inside 203.0.113.0/24 of customer "a"`, "declare within: a"}},
		},
		{
			"undeclared nesting, outer customer added",
			[]inventory.Document{customer("b", "", "203.0.113.0/25")},
			[]Change{put(customer("a", "", "20.0.0.0/16", "203.0.113.0/24"))},
			[]wantViolation{{"Customer a official[1]", `203.0.113.0/24 contains 203.0.113.0/25 of customer "b"`, `declare within: a in customer "b"`}},
		},
		{
			"undeclared nesting, both added", nil,
			[]Change{put(customer("a", "", "2001:db8::/32")), put(customer("b", "", "2001:db8:5::/48"))},
			[]wantViolation{{"Customer b official[0]", "lies inside 2001:db8::/32", "declare within: a"}},
		},
		{"declared the wrong way round", nil, []Change{put(customer("a", "b", "20.0.0.0/16")), put(customer("b", "", "20.0.1.0/24"))}, []wantViolation{
			{"Customer a official[0]", `20.0.0.0/16 is not inside an official prefix of "b"`, "leave out within"},
			{"Customer b official[0]", "lies inside 20.0.0.0/16", "declare within: a"},
		}},
		{
			"equal prefixes, even if nested",
			[]inventory.Document{customer("a", "", "20.0.0.0/16")},
			[]Change{put(customer("b", "a", "20.0.0.0/16"))},
			[]wantViolation{{"Customer b official[0]", `20.0.0.0/16 is also an official prefix of customer "a"`, "remove the prefix from one"}},
		},
		{
			"equal prefixes, both added", nil,
			[]Change{put(customer("a", "", "20.0.0.0/16")), put(customer("b", "", "20.0.0.0/16"))},
			[]wantViolation{{"Customer a official[0]", `also an official prefix of customer "b"`, "remove the prefix"}},
		},
		{"within an unknown customer", nil, []Change{put(customer("b", "a", "20.0.0.0/16"))}, []wantViolation{{"Customer b within", `no customer "a"`, "existing customer"}}},
		{
			"a prefix outside the parent",
			[]inventory.Document{customer("a", "", "20.0.0.0/16")},
			[]Change{put(customer("b", "a", "20.0.1.0/24", "21.0.0.0/24"))},
			[]wantViolation{{"Customer b official[1]", `21.0.0.0/24 is not inside an official prefix of "a"`, "correct the prefix"}},
		},
		{"in a circle", nil, []Change{put(customer("a", "b")), put(customer("b", "a"))}, []wantViolation{
			{"Customer a within", "circular", "outermost"}, {"Customer b within", "circular", "outermost"},
		}},
		{
			"parent removed",
			[]inventory.Document{customer("a", "", "20.0.0.0/16"), customer("b", "a", "20.0.1.0/24")},
			[]Change{gone(inventory.KindCustomer, "a")},
			[]wantViolation{{"Customer b within", `no customer "a"`, "existing customer"}},
		},
		{
			"parent shrunk",
			[]inventory.Document{customer("a", "", "20.0.0.0/16"), customer("b", "a", "20.0.1.0/24")},
			[]Change{put(customer("a", "", "20.0.2.0/24"))},
			[]wantViolation{{"Customer b official[0]", "not inside", "correct the prefix"}},
		},
		{
			"the middle customer drops its within",
			[]inventory.Document{customer("a", "", "20.0.0.0/16"), customer("b", "a", "20.0.0.0/20"), customer("c", "b", "20.0.0.0/24")},
			[]Change{put(customer("b", "", "20.0.0.0/20"))},
			[]wantViolation{
				{"Customer b official[0]", "20.0.0.0/20 lies inside 20.0.0.0/16", "declare within: a"},
				{"Customer c official[0]", "20.0.0.0/24 lies inside 20.0.0.0/16", "declare within: a"},
			},
		},
		{"a link may lie in official prefixes", []inventory.Document{customer("a", "", "20.0.0.0/16")}, []Change{put(withLinks(customer("b", ""), "", "20.0.0.4/30"))}, nil},
		{
			"a link of two customers",
			[]inventory.Document{withLinks(customer("a", ""), "", "20.0.0.4/30")},
			[]Change{put(withLinks(customer("b", ""), "", "20.0.0.0/30", "20.0.0.4/30"))},
			[]wantViolation{{"Customer b links[1].prefix", `20.0.0.4/30 is also a link of customer "a"`, "one customer"}},
		},
		{
			"two new customers with the same link", nil,
			[]Change{put(withLinks(customer("a", ""), "", "20.0.0.4/30")), put(withLinks(customer("b", ""), "", "20.0.0.4/30"))},
			[]wantViolation{{"Customer a links[0].prefix", `also a link of customer "b"`, "one customer"}},
		},
		{
			"a link inside another's",
			[]inventory.Document{withLinks(customer("a", ""), "", "20.0.0.4/30")},
			[]Change{put(withLinks(customer("b", ""), "", "20.0.0.6/31"))},
			[]wantViolation{{"Customer b links[0].prefix", `20.0.0.6/31 overlaps link 20.0.0.4/30 of customer "a"`, "correct the prefix"}},
		},
		{
			"a link around another's",
			[]inventory.Document{withLinks(customer("a", ""), "", "2001:db8::2/127")},
			[]Change{put(withLinks(customer("b", ""), "", "2001:db8::/64"))},
			[]wantViolation{{"Customer b links[0].prefix", `2001:db8::/64 overlaps link 2001:db8::2/127 of customer "a"`, "correct the prefix"}},
		},
		{"a link in its block", []inventory.Document{block("x", "20.0.0.0/24")}, []Change{put(withLinks(customer("a", ""), "x", "20.0.0.4/30"))}, nil},
		{
			"a link in no block", nil,
			[]Change{put(withLinks(customer("a", ""), "x", "20.0.0.4/30"))},
			[]wantViolation{{"Customer a links[0].block", `no protected block "x"`, "existing block"}},
		},
		{
			"a link outside of its block",
			[]inventory.Document{block("x", "20.0.0.0/24", "20.0.2.0/31")},
			[]Change{put(withLinks(customer("a", ""), "x", "20.0.2.0/30"))},
			[]wantViolation{{"Customer a links[0].block", `block "x" does not contain 20.0.2.0/30`, "correct one"}},
		},
		{
			"the block is deleted",
			[]inventory.Document{block("x", "20.0.0.0/24"), withLinks(customer("a", ""), "x", "20.0.0.4/30")},
			[]Change{gone(inventory.KindProtectedBlock, "x")},
			[]wantViolation{{"Customer a links[0].block", `no protected block "x"`, "existing block"}},
		},
		{
			"the block shrinks",
			[]inventory.Document{block("x", "20.0.0.0/24"), withLinks(customer("a", ""), "x", "20.0.0.4/30", "20.0.0.200/30")},
			[]Change{put(block("x", "20.0.0.0/25"))},
			[]wantViolation{{"Customer a links[1].block", "does not contain 20.0.0.200/30", "correct one"}},
		},
		{"routers apart", nil, []Change{put(router("a", "192.0.2.1", "g")), put(router("b", "192.0.2.2", "g"))}, nil},
		{
			"routers at one address",
			[]inventory.Document{router("a", "192.0.2.1", "g")},
			[]Change{put(router("b", "192.0.2.1", "g"))},
			[]wantViolation{{"Router b address", `192.0.2.1 is also the address of router "a"`, "one BGP session"}},
		},
		{
			"routers at one address, the first by name is added",
			[]inventory.Document{router("b", "192.0.2.1", "g")},
			[]Change{put(router("a", "192.0.2.1", "g"))},
			[]wantViolation{{"Router a address", `also the address of router "b"`, "one BGP session"}},
		},
		{"a policy of known names", []inventory.Document{customer("a", ""), router("r", "192.0.2.1", "g")}, []Change{put(policyFor([]inventory.CustomerID{"a"}, []string{"g"}, time.Hour))}, nil},
		{"a policy of unknown names", []inventory.Document{customer("a", ""), router("r", "192.0.2.1", "g")}, []Change{put(policyFor([]inventory.CustomerID{"a", "b"}, []string{"g", "h"}, 48*time.Hour))}, []wantViolation{
			{"Policy p customers[1]", `no customer "b"`, "correct the name"},
			{"Policy p groups[1]", `no router is in group "h"`, "correct the name"},
			{"Policy p lifetime", "48h is longer than the safeguards' maximum of 24h", "raise max_lifetime"},
		}},
		{
			"a policy's customer is deleted",
			[]inventory.Document{customer("a", ""), policyFor([]inventory.CustomerID{"a"}, nil, 0)},
			[]Change{gone(inventory.KindCustomer, "a")},
			[]wantViolation{{"Policy p customers[0]", `no customer "a"`, "remove it from the policy"}},
		},
		{
			"a policy's group disappears",
			[]inventory.Document{router("r", "192.0.2.1", "g"), policyFor(nil, []string{"g"}, 0)},
			[]Change{put(router("r", "192.0.2.1", "h"))},
			[]wantViolation{{"Policy p groups[0]", `group "g"`, "remove it from the policy"}},
		},
		{
			"the maximum lifetime drops below a policy's",
			[]inventory.Document{policyFor(nil, nil, 2*time.Hour)},
			[]Change{put(short)},
			[]wantViolation{{"Policy p lifetime", "2h is longer", "shorten the lifetime"}},
		},
		{"a canary router", []inventory.Document{router("lab", "192.0.2.1", "g")}, []Change{put(first)}, nil},
		{
			"the canary router is misspelt",
			[]inventory.Document{router("lap", "192.0.2.1", "g")},
			[]Change{put(first)},
			[]wantViolation{{"Safeguards default canary_router", `no router "lab"`, "correct the name"}},
		},
		{
			"the canary router is deleted",
			[]inventory.Document{router("lab", "192.0.2.1", "g"), first},
			[]Change{gone(inventory.KindRouter, "lab")},
			[]wantViolation{{"Safeguards default canary_router", `no router "lab"`, "omit canary_router"}},
		},
		{"an upstream and its routers", []inventory.Document{edgeRouter("e1", "192.0.2.31"), edgeRouter("e2", "192.0.2.32")}, []Change{put(upstream("a", 1, "e1", "e2"))}, nil},
		{"two upstreams at one router", []inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1")}, []Change{put(upstream("b", 2, "e1"))}, nil},
		{
			"an upstream at no router", nil,
			[]Change{put(upstream("a", 1, "e1"))},
			[]wantViolation{{"Upstream a routers[0].router", `no router "e1"`, "carries: upstream"}},
		},
		{
			"an upstream at a FlowSpec router",
			[]inventory.Document{router("r", "192.0.2.1", "g")},
			[]Change{put(upstream("a", 1, "r"))},
			[]wantViolation{{"Upstream a routers[0].router", "does not carry upstream", "another of its addresses"}},
		},
		{
			"an upstream at a route reflector",
			[]inventory.Document{reflector("rr", "192.0.2.1")},
			[]Change{put(upstream("a", 1, "rr"))},
			[]wantViolation{{"Upstream a routers[0].router", "is a route reflector", "for the edge router"}},
		},
		{
			"the router of an upstream is deleted",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1")},
			[]Change{gone(inventory.KindRouter, "e1")},
			[]wantViolation{{"Upstream a routers[0].router", `no router "e1"`, "correct the name"}},
		},
		{
			"two upstreams with one neighbour",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1")},
			[]Change{put(withNeighbour(upstream("b", 2, "e1"), "198.51.100.1"))},
			[]wantViolation{{"Upstream b routers[0].neighbour", `198.51.100.1 is also routers[0].neighbour of upstream "a"`, "one provider"}},
		},
		{
			"two upstreams with one tag",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("b", 1, "e1")},
			[]Change{put(withTag(upstream("a", 2, "e1"), "64500:9001"))},
			[]wantViolation{{"Upstream a tag", `64500:9001 is also tag of upstream "b"`, "its own tag"}},
		},
		{
			"a tag that another provider acts on",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1")},
			[]Change{put(withCommunities(upstream("b", 2, "e1"), "64500:9001"))},
			[]wantViolation{{"Upstream b communities[0]", `64500:9001 is also tag of upstream "a"`, "give the other upstream another tag"}},
		},
		{
			"a tag that a provider acts on already",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), withCommunities(upstream("b", 2, "e1"), "64500:9001")},
			[]Change{put(upstream("a", 1, "e1"))},
			[]wantViolation{{"Upstream a tag", `64500:9001 is also communities[0] of upstream "b"`, "write another tag"}},
		},
		{
			"a policy names an unknown upstream and class",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1")},
			[]Change{put(upstreamStepPolicy("b,a/ntp,a/dns"))},
			[]wantViolation{
				{"Policy p ladder[1].action.upstream", `upstream "a" has no class "dns"`, "write a alone"},
				{"Policy p ladder[1].action.upstream", `no upstream "b"`, "Upstream document"},
			},
		},
		{
			"the upstream of a policy is deleted",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1"), upstreamStepPolicy("a")},
			[]Change{gone(inventory.KindUpstream, "a")},
			[]wantViolation{{"Policy p ladder[1].action.upstream", `no upstream "a"`, "Upstream document"}},
		},
		{
			"a policy names the group of an upstream router",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31")},
			[]Change{put(policyFor(nil, []string{"e1"}, 0))},
			[]wantViolation{{"Policy p groups[0]", `no router is in group "e1"`, "correct the name"}},
		},
		{"an existing error in other documents is not reported", []inventory.Document{customer("x", "", "30.0.0.0/16"), customer("y", "", "30.0.0.0/24")}, []Change{put(customer("a", "", "20.0.0.0/16"))}, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			s := NewState()
			for _, d := range row.before {
				s = apply(t, s, 1, put(d))
			}
			s = apply(t, s, 2, row.then...)
			var touched []inventory.DocumentRef
			for _, c := range row.then {
				switch c := c.(type) {
				case *PutDocument:
					touched = append(touched, c.Document.Ref())
				case *DeleteDocument:
					touched = append(touched, c.Ref)
				}
			}
			got := s.inv.Check(touched)
			if len(got) != len(row.want) {
				t.Fatalf("%d violations, want %d: %+v", len(got), len(row.want), got)
			}
			for i, v := range got {
				w := row.want[i]
				if where := strings.Replace(v.Document, "/", " ", 1) + " " + v.Field; where != w.where {
					t.Errorf("violation at %q, want %q", where, w.where)
				}
				if !strings.Contains(v.Problem, w.problem) || !strings.Contains(v.Fix, w.fix) {
					t.Errorf("violation %+v, want %+v", v, w)
				}
			}
		})
	}
}

func put(d inventory.Document) Change { return &PutDocument{d} }

// TestInventoryCheckAcceptsLargeInventory checks that a valid inventory of 2,000 customers and
// 5,000 links has no cross-document violations.
func TestInventoryCheckAcceptsLargeInventory(t *testing.T) {
	t.Parallel()
	cs := fullInventory()
	s := apply(t, NewState(), 1, cs...)
	assertEqual(t, "links", s.LinkCount(), 5000)
	if v := s.inv.Check(refsOf(cs)); len(v) != 0 {
		t.Errorf("Check returned %d violations, want none; the first is %+v", len(v), v[0])
	}
}
