package inventory

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/reason"
)

// Limits on an Upstream document.
const (
	maxUpstreamRouters = 64
	maxUpstreamClasses = 5
	maxCommunities     = 32
	// minCapacity is the lowest accepted circuit capacity, 1 Mbps. A smaller value indicates a
	// missing unit.
	leastCapacity flowspec.BytesPerSecond = 1e6 / 8
)

// Validate returns the violations in the Upstream document, without consulting other documents.
func (d *Upstream) Validate() []reason.Violation {
	c := checker{ref: d.Ref()}
	c.name("name", d.Name)
	if reservedASN(d.ASN) {
		c.add("asn", fmt.Sprintf("%d is a reserved ASN", d.ASN), "write the provider's ASN")
	}
	if len(d.Routers) > 0 || !d.FiltersOnly() {
		c.upstreamRouters(d.Routers)
	}
	names(&c, "flowspec", d.FlowSpec)
	if d.Capacity != 0 && !(d.Capacity >= leastCapacity && d.Capacity <= maxThreshold) {
		// The negated comparison also rejects NaN.
		c.add("capacity", fmt.Sprintf("%s is not a plausible capacity for transit circuits of a provider", d.Capacity), "write what all of them carry together, such as 100Gbps")
	}
	c.classes(d.Classes)
	c.marks(d)
	c.between("shortest_ipv4", int(d.ShortestIPv4), 0, 32)
	c.between("longest_ipv4", int(d.LongestIPv4), 0, 32)
	c.between("shortest_ipv6", int(d.ShortestIPv6), 0, 128)
	c.between("longest_ipv6", int(d.LongestIPv6), 0, 128)
	if !d.TakesHosts(flowspec.IPv4) && d.LongestIPv4 < 32 {
		c.add("longest_ipv4", fmt.Sprintf("the provider takes nothing longer than /%d, and tidegate announces single addresses only: a /%[1]d would take the target's neighbours offline too", d.LongestIPv4),
			"ask the provider to take a /32 with its blackhole communities, then write 32, or leave it out")
	}
	if l := d.LongestIPv6; l != 0 && l < d.ShortestIPv6 {
		c.add("longest_ipv6", fmt.Sprintf("/%d is shorter than shortest_ipv6, /%d", l, d.ShortestIPv6), "write the prefix lengths that the provider takes, or leave both out")
	}
	c.between("max_routes", d.MaxRoutes, 0, maxCount)
	if d.Effect != EffectFull && d.Effect != EffectPartial {
		c.add("effect", fmt.Sprintf("%q is not known", Clip(string(d.Effect))), "write full, or partial for the route server of an exchange")
	}
	if d.RPKI != RPKIExempt && d.RPKI != RPKIOrigin {
		c.add("rpki", fmt.Sprintf("%q is not known", Clip(string(d.RPKI))), "write exempt, or origin if the provider drops blackhole routes that are invalid")
	}
	c.text("note", d.Note)
	return c.found
}

func (c *checker) upstreamRouters(list []UpstreamRouter) {
	if len(list) == 0 {
		c.add("routers", "the list is empty, so no router can ask the provider", "list the edge routers with a circuit to it, such as {router: edge1-upstream, neighbour: 192.0.2.1}")
	}
	if c.count("routers", len(list), maxUpstreamRouters); len(list) > maxUpstreamRouters {
		return
	}
	for i, r := range list {
		at := item("routers", i)
		c.name(at+".router", r.Router)
		if a, err := netip.ParseAddr(r.Neighbour); err == nil {
			c.routerAddress(at+".neighbour", a)
		} else if r.Neighbour != "" {
			c.add(at+".neighbour", fmt.Sprintf("%q is not an IP address", Clip(r.Neighbour)), "write the provider's address in its BGP session with the router, such as 192.0.2.1")
		}
		c.text(at+".interface", r.Interface)
		if agent, err := ParseAgent(r.SNMP); r.SNMP != "" && (err != nil || agent.Port() == 0) {
			c.add(at+".snmp", fmt.Sprintf("%q is not an address with or without a port", Clip(r.SNMP)), "write where the router answers SNMP, such as 192.0.2.1 or 192.0.2.1:1161")
		} else if r.SNMP != "" {
			c.routerAddress(at+".snmp", agent.Addr())
		}
		if slices.ContainsFunc(list[:i], func(o UpstreamRouter) bool { return o.Router == r.Router && o.Neighbour == r.Neighbour }) {
			c.add(at, fmt.Sprintf("router %q is listed twice with the same neighbour", Clip(r.Router)), "remove one of the two, or name the neighbour of its other session")
		}
	}
}

func (c *checker) classes(list []UpstreamClass) {
	if len(list) > maxUpstreamClasses {
		c.add("classes", fmt.Sprintf("there are %d, at most %d: edge routers keep an entry for each combination of them", len(list), maxUpstreamClasses),
			"write those that you would ask for; the upstream's name alone discards everything")
		return
	}
	seen := map[string]bool{}
	for i, k := range list {
		at := item("classes", i)
		c.name(at+".name", k.Name)
		if seen[k.Name] {
			c.add(at+".name", fmt.Sprintf("%q is there twice", Clip(k.Name)), "give each class a name of its own")
		}
		seen[k.Name] = true
		if k.Protocol == 0 {
			c.add(at+".protocol", "the protocol is missing", "write tcp, udp or an IP protocol number from 1 to 255")
			continue
		}
		c.ports(at+".source_ports", k.Protocol, k.SourcePorts)
		c.ports(at+".destination_ports", k.Protocol, k.DestinationPorts)
	}
}

// validateBlackholeServices checks the tags and communities of the upstream and its classes. An
// edge router uses the tag to select the provider and the communities to send, so each tag must be
// unique and must not be a community of the provider.
func (c *checker) marks(d *Upstream) {
	all := d.marks()
	provider := map[community.Community]bool{} // all communities the provider acts on
	var everything map[community.Community]bool
	for _, m := range all {
		at := m.field("communities")
		own := c.communities(at, m.communities)
		maps.Copy(provider, own)
		switch {
		case m.at == "":
			everything = own
		case len(own) > 0 && maps.Equal(own, everything):
			c.add(at, "with these the provider discards everything, not this class alone", "write what its documentation names for the class, or remove the class")
		}
	}
	tags := map[community.Community]string{}
	for _, m := range all {
		at := m.field("tag")
		tag, ok := c.tag(at, m.tag)
		switch {
		case !ok:
		case tag.ASN == uint32(d.ASN):
			c.add(at, fmt.Sprintf("%s is a community of the provider, AS %d", tag, d.ASN), tagFix)
		case provider[tag]:
			c.add(at, fmt.Sprintf("%s is also one of the provider's communities", tag), tagFix)
		case tags[tag] != "":
			c.add(at, fmt.Sprintf("%s is also the tag of %s: the edge router could not tell them apart", tag, tags[tag]), "give each a tag of its own")
		}
		tags[tag] = m.service
	}
}

const tagFix = "write a community of your own ASN that nothing else uses, such as 64500:9001"

// parseTag parses an upstream's tag. It adds a violation and returns false if text is not a
// community that edge routers can use as a tag.
func (c *checker) tag(field, text string) (community.Community, bool) {
	if text == "" {
		c.add(field, "it is missing: edge routers tell providers apart by it", tagFix)
		return community.Community{}, false
	}
	tag, ok := c.community(field, text)
	switch {
	case !ok:
		return tag, false
	case tag.Form == community.Target || tag.Form == community.Origin:
		c.add(field, fmt.Sprintf("%s is an extended community, which not every edge router can match here", tag), "write a standard one, such as 64500:9001, or a large one, such as 64500:1:9001")
		return tag, false
	case tag == community.Tidegate(tag.ASN):
		c.add(field, fmt.Sprintf("%s is on every route that tidegate announces", tag), tagFix)
		return tag, false
	case tag.WellKnown() || reservedASN(flowspec.ASN(tag.ASN)):
		c.add(field, fmt.Sprintf("%s is a well-known or reserved community, on which routers may act by themselves", tag), tagFix)
		return tag, false
	}
	return tag, true
}

// parseCommunities parses a provider's blackhole communities and returns the set of valid ones. It
// adds violations for an empty or overlong list, and for invalid or duplicate entries.
func (c *checker) communities(field string, list []string) map[community.Community]bool {
	if len(list) == 0 {
		c.add(field, "the provider's blackhole communities are missing", "write what its documentation names, such as 65535:666 (RFC 7999)")
	}
	c.count(field, len(list), maxCommunities)
	seen := map[community.Community]bool{}
	for i, text := range list {
		one, ok := c.community(item(field, i), text)
		if ok && seen[one] {
			c.add(item(field, i), fmt.Sprintf("%s is listed twice", one), "remove one of the two")
		}
		if ok {
			seen[one] = true
		}
	}
	return seen
}

func (c *checker) community(field, text string) (community.Community, bool) {
	one, err := community.Parse(Clip(text))
	if wrong, ok := errors.AsType[*community.Error](err); ok {
		c.add(field, wrong.Problem, wrong.Fix)
	}
	return one, err == nil
}
