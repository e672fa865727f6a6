package webui

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// searchPage returns the page that lists customers. Its search finds customers, a mitigation by ID,
// or the owners of an address or prefix.
func searchPage() *page {
	return &page{path: "/customers", file: "customers.tmpl", tab: "customers", static: true, show: showSearch, redirect: redirectToIncident}
}

// redirectToIncident returns the URL of the incident whose ID is the query of a search, or "".
func redirectToIncident(ctx context.Context, api *API, r *http.Request) string {
	id := strings.TrimSpace(r.URL.Query().Get("q"))
	if !incident.IsID(id) {
		return ""
	}
	found, err := api.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: id})
	switch {
	case err != nil:
		return "" // The search then says that nothing was found.
	case incident.IsCircuitIncident(found.GetIncident()):
		return "/circuits/" + id
	default:
		return "/incidents/" + id
	}
}

type searchView struct {
	Query string
	// Headline names the owner if the query is an address or a prefix.
	Headline    string
	Detail      string
	Mitigations []*pb.Mitigation
	Found       []*pb.Customer
	// From and To are the positions of the first and the last customer of Found in the whole
	// result, counted from 1.
	From, To int
	Pager    pager
	// Load is the traffic to the address or prefix in the query. It is nil for other queries.
	Load *loadView
}

func showSearch(ctx context.Context, api *API, r *pageRequest) (any, error) {
	v := searchView{Query: strings.TrimSpace(r.URL.Query().Get("q"))}
	if socket, err := netip.ParseAddrPort(v.Query); err == nil { // People paste these from logs.
		v.Query = socket.Addr().String()
	}
	if regexp.MustCompile(`^[Mm][1-9][0-9]{0,15}$`).MatchString(v.Query) {
		m, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: strings.ToUpper(v.Query)})
		if err == nil {
			v.Mitigations = append(v.Mitigations, m.GetMitigation())
		} else if status.Code(err) != codes.NotFound {
			return nil, err
		}
	}
	var all []*pb.Customer
	req := &pb.ListDocumentsRequest{Kind: "Customer", Search: v.Query}
	for want := r.pageNumber() * pageSize; len(all) < want; {
		req.PageSize = uint32(want - len(all))
		l, err := api.Inventory.ListDocuments(ctx, req)
		if err != nil {
			return nil, err
		}
		for _, d := range l.GetDocuments() {
			all = append(all, d.GetCustomer())
		}
		req.PageToken = l.GetNextPageToken()
		if req.GetPageToken() == "" {
			break
		}
	}
	v.Found = currentPageRows(r, all, pageSize)
	v.Pager = r.pager(req.GetPageToken() != "")
	v.From, v.To = len(all)-len(v.Found)+1, len(all)
	if a, err := netip.ParseAddr(displayPrefix(v.Query)); err == nil {
		v.Load = fetchLoad(ctx, api, &pb.GetLoadRequest{Target: a.String()})
		err := v.describeAddress(ctx, api, a)
		return v, err
	}
	if p, err := netip.ParsePrefix(v.Query); err == nil {
		v.Headline = v.Query + " " + ownershipText(api, p.Masked(), all, v.Pager.Next != "")
		v.Load = fetchLoad(ctx, api, &pb.GetLoadRequest{Target: p.Masked().String()})
	}
	return v, nil
}

// describeAddress looks up the owner of address a, and sets v.Headline and v.Detail.
func (v *searchView) describeAddress(ctx context.Context, api *API, a netip.Addr) error {
	l, err := api.Inventory.Lookup(ctx, &pb.LookupRequest{Address: a.String()})
	if err != nil {
		return err
	}
	id, verb := l.GetCustomer(), " belongs to "
	if l.GetLinkCustomer() != "" {
		id, verb = l.GetLinkCustomer(), " is on a link of "
	}
	v.Detail = l.GetText()
	if id == "" {
		v.Headline = v.Query + " " + ownershipText(api, netip.Prefix{}, nil, false)
		return nil
	}
	name, err := fetchCustomerName(ctx, api, id)
	v.Headline = v.Query + verb + truncateName(name)
	return err
}

// ownershipText returns a phrase that states who owns prefix p. The argument overlapping holds the
// customers whose prefixes or links overlap p, and the argument more is true if that list is
// incomplete.
func ownershipText(api *API, p netip.Prefix, overlapping []*pb.Customer, more bool) string {
	around := func(text string) bool {
		own, err := netip.ParsePrefix(text)
		return err == nil && own.Bits() <= p.Bits() && own.Contains(p.Addr())
	}
	switch {
	case more:
		return "overlaps more than " + formatCount(len(overlapping)) + " customers"
	case len(overlapping) == 0 && api.User.CustomerID() != "":
		return "is not in your prefixes"
	case len(overlapping) == 0:
		return "belongs to no customer"
	case len(overlapping) > 1:
		return "overlaps " + formatCount(len(overlapping)) + " customers"
	}
	c := overlapping[0]
	switch name := truncateName(cmp.Or(c.GetName(), c.GetId())); {
	case slices.ContainsFunc(c.GetLinks(), func(l *pb.Link) bool { return around(l.GetPrefix()) }):
		return "is on a link of " + name
	case slices.ContainsFunc(c.GetOfficial(), around):
		return "belongs to " + name
	default:
		return "contains addresses of " + name
	}
}

// mitigationsPage returns the page that lists all mitigations, or those of the customer in
// ?customer=, newest first.
func mitigationsPage() *page {
	return &page{path: "/mitigations", file: "mitigations.tmpl", tab: "now", static: true, show: showMitigations}
}

type mitigationsView struct {
	*pb.ListResponse
	Customer string
	Pager    pager
}

func showMitigations(ctx context.Context, api *API, r *pageRequest) (any, error) {
	id, n := r.URL.Query().Get("customer"), r.pageNumber()
	l, err := api.Mitigations.List(ctx, &pb.ListRequest{Customer: id, IncludeOver: true, Limit: pageSize, Page: uint32(n)})
	return mitigationsView{l, id, r.pager(n*pageSize < int(l.GetTotal()))}, err
}
