package inventory

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Upstream is the document for a provider or another network that can discard attack traffic before
// it saturates the circuit to the operator. The provider does so when one of the operator's edge
// routers passes it a route with its blackhole communities. Communities are written in the format
// of community.Parse. A document without blackhole and FlowSpec settings describes a circuit that
// is only monitored, such as a peering or a backbone link.
type Upstream struct {
	Name     string                  `level:"3"`
	ASN      flowspec.ASN            `level:"3"`
	Routers  []UpstreamRouter        `level:"3"`
	Capacity flowspec.BytesPerSecond `level:"3"` // total of all circuits to the provider
	// Tag is one of the operator's own communities. It identifies the upstream to the edge routers,
	// and never leaves the network.
	Tag string `level:"3"`
	// Communities are the provider's blackhole communities, which make it discard the traffic of a
	// route.
	Communities []string        `level:"3"`
	Classes     []UpstreamClass `level:"3"`
	// ShortestIPv4, LongestIPv4, ShortestIPv6 and LongestIPv6 bound the prefix lengths that the
	// provider accepts. Zero means single addresses.
	ShortestIPv4 uint8 `level:"3"`
	LongestIPv4  uint8 `level:"3"`
	ShortestIPv6 uint8 `level:"3"`
	LongestIPv6  uint8 `level:"3"`
	// MaxRoutes is the number of simultaneous blackhole routes that the provider accepts. Zero
	// means no limit.
	MaxRoutes int            `level:"3"`
	Effect    UpstreamEffect `level:"3"`
	RPKI      UpstreamRPKI   `level:"3"`
	Note      string         `level:"3"`
	// FlowSpec names the Router documents of the provider's FlowSpec peers. If it is empty, the
	// provider receives no rules.
	FlowSpec []string `level:"6"`
	// MergeRules permits merging rules that have the same match into covering prefixes, across
	// customers, when the provider's quota is too small for the individual rules. The API sets
	// it for a document that names FlowSpec peers, unless the document opts out.
	MergeRules bool `level:"8"`
	// Diverts lists the prefixes that the provider has agreed to scrub when they are announced to
	// it. If the list is not empty, the provider is a scrubbing centre and accepts no blackholes.
	// The fields Tag and Communities then apply to the diversion routes.
	Diverts []netip.Prefix `level:"8"`
	// OriginASN is the AS from which the scrubbing centre announces a diverted prefix. If it is zero,
	// that is either the edge router's AS or the centre's.
	OriginASN flowspec.ASN `level:"9"`
	// CircuitID is the provider's identifier of the circuit, and ReplyTo tells the provider how to
	// reach the operator. Requests for filters quote both.
	CircuitID string `level:"9"`
	ReplyTo   string `level:"9"`
	// RequestTo lists the mail addresses to which such requests are sent.
	RequestTo []string `level:"9"`
	// RequestWebhook names the secret in the nodes' config files that holds the URL to which such
	// requests are posted.
	RequestWebhook string `level:"9"`
}

// UpstreamRouter is one of the operator's edge routers that has a circuit to the provider.
type UpstreamRouter struct {
	// Router is the name of a Router document whose session carries upstream routes.
	Router string `level:"3"`
	// Neighbour is the provider's address in its BGP session with the router, or empty if unknown.
	Neighbour string `level:"3"`
	// Interface is the router's provider-facing interface, as named in SNMP and in the flow store,
	// or empty if unknown.
	Interface string `level:"3"`
	// SNMP is the address of the router's SNMP agent, in the format of ParseAgent. If it is empty,
	// the address in the Router document is used.
	SNMP string `level:"3"`
}

// SNMPPort is the default UDP port of an SNMP agent (RFC 3417).
const SNMPPort = 161

// ParseAgent parses the address of an SNMP agent, which is an IP address with an optional port. The
// port defaults to SNMPPort.
func ParseAgent(text string) (netip.AddrPort, error) {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(a, SNMPPort), nil
	}
	return netip.ParseAddrPort(text)
}

// Agent returns the address of the router's SNMP agent. If u.SNMP is empty or invalid, it returns
// the given address with the default port. The caller takes that address from the Router document.
func (u UpstreamRouter) Agent(address netip.Addr) netip.AddrPort {
	if at, err := ParseAgent(u.SNMP); err == nil {
		return at
	}
	return netip.AddrPortFrom(address, SNMPPort)
}

// UpstreamClass is a class of traffic that the provider can discard selectively when a route
// carries the class's communities. The operator's edge router passes such a route on without
// discarding any traffic itself.
type UpstreamClass struct {
	Name             string           `level:"3"`
	Protocol         uint8            `level:"3"`
	SourcePorts      []flowspec.Range `level:"3"`
	DestinationPorts []flowspec.Range `level:"3"`
	Tag              string           `level:"3"`
	Communities      []string         `level:"3"`
}

// UpstreamEffect specifies how much of the traffic to an address stops when the upstream blackholes
// it.
type UpstreamEffect string

// The values of UpstreamEffect.
const (
	// EffectFull means that all traffic through the upstream's circuits stops.
	EffectFull UpstreamEffect = ""
	// EffectPartial means that only some members discard the traffic, as with the route server of
	// an Internet exchange.
	EffectPartial UpstreamEffect = "partial"
)

// UpstreamRPKI specifies how the provider treats blackhole routes that fail RPKI origin validation
// (RFC 6811), as nearly all host routes do.
type UpstreamRPKI string

// The values of UpstreamRPKI.
const (
	RPKIExempt UpstreamRPKI = ""       // blackhole routes are not validated
	RPKIOrigin UpstreamRPKI = "origin" // invalid blackhole routes are dropped
)

// Ref returns the kind and the name of d.
func (d *Upstream) Ref() DocumentRef { return DocumentRef{KindUpstream, d.Name} }

// TakesHosts reports whether the provider accepts host routes of family f. Tidegate sends providers
// no other blackhole routes.
func (d *Upstream) TakesHosts(f flowspec.Family) bool {
	if f == flowspec.IPv4 {
		return d.LongestIPv4 == 0 || d.LongestIPv4 == 32
	}
	return d.LongestIPv6 == 0 || d.LongestIPv6 == 128
}

// blackholeService holds the tag and the communities that request a blackhole from an upstream,
// either for all traffic or for one of its classes.
type blackholeService struct {
	name        string // "UPSTREAM" or "UPSTREAM/CLASS"
	path        string // field path of the class, or empty
	tag         string
	communities []string
}

func (m blackholeService) fieldPath(name string) string {
	if m.path == "" {
		return name
	}
	return Below(m.path, name)
}

// blackholeServices returns the upstream's full blackhole, followed by one service for each class.
// For a scrubbing centre it returns the diversion. It returns nil if the provider accepts no routes.
func (d *Upstream) blackholeServices() []blackholeService {
	if !d.acceptsRoutes() {
		return nil
	}
	out := []blackholeService{{d.Name, "", d.Tag, d.Communities}}
	for i, k := range d.Classes {
		out = append(out, blackholeService{d.Name + "/" + k.Name, indexedField("classes", i), k.Tag, k.Communities})
	}
	return out
}

// CheckAsked checks that name, which is "UPSTREAM" or "UPSTREAM/CLASS", refers to an existing
// upstream or class that accepts blackhole routes. If not, it returns a problem description and a
// suggested fix. Otherwise both results are empty.
func (inv *Inventory) CheckAsked(name string) (problem, fix string) {
	upstream, class, hasClass := strings.Cut(name, "/")
	d, ok := inv.Upstream(upstream)
	switch {
	case !ok:
		return fmt.Sprintf("there is no upstream %q", Clip(upstream)), "name a provider that has an Upstream document"
	case d.Scrubs():
		return fmt.Sprintf("upstream %q is a scrubbing centre, and accepts no blackhole routes", upstream), "name another upstream"
	case d.MonitoredOnly():
		return fmt.Sprintf("upstream %q is only monitored, and accepts no blackhole routes", upstream), "add tag and communities to its document"
	case d.FiltersOnly():
		return fmt.Sprintf("upstream %q accepts no blackhole routes", upstream), "add tag and communities to its document; its FlowSpec rules need no escalation step"
	case hasClass && !slices.ContainsFunc(d.Classes, func(k UpstreamClass) bool { return k.Name == class }):
		return fmt.Sprintf("upstream %q has no class %q", upstream, Clip(class)), "add the class to its document, or write " + upstream + " alone, which discards everything to the address"
	}
	return "", ""
}
