package api

import (
	"context"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// What the answers to one principal may take of a node's memory. Whoever asks for more waits for its own answers, and nobody else does.
const (
	// maxLists is how many lists are put together at once. Of those that the REST gateway turns into JSON as many wait for their readers.
	maxLists = 2
	// smallAnswer is the size up to which an answer is not counted.
	smallAnswer = 256 << 10
	// listTime is how long a call waits for the principal's other ones.
	listTime = 10 * time.Second
)

// Lists reports whether the answers of a method may be long, or take much to put together.
func Lists(method string) bool {
	switch method {
	case pb.MitigationService_List_FullMethodName, pb.TrafficService_ListAttacks_FullMethodName, pb.RuleService_ListRules_FullMethodName,
		pb.InventoryService_ListDocuments_FullMethodName, pb.AuditService_List_FullMethodName,
		pb.LinkService_ListLinks_FullMethodName, pb.LinkService_GetLinkSummary_FullMethodName, pb.ApprovalService_GetApproval_FullMethodName:
		return true
	default:
		return false
	}
}

// share takes n of what which chooses of a principal's, and waits until there is as much. The error says that there was not.
func (l *limiter) share(ctx context.Context, c auth.Caller, n int64, which func(*bucket) *semaphore.Weighted) (release func(), err error) {
	if c.Role == auth.Member {
		return func() {}, nil
	}
	l.mu.Lock()
	b := l.bucket(c)
	b.waiting++
	l.mu.Unlock()
	done := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		b.waiting--
	}
	waits, cancel := context.WithTimeout(ctx, listTime)
	defer cancel()
	if which(b).Acquire(waits, n) != nil {
		done()
		return nil, limited(ReasonRateLimited, retrySoon, "%s has too many long requests or answers under way on this node: wait for them, or ask for less at a time", c.Identity)
	}
	return func() { which(b).Release(n); done() }, nil
}

// list lets a principal's lists be put together one after the other.
func (l *limiter) list(ctx context.Context, c auth.Caller, method string) (release func(), err error) {
	if !Lists(method) {
		return func() {}, nil
	}
	return l.share(ctx, c, 1, func(b *bucket) *semaphore.Weighted { return b.lists })
}

// unreadAnswer is a long answer, which counts until it has left this node.
type unreadAnswer struct {
	proto.Message
	left func()
}

// count has an answer count if it is long.
func (l *limiter) count(ctx context.Context, c auth.Caller, resp any) (any, error) {
	m, ok := resp.(proto.Message)
	if !ok {
		return resp, nil
	}
	size := proto.Size(m)
	if size <= smallAnswer || c.Role == auth.Member {
		return resp, nil
	}
	left, err := l.share(ctx, c, min(int64(size), l.Unread), func(b *bucket) *semaphore.Weighted { return b.unread })
	if err != nil {
		return nil, err
	}
	return &unreadAnswer{m, left}, nil
}

// Marshal implements encoding.CodecV2. gRPC gives the octets of an answer back when they are written, or will never be. If the reader goes
// just before they are queued, gRPC v1.85.0 drops them without a word (loopyWriter.preprocessData), and the garbage collector finds them.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	a, ok := v.(*unreadAnswer)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	data, err := proto.Marshal(a.Message)
	if err != nil {
		a.left()
		return nil, err
	}
	left := sync.OnceFunc(a.left)
	runtime.AddCleanup(&data, func(f func()) { f() }, left)
	return mem.BufferSlice{mem.NewBuffer(&data, leaving(left))}, nil
}

// leaving is a pool that only tells that a buffer is not used any more.
type leaving func()

// Get implements mem.BufferPool.
func (leaving) Get(n int) *[]byte {
	b := make([]byte, n)
	return &b
}

// Put implements mem.BufferPool.
func (f leaving) Put(*[]byte) { f() }
