package rest

import (
	"fmt"
	"math"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// WriteError writes st as a google.rpc.Status in JSON. The HTTP status is derived from the gRPC
// code, except that an oversized request yields 413. If st has a retry delay, it sets the
// Retry-After header.
func WriteError(w http.ResponseWriter, st *status.Status) {
	h := w.Header()
	for _, key := range []string{"Trailer", "Transfer-Encoding", "Content-Length"} {
		h.Del(key)
	}
	h.Set("Content-Type", "application/json")
	code := runtime.HTTPStatusFromCode(st.Code())
	if apierror.ErrorReason(st.Err()) == apierror.ReasonTooLarge && st.Code() == codes.InvalidArgument {
		code = http.StatusRequestEntityTooLarge
	}
	for _, d := range st.Details() {
		if r, ok := d.(*errdetails.RetryInfo); ok {
			h.Set("Retry-After", strconv.Itoa(int(math.Ceil(r.GetRetryDelay().AsDuration().Seconds()))))
		}
	}
	text := statusJSON(st)
	// With the length, a client that is still sending can tell where the response ends.
	h.Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(code)
	_, _ = w.Write(text) // A write error means that the client has disconnected.
}

// statusJSON returns the JSON encoding of st for a response.
func statusJSON(st *status.Status) []byte {
	b, err := protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}.Marshal(st.Proto())
	if err != nil {
		// The status has a detail of a type unknown to this version, so omit the details.
		b, _ = protojson.Marshal(status.New(st.Code(), st.Message()).Proto())
	}
	return b
}

// statusForError returns the status to send for a failed request. An error recorded while reading
// the request body takes precedence over err.
func statusForError(r *http.Request, err error) *status.Status {
	if b, ok := r.Body.(*unaryBody); ok && b.refused != nil {
		return status.Convert(b.refused)
	} else if ok && b.tooLarge {
		return bodyTooLongStatus(r)
	}
	if l, ok := r.Body.(*lineReader); ok && l.lineError() != nil {
		if st, ok := status.FromError(l.lineError()); ok {
			return st
		}
		return addFieldDetails(status.New(codes.InvalidArgument, l.lineError().Error()))
	}
	return addFieldDetails(status.Convert(err))
}

// fieldPattern matches the field name in the errors of protojson and of the query parser.
const fieldPattern = `(?:unknown field|duplicate field|parsing field|invalid value for [a-z0-9.]+ (?:type|field)) "?([A-Za-z0-9_.\[\]]+)"?`

// parseErrorPattern matches the query parser's error for an invalid value, which may name a Go
// function. The group captures the quoted value.
const parseErrorPattern = `^parsing field "[^"]*": (?:(?:strconv\.\w+: )?parsing|invalid syntax) (".*")(?:: .*|$)`

// addFieldDetails converts an InvalidArgument status from JSON or query parsing into the form that
// the gRPC API uses, with the field and the problem as details. It returns any other status
// unchanged.
func addFieldDetails(st *status.Status) *status.Status {
	if st.Code() != codes.InvalidArgument || len(st.Details()) > 0 {
		return st
	}
	// protojson deliberately varies the spaces in its messages between builds, so normalise them.
	text := strings.ReplaceAll(st.Message(), "\u00a0", " ")
	text = strings.TrimPrefix(text, "Failed to decode request: ")
	if at := strings.Index(text, "proto: "); at >= 0 {
		text = text[at+len("proto: "):]
	}
	field := ""
	if m := regexp.MustCompile(fieldPattern).FindStringSubmatch(text); m != nil {
		field = m[1]
	}
	text = regexp.MustCompile(parseErrorPattern).ReplaceAllString(text, "$1 is not a valid value")
	return apierror.Malformed(field, text, "see "+OpenAPIPath+" for the valid fields")
}

// bodyTooLongStatus returns the status for a request body larger than MaxBody.
func bodyTooLongStatus(r *http.Request) *status.Status {
	if strings.HasPrefix(r.URL.Path, "/v1/documents:") {
		return apierror.WithReason(codes.InvalidArgument, apierror.ReasonTooLarge,
			fmt.Sprintf("the body is longer than %d bytes; send the documents in parts, one per line, to %s_parts", MaxBody, r.URL.Path))
	}
	return apierror.BodyTooLong(MaxBody)
}

func decodeLimitStatus() *status.Status {
	return apierror.WithReason(codes.InvalidArgument, apierror.ReasonTooLarge,
		"the body has too many elements, or is nested too deeply; split it into several requests")
}

// routingErrorStatus returns the status for an unknown path, an unsupported HTTP method or a
// malformed path, depending on the HTTP status code.
func routingErrorStatus(r *http.Request, code int) *status.Status {
	switch code {
	case http.StatusNotFound:
		return status.Newf(codes.NotFound, "path %q not found; %s lists the valid paths", spelling.Short(r.URL.Path), OpenAPIPath)
	case http.StatusMethodNotAllowed:
		return status.Newf(codes.Unimplemented, "method %s is not allowed for %q; %s lists the valid methods", spelling.Short(r.Method),
			spelling.Short(r.URL.Path), OpenAPIPath)
	default:
		return status.Newf(codes.InvalidArgument, "the path %q is malformed", spelling.Short(r.URL.Path))
	}
}
