package inventory

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/internal/opaque"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Check returns the conflicts between the touched documents and the other documents of inv, which
// is the inventory as it would be after the change. The caller also lists removed documents in
// touched, so that dangling references to them are reported. A conflict between two touched
// documents is reported once. The cost is proportional to the touched documents, plus one pass over
// the documents that could refer to them.
//
// Check enforces these rules:
//   - Official prefixes of two customers are never equal. They may overlap only if the inner
//     customer is declared, directly or transitively, to be nested in the outer one.
//   - Every official prefix of a nested customer lies inside an official prefix of its parent.
//   - Links of two customers do not overlap, and the block that a link names exists and contains
//     it.
//   - A customer's probe address does not belong to another customer.
//   - Customers that share a circuit state the same capacity for it.
//   - No two routers have the same address, and their profiles exist and suit them.
//   - The customers, groups, upstreams and scrubbers that a policy names exist. Its lifetime is
//     within the safeguards, and it blackholes only if a router carries blackhole routes.
//   - The routers of an upstream exist and carry upstream routes. Two upstreams share neither a tag
//     nor a BGP neighbour.
//   - An upstream's tags belong to the AS of its routers, or to a private AS.
//   - A scrubbing centre's prefixes can be diverted, and its routers carry no blackhole routes.
//   - The aggregates of two Network documents do not overlap.
//   - The canary router of the safeguards, if set, exists and is neither a provider's peer nor a
//     route reflector.
func (inv *Inventory) Check(touched []DocumentRef) []reason.Violation {
	c := &crossValidator{inv: inv, touched: make(map[DocumentRef]bool, len(touched))}
	for _, ref := range touched {
		c.touched[ref] = true
	}
	for _, ref := range sortedRefs(c.touched) {
		if ref.Kind == KindCustomer {
			if d, ok := inv.Customer(CustomerID(ref.Name)); ok {
				c.validateCustomer(d)
			}
		}
	}
	c.validateDependentCustomers()
	c.validateSharedCircuits()
	c.validateUniqueRouterAddresses()
	c.validateRouterProfiles()
	c.validateUpstreams()
	c.validateNetworks()
	c.validatePolicies()
	c.validateCanaryRouter()
	return c.violations
}

func sortedRefs(set map[DocumentRef]bool) []DocumentRef {
	refs := make([]DocumentRef, 0, len(set))
	for ref := range set {
		refs = append(refs, ref)
	}
	slices.SortFunc(refs, CompareRefs)
	return refs
}

// CompareRefs orders document references by kind, in the order of AllDocumentKinds, and then by
// name.
func CompareRefs(a, b DocumentRef) int {
	if a.Kind != b.Kind {
		kinds := AllDocumentKinds()
		if d := slices.Index(kinds, a.Kind) - slices.Index(kinds, b.Kind); d != 0 {
			return d
		}
	}
	switch {
	case a.Name < b.Name:
		return -1
	case a.Name > b.Name:
		return 1
	}
	return 0
}

// crossValidator collects the conflicts between the touched documents, which are those that a
// change adds, replaces or removes, and the rest of an inventory.
type crossValidator struct {
	inv        *Inventory
	touched    map[DocumentRef]bool
	violations []reason.Violation
}

func (c *crossValidator) addViolation(ref DocumentRef, field, problem, fix string) {
	c.violations = append(c.violations, reason.Violation{Document: ref.String(), Field: field, Problem: problem, Fix: fix})
}

func (c *crossValidator) validateCustomer(d *Customer) {
	c.validateNesting(d)
	c.validateProbeOwner(d)
	for i, p := range d.Official {
		if p, ok := space.Canonical(p); ok {
			c.validateOfficialOverlap(d, i, p)
		}
	}
	for i := range d.Links {
		if p, ok := space.Canonical(d.Links[i].Prefix); ok {
			c.validateLinkOverlap(d, i, p)
			c.validateLinkBlock(d, i, p)
		}
	}
}

// validateNesting checks that the parent named in d.Within exists, that the nesting has no cycle,
// and that the parent's official prefixes contain those of d.
func (c *crossValidator) validateNesting(d *Customer) {
	if d.Within == "" {
		return
	}
	parent, ok := c.inv.Customer(d.Within)
	if !ok {
		c.addViolation(d.Ref(), "within", fmt.Sprintf("there is no customer %q", d.Within), "name an existing customer, or omit within")
		return
	}
	if c.isNestedIn(parent, d.ID) {
		c.addViolation(d.Ref(), "within", fmt.Sprintf("%q is itself nested within %q: the nesting is circular", d.Within, d.ID),
			"leave out within for the outermost customer")
		return
	}
	for i, p := range d.Official {
		if !slices.ContainsFunc(parent.Official, func(q netip.Prefix) bool { return prefixContains(q, p) }) {
			c.addViolation(d.Ref(), indexedField("official", i), fmt.Sprintf("%s is not inside an official prefix of %q, the parent of %q",
				p, parent.ID, d.ID), "correct the prefix, leave out within, or create a separate customer for this prefix")
		}
	}
}

// isNestedIn reports whether d is declared to be nested in the customer id, directly or
// transitively.
func (c *crossValidator) isNestedIn(d *Customer, id CustomerID) bool {
	seen := map[CustomerID]bool{} // stops the loop if other customers form a cycle
	for d.Within != "" && !seen[d.ID] {
		if d.Within == id {
			return true
		}
		seen[d.ID] = true
		parent, ok := c.inv.Customer(d.Within)
		if !ok {
			return false
		}
		d = parent
	}
	return false
}

// prefixContains reports whether inner is equal to outer or lies inside it.
func prefixContains(outer, inner netip.Prefix) bool {
	return outer.Bits() <= inner.Bits() && outer.Overlaps(inner)
}

// validateOfficialOverlap checks p, the i-th official prefix of d, against the official prefixes of
// other customers that contain it or lie inside it.
func (c *crossValidator) validateOfficialOverlap(d *Customer, i int, p netip.Prefix) {
	for q, o := range opaque.Read(c.inv.official).Table.Supernets(p) {
		for _, other := range o.owners {
			switch {
			case other.ID == d.ID:
			case p == q:
				if !c.touched[other.Ref()] || d.ID < other.ID {
					c.addViolation(d.Ref(), indexedField("official", i), fmt.Sprintf("%s is also an official prefix of customer %q", p, other.ID),
						"remove the prefix from one of the customers: a prefix can have only one owner")
				}
			case !c.isNestedIn(d, other.ID):
				c.addViolation(d.Ref(), indexedField("official", i), fmt.Sprintf("%s lies inside %s of customer %q", p, q, other.ID),
					fmt.Sprintf("declare within: %s, or correct the prefix", other.ID))
			}
		}
	}
	for q, o := range opaque.Read(c.inv.official).Table.Subnets(p) {
		for _, other := range o.owners {
			// If the inner customer was changed too, its own validation reports the conflict.
			sameOwnerOrPrefix := other.ID == d.ID || p == q
			if sameOwnerOrPrefix || c.touched[other.Ref()] || c.isNestedIn(other, d.ID) {
				continue
			}
			c.addViolation(d.Ref(), indexedField("official", i), fmt.Sprintf("%s contains %s of customer %q", p, q, other.ID),
				fmt.Sprintf("declare within: %s in customer %q, or correct the prefix", d.ID, other.ID))
		}
	}
}

// validateLinkOverlap checks that p, the i-th link of d, does not overlap a link of another
// customer.
func (c *crossValidator) validateLinkOverlap(d *Customer, i int, p netip.Prefix) {
	report := func(q netip.Prefix, ps *protectedEntry) {
		for _, e := range ps.exemptions {
			other := DocumentRef{KindCustomer, e.Name}
			// A conflict between two changed customers is reported only for the one with the lower
			// ID.
			reportedForOther := c.touched[other] && e.Name < string(d.ID)
			if e.Kind != space.ExemptLink || e.Name == string(d.ID) || reportedForOther {
				continue
			}
			problem := fmt.Sprintf("%s overlaps link %s of customer %q", p, q, e.Name)
			if p == q {
				problem = fmt.Sprintf("%s is also a link of customer %q", p, e.Name)
			}
			c.addViolation(d.Ref(), indexedField("links", i)+".prefix", problem,
				"correct the prefix, or remove the link from one of the customers: a link belongs to only one customer")
		}
	}
	for q, ps := range opaque.Read(c.inv.protected).Table.Supernets(p) {
		report(q, ps)
	}
	for q, ps := range opaque.Read(c.inv.protected).Table.Subnets(p) {
		if q != p {
			report(q, ps)
		}
	}
}

// validateLinkBlock checks that the protected block named by the i-th link of d exists and contains
// the link's prefix p.
func (c *crossValidator) validateLinkBlock(d *Customer, i int, p netip.Prefix) {
	name := d.Links[i].Block
	if name == "" {
		return
	}
	field := indexedField("links", i) + ".block"
	b, ok := c.inv.Block(name)
	if !ok {
		c.addViolation(d.Ref(), field, fmt.Sprintf("there is no protected block %q", name), "name an existing block, or omit the field")
		return
	}
	if !slices.ContainsFunc(b.Prefixes, func(q netip.Prefix) bool { return prefixContains(q, p) }) {
		c.addViolation(d.Ref(), field, fmt.Sprintf("protected block %q does not contain %s", name, p),
			"name the block that the link was allocated from, or correct one of the two prefixes")
	}
}

// validateDependentCustomers validates the unchanged customers that a change to another customer or
// to a protected block may affect.
func (c *crossValidator) validateDependentCustomers() {
	if !c.isKindTouched(KindCustomer) && !c.isKindTouched(KindProtectedBlock) {
		return
	}
	for d := range c.inv.Customers() {
		if c.touched[d.Ref()] {
			continue
		}
		if d.Within != "" && c.touched[DocumentRef{KindCustomer, string(d.Within)}] {
			c.validateNesting(d)
		}
		c.revalidateIfAncestorChanged(d)
		c.validateProbeOwner(d)
		for i := range d.Links {
			l := &d.Links[i]
			if l.Block == "" || !c.touched[DocumentRef{KindProtectedBlock, l.Block}] {
				continue
			}
			if p, ok := space.Canonical(l.Prefix); ok {
				c.validateLinkBlock(d, i, p)
			}
		}
	}
}

// revalidateIfAncestorChanged revalidates the official prefixes of the nested customer d if a
// customer in its chain of parents was changed, because that change may have broken the declared
// nesting.
func (c *crossValidator) revalidateIfAncestorChanged(d *Customer) {
	seen := map[CustomerID]bool{}
	for at := d; at.Within != "" && !seen[at.ID]; {
		seen[at.ID] = true
		parent, ok := c.inv.Customer(at.Within)
		if c.touched[DocumentRef{KindCustomer, string(at.Within)}] {
			for i, p := range d.Official {
				if p, valid := space.Canonical(p); valid {
					c.validateEnclosingCustomers(d, i, p)
				}
			}
			return
		}
		if !ok {
			return
		}
		at = parent
	}
}

// validateEnclosingCustomers checks p, the i-th official prefix of d. It reports a violation if p
// lies inside an official prefix of an unchanged customer in which d is no longer declared to be
// nested.
func (c *crossValidator) validateEnclosingCustomers(d *Customer, i int, p netip.Prefix) {
	for q, o := range opaque.Read(c.inv.official).Table.Supernets(p) {
		for _, other := range o.owners {
			sameOwnerOrPrefix := other.ID == d.ID || q == p
			if sameOwnerOrPrefix || c.touched[other.Ref()] || c.isNestedIn(d, other.ID) {
				continue
			}
			c.addViolation(d.Ref(), indexedField("official", i), fmt.Sprintf("%s lies inside %s of customer %q", p, q, other.ID),
				fmt.Sprintf("declare within: %s, or correct the prefix", other.ID))
		}
	}
}

func (c *crossValidator) isKindTouched(k DocumentKind) bool {
	for ref := range c.touched {
		if ref.Kind == k {
			return true
		}
	}
	return false
}

func (c *crossValidator) validateUniqueRouterAddresses() {
	if !c.isKindTouched(KindRouter) {
		return
	}
	first := map[netip.Addr]*Router{}
	for d := range c.inv.Routers() {
		a := d.Address.Unmap().WithZone("")
		other, taken := first[a]
		if !taken {
			first[a] = d
			continue
		}
		at, against := d, other
		if !c.touched[d.Ref()] {
			at, against = other, d
		}
		if c.touched[at.Ref()] {
			c.addViolation(at.Ref(), "address", fmt.Sprintf("%s is also the address of router %q", a, against.Name),
				"correct one of the two addresses: only one BGP session per address is possible")
		}
	}
}

// validateCanaryRouter checks that the canary router named in the safeguards exists and is
// suitable. A mistyped name would silently make another router the canary.
func (c *crossValidator) validateCanaryRouter() {
	d := c.inv.Safeguards()
	if d.CanaryRouter == "" || !c.isKindTouched(KindRouter) && !c.isKindTouched(KindSafeguards) {
		return
	}
	switch r, ok := c.inv.Router(d.CanaryRouter); {
	case !ok:
		c.addViolation(d.Ref(), "canary_router", fmt.Sprintf("there is no router %q", Clip(d.CanaryRouter)),
			"correct the name, or omit canary_router to use the first router by name")
	case r.Provider:
		c.addViolation(d.Ref(), "canary_router", r.Name+" belongs to a provider", "name one of your own routers, or omit canary_router")
	case r.Clients > 0:
		c.addViolation(d.Ref(), "canary_router", fmt.Sprintf("%s is a route reflector, whose clients would all receive a trial "+
			"rule at once", r.Name), "name a router that is not a route reflector, or omit canary_router")
	}
}

// validatePolicies validates the changed policies against the inventory. It validates all policies
// if a customer, router, upstream, scrubber or the safeguards changed, because policies depend on
// those.
func (c *crossValidator) validatePolicies() {
	all := c.isKindTouched(KindCustomer) || c.isKindTouched(KindRouter) || c.isKindTouched(KindSafeguards) || c.isKindTouched(KindUpstream) ||
		c.isKindTouched(KindScrubber)
	if !all && !c.isKindTouched(KindPolicy) {
		return
	}
	groups := map[string]bool{}
	blackholes := false
	for r := range c.inv.Routers() {
		groups[r.Group] = groups[r.Group] || (r.Kind() != wanted.Upstream && !r.Provider)
		blackholes = blackholes || r.Kind() == wanted.RTBH
	}
	for d := range c.inv.policies.Values() {
		if all || c.touched[d.Ref()] {
			c.validatePolicyReferences(d, groups)
			c.validateUpstreamReferences(d)
			c.validateScrubberReferences(d)
			if !blackholes {
				c.rejectBlackholeSteps(d)
			}
		}
	}
}

// rejectBlackholeSteps reports every RTBH step of d as a violation. It is called when no router
// carries blackhole routes.
func (c *crossValidator) rejectBlackholeSteps(d *Policy) {
	for i, step := range d.steps() {
		if step.Action.RouteKind() != wanted.RTBH {
			continue
		}
		field, consequence := "action.rtbh", "every signal would be refused"
		if len(d.Ladder) > 0 {
			field, consequence = indexedField("ladder", i)+".action.rtbh", "the step would always be refused"
		}
		c.addViolation(d.Ref(), field, "no router carries blackhole routes: "+consequence, "add a router with carries: rtbh, or choose another action")
	}
}

// validatePolicyReferences checks that the customers and router groups named by d exist, and that
// its lifetime does not exceed the safeguards' maximum.
func (c *crossValidator) validatePolicyReferences(d *Policy, groups map[string]bool) {
	for i, id := range d.Customers {
		if _, ok := c.inv.Customer(id); !ok {
			c.addViolation(d.Ref(), indexedField("customers", i), fmt.Sprintf("there is no customer %q", id), "correct the name, or remove it from the policy")
		}
	}
	for i, g := range d.Groups {
		if !groups[g] {
			c.addViolation(d.Ref(), indexedField("groups", i), fmt.Sprintf("no router is in group %q", g), "correct the name, or remove it from the policy")
		}
	}
	if limit := c.inv.Safeguards().MaxLifetime; d.Lifetime > limit {
		c.addViolation(d.Ref(), "lifetime", fmt.Sprintf("%s is longer than the safeguards' maximum of %s", reason.Span(d.Lifetime), reason.Span(limit)),
			"shorten the lifetime, or raise max_lifetime in the safeguards")
	}
}
