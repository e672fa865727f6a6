package acl

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// These sentences tell a provider where to apply a filter. Several routers match lengths and
// fragments only on ingress. A policer counts only the traffic of one forwarding engine, so a rate
// limit must be where all traffic for the circuit passes.
const (
	providerPlacement = "WHERE: in the provider's network, inbound on each interface through which traffic for these addresses arrives (IFACE)."
	outboundPlacement = "WHERE: only outbound on the interface of our circuit (IFACE), so that each limit applies once. " +
		"If we have several such interfaces, divide the rates among them."
	lastRouterPlacement = "WHERE: only on the router that terminates our circuit, so that each limit applies once. " +
		"If there are several such routers, divide the rates among them."
)

// PrintRequest returns the configuration with which a provider's routers enforce the rules, and pass
// all other traffic. Each rule needs a destination, and a discard or a rate limit as its only action.
// Discards take precedence. The notes are sentences for the header comment. PrintRequest fails if
// there is no rule, or if the format cannot express one of them exactly.
func PrintRequest(f Format, rules []flowspec.Rule, notes []string) (string, error) {
	if len(rules) == 0 {
		return "", errors.New("there is no filter to request")
	}
	discards := &filterWriter{Config: Config{Provider: true}, attackEntries: map[string][]entry{}}
	limits := &filterWriter{Config: Config{Provider: true}, attackEntries: map[string][]entry{}, outbound: true}
	if f == NFTables {
		limits = discards // A table applies to all interfaces of its router.
	}
	for _, r := range rules {
		entries, obstacle := requestEntries(f, r)
		destination, _ := r.Match.Destination()
		switch {
		case obstacle != "":
			return "", fmt.Errorf("%s cannot express %s, in the filter %q", f, obstacle, r.String())
		case entries[0].limitKbps > 0:
			limits.addRequestBlock("limit", destination, entries)
		default:
			discards.addDiscard(destination, entries)
		}
	}
	var text string
	for _, p := range slices.Compact([]*filterWriter{discards, limits}) {
		if len(p.Blocks) == 0 {
			continue
		}
		p.Checked = notes
		notes = nil
		p.orderedBlocks = slices.Concat(p.blocksWithLimit(false), p.blocksWithLimit(true))
		text += p.render(f)
	}
	return text, nil
}

// requestEntries returns the entries of one rule. If the format cannot express the rule, it names
// the obstacle as a noun phrase instead.
func requestEntries(f Format, r flowspec.Rule) (entries []entry, obstacle string) {
	matches, obstacle := signatureMatches(f, r.Match, 0)
	action := r.Actions[0]
	switch {
	case obstacle != "":
		return nil, obstacle
	case action.Rate == 0:
	case f == IOSXR || f == EOS:
		return nil, "rate limits"
	case action.Type != flowspec.TrafficRateBytes:
		return nil, "limits in packets per second"
	case f == SROS && slices.ContainsFunc(matches, match.exceedsSROSLimit):
		return nil, "these conditions in an outbound rate limit"
	}
	limitKbps := int(math.Ceil(8 * float64(action.Rate) / 1000))
	for _, m := range matches {
		entries = append(entries, entry{counter: "flood", note: "Flood traffic.", match: m, limitKbps: limitKbps})
	}
	return entries, ""
}

// addDiscard adds the destination to the block of its family that has the same entries, or else to a
// new block.
func (p *filterWriter) addDiscard(destination netip.Prefix, entries []entry) {
	for i, b := range p.Blocks {
		if b.Prefixes[0].Addr().Is4() == destination.Addr().Is4() && sameEntries(p.attackEntries[b.Name], entries) {
			p.Blocks[i].Prefixes = append(b.Prefixes, destination)
			return
		}
	}
	p.addRequestBlock("request", destination, entries)
}

// addRequestBlock adds a block whose name begins with kind. The names of the discards and the limits
// must differ, because their prefix lists share a router.
func (p *filterWriter) addRequestBlock(kind string, destination netip.Prefix, entries []entry) {
	name := fmt.Sprintf("%s-%d", kind, len(p.Blocks)+1)
	p.Blocks = append(p.Blocks, Block{Name: name, Prefixes: []netip.Prefix{destination}, Denying: true})
	p.attackEntries[name] = entries
}

// blocksWithLimit returns the blocks that limit the rate if limited is true, and otherwise the rest.
func (p *filterWriter) blocksWithLimit(limited bool) []Block {
	return slices.DeleteFunc(slices.Clone(p.Blocks), func(b Block) bool { return (p.limitOf(b) > 0) != limited })
}

// writeRequestHeader is the variant of writeHeader for a filter of a request.
func (p *filterWriter) writeRequestHeader(source string, apply, read, remove func()) {
	effect := "DISCARDS"
	placement := providerPlacement
	switch {
	case p.outbound:
		effect = "LIMITS"
		placement = outboundPlacement
	case len(p.blocksWithLimit(true)) > 0:
		effect = "DISCARDS or limits"
		placement = lastRouterPlacement
	}
	p.writeComment("tidegate: filter against floods on a transit circuit. It %s their packets, and passes all others.", effect)
	p.writeComment("It replaces the filter of the same name from an earlier request. Copy any entries of that filter that this one lacks.")
	p.writeInstructions(source, placement, apply, read, remove)
}
