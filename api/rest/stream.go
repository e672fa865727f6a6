package rest

import (
	"context"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// serveStream handles a streaming call, which has no timeout and continues until the client or the
// server ends it.
func (g *Gateway) serveStream(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	if drain, ok := ctx.Value(drainKey{}).(context.Context); ok {
		defer context.AfterFunc(drain, cancel)()
	}
	out := newDeadlineWriter(w)
	r = withAllowedHeaders(r.WithContext(ctx))
	if r.Method == http.MethodGet {
		g.mux.ServeHTTP(out, withTLSStateInContext(r))
		return
	}
	if r.URL.RawQuery != "" {
		WriteError(w, apierror.Malformed("query", "the fields of a streaming request belong in the body", "remove the query string from the URL"))
		return
	}
	if err := g.checkAdmission(ctx, r, pb.SignalService_StreamSignals_FullMethodName); err != nil {
		WriteError(w, status.Convert(err))
		return
	}
	// Verdicts are sent while batches are still arriving, which HTTP/1 allows only in full-duplex
	// mode.
	_ = out.rc.EnableFullDuplex() // HTTP/2 is always full duplex.
	in := newLineReader(r.Body)
	r.Body = in
	g.mux.ServeHTTP(out, withTLSStateInContext(r))
	if err := in.lineError(); err != nil && ctx.Err() == nil {
		st := addFieldDetails(status.New(codes.InvalidArgument, err.Error()))
		if !out.wrote {
			WriteError(w, st)
			return
		}
		// A write error means that the client has disconnected.
		_, _ = out.Write(append([]byte(`{"error":`), append(statusJSON(st), "}\n"...)...))
	}
}

// serveMultipart handles a call whose request arrives in parts, one per line.
func (g *Gateway) serveMultipart(w http.ResponseWriter, r *http.Request) {
	if r.URL.RawQuery != "" {
		WriteError(w, apierror.Malformed("query", "the fields of a POST request belong in the body", "remove the query string from the URL"))
		return
	}
	parts := g.multipartMethods[r.Method+" "+r.URL.Path]
	err := g.checkAdmission(responseContext(r.Context()), r, strings.TrimSuffix(parts, "Parts"))
	if err == nil {
		// This waits for the client's other large requests to finish.
		err = g.checkAdmission(r.Context(), r, parts)
	}
	if err != nil {
		WriteError(w, status.Convert(err))
		return
	}
	in := newLineReader(r.Body)
	in.singleRequest = true
	r = withAllowedHeaders(r)
	r.Body = in
	g.mux.ServeHTTP(newDeadlineWriter(w), withTLSStateInContext(r))
}
