package gateway

import (
	"context"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// stream answers a call whose answer goes on until one of both ends it.
func (g *Gateway) stream(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if drain, ok := ctx.Value(drainKey{}).(context.Context); ok {
		defer context.AfterFunc(drain, cancel)()
	}
	out := newPatientWriter(w)
	r = inner(r.WithContext(ctx))
	if r.Method == http.MethodGet {
		g.mux.ServeHTTP(out, withTLS(r))
		return
	}
	if r.URL.RawQuery != "" {
		WriteError(w, api.Malformed("query", "a stream takes its fields in the body", "leave out what follows the question mark"))
		return
	}
	if err := g.admitted(ctx, r, pb.SignalService_StreamSignals_FullMethodName); err != nil {
		WriteError(w, status.Convert(err))
		return
	}
	// Verdicts go out while batches come in; HTTP/1 has to be told.
	_ = out.rc.EnableFullDuplex() // HTTP/2 needs no telling
	in := newLines(r.Body)
	r.Body = in
	g.mux.ServeHTTP(out, withTLS(r))
	if err := in.failed(); err != nil && ctx.Err() == nil {
		st := explainText(status.New(codes.InvalidArgument, err.Error()))
		if !out.wrote {
			WriteError(w, st)
			return
		}
		_, _ = out.Write(append([]byte(`{"error":`), append(statusJSON(st), "}\n"...)...)) // who went away does not read
	}
}

// inParts answers a call whose request comes in parts, one a line.
func (g *Gateway) inParts(w http.ResponseWriter, r *http.Request) {
	if r.URL.RawQuery != "" {
		WriteError(w, api.Malformed("query", "a POST takes its fields in the body", "leave out what follows the question mark"))
		return
	}
	parts := g.parts[r.Method+" "+r.URL.Path]
	err := g.admitted(untilAnswered(r.Context()), r, strings.TrimSuffix(parts, "Parts"))
	if err == nil {
		err = g.admitted(r.Context(), r, parts) // it waits for the caller's other long requests
	}
	if err != nil {
		WriteError(w, status.Convert(err))
		return
	}
	in := newLines(r.Body)
	in.whole = true
	r = inner(r)
	r.Body = in
	g.mux.ServeHTTP(newPatientWriter(w), withTLS(r))
}
