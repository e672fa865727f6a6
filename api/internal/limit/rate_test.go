package limit

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
)

func callerFor(role auth.Role, name string) auth.Caller {
	return auth.Caller{Identity: auth.Identity{Role: role, Name: name}}
}

// TestRateLimitAppliesPerPrincipal checks the call rate limit. Each principal has its own token
// bucket, whose burst is two seconds of its rate. Forwarded calls count against the original
// caller, and members are not limited.
func TestRateLimitAppliesPerPrincipal(t *testing.T) {
	var now time.Duration
	l := New(Limits{Detectors: 20, People: 10, Streams: 2}, func() time.Duration { return now })
	// The function taken returns how many calls in a row are allowed, up to 1000.
	taken := func(c auth.Caller) (n int) {
		for l.ConsumeToken(c) == nil && n < 1000 {
			n++
		}
		return n
	}
	// The rows share the limiter and run in order. Each first advances the clock by after.
	for _, row := range []struct {
		name  string
		after time.Duration
		who   auth.Caller
		want  int
	}{
		{"initial burst", 0, callerFor(auth.Viewer, "v"), 20},
		{"burst used up", 0, callerFor(auth.Viewer, "v"), 0},
		{"of the same name in another role", 0, callerFor(auth.Operator, "v"), 20},
		{"a detector", 0, callerFor(auth.Detector, "d"), 40},
		{"half a second later", 500 * time.Millisecond, callerFor(auth.Viewer, "v"), 5},
		{"a long time later", time.Hour, callerFor(auth.Viewer, "v"), 20},
		{"a member", 0, callerFor(auth.Member, "n1"), 1000},
		{"forwarded", 0, auth.Caller{Identity: callerFor(auth.Viewer, "v").Identity, Via: "n2"}, 0},
	} {
		now += row.after
		if got := taken(row.who); got != row.want {
			t.Errorf("%s: %d calls allowed, want %d", row.name, got, row.want)
		}
	}
	err := l.ConsumeToken(callerFor(auth.Viewer, "v"))
	if status.Code(err) != codes.ResourceExhausted || apierror.ErrorReason(err) != apierror.ReasonRateLimited || !strings.Contains(err.Error(), "viewer/v makes more than 10 calls a second on this node; try again in 100ms") {
		t.Errorf("consumeToken() = %v, want ResourceExhausted with reason rate_limited, the limit of 10 calls and a retry in 100ms", err)
	}
}

// TestLimiterCountsOpenStreams checks that a stream counts against its principal's limit only while
// it is open.
func TestLimiterCountsOpenStreams(t *testing.T) {
	l := New(Limits{Streams: 2}, func() time.Duration { return 0 })
	d := callerFor(auth.Detector, "d")
	first, err := l.AdmitStream(d)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := l.AdmitStream(d); err != nil {
		t.Fatal(err)
	}
	if _, err := l.AdmitStream(d); apierror.ErrorReason(err) != apierror.ReasonTooManyStreams {
		t.Errorf("third stream: admitStream() = %v, want reason %s", err, apierror.ReasonTooManyStreams)
	}
	if _, err := l.AdmitStream(callerFor(auth.Detector, "e")); err != nil {
		t.Errorf("another detector: admitStream() = %v, want nil", err)
	}
	// Calling the function that AdmitStream returned closes the first stream.
	first()
	if _, err := l.AdmitStream(d); err != nil {
		t.Errorf("after closing a stream: admitStream() = %v, want nil", err)
	}
}

// TestLimiterEvictsOnlyIdleBuckets checks that the number of buckets stays bounded, and that the
// bucket of a throttled principal is not evicted.
func TestLimiterEvictsOnlyIdleBuckets(t *testing.T) {
	var now time.Duration
	l := New(Limits{People: 1}, func() time.Duration { return now })
	busy := callerFor(auth.Viewer, "busy")
	// Every millisecond, busy uses up its tokens and a new principal makes one call.
	for i := range 10 * maxBuckets {
		now += time.Millisecond
		for l.ConsumeToken(busy) == nil {
		}
		if err := l.ConsumeToken(callerFor(auth.Viewer, fmt.Sprint("v", i))); err != nil {
			t.Fatal(err)
		}
		if len(l.buckets) > 3*maxBuckets {
			t.Fatalf("limiter has %d buckets, want at most %d", len(l.buckets), 3*maxBuckets)
		}
	}
	if l.ConsumeToken(busy) == nil {
		t.Error("consumeToken(busy) = nil, want the throttled principal to stay throttled")
	}
}
