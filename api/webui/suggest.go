package webui

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// suggestPage returns the page that suggests rules derived from flows. It has no live updates,
// because each view queries the flow store.
func suggestPage() *page {
	return &page{path: "/suggest", file: "suggest.tmpl", tab: "start", static: true, show: showSuggestion}
}

type suggestView struct {
	Target     string
	Problem    string
	Suggestion *pb.Suggestion
	Link       string // point-to-point link that contains the target, if any
	Lists      []*pb.AccessList
	Links      []*pb.LinkSuggestion // links that the access lists cover
	// Request is the button for the request to the provider. It is nil unless a full circuit
	// explains the attack.
	Request  *actionButton
	profiles []string // profiles of the network's routers
}

// Ours reports whether the given access list is in the configuration format of one of the network's
// own routers.
func (v suggestView) Ours(l *pb.AccessList) bool {
	return slices.ContainsFunc(v.profiles, func(profile string) bool { return strings.HasPrefix(profile, l.GetFormat()) })
}

func showSuggestion(ctx context.Context, api *API, r *pageRequest) (any, error) {
	target := r.URL.Query().Get("target")
	targets := splitList(target)
	got, err := api.Mitigations.Suggest(ctx, &pb.SuggestRequest{Targets: targets, AllAttackedLinks: true})
	v := suggestView{Target: strings.Join(targets, " "), Problem: got.GetUnknown(), Suggestion: got.GetSuggestion()}
	v.Link = got.GetLink()
	v.Lists = got.GetAccessLists()
	v.Links = got.GetLinks()
	v.profiles = got.GetProfiles()
	v.Request = circuitActionButton(incident.ProviderRequest(got.GetFullUpstream()))
	if status.Code(err) == codes.InvalidArgument {
		v.Problem, err = status.Convert(err).Message(), nil
	}
	return v, err
}
