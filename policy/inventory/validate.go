package inventory

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// Limits on a single document. They are meant to catch typing errors and oversized input, and
// normal documents stay far below them.
const (
	maxNameLength       = 64
	maxTextLength       = 200
	maxPrefixes         = 4096 // per list of prefixes or links
	maxEntries          = 1024 // per other list
	MaxContacts         = 32
	maxTags             = 32
	maxPriority         = 1_000_000
	maxCount            = 10_000_000
	maxDestinationLimit = 1024
	LongestLifetime     = 366 * 24 * time.Hour
	ShortestLife        = time.Second
	asTrans             = 23456 // AS_TRANS (RFC 6793 section 9)
	lastASN16           = 65535 // reserved by RFC 7300
)

// isReservedASN reports whether n is a reserved ASN that no network may use.
func isReservedASN(n flowspec.ASN) bool {
	return n == 0 || n == asTrans || n == lastASN16 || n == math.MaxUint32
}

// minPrefixLengths holds the shortest permitted prefix length for each address family.
type minPrefixLengths struct{ v4, v6 int }

// minOfficialLengths returns the shortest lengths that an official prefix may have.
func minOfficialLengths() minPrefixLengths { return minPrefixLengths{8, 16} }

// minBlockLengths returns the shortest lengths that a prefix of a protected block may have.
func minBlockLengths() minPrefixLengths { return minPrefixLengths{8, 16} }

// minLinkLengths returns the shortest lengths that a link may have. A link that is too wide would
// silently exempt the customer's addresses from mitigation.
func minLinkLengths() minPrefixLengths { return minPrefixLengths{24, 48} }

// minRTBHLengths returns the shortest lengths that the safeguards may permit for a blackhole route.
// They equal the longest prefixes that other networks accept as ordinary routes.
func minRTBHLengths() minPrefixLengths { return minPrefixLengths{24, 48} }

// Ref returns the kind and the id of d.
func (d *Customer) Ref() DocumentRef { return DocumentRef{KindCustomer, string(d.ID)} }

// Ref returns the kind and the name of d.
func (d *ProtectedBlock) Ref() DocumentRef { return DocumentRef{KindProtectedBlock, d.Name} }

// Ref returns the kind and the name of d.
func (d *Router) Ref() DocumentRef { return DocumentRef{KindRouter, d.Name} }

// Ref returns the kind and the name of d.
func (d *Policy) Ref() DocumentRef { return DocumentRef{KindPolicy, d.Name} }

// Ref returns the kind and the name of d.
func (d *Safeguards) Ref() DocumentRef { return DocumentRef{KindSafeguards, d.Name} }

// Kind returns the kind of routes that the session with the router carries. The default is
// FlowSpec.
func (d *Router) Kind() wanted.Kind {
	if d.Carries == 0 {
		return wanted.FlowSpec
	}
	return d.Carries
}

// carriesBlackholes reports whether the session carries blackhole routes, either for the local
// network or for providers.
func (d *Router) carriesBlackholes() bool {
	return d.Kind() == wanted.RTBH || d.Kind() == wanted.Upstream
}

// Speaks reports whether the router accepts routes of family f. A router that lists no families
// accepts both. A blackhole session also needs a discard next hop for the family.
func (d *Router) Speaks(f flowspec.Family) bool {
	if d.carriesBlackholes() && !d.discardNextHop(f).IsValid() {
		return false
	}
	return len(d.Families) == 0 || slices.Contains(d.Families, f)
}

func (d *Router) discardNextHop(f flowspec.Family) netip.Addr {
	if f == flowspec.IPv4 {
		return d.DiscardIPv4
	}
	return d.DiscardIPv6
}

// Hears reports whether the router receives routes of kind k and family f that are addressed to the
// given router groups. An empty list addresses all groups, except for upstream routes, which must
// name the router's own group. Hears always returns false for a provider's router.
func (d *Router) Hears(k wanted.Kind, groups []string, f flowspec.Family) bool {
	if d.Provider || d.Kind() != k || !d.Speaks(f) {
		return false
	}
	toAllGroups := len(groups) == 0 && k != wanted.Upstream
	return toAllGroups || slices.Contains(groups, d.Group)
}

// MaxRules returns the maximum number of rules that may be announced to the router, which is 80 %
// of MaxPrefix.
func (d *Router) MaxRules() int {
	return d.MaxPrefix/100*usableRouterLimitPercent + d.MaxPrefix%100*usableRouterLimitPercent/100
}

// Validate returns the violations in the Customer document, without consulting other documents.
func (d *Customer) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("id", string(d.ID))
	c.validateText("name", d.Name)
	c.validatePrefixes("official", d.Official, minOfficialLengths())
	for i, p := range d.Official {
		c.rejectBuiltInOverlap(indexedField("official", i), p)
	}
	if d.Within != "" {
		c.validateName("within", string(d.Within))
		if d.Within == d.ID {
			c.addViolation("within", "a customer cannot be nested within itself",
				"name the parent customer whose prefixes contain this customer's, or omit within")
		}
	}
	c.validateLinks(d.Links)
	c.validateServices(d)
	validateNames(&c, "tags", d.Tags)
	c.validateListLength("contacts", len(d.Contacts), MaxContacts)
	for i, s := range d.Contacts {
		c.validateContact(indexedField("contacts", i), s)
	}
	c.validateRange("max_mitigations", d.MaxMitigations, 0, maxCount)
	c.validateRange("max_rules", d.MaxRules, 0, maxCount)
	c.validateConsent(d)
	c.validateSelfService(d)
	c.validateMail(d)
	if d.Capacity != 0 && !(d.Capacity >= minCapacity && d.Capacity <= maxThreshold) {
		// The negated comparison also rejects NaN.
		c.addViolation("capacity", fmt.Sprintf("%s is not a plausible capacity", d.Capacity), "write the bandwidth of the access circuits, at least 1Mbps")
	}
	c.validateCapacities(d)
	c.validateCustomerPorts(d.Ports)
	c.validateProbeAddress(d)
	c.validateDetection(&d.Detection)
	return c.violations
}

func (c *documentValidator) validateLinks(links []Link) {
	c.validateListLength("links", len(links), maxPrefixes)
	all := make([]netip.Prefix, len(links))
	for i, l := range links {
		at := indexedField("links", i)
		all[i] = l.Prefix
		if c.validatePrefix(at+".prefix", l.Prefix) {
			c.validatePrefixLength(at+".prefix", l.Prefix, minLinkLengths())
		}
		c.validateText(at+".pe", l.PE)
		c.validateText(at+".interface", l.Interface)
		c.validateOptionalName(at+".block", l.Block)
		switch l.State {
		case LinkInUse, LinkMoving, LinkClean, LinkUnstated, "":
		default:
			c.addViolation(at+".state", fmt.Sprintf("%q is not a valid link state", l.State), "set state to in-use, moving, clean or unstated")
		}
	}
	for i, j := range overlappingPairs(all) {
		if all[i] == all[j] {
			c.addViolation(indexedField("links", i)+".prefix", fmt.Sprintf("%s is listed twice, also as links[%d]", all[i], j), "remove the duplicate")
			continue
		}
		c.addViolation(indexedField("links", i)+".prefix", fmt.Sprintf("%s overlaps %s of links[%d]", all[i], all[j], j),
			"correct the prefix length of one of the two links: links must not overlap")
	}
}

// Validate returns the violations in the ProtectedBlock document, without consulting other
// documents.
func (d *ProtectedBlock) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	switch d.Kind {
	case BlockLinks, BlockInfrastructure, BlockCustomerEdge, BlockIXPLAN, BlockResolver, BlockController, BlockDetector:
	default:
		c.addViolation("purpose", fmt.Sprintf("%q is not a valid purpose for a block", d.Kind),
			"set purpose to link-block, infrastructure, customer-edge, ixp-lan, resolver, controller or detector")
	}
	if len(d.Prefixes) == 0 {
		c.addViolation("prefixes", "a block without prefixes protects nothing", "list its prefixes, or remove the document")
	}
	c.validatePrefixes("prefixes", d.Prefixes, minBlockLengths())
	c.validateText("note", d.Note)
	return c.violations
}

// Validate returns the violations in the Router document, without consulting other documents.
func (d *Router) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	c.validateRouterAddress("address", d.Address)
	if isReservedASN(d.ASN) {
		c.addViolation("asn", fmt.Sprintf("%d is a reserved ASN", d.ASN), "write the router's own ASN")
	}
	if d.Kind() != wanted.Upstream {
		c.validateName("group", d.Group)
	}
	for i, f := range d.Families {
		switch {
		case f != flowspec.IPv4 && f != flowspec.IPv6:
			c.addViolation(indexedField("families", i), fmt.Sprintf("unknown address family %d", uint8(f)), "write ipv4 or ipv6")
		case slices.Contains(d.Families[:i], f):
			c.addViolation(indexedField("families", i), "the family is listed twice", "remove the duplicate")
		}
	}
	switch d.Validation {
	case ValidationIBGP9117, ValidationDisabled:
		if d.carriesBlackholes() {
			c.addViolation("validation", "this setting applies only to FlowSpec rules, but the session carries blackhole routes",
				"omit validation")
		}
	case "":
		if d.carriesBlackholes() {
			break
		}
		c.addViolation("validation",
			"the validation mode is missing: by default a router rejects FlowSpec rules from a central controller (RFC 8955 section 6)",
			"write ibgp-9117 or disabled-by-import-policy, as the router is configured")
	default:
		c.addViolation("validation", fmt.Sprintf("%q is not a valid validation mode", d.Validation),
			"set validation to ibgp-9117 or disabled-by-import-policy")
	}
	c.validateProfileSettings(d)
	c.validateExtraMatches(d)
	c.validateTestPrefixes(d)
	if d.MaxPrefix == 0 {
		c.addViolation("max_prefix", "the prefix limit is missing", "write the router's prefix limit for the session, such as 1000")
	} else {
		c.validateRange("max_prefix", d.MaxPrefix, 2, maxCount)
	}
	c.validateRange("rules_per_second", d.RulesPerSecond, 0, maxCount)
	if d.PasswordSecret != "" && !IsName(d.PasswordSecret) {
		// The message omits the value, which may be the password itself.
		c.addViolation("password_secret", "the value is not a valid secret name",
			"write the name of one of the secrets in the nodes' config files: letters, digits, dots, dashes and underscores")
	}
	validHoldTime := d.HoldTime >= 3*time.Second && d.HoldTime <= math.MaxUint16*time.Second && d.HoldTime%time.Second == 0
	if t := d.HoldTime; t != 0 && !validHoldTime {
		c.addViolation("hold_time", reason.Span(t)+" is not a valid hold time (RFC 4271 section 4.2)",
			"write whole seconds, at least 3s, for example 90s")
	}
	if d.TTLSecurity && d.Multihop > 1 {
		c.addViolation("multihop", "TTL security accepts packets only from directly connected neighbours (RFC 5082)",
			"leave out multihop or ttl_security")
	}
	c.validateRouteKind(d)
	c.validateProviderPeer(d)
	return c.violations
}

// validateProfileSettings checks the router's profile and table size and, for a route reflector,
// the number and the profile of its clients.
func (c *documentValidator) validateProfileSettings(d *Router) {
	c.validateRange("max_entries", d.MaxEntries, 0, maxCount)
	c.validateRange("clients", d.Clients, 0, maxCount)
	c.validateProfileName("profile", "the router", d.Profile, d)
	switch {
	case d.Clients > 0:
		c.validateProfileName("client_profile", "the weakest client", d.ClientProfile, d)
	case d.ClientProfile != "":
		c.addViolation("clients", "the number of clients of this route reflector is missing",
			"set clients to their number, or omit client_profile")
	}
}

// validateProfileName checks that a FlowSpec session names a profile, and that a built-in profile
// suits the router. The argument subject names the device in messages.
func (c *documentValidator) validateProfileName(field, subject, name string, d *Router) {
	if name == "" {
		if d.Kind() == wanted.FlowSpec {
			c.addViolation(field,
				"the profile of "+subject+" is missing, so it is unknown which rules it supports and how many table entries they use",
				"write one of "+strings.Join(profile.Names(), ", ")+"; for any other model write generic, with accept_untested: true")
			return
		}
		if d.MaxEntries != 0 {
			c.addViolation("max_entries", "table entries cannot be counted without a profile",
				"name the router's profile: "+strings.Join(profile.Names(), ", "))
		}
		return
	}
	p, builtIn := profile.Lookup(name)
	switch {
	case builtIn:
		c.validateProfileSuitability(field, p, d)
	case !IsName(name): // Inventory.Check looks up a valid name among the Profile documents.
		c.addViolation(field, fmt.Sprintf("there is no profile %q", Clip(name)), unknownProfileFix())
	}
}

// validateProfileSuitability checks that the router d may use the profile p. An untested profile
// must be accepted explicitly, and the profile must support the session's role and route kind.
func (c *documentValidator) validateProfileSuitability(field string, p *profile.Profile, d *Router) {
	if f, ok := p.Admit(d.AcceptUntested); !ok {
		c.addViolation(field, f.Text, f.Fix)
	}
	// A route reflector only passes blackhole routes on, so it need not support RTBH itself.
	reflects := field == "profile" && d.Clients > 0
	if reflects && p.Base() == "frr" && d.Kind() == wanted.FlowSpec {
		c.addViolation("profile", "as a route reflector FRR sends BGP messages that are too long when there are several hundred rules, "+
			"and all clients lose all rules",
			"write frr-reflector, which limits the rules to those that fit into one message")
	}
	if d.carriesBlackholes() && !p.RTBH.OK && !reflects {
		c.addViolation("carries", fmt.Sprintf("profile %s %s", p.Name, p.RTBH.Instead), "announce blackhole routes to other routers")
	}
}

// validateRouteKind checks the router's Carries field, and that discard next hops are set for
// blackhole sessions and only for them.
func (c *documentValidator) validateRouteKind(d *Router) {
	c.validateDiscardAddress("discard_ipv4", d.DiscardIPv4, flowspec.IPv4)
	c.validateDiscardAddress("discard_ipv6", d.DiscardIPv6, flowspec.IPv6)
	switch d.Kind() {
	case wanted.FlowSpec:
		for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
			if d.discardNextHop(f).IsValid() {
				c.addViolation(discardFieldName(f), "this next hop applies only to blackhole routes, but the session carries flowspec",
					"omit the field, or write carries: rtbh or carries: upstream")
			}
		}
	case wanted.RTBH, wanted.Upstream:
		if d.Kind() == wanted.Upstream {
			c.validateUpstreamSession(d)
		}
		if !d.DiscardIPv4.IsValid() && !d.DiscardIPv6.IsValid() {
			c.addViolation("discard_ipv4", "there is no next hop for blackhole routes",
				"write the address that the router has a discard route for, for example 192.0.2.66, and discard_ipv6, for example 100::1")
			return
		}
		for i, f := range d.Families {
			if (f == flowspec.IPv4 || f == flowspec.IPv6) && !d.discardNextHop(f).IsValid() {
				c.addViolation(discardFieldName(f), fmt.Sprintf("there is no next hop for blackhole routes of families[%d]", i),
					"write the address that the router has a discard route for, or leave the family out")
			}
		}
	default:
		c.addViolation("carries", fmt.Sprintf("unknown route kind %d", uint8(d.Carries)), "set carries to flowspec, rtbh or upstream")
	}
}

// validateUpstreamSession checks the extra constraints on a router that passes blackhole routes on
// to a provider.
func (c *documentValidator) validateUpstreamSession(d *Router) {
	if d.Group != d.Name {
		c.addViolation("group", fmt.Sprintf("%q: a router with carries: upstream cannot be in a group, "+
			"because Upstream documents determine which routes it receives", Clip(d.Group)), "omit group")
	}
	if d.Clients > 0 {
		c.addViolation("clients", "a route reflector would send the blackhole routes meant for one provider to all its clients",
			"write a Router document for a session with the edge router itself")
	}
}

func discardFieldName(f flowspec.Family) string {
	if f == flowspec.IPv4 {
		return "discard_ipv4"
	}
	return "discard_ipv6"
}

// validateDiscardAddress checks that the address, if set, is a usable next hop for blackhole routes
// of family f.
func (c *documentValidator) validateDiscardAddress(field string, a netip.Addr, f flowspec.Family) {
	example := "write an address that the router has a discard route for, for example 192.0.2.66"
	if f == flowspec.IPv6 {
		example = "write an address that the router has a discard route for, for example 100::1 (RFC 6666)"
	}
	switch {
	case !a.IsValid():
	case a.Zone() != "" || a.Is4In6() || a.Is4() != (f == flowspec.IPv4):
		c.addViolation(field, fmt.Sprintf("%s is not an %s address", a, f), example)
	case !a.IsGlobalUnicast():
		c.addViolation(field, fmt.Sprintf("%s cannot be a next hop", a), example)
	}
}

func (c *documentValidator) validateRouterAddress(field string, a netip.Addr) {
	switch {
	case !a.IsValid():
		c.addViolation(field, "the address is missing or invalid", "write the address of the BGP session, for example 192.0.2.1")
	case a.Zone() != "":
		c.addViolation(field, fmt.Sprintf("%s has a zone, which is valid only on one host", a), "write the global address of the router")
	case a.Is4In6():
		c.addViolation(field, fmt.Sprintf("%s is an IPv4-mapped IPv6 address", a), "write "+a.Unmap().String())
	case a.IsUnspecified() || a.IsMulticast() || a == ipv4Prefix(255, 255, 255, 255, 32).Addr():
		c.addViolation(field, fmt.Sprintf("%s is not a unicast address", a), "write the address of the BGP session, for example 192.0.2.1")
	}
}

// Validate returns the violations in the Policy document, without consulting other documents.
func (d *Policy) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	c.validateName("name", d.Name)
	c.validateRange("priority", d.Priority, -maxPriority, maxPriority)
	c.validateVectors("vectors", d.Vectors)
	validateNames(&c, "customers", d.Customers)
	validateNames(&c, "sources", d.Sources)
	validateNames(&c, "groups", d.Groups)
	d.validateSignalHandling(&c)
	c.validateSteps(d)
	c.validateHoldDown(d)
	if d.Lifetime != 0 {
		c.validateLifetime("lifetime", d.Lifetime)
	}
	return c.violations
}

func (c *documentValidator) validateVectors(field string, list []attack.Vector) {
	c.validateListLength(field, len(list), maxEntries)
	if len(list) > maxEntries {
		return
	}
	for i, v := range list {
		if !v.Known() {
			c.addViolation(indexedField(field, i), fmt.Sprintf("there is no vector %q", Clip(string(v))), attack.VectorFix("write", v))
		}
		if slices.Contains(list[:i], v) {
			c.addViolation(indexedField(field, i), fmt.Sprintf("%q is listed twice", Clip(string(v))), "remove the duplicate")
		}
	}
}

// validateAction checks a policy's action without assuming an address family, because the policy's
// targets may be IPv4 or IPv6.
func (c *documentValidator) validateAction(field string, a attack.Action) {
	for _, w := range a.Check(0) {
		c.addViolation(Below(field, w.Field), w.Problem, w.Fix)
	}
}

// Below returns the path "outer.field" of a nested field, or outer if field is empty.
func Below(outer, field string) string {
	if field == "" {
		return outer
	}
	return outer + "." + field
}

// Validate returns the violations in the Safeguards document, without consulting other documents.
func (d *Safeguards) Validate() []reason.Violation {
	c := documentValidator{ref: d.Ref()}
	if d.Name != SafeguardsName {
		c.addViolation("name", fmt.Sprintf("%q: there can be only one Safeguards document", d.Name), "write name: "+SafeguardsName)
	}
	c.validateRange("widest_ipv4", int(d.WidestIPv4), minOfficialLengths().v4, 32)
	c.validateRange("widest_ipv6", int(d.WidestIPv6), minOfficialLengths().v6, 128)
	c.validateRange("max_pieces", d.MaxPieces, 1, maxDestinationLimit)
	c.validateRange("max_mitigations", d.MaxMitigations, 0, maxCount)
	c.validateRange("shortest_rtbh_ipv4", int(d.ShortestRTBH(flowspec.IPv4)), minRTBHLengths().v4, 32)
	c.validateRange("shortest_rtbh_ipv6", int(d.ShortestRTBH(flowspec.IPv6)), minRTBHLengths().v6, 128)
	c.validateRange("max_rtbh_routes", d.RTBHRoutes(), 1, maxDestinationLimit)
	c.validateApprovalSettings(d)
	if t := d.CanaryFor(); t < time.Second || t > time.Hour {
		c.addViolation("canary_time", reason.Span(t)+" is out of range",
			"write a duration from 1s to 1h, or omit canary_time for the default of "+reason.Span(defaultCanaryTime))
	}
	c.validateLifetime("default_lifetime", d.DefaultLifetime)
	c.validateLifetime("max_lifetime", d.MaxLifetime)
	if d.MaxOperatorLifetime != 0 {
		c.validateLifetime("max_operator_lifetime", d.MaxOperatorLifetime)
		if d.MaxOperatorLifetime > 0 && d.MaxOperatorLifetime < d.MaxLifetime {
			c.addViolation("max_operator_lifetime", fmt.Sprintf("%s is shorter than the max_lifetime of %s", reason.Span(d.MaxOperatorLifetime), reason.Span(d.MaxLifetime)),
				"raise or omit max_operator_lifetime")
		}
	}
	if d.DefaultLifetime > d.MaxLifetime {
		c.addViolation("default_lifetime", fmt.Sprintf("%s is longer than the maximum of %s", reason.Span(d.DefaultLifetime), reason.Span(d.MaxLifetime)),
			"lower default_lifetime or raise max_lifetime")
	}
	if p := d.MaxRemovedLinksPercent; !(p >= 0 && p <= 100) {
		// The negated comparison also rejects NaN.
		c.addViolation("max_removed_links_percent", strconv.FormatFloat(p, 'g', -1, 64)+" is not a percentage", "write a number from 0 to 100, for example 2")
	}
	c.validateSafeguardLimits(d)
	return c.violations
}
