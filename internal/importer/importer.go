// Package importer turns what operators keep elsewhere about their customers into documents: `tidegate import` prints them, a person
// reviews and applies them. It owns what all sources have in common: whose a link is when several say so, which documents an import may
// replace, and what happens to those that a source has no more. How a source is read is in a package for each, such as table and netbox.
//
// No link is lost: what cannot be given to a customer becomes part of a protected block.
package importer

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Finding is something to tell about a place in a source.
type Finding struct {
	Place string // e.g. `sheet "Customers", row 17, column "Prefix"`; empty: the source as a whole
	Text  string
}

// String is "PLACE: TEXT".
func (f Finding) String() string { return strings.TrimPrefix(f.Place+": "+f.Text, ": ") }

// Collection is what one source says. A source fills it, then Documents puts the documents together.
type Collection struct {
	name      string
	says      map[string]bool
	customers map[string]*pb.Customer
	official  map[netip.Prefix]owned
	links     map[netip.Prefix]*link
	blocks    map[netip.Prefix]inventory.BlockKind

	// LinksOnly has the source add links to customers that exist, whoever wrote them, and change nothing else of them.
	LinksOnly bool

	// Wrong is what cannot be read or has two meanings. With any of it there are no documents, since they would lack something.
	Wrong []Finding
	// Doubts are what was taken in a way that a person should check.
	Doubts []Finding
	// MoreDoubts counts those beyond MaxDoubts.
	MoreDoubts int
	// Incomplete says that a part of the source was not understood. The documents are valid, but links may be missing.
	Incomplete bool

	prefixes int // added so far, duplicates too
}

// The limits of a Collection.
const (
	MaxWrong    = 100
	MaxDoubts   = 1000
	MaxPrefixes = 500_000
)

// Full reports whether further errors are dropped, so that a source should stop reading.
func (c *Collection) Full() bool { return len(c.Wrong) >= MaxWrong || c.prefixes > MaxPrefixes }

// admit counts a prefix and reports whether it is within the limit.
func (c *Collection) admit(place string) bool {
	if c.prefixes == MaxPrefixes {
		c.Refuse(place, "the source has more than %d prefixes; import it in parts, each with its own --source", MaxPrefixes)
	}
	c.prefixes++
	return c.prefixes <= MaxPrefixes
}

type owned struct{ customer, place string }

type link struct {
	*pb.Link
	places map[string]string // by customer
}

// New returns an empty collection for the source of that name. The fields of a customer that the source says something about are named
// as in documents; the others keep what a document of an earlier import says. Every source says id and name.
func New(name string, fields ...string) *Collection {
	c := &Collection{
		name: name, says: map[string]bool{"id": true, "name": true}, customers: map[string]*pb.Customer{},
		official: map[netip.Prefix]owned{}, links: map[netip.Prefix]*link{}, blocks: map[netip.Prefix]inventory.BlockKind{},
	}
	for _, f := range fields {
		c.says[f] = true
	}
	return c
}

// Mark is the tag of the customers that the source wrote, and what the notes of its protected blocks begin with.
func Mark(source string) string { return "import-" + source }

// IsName reports whether a source can have that name, of which tags and names of blocks are made.
func IsName(source string) bool {
	return inventory.IsName(source) && inventory.IsName(Mark(source)+"-links")
}

// Doubt adds a doubt about a place.
func (c *Collection) Doubt(place, format string, args ...any) {
	if len(c.Doubts) >= MaxDoubts {
		c.MoreDoubts++
		return
	}
	c.Doubts = append(c.Doubts, Finding{place, fmt.Sprintf(format, args...)})
}

// Refuse adds what is wrong at a place.
func (c *Collection) Refuse(place, format string, args ...any) {
	if !c.Full() {
		c.Wrong = append(c.Wrong, Finding{place, fmt.Sprintf(format, args...)})
	}
}

// Narrow reports whether a subnet is no wider than /v4, or /v6 if it is IPv6.
func Narrow(p netip.Prefix, v4, v6 int) bool {
	if p.Addr().Is4() {
		return p.Bits() >= v4
	}
	return p.Addr().Is6() && p.Bits() >= v6
}

// LinkSized reports whether a subnet has room for two hosts only: a /30, /31, /126 or /127.
func LinkSized(p netip.Prefix) bool { return Narrow(p, 30, 126) && !p.IsSingleIP() }

// LinkRoles are the roles that links usually have in an IPAM.
func LinkRoles() []string {
	return []string{"p2p", "ptp", "point-to-point", "link", "links", "linknet", "linknets", "transfer", "interconnect"}
}

// Customer returns the customer of that id, a new one at first. The source fills in what it knows beside official space and links.
func (c *Collection) Customer(id string) *pb.Customer {
	if c.customers[id] == nil {
		c.customers[id] = &pb.Customer{Id: id}
	}
	return c.customers[id]
}

// Has reports whether there is a customer of that id.
func (c *Collection) Has(id string) bool { return c.customers[id] != nil }

// Official adds official space of a customer.
func (c *Collection) Official(customer string, p netip.Prefix, place string) {
	if !c.admit(place) {
		return
	}
	c.Customer(customer)
	if first, taken := c.official[p.Masked()]; !taken {
		c.official[p.Masked()] = owned{customer, place}
	} else if first.customer != customer {
		c.Refuse(place, "%s is an official prefix of %s, and of %s too (%s); space has one owner: remove it from one of the two", p.Masked(), customer, first.customer, first.place)
	}
}

// Link adds a link. The customer may be unknown, and then is empty. What is known of the link beside its prefix is in l.
func (c *Collection) Link(customer string, p netip.Prefix, l *pb.Link, place string) {
	if !c.admit(place) {
		return
	}
	if customer != "" {
		c.Customer(customer)
	}
	c.says["links"] = true // a table without a column for links may have some, too
	p = p.Masked()
	known := c.links[p]
	if known == nil {
		known = &link{&pb.Link{Prefix: p.String()}, map[string]string{}}
		c.links[p] = known
	}
	if customer != "" && known.places[customer] == "" {
		known.places[customer] = place
	}
	fillIn(known.Link, l)
}

// Block adds space that is protected, with or without links in it.
func (c *Collection) Block(p netip.Prefix) { c.Protect(inventory.BlockLinks, p) }

// Protect adds space that is protected for another reason.
func (c *Collection) Protect(kind inventory.BlockKind, p netip.Prefix) { c.blocks[p.Masked()] = kind }

// fillIn copies the fields that are not set yet.
func fillIn(to, from proto.Message) {
	have := to.ProtoReflect()
	from.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if !have.Has(f) {
			have.Set(f, v)
		}
		return true
	})
}

// Result is what an import proposes.
type Result struct {
	Documents []*pb.Document
	// Gone are documents of an earlier import of this source that it would not write any more. An apply leaves them alone.
	Gone []*pb.DocumentRef
	// What the documents have.
	Customers, Official, Links, Protected int
}

// Documents puts the documents together. Known are those that exist: of them only those are replaced that this source wrote.
func (c *Collection) Documents(known []*pb.Document) *Result {
	c.place()
	c.nest()
	var said bart.Lite
	for p := range c.links {
		said.Insert(p)
	}
	existing := map[string]*pb.Customer{}
	for _, d := range known {
		if k := d.GetCustomer(); k != nil {
			existing[k.GetId()] = k
		}
	}
	out := &Result{}
	written := map[string]bool{}
	var customers []*pb.Document
	for _, id := range slices.Sorted(maps.Keys(c.customers)) {
		n := c.customers[id]
		switch old := existing[id]; {
		case c.LinksOnly && old != nil:
			if more := extended(old, n); !proto.Equal(old, more) {
				customers = append(customers, &pb.Document{Document: &pb.Document_Customer{Customer: more}})
				out.Customers = out.Customers + 1
				out.Links = out.Links + len(n.GetLinks())
			}
			continue
		case len(n.GetOfficial())+len(n.GetLinks()) == 0:
			c.Doubt("", "customer %s has neither official prefixes nor links, and is left out", id)
			continue
		case old != nil && !slices.Contains(old.GetTags(), Mark(c.name)):
			c.Doubt("", "customer %s was not written by an import of %q and stays as it is; links that it lacks are protected by a block; to hand it over to this source, add the tag %s to it", id, c.name, Mark(c.name))
			for _, l := range n.GetLinks() {
				if !slices.ContainsFunc(old.GetLinks(), func(o *pb.Link) bool { return o.GetPrefix() == l.GetPrefix() }) {
					c.Block(netip.MustParsePrefix(l.GetPrefix()))
				}
			}
			continue
		case old != nil:
			c.warnOfLostOfficial(n, old)
			c.keep(n, old, &said)
		}
		if !slices.Contains(n.GetTags(), Mark(c.name)) {
			n.Tags = append(n.GetTags(), Mark(c.name))
		}
		c.check(n)
		written["Customer/"+id] = true
		customers = append(customers, &pb.Document{Document: &pb.Document_Customer{Customer: n}})
		out.Customers = out.Customers + 1
		out.Official = out.Official + len(n.GetOfficial())
		out.Links = out.Links + len(n.GetLinks())
	}
	c.keepBlocks(known, customers)
	for _, b := range c.protected(known) {
		written["ProtectedBlock/"+b.GetName()] = true
		out.Documents = append(out.Documents, &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: b}})
		out.Protected += len(b.GetPrefixes())
	}
	out.Documents = append(out.Documents, customers...)
	for _, d := range known {
		ref := &pb.DocumentRef{Kind: "Customer", Name: d.GetCustomer().GetId()}
		ours := slices.Contains(d.GetCustomer().GetTags(), Mark(c.name))
		if b := d.GetProtectedBlock(); b != nil {
			ref = &pb.DocumentRef{Kind: "ProtectedBlock", Name: b.GetName()}
			ours = c.wrote(b)
		}
		if ours && !written[ref.GetKind()+"/"+ref.GetName()] {
			out.Gone = append(out.Gone, ref)
		}
	}
	return out
}

// extended is a customer with the links of another document besides its own.
func extended(old, n *pb.Customer) *pb.Customer {
	out := &pb.Customer{}
	proto.Merge(out, old)
	for _, l := range n.GetLinks() {
		if at := slices.IndexFunc(out.GetLinks(), func(o *pb.Link) bool { return o.GetPrefix() == l.GetPrefix() }); at >= 0 {
			fillIn(out.GetLinks()[at], l)
		} else {
			out.Links = append(out.Links, l)
		}
	}
	return out
}

// keepBlocks keeps what earlier imports protected, unless it is the link of a customer now: a source that lacks something may be incomplete.
func (c *Collection) keepBlocks(known, customers []*pb.Document) {
	links := Protected(slices.Concat(known, customers), func(*pb.ProtectedBlock) bool { return false })
	for _, d := range known {
		b := d.GetProtectedBlock()
		if b == nil || !c.wrote(b) {
			continue
		}
		var stay []netip.Prefix
		for _, p := range protects(d) {
			if _, again := c.blocks[p]; !again && !links.ContainsPrefix(p) {
				c.Protect(inventory.BlockKind(b.GetPurpose()), p)
				stay = append(stay, p)
			}
		}
		if len(stay) > 0 {
			c.Doubt("block "+b.GetName(), "not in the source any more, and still protected: %s; to end that, remove them from the block by hand", reason.List(stay, netip.Prefix.String))
		}
	}
}

// warnOfLostOfficial names official prefixes that the import turns into links. The warnings come first, so that no limit hides them.
func (c *Collection) warnOfLostOfficial(n, old *pb.Customer) {
	for _, l := range n.GetLinks() {
		if !slices.Contains(old.GetOfficial(), l.GetPrefix()) {
			continue
		}
		text := l.GetPrefix() + " is official now and becomes a link, where no attack is mitigated; " +
			"to keep it official, put it in a column titled Official, or in NetBox select it by --official"
		c.Doubts = slices.Insert(c.Doubts, 0, Finding{"customer " + n.GetId(), text})
	}
}

// keep takes over what the source says nothing about. Said are all links that it has: others stay, since another source may have added them.
func (c *Collection) keep(n, old *pb.Customer, said *bart.Lite) {
	before := map[string]*pb.Link{}
	for _, l := range old.GetLinks() {
		before[l.GetPrefix()] = l
	}
	for _, l := range n.GetLinks() {
		if o := before[l.GetPrefix()]; o != nil {
			fillIn(l, o)
		}
	}
	if c.says["links"] {
		var stay []string
		for _, l := range old.GetLinks() {
			if p, err := netip.ParsePrefix(l.GetPrefix()); err == nil && !said.OverlapsPrefix(p) {
				n.Links = append(n.Links, l)
				stay = append(stay, l.GetPrefix())
			}
		}
		if len(stay) > 0 {
			c.Doubt("customer "+n.GetId(), "links that the source does not have, and that stay: %s; to remove one, delete it from the documents by hand", reason.List(stay, strings.Clone))
		}
	}
	was, now := old.ProtoReflect(), n.ProtoReflect()
	was.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if f.Name() == "within" && c.Has(old.GetWithin()) { // nest knows better where the space of both is now
			return true
		}
		if f.Name() == "capacity" && !now.Has(f) || !c.says[string(f.Name())] { // an empty cell does not remove a capacity
			now.Set(f, v)
		}
		return true
	})
}

// check says what an apply would refuse in a customer by itself.
func (c *Collection) check(n *pb.Customer) {
	d := &inventory.Customer{ID: inventory.CustomerID(n.GetId()), Name: n.GetName(), Contacts: n.GetContacts(), Tags: n.GetTags()}
	for _, p := range n.GetOfficial() {
		d.Official = append(d.Official, netip.MustParsePrefix(p))
	}
	for _, l := range n.GetLinks() {
		d.Links = append(d.Links, inventory.Link{Prefix: netip.MustParsePrefix(l.GetPrefix()), PE: l.GetPe(), Interface: l.GetInterface(), Block: l.GetBlock(), State: inventory.LinkState(l.GetState())})
	}
	for _, v := range d.Validate() {
		c.Refuse("customer "+n.GetId(), "%s: %s; %s", v.Field, v.Problem, v.Fix)
	}
}

// wrote reports whether a block is of an earlier import of the source.
func (c *Collection) wrote(b *pb.ProtectedBlock) bool {
	return strings.HasPrefix(b.GetNote(), Mark(c.name)+":")
}

// maxBlock is how many prefixes a protected block may have.
const maxBlock = 4096

// protected are the blocks with the space that no customer has as its link. One that others wrote is not replaced.
func (c *Collection) protected(known []*pb.Document) []*pb.ProtectedBlock {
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
		for part := range slices.Chunk(byKind[kind], maxBlock) {
			b := &pb.ProtectedBlock{Name: c.name + "-" + name, Purpose: string(kind), Note: Mark(c.name) + ": " + note}
			if number++; number > 1 {
				b.Name += fmt.Sprintf("-%d", number)
			}
			for _, p := range part {
				b.Prefixes = append(b.Prefixes, p.String())
			}
			if slices.ContainsFunc(known, func(d *pb.Document) bool {
				old := d.GetProtectedBlock()
				return old.GetName() == b.GetName() && !c.wrote(old)
			}) {
				c.Refuse("block "+b.GetName(), "it was not written by an import of %q, and would be replaced; rename it, or choose another --source", c.name)
			}
			out = append(out, b)
		}
	}
	return out
}
