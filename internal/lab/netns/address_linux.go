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

// Set gives the network of this process what a says. It may be repeated.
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
		errs = append(errs, setUp(name))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, r := range a.Routes {
		errs = append(errs, setRoute(r))
	}
	errs = append(errs, setFilter(a.NAT, a.Mirrors))
	return errors.Join(errs...)
}

// interfaceNamed finds an interface of this network.
func interfaceNamed(name string) (netlink.Link, error) {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return nil, fmt.Errorf("cannot find interface %q: %w", name, err)
	}
	return l, nil
}

func setUp(name string) error {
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
		n.Flags = unix.IFA_F_NODAD // usable at once: nobody else has it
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

// ipNet is p as the kernel's interface wants it.
func ipNet(p netip.Prefix) *net.IPNet { //nolint:forbidigo // netlink speaks of nothing else
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())} //nolint:forbidigo // as above
}

// filterName is that of our nftables; whoever else has some is left alone.
const filterName = "tidegate-lab"

// setFilter replaces our own tables.
func setFilter(nat []string, mirrors []Mirror) error {
	if len(nat)+len(mirrors) == 0 {
		return nil
	}
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("cannot speak with nftables: %w", err)
	}
	if len(nat) > 0 {
		translate(c, nat)
	}
	if len(mirrors) > 0 {
		if err := mirror(c, mirrors); err != nil {
			return err
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot set up nftables (does the kernel have NAT and the netdev family?): %w", err)
	}
	return nil
}

// fresh is an empty table of ours.
func fresh(c *nftables.Conn, family nftables.TableFamily) *nftables.Table {
	t := &nftables.Table{Family: family, Name: filterName}
	c.AddTable(t) // so that there is one to delete
	c.DelTable(t)
	return c.AddTable(t)
}

// translate makes an interface the source of what leaves it from private addresses.
func translate(c *nftables.Conn, interfaces []string) {
	t := fresh(c, nftables.TableFamilyIPv4)
	chain := c.AddChain(&nftables.Chain{
		Name: "leaves", Table: t, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
	})
	for _, name := range interfaces {
		for _, private := range []string{"10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"} {
			p := netip.MustParsePrefix(private)
			mask := net.CIDRMask(p.Bits(), 32) //nolint:forbidigo // the four octets of a mask
			c.AddRule(&nftables.Rule{Table: t, Chain: chain, Exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: interfaceName(name)},
				&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: 12, Len: 4}, // source, RFC 791 section 3.1
				&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: mask, Xor: make([]byte, 4)},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: p.Addr().AsSlice()},
				&expr.Masq{},
			}})
		}
	}
}

// mirror copies at the first place where nftables sees a packet: what is discarded later has been copied.
func mirror(c *nftables.Conn, mirrors []Mirror) error {
	t := fresh(c, nftables.TableFamilyNetdev)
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

// interfaceName is a name as the kernel compares it: 16 octets, the rest zero.
func interfaceName(name string) []byte {
	out := make([]byte, unix.IFNAMSIZ)
	copy(out, name)
	return out
}

// SetSysctl writes a setting of the network, such as net.ipv4.ip_forward.
func SetSysctl(key, value string) error {
	if err := os.WriteFile(sysctlPath(key), []byte(value), 0o644); err != nil {
		return fmt.Errorf("cannot set %s to %q: %w", key, value, err)
	}
	return nil
}
