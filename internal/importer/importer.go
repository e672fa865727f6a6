// Package importer converts customer data from an operator's other systems into inventory
// documents. "tidegate import" prints the documents, and an operator reviews and applies them.
//
// A source package (table, netbox or routers) reads one kind of source into a Collection, and
// Collection.Documents turns that into a Result. This package holds the logic that all sources
// share: which customer owns a link that several claim, how a source is merged with the existing
// documents, which guesses need the user's consent, and what happens to documents that have
// disappeared from the source.
//
// No link is dropped. A link that cannot be assigned to a customer is added to a protected block.
package importer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Finding is an error or a warning about a location in a source.
type Finding struct {
	// Place is the location, such as `sheet "Customers", row 17, column "Prefix"`. It is empty if
	// the finding concerns the whole source.
	Place string
	Text  string
}

// String formats f as "PLACE: TEXT", or as "TEXT" if it has no place.
func (f Finding) String() string { return strings.TrimPrefix(f.Place+": "+f.Text, ": ") }

// Collection accumulates the customers, prefixes and findings from one source. A source package
// fills it, and Documents then builds the inventory documents.
type Collection struct {
	name           string
	providedFields map[string]bool
	customers      map[string]*pb.Customer
	official       map[netip.Prefix]prefixOwner
	links          map[netip.Prefix]*claimedLink
	blocks         map[netip.Prefix]inventory.BlockKind

	// LinksOnly makes the import only add links to existing customers, and leave their other fields
	// unchanged.
	LinksOnly bool

	// Errors lists the input that is unreadable or ambiguous. If there are errors, the documents
	// must not be used, because they would be incomplete.
	Errors []Finding
	// Doubts lists the warnings, which describe interpretations of the input that an operator
	// should check.
	Doubts []Finding
	// DroppedWarnings counts the warnings that exceeded MaxWarnings.
	DroppedWarnings int
	// Incomplete is true if part of the source was not understood. The documents are then valid,
	// but may lack links.
	Incomplete bool

	// prefixes counts the prefixes added so far, including duplicates.
	prefixes int

	guesses     []guess
	guessCounts map[Guess]int
}

// These constants limit the number of errors, warnings and prefixes in a Collection.
const (
	MaxErrors   = 100
	MaxWarnings = 1000
	MaxPrefixes = 500_000
)

// LimitReached reports whether c has reached its limit of errors or prefixes. Further errors are then
// dropped, and the source should stop reading.
func (c *Collection) LimitReached() bool {
	return len(c.Errors) >= MaxErrors || c.prefixes > MaxPrefixes
}

// countPrefix counts one more prefix and reports whether the total is within MaxPrefixes. It
// records an error when the limit is first exceeded.
func (c *Collection) countPrefix(place string) bool {
	if c.prefixes == MaxPrefixes {
		c.Errorf(place, "the source has more than %d prefixes; import it in parts, each with its own --source", MaxPrefixes)
	}
	c.prefixes++
	return c.prefixes <= MaxPrefixes
}

type prefixOwner struct{ customer, place string }

// claimedLink is a link together with the customers that claim it.
type claimedLink struct {
	*pb.Link
	// places maps each claiming customer to the location of its first claim.
	places map[string]string
}

// New returns an empty Collection for the named source. The argument fields lists the customer
// fields that the source provides, by their names in documents. An import warns of existing values
// in these fields that the source lacks.
func New(name string, fields ...string) *Collection {
	c := &Collection{
		name: name, providedFields: map[string]bool{}, guessCounts: map[Guess]int{}, customers: map[string]*pb.Customer{},
		official: map[netip.Prefix]prefixOwner{}, links: map[netip.Prefix]*claimedLink{}, blocks: map[netip.Prefix]inventory.BlockKind{},
	}
	for _, f := range fields {
		c.providedFields[f] = true
	}
	return c
}

// SourceTag returns the tag that marks the customers whose addresses come from source. The notes
// of the source's protected blocks start with the same string.
func SourceTag(source string) string { return "import-" + source }

// IsValidSourceName reports whether source is a valid name for an import source. The tag and the block name
// that are derived from it must be valid names too.
func IsValidSourceName(source string) bool {
	return inventory.IsName(source) && inventory.IsName(SourceTag(source)+"-links")
}

// Warnf records a warning about a location in the source.
func (c *Collection) Warnf(place, format string, args ...any) {
	if len(c.Doubts) >= MaxWarnings {
		c.DroppedWarnings++
		return
	}
	c.Doubts = append(c.Doubts, Finding{place, fmt.Sprintf(format, args...)})
}

// Errorf records an error at a location in the source. It does nothing if c is full.
func (c *Collection) Errorf(place, format string, args ...any) {
	if !c.LimitReached() {
		c.Errors = append(c.Errors, Finding{place, fmt.Sprintf(format, args...)})
	}
}

// IsNoWiderThan reports whether the prefix length of p is at least v4 for IPv4, or at least v6 for
// IPv6.
func IsNoWiderThan(p netip.Prefix, v4, v6 int) bool {
	if p.Addr().Is4() {
		return p.Bits() >= v4
	}
	return p.Addr().Is6() && p.Bits() >= v6
}

// IsLinkSized reports whether p has the size of a point-to-point subnet: /30, /31, /126 or /127.
func IsLinkSized(p netip.Prefix) bool { return IsNoWiderThan(p, 30, 126) && !p.IsSingleIP() }

// LinkRoles returns the role names that IPAM systems commonly use for links.
func LinkRoles() []string {
	return []string{"p2p", "ptp", "point-to-point", "link", "links", "linknet", "linknets", "transfer", "interconnect"}
}

// Customer returns the customer with the given ID, creating it if necessary. The source sets its
// fields directly, except for official prefixes and links.
func (c *Collection) Customer(id string) *pb.Customer {
	if c.customers[id] == nil {
		c.customers[id] = &pb.Customer{Id: id}
	}
	return c.customers[id]
}

// Has reports whether c contains a customer with the given ID.
func (c *Collection) Has(id string) bool { return c.customers[id] != nil }

// AddOfficial adds p as an official prefix of customer. It records an error if another customer
// already has the same prefix.
func (c *Collection) AddOfficial(customer string, p netip.Prefix, place string) {
	if !c.countPrefix(place) {
		return
	}
	c.Customer(customer)
	if first, taken := c.official[p.Masked()]; !taken {
		c.official[p.Masked()] = prefixOwner{customer, place}
	} else if first.customer != customer {
		c.Errorf(place, "%s is an official prefix of both %s and %s (%s); a prefix can have only one owner: remove it from one of them",
			p.Masked(), customer, first.customer, first.place)
	}
}

// AddLink adds the link with prefix p to the collection. The argument customer is the ID of the owner,
// or empty if the owner is unknown. The argument l holds the link's other attributes.
func (c *Collection) AddLink(customer string, p netip.Prefix, l *pb.Link, place string) {
	if !c.countPrefix(place) {
		return
	}
	if customer != "" {
		c.Customer(customer)
	}
	c.providedFields["links"] = true // Even a table without a link column can contain links.
	p = p.Masked()
	known := c.links[p]
	if known == nil {
		known = &claimedLink{&pb.Link{Prefix: p.String()}, map[string]string{}}
		c.links[p] = known
	}
	if customer != "" && known.places[customer] == "" {
		known.places[customer] = place
	}
	copyUnsetFields(known.Link, l)
}

// ProtectLinkSpace protects p as link address space, whether or not it contains known links.
func (c *Collection) ProtectLinkSpace(p netip.Prefix) { c.Protect(inventory.BlockLinks, p) }

// Protect adds p to the protected block of the given kind.
func (c *Collection) Protect(kind inventory.BlockKind, p netip.Prefix) { c.blocks[p.Masked()] = kind }

// copyUnsetFields copies each field of the second message into the first, unless the first already
// has that field set.
func copyUnsetFields(to, from proto.Message) {
	have := to.ProtoReflect()
	from.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if !have.Has(f) {
			have.Set(f, v)
		}
		return true
	})
}

// Result holds the documents that an import proposes.
type Result struct {
	Documents []*pb.Document
	// Gone lists the documents from an earlier import of this source that the source no longer
	// produces. Applying the result does not delete them.
	Gone []*pb.DocumentRef
	// These fields count the customers, official prefixes, links and protected prefixes in
	// Documents.
	Customers, Official, Links, Protected int
}

// Documents builds the inventory documents from c. The argument known holds the existing documents.
// The result changes only the values that the source has; see merger.
func (c *Collection) Documents(known []*pb.Document) *Result {
	existing := customersByID(known)
	c.assignPrefixes()
	c.inferNesting(existing)
	c.findNamesakes(existing)
	m := newMerger(c)
	out := &Result{}
	written := map[string]bool{}
	var customers []*pb.Document
	var withoutPrefixes []string
	for _, id := range slices.Sorted(maps.Keys(c.customers)) {
		n := c.customers[id]
		switch old := existing[id]; {
		case c.LinksOnly && old != nil:
			if more := withAddedLinks(old, n); !proto.Equal(old, more) {
				customers = append(customers, &pb.Document{Document: &pb.Document_Customer{Customer: more}})
				out.Customers++
				out.Links += len(n.GetLinks())
			}
			continue
		case old != nil:
			n = m.merge(old, n)
		case len(n.GetOfficial())+len(n.GetLinks()) > 0:
			n = m.merge(&pb.Customer{Id: id}, n)
		case c.hasAddressFields() && len(n.GetContacts())+len(n.GetTags()) == 0 && n.GetCapacity() == "":
			c.Warnf("", "customer %s has neither official prefixes nor links, and is skipped", id)
			continue
		default:
			// Another source may supply the prefixes later.
			withoutPrefixes = append(withoutPrefixes, id)
		}
		c.validateCustomer(n)
		written["Customer/"+id] = true
		customers = append(customers, &pb.Document{Document: &pb.Document_Customer{Customer: n}})
		out.Customers++
		out.Official += len(n.GetOfficial())
		out.Links += len(n.GetLinks())
	}
	if len(withoutPrefixes) > 0 {
		c.Warnf("", "these customers are new and have no official prefixes, so nothing is mitigated for them yet: %s",
			reason.List(withoutPrefixes, strings.Clone))
	}
	c.retainProtectedPrefixes(known, customers)
	for _, b := range c.buildProtectedBlocks(known) {
		written["ProtectedBlock/"+b.GetName()] = true
		out.Documents = append(out.Documents, &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: b}})
		out.Protected += len(b.GetPrefixes())
	}
	out.Documents = append(out.Documents, customers...)
	for _, d := range known {
		ref := &pb.DocumentRef{Kind: "Customer", Name: d.GetCustomer().GetId()}
		ours := c.hasAddressFields() && slices.Contains(d.GetCustomer().GetTags(), SourceTag(c.name))
		if b := d.GetProtectedBlock(); b != nil {
			ref = &pb.DocumentRef{Kind: "ProtectedBlock", Name: b.GetName()}
			ours = c.ownsBlock(b)
		}
		if ours && !written[ref.GetKind()+"/"+ref.GetName()] {
			out.Gone = append(out.Gone, ref)
		}
	}
	return out
}

// hasAddressFields reports whether the source has a field for official prefixes or links.
func (c *Collection) hasAddressFields() bool {
	return c.providedFields["official"] || c.providedFields["links"]
}

// findNamesakes records a guess for each new customer that has the name or the ID of an existing
// one, apart from letter case. Two sources may know one customer under different IDs.
func (c *Collection) findNamesakes(existing map[string]*pb.Customer) {
	byName := map[string]string{}
	for _, id := range slices.Sorted(maps.Keys(existing)) {
		if !c.Has(id) {
			byName[strings.ToLower(id)] = id
			byName[strings.ToLower(existing[id].GetName())] = id
		}
	}
	delete(byName, "")
	for _, id := range slices.Sorted(maps.Keys(c.customers)) {
		other := cmp.Or(byName[strings.ToLower(id)], byName[strings.ToLower(c.customers[id].GetName())])
		if other != "" && existing[id] == nil {
			c.Guessf(SharedNames, "customer "+id, "the existing customer %s has the same name, but this one is imported as another customer; "+
				"if they are the same, give them the same id", other)
		}
	}
}

// withAddedLinks returns a copy of the existing customer old, to which the links of the imported
// customer n are added. For a link that both have, it fills in the attributes that the existing
// link lacks.
func withAddedLinks(old, n *pb.Customer) *pb.Customer {
	out := &pb.Customer{}
	proto.Merge(out, old)
	for _, l := range n.GetLinks() {
		if at := slices.IndexFunc(out.GetLinks(), func(o *pb.Link) bool { return o.GetPrefix() == l.GetPrefix() }); at >= 0 {
			copyUnsetFields(out.GetLinks()[at], l)
		} else {
			out.Links = append(out.Links, l)
		}
	}
	return out
}

// retainProtectedPrefixes keeps protecting the prefixes in the blocks from earlier imports of this
// source, unless customers' links now cover them. They are kept because a prefix may be missing
// merely because the source is incomplete.
func (c *Collection) retainProtectedPrefixes(known, customers []*pb.Document) {
	links := ProtectedAddresses(slices.Concat(known, customers), func(*pb.ProtectedBlock) bool { return false })
	for _, d := range known {
		b := d.GetProtectedBlock()
		if b == nil || !c.ownsBlock(b) {
			continue
		}
		var stay []netip.Prefix
		for _, p := range protectedPrefixes(d) {
			if _, again := c.blocks[p]; !again && !links.ContainsPrefix(p) {
				c.Protect(inventory.BlockKind(b.GetPurpose()), p)
				stay = append(stay, p)
			}
		}
		if len(stay) > 0 {
			c.Warnf("block "+b.GetName(), "these prefixes are no longer in the source, but are still protected: %s; "+
				"to stop protecting them, remove them from the block manually", reason.List(stay, netip.Prefix.String))
		}
	}
}

// validateCustomer records the errors that `tidegate apply` would report for the customer n by
// itself. It makes no checks against other documents.
func (c *Collection) validateCustomer(n *pb.Customer) {
	d := &inventory.Customer{ID: inventory.CustomerID(n.GetId()), Name: n.GetName(), Contacts: n.GetContacts(), Tags: n.GetTags()}
	d.Official = parsePrefixes(n.GetOfficial())
	for _, l := range n.GetLinks() {
		p, _ := spelling.Prefix(l.GetPrefix()) // Validate reports an invalid prefix.
		d.Links = append(d.Links, inventory.Link{Prefix: p.Masked(), PE: l.GetPe(), Interface: l.GetInterface(), Block: l.GetBlock(), State: inventory.LinkState(l.GetState())})
	}
	for _, v := range d.Validate() {
		c.Errorf("customer "+n.GetId(), "%s: %s; %s", v.Field, v.Problem, v.Fix)
	}
}

// ownsBlock reports whether b was written by an earlier import of this source.
func (c *Collection) ownsBlock(b *pb.ProtectedBlock) bool {
	return strings.HasPrefix(b.GetNote(), SourceTag(c.name)+":")
}

// maxBlockPrefixes is the maximum number of prefixes in a protected block.
const maxBlockPrefixes = 4096

// buildProtectedBlocks groups the protected prefixes of c into blocks, by kind. The argument known
// holds the existing documents. It is an error, recorded in c, if a new block would replace an
// existing one that this source did not write.
func (c *Collection) buildProtectedBlocks(known []*pb.Document) []*pb.ProtectedBlock {
	byKind := map[inventory.BlockKind][]netip.Prefix{}
	for _, p := range slices.SortedFunc(maps.Keys(c.blocks), netip.Prefix.Compare) {
		byKind[c.blocks[p]] = append(byKind[c.blocks[p]], p)
	}
	var out []*pb.ProtectedBlock
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		name, note := string(kind), string(kind)
		if kind == inventory.BlockLinks {
			name, note = "links", "links without a customer of their own"
		}
		number := 0
		for part := range slices.Chunk(byKind[kind], maxBlockPrefixes) {
			b := &pb.ProtectedBlock{Name: c.name + "-" + name, Purpose: string(kind), Note: SourceTag(c.name) + ": " + note}
			number++
			if number > 1 {
				b.Name += fmt.Sprintf("-%d", number)
			}
			for _, p := range part {
				b.Prefixes = append(b.Prefixes, p.String())
			}
			if slices.ContainsFunc(known, func(d *pb.Document) bool {
				old := d.GetProtectedBlock()
				return old.GetName() == b.GetName() && !c.ownsBlock(old)
			}) {
				c.Errorf("block "+b.GetName(), "this block was not created by an import of %q and would be replaced; "+
					"rename it, or choose another --source", c.name)
			}
			out = append(out, b)
		}
	}
	return out
}
