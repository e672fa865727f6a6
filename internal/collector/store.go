package collector

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lib/skew"
)

// Store is an HTTP client of one collector. It implements flow.Store, flow.Sampler, flow.Live and
// flow.Learner. If the collector's clock differs from the caller's, it converts the times of recent
// flows.
type Store struct {
	url    string
	client *http.Client
	now    func() time.Time
	clock  skew.Clock
	// offeredBy is the ID of the collector that has opened the connection, or empty if the Store
	// connects to its URL.
	offeredBy string
	// answeredAs is the ID in the collector's latest response.
	answeredAs atomic.Pointer[string]
}

// NewStore returns a client of the collector at a URL such as http://127.0.0.1:7490. For https, it
// calls the function keys for each new connection to get the TLS configuration with the node's
// certificate.
func NewStore(url string, keys func() *tls.Config) *Store {
	t := &http.Transport{MaxIdleConns: 2, IdleConnTimeout: time.Minute}
	if keys != nil {
		t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			return (&tls.Dialer{Config: keys()}).DialContext(ctx, network, address)
		}
	}
	return &Store{url: strings.TrimSuffix(url, "/"), client: newHTTPClient(t), now: time.Now}
}

// newHTTPClient returns a client that follows no redirect, so that a collector cannot send the node
// and its certificate to another address.
func newHTTPClient(t http.RoundTripper) *http.Client {
	return &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// id returns the collector's Config.ID, or "" if that is unknown.
func (s *Store) id() string {
	if answered := s.answeredAs.Load(); answered != nil && s.offeredBy == "" {
		return *answered
	}
	return s.offeredBy
}

// name identifies the collector in messages.
func (s *Store) name() string { return cmp.Or(s.offeredBy, "at "+s.url) }

// onCollectorClock calls query with the amount by which the collector's clock is ahead, and returns
// the amount that it has used. It repeats the call if the response shows that the amount was wrong.
func onCollectorClock[A any](s *Store, query func(ahead time.Duration) (*A, error)) (answer *A, ahead time.Duration, err error) {
	for range 2 {
		ahead = s.clock.Offset()
		if answer, err = query(ahead); s.clock.Offset() == ahead {
			break
		}
	}
	return answer, ahead, err
}

// shift adds the given offset to those of the times that are set.
func shift(by time.Duration, times ...*time.Time) {
	for _, t := range times {
		if !t.IsZero() {
			*t = t.Add(by)
		}
	}
}

// Sum implements flow.Store.
func (s *Store) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	if err := q.Check(); err != nil {
		return nil, err
	}
	if isHourly(&q) {
		return postQuery[flow.SumResult](ctx, s, sumPath, q) // The counters are kept by the collector's hours.
	}
	sum, ahead, err := onCollectorClock(s, func(ahead time.Duration) (*flow.SumResult, error) {
		converted := q
		shift(ahead, &converted.From, &converted.To)
		return postQuery[flow.SumResult](ctx, s, sumPath, converted)
	})
	if err != nil {
		return nil, err
	}
	shift(-ahead, &sum.Until)
	for i := range sum.Rows {
		shift(-ahead, &sum.Rows[i].Time)
	}
	return sum, nil
}

// Sample implements flow.Sampler.
func (s *Store) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	path := samplesPath
	if q.WithLongFlows {
		path += "?" + longFlowsParameter
	}
	samples, ahead, err := onCollectorClock(s, func(ahead time.Duration) (*flow.Samples, error) {
		converted := q
		shift(ahead, &converted.From, &converted.To)
		return postQuery[flow.Samples](ctx, s, path, converted)
	})
	if err != nil {
		return nil, err
	}
	shift(-ahead, &samples.From, &samples.To)
	for i := range samples.Records {
		shift(-ahead, &samples.Records[i].Time)
	}
	return samples, nil
}

// Coverage implements flow.Live.
func (s *Store) Coverage(ctx context.Context, targets []netip.Prefix) (flow.Coverage, error) {
	c, err := postQuery[flow.Coverage](ctx, s, coveragePath, targets)
	if err != nil {
		return flow.Coverage{}, err
	}
	shift(-s.clock.Offset(), &c.Since, &c.Onset)
	return *c, nil
}

// postQuery sends q as JSON to the given path of the collector, and decodes the response.
func postQuery[A any](ctx context.Context, s *Store, path string, q any) (a *A, err error) {
	defer func() {
		if err != nil {
			a, err = nil, fmt.Errorf("cannot query the collector %s: %w", s.name(), err)
		}
	}()
	b, err := json.Marshal(q)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url+path, bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	r.Header.Set("Content-Type", "application/json")
	if strings.HasPrefix(path, samplesPath) {
		r.Header.Set("Accept", packedMediaType+", application/json")
	}
	sent := s.now()
	resp, err := s.client.Do(r)
	if err != nil {
		return nil, err
	}
	s.clock.ObserveDate(resp.Header.Get("Date"), sent, s.now())
	s.answeredAs.Store(new(resp.Header.Get(idHeader)))
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	if b, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseSize)); err != nil {
		return nil, fmt.Errorf("the response is truncated: %w", err)
	}
	if resp.StatusCode == http.StatusNotFound && path != sumPath {
		return nil, &remoteError{"the collector runs an older version than this node: upgrade it", errors.ErrUnsupported}
	}
	if resp.StatusCode != http.StatusOK {
		var p errorResponse
		if json.Unmarshal(b, &p) != nil || p.Error == "" {
			return nil, fmt.Errorf("the server returned %s; check that the URL points to a collector", resp.Status)
		}
		if kind := errorsByCode()[p.Code]; kind != nil {
			return nil, &remoteError{p.Error, kind}
		}
		return nil, errors.New(p.Error)
	}
	if err := decodeResponse(b, resp.Header.Get("Content-Type"), &a); err != nil {
		return nil, fmt.Errorf("cannot decode the response: %w", err)
	}
	if a == nil {
		return nil, errors.New("the response is empty")
	}
	return a, nil
}

// remoteError is an error from a collector. It has its own message, and unwraps to a sentinel error
// that callers can test for.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }
