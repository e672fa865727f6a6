package oncall

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestParseRenderItem checks that a FlowSpec rule is parsed from its text and rejected if its key
// does not match, and that an RTBH or upstream route is decoded from its key.
func TestParseRenderItem(t *testing.T) {
	for _, c := range []struct {
		name      string
		rule, key string
		want      string // the rule, or a prefix of the error
		rtbh      bool
		upstream  string
	}{
		// In the key, 01 is IPv4, and 01 20 begins a /32 destination.
		{"a rule", "dst 203.0.113.1/32 => discard", "010120cb007101", "dst 203.0.113.1/32 => discard", false, ""},
		// 02 is IPv6, 00 is RTBH, and 80 is the length 128.
		{"an RTBH route", "any text", "020080" + "20010db8000000000000000000000009", "dst 2001:db8::9/128 => accept", true, ""},
		// ff marks a route for a provider.
		{"a route for a provider", "any text", "01ff20cb007101", "dst 203.0.113.1/32 => accept", true, "transit-a, transit-b"},
		{"a key of another rule", "dst 203.0.113.2/32 => discard", "010120cb007101", `cannot use rule "dst 203.0.113.2/32 => discard": its key is 010120cb007101; is this tidegate older than the cluster?`, false, ""},
		{"a key that is not hexadecimal", "dst 203.0.113.2/32 => discard", "x", `cannot read the key of rule "dst 203.0.113.2/32 => discard": encoding/hex: invalid byte: U+0078 'x'`, false, ""},
		{"an unknown action", "dst 203.0.113.1/32 => dance", "010120cb007101", `cannot read rule "dst 203.0.113.1/32 => dance"`, false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			// A route that is decoded from its key has no action, which prints as "accept".
			item, err := parseRenderItem(&pb.Rule{Rule: c.rule, Key: c.key, Mitigations: []string{"M1", "M2"}, Action: &pb.Action{Upstream: "transit-a,transit-b"}})
			got := item.Rule.String()
			if err != nil {
				got = err.Error()[:min(len(c.want), len(err.Error()))]
			}
			if got != c.want || item.RTBH != c.rtbh || item.Upstream != c.upstream || err == nil && item.Note != "M1 M2" {
				t.Errorf("parseRenderItem() = %s, RTBH %v, upstream %q, note %q; want %s, %v, %q, and note M1 M2 on success", got, item.RTBH, item.Upstream, item.Note, c.want, c.rtbh, c.upstream)
			}
		})
	}
}

// TestCommonAddress checks that commonAddress returns the zero address unless all routers have the
// same discard next hop.
func TestCommonAddress(t *testing.T) {
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	for _, c := range []struct {
		name string
		all  []netip.Addr
		want netip.Addr
	}{
		{"no addresses", nil, netip.Addr{}},
		{"all the same", []netip.Addr{a, a}, a},
		{"different addresses", []netip.Addr{a, b, a}, netip.Addr{}},
	} {
		if d := cmp.Diff(c.want, commonAddress(c.all), cmp.Comparer(func(x, y netip.Addr) bool { return x == y })); d != "" {
			t.Errorf("commonAddress with %s (-want +got):\n%s", c.name, d)
		}
	}
}
