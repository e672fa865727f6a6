package webui

import (
	"context"
	"crypto/rand"
	"strings"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const rolloutPath = "/go-live"

// rolloutPage returns the go-live page. It shows what was detected in observe mode, and what is
// still missing for automatic mitigation. Its form switches customers between observing and
// mitigating.
func rolloutPage() *page {
	return &page{
		path: rolloutPath, file: "rollout.tmpl", tab: "detection", static: true, show: showRollout,
		actions: map[string]action{rolloutPath: handleSetDetectionMode},
	}
}

type rolloutView struct {
	*pb.GetTrialResponse
	MaySet bool
	Pager  pager
	Back   string
	// Once is a random token in the form, from which the request ID is derived. If the form is
	// submitted twice, it takes effect only once.
	Once string
}

func showRollout(ctx context.Context, api *API, r *pageRequest) (any, error) {
	if r.Status == nil {
		return nil, errNotFound
	}
	offset := uint32(r.pageNumber()-1) * pageSize
	trial, err := api.Rollout.GetTrial(ctx, &pb.GetTrialRequest{Limit: pageSize, Offset: offset})
	return rolloutView{
		GetTrialResponse: trial,
		MaySet:           api.May(pb.RolloutService_SetMode_FullMethodName),
		Pager:            r.pager(offset+pageSize < trial.GetTotal()),
		Back:             r.URL.RequestURI(),
		Once:             rand.Text(),
	}, err
}

// handleSetDetectionMode handles the form that switches customers between observing and mitigating. The value of
// the submit button is the new mode, with the suffix "-all" to select all customers.
func handleSetDetectionMode(ctx context.Context, api *API, f *form) (outcome, error) {
	mode, all := strings.CutSuffix(f.PostFormValue("mode"), "-all")
	req := &pb.SetModeRequest{RequestId: f.requestID(), Reason: f.reason(), Mode: mode, All: all}
	if !all {
		req.Customers = f.PostForm["customer"]
	}
	if !all && len(req.GetCustomers()) == 0 {
		return outcome{}, fieldErrors{"customer": "select at least one customer"}
	}
	r, err := api.Rollout.SetMode(ctx, req)
	return confirm(f.returnURL(rolloutPath), "%s", asSentence(r.GetText())), err
}
