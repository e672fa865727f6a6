package controller

import (
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// networkDocuments returns an inventory of n customers with 2.5 links each on average, and a
// proportional number of protected blocks, routers and policies.
func networkDocuments(n int) []inventory.Document {
	var docs []inventory.Document
	link := 0
	address := func(base uint32, i int) netip.Addr {
		v := base + uint32(i)
		return netip.AddrFrom4([4]byte{byte(v >> 24), byte(v >> 16), byte(v >> 8), byte(v)})
	}
	for i := range n {
		c := &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprintf("customer-%05d", i)), Name: fmt.Sprintf("Customer %d of the network", i),
			Official: []netip.Prefix{netip.PrefixFrom(address(20<<24, i<<8), 24), netip.PrefixFrom(netip.AddrFrom16([16]byte{0x2a, 0x01, 0x0d, 0xb8, byte(i >> 8), byte(i)}), 48)},
			Contacts: []string{fmt.Sprintf("noc@customer-%05d.example", i)},
		}
		for range 2 + i%2 {
			c.Links = append(c.Links, inventory.Link{
				Prefix: netip.PrefixFrom(address(100<<24|64<<16, 4*link), 30), PE: fmt.Sprintf("pe%d", link%50), Interface: fmt.Sprintf("xe-%d/%d/%d.%d", link%4, link%3, link%48, link%4000), State: inventory.LinkInUse,
			})
			link++
		}
		docs = append(docs, c)
	}
	for i := range n / 100 {
		docs = append(docs, &inventory.ProtectedBlock{Name: fmt.Sprintf("block-%d", i), Kind: inventory.BlockInfrastructure, Prefixes: []netip.Prefix{netip.PrefixFrom(address(172<<24|16<<16, i<<8), 24)}})
	}
	for i := range n / 400 {
		docs = append(docs, &inventory.Router{
			Name: fmt.Sprintf("edge-%d", i), Address: address(127<<24, 100+i), ASN: 65001, Group: fmt.Sprintf("group-%d", i%5), Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "bird", MaxPrefix: 100000,
		})
	}
	for i := range n / 40 {
		docs = append(docs, &inventory.Policy{Name: fmt.Sprintf("policy-%d", i), Priority: i, Customers: []inventory.CustomerID{inventory.CustomerID(fmt.Sprintf("customer-%05d", i))}, Action: attack.Action{Kind: attack.Discard}})
	}
	return docs
}
