package desk

import (
	"context"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// exceptionsPage lists the traffic that was declared legitimate.
func exceptionsPage() *page {
	return &page{
		path: "/exceptions", file: "exceptions.tmpl", tab: "detection", show: showExceptions,
		actions: map[string]action{"/exceptions/{id}/remove": removeException, "/attacks/{id}/legitimate": notAnAttack},
	}
}

type exceptionsView struct {
	*pb.ListExceptionsResponse
	MayRemove bool
}

func showExceptions(ctx context.Context, api *API, r *request) (any, error) {
	if r.Status == nil {
		return nil, errNotFound
	}
	list, err := api.Mitigations.ListExceptions(ctx, &pb.ListExceptionsRequest{})
	return exceptionsView{list, api.May(pb.MitigationService_RemoveException_FullMethodName)}, err
}

// notAnAttack withdraws a mitigation, and stores an exception for its traffic.
func notAnAttack(ctx context.Context, api *API, f *form) (string, error) {
	id := f.PathValue("id")
	_, err := api.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: f.once(), Reason: f.reason("not an attack"), Id: id, Legitimate: true})
	return "/attacks/" + id, err
}

func removeException(ctx context.Context, api *API, f *form) (string, error) {
	_, err := api.Mitigations.RemoveException(ctx, &pb.RemoveExceptionRequest{
		RequestId: f.once(), Reason: f.reason("removed in the web UI"), Id: f.PathValue("id"),
	})
	return "/exceptions", err
}
