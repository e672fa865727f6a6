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
	minCapacity flowspec.BytesPerSecond = 1e6 / 8
)

// Validate returns the violations in the Upstream document, without consulting other documents.
func (d *Upstream) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	needsASN := !d.MonitoredOnly() || d.ASN != 0 // A backbone link has no other AS at its far end.
	if needsASN && isReservedASN(d.ASN) {
		c.addViolation("asn", fmt.Sprintf("%d is a reserved ASN", d.ASN), "write the provider's ASN")
	}
	if len(d.Routers) > 0 || d.acceptsRoutes() {
		c.validateUpstreamRouters(d.Routers)
	}
	validateNames(&c, "flowspec", d.FlowSpec)
	c.validateScrubbingCentre(d)
	c.validateProviderContact(d)
	if d.MonitoredOnly() && d.Capacity == 0 {
		c.addViolation("capacity", "the document has no effect: it has neither a capacity nor blackhole or FlowSpec settings",
			"write the capacity of the circuits to monitor, such as 100Gbps, or add tag and communities, or flowspec")
	}
	lacksInterface := func(r UpstreamRouter) bool { return r.Interface == "" }
	if len(d.FlowSpec) > 0 && d.Capacity == 0 && (len(d.Routers) == 0 || slices.ContainsFunc(d.Routers, lacksInterface)) {
		c.addViolation("capacity", "the provider would never get a rule: without a capacity, its circuits never count as full",
			"write their total capacity, such as 100Gbps")
	}
	if d.Capacity != 0 && !(d.Capacity >= minCapacity && d.Capacity <= maxThreshold) {
		// The negated comparison also rejects NaN.
		c.addViolation("capacity", fmt.Sprintf("%s is not a plausible capacity for transit circuits of a provider", d.Capacity),
			"write their total capacity, such as 100Gbps")
	}
	c.validateUpstreamClasses(d.Classes)
	c.validateBlackholeServices(d)
	c.validateRange("shortest_ipv4", int(d.ShortestIPv4), 0, 32)
	c.validateRange("longest_ipv4", int(d.LongestIPv4), 0, 32)
	c.validateRange("shortest_ipv6", int(d.ShortestIPv6), 0, 128)
	c.validateRange("longest_ipv6", int(d.LongestIPv6), 0, 128)
	if !d.TakesHosts(flowspec.IPv4) && d.LongestIPv4 < 32 {
		c.addViolation("longest_ipv4", fmt.Sprintf("the provider accepts no prefix longer than /%d, "+
			"but tidegate announces only single addresses: a /%[1]d would take the target's neighbours offline too", d.LongestIPv4),
			"ask the provider to accept a /32 with its blackhole communities, then set longest_ipv4 to 32 or omit it")
	}
	if l := d.LongestIPv6; l != 0 && l < d.ShortestIPv6 {
		c.addViolation("longest_ipv6", fmt.Sprintf("/%d is shorter than shortest_ipv6, /%d", l, d.ShortestIPv6),
			"write the prefix lengths that the provider accepts, or omit both fields")
	}
	c.validateRange("max_routes", d.MaxRoutes, 0, maxCount)
	if d.Effect != EffectFull && d.Effect != EffectPartial {
		c.addViolation("effect", fmt.Sprintf("%q is not a valid effect", Clip(string(d.Effect))),
			"set effect to full, or to partial for the route server of an exchange")
	}
	if d.RPKI != RPKIExempt && d.RPKI != RPKIOrigin {
		c.addViolation("rpki", fmt.Sprintf("%q is not a valid rpki setting", Clip(string(d.RPKI))),
			"set rpki to exempt, or to origin if the provider drops blackhole routes that are RPKI-invalid")
	}
	c.validateText("note", d.Note)
	return c.violations
}

func (c *documentValidator) validateUpstreamRouters(list []UpstreamRouter) {
	if len(list) == 0 {
		c.addViolation("routers", "the list is empty, so no router can send routes to the provider",
			"list the edge routers that connect to it, such as {router: edge1-upstream, neighbour: 192.0.2.1}")
	}
	c.validateListLength("routers", len(list), maxUpstreamRouters)
	if len(list) > maxUpstreamRouters {
		return
	}
	for i, r := range list {
		at := indexedField("routers", i)
		c.validateName(at+".router", r.Router)
		if a, err := netip.ParseAddr(r.Neighbour); err == nil {
			c.validateRouterAddress(at+".neighbour", a)
		} else if r.Neighbour != "" {
			c.addViolation(at+".neighbour", fmt.Sprintf("%q is not an IP address", Clip(r.Neighbour)), "write the provider's address in its BGP session with the router, such as 192.0.2.1")
		}
		c.validateText(at+".interface", r.Interface)
		if agent, err := ParseAgent(r.SNMP); r.SNMP != "" && (err != nil || agent.Port() == 0) {
			c.addViolation(at+".snmp", fmt.Sprintf("%q is not a valid address or address:port", Clip(r.SNMP)),
				"write the address of the router's SNMP agent, such as 192.0.2.1 or 192.0.2.1:1161")
		} else if r.SNMP != "" {
			c.validateRouterAddress(at+".snmp", agent.Addr())
		}
		if slices.ContainsFunc(list[:i], func(o UpstreamRouter) bool { return o.Router == r.Router && o.Neighbour == r.Neighbour }) {
			c.addViolation(at, fmt.Sprintf("router %q is listed twice with the same neighbour", Clip(r.Router)), "remove the duplicate, or name the neighbour of its other session")
		}
	}
}

func (c *documentValidator) validateUpstreamClasses(list []UpstreamClass) {
	if len(list) > maxUpstreamClasses {
		c.addViolation("classes", fmt.Sprintf("there are %d classes, but the maximum is %d: "+
			"edge routers keep an entry for each combination of them", len(list), maxUpstreamClasses),
			"list only the classes that you would use; the upstream's name alone discards everything")
		return
	}
	seen := map[string]bool{}
	for i, k := range list {
		at := indexedField("classes", i)
		c.validateName(at+".name", k.Name)
		if seen[k.Name] {
			c.addViolation(at+".name", fmt.Sprintf("%q is listed twice", Clip(k.Name)), "give each class a unique name")
		}
		seen[k.Name] = true
		if k.Protocol == 0 {
			c.addViolation(at+".protocol", "the protocol is missing", "write tcp, udp or an IP protocol number from 1 to 255")
			continue
		}
		c.validatePortRanges(at+".source_ports", k.Protocol, k.SourcePorts)
		c.validatePortRanges(at+".destination_ports", k.Protocol, k.DestinationPorts)
	}
}

// validateBlackholeServices checks the tags and communities of the upstream and its classes. An
// edge router uses the tag to select the provider and the communities to send, so each tag must be
// unique and must not be a community of the provider.
func (c *documentValidator) validateBlackholeServices(d *Upstream) {
	all := d.blackholeServices()
	provider := map[community.Community]bool{} // all communities the provider acts on
	var fullBlackhole map[community.Community]bool
	for _, m := range all {
		at := m.fieldPath("communities")
		if d.Scrubs() && len(m.communities) == 0 {
			continue // Many scrubbing centres act on the announcement alone.
		}
		own := c.parseCommunities(at, m.communities)
		maps.Copy(provider, own)
		switch {
		case m.path == "":
			fullBlackhole = own
		case len(own) > 0 && maps.Equal(own, fullBlackhole):
			c.addViolation(at, "with these communities the provider discards all traffic, not only this class",
				"write the communities that the provider documents for the class, or remove the class")
		}
	}
	tags := map[community.Community]string{}
	for _, m := range all {
		at := m.fieldPath("tag")
		tag, ok := c.parseTag(at, m.tag)
		switch {
		case !ok:
		case tag.ASN == uint32(d.ASN):
			c.addViolation(at, fmt.Sprintf("%s is a community of the provider, AS %d", tag, d.ASN), tagFix)
		case provider[tag]:
			c.addViolation(at, fmt.Sprintf("%s is also one of the provider's communities", tag), tagFix)
		case tags[tag] != "":
			c.addViolation(at, fmt.Sprintf("%s is also the tag of %s: the edge router could not distinguish them", tag, tags[tag]),
				"give the upstream and each class a unique tag")
		}
		tags[tag] = m.name
	}
}

const tagFix = "write a community of your own ASN that nothing else uses, such as 64500:9001"

// parseTag parses an upstream's tag. It adds a violation and returns false if text is not a
// community that edge routers can use as a tag.
func (c *documentValidator) parseTag(field, text string) (community.Community, bool) {
	if text == "" {
		c.addViolation(field, "the tag is missing: edge routers need it to distinguish providers", tagFix)
		return community.Community{}, false
	}
	tag, ok := c.parseCommunity(field, text)
	switch {
	case !ok:
		return tag, false
	case tag.Form == community.Target || tag.Form == community.Origin:
		c.addViolation(field, fmt.Sprintf("%s is an extended community, which not every edge router can match here", tag), "write a standard community, such as 64500:9001, or a large community, such as 64500:1:9001")
		return tag, false
	case tag == community.Tidegate(tag.ASN):
		c.addViolation(field, fmt.Sprintf("%s is on every route that tidegate announces", tag), tagFix)
		return tag, false
	case tag.WellKnown() || isReservedASN(flowspec.ASN(tag.ASN)):
		c.addViolation(field, fmt.Sprintf("%s is a well-known or reserved community, on which routers may act by themselves", tag), tagFix)
		return tag, false
	}
	return tag, true
}

// parseCommunities parses a provider's blackhole communities and returns the set of valid ones. It
// adds violations for an empty or overlong list, and for invalid or duplicate entries.
func (c *documentValidator) parseCommunities(field string, list []string) map[community.Community]bool {
	if len(list) == 0 {
		c.addViolation(field, "the provider's blackhole communities are missing",
			"write the communities that the provider documents, such as 65535:666 (RFC 7999)")
	}
	c.validateListLength(field, len(list), maxCommunities)
	seen := map[community.Community]bool{}
	for i, text := range list {
		one, ok := c.parseCommunity(indexedField(field, i), text)
		if ok && seen[one] {
			c.addViolation(indexedField(field, i), fmt.Sprintf("%s is listed twice", one), "remove the duplicate")
		}
		if ok {
			seen[one] = true
		}
	}
	return seen
}

func (c *documentValidator) parseCommunity(field, text string) (community.Community, bool) {
	one, err := community.Parse(Clip(text))
	if wrong, ok := errors.AsType[*community.Error](err); ok {
		c.addViolation(field, wrong.Problem, wrong.Fix)
	}
	return one, err == nil
}
