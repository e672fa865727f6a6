package importer

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"
	"go4.org/netipx"

	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// ProtectedAddresses returns the set of addresses that the documents protect from rules. It includes all
// customer links, and the protected blocks for which includeBlock returns true.
func ProtectedAddresses(docs []*pb.Document, includeBlock func(*pb.ProtectedBlock) bool) *netipx.IPSet {
	var b netipx.IPSetBuilder
	for _, d := range docs {
		if block := d.GetProtectedBlock(); block == nil || includeBlock(block) {
			for _, p := range protectedPrefixes(d) {
				b.AddPrefix(p)
			}
		}
	}
	set, err := b.IPSet()
	if err != nil { // IPSet fails only for malformed prefixes, which were not added.
		return &netipx.IPSet{}
	}
	return set
}

// protectedPrefixes returns the prefixes of a protected block, or the link prefixes of a customer.
func protectedPrefixes(d *pb.Document) []netip.Prefix {
	texts := d.GetProtectedBlock().GetPrefixes()
	for _, l := range d.GetCustomer().GetLinks() {
		texts = append(texts, l.GetPrefix())
	}
	return parsePrefixes(texts)
}

// ProtectionDocuments returns the documents that an import may apply without review. These are the source's
// protected blocks, extended by every prefix that the import result r protects and the existing
// documents (the argument known) do not. The result blocks is nil if there is nothing to add.
//
// A prefix that contains an official prefix and is wider than a /30 or /126 is returned in
// needReview instead, because an operator must confirm that no rule may apply there.
func (c *Collection) ProtectionDocuments(r *Result, known []*pb.Document) (blocks []*pb.Document, needReview []netip.Prefix, err error) {
	var official bart.Lite
	for _, d := range slices.Concat(r.Documents, known) {
		for _, text := range d.GetCustomer().GetOfficial() {
			if p, err := netip.ParsePrefix(text); err == nil {
				official.Insert(p)
			}
		}
	}
	more := New(c.name)
	for _, d := range known {
		if b := d.GetProtectedBlock(); b != nil && c.ownsBlock(b) {
			for _, p := range protectedPrefixes(d) {
				more.Protect(inventory.BlockKind(b.GetPurpose()), p)
			}
		}
	}
	before := ProtectedAddresses(known, func(*pb.ProtectedBlock) bool { return true })
	added := false
	for _, d := range r.Documents {
		kind := inventory.BlockLinks
		if b := d.GetProtectedBlock(); b != nil {
			kind = inventory.BlockKind(b.GetPurpose())
		}
		for _, p := range protectedPrefixes(d) {
			containsOfficial := false
			for range official.Subnets(p) {
				containsOfficial = true
				break
			}
			switch {
			case before.ContainsPrefix(p):
			case containsOfficial && !IsNoWiderThan(p, 30, 126):
				needReview = append(needReview, p)
			default:
				more.Protect(kind, p)
				added = true
			}
		}
	}
	if !added {
		return nil, needReview, nil
	}
	for _, b := range more.buildProtectedBlocks(known) {
		blocks = append(blocks, &pb.Document{Document: &pb.Document_ProtectedBlock{ProtectedBlock: b}})
	}
	if len(more.Errors) > 0 {
		return nil, needReview, fmt.Errorf("cannot add to the protected blocks: %s", more.Errors[0])
	}
	return blocks, needReview, nil
}
