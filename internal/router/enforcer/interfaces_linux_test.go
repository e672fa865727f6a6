package enforcer

import (
	"testing"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
)

// TestBypassViaStackedInterfacesIsDetected checks that checkStacking and checkFlowtables detect
// traffic that bypasses the filter. Minimal kernels have no bonds, VLANs or flowtables, so the test
// builds the netlink descriptions by hand.
func TestBypassViaStackedInterfacesIsDetected(t *testing.T) {
	link := func(index int, name, kind string, parent, master int) netlink.Link {
		attrs := netlink.LinkAttrs{Index: index, Name: name, ParentIndex: parent, MasterIndex: master, NetNsID: -1}
		return &netlink.GenericLink{LinkAttrs: attrs, LinkType: kind}
	}
	// The port eth0 is a member of bond0, which carries vlan1 and vlan2. The bridge br0 contains
	// vlan2, and eth1 stands alone.
	all := linkList{
		link(1, "eth0", "device", 0, 2), link(2, "bond0", "bond", 0, 0), link(3, "vlan1", "vlan", 2, 0),
		link(4, "vlan2", "vlan", 2, 5), link(5, "br0", "bridge", 0, 0), link(6, "eth1", "device", 0, 0),
	}
	address, err := netlink.ParseAddr("192.0.2.1/24")
	if err != nil {
		t.Fatal(err)
	}
	// The field addressed is the index of the link that has an IP address. The fields bypass and
	// doubt say whether a certain or a possible bypass must be reported.
	for name, tt := range map[string]struct {
		cfg           Config
		addressed     int
		bypass, doubt bool
	}{
		"a VLAN":                   {cfg: Config{Interfaces: []string{"vlan1"}}},
		"a port":                   {cfg: Config{Interfaces: []string{"eth0"}}, bypass: true},
		"a trunk":                  {cfg: Config{Interfaces: []string{"bond0"}}, bypass: true},
		"a parent with an address": {cfg: Config{Interfaces: []string{"bond0"}}, addressed: 2, doubt: true},
		"all accounted for":        {cfg: Config{Interfaces: []string{"bond0", "br0"}, Unfiltered: []string{"vlan1"}}, addressed: 5},
		"a transparent bridge":     {cfg: Config{Interfaces: []string{"br0"}}, doubt: true},
	} {
		address.LinkIndex = tt.addressed
		bypass, doubt := all.checkStacking(&tt.cfg, []netlink.Addr{*address})
		if (bypass != "") != tt.bypass || (doubt != "") != tt.doubt {
			t.Errorf("%s: checkStacking() = %q, %q; want certain bypass %t, possible bypass %t", name, bypass, doubt, tt.bypass, tt.doubt)
		}
	}
	// If br0 is filtered, a flowtable bypasses the filter on br0 and on the devices below it.
	for device, want := range map[string]bool{"br0": true, "eth0": true, "vlan1": false, "eth1": false} {
		flowtable := &nftables.Flowtable{Name: "fast", Table: &nftables.Table{Name: "filter"}, Devices: []string{device}}
		if got := all.withLowerDevices([]string{"br0"}).checkFlowtables([]*nftables.Flowtable{flowtable}); (got != "") != want {
			t.Errorf("checkFlowtables(flowtable on %s) = %q, want a message: %t", device, got, want)
		}
	}
}
