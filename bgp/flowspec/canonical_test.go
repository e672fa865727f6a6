package flowspec

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestCanonicalNormalizesEachComponent checks that Canonical sorts and merges the values and flags
// of each component, keeps components that match everything or nothing, and does not modify its
// receiver.
func TestCanonicalNormalizesEachComponent(t *testing.T) {
	for _, tt := range []struct{ name, in, want string }{
		{"order of a list", "ipv4 sport 123|53", "ipv4 sport 53|123"},
		{"already sorted", "ipv4 sport 53|123", "ipv4 sport 53|123"},
		{"duplicate value", "ipv4 sport 53|53", "ipv4 sport 53"},
		{"consecutive values", "ipv4 sport 3|1|2", "ipv4 sport 1-3"},
		{"not equal", "ipv4 dport !=80", "ipv4 dport <=79|>=81"},
		{"above", "ipv4 len >511", "ipv4 len >=512"},
		{"range up to the maximum", "ipv4 len 512-65535", "ipv4 len >=512"},
		{"IPv6 may be longer", "ipv6 len 512-65535", "ipv6 len 512-65535"},
		{"protocols stay values", "ipv4 proto 18|17", "ipv4 proto udp|18"},
		{"many protocols", "ipv4 proto <100", "ipv4 proto <=99"},
		{"match-all components are kept", "ipv4 src 0.0.0.0/0 dport 0-65535", "ipv4 src 0.0.0.0/0 dport >=0"},
		{"unsatisfiable component", "ipv4 dport >5&<5", "ipv4 dport >5&<5"},
		{"a negated bit", "ipv4 tcp-flags syn&!ack", "ipv4 tcp-flags syn&!any:ack"},
		{"a negated bit first", "ipv4 tcp-flags !any:ack&any:syn", "ipv4 tcp-flags syn&!any:ack"},
		{"a single negated bit", "ipv4 tcp-flags !ack", "ipv4 tcp-flags !any:ack"},
		{"both set", "ipv4 tcp-flags ack&syn", "ipv4 tcp-flags syn+ack"},
		{"either", "ipv4 tcp-flags ack|syn", "ipv4 tcp-flags any:syn+ack"},
		{"either clear", "ipv4 tcp-flags !ack|!syn", "ipv4 tcp-flags !syn+ack"},
		{"either fragment", "ipv4 frag last-fragment|any:is-fragment", "ipv4 frag any:is-fragment+last-fragment"},
		{"all of one fragment bit", "ipv4 frag is-fragment", "ipv4 frag any:is-fragment"},
		{"groups", "ipv4 tcp-flags rst&!ack|syn&!ack", "ipv4 tcp-flags syn&!any:ack|rst&!any:ack"},
		{"a mask without bits", "ipv4 tcp-flags any:0|syn", "ipv4 tcp-flags any:0|syn"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			in, err := ParseMatch(tt.in)
			if err != nil {
				t.Fatal(err)
			}
			want, err := ParseMatch(tt.want)
			if err != nil {
				t.Fatal(err)
			}
			before := in.String()
			if diff := cmp.Diff(want.String(), in.Canonical().String()); diff != "" {
				t.Errorf("canonical form (-want +got):\n%s", diff)
			}
			if !in.Canonical().Equal(want) || in.String() != before {
				t.Errorf("Canonical(%s) = %v and left the receiver as %v; want the operators of %v and an unchanged receiver", before, in.Canonical(), in, want)
			}
		})
	}
}

// hasUnnormalizedComponent reports whether m has a component that Canonical leaves unchanged: one
// with an empty bitmask, or a numeric one that matches no value.
func hasUnnormalizedComponent(m Match) bool {
	for i := range m.Components {
		c := &m.Components[i]
		switch {
		case c.Type.IsPrefix():
		case !c.Type.IsBitmask() && len(c.appendMatchedRanges(nil, m.Family)) == 0:
			return true
		case c.Type.IsBitmask() && slices.ContainsFunc(c.Ops, func(o Op) bool { return o.Value == 0 }):
			return true
		}
	}
	return false
}

// shuffleAlternatives returns a copy of m in which the ORed alternatives of each component are
// shuffled and one of them is duplicated.
func shuffleAlternatives(r *rand.Rand, m Match) Match {
	out := Match{Family: m.Family, Components: slices.Clone(m.Components)}
	for i := range out.Components {
		c := &out.Components[i]
		if c.Type.IsPrefix() {
			continue
		}
		var groups [][]Op
		for _, op := range c.Ops {
			if op.Flags&And == 0 {
				groups = append(groups, nil)
			}
			groups[len(groups)-1] = append(groups[len(groups)-1], op)
		}
		groups = append(groups, groups[r.IntN(len(groups))])
		r.Shuffle(len(groups), func(i, k int) { groups[i], groups[k] = groups[k], groups[i] })
		c.Ops = slices.Concat(groups...)
	}
	return out
}

// TestPropertyCanonicalPreservesMatchedPackets checks that Canonical preserves the matched packets
// and the number of components, is idempotent, and does not depend on the order or duplication of
// alternatives.
func TestPropertyCanonicalPreservesMatchedPackets(t *testing.T) {
	r := newRand(77)
	changed := 0
	for want, cases := casesOf(30_000), 0; cases < want; {
		m, _ := randomMatchPair(r)
		if m.Validate() != nil {
			continue
		}
		c := m.Canonical()
		if err := c.Validate(); err != nil {
			t.Fatalf("Canonical(%v) = %v, which is invalid: %v", m, c, err)
		}
		if len(c.Components) != len(m.Components) {
			t.Fatalf("Canonical(%v) = %v, want the same number of components", m, c)
		}
		if again := c.Canonical(); !again.Equal(c) {
			t.Fatalf("Canonical(%v) = %v, and Canonical of that = %v; want them equal", m, c, again)
		}
		if other := shuffleAlternatives(r, m); !other.Canonical().Equal(c) && !hasUnnormalizedComponent(m) {
			t.Fatalf("Canonical(%v) = %v, but Canonical(%v) = %v; want them equal", m, c, other, other.Canonical())
		}
		if !forEachDistinctPacket([]Match{m, c}, func(p *Packet) bool {
			if m.Matches(p) != c.Matches(p) {
				t.Fatalf("Canonical(%v) = %v, want the same result for packet %+v", m, c, p)
			}
			return true
		}) {
			continue
		}
		cases++
		if !c.Equal(m) {
			changed++
		}
	}
	if changed < 3000 {
		t.Errorf("Canonical changed %d matches, want at least 3000", changed)
	}
}
