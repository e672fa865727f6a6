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

// Mark is something that happens at a prefix when a walk comes down through the address space.
type Mark struct {
	At   netip.Prefix
	Kind MarkKind
	Mine bool      // Wanted: whether the space around it belongs to the customer
	Ex   Exemption // Other, Protected: what to report
}

// MarkKind is the kind of a mark; of several at one prefix the lower one is met first.
type MarkKind uint8

// The kinds of mark.
const (
	Wanted    MarkKind = iota // from here on space is asked for
	Mine                      // from here on space belongs to the customer
	Other                     // from here on space belongs to another customer
	Protected                 // nothing from here on is acted on
)

func compareMark(a, b Mark) int {
	if c := Compare(a.At, b.At); c != 0 {
		return c
	}
	return int(a.Kind) - int(b.Kind)
}

// Walker finds the space that is wanted, the customer's, and not protected, as the fewest CIDRs.
type Walker struct {
	Pieces []netip.Prefix
	Exempt []Exemption
}

// Run walks over all marks; it sorts them.
func (w *Walker) Run(marks []Mark) {
	if len(marks) == 0 {
		return
	}
	slices.SortFunc(marks, compareMark)
	if six := slices.IndexFunc(marks, func(m Mark) bool { return m.At.Addr().Is6() }); six > 0 { // no prefix holds both families
		w.Run(marks[:six])
		marks = marks[six:]
	}
	root := commonPrefix(marks)
	if w.walk(root, marks, false, false) {
		w.Pieces = append(w.Pieces, root)
	}
}

// walk appends to w.pieces what is to be acted on inside p, unless that is all of p: then it appends nothing and
// returns true, so that two halves can become one piece. marks are those at or inside p.
func (w *Walker) walk(p netip.Prefix, marks []Mark, wanted, mine bool) bool {
	for len(marks) > 0 && marks[0].At == p {
		m := marks[0]
		switch m.Kind {
		case Wanted:
			wanted, mine = true, m.Mine
		case Mine:
			mine = true
		case Other:
			if wanted && mine {
				w.Exempt = append(w.Exempt, m.Ex)
			}
			mine = false
		case Protected:
			w.exemptAt(p, marks, wanted, mine)
			return false
		}
		marks = marks[1:]
	}
	if len(marks) == 0 {
		return wanted && mine
	}
	if !wanted || !mine {
		// Nothing is found on the way to the next mark, so the levels in between need no visit.
		if next := commonPrefix(marks); next != p {
			if w.walk(next, marks, wanted, mine) {
				w.Pieces = append(w.Pieces, next)
			}
			return false
		}
	}
	return w.split(p, marks, wanted, mine)
}

// split is walk for the two halves of p, with marks inside of them.
func (w *Walker) split(p netip.Prefix, marks []Mark, wanted, mine bool) bool {
	low, high := Halves(p)
	i, _ := slices.BinarySearchFunc(marks, high.Addr(), func(m Mark, a netip.Addr) int { return m.At.Addr().Compare(a) })
	before := len(w.Pieces)
	fullLow := w.walk(low, marks[:i], wanted, mine)
	if fullLow {
		w.Pieces = append(w.Pieces, low)
	}
	fullHigh := w.walk(high, marks[i:], wanted, mine)
	if fullLow && fullHigh {
		w.Pieces = w.Pieces[:before]
		return true
	}
	if fullHigh {
		w.Pieces = append(w.Pieces, high)
	}
	return false
}

// exemptAt reports the protected prefixes at p, the first of marks among them, if they take something away: the
// space is the customer's, or some of it is.
func (w *Walker) exemptAt(p netip.Prefix, marks []Mark, wanted, mine bool) {
	if !wanted || !mine && !slices.ContainsFunc(marks, func(m Mark) bool { return m.Kind == Mine }) {
		return
	}
	for _, m := range marks {
		if m.At == p && m.Kind == Protected {
			w.Exempt = append(w.Exempt, m.Ex)
		}
	}
}

// commonPrefix returns the longest prefix that all marks, sorted, lie in.
func commonPrefix(marks []Mark) netip.Prefix {
	first, last := marks[0].At, marks[len(marks)-1].At
	n := min(first.Bits(), CommonBits(first.Addr(), last.Addr()))
	p, _ := first.Addr().Prefix(n) // n is never beyond the address
	return p
}

// CommonBits returns how many leading bits a and b, of one family, have in common.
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

// Halves returns the two prefixes that make up p, which is not a single address.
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

// Outermost returns ps sorted and without those that lie inside another one. It does not change ps.
func Outermost(ps []netip.Prefix) []netip.Prefix {
	ps = SortedSet(ps, Compare)
	for i := 1; i < len(ps); i++ {
		if Inside(ps[i], ps[i-1]) {
			return dropInner(ps)
		}
	}
	return ps
}

func dropInner(ps []netip.Prefix) []netip.Prefix {
	out := ps[:1:1]
	for _, p := range ps[1:] {
		if !Inside(p, out[len(out)-1]) {
			out = append(out, p)
		}
	}
	return out
}

// Holding returns the prefix of ps, sorted and none inside another, that p lies in.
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

// Covered reports whether every one of inner lies in one of outer. Outer is sorted, none inside another. If both are
// the fewest CIDRs of their spaces, that is whether the one space lies in the other.
func Covered(inner, outer []netip.Prefix) bool {
	for _, p := range inner {
		if _, ok := Holding(outer, p); !ok {
			return false
		}
	}
	return true
}

// Intersect returns the space that is in both a and b, each the fewest CIDRs of its space; the result is, too.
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

// Subtract returns the space of a that is not in b, as the fewest CIDRs.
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

// SizeOf returns how much of its family's space the prefixes hold, as a share between 0 and 1.
func SizeOf(ps []netip.Prefix) float64 {
	total := 0.0
	for _, p := range ps {
		total += math.Ldexp(1, -p.Bits())
	}
	return total
}

// FamilyOf returns the family of p.
func FamilyOf(p netip.Prefix) flowspec.Family {
	if p.Addr().Is4() {
		return flowspec.IPv4
	}
	return flowspec.IPv6
}

// FamilyOfFirst returns the family of the first of ps; 0 if there is none, or if that is no prefix.
func FamilyOfFirst(ps []netip.Prefix) flowspec.Family {
	if len(ps) == 0 || !ps[0].IsValid() {
		return 0
	}
	return FamilyOf(ps[0])
}

// Fewest returns the space of ps, of both families, as the fewest CIDRs.
func Fewest(ps []netip.Prefix) []netip.Prefix {
	if len(ps) == 1 {
		return slices.Clone(ps)
	}
	return Subtract(ps, nil)
}

// List prints prefixes for a sentence, single addresses without their length.
func List(ps []netip.Prefix) string { return reason.List(ps, Text) }

// Text prints p, a single address without its length.
func Text(p netip.Prefix) string {
	if p.IsSingleIP() {
		return p.Addr().String()
	}
	return p.String()
}

// SortedSet returns vs sorted and without repetitions. It never changes vs, and copies only when it must.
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

// Compare orders prefixes by address, the wider first among those that begin at one address: the order in which
// a walk through the address space meets them.
func Compare(a, b netip.Prefix) int {
	return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
}
