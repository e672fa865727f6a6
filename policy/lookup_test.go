package policy

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// TestPropertyPrefixQueriesMatchLinearScan compares all owner and protection queries with a linear
// scan. The inventory changes by one document or by 200 at a time, to cover both ways in which the
// prefix indexes are updated.
func TestPropertyPrefixQueriesMatchLinearScan(t *testing.T) {
	cases := 60_000
	if testing.Short() {
		cases = 3_000
	}
	r := rand.New(rand.NewPCG(7, 7))
	s, w := NewState(), newTwin()
	type past struct {
		s     *State
		space string
	}
	var history []past // old States, which an in-place Apply would corrupt
	defer func() {
		for _, p := range history {
			assertEqual(t, "space of an old state", spaceOf(p.s), p.space)
		}
	}()
	for i := range cases {
		if i%30 == 0 {
			history = append(history, past{s, spaceOf(s)})
			n := 1
			if r.IntN(20) == 0 {
				n = 200
			}
			var cs []Change
			for range n {
				switch r.IntN(8) {
				case 0:
					cs = append(cs, &DeleteDocument{randomRef(r)})
				default:
					cs = append(cs, &PutDocument{randomDocument(r)})
				}
			}
			e := Entry{Index: record.Index(i + 1), At: start()}
			next, err := s.Apply(e, cs)
			if err != nil {
				t.Fatal(err)
			}
			s = next
			w.apply(e, cs)
		}
		agreeOnSpace(t, s, w, randomPrefix(r))
	}
}

// TestLookupReturnsOwnerAndProtection checks that State.Lookup returns the most specific customer
// and the most specific protected prefix for an address. It covers nested customers, links, blocks
// and the built-in protected ranges.
func TestLookupReturnsOwnerAndProtection(t *testing.T) {
	t.Parallel()
	// The school is nested in the university. Its link lies in the block "links", and has the same
	// prefix as the block "same".
	school := withLinks(customer("school", "university", "203.0.113.0/26"), "links", "203.0.113.4/30")
	s := apply(t, NewState(), 1, put(customer("university", "", "203.0.113.0/24", "2001:db8::/48")), put(school),
		put(block("links", "203.0.113.0/28")), put(block("same", "203.0.113.4/30")))
	link := space.Exemption{Prefix: netip.MustParsePrefix("203.0.113.4/30"), Kind: space.ExemptLink, Name: "school"}
	builtIn := func(p, name string) string {
		return fmt.Sprint(space.Exemption{Prefix: netip.MustParsePrefix(p), Kind: space.ExemptBuiltIn, Name: name})
	}
	for _, row := range []struct {
		name, addr, owner, official, protection string
	}{
		{"parent", "203.0.113.200", "university", "203.0.113.0/24", ""},
		{"nested", "203.0.113.63", "school", "203.0.113.0/26", ""},
		{"block", "203.0.113.8", "school", "203.0.113.0/26", fmt.Sprint(space.Exemption{Prefix: netip.MustParsePrefix("203.0.113.0/28"), Kind: space.ExemptBlock, Name: "links"})},
		{"link in a block, and block of the same prefix", "203.0.113.6", "school", "203.0.113.0/26", fmt.Sprint(link)},
		{"IPv4-mapped", "::ffff:203.0.113.6", "school", "203.0.113.0/26", fmt.Sprint(link)},
		{"IPv6", "2001:db8::1", "university", "2001:db8::/48", ""},
		{"IPv6 with a zone", "2001:db8::1%eth0", "university", "2001:db8::/48", ""},
		{"unowned", "192.0.2.1", "", "", ""},
		{"multicast", "239.1.2.3", "", "", builtIn("224.0.0.0/4", "multicast")},
		{"broadcast", "255.255.255.255", "", "", builtIn("255.255.255.255/32", "broadcast")},
		{"loopback", "127.1.2.3", "", "", builtIn("127.0.0.0/8", "loopback")},
		{"loopback, IPv4-mapped", "::ffff:127.0.0.1", "", "", builtIn("127.0.0.0/8", "loopback")},
		{"unspecified", "0.0.0.0", "", "", builtIn("0.0.0.0/8", "unspecified")},
		{"link-local", "169.254.1.1", "", "", builtIn("169.254.0.0/16", "link-local")},
		{"link-local in IPv6", "fe80::1%eth0", "", "", builtIn("fe80::/10", "link-local")},
		{"multicast in IPv6", "ff02::1", "", "", builtIn("ff00::/8", "multicast")},
		{"loopback in IPv6", "::1", "", "", builtIn("::1/128", "loopback")},
		{"unspecified in IPv6", "::", "", "", builtIn("::/128", "unspecified")},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			l := s.Lookup(netip.MustParseAddr(row.addr))
			var owner, official, protection string
			if l.Customer != nil {
				owner, official = string(l.Customer.ID), l.Official.String()
			}
			if l.Protected {
				protection = fmt.Sprint(l.Protection)
			}
			assertEqual(t, "owner, official, protection", []string{owner, official, protection}, []string{row.owner, row.official, row.protection})
		})
	}
	assertEqual(t, "Lookup of the zero address", s.Lookup(netip.Addr{}), inventory.Lookup{})
}

// TestLookupIsSafeWithInvalidDocuments checks that documents that Validate rejects, which an old
// log may still contain, do not make more addresses mitigable. It covers IPv4-mapped prefixes and
// two customers with the same prefix.
func TestLookupIsSafeWithInvalidDocuments(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1,
		put(withLinks(customer("a", "", "::ffff:0.0.0.0/96", "20.0.0.0/8"), "", "::ffff:20.0.0.4/126")), put(customer("b", "", "20.0.0.0/8")))
	if _, _, ok := s.Owner(netip.MustParsePrefix("192.0.2.0/24")); ok {
		t.Error("Owner(192.0.2.0/24) found a customer through an IPv4-mapped prefix, want none")
	}
	assertEqual(t, "Protected for an address in an IPv4-mapped link", s.Lookup(netip.MustParseAddr("20.0.0.5")).Protected, true)
	_, c, _ := s.Owner(netip.MustParsePrefix("20.0.0.0/24"))
	assertEqual(t, "owner of a prefix that two customers list", c.ID, inventory.CustomerID("a"))
	s = apply(t, s, 2, &DeleteDocument{inventory.DocumentRef{Kind: inventory.KindCustomer, Name: "a"}})
	_, c, _ = s.Owner(netip.MustParsePrefix("20.0.0.0/24"))
	assertEqual(t, "owner after customer a is deleted", c.ID, inventory.CustomerID("b"))
	assertEqual(t, "Protected after the link's customer is deleted", s.Lookup(netip.MustParseAddr("20.0.0.5")).Protected, false)
}

// TestProtectedOverlappingFindsOuterAndInner checks that ProtectedOverlapping returns both the
// protected prefixes that contain the target and those inside it.
func TestProtectedOverlappingFindsOuterAndInner(t *testing.T) {
	t.Parallel()
	s := apply(t, NewState(), 1, put(block("around", "20.0.0.0/16", "2001:db8::/32")), put(withLinks(customer("a", ""), "", "20.0.1.4/31", "2001:db8::2/127")),
		put(block("elsewhere", "20.1.0.0/16", "2001:db9::/32")))
	for _, row := range []struct{ target, want string }{
		{"20.0.1.0/24", "[{20.0.0.0/16 protected-block around} {20.0.1.4/31 link a}]"},
		{"20.0.1.4/31", "[{20.0.0.0/16 protected-block around} {20.0.1.4/31 link a}]"},
		{"20.0.1.5/32", "[{20.0.0.0/16 protected-block around} {20.0.1.4/31 link a}]"},
		{"20.0.1.6/32", "[{20.0.0.0/16 protected-block around}]"},
		{"20.0.0.0/15", "[{20.0.0.0/16 protected-block around} {20.0.1.4/31 link a} {20.1.0.0/16 protected-block elsewhere}]"},
		{"2001:db8::3/128", "[{2001:db8::/32 protected-block around} {2001:db8::2/127 link a}]"},
		{"2001:db8::/32", "[{2001:db8::/32 protected-block around} {2001:db8::2/127 link a}]"},
		{"2001:dba::/32", "[]"},
	} {
		t.Run(row.target, func(t *testing.T) {
			t.Parallel()
			assertEqual(t, "protected", fmt.Sprint(s.ProtectedOverlapping(netip.MustParsePrefix(row.target))), row.want)
		})
	}
}
