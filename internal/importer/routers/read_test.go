package routers

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// describe formats routers with one line for each router, interface, BGP neighbour and static
// route.
func describe(all []*Router) string {
	var b strings.Builder
	for _, r := range all {
		fmt.Fprintf(&b, "router %s as %d\n", r.Name, r.ASN)
		for _, i := range r.Interfaces {
			fmt.Fprintf(&b, "%s %v", i.Name, i.Addresses)
			for _, one := range []struct{ name, value string }{{"vrf", i.VRF}, {"text", i.Description}, {"service", i.Service}} {
				if one.value != "" {
					fmt.Fprintf(&b, " %s %q", one.name, one.value)
				}
			}
			if len(i.Peers) > 0 {
				fmt.Fprintf(&b, " peers %v", i.Peers)
			}
			if i.Down {
				b.WriteString(" down")
			}
			if i.Core {
				b.WriteString(" core")
			}
			b.WriteString("\n")
		}
		for _, n := range r.Neighbours {
			fmt.Fprintf(&b, "neighbour %s%s as %d %q %s\n", n.Interface, strings.TrimPrefix(n.Address.String(), "invalid IP"), n.ASN, n.Description, n.VRF)
		}
		for _, one := range r.Routes {
			fmt.Fprintf(&b, "route %s %s%s %q %s\n", one.Prefix, one.Interface, strings.TrimPrefix(one.NextHop.String(), "invalid IP"), one.Description, one.VRF)
		}
	}
	return b.String()
}

// TestReadParsesEachVendorSyntax checks the interfaces, BGP neighbours and static routes that Read
// extracts from a sample configuration in each supported syntax.
func TestReadParsesEachVendorSyntax(t *testing.T) {
	for _, tt := range []struct{ name, text, want, findings string }{
		{name: "Junos in braces", text: junosText, want: `router pe1 as 64500
xe-0/0/0.0 [10.0.0.1/31 2001:db8:0:1::/127] text "to p1" core
xe-0/0/1.100 [198.51.100.1/30 2001:db8:ffff::1/126] vrf "INET" text "CUST: University A; 100M"
xe-0/0/1.200 [198.51.100.5/30] down
lo0.0 [192.0.2.1/32]
neighbour 192.0.2.2 as 64500 "IBGP" 
neighbour 198.51.100.2 as 65010 "uni a CUSTOMERS" INET
route 2001:db8:a::/48 2001:db8:ffff::2 "" 
route 203.0.113.0/24 198.51.100.2 "" INET
route 203.0.113.0/24 198.51.100.6 "" INET
`},
		{name: "IOS XR", text: xrText, want: `router pe2 as 64500
MgmtEth0/RP0/CPU0/0 [192.0.2.130/26] vrf "MGMT"
Loopback0 [192.0.2.2/32]
HundredGigE0/0/0/0 [10.0.0.3/31] text "to p1" core
GigabitEthernet0/0/0/1.100 [198.51.100.9/30 198.51.100.13/30 2001:db8:ffff::9/126] text "University A, line 2"
TenGigE0/0/0/9 [198.51.100.17/30] down
neighbour 192.0.2.1 as 64500 "IBGP" 
neighbour 198.51.100.10 as 65010 "University A" 
neighbour 198.51.100.18 as 65536 "" INET
route 203.0.113.0/24 198.51.100.10 "University A" 
route 203.0.113.128/25 198.51.100.18 "" INET
`},
		{name: "EOS", text: eosText, want: `router pe3 as 64500
Ethernet1 [198.51.100.21/30 198.51.100.25/30] text "University A"
Vlan100 [203.0.113.1/24] vrf "INET"
neighbour 198.51.100.22 as 65010 "first CUSTOMERS" 
neighbour 203.0.113.9 as 65011 "" INET
route 203.0.113.0/24 198.51.100.22 "uni-a" 
route 203.0.113.0/25 Ethernet1198.51.100.26 "" INET
`},
		{name: "FRR", text: frrText, want: `router pe4 as 64500
eth1 [198.51.100.29/30 2001:db8:ffff::1d/126] text "University A"
eth2 [198.51.100.33/32] vrf "RED" peers [198.51.100.34]
eth3 [10.0.0.5/31] core
neighbour eth1 as 65011 "" 
neighbour 198.51.100.30 as 65010 "University A" 
route 203.0.113.0/24 198.51.100.30 "" 
route 203.0.113.0/25 198.51.100.34 "" RED
route 203.0.113.128/25 eth2 "" RED
`},
		{name: "SR OS, classic CLI", text: srosText, want: `router pe5 as 64500
to-p1 [10.0.0.7/31] core
system [192.0.2.5/32]
cust-a [198.51.100.37/30 198.51.100.41/30 2001:db8:ffff::25/126] text "line 1" service "Internet University A"
cust-b [198.51.100.45/30] vrf "200"
neighbour 198.51.100.38 as 65010 "University A customers" 
neighbour 198.51.100.46 as 65011 "all" 200
route 203.0.113.0/24 198.51.100.38 "" 
route 203.0.113.128/25 198.51.100.46 "" 200
`},
		{name: "SR OS, MD-CLI", text: srosMDText, want: `router pe6 as 64500
system [192.0.2.6/32]
to-p1 [10.0.0.9/31] core
cust-a [198.51.100.49/30 198.51.100.53/30 2001:db8:ffff::31/126] text "line 1" service "University A"
neighbour 198.51.100.50 as 65010 "University A customers" 
route 203.0.113.0/24 198.51.100.50 "uni-a" 
`},
		{name: "FRR with the addresses of the system", text: linuxText, want: `router pe7 as 64500
swp1 [198.51.100.57/30 2001:db8:ffff::39/126] text "University A"
swp2 [198.51.100.61/30] vrf "INET"
neighbour 198.51.100.58 as 65010 "" 
`},
		{name: "groups that are inherited", text: groupsText, want: `router pe8 as 0
xe-0/0/1.0 [198.51.100.65/31]
router pe9 as 0
cust-a [198.51.100.67/31]
`, findings: "[saved.txt:5: address of an unknown interface: set groups CUST interfaces <ge-*> unit 0 family inet address 198.51.100.69/30]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, findings, err := Read("saved.txt", tt.text)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, describe(got)); diff != "" {
				t.Errorf("Read() routers (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(tt.findings, fmt.Sprint(findings)); diff != "" && len(findings)+len(tt.findings) > 0 {
				t.Errorf("Read() findings (-want +got):\n%s", diff)
			}
		})
	}
}

// TestReadTreatsUnusualSpacesAsSpaces checks that each syntax gives the same routers and findings if
// its spaces are replaced by those that pasted text contains.
func TestReadTreatsUnusualSpacesAsSpaces(t *testing.T) {
	for name, text := range map[string]string{
		"Junos in braces": junosText,
		"Junos set":       "set interfaces xe-0/0/1 unit 0 family inet address 198.51.100.5/30\n",
		"IOS XR":          "interface TenGigE0/0/0/1\n ipv4 address 198.51.100.5 255.255.255.252\n!\nend\n",
		"SR OS classic":   "router Base\n    interface \"a\"\n        address 198.51.100.5/30\n    exit\nexit all\n",
		"SR OS MD-CLI":    "/configure router \"Base\" interface \"a\" ipv4 primary address 198.51.100.5 prefix-length 30\n",
	} {
		want, wantFindings, _ := Read("pe1", text)
		if !strings.Contains(describe(want), "/3") {
			t.Fatalf("%s: Read() = %s, want a link", name, describe(want))
		}
		for _, space := range []string{"\u00a0", "\u202f", "\u2007", "\u3000", " \u200b"} {
			got, findings, _ := Read("pe1", strings.ReplaceAll(text, " ", space))
			if describe(got) != describe(want) || len(findings) != len(wantFindings) {
				t.Errorf("%s with %+q: Read() = %s with findings %v, want %s", name, space, describe(got), findings, describe(want))
			}
		}
	}
}

// TestReadReportsMistypedAddresses checks that a line which looks like an interface address but
// cannot be read is reported.
func TestReadReportsMistypedAddresses(t *testing.T) {
	const junos = "set interfaces lo0 unit 0 family inet address 192.0.2.11/32\nset interfaces xe-0/0/1 unit 0 family inet "
	const eos = "interface Loopback0\n ip address 192.0.2.11/32\ninterface Ethernet1\n "
	for _, text := range []string{
		junos + "address 198,51,100,5/30",
		junos + "address 198.51.100.5 /30",
		junos + "address198.51.100.5/30",
		junos + "address\n198.51.100.5/30",
		junos + "address 198.51.100.5/3O",
		junos + "address 198.51.100.5\\30",
		junos + "addr3ss 198.51.100.5/30",
		junos + "address 2001:db8::1 /127",
		junos + "address2001:db8::1/127",
		eos + "ip address 198,51,100,5/30",
		eos + "ip address198.51.100.5/30",
		eos + "ip address 198. 51.100.5/30",
	} {
		if _, findings, err := Read("pe1", text+"\n"); len(findings) != 1 || err != nil {
			t.Errorf("Read(%q) has findings %v and error %v, want one finding", text, findings, err)
		}
	}
}
