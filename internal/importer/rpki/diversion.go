package rpki

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxNamedPrefixes is the number of prefixes that one message names.
const maxNamedPrefixes = 5

// DiversionError reports the diversion routes that other networks would reject, by origin validation
// (RFC 6811) or by the verification of their paths with ASPAs.
type DiversionError struct{ Problems []string }

func (e *DiversionError) Error() string { return strings.Join(e.Problems, "; ") }

// path holds the AS numbers that decide whether the routes to a scrubbing centre are valid.
type path struct {
	upstream     string
	edge, centre uint32 // of the edge router and of the scrubbing centre
	stated       uint32 // origin_asn of the document, or 0
}

// origins returns the AS numbers from which the centre may announce a prefix.
func (p path) origins() []uint32 {
	if p.stated != 0 || p.centre == 0 {
		return []uint32{cmp.Or(p.stated, p.edge)}
	}
	return slices.Compact([]uint32{p.edge, p.centre})
}

// diversionRoute is the route that diverts one prefix.
type diversionRoute struct {
	path
	prefix netip.Prefix
}

// diversionRoutes returns a route for each prefix and edge AS of the scrubbing centres in docs. If
// docs has two Router documents with one name, the later one counts. Invalid prefixes and unknown
// routers are skipped, because the server reports them.
func diversionRoutes(docs []*pb.Document) []diversionRoute {
	asnOf := map[string]uint32{}
	for _, d := range docs {
		asnOf[d.GetRouter().GetName()] = d.GetRouter().GetAsn()
	}
	var out []diversionRoute
	seen := map[diversionRoute]bool{}
	for _, d := range docs {
		u := d.GetUpstream()
		for _, text := range u.GetDiverts() {
			p, err := spelling.Prefix(text)
			for _, r := range u.GetRouters() {
				route := diversionRoute{path{u.GetName(), asnOf[r.GetRouter()], u.GetAsn(), u.GetOriginAsn()}, p.Masked()}
				if err == nil && route.edge != 0 && !seen[route] {
					out = append(out, route)
				}
				seen[route] = true
			}
		}
	}
	return out
}

// diversions collects what the RPKI says about the diversion routes.
type diversions struct {
	routes []diversionRoute
	// prefixes indexes the routes' prefixes, so that a VRP costs one lookup however many there are.
	prefixes bart.Lite
	covered  map[netip.Prefix]bool // by a ROA of any AS
	// maxLengths holds the highest maximum length among the covering ROAs of each possible origin.
	maxLengths map[authorization]int
	// providers holds the providers that the ASPAs of each possible origin list. It has a key for every
	// such AS, whose value is nil if the AS has no ASPA.
	providers map[uint32][]uint32
}

type authorization struct {
	prefix netip.Prefix
	origin uint32
}

func newDiversions(docs []*pb.Document) *diversions {
	d := &diversions{
		routes: diversionRoutes(docs), covered: map[netip.Prefix]bool{}, maxLengths: map[authorization]int{}, providers: map[uint32][]uint32{},
	}
	for _, r := range d.routes {
		d.prefixes.Insert(r.prefix)
		for _, origin := range r.origins() {
			d.providers[origin] = nil
		}
	}
	return d
}

// addVRP records what one validated ROA payload says about the routes.
func (d *diversions) addVRP(p netip.Prefix, maxLength int, asn uint32) {
	_, isOrigin := d.providers[asn]
	for q := range d.prefixes.Subnets(p) {
		d.covered[q] = true
		if key := (authorization{q, asn}); isOrigin {
			d.maxLengths[key] = max(d.maxLengths[key], maxLength)
		}
	}
}

// addASPA records the providers of an AS. Several ASPAs of one AS add up.
func (d *diversions) addASPA(customer uint32, providers []uint32) {
	if known, isOrigin := d.providers[customer]; isOrigin {
		d.providers[customer] = append(known, providers...)
	}
}

// A verdict is the RPKI status of a route, apart from its prefix. Routes with equal verdicts
// share one message.
type verdict struct {
	upstream string
	refused  bool
	// text is a format with one verb, for the prefixes.
	text string
}

// judge returns the verdicts on a route, which are none if it is valid whichever AS originates it.
func (d *diversions) judge(r diversionRoute) (out []verdict) {
	refuse := func(text string) []verdict {
		return []verdict{{r.upstream, true, "cannot divert %s to upstream " + strings.ReplaceAll(r.upstream, "%", "%%") + ": " + text}}
	}
	warn := func(text string) { out = append(out, verdict{r.upstream, false, text}) }
	var accepted []uint32
	longest := 0
	for _, origin := range r.origins() {
		maxLength := d.maxLengths[authorization{r.prefix, origin}]
		longest = max(longest, maxLength)
		if maxLength >= r.prefix.Bits() || !d.covered[r.prefix] {
			accepted = append(accepted, origin)
		}
	}
	remedy := "create a ROA for exactly that prefix and " + strings.ReplaceAll(formatASNs(r.origins()), ", ", " or ") + ", from which the centre announces it"
	switch {
	case !d.covered[r.prefix]:
		warn("no ROA covers %s, so the route is not invalid, but some centres and networks require one: " + remedy)
	case longest == 0:
		return refuse("its ROAs are for another AS; " + remedy)
	case len(accepted) == 0:
		return refuse(fmt.Sprintf("the maxLength of its ROA is only %d; %s", longest, remedy))
	case len(accepted) < len(r.origins()):
		other := slices.DeleteFunc(r.origins(), func(asn uint32) bool { return asn == accepted[0] })
		warn(fmt.Sprintf("the ROAs of %%s require that AS%d originates the route, which is invalid if the centre announces it from %s: "+
			"ask the centre, and write that AS as origin_asn", accepted[0], formatASNs(other)))
	}
	for _, origin := range accepted {
		// The centre follows the origin in the path, unless it is the origin.
		if providers := d.providers[origin]; providers != nil && origin != r.centre && !slices.Contains(providers, r.centre) {
			return refuse(fmt.Sprintf("the ASPA of AS%d omits the centre's AS%d, so networks that verify paths would reject the route; "+
				"add it as a provider, or write origin_asn: %[2]d if the centre announces from its own AS", origin, r.centre))
		}
	}
	if longest > r.prefix.Bits() {
		warn(fmt.Sprintf("a ROA of %%s has the maxLength %d, which permits hijacks of longer prefixes with a forged origin (RFC 9319)", longest))
	}
	return out
}

// findings returns a *DiversionError if other networks would reject a route, and otherwise the warnings.
func (d *diversions) findings() ([]importer.Finding, error) {
	var order []verdict
	prefixes := map[verdict][]string{}
	for _, r := range d.routes {
		for _, v := range d.judge(r) {
			if prefixes[v] == nil {
				order = append(order, v)
			}
			prefixes[v] = append(prefixes[v], r.prefix.String())
		}
	}
	var warnings []importer.Finding
	var problems []string
	for _, v := range order {
		text := fmt.Sprintf(v.text, format.ListAtMost(slices.Compact(prefixes[v]), maxNamedPrefixes))
		if v.refused {
			problems = append(problems, text)
		} else {
			warnings = append(warnings, importer.Finding{Place: "upstream " + v.upstream, Text: text})
		}
	}
	if len(problems) > 0 {
		return nil, &DiversionError{problems}
	}
	return warnings, nil
}

// withoutROA returns the diverted prefixes that no ROA covers.
func (d *diversions) withoutROA() map[netip.Prefix]bool {
	out := map[netip.Prefix]bool{}
	for _, r := range d.routes {
		if !d.covered[r.prefix] {
			out[r.prefix] = true
		}
	}
	return out
}

// NewDiversions returns the prefixes that docs list for diversion, unless the documents in the argument
// known already divert them to the same upstream, with the same AS numbers.
func NewDiversions(docs, known []*pb.Document) []netip.Prefix {
	routers := slices.DeleteFunc(slices.Clone(known), func(d *pb.Document) bool { return d.GetRouter() == nil })
	before := map[diversionRoute]bool{}
	for _, r := range diversionRoutes(known) {
		before[r] = true
	}
	var added []netip.Prefix
	for _, r := range diversionRoutes(slices.Concat(routers, docs)) {
		if !before[r] {
			added = append(added, r.prefix)
		}
	}
	slices.SortFunc(added, netip.Prefix.Compare)
	return slices.Compact(added)
}
