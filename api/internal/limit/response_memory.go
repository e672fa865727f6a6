package limit

import (
	"context"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
)

// These constants limit the memory used by the responses to one principal. A principal that reaches
// a limit waits for its own responses, and does not delay other principals.
const (
	// maxLists is the number of list responses that a node builds concurrently for one principal.
	// The REST gateway has a separate limit of the same size, which counts a response until its
	// JSON has been written.
	maxLists = 2
	// maxUncountedResponse is the size in bytes up to which a response does not count against
	// Limits.Unread.
	maxUncountedResponse = 256 << 10
	// maxAcquireWait is how long a call waits for one of its principal's semaphores.
	maxAcquireWait = 10 * time.Second
)

// AcquireSemaphore acquires n units of one of the caller's semaphores, chosen by selectSemaphore.
// It returns a ResourceExhausted error if they are not available within maxAcquireWait. Cluster
// members are exempt.
func (l *Limiter) AcquireSemaphore(ctx context.Context, c auth.Caller, n int64, selectSemaphore func(*Bucket) *semaphore.Weighted) (release func(), err error) {
	if c.Role == auth.Member {
		return func() {}, nil
	}
	l.mu.Lock()
	b := l.bucketOf(c)
	b.semaphoreUsers++
	l.mu.Unlock()
	done := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		b.semaphoreUsers--
	}
	waits, cancel := context.WithTimeout(ctx, maxAcquireWait)
	defer cancel()
	if selectSemaphore(b).Acquire(waits, n) != nil {
		done()
		return nil, resourceExhaustedError(apierror.ReasonRateLimited, apierror.DefaultRetryDelay, "%s has too many large requests or responses in "+
			"progress on this node: wait for them to finish, or request less data", c.Identity)
	}
	return func() { selectSemaphore(b).Release(n); done() }, nil
}

// AcquireListSlot waits until the caller has fewer than maxLists list responses under construction.
func (l *Limiter) AcquireListSlot(ctx context.Context, c auth.Caller) (release func(), err error) {
	return l.AcquireSemaphore(ctx, c, 1, func(b *Bucket) *semaphore.Weighted { return b.lists })
}

// ReservedResponse wraps a large response that counts against Limits.Unread until release is
// called, which happens once the response has been sent.
type ReservedResponse struct {
	proto.Message
	Release func()
}

// ReserveResponseMemory counts a large response against the caller's Limits.Unread, waiting if
// necessary, and returns it wrapped in a ReservedResponse. It returns small responses and responses
// to members unchanged.
func (l *Limiter) ReserveResponseMemory(ctx context.Context, c auth.Caller, resp any) (any, error) {
	m, ok := resp.(proto.Message)
	if !ok {
		return resp, nil
	}
	size := proto.Size(m)
	if size <= maxUncountedResponse || c.Role == auth.Member {
		return resp, nil
	}
	left, err := l.AcquireSemaphore(ctx, c, min(int64(size), l.Unread), func(b *Bucket) *semaphore.Weighted { return b.unread })
	if err != nil {
		return nil, err
	}
	return &ReservedResponse{m, left}, nil
}

// Marshal implements encoding.CodecV2. For a ReservedResponse, it releases the reservation when
// gRPC frees the buffer, which happens once the data has been written or discarded. If the client
// disconnects just before the data is queued, gRPC v1.86.0 drops the buffer without freeing it
// (loopyWriter.preprocessData), so a garbage collector cleanup serves as a fallback.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	a, ok := v.(*ReservedResponse)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	data, err := proto.Marshal(a.Message)
	if err != nil {
		a.Release()
		return nil, err
	}
	left := sync.OnceFunc(a.Release)
	runtime.AddCleanup(&data, func(f func()) { f() }, left)
	return mem.BufferSlice{mem.NewBuffer(&data, releasingPool(left))}, nil
}

// releasingPool implements mem.BufferPool without reusing buffers. It calls the underlying function
// when gRPC frees a buffer.
type releasingPool func()

// Get implements mem.BufferPool.
func (releasingPool) Get(n int) *[]byte {
	b := make([]byte, n)
	return &b
}

// Put implements mem.BufferPool.
func (f releasingPool) Put(*[]byte) { f() }
