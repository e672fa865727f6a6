package routers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// testInventory returns the documents of three customers, one nested in another, and of a protected
// infrastructure block.
func testInventory() []*pb.Document {
	customer := func(c *pb.Customer) *pb.Document { return &pb.Document{Document: &pb.Document_Customer{Customer: c}} }
	return []*pb.Document{
		customer(&pb.Customer{
			Id: "uni-a", Name: "University A", Official: []string{"203.0.113.0/24", "2001:db8:a::/48"}, Tags: []string{"as65010"},
			Links: []*pb.Link{{Prefix: "198.51.100.0/30"}},
		}),
		customer(&pb.Customer{Id: "clinic", Name: "University A Clinic", Official: []string{"203.0.113.128/25"}, Within: "uni-a"}),
		customer(&pb.Customer{Id: "museum", Name: "Museum", Official: []string{"192.0.2.0/25"}, Tags: []string{"as65011"}}),
		{Document: &pb.Document_ProtectedBlock{ProtectedBlock: &pb.ProtectedBlock{Name: "core", Purpose: "infrastructure", Prefixes: []string{"10.0.0.0/24"}}}},
	}
}

// TestFindSubnetsClassifiesEachSubnet checks how FindSubnets classifies each subnet in router
// configurations: its kind, its customer, its far ends and the evidence for them.
func TestFindSubnetsClassifiesEachSubnet(t *testing.T) {
	for _, tt := range []struct {
		name string
		// The field text holds one or more configuration files, separated by a line "====". The
		// field want has one line per subnet, with "?" for an unknown customer.
		text, want string
	}{
		{
			"each kind of evidence for a customer", `hostname pe1
interface et1
 ip address 198.51.100.1/30
interface et2
 description to the MUSEUM, 100M
 ip address 198.51.100.5/30
interface et3
 ip address 198.51.100.9/30
interface et4
 ip address 198.51.100.13/30
interface et5
 description Transit
 ip address 198.51.100.17/31
interface et6
 description University A Clinic
 ip address 198.51.100.20/31
ip route 203.0.113.128/25 198.51.100.10
ip route 203.0.113.0/24 198.51.100.10
router bgp 64500
 neighbor 198.51.100.14 remote-as 65011
 neighbor 198.51.100.16 remote-as 64510
`, `198.51.100.0/30 link uni-a protected to 198.51.100.2: inventory
198.51.100.4/30 link museum to 198.51.100.6: description
198.51.100.8/30 link uni-a to 198.51.100.10: static route 203.0.113.0/24
198.51.100.12/30 link museum to 198.51.100.14: AS 65011
198.51.100.16/31 link ? to 198.51.100.16: AS 64510
198.51.100.20/31 link clinic to 198.51.100.21: description
`,
		},
		{
			"conflicting evidence for two customers", `hostname pe1
interface et1
 description Museum
 ip address 198.51.100.5/30
interface et2
 description Museum
 ip address 198.51.100.1/30
ip route 203.0.113.0/24 198.51.100.6
ip route 203.0.113.0/24 198.51.100.6 name Museum
`, `198.51.100.0/30 link uni-a protected to 198.51.100.2: the inventory assigns it to uni-a, but the router's configuration suggests museum (description)
198.51.100.4/30 link ? to 198.51.100.6: museum (description) or uni-a (static route 203.0.113.0/24)
`,
		},
		{
			"infrastructure", `hostname pe1
interface Loopback0
 ip address 10.0.0.1/32
interface Management1
 ip address 198.51.100.130/25
interface et1
 ip address 10.0.0.4/31
interface et2
 ip address 198.51.100.5/30
 isis enable core
interface et3
 ip address 198.51.100.9/30
ip route 203.0.113.0/24 198.51.100.10
====
hostname p1
interface et1
 ip address 10.0.0.5/31
====
hostname managed-by-us
interface et1
 ip address 198.51.100.10/30
`, `10.0.0.1/32 infrastructure ? protected: loopback
10.0.0.4/31 infrastructure ? protected: joins p1 and pe1
198.51.100.4/30 infrastructure ? to 198.51.100.6: an IGP, LDP or iBGP runs on this subnet
198.51.100.8/30 link uni-a: static route 203.0.113.0/24
198.51.100.128/25 infrastructure ?: management
`,
		},
		{
			"subnets with room for hosts", `hostname pe1
interface et1
 ip address 203.0.113.1/28
interface et2
 ip address 203.0.113.17/29
interface et3
 ip address 203.0.113.25/29
interface et4
 ip address 198.51.100.1/24
interface et5
 ip address 198.18.0.1/29
ip route 203.0.113.32/28 203.0.113.26
router bgp 64500
 neighbor 198.51.100.2 remote-as 64501
 neighbor 198.51.100.3 remote-as 64502
 neighbor 198.51.100.4 remote-as 64503
 neighbor 198.19.0.1 remote-as 64504
`, `198.18.0.0/29 link ?
198.19.0.1/32 edge ?: BGP neighbour with AS 64504, and no interface is in its subnet
198.51.100.0/24 exchange ? to 198.51.100.2, 198.51.100.3, 198.51.100.4: BGP neighbours with 3 AS numbers
203.0.113.0/28 network uni-a: large enough for hosts
203.0.113.16/29 network uni-a: large enough for hosts
203.0.113.24/29 link uni-a to 203.0.113.26: static route 203.0.113.32/28
`,
		},
		{
			"private networks, and a link that moved", `hostname pe1
interface et1
 vrf RED
 ip address 10.1.0.1/30
interface et2
 vrf INTERNET
 ip address 198.51.100.5/30
interface et3
 ip address 198.51.100.9/30
 shutdown
====
hostname pe2
interface et3
 description Museum
 ip address 198.51.100.9/30
`, `198.51.100.4/30 link ? to 198.51.100.6 in VRF INTERNET
198.51.100.8/30 link museum to 198.51.100.10: description
`,
		},
		{
			"a neighbour and a next hop in another VRF", `hostname pe1
interface et1
 vrf INTERNET
 ip address 198.51.100.5/30
interface et2
 vrf RED
 ip address 198.51.100.9/30
interface et3
 vrf BLUE
 ip address 198.51.100.13/30
interface et4
 vrf GREEN
 ip address 198.51.100.13/30
ip route 203.0.113.0/24 198.51.100.10
router bgp 64500
 neighbor 198.51.100.6 remote-as 65011
 neighbor 198.51.100.14 remote-as 65010
`, `198.51.100.4/30 link museum to 198.51.100.6 in VRF INTERNET: AS 65011
198.51.100.8/30 link uni-a to 198.51.100.10 in VRF RED: static route 203.0.113.0/24
198.51.100.12/30 link ? to 198.51.100.14 in VRF BLUE
`,
		},
		{
			"a private subnet in a VRF and in the global table", "hostname pe1\ninterface et1\n vrf RED\n ip address 10.1.0.1/30\ninterface et2\n ip address 10.1.0.1/30\n",
			"10.1.0.0/30 link ? to 10.1.0.2 in VRF RED\n",
		},
		{
			"far ends without a subnet", `hostname pe1
interface Loopback0
 ip address 192.0.2.129/32
interface et1
 ip unnumbered Loopback0
ip route 198.51.100.77/32 et1
ip route 203.0.113.77/32 et1
ip route 203.0.113.0/24 198.51.100.10
ip route 203.0.113.128/25 Null0
ip route vrf RED 10.0.0.0/8 10.1.0.1
`, `192.0.2.129/32 infrastructure ?: loopback
198.51.100.10/32 edge ?: next hop of the static route 203.0.113.0/24, and no interface is in its subnet
198.51.100.77/32 edge ?: host route through et1, which has no subnet
203.0.113.77/32 edge ?: host route through et1, which has no subnet
`,
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var all []*Router
			for text := range strings.SplitSeq(tt.text, "====\n") {
				one, _, err := Read("x", text)
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, one...)
			}
			var got strings.Builder
			for _, s := range FindSubnets(all, testInventory()) {
				s.Description = ""
				customer, protected := s.Customer, ""
				if customer == "" {
					customer = "?"
				}
				if s.Protected {
					protected = " protected"
				}
				fmt.Fprintf(&got, "%s %s %s%s%s\n", s.Prefix, s.Kind, customer, protected, strings.TrimPrefix(s.String(), s.Prefix.String()))
			}
			if diff := cmp.Diff(tt.want, got.String()); diff != "" {
				t.Errorf("FindSubnets() (-want +got):\n%s", diff)
			}
		})
	}
}

// TestCollectAddsLinksAndProtectedBlocks checks that an import adds links and protected blocks to
// the inventory and leaves no subnet unresolved, and that a second import changes no customer.
func TestCollectAddsLinksAndProtectedBlocks(t *testing.T) {
	routers, _, err := Read("x", `hostname pe1
interface Loopback0
 ip address 192.0.2.129/32
interface et1
 ip address 198.51.100.1/30
 ipv6 address 2001:db8:ffff::1/126
interface et2
 ip address 198.51.100.5/30
interface et3
 ip address 10.0.0.1/31
ip route 203.0.113.0/24 198.51.100.2
`)
	if err != nil {
		t.Fatal(err)
	}
	docs := testInventory()
	result := Collect("routers", FindSubnets(routers, docs), docs).Documents(docs)
	var got []string
	for _, d := range result.Documents {
		if b := d.GetProtectedBlock(); b != nil {
			got = append(got, fmt.Sprint(b.GetName(), " ", b.GetPurpose(), " ", b.GetPrefixes()))
		}
		for _, l := range d.GetCustomer().GetLinks() {
			got = append(got, strings.Join([]string{d.GetCustomer().GetId(), l.GetPrefix(), l.GetPe(), l.GetInterface()}, " "))
		}
	}
	// The IPv6 subnet shares et1 with a link of uni-a. The subnet of et2 has no customer, and that
	// of et3 is already in the protected block "core".
	want := []string{
		"routers-infrastructure infrastructure [192.0.2.129/32]",
		"routers-links link-block [198.51.100.4/30]",
		"uni-a 198.51.100.0/30 pe1 et1",
		"uni-a 2001:db8:ffff::/126 pe1 et1",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("imported blocks and links (-want +got):\n%s", diff)
	}
	// The imported customer replaces uni-a, which is the first document of testInventory.
	docs = append(result.Documents, docs[1:]...)
	if open := UnresolvedSubnets(FindSubnets(routers, docs)); len(open) > 0 {
		t.Errorf("after the import: UnresolvedSubnets() = %v, want none", open)
	}
	for _, d := range Collect("routers", FindSubnets(routers, docs), docs).Documents(docs).Documents {
		if d.GetCustomer() != nil {
			t.Errorf("second import returned the customer document %v, want none", d)
		}
	}
}
