package gateway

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

// admit asks whether the caller may call the method of a request. It is called when that is known, and before the body is
// read: if the caller may not, it never is.
func (g *Gateway) admit(ctx context.Context, r *http.Request) metadata.MD {
	if b, ok := r.Body.(*body); ok && b.length != 0 { // else there is nothing to read, and the call itself is judged
		method, _ := runtime.RPCMethod(ctx)
		if b.refused = g.admitted(untilAnswered(ctx), r, method); b.refused == nil && b.length > MaxBody {
			b.refused = bodyTooLong(r).Err()
		}
		for _, parts := range g.parts {
			if b.refused == nil && parts == method+"Parts" && b.long() {
				b.refused = g.admitted(r.Context(), r, parts) // it waits for the caller's other long requests
			}
		}
	}
	return nil
}

// admitted asks whether the caller may call a method. What is bounded for each caller counts until ctx ends.
func (g *Gateway) admitted(ctx context.Context, r *http.Request, method string) error {
	if r.TLS == nil {
		return errors.New("the request did not come in over TLS")
	}
	return g.deps.Inside.Admit(ctx, credentials.TLSInfo{State: *r.TLS}, r.Header.Values("Authorization"), method)
}

// ForeignPage reports whether a page of another site has a browser send r. The browser adds the certificate of its user. The
// guard alone lets such a page read.
func ForeignPage(guard *http.CrossOriginProtection, r *http.Request) bool {
	post := *r
	post.Method = http.MethodPost
	return guard.Check(&post) != nil
}

// How long, and how much, is read of a body that was refused.
const (
	lingerTime = 5 * time.Second
	lingerSize = 64 << 20
)

// upload is a body that knows whether it was read to its end.
type upload struct {
	io.ReadCloser
	ended atomic.Bool
}

// Read implements io.Reader.
func (u *upload) Read(p []byte) (int, error) {
	n, err := u.ReadCloser.Read(p)
	if err != nil {
		u.ended.Store(true)
	}
	return n, err
}

// linger reads what an HTTP/1 client still sends after an answer that states its length: most read nothing before they have
// written all, and lose the answer if the connection is closed meanwhile.
func linger(w http.ResponseWriter, r *http.Request, sent *upload) {
	hasUnreadBody := r.ContentLength != 0 && !sent.ended.Load()
	clientStillSends := r.ProtoMajor == 1 && hasUnreadBody && r.Header.Get("Expect") == ""
	if !clientStillSends || w.Header().Get("Content-Length") == "" {
		return
	}
	rc := http.NewResponseController(w)
	if rc.SetReadDeadline(time.Now().Add(lingerTime)) != nil || rc.Flush() != nil {
		return // no connection, or none any more
	}
	_, _ = io.CopyN(io.Discard, sent, lingerSize) // it ends with the body, or with the connection
}
