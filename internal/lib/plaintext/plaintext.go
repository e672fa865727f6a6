// Package plaintext decides whether a token or password may be sent without TLS. It may only on
// loopback, unless the user has allowed it for that peer. Every client that sends one calls this
// package, except those for SNMP and BGP, which have no TLS.
package plaintext

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// IsLoopback reports whether host, which has no port, is "localhost" or a loopback address.
func IsLoopback(host string) bool {
	a, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && a.IsLoopback()
}

// CheckHost returns an error unless a secret may be sent to host without TLS. The argument remedy
// tells the user how to enable TLS, or how to do without it.
func CheckHost(host, remedy string) error {
	if IsLoopback(host) {
		return nil
	}
	return fmt.Errorf("a token or password would cross the network to %s in clear; %s", host, remedy)
}

// CheckURL is like CheckHost for a request to u, and accepts any https URL. The argument
// hasCredentials says whether the request has a token or password in a header or its body. A query
// counts as one too, because many services accept them there. The error names only the host.
func CheckURL(u *url.URL, hasCredentials bool, remedy string) error {
	if u.Scheme == "https" || !hasCredentials && u.RawQuery == "" {
		return nil
	}
	return CheckHost(u.Hostname(), remedy)
}

// Transport is an http.RoundTripper that refuses requests without TLS beyond loopback, and passes
// the others to http.DefaultTransport. It is for clients that learn their URLs from a server, by
// discovery or by a redirect.
type Transport struct{}

// RoundTrip implements http.RoundTripper.
func (Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := CheckURL(r.URL, true, "configure the server to name only https URLs"); err != nil {
		if r.Body != nil {
			_ = r.Body.Close() // The interface requires this, and the refusal is the relevant error.
		}
		return nil, err
	}
	return http.DefaultTransport.RoundTrip(r)
}
