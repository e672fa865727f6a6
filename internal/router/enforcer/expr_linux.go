package enforcer

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// ruleExprs translates l into nftables expressions. The expressions use register 1.
func (w *batchWriter) ruleExprs(l *NftRule) ([]expr.Any, error) {
	var out []expr.Any
	for i := range l.Tests {
		e, err := w.conditionExprs(&l.Tests[i])
		if err != nil {
			return nil, err
		}
		out = append(out, e...)
	}
	switch {
	case l.Map != nil:
		return w.appendDestinationLookup(out, l)
	case l.Cases != nil:
		return w.appendValueLookup(out, l)
	}
	for _, s := range l.Steps {
		out = append(out, statementExprs(s)...)
	}
	return out, nil
}

// conditionExprs returns the expressions that load the field of t and compare it.
func (w *batchWriter) conditionExprs(t *Condition) ([]expr.Any, error) {
	op, equal := expr.CmpOpEq, t.Equal
	if t.Not {
		op = expr.CmpOpNeq
	}
	out, mask := loadExprs(t), t.Mask
	switch t.Field {
	case NoFragment:
		return append(out, &expr.Cmp{Op: op, Register: 1, Data: []byte{0}}), nil
	case FirstFragment:
		// The load is the real test. The comparison always succeeds, and is there because nft lists
		// only loads that are compared.
		return append(out, &expr.Range{Op: expr.CmpOpEq, Register: 1, FromData: []byte{0, 0, 0}, ToData: []byte{0xff, 0xff, 0xff}}), nil
	case IPVersion:
		equal = []byte{unix.NFPROTO_IPV4}
		if t.Equal[0] == 6 {
			equal = []byte{unix.NFPROTO_IPV6}
		}
	case PacketMark: // The mark is in host byte order.
		mask, equal = toNativeEndian(mask), toNativeEndian(equal)
	case Network, Transport, Protocol, FragmentHeader:
	}
	out = append(out, maskExprs(mask)...)
	switch {
	case equal != nil:
		return append(out, &expr.Cmp{Op: op, Register: 1, Data: equal}), nil
	case len(t.In) == 1:
		return append(out, &expr.Range{Op: op, Register: 1, FromData: bigEndianBytes(t.In[0].Lo, t.Length), ToData: bigEndianBytes(t.In[0].Hi, t.Length)}), nil
	}
	lookup, err := w.addRangeSet(t.In, t.Length)
	if err != nil {
		return nil, err
	}
	lookup.Invert = t.Not
	return append(out, lookup), nil
}

// maskExprs returns the expression that ANDs register 1 with mask, or nil if mask is nil.
func maskExprs(mask []byte) []expr.Any {
	if mask == nil {
		return nil
	}
	return []expr.Any{&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: uint32(len(mask)), Mask: mask, Xor: make([]byte, len(mask))}}
}

// loadExprs returns the expression that loads the field of t into register 1.
func loadExprs(t *Condition) []expr.Any {
	payload := func(base expr.PayloadBase) []expr.Any {
		return []expr.Any{&expr.Payload{DestRegister: 1, Base: base, Offset: uint32(t.Offset), Len: uint32(t.Length)}}
	}
	switch t.Field {
	case Network:
		return payload(expr.PayloadBaseNetworkHeader)
	case Transport:
		return payload(expr.PayloadBaseTransportHeader)
	case Protocol:
		return []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}}
	case IPVersion:
		return []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}}
	case PacketMark:
		return []expr.Any{&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}}
	case FirstFragment:
		// Loading three octets forces the kernel's slow path, which checks the fragment offset.
		return []expr.Any{&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Len: 3}}
	case FragmentHeader:
		return []expr.Any{&expr.Exthdr{DestRegister: 1, Type: unix.IPPROTO_FRAGMENT, Offset: uint32(t.Offset), Len: uint32(t.Length), Op: expr.ExthdrOpIpv6}}
	case NoFragment:
		return []expr.Any{&expr.Exthdr{DestRegister: 1, Type: unix.IPPROTO_FRAGMENT, Len: 1, Flags: unix.NFT_EXTHDR_F_PRESENT, Op: expr.ExthdrOpIpv6}}
	}
	return nil
}

// toNativeEndian converts a four-octet big-endian number to host byte order.
func toNativeEndian(b []byte) []byte {
	return binary.NativeEndian.AppendUint32(nil, binary.BigEndian.Uint32(b))
}

// integerSetType returns the set key type for integers of length octets. With any other type, nft
// lists symbolic names that it cannot parse again.
func integerSetType(length uint8) nftables.SetDatatype {
	kind := nftables.TypeInteger
	kind.Bytes = uint32(length)
	return kind
}

// addRangeSet adds an anonymous set of ranges and returns the expression that looks up register 1
// in it.
func (w *batchWriter) addRangeSet(ranges []flowspec.Range, length uint8) (*expr.Lookup, error) {
	interval := slices.ContainsFunc(ranges, isRange)
	var elements []nftables.SetElement
	for _, r := range ranges {
		elements = append(elements, rangeElements(r, length, interval, nil)...)
	}
	return w.addAnonymousSet(integerSetType(length), elements, interval)
}

func isRange(r flowspec.Range) bool { return r.Lo != r.Hi }

// rangeElements returns the nftables set elements for the range r. The first element holds the
// range's first value and the given verdict, which may be nil. In an interval set, a second element
// marks the end of the range.
func rangeElements(r flowspec.Range, length uint8, interval bool, to *expr.Verdict) []nftables.SetElement {
	out := []nftables.SetElement{{Key: bigEndianBytes(r.Lo, length), VerdictData: to}}
	if interval && r.Hi < 1<<(8*length)-1 {
		out = append(out, nftables.SetElement{Key: bigEndianBytes(r.Hi+1, length), IntervalEnd: true})
	}
	return out
}

// appendValueLookup appends expressions that read the packet field that l.By describes, look up its
// value in l.Cases, and jump to the chain of the matching case.
func (w *batchWriter) appendValueLookup(out []expr.Any, l *NftRule) ([]expr.Any, error) {
	interval := slices.ContainsFunc(l.Cases, func(c Case) bool { return isRange(c.Values) })
	var elements []nftables.SetElement
	for _, c := range l.Cases {
		elements = append(elements, rangeElements(c.Values, l.By.Length, interval, &expr.Verdict{Kind: expr.VerdictJump, Chain: c.Chain})...)
	}
	lookup, err := w.addVerdictMap(integerSetType(l.By.Length), elements, interval)
	if err != nil {
		return nil, err
	}
	return append(append(append(out, loadExprs(l.By)...), maskExprs(l.By.Mask)...), lookup), nil
}

// appendDestinationLookup appends expressions that look up the packet's destination address in
// l.Map and continue in the chain found there.
func (w *batchWriter) appendDestinationLookup(out []expr.Any, l *NftRule) ([]expr.Any, error) {
	kind := nftables.TypeIPAddr
	at := uint32(16)
	verdictKind := expr.VerdictGoto
	if l.Map[0].First.Is6() {
		kind, at = nftables.TypeIP6Addr, 24
	}
	if l.Back {
		verdictKind = expr.VerdictJump
	}
	interval := slices.ContainsFunc(l.Map, func(w DestinationRange) bool { return w.First != w.Last })
	var elements []nftables.SetElement
	for _, target := range l.Map {
		elements = append(elements, nftables.SetElement{Key: target.First.AsSlice(), VerdictData: &expr.Verdict{Kind: verdictKind, Chain: target.Chain}})
		if end := target.Last.Next(); interval && end.IsValid() {
			elements = append(elements, nftables.SetElement{Key: end.AsSlice(), IntervalEnd: true})
		}
	}
	lookup, err := w.addVerdictMap(kind, elements, interval)
	if err != nil {
		return nil, err
	}
	return append(out, &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: kind.Bytes}, lookup), nil
}

// addVerdictMap adds an anonymous verdict map and returns the expression that looks up register 1
// in it.
func (w *batchWriter) addVerdictMap(key nftables.SetDatatype, elements []nftables.SetElement, interval bool) (*expr.Lookup, error) {
	lookup, err := w.fillSet(&nftables.Set{
		Table: w.table, Anonymous: true, Constant: true, Interval: interval, IsMap: true, KeyType: key, DataType: nftables.TypeVerdict,
	}, elements)
	if err != nil {
		return nil, err
	}
	lookup.IsDestRegSet = true // register 0 is the verdict
	return lookup, nil
}

// The sample action copies the first sampleOctets of a packet to the NFLOG group SampleGroup, at
// most sampleRate times per second for each nftables rule.
const (
	SampleGroup   = 133 // read with tcpdump -i nflog:133
	sampleRate    = 100
	sampleOctets  = 128
	headerOctets  = 2 // leading IP header octets, which hold the DSCP
	checksumIPv4  = 10
	objectCounter = int(nftables.ObjTypeCounter)
	objectLimit   = int(nftables.ObjTypeLimit)
)

// statementExprs translates s into nftables expressions.
func statementExprs(s Statement) []expr.Any {
	switch s.Do {
	case Count:
		return []expr.Any{&expr.Objref{Type: objectCounter, Name: s.Name}}
	case OverLimit:
		return []expr.Any{&expr.Objref{Type: objectLimit, Name: s.Name}}
	case Log:
		return []expr.Any{
			&expr.Limit{Type: expr.LimitTypePkts, Rate: sampleRate, Burst: sampleRate, Unit: expr.LimitTimeSecond},
			&expr.Log{Key: 1<<unix.NFTA_LOG_GROUP | 1<<unix.NFTA_LOG_SNAPLEN, Group: SampleGroup, Snaplen: sampleOctets},
		}
	case SetDSCP:
		return rewriteHeaderExprs([]byte{0xff, 0x03}, bigEndianBytes(uint64(s.Value)<<2, headerOctets), true)
	case SetDSCP6:
		return rewriteHeaderExprs([]byte{0xf0, 0x3f}, bigEndianBytes(uint64(s.Value)<<6, headerOctets), false)
	case SetMark, ClearMark:
		set := toNativeEndian(bigEndianBytes(uint64(s.Value), 4))
		keep := toNativeEndian(bigEndianBytes(uint64(^s.Value), 4))
		if s.Do == ClearMark {
			set = make([]byte, 4)
		}
		return []expr.Any{
			&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
			&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: keep, Xor: set},
			&expr.Meta{Key: expr.MetaKeyMARK, Register: 1, SourceRegister: true},
		}
	case Drop:
		return verdictExprs(expr.VerdictGoto, discardChain)
	case Accept:
		return verdictExprs(expr.VerdictAccept, "")
	case GoTo:
		return verdictExprs(expr.VerdictGoto, s.Name)
	case ReturnToBase:
		return verdictExprs(expr.VerdictReturn, "")
	}
	return nil
}

func verdictExprs(kind expr.VerdictKind, chain string) []expr.Any {
	return []expr.Any{&expr.Verdict{Kind: kind, Chain: chain}}
}

// rewriteHeaderExprs returns the expressions that rewrite the first two octets of the IP header.
// They preserve the bits in the argument keep, clear the others, and then set the bits in the
// argument set. If checksum is true, they also update the IPv4 header checksum.
func rewriteHeaderExprs(keep, set []byte, checksum bool) []expr.Any {
	write := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseNetworkHeader, Len: headerOctets}
	if checksum {
		write.CsumType, write.CsumOffset = expr.CsumTypeInet, checksumIPv4
	}
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Len: headerOctets},
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: headerOctets, Mask: keep, Xor: set},
		write,
	}
}
