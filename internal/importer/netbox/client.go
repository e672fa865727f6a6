package netbox

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/lib/plaintext"
)

// Client reads object lists from the NetBox REST API. Its request errors are gRPC status errors,
// like those of tidegate's own API, and codes.Unavailable means that a retry may succeed.
//
// It sends requests only to the configured host. Behind a proxy, NetBox may return next-page URLs
// with a different host, so the client uses only their query strings.
type Client struct {
	base  *url.URL
	token string
	http  *http.Client
	// Pause is the delay before the first retry of a failed request. The delay doubles with each
	// retry.
	Pause time.Duration
}

const (
	pageSize     = 500
	maxPageBytes = 64 << 20 // maxPageBytes limits the size of one response body.
	maxAttempts  = 4        // maxAttempts limits the requests for one page.
	// maxPasses limits how often a list is read while trying to get the same contents twice in a
	// row.
	maxPasses = 6

	// These limits apply to each list.
	maxObjects = 500_000
	maxPages   = 10_000
	// maxKeptBytes limits the total JSON size of the fields that are decoded.
	maxKeptBytes = 160 << 20
	// maxValues limits the number of JSON values on one page.
	maxValues = 500_000
)

// New returns a client for the NetBox at an address such as https://netbox.example.net. token may
// be a version 1 or version 2 API token. It may be empty if the NetBox allows anonymous reads.
//
// New refuses to send a token without TLS beyond loopback, unless allowPlaintext is true. Its
// errors do not repeat the address, which may contain a secret.
func New(address, token string, allowPlaintext bool) (*Client, error) {
	if !strings.Contains(address, "://") {
		address = "https://" + address
	}
	base, err := url.Parse(address)
	validScheme := err == nil && (base.Scheme == "https" || base.Scheme == "http")
	if !validScheme || base.Host == "" {
		return nil, errors.New("the NetBox URL is not valid; use one such as https://netbox.example.net")
	}
	if base.User != nil {
		return nil, errors.New("the URL contains a password, which other users can see in the process list; pass a token with --token-file")
	}
	token = authorizationHeader(token)
	base.Path = strings.TrimSuffix(strings.TrimSuffix(base.Path, "/"), "/api")
	base.RawQuery = ""
	base.Fragment = ""
	if !allowPlaintext {
		if err := plaintext.CheckURL(base, token != "", "use https, or add --allow-plaintext if you trust the path"); err != nil {
			return nil, err
		}
	}
	// The transport uses no proxy, so that no other host sees the request.
	transport := &http.Transport{ForceAttemptHTTP2: true, TLSHandshakeTimeout: 10 * time.Second, ResponseHeaderTimeout: 2 * time.Minute}
	c := &Client{base: base, token: token, Pause: time.Second, http: &http.Client{Transport: transport, Timeout: 5 * time.Minute}}
	c.http.CheckRedirect = func(r *http.Request, via []*http.Request) error {
		switch {
		case r.URL.Host != base.Host || r.URL.Scheme != base.Scheme:
			return fmt.Errorf("the server redirects to %s://%s, which is not followed; specify that URL if it is correct", r.URL.Scheme, r.URL.Host)
		case len(via) > 4:
			return errors.New("too many redirects")
		}
		return nil
	}
	return c, nil
}

// String returns the NetBox's URL without a query, which may have contained a secret.
func (c *Client) String() string { return c.base.String() }

// redact removes the token from a status error. A server or proxy may repeat the token in a message
// or in the URL of a redirect.
func (c *Client) redact(err error) error {
	_, secret, _ := strings.Cut(c.token, " ")
	if err == nil || secret == "" || !strings.Contains(err.Error(), secret) {
		return err
	}
	s := status.Convert(err)
	return status.Error(s.Code(), strings.ReplaceAll(s.Message(), secret, "[token]"))
}

// authorizationHeader returns the Authorization header value for token. Version 2 tokens start with
// "nbt_" and use the Bearer scheme. A header name or scheme that was pasted along with the token is
// removed first.
func authorizationHeader(token string) string {
	token = strings.TrimSpace(token)
	for _, word := range []string{"Authorization:", "Token ", "Bearer "} {
		token = strings.TrimSpace(strings.TrimPrefix(token, word))
	}
	switch {
	case token == "":
		return ""
	case strings.HasPrefix(token, "nbt_"):
		return "Bearer " + token
	}
	return "Token " + token
}

// page is one page of a NetBox list response.
type page[T any] struct {
	Count   *int    `json:"count"`
	Next    *string `json:"next"`
	Results *[]T    `json:"results"`
}

// object is a NetBox object with a unique key, which is used to drop duplicates across pages.
type object interface{ key() int64 }

// listAll returns all objects at the given API path. NetBox paginates by offset, so concurrent
// changes can make a pass skip an object. listAll therefore rereads the list until two consecutive
// passes are identical and match NetBox's object count.
func listAll[T object](ctx context.Context, c *Client, path string) ([]T, error) {
	var before []byte
	var mismatch error
	for i := range maxPasses {
		digest := sha256.New()
		now, err := readAllPages[T](ctx, c, path, digest)
		switch {
		case errors.Is(err, errIncomplete), errors.Is(err, errSurplus):
			mismatch = err
			before = nil
		case err != nil:
			return nil, c.redact(err)
		case bytes.Equal(before, digest.Sum(nil)):
			return now, nil
		default:
			before = digest.Sum(nil)
			if i > 0 {
				mismatch = errors.New("the list changed while it was being read")
			}
		}
	}
	return nil, status.Errorf(codes.Unavailable, "cannot get a consistent copy of %s: %v; try again", path, mismatch)
}

var (
	errIncomplete = errors.New("the pages contain fewer objects than NetBox reports")
	errSurplus    = errors.New("the pages contain more objects than NetBox reports")
)

// readAllPages reads a list once, page by page, and writes the JSON encoding of its objects to
// digest.
func readAllPages[T object](ctx context.Context, c *Client, path string, digest hash.Hash) ([]T, error) {
	query := url.Values{"limit": {strconv.Itoa(pageSize)}, "ordering": {"id"}}.Encode()
	out := []T{}
	seen := map[int64]bool{}
	visited := map[[sha256.Size]byte]bool{}
	kept := 0
	for {
		visited[sha256.Sum256([]byte(query))] = true
		var p page[T]
		if err := c.getWithRetries(ctx, path, query, &p); err != nil {
			return nil, err
		}
		if p.Results == nil {
			return nil, status.Errorf(codes.InvalidArgument, "cannot read %s: the response has no results; check that %s is NetBox's URL", path, c.base)
		}
		before := len(out)
		for _, o := range *p.Results {
			if !seen[o.key()] {
				seen[o.key()] = true
				out = append(out, o)
			}
		}
		added, err := json.Marshal(out[before:])
		if err != nil {
			return nil, fmt.Errorf("cannot read %s: %w", path, err)
		}
		digest.Write(added)
		switch kept += len(added); {
		case p.Count != nil && len(out) > *p.Count:
			return nil, fmt.Errorf("%w: %d, not %d", errSurplus, len(out), *p.Count)
		case p.Count != nil && *p.Count > maxObjects, len(out) > maxObjects, len(visited) > maxPages, kept > maxKeptBytes:
			return nil, status.Errorf(codes.InvalidArgument, "cannot read %s: it has more than %d objects, %d pages or %d MiB; use a token that may view only the objects of customers",
				path, maxObjects, maxPages, maxKeptBytes>>20)
		}
		if p.Next == nil || *p.Next == "" {
			if p.Count != nil && *p.Count != len(out) {
				return nil, fmt.Errorf("%w: received %d, but NetBox reports %d", errIncomplete, len(out), *p.Count)
			}
			return out, nil
		}
		next, err := url.Parse(*p.Next)
		if err != nil {
			return nil, status.Errorf(codes.Unavailable, "cannot read %s: the URL of the next page is invalid: %v", path, err)
		}
		switch query = next.RawQuery; {
		case visited[sha256.Sum256([]byte(query))]:
			return nil, status.Errorf(codes.Unavailable, "cannot read %s: the pagination loops back to an earlier page", path)
		case len(out) == before:
			return nil, fmt.Errorf("%w: page %d has no new object, but links to a next page", errIncomplete, len(visited))
		}
	}
}

// getWithRetries fetches one page into out, and retries temporary failures with exponential
// backoff.
func (c *Client) getWithRetries(ctx context.Context, path, query string, out any) error {
	pause := c.Pause
	for i := 1; ; i++ {
		again, err := c.getOnce(ctx, path, query, out)
		giveUp := !again || i == maxAttempts
		if err == nil || giveUp || ctx.Err() != nil {
			return err
		}
		t := time.NewTimer(pause)
		select {
		case <-ctx.Done():
			t.Stop()
			return err
		case <-t.C:
		}
		pause *= 2
	}
}

// getOnce sends one request and decodes the response into the argument out. On failure, the result
// retry reports whether another attempt may succeed.
func (c *Client) getOnce(ctx context.Context, path, query string, out any) (retry bool, err error) {
	u := *c.base
	u.Path += "/api/" + path + "/"
	u.RawQuery = query
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return false, fmt.Errorf("cannot query NetBox: %w", err)
	}
	r.Header.Set("Accept", "application/json")
	if c.token != "" {
		r.Header.Set("Authorization", c.token)
	}
	resp, err := c.http.Do(r)
	if err != nil && resp != nil {
		// Do returns both a response and an error only if CheckRedirect rejected a redirect.
		return false, status.Errorf(codes.InvalidArgument, "cannot query NetBox: %v", err)
	}
	if err != nil {
		return true, status.Errorf(codes.Unavailable, "cannot query NetBox: %v", err)
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxPageBytes+1))
	if err != nil {
		return true, status.Errorf(codes.Unavailable, "cannot read NetBox's response: %v", err)
	}
	switch {
	case resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusForbidden:
		return false, status.Errorf(codes.PermissionDenied, "NetBox denied access to %s: %s; "+
			"the token must be valid and have permission to view tenants, prefixes and IP addresses", path, errorDetail(body, resp.Status))
	case resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode >= 500:
		return true, status.Errorf(codes.Unavailable, "NetBox returned an error for %s: %s", path, errorDetail(body, resp.Status))
	case resp.StatusCode != http.StatusOK:
		return false, status.Errorf(codes.InvalidArgument, "NetBox rejected the request for %s: %s; check that %s is NetBox's URL",
			path, errorDetail(body, resp.Status), c.base)
	case len(body) > maxPageBytes || bytes.Count(body, []byte(",")) > maxValues:
		return false, status.Errorf(codes.InvalidArgument, "a page of %s has more than %d MiB or %d values", path, maxPageBytes>>20, maxValues)
	}
	if err := json.Unmarshal(body, out); err != nil {
		cut := errors.Is(err, io.ErrUnexpectedEOF) || strings.Contains(err.Error(), "unexpected end")
		return cut, status.Errorf(codes.InvalidArgument, "cannot read %s: not a NetBox API response (%v); check that %s is NetBox's URL",
			path, err, c.base)
	}
	return false, nil
}

// errorDetail returns the message in a NetBox error response together with the HTTP status. It
// returns the status alone if the body has no usable message.
func errorDetail(body []byte, status string) string {
	var response struct{ Detail string }
	if json.Unmarshal(body, &response) != nil || response.Detail == "" || len(response.Detail) > 300 {
		return status
	}
	return fmt.Sprintf("%s (%s)", response.Detail, status)
}
