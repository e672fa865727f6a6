package attack

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/space"
)

// SignalDigest returns the SHA-256 hash of a signal's content, which distinguishes a retransmission
// from a conflicting signal. The hash covers the source, attack ID, kind, targets, vector, hints,
// rates, confidence, exceeded exceptions, drill mark, signatures, baseline, classification and
// proposal.
//
// It omits Seq, because digests are only compared between signals with the same Seq. It omits
// DetectedAt, because a detector may set a new timestamp when it retransmits. Lists other than
// Proposal.Shares are hashed as sets, so their order and duplicates do not matter.
func SignalDigest(s Signal) [32]byte {
	var stack [512]byte
	b := append(stack[:0], 1) // version of this encoding
	b = appendLengthPrefixed(b, s.Source)
	b = appendLengthPrefixed(b, s.AttackID)
	b = append(b, byte(s.Kind))
	b = appendPrefixes(b, s.Targets)
	b = appendLengthPrefixed(b, string(s.Vector))
	b = appendProtocols(b, s.Protocols)
	b = appendRanges(b, s.SourcePorts)
	b = appendRanges(b, s.DestinationPorts)
	b = appendRanges(b, s.PacketLengths)
	b = appendPrefixes(b, s.SourcePrefixes)
	for _, v := range [...]float64{s.BitsPerSecond, s.PacketsPerSecond, s.Confidence} {
		b = binary.BigEndian.AppendUint64(b, math.Float64bits(v))
	}
	for _, id := range space.SortedSet(s.ExceededExceptions, cmp.Compare[string]) {
		b = appendLengthPrefixed(b, id)
	}
	drill := byte(0)
	if s.Drill {
		drill = 1
	}
	return sha256.Sum256(appendProposal(appendAnalysis(append(b, drill), &s), &s))
}

// appendProposal appends the proposal and the other fields that cluster level 5 introduced. A
// signal without them keeps the digest that older versions compute.
func appendProposal(b []byte, s *Signal) []byte {
	if s.Doubtful || s.RenewOnly || s.PartOf != "" {
		b = appendLengthPrefixed(b, fmt.Sprintf("%t %t %q", s.Doubtful, s.RenewOnly, s.PartOf))
	}
	p := s.Proposal
	if p == nil {
		return b
	}
	b = appendLengthPrefixed(b, fmt.Sprintln(p.LimitBitsPerSecond, p.IngressRouters, p.DeliveredWith, p.DeliveredWithout, p.LegitimateShare))
	if p.MayBeLegitimate {
		b = appendLengthPrefixed(b, "may be legitimate")
	}
	if p.Separable || len(p.Shares) > 0 {
		b = appendLengthPrefixed(b, fmt.Sprintln(p.Separable, p.Shares))
	}
	var matches []string
	for _, m := range p.Matches {
		matches = append(matches, m.String())
	}
	for _, text := range space.SortedSet(matches, cmp.Compare[string]) {
		b = appendLengthPrefixed(b, text)
	}
	return b
}

// appendAnalysis appends the signatures, the baseline and the classification. A signal without them
// keeps the digest that older versions compute.
func appendAnalysis(b []byte, s *Signal) []byte {
	var signatures []string
	for _, g := range s.Signatures {
		signatures = append(signatures, fmt.Sprintln(g.Match, g.AttackShare, g.LegitimateShare, g.Measured, g.LegitimateBitsPerSecond))
	}
	for _, text := range space.SortedSet(signatures, cmp.Compare[string]) {
		b = appendLengthPrefixed(b, text)
	}
	if s.BaselineBitsPerSecond != 0 || s.BaselinePacketsPerSecond != 0 || s.Inseparable || s.Surge {
		b = appendLengthPrefixed(b, fmt.Sprintln(s.BaselineBitsPerSecond, s.BaselinePacketsPerSecond, s.Inseparable, s.Surge))
	}
	return b
}

// appendLengthPrefixed appends the length of s, followed by s.
func appendLengthPrefixed(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// appendPrefixes appends the number of distinct prefixes, followed by the prefixes in sorted order.
func appendPrefixes(b []byte, ps []netip.Prefix) []byte {
	if len(ps) == 0 {
		return append(b, 0)
	}
	ps = space.SortedSet(ps, space.Compare)
	b = binary.AppendUvarint(b, uint64(len(ps)))
	for _, p := range ps {
		b = append(b, byte(p.Addr().BitLen()), byte(p.Bits()))
		a := p.Addr().As16()
		b = append(b, a[:]...)
	}
	return b
}

// appendProtocols appends the number of distinct protocols, followed by the protocols in sorted
// order.
func appendProtocols(b []byte, ns []uint8) []byte {
	if len(ns) == 0 {
		return append(b, 0)
	}
	ns = space.SortedSet(ns, cmp.Compare[uint8])
	b = binary.AppendUvarint(b, uint64(len(ns)))
	return append(b, ns...)
}

// appendRanges appends the number of distinct ranges, followed by the ranges in sorted order.
func appendRanges(b []byte, rs []flowspec.Range) []byte {
	if len(rs) == 0 {
		return append(b, 0)
	}
	rs = space.SortedSet(rs, compareRange)
	b = binary.AppendUvarint(b, uint64(len(rs)))
	for _, r := range rs {
		b = binary.AppendUvarint(b, r.Lo)
		b = binary.AppendUvarint(b, r.Hi)
	}
	return b
}

func compareRange(a, b flowspec.Range) int {
	return cmp.Or(cmp.Compare(a.Lo, b.Lo), cmp.Compare(a.Hi, b.Hi))
}
