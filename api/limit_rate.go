package api

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
)

// Limits bound what one principal may ask of one node. Zero values are the defaults.
type Limits struct {
	// Detectors and People are calls per second of a detector and of everybody else, members left out; as many as two
	// seconds of them may come at once. 10,000 and 1,000. The opening of a stream is a call, what comes on it is bounded
	// by the queue of signals.
	Detectors, People float64
	// Customers are calls per second of one principal of a customer; 20.
	Customers float64
	// Streams are the streams that one principal may have open; 128.
	Streams int
	// Unread are the octets of long answers that may wait for one principal to read them; 64 MiB.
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
		l.Unread = maxReplyMessage
	}
	return l
}

// maxBuckets is the number of principals above which those that ask for nothing are forgotten.
const maxBuckets = 1024

// limiter counts the calls and streams of each principal. A call that was forwarded counts for whom it was made, on
// both nodes, so that asking several nodes does not multiply what reaches the leader.
type limiter struct {
	Limits
	elapsed func() time.Duration

	mu      sync.Mutex // guards the field below
	buckets map[policy.Principal]*bucket
}

// bucket holds the calls that a principal may make at once.
type bucket struct {
	calls   float64
	at      time.Duration
	rate    float64
	streams int

	documents, restDocuments int // requests that are open

	lists, restLists, unread *semaphore.Weighted // see limit_admission.go
	long                     *semaphore.Weighted // see limit_apply_concurrency.go
	waiting                  int                 // of calls that use one of them
}

func newLimiter(l Limits, elapsed func() time.Duration) *limiter {
	return &limiter{Limits: l.withDefaults(), elapsed: elapsed, buckets: map[policy.Principal]*bucket{}}
}

// take counts a call; an error says when to try again.
func (l *limiter) take(c auth.Caller) error { return l.spend(c, 1) }

// spend counts calls, or with 0 only says whether there may be one now.
func (l *limiter) spend(c auth.Caller, calls float64) error {
	if c.Role == auth.Member {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.bucket(c)
	if b.calls < 1 {
		wait := time.Duration((1 - b.calls) / b.rate * float64(time.Second))
		return limited(ReasonRateLimited, wait, "%s makes more than %g calls a second on this node; try again in %s", c.Identity, b.rate, wait.Round(time.Millisecond))
	}
	b.calls -= calls
	return nil
}

// How many requests with documents one principal may have open, most of them waiting: each may have megabytes. Viewers only plan.
const (
	maxDocuments       = 16
	maxDocumentsViewer = 4
)

// document counts a request with documents until ctx ends; those of the REST gateway apart, since they come from inside once
// more.
func (l *limiter) document(ctx context.Context, c auth.Caller, rest bool) error {
	if c.Role == auth.Member {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.bucket(c)
	n := &b.documents
	if rest {
		n = &b.restDocuments
	}
	most := maxDocuments
	if c.Role == auth.Viewer {
		most = maxDocumentsViewer
	}
	if *n >= most {
		return limited(ReasonRateLimited, retrySoon, "%s has %d requests with documents open on this node, and may have no more; wait for their answers", c.Identity, *n)
	}
	*n++
	context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		*n--
	})
	return nil
}

// open counts a stream until close is called; an error says that there are too many.
func (l *limiter) open(c auth.Caller) (closed func(), err error) {
	if c.Role == auth.Member {
		return func() {}, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.bucket(c)
	if b.streams >= l.Streams {
		return nil, limited(ReasonTooManyStreams, retrySoon, "%s has %d streams open on this node and may have %d; close one first", c.Identity, b.streams, l.Streams)
	}
	b.streams++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		b.streams--
	}, nil
}

// openStreams is how many streams the principal has open; 1 at least.
func (l *limiter) openStreams(c auth.Caller) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(1, l.bucket(c).streams)
}

// bucket returns the principal's bucket as of now; mu is held.
func (l *limiter) bucket(c auth.Caller) *bucket {
	now := l.elapsed()
	b := l.buckets[c.Principal()]
	if b == nil {
		if len(l.buckets) >= maxBuckets {
			l.forget(now)
		}
		rate := l.People
		switch c.Role {
		case auth.Detector:
			rate = l.Detectors
		case auth.Customer:
			rate = l.Customers
		case auth.Member, auth.Admin, auth.Operator, auth.Viewer, auth.Approver, auth.Router:
		}
		if c.PerSecond > 0 {
			rate = float64(c.PerSecond)
		}
		b = &bucket{
			rate: rate, calls: 2 * rate, at: now,
			lists: semaphore.NewWeighted(maxLists), restLists: semaphore.NewWeighted(maxLists), unread: semaphore.NewWeighted(l.Unread),
			long: semaphore.NewWeighted(1),
		}
		l.buckets[c.Principal()] = b
		return b
	}
	b.calls = min(b.calls+(now-b.at).Seconds()*b.rate, 2*b.rate)
	b.at = now
	return b
}

// forget drops the buckets that would be full; mu is held. They come back as they went.
func (l *limiter) forget(now time.Duration) {
	for p, b := range l.buckets {
		if b.streams+b.documents+b.restDocuments+b.waiting == 0 && b.calls+(now-b.at).Seconds()*b.rate >= 2*b.rate {
			delete(l.buckets, p)
		}
	}
}

func limited(reason string, wait time.Duration, format string, args ...any) error {
	return WithDetails(WithReason(codes.ResourceExhausted, reason, fmt.Sprintf(format, args...)),
		&errdetails.RetryInfo{RetryDelay: durationpb.New(max(wait, time.Millisecond))}).Err()
}
