package apply

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// linkLoss records how many of its links a customer would lose.
type linkLoss struct {
	customer     inventory.CustomerID
	removed, had int
}

func (l linkLoss) text() string { return fmt.Sprintf("%s (%d of %d)", l.customer, l.removed, l.had) }

// countRemovals records in the plan the links and protected space that the apply removes. It sets
// RemovalsToAllow if the caller must confirm the number of removals: when too large a share of all
// links is removed, a customer loses at least half of its links, protected blocks shrink, or a
// router group loses its last router.
//
// It returns the customers that lose at least half of their links. They are checked separately
// because a link that is a tiny share of all links may be a customer's only one.
func (a *applyOperation) countRemovals(s, after *policy.State) []linkLoss {
	links, blocks := a.removedProtection()
	var now []netip.Prefix
	if len(blocks) > 0 {
		for doc := range after.Documents(inventory.KindProtectedBlock) {
			if b, ok := doc.(*inventory.ProtectedBlock); ok {
				now = append(now, b.Prefixes...)
			}
		}
		for doc := range after.Documents(inventory.KindCustomer) {
			// A prefix that moves from a block to a customer's link remains protected.
			if c, ok := doc.(*inventory.Customer); ok {
				for i := range c.Links {
					now = append(now, c.Links[i].Prefix)
				}
			}
		}
	}
	a.plan.LinksRemoved = slices.SortedFunc(maps.Keys(links), space.Compare)
	shrunk, gone := uncoveredSpace(blocks, now)
	a.plan.ProtectedRemoved = gone
	losses := a.majorLinkLosses(links)
	removed, had := len(a.plan.LinksRemoved), a.plan.LinksBefore
	tooMany := removed > 0 && float64(removed)*100 > s.Safeguards().MaxRemovedLinksPercent*float64(had)
	groups := len(a.plan.GroupsGone)
	losesLinks := tooMany || len(losses) > 0
	if losesLinks || shrunk > 0 || groups > 0 {
		a.plan.RemovalsToAllow = removed + shrunk + groups
	}
	return losses
}

// removedProtection returns the link prefixes that appear in the old documents but in none of the
// new ones, and the prefixes of the protected blocks that are replaced or removed.
func (a *applyOperation) removedProtection() (links map[netip.Prefix]bool, blocks []netip.Prefix) {
	links = map[netip.Prefix]bool{}
	for _, doc := range a.oldDocuments {
		switch doc := doc.(type) {
		case *inventory.Customer:
			for i := range doc.Links {
				links[doc.Links[i].Prefix] = true
			}
		case *inventory.ProtectedBlock:
			blocks = append(blocks, doc.Prefixes...)
		case *inventory.Router, *inventory.Policy, *inventory.Safeguards, *inventory.Detector, *inventory.Upstream, *inventory.Scrubber, *inventory.Network:
		}
	}
	for _, doc := range a.newDocuments {
		if c, ok := doc.(*inventory.Customer); ok {
			for i := range c.Links {
				delete(links, c.Links[i].Prefix)
			}
		}
	}
	return links, blocks
}

// majorLinkLosses returns the customers that lose at least one link and at least half of their
// links, sorted by ID.
func (a *applyOperation) majorLinkLosses(gone map[netip.Prefix]bool) []linkLoss {
	var out []linkLoss
	for _, doc := range a.oldDocuments {
		c, ok := doc.(*inventory.Customer)
		if !ok {
			continue
		}
		l := linkLoss{customer: c.ID, had: len(c.Links)}
		for i := range c.Links {
			if gone[c.Links[i].Prefix] {
				l.removed++
			}
		}
		if l.removed > 0 && 2*l.removed >= l.had {
			out = append(out, l)
		}
	}
	slices.SortFunc(out, func(x, y linkLoss) int { return strings.Compare(string(x.customer), string(y.customer)) })
	return out
}

// uncoveredSpace compares the protected prefixes before and after a change. It returns the number
// of old prefixes that the new ones do not fully cover, and the uncovered addresses as a minimal
// list of CIDRs.
func uncoveredSpace(before, now []netip.Prefix) (shrunk int, gone []netip.Prefix) {
	now = space.Outermost(now)
	for _, p := range space.SortedSet(before, space.Compare) {
		if _, ok := space.Holding(now, p); ok {
			continue
		}
		// Several smaller prefixes may together cover p.
		lo, _ := slices.BinarySearchFunc(now, p, space.Compare)
		hi := lo
		for hi < len(now) && space.Inside(now[hi], p) {
			hi++
		}
		if left := space.Subtract([]netip.Prefix{p}, now[lo:hi]); len(left) > 0 {
			shrunk++
			gone = append(gone, left...)
		}
	}
	return shrunk, space.Fewest(gone)
}

// removalRefusalText returns the refusal of an apply whose removals are not confirmed. The text
// includes the value of AllowRemovals that permits the apply.
func (a *applyOperation) removalRefusalText(s *policy.State, losses []linkLoss, stated int) string {
	text := fmt.Sprintf("this removes %d of %s", len(a.plan.LinksRemoved), format.Plural(a.plan.LinksBefore, "link"))
	if n := len(a.plan.LinksRemoved); n > 0 {
		text += fmt.Sprintf(" (%.1f %%, the limit without confirmation is %v %%): %s", float64(n)*100/float64(a.plan.LinksBefore),
			s.Safeguards().MaxRemovedLinksPercent, reason.List(a.plan.LinksRemoved, netip.Prefix.String))
	}
	if len(losses) > 0 {
		text += "; these customers would lose at least half of their links: " + reason.List(losses, linkLoss.text)
	}
	if groups := a.plan.GroupsGone; len(groups) > 0 {
		text += fmt.Sprintf("; it removes the last router of %s %s: mitigations sent only there would reach no router",
			reason.Choose(len(groups), "group", "groups"), reason.List(groups, strings.Clone))
	}
	if n := a.plan.RemovalsToAllow - len(a.plan.LinksRemoved) - len(a.plan.GroupsGone); n > 0 {
		text += fmt.Sprintf("; it removes protection from %s of protected blocks: %s would be unprotected",
			format.Plural(n, "prefix"), reason.List(a.plan.ProtectedRemoved, netip.Prefix.String))
	}
	text += fmt.Sprintf(". Nothing was changed. If this is intended, allow exactly %s", format.Plural(a.plan.RemovalsToAllow, "removal"))
	if stated != 0 {
		text += fmt.Sprintf(" (the request allowed %d)", stated)
	}
	return text
}
