package webui

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"html/template"
	"math"
	"net/url"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// linksPage returns the page about customers that still send traffic from their point-to-point link
// addresses. It shows the number of such links, the block of link addresses with the next deadline,
// and the customers to email.
func linksPage() *page {
	return &page{path: "/links", file: "links.tmpl", tab: "links", dependsOnQuery: true, show: showLinks}
}

type linksView struct {
	*pb.GetLinkSummaryResponse
	Send uint32 // number of links that still send from their own addresses
	// Open holds the link address blocks in which a link still sends traffic, or may do so. They
	// are in the order of their due dates.
	Open []*pb.LinkBlock
	Free []*pb.LinkBlock
	// Cut holds the blocks whose edge filter discards traffic although customers still use link
	// addresses in them.
	Cut []*pb.LinkBlock
	// First is the block in the field Open with the earliest due date, or nil if none has a date.
	First   *pb.LinkBlock
	Senders []*pb.LinkRecord // the requested page of the links that still send
	Pager   pager
	May     bool // true if the user may email customers
}

func showLinks(ctx context.Context, api *API, r *pageRequest) (any, error) {
	if !api.May(pb.LinkService_GetLinkSummary_FullMethodName) {
		return nil, errNotFound
	}
	s, err := api.Links.GetLinkSummary(ctx, &pb.GetLinkSummaryRequest{})
	if err != nil {
		return nil, err
	}
	n := s.GetLinks()
	v := linksView{GetLinkSummaryResponse: s, Send: n.GetSending() + n.GetAgreed(), May: api.May(pb.LinkService_NotifyLinks_FullMethodName)}
	for _, b := range s.GetBlocks() {
		if b.GetHeldBack()+b.GetLinks().GetSending()+b.GetLinks().GetAgreed()+b.GetLinks().GetUnknown() == 0 {
			v.Free = append(v.Free, b)
			continue
		}
		if b.GetFilter() == "denying" && b.GetHeldBack() > 0 {
			v.Cut = append(v.Cut, b)
		}
		v.Open = append(v.Open, b)
		if b.GetDue() != "" && (v.First == nil || b.GetDue() < v.First.GetDue()) {
			v.First = b
		}
	}
	sending := &pb.ListLinksRequest{Uses: []pb.LinkUse{pb.LinkUse_LINK_USE_SENDING, pb.LinkUse_LINK_USE_AGREED}}
	senders, more, err := listLinks(ctx, api, sending, r.pageNumber()*pageSize)
	v.Senders = currentPageRows(r, senders, pageSize)
	v.Pager = r.pager(more)
	return v, err
}

// listLinks returns the first n links that req selects, and reports whether there are more. It
// modifies req.
func listLinks(ctx context.Context, api *API, req *pb.ListLinksRequest, n int) (links []*pb.LinkRecord, more bool, err error) {
	for more = true; more && len(links) < n; more = req.GetPageToken() != "" {
		req.PageSize = uint32(n - len(links))
		r, err := api.Links.ListLinks(ctx, req)
		if err != nil {
			return nil, false, err
		}
		links = append(links, r.GetLinks()...)
		req.PageToken = r.GetNextPageToken()
	}
	return links, more, nil
}

// linkPage returns the page of one link. It shows the link's daily traffic, the agreement with the
// customer, and the link's history.
func linkPage() *page {
	return &page{path: "/links/{link}", file: "link.tmpl", tab: "links", show: showLink}
}

type linkView struct {
	*pb.GetLinkResponse
	Curve plot.Curve
	May   bool
}

func showLink(ctx context.Context, api *API, r *pageRequest) (any, error) {
	if !api.May(pb.LinkService_GetLink_FullMethodName) {
		return nil, errNotFound
	}
	l, err := api.Links.GetLink(ctx, &pb.GetLinkRequest{Link: r.PathValue("link")})
	if err != nil {
		return nil, err
	}
	return linkView{l, dailyRateCurve(l.GetDays()), api.May(pb.LinkService_NotifyLinks_FullMethodName)}, nil
}

// dailyRateCurve returns a curve of each day's mean bit rate. It returns an empty curve if there
// are fewer than two days, or no traffic.
func dailyRateCurve(days []*pb.LinkDay) plot.Curve {
	const day = 24 * time.Hour
	c := plot.Curve{Step: day}
	for _, d := range days {
		t, err := time.Parse(time.DateOnly, d.GetDay())
		if err != nil {
			continue
		}
		if len(c.Arrives) == 0 {
			c.Start = t
		}
		for c.Start.Add(time.Duration(len(c.Arrives)) * day).Before(t) {
			// Days that are missing from the list are drawn as zero.
			c.Arrives = append(c.Arrives, 0)
		}
		mean := d.GetBytes() * 8 / day.Seconds()
		if d.GetUnknown() != "" {
			mean = math.NaN()
		}
		c.Arrives = append(c.Arrives, mean)
	}
	if len(c.Arrives) < 2 || c.Top() == 0 {
		return plot.Curve{}
	}
	c.Alt = fmt.Sprintf("Highest daily mean: %s (since %s)", format.Rate(c.Top()), c.Start.Format(time.DateOnly))
	return c
}

// linkEmailsPage returns the page that previews and sends the emails about links, for one customer,
// one block or all blocks.
func linkEmailsPage() *page {
	return &page{path: "/letters", file: "letters.tmpl", tab: "links", static: true, show: showLinkEmails, actions: map[string]action{"/letters": handleSendLinkEmails}}
}

type linkEmailsView struct {
	Customer, Block, Again string
	Letters                []*pb.LinkLetter
	Without                []string
	Problem                string // why the emails cannot be sent, or empty
	Once                   string
	To                     string // recipients, as display text
}

func showLinkEmails(ctx context.Context, api *API, r *pageRequest) (any, error) {
	if !api.May(pb.LinkService_NotifyLinks_FullMethodName) {
		return nil, errNotFound
	}
	q := r.URL.Query()
	v := linkEmailsView{Customer: q.Get("customer"), Block: q.Get("block"), Again: q.Get("again"), Once: rand.Text()}
	l, err := api.Links.NotifyLinks(ctx, notifyLinksRequest(q.Get, true))
	if err != nil {
		return nil, err
	}
	v.Letters = l.GetLetters()
	v.Without = l.GetWithout()
	v.Problem = l.GetProblem()
	switch v.To = cmp.Or(v.Block, "all blocks"); {
	case v.Customer != "":
		v.To, err = fetchCustomerName(ctx, api, v.Customer)
	case len(v.Letters) == 1:
		v.To, err = fetchCustomerName(ctx, api, v.Letters[0].GetCustomer())
	}
	return v, err
}

// notifyLinksRequest builds the request for the emails that a page's query or form selects. The
// function get returns the value of a query parameter or form field.
func notifyLinksRequest(get func(string) string, preview bool) *pb.NotifyLinksRequest {
	req := &pb.NotifyLinksRequest{Block: get("block"), Again: get("again") != "", Preview: preview}
	if c := get("customer"); c != "" {
		req.Customers = []string{c}
	}
	return req
}

func handleSendLinkEmails(ctx context.Context, api *API, f *form) (outcome, error) {
	req := notifyLinksRequest(f.PostFormValue, false)
	req.RequestId = f.requestID()
	req.Reason = f.reason()
	r, err := api.Links.NotifyLinks(ctx, req)
	return confirm("/links", "%s queued for sending.", countWithVerb(len(r.GetLetters()), "email")), err
}

// linkEmailsURL returns the URL of the page that previews the emails about links for the named
// customer or block. The first argument is "customer" or "block".
func linkEmailsURL(parameter, name string) template.URL {
	return template.URL("/letters?" + url.Values{parameter: {name}}.Encode())
}

// linkURL returns the URL of a link's page. The URL contains the link's address without the prefix
// length, because a path segment cannot contain a slash.
func linkURL(prefix string) string {
	address, _, _ := strings.Cut(prefix, "/")
	return "/links/" + address
}

// linkStateText returns the one-word name of a link's measured state, such as "sending".
func linkStateText(l *pb.LinkRecord) string {
	return strings.ToLower(strings.TrimPrefix(l.GetUse().String(), "LINK_USE_"))
}

// relativeDayText describes a date such as "2027-01-31" relative to now, for example "tomorrow" or
// "3 days late". It returns "" for an invalid date.
func relativeDayText(now time.Time, day string) string {
	t, err := time.Parse(time.DateOnly, day)
	if err != nil {
		return ""
	}
	switch days := int(t.Sub(now.UTC().Truncate(24*time.Hour)).Hours()) / 24; {
	case days < -1:
		return fmt.Sprintf("%d days late", -days)
	case days == -1:
		return "yesterday"
	case days == 0:
		return "today"
	case days == 1:
		return "tomorrow"
	case days < 21:
		return fmt.Sprintf("in %d days", days)
	default:
		return fmt.Sprintf("in %d weeks", days/7)
	}
}

// progressBar draws the progress of a link block as an SVG bar. The solid part represents links
// that still send, the tinted part links with an agreed date, and the outlined part the rest.
func progressBar(n *pb.LinkCounts) template.HTML {
	all := float64(n.GetSending() + n.GetAgreed() + n.GetUnknown() + n.GetClean() + n.GetFiltered())
	if all == 0 {
		return ""
	}
	sending, agreed := 100*float64(n.GetSending())/all, 100*float64(n.GetAgreed())/all
	return template.HTML(fmt.Sprintf(
		`<svg class="bar" aria-hidden="true"><rect class="out" width="100%%" height="100%%"/><rect class="thru" width="%.1f%%" height="100%%"/><rect class="in" x="%.1f%%" width="%.1f%%" height="100%%"/></svg>`,
		sending, sending, agreed))
}
