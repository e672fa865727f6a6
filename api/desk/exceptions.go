package desk

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/url"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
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
	// Doubts holds the warnings about ambiguous input in the exception that was just added.
	Doubts []string
	// Unconfirmed holds the fields of an exception that was not added, because the user has yet to
	// confirm a condition that is always true. It is nil otherwise.
	Unconfirmed url.Values
	// Once is a random token in the form, from which the request ID is derived. If the form is
	// submitted twice, only one exception is added.
	Once string
}

func showExceptions(ctx context.Context, api *API, r *pageRequest) (any, error) {
	if r.Status == nil {
		return nil, errNotFound
	}
	list, err := api.Mitigations.ListExceptions(ctx, &pb.ListExceptionsRequest{})
	var unconfirmed url.Values
	if r.URL.Query().Has("unconfirmed") {
		unconfirmed = r.URL.Query()
	}
	return exceptionsView{
		Unconfirmed:            unconfirmed,
		ListExceptionsResponse: list,
		MayRemove:              api.May(pb.MitigationService_RemoveException_FullMethodName),
		MayAdd:                 api.May(pb.ExceptionService_AddException_FullMethodName),
		Once:                   rand.Text(),
		Doubts:                 exceptionWarnings(r.URL.Query().Get),
	}, err
}

func removeException(ctx context.Context, api *API, f *form) (string, error) {
	_, err := api.Mitigations.RemoveException(ctx, &pb.RemoveExceptionRequest{
		RequestId: f.requestID(), Reason: f.reason("removed in the web UI"), Id: f.PathValue("id"),
	})
	return "/exceptions", err
}

func addException(ctx context.Context, api *API, f *form) (string, error) {
	rate, errRate := spelling.Measured(f.PostFormValue("rate"), spelling.Bits)
	starts, expires, errPeriod := parseExceptionPeriod(f.PostFormValue)
	if err := cmp.Or(errRate, errPeriod); err != nil {
		return "", status.Error(codes.InvalidArgument, err.Error())
	}
	if userinput.AlwaysTrueWarning(f.PostFormValue("match")) != "" && f.PostFormValue("always_true") == "" {
		fields := maps.Clone(f.PostForm)
		fields.Del("state")
		return "/exceptions?unconfirmed&" + fields.Encode(), nil
	}
	_, err := api.Exceptions.AddException(ctx, &pb.AddExceptionRequest{
		RequestId:        f.requestID(),
		Reason:           f.reason(""),
		Targets:          splitList(f.PostFormValue("target")),
		Sources:          splitList(f.PostFormValue("source")),
		Match:            f.PostFormValue("match"),
		Starts:           optionalTime(starts.At),
		Expires:          optionalTime(expires.At),
		MaxBitsPerSecond: rate,
	})
	if len(exceptionWarnings(f.PostFormValue)) > 0 {
		fields := url.Values{"match": f.PostForm["match"], "rate": f.PostForm["rate"], "start": f.PostForm["start"], "end": f.PostForm["end"]}
		return "/exceptions?" + fields.Encode(), err
	}
	return "/exceptions", err
}

// parseExceptionPeriod parses the form fields "start" and "end". If the field "start" is empty, the
// first result is the zero value.
func parseExceptionPeriod(field func(string) string) (start, end userinput.Time, err error) {
	// The time is truncated so that a double click produces the same request.
	clock := userinput.Clock{Now: time.Now().UTC().Truncate(time.Minute)}
	if text := field("start"); text != "" {
		if start, err = clock.ParseStartTime(text); err != nil {
			return start, end, err
		}
	}
	clock.From = cmp.Or(start.At, clock.Now)
	end, err = clock.ParseTime(field("end"))
	return start, end.AsEnd(field("end")), err
}

// exceptionWarnings returns warnings that explain how an ambiguous rate, end time or match in the
// form was interpreted.
func exceptionWarnings(field func(string) string) []string {
	// An invalid time has no warning, so the error can be ignored.
	_, end, _ := parseExceptionPeriod(field)
	warnings := []string{userinput.RateWarning(field("rate"), spelling.Bits), end.Warning, userinput.AlwaysTrueWarning(field("match"))}
	return filter(warnings, func(doubt string) bool { return doubt != "" })
}

func optionalTime(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}
