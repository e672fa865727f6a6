package api

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// breakableConn is a fake connection whose calls succeed with an empty response until the field cut
// is set.
type breakableConn struct {
	grpc.ClientConnInterface
	mu  sync.Mutex // guards cut
	cut bool
}

func (w *breakableConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cut {
		return status.Error(codes.Unavailable, "dial tcp: connection refused")
	}
	return nil
}

// TestMemberProbesRecordLastResponse checks that background probes record when each node last
// responded, even if no client requested the status at that time.
func TestMemberProbesRecordLastResponse(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		members := []controller.Member{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}}
		w := &breakableConn{}
		s, err := New(Config{Cluster: "lab", ListenEvery: 2 * time.Second}, Deps{
			Controller: apitest.NewCluster(time.Now(), members...).Node("n1"), Logger: slog.New(slog.DiscardHandler),
			Dial: func(m controller.Member) (grpc.ClientConnInterface, error) {
				if m.ID == "n3" {
					return nil, errors.New("cannot dial")
				}
				return w, nil
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go s.runMemberProbes(ctx)
		time.Sleep(5 * time.Second) // fake time, enough for two probes
		synctest.Wait()
		w.mu.Lock()
		w.cut = true
		w.mu.Unlock()
		time.Sleep(time.Minute)
		// The probes run every 2 s and n2 was cut off after 5 s, so it last responded after 4 s.
		nodes := s.queryAllNodes(ctx, wanted.Part{})
		if got, want := nodes[1].LastResponse.Sub(start), 4*time.Second; got != want {
			t.Errorf("last response of n2 = %s after the start, want %s", got, want)
		}
		if got, want := nodes[1].DescribeUnreachable(), "does not answer (the connection was refused); it last answered at "+start.Add(4*time.Second).UTC().Format(time.RFC3339); got != want {
			t.Errorf("describeUnreachable() for n2 = %q, want %q", got, want)
		}
		if !nodes[2].LastResponse.IsZero() {
			t.Errorf("last response of n3 = %s, want zero because it never responded", nodes[2].LastResponse)
		}
	})
}
