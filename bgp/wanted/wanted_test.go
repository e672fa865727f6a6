package wanted_test

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestUnicastKeysAreUniqueAndReversible checks that RTBHKey and UpstreamKey give each prefix a
// distinct key, that UnicastPrefix recovers the prefix and kind, and that such a key never decodes
// as a FlowSpec match. UnicastPrefix must reject all other keys.
func TestUnicastKeysAreUniqueAndReversible(t *testing.T) {
	seen := map[flowspec.Key]netip.Prefix{}
	for _, a := range []string{"0.0.0.0", "203.0.113.7", "255.255.255.255", "::", "2001:db8::7", "ffff::ffff"} {
		addr := netip.MustParseAddr(a)
		for bits := range addr.BitLen() + 1 {
			p := netip.PrefixFrom(addr, bits).Masked()
			for kind, k := range map[wanted.Kind]flowspec.Key{wanted.RTBH: wanted.RTBHKey(p), wanted.Upstream: wanted.UpstreamKey(p)} {
				if other, taken := seen[k]; taken && other != p {
					t.Fatalf("%s and %s both have key %x, want distinct keys", p, other, string(k))
				}
				seen[k] = p
				if got, of := wanted.UnicastPrefix(k); of != kind || got != p {
					t.Errorf("UnicastPrefix(%x) = %s, kind %d; want %s, kind %d", string(k), got, of, p, kind)
				}
				if m, err := k.Match(); err == nil {
					t.Errorf("key of %s decodes as the FlowSpec match %s, want an error", p, m)
				}
			}
		}
	}
	rule, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(netip.MustParsePrefix("203.0.113.7/32")))
	if err != nil {
		t.Fatal(err)
	}
	// The keys are too short or belong to a FlowSpec rule, or have an unknown family, a prefix
	// length of 33, a missing octet, an extra octet, host bits, or a prefix length of 129.
	for _, k := range []flowspec.Key{
		"", "\x01", "\x01\x00", rule.Key(), "\x03\x00\x08\x0a", "\x01\x00\x21\x0a\x00\x00\x00\x00", "\x01\x00\x20\x0a\x00\x00", "\x01\x00\x08\x0a\x00",
		"\x01\x00\x07\x01", "\x02\x00\x81\x20",
	} {
		if p, of := wanted.UnicastPrefix(k); of != 0 {
			t.Errorf("UnicastPrefix(%x) = %s, kind %d; want kind 0", string(k), p, of)
		}
	}
}
