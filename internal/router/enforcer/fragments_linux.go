package enforcer

import (
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"go4.org/netipx"
	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// With connection tracking, the kernel reassembles all fragments in one pool of 4 MiB. If a rule drops a part of a datagram, the rest
// waits there for up to a minute, and a full pool rejects everybody's fragments (inet_frag_find). So each dropped fragment records
// its destination and protocol in a set, and the surviving fragments with that key are kept out of the pool (see fillBypassChain).
// All others are left alone, because a stateful firewall and NAT need them reassembled.

const (
	// discardChain is where rules send the packets that they drop.
	discardChain = "discard"
	// survivorsChain is the base chain that sees what the rules have let pass.
	survivorsChain = "survivors"

	// cutTimeout is how long fragments bypass reassembly after the last one was dropped.
	cutTimeout = 10 * time.Second
	// maxCutKeys bounds the sets of hosts and of networks. Each new key may strand one datagram: at most 384 a minute in both, or about
	// a quarter of the pool. When carpet bombing has filled the first, networks are recorded, and after the second only the protocol.
	maxCutKeys = 32
	// ipProtocols is the number of IP protocols.
	ipProtocols = 256
)

// fragmentFields are the expressions for the fragments of one family.
type fragmentFields struct {
	name        string
	addressType nftables.SetDatatype
	isFragment  []expr.Any
	isWhole     []expr.Any
	protocol    expr.Any // loads it into register 1
	destination expr.Any // loads it behind the protocol
	network     expr.Any // masks the destination
}

func fragmentFieldsOf(family flowspec.Family) fragmentFields {
	f := fragmentFields{name: "ipv4", addressType: nftables.TypeIPAddr}
	nfproto := byte(unix.NFPROTO_IPV4)
	position := &Condition{Field: Network, Offset: 6, Length: 2, Mask: number(moreFragments|offsetMask, 2)}
	protocol := &Condition{Field: Network, Offset: 9, Length: 1}
	destination := uint32(16)
	mask := netip.MustParseAddr("255.255.255.0") // a site usually has a /24 and a /48
	if family == flowspec.IPv6 {
		f = fragmentFields{name: "ipv6", addressType: nftables.TypeIP6Addr}
		nfproto = unix.NFPROTO_IPV6
		position = &Condition{Field: NoFragment, Length: 1} // loads 1 if there is a fragment header
		protocol = &Condition{Field: FragmentBox, Length: 1}
		destination = 24
		mask = netip.MustParseAddr("ffff:ffff:ffff::")
	}
	positionIs := func(op expr.CmpOp) []expr.Any {
		return slices.Concat(
			load(&Condition{Field: IPVersion}), []expr.Any{&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{nfproto}}},
			load(position), masked(position.Mask), []expr.Any{&expr.Cmp{Op: op, Register: 1, Data: make([]byte, position.Length)}},
		)
	}
	f.isFragment = positionIs(expr.CmpOpNeq)
	f.isWhole = positionIs(expr.CmpOpEq)
	f.protocol = load(protocol)[0]
	const second = unix.NFT_REG32_01
	length := f.addressType.Bytes
	f.destination = &expr.Payload{DestRegister: second, Base: expr.PayloadBaseNetworkHeader, Offset: destination, Len: length}
	f.network = &expr.Bitwise{SourceRegister: second, DestRegister: second, Len: length, Mask: mask.AsSlice(), Xor: make([]byte, length)}
	return f
}

// addFragmentChains adds the chains and sets to a new table, whose victimsChain exists already.
func (t *Table) addFragmentChains(w *writer) error {
	const fragmentsChain = "fragments"
	for _, name := range []string{discardChain, survivorsChain, fragmentsChain, bypassChain} {
		w.addChain(name)
	}
	t.addGuards(w, fragmentsChain)
	drop := verdict(expr.VerdictDrop, "")
	for _, family := range both() {
		f := fragmentFieldsOf(family)
		w.addRule(discardChain, f.isWhole, drop) // a short cut for most packets
		w.addRule(survivorsChain, f.isFragment, verdict(expr.VerdictGoto, fragmentsChain))
		withAddress := nftables.MustConcatSetType(nftables.TypeInetProto, f.addressType)
		for _, scope := range []struct {
			set *nftables.Set
			key []expr.Any
		}{
			{t.cutSet("cut_hosts_"+f.name, withAddress, maxCutKeys), []expr.Any{f.protocol, f.destination}},
			{t.cutSet("cut_networks_"+f.name, withAddress, maxCutKeys), []expr.Any{f.protocol, f.destination, f.network}},
			{t.cutSet("cut_protocols_"+f.name, nftables.TypeInetProto, ipProtocols), []expr.Any{f.protocol}},
		} {
			if err := w.AddSet(scope.set, nil); err != nil {
				return err
			}
			w.addRule(discardChain, f.isFragment, scope.key, updateSet(scope.set), drop) // a full set ends this rule before its verdict
			w.addRule(fragmentsChain, f.isFragment, scope.key, inSet(scope.set), verdict(expr.VerdictGoto, victimsChain))
		}
	}
	w.addRule(discardChain, drop)
	ruleset, err := t.readRuleset()
	t.firewall = readFirewall(ruleset)
	t.fillBypassChain(w)
	return err
}

// fillBypassChain decides how surviving fragments avoid reassembly. Untracked packets would slip past a rule such as "ct state new drop",
// so they are forwarded only where no firewall sees them, or where the operator has allowed it.
func (t *Table) fillBypassChain(w *writer) {
	drop := verdict(expr.VerdictDrop, "")
	untrack := append([]expr.Any{&expr.Notrack{}}, verdict(expr.VerdictAccept, "")...)
	// Fragments for the router's own addresses would be reassembled on delivery, in the same pool.
	isLocal := []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: native(number(unix.RTN_LOCAL, 4))},
	}
	w.addRule(bypassChain, isLocal, drop)
	for _, prefix := range t.untracked {
		w.addRule(bypassChain, destinationIn(prefix), untrack)
	}
	if !t.firewall.filters() {
		w.addRule(bypassChain, untrack)
	} else if t.firewall.tracks {
		w.addRule(bypassChain, drop)
	}
}

// followFirewall rewrites the bypassChain if the firewall has changed. The table must have been verified.
func (t *Table) followFirewall() error {
	current := readFirewall(t.verified.ruleset)
	if current == t.firewall {
		return nil
	}
	t.firewall = current
	return t.rewrite(bypassChain, func(w *writer) error {
		t.fillBypassChain(w)
		return nil
	})
}

func destinationIn(p netip.Prefix) []expr.Any {
	family := flowspec.IPv4
	if p.Addr().Is6() {
		family = flowspec.IPv6
	}
	f := fragmentFieldsOf(family)
	inRange := &expr.Range{Op: expr.CmpOpEq, Register: unix.NFT_REG32_01, FromData: p.Addr().AsSlice(), ToData: netipx.PrefixLastIP(p).AsSlice()}
	return slices.Concat(f.isFragment, []expr.Any{f.destination, inRange})
}

func (t *Table) cutSet(name string, key nftables.SetDatatype, size uint32) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: name, KeyType: key, Dynamic: true, HasTimeout: true, Timeout: cutTimeout, Size: size}
}

func updateSet(s *nftables.Set) []expr.Any {
	return []expr.Any{&expr.Dynset{Operation: unix.NFT_DYNSET_OP_UPDATE, SrcRegKey: 1, SetName: s.Name, SetID: s.ID}}
}

func inSet(s *nftables.Set) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: 1, SetName: s.Name, SetID: s.ID}}
}
