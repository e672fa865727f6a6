package rpki

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/importer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DiversionError reports the diversion routes that origin validation (RFC 6811) would not accept.
type DiversionError struct{ Problems []string }

func (e *DiversionError) Error() string {
	return strings.Join(e.Problems, "; ") + "; for each prefix, create a ROA with exactly that prefix and AS, or remove the prefix from diverts"
}

// diversionRoute is the route that diverts one prefix, with what the ROAs read so far say about it.
type diversionRoute struct {
	upstream string
	prefix   netip.Prefix
	origin   uint32 // AS of the edge router
	covered  bool   // a ROA of any AS covers the prefix
	// maxLength is the highest maximum length among the origin's ROAs that cover the prefix, or 0.
	maxLength int
}

// diversionRoutes returns a route for each prefix and origin AS of the scrubbing centres in docs. If
// docs has two Router documents with one name, the later one counts. Invalid prefixes and unknown
// routers are skipped, because the server reports them.
func diversionRoutes(docs []*pb.Document) []diversionRoute {
	asnOf := map[string]uint32{}
	for _, d := range docs {
		asnOf[d.GetRouter().GetName()] = d.GetRouter().GetAsn()
	}
	var out []diversionRoute
	for _, d := range docs {
		for _, text := range d.GetUpstream().GetDiverts() {
			p, err := spelling.Prefix(text)
			for _, r := range d.GetUpstream().GetRouters() {
				route := diversionRoute{upstream: d.GetUpstream().GetName(), prefix: p.Masked(), origin: asnOf[r.GetRouter()]}
				if err == nil && route.origin != 0 && !slices.Contains(out, route) {
					out = append(out, route)
				}
			}
		}
	}
	return out
}

// recordVRP records what one validated ROA payload says about the route.
func (r *diversionRoute) recordVRP(p netip.Prefix, maxLength int, asn uint32) {
	if p.Bits() > r.prefix.Bits() || !p.Contains(r.prefix.Addr()) {
		return
	}
	r.covered = true
	if asn == r.origin {
		r.maxLength = max(r.maxLength, maxLength)
	}
}

// diversionFindings returns a *DiversionError unless all routes are valid. Otherwise it returns a
// warning for each ROA that permits longer prefixes than the diversion needs.
func diversionFindings(routes []diversionRoute) ([]importer.Finding, error) {
	var warnings []importer.Finding
	var problems []string
	for _, r := range routes {
		subject := fmt.Sprintf("cannot divert %s from AS%d to upstream %s", r.prefix, r.origin, r.upstream)
		switch {
		case !r.covered:
			problems = append(problems, subject+": no ROA covers it")
		case r.maxLength == 0:
			problems = append(problems, subject+": its ROAs are for another AS")
		case r.maxLength < r.prefix.Bits():
			problems = append(problems, fmt.Sprintf("%s: the maxLength of its ROA is only %d", subject, r.maxLength))
		case r.maxLength > r.prefix.Bits():
			warnings = append(warnings, importer.Finding{Place: "upstream " + r.upstream, Text: fmt.Sprintf(
				"a ROA of %s has the maxLength %d, which permits hijacks of longer prefixes with a forged origin (RFC 9319)", r.prefix, r.maxLength)})
		}
	}
	if len(problems) > 0 {
		return nil, &DiversionError{problems}
	}
	return warnings, nil
}

// NewDiversions returns the prefixes that docs list for diversion, unless the documents in the argument
// known already divert them from the same AS to the same upstream.
func NewDiversions(docs, known []*pb.Document) []netip.Prefix {
	routers := slices.DeleteFunc(slices.Clone(known), func(d *pb.Document) bool { return d.GetRouter() == nil })
	before := diversionRoutes(known)
	var added []netip.Prefix
	for _, r := range diversionRoutes(slices.Concat(routers, docs)) {
		if !slices.Contains(before, r) && !slices.Contains(added, r.prefix) {
			added = append(added, r.prefix)
		}
	}
	return added
}
