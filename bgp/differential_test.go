package bgp

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// These tests compare the codec of package flowspec with GoBGP's independent implementation. The
// two must agree on every rule, unless knownGoBGPDiscrepancies lists and explains the difference.
// Because of those GoBGP bugs, the speaker does not use GoBGP's NLRI code for the routes that it
// sends.

// step names the comparison that revealed a difference.
type step string

const (
	stepDecode  step = "GoBGP decodes our octets"
	stepEncode  step = "GoBGP encodes what it decoded"
	stepBuild   step = "GoBGP encodes a rule built with its constructors"
	stepString  step = "GoBGP distinguishes two rules"
	stepCompare step = "GoBGP orders two rules"
)

// discrepancy is a known and explained difference between GoBGP and our codec.
type discrepancy struct {
	name, why string
	step      step
	// appliesTo reports whether the difference can occur for m. For stepString and stepCompare, m
	// may be either of the two rules.
	appliesTo func(m flowspec.Match) bool
	// examples holds a rule that shows the difference, or two rules for stepString and stepCompare.
	// The entry must be deleted once they no longer show it.
	examples []string
}

// knownGoBGPDiscrepancies returns all known differences, as of GoBGP v4.13.0.
func knownGoBGPDiscrepancies() []discrepancy {
	return []discrepancy{
		{
			name: "IPv6 offset, decoding", step: stepDecode,
			why:       "offsets are those of draft-ietf-idr-flow-spec-v6-06: the pattern is not shifted to the left, and has the octets that the offset skips",
			appliesTo: hasOffset, examples: []string{"src ::1234:5678:9a00:0/64-104"},
		},
		{
			name: "IPv6 offset, encoding", step: stepEncode, why: "as above; what was read from a wrong place is written back sorted by type",
			appliesTo: hasOffset, examples: []string{"src 1::/6-62 sport true:2|<=33932|>=19730 icmp-type true:245&77&>242&>=17 icmp-code true:1&2"},
		},
		{
			name: "IPv6 offset, building", step: stepBuild, why: "as above",
			appliesTo: hasOffset, examples: []string{"src ::1234:5678:9a00:0/64-104"},
		},
		{
			name: "IPv6 offset, text", step: stepString, why: "as above; values are read from a wrong place, where they may have a constant operator or an unknown bit",
			appliesTo: hasOffset, examples: []string{
				"src ::1:20/109-126 dport >=3|false:10549|3|!=20538 len 11536|true:30401&false:59076 label true:812746&true:2",
				"src ::1:20/109-126 dport >=3|false:10549|3|!=20538 len 11536|true:30401&false:59076 label true:812746&true:66",
			},
		},
		{
			name: "TCP flags of the ninth bit and above have no name", step: stepString,
			why:       "the string knows eight flags; it is the key of GoBGP's table, so that two rules become one",
			appliesTo: func(m flowspec.Match) bool { return hasBits(m, flowspec.TCPFlags, 0xf00) },
			examples: []string{
				"dst 192.0.2.0/24 tcp-flags any:0x102", "dst 192.0.2.0/24 tcp-flags any:0x002",
			},
		},
		{
			name: "constant operators have no value", step: stepString,
			why: "true and false are printed without their value, which makes no other packets but another NLRI",
			appliesTo: func(m flowspec.Match) bool {
				return slices.ContainsFunc(m.Components, func(c flowspec.Component) bool {
					return c.Type != flowspec.TCPFlags && c.Type != flowspec.Fragment && slices.ContainsFunc(c.Ops, func(o flowspec.Op) bool {
						return o.Flags&7 == 0 || o.Flags&7 == 7
					})
				})
			},
			examples: []string{"dst 192.0.2.0/24 dport false:1", "dst 192.0.2.0/24 dport false:2"},
		},
		{
			name: "IPv6 offset, order", step: stepCompare, why: "prefixes are compared without their offsets",
			appliesTo: hasOffset, examples: []string{"src 1::/1-16", "src 2001:db8::/32"},
		},
	}
}

func hasOffset(m flowspec.Match) bool {
	return slices.ContainsFunc(m.Components, func(c flowspec.Component) bool { return c.Offset != 0 })
}

// hasBits reports whether a value of component t has any of the given bits set. If bits is 0, it
// reports whether the low octet of a value is zero.
func hasBits(m flowspec.Match, t flowspec.ComponentType, bits uint64) bool {
	c, _ := m.Component(t)
	return slices.ContainsFunc(c.Ops, func(o flowspec.Op) bool { return o.Value&bits != 0 || bits == 0 && o.Value&0xff == 0 })
}

// discrepancyChecker compares our codec with GoBGP, counts the known differences, and fails the
// test for any other.
type discrepancyChecker struct {
	t     *testing.T
	known []discrepancy
	seen  map[string]int
	count int
}

func newDiscrepancyChecker(t *testing.T) *discrepancyChecker {
	return &discrepancyChecker{t: t, known: knownGoBGPDiscrepancies(), seen: map[string]int{}}
}

// report counts a difference that a known discrepancy explains, and otherwise fails the test.
func (d *discrepancyChecker) report(s step, detail string, rules ...flowspec.Match) {
	d.t.Helper()
	for _, k := range d.known {
		if k.step == s && slices.ContainsFunc(rules, k.appliesTo) {
			d.seen[k.name]++
			d.count++
			return
		}
	}
	d.t.Errorf("%s: got a difference that knownGoBGPDiscrepancies does not list, want agreement\n  rules %v\n  %s", s, rules, detail)
}

// gobgpDecode decodes an NLRI, including its length field, with GoBGP.
func gobgpDecode(f flowspec.Family, wire []byte) (*gobgp.FlowSpecNLRI, flowspec.Match, error) {
	n, err := gobgp.NLRIFromSlice(gobgp.NewFamily(uint16(f), gobgp.SAFI_FLOW_SPEC_UNICAST), wire)
	if err != nil {
		return nil, flowspec.Match{}, err
	}
	nlri, ok := n.(*gobgp.FlowSpecNLRI)
	if !ok {
		return nil, flowspec.Match{}, fmt.Errorf("a %T", n)
	}
	m := flowspec.Match{Family: f}
	for _, v := range nlri.Value {
		c := flowspec.Component{Type: flowspec.ComponentType(v.Type())}
		switch v := v.(type) {
		case *gobgp.FlowSpecDestinationPrefix:
			c.Prefix = v.Prefix.Prefix
		case *gobgp.FlowSpecSourcePrefix:
			c.Prefix = v.Prefix.Prefix
		case *gobgp.FlowSpecDestinationPrefix6:
			c.Prefix, c.Offset = v.Prefix.Prefix, v.Offset
		case *gobgp.FlowSpecSourcePrefix6:
			c.Prefix, c.Offset = v.Prefix.Prefix, v.Offset
		case *gobgp.FlowSpecComponent:
			for _, i := range v.Items {
				// The end-of-list bit and the length of the value are matters of encoding.
				c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.OpFlags(i.Op &^ (0x80 | 0x30)), Value: i.Value})
			}
		default:
			return nlri, flowspec.Match{}, fmt.Errorf("component %s", v)
		}
		m.Components = append(m.Components, c)
	}
	return nlri, m, nil
}

// gobgpEncode encodes m with GoBGP's constructors. If lengths is true, values have the same lengths
// as in our encoding. Otherwise GoBGP chooses the lengths.
func gobgpEncode(m flowspec.Match, lengths bool) ([]byte, error) {
	var list []gobgp.FlowSpecComponentInterface
	for _, c := range m.Components {
		if c.Prefix.IsValid() {
			p, err := gobgp.NewIPAddrPrefix(c.Prefix)
			if err != nil {
				return nil, err
			}
			list = append(list, gobgpPrefix(m.Family, c, p))
			continue
		}
		var items []*gobgp.FlowSpecComponentItem
		for _, op := range c.Ops {
			bits := byte(op.Flags)
			if lengths {
				bits |= valueLength(c.Type) << 4
			}
			items = append(items, gobgp.NewFlowSpecComponentItem(bits, op.Value))
		}
		list = append(list, gobgp.NewFlowSpecComponent(gobgp.BGPFlowSpecType(c.Type), items))
	}
	n, err := gobgp.NewFlowSpecUnicast(gobgp.NewFamily(uint16(m.Family), gobgp.SAFI_FLOW_SPEC_UNICAST), list)
	if err != nil {
		return nil, err
	}
	return n.Serialize()
}

func gobgpPrefix(f flowspec.Family, c flowspec.Component, p *gobgp.IPAddrPrefix) gobgp.FlowSpecComponentInterface {
	switch {
	case f == flowspec.IPv4 && c.Type == flowspec.DestinationPrefix:
		return gobgp.NewFlowSpecDestinationPrefix(p)
	case f == flowspec.IPv4:
		return gobgp.NewFlowSpecSourcePrefix(p)
	case c.Type == flowspec.DestinationPrefix:
		return gobgp.NewFlowSpecDestinationPrefix6(p, c.Offset)
	default:
		return gobgp.NewFlowSpecSourcePrefix6(p, c.Offset)
	}
}

// valueLength returns the base-2 logarithm of the length in octets with which tidegate encodes
// values of type t.
func valueLength(t flowspec.ComponentType) byte {
	switch t {
	case flowspec.FlowLabel:
		return 2
	case flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort, flowspec.PacketLength, flowspec.TCPFlags:
		return 1
	default:
		return 0
	}
}

// compareDecoders checks that GoBGP decodes our encoding of m to the same rule, and encodes that to
// the same octets.
func (d *discrepancyChecker) compareDecoders(m flowspec.Match) {
	wire, err := flowspec.AppendNLRI(nil, m)
	if err != nil {
		d.t.Fatalf("AppendNLRI(%s): %v", m, err)
	}
	nlri, got, err := gobgpDecode(m.Family, wire)
	if err != nil || !got.Equal(m) {
		d.report(stepDecode, fmt.Sprintf("%x is %q, %v", wire, got, err), m)
	}
	if nlri == nil {
		return
	}
	if again, err := nlri.Serialize(); err != nil || !bytes.Equal(again, wire) {
		d.report(stepEncode, fmt.Sprintf("%x became %x, %v", wire, again, err), m)
	}
}

// compareEncoders checks that GoBGP's constructors encode m as we do, and that our decoder accepts
// GoBGP's shortest encoding.
func (d *discrepancyChecker) compareEncoders(m flowspec.Match) {
	want, err := flowspec.AppendNLRI(nil, m)
	if err != nil {
		d.t.Fatalf("AppendNLRI(%s): %v", m, err)
	}
	wire, err := gobgpEncode(m, true)
	if err != nil || !bytes.Equal(wire, want) {
		d.report(stepBuild, fmt.Sprintf("%x, want %x: %v", wire, want, err), m)
		return
	}
	// By default GoBGP encodes each value as short as possible, which is another valid encoding of
	// the same rule.
	if wire, err = gobgpEncode(m, false); err != nil {
		d.t.Errorf("gobgpEncode(%s): %v", m, err)
		return
	}
	if got, n, err := flowspec.DecodeNLRI(m.Family, wire); err != nil || n != len(wire) || !got.Equal(m) {
		d.t.Errorf("DecodeNLRI(%x) = %q, %d, %v; want %q, %d, nil", wire, got, n, err, m, len(wire))
	}
}

// compareKeys checks that GoBGP's String, which is the key of its table, distinguishes a and b
// exactly when our Key does.
func (d *discrepancyChecker) compareKeys(a, b flowspec.Match) {
	x, _, errX := gobgpDecode(a.Family, mustNLRI(d.t, a))
	y, _, errY := gobgpDecode(b.Family, mustNLRI(d.t, b))
	if x == nil || y == nil {
		d.report(stepDecode, fmt.Sprint(errX, errY), a, b)
		return
	}
	if same := x.String() == y.String(); same != (a.Key() == b.Key()) {
		d.report(stepString, fmt.Sprintf("%q and %q", x, y), a, b)
	}
}

// compareOrder checks that GoBGP and our codec order a and b in the same way (RFC 8955 section 5.1,
// RFC 8956 section 4).
func (d *discrepancyChecker) compareOrder(a, b flowspec.Match) {
	x, _, errX := gobgpDecode(a.Family, mustNLRI(d.t, a))
	y, _, errY := gobgpDecode(b.Family, mustNLRI(d.t, b))
	if errX != nil || errY != nil {
		d.report(stepDecode, fmt.Sprint(errX, errY), a, b)
		return
	}
	got, err := gobgp.CompareFlowSpecNLRI(x, y)
	if want := -flowspec.Compare(a, b); err != nil || got != want {
		// GoBGP returns 1 if a comes first.
		d.report(stepCompare, fmt.Sprintf("%d, want %d: %v", got, want, err), a, b)
	}
}

func mustNLRI(t *testing.T, m flowspec.Match) []byte {
	t.Helper()
	wire, err := flowspec.AppendNLRI(nil, m)
	if err != nil {
		t.Fatalf("AppendNLRI(%s): %v", m, err)
	}
	return wire
}

// similarMatch returns a valid rule that differs from m in one prefix length, value bit or operator
// bit. It returns m if it finds none.
func similarMatch(t *testing.T, r interface{ IntN(int) int }, m flowspec.Match) flowspec.Match {
	t.Helper()
	for range 100 {
		out := flowspec.Match{Family: m.Family}
		at := r.IntN(len(m.Components))
		for i, c := range m.Components {
			c.Ops = slices.Clone(c.Ops)
			switch {
			case i != at:
			case len(c.Ops) == 0:
				c.Prefix = netip.PrefixFrom(c.Prefix.Addr(), c.Prefix.Bits()+r.IntN(2)*2-1).Masked()
			case r.IntN(2) == 0:
				c.Ops[r.IntN(len(c.Ops))].Flags ^= 1 << r.IntN(3)
			default:
				c.Ops[r.IntN(len(c.Ops))].Value ^= 1 << r.IntN(12)
			}
			out.Components = append(out.Components, c)
		}
		if out.Validate() == nil {
			return out
		}
	}
	return m
}

// TestPropertyRuleCodecAgreesWithGoBGP compares our encoder, decoder, key and ordering with GoBGP's
// on random rules of every form.
func TestPropertyRuleCodecAgreesWithGoBGP(t *testing.T) {
	const rules = 20_000
	r := flowspectest.New(3596)
	d := newDiscrepancyChecker(t)
	exact := 0
	last := flowspectest.Match(r)
	for range rules {
		m := flowspectest.Match(r)
		before := d.count
		d.compareDecoders(m)
		d.compareEncoders(m)
		if !hasOffset(m) {
			if d.count != before {
				t.Fatalf("%s: GoBGP encodes or decodes this rule differently, want agreement for rules without an offset", m)
			}
			exact++
		}
		near := similarMatch(t, r, m)
		d.compareKeys(m, near)
		d.compareOrder(m, near)
		if last.Family == m.Family {
			d.compareOrder(m, last)
		}
		last = m
		if t.Failed() {
			return
		}
	}
	t.Logf("%d rules, %d of them without an offset; known differences %v", rules, exact, d.seen)
	if exact < 2000 {
		t.Errorf("%d rules without an offset were compared, want at least 2000", exact)
	}
}

// TestKnownGoBGPDiscrepanciesStillExist checks that each known difference still occurs. If one does
// not, GoBGP has been fixed and the entry must be deleted.
func TestKnownGoBGPDiscrepanciesStillExist(t *testing.T) {
	for _, k := range knownGoBGPDiscrepancies() {
		t.Run(k.name, func(t *testing.T) {
			var rules []flowspec.Match
			for _, text := range k.examples {
				m, err := flowspec.ParseMatch(text)
				if err != nil {
					t.Fatal(err)
				}
				rules = append(rules, m)
			}
			d := newDiscrepancyChecker(t)
			switch k.step {
			case stepDecode, stepEncode:
				d.compareDecoders(rules[0])
			case stepBuild:
				d.compareEncoders(rules[0])
			case stepString:
				d.compareKeys(rules[0], rules[1])
			case stepCompare:
				d.compareOrder(rules[0], rules[1])
			}
			if d.seen[k.name] == 0 {
				t.Errorf("GoBGP agrees with us on %q, want the listed difference; if GoBGP was fixed, delete the entry", k.examples)
			}
		})
	}
}

// TestPropertyGoBGPAgreesOnMutatedNLRI flips bits in valid NLRI. If our decoder accepts the result,
// GoBGP must decode the same rule. If only GoBGP accepts it, we must have rejected it for a reason
// that GoBGP does not check.
func TestPropertyGoBGPAgreesOnMutatedNLRI(t *testing.T) {
	r := flowspectest.New(7606)
	read, refused := 0, map[error]int{}
	for range 40_000 {
		m := flowspectest.Match(r)
		if hasOffset(m) {
			continue
		}
		wire := mustNLRI(t, m)
		for range 1 + r.IntN(3) {
			wire[1+r.IntN(len(wire)-1)] ^= 1 << r.IntN(8)
		}
		ours, _, err := flowspec.DecodeNLRI(m.Family, wire)
		_, theirs, errTheirs := gobgpDecode(m.Family, wire)
		switch {
		case err == nil && hasOffset(ours):
		case err == nil:
			read++
			if errTheirs != nil || !masked(theirs).Equal(ours) {
				t.Errorf("decoding %x: we got %q, GoBGP got %q, %v; want the same rule", wire, ours, theirs, errTheirs)
			}
		case errTheirs == nil:
			why := uncheckedByGoBGP(err)
			if why == nil {
				t.Errorf("decoding %x: GoBGP got %q, we got error %v; want success or an error that GoBGP does not check for", wire, theirs, err)
			}
			refused[why]++
		}
		if t.Failed() {
			return
		}
	}
	t.Logf("read alike %d, refused by us alone %v", read, refused)
	if read < 2000 || len(refused) < 5 {
		t.Errorf("%d rules were decoded alike and %d kinds of error were ours alone, want at least 2000 and 5", read, len(refused))
	}
}

// uncheckedByGoBGP returns the sentinel error that err wraps if GoBGP does not check for that
// fault, and nil otherwise. GoBGP sorts components that are out of order, which RFC 8955 section
// 4.2 calls malformed. It also does not validate values, their lengths, or whether a type belongs
// to the family.
func uncheckedByGoBGP(err error) error {
	for _, known := range []error{
		flowspec.ErrOrder, flowspec.ErrValue, flowspec.ErrWidth, flowspec.ErrUnknownType, flowspec.ErrOffset, flowspec.ErrPrefix,
	} {
		if errors.Is(err, known) {
			return known
		}
	}
	return nil
}

// masked returns m without the bits that GoBGP keeps although the RFCs require them to be ignored:
// reserved operator bits, AND on the first value, and bits beyond the width of a bitmask or DSCP
// field.
func masked(m flowspec.Match) flowspec.Match {
	out := flowspec.Match{Family: m.Family}
	for _, c := range m.Components {
		c.Ops = slices.Clone(c.Ops)
		for _, f := range flowspectest.Fields(m.Family) {
			if f.Type != c.Type {
				continue
			}
			for i := range c.Ops {
				op := &c.Ops[i]
				if op.Flags &= 0x47; f.Bitmask {
					op.Flags &= 0x43
				}
				if i == 0 {
					op.Flags &^= flowspec.And
				}
				if f.Bitmask || c.Type == flowspec.DSCP {
					op.Value &= f.Max
				}
			}
		}
		out.Components = append(out.Components, c)
	}
	return out
}
