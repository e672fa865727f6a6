package draft

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// CustomerOf returns the single customer whose official prefixes the targets belong to, or a
// refusal. targets must be sorted and non-overlapping. Protected and unowned targets are tolerated,
// because CutTarget excludes them, but are refused if there are no others. For targets in
// unassigned space it returns a placeholder with the ID record.UnassignedID.
func CustomerOf(s *policy.State, targets []netip.Prefix, sg *inventory.Safeguards) (*inventory.Customer, reason.Reason) {
	if s.TargetsUnassigned(targets) {
		return unassignedCustomer(s, targets, sg)
	}
	var customer *inventory.Customer
	// unowned is the refusal for the first target without an owner, and protected is the refusal
	// for the first fully protected target.
	var unowned, protected reason.Reason
	unprotected := false
	for _, t := range targets {
		owner, isProtected, r := ownerOf(s, t, sg)
		if owner == nil && (r.Code == reason.TargetNotOfficial || r.Code == reason.TargetProtected) {
			unowned = cmp.Or(unowned, r)
			continue
		}
		if owner == nil {
			return nil, r
		}
		if customer != nil && customer.ID != owner.ID {
			return nil, reason.TargetsSpanCustomers.Textf("%s belongs to customer %s, but %s to customer %s: "+
				"network-wide rules are not supported; send one request for each attacked customer", space.Text(targets[0]), customer.ID, space.Text(t), owner.ID)
		}
		customer = owner
		switch {
		case !isProtected:
			unprotected = true
		case protected.Code == "":
			protected = r
		}
	}
	if !unprotected {
		return nil, cmp.Or(protected, unowned)
	}
	return customer, reason.Reason{}
}

// ownerOf returns the customer that owns target t, or nil and the refusal. If all of t is
// protected, isProtected is true and the reason names the protection.
func ownerOf(s *policy.State, t netip.Prefix, sg *inventory.Safeguards) (owner *inventory.Customer, isProtected bool, r reason.Reason) {
	if t.Bits() == 0 {
		return nil, false, reason.TargetEverything.Textf("%s is every %s address: network-wide rules are not supported; name the prefix under attack", t, space.FamilyOf(t))
	}
	cover, isProtected := s.Covering(t)
	if isProtected && cover.Kind == space.ExemptBuiltIn {
		return nil, true, reason.TargetBuiltIn.Textf("%s is %s (%s): never acted on; name an address of a customer", space.Text(t), cover.Name, cover.Prefix)
	}
	_, owner, owned := s.Owner(t)
	if isProtected {
		return owner, true, reason.Reason{Code: reason.TargetProtected, Text: protectedText(s, t, cover, owner)}
	}
	if r := checkTargetWidth(t, sg); r.Code != "" {
		return nil, false, r
	}
	if owned {
		return owner, false, reason.Reason{}
	}
	switch inside := s.OwnersInside(t); len(inside) {
	case 0:
		return nil, false, reason.Reason{Code: reason.TargetNotOfficial, Text: notOfficialText(s, t)}
	case 1:
		return inside[0], false, reason.Reason{}
	default:
		return nil, false, reason.TargetsSpanCustomers.Textf("%s spans several customers, %s: network-wide rules are not supported; send one request for each attacked customer",
			space.Text(t), reason.List(inside, func(c *inventory.Customer) string { return string(c.ID) }))
	}
}

// protectedText explains why a target inside protected space is not mitigated, and suggests
// alternatives.
func protectedText(s *policy.State, t netip.Prefix, ex space.Exemption, owner *inventory.Customer) string {
	if ex.Kind != space.ExemptLink {
		text := fmt.Sprintf("%s lies in protected block %s (%s): protected space is never acted on", space.Text(t), ex.Name, ex.Prefix)
		if b, ok := s.Block(ex.Name); ok && b.Kind != "" {
			text = fmt.Sprintf("%s lies in protected block %s (%s, %s): protected space is never acted on",
				space.Text(t), ex.Name, b.Kind, ex.Prefix)
		}
		if b, ok := s.FilteredUpstream(t); ok {
			return text + filteredLinkAdvice(b)
		}
		return text + officialPrefixesHint(owner)
	}
	c, ok := s.Customer(inventory.CustomerID(ex.Name))
	if !ok {
		return fmt.Sprintf("%s lies in link %s: links are never acted on", space.Text(t), ex.Prefix)
	}
	description := "is a link address"
	if !t.IsSingleIP() {
		description = "is link space"
	}
	var link inventory.Link
	if i := slices.IndexFunc(c.Links, func(l inventory.Link) bool { return l.Prefix == ex.Prefix }); i >= 0 {
		link = c.Links[i]
	}
	where := fmt.Sprintf("link %s", ex.Prefix)
	if link.Block != "" {
		where += ", block " + link.Block
	}
	if at := strings.TrimSpace(link.PE + " " + link.Interface); at != "" {
		where += ", at " + at
	}
	return fmt.Sprintf("%s %s of customer %s (%s): links are never acted on%s%s", space.Text(t), description, c.ID, where, officialPrefixesHint(c), attackedLinkAdvice(s, t, c))
}

// attackedLinkAdvice returns advice for an attack on a link of c: it describes the edge filter that
// covers the link, or else recommends an ACL and names the people to call.
func attackedLinkAdvice(s *policy.State, t netip.Prefix, c *inventory.Customer) string {
	if b, ok := s.FilteredUpstream(t); ok {
		return filteredLinkAdvice(b)
	}
	call := "the customer"
	if len(c.Contacts) > 0 {
		call = reason.List(c.Contacts, strings.Clone)
	}
	if owner := s.LinkPlan(c.ID).Owner; owner != "" {
		call += fmt.Sprintf(" and %s", owner)
	}
	return fmt.Sprintf("; use an infrastructure ACL and call %s: docs/guide/on-call.md#a-link-is-attacked", call)
}

// filteredLinkAdvice describes the traffic that still reaches the links behind the edge filter of
// block b.
func filteredLinkAdvice(b *links.Block) string {
	return fmt.Sprintf("; filtered upstream: your edge ACL covers block %s (recorded on %s), except ICMP, traceroute and BGP. "+
		"If transit is full, call your upstream provider: docs/guide/on-call.md#a-link-is-attacked", b.Name, links.DayOf(b.Filtered.At))
}

// officialPrefixesHint returns a message suffix that lists the official prefixes of c, which are
// valid targets. It returns "" if c is nil or has none.
func officialPrefixesHint(c *inventory.Customer) string {
	if c == nil || len(c.Official) == 0 {
		return ""
	}
	return fmt.Sprintf("; official prefixes of %s: %s", c.ID, reason.List(c.Official, netip.Prefix.String))
}

// notOfficialText explains that no customer owns t, and names any protected space that overlaps it.
func notOfficialText(s *policy.State, t netip.Prefix) string {
	text := fmt.Sprintf("%s is not inside the official prefixes of any customer", space.Text(t))
	if over := s.ProtectedOverlapping(t); len(over) > 0 {
		return text + "; protected space inside of it: " + space.ExemptList(over)
	}
	return text + ": only inbound attacks on customers are mitigated; outbound rules are not supported"
}

// UnownedSpaceNotes returns a note that lists the parts of targets outside all official prefixes,
// which are not mitigated. It returns nil if there are none.
func UnownedSpaceNotes(s *policy.State, targets []netip.Prefix) []string {
	beyond := s.BeyondOfficial(targets)
	if len(beyond) == 0 || s.TargetsUnassigned(targets) {
		return nil
	}
	return []string{fmt.Sprintf("%s is in no official prefix: nothing acts on it",
		space.List(beyond))}
}

// CheckWidthForAction returns a refusal if a target is wider than the safeguards permit for the
// draft's action.
func (p *Draft) CheckWidthForAction(sg *inventory.Safeguards) reason.Reason {
	for _, t := range p.Targets {
		if widest := sg.Widest.Of(p.Action).Bits(space.FamilyOf(t)); t.Bits() < widest {
			return reason.TooWide.Textf("%s is wider than /%d, the widest %s target to %s (safeguards, widest): "+
				"name a narrower target, or choose a milder action", t, widest, space.FamilyOf(t), p.Action.Words().To)
		}
	}
	return reason.Reason{}
}

// checkTargetWidth returns a refusal if t is wider than the safeguards permit for any target.
func checkTargetWidth(t netip.Prefix, sg *inventory.Safeguards) reason.Reason {
	widest := sg.WidestIPv4
	if !t.Addr().Is4() {
		widest = sg.WidestIPv6
	}
	if t.Bits() >= int(widest) {
		return reason.Reason{}
	}
	return reason.TooWide.Textf("%s is wider than /%d, the widest %s target that the safeguards permit: name narrower targets, or raise widest_%s in the Safeguards document",
		t, widest, space.FamilyOf(t), strings.ToLower(space.FamilyOf(t).String()))
}

// A customer that has stopped sending from its link addresses uses other addresses instead, such as
// a NAT pool, and its renumbering plan (links.Plan) lists them. All of the customer's users are
// behind these addresses.

// excludeRenumberedAddresses removes the addresses to which the customer has renumbered from a
// policy's draft that would discard all traffic to them. It returns a refusal if that leaves no
// destination, or too many.
func (p *Draft) excludeRenumberedAddresses(s *policy.State) reason.Reason {
	all := p.Action.GivesUp() ||
		p.Action.Kind == attack.Discard && slices.ContainsFunc(p.Variants, func(m flowspec.Match) bool { return len(m.Components) == 0 })
	if p.Origin != record.FromPolicy || !all {
		return reason.Reason{}
	}
	at := s.MovedPrefixes(p.Customer.ID, p.Cut.Pieces)
	if len(at) == 0 {
		return reason.Reason{}
	}
	p.renumbered = at
	left := space.Subtract(p.Cut.Pieces, p.renumbered)
	if len(left) == 0 || len(left) > max(s.Safeguards().MaxPieces, len(p.Cut.Pieces)) {
		return p.renumberedAddressRefusal()
	}
	p.Cut.Pieces, p.Cut.Unprotected = left, space.Fewest(slices.Concat(p.Cut.Unprotected, p.renumbered))
	p.Notes = append(p.Notes, p.renumberedAddressRefusal().Text)
	return reason.Reason{}
}

func (p *Draft) renumberedAddressRefusal() reason.Reason {
	return reason.MovesTo.Textf("%s; no policy does that: start it manually if it has to be", record.CutsOffMovedText(p.renumbered, string(p.Customer.ID)))
}

// refineInfrastructureRefusal changes the code of the refusal r to reason.Infrastructure if the
// signal targets the network's own infrastructure, and has signatures or is marked inseparable.
// Other signals keep the code target_protected, which their senders may rely on.
func refineInfrastructureRefusal(seen *selection.ReportedAttack, s *policy.State, r reason.Reason) reason.Reason {
	analysed := len(seen.Signatures) > 0 || seen.Inseparable
	if r.Code != reason.TargetProtected || !analysed {
		return r
	}
	for _, t := range seen.Targets {
		cover, _ := s.Covering(t)
		block, ok := s.Block(cover.Name)
		// An attack on a customer's link has its own alert.
		customersLink := s.Lookup(t.Addr()).Protection.Kind == space.ExemptLink
		infrastructure := ok && cover.Kind == space.ExemptBlock && block.IsInfrastructure()
		if !infrastructure || customersLink {
			return r
		}
	}
	return reason.Infrastructure.Textf("no rule for the %s on the network's own infrastructure: %s; filter it with an infrastructure ACL%s",
		seen.Vector.Words(), r.Text, ExplanationText(seen.Signal))
}
