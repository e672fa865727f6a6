package webui

import (
	"cmp"
	"context"
	"encoding/base64"
	"html/template"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// providerRequestPage returns the page with the request for the provider of a circuit. It has no
// live updates, because the text must not change while the user copies it.
func providerRequestPage() *page {
	return &page{path: "/upstreams/{name}/request", file: "provider_request.tmpl", tab: "incidents", static: true, show: showProviderRequest}
}

type providerRequestView struct {
	*pb.AnalyzeTransitResponse
	Format string
}

func showProviderRequest(ctx context.Context, api *API, r *pageRequest) (any, error) {
	format := cmp.Or(r.URL.Query().Get("format"), "text")
	got, err := api.Transit.AnalyzeTransit(ctx, &pb.AnalyzeTransitRequest{Upstream: r.PathValue("name"), Format: format})
	return providerRequestView{got, format}, err
}

// Formats returns the formats in which the request can be shown.
func (providerRequestView) Formats() []string {
	return []string{"text", "junos", "iosxr", "eos", "sros", "nftables"}
}

// DownloadURL returns a URL that contains the request, so that the saved file has exactly the text
// that the page shows.
func (v providerRequestView) DownloadURL() template.URL {
	return template.URL("data:text/plain;charset=utf-8;base64," + base64.StdEncoding.EncodeToString([]byte(v.GetRequest())))
}
