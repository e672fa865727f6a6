package session

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// protocols returns a component that matches n arbitrary IP protocols. Its encoding has 1 + 2n
// octets.
func protocols(n int) flowspec.Component {
	c := flowspec.Component{Type: flowspec.IPProtocol}
	for i := range n {
		c.Ops = append(c.Ops, flowspec.Op{Flags: flowspec.EQ, Value: uint64(i % 256)})
	}
	return c
}

// TestLengthField checks that the NLRI length field has one octet below 240 and two from 240 on
// (RFC 8955 section 4.1). The speaker refuses rules of that length (see
// TestLongestSafeRuleHasOneOctetLength), so rawNLRI is tested directly.
func TestLengthField(t *testing.T) {
	for _, c := range []struct {
		dst string // encoded as 2 octets plus those of the prefix
		// The number of protocols in the rule, and the expected length field.
		values int
		length []byte
	}{
		{"203.0.113.0/24", 1, []byte{8}},
		{"203.0.113.0/25", 116, []byte{239}},
		{"203.0.113.0/24", 117, []byte{0xf0, 240}},
		{"203.0.113.0/25", 117, []byte{0xf0, 241}},
		{"203.0.113.0/25", 125, []byte{0xf1, 1}},
		{"203.0.113.0/25", 2044, []byte{0xff, 0xff}}, // 4095, the maximum length
	} {
		m := destinationOnly(netip.MustParsePrefix(c.dst))
		m.Components = append(m.Components, protocols(c.values))
		octets, err := flowspec.AppendComponents(nil, m)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(fmt.Sprint(len(octets)), func(t *testing.T) {
			a := rawNLRI{&Path{nlri: octets, kind: wanted.FlowSpec}}
			got, err := a.Serialize()
			if err != nil {
				t.Fatal(err)
			}
			if want := append(c.length, octets...); !bytes.Equal(got, want) {
				t.Errorf("Serialize() = %x\nwant %x", got, want)
			}
			if a.Len() != len(got) {
				t.Errorf("Len() = %d, want %d", a.Len(), len(got))
			}
			// The serialized NLRI must decode to the same match.
			back, n, err := flowspec.DecodeNLRI(flowspec.IPv4, got)
			if err != nil || n != len(got) || !back.Equal(m) {
				t.Errorf("DecodeNLRI = %q, %d, %v; want %q, %d, nil", back, n, err, m, len(got))
			}
		})
	}
}

func destinationOnly(p netip.Prefix) flowspec.Match {
	m := flowspec.Match{Family: flowspec.IPv6, Components: []flowspec.Component{flowspec.Destination(p)}}
	if p.Addr().Is4() {
		m.Family = flowspec.IPv4
	}
	return m
}

// routeTo returns an Update that announces a discard route of the given kind for dst.
func routeTo(kind wanted.Kind, dst string, med uint32, tags ...community.Community) Update {
	p := netip.MustParsePrefix(dst)
	r := &wanted.Route{Kind: kind, Rule: flowspec.Rule{Match: destinationOnly(p)}, MED: med}
	if kind == wanted.FlowSpec {
		return Update{Path: NewAttributes(1).Path(r, []byte(r.Rule.Match.Key()[1:]), Actions{Extended: "\x80\x06\x00\x00\x00\x00\x00\x00"}, nil)}
	}
	nextHop := map[bool]string{true: "192.0.2.66", false: "100::66"}[p.Addr().Is4()]
	return Update{Path: NewAttributes(1).Path(r, []byte(wanted.RTBHKey(p)[2:]), Actions{}, tags), NextHop: netip.MustParseAddr(nextHop)}
}

func withdrawal(u Update) Update { return Update{u.Path, true, u.NextHop} }

// TestUpdateWireEncoding checks the exact encoding of UPDATEs for each kind of route and session.
func TestUpdateWireEncoding(t *testing.T) {
	const (
		origin    = "400101 00 "
		med       = "800404 00000007 "
		noExport  = "c00804 ffffff01 "
		blackhole = "c00808 ffff029a ffffff01 "
		rule      = "800e0c 0001 85 00 00 06 01200a000001 " // IPv4 FlowSpec, no next hop, dst 10.0.0.1/32
		discard   = "c01008 8006000000000000 "
		large     = "c0200c 00000001 00007467 00000001 "
		own       = "400206 0201 0000fde9 " // a sequence of AS 65001
	)
	flow := routeTo(wanted.FlowSpec, "10.0.0.1/32", 7)
	testRoute := &wanted.Route{Kind: wanted.FlowSpec, MED: 7, Groups: []string{wanted.TestGroup}}
	testRoute.Rule.Match.Family = flowspec.IPv4
	testRule := Update{Path: NewAttributes(1).Path(testRoute, flow.nlri, flow.actions, nil)}
	four, six := routeTo(wanted.RTBH, "10.0.0.1/32", 7), routeTo(wanted.RTBH, "2001:db8:1::/48", 7)
	rows := []struct {
		name string
		own  flowspec.ASN
		// Whether the router, which is in AS 65010, supports 4-octet AS numbers.
		fourOctetAS bool
		Update      Update
		// The three parts of the expected UPDATE, in hexadecimal.
		withdrawn, attrs, routes string
	}{
		{"eBGP", 65001, true, flow, "", origin + own + med + noExport + rule + discard + large, ""},
		{"iBGP", 65010, true, flow, "", origin + "400200 " + med + "400504 00000064 " + noExport + rule + discard + large, ""},
		{"a router without 4-octet AS numbers", 65001, false, flow, "", origin + "400204 0201 fde9 " + med + noExport + rule + discard + large, ""},
		{"a 4-octet local AS toward such a router", 65536, false, flow, "", origin + "400204 0201 5ba0 " + med + noExport + rule + discard + "c01106 0201 00010000 " + large, ""},
		{"a test rule has NO_ADVERTISE", 65001, true, testRule, "", origin + own + med + "c00808 ffffff01 ffffff02 " + rule + discard + large, ""},
		{"a rule is withdrawn", 65001, true, withdrawal(flow), "", "800f0a 0001 85 06 01200a000001", ""},
		{"IPv4 blackhole", 65001, true, four, "", origin + own + "400304 c0000242 " + med + blackhole + large, "200a000001"},
		{"IPv4 blackhole is withdrawn", 65001, true, withdrawal(four), "200a000001", "", ""},
		{"IPv6 blackhole", 65001, true, six, "", origin + own + med + blackhole + "800e1c 0002 01 10 01000000000000000000000000000066 00 3020010db80001 " + large, ""},
		{"IPv6 blackhole is withdrawn", 65001, true, withdrawal(six), "", "800f0a 0002 01 3020010db80001", ""},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			e := newEncoder(&Config{ASN: row.own, Router: wanted.Router{ASN: 65010}}, peerCapabilities{fourOctetAS: row.fourOctetAS})
			got, err := e.encode([]Update{row.Update})
			if err != nil {
				t.Fatal(err)
			}
			withdrawn, attrs := row.withdrawn, strings.ReplaceAll(row.attrs, " ", "")
			body := fmt.Sprintf("%04x%s%04x%s%s", len(withdrawn)/2, withdrawn, len(attrs)/2, attrs, row.routes)
			want := fmt.Sprintf("%s%04x02%s", strings.Repeat("ff", 16), gobgp.BGP_HEADER_LENGTH+len(body)/2, body)
			if diff := cmp.Diff(want, hex.EncodeToString(got)); diff != "" {
				t.Errorf("encoded UPDATE (-want +got):\n%s", diff)
			}
		})
	}
}

// TestUpdatesArePacked checks that routes with the same attributes share UPDATEs of at most 4,096
// octets, and that packing does not reorder withdrawals and announcements.
func TestUpdatesArePacked(t *testing.T) {
	// The routes that host returns differ in their attributes only by the MED.
	host := func(i int, med uint32) Update {
		return routeTo(wanted.FlowSpec, fmt.Sprintf("10.0.%d.%d/32", i/256, i%256), med)
	}
	var many []Update
	for i := range 1000 {
		many = append(many, host(i, 1))
	}
	rows := []struct {
		name    string
		changes []Update
		want    []int // routes in each UPDATE, negative for withdrawals
	}{
		{"by attributes", []Update{host(1, 1), host(2, 2), host(3, 1)}, []int{2, 1}},
		{"by family", []Update{host(1, 1), routeTo(wanted.FlowSpec, "2001:db8::/48", 1)}, []int{1, 1}},
		{"withdrawals of any attributes", []Update{withdrawal(host(1, 1)), withdrawal(host(2, 2))}, []int{-2}},
		{"in order", []Update{host(1, 1), withdrawal(host(2, 1)), host(3, 1), withdrawal(host(1, 1))}, []int{1, -1, 1, -1}},
		// Each rule takes 7 octets, so 1,000 rules need two UPDATEs.
		{"too many for one UPDATE", many, []int{570, 430}},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			e := newEncoder(&Config{ASN: 65001, Router: wanted.Router{ASN: 65010}}, peerCapabilities{fourOctetAS: true})
			messages, err := e.encode(row.changes)
			if err != nil {
				t.Fatal(err)
			}
			var got []int
			for len(messages) > 0 {
				length := binary.BigEndian.Uint16(messages[16:])
				m, err := gobgp.ParseBGPMessage(messages[:length])
				if err != nil || length > 4096 {
					t.Fatalf("parsing an UPDATE of %d octets: error %v; want at most 4096 octets and no error", length, err)
				}
				for _, a := range m.Body.(*gobgp.BGPUpdate).PathAttributes {
					switch a := a.(type) {
					case *gobgp.PathAttributeMpReachNLRI:
						got = append(got, len(a.Value))
					case *gobgp.PathAttributeMpUnreachNLRI:
						got = append(got, -len(a.Value))
					}
				}
				messages = messages[length:]
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("routes per UPDATE (-want +got):\n%s", diff)
			}
		})
	}
}

// TestRouteWithMaxTagsFitsInUpdate checks that an IPv6 Upstream route with MaxTags large
// communities can be encoded, even on a session that needs AS4_PATH as well.
func TestRouteWithMaxTagsFitsInUpdate(t *testing.T) {
	c := routeTo(wanted.Upstream, "2001:db8::1/128", 1, slices.Repeat([]community.Community{community.Tidegate(2)}, MaxTags)...)
	e := newEncoder(&Config{ASN: 65536, Router: wanted.Router{ASN: 65010}}, peerCapabilities{})
	if _, err := e.encode([]Update{c}); err != nil {
		t.Errorf("encode(route with %d tags) = %v, want nil", MaxTags, err)
	}
}
