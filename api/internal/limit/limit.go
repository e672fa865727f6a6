// Package limit bounds what one caller can cost a node: its rate of requests, its open streams, the
// size of decoded messages, and the memory of concurrent responses. The interceptors of package api
// apply the limits.
package limit

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"golang.org/x/time/rate"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy/record"
)

// These constants are the limits and defaults for requests and responses.
const (
	MaxMessage      = 8 << 20 // bytes per request message
	MaxBatch        = 1000    // signals per batch
	MaxReason       = 1000    // characters in a reason
	MaxRequestID    = 128     // bytes in a request ID
	MaxListed       = 10000   // items per list response
	DefaultPageSize = 1000
	// MaxResponseSize is the size in bytes of the largest response that tidegate's own clients
	// accept; see DialOptions.
	MaxResponseSize      = 64 << 20
	DefaultStatusTimeout = time.Second
)

// Limits holds the limits that one node applies to each principal. Zero values select the defaults.
// The tags declare the keys in a node's config file.
type Limits struct {
	// Detectors is the calls per second allowed for each detector, by default 10,000. People is the
	// same limit for each principal that is neither a detector nor a customer, by default 1,000.
	// Cluster members are exempt. A burst may use two seconds' worth of calls. Opening a stream
	// counts as one call; the messages on it are limited by the signal queue.
	Detectors float64 `yaml:"detectors" parse:"limit"`
	People    float64 `yaml:"people" parse:"limit"`
	// Customers is the calls per second allowed for each principal of a customer. The default
	// is 20.
	Customers float64
	// Streams is the number of streams that one principal may have open. The default is 128.
	Streams int `yaml:"streams" parse:"limit"`
	// Unread limits the total size in bytes of the large responses that one principal has not read
	// yet. The default is 64 MiB.
	Unread int64
}

func (l Limits) withDefaults() Limits {
	if l.Detectors <= 0 {
		l.Detectors = 10_000
	}
	if l.People <= 0 {
		l.People = 1_000
	}
	if l.Customers <= 0 {
		l.Customers = 20
	}
	if l.Streams <= 0 {
		l.Streams = 128
	}
	if l.Unread <= 0 {
		l.Unread = MaxResponseSize
	}
	return l
}

// maxBuckets is the number of tracked principals at which the buckets of idle principals are
// evicted.
const maxBuckets = 1024

// Limiter enforces Limits for each principal. A forwarded call counts against its original
// caller on both nodes, so that calling several nodes does not multiply the load on the leader.
type Limiter struct {
	Limits
	elapsed func() time.Duration

	mu      sync.Mutex // guards buckets
	buckets map[record.Principal]*Bucket
}

// Bucket holds one principal's token bucket and concurrency counters.
type Bucket struct {
	calls   *rate.Limiter
	streams int

	// documents and restDocuments count the open gRPC and REST requests that carry documents.
	documents, restDocuments int

	lists, RestLists, unread *semaphore.Weighted // see response_memory.go
	LargeRequests            *semaphore.Weighted // see limits.go in package api
	// semaphoreUsers counts the calls that hold or wait for one of the semaphores.
	semaphoreUsers int
}

// New returns a limiter that applies l, with defaults for its unset fields.
func New(l Limits, elapsed func() time.Duration) *Limiter {
	return &Limiter{Limits: l.withDefaults(), elapsed: elapsed, buckets: map[record.Principal]*Bucket{}}
}

// ConsumeToken counts one call against the caller's rate limit. If the limit is exceeded, it
// returns an error with a retry delay.
func (l *Limiter) ConsumeToken(c auth.Caller) error { return l.ConsumeTokens(c, 1) }

// ConsumeTokens takes the given number of tokens from the caller's rate limit bucket, or returns an
// error if the bucket has less than one. If the number is 0, it only checks the limit.
func (l *Limiter) ConsumeTokens(c auth.Caller, calls int) error {
	if c.Role == auth.Member {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.bucketOf(c)
	now := l.now()
	if tokens := b.calls.TokensAt(now); tokens < 1 {
		perSecond := float64(b.calls.Limit())
		wait := time.Duration((1 - tokens) / perSecond * float64(time.Second))
		return resourceExhaustedError(apierror.ReasonRateLimited, wait, "%s makes more than %g calls a second on this node; try again in %s", c.Identity, perSecond, wait.Round(time.Millisecond))
	}
	b.calls.ReserveN(now, calls)
	return nil
}

// now returns the elapsed time in the form that package rate takes. Only differences matter.
func (l *Limiter) now() time.Time { return time.Unix(0, int64(l.elapsed())) }

// These constants limit the open Plan and Apply requests per principal. Most of these requests are
// waiting for their turn, and each may hold megabytes. The limit for viewers is lower because they
// can only plan.
const (
	maxDocuments       = 16
	maxDocumentsViewer = 4
)

// AdmitDocumentRequest counts a Plan or Apply request as open until ctx ends, or returns an error
// if the caller has too many open ones. REST requests have a separate counter, because each is
// counted again as an in-process gRPC call.
func (l *Limiter) AdmitDocumentRequest(ctx context.Context, c auth.Caller, rest bool) error {
	if c.Role == auth.Member {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.bucketOf(c)
	n := &b.documents
	if rest {
		n = &b.restDocuments
	}
	most := maxDocuments
	if c.Role == auth.Viewer {
		most = maxDocumentsViewer
	}
	if *n >= most {
		return resourceExhaustedError(apierror.ReasonRateLimited, apierror.DefaultRetryDelay,
			"%s has reached the limit of %d open plan or apply requests on this node; wait for them to finish", c.Identity, *n)
	}
	*n++
	context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		*n--
	})
	return nil
}

// AdmitStream counts a stream as open until the returned function is called, or returns an error if
// the caller has too many open streams.
func (l *Limiter) AdmitStream(c auth.Caller) (closed func(), err error) {
	if c.Role == auth.Member {
		return func() {}, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.bucketOf(c)
	if b.streams >= l.Streams {
		return nil, resourceExhaustedError(apierror.ReasonTooManyStreams, apierror.DefaultRetryDelay,
			"%s has %d streams open on this node, and the limit is %d; close one first", c.Identity, b.streams, l.Streams)
	}
	b.streams++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		b.streams--
	}, nil
}

// OpenStreamCount returns the number of streams that the caller has open, but at least 1.
func (l *Limiter) OpenStreamCount(c auth.Caller) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(1, l.bucketOf(c).streams)
}

// bucketOf returns the caller's bucket, and creates it if necessary. l.mu must be held.
func (l *Limiter) bucketOf(c auth.Caller) *Bucket {
	if b := l.buckets[c.Principal()]; b != nil {
		return b
	}
	if len(l.buckets) >= maxBuckets {
		l.evictIdleBuckets(l.now())
	}
	perSecond := l.People
	switch c.Role {
	case auth.Detector:
		perSecond = l.Detectors
	case auth.Customer:
		perSecond = l.Customers
	case auth.Member, auth.Admin, auth.Operator, auth.Viewer, auth.Approver, auth.OperatorApprover, auth.Router:
	}
	if c.PerSecond > 0 {
		perSecond = float64(c.PerSecond)
	}
	b := &Bucket{
		calls: rate.NewLimiter(rate.Limit(perSecond), max(1, int(2*perSecond))),
		lists: semaphore.NewWeighted(maxLists), RestLists: semaphore.NewWeighted(maxLists), unread: semaphore.NewWeighted(l.Unread),
		LargeRequests: semaphore.NewWeighted(1),
	}
	l.buckets[c.Principal()] = b
	return b
}

// evictIdleBuckets deletes the buckets that are full and not in use. No state is lost, because a
// new bucket starts full. l.mu must be held.
func (l *Limiter) evictIdleBuckets(now time.Time) {
	for p, b := range l.buckets {
		unused := b.streams+b.documents+b.restDocuments+b.semaphoreUsers == 0
		if unused && b.calls.TokensAt(now) >= float64(b.calls.Burst()) {
			delete(l.buckets, p)
		}
	}
}

func resourceExhaustedError(reason string, wait time.Duration, format string, args ...any) error {
	return apierror.WithDetails(apierror.WithReason(codes.ResourceExhausted, reason, fmt.Sprintf(format, args...)),
		&errdetails.RetryInfo{RetryDelay: durationpb.New(max(wait, time.Millisecond))}).Err()
}

// The documents of a large network do not fit into one message. PlanParts and ApplyParts receive a
// request in parts, and then process it like Plan and Apply.
const (
	// PartSize is the size in bytes above which Invoke splits a request into parts. It also limits
	// the documents in each part, unless a single document is larger.
	PartSize = 512 << 10
	// MaxParts is the maximum total size in bytes of the parts of one request. It equals the
	// maximum uncompressed size of a raft log entry.
	MaxParts = 64 << 20
	// MaxPartsWeight limits the estimated decoded size in bytes of all parts of a request. It fits
	// twice the inventory of the largest network that tidegate is designed for.
	MaxPartsWeight = 80 << 20
	// MaxPartsWeightAdmin is that limit for administrators, and fits ten times that inventory.
	MaxPartsWeightAdmin = 400 << 20
	// MaxPartTime is how long a caller may take to send one part, and how long a large request
	// waits for its method's slot.
	MaxPartTime = 30 * time.Second
	// MaxPartsTime is how long a caller may take to send all parts of a request.
	MaxPartsTime = 10 * time.Minute
	// PartsTimeout is the default timeout for a request that is sent in parts.
	PartsTimeout = time.Minute
)
