package flowspec

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
)

// String returns the name of the type in RFC 8955 section 7, such as "traffic-rate-bytes". The name
// "redirect-to-ip" comes from draft-ietf-idr-flowspec-redirect-ip.
func (t ActionType) String() string {
	switch t {
	case TrafficRateBytes:
		return "traffic-rate-bytes"
	case TrafficRatePackets:
		return "traffic-rate-packets"
	case TrafficAction:
		return "traffic-action"
	case RTRedirect:
		return "rt-redirect"
	case TrafficMarking:
		return "traffic-marking"
	case RedirectToIP:
		return "redirect-to-ip"
	}
	return "action type " + strconv.Itoa(int(t))
}

// Discard returns the action that discards all matching traffic: a traffic-rate-bytes of 0 (RFC
// 8955 section 7.1).
func Discard() Action { return Action{Type: TrafficRateBytes} }

// RateLimit returns the action that limits matching traffic to r bytes per second and discards the
// excess (RFC 8955 section 7.1). The rate is encoded as a 32-bit float, so it may differ from r by
// 6 parts in 10^8.
func RateLimit(r BytesPerSecond) Action { return Action{Type: TrafficRateBytes, Rate: float32(r)} }

// RatePackets returns the action that limits matching traffic to r packets per second and discards
// the excess (RFC 8955 section 7.2). As with RateLimit, the rate is encoded as a 32-bit float.
func RatePackets(r PacketsPerSecond) Action {
	return Action{Type: TrafficRatePackets, Rate: float32(r)}
}

// Sample returns the traffic-action with the S bit set, which makes a router sample and log
// matching packets (RFC 8955 section 7.3). Evaluation still stops at the rule.
func Sample() Action { return Action{Type: TrafficAction, Sample: true} }

// Continue returns the traffic-action with the T bit set, which makes a router evaluate later rules
// too. The bit's name, "terminal action", suggests the opposite (RFC 8955 section 7.3).
func Continue() Action { return Action{Type: TrafficAction, Continue: true} }

// SampleAndContinue returns the traffic-action with both the S and T bits set. Use it to combine
// Sample and Continue, because a rule has at most one traffic-action.
func SampleAndContinue() Action { return Action{Type: TrafficAction, Sample: true, Continue: true} }

// Redirect returns the action that forwards matching packets in the VRF that imports t (RFC 8955
// section 7.4, RFC 8956 section 6.1).
func Redirect(t RouteTarget) Action { return Action{Type: RTRedirect, Target: t} }

// Mark returns the action that sets the DSCP of matching packets, 0 to 63 (RFC 8955 section 7.5).
func Mark(dscp uint8) Action { return Action{Type: TrafficMarking, DSCP: dscp} }

// RedirectIP returns the action that forwards matching packets to the given address instead of
// their destination. If mirror is true, it sets the C bit: the router sends copies to the address
// and forwards the packets normally (draft-ietf-idr-flowspec-redirect-ip section 2). See
// AppendCommunity for the encoding.
func RedirectIP(a netip.Addr, mirror bool) Action {
	return Action{Type: RedirectToIP, Address: a, Copy: mirror}
}

// RouteTargetAS returns the route target ASN:LOCAL. It uses the two-octet AS form (0x8008) if n
// fits, and otherwise the four-octet AS form (0x8208), in which local must fit in 16 bits (RFC 8955
// section 7.4).
func RouteTargetAS(n ASN, local uint32) RouteTarget {
	if n > math.MaxUint16 {
		return RouteTarget{Form: RTFormAS4, ASN: n, Local: local}
	}
	return RouteTarget{Form: RTFormAS2, ASN: n, Local: local}
}

// RouteTargetAddress returns the route target ADDRESS:LOCAL of an IPv4 (0x8108, RFC 8955 section
// 7.4) or an IPv6 address (0x000d in attribute 25, RFC 8956 section 6.1).
func RouteTargetAddress(a netip.Addr, local uint16) RouteTarget {
	if a.Is4() {
		return RouteTarget{Form: RTFormIPv4, Address: a, Local: uint32(local)}
	}
	return RouteTarget{Form: RTFormIPv6, Address: a, Local: uint32(local)}
}

// Discards reports whether the action discards all matching traffic, that is, whether it is a rate
// limit of 0 (RFC 8955 sections 7.1 and 7.2).
func (a Action) Discards() bool {
	return (a.Type == TrafficRateBytes || a.Type == TrafficRatePackets) && a.Rate == 0
}

// Validate returns an error if a router could misinterpret the action. The type must be known, the
// fields of that type must be in range, and all other fields must be zero. A rate must be finite,
// and either 0 or at least 1, because a router may round a smaller rate to 0 and discard all
// matching traffic. A redirect address must be one to which packets can be forwarded. Errors wrap
// ErrAction, ErrRate or ErrValue, and name the field and the fix.
func (a Action) Validate() error {
	// Clear the fields that belong to the action's type in a copy. Any field that remains set is an
	// error.
	rest := a
	rest.Type = 0
	var err error
	switch a.Type {
	case TrafficRateBytes:
		rest.ASN = 0
		rest.Rate = 0
		err = BytesPerSecond(a.Rate).validate()
	case TrafficRatePackets:
		rest.ASN = 0
		rest.Rate = 0
		err = PacketsPerSecond(a.Rate).validate()
	case TrafficAction:
		rest.Continue, rest.Sample = false, false
	case RTRedirect:
		rest.Target = RouteTarget{}
		err = a.Target.Validate()
	case TrafficMarking:
		rest.DSCP = 0
		if most := DSCP.maxValue(IPv4); uint64(a.DSCP) > most {
			err = refuse(ErrValue, "cannot use traffic-marking: field DSCP: %d is above %d", a.DSCP, most)
		}
	case RedirectToIP:
		rest.Address = netip.Addr{}
		rest.Copy = false
		err = validateNextHop(a.Address)
	default:
		return refuse(ErrAction, "cannot use action of type %d: unknown type", a.Type)
	}
	if err != nil {
		return err
	}
	if field := rest.firstNonZeroField(); field != "" {
		return refuse(ErrAction, "cannot use %s: field %s belongs to another action type", a.Type, field).advise("leave %s zero", field)
	}
	return nil
}

// firstNonZeroField returns the name of the first non-zero field other than Type, or "" if there is
// none.
func (a Action) firstNonZeroField() string {
	switch {
	case a.ASN != 0:
		return "ASN"
	case a.Rate != 0:
		return "Rate"
	case a.Continue:
		return "Continue"
	case a.Sample:
		return "Sample"
	case a.DSCP != 0:
		return "DSCP"
	case a.Target != RouteTarget{}:
		return "Target"
	case a.Address != netip.Addr{}:
		return "Address"
	case a.Copy:
		return "Copy"
	}
	return ""
}

// validateNextHop returns an error if packets cannot be redirected to the given address.
func validateNextHop(a netip.Addr) error {
	const errPrefix = "cannot use redirect-to-ip: field Address: "
	switch {
	case !a.IsValid():
		return refuse(ErrValue, errPrefix+"no address is set").advise("set the address that packets are forwarded to")
	case a.Zone() != "":
		return refuse(ErrValue, errPrefix+"%q has a zone, which a BGP community cannot carry", a).advise("write a global address")
	case a.Is4In6():
		return refuse(ErrValue, errPrefix+"%q is an IPv4-mapped IPv6 address", a).advise("write %s", a.Unmap())
	case !a.IsGlobalUnicast(): // Private addresses count as global unicast.
		return refuse(ErrValue, errPrefix+"%q is not a unicast address that packets can be forwarded to",
			a).advise("write a global address")
	}
	return nil
}

// Validate returns an error if t cannot be encoded in its form. RTFormAS2 requires a two-octet AS
// number, the address forms require an address of their family, and all forms except RTFormAS2
// require Local to fit in two octets. Unused fields must be zero. Errors wrap ErrValue.
func (t RouteTarget) Validate() error {
	const errPrefix = "cannot use route target: field "
	switch t.Form {
	case RTFormAS2, RTFormAS4:
		if t.Address != (netip.Addr{}) {
			return refuse(ErrValue, errPrefix+"Address: %q cannot be combined with an AS number",
				t.Address).advise("set either ASN or Address, not both")
		}
		if t.Form == RTFormAS2 && t.ASN > math.MaxUint16 {
			return refuse(ErrValue, errPrefix+"ASN: %d does not fit in two octets", t.ASN).advise("use RTFormAS4 for a four-octet AS number")
		}
	case RTFormIPv4, RTFormIPv6:
		if t.ASN != 0 {
			return refuse(ErrValue, errPrefix+"ASN: %d cannot be combined with an address", t.ASN).advise("set either ASN or Address, not both")
		}
		badIPv4 := t.Form == RTFormIPv4 && !t.Address.Is4()
		badIPv6 := t.Form == RTFormIPv6 && (!t.Address.Is6() || t.Address.Zone() != "")
		if badIPv4 || badIPv6 {
			return refuse(ErrValue, errPrefix+"Address: %q has the wrong address family for this form", t.Address)
		}
	default:
		return refuse(ErrValue, errPrefix+"Form: unknown form %d", t.Form)
	}
	if t.Form != RTFormAS2 && t.Local > math.MaxUint16 {
		return refuse(ErrValue, errPrefix+"Local: %d is above %d, the maximum for this form", t.Local, math.MaxUint16)
	}
	return nil
}

// NewRule returns a rule with match m and the given actions, sorted by type. It copies actions, so
// the caller may reuse the slice. It returns an error if Rule.Validate rejects the rule. It does
// not resolve interfering actions, because it cannot know which one the caller intended.
func NewRule(m Match, actions ...Action) (Rule, error) {
	r := Rule{Match: m, Actions: slices.Clone(actions)}
	slices.SortStableFunc(r.Actions, func(a, b Action) int { return cmp.Compare(a.Type, b.Type) })
	if err := r.Validate(); err != nil {
		return Rule{}, err
	}
	return r, nil
}

// Validate returns an error unless r means the same to every router: the match and all actions must
// be valid, the actions must be sorted by type, and no two of them may interfere. RFC 8955 section
// 7.7 lets each router choose between interfering actions, so Validate rejects:
//   - two actions of the same type, such as two rates, two redirects or two marks;
//   - traffic-rate-bytes with traffic-rate-packets, which interfere according to sections 7.1 and
//     7.2;
//   - a discard (either rate set to 0) with a redirect, a mark or Continue, because no packet
//     remains to act on. A discard with Sample is valid, and samples the discarded packets;
//   - rt-redirect with redirect-to-ip, even if the latter only copies, because both specify a
//     destination;
//   - a redirect-to-ip to an address of the other family, and an IPv6 route target in an IPv4 rule
//     (RFC 8956 section 6.1 defines it only for IPv6).
//
// All other combinations are valid: a rate, a mark and a redirect apply in turn to the remaining
// packets. Errors about interference wrap ErrInterfering.
func (r Rule) Validate() error {
	if err := r.Match.Validate(); err != nil {
		return err
	}
	for i, a := range r.Actions {
		if err := a.validateForFamily(r.Match.Family); err != nil {
			return fmt.Errorf("cannot use rule: %w", err)
		}
		for _, b := range r.Actions[:i] {
			if err := checkInterference(b, a); err != nil {
				return fmt.Errorf("cannot use rule: %w", err)
			}
		}
		if i > 0 && r.Actions[i-1].Type > a.Type {
			return refuse(ErrAction, "cannot use rule: %s after %s", a.Type, r.Actions[i-1].Type).advise("sort actions by type, as NewRule does")
		}
	}
	return nil
}

// validateForFamily validates the action, and checks that it may be used in a rule of family f.
func (a Action) validateForFamily(f Family) error {
	if err := a.Validate(); err != nil {
		return err
	}
	if a.Type == RedirectToIP && a.Address.Is4() != (f == IPv4) {
		return refuse(ErrInterfering, "%s packets redirected to %s, which is of the other family", f, a.Address)
	}
	if a.Type == RTRedirect && a.Target.Form == RTFormIPv6 && f != IPv6 {
		return refuse(ErrInterfering, "%s packets redirected by an IPv6 route target", f).advise("write an AS or an IPv4 address before the colon")
	}
	return nil
}

// checkInterference returns an error if a and b cannot be used in the same rule (see
// Rule.Validate). The order of the arguments does not matter.
func checkInterference(a, b Action) error {
	if a.Type > b.Type {
		a, b = b, a
	}
	switch {
	case a.Type == TrafficAction && b.Type == TrafficAction:
		return refuse(ErrInterfering, "two traffic-actions in one rule").advise("write sample continue as one action, without a comma")
	case a.Type == b.Type, a.Type == TrafficRateBytes && b.Type == TrafficRatePackets, a.Type == RTRedirect && b.Type == RedirectToIP:
		return refuse(ErrInterfering, "%q and %q conflict in one rule: routers differ in which one they apply",
			a, b).advise("remove one of them")
	case a.Discards() && b.Continue:
		return refuse(ErrInterfering, "%q conflicts with %q: discarded packets never reach later rules", a, b).advise("remove continue")
	case a.Discards() && b.Type >= RTRedirect:
		return refuse(ErrInterfering, "%q conflicts with %q: discarded packets cannot be redirected or marked",
			a, b).advise("remove one of them")
	}
	return nil
}
