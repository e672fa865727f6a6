package enforcer

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
)

// CheckInterfaces returns an error if rules on one of the interfaces would match no packet.
func CheckInterfaces(names []string) error {
	for _, name := range names {
		link, err := netlink.LinkByName(name)
		if err != nil {
			return fmt.Errorf("interfaces: cannot find %q (%w); ip link lists the names", name, err)
		}
		if primary := link.Attrs().Name; primary != name {
			return fmt.Errorf("interfaces: %q is an alternative name, which nftables does not match; write %s", name, primary)
		}
		if link.Attrs().MasterIndex == 0 {
			continue
		}
		master, err := netlink.LinkByIndex(link.Attrs().MasterIndex)
		if err == nil && (master.Type() == "bridge" || master.Type() == "bond") {
			return fmt.Errorf("interfaces: %q is a member of a %s, which receives its packets instead; write %s", name, master.Type(), master.Attrs().Name)
		}
	}
	return nil
}

// inspectIngress determines how packets from the configured interfaces reach the rules. If it
// returns an error, the state is incomplete, but its field bypass is valid if it is set.
func inspectIngress(cfg *Config) (ingressState, error) {
	var in ingressState
	if len(cfg.Interfaces) == 0 {
		return in, nil
	}
	if err := CheckInterfaces(cfg.Interfaces); err != nil {
		in.bypass = err.Error()
	}
	list, err := netlink.LinkList()
	if err != nil {
		return in, fmt.Errorf("cannot list the interfaces: %w", err)
	}
	addresses, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return in, fmt.Errorf("cannot list the addresses: %w", err)
	}
	flowtables, err := listFlowtables()
	if err != nil {
		return in, fmt.Errorf("cannot list the flowtables: %w", err)
	}
	all := linkList(list)
	devices := all.withLowerDevices(cfg.Interfaces)
	bypass, doubt := all.checkStacking(cfg, addresses)
	in.bypass = cmp.Or(in.bypass, bypass, devices.checkFlowtables(flowtables))
	in.possibleBypass = doubt
	in.offload, err = all.offloadOf(devices)
	return in, err
}

// linkList is a list of network devices.
type linkList []netlink.Link

func (all linkList) filterByName(names []string) linkList {
	return slices.DeleteFunc(slices.Clone(all), func(l netlink.Link) bool { return !slices.Contains(names, l.Attrs().Name) })
}

// isStacked reports whether the device upper is a subinterface or tunnel on the device lower. A
// veth does not count, because the kernel reports its peer as its parent.
func isStacked(upper, lower netlink.Link) bool {
	return upper.Attrs().ParentIndex == lower.Attrs().Index && upper.Attrs().NetNsID < 0 && upper.Type() != "veth"
}

func isSubinterface(upper, lower netlink.Link) bool {
	return isStacked(upper, lower) && slices.Contains([]string{"vlan", "macvlan", "ipvlan"}, upper.Type())
}

// withLowerDevices returns the named devices and, recursively, the parents and member ports through
// which their packets arrive.
func (all linkList) withLowerDevices(names []string) linkList {
	found := all.filterByName(names)
	for i := 0; i < len(found); i++ {
		for _, l := range all {
			isLower := isStacked(found[i], l) || l.Attrs().MasterIndex == found[i].Attrs().Index
			if isLower && !slices.Contains(found, l) {
				found = append(found, l)
			}
		}
	}
	return found
}

// checkStacking detects packets that enter through a configured interface but reach nftables under
// another interface name, or not at all. The result bypass describes traffic that certainly
// bypasses the rules, and the result doubt describes traffic that may. If an interface has its own
// address, its subinterfaces count only as a doubt, because they may be unfiltered on purpose.
func (all linkList) checkStacking(cfg *Config, addresses []netlink.Addr) (bypass, doubt string) {
	const advice = "interfaces: rules do not act on %q, which is stacked on %q; add it to interfaces, or to unfiltered if that is intended"
	known := all.withLowerDevices(slices.Concat(cfg.Interfaces, cfg.Unfiltered))
	for _, parent := range all.filterByName(cfg.Interfaces) {
		name := parent.Attrs().Name
		routed := slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.LinkIndex == parent.Attrs().Index && a.IP.IsGlobalUnicast() })
		if !routed && parent.Type() == "bridge" {
			doubt = fmt.Sprintf("interfaces: the bridge %q has no address, and rules act only on routed packets", name)
		}
		for _, upper := range all {
			mayBePPPoE := upper.Attrs().EncapType == "ppp" // The kernel reports no parent for PPP.
			switch {
			case slices.Contains(known, upper):
			case upper.Attrs().Index == parent.Attrs().MasterIndex && upper.Type() != "vrf":
				// A VRF as the master is no bypass, because packets from its ports also traverse
				// prerouting under the port's name.
				bypass = fmt.Sprintf(advice, upper.Attrs().Name, name)
			case !routed && (isStacked(upper, parent) || mayBePPPoE):
				bypass = fmt.Sprintf(advice, upper.Attrs().Name, name)
			case isSubinterface(upper, parent):
				doubt = fmt.Sprintf(advice, upper.Attrs().Name, name)
			}
		}
	}
	return bypass, doubt
}

// checkFlowtables returns a message if a flowtable includes one of the devices, or "" otherwise.
// Connections in a flowtable skip the prerouting hook (see the kernel's nf_flowtable.rst).
func (all linkList) checkFlowtables(flowtables []*nftables.Flowtable) string {
	for _, f := range flowtables {
		if devices := all.filterByName(f.Devices); len(devices) > 0 {
			return fmt.Sprintf("connections in the flowtable %q of table %q bypass the rules; remove %q from its devices",
				f.Name, f.Table.Name, devices[0].Attrs().Name)
		}
	}
	return ""
}

func listFlowtables() ([]*nftables.Flowtable, error) {
	c, err := connectNftables()
	if err != nil {
		return nil, err
	}
	tables, err := c.ListTables()
	if err != nil {
		return nil, err
	}
	var all []*nftables.Flowtable
	for _, table := range tables {
		some, err := c.ListFlowtables(table)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}
