package guard

import (
	"bytes"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestUnicastPrefixIsEncodedPerRFC4271 checks the prefix encoding of RFC 4271 section 4.3: a length
// in bits, followed by as many octets as are needed.
func TestUnicastPrefixIsEncodedPerRFC4271(t *testing.T) {
	for _, c := range []struct {
		prefix string
		want   []byte
	}{
		{"203.0.113.7/32", []byte{32, 203, 0, 113, 7}},
		{"203.0.113.128/25", []byte{25, 203, 0, 113, 128}},
		{"203.0.113.0/24", []byte{24, 203, 0, 113}},
		{"0.0.0.0/0", []byte{0}},
		{"2001:db8::1/128", []byte{128, 0x20, 0x01, 0x0d, 0xb8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1}},
		{"2001:db8:8000::/33", []byte{33, 0x20, 0x01, 0x0d, 0xb8, 0x80}},
	} {
		p := netip.MustParsePrefix(c.prefix)
		// The octet 9 stands for earlier content of the buffer, which must be kept.
		got, err := appendUnicast([]byte{9}, p)
		if err != nil || !bytes.Equal(got, append([]byte{9}, c.want...)) {
			t.Errorf("appendUnicast(09, %s) = %x, %v; want 09 followed by %x", p, got, err, c.want)
		}
		f := MatchForDestination(p).Family
		if back, err := decodeUnicast(f, got[1:]); err != nil || back != p {
			t.Errorf("decodeUnicast(%x) = %s, %v; want %s", got[1:], back, err, p)
		}
		// RTBHKey consists of the family, a zero octet and the same encoding.
		if key := wanted.RTBHKey(p); string(key[2:]) != string(got[1:]) || key[0] != byte(f) || key[1] != 0 {
			t.Errorf("RTBHKey(%s) = %x, want %02x00%x", p, string(key), byte(f), got[1:])
		}
	}
	for _, p := range []netip.Prefix{{}, netip.MustParsePrefix("203.0.113.7/24"), netip.MustParsePrefix("::ffff:10.0.0.0/104")} {
		if b, err := appendUnicast(nil, p); err == nil || len(b) > 0 {
			t.Errorf("appendUnicast(nil, %s) = %x, %v; want no octets and an error", p, b, err)
		}
	}
}

// FuzzUnicastNLRI checks that any input that decodeUnicast accepts yields a prefix of the requested
// family, which encodes to the same octets again.
func FuzzUnicastNLRI(f *testing.F) {
	f.Fuzz(func(t *testing.T, six bool, b []byte) {
		family := flowspec.IPv4
		if six {
			family = flowspec.IPv6
		}
		p, err := decodeUnicast(family, b)
		if err != nil {
			return
		}
		if got, err := appendUnicast(nil, p); err != nil || !bytes.Equal(got, b) || p.Addr().Is4() == six {
			t.Errorf("decodeUnicast(%x) = %s, which encodes as %x, %v; want the same octets and the requested family", b, p, got, err)
		}
	})
}

// rtbhRoute returns the RTBH route for p.
func rtbhRoute(p netip.Prefix) wanted.Route {
	return wanted.Route{
		Kind: wanted.RTBH, Key: wanted.RTBHKey(p), NotAfter: 1 << 62, Groups: []string{"edge"},
		Rule: flowspec.Rule{Match: MatchForDestination(p)},
	}
}

// TestCheckRouteRTBH checks the refusal code that CheckRoute returns for valid and invalid RTBH
// routes.
func TestCheckRouteRTBH(t *testing.T) {
	official, protected := prefixes("203.0.113.0/24", "2001:db8::/32"), prefixes("203.0.113.64/31", "2001:db8:ffff::/64")
	// The guard hosts allows only host routes, which is the default. The guard wider allows
	// prefixes up to /28 and /48.
	hosts, err := New(official, protected, wanted.Lengths{})
	if err != nil {
		t.Fatal(err)
	}
	wider, err := New(official, protected, wanted.Lengths{IPv4: 28, IPv6: 48})
	if err != nil {
		t.Fatal(err)
	}
	same := func(*wanted.Route) {}
	for _, c := range []struct {
		name   string
		guard  *Guard
		prefix string
		change func(*wanted.Route)
		want   wanted.RefusalCode
	}{
		{"IPv4 host", hosts, "203.0.113.7/32", same, ""},
		{"IPv6 host", hosts, "2001:db8::1/128", same, ""},
		{"as short as allowed", wider, "203.0.113.16/28", same, ""},
		{"as short as allowed in IPv6", wider, "2001:db8:1::/48", same, ""},
		{"no guard", nil, "203.0.113.7/32", same, wanted.RefusedNotOfficial},
		{"too short", hosts, "203.0.113.6/31", same, wanted.RefusedTooShort},
		{"too short in IPv6", hosts, "2001:db8::/127", same, wanted.RefusedTooShort},
		{"shorter than allowed", wider, "203.0.113.0/27", same, wanted.RefusedTooShort},
		{"shorter than allowed in IPv6", wider, "2001:db8::/47", same, wanted.RefusedTooShort},
		{"default route", wider, "0.0.0.0/0", same, wanted.RefusedBuiltIn},
		{"default route in IPv6", wider, "::/0", same, wanted.RefusedBuiltIn},
		{"protected", hosts, "203.0.113.64/32", same, wanted.RefusedProtected},
		{"around protected", wider, "203.0.113.64/28", same, wanted.RefusedProtected},
		{"protected in IPv6", hosts, "2001:db8:ffff::1/128", same, wanted.RefusedProtected},
		{"not official", hosts, "198.51.100.1/32", same, wanted.RefusedNotOfficial},
		{"multicast", hosts, "224.0.0.5/32", same, wanted.RefusedBuiltIn},
		{"action", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Rule.Actions = []flowspec.Action{flowspec.Discard()} }, wanted.RefusedEncoding},
		{"another condition", hosts, "203.0.113.7/32", func(r *wanted.Route) {
			r.Rule.Match.Components = append(r.Rule.Match.Components, flowspec.Proto(17))
		}, wanted.RefusedEncoding},
		{"source", hosts, "203.0.113.7/32", func(r *wanted.Route) {
			r.Rule.Match.Components[0].Type = flowspec.SourcePrefix
		}, wanted.RefusedNoDestination},
		{"no destination", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Rule.Match.Components = nil }, wanted.RefusedNoDestination},
		{"offset", hosts, "2001:db8::1/128", func(r *wanted.Route) { r.Rule.Match.Components[0].Offset = 8 }, wanted.RefusedOffset},
		{"host bits", wider, "203.0.113.16/28", func(r *wanted.Route) {
			r.Rule.Match.Components[0].Prefix = netip.MustParsePrefix("203.0.113.17/28")
		}, wanted.RefusedNoDestination},
		{"other family", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Rule.Match.Family = flowspec.IPv6 }, wanted.RefusedNoDestination},
		{"no key", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Key = "" }, wanted.RefusedKey},
		{"key of a rule", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Key = r.Rule.Match.Key() }, wanted.RefusedKey},
		{"key of another prefix", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Key = wanted.RTBHKey(netip.MustParsePrefix("203.0.113.8/32")) }, wanted.RefusedKey},
		{"key of an upstream route", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Key = wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.7/32")) }, wanted.RefusedKey},
		{"upstream route with a key of RTBH", hosts, "203.0.113.7/32", func(r *wanted.Route) { r.Kind = wanted.Upstream }, wanted.RefusedKey},
		{"rule with a key of RTBH", hosts, "203.0.113.7/32", func(r *wanted.Route) {
			r.Kind, r.Rule.Actions = wanted.FlowSpec, []flowspec.Action{flowspec.Discard()}
		}, wanted.RefusedKey},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := rtbhRoute(netip.MustParsePrefix(c.prefix))
			c.change(&r)
			j := CheckRoute(c.guard, &r)
			var got wanted.RefusalCode
			if j.Refusal != nil {
				got = j.Refusal.Code
				if j.Refusal.Text == "" {
					t.Error("refusal text is empty, want an explanation")
				}
			}
			if got != c.want {
				t.Errorf("checkRoute: refusal code = %q, want %q (refusal %+v)", got, c.want, j.Refusal)
			}
		})
	}
}
