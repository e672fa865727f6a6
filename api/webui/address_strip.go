package webui

import (
	"encoding/binary"
	"fmt"
	"html/template"
	"net/netip"
	"slices"
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addressStrip is a diagram of an IPv4 range. The field Acts holds the prefixes to which rules
// apply, and the field Out holds the exempt prefixes.
type addressStrip struct {
	Whole     netip.Prefix // range that the diagram covers; invalid if there is nothing to draw
	Acts, Out []netip.Prefix
}

// addressStripOf returns the address diagram of a mitigation. The diagram is empty unless the
// mitigation's prefixes span more than one IPv4 address.
func addressStripOf(m *pb.Mitigation) addressStrip {
	s := addressStrip{Acts: parseIPv4Prefixes(m.GetPieces())}
	for _, e := range m.GetExempt() {
		s.Out = append(s.Out, parseIPv4Prefixes([]string{e.GetPrefix()})...)
	}
	s.Whole = coveringPrefix(append(slices.Clone(s.Acts), s.Out...))
	return s
}

func parseIPv4Prefixes(texts []string) []netip.Prefix {
	var out []netip.Prefix
	for _, t := range texts {
		if p, err := netip.ParsePrefix(t); err == nil && p.Addr().Is4() {
			out = append(out, p)
		}
	}
	return out
}

// coveringPrefix returns the smallest prefix that contains all given prefixes. It returns the zero
// Prefix if there are no prefixes, or if together they cover only one address.
func coveringPrefix(all []netip.Prefix) netip.Prefix {
	if len(all) == 0 {
		return netip.Prefix{}
	}
	out := all[0]
	for _, p := range all[1:] {
		for out.Bits() > p.Bits() || !out.Contains(p.Addr()) {
			out = netip.PrefixFrom(out.Addr(), out.Bits()-1).Masked()
		}
	}
	if out.IsSingleIP() {
		return netip.Prefix{}
	}
	return out
}

// draw returns the diagram as SVG. Prefixes on which rules act are solid, and exempt prefixes are
// outlined.
func (s addressStrip) draw(alt string) template.HTML {
	if !s.Whole.IsValid() {
		return ""
	}
	first := ipv4ToUint32(s.Whole.Addr())
	size := float64(uint64(1) << (32 - s.Whole.Bits()))
	place := func(p netip.Prefix) (x, w float64) {
		return 100 * float64(ipv4ToUint32(p.Addr())-first) / size, 100 * float64(uint64(1)<<(32-p.Bits())) / size
	}
	var b strings.Builder
	fmt.Fprintf(&b, `<svg class="strip" role="img" aria-label="%s">`, template.HTMLEscapeString(alt))
	for _, p := range s.Acts {
		x, w := place(p)
		fmt.Fprintf(&b, `<rect class="act" x="%.2f%%" width="%.2f%%" y="10%%" height="50%%"/>`, x, max(w, 0.2))
	}
	for _, p := range s.Out {
		x, w := place(p)
		fmt.Fprintf(&b, `<rect class="out" x="%.2f%%" width="%.2f%%" y="18%%" height="34%%"/>`, x, max(w, 0.2))
	}
	last := netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, first+uint32(size-1))))
	fmt.Fprintf(&b, `<text x="0%%" y="92%%" text-anchor="start">%s</text><text x="100%%" y="92%%" text-anchor="end">%s</text></svg>`, s.Whole.Addr(), last)
	// The alt text is escaped above, and the rest consists of numbers and addresses.
	return template.HTML(b.String())
}

func ipv4ToUint32(a netip.Addr) uint32 {
	four := a.As4()
	return binary.BigEndian.Uint32(four[:])
}
