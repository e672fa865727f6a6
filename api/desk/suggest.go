package desk

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// suggestPage shows rules derived from flows. It is not live, because each view queries the flow store.
func suggestPage() *page {
	return &page{path: "/suggest", file: "suggest.tmpl", tab: "start", still: true, show: showSuggestion}
}

type suggestView struct {
	Target     string
	Problem    string
	Suggestion *pb.Suggestion
	Link       string // that the target is in
	Lists      []*pb.AccessList
}

// Percent converts a share for the template.
func (suggestView) Percent(share float64) float64 { return 100 * share }

func showSuggestion(ctx context.Context, api *API, r *request) (any, error) {
	target := r.URL.Query().Get("target")
	targets := splitList(target)
	got, err := api.Mitigations.Suggest(ctx, &pb.SuggestRequest{Targets: targets})
	v := suggestView{Target: strings.Join(targets, " "), Problem: got.GetUnknown(), Suggestion: got.GetSuggestion()}
	v.Link = got.GetLink()
	v.Lists = got.GetAccessLists()
	if status.Code(err) == codes.InvalidArgument {
		v.Problem, err = status.Convert(err).Message(), nil
	}
	return v, err
}
