package webui

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"html/template"
	"net/url"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// providerRequestPage returns the page with the request for the provider of a circuit, or with the
// request to remove its filters. It has no live updates, because the text must not change while the
// user reads or copies it.
func providerRequestPage() *page {
	const path = "/upstreams/{id}/request"
	return &page{
		path: path, file: "provider_request.tmpl", tab: "incidents", static: true,
		show: showProviderRequest, actions: map[string]action{path: handleSendProviderRequest},
	}
}

// sentRequestsPage returns the page that follows the delivery and the effect of the requests to a
// provider.
func sentRequestsPage() *page {
	return &page{path: "/upstreams/{id}/requests", file: "provider_requests.tmpl", tab: "incidents", show: showSentRequests}
}

type providerRequestView struct {
	Upstream, Format string
	Remove           bool
	Text             string // empty if there is nothing to request
	Recipients       []string
	// Analysis is nil for a removal, and if the format cannot express the request. The field Problem
	// then says why.
	Analysis *pb.AnalyzeTransitResponse
	Problem  string
	// Progress describes the previous request, or is nil.
	Progress *pb.ProviderProgress
	MaySend  bool
	Once     string // makes the form's request ID unique
}

func showProviderRequest(ctx context.Context, api *API, r *pageRequest) (any, error) {
	query := r.URL.Query()
	v := &providerRequestView{Upstream: r.PathValue("id"), Format: cmp.Or(query.Get("format"), "text"), Remove: query.Get("remove") != "", Once: rand.Text()}
	// Without a leader nothing can be sent, but the request for filters can still be copied.
	sent, err := api.Transit.ListProviderRequests(ctx, &pb.ListProviderRequestsRequest{Upstream: v.Upstream})
	v.Progress = sent.GetProgress()
	v.Recipients = sent.GetRecipients()
	v.MaySend = len(v.Recipients) > 0 && v.Format == "text" && api.May(pb.TransitService_SendProviderRequest_FullMethodName)
	if v.Remove {
		v.Text = sent.GetRemoval()
		return v, err
	}
	v.Analysis, err = api.Transit.AnalyzeTransit(ctx, &pb.AnalyzeTransitRequest{Upstream: v.Upstream, Format: v.Format})
	for _, detail := range status.Convert(err).Details() {
		if violation, ok := detail.(*pb.FieldViolation); ok {
			v.Problem = violation.GetProblem()
			return v, nil
		}
	}
	v.Text = v.Analysis.GetRequest()
	return v, err
}

// Formats returns the formats in which the request can be shown.
func (*providerRequestView) Formats() []string {
	return []string{"text", "junos", "iosxr", "eos", "sros", "nftables"}
}

// DownloadURL returns a URL that contains the request, so that the saved file has exactly the text
// that the page shows.
func (v *providerRequestView) DownloadURL() template.URL {
	return template.URL("data:text/plain;charset=utf-8;base64," + base64.StdEncoding.EncodeToString([]byte(v.Text)))
}

// Shown returns the text as the form carries it. It is encoded, because browsers change line breaks.
func (v *providerRequestView) Shown() string {
	return base64.RawURLEncoding.EncodeToString([]byte(v.Text))
}

func handleSendProviderRequest(ctx context.Context, api *API, f *form) (outcome, error) {
	text, err := base64.RawURLEncoding.DecodeString(f.PostFormValue("shown"))
	if err != nil || len(text) == 0 { // The leader would replace an empty text with one that the operator has not seen.
		return outcome{}, status.Error(codes.FailedPrecondition, "the form did not contain the request, so nothing was sent; read it, and send it again")
	}
	r, err := api.Transit.SendProviderRequest(ctx, &pb.SendProviderRequestRequest{
		RequestId: f.requestID(), Reason: f.reason(), Upstream: f.PathValue("id"), Text: string(text), Remove: f.PostFormValue("remove") != "",
	})
	next := "/upstreams/" + url.PathEscape(f.PathValue("id")) + "/requests"
	if !r.GetRequest().GetDelivered() {
		return confirm(next, "Request %d is recorded, but has not reached the provider yet.", r.GetRequest().GetNumber()), err
	}
	return confirm(next, "Request %d was sent.", r.GetRequest().GetNumber()), err
}

type sentRequestsView struct {
	*pb.ListProviderRequestsResponse
}

func showSentRequests(ctx context.Context, api *API, r *pageRequest) (any, error) {
	sent, err := api.Transit.ListProviderRequests(ctx, &pb.ListProviderRequestsRequest{Upstream: r.PathValue("id")})
	return sentRequestsView{sent}, err
}

// Advice returns the advice without its command, because the page has a button for that.
func (v sentRequestsView) Advice() string {
	text, command := display.NextStep(v.GetProgress())
	if command != "" {
		return strings.TrimSuffix(text, " with:") + "."
	}
	return text
}
