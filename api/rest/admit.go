package rest

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

// authorizeBeforeReadingBody checks whether the client may call the gRPC method of a request. grpc-gateway
// calls it after routing and before reading the body. If the call is refused, the error is stored
// in the request's unaryBody, whose Read method then returns it.
func (g *Gateway) authorizeBeforeReadingBody(ctx context.Context, r *http.Request) metadata.MD {
	if b, ok := r.Body.(*unaryBody); ok && b.length != 0 {
		// A request without a body is checked when the gRPC call is made.
		method, _ := runtime.RPCMethod(ctx)
		b.refused = g.checkAdmission(responseContext(ctx), r, method)
		if b.refused == nil && b.length > MaxBody {
			b.refused = bodyTooLongStatus(r).Err()
		}
		for _, parts := range g.multipartMethods {
			if b.refused == nil && parts == method+"Parts" && b.isLargerThanPart() {
				// This waits for the client's other large requests to finish.
				b.refused = g.checkAdmission(r.Context(), r, parts)
			}
		}
	}
	return nil
}

// checkAdmission asks the API server whether the client may call method. Any concurrency slot that
// this acquires is held until ctx ends.
func (g *Gateway) checkAdmission(ctx context.Context, r *http.Request, method string) error {
	if r.TLS == nil {
		return errors.New("the request did not use TLS")
	}
	return g.deps.Inside.Admit(ctx, credentials.TLSInfo{State: *r.TLS}, r.Header.Values("Authorization"), method)
}

// ForeignPage reports whether r is a cross-origin browser request. Such a request is dangerous
// because the browser attaches its user's client certificate. The request is checked as if it were
// a POST, because http.CrossOriginProtection allows cross-origin GET requests.
func ForeignPage(guard *http.CrossOriginProtection, r *http.Request) bool {
	post := *r
	post.Method = http.MethodPost
	return guard.Check(&post) != nil
}

// Limits on the time and the bytes spent on draining an unread request body.
const (
	lingerTime = 5 * time.Second
	lingerSize = 64 << 20
)

// trackedBody is a request body that records whether it was read to its end or to an error.
type trackedBody struct {
	io.ReadCloser
	ended atomic.Bool
}

// Read implements io.Reader.
func (u *trackedBody) Read(p []byte) (int, error) {
	n, err := u.ReadCloser.Read(p)
	if err != nil {
		u.ended.Store(true)
	}
	return n, err
}

// drainUnreadBody discards the rest of an HTTP/1 request body after a response with a
// Content-Length has been written. Most clients read the response only after sending the whole
// request, and would lose it if the connection were closed earlier.
func drainUnreadBody(w http.ResponseWriter, r *http.Request, sent *trackedBody) {
	hasUnreadBody := r.ContentLength != 0 && !sent.ended.Load()
	clientStillSends := r.ProtoMajor == 1 && hasUnreadBody && r.Header.Get("Expect") == ""
	if !clientStillSends || w.Header().Get("Content-Length") == "" {
		return
	}
	rc := http.NewResponseController(w)
	if rc.SetReadDeadline(time.Now().Add(lingerTime)) != nil || rc.Flush() != nil {
		return // The connection is closed, or w is not backed by one.
	}
	// An error only means that the body or the connection has ended.
	_, _ = io.CopyN(io.Discard, sent, lingerSize)
}
