package harness_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/tidegate/tidegate/integration/harness"
)

// startNode serves the metrics of a node whose applied index is the result of index.
func startNode(t *testing.T, index func() int64) *httptest.Server {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "# TYPE tidegate_applied_index gauge\ntidegate_applied_index %d\n", index())
	}))
	t.Cleanup(s.Close)
	return s
}

func TestWaitReplicatedWaitsForFollower(t *testing.T) {
	var applied atomic.Int64
	leader := startNode(t, func() int64 { return 4 }).Listener.Addr().String()
	follower := startNode(t, func() int64 { return applied.Add(1) }).Listener.Addr().String()
	broken := startNode(t, func() int64 { panic(http.ErrAbortHandler) }).Listener.Addr().String()
	if err := (harness.Monitor{}).WaitReplicated(t.Context(), follower, broken, leader); err != nil || applied.Load() != 4 {
		t.Errorf("WaitReplicated() = %v with the follower at index %d, want nil at 4", err, applied.Load())
	}
}

func TestWaitReplicatedFailsIfFollowerStaysBehind(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var readings atomic.Int64
	leader := startNode(t, func() int64 { return 4 }).Listener.Addr().String()
	follower := startNode(t, func() int64 {
		if readings.Add(1) == 3 {
			cancel()
		}
		return 1
	}).Listener.Addr().String()
	if err := (harness.Monitor{}).WaitReplicated(ctx, leader, follower); err == nil {
		t.Error("WaitReplicated() = nil, want an error")
	}
}
