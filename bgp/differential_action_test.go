package bgp

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	gobgp "github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// gobgpAction converts an action to the corresponding GoBGP type. GoBGP has no specific type for
// two actions. It does not know traffic-rate-packets, and both its constructors and its decoder
// treat the redirect to a route target in attribute 25 as a generic address-specific community.
func gobgpAction(a flowspec.Action) (gobgp.ExtendedCommunityInterface, error) {
	local := uint16(a.Target.Local)
	switch a.Type {
	case flowspec.TrafficRateBytes:
		return gobgp.NewTrafficRateExtended(uint16(a.ASN), a.Rate), nil
	case flowspec.TrafficAction:
		// GoBGP's "terminal" is the T bit, which means "continue evaluation" when set (RFC 8955
		// section 7.3).
		return gobgp.NewTrafficActionExtended(a.Continue, a.Sample), nil
	case flowspec.TrafficMarking:
		return gobgp.NewTrafficRemarkExtended(a.DSCP), nil
	case flowspec.RTRedirect:
		switch a.Target.Form {
		case flowspec.RTFormAS2:
			return gobgp.NewRedirectTwoOctetAsSpecificExtended(uint16(a.Target.ASN), a.Target.Local), nil
		case flowspec.RTFormAS4:
			return gobgp.NewRedirectFourOctetAsSpecificExtended(uint32(a.Target.ASN), local), nil
		case flowspec.RTFormIPv4:
			return gobgp.NewRedirectIPv4AddressSpecificExtended(a.Target.Address, local)
		case flowspec.RTFormIPv6:
			return gobgp.NewIPv6AddressSpecificExtended(0x0d, a.Target.Address, local, true)
		}
	case flowspec.RedirectToIP:
		if a.Address.Is4() {
			return gobgp.NewFlowSpecRedirectToIPv4Extended(a.Address, a.Copy)
		}
		return gobgp.NewFlowSpecRedirectToIPv6Extended(a.Address, a.Copy)
	case flowspec.TrafficRatePackets:
		b, err := flowspec.AppendCommunity(nil, a)
		if err != nil {
			return nil, err
		}
		return gobgp.NewUnknownExtended(0x80, b[1:]), nil
	}
	return nil, fmt.Errorf("no action of type %s", a.Type)
}

// decodeAction decodes one community of either attribute with our codec.
func decodeAction(b []byte) (flowspec.Action, bool, error) {
	if len(b) == 20 {
		return flowspec.DecodeCommunity6([20]byte(b))
	}
	return flowspec.DecodeCommunity([8]byte(b))
}

// TestPropertyGoBGPAgreesOnActions checks random actions of both attributes against GoBGP. Our
// encoding must equal that of GoBGP's constructors, and GoBGP must decode it, inside its path
// attribute, to the same value.
func TestPropertyGoBGPAgreesOnActions(t *testing.T) {
	const each = 2000
	r := flowspectest.New(8955)
	same := cmp.Comparer(func(a, b netip.Addr) bool { return a == b })
	for form := range flowspectest.Forms {
		for range each {
			a := flowspectest.Action(r, form)
			wire, err := flowspec.AppendCommunity(nil, a)
			if err != nil {
				t.Fatalf("AppendCommunity(%s): %v", a, err)
			}
			want, err := gobgpAction(a)
			if err != nil {
				t.Fatalf("gobgpAction(%s): %v", a, err)
			}
			theirs, err := want.Serialize()
			if err != nil || !bytes.Equal(theirs, wire) {
				t.Fatalf("%s: our encoding is %x, GoBGP's is %x, error %v; want equal encodings", a, wire, theirs, err)
			}
			attribute, got, err := gobgpDecodeAction(a.Attribute(), wire)
			if err != nil {
				t.Fatalf("%s: GoBGP cannot decode %x: %v", a, wire, err)
			}
			if diff := cmp.Diff(want, got, same); diff != "" {
				t.Fatalf("%s: GoBGP's decoding of %x (-want +got):\n%s", a, wire, diff)
			}
			if again, err := attribute.Serialize(); err != nil || !bytes.HasSuffix(again, wire) || len(again) != 3+len(wire) {
				t.Fatalf("%s: GoBGP re-encodes the attribute as %x, want a 3-octet header followed by %x; error %v", a, again, wire, err)
			}
			if back, ok, err := decodeAction(theirs); err != nil || !ok || back != a {
				t.Fatalf("decodeAction(%x) = %s, %t, %v; want %s, true, nil", theirs, back, ok, err, a)
			}
		}
	}
}

// gobgpDecodeAction uses GoBGP to decode a path attribute that contains one community.
func gobgpDecodeAction(kind uint8, wire []byte) (gobgp.PathAttributeInterface, gobgp.ExtendedCommunityInterface, error) {
	b := append([]byte{0xc0, kind, byte(len(wire))}, wire...)
	attribute, err := gobgp.GetPathAttribute(b)
	if err != nil {
		return nil, nil, err
	}
	if err := attribute.DecodeFromBytes(b); err != nil {
		return nil, nil, err
	}
	var list []gobgp.ExtendedCommunityInterface
	switch a := attribute.(type) {
	case *gobgp.PathAttributeExtendedCommunities:
		list = a.Value
	case *gobgp.PathAttributeIP6ExtendedCommunities:
		list = a.Value
	}
	if len(list) != 1 {
		return nil, nil, fmt.Errorf("a %T with %d communities", attribute, len(list))
	}
	return attribute, list[0], nil
}

// TestGoBGPEncodesIPv6RedirectDifferently documents that GoBGP's constructor for an IPv6 redirect
// uses an unassigned type in attribute 25, whereas RFC 8956 section 6.1 specifies 0x000d. Once
// GoBGP is fixed, gobgpAction can use that constructor.
func TestGoBGPEncodesIPv6RedirectDifferently(t *testing.T) {
	address := netip.MustParseAddr("2001:db8::1")
	theirs, err := gobgp.NewRedirectIPv6AddressSpecificExtended(address, 7)
	if err != nil {
		t.Fatal(err)
	}
	got, err := theirs.Serialize()
	if err != nil {
		t.Fatal(err)
	}
	want, err := flowspec.AppendCommunity(nil, flowspec.Redirect(flowspec.RouteTargetAddress(address, 7)))
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Equal(got, want) {
		t.Errorf("GoBGP encodes the redirect as %x like we do, want a difference; if GoBGP was fixed, delete this test", got)
	}
	if a, ok, err := decodeAction(got); ok || err != nil {
		t.Errorf("decodeAction(%x) = %s, %t, %v; want no action and no error", got, a, ok, err)
	}
}

// TestPropertyGoBGPAgreesOnRandomCommunities decodes random communities, most of them with a type
// close to that of an action. Our codec and GoBGP must agree on whether each one is an action, and
// on which action it is.
func TestPropertyGoBGPAgreesOnRandomCommunities(t *testing.T) {
	r := flowspectest.New(4360)
	actions := 0
	for range 50_000 {
		var b [8]byte
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		if r.IntN(4) > 0 {
			b[0], b[1] = []byte{0x80, 0x81, 0x82, 0x01, 0x00}[r.IntN(5)], byte(4+r.IntN(11))
		}
		agree, err := compareCommunity(b)
		if err != nil {
			t.Fatalf("compareCommunity(%x): %v", b, err)
		}
		if agree {
			actions++
		}
	}
	if actions < 2000 {
		t.Errorf("%d of the random communities are actions, want at least 2000", actions)
	}
}

// compareCommunity reports whether our codec and GoBGP both decode b as the same action. It returns
// an error if they disagree, apart from the known differences.
func compareCommunity(b [8]byte) (action bool, err error) {
	ours, ok, refused := flowspec.DecodeCommunity(b)
	switch kind := [2]byte(b[:]); {
	case kind == [2]byte{0x80, 0x0c}: // traffic-rate-packets, for which GoBGP has no type
		return false, nil
	case kind == [2]byte{0x01, 0x0c} && (b[6] != 0 || b[7] > 1): // redirect-to-ip with reserved bits, which we ignore
		return false, nil
	}
	theirs, err := gobgp.ParseExtended(b[:])
	if err != nil { // GoBGP also validates other community types, such as MUP
		if ok {
			return false, fmt.Errorf("our codec decodes the action %s, but GoBGP fails: %w", ours, err)
		}
		return false, nil
	}
	known := false
	switch theirs.(type) {
	case *gobgp.TrafficRateExtended, *gobgp.TrafficActionExtended, *gobgp.TrafficRemarkExtended,
		*gobgp.RedirectTwoOctetAsSpecificExtended, *gobgp.RedirectIPv4AddressSpecificExtended, *gobgp.RedirectFourOctetAsSpecificExtended,
		*gobgp.FlowSpecRedirectToIPv4Extended:
		known = true
	}
	switch {
	case b[0] != 0x80 && b[1] != 0x08 && known:
		// GoBGP treats unassigned types such as 0x8106 like those that begin with 0x80.
		if ok {
			return false, fmt.Errorf("our codec decodes an unassigned type as the action %s, want no action", ours)
		}
		return false, nil
	case refused != nil && known: // a rate that is not finite, which GoBGP does not check
		return false, nil
	case ok != known:
		return false, fmt.Errorf("our codec decodes %s (is an action: %t), but GoBGP decodes a %T", ours, ok, theirs)
	case !ok:
		return false, nil
	}
	want, err := gobgpAction(ours)
	if err != nil {
		return false, err
	}
	if !sameAction(want, theirs) {
		return false, fmt.Errorf("our codec decodes %s, but GoBGP decodes %s", ours, theirs)
	}
	return true, nil
}

// sameAction reports whether GoBGP's decoded action got equals want. It allows for two values that
// GoBGP does not normalize: a negative rate means 0 (RFC 8955 section 7.1), and the bits of a
// traffic-marking above the DSCP are reserved (section 7.5).
func sameAction(want, got gobgp.ExtendedCommunityInterface) bool {
	switch g := got.(type) {
	case *gobgp.TrafficRateExtended:
		w, ok := want.(*gobgp.TrafficRateExtended)
		return ok && w.AS == g.AS && w.Rate == max(g.Rate, 0)
	case *gobgp.TrafficRemarkExtended:
		w, ok := want.(*gobgp.TrafficRemarkExtended)
		return ok && w.DSCP == g.DSCP&0x3f
	}
	return cmp.Equal(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b }))
}
