package transit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// maxRemovedFilters limits the filters that a request for their removal lists.
const maxRemovedFilters = 200

// Requester tells a provider who sends a request, and which circuit it concerns. The request omits
// the fields that are zero.
type Requester struct {
	ASN       flowspec.ASN
	CircuitID string
	// Neighbours holds the provider's addresses in the BGP sessions on the circuit.
	Neighbours []string
	Contact    string
	// HasOtherCircuits is true if floods can also arrive over the circuit to another upstream.
	HasOtherCircuits bool
}

// RequesterOf returns the Requester for the circuit to an upstream. It takes the AS and the contact
// from the argument node if the documents do not tell them. The routers' AS comes first, because the
// nodes may be in a private one.
func RequesterOf(s *policy.State, u *inventory.Upstream, node Requester) Requester {
	out := Requester{ASN: node.ASN, CircuitID: u.CircuitID, Contact: cmp.Or(u.ReplyTo, node.Contact)}
	var edgeASNs []flowspec.ASN
	for r := range s.Routers() {
		isEdge := slices.ContainsFunc(u.Routers, func(e inventory.UpstreamRouter) bool { return e.Router == r.Name })
		if !r.Provider && (isEdge || len(u.Routers) == 0) && !slices.Contains(edgeASNs, r.ASN) {
			edgeASNs = append(edgeASNs, r.ASN)
		}
	}
	if len(edgeASNs) == 1 {
		out.ASN = edgeASNs[0]
	}
	for other := range s.Upstreams() {
		out.HasOtherCircuits = out.HasOtherCircuits || other.Name != u.Name && !other.Scrubs()
	}
	for _, e := range u.Routers {
		if e.Neighbour != "" && !slices.Contains(out.Neighbours, e.Neighbour) {
			out.Neighbours = append(out.Neighbours, e.Neighbour)
		}
	}
	return out
}

// heading returns the subject line and the lines that identify the requester, each followed by an
// empty line.
func (r Requester) heading(subject string) string {
	var names []string
	if r.ASN != 0 {
		names = append(names, fmt.Sprintf("AS%d", r.ASN))
	}
	if r.CircuitID != "" {
		names = append(names, "circuit "+r.CircuitID)
	}
	if len(names) > 0 {
		subject += " (" + strings.Join(names, ", ") + ")"
	}
	out := record.SubjectPrefix + subject + "\n\n"
	if lines := r.lines(); len(lines) > 0 {
		out += strings.Join(lines, "\n") + "\n\n"
	}
	return out
}

func (r Requester) lines() []string {
	var out []string
	if r.ASN != 0 {
		out = append(out, fmt.Sprintf("Our network: AS%d", r.ASN))
	}
	if r.CircuitID != "" {
		out = append(out, "Circuit: "+r.CircuitID)
	}
	if len(r.Neighbours) > 0 {
		out = append(out, "Your BGP address on the circuit: "+strings.Join(r.Neighbours, ", "))
	}
	if r.Contact != "" {
		out = append(out, "Contact: "+r.Contact)
	}
	return out
}

// RemovalText returns the message that asks the provider to remove the filters of the given requests,
// which are in chronological order. It is empty if there are none.
func (r Requester) RemovalText(standing []*record.ProviderRequest) string {
	if len(standing) == 0 {
		return ""
	}
	var filters []string
	listed := map[string]bool{}
	for _, request := range standing {
		for _, f := range request.Filters() {
			if !listed[f] {
				filters = append(filters, f)
			}
			listed[f] = true
		}
	}
	when := "at " + requestTime(standing[0].Queued)
	if len(standing) > 1 {
		when = fmt.Sprintf("between %s and %s", requestTime(standing[0].Queued), requestTime(standing[len(standing)-1].Queued))
	}
	var b strings.Builder
	b.WriteString(r.heading("Please remove the filters that we requested"))
	fmt.Fprintf(&b, "Please remove the filters against floods that we requested %s:\n\n", when)
	for _, f := range filters[:min(len(filters), maxRemovedFilters)] {
		b.WriteString(record.FilterIndent + f + "\n")
	}
	if more := len(filters) - maxRemovedFilters; more > 0 {
		fmt.Fprintf(&b, "\nThe list omits %s from those requests, which you can also remove.\n", format.Plural(more, "further filter"))
	}
	b.WriteString("\nWe cannot see the traffic that they drop. If their counters show that a flood continues, please call us first.\n")
	b.WriteString("Please keep any standing filter, and the rules that we announce over BGP. Tell us when the filters are gone.\n")
	return b.String()
}
