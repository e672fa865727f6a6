package webui

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// May reports whether the user may call an API method, according to the API's role table. For a
// customer, starting a mitigation also requires the self-service permission. Pages use May to hide
// controls that the API would refuse.
func (a *API) May(method string) bool {
	if !auth.Table().Allows(method, a.User.Role) {
		return false
	}
	isCustomerStart := a.User.CustomerID() != "" && method == pb.MitigationService_Start_FullMethodName
	return !isCustomerStart || a.allowsSelfService("start")
}

// allowsSelfService reports whether the signed-in customer has the given self-service permission
// ("start" or "withdraw") in its Customer document.
func (a *API) allowsSelfService(permission string) bool {
	return slices.Contains(a.selfService, permission)
}

// mayExtendAndWithdraw reports whether the user may extend m, and whether the user may withdraw it.
// Customers may do neither with a mitigation that the operator started manually.
func (a *API) mayExtendAndWithdraw(m *pb.Mitigation) (extend, withdraw bool) {
	extend, withdraw = a.May(pb.MitigationService_Extend_FullMethodName), a.May(pb.MitigationService_Withdraw_FullMethodName)
	if id := a.User.CustomerID(); id != "" {
		own := strings.HasPrefix(m.GetBy(), "customer/"+string(id)+"/")
		extend = extend && own && a.allowsSelfService("start")
		mayWithdrawAutomatic := m.GetPolicy() != "" && a.allowsSelfService("withdraw")
		withdraw = withdraw && (own || mayWithdrawAutomatic)
	}
	return extend, withdraw
}

// listUpstreams returns the providers that can be asked to discard traffic, those with a full
// circuit first. It returns nil if the user may not list them.
func listUpstreams(ctx context.Context, api *API) ([]*pb.UpstreamStatus, error) {
	if !api.May(pb.UpstreamService_ListUpstreams_FullMethodName) {
		return nil, nil
	}
	r, err := api.Upstreams.ListUpstreams(ctx, &pb.ListUpstreamsRequest{})
	if err != nil {
		return nil, err
	}
	all := r.GetUpstreams()
	slices.SortStableFunc(all, func(x, y *pb.UpstreamStatus) int {
		switch {
		case x.GetFull() == y.GetFull():
			return 0
		case x.GetFull():
			return -1
		}
		return 1
	})
	return all, nil
}

// listScrubbers returns the status of the scrubbers, or nil if the user may not list them.
func listScrubbers(ctx context.Context, api *API) ([]*pb.ScrubberStatus, error) {
	if !api.May(pb.ScrubberService_ListScrubbers_FullMethodName) {
		return nil, nil
	}
	r, err := api.Scrubbers.ListScrubbers(ctx, &pb.ListScrubbersRequest{})
	return r.GetScrubbers(), err
}

// approvalURL returns the URL of the page that shows the approval request with the given ID. A user
// who may not list approvals, such as a customer, gets the page of the mitigation.
func (a *API) approvalURL(id string) string {
	if a.May(pb.ApprovalService_ListApprovals_FullMethodName) {
		return "/approvals#" + id
	}
	return "/attacks/" + id
}

// fetchTrafficCurve requests a traffic series, and returns it as a curve together with the
// response. The curve omits the time before the first traffic, but covers at least minPlotSpan if
// the series does.
func fetchTrafficCurve(ctx context.Context, api *API, req *pb.GetTrafficRequest) (plot.Curve, *pb.GetTrafficResponse, error) {
	t, err := api.Traffic.GetTraffic(ctx, req)
	c := plot.FromTraffic(t).Recent(minPlotSpan)
	c.Alt = "Attack traffic, at most " + format.Rate(c.Top())
	return c, t, err
}

// filter returns a new slice of the elements for which keep returns true.
func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// fetchCustomer returns a customer's document. If the document has no name, the ID is used as the
// name. For a deleted customer, it returns a placeholder whose ID and name are both the given ID.
func fetchCustomer(ctx context.Context, api *API, id string) (*pb.Customer, error) {
	d, err := api.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Customer", Name: id}})
	if status.Code(err) == codes.NotFound {
		return &pb.Customer{Id: id, Name: id}, nil
	}
	if err != nil {
		return nil, err
	}
	c := d.GetDocument().GetCustomer()
	if c.GetName() == "" {
		c.Name = id
	}
	return c, nil
}

// fetchCustomerName returns a customer's display name.
func fetchCustomerName(ctx context.Context, api *API, id string) (string, error) {
	c, err := fetchCustomer(ctx, api, id)
	return c.GetName(), err
}

// contact is one of a customer's contacts, prepared for display as a link.
type contact struct {
	Text string
	// Href is a tel: or mailto: URL. It is empty if Text is neither a phone number nor an email
	// address.
	Href string
	Call bool
}

// contactsOf returns a customer's contacts: phone numbers first, then email addresses, then other
// text.
func contactsOf(c *pb.Customer) []contact {
	var out []contact
	for _, text := range c.GetContacts() {
		one := contact{Text: text}
		number := strings.Map(func(r rune) rune {
			if strings.ContainsRune(" -/().\u00a0", r) {
				return -1
			}
			return r
		}, strings.TrimPrefix(text, "tel:"))
		switch {
		case len(number) >= 4 && strings.Trim(number, "+0123456789") == "":
			one.Href, one.Call = "tel:"+number, true
		case strings.Count(text, "@") == 1 && !strings.ContainsAny(text, " <>,;"):
			one.Href = "mailto:" + strings.TrimPrefix(text, "mailto:")
		}
		out = append(out, one)
	}
	slices.SortStableFunc(out, func(x, y contact) int {
		order := func(c contact) int {
			switch {
			case c.Call:
				return 0
			case c.Href != "":
				return 1
			default:
				return 2
			}
		}
		return cmp.Compare(order(x), order(y))
	})
	return out
}

// staffRolesAllowed returns the roles other than customer that may call method, joined by "or".
func staffRolesAllowed(method string) string {
	var out []string
	for _, r := range auth.Table().Holders(method) {
		if r != auth.Customer { // The text tells users whom to ask, and they cannot ask a customer.
			out = append(out, string(r))
		}
	}
	return strings.Join(out, " or ")
}
