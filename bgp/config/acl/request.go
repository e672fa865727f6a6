package acl

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// providerPlacement tells a provider where to apply a filter. Several routers match lengths and
// fragments only on ingress.
const providerPlacement = "WHERE: in the provider's network, inbound on each interface through which traffic for these addresses arrives (IFACE)."

// PrintRequest returns a filter for a provider's routers that enforces the rules, and passes all
// other traffic. Each rule needs a destination, and a discard or a rate limit as its only action.
// Discards must come first. The notes are sentences for the header comment. A rule that the format
// cannot express exactly is omitted with a warning, and never widened. If no rule remains, the
// result holds only the warnings.
func PrintRequest(f Format, rules []flowspec.Rule, notes []string) string {
	p := &filterWriter{Config: Config{Provider: true}, attackEntries: map[string][]entry{}}
	for _, r := range rules {
		destination, _ := r.Match.Destination()
		matches, obstacle := signatureMatches(f, r.Match)
		limit := 8 * float64(r.Actions[0].Rate)
		if limit > 0 && (f == IOSXR || f == EOS || r.Actions[0].Type != flowspec.TrafficRateBytes) {
			matches, obstacle = nil, "this rate limit"
		}
		if matches == nil {
			p.Checked = append(p.Checked, omissionWarning(r.String(), obstacle))
			continue
		}
		var entries []entry
		for _, m := range matches {
			// Each entry has a policer of its own.
			limitKbps := int(math.Ceil(limit / 1000 / float64(len(matches))))
			entries = append(entries, entry{counter: "flood", note: "Flood traffic.", match: m, limitKbps: limitKbps})
		}
		same := slices.IndexFunc(p.Blocks, func(b Block) bool {
			return b.Prefixes[0].Addr().Is4() == destination.Addr().Is4() && sameEntries(p.attackEntries[b.Name], entries)
		})
		if same >= 0 && limit == 0 {
			p.Blocks[same].Prefixes = append(p.Blocks[same].Prefixes, destination)
			continue
		}
		name := fmt.Sprintf("request-%d", len(p.Blocks)+1)
		p.Blocks = append(p.Blocks, Block{Name: name, Prefixes: []netip.Prefix{destination}, Denying: true})
		p.attackEntries[name] = entries
	}
	if len(p.Blocks) == 0 {
		p.commentPrefix = commentPrefixOf(f)
		for _, warning := range p.Checked {
			p.writeComment("%s", warning)
		}
		return p.b.String()
	}
	p.Checked = append(p.Checked, notes...)
	p.orderedBlocks = p.Blocks
	return p.render(f)
}

// omissionWarning returns the header's warning about a signature or a rule that a filter lacks.
func omissionWarning(omitted, obstacle string) string {
	return fmt.Sprintf("WARNING: %q is omitted, so that traffic still passes: this format cannot express %s.", omitted, obstacle)
}
