package desk

import (
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// exceptionsPage lists the traffic that was declared legitimate, and has a form for planned traffic.
func exceptionsPage() *page {
	return &page{
		path: "/exceptions", file: "exceptions.tmpl", tab: "detection", still: true, show: showExceptions,
		actions: map[string]action{"/exceptions": addException, "/exceptions/{id}/remove": removeException, "/attacks/{id}/legitimate": notAnAttack},
	}
}

type exceptionsView struct {
	*pb.ListExceptionsResponse
	MayRemove bool
	MayAdd    bool
	Once      string // makes a form that is sent twice add one exception
}

func showExceptions(ctx context.Context, api *API, r *request) (any, error) {
	if r.Status == nil {
		return nil, errNotFound
	}
	list, err := api.Mitigations.ListExceptions(ctx, &pb.ListExceptionsRequest{})
	return exceptionsView{
		ListExceptionsResponse: list,
		MayRemove:              api.May(pb.MitigationService_RemoveException_FullMethodName),
		MayAdd:                 api.May(pb.ExceptionService_AddException_FullMethodName),
		Once:                   rand.Text(),
	}, err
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

func addException(ctx context.Context, api *API, f *form) (string, error) {
	rate, errRate := spelling.Measured(f.PostFormValue("rate"), spelling.Bits)
	starts, errStart := optionalTime(f.PostFormValue("start"))
	expires, errEnd := optionalTime(f.PostFormValue("end"))
	if err := cmp.Or(errRate, errStart, errEnd); err != nil {
		return "", status.Error(codes.InvalidArgument, err.Error())
	}
	_, err := api.Exceptions.AddException(ctx, &pb.AddExceptionRequest{
		RequestId:        f.once(),
		Reason:           f.reason(""),
		Targets:          splitList(f.PostFormValue("target")),
		Sources:          splitList(f.PostFormValue("source")),
		Match:            f.PostFormValue("match"),
		Starts:           starts,
		Expires:          expires,
		MaxBitsPerSecond: rate,
	})
	return "/exceptions", err
}

// optionalTime reads a time in UTC; nil for an empty field.
func optionalTime(text string) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	t, err := spelling.Time(text, time.UTC)
	return timestamppb.New(t), err
}
