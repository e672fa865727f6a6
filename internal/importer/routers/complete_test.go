package routers

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"go4.org/netipx"

	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// importAndCheck imports a router configuration into testInventory. It returns the addresses that
// are then protected, and whether the import's --check would pass.
func importAndCheck(text string) (protected *netipx.IPSet, passes bool) {
	all, findings, err := Read("x", text)
	docs := testInventory()
	docs = append(docs, Collect("routers", FindSubnets(all, docs), docs).Documents(docs).Documents...)
	return importer.ProtectedAddresses(docs, func(*pb.ProtectedBlock) bool { return true }), err == nil && len(findings)+len(UnresolvedSubnets(FindSubnets(all, docs))) == 0
}

// TestPropertyTruncatedBackupNeverHidesLink truncates random router configurations after each byte.
// It checks that the import's --check never passes while the far end of a link is unprotected, and
// that it passes for the complete configuration. The address 203.0.113.31, which is not a far end,
// must never be protected.
func TestPropertyTruncatedBackupNeverHidesLink(t *testing.T) {
	const (
		eosLink = "interface Ethernet%d\n   ip address %s/%d\n!\n"
		eosPeer = "   neighbor %s remote-as 65010\n"
		xrLink  = "interface TenGigE0/0/0/%d\n ipv4 address %s/%d\n!\n"
		xrRest  = "prefix-set A\nend-set\n!\nroute-policy P\n  if destination in A then\n    pass\n  endif\nend-policy\n!\nrouter bgp 64500\n"
	)
	// A configuration consists of head, one link for each interface, middle, one peer for each far
	// end, and tail.
	for _, v := range []struct{ name, head, link, middle, peer, tail string }{
		{"EOS", "! Command: show running-config\nhostname pe1\nbanner motd\nend\nEOF\n", eosLink, "router bgp 64500\n", eosPeer, "!\nend\n"},
		{"EOS by RANCID", "!RANCID-CONTENT-TYPE: arista\n!\nhostname pe1\n", eosLink, "router bgp 64500\n", eosPeer, "end"},
		{"EOS in a terminal", "pe1#sh run\n", eosLink, "router bgp 64500\n", eosPeer, "end\npe1#"},
		{"IOS XR", "Building configuration...\n!! IOS XR Configuration 7.9.2\nhostname pe1\n", xrLink, xrRest, " neighbor %s\n  remote-as 65010\n", "!\nend\n"},
		{"FRR", "Building configuration...\n\nCurrent configuration:\n!\nfrr version 10.1\n", eosLink, "router bgp 64500\n", eosPeer, "exit\n!\nend\n"},
		{
			"classic SR OS", "# TiMOS-C-22.10.R4\nexit all\nconfigure\n    router Base\n", "        interface \"i%d\"\n            address %s/%d\n        exit\n",
			"        bgp\n", "            neighbor %s\n            exit\n", "        exit\n    exit\nexit all\n",
		},
		{
			"MD-CLI", "# TiMOS-C-23.10.R1\nconfigure {\n router \"Base\" {\n", "  interface \"i%d\" {\n   ipv4 {\n    primary {\n     address %s\n     prefix-length %d\n    }\n   }\n  }\n",
			"  bgp {\n", "   neighbor \"%s\" {\n   }\n", "  }\n }\n}\n",
		},
	} {
		t.Run(v.name, func(t *testing.T) {
			for seed := range uint64(4) {
				random := rand.New(rand.NewPCG(seed, 0))
				var links, peers strings.Builder
				var far []netip.Addr
				for _, n := range random.Perm(8)[:2+random.IntN(3)] {
					near := netip.AddrFrom4([4]byte{203, 0, 113, byte(32*n + 1)})
					far = append(far, near.Next())
					fmt.Fprintf(&links, v.link, n, near, 27+random.IntN(4))
					fmt.Fprintf(&peers, v.peer, near.Next())
				}
				text := strings.ReplaceAll(v.head+links.String()+v.middle+peers.String()+v.tail, "\n", []string{"\n", "\r\n"}[seed%2])
				for cut := range len(text) + 1 {
					protected, passes := importAndCheck(text[:cut])
					missing := slices.ContainsFunc(far, func(a netip.Addr) bool { return !protected.Contains(a) })
					if passes && missing || cut == len(text) && !passes || protected.Contains(netip.MustParseAddr("203.0.113.31")) {
						t.Fatalf("seed %d, first %d of %d bytes: check passes = %t, protected = %v; "+
							"want a pass for the full text, a pass only if all of %v are protected, and 203.0.113.31 unprotected:\n%s",
							seed, cut, len(text), passes, protected.Prefixes(), far, text[:cut])
					}
				}
			}
		})
	}
}

// TestImportProtectsRemoteAddressesOfLinks checks which parts of customers' official prefixes an
// import protects, for each way in which a configuration can identify the far end of a link.
func TestImportProtectsRemoteAddressesOfLinks(t *testing.T) {
	const (
		lan    = "interface Ethernet1\n ip address 203.0.113.1/28\n ipv6 address 2001:db8:a::1/64\n"
		junos  = "set interfaces xe-0/0/1 unit 0 family inet address 203.0.113.1/29\nset interfaces xe-0/0/1 unit 0 family inet6 address 2001:db8:a::1/64\n"
		sros   = "configure\n service\n  ies 1 customer 2 vpn 1 create\n   interface \"to-a\" create\n"
		v6, v4 = "[2001:db8:a::/64]", "[203.0.113.0/30]"
		host   = "[203.0.113.2/32]"
	)
	// In testInventory, 203.0.113.0/24 and 2001:db8:a::/48 are official prefixes of uni-a. The
	// field want lists the protected prefixes within official space.
	for _, tt := range []struct{ name, text, want string }{
		{"hosts only", lan, "[]"},
		{"BGP neighbour in a /28", lan + "router bgp 1\n neighbor 203.0.113.2 remote-as 2\n", host},
		{"next hop in a /28", lan + "ip route 192.0.2.0/25 203.0.113.2\n", host},
		{"managed customer router", "hostname pe\n" + lan + "ip route 192.0.2.0/25 203.0.113.2\nhostname ce\ninterface e1\n ip address 203.0.113.2/28\n", host},
		{"next hop outside the subnet", lan + "ip route 192.0.2.0/25 Ethernet1 203.0.113.99\n", "[203.0.113.99/32]"},
		{"link-local next hop, EOS", lan + "ipv6 route 2001:db8:a::/48 Ethernet1 fe80::2\n", v6},
		{"link-local next hop, FRR", lan + "ipv6 route 2001:db8:a::/48 fe80::2 Ethernet1\n", v6},
		{"link-local next hop, Junos", junos + "set routing-options rib inet6.0 static route 2001:db8:a::/48 qualified-next-hop fe80::2 interface xe-0/0/1.0\n", v6},
		{"link-local next hop, SR OS", sros + "    ipv6\n     address 2001:db8:a::1/64\n router\n  static-route 2001:db8:a::/48 next-hop fe80::2-\"to-a\"\n", v6},
		{"link-local neighbour, EOS", lan + "router bgp 1\n neighbor fe80::2%Et1 remote-as 2\n", v6},
		{"link-local neighbour, Junos", junos + "set protocols bgp group C neighbor fe80::2 local-interface xe-0/0/1.0\n", v6},
		{"listen range", lan + "router bgp 1\n bgp listen range 203.0.113.0/28 peer-group C\n", "[203.0.113.0/28]"},
		{"neighbour range in a LAN", lan + "router bgp 1\n neighbor 203.0.113.8/29\n", "[203.0.113.8/29]"},
		{"Junos allow", junos + "set protocols bgp group C allow 203.0.113.0/24\n", "[203.0.113.0/29]"},
		{"multihop neighbour of any AS", "router bgp 1\n neighbor 203.0.113.2 remote-as external\n", host},
		{"unnumbered", junos + "set interfaces xe-0/0/2 unit 0 family inet unnumbered-address lo0.0\nset routing-options static route 203.0.113.99/32 qualified-next-hop xe-0/0/2.0\n", "[203.0.113.99/32]"},
		{"GRE", "set interfaces gr-0/0/0 unit 0 tunnel destination 203.0.113.2\n", host},
		{"Junos wildcards", "interfaces {\n interface-range a {\n  member ge-*/*/*;\n }\n /* a */ xe-0/0/1 { /* \"b\" */\n  unit 0 { family inet { address 203.0.113.1/30; } }\n }\n}\n", v4},
		{"FRR abbreviations", "int eth1\n desc a\n ip addr 203.0.113.1/30\n", v4},
		{"classic SR OS service", sros + "    address 203.0.113.1/30\n", v4},
		{"unindented interfaces file", "auto eth1\niface eth1 inet static\naddress 203.0.113.1\nnetmask 255.255.255.252\ndns-nameservers 192.0.2.53\n", v4},
	} {
		t.Run(tt.name, func(t *testing.T) {
			protected, passes := importAndCheck(tt.text)
			official := newCustomerIndex(testInventory()).official
			got := slices.DeleteFunc(protected.Prefixes(), func(p netip.Prefix) bool { return !official.OverlapsPrefix(p) })
			if fmt.Sprint(got) != tt.want || !passes {
				t.Errorf("protected = %v, check passes = %t; want %s and true", got, passes, tt.want)
			}
		})
	}
}
