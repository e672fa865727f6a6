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

// With connection tracking, the kernel reassembles all fragments in one pool of 4 MiB. If a rule
// drops part of a datagram, the remaining fragments wait in the pool for up to a minute, and a full
// pool rejects the fragments of all destinations (inet_frag_find).
//
// Each dropped fragment therefore records its destination and protocol in a set, and surviving
// fragments with that key bypass the pool (see fillBypassChain). Other fragments are unaffected,
// because a stateful firewall and NAT need them to be reassembled.

const (
	// discardChain is the chain to which rules send the packets that they drop.
	discardChain = "discard"
	// survivorsChain is the base chain that processes the packets that no rule has dropped.
	survivorsChain = "survivors"

	// bypassTimeout is how long fragments bypass reassembly after a rule last dropped a fragment
	// with the same destination and protocol.
	bypassTimeout = 10 * time.Second
	// maxBypassKeys limits the size of the two nftables sets that record the hosts and the networks
	// whose fragments were dropped. Each new element may leave one incomplete datagram in the
	// reassembly pool: at most 384 per minute for both sets, or about a quarter of the pool. When
	// an attack on many addresses (carpet bombing) fills the host set, networks are recorded
	// instead. When the network set is full too, only the protocol is recorded.
	maxBypassKeys = 32
	// ipProtocols is the number of IP protocols.
	ipProtocols = 256
)

// fragmentFields holds the nftables expressions that recognise the fragments of one address family
// and load their set keys.
type fragmentFields struct {
	name        string
	addressType nftables.SetDatatype
	isFragment  []expr.Any
	isWhole     []expr.Any
	protocol    expr.Any // loads the protocol into register 1
	destination expr.Any // loads the address into the register after the protocol
	network     expr.Any // masks the address to its network
}

func fragmentFieldsOf(family flowspec.Family) fragmentFields {
	f := fragmentFields{name: "ipv4", addressType: nftables.TypeIPAddr}
	nfproto := byte(unix.NFPROTO_IPV4)
	position := &Condition{Field: Network, Offset: 6, Length: 2, Mask: bigEndianBytes(moreFragments|offsetMask, 2)}
	protocol := &Condition{Field: Network, Offset: 9, Length: 1}
	destination := uint32(16)
	mask := netip.MustParseAddr("255.255.255.0") // a site usually has a /24 and a /48
	if family == flowspec.IPv6 {
		f = fragmentFields{name: "ipv6", addressType: nftables.TypeIP6Addr}
		nfproto = unix.NFPROTO_IPV6
		position = &Condition{Field: NoFragment, Length: 1} // loads 1 if there is a fragment header
		protocol = &Condition{Field: FragmentHeader, Length: 1}
		destination = 24
		mask = netip.MustParseAddr("ffff:ffff:ffff::")
	}
	positionIs := func(op expr.CmpOp) []expr.Any {
		return slices.Concat(
			loadExprs(&Condition{Field: IPVersion}), []expr.Any{&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{nfproto}}},
			loadExprs(position), maskExprs(position.Mask), []expr.Any{&expr.Cmp{Op: op, Register: 1, Data: make([]byte, position.Length)}},
		)
	}
	f.isFragment = positionIs(expr.CmpOpNeq)
	f.isWhole = positionIs(expr.CmpOpEq)
	f.protocol = loadExprs(protocol)[0]
	const second = unix.NFT_REG32_01
	length := f.addressType.Bytes
	f.destination = &expr.Payload{DestRegister: second, Base: expr.PayloadBaseNetworkHeader, Offset: destination, Len: length}
	f.network = &expr.Bitwise{SourceRegister: second, DestRegister: second, Len: length, Mask: mask.AsSlice(), Xor: make([]byte, length)}
	return f
}

// addFragmentChains adds to a new table the chains and sets that keep fragments out of reassembly
// when a rule has dropped part of their datagram. The chain named by victimsChain must already
// exist.
func (t *Table) addFragmentChains(w *batchWriter) error {
	const fragmentsChain = "fragments"
	for _, name := range []string{discardChain, survivorsChain, fragmentsChain, bypassChain} {
		w.addChain(name)
	}
	t.addEarlyAcceptRules(w, fragmentsChain)
	drop := verdictExprs(expr.VerdictDrop, "")
	for _, family := range ipFamilies() {
		f := fragmentFieldsOf(family)
		w.addRule(discardChain, f.isWhole, drop) // fast path for unfragmented packets
		w.addRule(survivorsChain, f.isFragment, verdictExprs(expr.VerdictGoto, fragmentsChain))
		withAddress := nftables.MustConcatSetType(nftables.TypeInetProto, f.addressType)
		for _, scope := range []struct {
			set *nftables.Set
			key []expr.Any
		}{
			{t.newBypassSet("cut_hosts_"+f.name, withAddress, maxBypassKeys), []expr.Any{f.protocol, f.destination}},
			{t.newBypassSet("cut_networks_"+f.name, withAddress, maxBypassKeys), []expr.Any{f.protocol, f.destination, f.network}},
			{t.newBypassSet("cut_protocols_"+f.name, nftables.TypeInetProto, ipProtocols), []expr.Any{f.protocol}},
		} {
			if err := w.AddSet(scope.set, nil); err != nil {
				return err
			}
			// If the set is full, the update fails and the rule ends before its drop, so the packet
			// reaches the rule for the next, wider set.
			w.addRule(discardChain, f.isFragment, scope.key, updateSetExprs(scope.set), drop)
			w.addRule(fragmentsChain, f.isFragment, scope.key, setLookupExprs(scope.set), verdictExprs(expr.VerdictGoto, victimsChain))
		}
	}
	w.addRule(discardChain, drop)
	ruleset, err := t.inspectOtherTables()
	t.firewall = currentFirewall(ruleset)
	t.fillBypassChain(w)
	return err
}

// fillBypassChain writes the rules that keep fragments out of reassembly when a rule may have
// dropped other fragments of their datagram. Untracked packets would evade a firewall rule such as
// "ct state new drop", so the fragments are forwarded untracked only if there is no firewall or the
// operator has allowed it. Otherwise they are dropped if the kernel tracks connections.
func (t *Table) fillBypassChain(w *batchWriter) {
	drop := verdictExprs(expr.VerdictDrop, "")
	untrack := append([]expr.Any{&expr.Notrack{}}, verdictExprs(expr.VerdictAccept, "")...)
	// Fragments for the router's own addresses would be reassembled on delivery, in the same pool.
	isLocal := []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: toNativeEndian(bigEndianBytes(unix.RTN_LOCAL, 4))},
	}
	w.addRule(bypassChain, isLocal, drop)
	for _, prefix := range t.untracked {
		w.addRule(bypassChain, matchFragmentsTo(prefix), untrack)
	}
	if !t.firewall.filtersForwarded() {
		w.addRule(bypassChain, untrack)
	} else if t.firewall.conntrack {
		w.addRule(bypassChain, drop)
	}
}

// syncBypassChain rewrites the chain named by bypassChain if the host's firewall has changed. The
// caller must call Table.verify first.
func (t *Table) syncBypassChain() error {
	current := currentFirewall(t.verified.otherTables)
	if current == t.firewall {
		return nil
	}
	t.firewall = current
	return t.rewriteChain(bypassChain, func(w *batchWriter) error {
		t.fillBypassChain(w)
		return nil
	})
}

// matchFragmentsTo returns the expressions that match fragments with a destination in p.
func matchFragmentsTo(p netip.Prefix) []expr.Any {
	family := flowspec.IPv4
	if p.Addr().Is6() {
		family = flowspec.IPv6
	}
	f := fragmentFieldsOf(family)
	inRange := &expr.Range{Op: expr.CmpOpEq, Register: unix.NFT_REG32_01, FromData: p.Addr().AsSlice(), ToData: netipx.PrefixLastIP(p).AsSlice()}
	return slices.Concat(f.isFragment, []expr.Any{f.destination, inRange})
}

// newBypassSet returns the definition of an nftables set in which the kernel records the keys, such
// as protocol and destination, of dropped fragments. The elements expire after bypassTimeout.
func (t *Table) newBypassSet(name string, key nftables.SetDatatype, size uint32) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: name, KeyType: key, Dynamic: true, HasTimeout: true, Timeout: bypassTimeout, Size: size}
}

func updateSetExprs(s *nftables.Set) []expr.Any {
	return []expr.Any{&expr.Dynset{Operation: unix.NFT_DYNSET_OP_UPDATE, SrcRegKey: 1, SetName: s.Name, SetID: s.ID}}
}

func setLookupExprs(s *nftables.Set) []expr.Any {
	return []expr.Any{&expr.Lookup{SourceRegister: 1, SetName: s.Name, SetID: s.ID}}
}
