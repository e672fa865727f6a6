package scrubber

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"syscall"

	"github.com/tidegate/tidegate/policy/inventory"
)

// Probe runs one health check on a new connection. It uses no proxy, follows no redirect and reads
// no body.
func Probe(ctx context.Context, check inventory.HealthCheck) error {
	scheme, at, err := check.Endpoint()
	if err != nil {
		return err
	}
	if scheme == "tcp" {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", at.String())
		if err != nil {
			return sanitizeError(err)
		}
		_ = conn.Close() // The completed TCP handshake is the whole check.
		return nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, check.URL, http.NoBody)
	if err != nil {
		return sanitizeError(err)
	}
	transport := &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}
	// Closing the idle connections ends a stalled TLS handshake, which would otherwise outlive ctx.
	defer transport.CloseIdleConnections()
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return sanitizeError(err)
	}
	_ = resp.Body.Close() // The body is not needed.
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("HTTP status %d", resp.StatusCode)
	}
	return nil
}

// sanitizeError reduces err to a short description of its cause. The text is replicated and shown
// in mitigations, so it must contain neither addresses nor data from the server.
func sanitizeError(err error) error {
	var errno syscall.Errno
	var netErr net.Error
	var urlErr *url.Error
	var certErr *tls.CertificateVerificationError
	switch {
	case errors.As(err, &netErr) && netErr.Timeout():
		return errors.New("timeout")
	case errors.As(err, &errno):
		return errno
	case errors.As(err, &certErr):
		return errors.New("TLS certificate not trusted for this address")
	case errors.As(err, &urlErr):
		return errors.New("invalid URL")
	}
	return errors.New("no valid HTTP response")
}
