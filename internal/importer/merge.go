package importer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"
	"go4.org/netipx"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// merger merges the customers of a source into the existing ones. A value in the source replaces
// the existing value, and nothing else changes: neither a missing column nor an empty cell erases
// anything. Links and tags are only added, because people and other sources add them too.
type merger struct {
	*Collection
	// ownedLinks holds the links that the source assigns to a customer.
	ownedLinks bart.Lite
}

// newMerger returns a merger for c, whose prefixes must have been assigned to its customers.
func newMerger(c *Collection) *merger {
	m := &merger{Collection: c}
	for _, n := range c.customers {
		for _, l := range n.GetLinks() {
			m.ownedLinks.Insert(netip.MustParsePrefix(l.GetPrefix()))
		}
	}
	return m
}

// merge returns a copy of the existing customer old with the values of the imported customer n. For
// a new customer, old has only an ID.
func (m *merger) merge(old, n *pb.Customer) *pb.Customer {
	out := proto.CloneOf(old)
	if n.GetName() != "" {
		out.Name = n.GetName()
	}
	if len(n.GetContacts()) > 0 {
		out.Contacts = n.GetContacts()
	} else if m.providedFields["contacts"] {
		m.warnKept(out, "contacts", old.GetContacts())
	}
	m.mergeTags(out, n)
	m.mergeCapacity(out, n.GetCapacity())
	m.mergeLinks(out, n)
	m.mergeOfficial(out, n)
	return out
}

// warnKept warns that the customer keeps values that the source lacks, although it has their field.
func (m *merger) warnKept(customer *pb.Customer, what string, values []string) {
	if len(values) > 0 {
		m.Warnf("customer "+customer.GetId(), "these %s are not in the source, but are kept: %s; "+
			"to remove one, delete it from the documents manually", what, reason.List(values, strings.Clone))
	}
}

// mergeTags adds the tags of n to out. AS numbers are a field of their own that is stored as tags,
// so those of n replace those of out.
func (m *merger) mergeTags(out, n *pb.Customer) {
	hasASN := slices.ContainsFunc(n.GetTags(), isASTag)
	var kept []string
	out.Tags = slices.DeleteFunc(out.GetTags(), func(tag string) bool {
		if slices.Contains(n.GetTags(), tag) {
			return false
		}
		if m.providedFields["tags"] && !isASTag(tag) && !isBookkeepingTag(tag) {
			kept = append(kept, tag)
		}
		return hasASN && isASTag(tag)
	})
	m.warnKept(out, "tags", kept)
	for _, tag := range n.GetTags() {
		addTag(out, tag)
	}
}

func addTag(customer *pb.Customer, tag string) {
	if !slices.Contains(customer.GetTags(), tag) {
		customer.Tags = append(customer.Tags, tag)
	}
}

func isSourceTag(tag string) bool { return strings.HasPrefix(tag, SourceTag("")) }

// isBookkeepingTag reports whether tag is one that this package uses to remember where a customer's
// values came from.
func isBookkeepingTag(tag string) bool {
	return isSourceTag(tag) || isAdoptedTag(tag) || tag == UnmergedTag
}

// adoptedTag returns the tag of a customer whose measured capacity has replaced the given one.
func adoptedTag(replaced string) string { return "capacity-adopted-over-" + replaced }

func isAdoptedTag(tag string) bool { return strings.HasPrefix(tag, adoptedTag("")) }

// AdoptCapacity sets the customer's capacity to a measured value. A tag records the value that the
// first measurement replaced, so that imports keep the measurement until their source changes.
func AdoptCapacity(customer *pb.Customer, measured string) {
	if !slices.ContainsFunc(customer.GetTags(), isAdoptedTag) {
		addTag(customer, adoptedTag(cmp.Or(customer.GetCapacity(), "none")))
	}
	customer.Capacity = measured
}

// mergeCapacity sets the capacity of out, unless it is empty or a measurement has replaced it.
func (m *merger) mergeCapacity(out *pb.Customer, capacity string) {
	if capacity == "" || out.GetCapacity() != "" && slices.Contains(out.GetTags(), adoptedTag(capacity)) {
		return
	}
	if slices.ContainsFunc(out.GetTags(), isAdoptedTag) && capacity != out.GetCapacity() {
		m.Warnf("customer "+out.GetId(), "the capacity in the source has changed to %s, which replaces the measured %s", capacity, out.GetCapacity())
	}
	out.Tags = slices.DeleteFunc(out.GetTags(), isAdoptedTag)
	out.Capacity = capacity
}

// mergeLinks adds the links of n to out, and updates those that both have. An existing link gives
// way only to an overlapping link in the source, and its addresses stay protected.
func (m *merger) mergeLinks(out, n *pb.Customer) {
	imported := map[netip.Prefix]*pb.Link{}
	for _, l := range n.GetLinks() {
		imported[netip.MustParsePrefix(l.GetPrefix())] = l
	}
	var links []*pb.Link
	var kept []string
	for _, l := range out.GetLinks() {
		p, err := spelling.Prefix(l.GetPrefix())
		p = p.Masked()
		switch same := imported[p]; {
		case same != nil:
			proto.Merge(l, same)
			delete(imported, p)
		case err != nil || !m.ownedLinks.OverlapsPrefix(p):
			if m.providedFields["links"] && m.links[p] == nil {
				kept = append(kept, l.GetPrefix())
			}
		default:
			if !m.ownedLinks.LookupPrefix(p) {
				m.ProtectLinkSpace(p)
				m.Warnf("customer "+out.GetId(), "link %s is narrower in the source, so a block protects the rest of it", p)
			}
			continue
		}
		links = append(links, l)
	}
	for _, l := range n.GetLinks() {
		if imported[netip.MustParsePrefix(l.GetPrefix())] != nil {
			links = append(links, l)
		}
	}
	out.Links = links
	m.warnKept(out, "links", kept)
}

// mergeOfficial merges the official prefixes and the nesting of n into out, and marks out with the
// tag of the source if that supplies addresses.
//
// A source that lists prefixes replaces the existing ones only if its tag is the customer's only
// source tag. Otherwise a person or another source may have added them, so they stay. For the same
// reason, a customer without any source tag gets one only if the source has all of its prefixes.
func (m *merger) mergeOfficial(out, n *pb.Customer) {
	tag := SourceTag(m.name)
	hasOtherSource := slices.ContainsFunc(out.GetTags(), func(t string) bool { return isSourceTag(t) && t != tag })
	replaces := len(n.GetOfficial()) > 0 && slices.Contains(out.GetTags(), tag) && !hasOtherSource
	place := "customer " + out.GetId()
	var addresses netipx.IPSetBuilder
	for _, text := range n.GetOfficial() {
		addresses.AddPrefix(netip.MustParsePrefix(text))
	}
	imported, _ := addresses.IPSet() // IPSet fails only for invalid prefixes.
	var official, kept, removed []string
	have := map[string]bool{}
	for _, text := range out.GetOfficial() {
		p, err := spelling.Prefix(text)
		owner, listed := m.official[p]
		switch {
		case listed && owner.customer != out.GetId():
			m.Warnf(place, "the official prefix %s moves to %s", p, owner.customer)
			continue
		case listed, err != nil:
		case m.ownedLinks.Get(p):
			m.guessUnmitigated(SmallLinks, p, place, "%s is currently an official prefix and becomes a link, so attacks on it will not be mitigated; "+
				"to keep it official, put it in a column titled Official, or in NetBox select it with --official", p)
			continue
		case replaces:
			if !imported.ContainsPrefix(p) {
				removed = append(removed, text)
			}
			continue
		default:
			kept = append(kept, text)
		}
		official = append(official, text)
		have[p.String()] = true
	}
	for _, text := range n.GetOfficial() {
		if !have[text] {
			official = append(official, text)
		}
	}
	out.Official = official
	if len(removed) > 0 {
		m.guessUnmitigated(Removals, netip.Prefix{}, place, "these official prefixes are not in the source and are removed, so attacks on them will not be mitigated: %s; "+
			"if this source only adds prefixes, give it its own --source name", reason.List(removed, strings.Clone))
	}
	if m.providedFields["official"] {
		m.warnKept(out, "official prefixes", kept)
	}
	// A source that has all prefixes of both customers has derived the nesting anew.
	if n.GetWithin() != "" || replaces && len(m.customers[out.GetWithin()].GetOfficial()) > 0 {
		out.Within = n.GetWithin()
	}
	suppliesOfficial := len(n.GetOfficial()) > 0 && (hasOtherSource || len(kept) == 0)
	suppliesOnlyAddresses := len(n.GetLinks()) > 0 && len(official) == 0
	if suppliesOfficial || suppliesOnlyAddresses {
		addTag(out, tag)
	}
}

// guessUnmitigated records a guess that ends the mitigation of attacks on official prefixes. Its
// warning goes to the front of the list, so that no limit on the number of warnings hides it.
func (m *merger) guessUnmitigated(kind Guess, p netip.Prefix, place, format string, args ...any) {
	f := Finding{place, fmt.Sprintf(format, args...)}
	m.guesses = append(m.guesses, guess{f, kind, p})
	m.Doubts = slices.Insert(m.Doubts, 0, f)
}

// parsePrefixes returns the valid prefixes among texts. Documents from files are not validated yet,
// and may use any spelling.
func parsePrefixes(texts []string) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range texts {
		if p, err := spelling.Prefix(text); err == nil {
			out = append(out, p.Masked())
		}
	}
	return out
}
