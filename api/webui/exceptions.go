package webui

import (
	"cmp"
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/userinput"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// exceptionsPage returns the page that lists the traffic that was declared legitimate. It has a
// form to add an exception for planned traffic.
func exceptionsPage() *page {
	return &page{
		path: "/exceptions", file: "exceptions.tmpl", tab: "detection", static: true, show: showExceptions,
		actions: map[string]action{"/exceptions": addException, "/exceptions/{id}/remove": removeException},
	}
}

type exceptionsView struct {
	*pb.ListExceptionsResponse
	MayRemove bool
	MayAdd    bool
	// Once is a random token in the form, from which the request ID is derived. If the form is
	// submitted twice, only one exception is added.
	Once string
}

func showExceptions(ctx context.Context, api *API, r *pageRequest) (any, error) {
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

func removeException(ctx context.Context, api *API, f *form) (outcome, error) {
	_, err := api.Mitigations.RemoveException(ctx, &pb.RemoveExceptionRequest{
		RequestId: f.requestID(), Reason: f.reason(), Id: f.PathValue("id"),
	})
	return confirm("/exceptions", "Exception %s is removed.", f.PathValue("id")), err
}

func addException(ctx context.Context, api *API, f *form) (outcome, error) {
	invalid := fieldErrors{}
	rate, err := spelling.Measured(f.PostFormValue("rate"), spelling.Bits)
	invalid.add("rate", cmp.Or(err, userinput.CheckRate(f.PostFormValue("rate"), spelling.Bits)))
	starts, expires := parseExceptionPeriod(f.PostFormValue, invalid)
	if len(invalid) > 0 {
		return outcome{}, invalid
	}
	_, err = api.Exceptions.AddException(ctx, &pb.AddExceptionRequest{
		RequestId:        f.requestID(),
		Reason:           f.reason(),
		Targets:          splitList(f.PostFormValue("target")),
		Sources:          splitList(f.PostFormValue("source")),
		Match:            f.PostFormValue("match"),
		Starts:           optionalTime(starts.At),
		Expires:          optionalTime(expires.At),
		MaxBitsPerSecond: rate,
	})
	return confirm("/exceptions", "The exception for %s is added. It ends at %s UTC.", targetsText(splitList(f.PostFormValue("target"))), formatTimeOfDay(expires.At)), err
}

// parseExceptionPeriod parses the form fields "start" and "end", and adds their errors to invalid.
// If the field "start" is empty, the first result is the zero value.
func parseExceptionPeriod(value func(string) string, invalid fieldErrors) (start, end userinput.Time) {
	// The time is truncated so that a double click produces the same request.
	clock := userinput.Clock{Now: time.Now().UTC().Truncate(time.Minute)}
	var err error
	if text := value("start"); text != "" {
		start, err = clock.ParseStartTime(text)
		invalid.add("start", cmp.Or(err, start.Ambiguity()))
	}
	clock.From = cmp.Or(start.At, clock.Now)
	end, err = clock.ParseTime(value("end"))
	invalid.add("end", cmp.Or(err, end.AsEnd(value("end")).Ambiguity()))
	return start, end
}

func optionalTime(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}
