package profile

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Source identifies the document or test on which a statement in a profile is based.
type Source struct {
	Title string // document title or test name
	Part  string // section; empty for the whole document
	URL   string // URL or path in this repository
	Date  string // publication date or release
}

// String formats the source as a citation, with its title, part, date and URL.
func (s Source) String() string {
	out := s.Title
	if s.Part != "" {
		out += ", " + s.Part
	}
	if s.Date != "" {
		out += " (" + s.Date + ")"
	}
	if s.URL != "" {
		out += ", " + s.URL
	}
	return out
}

// Basis describes the kind of evidence for a statement in a profile.
type Basis uint8

// The kinds of basis.
const (
	Published Basis = iota + 1 // stated by the vendor or project
	Measured                   // shown by a test in this repository
	Assumed                    // considered likely or safe
)

// String returns the basis in one word.
func (b Basis) String() string {
	switch b {
	case Published:
		return "published"
	case Measured:
		return "measured"
	case Assumed:
		return "assumed"
	}
	return "unknown"
}

// Support describes whether a router implements a feature exactly as the RFCs specify.
type Support struct {
	OK bool
	// Instead describes the router's actual behaviour if OK is false. It completes a sentence that
	// begins with the profile's name.
	Instead string
	Basis   Basis
	Source  Source
}

// An Ability is a router capability that an action requires. Abilities are finer-grained than
// flowspec action types, because routers differ in the details: discarding is distinct from rate
// limiting, and each bit of a traffic-action is a separate ability.
type Ability uint8

// The abilities.
const (
	Discards        Ability = iota + 1 // traffic-rate-bytes 0 (RFC 8955 section 7.1)
	PolicesBytes                       // traffic-rate-bytes above 0
	PolicesPackets                     // traffic-rate-packets (RFC 8955 section 7.2)
	Continues                          // terminal bit T of traffic-action (RFC 8955 section 7.3)
	Samples                            // bit S of traffic-action
	RedirectsAS2                       // rt-redirect, two-octet AS: 0x8008 (RFC 8955 section 7.4)
	RedirectsIPv4RT                    // rt-redirect, IPv4 address: 0x8108
	RedirectsAS4                       // rt-redirect, four-octet AS: 0x8208
	// RedirectsIPv6RT is rt-redirect with an IPv6 address: 0x000d in attribute 25 (RFC 8956 section
	// 6.1).
	RedirectsIPv6RT
	Marks           // traffic-marking (RFC 8955 section 7.5)
	RedirectsToIPv4 // draft-ietf-idr-flowspec-redirect-ip: 0x010c with an IPv4 address
	// RedirectsToIPv6 is the same draft's redirect to an IPv6 address: 0x000c in attribute 25.
	RedirectsToIPv6
	CopiesToIP // the C (copy) bit of redirect-to-ip
)

// allAbilities returns every Ability, in order.
func allAbilities() []Ability {
	var out []Ability
	for a := Discards; a <= CopiesToIP; a++ {
		out = append(out, a)
	}
	return out
}

// String returns the name of the ability in RFC terminology.
func (a Ability) String() string {
	switch a {
	case Discards:
		return "discard"
	case PolicesBytes:
		return "traffic-rate-bytes"
	case PolicesPackets:
		return "traffic-rate-packets"
	case Continues:
		return "traffic-action continue"
	case Samples:
		return "traffic-action sample"
	case RedirectsAS2:
		return "rt-redirect, 2-octet AS"
	case RedirectsIPv4RT:
		return "rt-redirect, IPv4 address"
	case RedirectsAS4:
		return "rt-redirect, 4-octet AS"
	case RedirectsIPv6RT:
		return "rt-redirect, IPv6 address"
	case Marks:
		return "traffic-marking"
	case RedirectsToIPv4:
		return "redirect to an IPv4 address"
	case RedirectsToIPv6:
		return "redirect to an IPv6 address"
	case CopiesToIP:
		return "copy to an address"
	}
	return "unknown ability"
}

// Needs returns the abilities that action a requires. A traffic-action with no bit set requires
// none, because it specifies the default behaviour. An unknown action type requires an ability that
// no router has.
func Needs(a flowspec.Action) []Ability {
	switch a.Type {
	case flowspec.TrafficRateBytes:
		if a.Rate == 0 {
			return []Ability{Discards}
		}
		return []Ability{PolicesBytes}
	case flowspec.TrafficRatePackets:
		if a.Rate == 0 {
			return []Ability{PolicesPackets, Discards}
		}
		return []Ability{PolicesPackets}
	case flowspec.TrafficAction:
		var out []Ability
		if a.Continue {
			out = append(out, Continues)
		}
		if a.Sample {
			out = append(out, Samples)
		}
		return out
	case flowspec.RTRedirect:
		return []Ability{redirectAbility(a.Target.Form)}
	case flowspec.TrafficMarking:
		return []Ability{Marks}
	case flowspec.RedirectToIP:
		out := []Ability{RedirectsToIPv6}
		if a.Address.Is4() {
			out[0] = RedirectsToIPv4
		}
		if a.Copy {
			out = append(out, CopiesToIP)
		}
		return out
	}
	return []Ability{0}
}

func redirectAbility(f flowspec.RTForm) Ability {
	switch f {
	case flowspec.RTFormAS2:
		return RedirectsAS2
	case flowspec.RTFormIPv4:
		return RedirectsIPv4RT
	case flowspec.RTFormAS4:
		return RedirectsAS4
	case flowspec.RTFormIPv6:
		return RedirectsIPv6RT
	}
	return 0
}
