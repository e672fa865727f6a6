package inventory

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/space"
)

// The longest prefixes that can be diverted. Other networks do not accept longer ones (RFC 7454
// section 6.1.3).
const (
	longestDivertedIPv4 = 24
	longestDivertedIPv6 = 48
)

// Scrubs reports whether the provider is a scrubbing centre, to which prefixes can be diverted.
func (d *Upstream) Scrubs() bool { return len(d.Diverts) > 0 }

// ResolveDiversion returns the action a, with the field Divert set if a names a scrubbing centre.
func (inv *Inventory) ResolveDiversion(a attack.Action) attack.Action {
	for _, service := range a.Upstream() {
		name, _, _ := strings.Cut(service, "/")
		if d, ok := inv.Upstream(name); ok && d.Scrubs() {
			a.Divert = true
		}
	}
	return a
}

// DiversionObstacle returns the reason why the prefix p cannot be diverted, or "" if it can. A route
// cannot leave out any addresses, so all of p must be one customer's and none of it protected.
func (inv *Inventory) DiversionObstacle(p netip.Prefix) string {
	if protected := inv.ProtectedOverlapping(p); len(protected) > 0 {
		return fmt.Sprintf("%s overlaps protected space, which a diversion cannot leave out: %s", p, space.ExemptList(protected))
	}
	_, owner, ok := inv.Owner(p)
	if !ok {
		return fmt.Sprintf("%s is not inside an official prefix of one customer", p)
	}
	for inner, id := range inv.OfficialInside(p) {
		if id != owner.ID {
			return fmt.Sprintf("%s of customer %s contains %s of customer %s, which a diversion cannot leave out", p, owner.ID, inner, id)
		}
	}
	return ""
}

// validateScrubbingCentre checks the prefixes that d scrubs, and that d has no blackhole settings if
// it lists any.
func (c *documentValidator) validateScrubbingCentre(d *Upstream) {
	c.validatePrefixes("diverts", d.Diverts, minOfficialLengths())
	switch {
	case d.OriginASN == 0:
	case !d.Scrubs():
		c.addViolation("origin_asn", "it applies only to diverted prefixes, and the document has none", "remove it, or list the prefixes in diverts")
	case isReservedASN(d.OriginASN):
		c.addViolation("origin_asn", fmt.Sprintf("%d is a reserved ASN", d.OriginASN), "ask the scrubbing centre from which AS it announces your prefixes")
	}
	if !d.Scrubs() || len(d.Diverts) > maxPrefixes {
		return
	}
	outermost := space.Outermost(slices.DeleteFunc(slices.Clone(d.Diverts), func(p netip.Prefix) bool { return !p.IsValid() || p != p.Masked() }))
	for i, p := range d.Diverts {
		longest := longestDivertedIPv6
		if p.Addr().Is4() {
			longest = longestDivertedIPv4
		}
		_, isOutermost := slices.BinarySearchFunc(outermost, p, space.Compare)
		switch {
		case !p.IsValid() || p != p.Masked(): // This has been reported above.
		case p.Bits() > longest:
			c.addViolation(indexedField("diverts", i), fmt.Sprintf("%s is longer than /%d, so other networks would ignore the route", p, longest),
				"write the prefix from the contract with the scrubbing centre")
		case !isOutermost:
			c.addViolation(indexedField("diverts", i), fmt.Sprintf("%s lies inside another listed prefix", p), "remove one of the two prefixes")
		}
	}
	const fix = "describe the provider's blackholing in a separate Upstream document"
	if len(d.Classes) > 0 {
		c.addViolation("classes", "an upstream with diverts is a scrubbing centre, and accepts no blackhole routes", fix)
	}
	for i, text := range d.Communities {
		if one, err := community.Parse(text); err == nil && one == community.Blackhole() {
			c.addViolation(indexedField("communities", i), text+" would make the provider discard all traffic to a diverted prefix", fix)
		}
	}
}

// validateDiversions checks that no router of the scrubbing centre d carries blackhole routes. It
// checks the prefixes only if d has changed, because a new link must never be refused. Such a link
// ends the diversion instead.
func (c *crossValidator) validateDiversions(d *Upstream) {
	if !d.Scrubs() {
		return
	}
	for i, p := range d.Diverts {
		if obstacle := c.inv.DiversionObstacle(p); obstacle != "" && c.touched[d.Ref()] {
			c.addViolation(d.Ref(), indexedField("diverts", i), obstacle, "remove the prefix from the list")
		}
	}
	for other := range c.inv.Upstreams() {
		for i, r := range d.Routers {
			shared := slices.ContainsFunc(other.Routers, func(o UpstreamRouter) bool { return o.Router == r.Router })
			if shared && other.TakesBlackholes() {
				c.addViolation(d.Ref(), indexedField("routers", i)+".router",
					fmt.Sprintf("%s also carries the blackhole routes of upstream %q, so it could discard the traffic of a diverted prefix", r.Router, other.Name),
					"give the scrubbing centre a separate Router document, with another address of the edge router")
			}
		}
	}
}

// validateDiversionStep checks the i-th escalation step of d, which is a diversion. The argument
// field is the path of the step's upstream.
func (c *crossValidator) validateDiversionStep(d *Policy, i int, field string) {
	steps := d.steps()
	centre, ok := c.inv.Upstream(steps[i].Action.Upstreams)
	switch {
	case !ok || !centre.Scrubs():
		c.addViolation(d.Ref(), field, "a diversion goes to exactly one scrubbing centre", "name one Upstream document that has diverts")
	case i == 0 || i < len(steps)-1 || steps[i].Mode != ModeApprove:
		c.addViolation(d.Ref(), field, fmt.Sprintf("upstream %q is a scrubbing centre, and only a person may divert traffic to it", centre.Name),
			"make it the last of several escalation steps (ladder), with mode: approve")
	}
}

// diversionWarnings returns a warning for each listed prefix that cannot be diverted, and a
// reminder of the ROAs for each scrubbing centre among the changed documents refs.
func (inv *Inventory) diversionWarnings(refs []DocumentRef) []string {
	var out []string
	for d := range inv.Upstreams() {
		for _, p := range d.Diverts {
			if obstacle := inv.DiversionObstacle(p); obstacle != "" {
				out = append(out, fmt.Sprintf("upstream %s cannot scrub one of its prefixes: %s; remove it from diverts", d.Name, obstacle))
			}
		}
		for _, f := range [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
			if problem, fix := inv.MissingSession(d, f); problem != "" {
				out = append(out, problem+", so their diversion will be refused: "+fix)
			}
		}
		if d.Scrubs() && slices.Contains(refs, d.Ref()) {
			out = append(out, fmt.Sprintf("upstream %s diverts prefixes, and the nodes do not watch the RPKI, so repeat plan --vrps regularly", d.Name))
		}
	}
	return out
}
