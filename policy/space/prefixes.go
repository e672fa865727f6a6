package space

import (
	"cmp"
	"math"
	"math/bits"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
)

// Mark is an input of Walker. It labels a prefix, including all addresses inside it, as requested,
// owned or protected.
type Mark struct {
	At   netip.Prefix
	Kind MarkKind
	// The field Mine is used only if Kind is Wanted. It is true if the customer owns the most
	// specific official prefix that contains the marked prefix.
	Mine bool
	// Ex is the exemption to report if the mark excludes addresses, that is, if its kind is Other
	// or Protected.
	Ex Exemption
}

// MarkKind specifies the label that a Mark gives its prefix. Marks at the same prefix are processed
// in ascending order of kind.
type MarkKind uint8

// The kinds of mark.
const (
	Wanted    MarkKind = iota // the prefix is a requested target
	Mine                      // the customer owns the prefix
	Other                     // another customer owns the prefix
	Protected                 // the prefix is protected
)

func compareMark(a, b Mark) int {
	if c := Compare(a.At, b.At); c != 0 {
		return c
	}
	return int(a.Kind) - int(b.Kind)
}

// Walker computes the addresses that are requested, owned by the customer and not protected. Run
// stores them in Pieces as a minimal list of CIDRs, and stores the excluded prefixes in Exempt.
type Walker struct {
	Pieces []netip.Prefix
	Exempt []Exemption
}

// Run processes marks and appends the results to w.Pieces and w.Exempt. It sorts marks in place.
func (w *Walker) Run(marks []Mark) {
	if len(marks) == 0 {
		return
	}
	slices.SortFunc(marks, compareMark)
	if firstIPv6 := slices.IndexFunc(marks, func(m Mark) bool { return m.At.Addr().Is6() }); firstIPv6 > 0 {
		// No prefix contains both address families, so walk them separately.
		w.Run(marks[:firstIPv6])
		marks = marks[firstIPv6:]
	}
	root := commonPrefix(marks)
	if w.walk(root, marks, false, false) {
		w.Pieces = append(w.Pieces, root)
	}
}

// walk appends the prefixes inside p that rules may act on to w.Pieces. If rules may act on all of
// p, it appends nothing and returns true, so that the caller can merge two halves. The marks must
// be sorted and lie at or inside p. The arguments requested and owned hold the labels that p
// inherits from the enclosing prefixes.
func (w *Walker) walk(p netip.Prefix, marks []Mark, requested, owned bool) bool {
	for len(marks) > 0 && marks[0].At == p {
		m := marks[0]
		switch m.Kind {
		case Wanted:
			requested, owned = true, m.Mine
		case Mine:
			owned = true
		case Other:
			if requested && owned {
				w.Exempt = append(w.Exempt, m.Ex)
			}
			owned = false
		case Protected:
			w.recordExemptions(p, marks, requested, owned)
			return false
		}
		marks = marks[1:]
	}
	if len(marks) == 0 {
		return requested && owned
	}
	if !requested || !owned {
		// No address outside the marks can be selected here, so skip ahead to their common prefix.
		if next := commonPrefix(marks); next != p {
			if w.walk(next, marks, requested, owned) {
				w.Pieces = append(w.Pieces, next)
			}
			return false
		}
	}
	return w.walkHalves(p, marks, requested, owned)
}

// walkHalves calls walk for both halves of p, and returns true if both are fully selected. The
// marks must lie strictly inside p.
func (w *Walker) walkHalves(p netip.Prefix, marks []Mark, requested, owned bool) bool {
	low, high := Halves(p)
	i, _ := slices.BinarySearchFunc(marks, high.Addr(), func(m Mark, a netip.Addr) int { return m.At.Addr().Compare(a) })
	before := len(w.Pieces)
	fullLow := w.walk(low, marks[:i], requested, owned)
	if fullLow {
		w.Pieces = append(w.Pieces, low)
	}
	fullHigh := w.walk(high, marks[i:], requested, owned)
	if fullLow && fullHigh {
		w.Pieces = w.Pieces[:before]
		return true
	}
	if fullHigh {
		w.Pieces = append(w.Pieces, high)
	}
	return false
}

// recordExemptions appends the exemptions of the Protected marks at p to w.Exempt. It does so only
// if they exclude addresses, that is, if p is requested and the customer owns at least part of it.
func (w *Walker) recordExemptions(p netip.Prefix, marks []Mark, requested, owned bool) {
	if !requested || !owned && !slices.ContainsFunc(marks, func(m Mark) bool { return m.Kind == Mine }) {
		return
	}
	for _, m := range marks {
		if m.At == p && m.Kind == Protected {
			w.Exempt = append(w.Exempt, m.Ex)
		}
	}
}

// commonPrefix returns the longest prefix that contains all marks. The marks must be sorted.
func commonPrefix(marks []Mark) netip.Prefix {
	first, last := marks[0].At, marks[len(marks)-1].At
	n := min(first.Bits(), CommonBits(first.Addr(), last.Addr()))
	p, _ := first.Addr().Prefix(n) // n never exceeds the address length.
	return p
}

// CommonBits returns the number of leading bits that a and b have in common. Both must be of the
// same address family.
func CommonBits(a, b netip.Addr) int {
	if a.Is4() {
		x, y := a.As4(), b.As4()
		for i := range x {
			if d := x[i] ^ y[i]; d != 0 {
				return i*8 + bits.LeadingZeros8(d)
			}
		}
		return 32
	}
	x, y := a.As16(), b.As16()
	for i := range x {
		if d := x[i] ^ y[i]; d != 0 {
			return i*8 + bits.LeadingZeros8(d)
		}
	}
	return 128
}

// Halves splits p into its two subnets that are one bit longer. The prefix p must not be a single
// address.
func Halves(p netip.Prefix) (low, high netip.Prefix) {
	n := p.Bits()
	low = netip.PrefixFrom(p.Addr(), n+1)
	if p.Addr().Is4() {
		a := p.Addr().As4()
		a[n/8] |= 0x80 >> (n % 8)
		return low, netip.PrefixFrom(netip.AddrFrom4(a), n+1)
	}
	a := p.Addr().As16()
	a[n/8] |= 0x80 >> (n % 8)
	return low, netip.PrefixFrom(netip.AddrFrom16(a), n+1)
}

// Inside reports whether p lies in outer or is equal to it.
func Inside(p, outer netip.Prefix) bool {
	return p.Bits() >= outer.Bits() && outer.Contains(p.Addr())
}

// Outermost returns the prefixes of ps that lie inside no other one, sorted and without duplicates.
// It does not modify ps, but may return it.
func Outermost(ps []netip.Prefix) []netip.Prefix {
	ps = SortedSet(ps, Compare)
	for i := 1; i < len(ps); i++ {
		if Inside(ps[i], ps[i-1]) {
			return removeNestedPrefixes(ps)
		}
	}
	return ps
}

func removeNestedPrefixes(ps []netip.Prefix) []netip.Prefix {
	out := ps[:1:1]
	for _, p := range ps[1:] {
		if !Inside(p, out[len(out)-1]) {
			out = append(out, p)
		}
	}
	return out
}

// Holding returns the element of ps that contains p. The list ps must be sorted and free of
// overlaps.
func Holding(ps []netip.Prefix, p netip.Prefix) (netip.Prefix, bool) {
	i, found := slices.BinarySearchFunc(ps, p, Compare)
	if found {
		return ps[i], true
	}
	if i > 0 && Inside(p, ps[i-1]) {
		return ps[i-1], true
	}
	return netip.Prefix{}, false
}

// Covered reports whether every prefix of the list inner lies inside a prefix of the list outer,
// which must be sorted and free of overlaps. If both are minimal CIDR lists (see Fewest), this is a
// subset test on their addresses.
func Covered(inner, outer []netip.Prefix) bool {
	for _, p := range inner {
		if _, ok := Holding(outer, p); !ok {
			return false
		}
	}
	return true
}

// Intersect returns the addresses that are in both a and b. The arguments must be minimal CIDR
// lists (see Fewest), and the result is one too.
func Intersect(a, b []netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for i, j := 0, 0; i < len(a) && j < len(b); {
		switch {
		case Inside(a[i], b[j]):
			out = append(out, a[i])
			i++
		case Inside(b[j], a[i]):
			out = append(out, b[j])
			j++
		case Compare(a[i], b[j]) < 0:
			i++
		default:
			j++
		}
	}
	return out
}

// Subtract returns the addresses that are in a but not in b, as a minimal list of CIDRs.
func Subtract(a, b []netip.Prefix) []netip.Prefix {
	marks := make([]Mark, 0, len(a)+len(b))
	for _, p := range Outermost(a) {
		marks = append(marks, Mark{At: p, Kind: Wanted, Mine: true})
	}
	for _, p := range b {
		marks = append(marks, Mark{At: p, Kind: Protected})
	}
	var w Walker
	w.Run(marks)
	return w.Pieces
}

// SizeOf returns the fraction of their address family's space that the prefixes cover. They must
// not overlap.
func SizeOf(ps []netip.Prefix) float64 {
	total := 0.0
	for _, p := range ps {
		total += math.Ldexp(1, -p.Bits())
	}
	return total
}

// FamilyOf returns the address family of p.
func FamilyOf(p netip.Prefix) flowspec.Family {
	if p.Addr().Is4() {
		return flowspec.IPv4
	}
	return flowspec.IPv6
}

// FamilyOfFirst returns the address family of the first prefix in ps, or 0 if ps is empty or that
// prefix is invalid.
func FamilyOfFirst(ps []netip.Prefix) flowspec.Family {
	if len(ps) == 0 || !ps[0].IsValid() {
		return 0
	}
	return FamilyOf(ps[0])
}

// Fewest returns the minimal list of CIDRs that covers the same addresses as ps. The list may mix
// IPv4 and IPv6.
func Fewest(ps []netip.Prefix) []netip.Prefix {
	if len(ps) == 1 {
		return slices.Clone(ps)
	}
	return Subtract(ps, nil)
}

// List formats prefixes with Text as a comma-separated list for a message, truncated as by
// reason.List.
func List(ps []netip.Prefix) string { return reason.List(ps, Text) }

// Text formats p in CIDR notation, or as a plain address if p is a single address.
func Text(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}

// SortedSet returns vs sorted and without duplicates. It never modifies vs, and returns vs itself
// if it is already in that form.
func SortedSet[T comparable](vs []T, compare func(a, b T) int) []T {
	sorted := true
	for i := 1; i < len(vs) && sorted; i++ {
		sorted = compare(vs[i-1], vs[i]) < 0
	}
	if sorted {
		return vs
	}
	vs = slices.Clone(vs)
	slices.SortFunc(vs, compare)
	return slices.Compact(vs)
}

// Compare orders prefixes by address and then by length, so that a prefix comes directly before the
// prefixes inside it.
func Compare(a, b netip.Prefix) int {
	return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
}
