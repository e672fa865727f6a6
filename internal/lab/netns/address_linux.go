package netns

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// Set applies the addresses, routes, NAT and mirrors to the current network namespace. It is
// idempotent.
func (a Addressing) Set() error {
	var errs []error
	up := map[string]bool{}
	for _, one := range a.Addresses {
		errs = append(errs, setAddress(one))
		up[one.Interface] = true
	}
	for _, m := range a.Mirrors {
		up[m.From], up[m.To] = true, true
	}
	for name := range up {
		errs = append(errs, setInterfaceUp(name))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, r := range a.Routes {
		errs = append(errs, setRoute(r))
	}
	errs = append(errs, replaceNftTables(a.NAT, a.Mirrors))
	return errors.Join(errs...)
}

// interfaceNamed returns the interface with the given name in the current network namespace.
func interfaceNamed(name string) (netlink.Link, error) {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return nil, fmt.Errorf("cannot find interface %q: %w", name, err)
	}
	return l, nil
}

func setInterfaceUp(name string) error {
	l, err := interfaceNamed(name)
	if err == nil {
		err = netlink.LinkSetUp(l)
	}
	if err != nil {
		return fmt.Errorf("cannot bring up %q: %w", name, err)
	}
	return nil
}

func setAddress(a Address) error {
	l, err := interfaceNamed(a.Interface)
	if err != nil {
		return err
	}
	n := &netlink.Addr{IPNet: ipNet(a.Prefix)}
	if a.Prefix.Addr().Is6() {
		n.Flags = unix.IFA_F_NODAD // skip duplicate address detection
	}
	if err := netlink.AddrReplace(l, n); err != nil {
		return fmt.Errorf("cannot give %q the address %s: %w", a.Interface, a.Prefix, err)
	}
	return nil
}

func setRoute(r Route) error {
	n := &netlink.Route{Dst: ipNet(r.Prefix), Family: netlink.FAMILY_V4}
	if r.Prefix.Addr().Is6() {
		n.Family = netlink.FAMILY_V6
	}
	if r.Gateway.IsValid() {
		n.Gw = r.Gateway.AsSlice()
	} else {
		lo, err := interfaceNamed("lo")
		if err != nil {
			return err
		}
		n.Type = unix.RTN_LOCAL
		n.Table = unix.RT_TABLE_LOCAL
		n.LinkIndex = lo.Attrs().Index
		if r.Prefix.Addr().Is4() {
			n.Scope = netlink.SCOPE_HOST
		}
	}
	if err := netlink.RouteReplace(n); err != nil {
		return fmt.Errorf("cannot set the route to %s: %w", r.Prefix, err)
	}
	return nil
}

// ipNet converts p to the type that package netlink requires.
func ipNet(p netip.Prefix) *net.IPNet { //nolint:forbidigo // netlink speaks of nothing else
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())} //nolint:forbidigo // as above
}

// nftTableName is the name of the lab's nftables tables. Tables with other names are not touched.
const nftTableName = "tidegate-lab"

// replaceNftTables replaces the lab's nftables tables for NAT and for mirroring. It leaves a table
// alone if the corresponding list is empty.
func replaceNftTables(nat []string, mirrors []Mirror) error {
	if len(nat)+len(mirrors) == 0 {
		return nil
	}
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("cannot connect to nftables: %w", err)
	}
	if len(nat) > 0 {
		addMasqueradeRules(c, nat)
	}
	if len(mirrors) > 0 {
		if err := addMirrorRules(c, mirrors); err != nil {
			return err
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot set up nftables (does the kernel have NAT and the netdev family?): %w", err)
	}
	return nil
}

// resetTable queues the commands that replace the lab's table of the given family with an empty
// one, and returns the new table.
func resetTable(c *nftables.Conn, family nftables.TableFamily) *nftables.Table {
	t := &nftables.Table{Family: family, Name: nftTableName}
	c.AddTable(t) // deleting a missing table would fail
	c.DelTable(t)
	return c.AddTable(t)
}

// addMasqueradeRules queues rules that masquerade packets with a private source address when they
// leave through one of the interfaces.
func addMasqueradeRules(c *nftables.Conn, interfaces []string) {
	t := resetTable(c, nftables.TableFamilyIPv4)
	chain := c.AddChain(&nftables.Chain{
		Name: "leaves", Table: t, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
	})
	for _, name := range interfaces {
		for _, private := range []string{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"} {
			p := netip.MustParsePrefix(private)
			mask := net.CIDRMask(p.Bits(), 32) //nolint:forbidigo // the four octets of a mask
			c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: paddedInterfaceName(name)},
				// The source address is at offset 12 of the IPv4 header (RFC 791 section 3.1).
				&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4},
				&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: mask, Xor: make([]byte, 4)},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: p.Addr().AsSlice()},
				&expr.Masq{},
			}})
		}
	}
}

// addMirrorRules queues rules that copy inbound packets to another interface. They use the ingress
// hook, the earliest in nftables, so that packets are copied even if they are dropped later.
func addMirrorRules(c *nftables.Conn, mirrors []Mirror) error {
	t := resetTable(c, nftables.TableFamilyNetdev)
	for _, m := range mirrors {
		to, err := interfaceNamed(m.To)
		if err != nil {
			return err
		}
		chain := c.AddChain(&nftables.Chain{
			Name: "arrives-" + m.From, Table: t, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookIngress,
			Priority: nftables.ChainPriorityRef(-500), Device: m.From,
		})
		c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: []expr.Any{
			&expr.Immediate{Register: 1, Data: binaryutil.NativeEndian.PutUint32(uint32(to.Attrs().Index))},
			&expr.Dup{RegDev: 1, IsRegDevSet: true},
		}})
	}
	return nil
}

// paddedInterfaceName returns an interface name zero-padded to 16 octets, the form in which the
// kernel compares it.
func paddedInterfaceName(name string) []byte {
	out := make([]byte, unix.IFNAMSIZ)
	copy(out, name)
	return out
}

// SetSysctl sets a kernel parameter, such as net.ipv4.ip_forward, in the current network namespace.
func SetSysctl(key, value string) error {
	if err := os.WriteFile(sysctlPath(key), []byte(value), 0o644); err != nil {
		return fmt.Errorf("cannot set %s to %q: %w", key, value, err)
	}
	return nil
}
