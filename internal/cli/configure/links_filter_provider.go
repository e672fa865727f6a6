package configure

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// addProviderFilterBlocks implements --provider. It adds the blocks and the BGP neighbours of a
// provider's standing filter to the configuration.
func addProviderFilterBlocks(ctx context.Context, a *cli.App, c *client.Client, config *acl.Config, summary *pb.GetLinkSummaryResponse, named []string) error {
	documents, err := a.FetchAllDocuments(ctx, c)
	if err != nil {
		return err
	}
	config.Neighbours = append(config.Neighbours, providerAddresses(documents)...)
	config.Neighbours = space.SortedSet(config.Neighbours, netip.Addr.Compare)
	config.Blocks, err = providerFilterBlocks(documents, summary.GetBlocks(), named)
	return err
}

// providerAddresses returns the addresses from which providers have BGP sessions with the network.
func providerAddresses(documents []*pb.Document) []netip.Addr {
	var texts []string
	for _, d := range documents {
		for _, r := range d.GetUpstream().GetRouters() {
			texts = append(texts, r.GetNeighbour())
		}
		if d.GetRouter().GetProvider() {
			texts = append(texts, d.GetRouter().GetAddress())
		}
	}
	var out []netip.Addr
	for _, text := range texts {
		if address, err := netip.ParseAddr(text); err == nil { // A neighbour may be left empty.
			out = append(out, address)
		}
	}
	return out
}

// providerFilterBlocks returns the blocks of a provider's standing filter. The filter discards traffic to
// infrastructure blocks, and to the link blocks that the edge already denies. If blocks are named,
// it is limited to these. All other addresses in the inventory that lie inside them become one
// counting block, so that their traffic passes.
func providerFilterBlocks(documents []*pb.Document, links []*pb.LinkBlock, named []string) ([]acl.Block, error) {
	var closed, closedPrefixes []string
	for _, b := range links {
		if b.GetFilter() == "denying" && b.GetHeldBack() == 0 {
			closed = append(closed, b.GetName())
			closedPrefixes = append(closedPrefixes, b.GetPrefixes()...)
		}
	}
	closedSpace, err := cli.ParseResponsePrefixes(closedPrefixes)
	if err != nil {
		return nil, err
	}
	var blocks []acl.Block
	var names, others []string
	var denied []netip.Prefix
	for _, d := range documents {
		b := d.GetProtectedBlock()
		eligible := b.GetPurpose() == "infrastructure" || slices.Contains(closed, b.GetName())
		if eligible && (len(named) == 0 || slices.Contains(named, b.GetName())) {
			prefixes, err := cli.ParseResponsePrefixes(b.GetPrefixes())
			if err != nil {
				return nil, err
			}
			blocks = append(blocks, acl.Block{Name: b.GetName(), Prefixes: prefixes, Denying: true})
			names = append(names, b.GetName())
			denied = append(denied, prefixes...)
			continue
		}
		others = append(others, b.GetPrefixes()...)
		others = append(others, d.GetCustomer().GetOfficial()...)
		for _, link := range d.GetCustomer().GetLinks() {
			prefix, err := netip.ParsePrefix(link.GetPrefix())
			if err != nil || !slices.ContainsFunc(closedSpace, prefix.Overlaps) {
				others = append(others, link.GetPrefix())
			}
		}
	}
	const requirement = "a standing filter covers only blocks with purpose: infrastructure, and unused link blocks that are recorded as denying"
	if missing := slices.DeleteFunc(slices.Clone(named), func(name string) bool { return slices.Contains(names, name) }); len(missing) > 0 {
		return nil, blockNotReadyError(strings.Join(missing, ", "), requirement)
	}
	if len(blocks) == 0 {
		return nil, &client.NotFoundError{Text: "there is no block to filter: " + requirement}
	}
	open, err := cli.ParseResponsePrefixes(others)
	denied = space.Fewest(denied)
	open = slices.DeleteFunc(open, func(p netip.Prefix) bool { return !space.Covered([]netip.Prefix{p}, denied) })
	if len(open) > 0 {
		blocks = append(blocks, acl.Block{Name: "addresses_in_use", Prefixes: space.Fewest(open)})
	}
	return blocks, err
}
