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

// Service describes traffic that a customer must keep receiving during an attack: one protocol,
// optionally restricted to destination ports. Actions that remove all matched traffic exempt it
// (see Action.SparesServices), but a rate limit still drops its excess. Only the destination port
// of inbound packets counts, so responses from the same port of a remote host are not part of the
// service.
type Service struct {
	// Prefixes lie within the customer's official prefixes. If it is empty, the service applies to
	// all the customer's addresses.
	Prefixes []netip.Prefix
	Protocol uint8
	// Ports holds the destination ports, for TCP and UDP only. If it is empty, the service includes
	// all packets of the protocol.
	Ports []flowspec.Range
	Note  string
}

// Limits for the services of one customer.
const (
	MaxServices        = 64
	MaxServicePrefixes = 256
	MaxServicePorts    = 64
)

func (v Service) flowSpecException() flowspec.Exception {
	return flowspec.Exception{Protocol: v.Protocol, Ports: v.Ports}
}

// Text formats the service for messages, such as "udp/53 at 203.0.113.53".
func (v Service) Text() string {
	text := v.protocolText()
	if len(v.Prefixes) > 0 {
		text += " at " + space.List(v.Prefixes)
	}
	return text
}

// protocolText formats the service's protocol and ports, such as "udp/53".
func (v Service) protocolText() string {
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

// Equal reports whether v and o have the same protocol, prefixes, ports and note.
func (v Service) Equal(o Service) bool {
	return v.Protocol == o.Protocol && v.Note == o.Note && slices.Equal(v.Prefixes, o.Prefixes) && slices.Equal(v.Ports, o.Ports)
}

// covers reports whether every packet of the service o is also a packet of v.
func (v Service) covers(o Service) bool {
	if v.Protocol != o.Protocol {
		return false
	}
	if len(v.Prefixes) > 0 && (len(o.Prefixes) == 0 || !space.Covered(space.Outermost(o.Prefixes), space.Outermost(v.Prefixes))) {
		return false
	}
	if len(v.Ports) == 0 {
		return true
	}
	ports := flowspec.JoinRanges(v.Ports)
	return len(o.Ports) > 0 && slices.Equal(flowspec.CommonRanges(ports, flowspec.JoinRanges(o.Ports)), flowspec.JoinRanges(o.Ports))
}

// WithServices returns the union of the services in a and b in a deterministic order. It omits
// services that another one covers.
func WithServices(a, b []Service) []Service {
	all := slices.Concat(a, b)
	slices.SortStableFunc(all, compareServices)
	var out []Service
	for i, v := range all {
		if !slices.ContainsFunc(out, func(o Service) bool { return o.covers(v) }) &&
			!slices.ContainsFunc(all[i+1:], func(o Service) bool { return o.covers(v) && !v.covers(o) }) {
			out = append(out, v)
		}
	}
	return out
}

func compareServices(a, b Service) int {
	return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), slices.CompareFunc(a.Ports, b.Ports, compareRange), slices.CompareFunc(a.Prefixes, b.Prefixes, space.Compare))
}

// SparesNoMore reports whether the first list of services exempts no more traffic to the targets
// than the second list does. Each service of the first list, restricted to the targets, must be
// covered by a single service of the second.
func SparesNoMore(services, allowed []Service, targets []netip.Prefix) bool {
	for _, v := range services {
		if len(v.Prefixes) > 0 {
			v.Prefixes = space.Intersect(space.Outermost(v.Prefixes), space.Fewest(targets))
			if len(v.Prefixes) == 0 {
				continue
			}
		} else {
			v.Prefixes = space.Fewest(targets)
		}
		if !slices.ContainsFunc(allowed, func(o Service) bool { return o.covers(v) }) {
			return false
		}
	}
	return true
}

// ServicesAttacked returns the services that the attack hits, according to the signal's targets,
// protocols and destination ports.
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

// Part is a group of destination prefixes (Pieces) that share the same matches.
type Part struct {
	Pieces  []netip.Prefix
	Matches []flowspec.Match
}

// Shaped holds the destinations and matches of a mitigation after the customer's allowed services
// have been excluded.
type Shaped struct {
	Parts []Part
	// Spared holds the destinations that get no rule, because allowed services cover all the
	// matched traffic there.
	Spared []netip.Prefix
	// Wide is true if services are exempted at whole destination prefixes, and so at more addresses
	// than they were declared for. This keeps the number of destinations within its limit.
	Wide bool
}

// LeaveServices excludes a customer's services from a mitigation, whose destination prefixes are
// given in the argument pieces and whose matches in variants. It splits a destination if a service
// applies to only a part of it. If the number of destinations would then exceed the limit in the
// argument most, it instead exempts each service at every destination that it overlaps, so that
// less traffic is filtered.
func LeaveServices(pieces []netip.Prefix, variants []flowspec.Match, services []Service, most int) (Shaped, reason.Reason) {
	if len(services) == 0 {
		return Shaped{Parts: []Part{{pieces, variants}}}, reason.Reason{}
	}
	var at []netip.Prefix // prefixes of all services
	for _, v := range services {
		at = append(at, v.Prefixes...)
	}
	at = space.SortedSet(at, space.Compare)
	fine, withinLimit := splitAtPrefixes(pieces, at, most)
	if !withinLimit {
		fine = pieces
	}
	out := Shaped{Wide: !withinLimit}
	partIndex := map[string]int{} // index in out.Parts, by set of services
	for _, p := range fine {
		exceptions, key := ServicesOf(services, p)
		i, known := partIndex[key]
		if !known {
			matches, r := excludeServicesFromMatches(variants, exceptions)
			if r.Code != "" {
				return Shaped{}, r
			}
			i, partIndex[key] = len(out.Parts), len(out.Parts)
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

// splitAtPrefixes splits the destination prefixes in the first list at the boundaries of those
// prefixes of the second list that lie inside them. It returns false if the number of resulting
// prefixes exceeds the limit in the argument most.
func splitAtPrefixes(pieces, prefixes []netip.Prefix, most int) ([]netip.Prefix, bool) {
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

// ServicesOf returns the services that apply to any address in p as FlowSpec exceptions, and a key
// that identifies this subset of services.
func ServicesOf(services []Service, p netip.Prefix) (exceptions []flowspec.Exception, key string) {
	var b strings.Builder
	for i, v := range services {
		if len(v.Prefixes) == 0 || slices.ContainsFunc(v.Prefixes, p.Overlaps) {
			exceptions = append(exceptions, v.flowSpecException())
			fmt.Fprint(&b, i, " ")
		}
	}
	return exceptions, b.String()
}

// excludeServicesFromMatches returns the given matches, narrowed so that they match no packet of
// the services.
func excludeServicesFromMatches(variants []flowspec.Match, services []flowspec.Exception) ([]flowspec.Match, reason.Reason) {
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

// Pieces returns the destination prefixes of all parts, sorted.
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

// Rules returns the total number of rules, which is one per destination and match of each part.
func (x *Shaped) Rules() int {
	n := 0
	for i := range x.Parts {
		n += len(x.Parts[i].Pieces) * len(x.Parts[i].Matches)
	}
	return n
}

// Without returns a copy of x from which the given destination prefixes are removed.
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

// Notes returns messages for the operator about the effect of the exempted services. It returns nil
// if the services did not change the matches.
func (x *Shaped) Notes(customer string, services []Service, variants []flowspec.Match) []string {
	same := len(x.Spared) == 0 && !x.Wide
	for i := range x.Parts {
		same = same && slices.EqualFunc(x.Parts[i].Matches, variants, flowspec.Match.Equal)
	}
	if same { // The services do not overlap the matched traffic.
		return nil
	}
	out := []string{fmt.Sprintf("customer %s keeps %s, by destination port", customer, reason.List(services, Service.Text))}
	if matchesServiceFragments(x.Parts, services) {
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

// matchesServiceFragments reports whether any part matches non-initial fragments that may belong to
// a service with ports.
func matchesServiceFragments(parts []Part, services []Service) bool {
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

// AtPieces returns the services as they are actually exempted. If x.Wide is set, their prefixes are
// widened to the destinations that they overlap.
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
