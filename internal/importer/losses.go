package importer

import (
	"slices"

	"go4.org/netipx"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/internal/config/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// UnmergedTag marks a customer that was imported without knowledge of the cluster's documents.
// The leader removes the tag, and refuses the customer if it would erase anything.
const UnmergedTag = "unmerged-import"

// MarkUnmerged adds UnmergedTag to the customers in docs that are not among the known documents.
func MarkUnmerged(docs, known []*pb.Document) {
	existing := customersByID(known)
	for id, customer := range customersByID(docs) {
		if existing[id] == nil {
			addTag(customer, UnmergedTag)
		}
	}
}

// UnmarkUnmerged removes UnmergedTag from the customers in docs.
func UnmarkUnmerged(docs []*pb.Document) {
	for _, customer := range customersByID(docs) {
		customer.Tags = slices.DeleteFunc(customer.Tags, func(tag string) bool { return tag == UnmergedTag })
	}
}

// Losses returns, by customer ID, what the stored customers would lose if the documents in next
// replaced them: the names of fields, and the entries of lists. A changed value is no loss, and
// neither is a link that another document in next protects.
func Losses(stored, next []*pb.Document) map[string][]string {
	protected := ProtectedAddresses(next, func(*pb.ProtectedBlock) bool { return true })
	existing := customersByID(stored)
	out := map[string][]string{}
	for id, customer := range customersByID(next) {
		if old := existing[id]; old != nil {
			out[id] = slices.Concat(lostFields("", old.ProtoReflect(), customer.ProtoReflect()), lostEntries(old, customer, protected))
		}
	}
	return out
}

// lostFields returns the names of the fields that are set in the message was and not in now, and of
// the lists that are shorter in now. Each name starts with path.
func lostFields(path string, was, now protoreflect.Message) (lost []string) {
	// These lists of a customer are compared by lostEntries.
	byEntry := []string{"official", "links", "contacts", "tags"}
	fields := was.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		switch name := path + string(f.Name()); {
		case !was.Has(f), slices.Contains(byEntry, name):
		case !now.Has(f), f.IsList() && now.Get(f).List().Len() < was.Get(f).List().Len():
			lost = append(lost, name)
		case f.Message() != nil && f.Cardinality() != protoreflect.Repeated:
			lost = append(lost, lostFields(name+".", was.Get(f).Message(), now.Get(f).Message())...)
		}
	}
	return lost
}

// lostEntries describes the prefixes, links, contacts and tags of old that next lacks.
func lostEntries(old, next *pb.Customer, protected *netipx.IPSet) (lost []string) {
	official := parsePrefixes(next.GetOfficial())
	for _, p := range parsePrefixes(old.GetOfficial()) {
		if !slices.Contains(official, p) {
			lost = append(lost, "official prefix "+p.String())
		}
	}
	links := map[string]*pb.Link{}
	for _, l := range next.GetLinks() {
		if p, err := spelling.Prefix(l.GetPrefix()); err == nil {
			links[p.Masked().String()] = l
		}
	}
	for _, l := range old.GetLinks() {
		if same := links[l.GetPrefix()]; same != nil {
			lost = append(lost, lostFields("link "+l.GetPrefix()+" ", l.ProtoReflect(), same.ProtoReflect())...)
		} else if p, err := spelling.Prefix(l.GetPrefix()); err != nil || !protected.ContainsPrefix(p) {
			lost = append(lost, "link "+l.GetPrefix())
		}
	}
	for _, contact := range old.GetContacts() {
		if !slices.Contains(next.GetContacts(), contact) {
			lost = append(lost, "contact "+contact)
		}
	}
	for _, tag := range old.GetTags() {
		if tag != UnmergedTag && !slices.Contains(next.GetTags(), tag) {
			lost = append(lost, "tag "+tag)
		}
	}
	return lost
}

func customersByID(docs []*pb.Document) map[string]*pb.Customer {
	out := map[string]*pb.Customer{}
	for _, d := range docs {
		if customer := d.GetCustomer(); customer != nil {
			out[customer.GetId()] = customer
		}
	}
	return out
}
