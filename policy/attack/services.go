package attack

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Service is packets that a customer goes on to receive during an attack: those of a protocol, to the destination ports
// if it names any. No mitigation takes them away, and a rate limit holds back what is above it. It is about packets to the customer,
// by their destination port only: answers that come back from that port of somebody else are no packets of the service.
type Service struct {
	Prefixes []netip.Prefix // inside the customer's official space; empty: all of the space that is the customer's
	Protocol uint8
	Ports    []flowspec.Range // destination ports, with TCP and UDP only; empty: all packets of the protocol
	Note     string
}

// Bounds of the services of a customer.
const (
	MaxServices        = 64
	MaxServicePrefixes = 256
	MaxServicePorts    = 64
)

func (v Service) exception() flowspec.Exception {
	return flowspec.Exception{Protocol: v.Protocol, Ports: v.Ports}
}

// Text returns the service in words, e.g. "udp/53 at 203.0.113.53".
func (v Service) Text() string {
	text := v.packets()
	if len(v.Prefixes) > 0 {
		text += " at " + space.List(v.Prefixes)
	}
	return text
}

// packets says which packets the service is about, e.g. "udp/53".
func (v Service) packets() string {
	text := fmt.Sprintf("protocol %d", v.Protocol)
	switch v.Protocol {
	case ProtoTCP:
		text = "tcp"
	case ProtoUDP:
		text = "udp"
	}
	var ports []string
	for _, r := range v.Ports {
		ports = append(ports, RangeText(r))
	}
	if len(ports) > 0 {
		text += "/" + strings.Join(ports, ",")
	}
	return text
}

// Equal reports whether both let the same packets through, with the same note.
func (v Service) Equal(o Service) bool {
	return v.Protocol == o.Protocol && v.Note == o.Note && slices.Equal(v.Prefixes, o.Prefixes) && slices.Equal(v.Ports, o.Ports)
}

// holds reports whether all packets of o are packets of v, as far as one service can say.
func (v Service) holds(o Service) bool {
	if v.Protocol != o.Protocol {
		return false
	}
	if len(v.Prefixes) > 0 && (len(o.Prefixes) == 0 || !space.Covered(space.Outermost(o.Prefixes), space.Outermost(v.Prefixes))) {
		return false
	}
	if len(v.Ports) == 0 {
		return true
	}
	mine := flowspec.JoinRanges(v.Ports)
	return len(o.Ports) > 0 && slices.Equal(flowspec.CommonRanges(mine, flowspec.JoinRanges(o.Ports)), flowspec.JoinRanges(o.Ports))
}

// WithServices returns the services of a and of b, none that another one holds, in a fixed order.
func WithServices(a, b []Service) []Service {
	all := slices.Concat(a, b)
	slices.SortStableFunc(all, compareServices)
	var out []Service
	for i, v := range all {
		if !slices.ContainsFunc(out, func(o Service) bool { return o.holds(v) }) &&
			!slices.ContainsFunc(all[i+1:], func(o Service) bool { return o.holds(v) && !v.holds(o) }) {
			out = append(out, v)
		}
	}
	return out
}

func compareServices(a, b Service) int {
	return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), slices.CompareFunc(a.Ports, b.Ports, compareRange), slices.CompareFunc(a.Prefixes, b.Prefixes, space.Compare))
}

// SparesNoMore reports whether every one of the services, as far as it is about the targets, is one of allowed.
func SparesNoMore(services, allowed []Service, targets []netip.Prefix) bool {
	for _, v := range services {
		if len(v.Prefixes) > 0 {
			if v.Prefixes = space.Intersect(space.Outermost(v.Prefixes), space.Fewest(targets)); len(v.Prefixes) == 0 {
				continue
			}
		} else {
			v.Prefixes = space.Fewest(targets)
		}
		if !slices.ContainsFunc(allowed, func(o Service) bool { return o.holds(v) }) {
			return false
		}
	}
	return true
}

// ServicesAttacked returns the services to whose destination ports a signal says that the attack goes.
func ServicesAttacked(services []Service, sig *Signal) []Service {
	protocols := sig.Protocols
	if info, _ := InfoOf(sig.Vector); len(protocols) == 0 {
		protocols = info.Protocols
	}
	return slices.DeleteFunc(slices.Clone(services), func(v Service) bool {
		otherTargets := len(v.Prefixes) > 0 && !slices.ContainsFunc(v.Prefixes, func(p netip.Prefix) bool { return slices.ContainsFunc(sig.Targets, p.Overlaps) })
		otherProtocol := len(protocols) > 0 && !slices.Contains(protocols, v.Protocol)
		if otherTargets || otherProtocol {
			return true
		}
		return len(v.Ports) > 0 && !slices.ContainsFunc(v.Ports, func(r flowspec.Range) bool {
			return slices.ContainsFunc(sig.DestinationPorts, func(o flowspec.Range) bool { return r.Lo <= o.Hi && o.Lo <= r.Hi })
		})
	})
}

// Part is destinations that have the same matches.
type Part struct {
	Pieces  []netip.Prefix
	Matches []flowspec.Match
}

// Shaped is what a mitigation takes, once allowed services are left out of it.
type Shaped struct {
	Parts []Part
	// spared is where everything that would be taken is allowed: nothing is acted on there.
	Spared []netip.Prefix
	Wide   bool // services are spared at more destinations than they are at, to stay within the limit
}

// LeaveServices leaves the services out of what pieces × variants take: a piece that a service is at only a part of falls into
// parts. Beyond most pieces every service is spared at all of a piece that it meets; that acts on less.
func LeaveServices(pieces []netip.Prefix, variants []flowspec.Match, services []Service, most int) (Shaped, reason.Reason) {
	if len(services) == 0 {
		return Shaped{Parts: []Part{{pieces, variants}}}, reason.Reason{}
	}
	var at []netip.Prefix // where services begin and end
	for _, v := range services {
		at = append(at, v.Prefixes...)
	}
	at = space.SortedSet(at, space.Compare)
	fine, whole := divide(pieces, at, most)
	if !whole {
		fine = pieces
	}
	out := Shaped{Wide: !whole}
	of := map[string]int{} // the place of a part, by its services
	for _, p := range fine {
		mine, key := ServicesOf(services, p)
		i, known := of[key]
		if !known {
			matches, r := exceptServices(variants, mine)
			if r.Code != "" {
				return Shaped{}, r
			}
			i, of[key] = len(out.Parts), len(out.Parts)
			out.Parts = append(out.Parts, Part{Matches: matches})
		}
		out.Parts[i].Pieces = append(out.Parts[i].Pieces, p)
	}
	out.Parts = slices.DeleteFunc(out.Parts, func(p Part) bool {
		if len(p.Matches) == 0 {
			out.Spared = append(out.Spared, p.Pieces...)
		}
		return len(p.Matches) == 0
	})
	out.Spared = space.Fewest(out.Spared)
	return out, reason.Reason{}
}

// divide cuts pieces where one of the prefixes begins or ends, and reports whether that makes at most so many.
func divide(pieces, prefixes []netip.Prefix, most int) ([]netip.Prefix, bool) {
	out := slices.Clone(pieces)
	for _, at := range prefixes {
		i := slices.IndexFunc(out, func(p netip.Prefix) bool { return p != at && space.Inside(at, p) })
		if i < 0 {
			continue
		}
		rest := append(space.Subtract(out[i:i+1], []netip.Prefix{at}), at)
		out = slices.Replace(out, i, i+1, rest...)
		if len(out) > most {
			return nil, false
		}
	}
	slices.SortFunc(out, space.Compare)
	return out, true
}

// ServicesOf returns the services that meet p, and a text that tells them from other lists.
func ServicesOf(services []Service, p netip.Prefix) (mine []flowspec.Exception, key string) {
	var b strings.Builder
	for i, v := range services {
		if len(v.Prefixes) == 0 || slices.ContainsFunc(v.Prefixes, p.Overlaps) {
			mine = append(mine, v.exception())
			fmt.Fprint(&b, i, " ")
		}
	}
	return mine, b.String()
}

// exceptServices returns the matches without the packets of services.
func exceptServices(variants []flowspec.Match, services []flowspec.Exception) ([]flowspec.Match, reason.Reason) {
	if len(services) == 0 {
		return variants, reason.Reason{}
	}
	var out []flowspec.Match
	for i := range variants {
		left, err := variants[i].Except(services...)
		if err != nil {
			return nil, reason.UnsafeMatch.Textf("allowed services cannot be left out of %q: %v", variants[i].String(), err)
		}
		out = append(out, left...)
	}
	slices.SortFunc(out, flowspec.Compare)
	out = slices.CompactFunc(out, flowspec.Match.Equal)
	if len(out) > MatchLimit(variants) {
		return nil, reason.TooManyVariants.Textf("leaving the allowed services out needs %d matches for a destination, at most %d are permitted: "+
			"allow fewer ports or ranges, or name fewer in the signal", len(out), MatchLimit(variants))
	}
	return out, reason.Reason{}
}

// Pieces returns the destinations of all parts, sorted.
func (x *Shaped) Pieces() []netip.Prefix {
	if len(x.Parts) == 1 {
		return x.Parts[0].Pieces
	}
	var out []netip.Prefix
	for i := range x.Parts {
		out = append(out, x.Parts[i].Pieces...)
	}
	slices.SortFunc(out, space.Compare)
	return out
}

// Rules returns how many rules the parts come to.
func (x *Shaped) Rules() int {
	n := 0
	for i := range x.Parts {
		n += len(x.Parts[i].Pieces) * len(x.Parts[i].Matches)
	}
	return n
}

// Without returns the parts without some of their destinations.
func (x *Shaped) Without(gone []netip.Prefix) Shaped {
	out := Shaped{Spared: x.Spared, Wide: x.Wide}
	for _, p := range x.Parts {
		left := slices.DeleteFunc(slices.Clone(p.Pieces), func(q netip.Prefix) bool { return slices.Contains(gone, q) })
		if len(left) > 0 {
			out.Parts = append(out.Parts, Part{left, p.Matches})
		}
	}
	return out
}

// Notes says what an engineer should know of services that are left out.
func (x *Shaped) Notes(customer string, services []Service, variants []flowspec.Match) []string {
	same := len(x.Spared) == 0 && !x.Wide
	for i := range x.Parts {
		same = same && slices.EqualFunc(x.Parts[i].Matches, variants, flowspec.Match.Equal)
	}
	if same { // the services are about other packets
		return nil
	}
	out := []string{fmt.Sprintf("customer %s keeps %s, by destination port", customer, reason.List(services, Service.Text))}
	if fragmentsTaken(x.Parts, services) {
		out = append(out, "fragments after the first carry no ports: they are taken, also those of allowed services")
	}
	if len(x.Spared) > 0 {
		out = append(out, fmt.Sprintf("%s is left out: all that would be taken there is allowed", space.List(x.Spared)))
	}
	if x.Wide {
		out = append(out, "allowed services are exempt at whole destinations, also at addresses that have none, to stay within the limit of destinations")
	}
	return out
}

// fragmentsTaken reports whether fragments are taken that may be of a service with ports.
func fragmentsTaken(parts []Part, services []Service) bool {
	for _, p := range parts {
		for i := range p.Matches {
			m := &p.Matches[i]
			for _, v := range services {
				later := flowspec.Match{Family: m.Family, Components: []flowspec.Component{flowspec.Proto(v.Protocol), flowspec.Fragments(flowspec.IsFragment)}}
				if len(v.Ports) > 0 && !m.Disjoint(later) {
					return true
				}
			}
		}
	}
	return false
}

// AtPieces returns the services as they are spared: where that is wider than they are, there.
func (x *Shaped) AtPieces(services []Service) []Service {
	if !x.Wide {
		return services
	}
	out := slices.Clone(services)
	for i, v := range out {
		if len(v.Prefixes) == 0 {
			continue
		}
		var at []netip.Prefix
		for _, p := range slices.Concat(x.Pieces(), x.Spared) {
			if slices.ContainsFunc(v.Prefixes, p.Overlaps) {
				at = append(at, p)
			}
		}
		out[i].Prefixes = space.Outermost(slices.Concat(at, v.Prefixes))
	}
	return WithServices(nil, out)
}
